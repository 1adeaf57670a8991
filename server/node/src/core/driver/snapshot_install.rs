//! Installation of a snapshot, during which the replica must not be used.
//!
//! ```text
//! idle ──the replica accepts a snapshot──► running ──the state is replaced──► finished ──the log is reset──► idle
//! ```
//!
//! The state is replaced before the log is reset. A member that crashes in between resets the log when it starts. In
//! the other order, it would be left with an old state and without the entries that follow it.

use super::RaftDriver;
use crate::core::io::{CoreInput, Now, SpaceInput};
use crate::core::messages::ToApplier;
use crate::core::request::{self, MemberRequest, Refusal, RequestClass};
use crate::storage::StorageResult;
use oarlock_proto::unstable::peer::{Envelope, envelope::Body};
use oarlock_state::test_assert;

/// Limit on the inputs that are kept while a snapshot is installed. Further requests are refused.
const DEFERRED_MAX: usize = 10_000;

/// Progress of the installation of a snapshot.
#[derive(Clone, Copy, Debug)]
pub(super) enum SnapshotInstall {
    /// The replica may be used.
    Idle,
    /// The snapshot with this index is replacing the state.
    Running { index: u64 },
    /// The state is now at `index`, but the replica still waits for the snapshot at `expected`. It asserts that the
    /// two are equal when it is told.
    Finished { index: u64, expected: u64 },
}

impl RaftDriver {
    /// Handles the replacement of the state by a snapshot. The replica is told in the next round.
    pub(super) fn snapshot_installed(&mut self, now: Now, index: u64) {
        test_assert!(
            matches!(self.snapshot_install, SnapshotInstall::Running { .. }),
            "only a running installation can end"
        );

        // The entries that the snapshot covers are never applied here, so no write may wait for its outcome from
        // them.
        let refused = self.writes.snapshot_installed(now.mono_us);
        self.refuse(refused);

        match self.snapshot_install {
            SnapshotInstall::Running { index: expected } | SnapshotInstall::Finished { expected, .. } => {
                self.snapshot_install = SnapshotInstall::Finished { index, expected };
            }
            SnapshotInstall::Idle => {
                slog::warn!(self.logger, "a snapshot was installed that was not asked for"; "index" => index);
            }
        }
    }

    /// Returns true while a snapshot replaces the state.
    pub fn is_installing(&self) -> bool {
        !matches!(self.snapshot_install, SnapshotInstall::Idle)
    }

    /// Processes an input while a snapshot is installed, when the replica must not be used. Drops messages of other
    /// members, which consensus tolerates, and defers other inputs that need the replica. A tick only lets time
    /// pass.
    pub(super) fn defer(&mut self, now: Now, input: CoreInput) {
        match input {
            // The log is durable when the installation ends.
            CoreInput::Synced(_) => self.running_sync = None,
            // The transport says only once who a caller is.
            CoreInput::Peer { envelope: Envelope { body: Some(Body::Caller(_)) }, .. } => {
                self.deferred.push_back((now.mono_us, input))
            }
            CoreInput::Peer { .. }
            | CoreInput::Unreachable(_)
            | CoreInput::ProcessGone(_)
            | CoreInput::Scrubbed { .. }
            | CoreInput::SnapshotStaged { .. } => {}
            CoreInput::Tick => {
                self.age_marks(now);
                self.expire_requests(now);
                self.expire_deferred_requests(now);
                self.to_applier.push(ToApplier::Input(input));
            }
            // The status only reads the replica, and an operator needs it during a long installation.
            CoreInput::Request { request: MemberRequest::Status, .. } => self.take_input(now, input),
            // Its client must not wait for the end of the installation to be sent elsewhere.
            CoreInput::Request { ref caller, ref request, .. }
                if self.check_freshness(caller, request).is_err() =>
            {
                self.take_input(now, input)
            }
            CoreInput::Request { origin, ref request, bytes, .. } if !self.may_defer(request, bytes) => {
                let refusal = Refusal::Busy { queue: "requests during the installation of a snapshot" };
                self.to_applier.push(ToApplier::Reply { origin, result: Err(refusal) });
            }
            CoreInput::Disconnected { conn } => {
                // A deferred watch that began after the end of its connection would never end.
                self.deferred.retain(|(_, input)| !is_watch_of(input, conn));
                self.take_input(now, input);
            }
            CoreInput::Request { bytes, .. } => {
                self.deferred_bytes += bytes;
                self.deferred.push_back((now.mono_us, input));
            }
            // These results arrive only once. If they were dropped, their jobs would seem to run for ever.
            CoreInput::SnapshotSent { .. } | CoreInput::Checkpointed { .. } => {
                self.deferred.push_back((now.mono_us, input))
            }
            // A checkpoint must not be withdrawn before it is offered.
            CoreInput::Space(SpaceInput::SnapshotExpired) => self.deferred.push_back((now.mono_us, input)),
            // These do not drive the replica.
            CoreInput::WatchCredit { .. }
            | CoreInput::Handshake { .. }
            | CoreInput::AnswersPings { .. }
            | CoreInput::RoundTrip { .. }
            | CoreInput::Successor(_)
            | CoreInput::LeftBehind(_)
            | CoreInput::AddressInUse
            | CoreInput::CallerDelayed
            | CoreInput::Overrule(_)
            | CoreInput::Flushed(_)
            | CoreInput::Applied(_)
            | CoreInput::Checkpoint
            | CoreInput::Installed { .. }
            | CoreInput::DiskSpace { .. }
            | CoreInput::StateBytes(_)
            | CoreInput::Space(_)
            | CoreInput::Shutdown => self.take_input(now, input),
        }
    }

    fn may_defer(&self, request: &MemberRequest, bytes: usize) -> bool {
        // Requests that sessions depend on may use twice as much room.
        let factor = if request::class_of(request) == RequestClass::Vital { 2 } else { 1 };
        self.deferred.len() < DEFERRED_MAX * factor
            && self.deferred_bytes + bytes <= self.options.pending_bytes_max * factor
    }

    /// Refuses the requests that have been deferred for an election timeout. Their own timeouts begin only after the
    /// installation, which a hanging disk may delay for ever.
    fn expire_deferred_requests(&mut self, now: Now) {
        let timeout_us = self.options.election_us();
        let mut refused = Vec::new();
        self.deferred.retain(|(arrived_us, input)| match input {
            CoreInput::Request { origin, request, bytes, .. }
                if now.mono_us >= arrived_us + timeout_us && has_timeout(request) =>
            {
                self.deferred_bytes -= bytes;
                let reason = "this member installs a snapshot; ask another member".to_owned();
                refused.push((*origin, Refusal::NotProposed { reason }));
                false
            }
            _ => true,
        });
        self.refuse(refused);
    }

    /// Ends the installation of a snapshot, and processes the deferred inputs.
    ///
    /// # Errors
    /// The log could not be reset.
    pub(super) fn finish_install(&mut self, now: Now) -> StorageResult<()> {
        let SnapshotInstall::Finished { index, expected } = self.snapshot_install else {
            return Ok(());
        };
        self.snapshot_install = SnapshotInstall::Idle;
        self.end_halt_at_snapshot(index);
        slog::info!(self.logger, "snapshot installed"; "index" => index, "expected" => expected);

        // The replica resets and syncs its log here. So no earlier sync matters any more, and the snapshot may be
        // acknowledged.
        let promises = self.replica.installed(index)?;
        self.running_sync = None;
        self.send_raft(promises);

        // Only now may inputs use the replica. They keep their order, and so do the writes of each connection.
        self.deferred_bytes = 0;
        for (_, input) in std::mem::take(&mut self.deferred) {
            self.take_input(now, input);
        }
        Ok(())
    }
}

/// Returns false for requests about watches. They end with their stream when the member is behind.
fn has_timeout(request: &MemberRequest) -> bool {
    !matches!(
        request,
        MemberRequest::Watch(_)
            | MemberRequest::CancelWatch
            | MemberRequest::WatchProgress
            | MemberRequest::ConnProgress
    )
}

fn is_watch_of(input: &CoreInput, conn: u64) -> bool {
    matches!(input, CoreInput::Request { origin, request: MemberRequest::Watch(_) | MemberRequest::Znodes(_), .. }
        if origin.conn == conn)
}
