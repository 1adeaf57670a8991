//! Entries whose work grows with a size: the number of records, or their length in hundreds of bytes.

use crate::filled::{FilledState, LEASE, ZNODE_OWNER, delete, ephemeral, multi, names, proposal, txn};
use bytes::Bytes;
use oarlock_types::auth::{AuthOp, Password};
use oarlock_types::command::{Compare, CompareOp, CompareTarget, KeyRange, KvOp, KvPut, KvTxn, ReplyBody};
use oarlock_types::lock::{Acquire, LockClaim, LockHold, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::pool::{PlanStep, PoolJoin, PoolOp, PoolPolicy, ShardSet};
use oarlock_types::site::SiteOp;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind, ZooKeeperOp, acl};
use oarlock_types::{Command, Index, Proposal, ReleaseLevel, RequestId, SessionId, SiteId, Timeline};

/// Cost of a round.
pub const ROUND_COST: usize = 64;
/// Size at which every case needs more than a round.
pub const LARGE_SIZE: usize = 600;
/// Number of small requests on large records.
const REQUESTS: usize = 8;

const LOCK: Bytes = Bytes::from_static(b"lock");
const POOL: Bytes = Bytes::from_static(b"pool");
const INSTANCE: Bytes = Bytes::from_static(b"instance");
const HOLDER: LockClaim = LockClaim { session: LEASE, request: 1 };

/// A state, and the proposals of its next entry.
pub struct HeavyCase {
    pub state: FilledState,
    pub proposals: Vec<Proposal>,
}

fn case(state: FilledState, commands: impl IntoIterator<Item = Command>) -> HeavyCase {
    HeavyCase { state, proposals: commands.into_iter().map(proposal).collect() }
}

fn with_records(count: usize) -> FilledState {
    FilledState::new(ReleaseLevel::KNOWN, count, 0)
}

pub fn put(key: Bytes) -> Command {
    txn([KvOp::Put(KvPut { key, ..KvPut::default() })])
}

pub fn range_delete(size: usize) -> HeavyCase {
    case(with_records(size), [txn([delete("/plain", 0)])])
}

fn on_large_keys(size: usize, command: fn(Bytes) -> Command) -> HeavyCase {
    case(FilledState::new(ReleaseLevel::KNOWN, REQUESTS, 100 * size), names("/plain", REQUESTS).map(command))
}

pub fn single_deletes(size: usize) -> HeavyCase {
    on_large_keys(size, |key| {
        txn([KvOp::Delete { range: KeyRange::Key(key), want_previous: false, limit: 0 }])
    })
}

pub fn single_puts(size: usize) -> HeavyCase {
    on_large_keys(size, put)
}

pub fn version_conditions(size: usize) -> HeavyCase {
    on_large_keys(size, |key| {
        let range = KeyRange::Key(key);
        let compare = vec![Compare { range, target: CompareTarget::Version(1), op: CompareOp::Equal }];
        Command::Txn(KvTxn { compare, ..KvTxn::default() })
    })
}

fn create(path: Bytes, data: Bytes) -> TreeOp {
    let acl = Bytes::from_static(acl::OPEN);
    let kind = ZnodeKind::Persistent;
    TreeOp::Create(CreateZnode { path, data, is_null: false, acl, kind, sequential: false, want_stat: false })
}

fn on_large_znodes(size: usize, op: fn(Bytes) -> TreeOp) -> HeavyCase {
    let mut state = with_records(1);
    state.run(multi(names("/large", REQUESTS).map(|path| create(path, vec![0; 100 * size].into()))));
    case(state, names("/large", REQUESTS).map(op).map(Command::Tree))
}

pub fn creates_below_large_parents(size: usize) -> HeavyCase {
    on_large_znodes(size, |parent| ephemeral([&parent[..], b"/child"].concat().into(), Bytes::new()))
}

pub fn znode_deletes(size: usize) -> HeavyCase {
    on_large_znodes(size, |path| TreeOp::Delete { path, version: 0 })
}

pub fn znode_changes(size: usize) -> HeavyCase {
    on_large_znodes(size, |path| TreeOp::SetData { path, data: Bytes::new(), is_null: false, version: 0 })
}

pub fn znode_checks(size: usize) -> HeavyCase {
    on_large_znodes(size, |path| TreeOp::Check { path, version: 0 })
}

pub fn long_multi(size: usize) -> HeavyCase {
    case(with_records(1), [multi(names("/new", size).map(|path| create(path, Bytes::new())))])
}

fn connect(state: &mut FilledState) -> SessionId {
    let op = ZooKeeperOp::Connect { session: SessionId(0), secret: [1; 16], timeout_ms: 9_000, origin: None };
    match state.propose(proposal(Command::ZooKeeper(op))).map(|reply| reply.body) {
        Ok(ReplyBody::SessionConnected { session, .. }) => session,
        other => panic!("{other:?}"),
    }
}

/// Turns operations on znodes into the writes of a ZooKeeper client.
fn of_client(HeavyCase { mut state, mut proposals }: HeavyCase) -> HeavyCase {
    let session = connect(&mut state);
    for (sequence, proposal) in (1..).zip(&mut proposals) {
        let Command::Tree(op) = proposal.command.clone() else { panic!("{proposal:?}") };
        proposal.command =
            Command::ZooKeeper(ZooKeeperOp::Write { identities: acl::Identities::default(), op });
        proposal.request = Some(RequestId { session, sequence, acked_up_to: 0 });
    }
    HeavyCase { state, proposals }
}

pub fn client_deletes(size: usize) -> HeavyCase {
    of_client(znode_deletes(size))
}

pub fn client_changes(size: usize) -> HeavyCase {
    of_client(znode_changes(size))
}

pub fn client_checks(size: usize) -> HeavyCase {
    of_client(znode_checks(size))
}

pub fn close(size: usize) -> HeavyCase {
    case(with_records(size), [Command::CloseSession { session: ZNODE_OWNER }])
}

fn expire_lease() -> Command {
    Command::ExpireSessions { sessions: vec![(LEASE, Index(2))] }
}

pub fn expiry(size: usize) -> HeavyCase {
    case(with_records(size), [expire_lease()])
}

pub fn touches(size: usize) -> HeavyCase {
    case(with_records(1), [Command::TouchSessions { sessions: (1..=size as u64).map(SessionId).collect() }])
}

/// Ends ZooKeeper's sessions, which hold nothing.
pub fn failover_with_sessions(size: usize) -> HeavyCase {
    let mut state = with_records(1);
    state.run(Command::Site(SiteOp::Add { name: "east".to_owned() }));
    for _ in 0..size {
        connect(&mut state);
    }
    let failover = SiteOp::Failover {
        timeline: Timeline(1),
        site: SiteId(0),
        cluster_id: 1,
        conf_state: Bytes::new(),
        voters: Vec::new(),
        learners: Vec::new(),
        pause_ms: 0,
    };
    case(state, [Command::Site(failover)])
}

fn acquire(claim: LockClaim, mode: LockMode) -> Command {
    Command::Lock(LockOp::Acquire(Acquire {
        locks: vec![LockSpec { name: LOCK, kind: LockKind::ReadWrite, mode }],
        claim,
        wait: true,
        metadata: Bytes::new(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    }))
}

fn shared_claims(count: usize) -> impl Iterator<Item = Command> {
    (1..=count as u64).map(|request| acquire(LockClaim { session: ZNODE_OWNER, request }, LockMode::Shared))
}

pub fn acquires(size: usize) -> HeavyCase {
    case(with_records(1), shared_claims(size))
}

/// Ends the hold of a writer for whom readers wait.
fn with_grants(size: usize, end: fn(LockHold) -> Command) -> HeavyCase {
    let mut state = with_records(1);
    state.run(acquire(HOLDER, LockMode::Exclusive));
    let hold = LockHold { name: LOCK, claim: HOLDER, token: state.machine.revision() };
    shared_claims(size).for_each(|claim| state.run(claim));
    case(state, [end(hold)])
}

pub fn release_with_grants(size: usize) -> HeavyCase {
    with_grants(size, |hold| Command::Lock(LockOp::Release { holds: vec![hold] }))
}

pub fn revocation_with_grants(size: usize) -> HeavyCase {
    with_grants(size, |hold| Command::Lock(LockOp::Revoke { name: hold.name, claim: hold.claim }))
}

pub fn close_with_grants(size: usize) -> HeavyCase {
    with_grants(size, |hold| Command::CloseSession { session: hold.claim.session })
}

pub fn new_slots(size: usize) -> HeavyCase {
    let policy = PoolPolicy { reassign_delay_ms: 10, ..PoolPolicy::default() };
    let create = PoolOp::Create { pool: POOL, shards: ShardSet::Slots(size as u32), policy };
    case(with_records(1), [Command::Pool(create)])
}

/// Applies the entry of a case, and makes a case of the next one.
fn after(HeavyCase { mut state, proposals }: HeavyCase, next: Command) -> HeavyCase {
    for proposal in proposals {
        state.propose(proposal).expect("it is accepted");
    }
    case(state, [next])
}

pub fn pool_deletion(size: usize) -> HeavyCase {
    after(new_slots(size), Command::Pool(PoolOp::Delete { pool: POOL, force: true }))
}

pub fn join(instance: Bytes) -> Command {
    let join = PoolJoin {
        instance,
        session: LEASE,
        zone: String::new(),
        capacity: 1,
        address: String::new(),
        metadata: Bytes::new(),
    };
    Command::Pool(PoolOp::Join { pool: POOL, join })
}

/// Grants all slots to one member.
pub fn plan(size: usize) -> HeavyCase {
    let joining = after(new_slots(size), join(INSTANCE));
    let basis = joining.state.machine.revision().next();
    let steps =
        (0..size).map(|slot| PlanStep::Grant { shard: slot.to_string().into(), to: INSTANCE }).collect();
    after(joining, Command::Pool(PoolOp::Assign { pool: POOL, basis, steps }))
}

pub fn leave(size: usize) -> HeavyCase {
    after(plan(size), Command::Pool(PoolOp::Leave { pool: POOL, instance: INSTANCE, session: LEASE }))
}

pub fn expiry_with_shards(size: usize) -> HeavyCase {
    after(plan(size), expire_lease())
}

/// Ends a pause, up to whose end the shards of an absent member are withheld.
pub fn end_of_pause(size: usize) -> HeavyCase {
    let pause = |for_ms| Command::Pool(PoolOp::Pause { pool: POOL, for_ms, reason: String::new() });
    after(after(expiry_with_shards(size), pause(10)), pause(0))
}

pub fn role_deletion(size: usize) -> HeavyCase {
    let mut state = with_records(1);
    state.run(Command::Auth(AuthOp::AddRole { name: "role".to_owned() }));
    for number in 0..size {
        state.run(Command::Auth(AuthOp::AddUser { name: number.to_string(), password: Password::None }));
    }
    case(state, [Command::Auth(AuthOp::DeleteRole { name: "role".to_owned() })])
}
