//! Background work of a shim: deletes old records, continues calls that other shims have not finished, and updates the
//! list of live shims.

use super::backend::{Forwarding, Upstream};
use super::caller::Caller;
use super::core::SweepSettings;
use super::core::service::BackendCall;
use super::event::Event;
use super::frontend::ShimFrontend;
use super::records::{CallContent, CallName};
use super::route::{Repetition, ShimRoutes};
use crate::records::ServiceKeys;
use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Extensions, HeaderMap, Method};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between reads of the list of shims.
const PEERS_EVERY: Duration = Duration::from_secs(1);
/// Interval between searches for unfinished calls of other shims.
const SWEEP_EVERY: Duration = Duration::from_secs(10);
/// Interval at which the age of records advances, unless they are kept for less than that. Each time costs a write.
const AGE_EVERY: Duration = Duration::from_secs(60);

/// Settings for the background work.
pub(super) struct ShimUpkeep {
    pub(super) callers: BTreeMap<String, Caller>,
    pub(super) routes: ShimRoutes,
    pub(super) upstream: Arc<Upstream>,
    /// Time for which records are kept.
    pub(super) keep: Duration,
    /// Maximum time for which a call may be running.
    pub(super) patience: Duration,
    pub(super) started: Instant,
}

impl ShimUpkeep {
    /// Works until this future is dropped.
    pub(super) async fn run(self, frontend: Arc<ShimFrontend>) {
        let has_votes = self.callers.values().any(|caller| caller.quorum.is_some());
        let mut swept = Instant::now();
        let mut aged: Option<Instant> = None;
        loop {
            if has_votes && let Ok(shims) = frontend.store.shims().await {
                frontend.peers.learn(shims);
            }
            if swept.elapsed() >= SWEEP_EVERY {
                let settled = frontend.protocol.settle_left(&self, self.patience).await;
                let settled = settled.map(|unknown| frontend.metrics.unknown.store(unknown, Relaxed));
                let mut removed = Ok(0);
                if aged.is_none_or(|aged| aged.elapsed() >= AGE_EVERY.min(self.keep)) {
                    removed = frontend.protocol.remove_old(&self, self.keep).await;
                    aged = Some(Instant::now());
                }
                if let Err(error) = settled.and(removed) {
                    (frontend.tell)(&Event::Late { why: error.to_string() });
                }
                swept = Instant::now();
            }
            sleep(PEERS_EVERY).await;
        }
    }
}

impl SweepSettings for ShimUpkeep {
    fn backend(&self, name: &CallName, content: &CallContent) -> (Repetition, Box<dyn BackendCall>) {
        let method = content.method.parse().unwrap_or(Method::POST);
        let (repetition, ask) = self.routes.of(&method, &content.path, &name.key());
        let path = content.path.parse().unwrap_or_else(|_| PathAndQuery::from_static("/"));
        let forwarding = Forwarding {
            upstream: self.upstream.clone(),
            method,
            path,
            headers: HeaderMap::new(),
            extensions: Extensions::new(),
            body: Bytes::new(),
            ask,
        };
        (repetition, Box::new(forwarding))
    }

    fn keys(&self, service: &str) -> Option<ServiceKeys> {
        self.callers.get(service).map(Caller::keys)
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }
}
