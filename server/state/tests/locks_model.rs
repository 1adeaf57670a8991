//! Random stories of locks and elections, executed by the machine and by a simple [model].
//!
//! After each step, the machine's invariants are checked (no head of a queue could be granted, so no waiter is
//! forgotten). It must agree with a second machine that never reclaims, and with the model on the result and on every
//! holder and waiter. A [watcher](Watcher) that sees only the events must know the same holders and queues.

#[path = "locks/model.rs"]
mod model;
#[path = "script/world.rs"]
mod world;

use bytes::Bytes;
use model::{Model, OpResult};
use oarlock_state::{AppliedEntry, Machine};
use oarlock_types::command::{CommandResult, OpenSession, QueryReply, ReplyBody};
use oarlock_types::lock::reply::{ClaimInfo, ClaimState};
use oarlock_types::lock::{
    Acquire, LockClaim, LockEvent, LockHold, LockKind, LockMode, LockOp, LockQuery, LockReply, LockSpec,
};
use oarlock_types::{Caller, Command, Event, Index, Query, Rejection, Revision, SessionId};
use proptest::prelude::*;
use std::collections::BTreeMap;
use world::World;

/// A step of a random story.
#[derive(Clone, Debug)]
enum Step {
    Acquire(Acquire),
    /// An operation on one of the present holds; the number wraps around.
    Hold(usize, HoldOp),
    /// An operation on one of the present holds, but with a token that was never granted.
    Forged(usize, HoldOp),
    Cancel(Bytes, LockClaim),
    Revoke(Bytes, LockClaim),
    Elapse,
    Open(u64),
    Close(u64),
    Expire(u64),
    Wait(u64),
    Compact,
    Reclaim(usize),
    Restart,
}

#[derive(Clone, Debug)]
enum HoldOp {
    Release,
    ReleaseAll,
    Downgrade,
    Upgrade,
    Delay(u64),
    Handoff(LockClaim),
}

fn name() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["e", "m", "n", "r", "s", "t"]).prop_map(Bytes::from)
}

fn claim() -> impl Strategy<Value = LockClaim> {
    (1..5_u64, 1..4_u64).prop_map(|(session, request)| LockClaim { session: SessionId(session), request })
}

fn part() -> impl Strategy<Value = LockSpec> {
    let usual = prop_oneof![
        Just(("m", LockKind::Mutex, LockMode::Exclusive)),
        Just(("n", LockKind::Mutex, LockMode::Exclusive)),
        Just(("r", LockKind::ReadWrite, LockMode::Shared)),
        Just(("r", LockKind::ReadWrite, LockMode::Exclusive)),
        Just(("s", LockKind::ReadWrite, LockMode::Shared)),
        (1..4_u64).prop_map(|weight| ("t", LockKind::Semaphore { capacity: 3 }, LockMode::Weight(weight))),
    ];
    let odd = Just(("n", LockKind::ReadWrite, LockMode::Shared));
    prop_oneof![20 => usual, 1 => odd].prop_map(|(name, kind, mode)| LockSpec {
        name: name.into(),
        kind,
        mode,
    })
}

fn delay() -> impl Strategy<Value = u64> {
    prop::sample::select(vec![0, 0, 50, 100])
}

fn acquire() -> impl Strategy<Value = Acquire> {
    let locks = (prop::collection::vec(part(), 1..4), claim(), prop::bool::weighted(0.8), delay()).prop_map(
        |(mut parts, claim, wait, lock_delay_ms)| {
            parts.sort_by(|one, other| one.name.cmp(&other.name));
            parts.dedup_by(|one, other| one.name == other.name);
            Acquire {
                locks: parts,
                claim,
                wait,
                metadata: Bytes::new(),
                priority: 0,
                preempt: false,
                lock_delay_ms,
            }
        },
    );
    let lead = (claim(), prop::bool::weighted(0.8), 0..3_u32, prop::bool::weighted(0.3), delay()).prop_map(
        |(claim, wait, priority, preempt, lock_delay_ms)| {
            let part = LockSpec { name: "e".into(), kind: LockKind::Election, mode: LockMode::Exclusive };
            let (parts, metadata) = (vec![part], Bytes::new());
            Acquire { locks: parts, claim, wait, metadata, priority, preempt, lock_delay_ms }
        },
    );
    prop_oneof![2 => locks, 1 => lead]
}

fn hold_op() -> impl Strategy<Value = HoldOp> {
    prop_oneof![
        5 => Just(HoldOp::Release),
        2 => Just(HoldOp::ReleaseAll),
        2 => Just(HoldOp::Downgrade),
        2 => Just(HoldOp::Upgrade),
        1 => delay().prop_map(HoldOp::Delay),
        2 => claim().prop_map(HoldOp::Handoff),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let session = || 1..5_u64;
    prop_oneof![
        20 => acquire().prop_map(Step::Acquire),
        10 => (any::<usize>(), hold_op()).prop_map(|(which, hold_op)| Step::Hold(which, hold_op)),
        1 => (any::<usize>(), hold_op()).prop_map(|(which, hold_op)| Step::Forged(which, hold_op)),
        3 => (name(), claim()).prop_map(|(name, claim)| Step::Cancel(name, claim)),
        1 => (name(), claim()).prop_map(|(name, claim)| Step::Revoke(name, claim)),
        3 => Just(Step::Elapse),
        6 => session().prop_map(Step::Open),
        1 => session().prop_map(Step::Close),
        2 => session().prop_map(Step::Expire),
        3 => (1..80_u64).prop_map(Step::Wait),
        1 => Just(Step::Compact),
        1 => (1..30_usize).prop_map(Step::Reclaim),
        1 => Just(Step::Restart),
    ]
}

/// Holders and queues as they follow from the events.
#[derive(Default)]
struct Watcher {
    /// Tokens of the holders of each lock, by claim.
    holders: BTreeMap<Bytes, BTreeMap<LockClaim, u64>>,
    /// Claims in the queue of each lock, in order.
    queues: BTreeMap<Bytes, BTreeMap<(u32, u64), LockClaim>>,
    /// Highest token of each lock so far.
    tokens: BTreeMap<Bytes, u64>,
}

impl Watcher {
    fn see(&mut self, event: &Event) {
        let Some(what) = event.lock() else { panic!("{event:?}") };
        let holders = self.holders.entry(event.key.clone()).or_default();
        let queue = self.queues.entry(event.key.clone()).or_default();
        let order = |priority: &u32, ticket: &Revision| (u32::MAX - priority, ticket.get());
        match what {
            LockEvent::Queued { claim, ticket, priority } => {
                assert_eq!(queue.insert(order(priority, ticket), *claim), None);
            }
            LockEvent::Granted { claim, ticket, priority, mode, .. } => {
                // Claims that were granted at once are in no queue, and a handoff overtakes others.
                let waited = queue.remove(&order(priority, ticket));
                assert!(waited.is_none_or(|waiter| waiter == *claim), "{event:?} of {waited:?}");
                let token = event.revision.get();
                let last = self.tokens.insert(event.key.clone(), token).unwrap_or(0);
                assert!(
                    token > last || (token == last && *mode != LockMode::Exclusive),
                    "{token} after {last}"
                );
                assert!(*mode != LockMode::Exclusive || holders.is_empty(), "{event:?} beside {holders:?}");
                assert_eq!(holders.insert(*claim, token), None);
            }
            LockEvent::Left { claim, ticket, priority } => {
                assert_eq!(queue.remove(&order(priority, ticket)), Some(*claim));
            }
            LockEvent::Lost { claim, token, .. } => {
                assert_eq!(holders.remove(claim), Some(token.get()));
            }
            LockEvent::Changed { claim, token, mode } => {
                assert!(*mode != LockMode::Exclusive || holders.len() == 1, "{event:?} beside {holders:?}");
                holders.insert(*claim, token.get());
                self.tokens.insert(event.key.clone(), event.revision.get());
            }
            LockEvent::Vacant => assert!(holders.is_empty()),
            LockEvent::Proclaimed { .. }
            | LockEvent::RevocationRequested { .. }
            | LockEvent::Elapsed { .. } => {}
        }
    }
}

/// The machine, the model and the watcher.
struct Story {
    world: World,
    model: Model,
    watcher: Watcher,
}

impl Story {
    fn new() -> Self {
        let mut story = Self {
            world: World::new(),
            model: Model { revision: 1, ..Model::default() },
            watcher: Watcher::default(),
        };
        story.world.found(&Machine::bootstrap(&[], Bytes::new(), 1));
        (1..4).for_each(|session| story.step(Step::Open(session)));
        story
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Acquire(acquire) => self.execute(LockOp::Acquire(acquire)),
            Step::Hold(which, hold_op) => self.with_hold(which, hold_op, 0),
            Step::Forged(which, hold_op) => self.with_hold(which, hold_op, 1),
            Step::Cancel(name, claim) => self.execute(LockOp::Cancel { name, claim }),
            Step::Revoke(name, claim) => self.execute(LockOp::Revoke { name, claim }),
            Step::Elapse => self.execute(LockOp::Elapse),
            Step::Open(id) => {
                let id = SessionId(id);
                let (secret, principal) = ([0; 16], String::new());
                let open = OpenSession { id, secret, timeout_ms: 10_000, principal, is_lease: false };
                let opened = self.apply(Command::OpenSession(open)).is_ok();
                assert_eq!(opened, self.model.sessions.insert(id));
            }
            Step::Close(id) => {
                let session = SessionId(id);
                let existed = self.model.end(session, false);
                assert_eq!(self.apply(Command::CloseSession { session }).is_ok(), existed);
            }
            Step::Expire(id) => {
                let session = SessionId(id);
                let existed = self.model.end(session, true);
                let sessions = vec![(session, self.last_touch(session))];
                let ended = if existed { vec![session] } else { Vec::new() };
                let body = self.apply(Command::ExpireSessions { sessions }).map(|reply| reply.body);
                assert_eq!(body, Ok(ReplyBody::Expired { ended }));
            }
            Step::Wait(ms) => {
                self.world.now_ms += ms;
                self.model.now_ms += ms;
            }
            Step::Compact => {
                let revision = self.world.replica.machine.revision();
                let again = self.world.replica.machine.compacted() == revision;
                assert_eq!(self.apply(Command::Compact { revision }).is_err(), again);
            }
            Step::Reclaim(budget) => {
                self.world.reclaim(budget);
            }
            Step::Restart => self.world.replica.restart(),
        }
        self.compare();
    }

    fn with_hold(&mut self, which: usize, hold_op: HoldOp, forgery: u64) {
        let holds: Vec<(Bytes, model::ModelClaim)> = self
            .model
            .locks
            .iter()
            .flat_map(|(name, lock)| lock.holders.iter().map(|entry| (name.clone(), entry.clone())))
            .collect();
        let Some((name, entry)) = holds.get(which % holds.len().max(1)) else { return };
        let of = |name: &Bytes| LockHold {
            name: name.clone(),
            claim: entry.claim,
            token: Revision(entry.token + forgery * 1_000_000),
        };
        let held = of(name);
        self.execute(match hold_op {
            HoldOp::Release => LockOp::Release { holds: vec![held] },
            HoldOp::ReleaseAll => LockOp::Release { holds: entry.names.iter().map(of).collect() },
            HoldOp::Downgrade => LockOp::Downgrade(held),
            HoldOp::Upgrade => LockOp::Upgrade(held),
            HoldOp::Delay(lock_delay_ms) => LockOp::SetLockDelay { held, lock_delay_ms },
            HoldOp::Handoff(to) => LockOp::Handoff { held, to },
        });
    }

    fn execute(&mut self, op: LockOp) {
        let expected = self.model.execute(&op);
        let outcome = self.apply(Command::Lock(op.clone()));
        let outcome: Result<LockReply, Rejection> = outcome.map(|reply| match reply.body {
            ReplyBody::Lock(reply) => reply,
            other => panic!("{other:?}"),
        });
        let fate = OpResult::of(&outcome);
        assert_eq!(fate, expected, "{op:?}: {outcome:?}");
    }

    fn apply(&mut self, command: Command) -> CommandResult {
        let proposal = self.world.proposal(command);
        let AppliedEntry { mut outcomes, events, .. } = self.world.propose(vec![proposal]);
        events.iter().for_each(|event| self.watcher.see(event));
        outcomes.remove(0).1
    }

    fn last_touch(&self, session: SessionId) -> Index {
        match self.world.read(&Caller::Server, &Query::Session { session, want_attached: false }) {
            Ok(QueryReply::Session(info)) => info.last_touch,
            Ok(_) | Err(_) => Index(0),
        }
    }

    fn ask(&self, query: LockQuery) -> LockReply {
        match self.world.read(&Caller::Server, &Query::Lock(query)) {
            Ok(QueryReply::Lock(reply)) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Compares every lock with the model and the watcher. There must be no others.
    fn compare(&self) {
        assert_eq!(self.world.replica.machine.revision().get(), self.model.revision);
        let listed = self.ask(LockQuery::List { prefix: Bytes::new(), after: Bytes::new(), limit: 100 });
        let LockReply::Listed { locks, more: false } = listed else { panic!("{listed:?}") };
        assert!(locks.iter().map(|lock| &lock.name).eq(self.model.locks.keys()));
        for (name, expected) in &self.model.locks {
            let described = self.ask(LockQuery::Describe { name: name.clone(), skip: 0, limit: 1000 });
            let LockReply::Described(info) = described else { panic!("{described:?}") };
            assert_eq!(info.summary.used, expected.used());
            assert_eq!(info.summary.kind, expected.kind);
            assert!(info.summary.used <= info.summary.kind.capacity());
            let holders: BTreeMap<LockClaim, u64> =
                info.holders.iter().map(|place| (place.claim, token(place))).collect();
            let of_model: BTreeMap<LockClaim, u64> =
                expected.holders.iter().map(|entry| (entry.claim, entry.token)).collect();
            assert_eq!(holders, of_model, "{name:?}");
            assert_eq!(self.watcher.holders.get(name).cloned().unwrap_or_default(), holders);
            let queue: Vec<LockClaim> = info.queue.iter().map(|place| place.claim).collect();
            let of_model: Vec<LockClaim> = expected.ordered().iter().map(|entry| entry.claim).collect();
            assert_eq!(queue, of_model, "{name:?}");
            let watched = self.watcher.queues.get(name).cloned().unwrap_or_default();
            assert_eq!(watched.into_values().collect::<Vec<_>>(), queue);
            assert_eq!(info.withheld.len(), expected.withheld.len());
        }
    }
}

impl Story {
    /// Checks that no lock is held or waited for in a new cluster that is founded from this state.
    fn refound(mut self) {
        self.world.refound(&[], &oarlock_state::RecoveryPlan { pause_ms: Some(0), ..Default::default() });
        let listed = self.ask(LockQuery::List { prefix: Bytes::new(), after: Bytes::new(), limit: 100 });
        let LockReply::Listed { locks, more: false } = listed else { panic!("{listed:?}") };
        assert!(locks.iter().all(|lock| lock.holders + lock.waiters == 0), "{locks:?}");
        assert!(self.world.replica.machine.revision().get() > self.model.revision + 1_000_000);
    }
}

fn token(place: &ClaimInfo) -> u64 {
    match place.state {
        ClaimState::Holding { token, .. } => token.get(),
        ClaimState::Waiting { .. } | ClaimState::Withheld { .. } => panic!("{place:?} holds nothing"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn the_machine_the_model_and_a_watcher_agree(steps in prop::collection::vec(step(), 1..80)) {
        let mut story = Story::new();
        for step in steps {
            story.step(step);
        }
        story.refound();
    }
}
