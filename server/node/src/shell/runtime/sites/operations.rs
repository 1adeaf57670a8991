//! Switchover, failover and return, on the member that an operator has asked.

use super::survey::{FAILOVER_SURVEY_TIMEOUT, SURVEY_TIMEOUT};
use super::{SiteOperations, refused};
use crate::core::io::CoreInput;
use crate::core::log_format::member_to_proto;
use crate::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use crate::core::sites::wire::order_to_proto;
use crate::core::sites::{
    FailoverOrder, FailoverPlan, FailoverRequest, SiteReport, find_site, parting_break, plan_failover,
    returning_members, switchover_request,
};
use futures::future::join_all;
use oarlock_proto::unstable::peer::site_request::Body;
use oarlock_proto::unstable::peer::{ReturnOrder, SiteRequest};
use oarlock_types::command::{ClusterMember, QueryReply};
use oarlock_types::site::SiteOp;
use oarlock_types::{Caller, Command, Gate, MemberId, Query};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two looks at a change that is under way.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Time for a switchover, or for a leading site to stop its writes.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a failover is planned again after a refusal. A leader may have been heard just before it died.
const REPLAN_TIME: Duration = Duration::from_millis(500);
/// Time in which a member must store an order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a whole `site return` on another member.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between this member's own order and its restart, in which the operator gets the reply.
const REPLY_TIME: Duration = Duration::from_millis(50);

impl SiteOperations {
    /// Ends the pause after a failover, if there is one.
    ///
    /// # Errors
    /// The cluster takes no writes.
    pub async fn end_pause(&self) -> Result<(), Refusal> {
        let write = WriteRequest::of(Command::Site(SiteOp::Resume));
        self.handle.call_as(&Caller::Server, MemberRequest::Write(write)).await.map(drop)
    }

    /// Moves the votes to a site, and waits until one of its members leads.
    ///
    /// # Errors
    /// The site is unknown, behind or out of reach, and nothing was changed; or the outcome is unknown.
    pub async fn switchover(&self, name: &str) -> Result<(), Refusal> {
        let status = self.member_status().await?;
        if !status.upgrade.level.allows(Gate::Sites) {
            return Err(Refusal::TooEarly {
                what: Gate::Sites.description(),
                blockers: status.upgrade.blockers,
            });
        }
        let site = find_site(&status.sites.record, name).map_err(refused)?;
        let request = switchover_request(&status.sites, &status.members, name).map_err(refused)?;
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let has_switched = async {
            loop {
                let status = self.handle.status_now();
                let leader = status.members.iter().find(|member| member.node == status.leader);
                if leader.is_some_and(|leader| leader.site == site)
                    && self.handle.site_status().record.leading == site
                {
                    return Ok(());
                }
                if Instant::now() >= deadline {
                    return Err(Refusal::Unknown { after_ms: CHANGE_TIMEOUT.as_millis() as u64 });
                }
                sleep(LOOK_EVERY).await;
            }
        };
        match self.admin(request).await {
            // The leader loses its vote with the change, so it often cannot respond.
            Ok(_) | Err(Refusal::Unknown { .. } | Refusal::TimedOut { .. }) => has_switched.await,
            Err(refusal) => Err(refusal),
        }
    }

    /// Orders the members of this member's site to begin a new timeline. Returns when a majority of them has stored the
    /// order. They restart then, this one included.
    ///
    /// # Errors
    /// The failover is refused, or too few members have taken the order.
    pub async fn failover(&self, request: FailoverRequest) -> Result<FailoverOrder, Refusal> {
        let (order, members) = self.plan(&request).await?;
        let message = SiteRequest { body: Some(Body::TakeOrder(order_to_proto(&order))) };
        let give =
            async |member: &ClusterMember| match self.ask(&member.peer_urls, &message, ORDER_TIMEOUT).await {
                Some(reply) if reply.refused.is_empty() => Ok(member.node),
                Some(reply) => Err(reply.refused),
                None => Err(format!("{} does not answer", member.name)),
            };
        let others =
            members.iter().filter(|member| member.node != self.local.node && order.includes(member.node));
        let mut results = join_all(others.map(give)).await;
        if order.includes(self.local.node) {
            results.push(self.take_failover_order(&order, REPLY_TIME).await.map(|()| self.local.node));
        }
        let taken = results.iter().flatten().filter(|node| order.voters.contains(node)).count();
        if 2 * taken > order.voters.len() {
            return Ok(order);
        }
        let reasons: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        Err(refused(format!(
            "only {taken} of {} members have taken the order: {}. See `oarlock site status`, and repeat the command \
            if no timeline has begun",
            order.voters.len(),
            reasons.join("; ")
        )))
    }

    /// Plans a failover. Returns the order, and the members that have answered.
    async fn plan(&self, request: &FailoverRequest) -> Result<(FailoverOrder, Vec<ClusterMember>), Refusal> {
        let began = Instant::now();
        loop {
            let others = self.survey(&self.own_report().await?, FAILOVER_SURVEY_TIMEOUT).await;
            let own = self.own_report().await?;
            match plan_failover(request, &own, &others, self.longest_hold_at_site_ms(&own, &others).await?) {
                Ok(FailoverPlan::Order(order)) => {
                    return Ok((order, others.iter().filter_map(SiteReport::member).cloned().collect()));
                }
                Ok(FailoverPlan::StopWritesFirst(_)) if began.elapsed() >= CHANGE_TIMEOUT => {
                    let site = &request.site;
                    return Err(refused(format!(
                        "site {site} has not stopped its writes in time; repeat the command"
                    )));
                }
                Ok(FailoverPlan::StopWritesFirst(later)) => {
                    self.handle.mailbox().put_own(CoreInput::Successor(later))
                }
                Err(reason) if began.elapsed() >= REPLAN_TIME => return Err(refused(reason)),
                Err(_) => {}
            }
            sleep(2 * LOOK_EVERY).await;
        }
    }

    /// Returns the longest timeout of a session that holds something, also in the states of members that know more.
    async fn longest_hold_at_site_ms(&self, own: &SiteReport, others: &[SiteReport]) -> Result<u64, Refusal> {
        let request = SiteRequest { body: Some(Body::LongestHold(true)) };
        let ahead = others.iter().filter(|other| other.site() == own.site() && other.applied > own.applied);
        let replies = join_all(
            ahead
                .filter_map(SiteReport::member)
                .map(|member| self.ask(&member.peer_urls, &request, ORDER_TIMEOUT)),
        )
        .await;
        let own_ms = self.longest_hold_ms().await?;
        Ok(replies.into_iter().flatten().map(|reply| reply.longest_hold_ms).fold(own_ms, u64::max))
    }

    pub(super) async fn longest_hold_ms(&self) -> Result<u64, Refusal> {
        let read = MemberRequest::Read {
            query: Query::LongestHold,
            consistency: Consistency::Serializable,
            timeout_ms: 0,
        };
        match self.handle.call_as(&Caller::Server, read).await? {
            MemberReply::Answer { answer: QueryReply::LongestHold { timeout_ms }, .. } => Ok(timeout_ms),
            _ => unreachable!("the state answers a query with the reply of the same name"),
        }
    }

    /// Adds the members of a site to the newest timeline again, empty and under new ids. Returns their names.
    ///
    /// # Errors
    /// No member of the site needs to return or answers, or the newest timeline has no leader.
    pub async fn return_site(&self, name: &str) -> Result<Vec<String>, Refusal> {
        let own = self.own_report().await?;
        let others = self.survey(&own, SURVEY_TIMEOUT).await;

        // With TLS, former members refuse one that was added after the failover. They may know another one.
        let site = own.record.find(name);
        let mut former = own.record.former_members.iter().filter(|member| Some(member.site) == site);
        let has_tls = former.any(|member| member.peer_urls.iter().any(|url| url.starts_with("https:")));
        if has_tls && others.iter().all(|other| other.cluster_id == own.cluster_id) {
            let request = SiteRequest { body: Some(Body::ReturnSite(name.to_owned())) };
            for member in others.iter().filter_map(SiteReport::member) {
                match self.ask(&member.peer_urls, &request, RETURN_TIMEOUT).await {
                    Some(reply) if reply.refused.is_empty() => return Ok(reply.returned),
                    Some(_) => {}
                    None => return Err(Refusal::Unknown { after_ms: RETURN_TIMEOUT.as_millis() as u64 }),
                }
            }
        }
        self.return_surveyed(name, own, others).await
    }

    /// Carries out a `site return` that another member has passed on. Only a later timeline gets it from here.
    pub(super) async fn return_site_for_peer(&self, name: &str) -> Result<Vec<String>, Refusal> {
        let own = self.own_report().await?;
        let others = self.survey(&own, SURVEY_TIMEOUT).await;
        self.return_surveyed(name, own, others).await
    }

    async fn return_surveyed(
        &self,
        name: &str,
        own: SiteReport,
        others: Vec<SiteReport>,
    ) -> Result<Vec<String>, Refusal> {
        let newest = others.iter().filter(|other| other.outranks(&own));
        if let Some(member) = newest.max_by_key(|other| other.record.timeline).and_then(SiteReport::member) {
            let request = SiteRequest { body: Some(Body::ReturnSite(name.to_owned())) };
            return match self.ask(&member.peer_urls, &request, RETURN_TIMEOUT).await {
                Some(reply) if reply.refused.is_empty() => Ok(reply.returned),
                Some(reply) => Err(refused(reply.refused)),
                None => Err(Refusal::Unknown { after_ms: RETURN_TIMEOUT.as_millis() as u64 }),
            };
        }

        let site = find_site(&own.record, name).map_err(refused)?;
        let returning = returning_members(site, &own, &others);
        if returning.is_empty() {
            let away = own.record.former_members.iter().filter(|member| member.site == site);
            let away: Vec<&str> = away.map(|member| member.name.as_str()).collect();
            return Err(refused(if away.is_empty() {
                format!("no member of site {name} that answers is in an older timeline; nothing was done")
            } else {
                format!(
                    "{} of site {name} did not answer; start them and repeat the command. If their logs say that they \
                    refuse a certificate, start them with `--admit-peer` and its host. If they are lost for good, \
                    run `oarlock site forget {name}`",
                    away.join(", ")
                )
            }));
        }

        let mut names = Vec::new();
        for report in returning {
            let Some(member) = report.member() else { continue };
            self.return_member(&own, report, member).await?;
            names.push(member.name.clone());
        }
        Ok(names)
    }

    async fn return_member(
        &self,
        own: &SiteReport,
        report: &SiteReport,
        old: &ClusterMember,
    ) -> Result<(), Refusal> {
        let (node, members) = self.add_again(old).await?;
        // Below release level 4, two groups that began the same timeline at the same entry have the same breaks.
        let is_rival = report.order.is_none() && report.cluster_id != own.cluster_id;
        let rivals_break = if is_rival { own.record.breaks.last() } else { None };
        let parting = parting_break(&own.record, &report.record).or(rivals_break.copied());
        let order = ReturnOrder {
            old_member_id: old.node.get(),
            cluster_id: own.cluster_id,
            member_id: node.get(),
            members: members.iter().map(member_to_proto).collect(),
            kept_revision: parting.map_or(report.known.revision, |end| end.revision).get(),
            kept_index: parting.map(|end| end.index.get()),
            kept_stamp_ms: parting.map_or(0, |end| end.stamp_ms),
            timeline: own.record.timeline.0,
            reported_timeline: report.timeline().0,
        };
        match self
            .ask(&old.peer_urls, &SiteRequest { body: Some(Body::TakeReturn(order)) }, ORDER_TIMEOUT)
            .await
        {
            Some(reply) if reply.refused.is_empty() => Ok(()),
            Some(reply) => Err(refused(reply.refused)),
            None => Err(refused(format!("{} stopped answering; repeat the command when it runs", old.name))),
        }
    }

    /// Gives a member a new id. An earlier attempt may have done so already.
    async fn add_again(&self, old: &ClusterMember) -> Result<(MemberId, Vec<ClusterMember>), Refusal> {
        let members = self.member_status().await?.members;
        match members.iter().find(|member| member.peer_urls == old.peer_urls) {
            Some(listed) if listed.node != old.node && listed.version.is_empty() => {
                return Ok((listed.node, members));
            }
            Some(listed) => drop(self.admin(AdminRequest::RemoveMember(listed.node)).await?),
            None => {}
        }
        let ClusterMember { peer_urls, name, stay_learner, site, .. } = old.clone();
        match self.admin(AdminRequest::AddMember { peer_urls, name, stay_learner, site }).await? {
            MemberReply::Members { added, members } => Ok((added, members)),
            _ => unreachable!("the reply to a change of the members lists them"),
        }
    }

    async fn admin(&self, request: AdminRequest) -> Result<MemberReply, Refusal> {
        self.handle.call_as(&Caller::Server, MemberRequest::Admin(request)).await
    }
}
