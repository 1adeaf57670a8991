//! Heavy entries: entries that change or count so many keys that they take longer than one round.
//!
//! A heavy entry, for example the removal of a million keys, is applied on another thread to a
//! [branch](crate::storage::state::StateStore::branch) of the state. In the meantime, this member continues to lead or to follow, keeps
//! sessions alive, and answers reads from the state before the entry. Later entries wait. Finding the watches that the
//! changes concern takes several rounds, too. Then all effects of the entry become visible at once.
//!
//! ```text
//! none ──a heavy entry is next──► waiting ──no flush is in the way──► running ──► done ──all watches are found──► none
//! ```

use super::Applier;
use crate::core::apply_job::{ApplyDone, ApplyJob};
use crate::core::io::{CoreOutput, Now};
use crate::core::watch::MachineReader;
use crate::core::writes::PendingWrites;
use oarlock_types::LogEntry;

/// The heavy entry that is being applied, if there is one.
#[derive(Debug, Default)]
pub(super) enum HeavyEntry {
    #[default]
    None,
    /// The entry waits for a flush of the state.
    Waiting(LogEntry),
    /// The entry is being applied.
    Running,
    /// The entry was applied, but is not visible yet.
    Done(Box<ApplyDone>),
    /// The entry is being applied, but its result will be dropped: the snapshot with this index replaces the state as
    /// soon as the job has ended.
    Superseded(u64),
}

impl HeavyEntry {
    pub(super) fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }

    /// Returns true while a branch of the state exists, so that the state must not be written.
    pub(super) fn blocks_state_writes(&self) -> bool {
        matches!(self, Self::Running | Self::Done(_) | Self::Superseded(_))
    }

    /// Returns true if the entry was applied, and the next round can continue with it.
    pub(super) fn is_done(&self) -> bool {
        matches!(self, Self::Done(_))
    }
}

impl Applier {
    /// Returns true while work on a heavy entry goes on. Waiting for the disk is no such work.
    pub fn is_applying_heavy_entry(&self) -> bool {
        matches!(self.heavy_entry, HeavyEntry::Running | HeavyEntry::Done(_))
    }

    /// Applies an entry on another thread, as soon as no flush of the state prevents it.
    pub(super) fn apply_heavy_entry(&mut self, entry: LogEntry) {
        self.heavy_entry = HeavyEntry::Waiting(entry);
        self.begin_heavy_entry();
    }

    /// Starts to apply the waiting entry, unless a flush of the state prevents it.
    pub(super) fn begin_heavy_entry(&mut self) {
        let HeavyEntry::Waiting(entry) = &self.heavy_entry else { return };
        if self.installing {
            return;
        }

        // Only an empty overlay can clear a span, so such an entry needs a flush of the recent records.
        let copy = if self.machine.may_clear_span(entry) { None } else { self.store.branch_without_flush() };
        let Some((store, flush)) = copy.map(|store| (store, None)).or_else(|| self.store.branch()) else {
            return;
        };
        if let HeavyEntry::Waiting(entry) = std::mem::take(&mut self.heavy_entry) {
            self.queue_flush(flush);
            self.heavy_entry = HeavyEntry::Running;
            let (machine, is_observed) = (self.machine.clone(), self.observer.is_some());
            let job = ApplyJob { machine, store, entry, scanned: self.take_scan_ahead(), is_observed };
            self.outputs.push(CoreOutput::Apply(Box::new(job)));
        }
    }

    /// Receives the result of the entry.
    pub(super) fn heavy_entry_applied(&mut self, done: Box<ApplyDone>) {
        if let HeavyEntry::Superseded(index) = self.heavy_entry {
            self.heavy_entry = HeavyEntry::None;
            self.outputs.extend([CoreOutput::Drop(done), CoreOutput::Install { index }]);
        } else {
            self.heavy_entry = HeavyEntry::Done(done);
        }
    }

    /// Returns true from the start of a heavy entry until its result is taken over, also while it waits for a flush.
    pub(crate) fn has_heavy_entry(&self) -> bool {
        !self.heavy_entry.is_none()
    }

    /// Extends the deadlines of requests that wait for the heavy entry or for later ones. Otherwise, clients would be
    /// told that the outcome of their writes is unknown, although all these writes will be executed.
    pub(super) fn extend_deadlines(&mut self, now: Now, writes: &mut PendingWrites) {
        let stands = self.has_heavy_entry();
        if let Some(since_us) = self.heavy_entry_tick_us.filter(|_| stands) {
            let passed_us = now.mono_us.saturating_sub(since_us);
            self.reads.postpone(passed_us, now.mono_us);
            writes.postpone(passed_us, now.mono_us);
        }
        writes.postpone_for_checks(now.mono_us);
        self.heavy_entry_tick_us = stands.then_some(now.mono_us);
    }

    /// Requests the installation of a snapshot, as soon as no heavy entry is being applied.
    pub(super) fn install(&mut self, index: u64) {
        self.installing = true;
        self.backlog.clear();
        self.drop_scan_ahead();
        // The log will never be durable up to this flush, because it begins anew after the snapshot.
        self.outputs.extend(self.waiting_flush.take().map(|job| CoreOutput::Drop(Box::new(job))));
        match std::mem::take(&mut self.heavy_entry) {
            HeavyEntry::Running | HeavyEntry::Superseded(_) => {
                self.heavy_entry = HeavyEntry::Superseded(index);
                return;
            }
            HeavyEntry::Done(done) => self.outputs.push(CoreOutput::Drop(done)),
            HeavyEntry::None | HeavyEntry::Waiting(_) => {}
        }
        self.outputs.push(CoreOutput::Install { index });
    }

    /// Finds the watches that the entry's changes concern. Once all are found, switches to the state after the entry,
    /// and publishes its effects.
    pub(super) fn publish_heavy_entry(&mut self, now: Now, writes: &mut PendingWrites) {
        let HeavyEntry::Done(done) = &self.heavy_entry else { return };
        let source = MachineReader { machine: &done.machine, view: &done.store };
        if !self.hub.match_events(done.store.latest_events(), self.options.round_records, &source) {
            return;
        }
        let HeavyEntry::Done(done) = std::mem::take(&mut self.heavy_entry) else { return };
        let ApplyDone { machine, store, entry, mut applied } = *done;
        self.machine = machine;
        self.drop_scan_ahead();
        self.outputs.push(CoreOutput::Drop(self.store.adopt(store)));
        self.observe_applied(&entry, &applied);
        self.publish_effects(now, &entry, &mut applied, writes);
        self.outputs.push(CoreOutput::Drop(Box::new(applied)));
        self.propose_digest();

        // The entry can leave lists of millions of changes. The next write would copy them, unless they are frozen first.
        self.write_behind();
    }
}
