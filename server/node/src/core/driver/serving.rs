//! The decision whether this member serves clients, and the facts behind it.

use super::RaftDriver;
use crate::core::agreement::{StateReport, StateTrust};
use crate::core::availability::{MemberFreshness, OutOfService};
use crate::core::io::Now;
use crate::core::messages::{DigestMessage, ToApplier};
use crate::core::request::{Consistency, MemberRequest, Refusal};
use oarlock_proto::unstable::peer::DigestReport;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_types::{Caller, Gate, MemberId};

/// The commit index, and the time since which later entries have waited, in microseconds on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingEntries {
    committed: u64,
    since_us: u64,
}

impl RaftDriver {
    /// Refuses requests that this member must not answer, because its state may be wrong or was replaced by another site.
    /// Each reason needs an [`OutOfService`], which ends the streams that are open.
    pub(super) fn check_serving(
        &self,
        now: Now,
        caller: &Caller,
        request: &MemberRequest,
    ) -> Result<(), Refusal> {
        self.check_timeline(request)?;
        self.check_freshness(caller, request)?;
        let uses_data = match request {
            MemberRequest::Read { query, .. } => query.reads_data(),
            MemberRequest::Write(_) | MemberRequest::Watch(_) | MemberRequest::Znodes(_) => true,
            // Sessions must outlast the dispute, and an operator must be able to end it.
            MemberRequest::KeepAlive { .. }
            | MemberRequest::RenewLease { .. }
            | MemberRequest::SessionTimeLeft { .. }
            | MemberRequest::CancelWatch
            | MemberRequest::WatchProgress
            | MemberRequest::ConnProgress
            | MemberRequest::Admin(_)
            | MemberRequest::Status => false,
        };
        if !uses_data {
            return Ok(());
        }
        if self.trust == StateTrust::Disputed {
            let reason = "this member's data differs from another member's; see `oarlock doctor`".to_owned();
            return Err(Refusal::NotProposed { reason });
        }
        if self.is_address_in_use(now) {
            let reason =
                "another cluster has a member at this one's address; see `oarlock doctor`".to_owned();
            return Err(Refusal::NotProposed { reason });
        }

        // Old data is right only while nothing newer is known. The member's own tasks go on, for the operator's commands.
        if *caller == Caller::Server {
            return Ok(());
        }
        if self.introductions.accusations.must_wait() {
            let reason =
                "this member waits, because another says that its data is outdated; see `oarlock doctor`";
            return Err(Refusal::NotProposed { reason: reason.to_owned() });
        }
        if self.halt.is_some() {
            return Err(Refusal::NotProposed { reason: OutOfService::Halted.to_string() });
        }
        self.check_successor()
    }

    /// Refuses the requests of clients that a member which is not current must leave to others.
    ///
    /// Writes are still forwarded. They take effect without this member, and a client of etcd would not repeat a refused
    /// release of a lock.
    pub(super) fn check_freshness(&self, caller: &Caller, request: &MemberRequest) -> Result<(), Refusal> {
        let needs_current = match request {
            // A client takes a confirmation as proof that it would hear of the loss of a lock.
            MemberRequest::KeepAlive { .. } | MemberRequest::RenewLease { .. } => true,
            // Such a read would wait for its whole timeout. Without a leader it may, because no member could answer it.
            MemberRequest::Read { consistency: Consistency::Linearizable, .. } => {
                self.freshness() == MemberFreshness::Behind
            }
            _ => false,
        };
        if needs_current && *caller != Caller::Server { self.check_current() } else { Ok(()) }
    }

    pub(super) fn is_address_in_use(&self, now: Now) -> bool {
        now.mono_us < self.address_in_use_until_us
    }

    pub(super) fn send_digest_message(&mut self, to: MemberId, message: DigestMessage) {
        if !self.connected_with(Gate::MemberChecks).contains(&to) {
            return;
        }
        let body = match message {
            DigestMessage::Wanted { index } => Body::DigestWanted(index),
            DigestMessage::Report { index, report: StateReport { term, digest, is_copy } } => {
                Body::DigestReport(DigestReport {
                    index,
                    digest: digest.to_be_bytes().to_vec().into(),
                    is_copy,
                    term,
                })
            }
        };
        self.outgoing.push((to, body));
    }

    pub(super) fn receive_digest_report(&mut self, from: MemberId, report: DigestReport) {
        let DigestReport { index, digest, is_copy, term } = report;
        let Ok(digest) = digest[..].try_into().map(u128::from_be_bytes) else { return };
        let message = DigestMessage::Report { index, report: StateReport { term, digest, is_copy } };
        self.to_applier.push(ToApplier::Digest { from, message });
    }

    /// Notes whether the log has entries that are not committed. Must be called at each tick.
    pub(super) fn watch_commits(&mut self, now: Now) {
        let log = self.replica.log_status();
        let earlier = self.waiting_entries.filter(|waiting| waiting.committed == log.committed);
        let waiting = earlier.unwrap_or(WaitingEntries { committed: log.committed, since_us: now.mono_us });
        self.waiting_entries = (log.last > log.committed).then_some(waiting);
    }

    /// Returns true if no write can be committed, although reads may work: members answer heartbeats without their disks.
    pub(super) fn are_commits_stalled(&self, now: Now) -> bool {
        if oarlock_state::planted("health_by_read") {
            return false;
        }
        let timeout_us = self.options.request_timeout_ms * 1_000;
        self.waiting_entries.is_some_and(|waiting| now.mono_us >= waiting.since_us + timeout_us)
    }
}
