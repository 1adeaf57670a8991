//! Shutdown of a member, which transfers its leadership and finishes pending requests.

use super::RaftDriver;
use crate::io::{CoreOutput, Now};

/// Number of election timeouts for which a shutdown waits until another member leads and pending requests are done.
const STOP_ELECTIONS: u64 = 2;

/// State of a shutdown that has begun.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingShutdown {
    deadline_us: u64,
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
        let deadline_us = now.mono_us + STOP_ELECTIONS * self.options.election_us();
        self.stopping = Some(PendingShutdown { deadline_us, answered_index: None, is_reported: false });
        if self.leads() && !self.is_installing() {
            match self.replica.abdicate() {
                Ok(to) => slog::info!(self.logger, "stopping, leadership is handed over"; "to" => %to),
                Err(reason) => slog::info!(self.logger, "stopping as leader"; "reason" => %reason),
            }
        }
    }

    /// Reports, once, that the member may stop: it has no pending requests, does not lead, and has synced the entries
    /// that it has answered; or it has waited long enough. The only voter does not wait for a successor.
    pub(super) fn report_stopped(&mut self, now: Now, outputs: &mut Vec<CoreOutput>) {
        let voters = self.cluster.members.iter().filter(|member| !member.learner).count();
        let is_free = !self.leads() || voters <= 1;
        let is_done =
            is_free && self.writes.is_empty() && self.range_deletes.len() == 0 && self.read_index.len() == 0;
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
