//! Halt before a [fatal entry](crate::core::fatal_entry).
//!
//! A halted member may win an election, because it may be the only one with the whole log. It then hands the leadership
//! to a voter that applies entries, like a leader whose disk cannot keep up.

use crate::core::driver::RaftDriver;
use crate::core::fatal_entry::describe;
use crate::core::io::Now;
use oarlock_findings::HaltFacts;
use oarlock_types::LogEntry;

impl RaftDriver {
    /// Removes the fatal entry and all later ones. They stay in the log, for the next start.
    pub(in crate::core::driver) fn withhold_fatal_entries(&mut self, committed: &mut Vec<LogEntry>) {
        let Some(fatal) = self.options.halt_before else { return };
        let harmless = committed.partition_point(|entry| entry.index.get() < fatal);
        if let Some(entry) = committed.get(harmless).filter(|_| self.halt.is_none()) {
            let halt = describe(entry);
            slog::crit!(self.logger, "this member keeps dying at one entry, and halts before it";
                "index" => halt.index, "commands" => &halt.commands, "advice" => halt.remedy());
            self.halt = Some(halt);
        }
        committed.truncate(harmless);
    }

    /// Ends the halt if a snapshot of the leader includes the fatal entry.
    pub(in crate::core::driver) fn end_halt_at_snapshot(&mut self, index: u64) {
        if self.options.halt_before.take_if(|fatal| *fatal <= index).is_some() {
            self.halt = None;
        }
    }

    /// Returns the halt, once the state has all entries before the fatal one.
    pub(in crate::core::driver) fn reached_halt(&self) -> Option<HaltFacts> {
        self.halt.clone().filter(|halt| halt.index <= self.applied + 1)
    }

    /// Makes the voters ping a halted leader, also in an idle cluster. Their pings say whether they apply entries.
    pub(in crate::core::driver) fn seek_successor_if_halted(&mut self, now: Now) {
        if self.halt.is_some() {
            self.note_in_use(now);
            for voter in self.replica.successors_of(self.options.node) {
                self.ping(now, voter);
            }
        }
    }
}
