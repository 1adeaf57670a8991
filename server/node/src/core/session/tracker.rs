//! Tracker of sessions: their deadlines, and the leader's proposals to touch or expire them.

use super::acks::{KeepAliveQueue, QueuedKeepAlive};
use super::clock::FairClock;
use super::deadlines::Deadlines;
use super::tracked_session::TrackedSession;
pub use super::tracked_session::TrackedSessionInfo;
use super::unapplied::UnappliedEntries;
use oarlock_types::command::Command;
use oarlock_types::limits::SESSIONS_PER_ENTRY_MAX;
use oarlock_types::{Index, MemberId, SessionChange, SessionId};
use std::collections::BTreeMap;

/// Limit on the sessions in one expiry entry. Writes must wait until a whole entry is applied. So an entry ends only a
/// few sessions, and the next one is proposed after it was applied.
const EXPIRIES_PER_ENTRY: usize = 128;
/// Limit on the sessions in one touch entry, which costs less.
const TOUCHES_PER_ENTRY: usize = 2_048;
/// Limit on the deadlines examined in one round. Most of them were extended since they were stored.
const DEADLINES_PER_ROUND: usize = 4_096;
/// Time after which an unconfirmed expiry is proposed again, in microseconds.
const EXPIRE_AGAIN_US: u64 = 5_000_000;
/// Longest pause after a full entry of expiries, in microseconds.
const EXPIRY_PAUSE_MAX_US: u64 = 750_000;
/// Pause after a session that alone overfills an entry, as a multiple of the leader's time for it. Followers begin later, and
/// flushing and compacting its records take twice as long as applying them.
const LARGE_EXPIRY_PAUSE_FACTOR: u64 = 3;
/// Time after which an unconfirmed touch is proposed again, in microseconds.
const TOUCH_AGAIN_US: u64 = 2_000_000;

const _: () = assert!(EXPIRIES_PER_ENTRY <= TOUCHES_PER_ENTRY && TOUCHES_PER_ENTRY <= SESSIONS_PER_ENTRY_MAX);

/// Settings of the tracker. All times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub struct TrackerOptions {
    /// Time between two calls of the tracker above which the node counts as stalled.
    pub stall_us: u64,
    /// Time without a confirmation after which a leader counts as cut off from the quorum.
    pub contact_us: u64,
    /// Time after which the sender of a keep-alive has given up.
    pub give_up_us: u64,
    /// Limit on the keep-alives that wait for a confirmation.
    pub waiting_max: usize,
}

/// Tracker of all sessions in the cluster. On a follower, it only records applied changes. The [module](super) explains
/// the rules.
#[derive(Debug)]
pub struct Tracker {
    pub(super) options: TrackerOptions,
    pub(super) sessions: BTreeMap<SessionId, TrackedSession>,
    clock: FairClock,
    /// The member leads, or knows the leader.
    has_leader: bool,
    pub(super) leader: Option<LeaderDeadlines>,
}

/// Additional data on the leader.
#[derive(Debug)]
pub(super) struct LeaderDeadlines {
    term: u64,
    /// Fair time at which all entries of earlier terms were applied; `None` before.
    pub(super) ready_us: Option<u64>,
    /// Monotonic time at which the last confirmed round began.
    contact_us: u64,
    /// Number of the last confirmed round, and the commit index at that time.
    pub(super) confirmed: (u64, u64),
    deadlines: Deadlines,
    /// Monotonic time at which expiries were proposed that are not applied yet.
    expiring_us: Option<u64>,
    /// Pause after the last entry of expiries, as a multiple of the time that it takes. Zero unless the entry is full.
    expiry_pause_factor: u64,
    /// Monotonic time before which no further expiry is proposed.
    expiries_paused_until_us: u64,
    /// More deadlines have passed than were examined.
    due_left: bool,
    pub(super) touches: Vec<SessionId>,
    pub(super) acks: KeepAliveQueue,
    pub(super) unapplied: UnappliedEntries,
}

impl Tracker {
    /// Creates a tracker with the sessions of a state. Their last sign of life counts as the first call of
    /// [`advance`](Self::advance).
    pub fn new(options: TrackerOptions, sessions: impl Iterator<Item = TrackedSessionInfo>) -> Self {
        let mut tracker = Self {
            options,
            sessions: BTreeMap::new(),
            clock: FairClock::new(options.stall_us),
            has_leader: false,
            leader: None,
        };
        sessions.for_each(|known| tracker.insert(known));
        tracker
    }

    /// Replaces the sessions after the state was replaced. Ends this member's leadership.
    pub fn reload(&mut self, sessions: impl Iterator<Item = TrackedSessionInfo>) {
        self.leader = None;
        self.sessions.clear();
        sessions.for_each(|known| self.insert(known));
    }

    /// Gives every session its whole timeout from now on, after a time in which clients could not keep them alive.
    pub fn restart_timeouts(&mut self) {
        let now_us = self.clock.now_us();
        for session in self.sessions.values_mut() {
            session.see(now_us);
            session.extend(now_us);
        }
    }

    /// Number of sessions.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Returns whether there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Advances the clock. Must be called before any other event of this time is reported.
    pub fn advance(&mut self, now_us: u64) {
        let in_contact = match &self.leader {
            Some(leader) => now_us.saturating_sub(leader.contact_us) <= self.options.contact_us,
            None => self.has_leader,
        };
        self.clock.advance(now_us, in_contact);
    }

    /// Fair time at the last call of [`advance`](Self::advance), in microseconds.
    pub fn fair_us(&self) -> u64 {
        self.clock.now_us()
    }

    /// Reports the log time of an applied entry with these changes, after [`applied`](Self::applied).
    pub fn note_log_time(&mut self, log_ms: u64, changes: &[SessionChange]) {
        for change in changes {
            if let SessionChange::Opened { session, .. }
            | SessionChange::Touched { session, .. }
            | SessionChange::Reattached { session, .. } = change
                && let Some(known) = self.sessions.get_mut(session)
            {
                known.touched_ms = Some(log_ms);
            }
        }
    }

    /// Reports the log clock, before [`begin_leadership`](Self::begin_leadership).
    pub fn count_from_log_time(&mut self, log_ms: u64) {
        if oarlock_state::planted("session_counts_from_load") {
            return;
        }
        let now_us = self.clock.now_us();
        self.sessions.values_mut().for_each(|session| session.count_from_log_time(log_ms, now_us));
    }

    /// Time until the leader examines the next deadline, in microseconds; `None` if there is none.
    pub fn next_deadline_in_us(&self) -> Option<u64> {
        Some(self.leader.as_ref()?.deadlines.first_us()?.saturating_sub(self.clock.now_us()))
    }

    /// Reports that this member has become the leader of `term`.
    pub fn begin_leadership(&mut self, term: u64, now_us: u64) {
        let mut deadlines = Deadlines::default();
        for session in self.sessions.values_mut() {
            session.deadline_us = session.inherited_deadline_us();
            session.heap_time_us = session.deadline_us;
            session.touched_us = None;
            session.committed_us = None;
            session.is_expiring = false;
            session.touching_us = None;
            session.queued = false;
        }
        deadlines.rebuild(self.sessions.iter().map(|(id, session)| (session.deadline_us, *id)));
        self.has_leader = true;
        self.leader = Some(LeaderDeadlines {
            term,
            ready_us: None,
            contact_us: now_us,
            confirmed: (0, 0),
            deadlines,
            expiring_us: None,
            expiry_pause_factor: 0,
            expiries_paused_until_us: 0,
            due_left: false,
            touches: Vec::new(),
            acks: KeepAliveQueue::new(self.options.waiting_max),
            unapplied: UnappliedEntries::default(),
        });
    }

    /// Reports that this member does not lead. `has_leader` tells whether it knows the leader. Returns the batches
    /// whose senders must ask another member.
    pub fn end_leadership(&mut self, has_leader: bool) -> Vec<(MemberId, u64)> {
        self.has_leader = has_leader;
        self.leader.take().map(|mut leader| leader.acks.refuse_all()).unwrap_or_default()
    }

    /// Reports the session changes of an applied entry of this term. If the entry contains touches of this leader,
    /// [`touch_applied`](Self::touch_applied) must be called next.
    pub fn applied(&mut self, term: u64, changes: &[SessionChange]) {
        for change in changes {
            match change {
                SessionChange::Opened { session, timeout_ms, last_touch, principal } => {
                    self.opened(TrackedSessionInfo {
                        session: *session,
                        timeout_ms: *timeout_ms,
                        last_touch: *last_touch,
                        touched_ms: None,
                        owner: principal.clone(),
                    });
                }
                SessionChange::Touched { session, last_touch } => self.touched(term, *session, *last_touch),
                SessionChange::Reattached { session, timeout_ms, last_touch } => {
                    // Promises with the old timeout were made to a connection that the client has left.
                    let Some(known) = self.sessions.remove(session) else { continue };
                    self.opened(TrackedSessionInfo {
                        session: *session,
                        timeout_ms: *timeout_ms,
                        last_touch: *last_touch,
                        touched_ms: None,
                        owner: known.owner.into(),
                    });
                }
                SessionChange::Ended { .. } if oarlock_state::planted("alive_after_close") => {}
                SessionChange::Ended { session, cause: _ } => {
                    self.sessions.remove(session);
                }
            }
        }
        let now_us = self.clock.now_us();
        if let Some(leader) = &mut self.leader
            && leader.term == term
        {
            leader.ready_us.get_or_insert(now_us);
        }
    }

    /// Reports that a touch was applied which this leader had proposed at monotonic time `proposed_us`.
    pub fn touch_applied(&mut self, proposed_us: u64, sessions: &[SessionId]) {
        for session in sessions {
            let Some(session) = self.sessions.get_mut(session) else {
                continue;
            };
            session.touched_us = session.touched_us.max(Some(proposed_us));
            session.touch_committed(proposed_us);
        }
    }

    /// Reports that the proposed expiries were applied. The next ones may follow, but after a full entry only after a
    /// pause. Otherwise followers and flushes would fall behind, and a write or a keep-alive would wait for several such
    /// entries.
    pub fn expiry_applied(&mut self, now_us: u64) {
        if let Some(leader) = &mut self.leader
            && let Some(proposed_us) = leader.expiring_us.take()
        {
            let took_us = now_us.saturating_sub(proposed_us);
            let pause_us = EXPIRY_PAUSE_MAX_US.min(leader.expiry_pause_factor * took_us);
            leader.expiries_paused_until_us = now_us + pause_us;
        }
    }

    /// Reports that a write of this session was applied, which counts as a sign of life.
    pub fn write_applied(&mut self, session: SessionId, now_us: u64) {
        let fair_us = self.clock.now_us();
        let Some(leader) = &mut self.leader else {
            return;
        };
        let Some(known) = self.sessions.get_mut(&session) else {
            return;
        };
        known.extend(fair_us);
        want_touch(leader, session, known, now_us);
    }

    /// Reports a keep-alive, or a query for the remaining time, which has just arrived. Has no effect unless this
    /// member leads.
    pub fn keep_alive(&mut self, pending: QueuedKeepAlive) {
        let fair_us = self.clock.now_us();
        let Some(leader) = &mut self.leader else {
            return;
        };
        let known =
            self.sessions.get_mut(&pending.session).filter(|known| pending.accessible.contains(&known.owner));
        if let Some(known) = known.filter(|_| !pending.is_query) {
            known.extend(fair_us);
            want_touch(leader, pending.session, known, pending.arrived_us);
        }
        leader.acks.push(pending);
    }

    /// Reports that a quorum has confirmed this leader. The round began at monotonic time `began_us`, when `index`
    /// was committed.
    pub fn confirmed(&mut self, round: u64, index: u64, began_us: u64) {
        if let Some(leader) = &mut self.leader {
            leader.contact_us = leader.contact_us.max(began_us);
            leader.confirmed = leader.confirmed.max((round, index));
        }
    }

    /// Touches to propose at monotonic time `now_us`, up to a limit.
    pub fn take_touches(&mut self, now_us: u64) -> Option<Command> {
        let leader = self.leader.as_mut().filter(|leader| !leader.touches.is_empty())?;
        let count = leader.touches.len().min(TOUCHES_PER_ENTRY);
        let mut sessions: Vec<SessionId> = leader.touches.drain(..count).collect();
        sessions.retain(|id| {
            self.sessions.get_mut(id).is_some_and(|session| {
                session.queued = false;
                session.touching_us = Some(now_us);
                true
            })
        });
        (!sessions.is_empty()).then_some(Command::TouchSessions { sessions })
    }

    /// Expiries to propose at monotonic time `now_us`, up to a limit. Returns none while earlier ones are not
    /// applied, while entries of earlier terms are not applied, or without contact to a quorum.
    ///
    /// `reserve` adds the end of a session to the entry's weight, and returns false if the entry has no room for it.
    /// The entry then ends before that session, unless it is the first.
    pub fn take_due(&mut self, now_us: u64, mut reserve: impl FnMut(SessionId) -> bool) -> Option<Command> {
        let fair_us = self.clock.now_us();
        let contact_max_us = self.options.contact_us;
        let leader = self.leader.as_mut()?;
        let open_us = leader.ready_us?;
        let is_expiring = leader.expiring_us.is_some_and(|at| at + EXPIRE_AGAIN_US > now_us);
        let is_paused = now_us < leader.expiries_paused_until_us;
        leader.due_left = false;
        if is_expiring || is_paused || now_us.saturating_sub(leader.contact_us) > contact_max_us {
            return None;
        }
        if oarlock_state::planted("expire_never") {
            return None;
        }

        // An unapplied write may extend a deadline that has passed since it was proposed.
        let settled_us = leader.unapplied.settled_us(fair_us);
        let mut sessions = Vec::new();
        for _ in 0..DEADLINES_PER_ROUND {
            let Some((guess_us, id)) = leader.deadlines.pop(settled_us) else {
                break;
            };
            let Some(session) = self.sessions.get_mut(&id).filter(|found| found.heap_time_us == guess_us)
            else {
                continue;
            };
            session.heap_time_us = session.due_us(open_us);
            let is_due = session.heap_time_us <= settled_us;
            let is_full = is_due && !reserve(id);
            let is_large = is_full && sessions.is_empty();
            if is_due && (!is_full || is_large) {
                session.begin_expiry();
                session.heap_time_us = fair_us + EXPIRE_AGAIN_US;
                sessions.push((id, session.last_touch));
            }
            leader.deadlines.add(session.heap_time_us, id);
            leader.expiry_pause_factor = if is_large { LARGE_EXPIRY_PAUSE_FACTOR } else { is_full.into() };
            if is_full || sessions.len() == EXPIRIES_PER_ENTRY {
                break;
            }
        }

        leader.due_left = sessions.is_empty() && leader.deadlines.is_due(settled_us);
        leader.expiring_us = (!sessions.is_empty()).then_some(now_us);
        (!sessions.is_empty()).then_some(Command::ExpireSessions { sessions })
    }

    /// Returns whether more can be proposed now than the last calls have returned.
    pub fn has_more(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.due_left || !leader.touches.is_empty())
    }

    fn opened(&mut self, opened: TrackedSessionInfo) {
        let session = opened.session;
        self.insert(opened);
        let fair_us = self.clock.now_us();
        if let Some(leader) = &mut self.leader
            && let Some(known) = self.sessions.get_mut(&session)
        {
            // Until the leader is ready, the session may have been opened by an earlier leader that has already
            // replied. So the longer deadline applies.
            known.deadline_us = if leader.ready_us.is_some() {
                fair_us + known.timeout_us
            } else {
                known.inherited_deadline_us()
            };
            known.heap_time_us = known.deadline_us;
            leader.deadlines.add(known.heap_time_us, session);
        }
    }

    fn touched(&mut self, term: u64, session: SessionId, last_touch: Index) {
        let fair_us = self.clock.now_us();
        let Some(known) = self.sessions.get_mut(&session) else {
            return;
        };
        known.last_touch = last_touch;
        known.is_expiring = false;
        known.see(fair_us);
        if self.leader.as_ref().is_some_and(|leader| leader.term != term) {
            known.deadline_us = known.deadline_us.max(known.inherited_deadline_us());
        }
    }

    fn insert(&mut self, known: TrackedSessionInfo) {
        self.sessions.insert(known.session, TrackedSession::new(known, self.clock.now_us()));
    }
}

fn want_touch(leader: &mut LeaderDeadlines, id: SessionId, session: &mut TrackedSession, now_us: u64) {
    if !session.covers(session.committed_us, now_us) {
        queue_touch(&mut leader.touches, id, session, now_us, now_us);
    }
}

/// Proposes a touch that covers a keep-alive from `arrived_us`, unless one is already proposed.
pub(super) fn queue_touch(
    touches: &mut Vec<SessionId>,
    id: SessionId,
    session: &mut TrackedSession,
    arrived_us: u64,
    now_us: u64,
) {
    let on_its_way = session.covers(session.touching_us, arrived_us)
        && session.touching_us.is_some_and(|at| at + TOUCH_AGAIN_US > now_us);
    if !session.queued && !session.covers(session.committed_us, arrived_us) && !on_its_way {
        session.queued = true;
        touches.push(id);
    }
}
