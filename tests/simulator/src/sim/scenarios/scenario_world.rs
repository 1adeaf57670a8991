//! Steps of which scenarios consist: requests, waiting, cuts, kills, and checks of the circumstances.

use super::ScenarioSetup;
use crate::checks::{Checked, Violation};
use crate::history::{ClientOperation, SimulatedOutcome, delete, put, value_of};
use crate::sim::chance::Chance;
use crate::sim::faults::{Profile, RunSettings};
use crate::sim::first_numbers::FirstNumbers;
use crate::sim::network::PacketEndpoint;
use crate::sim::node::Node;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::{SimEvent, World};
use crate::watch_record::WatchRecord;
use bytes::Bytes;
use oarlock_node::core::request::{
    AdminRequest, Consistency, MemberReply, MemberRequest, RequestResult as Answered, WatchFrame, WatchSpec,
    WriteRequest,
};
use oarlock_types::command::{KeyRange, KvTxn, OpenSession, RangeQuery, ReplyBody};
use oarlock_types::event::Keyspace;
use oarlock_types::{Command, CommandReply, MemberId, Query, RequestId, Revision, SessionId};

/// Virtual milliseconds within which an expected event must happen.
const PATIENCE_MS: u64 = 20_000;

/// Reason why a scenario ended early.
#[derive(Debug)]
pub enum ScenarioEnd {
    /// The circumstances did not come about.
    Invalid(String),
    /// A promise was broken.
    Wrong(Violation),
}

impl From<Violation> for ScenarioEnd {
    fn from(violation: Violation) -> Self {
        Self::Wrong(violation)
    }
}

/// Result of a step of a scenario.
pub type ScenarioStepResult<T = ()> = Result<T, ScenarioEnd>;

/// Index of a request in the history.
pub type RequestIndex = usize;

/// Simulated world with the steps that a scenario can take.
pub struct ScenarioWorld {
    /// The world.
    pub world: World,
    /// Random generator for all choices that the scenario does not make.
    pub chance: Chance,
    hands: u64,
}

impl ScenarioWorld {
    /// Creates a cluster without faults, which is ready to start.
    pub(super) fn new(participants: ScenarioSetup, seed: u64, print: bool) -> Self {
        let mut chance = Chance::new(seed);
        let mut settings = RunSettings::draw(Profile::Everything, &mut chance);
        settings.enabled.clear();
        settings.members = participants.members;
        (settings.stability, settings.think) = (400 * MS, 60 * MS);
        settings.thresholds.request_timeout_ms = 3_000;
        settings.thresholds.queue_bytes = 8 << 20;
        (participants.tune)(&mut settings.thresholds);
        let own = chance.fork();
        settings.clients = participants.load.to_vec();
        Self { world: World::of(settings, chance, print), chance: own, hands: 0 }
    }

    /// Founds the cluster again with these first numbers. Call this before the start.
    pub fn count_from(&mut self, numbers: FirstNumbers) {
        let ids: Vec<u64> = self.world.nodes.keys().copied().collect();
        for node in self.world.nodes.values_mut() {
            *node = Node::new(node.id, node.clock.clone());
            node.found_at(&ids, &self.world.settings.thresholds, numbers);
        }
    }

    /// Returns the current time.
    pub fn now(&self) -> Time {
        self.world.queue.now()
    }

    // Steps that wait.

    /// Lets time pass.
    pub fn pass(&mut self, ms: u64) -> ScenarioStepResult {
        let end = self.now() + ms * MS;
        Ok(self.world.run_until(end)?)
    }

    /// Waits until a condition is true. The scenario is invalid if that takes too long.
    pub fn until(&mut self, what: &str, is_so: impl FnMut(&World) -> bool) -> ScenarioStepResult {
        let end = self.now() + PATIENCE_MS * MS;
        let came = self.world.run_till(end, is_so)?;
        self.happened(what, came)
    }

    /// Checks a circumstance without which the scenario proves nothing. The scenario is invalid if it did not come
    /// about.
    pub fn happened(&self, what: &str, is_so: bool) -> ScenarioStepResult {
        if is_so { Ok(()) } else { Err(ScenarioEnd::Invalid(format!("it did not happen that {what}"))) }
    }

    /// Waits until a condition is true. The check fails if that takes more than `ms`.
    pub fn must(
        &mut self,
        check: &'static str,
        what: &str,
        ms: u64,
        is_so: impl FnMut(&World) -> bool,
    ) -> ScenarioStepResult {
        let end = self.now() + ms * MS;
        let came = self.world.run_till(end, is_so)?;
        self.promised(check, what, came)
    }

    /// Checks a promise. The scenario fails if it was broken.
    pub fn promised(&self, check: &'static str, what: &str, is_so: bool) -> ScenarioStepResult {
        if is_so { Ok(()) } else { Err(Violation::new(check, format!("it is not so that {what}")).into()) }
    }

    /// Waits for the outcome of a request.
    pub fn answered(&mut self, asked: RequestIndex) -> ScenarioStepResult<SimulatedOutcome> {
        self.until("a request was answered", |world| world.history[asked].fate != SimulatedOutcome::Pending)?;
        Ok(self.fate(asked))
    }

    /// Waits for the reply to a request, which must succeed.
    pub fn done(&mut self, asked: RequestIndex) -> ScenarioStepResult<MemberReply> {
        match self.answered(asked)? {
            SimulatedOutcome::Done(response) => Ok(response),
            other => Err(ScenarioEnd::Invalid(format!("a request was not done but came to {other:?}"))),
        }
    }

    /// Waits for the reply to a write, which must succeed.
    pub fn written(&mut self, asked: RequestIndex) -> ScenarioStepResult<CommandReply> {
        match self.done(asked)? {
            MemberReply::Written(reply) => Ok(reply),
            other => Err(ScenarioEnd::Invalid(format!("a write was answered by {other:?}"))),
        }
    }

    // Steps that look at the state.

    /// Returns a request with its result.
    pub fn operation(&self, asked: RequestIndex) -> &ClientOperation {
        &self.world.history[asked]
    }

    /// Returns the outcome of a request so far.
    pub fn fate(&self, asked: RequestIndex) -> SimulatedOutcome {
        self.world.history[asked].fate.clone()
    }

    /// Returns the frames that a watch has received so far.
    pub fn watched(&self, watch: usize) -> &WatchRecord {
        &self.world.watches[watch]
    }

    /// Returns the leader of the latest term, once it accepts writes.
    pub fn leader(&mut self) -> ScenarioStepResult<u64> {
        for _ in 0..40 {
            self.until("somebody leads", |world| newest_leader(world).is_some())?;
            let Some(leader) = newest_leader(&self.world) else { continue };
            let asked = self.put(leader, "settled");
            if matches!(self.answered(asked)?, SimulatedOutcome::Done(_))
                && newest_leader(&self.world) == Some(leader)
            {
                return Ok(leader);
            }
            self.pass(100)?;
        }
        Err(ScenarioEnd::Invalid("no leader took a write".to_owned()))
    }

    /// Waits for a leader in a later term than `old`'s, and returns it as soon as it leads.
    pub fn leader_after(&mut self, old: u64) -> ScenarioStepResult<u64> {
        let term = self.world.leaders.get(&old).copied().unwrap_or(0);
        let is_new = move |world: &World| world.leaders.iter().any(|(id, of)| *id != old && *of > term);
        self.until("another member leads", is_new)?;
        newest_leader(&self.world).ok_or_else(|| ScenarioEnd::Invalid("the new leader is gone".to_owned()))
    }

    /// Returns all running members except for one.
    pub fn others(&self, than: u64) -> Vec<u64> {
        let running = self.world.nodes.keys().copied();
        running.filter(|id| *id != than && self.world.alive(*id).is_some()).collect()
    }

    /// Returns the last index that a member has applied.
    pub fn applied(&self, node: u64) -> u64 {
        self.world.applied.get(&node).copied().unwrap_or(0)
    }

    // Steps that send requests.

    /// Opens a connection of a new client to a member.
    pub fn connect(&mut self, node: u64) -> u64 {
        self.hands += 1;
        self.world.connect(self.hands, node)
    }

    /// Sends a request over a connection.
    pub fn ask(&mut self, conn: u64, request: MemberRequest) -> RequestIndex {
        self.world.ask_by_hand(conn, request)
    }

    /// Sends a request to a member, over a connection of its own.
    pub fn ask_of(&mut self, node: u64, request: MemberRequest) -> RequestIndex {
        let conn = self.connect(node);
        self.ask(conn, request)
    }

    /// Sends the same request to a member again. In the history, it remains one operation.
    pub fn ask_again(&mut self, node: u64, asked: RequestIndex) {
        let conn = self.connect(node);
        self.world.ask_again_by_hand(conn, asked);
    }

    /// Waits until every copy of a request was answered or lost. Returns the number of answers that repeat the outcome
    /// of an earlier execution.
    pub fn remembered(&mut self, asked: RequestIndex) -> ScenarioStepResult<u64> {
        self.until("every copy of a request was answered", |world| world.copies_under_way(asked) == 0)?;
        let is_repeated =
            |answer: &&Answered| matches!(answer, Ok(MemberReply::Written(reply)) if reply.repeated);
        Ok(self.world.answers_to(asked).iter().filter(is_repeated).count() as u64)
    }

    /// Waits until a member has applied all entries that any member has applied. The other members write meanwhile,
    /// because a member that starts with all entries on its disk reports nothing until there is a new one.
    pub fn must_catch_up(&mut self, node: u64) -> ScenarioStepResult {
        let leader = self.leader()?;
        let at = self.world.ledger.last_applied();
        let has_all = move |world: &World| world.applied.get(&node).is_some_and(|applied| *applied >= at);
        for _ in 0..40 {
            let through = newest_leader(&self.world).unwrap_or(leader);
            self.put(through, "meanwhile");
            let end = self.now() + 500 * MS;
            if self.world.run_till(end, has_all)? {
                return Ok(());
            }
        }
        self.promised("liveness", "a member that was behind catches up", false)
    }

    /// Returns a value that no other write uses: the number of the next request.
    pub fn value(&self) -> Bytes {
        value_of(self.world.history.len() as u64 + 1)
    }

    /// Writes a key through a member.
    pub fn put(&mut self, node: u64, key: &str) -> RequestIndex {
        let txn = put(&key.to_owned().into(), self.value());
        self.write(node, Command::Txn(txn))
    }

    /// Removes a key through a member.
    pub fn delete(&mut self, node: u64, key: &str) -> RequestIndex {
        self.write(node, Command::Txn(delete(&key.to_owned().into())))
    }

    /// Proposes a command without a request id through a member.
    pub fn write(&mut self, node: u64, command: Command) -> RequestIndex {
        self.ask_of(node, MemberRequest::Write(WriteRequest::of(command)))
    }

    /// Writes `count` keys through a member, one after the other.
    pub fn burst(&mut self, node: u64, count: u64) -> ScenarioStepResult {
        for number in 0..count {
            let asked = self.put(node, &format!("b/{}", number % 7));
            self.written(asked)?;
        }
        Ok(())
    }

    /// Reads a key at a member.
    pub fn get(&mut self, node: u64, key: &str, consistency: Consistency) -> RequestIndex {
        let range = KeyRange::Key(key.to_owned().into());
        self.read(node, Query::Range(RangeQuery::of(range)), consistency)
    }

    /// Queries the state of a member.
    pub fn read(&mut self, node: u64, query: Query, consistency: Consistency) -> RequestIndex {
        self.ask_of(node, MemberRequest::Read { query, consistency, timeout_ms: 0 })
    }

    /// Opens a session.
    pub fn open_session(&mut self, node: u64, timeout_ms: u64) -> ScenarioStepResult<SessionId> {
        let principal = format!("hand {}", self.world.history.len());
        let open = OpenSession { id: SessionId(0), secret: [7; 16], timeout_ms, principal, is_lease: false };
        let asked = self.write(node, Command::OpenSession(open));
        match self.written(asked)?.body {
            ReplyBody::SessionOpened { session, .. } => Ok(session),
            other => Err(ScenarioEnd::Invalid(format!("a session was not opened but {other:?}"))),
        }
    }

    /// Returns a request for a transaction with a session's request id.
    pub fn named(session: SessionId, sequence: u64, acked_up_to: u64, txn: KvTxn) -> MemberRequest {
        let name = RequestId { session, sequence, acked_up_to };
        MemberRequest::Write(WriteRequest { request: Some(name), ..WriteRequest::of(Command::Txn(txn)) })
    }

    /// Changes the cluster through a member.
    pub fn admin(&mut self, node: u64, change: AdminRequest) -> RequestIndex {
        self.ask_of(node, MemberRequest::Admin(change))
    }

    /// Compacts the history up to a revision.
    pub fn compact(&mut self, node: u64, revision: u64) -> ScenarioStepResult<SimulatedOutcome> {
        let asked = self.write(node, Command::Compact { revision: Revision(revision) });
        self.answered(asked)
    }

    /// Watches all keys with this prefix from a revision on. Returns the watch and its connection.
    pub fn watch(&mut self, node: u64, prefix: &str, start: u64) -> (usize, u64) {
        let conn = self.connect(node);
        (self.world.watch_by_hand(conn, spec(prefix, start)), conn)
    }

    // Steps that make faults.

    /// Kills a process. It stays down, and its machine continues to run.
    pub fn kill(&mut self, node: u64) -> Checked {
        self.world.stop_process(node, true)
    }

    /// Cuts the power of a machine. It stays down.
    pub fn cut_power(&mut self, node: u64) -> Checked {
        self.world.stop_process(node, false)
    }

    /// Cuts the power of all machines at once.
    pub fn blackout(&mut self) -> Checked {
        let all: Vec<u64> = self.world.nodes.keys().copied().collect();
        all.into_iter().try_for_each(|node| self.cut_power(node))
    }

    /// Starts a process.
    pub fn start(&mut self, node: u64) -> ScenarioStepResult {
        self.world.queue.after(0, SimEvent::Start(node));
        self.until("a member started", |world| world.alive(node).is_some())
    }

    /// Starts all stopped processes.
    pub fn start_all(&mut self) -> ScenarioStepResult {
        let down = self.world.nodes.values().filter(|node| node.process.is_none() && !node.retired);
        let down: Vec<u64> = down.map(|node| node.id).collect();
        down.into_iter().try_for_each(|node| self.start(node))
    }

    /// Cuts a member off from all others.
    pub fn isolate(&mut self, node: u64) {
        let others: Vec<u64> = self.world.nodes.keys().copied().filter(|other| *other != node).collect();
        self.part(&[node], &others);
    }

    /// Cuts all links between two groups.
    pub fn part(&mut self, ones: &[u64], others: &[u64]) {
        for (one, other) in ones.iter().flat_map(|one| others.iter().map(move |other| (*one, *other))) {
            self.world.network.cut(PacketEndpoint::Node(one), PacketEndpoint::Node(other));
        }
    }

    /// Delays the messages from one member to another for this time. No message is lost.
    pub fn hold_back(&mut self, from: u64, to: u64, ms: u64) {
        let until = self.now() + ms * MS;
        self.world.network.clog(PacketEndpoint::Node(from), PacketEndpoint::Node(to), until);
    }

    /// Restores all links between members.
    pub fn mend(&mut self) {
        self.world.network.heal_members();
    }

    /// Pauses a process for this time.
    pub fn freeze(&mut self, node: u64, ms: u64) {
        let until = self.now() + ms * MS;
        if let Some(process) = self.world.nodes.get_mut(&node).and_then(|node| node.process.as_mut()) {
            process.frozen_until = until;
        }
    }

    /// Stops only the ticks of a process for this time. Without ticks, the process cannot notice that it is cut off.
    pub fn stop_clock(&mut self, node: u64, ms: u64) {
        let until = self.now() + ms * MS;
        if let Some(process) = self.world.nodes.get_mut(&node).and_then(|node| node.process.as_mut()) {
            process.no_ticks_until = until;
        }
    }

    /// Lets the syncs of a process hang for this time. The process still answers heartbeats.
    pub fn hang_syncs(&mut self, node: u64, ms: u64) {
        let until = self.now() + ms * MS;
        if let Some(process) = self.world.nodes.get_mut(&node).and_then(|node| node.process.as_mut()) {
            process.syncs_hang_until = until;
        }
    }

    /// Cuts a member off while the others write and compact their logs, so that it needs a snapshot.
    pub fn leave_behind(&mut self, node: u64) -> ScenarioStepResult {
        self.isolate(node);
        let through = self.leader_among_others(node)?;
        self.burst(through, 60)?;
        self.pass(500)?;
        self.burst(through, 20)
    }

    fn leader_among_others(&mut self, than: u64) -> ScenarioStepResult<u64> {
        let leader = self.leader_or_next(than)?;
        self.happened("the leader is another member", leader != than)?;
        Ok(leader)
    }

    fn leader_or_next(&mut self, than: u64) -> ScenarioStepResult<u64> {
        if newest_leader(&self.world) == Some(than) {
            self.leader_after(than)?;
        }
        self.leader()
    }

    /// Transfers the leadership to another member, and waits until that member leads.
    pub fn move_lead(&mut self, from: u64) -> ScenarioStepResult<u64> {
        let asked = self.admin(from, AdminRequest::MoveLeader(MemberId(0)));
        self.answered(asked)?;
        self.leader()
    }
}

/// Returns the leader of the latest term.
pub fn newest_leader(world: &World) -> Option<u64> {
    let running = world.leaders.iter().filter(|(id, _)| world.alive(**id).is_some());
    running.max_by_key(|(_, term)| **term).map(|(id, _)| *id)
}

/// Returns a watch of the keys with this prefix.
pub fn spec(prefix: &str, start: u64) -> WatchSpec {
    WatchSpec {
        want_previous: true,
        want_progress: true,
        ..WatchSpec::of(Keyspace::Kv, KeyRange::prefix(prefix.as_bytes()), Revision(start))
    }
}

/// Returns whether the server has ended a watch.
pub fn is_cancelled(watched: &WatchRecord) -> bool {
    matches!(watched.frames.last(), Some(WatchFrame::Cancelled(_)))
}

/// Converts seconds to milliseconds.
pub const fn seconds(count: u64) -> u64 {
    count * SECOND / MS
}
