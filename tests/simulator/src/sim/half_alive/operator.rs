//! The operator, who changes locks, keys and znodes through a healthy member while the fault lasts.

use super::{HalfAliveEvent, HalfAliveRun, NOTICE_BOUND};
use crate::history::{put, value_of};
use crate::sim::queue::SECOND;
use crate::sim::scenarios::scenario_world::newest_leader;
use bytes::Bytes;
use oarlock_node::core::request::{AdminRequest, MemberRequest, WriteRequest};
use oarlock_types::command::{KeyRange, KvOp, KvTxn};
use oarlock_types::lock::{LockClaim, LockEvent, LockHold, LockOp};
use oarlock_types::tree::TreeOp;
use oarlock_types::{Command, MemberId, Revision};

/// Number of the operator's client.
pub(super) const OPERATOR: u64 = 100;
/// A lock whose holder is at a victim. Its waiter is a client of etcd.
pub(super) const REVOKED_LOCK: &str = "revoked";
/// A lock that the operator holds, and for which a client at a victim waits.
pub(super) const RELEASED_LOCK: &str = "released";
/// An election that the operator leads, with a candidate at a victim.
pub(super) const ELECTION: &str = "election";
pub(super) const WATCHED_KEY: &str = "watched";
/// An ephemeral znode, which stands for the lock of a ZooKeeper client.
pub(super) const LOCK_ZNODE: &str = "/lock";
pub(super) const WATCHED_ZNODE: &str = "/watched";
/// Prefix of the keys whose deletion is a heavy entry.
pub(super) const MANY_KEYS: &str = "many/";

/// Something that the operator does.
#[derive(Clone, Copy, Debug)]
pub(super) enum OperatorAction {
    Revoke,
    Release,
    HandOff,
    DeleteLockZnode,
    WriteKey,
    WriteZnode,
    /// Writes a key that nobody watches.
    Fill,
    DeleteMany,
    /// Moves the leadership to a voter that is no victim.
    MoveLeader,
}

impl HalfAliveRun<'_> {
    /// Schedules the changes. Those that happen only once come so early that they are judged during a long fault.
    pub(super) fn plan_changes(&mut self) {
        use OperatorAction::{DeleteLockZnode, HandOff, MoveLeader, Release, Revoke, WriteKey, WriteZnode};
        let now = self.now();
        let latest = self.plan.lasts.saturating_sub(NOTICE_BOUND + SECOND).max(self.plan.lasts / 2);
        let election = self.plan.has_election.then_some(MoveLeader);
        for action in [Revoke, Release, HandOff, DeleteLockZnode].into_iter().chain(election) {
            self.events.at(now + self.chance.below(latest), HalfAliveEvent::Operator(action));
        }

        let first = now + self.chance.below(self.plan.write_pause);
        for at in (first..self.fault_end).step_by(self.plan.write_pause as usize) {
            self.events.at(at, HalfAliveEvent::Operator(*self.chance.pick(&[WriteKey, WriteZnode])));
        }
    }

    /// Sends a request of the operator. It is not repeated.
    pub(super) fn operate(&mut self, action: OperatorAction) {
        self.world.trace.note(format_args!("operator {action:?}"));
        let value = value_of(self.world.history.len() as u64 + 1);
        let command = match action {
            OperatorAction::Revoke => {
                let LockHold { name, claim, .. } = self.hold_of(REVOKED_LOCK);
                Command::Lock(LockOp::Revoke { name, claim })
            }
            OperatorAction::Release => {
                Command::Lock(LockOp::Release { holds: vec![self.hold_of(RELEASED_LOCK)] })
            }
            OperatorAction::HandOff => {
                Command::Lock(LockOp::Handoff { held: self.hold_of(ELECTION), to: self.candidate() })
            }
            OperatorAction::DeleteLockZnode => {
                Command::Tree(TreeOp::Delete { path: LOCK_ZNODE.into(), version: -1 })
            }
            OperatorAction::WriteKey => Command::Txn(put(&WATCHED_KEY.into(), value)),
            OperatorAction::WriteZnode => {
                let path = WATCHED_ZNODE.into();
                Command::Tree(TreeOp::SetData { path, data: value, is_null: false, version: -1 })
            }
            OperatorAction::Fill => Command::Txn(put(&"filler".into(), value)),
            OperatorAction::DeleteMany => {
                let range = KeyRange::prefix(MANY_KEYS.as_bytes());
                let delete = KvOp::Delete { range, want_previous: false, limit: 0 };
                Command::Txn(KvTxn { then: vec![delete], ..KvTxn::default() })
            }
            OperatorAction::MoveLeader => return self.move_leader(),
        };

        let changes_lock = matches!(command, Command::Lock(_));
        let operation = self.send(MemberRequest::Write(WriteRequest::of(command)));
        if changes_lock {
            self.lock_changes.push(operation);
        }
    }

    /// Sends a request to the healthy member. Returns its index in the history.
    pub(super) fn send(&mut self, request: MemberRequest) -> usize {
        let conn = self.world.connect(OPERATOR, self.healthy);
        self.world.ask_by_hand(conn, request)
    }

    fn move_leader(&mut self) {
        let leader = newest_leader(self.world);
        let voters = self.world.members.iter().filter(|member| !member.learner);
        let mut successors = voters.map(|member| member.node.get());
        if let Some(to) = successors.find(|voter| Some(*voter) != leader && !self.victims.contains(voter)) {
            self.send(MemberRequest::Admin(AdminRequest::MoveLeader(MemberId(to))));
        }
    }

    fn hold_of(&self, name: &'static str) -> LockHold {
        let mut holders = self.world.ledger.holders.iter();
        let ((_, claim), token) =
            holders.find(|((held, _), _)| held == name).expect("each lock is held until the operator acts");
        LockHold { name: Bytes::from(name), claim: *claim, token: Revision(*token) }
    }

    /// Returns the claim that waits in the election.
    fn candidate(&self) -> LockClaim {
        let mut events = self.world.ledger.events.iter().filter(|event| event.key == ELECTION);
        let queued = events.find_map(|event| match event.lock() {
            Some(LockEvent::Queued { claim, .. }) => Some(*claim),
            _ => None,
        });
        queued.expect("the candidate has queued before the fault")
    }
}
