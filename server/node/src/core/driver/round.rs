//! Steps of the driver's round, and the reasons for their order.
//!
//! Between rounds, [inputs](super::input) change the replica in memory and fill queues. A round turns all of that into
//! log writes, messages and work for the applier. Nothing leaves the member meanwhile: the caller carries out the
//! outputs afterwards, in their order, and only if the round has succeeded.
//!
//! The comments in [`RaftDriver::round`] give each order one of three labels:
//!
//! * **Required:** another order endangers a guarantee, or panics.
//! * **Latency:** another order is safe, but wastes work or leaves it to the next round. On an idle member, that round
//!   may be a whole tick away.
//! * **Free:** the calls may be swapped.
//!
//! Raft's rule that votes and entries are durable before they are acknowledged does not depend on this order. The
//! replica keeps such messages until it is told that their sync has succeeded; see `consensus/sync.rs`.

use super::RaftDriver;
use super::propose::RunningSync;
use super::read_index::{ConfirmedRound, PendingReadIndex, ReadIndexCaller};
use super::snapshot_install::SnapshotInstall;
use crate::core::consensus::{Ready, SendSnapshot, SyncDone};
use crate::core::io::{CoreInput, CoreOutput, Now};
use crate::core::messages::ToApplier;
use crate::storage::StorageResult;
use bytes::Bytes;
use oarlock_proto::unstable::peer::Envelope;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_state::test_assert;
use oarlock_types::{EntryStamp, MemberId};

impl RaftDriver {
    /// Does one round. Returns true if another round at once would have something to do.
    ///
    /// # Errors
    /// Local storage failed, or another member has proof that this one lost data. The member must stop.
    pub fn round(
        &mut self,
        now: Now,
        stamp: EntryStamp,
        outputs: &mut Vec<CoreOutput>,
    ) -> StorageResult<bool> {
        self.stamp = stamp;
        let leader_term_before = self.leader_term;

        // 1. Prepare. Free among these three calls: no installation begins while introductions hold Raft messages.
        //
        // Latency: before `propose`. A transfer of the leadership stops proposals, so the writes stay queued for the
        // successor, which also has fewer entries to catch up on.
        self.hand_over_if_disk_stalls(now);
        // Latency: before steps 2 to 4, which are skipped until the installation has ended.
        self.finish_install(now)?;
        // Required: before every call that takes `outputs`. The id of a new peer's data directory must be saved before
        // this member answers it. Otherwise, after a crash, this member could not notice that the peer has lost its
        // data. Also before `check_fatal` and step 2: it passes held Raft messages to the replica, which may prove a
        // loss of data or change the leader.
        self.work_on_introductions(now, outputs);

        // Required: before `work_on_sites` and step 4, which write to the log. A member whose storage has failed or
        // lost data must not do that.
        self.check_fatal()?;
        test_assert!(self.is_installing() == self.replica.is_installing(), "both know of an installation");

        // Required: steps 2 to 4 wait during an installation, because the replica panics if it is driven then.
        let mut has_more = false;
        if !self.is_installing() {
            // 2. Settle who leads. `follow_leader_changes` copies that from the replica to `leader_term`, and drops
            // or repeats what was meant for the old leader. Without a change it does nothing.
            //
            // Latency: after all Raft messages, as a dead leader's last message would make the replica follow it
            // again. And before `follow_leader_changes`, or `monitor_leader` would still ping and judge that leader.
            for node in self.ended_processes.drain(..) {
                self.replica.report_process_ended(node);
            }
            // Latency: before `monitor_leader`, which campaigns against a slow leader. With the measurements of the
            // old leader, it could depose a healthy new one.
            self.follow_leader_changes(now);
            self.monitor_leader(now);
            // Latency: again after `monitor_leader`, or a candidate would send requests to the leader that it
            // deposes. Required: at least one of the two calls precedes step 3. `propose` records writes under
            // `leader_term`. If their entry had a later term, they could count as lost and be executed twice, so
            // `propose_batch` panics instead.
            self.follow_leader_changes(now);

            // 3. Pass the waiting work to the replica, or queue it for the leader. Every order within this step is
            // safe, and free unless a comment names it.
            //
            // Latency: before `begin_confirmation` and `work_on_admin_queue`. On the leader, it gives them this
            // member's keep-alives and administrative requests.
            self.send_requests(now);
            // Latency: before `begin_confirmation`, for the same reason.
            self.request_mark(now);
            // Latency: before `announce_commit`. An entry carries the commit index without extra messages, and
            // `propose` sets `is_collecting` if one will follow soon.
            self.propose(now);
            if !self.is_collecting {
                self.replica.announce_commit();
            }
            // Free, even with `propose`: a read must see the committed entries, and a proposal commits nothing yet.
            self.begin_confirmation(now);
            // Does nothing without its planted bug.
            self.confirm_early(now);
            // Latency: after `propose`, because it may begin a transfer of the leadership, which stops proposals.
            self.work_on_admin_queue(now);
            // Latency: after `propose` and `work_on_admin_queue`, so that a batch for the other sites has their entries.
            self.work_on_sites(now, outputs)?;

            // 4. Write the log, and collect the replica's messages and committed entries.
            //
            // Required: after steps 2 and 3. It may begin an installation, in which their calls would panic. The two
            // calls below do not drive the raft crate, so they may follow. Work that the replica gets after `advance`
            // waits for the next round.
            has_more = self.advance(now, outputs)?;
            // Latency: after `advance`. A sync covers only what was written before it began. If it came first, this
            // round's entries and acknowledgements would wait for another sync.
            self.begin_sync(now, outputs);
            // Latency: after `advance`, in which a leader steps down if it has lost its vote. The applier and
            // `report_stopped` then know that in this round. Free with `begin_sync`.
            self.follow_leader_changes(now);
            // Required: after `follow_leader_changes`. The commit index of a later term says nothing about this
            // member's touches, which another leader may have replaced.
            self.report_log();
        }

        // 5. Finish, also during an installation. Free among these four calls.
        //
        // Latency: after step 4, which may give the leader its own mark.
        self.judge_freshness(now);
        // Required: after `work_on_introductions`; see there. Latency: after all other calls that queue messages.
        self.send_messages(outputs);
        // Latency: before the last `check_fatal`, so that a failed truncation stops the member in this round.
        self.recover_disk_space(now, outputs);
        // Latency: after step 4, which may end the last read or the leadership that a shutdown waits for.
        self.report_stopped(now, outputs);

        // Free with `send_messages` and `report_stopped`: the outputs of a failed round are dropped.
        self.check_fatal()?;
        Ok(has_more || self.leader_term != leader_term_before)
    }

    /// Returns the error that an input or an earlier step has recorded, if there is one.
    fn check_fatal(&mut self) -> StorageResult<()> {
        self.fatal.take().map_or(Ok(()), Err)
    }

    /// Time at which another round has something to do even if no input arrives, in microseconds on the monotonic
    /// clock; `None` if there is no such work.
    pub fn wants_round_us(&self) -> Option<u64> {
        // All timed work needs the replica. The end of the installation arrives as an input.
        if self.is_installing() {
            return None;
        }
        let takeover_us = self.takeover.wants_round_us();
        takeover_us.into_iter().chain(self.next_entry_us()).chain(self.sites_want_round_us()).min()
    }

    /// Index up to which this member's own log is durable.
    pub fn durable_index(&self) -> u64 {
        self.replica.durable_index()
    }

    /// Carries out the work that the replica requests, after the replica has written to its log. Returns true if
    /// another round at once would have something to do.
    fn advance(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) -> StorageResult<bool> {
        let Some(mut ready) = self.replica.ready()? else {
            return Ok(false);
        };
        self.withhold_fatal_entries(&mut ready.committed);
        let Ready { send, send_snapshots, reads, failed_reads, want_snapshot, install, committed } = ready;

        // None of these messages promises anything that is not durable, so they need not wait for the sync.
        self.send_raft(send);
        for SendSnapshot { to, index, message } in send_snapshots {
            outputs.push(CoreOutput::SendSnapshot { to, index, message });
        }

        // Entries and reads may reach the applier in either order: a read waits there until its index is applied.
        if !committed.is_empty() {
            self.note_in_use(now);
            self.to_applier.push(ToApplier::Committed(committed));
        }

        // Requests that arrived later wait for the next confirmation, which the next round begins.
        let has_confirmation_ended = !reads.is_empty() || !failed_reads.is_empty();
        for context in failed_reads {
            self.read_index.fail(context);
        }
        for (context, index) in reads {
            self.confirm(context, index);
        }

        // The replica repeats its request, so it can be ignored while a checkpoint is being made, or while the state
        // is still that of the timeline before a failover.
        if want_snapshot && !self.checkpointing && self.pending_order().is_none() {
            self.checkpointing = true;
            self.to_applier.push(ToApplier::Input(CoreInput::Checkpoint));
        }

        // `is_copy` is saved first. Otherwise, after a crash, this member's digest could count as an independent
        // confirmation of the sender's state.
        if let Some(meta) = install {
            outputs.push(self.introductions.note_copy());
            self.to_applier.push(ToApplier::Install(meta.index));
            self.snapshot_install = SnapshotInstall::Running { index: meta.index };
        }

        Ok(has_confirmation_ended || self.replica.has_ready())
    }

    /// Starts a sync of the log, if one is needed and none is running.
    fn begin_sync(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        if let Some(job) = self.replica.begin_sync() {
            self.running_sync = Some(RunningSync::new(now, &self.options));
            outputs.push(CoreOutput::Sync(job));
        }
    }

    /// Reports a successful sync: the log is durable up to its end at the time when the sync began.
    pub(super) fn synced(&mut self, done: SyncDone) {
        self.running_sync = None;
        let promises = self.replica.synced(done);
        self.send_raft(promises);
    }

    pub(super) fn send_raft(&mut self, messages: Vec<(MemberId, Bytes)>) {
        self.outgoing.extend(messages.into_iter().map(|(to, message)| (to, Body::Raft(message))));
    }

    /// Begins a confirmation of leadership: the leader asks a quorum, a follower asks the leader.
    fn begin_confirmation(&mut self, now: Now) {
        let Some(context) = self.read_index.next() else {
            return;
        };

        if self.leads() {
            // The replica refuses, for example, until it has committed an entry of its own term: before that, its
            // commit index may be too low. The requests then stay queued, and the next round tries again.
            if !self.is_between_timelines() && self.replica.read_index(context).is_ok() {
                self.read_index.begin(context, self.leader_term, now.mono_us);
            }
            return;
        }

        // These followers asked while this member was the leader.
        for (node, context) in self.read_index.refuse_peers() {
            self.answer_read_index(node, context, None);
        }

        // Until the new timeline has begun here, the leader's index may name an entry of the lost tail.
        let has_timeline_begun =
            self.pending_order().is_none() || oarlock_state::planted("read_before_timeline");
        if self.leader_term.leader.get() != 0 && self.read_index.len() > 0 && has_timeline_begun {
            self.read_index.begin(context, self.leader_term, now.mono_us);
            self.ask_read_index(context);
        }
    }

    /// Planted bug `read_before_own_term`: a new leader confirms reads before it has committed an entry of its own
    /// term, although it may not know all committed entries.
    fn confirm_early(&mut self, now: Now) {
        if oarlock_state::planted("read_before_own_term")
            && self.leads()
            && !self.replica.leadership().committed_in_term
            && let Some(context) = self.read_index.next()
        {
            self.read_index.begin(context, self.leader_term, now.mono_us);
            self.confirm(context, self.replica.log_status().committed);
        }
    }

    /// Answers the requests that waited for this confirmation of leadership.
    pub(super) fn confirm(&mut self, context: u64, index: u64) {
        // A late reply to an attempt that was given up proves nothing for the requests that wait now.
        let Some(ConfirmedRound { round, began_us, callers }) = self.read_index.confirm(context, index)
        else {
            return;
        };

        self.introductions.has_heard_leader = true;
        self.to_applier.push(ToApplier::Confirmed { round, index, began_us });
        self.answer_mark_requests(round);
        for PendingReadIndex { caller, limit } in callers {
            match caller {
                ReadIndexCaller::Own { origin, from, question } => {
                    self.to_applier.push(ToApplier::Read { index, origin, from, question, limit });
                }
                ReadIndexCaller::Peer { node, context } => self.answer_read_index(node, context, Some(index)),
            }
        }
    }

    /// Sends the collected messages to other members.
    fn send_messages(&mut self, outputs: &mut Vec<CoreOutput>) {
        let accusations = &self.introductions.accusations;
        let may_leave = |(to, body): &(MemberId, Body)| {
            matches!(body, Body::Introduction(_)) || !accusations.cuts_off(*to)
        };
        let messages = self.outgoing.drain(..).filter(may_leave);
        outputs.extend(
            messages.map(|(to, body)| CoreOutput::Send { to, envelope: Envelope { body: Some(body) } }),
        );
    }
}
