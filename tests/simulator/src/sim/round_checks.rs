//! Checks the log, the state, and the answers of a member after each of its rounds.

use super::node::Node;
use super::queue::{MS, SECOND, Time};
use super::thresholds::Thresholds;
use super::world::World;
use crate::checks::{Checked, release_level};
use oarlock_node::core::messages::LEADER_PROPOSAL;
use oarlock_node::core::request::MemberRequest;
use oarlock_types::{Command, EntryBody, LogEntry};

/// Time by which a request may exceed its timeout while the member is awake. Deadlines are checked at ticks. A
/// request that arrives while a snapshot is installed first waits for up to an election timeout.
/// The time of heavy entries does not count, as the server extends the timeouts by it.
const ANSWER_BOUND: Time = 2 * SECOND;
/// Number of timeouts within which a change of the members must be answered, as the server promises.
const ADMIN_TIMEOUTS: u64 = 4;

impl World {
    /// Checks the effects of a member's round on its log and state.
    pub fn take_notes(&mut self, id: u64) -> Checked {
        if self.accidents.is_forked(id) {
            self.drop_notes(id);
            return Ok(());
        }
        if self.sites.is_some() {
            return self.take_site_notes(id);
        }
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        for note in node.log_notes() {
            self.ledger.log_note(id, note)?;
        }
        for note in node.apply_notes() {
            let index = note.entry.index.get();
            self.trace.note(format_args!("apply {id} {index} {:x}", note.digest));
            let is_first = index > self.ledger.last_applied();
            let from = self.ledger.executions.len();
            let now = self.queue.now();
            let proposed = self.proposal_time(&note.entry);
            let digest = if self.accidents.is_wrong(id) { None } else { Some(note.digest) };
            self.ledger.applied(id, (now, proposed), &note.entry, &note.applied, digest)?;
            self.applied.insert(id, index);
            if is_first {
                self.note_level(&note.entry)?;
                self.note_pool_events(&note, proposed);
                self.coverage.applied(&note, &self.ledger.executions[from..], now);
                if let Some(committed) = &mut self.committed {
                    committed.push(note);
                }
            }
        }
        let Some(notes) = self.nodes.get_mut(&id).and_then(Node::answer_notes) else { return Ok(()) };
        let answers = &mut self.ledger.answers;
        answers.acts(id, notes.awake);
        for (origin, request) in notes.asked {
            let within = answered_within(&request, &self.settings.thresholds);
            answers.asked(id, origin.conn, origin.tag, request, within);
        }
        for conn in notes.gone {
            answers.gone(id, conn);
        }
        for origin in notes.answered {
            answers.answered(id, origin.conn, origin.tag)?;
        }
        answers.rests(id)
    }

    fn drop_notes(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.log_notes().for_each(drop);
        node.apply_notes();
        node.answer_notes();
    }

    /// Returns the true time at which a log clock has stamped an entry, if a command of the leader tells it.
    fn proposal_time(&self, entry: &LogEntry) -> Option<Time> {
        let EntryBody::Proposals { stamp, proposals } = &entry.body else { return None };
        let id = proposals.first()?.id;
        let is_known = stamp.wall_ms.is_some() && id.boot == LEADER_PROPOSAL;
        is_known.then(|| self.nodes.get(&id.node.get()))?.map(|leader| leader.clock.true_time(id.count))
    }

    /// Checks that the cluster adopts a release level only when the program of every member knows it.
    fn note_level(&mut self, entry: &LogEntry) -> Checked {
        let EntryBody::Proposals { proposals, .. } = &entry.body else { return Ok(()) };
        let raised = proposals.iter().filter_map(|proposal| match proposal.command {
            Command::RaiseReleaseLevel { level } => Some(level),
            _ => None,
        });
        for level in raised {
            let nodes = self.members.iter().filter_map(|member| self.nodes.get(&member.node.get()));
            let programs = nodes.map(|node| (node.id, node.program));
            release_level::check(level, programs)?;
            self.level = self.level.max(level);
            self.stats.count("release level: raised");
        }
        Ok(())
    }
}

/// Returns the microseconds within which a member that is awake must answer a request.
fn answered_within(request: &MemberRequest, thresholds: &Thresholds) -> u64 {
    let of = |timeout_ms: u32| match u64::from(timeout_ms) {
        0 => thresholds.request_timeout_ms,
        timeout_ms => timeout_ms,
    };
    let timeout_ms = match request {
        // A watch gets frames for as long as it lasts, instead of one answer.
        MemberRequest::Watch(_) => return u64::MAX,
        MemberRequest::Write(write) => of(write.timeout_ms),
        MemberRequest::Read { timeout_ms, .. } => of(*timeout_ms),
        MemberRequest::Admin(_) => of(0) * ADMIN_TIMEOUTS,
        MemberRequest::KeepAlive { .. }
        | MemberRequest::RenewLease { .. }
        | MemberRequest::SessionTimeLeft { .. }
        | MemberRequest::CancelWatch
        | MemberRequest::WatchProgress
        | MemberRequest::ConnProgress
        | MemberRequest::Znodes(_)
        | MemberRequest::Status => of(0),
    };
    timeout_ms * MS + ANSWER_BOUND
}
