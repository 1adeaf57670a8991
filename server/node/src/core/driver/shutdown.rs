//! Shutdown of a member, which transfers its leadership and finishes pending requests.

use super::RaftDriver;
use crate::core::io::{CoreOutput, Now};

/// Number of election timeouts for which a shutdown waits until another member leads and pending requests are done.
const STOP_ELECTIONS: u64 = 2;
/// Number of election timeouts for which a leader waits before that, while applying lags on all its successors.
const LAG_ELECTIONS: u64 = 15;

/// State of a shutdown that has begun.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingShutdown {
    deadline_us: u64,
    /// Time from which any successor will do; `None` once the transfer of the leadership was tried.
    hand_over_by_us: Option<u64>,
    /// Index that was applied when the last request was answered.
    answered_index: Option<u64>,
    is_reported: bool,
}

impl RaftDriver {
    /// Refuses new requests, and transfers leadership.
    pub(super) fn stop(&mut self, now: Now) {
        if self.stopping.is_some() {
            return;
        }
        self.stopping = Some(PendingShutdown {
            deadline_us: now.mono_us + STOP_ELECTIONS * self.options.election_us(),
            hand_over_by_us: Some(now.mono_us + LAG_ELECTIONS * self.options.election_us()),
            answered_index: None,
            is_reported: false,
        });
        self.hand_over_for_shutdown(now);
    }

    /// Returns true once the member has been asked to stop.
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// Returns true while a stopping leader waits for a follower whose applying does not lag. It proposes no writes of
    /// clients meanwhile, so that the lag ends.
    pub(super) fn waits_for_successor(&self) -> bool {
        self.stopping.is_some_and(|stopping| stopping.hand_over_by_us.is_some())
    }

    /// Transfers the leadership of a stopping member, once. Must be called at each tick.
    pub(super) fn hand_over_for_shutdown(&mut self, now: Now) {
        let Some(mut stopping) = self.stopping else { return };
        let Some(latest_us) = stopping.hand_over_by_us else { return };

        if !self.leads() || self.is_installing() || self.try_hand_over(now, latest_us) {
            stopping.hand_over_by_us = None;
        }
        stopping.deadline_us = now.mono_us + STOP_ELECTIONS * self.options.election_us();
        self.stopping = Some(stopping);
    }

    /// Returns false if the leader should try again later, because no successor could answer keep-alives now.
    fn try_hand_over(&mut self, now: Now, latest_us: u64) -> bool {
        let successor = match self.hand_over_without_lag(now) {
            Some(successor) => successor,
            // A halted leader answers no keep-alives either, so waiting saves no session.
            None if now.mono_us >= latest_us || self.options.halt_before.is_some() => self.replica.abdicate(),
            None => return false,
        };

        match successor {
            Ok(to) => slog::info!(self.logger, "stopping, leadership is handed over"; "to" => %to),
            Err(reason) => slog::info!(self.logger, "stopping as leader"; "reason" => %reason),
        }
        true
    }

    /// Reports, once, that the member may stop: it has no pending requests, does not lead, and has synced the entries
    /// that it has answered; or it has waited long enough. The only voter does not wait for a successor.
    pub(super) fn report_stopped(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        let voters = self.cluster.members.iter().filter(|member| !member.learner).count();
        let is_free = !self.leads() || voters <= 1;
        let is_done = is_free && self.writes.is_empty() && self.read_index.len() == 0;
        let Some(stopping) = self.stopping.as_mut().filter(|stopping| !stopping.is_reported) else {
            return;
        };
        let is_synced =
            is_done && *stopping.answered_index.get_or_insert(self.applied) <= self.replica.durable_index();
        if is_synced || stopping.deadline_us <= now.mono_us {
            stopping.is_reported = true;
            outputs.push(CoreOutput::Stopped);
        }
    }
}
