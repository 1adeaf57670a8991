//! Simulated cluster: members on one thread, with a simulated clock and a network that can be cut.

use crate::core::apply_job::ApplyJob;
use crate::core::consensus::testing::MemoryLog;
use crate::core::consensus::{Replica, ReplicaOptions, SyncJob, conf};
use crate::core::io::{CoreInput, CoreOutput, Now};
use crate::core::member_core::{CoreOptions, MemberCore};
use crate::core::request::{
    Consistency, MemberReply, MemberRequest, Origin, RaftRole, Refusal, RequestResult, WatchFrame, WatchSpec,
    WriteRequest,
};
use crate::storage::BaseStore;
use crate::storage::memory::MemoryBase;
use crate::storage::state::{FlushJob, StateOptions, StateStore};
use bytes::Bytes;
use oarlock_proto::unstable::peer::{Envelope, envelope::Body};
use oarlock_state::Machine;
use oarlock_types::command::{
    ClusterMember, KeyRange, KvOp, KvPut, KvTxn, OpenSession, QueryReply, RangeQuery, ReplyBody,
};
use oarlock_types::event::Keyspace;
use oarlock_types::site::SiteId;
use oarlock_types::{Caller, Command, MemberId, Query, ReleaseLevel, Revision, SessionId};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Milliseconds between ticks.
pub(crate) const TICK_MS: u64 = 100;

/// Reply or watch frame that a member has sent to a door.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum DoorOutput {
    Reply(Origin, RequestResult),
    Frame(Origin, WatchFrame),
}

pub(crate) struct SimulatedMember {
    pub(crate) core: MemberCore,
    pub(crate) log: MemoryLog,
    pub(crate) base: Arc<MemoryBase>,
    pub(crate) seen: Vec<DoorOutput>,
    pub(crate) role: RaftRole,
    pub(crate) stopped: bool,
    pub(crate) removed: bool,
    /// Requests to free disk space, each with whether space was low.
    pub(crate) space_requests: Vec<bool>,
    /// Heavy entries are only applied when [`SimulatedCluster::apply`] is called.
    pub(crate) applies_slowly: bool,
    applies: Option<Box<ApplyJob>>,
    /// Flushes of the state are only done when [`SimulatedCluster::flush`] is called.
    pub(crate) flushes_slowly: bool,
    flush: Option<FlushJob>,
    /// Syncs of the log are only done when [`SimulatedCluster::sync`] is called.
    pub(crate) syncs_slowly: bool,
    sync: Option<SyncJob>,
    pub(crate) checkpoint: Option<Arc<MemoryBase>>,
    staged: Option<Arc<MemoryBase>>,
    /// The member is stalled, and all its inputs are lost.
    pub(crate) paused: bool,
    /// Highest release level that the member's program supports.
    level: ReleaseLevel,
}

pub(crate) struct SimulatedCluster {
    pub(crate) nodes: BTreeMap<u64, SimulatedMember>,
    pub(crate) now: Now,
    pub(crate) mail: VecDeque<(u64, u64, Envelope)>,
    snapshots: VecDeque<(u64, u64, u64, Bytes, Arc<MemoryBase>)>,
    /// Connections on which all messages are lost.
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// Size of the largest message between members, in bytes.
    pub(crate) largest: usize,
    /// Number of pings between members.
    pub(crate) pings: usize,
    next_tag: u64,
    /// The caller of all requests.
    pub(crate) caller: Caller,
    boots: u64,
    /// Function that changes the members' options. Another function may be set before a restart.
    pub(crate) adjust: fn(&mut CoreOptions),
}

fn member(id: u64) -> ClusterMember {
    ClusterMember {
        node: MemberId(id),
        name: format!("n{id}"),
        peer_urls: vec![format!("http://10.0.0.{id}:2380")],
        client_urls: Vec::new(),
        learner: false,
        stay_learner: false,
        version: String::new(),
        site: SiteId(0),
    }
}

/// A put of one key.
pub(crate) fn put(key: &str, value: &str) -> Command {
    let put = KvPut {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ..KvPut::default()
    };
    Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() })
}

/// Puts of these keys in one transaction.
pub(crate) fn put_all(keys: impl Iterator<Item = String>) -> Command {
    let put = |key| KvOp::Put(KvPut { key: Bytes::from(key), ..KvPut::default() });
    Command::Txn(KvTxn { then: keys.map(put).collect(), ..KvTxn::default() })
}

/// A read of one key.
pub(crate) fn range(key: &str) -> Query {
    Query::Range(RangeQuery::of(KeyRange::Key(Bytes::copy_from_slice(key.as_bytes()))))
}

/// A watch of all keys from a revision on.
pub(crate) fn watch_all(start: u64) -> WatchSpec {
    WatchSpec::of(Keyspace::Kv, KeyRange::Span { start: Bytes::new(), end: None }, Revision(start))
}

impl SimulatedCluster {
    /// Creates the members 1 to `count`, of which the first one leads.
    pub(crate) fn new(count: u64) -> Self {
        Self::with(count, |_| {})
    }

    /// Creates the members 1 to `count` with other options. The first one leads.
    pub(crate) fn with(count: u64, adjust: fn(&mut CoreOptions)) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            now: Now { mono_us: 1_000_000, wall_ms: 1_700_000_000_000 },
            mail: VecDeque::new(),
            snapshots: VecDeque::new(),
            cut: BTreeSet::new(),
            largest: 0,
            pings: 0,
            next_tag: 0,
            caller: Caller::Anonymous,
            boots: 0,
            adjust,
        };
        let members: Vec<ClusterMember> = (1..=count).map(member).collect();
        let voters: Vec<MemberId> = members.iter().map(|member| member.node).collect();
        let founding = Machine::bootstrap(&members, conf::initial(&voters, &[]), 77);
        for id in 1..=count {
            let base = Arc::new(MemoryBase::new());
            let mut store = StateStore::open(base.clone(), StateOptions::default()).expect("empty");
            store.write(founding.clone(), 1);
            store.freeze_now().expect("founded").run().expect("in memory");
            cluster.start(id, MemoryLog::new((1, 1)), base);
        }
        cluster.elect(1);
        cluster
    }

    fn start(&mut self, id: u64, log: MemoryLog, base: Arc<MemoryBase>) {
        oarlock_state::test_assertions::enable();
        self.boots += 1;
        let shared: Arc<dyn BaseStore> = base.clone();
        let mut options = CoreOptions::new(MemberId(id), self.boots, 5);
        (self.adjust)(&mut options);
        let store = StateStore::open(shared, options.state).expect("readable");
        let machine = Machine::load(&store).expect("readable");
        let replica_options = ReplicaOptions {
            seed: 5,
            boot: self.boots,
            applied: machine.applied().get(),
            conf_state: machine.conf_state().clone(),
            ..ReplicaOptions::of(MemberId(id))
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let replica =
            Replica::new(replica_options, Box::new(log.clone()), logger.clone()).expect("a sound log");
        let level = options.level;
        let core = MemberCore::new(options, replica, store, logger).expect("a sound state");
        let (role, seen) = (RaftRole::Follower, Vec::new());
        let node = SimulatedMember {
            core,
            log,
            base,
            seen,
            role,
            stopped: false,
            removed: false,
            space_requests: Vec::new(),
            applies_slowly: false,
            applies: None,
            flushes_slowly: false,
            flush: None,
            syncs_slowly: false,
            sync: None,
            checkpoint: None,
            staged: None,
            paused: false,
            level,
        };
        self.nodes.insert(id, node);
        self.greet(id);
    }

    /// Connects a started process to all others.
    fn greet(&mut self, id: u64) {
        let levels: Vec<(u64, ReleaseLevel)> =
            self.nodes.iter().map(|(other, node)| (*other, node.level)).collect();
        let level = self.nodes[&id].level;
        for (other, known) in levels.into_iter().filter(|(other, _)| *other != id) {
            self.input(id, CoreInput::Handshake { node: MemberId(other), level: Some(known) });
            self.input(other, CoreInput::Handshake { node: MemberId(id), level: Some(level) });
            self.input(id, CoreInput::AnswersPings { node: MemberId(other), answers: true });
            self.input(other, CoreInput::AnswersPings { node: MemberId(id), answers: true });
        }
    }

    /// Starts the process of a member that joins and has no data.
    pub(crate) fn start_joiner(&mut self, id: u64) {
        self.start(id, MemoryLog::new((0, 0)), Arc::new(MemoryBase::new()));
    }

    /// Kills a member and starts it again from its disk.
    pub(crate) fn restart(&mut self, id: u64) {
        let old = self.nodes.remove(&id).expect("it runs");
        old.log.cut_power();
        self.start(id, old.log, old.base);
        self.settle();
    }

    /// Kills a member in the middle of its work. The others get its last messages and the report of its end at once,
    /// the report first, because a mailbox may deliver them in that order.
    pub(crate) fn kill(&mut self, id: u64) {
        let all: Vec<u64> = self.nodes.keys().copied().collect();
        for id in &all {
            self.round(*id);
        }
        self.nodes.remove(&id);
        for other in all {
            self.input(other, CoreInput::ProcessGone(MemberId(id)));
        }
        for (from, to, envelope) in std::mem::take(&mut self.mail) {
            self.input(to, CoreInput::Peer { from: MemberId(from), envelope });
        }
        self.settle();
    }

    /// Lets time pass until `id` leads.
    pub(crate) fn elect(&mut self, id: u64) {
        for _ in 0..400 {
            if let Some(leader) = self.leader() {
                if leader == id {
                    self.settle();
                    return;
                }
                let admin = crate::core::request::AdminRequest::MoveLeader(MemberId(id));
                self.ask(leader, 900, MemberRequest::Admin(admin));
            }
            self.tick();
        }
        panic!("member {id} is not elected");
    }

    /// Lets time pass until `id` leads, and cuts it off before it can inform the others.
    pub(crate) fn elect_and_cut_off(&mut self, id: u64) {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for _ in 0..400 {
            self.sleep_us(TICK_MS * 1_000);
            ids.iter().for_each(|id| self.input(*id, CoreInput::Tick));
            while ids.iter().map(|id| self.round(*id)).fold(false, std::ops::BitOr::bitor) {
                if self.nodes[&id].role == RaftRole::Leader {
                    self.cut.extend(ids.iter().flat_map(|other| [(id, *other), (*other, id)]));
                    return;
                }
                self.deliver_mail();
            }
        }
        panic!("member {id} is not elected");
    }

    /// The leader, if exactly one member believes that it leads.
    pub(crate) fn leader(&self) -> Option<u64> {
        let mut leaders = self.nodes.iter().filter(|(_, node)| node.role == RaftRole::Leader && !node.paused);
        let first = leaders.next().map(|(id, _)| *id);
        first.filter(|_| leaders.next().is_none())
    }

    /// Lets one tick pass, and then all members work until they are idle.
    pub(crate) fn tick(&mut self) {
        self.sleep_us(TICK_MS * 1_000);
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.input(id, CoreInput::Tick);
        }
        self.settle();
    }

    /// Lets time pass in ticks.
    pub(crate) fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.tick();
        }
    }

    /// Lets time pass without ticks.
    pub(crate) fn sleep_us(&mut self, us: u64) {
        self.now.mono_us += us;
        self.now.wall_ms += us / 1_000;
    }

    pub(crate) fn input(&mut self, id: u64, input: CoreInput) {
        let now = self.now;
        if let Some(node) = self.nodes.get_mut(&id).filter(|node| !node.paused) {
            node.core.input(now, input);
        }
    }

    /// Makes a request, which no member processes yet. Returns its origin.
    pub(crate) fn ask(&mut self, id: u64, conn: u64, request: MemberRequest) -> Origin {
        self.next_tag += 1;
        let origin = Origin { conn, tag: self.next_tag };
        self.input(id, CoreInput::request(origin, self.caller.clone(), None, request));
        origin
    }

    /// Makes a request, and lets all members work until they are idle. Returns the reply.
    pub(crate) fn call(&mut self, id: u64, request: MemberRequest) -> Option<RequestResult> {
        let origin = self.ask(id, 1, request);
        self.settle();
        self.reply(id, origin)
    }

    pub(crate) fn reply(&self, id: u64, origin: Origin) -> Option<RequestResult> {
        self.nodes[&id].seen.iter().find_map(|seen| match seen {
            DoorOutput::Reply(to, result) if *to == origin => Some(result.clone()),
            DoorOutput::Reply(..) | DoorOutput::Frame(..) => None,
        })
    }

    /// Executes a command. Returns the reply.
    pub(crate) fn write(&mut self, id: u64, command: Command) -> Option<RequestResult> {
        self.call(id, MemberRequest::Write(WriteRequest::of(command)))
    }

    /// Reads the value of a key, linearizably.
    pub(crate) fn get(&mut self, id: u64, key: &str) -> Option<String> {
        let consistency = Consistency::Linearizable;
        let read = MemberRequest::Read { query: range(key), consistency, timeout_ms: 0 };
        value_in(self.call(id, read)?)
    }

    /// Opens a session.
    pub(crate) fn open_session(&mut self, id: u64, timeout_ms: u64) -> SessionId {
        let open = OpenSession {
            id: SessionId(0),
            secret: [7; 16],
            timeout_ms,
            principal: String::new(),
            is_lease: false,
        };
        match self.write(id, Command::OpenSession(open)) {
            Some(Ok(MemberReply::Written(reply))) => match reply.body {
                ReplyBody::SessionOpened { session, .. } => session,
                body => panic!("unexpected {body:?}"),
            },
            other => panic!("unexpected {other:?}"),
        }
    }

    /// The revision of a member's state.
    pub(crate) fn revision(&self, id: u64) -> Revision {
        self.nodes[&id].core.revision()
    }

    /// Returns true if the member's state has the session.
    pub(crate) fn has_session(&mut self, id: u64, session: SessionId) -> bool {
        let query = Query::Session { session, want_attached: false };
        let read = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
        matches!(self.call(id, read), Some(Ok(_)))
    }

    /// The frames of a watch.
    pub(crate) fn frames(&self, id: u64, origin: Origin) -> Vec<WatchFrame> {
        let frames = self.nodes[&id].seen.iter().filter_map(|seen| match seen {
            DoorOutput::Frame(to, frame) if *to == origin => Some(frame.clone()),
            DoorOutput::Reply(..) | DoorOutput::Frame(..) => None,
        });
        frames.collect()
    }

    /// Lets all members work until they are idle, without letting time pass.
    pub(crate) fn settle(&mut self) {
        assert!((0..10_000).any(|_| !self.step()), "the cluster does not come to rest");
    }

    /// Runs one round of each member, and delivers their messages. Returns true if there is more to do.
    pub(crate) fn step(&mut self) -> bool {
        let mut busy = false;
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            busy |= self.round(id);
        }
        busy |= !self.mail.is_empty();
        self.deliver_mail();
        busy | self.deliver_snapshots()
    }

    /// Applies a heavy entry at a member. Returns true if there was one.
    pub(crate) fn apply(&mut self, id: u64) -> bool {
        let job = self.nodes.get_mut(&id).and_then(|node| node.applies.take());
        let is_there = job.is_some();
        if let Some(job) = job {
            self.input(id, CoreInput::Applied(job.run()));
        }
        self.settle();
        is_there
    }

    /// Does a flush at a member.
    pub(crate) fn flush(&mut self, id: u64) {
        if let Some(job) = self.nodes.get_mut(&id).and_then(|node| node.flush.take()) {
            self.input(id, CoreInput::Flushed(job.run().expect("in memory")));
        }
        self.settle();
    }

    /// Ends the running sync of a member.
    pub(crate) fn sync(&mut self, id: u64) {
        if let Some(job) = self.nodes.get_mut(&id).and_then(|node| node.sync.take()) {
            self.input(id, CoreInput::Synced(job.run().expect("in memory")));
        }
        self.settle();
    }

    fn deliver_mail(&mut self) {
        for (from, to, envelope) in std::mem::take(&mut self.mail) {
            if !self.cut.contains(&(from, to)) {
                self.input(to, CoreInput::Peer { from: MemberId(from), envelope });
            }
        }
    }

    fn deliver_snapshots(&mut self) -> bool {
        let snapshots = std::mem::take(&mut self.snapshots);
        let any = !snapshots.is_empty();
        for (from, to, index, message, files) in snapshots {
            let receiver = self.nodes.get_mut(&to).filter(|node| !node.paused);
            let delivered = receiver.is_some() && !self.cut.contains(&(from, to));
            if let Some(node) = receiver.filter(|_| delivered) {
                node.staged = Some(copy_of(&files).0);
                self.input(to, CoreInput::SnapshotStaged { index, message });
            }
            self.input(from, CoreInput::SnapshotSent { to: MemberId(to), delivered });
        }
        any
    }

    /// Runs one round of one member. Returns true if there is more to do.
    pub(crate) fn round(&mut self, id: u64) -> bool {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id).filter(|node| !node.paused) else {
            return false;
        };
        let mut busy = node.core.round(now).expect("storage in memory");
        for output in node.core.take_outputs() {
            busy = true;
            match output {
                CoreOutput::Send { to, envelope } => {
                    self.largest = self.largest.max(envelope.encoded_len());
                    self.pings += usize::from(matches!(envelope.body, Some(Body::Ping(_))));
                    self.mail.push_back((id, to.get(), envelope));
                }
                CoreOutput::Reply { origin, result } => node.seen.push(DoorOutput::Reply(origin, result)),
                CoreOutput::Watch { origin, frame } => node.seen.push(DoorOutput::Frame(origin, frame)),
                CoreOutput::Sync(job) if node.syncs_slowly => node.sync = Some(job),
                CoreOutput::Sync(job) => {
                    node.core.input(now, CoreInput::Synced(job.run().expect("in memory")))
                }
                CoreOutput::Flush(job) if node.flushes_slowly => node.flush = Some(job),
                CoreOutput::Flush(job) => {
                    let done = job.run().expect("in memory");
                    node.core.input(now, CoreInput::Flushed(done));
                }
                CoreOutput::Apply(job) if node.applies_slowly => node.applies = Some(job),
                CoreOutput::Apply(job) => node.core.input(now, CoreInput::Applied(job.run())),
                CoreOutput::Drop(spent) => drop(spent),
                CoreOutput::RecoverDiskSpace { is_short } => node.space_requests.push(is_short),
                CoreOutput::Checkpoint => {
                    let (base, machine) = copy_of(&node.base);
                    node.checkpoint = Some(base);
                    node.core.input(
                        now,
                        CoreInput::Checkpointed {
                            index: machine.applied().get(),
                            term: machine.applied_term().get(),
                            conf_state: machine.conf_state().clone(),
                        },
                    );
                }
                CoreOutput::SendSnapshot { to, index, message } => {
                    let files = node.checkpoint.clone().expect("it was offered");
                    self.snapshots.push_back((id, to.get(), index, message, files));
                }
                CoreOutput::Sites(_) | CoreOutput::Remember { .. } => {}
                CoreOutput::Role { role, .. } => node.role = role,
                CoreOutput::Removed => node.removed = true,
                CoreOutput::Stopped => node.stopped = true,
                CoreOutput::Cluster(_) => {}
                CoreOutput::Install { index } => {
                    node.base = node.staged.take().expect("it was staged");
                    let base: Arc<dyn BaseStore> = node.base.clone();
                    node.core.input(now, CoreInput::Installed { index, base });
                }
                CoreOutput::Diverged { index, .. } => panic!("states differ at {index}"),
            }
        }
        busy
    }
}

/// A copy of a store, and the state in it.
fn copy_of(base: &MemoryBase) -> (Arc<MemoryBase>, Machine) {
    let copy = Arc::new(MemoryBase::new());
    let mut records: Vec<(Bytes, Bytes)> = Vec::new();
    base.scan(&[], &[0xff], false, &mut |key, value| {
        records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })
    .expect("in memory");
    copy.write(&mut records.into_iter().map(|(key, value)| (key, Some(value)))).expect("in memory");
    let shared: Arc<dyn BaseStore> = copy.clone();
    let store = StateStore::open(shared, StateOptions::default()).expect("readable");
    (copy, Machine::load(&store).expect("readable"))
}

/// The value in the reply to a read of one key.
pub(crate) fn value_in(result: RequestResult) -> Option<String> {
    match result {
        Ok(MemberReply::Answer { answer: QueryReply::Range(range), .. }) => {
            range.records.first().map(|record| String::from_utf8_lossy(&record.value).into_owned())
        }
        other => panic!("unexpected {other:?}"),
    }
}

/// The refusal in a result; panics on anything else.
pub(crate) fn refusal(result: Option<RequestResult>) -> Refusal {
    match result {
        Some(Err(refusal)) => refusal,
        other => panic!("unexpected {other:?}"),
    }
}
