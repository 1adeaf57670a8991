//! Proposes the collected writes on the leader, or forwards them to the leader.
//!
//! **Invariant:** a write enters the log only in the term for which it is recorded as handed out, and the writes of
//! one member keep their order. [`crate::core::writes`] relies on both to repeat lost writes without executing any twice.

use super::RaftDriver;
use crate::core::agreement::StateTrust;
use crate::core::consensus::NotProposed;
use crate::core::io::Now;
use crate::core::messages::LEADER_PROPOSAL;
use crate::core::options::CoreOptions;
use crate::core::request::Refusal;
use oarlock_state::test_assert;
use oarlock_types::{Caller, Command, Proposal, ProposalId};

/// Limit on the log entries, or messages to the leader, that one round creates.
const BATCHES_PER_ROUND: usize = 16;
/// Limit on the leader's own commands in one entry.
const OWN_PER_ENTRY: usize = 64;
/// Microseconds after which a sync or a commit counts as slow, so that the next writes do not wait for it.
const SLOW_US: u64 = 2_000;

/// The sync of the log that is running. Times are microseconds on the monotonic clock.
#[derive(Debug)]
pub(super) struct RunningSync {
    pub(super) began_us: u64,
    /// Time after which a leader transfers its leadership, because the disk hangs.
    pub(super) hand_over_us: u64,
}

impl RunningSync {
    pub(super) fn new(now: Now, options: &CoreOptions) -> Self {
        Self { began_us: now.mono_us, hand_over_us: now.mono_us + options.election_us() }
    }
}

/// Number of proposals of each kind in an entry: first the leader's own commands, then forwarded writes, then local
/// ones.
struct EntryParts {
    own: usize,
    forwarded: usize,
    forwarded_bytes: usize,
    local: usize,
}

impl RaftDriver {
    /// Proposes the collected writes on the leader, or forwards them to the leader.
    pub(super) fn propose(&mut self, now: Now) {
        let leads = self.leads();
        let must_wait = self.collects_writes(now);
        self.is_collecting = must_wait && self.has_writes_to_propose();

        // In these cases the writes stay queued, and a later round tries again.
        if must_wait || self.leader_term.leader.get() == 0 {
            return;
        }
        if leads && !self.may_stamp() {
            return;
        }

        // After a failover, no write may get a revision of the old timeline.
        if leads && self.pending_order().is_some() {
            return self.begin_timeline(now);
        }

        // `raise_level` checks the log as it is now, so its command must be in the very next entry.
        if leads {
            self.raise_level();
        }

        // The limit keeps the round short, so that heartbeats and replies are not delayed.
        for _ in 0..BATCHES_PER_ROUND {
            let has_more = if leads { self.propose_batch(now) } else { self.forward_batch(now) };
            if !has_more {
                return;
            }
        }
    }

    /// Returns true once this leader has applied all entries of earlier terms. Before that, its log clock may be ahead of
    /// their stamps by more than the time that has passed.
    fn may_stamp(&self) -> bool {
        self.applied_term == self.leader_term.term || oarlock_state::planted("stamp_before_applied")
    }

    /// Proposes the first command of a new timeline. All other writes wait until it is applied.
    fn begin_timeline(&mut self, now: Now) {
        let Some(command) = self.take_failover_command() else { return };
        let id = ProposalId { node: self.options.node, boot: LEADER_PROPOSAL, count: now.mono_us };
        if self.propose_entry(now, vec![leader_proposal(id, command)]).is_err() {
            // Forget that the command was taken, so that a later round proposes it again.
            self.reset_site_duties(now);
        }
    }

    /// Returns true while writes are collected for the next entry, or for the next message to the leader. Most of the
    /// cost of a write is that of its entry, so all that arrive while the last entry is synced and committed share one.
    /// A follower's writes then leave together with its acknowledgement.
    pub(super) fn collects_writes(&self, now: Now) -> bool {
        self.waits_for_sync_and_commit() || self.collects_until_us().is_some_and(|until| now.mono_us < until)
    }

    /// Returns true if neither the leader's disk nor the followers are ready for another entry.
    fn waits_for_sync_and_commit(&self) -> bool {
        self.running_sync.is_some() && self.waits_for_commit()
    }

    fn waits_for_commit(&self) -> bool {
        self.leads() && !self.replica.is_all_committed()
    }

    /// Time at which the running sync and the missing commit count as slow.
    fn collects_until_us(&self) -> Option<u64> {
        let sync_began_us = self.running_sync.as_ref().map(|sync| sync.began_us);
        let proposed_us = self.waits_for_commit().then_some(self.last_proposed_us);
        sync_began_us.max(proposed_us).map(|since_us| since_us + SLOW_US)
    }

    /// Time at which the collected writes leave in any case; `None` if they wait for an input.
    pub(super) fn next_entry_us(&self) -> Option<u64> {
        if self.is_collecting && !self.waits_for_sync_and_commit() { self.collects_until_us() } else { None }
    }

    pub(super) fn has_writes_to_propose(&self) -> bool {
        !self.own_commands.is_empty()
            || !self.forwarded_writes.is_empty()
            || self.writes.has_queued() && self.trust == StateTrust::Trusted
    }

    /// Proposes one entry. Returns true if another may follow.
    fn propose_batch(&mut self, now: Now) -> bool {
        let (batch, parts) = self.gather(now);
        if batch.is_empty() {
            return false;
        }

        // The replica consumes the batch, so it is examined first.
        let may_hold = self.may_hold(&batch);
        let may_invite = Self::may_invite(&batch);
        match self.propose_entry(now, batch) {
            Ok(()) => {
                assert_eq!(
                    self.replica.leadership().term,
                    self.leader_term.term,
                    "writes are recorded under the term of their entry"
                );
                self.last_proposed_us = now.mono_us;

                // The leader must not decide about the release level, or admit an invited member, from a state that
                // lacks this entry.
                if may_hold {
                    self.hold_proposed();
                }
                if may_invite {
                    self.invitation_proposed();
                }

                // Local writes leave their queue only now that the replica has accepted them.
                self.writes.mark_handed_out(self.leader_term.term, parts.local);
                if parts.local > 0 {
                    self.proposes_one_by_one = false;
                }
                true
            }
            // Nothing has entered the log, so proposing the batch again cannot execute it twice.
            Err((batch, refused)) => {
                self.put_back(batch, &parts, refused);
                false
            }
        }
    }

    /// Collects the proposals for the next entry. After an entry was too large, the next ones contain proposals of one
    /// kind only, and a single local write, until the one that is too large is found.
    fn gather(&mut self, now: Now) -> (Vec<Proposal>, EntryParts) {
        // Both queues return their first element even if it exceeds the limit.
        let bytes_max = if self.proposes_one_by_one { 0 } else { self.options.batch_bytes_max };

        let id = ProposalId { node: self.options.node, boot: LEADER_PROPOSAL, count: now.mono_us };
        let own = self.own_commands.len().min(OWN_PER_ENTRY);
        let mut batch: Vec<Proposal> =
            self.own_commands.drain(..own).map(|command| leader_proposal(id, command)).collect();

        // Touches go on while the writes of clients wait. An expiry may take a whole allowance, and an entry has room
        // for only two of them, so those writes follow in the next entry.
        let has_expiry = batch.iter().any(|own| matches!(own.command, Command::ExpireSessions { .. }));
        if has_expiry || !self.takes_client_writes() {
            return (batch, EntryParts { own, forwarded: 0, forwarded_bytes: 0, local: 0 });
        }

        let mut forwarded = Vec::new();
        let mut forwarded_bytes = 0;
        if !self.proposes_one_by_one || batch.is_empty() {
            (forwarded, forwarded_bytes) = self.forwarded_writes.take(bytes_max);
        }
        if oarlock_state::planted("forwards_overtake") {
            forwarded.reverse();
        }
        let forwarded_count = forwarded.len();
        batch.append(&mut forwarded);

        // Local writes are copied, not taken. `put_back` relies on their being last.
        let mut local = 0;
        if !self.proposes_one_by_one || batch.is_empty() {
            let mut writes = self.next_own_writes(bytes_max);
            local = writes.len();
            if batch.is_empty() {
                batch = writes; // saves a copy of each
            } else {
                batch.append(&mut writes);
            }
        }

        (batch, EntryParts { own, forwarded: forwarded_count, forwarded_bytes, local })
    }

    fn takes_client_writes(&self) -> bool {
        self.replica.has_room_for_writes() && !self.waits_for_successor()
    }

    /// Returns the next writes of this member's clients. They wait while the state, from which they would get their
    /// outcomes, is not confirmed.
    fn next_own_writes(&self, bytes_max: usize) -> Vec<Proposal> {
        match self.trust {
            StateTrust::Trusted => self.writes.next_batch(self.leader_term.term, bytes_max),
            StateTrust::Unconfirmed | StateTrust::Disputed => Vec::new(),
        }
    }

    /// Puts back the proposals of a refused entry, except for one that can never be proposed.
    fn put_back(&mut self, mut batch: Vec<Proposal>, parts: &EntryParts, refused: NotProposed) {
        test_assert!(batch.len() == parts.own + parts.forwarded + parts.local, "the whole batch returns");

        let is_too_large = match refused {
            NotProposed::TooLarge { .. } => true,
            NotProposed::NotLeader { .. }
            | NotProposed::Transferring { .. }
            | NotProposed::Removed
            | NotProposed::Full
            | NotProposed::Refused { .. } => false,
        };
        let is_too_large_alone = is_too_large && self.proposes_one_by_one;
        self.proposes_one_by_one |= is_too_large;

        // The local writes are still in their queue, so their copies are dropped.
        batch.truncate(parts.own + parts.forwarded);
        let forwarded = batch.split_off(parts.own);
        if is_too_large_alone && parts.forwarded > 0 {
            // The follower is not informed. After the timeout, its client is told that the outcome is unknown.
            slog::error!(self.logger, "forwarded proposals are too large"; "reason" => %refused);
        } else {
            self.forwarded_writes.put_back(forwarded, parts.forwarded_bytes);
        }

        // Pushing to the front in reverse restores the order.
        for proposal in batch.into_iter().rev() {
            // The next round decides again whether the level may be raised.
            if !matches!(proposal.command, Command::RaiseReleaseLevel { .. }) {
                self.own_commands.push_front(proposal.command);
            }
        }

        // This write fits no entry, and would block all those behind it.
        if is_too_large_alone && parts.local == 1 {
            let origin = self.writes.reject_first();
            self.refuse(origin.map(|origin| (origin, Refusal::Invalid { what: refused.to_string() })));
        }
    }

    /// Forwards one batch. Returns true if another may follow.
    fn forward_batch(&mut self, now: Now) -> bool {
        let batch = self.next_own_writes(self.options.batch_bytes_max);
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else {
            return false;
        };

        // The leader accepts forwards only in this term and in sequence, so the message may be lost or repeated.
        let sequence = self.sender.send(self.leader_term.term, first.id.count, last.id.count, now.mono_us);
        self.writes.mark_handed_out(self.leader_term.term, batch.len());
        self.post_forward(sequence, &batch);
        true
    }
}

/// Wraps a command of the leader itself, for which no client waits.
fn leader_proposal(id: ProposalId, command: Command) -> Proposal {
    Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller: Caller::Server, command }
}
