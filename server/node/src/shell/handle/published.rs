//! Status, revision and settings that the core publishes, so that doors can read them without a request.

use super::Handle;
use crate::core::cluster_view::ClusterView;
use crate::core::request::{MemberStatus, RaftRole};
use oarlock_state::auth::AuthSettings;
use oarlock_types::level::ReleaseLevel;
use oarlock_types::{MemberId, Revision};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, MutexGuard};

impl Handle {
    /// Returns the latest status without a request. Role, term and leader are current; the rest is up to about a second
    /// old.
    pub fn status_now(&self) -> Arc<MemberStatus> {
        self.status_slot().clone()
    }

    /// Returns the revision of this member's state, which is at least as high as in any reply that it has sent. Costs
    /// nothing.
    pub fn revision_now(&self) -> Revision {
        Revision(self.shared.revision.load(Relaxed))
    }

    /// Returns this member's reading of the log time, in milliseconds; zero while the log has no time of its own.
    pub fn log_time_ms(&self) -> u64 {
        self.shared.log_time_ms.load(Relaxed)
    }

    /// Returns true if authentication is on, as of the last entry that this member has applied. Costs nothing.
    pub fn auth_enabled(&self) -> bool {
        self.shared.auth_enabled.load(Relaxed)
    }

    /// Returns true if the cluster follows etcd, as of the last entry that this member has applied. Costs nothing.
    pub fn follows_etcd(&self) -> bool {
        self.shared.follows_etcd.load(Relaxed)
    }

    /// Returns the release level, as of the last entry that this member has applied. Costs nothing.
    pub fn release_level(&self) -> ReleaseLevel {
        ReleaseLevel(self.shared.release_level.load(Relaxed))
    }

    /// Returns the settings of authentication, as of the last entry that this member has applied.
    pub fn auth(&self) -> Arc<AuthSettings> {
        self.cluster_slot().auth.clone()
    }

    /// Publishes the revision of the state. Must be called before replies with that revision are sent.
    pub(crate) fn publish_revision(&self, revision: Revision) {
        self.shared.revision.store(revision.get(), Relaxed);
    }

    /// Publishes the log clock. Must be called before the replies of a round are sent.
    pub(crate) fn publish_log_time(&self, log_time_ms: Option<u64>) {
        self.shared.log_time_ms.store(log_time_ms.unwrap_or(0), Relaxed);
    }

    /// Publishes a new status for [`status_now`](Self::status_now). Leader and members may have changed since the core
    /// created the status, so the published ones are kept.
    pub(crate) fn publish_status(&self, status: MemberStatus) {
        let mut slot = self.status_slot();
        let MemberStatus { role, term, leader, .. } = **slot;
        let ClusterView { members, conditions, .. } = ClusterView::clone(&self.cluster_slot());
        *slot = Arc::new(MemberStatus { role, term, leader, members, conditions, ..status });
        drop(slot);
        self.notify_if_out_of_service();
    }

    /// Publishes a change of role, term or leader at once.
    pub(crate) fn publish_role(&self, role: RaftRole, term: u64, leader: MemberId) {
        let mut slot = self.status_slot();
        let mut status = MemberStatus::clone(&slot);
        (status.role, status.term, status.leader) = (role, term, leader);
        *slot = Arc::new(status);
    }

    /// Publishes a new view of the cluster.
    pub(crate) fn publish_cluster(&self, cluster: Arc<ClusterView>) {
        let mut slot = self.status_slot();
        let (members, conditions) = (cluster.members.clone(), cluster.conditions.clone());
        *slot = Arc::new(MemberStatus { members, conditions, ..MemberStatus::clone(&slot) });
        self.shared.follows_etcd.store(cluster.conditions.follows_etcd(), Relaxed);
        self.shared.release_level.store(cluster.level.get(), Relaxed);
        let enabled = cluster.auth.enabled;
        *self.cluster_slot() = cluster;
        self.shared.auth_enabled.store(enabled, Relaxed);
    }

    /// Returns the names of the members whose invitations can still be used at `now_ms`.
    pub fn invited_names(&self, now_ms: u64) -> Vec<String> {
        let cluster = self.cluster_slot();
        cluster.invitations.iter().filter(|one| one.is_open(now_ms)).map(|one| one.name.clone()).collect()
    }

    fn status_slot(&self) -> MutexGuard<'_, Arc<MemberStatus>> {
        self.shared.status.lock().expect("no code panics while it holds the status")
    }

    pub(super) fn cluster_slot(&self) -> MutexGuard<'_, Arc<ClusterView>> {
        self.shared.cluster.lock().expect("no code panics while it holds the view")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::handle::LocalMember;
    use crate::shell::mailbox::MailboxLimits;
    use oarlock_types::command::ClusterConditions;

    #[test]
    fn a_status_that_comes_late_brings_no_earlier_leader_back() {
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let late = MemberStatus { term: 1, leader: MemberId(1), last: 5, ..MemberStatus::default() };
        handle.publish_role(RaftRole::Follower, 2, MemberId(3));
        let conditions = ClusterConditions { downgrade_to: "0.2".to_owned(), ..ClusterConditions::default() };
        handle.publish_cluster(Arc::new(ClusterView { conditions, ..ClusterView::default() }));
        handle.publish_status(late);
        let status = handle.status_now();
        assert_eq!((status.term, status.leader, status.last), (2, MemberId(3), 5));
        assert_eq!(status.conditions.downgrade_to, "0.2");
    }
}
