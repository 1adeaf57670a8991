//! Freshness of the member's view of the cluster. The core judges it by the rule in `driver/marks`, and a
//! task beside the doors judges a core that is blocked.

use super::Handle;
use crate::core::availability::{MemberFreshness, OutOfService, mark_lifetime_us};
use crate::core::request::{Consistency, MemberRequest, Refusal};
use oarlock_types::{Caller, Gate};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Steps in which the core's silence is counted. After a pause of the whole process, only one has passed.
const SILENT_STEPS_MAX: u32 = 12;

/// Returns true for requests that only a current member can answer. They are refused if they wait when it ceases to be.
pub fn needs_current_member(request: &MemberRequest) -> bool {
    matches!(
        request,
        MemberRequest::Read { consistency: Consistency::Linearizable, .. }
            | MemberRequest::KeepAlive { .. }
            | MemberRequest::RenewLease { .. }
    )
}

impl Handle {
    /// Says whether the member learns what happens in the cluster.
    pub fn freshness(&self) -> MemberFreshness {
        *self.shared.freshness.borrow()
    }

    /// Returns true if new clients should come to this member: it is [ready](Self::is_ready) and current.
    pub fn takes_clients(&self) -> bool {
        self.is_ready() && self.freshness().keeps_sessions()
    }

    /// Returns a future that completes as soon as the member's freshness meets the condition, which may be at once.
    pub fn wait_for_freshness<F: FnMut(&MemberFreshness) -> bool + Send>(
        &self,
        condition: F,
    ) -> impl Future<Output = MemberFreshness> + Send + use<F> {
        let mut changes = self.shared.freshness.subscribe();
        async move {
            let found = changes.wait_for(condition).await.map(|freshness| *freshness);
            match found {
                Ok(freshness) => freshness,
                // The member has ended, and its connections end with it.
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// Refuses a client's call while the core is blocked. It would get no reply, and a write would happen late.
    pub(super) fn check_core_runs(&self, caller: &Caller) -> Result<(), Refusal> {
        if self.shared.silent_steps.load(Relaxed) > SILENT_STEPS_MAX && *caller != Caller::Server {
            return Err(Refusal::NotProposed { reason: OutOfService::Behind.to_string() });
        }
        Ok(())
    }

    /// Publishes the core's judgement. Must be called at each tick, to show that the core runs.
    pub(crate) fn publish_freshness(&self, freshness: MemberFreshness) {
        let has_changed = self.shared.freshness.send_if_modified(|published| {
            self.shared.silent_steps.store(0, Relaxed);
            std::mem::replace(published, freshness) != freshness
        });
        if has_changed {
            self.refuse_waiting_calls(freshness);
        }
    }

    /// Refuses the reads and keep-alives that wait when the member ceases to be current. Their clients can ask another
    /// member at once, instead of after a timeout, which a blocked core would not even notice.
    fn refuse_waiting_calls(&self, freshness: MemberFreshness) {
        if let Some(refusal) = freshness.refusal() {
            self.shared.calls.refuse_those_that_need_current(&refusal);
        }
    }

    /// Makes the member count as behind while its core is blocked for longer than a mark lasts. Runs for ever.
    pub(crate) async fn watch_core(self, election: Duration) {
        let step = Duration::from_micros(mark_lifetime_us(election.as_micros() as u64)) / SILENT_STEPS_MAX;
        loop {
            tokio::time::sleep(step).await;
            let cluster = self.cluster_slot().clone();
            if !cluster.level.allows(Gate::CurrentMembers) || cluster.is_only_voter(self.local_member().node)
            {
                continue;
            }

            // The count is read under the channel's lock, so that this never replaces a newer judgement of the core.
            let has_become_blocked = self.shared.freshness.send_if_modified(|published| {
                let is_blocked = self.shared.silent_steps.fetch_add(1, Relaxed) == SILENT_STEPS_MAX;
                if is_blocked {
                    *published = MemberFreshness::Behind;
                }
                is_blocked
            });
            if has_become_blocked {
                self.refuse_waiting_calls(MemberFreshness::Behind);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::cluster_view::ClusterView;
    use crate::shell::handle::LocalMember;
    use crate::shell::mailbox::MailboxLimits;
    use futures::FutureExt;
    use oarlock_types::{Query, ReleaseLevel, SessionId};
    use std::sync::Arc;
    use tokio::time::{advance, sleep};

    const SECOND: Duration = Duration::from_secs(1);

    /// A member whose core does nothing by itself.
    fn watched(level: ReleaseLevel) -> Handle {
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        handle.publish_cluster(Arc::new(ClusterView { level, ..ClusterView::default() }));
        tokio::spawn(handle.clone().watch_core(SECOND));
        handle
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_core_counts_as_behind_until_it_runs_again() {
        let handle = watched(ReleaseLevel::KNOWN);
        for _ in 0..3 {
            sleep(SECOND * 29 / 10).await;
            assert_eq!(handle.freshness(), MemberFreshness::Current);
            sleep(SECOND / 2).await;
            assert_eq!(handle.freshness(), MemberFreshness::Behind);
            assert!(matches!(handle.call(MemberRequest::Status).await, Err(Refusal::NotProposed { .. })));
            handle.publish_freshness(MemberFreshness::Current);
            assert_eq!(handle.check_core_runs(&Caller::Anonymous), Ok(()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_reads_are_refused_when_the_member_ceases_to_be_current() {
        for judgement in [None, Some(MemberFreshness::Behind), Some(MemberFreshness::CutOff)] {
            let handle = watched(ReleaseLevel::KNOWN);
            let read = |caller, consistency| {
                let query = Query::Sessions { after: SessionId(0), limit: 1 };
                Box::pin(handle.call_as(&caller, MemberRequest::Read { query, consistency, timeout_ms: 0 }))
            };
            let mut linearizable = read(Caller::Anonymous, Consistency::Linearizable);
            let stale = read(Caller::Anonymous, Consistency::Serializable);
            let own = read(Caller::Server, Consistency::Linearizable);
            handle.publish_freshness(MemberFreshness::Leaderless);
            assert_eq!((&mut linearizable).now_or_never(), None);

            match judgement {
                Some(freshness) => handle.publish_freshness(freshness),
                None => sleep(4 * SECOND).await,
            }
            assert_eq!(linearizable.now_or_never(), handle.freshness().refusal().map(Err));
            assert_ne!(handle.freshness().refusal(), None);
            assert_eq!([stale.now_or_never(), own.now_or_never()], [None, None]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_whole_process_is_one_step() {
        let handle = watched(ReleaseLevel::KNOWN);
        sleep(SECOND).await;
        advance(60 * SECOND).await;
        sleep(SECOND).await;
        assert_eq!(handle.freshness(), MemberFreshness::Current);
    }

    #[tokio::test(start_paused = true)]
    async fn below_its_release_level_the_rule_is_off() {
        let handle = watched(ReleaseLevel(5));
        sleep(60 * SECOND).await;
        assert_eq!(handle.freshness(), MemberFreshness::Current);
    }
}
