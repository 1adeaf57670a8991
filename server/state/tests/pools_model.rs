//! Random stories of shard pools, executed by the machine and by a simple [model].
//!
//! After each step, the machine's invariants are checked. It must agree with a second machine that never reclaims, and
//! with the model on the result and on every member and shard. A [watcher] that sees only the events must know the same
//! tables, and checks each epoch: at most one owner, no new epoch before the delay of the last one has passed, no
//! unowned moment in a planned move.

#[path = "pools/model.rs"]
mod model;
#[path = "pools/watcher.rs"]
mod watcher;
#[path = "script/world.rs"]
mod world;

use bytes::Bytes;
use model::{Model, PrimaryState};
use oarlock_state::pool::placement::plan;
use oarlock_state::{AppliedEntry, Machine};
use oarlock_types::command::{CommandResult, Guard, OpenSession, QueryReply, ReplyBody, TokenScope};
use oarlock_types::pool::{
    PlanStep, PoolJoin, PoolMemberState, PoolOp, PoolPolicy, PoolQuery, PoolReply, PoolState, ShardInfo,
    ShardPrimary, ShardSet, ShardToken, ZoneSpread,
};
use oarlock_types::{Caller, Command, Index, Query, Rejection, Revision, SessionId, limits};
use proptest::prelude::*;
use watcher::Watcher;
use world::World;

/// A step of a random story.
#[derive(Clone, Debug)]
enum Step {
    Open(u64),
    Close(u64),
    Expire(u64),
    Do(PoolOp),
    /// An instance leaves, under its own session or under another one.
    Leave(Bytes, Bytes, bool),
    Depart(Bytes, Bytes, bool),
    Ready(Bytes, Bytes, Vec<Bytes>, bool),
    /// An instance releases its shards, up to a number; the epoch of the last one may be wrong.
    Release(Bytes, Bytes, usize, bool),
    Report(Bytes, Bytes, Vec<(Bytes, u32)>),
    /// The steps of a plan, for the present or an earlier state of the pool.
    Assign(Bytes, Vec<PlanStep>, bool),
    /// The steps that placement plans.
    Plan(Bytes),
    Wait(u64),
    Compact,
    Reclaim(usize),
    Restart,
}

fn pool() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["p", "p", "q"]).prop_map(Bytes::from)
}

fn shard() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["0", "1", "2", "x", "y"]).prop_map(Bytes::from)
}

fn shards() -> impl Strategy<Value = Vec<Bytes>> {
    prop::collection::vec(shard(), 1..4)
}

fn instance() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["a", "b", "c", "d"]).prop_map(Bytes::from)
}

fn works() -> impl Strategy<Value = Vec<(Bytes, u32)>> {
    prop::collection::vec((shard(), 1..5_u32), 1..4)
}

fn delay() -> impl Strategy<Value = u64> {
    prop::sample::select(vec![0, 0, 50, 100])
}

fn policy() -> impl Strategy<Value = PoolPolicy> {
    let spread = prop::sample::select(vec![ZoneSpread::Ignore, ZoneSpread::Prefer, ZoneSpread::Require]);
    let handoff = prop::sample::select(vec![40_u64, 1_000]);
    (0..3_u32, spread, delay(), delay(), handoff, 1..4_u32, 2..9_u32, prop::bool::weighted(0.1)).prop_map(
        |(
            secondaries,
            spread,
            lock_delay_ms,
            reassign_delay_ms,
            handoff_ms,
            moves_max,
            moves_per_minute,
            sticky,
        )| {
            PoolPolicy {
                secondaries,
                spread,
                lock_delay_ms,
                reassign_delay_ms,
                handoff_ms,
                moves_max,
                moves_per_minute,
                sticky,
                ..PoolPolicy::default()
            }
        },
    )
}

fn create() -> impl Strategy<Value = PoolOp> {
    (pool(), policy()).prop_map(|(pool, policy)| {
        let shards = if pool == "p" { ShardSet::Slots(3) } else { ShardSet::Named };
        PoolOp::Create { pool, shards, policy }
    })
}

fn step() -> impl Strategy<Value = PlanStep> {
    prop_oneof![
        3 => (shard(), instance()).prop_map(|(shard, to)| PlanStep::Grant { shard, to }),
        4 => (shard(), instance()).prop_map(|(shard, to)| PlanStep::Move { shard, to }),
        1 => shard().prop_map(|shard| PlanStep::CancelMove { shard }),
        2 => (shard(), instance()).prop_map(|(shard, to)| PlanStep::AddSecondary { shard, to }),
        1 => (shard(), instance()).prop_map(|(shard, from)| PlanStep::DropSecondary { shard, from }),
    ]
}

fn join() -> impl Strategy<Value = PoolOp> {
    let zone = prop::sample::select(vec!["y", "z", ""]);
    (pool(), instance(), 1..6_u64, zone, 1..3_u32).prop_map(|(pool, instance, session, zone, capacity)| {
        let (session, zone) = (SessionId(session), zone.to_owned());
        let (address, metadata) = (String::new(), Bytes::new());
        PoolOp::Join { pool, join: PoolJoin { instance, session, zone, capacity, address, metadata } }
    })
}

fn operation() -> impl Strategy<Value = PoolOp> {
    let state = prop::sample::select(vec![
        PoolMemberState::Active,
        PoolMemberState::Cordoned,
        PoolMemberState::Draining,
    ]);
    let pause = prop::sample::select(vec![0_u64, 30, 120]);
    prop_oneof![
        12 => join(),
        1 => (pool(), prop::bool::weighted(0.2)).prop_map(|(pool, force)| PoolOp::Delete { pool, force }),
        2 => create(),
        1 => (pool(), policy()).prop_map(|(pool, policy)| PoolOp::SetPolicy { pool, policy }),
        2 => works().prop_map(|shards| PoolOp::AddShards { pool: "q".into(), shards }),
        2 => (pool(), shards()).prop_map(|(pool, shards)| PoolOp::RemoveShards { pool, shards }),
        2 => (pool(), instance(), state)
            .prop_map(|(pool, instance, state)| PoolOp::SetMemberState { pool, instance, state }),
        2 => (pool(), shard(), prop::option::of(instance()))
            .prop_map(|(pool, shard, to)| PoolOp::Pin { pool, shard, to }),
        1 => (pool(), works()).prop_map(|(pool, weights)| PoolOp::SetWeights { pool, weights }),
        2 => (pool(), pause)
            .prop_map(|(pool, for_ms)| PoolOp::Pause { pool, for_ms, reason: String::new() }),
        3 => (pool(), shard(), instance()).prop_map(|(pool, shard, to)| PoolOp::Move { pool, shard, to }),
        2 => (pool(), shard()).prop_map(|(pool, shard)| PoolOp::Force { pool, shard }),
        6 => Just(PoolOp::Elapse),
    ]
}

fn act() -> impl Strategy<Value = Step> {
    let session = || 1..6_u64;
    let other = || prop::bool::weighted(0.1);
    prop_oneof![
        5 => session().prop_map(Step::Open),
        1 => session().prop_map(Step::Close),
        3 => session().prop_map(Step::Expire),
        35 => operation().prop_map(Step::Do),
        1 => (pool(), instance(), other()).prop_map(|(pool, who, other)| Step::Leave(pool, who, other)),
        3 => (pool(), instance(), other()).prop_map(|(pool, who, other)| Step::Depart(pool, who, other)),
        10 => (pool(), instance(), shards(), other())
            .prop_map(|(pool, who, shards, other)| Step::Ready(pool, who, shards, other)),
        8 => (pool(), instance(), 1..3_usize, other())
            .prop_map(|(pool, who, count, forged)| Step::Release(pool, who, count, forged)),
        1 => (pool(), instance(), works()).prop_map(|(pool, who, loads)| Step::Report(pool, who, loads)),
        14 => (pool(), prop::collection::vec(step(), 1..3), other())
            .prop_map(|(pool, steps, stale)| Step::Assign(pool, steps, stale)),
        10 => pool().prop_map(Step::Plan),
        6 => (1..70_u64).prop_map(Step::Wait),
        1 => Just(Step::Compact),
        1 => (1..30_usize).prop_map(Step::Reclaim),
        1 => Just(Step::Restart),
    ]
}

/// The machine, the model and the watcher.
struct Story {
    world: World,
    model: Model,
    watcher: Watcher,
}

impl Story {
    fn new(policy: PoolPolicy) -> Self {
        let mut story = Self { world: World::new(), model: Model::default(), watcher: Watcher::default() };
        story.world.found(&Machine::bootstrap(&[], Bytes::new(), 1));
        (1..5).for_each(|session| story.act(Step::Open(session)));
        let slots = PoolOp::Create { pool: "p".into(), shards: ShardSet::Slots(3), policy };
        let named =
            PoolOp::Create { pool: "q".into(), shards: ShardSet::Named, policy: PoolPolicy::default() };
        story.act(Step::Do(slots));
        story.act(Step::Do(named));
        story
    }

    fn act(&mut self, act: Step) {
        match act {
            Step::Open(id) => {
                let id = SessionId(id);
                let (secret, principal) = ([0; 16], String::new());
                let open = OpenSession { id, secret, timeout_ms: 10_000, principal, is_lease: false };
                let opened = self.apply(Command::OpenSession(open)).0.is_ok();
                assert_eq!(opened, self.model.sessions.insert(id));
            }
            Step::Close(id) => {
                let session = SessionId(id);
                let (outcome, revision) = self.apply(Command::CloseSession { session });
                assert_eq!(outcome.is_ok(), self.model.end(session, false, revision));
            }
            Step::Expire(id) => {
                let session = SessionId(id);
                let sessions = vec![(session, self.last_touch(session))];
                let (outcome, revision) = self.apply(Command::ExpireSessions { sessions });
                let existed = self.model.end(session, true, revision);
                let ended = if existed { vec![session] } else { Vec::new() };
                assert_eq!(outcome.map(|reply| reply.body), Ok(ReplyBody::Expired { ended }));
            }
            Step::Do(op) => self.execute(op),
            Step::Leave(pool, instance, other) => {
                let session = self.session(&pool, &instance, other);
                self.execute(PoolOp::Leave { pool, instance, session });
            }
            Step::Depart(pool, instance, other) => {
                let session = self.session(&pool, &instance, other);
                self.execute(PoolOp::Depart { pool, instance, session });
            }
            Step::Ready(pool, instance, shards, other) => {
                let session = self.session(&pool, &instance, other);
                self.execute(PoolOp::Ready { pool, instance, session, shards });
            }
            Step::Release(pool, instance, count, forged) => self.release(pool, instance, count, forged),
            Step::Report(pool, instance, loads) => {
                let session = self.session(&pool, &instance, false);
                self.execute(PoolOp::Report { pool, instance, session, loads });
            }
            Step::Assign(pool, steps, stale) => self.assign(pool, steps, stale),
            Step::Plan(pool) => self.plan(pool),
            Step::Wait(ms) => {
                self.world.now_ms += ms;
                self.model.now_ms += ms;
            }
            Step::Compact => {
                let revision = self.world.replica.machine.revision();
                let again = self.world.replica.machine.compacted() == revision;
                assert_eq!(self.apply(Command::Compact { revision }).0.is_err(), again);
            }
            Step::Reclaim(budget) => {
                self.world.reclaim(budget);
            }
            Step::Restart => self.world.replica.restart(),
        }
        self.compare();
    }

    fn session(&self, pool: &Bytes, instance: &Bytes, other: bool) -> SessionId {
        let member = self.model.pools.get(pool).and_then(|pool| pool.members.get(instance));
        let session = member.and_then(|member| member.session).unwrap_or(SessionId(1));
        if other { SessionId(session.get() % 5 + 1) } else { session }
    }

    fn release(&mut self, pool: Bytes, instance: Bytes, count: usize, forged: bool) {
        let session = self.session(&pool, &instance, false);
        let Some(found) = self.model.pools.get(&pool) else { return };
        let mut shards: Vec<ShardToken> = Vec::new();
        for (shard, entry) in &found.shards {
            if let PrimaryState::Owned { by, epoch } | PrimaryState::Moving { by, epoch, .. } = &entry.fate
                && *by == instance
                && shards.len() < count
            {
                shards.push(ShardToken { shard: shard.clone(), epoch: Revision(*epoch) });
            }
        }
        let Some(last) = shards.last_mut() else { return };
        last.epoch.0 += u64::from(forged);
        self.execute(PoolOp::Release { pool, instance, session, shards });
    }

    fn assign(&mut self, pool: Bytes, steps: Vec<PlanStep>, stale: bool) {
        let Some(state) = self.state(&pool) else { return };
        if stale {
            let basis = Revision(state.changed.get() - 1);
            let assign = PoolOp::Assign { pool, basis, steps };
            assert!(self.apply(Command::Pool(assign)).0.is_err(), "a stale plan was taken");
            return;
        }
        self.execute(PoolOp::Assign { pool, basis: state.changed, steps });
    }

    /// Plans of placement are never rejected, because both follow the same rules.
    fn plan(&mut self, pool: Bytes) {
        let now = self.state(&pool).filter(|state| {
            // Placement sees the state after the last entry, but a plan is proposed with the present time.
            state.stamp_ms == self.world.now_ms
        });
        let Some(state) = now else { return };
        let steps = plan(&state).steps;
        assert!(steps.len() <= limits::POOL_STEPS_MAX);
        if steps.is_empty() {
            return;
        }
        let assign = PoolOp::Assign { pool, basis: state.changed, steps };
        let verdict = self.model.clone().execute(&assign, Revision(u64::MAX));
        assert_eq!(verdict, Ok(()), "{assign:?} for {state:?}");
        self.execute(assign);
    }

    fn execute(&mut self, op: PoolOp) {
        let (outcome, revision) = self.apply(Command::Pool(op.clone()));
        let verdict = self.model.execute(&op, revision);
        assert_eq!(outcome.is_ok(), verdict.is_ok(), "{op:?}: {outcome:?}");
        if let (PoolOp::Join { pool, join }, Ok(reply)) = (&op, &outcome) {
            let ReplyBody::Pool(PoolReply::Joined { owned }) = &reply.body else { panic!("{reply:?}") };
            assert_eq!(*owned, self.owned(pool, &join.instance));
        }
    }

    fn owned(&self, pool: &Bytes, instance: &Bytes) -> Vec<(Bytes, Revision)> {
        let one = |(shard, entry): (&Bytes, &model::Shard)| match &entry.fate {
            PrimaryState::Owned { by, epoch } | PrimaryState::Moving { by, epoch, .. } if by == instance => {
                Some((shard.clone(), Revision(*epoch)))
            }
            _ => None,
        };
        self.model.pools[pool].shards.iter().filter_map(one).collect()
    }

    fn apply(&mut self, command: Command) -> (CommandResult, Revision) {
        let proposal = self.world.proposal(command);
        let AppliedEntry { mut outcomes, events, revision, .. } = self.world.propose(vec![proposal]);
        self.watcher.see(&events, self.world.now_ms);
        (outcomes.remove(0).1, revision)
    }

    fn last_touch(&self, session: SessionId) -> Index {
        match self.world.read(&Caller::Server, &Query::Session { session, want_attached: false }) {
            Ok(QueryReply::Session(info)) => info.last_touch,
            Ok(_) | Err(_) => Index(0),
        }
    }

    fn state(&self, pool: &Bytes) -> Option<PoolState> {
        let query = Query::Pool(PoolQuery::State { pool: pool.clone() });
        match self.world.read(&Caller::Server, &query) {
            Ok(QueryReply::Pool(PoolReply::State(state))) => Some(*state),
            Err(Rejection::Pool(_)) => None,
            other => panic!("{other:?}"),
        }
    }

    /// Compares every pool with the model and the watcher. There must be no others.
    fn compare(&self) {
        for name in ["p", "q"].map(Bytes::from) {
            let state = self.state(&name);
            let expected = self.model.pools.get(&name);
            assert_eq!(state.is_some(), expected.is_some());
            let (Some(state), Some(expected)) = (state, expected) else {
                assert!(!self.watcher.pools.contains_key(&name));
                continue;
            };
            agree(&state, expected);
            self.tokens(&state);
            let watched = self.watcher.pools.get(&name).expect("the watcher knows it");
            assert_eq!(*watched, timeless(state));
        }
    }

    /// Checks that guards accept only the epoch of the present owner.
    fn tokens(&self, state: &PoolState) {
        for info in &state.shards {
            let scope = TokenScope::Shard { pool: state.pool.clone(), shard: info.shard.clone() };
            let epoch = info.primary.owner().map_or(Revision(1), |owner| owner.epoch);
            let current = |token| {
                let guard = Guard { scope: scope.clone(), token };
                self.world.read(&Caller::Server, &Query::CheckToken(guard))
            };
            let owned = info.primary.owner().is_some();
            assert_eq!(current(epoch), Ok(QueryReply::TokenCurrent(owned)));
            assert_eq!(current(epoch.next()), Ok(QueryReply::TokenCurrent(false)));
        }
    }
}

fn agree(state: &PoolState, expected: &model::Pool) {
    let members: Vec<_> = state
        .members
        .iter()
        .map(|member| (&member.instance, member.session, &member.zone, member.state, member.away_until_ms))
        .collect();
    let of_model: Vec<_> = expected
        .members
        .iter()
        .map(|(instance, member)| {
            let session = member.session.unwrap_or_default();
            let until_ms = if member.session.is_none() { member.until_ms } else { 0 };
            (instance, session, &member.zone, member.state, until_ms)
        })
        .collect();
    assert_eq!(members, of_model);
    assert!(state.shards.iter().map(|info| &info.shard).eq(expected.shards.keys()));
    for (info, (_, entry)) in state.shards.iter().zip(&expected.shards) {
        assert_eq!((&info.pin, info.retired), (&entry.pin, entry.retired), "{info:?}");
        let copies = info.secondaries.iter().map(|copy| (&copy.instance, &copy.ready));
        assert!(copies.eq(entry.copies.iter()), "{info:?}, and not {entry:?}");
        let same = match (&info.primary, &entry.fate) {
            (ShardPrimary::Unassigned { .. }, PrimaryState::Free) => true,
            (ShardPrimary::Owned(owner), PrimaryState::Owned { by, epoch }) => {
                owner.instance == *by && owner.epoch.get() == *epoch
            }
            (
                ShardPrimary::Moving { from, to, draining, .. },
                PrimaryState::Moving { by, epoch, to: target, warm, .. },
            ) => from.instance == *by && from.epoch.get() == *epoch && to == target && draining == warm,
            (
                ShardPrimary::Withheld { instance, until_ms, .. },
                PrimaryState::Withheld { of, until_ms: until, .. },
            ) => instance == of && (*until_ms == *until || *until_ms == 0 && *until == u64::MAX),
            _ => false,
        };
        assert!(same, "{info:?}, and not {entry:?}");
    }
}

/// The state without values that no event contains.
fn timeless(mut state: PoolState) -> PoolState {
    (state.stamp_ms, state.moves_left) = (0, 0);
    for info in &mut state.shards {
        match &mut info.primary {
            ShardPrimary::Unassigned { since_ms } => *since_ms = 0,
            ShardPrimary::Owned(owner) | ShardPrimary::Moving { from: owner, .. } => owner.granted_ms = 0,
            ShardPrimary::Withheld { .. } => {}
        }
    }
    state
}

impl Story {
    /// Checks that no shard is owned in a new cluster that is founded from this state.
    fn refound(mut self) {
        self.world.refound(&[], &oarlock_state::RecoveryPlan { pause_ms: Some(0), ..Default::default() });
        for name in ["p", "q"].map(Bytes::from) {
            let Some(state) = self.state(&name) else { continue };
            assert!(state.members.iter().all(|member| member.session == SessionId(0)), "{state:?}");
            assert!(state.shards.iter().all(|info| info.primary.owner().is_none()), "{state:?}");
        }
    }
}

/// Checks that an instance loses all its shards in one revision, and gets them back in one.
#[test]
#[ignore = "takes long"]
fn a_session_with_thousands_of_shards_ends_in_one_revision() {
    const SHARDS: u32 = 2_048;
    let policy = PoolPolicy { reassign_delay_ms: 1_000, ..PoolPolicy::default() };
    let (pool, instance) = (Bytes::from("p"), Bytes::from("a"));
    let mut story = Story::new(PoolPolicy::default());
    let join = |session| {
        let (session, zone, metadata) = (SessionId(session), String::new(), Bytes::new());
        let join = PoolJoin {
            instance: instance.clone(),
            session,
            zone,
            capacity: 1,
            address: String::new(),
            metadata,
        };
        Command::Pool(PoolOp::Join { pool: pool.clone(), join })
    };
    let apply = |story: &mut Story, command| {
        let before = story.world.replica.machine.revision();
        let (outcome, after) = story.apply(command);
        assert_eq!(after, before.next());
        outcome.expect("accepted")
    };
    apply(&mut story, Command::Pool(PoolOp::Delete { pool: pool.clone(), force: false }));
    let shards = ShardSet::Slots(SHARDS);
    apply(&mut story, Command::Pool(PoolOp::Create { pool: pool.clone(), shards, policy }));
    apply(&mut story, join(1));
    let numbers: Vec<u32> = (0..SHARDS).collect();
    for chunk in numbers.chunks(limits::POOL_STEPS_MAX) {
        let grant = |number: &u32| PlanStep::Grant { shard: number.to_string().into(), to: instance.clone() };
        let basis = story.state(&pool).expect("it exists").changed;
        let steps = chunk.iter().map(grant).collect();
        apply(&mut story, Command::Pool(PoolOp::Assign { pool: pool.clone(), basis, steps }));
    }
    let sessions = vec![(SessionId(1), story.last_touch(SessionId(1)))];
    apply(&mut story, Command::ExpireSessions { sessions });
    let withheld = |info: &ShardInfo| matches!(info.primary, ShardPrimary::Withheld { .. });
    assert!(story.state(&pool).expect("it exists").shards.iter().all(withheld));
    let body = apply(&mut story, join(2)).body;
    let ReplyBody::Pool(PoolReply::Joined { owned }) = body else { panic!("{body:?}") };
    assert_eq!(owned.len(), SHARDS as usize);
    let state = timeless(story.state(&pool).expect("it exists"));
    assert_eq!(Some(&state), story.watcher.pools.get(&pool));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "takes long"]
    fn the_machine_the_model_and_a_watcher_agree(
        policy in policy(),
        acts in prop::collection::vec(act(), 1..120),
    ) {
        let mut story = Story::new(policy);
        for act in acts {
            story.act(act);
        }
        story.refound();
    }
}
