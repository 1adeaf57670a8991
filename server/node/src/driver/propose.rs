//! Proposes the collected writes on the leader, or forwards them to the leader.

use super::RaftDriver;
use crate::agreement::StateTrust;
use crate::consensus::NotProposed;
use crate::io::Now;
use crate::messages::LEADER_PROPOSAL;
use crate::options::CoreOptions;
use crate::request::Refusal;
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
        if must_wait || self.leader_term.leader.get() == 0 || leads && !self.may_stamp() {
            return;
        }
        if leads && self.pending_order().is_some() {
            return self.begin_timeline(now);
        }
        if leads {
            self.raise_level();
        }
        for _ in 0..BATCHES_PER_ROUND {
            let more = if leads { self.propose_batch(now) } else { self.forward_batch(now) };
            if !more {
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
        if self.replica.propose(self.stamp, vec![unnamed(id, command)]).is_err() {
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
        let (may_hold, may_invite) = (self.may_hold(&batch), Self::may_invite(&batch));
        match self.replica.propose(self.stamp, batch) {
            Ok(()) => {
                self.last_proposed_us = now.mono_us;
                if may_hold {
                    self.hold_proposed();
                }
                if may_invite {
                    self.invitation_proposed();
                }
                self.writes.mark_handed_out(self.leader_term.term, parts.local);
                self.proposes_one_by_one &= parts.local == 0;
                true
            }
            Err((batch, refused)) => {
                self.put_back(batch, &parts, refused);
                false
            }
        }
    }

    /// Collects the proposals for the next entry. After an entry was too large, the next ones contain proposals of one
    /// kind only, and a single local write, until the one that is too large is found.
    fn gather(&mut self, now: Now) -> (Vec<Proposal>, EntryParts) {
        let bytes_max = self.options.batch_bytes_max;
        let id = ProposalId { node: self.options.node, boot: LEADER_PROPOSAL, count: now.mono_us };
        let own = self.own_commands.len().min(OWN_PER_ENTRY);
        let mut batch: Vec<Proposal> =
            self.own_commands.drain(..own).map(|command| unnamed(id, command)).collect();
        let (mut forwarded, mut forwarded_bytes) = (Vec::new(), 0);
        if !self.proposes_one_by_one || batch.is_empty() {
            let most = if self.proposes_one_by_one { 0 } else { bytes_max };
            (forwarded, forwarded_bytes) = self.forwarded_writes.take(most);
        }
        if oarlock_state::planted("forwards_overtake") {
            forwarded.reverse();
        }
        let forwarded_count = forwarded.len();
        batch.append(&mut forwarded);
        let mut local = 0;
        if !self.proposes_one_by_one || batch.is_empty() {
            let most = if self.proposes_one_by_one { 0 } else { bytes_max };
            let mut writes = self.next_own_writes(most);
            local = writes.len();
            if batch.is_empty() {
                batch = writes; // saves a copy of each
            } else {
                batch.append(&mut writes);
            }
        }
        (batch, EntryParts { own, forwarded: forwarded_count, forwarded_bytes, local })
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
        let is_too_large = match refused {
            NotProposed::TooLarge { .. } => true,
            NotProposed::NotLeader { .. }
            | NotProposed::Transferring { .. }
            | NotProposed::Removed
            | NotProposed::Full
            | NotProposed::Refused { .. } => false,
        };
        let found = is_too_large && self.proposes_one_by_one;
        self.proposes_one_by_one |= is_too_large;
        batch.truncate(parts.own + parts.forwarded);
        let forwarded = batch.split_off(parts.own);
        if found && parts.forwarded > 0 {
            // The follower is not informed. After the timeout, its client is told that the outcome is unknown.
            slog::error!(self.logger, "forwarded proposals are too large"; "reason" => %refused);
        } else {
            self.forwarded_writes.put_back(forwarded, parts.forwarded_bytes);
        }
        for proposal in batch.into_iter().rev() {
            // The next round decides again whether the level may be raised.
            if !matches!(proposal.command, Command::RaiseReleaseLevel { .. }) {
                self.own_commands.push_front(proposal.command);
            }
        }
        if found && parts.local == 1 {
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
        let (first, last) = (first.id.count, last.id.count);
        let sequence = self.sender.send(self.leader_term.term, first, last, now.mono_us);
        self.post_forward(sequence, &batch);
        self.writes.mark_handed_out(self.leader_term.term, batch.len());
        true
    }
}

fn unnamed(id: ProposalId, command: Command) -> Proposal {
    Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller: Caller::Server, command }
}
