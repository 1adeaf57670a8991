//! Core of a member: driver and applier, which run in turn on one thread.

use crate::core::applier::{Applier, ApplyObserver};
use crate::core::availability::MemberFreshness;
use crate::core::consensus::Replica;
use crate::core::driver::RaftDriver;
use crate::core::io::{CoreInput, CoreOutput, Now};
use crate::core::log_feed::{LogExcerpt, LogRead, LogReadError, read_excerpt};
pub use crate::core::options::CoreOptions;
use crate::storage::StorageResult;
use crate::storage::state::StateStore;
use oarlock_state::LoadError;
use oarlock_types::Revision;

/// Number of message rounds after a busy one. A request comes in with the first, and its reply leaves with the second or third.
const MESSAGE_ROUNDS_MAX: u8 = 3;

/// A member without clock, disk, sockets and threads.
///
/// For each event, call [`input`](Self::input). Then call [`round`](Self::round) once, and take the outputs. All
/// requests that arrived before a round share its log entry, its sync and its confirmation of leadership.
pub struct MemberCore {
    driver: RaftDriver,
    applier: Applier,
    /// Number of message rounds before the next full one; `None` if no round was reported as busy since the last full one.
    message_rounds_left: Option<u8>,
}

impl MemberCore {
    #[cfg(test)]
    pub(crate) fn is_scanning_ahead(&self) -> bool {
        self.applier.is_scanning_ahead()
    }

    /// Continues from a log and a state. `replica` must have been started with the applied index and the configuration
    /// of this state.
    ///
    /// # Errors
    /// This version of the program cannot read the state.
    pub fn new(
        options: CoreOptions,
        replica: Replica,
        state: StateStore,
        logger: slog::Logger,
    ) -> Result<Self, LoadError> {
        let applier = Applier::new(&options, state, logger.clone())?;
        Ok(Self { driver: RaftDriver::new(options, replica, logger), applier, message_rounds_left: None })
    }

    /// Adds an event. This is cheap, because the next [`round`](Self::round) does the work.
    pub fn input(&mut self, now: Now, input: CoreInput) {
        self.driver.input(now, input);
    }

    /// Does one round: proposes or forwards the collected writes, begins one confirmation of leadership for all reads
    /// and keep-alives, sends messages, starts a sync, applies entries and replies. Returns whether another round at
    /// once would have something to do. That is always so after a [message round](Self::note_busy_round).
    ///
    /// # Errors
    /// Local storage failed, and the member must stop.
    pub fn round(&mut self, now: Now) -> StorageResult<bool> {
        self.driver.take_messages(now, self.applier.to_driver.drain(..));
        self.applier.advance_clocks(now);

        // A stopping member may end with any round, so each must answer its reads.
        if let Some(left @ 1..) = self.message_rounds_left
            && !self.driver.is_stopping()
        {
            let has_more = self.message_round(now)?;
            self.message_rounds_left = Some(if has_more { left - 1 } else { 0 });
            return Ok(true);
        }
        self.message_rounds_left = None;
        self.full_round(now)
    }

    /// Reports that the last round took long. Up to three *message rounds* follow, which apply no entries, weigh no
    /// writes, and serve no queued reads. Messages leave at the end of a round, so otherwise a keep-alive would wait for two
    /// busy rounds on each member that it passes. A message round that took long causes no further ones.
    pub fn note_busy_round(&mut self) {
        self.message_rounds_left.get_or_insert(MESSAGE_ROUNDS_MAX);
    }

    /// Returns true if the last round was a message round. Must be asked before that round is reported as busy.
    pub fn was_message_round(&self) -> bool {
        self.message_rounds_left.is_some()
    }

    /// Returns whether another message round would have something to do.
    fn message_round(&mut self, now: Now) -> StorageResult<bool> {
        let Self { driver, applier, .. } = self;
        let has_more = driver.round(now, applier.stamp(now), &mut applier.outputs)?;
        applier.message_round(now, driver.to_applier.drain(..), &mut driver.writes)?;
        Ok(driver.take_messages(now, applier.to_driver.drain(..)) || has_more)
    }

    fn full_round(&mut self, now: Now) -> StorageResult<bool> {
        let Self { driver, applier, .. } = self;
        // Writes get turns before the driver proposes, and again when applied ones have made room.
        applier.give_writes_turns(now, &mut driver.writes);
        let mut has_more = driver.round(now, applier.stamp(now), &mut applier.outputs)?;
        has_more |= applier.round(now, driver.to_applier.drain(..), &mut driver.writes)?;
        applier.start_flush(driver.durable_index());
        driver.note_state_waits(now, applier.waits_for_disk());
        driver.note_heavy_entry(applier.is_applying_heavy_entry());
        has_more |= driver.take_messages(now, applier.to_driver.drain(..));
        has_more |= applier.give_writes_turns(now, &mut driver.writes);
        Ok(has_more || !driver.to_applier.is_empty())
    }

    /// Time at which another round has something to do even if no input arrives, in microseconds on the monotonic
    /// clock; `None` if there is no such work.
    pub fn wants_round_us(&self) -> Option<u64> {
        self.applier.wants_round_us().into_iter().chain(self.driver.wants_round_us()).min()
    }

    /// Returns true while a snapshot replaces the state and the log does not match the new state yet.
    pub fn is_installing(&self) -> bool {
        self.driver.is_installing()
    }

    /// Returns true while a heavy entry holds up later ones. The timeouts of waiting requests stand still then.
    pub fn waits_for_heavy_entry(&self) -> bool {
        self.applier.has_heavy_entry()
    }

    /// Says whether this member learns what happens in the cluster, as of the last round. Doors end their streams by it.
    pub fn freshness(&self) -> MemberFreshness {
        self.driver.freshness()
    }

    /// Answers an archiver's read of the log.
    pub(crate) fn read_log(&mut self, read: LogRead) -> Result<LogExcerpt, LogReadError> {
        read_excerpt(read, &mut self.driver.replica, &self.applier.machine)
    }

    /// Calls `observer` for every entry that is applied from now on. Tests compare replicas with it.
    pub fn observe(&mut self, observer: ApplyObserver) {
        self.applier.observe(observer);
    }

    /// Sets whether committed entries stay in the log. Tests make applying lag with it.
    pub fn withhold_entries(&mut self, is_withheld: bool) {
        self.driver.replica.withhold_entries(is_withheld);
    }

    /// Revision of the state.
    pub fn revision(&self) -> Revision {
        self.applier.revision()
    }

    /// Reads the log clock, in milliseconds; `None` while the log has no time of its own.
    pub fn log_time_ms(&self) -> Option<u64> {
        self.applier.log_time_ms()
    }

    /// Removes and returns the actions that the core requests, in order.
    pub fn take_outputs(&mut self) -> Vec<CoreOutput> {
        std::mem::take(&mut self.applier.outputs)
    }

    /// Moves the actions that the core requests to the end of `into`, in order, and keeps the buffer for reuse.
    pub fn drain_outputs(&mut self, into: &mut Vec<CoreOutput>) {
        into.append(&mut self.applier.outputs);
    }
}
