//! Requests of other members about sites, and the orders that this member takes.

use super::SiteOperations;
use crate::core::sites::wire::{order_from_proto, report_to_proto};
use crate::core::sites::{FailoverOrder, ReturnPremise};
use crate::shell::lifecycle::{store_failover_order, store_return_order};
use crate::storage::StorageResult;
use oarlock_proto::unstable::peer::site_request::Body;
use oarlock_proto::unstable::peer::{ReturnOrder, SiteReply, SiteRequest};
use oarlock_types::site::Timeline;
use std::time::{Duration, Instant};

impl SiteOperations {
    /// Answers the request of another member.
    pub(in crate::shell::runtime) async fn answer(&self, request: SiteRequest) -> SiteReply {
        let mut reply = SiteReply::default();
        let done = match request.body {
            None => {
                let report = self.own_report().await.map_err(|refusal| refusal.to_string());
                report.map(|report| reply.report = Some(report_to_proto(&report)))
            }
            Some(Body::TakeOrder(order)) => {
                self.take_failover_order(&order_from_proto(order), Duration::ZERO).await
            }
            Some(Body::TakeReturn(order)) => self.take_return_order(order).await,
            Some(Body::LongestHold(_)) => {
                let longest = self.longest_hold_ms().await.map_err(|refusal| refusal.to_string());
                longest.map(|longest_ms| reply.longest_hold_ms = longest_ms)
            }
            Some(Body::ReturnSite(site)) => {
                let returned = self.return_site_for_peer(&site).await.map_err(|refusal| refusal.to_string());
                returned.map(|names| reply.returned = names)
            }
        };
        SiteReply { refused: done.err().unwrap_or_default(), ..reply }
    }

    /// Stores an order to begin a timeline, and restarts the member after `delay`. A member takes one order for each
    /// timeline, so two different ones cannot both get a majority.
    pub(super) async fn take_failover_order(
        &self,
        order: &FailoverOrder,
        delay: Duration,
    ) -> Result<(), String> {
        let mut stored = self.order.lock().await;
        let (record, name) = (self.handle.site_status().record.clone(), &self.handle.local_member().name);
        if stored.as_ref().is_some_and(|stored| stored.cluster_id == order.cluster_id) {
            return Ok(());
        }
        let timeline = stored.as_ref().map_or(record.timeline, |stored| stored.timeline.max(record.timeline));
        if order.timeline <= timeline {
            return Err(format!("{name} has taken another order, and timeline {} goes on", timeline.0));
        }
        let origin = stored.as_ref().map_or(record.origin(self.local.cluster_id), |stored| stored.origin);
        if order.origin != origin || !order.includes(self.local.node) {
            return Err(format!("the order is not for {name}"));
        }
        let (data_dir, to_store) = (self.data_dir.clone(), order.clone());
        self.store(move || store_failover_order(&data_dir, &to_store)).await?;
        slog::warn!(self.logger, "order to take over is stored"; "timeline" => order.timeline.0);
        *stored = Some(order.clone());
        self.restart_at.get_or_init(|| Instant::now() + delay);
        Ok(())
    }

    async fn take_return_order(&self, order: ReturnOrder) -> Result<(), String> {
        let stored = self.order.lock().await;
        let name = &self.handle.local_member().name;
        if order.old_member_id != self.local.node.get() {
            return Err(format!("the order is not for {name}"));
        }
        let premise =
            ReturnPremise { target: Timeline(order.timeline), reported: Timeline(order.reported_timeline) };
        let begun = self.handle.site_status().record.timeline;
        // Release 0.3 sends no premise, and requests about sites are accepted from every release.
        if order.timeline != 0 && !premise.holds(begun, stored.as_ref().map(|stored| stored.timeline)) {
            return Err(format!(
                "{name} has taken over meanwhile, and keeps its data; see `oarlock site status`"
            ));
        }
        let data_dir = self.data_dir.clone();
        self.store(move || store_return_order(&data_dir, &order)).await?;
        self.restart_at.get_or_init(Instant::now);
        Ok(())
    }

    async fn store(&self, write: impl FnOnce() -> StorageResult<()> + Send + 'static) -> Result<(), String> {
        let written = tokio::task::spawn_blocking(write).await.map_err(|error| error.to_string())?;
        written
            .map_err(|error| format!("{} cannot store the order: {error}", self.handle.local_member().name))
    }
}
