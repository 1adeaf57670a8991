//! Notices of proposals and commits, with which the [session tracker](crate::core::session) answers keep-alives while applying
//! lags.

use super::RaftDriver;
use crate::core::consensus::NotProposed;
use crate::core::io::Now;
use crate::core::messages::{LEADER_PROPOSAL, ToApplier};
use crate::core::session::unapplied::{LogNotice, SessionEffects};
use oarlock_types::{Command, Proposal};

impl RaftDriver {
    /// Proposes an entry, and tells the tracker which sessions it concerns. Every command must enter the log this way.
    pub(super) fn propose_entry(
        &mut self,
        now: Now,
        batch: Vec<Proposal>,
    ) -> Result<(), (Vec<Proposal>, NotProposed)> {
        let mut effects = SessionEffects::default();
        for Proposal { id, command, .. } in &batch {
            effects.add_marks(command);
            if let Command::TouchSessions { sessions } = command
                && id.boot == LEADER_PROPOSAL
            {
                effects.add_touches(sessions);
            }
        }

        self.replica.propose(self.stamp, batch)?;
        if !effects.is_empty() {
            let index = self.replica.last_index();
            self.to_applier.push(ToApplier::Log(LogNotice::Proposed {
                index,
                proposed_us: now.mono_us,
                effects,
            }));
        }
        Ok(())
    }

    /// Tells a leader's tracker how far the log is written and committed.
    pub(super) fn report_log(&mut self) {
        if self.leads() {
            let last = self.replica.last_index();
            let committed = self.replica.committed_index();
            self.to_applier.push(ToApplier::Log(LogNotice::Reached { last, committed }));
        }
    }
}
