//! Applies committed entries, and publishes their effects: watch frames, replies, and messages for the driver.
//!
//! All members apply the same entries, so an assertion that fails here would stop all of them, again after each
//! restart. Invariants are therefore checked with [`test_assert!`]. A plain assertion remains only where going on
//! would corrupt the state, or give a wrong reply.

use super::{Applier, load_machine, sessions};
use crate::core::io::{CoreOutput, Now};
use crate::core::messages::{LEADER_PROPOSAL, ToDriver};
use crate::core::request::{Origin, Refusal, WatchSpec};
use crate::core::watch::MachineReader;
use crate::core::writes::PendingWrites;
use crate::storage::state::StateStore;
use crate::storage::{BaseStore, StorageError, StorageResult};
use oarlock_state::auth::RequiredAccess;
use oarlock_state::test_assert;
use oarlock_state::{AppliedEntry, DigestCheck};
use oarlock_types::command::{Command, CommandResult};
use oarlock_types::{Caller, EntryBody, Gate, LogEntry, ProposalId, Rejection};
use std::sync::Arc;

impl Applier {
    /// Applies committed entries, up to the limit of one round.
    pub(super) fn apply_backlog(&mut self, now: Now, writes: &mut PendingWrites) {
        // A heavy entry precedes the whole backlog. `may_apply` is false until it is published.
        self.begin_heavy_entry();
        self.publish_heavy_entry(now, writes);

        let records_max = self.options.round_records;
        let mut records_left = records_max;
        let applied_before = self.machine.applied();
        while records_left > 0 && self.may_apply() {
            let Some(entry) = self.backlog.pop_front() else {
                break;
            };
            // Skip an entry that was delivered twice, or that is part of an installed snapshot.
            if entry.index <= self.machine.applied() {
                continue;
            }
            if let Some(trace) = &self.options.entry_trace {
                trace.begin(entry.index.get());
            }

            // An entry is applied as a whole. One that needs more than a round goes to another thread, so that this
            // one can go on with heartbeats and keep-alives.
            let Some((applied, cost)) = self.machine.apply_unless_heavy(&self.store, &entry, records_max)
            else {
                self.apply_heavy_entry(entry);
                break;
            };
            records_left = records_left.saturating_sub(cost);
            self.store_applied(now, &entry, applied, writes);
        }

        if self.heavy_entry.is_none() {
            self.options.entry_trace.take_if(|trace| !trace.end(self.machine.applied().get()));
        }
        if self.machine.applied() != applied_before {
            self.propose_digest();
        }
    }

    /// Writes the result of an entry to the store, and publishes its effects.
    fn store_applied(
        &mut self,
        now: Now,
        entry: &LogEntry,
        mut applied: AppliedEntry,
        writes: &mut PendingWrites,
    ) {
        test_assert!(!self.installing && self.heavy_entry.is_none(), "nothing else changes the state");
        // The observer needs the mutations and events, which are moved to the store below.
        self.observe_applied(entry, &applied);

        // The machine is now at this entry, but the store is not. Nothing may read until the store has the mutations.
        let mutations = std::mem::take(&mut applied.mutations);
        self.correct_scan_ahead(&mutations);
        let mutations = super::planted_bugs::mutations(self.options.node, entry.index, mutations);
        self.store.write_with_events(std::mem::take(&mut applied.events), mutations, entry.index.get());

        self.publish_effects(now, entry, &mut applied, writes);
    }

    pub(super) fn observe_applied(&mut self, entry: &LogEntry, applied: &AppliedEntry) {
        if let Some(observer) = &mut self.observer {
            observer(entry, applied, self.machine.digest());
        }
    }

    /// Publishes the effects of an entry that was just applied: watch frames, replies, and changes of the cluster.
    pub(super) fn publish_effects(
        &mut self,
        now: Now,
        entry: &LogEntry,
        applied: &mut AppliedEntry,
        writes: &mut PendingWrites,
    ) {
        test_assert!(self.machine.applied() == entry.index, "the machine is at the published entry");
        test_assert!(self.store.applied() == entry.index.get(), "the store is at the published entry");

        self.unreclaimed_events += self.store.latest_events().len();
        self.count_index_pace.new_events += self.store.latest_events().len();
        self.follow_stamp(entry);
        self.comparison.entry_applied(&self.machine);
        self.update_session_tracker(now, entry, applied);

        // Events leave before replies: a watch that is up to date shows a change before any reply reveals it.
        let source = MachineReader { machine: &self.machine, view: &self.store };
        self.hub.publish(self.store.latest_events(), applied.revision, &source, &mut self.frames);
        self.znode_clients.publish(source, self.store.latest_events(), applied, &mut self.frames);
        if !oarlock_state::planted("event_behind_reply") {
            self.flush_frames();
        }

        let has_new_members = applied.members.is_some();
        // Publish this before the reply: a client that has changed users or members must find the change on this
        // member.
        self.update_cluster_view(entry, applied);
        self.reply(now, std::mem::take(&mut applied.outcomes), writes);

        // Both checks may end this member. The first one reads the view that was just updated.
        if has_new_members {
            self.check_removal();
        }
        if let Some(check) = applied.digest_check {
            self.check_digest(check);
        }
    }

    /// Starts a check of all watches, because users, roles or the settings of authentication have changed.
    pub(super) fn begin_watch_review(&mut self) {
        self.hub.begin_review();
        self.review_watches();
    }

    /// Ends watches whose callers have lost the permission. Until all watches are checked, no entry is applied, because
    /// its events could reach such a watch.
    pub(super) fn review_watches(&mut self) {
        let Self { machine, store, watch_callers: watchers, hub, frames, .. } = self;
        let verdict = |origin: Origin, spec: &WatchSpec| {
            let caller = watchers.get(&origin.conn).unwrap_or(&Caller::Anonymous);
            let need = RequiredAccess::Watch(spec.keyspace, &spec.range);
            machine.permits(store, caller, need).map_err(Refusal::Rejected)
        };
        hub.review(&verdict, frames);
        self.flush_frames();
    }

    /// Replies to the clients of this member whose writes are in an entry.
    fn reply(&mut self, now: Now, outcomes: Vec<(ProposalId, CommandResult)>, writes: &mut PendingWrites) {
        test_assert!(self.frames.is_empty(), "events leave before the replies of their entry");
        for (id, outcome) in outcomes {
            if let Some((origin, result)) = writes.answer(id, outcome, now.mono_us) {
                self.outputs.push(CoreOutput::Reply { origin, result });
            }
        }
    }

    /// Reports an entry's changes of sessions to the session tracker. On the leader, also reports the leader's own
    /// touches and expiries, and the sessions that wrote.
    fn update_session_tracker(&mut self, now: Now, entry: &LogEntry, applied: &AppliedEntry) {
        // Followers track the sessions, too, because they may become the leader.
        let term = entry.term.get();
        self.tracker.applied(term, &applied.sessions);
        if matches!(entry.body, EntryBody::Proposals { stamp, .. } if stamp.wall_ms.is_some()) {
            self.tracker.note_log_time(self.machine.log_ms(), &applied.sessions);
        }

        // Only an entry of this leader's own term says something about the deadlines that it keeps.
        if !self.leads() || self.leader_term.term != term {
            return;
        }
        let EntryBody::Proposals { proposals, .. } = &entry.body else {
            return;
        };
        test_assert!(proposals.len() == applied.outcomes.len(), "each proposal has one outcome");

        for (proposal, (_, outcome)) in proposals.iter().zip(&applied.outcomes) {
            // A denied write does not keep the session alive, because the caller may not use the session.
            let is_denied = matches!(outcome, Err(Rejection::Auth(_) | Rejection::Denied(_)));
            if !is_denied && let Some(request) = proposal.request {
                self.tracker.write_applied(request.session, now.mono_us);
            }

            let is_own = proposal.id.node == self.options.node && proposal.id.boot == LEADER_PROPOSAL;
            match &proposal.command {
                Command::TouchSessions { sessions } if is_own => {
                    self.tracker.touch_applied(proposal.id.count, sessions);
                }
                Command::ExpireSessions { .. } if is_own => self.tracker.expiry_applied(now.mono_us),
                _ => {}
            }
        }
    }

    /// Proposes a comparison of the newest state digest, if this member leads and not all members can
    /// [compare](super::comparison) their states themselves. Each digest is proposed once.
    pub(super) fn propose_digest(&mut self) {
        let Some((index, digest)) = self.machine.recent_digests().last().copied() else {
            return;
        };
        let is_needed = !self.machine.level().allows(Gate::MemberChecks);
        if is_needed && self.leads() && index.get() > self.digest_proposed {
            self.digest_proposed = index.get();
            self.to_driver.push(ToDriver::Propose(Command::CheckDigest { index, digest }));
        }
    }

    fn check_digest(&mut self, check: DigestCheck) {
        // Once members compare their states themselves, a majority decides, because the leader may be the wrong one.
        // A digest that this member no longer stores proves nothing.
        let believes_leader = !self.machine.level().allows(Gate::MemberChecks);
        if believes_leader && check.ours.is_some_and(|ours| ours != check.theirs) {
            slog::crit!(self.logger, "the state differs from the leader's"; "index" => check.index.get());
            self.outputs.push(CoreOutput::Diverged { index: check.index.get(), sources: Vec::new() });
        }
    }

    /// Continues from an installed snapshot, which has replaced the state.
    ///
    /// # Errors
    /// The new store cannot be opened, or its index differs from the announced one.
    pub(super) fn installed(&mut self, index: u64, base: Arc<dyn BaseStore>) -> StorageResult<()> {
        // All that can fail comes first, so that the store and the machine are replaced together or not at all.
        let store = StateStore::open(base, self.options.state)?;
        let machine =
            load_machine(&store, &self.options).map_err(|error| StorageError::State(error.to_string()))?;
        if machine.applied().get() != index {
            let found = machine.applied();
            let what = format!("an installed snapshot was said to be of index {index} and is of {found}");
            return Err(StorageError::State(what));
        }

        super::planted_bugs::installed(self.options.node, index);
        self.store = store;
        self.machine = machine;
        self.installing = false;

        // The skipped entries were never published here, so all that is derived from entries starts from the new
        // state.
        self.reset_log_clock();
        self.comparison.state_replaced(&self.machine);
        self.tracker.reload(sessions(&self.machine, &self.store).into_iter());
        let source = MachineReader { machine: &self.machine, view: &self.store };
        self.hub.state_replaced(&source);
        self.znode_clients.state_replaced(&mut self.frames);
        self.load_cluster_view();
        Ok(())
    }
}
