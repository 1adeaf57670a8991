//! Members that a failover has removed: their condition, and the order to forget them.

use super::survey::SURVEY_TIMEOUT;
use super::{SiteOperations, refused};
use crate::core::request::{MemberRequest, Refusal, WriteRequest};
use crate::core::sites::{SiteReport, find_site};
use oarlock_types::command::ClusterMember;
use oarlock_types::site::SiteOp;
use oarlock_types::{Caller, Command, MemberId};
use std::sync::PoisonError;

/// Silence of a leader, in milliseconds, below which its part of the cluster counts as working.
const LEADER_SILENT_MS_MAX: u64 = 1_000;

/// Condition of a former member, by the latest answer from its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormerMemberCondition {
    /// It does not answer. It may still run behind a broken link.
    Silent,
    /// It runs, and takes no writes.
    Stranded,
    /// It has a leader, and has not heard of the failover. An empty member that founds the cluster anew is the same.
    TakesWrites,
}

impl FormerMemberCondition {
    fn of(report: &SiteReport) -> Self {
        let has_stopped = report.is_stranded || report.successor.or(report.record.succeeded_by).is_some();
        let has_leader = report.leader_silent_ms.is_some_and(|ms| ms < LEADER_SILENT_MS_MAX);
        if has_leader && !has_stopped { Self::TakesWrites } else { Self::Stranded }
    }
}

impl SiteOperations {
    /// Returns the members that a failover has removed, with their conditions.
    pub fn former_members(&self) -> Vec<(ClusterMember, FormerMemberCondition)> {
        let conditions = self.former_conditions.lock().unwrap_or_else(PoisonError::into_inner);
        let condition = |node| conditions.get(&node).copied().unwrap_or(FormerMemberCondition::Silent);
        let sites = self.handle.site_status();
        sites.record.former_members.iter().map(|member| (member.clone(), condition(member.node))).collect()
    }

    /// Stores the result of a question to the address of a member that this one is not connected to.
    pub(super) fn note_condition(&self, node: MemberId, report: Option<&SiteReport>) {
        let mut conditions = self.former_conditions.lock().unwrap_or_else(PoisonError::into_inner);
        // A member that has returned answers at the same address, under a new id.
        match report.filter(|report| report.node == node && report.cluster_id != self.local.cluster_id) {
            Some(report) => conditions.insert(node, FormerMemberCondition::of(report)),
            None => conditions.remove(&node),
        };
    }

    /// Forgets the former members of a site. Returns their names.
    ///
    /// # Errors
    /// The site has none, one of them answers, or the cluster takes no writes.
    pub async fn forget_site(&self, name: &str) -> Result<Vec<String>, Refusal> {
        let own = self.own_report().await?;
        let site = find_site(&own.record, name).map_err(refused)?;
        let former = || own.record.former_members.iter().filter(|member| member.site == site);
        if former().next().is_none() {
            return Err(refused(format!("site {name} has no members that a failover has removed")));
        }
        // A forgotten member that runs could take writes or take over, and no finding would tell.
        let others = self.survey(&own, SURVEY_TIMEOUT).await;
        let answering = former().filter(|member| others.iter().any(|other| other.node == member.node));
        let answering: Vec<&str> = answering.map(|member| member.name.as_str()).collect();
        if !answering.is_empty() {
            return Err(refused(format!(
                "{} of site {name} answered. Run `oarlock site return {name}`, or stop them and delete their data",
                answering.join(", ")
            )));
        }
        let write = WriteRequest::of(Command::Site(SiteOp::Forget { site }));
        self.handle.call_as(&Caller::Server, MemberRequest::Write(write)).await?;
        Ok(former().map(|member| member.name.clone()).collect())
    }
}
