//! Queue of keep-alives that wait for a confirmation.

use oarlock_state::auth::AccessibleSessions;
use oarlock_types::{MemberId, SessionId};
use std::collections::VecDeque;

/// A keep-alive for one session, from a member's batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedKeepAlive {
    /// Member that sent the batch.
    pub from: MemberId,
    /// Number of the batch.
    pub batch: u64,
    /// The session.
    pub session: SessionId,
    /// The client only asks for the remaining time, and does not extend it.
    pub is_query: bool,
    /// Sessions that the caller may keep alive.
    pub accessible: AccessibleSessions,
    /// Time of arrival, in microseconds on the monotonic clock.
    pub arrived_us: u64,
    /// First confirmation round that begins after the arrival.
    pub round: u64,
}

/// Replies to a batch, or to a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeepAliveReplies {
    /// Member that sent the batch.
    pub to: MemberId,
    /// Number of the batch.
    pub batch: u64,
    /// Sessions with their remaining time in milliseconds; zero if there is no such session.
    pub sessions: Vec<(SessionId, u64)>,
    /// The caller has no permission for these sessions, and gets no information about them.
    pub denied: bool,
}

/// A queue in order of arrival, with a size limit.
#[derive(Debug)]
pub struct KeepAliveQueue {
    waiting: VecDeque<QueuedKeepAlive>,
    waiting_max: usize,
}

/// Decision about a waiting keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepAliveDecision {
    /// Reply with this number of milliseconds.
    Answer(u64),
    /// Reply that the caller has no permission.
    Deny,
    /// Keep waiting.
    Wait,
    /// Drop it, because the sender has given up.
    Drop,
}

impl KeepAliveQueue {
    /// Creates an empty queue.
    pub fn new(waiting_max: usize) -> Self {
        Self { waiting: VecDeque::new(), waiting_max }
    }

    /// Adds a keep-alive. If the queue is full, it is dropped, and its sender tries again.
    pub fn push(&mut self, pending: QueuedKeepAlive) {
        if self.waiting.len() < self.waiting_max {
            self.waiting.push_back(pending);
        }
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Calls `judge` for each keep-alive, in order. Returns the replies, grouped by batch.
    pub fn decide_all(
        &mut self,
        mut judge: impl FnMut(&QueuedKeepAlive) -> KeepAliveDecision,
    ) -> Vec<KeepAliveReplies> {
        let mut answers: Vec<KeepAliveReplies> = Vec::new();
        self.waiting.retain(|pending| match judge(pending) {
            KeepAliveDecision::Wait => true,
            KeepAliveDecision::Drop => false,
            KeepAliveDecision::Answer(valid_ms) => {
                add_answer(&mut answers, pending, valid_ms, false);
                false
            }
            KeepAliveDecision::Deny => {
                add_answer(&mut answers, pending, 0, true);
                false
            }
        });
        answers
    }

    /// Empties the queue, and returns the batches that were in it.
    pub fn refuse_all(&mut self) -> Vec<(MemberId, u64)> {
        let mut batches: Vec<_> = self.waiting.drain(..).map(|p| (p.from, p.batch)).collect();
        batches.sort_unstable();
        batches.dedup();
        batches
    }
}

fn add_answer(answers: &mut Vec<KeepAliveReplies>, pending: &QueuedKeepAlive, valid_ms: u64, denied: bool) {
    let answer = (pending.session, valid_ms);
    // The sessions of a batch are next to each other in the queue.
    if let Some(last) = answers.last_mut()
        && (last.to, last.batch, last.denied) == (pending.from, pending.batch, denied)
    {
        last.sessions.push(answer);
        return;
    }
    answers.push(KeepAliveReplies { to: pending.from, batch: pending.batch, sessions: vec![answer], denied });
}
