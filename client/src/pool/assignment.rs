//! Assignments that a member of a pool receives, and the state of its shards that they are computed from.
//!
//! [`ShardAssignments`] is pure code. Its input is the pool as it was read, and then the pool's events; its output is
//! the assignments for the program. When events were missed, the pool is read again, and the differences to the known
//! state become assignments.

use crate::milliseconds::unix_ms;
use crate::types::Token;
use bytes::Bytes;
use oarlock_proto::v1::{self, pool_event::Event, shard_primary};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::SystemTime;

/// Instruction or notice to a member about one of its shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// The member owns the shard's primary from now on. It should work on the shard, and guard all of its writes with
    /// the token.
    Assigned {
        /// The shard.
        shard: Bytes,
        /// The fencing token of the grant.
        token: Token,
    },
    /// The member will own the shard soon. It should warm up, and then call [`ready`](super::MemberHandle::ready).
    /// Until then, the current owner continues.
    Prepare {
        /// The shard.
        shard: Bytes,
        /// Time after which the move is cancelled if the member is not ready, by the servers' clock.
        deadline: SystemTime,
    },
    /// The move of a shard to this member, for which it prepared, is cancelled.
    Cancelled {
        /// The shard.
        shard: Bytes,
    },
    /// The shard's next owner is warm. The member should finish its work on the shard, and then call
    /// [`release`](super::MemberHandle::release). It owns the shard until then.
    Drain {
        /// The shard.
        shard: Bytes,
        /// The next owner; `None` if the shard is removed, or if the member departs without a successor.
        to: Option<Bytes>,
        /// Time after which operators see the drain as late, by the servers' clock. The member still owns the shard
        /// then.
        deadline: SystemTime,
    },
    /// The member keeps the shard, because the move was cancelled while it drained.
    Keep {
        /// The shard.
        shard: Bytes,
    },
    /// The member does not own the shard any more, and has not released it. It must stop at once.
    Lost {
        /// The shard.
        shard: Bytes,
        /// Token with which the member owned the shard.
        token: Token,
        /// The reason.
        cause: ShardLoss,
    },
    /// The member becomes a secondary: it should copy the shard, and then call [`ready`](super::MemberHandle::ready).
    Copy {
        /// The shard.
        shard: Bytes,
    },
    /// The member no longer needs its copy of the shard.
    CopyDropped {
        /// The shard.
        shard: Bytes,
    },
}

impl Assignment {
    /// The shard that the assignment is about.
    pub fn shard(&self) -> &Bytes {
        match self {
            Self::Assigned { shard, .. }
            | Self::Prepare { shard, .. }
            | Self::Cancelled { shard }
            | Self::Drain { shard, .. }
            | Self::Keep { shard }
            | Self::Lost { shard, .. }
            | Self::Copy { shard }
            | Self::CopyDropped { shard } => shard,
        }
    }
}

/// Reason why a member has lost a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ShardLoss {
    /// Another process has released the shard on behalf of this member.
    Released,
    /// The session timed out.
    Expired,
    /// The session was closed, or the member left the pool.
    Closed,
    /// An operator took the shard away.
    Forced,
    /// The pool was deleted.
    Deleted,
    /// The servers have not confirmed the session for its whole timeout. It is unknown whether the member still owns
    /// the shard, so it must stop all work on the shard. If the session turns out to be alive, the shard is assigned
    /// again.
    Unconfirmed,
    /// The member did not own the shard any more when the pool could be read again, and the event with the reason was
    /// compacted.
    Unobserved,
}

impl fmt::Display for ShardLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Released => "it was released in this member's name",
            Self::Expired => "the session expired",
            Self::Closed => "the session was closed, or the member left",
            Self::Forced => "an operator took it away",
            Self::Deleted => "the pool was deleted",
            Self::Unconfirmed => "the session was not confirmed in time",
            Self::Unobserved => "it was gone after an interruption",
        })
    }
}

/// The state of one member's shards.
#[derive(Debug)]
pub(crate) struct ShardAssignments {
    pool: Bytes,
    instance: Bytes,
    /// The member's session. Events about other sessions of the same instance are ignored.
    session: u64,
    owned: BTreeMap<Bytes, OwnedPrimary>,
    /// Shards and epochs that the program has released, while the log may not contain the release yet.
    releasing: BTreeMap<Bytes, u64>,
    preparing: BTreeSet<Bytes>,
    copies: BTreeSet<Bytes>,
    stage: AssignmentStage,
}

/// Agreement between the member's state and the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AssignmentStage {
    /// The pool was not read since all shards were lost, so the member may own more shards than it knows.
    Unread,
    /// The state agrees with the log.
    Read,
    /// The member has asked to leave. Others may own its shards at any time, whatever the log says.
    Left,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OwnedPrimary {
    epoch: u64,
    draining: bool,
}

impl ShardAssignments {
    /// Creates the state of a member that has no shards yet.
    pub(crate) fn new(pool: Bytes, instance: Bytes) -> Self {
        Self {
            pool,
            instance,
            session: 0,
            owned: BTreeMap::new(),
            releasing: BTreeMap::new(),
            preparing: BTreeSet::new(),
            copies: BTreeSet::new(),
            stage: AssignmentStage::Unread,
        }
    }

    /// Switches to this session, under which the member has no shards yet.
    pub(crate) fn use_session(&mut self, session: u64) {
        debug_assert!(self.owned.is_empty(), "what another session owned was told as lost");
        self.session = session;
        self.releasing.clear();
    }

    /// Returns the owned shards with their epochs.
    pub(crate) fn owned(&self) -> BTreeMap<Bytes, u64> {
        self.owned.iter().map(|(shard, primary)| (shard.clone(), primary.epoch)).collect()
    }

    /// Returns whether it is certain that no shard is left to hand over, or about to arrive.
    pub(crate) fn is_idle(&self) -> bool {
        self.stage != AssignmentStage::Unread
            && self.owned.is_empty()
            && self.releasing.is_empty()
            && self.preparing.is_empty()
    }

    /// Releases a primary on the program's request. The member does not own it from then on, whatever the log
    /// says later. Returns its epoch.
    pub(crate) fn release(&mut self, shard: &Bytes) -> Option<u64> {
        let OwnedPrimary { epoch, .. } = self.owned.remove(shard)?;
        self.releasing.insert(shard.clone(), epoch);
        Some(epoch)
    }

    /// Asks the program to release all shards that it does not drain yet, because no successor will take them.
    pub(crate) fn drain_all(&mut self, deadline: SystemTime) -> Vec<Assignment> {
        let drain = |(shard, primary): (&Bytes, &mut OwnedPrimary)| {
            let was_draining = std::mem::replace(&mut primary.draining, true);
            (!was_draining).then(|| Assignment::Drain { shard: shard.clone(), to: None, deadline })
        };
        self.owned.iter_mut().filter_map(drain).collect()
    }

    /// Removes a release that the log has executed or rejected.
    pub(crate) fn released(&mut self, shard: &Bytes) {
        self.releasing.remove(shard);
    }

    /// Marks all shards as lost, for the same reason.
    pub(crate) fn lose_all(&mut self, cause: ShardLoss) -> Vec<Assignment> {
        if self.stage == AssignmentStage::Read {
            self.stage = AssignmentStage::Unread;
        }
        let mut assignments = Vec::new();
        for (shard, primary) in std::mem::take(&mut self.owned) {
            assignments.push(self.lost(shard, primary.epoch, cause));
        }
        assignments.extend(
            std::mem::take(&mut self.preparing).into_iter().map(|shard| Assignment::Cancelled { shard }),
        );
        assignments.extend(
            std::mem::take(&mut self.copies).into_iter().map(|shard| Assignment::CopyDropped { shard }),
        );
        assignments
    }

    /// Marks all shards as lost, because the member is about to leave. Later events change nothing.
    pub(crate) fn leave(&mut self) -> Vec<Assignment> {
        self.stage = AssignmentStage::Left;
        self.lose_all(ShardLoss::Closed)
    }

    /// Returns whether the member has asked to leave.
    pub(crate) fn has_left(&self) -> bool {
        self.stage == AssignmentStage::Left
    }

    /// Replaces the state by that of the pool, which was just read. Returns the resulting assignments.
    pub(crate) fn update(&mut self, pool: &v1::PoolInfo) -> Vec<Assignment> {
        if self.has_left() {
            return Vec::new();
        }
        self.stage = AssignmentStage::Read;
        let view = self.view_of(pool);
        self.releasing
            .retain(|shard, epoch| view.owned.get(shard).is_some_and(|(one, _)| one.epoch == *epoch));
        let mut assignments = Vec::new();
        let gone: Vec<(Bytes, u64)> = (self.owned.iter())
            .filter(|(shard, had)| view.owned.get(*shard).is_none_or(|(has, _)| has.epoch != had.epoch))
            .map(|(shard, had)| (shard.clone(), had.epoch))
            .collect();
        for (shard, epoch) in gone {
            self.owned.remove(&shard);
            assignments.push(self.lost(shard, epoch, ShardLoss::Unobserved));
        }
        for shard in self.preparing.clone() {
            if !view.preparing.contains_key(&shard) {
                self.preparing.remove(&shard);
                if !view.owned.contains_key(&shard) {
                    assignments.push(Assignment::Cancelled { shard });
                }
            }
        }
        for (shard, (primary, drain)) in view.owned {
            assignments.extend(self.reread_owned(shard, primary, drain));
        }
        for (shard, deadline) in view.preparing {
            if self.preparing.insert(shard.clone()) {
                assignments.push(Assignment::Prepare { shard, deadline });
            }
        }
        let before = std::mem::replace(&mut self.copies, view.copies);
        assignments.extend(
            before.difference(&self.copies).map(|shard| Assignment::CopyDropped { shard: shard.clone() }),
        );
        assignments
            .extend(self.copies.difference(&before).map(|shard| Assignment::Copy { shard: shard.clone() }));
        assignments
    }

    fn reread_owned(&mut self, shard: Bytes, primary: OwnedPrimary, drain: DrainDetails) -> Vec<Assignment> {
        if self.releasing.contains_key(&shard) {
            return Vec::new();
        }
        let before = self.owned.insert(shard.clone(), primary);
        let mut assignments = Vec::new();
        if before.is_none() {
            assignments.push(Assignment::Assigned {
                shard: shard.clone(),
                token: self.token(&shard, primary.epoch),
            });
        }
        match (before.is_some_and(|before| before.draining), primary.draining) {
            (false, true) => {
                assignments.push(Assignment::Drain { shard, to: drain.to, deadline: drain.deadline })
            }
            (true, false) => assignments.push(Assignment::Keep { shard }),
            (true, true) | (false, false) => {}
        }
        assignments
    }

    /// Applies an event of the pool. Returns the resulting assignments.
    pub(crate) fn apply(&mut self, event: &Event) -> Vec<Assignment> {
        if self.has_left() {
            return Vec::new();
        }
        match event {
            Event::Granted(granted) => self.granted(granted).into_iter().collect(),
            Event::Preparing(moving) if moving.to == self.instance => {
                let shard = moving.shard.clone();
                self.preparing.insert(shard.clone());
                vec![Assignment::Prepare { shard, deadline: unix_ms(moving.deadline_unix_ms) }]
            }
            Event::Draining(moving) if moving.from == self.instance => {
                self.draining(moving).into_iter().collect()
            }
            Event::MoveCancelled(cancelled) => self.cancelled(cancelled).into_iter().collect(),
            Event::Lost(lost) if lost.instance == self.instance => {
                self.lost_by_event(lost).into_iter().collect()
            }
            Event::SecondaryAdded(copy) if copy.instance == self.instance && copy.session == self.session => {
                self.copies.insert(copy.shard.clone());
                vec![Assignment::Copy { shard: copy.shard.clone() }]
            }
            Event::SecondaryDropped(copy) if copy.instance == self.instance => {
                self.copy_dropped(&copy.shard).into_iter().collect()
            }
            // The secondaries of a removed shard are removed without events of their own.
            Event::ShardRemoved(shard) => self.copy_dropped(shard).into_iter().collect(),
            Event::ShardAdded(added) => self.keep_after_all(&added.shard).into_iter().collect(),
            Event::Deleted(_) => self.lose_all(ShardLoss::Deleted),
            _ => Vec::new(),
        }
    }

    fn granted(&mut self, granted: &v1::pool_event::Granted) -> Option<Assignment> {
        if granted.instance != self.instance || granted.session != self.session {
            return None;
        }
        let (shard, epoch) = (granted.shard.clone(), granted.epoch);
        self.preparing.remove(&shard);
        self.releasing.remove(&shard);
        self.owned.insert(shard.clone(), OwnedPrimary { epoch, draining: false });
        Some(Assignment::Assigned { token: self.token(&shard, epoch), shard })
    }

    fn draining(&mut self, moving: &v1::pool_event::Moving) -> Option<Assignment> {
        let primary = self.owned.get_mut(&moving.shard)?;
        primary.draining = true;
        let to = Some(moving.to.clone()).filter(|to| !to.is_empty());
        Some(Assignment::Drain {
            shard: moving.shard.clone(),
            to,
            deadline: unix_ms(moving.deadline_unix_ms),
        })
    }

    fn cancelled(&mut self, cancelled: &v1::pool_event::MoveCancelled) -> Option<Assignment> {
        let shard = cancelled.shard.clone();
        if cancelled.to == self.instance && self.preparing.remove(&shard) {
            return Some(Assignment::Cancelled { shard });
        }
        self.keep_after_all(&shard)
    }

    /// Ends the drain of a shard because its move was cancelled.
    fn keep_after_all(&mut self, shard: &Bytes) -> Option<Assignment> {
        let primary = self.owned.get_mut(shard).filter(|primary| primary.draining)?;
        primary.draining = false;
        Some(Assignment::Keep { shard: shard.clone() })
    }

    /// Ends the copy of a shard, if the member keeps one.
    fn copy_dropped(&mut self, shard: &Bytes) -> Option<Assignment> {
        self.copies.remove(shard).then(|| Assignment::CopyDropped { shard: shard.clone() })
    }

    fn lost_by_event(&mut self, lost: &v1::pool_event::Lost) -> Option<Assignment> {
        if self.releasing.get(&lost.shard) == Some(&lost.epoch) {
            self.releasing.remove(&lost.shard);
            return None;
        }
        self.owned.get(&lost.shard).filter(|primary| primary.epoch == lost.epoch)?;
        self.owned.remove(&lost.shard);
        Some(self.lost(lost.shard.clone(), lost.epoch, cause(lost.loss())))
    }

    fn lost(&self, shard: Bytes, epoch: u64, cause: ShardLoss) -> Assignment {
        Assignment::Lost { token: self.token(&shard, epoch), shard, cause }
    }

    fn token(&self, shard: &Bytes, epoch: u64) -> Token {
        Token::of_shard(self.pool.clone(), shard.clone(), epoch)
    }

    /// Extracts the parts of a pool's description that concern this member.
    fn view_of(&self, pool: &v1::PoolInfo) -> PoolView {
        use shard_primary::State;
        let mut view = PoolView::default();
        let is_mine =
            |owner: &v1::ShardOwner| owner.instance == self.instance && owner.session == self.session;
        for info in &pool.shards {
            let shard = &info.shard;
            let no_drain =
                DrainDetails { to: None, deadline: unix_ms(pool.stamp_unix_ms + handoff_ms(pool)) };
            match info.primary.as_ref().and_then(|primary| primary.state.as_ref()) {
                Some(State::Owned(owner)) if is_mine(owner) => {
                    let primary = OwnedPrimary { epoch: owner.epoch, draining: info.retired };
                    view.owned.insert(shard.clone(), (primary, no_drain));
                }
                Some(State::Moving(moving)) => {
                    let deadline = unix_ms(moving.deadline_unix_ms);
                    if let Some(owner) = moving.from.as_ref().filter(|owner| is_mine(owner)) {
                        let primary = OwnedPrimary { epoch: owner.epoch, draining: moving.draining };
                        let drain = DrainDetails { to: Some(moving.to.clone()), deadline };
                        view.owned.insert(shard.clone(), (primary, drain));
                    }
                    if moving.to == self.instance && moving.session == self.session {
                        view.preparing.insert(shard.clone(), deadline);
                    }
                }
                Some(State::Owned(_) | State::Unassigned(_) | State::Withheld(_)) | None => {}
            }
            let copy =
                |copy: &v1::ShardSecondary| copy.instance == self.instance && copy.session == self.session;
            if info.secondaries.iter().any(copy) {
                view.copies.insert(shard.clone());
            }
        }
        view
    }
}

#[derive(Default)]
struct PoolView {
    owned: BTreeMap<Bytes, (OwnedPrimary, DrainDetails)>,
    preparing: BTreeMap<Bytes, SystemTime>,
    copies: BTreeSet<Bytes>,
}

struct DrainDetails {
    to: Option<Bytes>,
    deadline: SystemTime,
}

fn handoff_ms(pool: &v1::PoolInfo) -> u64 {
    pool.policy.as_ref().map_or(0, |policy| policy.handoff_ms)
}

fn cause(loss: v1::pool_event::Loss) -> ShardLoss {
    use v1::pool_event::Loss;
    match loss {
        Loss::Released | Loss::Moved => ShardLoss::Released,
        Loss::Expired => ShardLoss::Expired,
        Loss::Closed => ShardLoss::Closed,
        Loss::Forced => ShardLoss::Forced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use v1::pool_event::{Copy, Granted, Loss, Lost, MoveCancelled, Moving};

    fn shards() -> ShardAssignments {
        let mut shards = ShardAssignments::new("p".into(), "me".into());
        shards.use_session(7);
        assert!(!shards.is_idle() && shards.update(&pool(Vec::new())).is_empty());
        shards
    }

    fn granted(shard: &'static str, session: u64, epoch: u64) -> Event {
        Event::Granted(Granted { shard: shard.into(), instance: "me".into(), session, epoch })
    }

    fn moving(shard: &'static str, from: &'static str, to: &'static str) -> Moving {
        Moving { shard: shard.into(), from: from.into(), to: to.into(), deadline_unix_ms: 5_000 }
    }

    fn lost(shard: &'static str, epoch: u64, loss: Loss) -> Event {
        let (shard, instance) = (shard.into(), "me".into());
        Event::Lost(Lost { shard, instance, epoch, loss: loss.into(), withheld_until_unix_ms: 0 })
    }

    fn owned_by(instance: &'static str, session: u64, epoch: u64) -> v1::ShardPrimary {
        let owner = v1::ShardOwner { instance: instance.into(), session, epoch, granted_unix_ms: 0 };
        v1::ShardPrimary { state: Some(shard_primary::State::Owned(owner)) }
    }

    fn pool(shards: Vec<(&'static str, v1::ShardPrimary)>) -> v1::PoolInfo {
        let shard = |(shard, primary): (&'static str, v1::ShardPrimary)| v1::PoolShard {
            shard: shard.into(),
            primary: Some(primary),
            ..Default::default()
        };
        v1::PoolInfo { shards: shards.into_iter().map(shard).collect(), ..Default::default() }
    }

    fn token(shard: &'static str, epoch: u64) -> Token {
        Token::of_shard("p", shard, epoch)
    }

    #[test]
    fn a_member_that_asked_to_leave_owns_nothing_whatever_the_log_says() {
        let mut me = shards();
        me.apply(&granted("a", 7, 10));
        let lost = Assignment::Lost { shard: "a".into(), token: token("a", 10), cause: ShardLoss::Closed };
        assert_eq!(me.leave(), [lost]);
        // The pool was read, and the event sent, before the leave was executed.
        assert!(me.update(&pool(vec![("a", owned_by("me", 7, 10))])).is_empty());
        assert!(me.apply(&granted("b", 7, 11)).is_empty());
        assert!(me.owned().is_empty() && me.has_left());
    }

    #[test]
    fn after_an_unconfirmed_session_a_member_is_not_idle_until_it_has_read_the_pool() {
        let mut me = shards();
        me.apply(&granted("a", 7, 10));
        assert_eq!(me.lose_all(ShardLoss::Unconfirmed).len(), 1);
        assert!(me.owned().is_empty() && !me.is_idle(), "the log may say otherwise");
        assert_eq!(me.update(&pool(vec![("a", owned_by("me", 7, 10))])).len(), 1, "as it does");
        assert_eq!(me.lose_all(ShardLoss::Unconfirmed).len(), 1);
        me.update(&pool(vec![("a", owned_by("other", 8, 11))]));
        assert!(me.is_idle(), "it was granted to another one meanwhile");
    }

    #[test]
    fn a_planned_move_is_prepared_assigned_drained_and_released() {
        let mut me = shards();
        let deadline = unix_ms(5_000);
        let assignments = me.apply(&Event::Preparing(moving("a", "other", "me")));
        assert_eq!(assignments, [Assignment::Prepare { shard: "a".into(), deadline }]);
        assert_eq!(me.apply(&Event::Draining(moving("a", "other", "me"))), [], "the other's business");
        let assignments = me.apply(&granted("a", 7, 12));
        assert_eq!(assignments, [Assignment::Assigned { shard: "a".into(), token: token("a", 12) }]);
        assert_eq!(me.apply(&Event::Preparing(moving("a", "me", "other"))), [], "the owner goes on");
        let assignments = me.apply(&Event::Draining(moving("a", "me", "other")));
        assert_eq!(
            assignments,
            [Assignment::Drain { shard: "a".into(), to: Some("other".into()), deadline }]
        );
        assert_eq!(me.release(&"a".into()), Some(12));
        assert!(me.owned().is_empty() && !me.is_idle(), "not owned, and not yet handed over");
        assert_eq!(me.apply(&lost("a", 12, Loss::Moved)), [], "its own doing");
        assert!(me.is_idle());
    }

    #[test]
    fn a_move_that_is_given_up_leaves_things_as_they_were() {
        let mut me = shards();
        me.apply(&granted("a", 7, 3));
        me.apply(&Event::Draining(moving("a", "me", "other")));
        let cancelled = Event::MoveCancelled(MoveCancelled { shard: "a".into(), to: "other".into() });
        assert_eq!(me.apply(&cancelled), [Assignment::Keep { shard: "a".into() }]);
        assert_eq!(me.apply(&cancelled), []);
        me.apply(&Event::Preparing(moving("b", "other", "me")));
        let cancelled = Event::MoveCancelled(MoveCancelled { shard: "b".into(), to: "me".into() });
        assert_eq!(me.apply(&cancelled), [Assignment::Cancelled { shard: "b".into() }]);
    }

    #[test]
    fn shards_of_another_session_of_the_instance_are_ignored() {
        let mut me = shards();
        assert_eq!(me.apply(&granted("a", 6, 3)), []);
        assert_eq!(me.update(&pool(vec![("a", owned_by("me", 6, 3))])), []);
        assert_eq!(me.apply(&lost("a", 3, Loss::Expired)), []);
    }

    #[test]
    fn an_old_epochs_end_does_not_touch_the_new_one() {
        let mut me = shards();
        me.apply(&granted("a", 7, 3));
        assert_eq!(me.apply(&lost("a", 2, Loss::Expired)), []);
        let assignments = me.apply(&lost("a", 3, Loss::Forced));
        let cause = ShardLoss::Forced;
        assert_eq!(assignments, [Assignment::Lost { shard: "a".into(), token: token("a", 3), cause }]);
    }

    #[test]
    fn a_reread_pool_produces_the_difference_as_assignments() {
        let mut me = shards();
        me.apply(&granted("a", 7, 3));
        me.apply(&granted("b", 7, 4));
        me.apply(&granted("c", 7, 5));
        me.apply(&Event::Preparing(moving("d", "other", "me")));
        me.apply(&Event::SecondaryAdded(Copy {
            shard: "e".into(),
            instance: "me".into(),
            session: 7,
            epoch: 6,
        }));
        let assignments = me.update(&pool(vec![
            ("a", owned_by("me", 7, 3)),
            ("b", owned_by("me", 7, 9)),
            ("c", owned_by("other", 8, 9)),
            ("d", owned_by("me", 7, 10)),
        ]));
        let cause = ShardLoss::Unobserved;
        assert_eq!(
            assignments,
            [
                Assignment::Lost { shard: "b".into(), token: token("b", 4), cause },
                Assignment::Lost { shard: "c".into(), token: token("c", 5), cause },
                Assignment::Assigned { shard: "b".into(), token: token("b", 9) },
                Assignment::Assigned { shard: "d".into(), token: token("d", 10) },
                Assignment::CopyDropped { shard: "e".into() },
            ]
        );
        assert_eq!(me.update(&pool(vec![])).len(), 3, "everything is gone");
    }

    #[test]
    fn the_copy_of_a_removed_shard_is_dropped() {
        let mut me = shards();
        let copy = Copy { shard: "a".into(), instance: "me".into(), session: 7, epoch: 6 };
        assert_eq!(me.apply(&Event::SecondaryAdded(copy)), [Assignment::Copy { shard: "a".into() }]);
        assert_eq!(me.apply(&Event::ShardRemoved("b".into())), [], "it has no copy of this one");
        let removed = Event::ShardRemoved("a".into());
        assert_eq!(me.apply(&removed), [Assignment::CopyDropped { shard: "a".into() }]);
        assert_eq!(me.update(&pool(Vec::new())), [], "nothing is left to drop");
    }

    #[test]
    fn a_reread_pool_does_not_bring_back_shards_that_are_being_released() {
        let mut me = shards();
        me.apply(&granted("a", 7, 3));
        me.release(&"a".into());
        assert_eq!(me.update(&pool(vec![("a", owned_by("me", 7, 3))])), []);
        assert!(me.owned().is_empty());
        let assignments = me.update(&pool(vec![("a", owned_by("me", 7, 8))]));
        assert_eq!(assignments, [Assignment::Assigned { shard: "a".into(), token: token("a", 8) }]);
    }

    #[test]
    fn a_retired_shard_is_drained_to_nobody() {
        let mut me = shards();
        me.apply(&granted("a", 7, 3));
        let assignments = me.apply(&Event::Draining(moving("a", "me", "")));
        assert!(matches!(&assignments[..], [Assignment::Drain { to: None, .. }]));
    }
}
