//! Effects that a leader's unapplied entries may have on sessions.

use oarlock_types::etcd_move::EtcdMoveOp;
use oarlock_types::tree::ZooKeeperOp;
use oarlock_types::{Command, SessionId};
use std::collections::{BTreeMap, VecDeque};

/// Effects that one entry may have on sessions.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SessionEffects {
    touched: Vec<SessionId>,
    /// Sessions that the entry may end or reattach.
    marked: Vec<SessionId>,
    marks_all: bool,
}

impl SessionEffects {
    /// Marks the sessions that a command may end or reattach. Permissions are not checked, because an unapplied entry
    /// may grant them.
    ///
    /// A missing mark lets a lock have two holders, so this match must have no wildcard.
    pub fn add_marks(&mut self, command: &Command) {
        match command {
            Command::CloseSession { session }
            | Command::ZooKeeper(ZooKeeperOp::Close { session } | ZooKeeperOp::Connect { session, .. }) => {
                self.marked.push(*session);
            }
            Command::ExpireSessions { sessions } => {
                self.marked.extend(sessions.iter().map(|(session, _)| *session));
            }
            // A failover ends ZooKeeper's sessions, and a site that was succeeded rejects touches.
            Command::Site(_) => self.marks_all = true,
            Command::EtcdMove(op) => {
                if let EtcdMoveOp::SetLeases(leases) = op {
                    self.marked.extend(leases.iter().map(|(session, _)| *session));
                }
            }
            Command::Txn(_)
            | Command::Tree(_)
            | Command::ZooKeeper(ZooKeeperOp::Write { .. })
            | Command::Lock(_)
            | Command::Pool(_)
            | Command::Compact { .. }
            | Command::OpenSession(_)
            | Command::TouchSessions { .. }
            | Command::PublishMember { .. }
            | Command::UpdateMember { .. }
            | Command::SetAlarm { .. }
            | Command::SetDowngrade { .. }
            | Command::RaiseReleaseLevel { .. }
            | Command::CheckDigest { .. }
            | Command::Auth(_)
            | Command::Quota(_)
            | Command::Invitation(_) => {}
        }
    }

    /// Adds sessions that the leader itself touches.
    pub fn add_touches(&mut self, sessions: &[SessionId]) {
        self.touched.extend_from_slice(sessions);
    }

    /// Returns whether the entry concerns no session.
    pub fn is_empty(&self) -> bool {
        self.touched.is_empty() && self.marked.is_empty() && !self.marks_all
    }
}

/// Notice of a leader's driver to its tracker. Notices keep their order, and do not wait for applying.
#[derive(Debug)]
pub enum LogNotice {
    /// The leader has proposed an entry that concerns sessions.
    Proposed {
        /// Index of the entry.
        index: u64,
        /// Time of the proposal, in microseconds on the monotonic clock.
        proposed_us: u64,
        /// Effects of the entry.
        effects: SessionEffects,
    },
    /// The log has reached these indexes, and this member still leads.
    Reached {
        /// Index of the last entry.
        last: u64,
        /// Index of the last committed entry.
        committed: u64,
    },
}

/// Touch that is not known to be committed.
#[derive(Debug)]
pub(super) struct ProposedTouch {
    index: u64,
    pub(super) proposed_us: u64,
    pub(super) sessions: Vec<SessionId>,
}

/// A moment in a leader's term.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeaderMoment {
    pub(super) fair_us: u64,
    /// Last round of confirmation that had ended.
    pub(super) round: u64,
    /// Last index of the log.
    pub(super) last: u64,
}

/// Marks and touches in the unapplied entries of one term.
#[derive(Debug, Default)]
pub(super) struct UnappliedEntries {
    /// Last index of the log.
    pub(super) last: u64,
    touches: VecDeque<ProposedTouch>,
    /// Index of the last mark of each session. The opening of the session may be unapplied, too.
    marks: BTreeMap<SessionId, u64>,
    /// Marks in the order of the log.
    mark_order: VecDeque<(u64, SessionId)>,
    /// Index of the last entry that marks all sessions.
    mark_of_all: Option<u64>,
    /// A recent moment whose whole log is applied.
    settled: LeaderMoment,
    /// The moment that becomes `settled` next. It stays while the log grows, or a steady lag would never reach it.
    unsettled: Option<LeaderMoment>,
}

impl UnappliedEntries {
    pub(super) fn proposed(&mut self, index: u64, proposed_us: u64, effects: SessionEffects) {
        let SessionEffects { touched, marked, marks_all } = effects;
        if !touched.is_empty() {
            self.touches.push_back(ProposedTouch { index, proposed_us, sessions: touched });
        }
        for session in marked {
            self.marks.insert(session, index);
            self.mark_order.push_back((index, session));
        }
        if marks_all {
            self.mark_of_all = Some(index);
        }
    }

    /// Removes and returns the oldest touch, if it is committed.
    pub(super) fn take_committed(&mut self, committed: u64) -> Option<ProposedTouch> {
        self.touches.pop_front_if(|touch| touch.index <= committed)
    }

    /// Forgets the entries up to `applied`.
    pub(super) fn applied_to(&mut self, applied: u64, now: LeaderMoment) {
        self.mark_of_all.take_if(|index| *index <= applied);
        while let Some((index, session)) = self.mark_order.pop_front_if(|(index, _)| *index <= applied) {
            if self.marks.get(&session) == Some(&index) {
                self.marks.remove(&session);
            }
        }

        if let Some(earlier) = self.unsettled.take_if(|earlier| earlier.last <= applied) {
            self.settled = earlier;
        }
        if now.last <= applied {
            self.settled = now;
        } else {
            self.unsettled.get_or_insert(now);
        }
    }

    /// Returns whether an unapplied entry may end or reattach the session.
    pub(super) fn is_marked(&self, session: SessionId) -> bool {
        self.mark_of_all.is_some() || self.marks.contains_key(&session)
    }

    /// A round of confirmation whose commit index is applied.
    pub(super) fn settled_round(&self) -> u64 {
        self.settled.round
    }

    /// Fair time up to which all proposed entries are applied.
    pub(super) fn settled_us(&self, fair_us: u64) -> u64 {
        if self.unsettled.is_some() { self.settled.fair_us } else { fair_us }
    }
}
