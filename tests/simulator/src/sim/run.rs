//! A whole run: a phase with faults, and then the recovery, which must end in bounded time.

use super::client::{ClientKind, SimulatedClient};
use super::clock::WALL_START_MS;
use super::coverage::FeatureCoverage;
use super::faults::{Fault, Profile};
use super::ledger::Ledger;
use super::limits::Limits;
use super::objects;
use super::queue::{MS, SECOND, Time};
use super::report::Stats;
use super::workload;
use super::world::{SimEvent, World};
use crate::checks::lock_no_lost_wakeup::FinalState;
use crate::checks::session_eventually::LiveSession;
use crate::checks::{self, Checked, Violation};
use crate::history::{ClientOperation, SimulatedOutcome, number_in};
use crate::model::objects::claim_requests;
use oarlock_node::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest};
use oarlock_node::shell::handle::MemberFreshness;
use oarlock_types::command::{KeyRange, QueryReply, RangeQuery};
use oarlock_types::lock::{LockEvent, LockQuery, LockReply};
use oarlock_types::{Gate, MemberId, Query, ReleaseLevel, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// Virtual time within which the cluster must recover.
const CONVERGENCE: Time = 60 * SECOND;
/// Virtual time by which a session may outlast its timeout, because of elections and replay.
const SESSION_BOUND: Time = 5 * SECOND;
/// Virtual time within which the leader must end sessions and lock delays that have expired.
const ELAPSE_BOUND: Time = 5 * SECOND;
/// Maximum session timeout that clients request.
const SESSION_TIMEOUT: Time = 6 * SECOND;
/// Number of the client that reads the final state.
const READER: u64 = 1000;
/// Maximum error of a clock in parts per million.
pub(super) const SKEW_PPM: u64 = 1000;

/// Result of a run.
pub struct SimulationResult {
    /// Seed.
    pub seed: u64,
    /// Subject of the run.
    pub profile: Profile,
    /// Parts that were left out.
    pub limits: Limits,
    /// Description of the settings.
    pub settings: String,
    /// Faults that could happen.
    pub known: Vec<Fault>,
    /// Faults that happened, with their numbers.
    pub struck: Vec<(u64, Fault)>,
    /// Number of clients.
    pub clients: u64,
    /// Length of the phase with faults.
    pub length: Time,
    /// Counters.
    pub stats: Stats,
    /// Features that were used under each fault.
    pub coverage: FeatureCoverage,
    /// Hash of the trace.
    pub trace_hash: u64,
    /// The first violation of a property, if there was one.
    pub verdict: Checked,
}

impl SimulationResult {
    /// Returns the command that repeats the run and prints its trace.
    pub fn replay(&self) -> String {
        let only = match self.profile {
            Profile::Everything if Profile::of_seed(self.seed) == Profile::Everything => "",
            Profile::Everything => "--only everything ",
            Profile::Mistakes => "--only mistakes ",
            Profile::HalfAlive => "--only half-alive ",
            Profile::Locks => "--only locks ",
            Profile::Sites => "--only sites ",
            Profile::ZooKeeper => "--only zookeeper ",
        };
        let (seed, limits) = (self.seed, &self.limits);
        format!("cargo run --release --bin sim -- {only}--seed {seed} {limits}--trace")
    }
}

/// Runs a seed from beginning to end.
///
/// A panic counts as a violation, because it would stop the member.
pub fn run(seed: u64, profile: Profile, print: bool) -> SimulationResult {
    run_within(seed, profile, &Limits::default(), print)
}

/// Runs a seed, but only the parts that `limits` allows.
pub fn run_within(seed: u64, profile: Profile, limits: &Limits, print: bool) -> SimulationResult {
    let mut world = World::new(seed, profile, limits, print);
    let clients = world.clients.len() as u64;
    let live = || match profile {
        Profile::Sites => super::sites::live(&mut world),
        Profile::Mistakes => super::mistakes::live(&mut world),
        Profile::HalfAlive => super::half_alive::live(&mut world),
        Profile::Everything | Profile::Locks | Profile::ZooKeeper => world.live(),
    };
    let lived = std::panic::catch_unwind(std::panic::AssertUnwindSafe(live));
    let verdict = lived.unwrap_or_else(|reason| {
        let text = reason.downcast_ref::<String>().map(String::as_str);
        let text = text.or(reason.downcast_ref::<&str>().copied()).unwrap_or("no message");
        Err(Violation::new("panic", text))
    });
    let mut stats = std::mem::take(&mut world.stats);
    stats.add("run: operations", world.history.len() as u64);
    stats.add("run: entries applied", world.ledger.last_applied());
    stats.add("run: sessions expired", world.ledger.expiries.len() as u64);
    for event in &world.ledger.events {
        match event.lock() {
            Some(LockEvent::Lost { withheld_until_ms: 1.., .. }) => stats.count("lock: holds withheld"),
            Some(LockEvent::Elapsed { .. }) => stats.count("lock: delays over"),
            _ => {}
        }
    }
    stats.add("run: virtual seconds", world.queue.now() / SECOND);
    let known = Fault::ALL.into_iter().filter(|fault| world.settings.knows(*fault)).collect();
    SimulationResult {
        seed,
        profile,
        limits: limits.clone(),
        settings: world.settings.to_string(),
        known,
        length: world.settings.length(),
        struck: world.struck,
        clients,
        stats,
        coverage: world.coverage,
        trace_hash: world.trace.hash(),
        verdict,
    }
}

impl World {
    fn live(&mut self) -> Checked {
        let length = self.settings.length();
        self.run_until(length)?;
        self.judge_histories()?;
        self.recover()
    }

    /// Ends all faults, waits for the recovery, and checks that the state survives a power cut.
    pub(super) fn recover(&mut self) -> Checked {
        self.heal();
        let healed = self.queue.now();
        self.converge(healed + CONVERGENCE)?;
        let lock_delay = objects::LOCK_DELAY_MS_MAX * MS;
        let level_before = self.level;
        self.run_until(self.queue.now() + SESSION_TIMEOUT * 5 / 4 + SESSION_BOUND + lock_delay)?;
        self.await_shard_owners()?;
        // Clients may have got the locks of dead clients, and release them now.
        self.converge(self.queue.now() + CONVERGENCE)?;
        if self.level != level_before {
            // A delay that a wrong wall clock has stopped runs on only since the upgrade.
            self.run_until(self.queue.now() + SECOND + lock_delay)?;
            self.await_shard_owners()?;
            self.converge(self.queue.now() + CONVERGENCE)?;
        }
        self.read_everything(healed)?;
        // Recover once more with only the state on disk.
        let had_log_time = self.level.allows(Gate::LogTime);
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            let kill = self.chance.one_in(2);
            self.crash(id, kill)?;
        }
        self.converge(self.queue.now() + CONVERGENCE)?;
        // Allow time for sessions and delays that expired while there was no leader.
        self.run_until(self.queue.now() + SECOND)?;
        if !had_log_time {
            self.run_until(self.queue.now() + lock_delay)?;
        }
        self.await_shard_owners()?;
        self.converge(self.queue.now() + CONVERGENCE)?;
        self.read_everything(healed)?;
        self.judge_histories()?;
        self.judge_accidents()?;
        self.judge_states()
    }

    /// Ends all faults, starts all members that may start, and makes clients stop new operations.
    pub(super) fn heal(&mut self) {
        self.healing = true;
        self.coverage.calm();
        self.trace.note(format_args!("heal"));
        self.network.heal();
        self.slow.clear();
        let now = self.queue.now();
        for (id, node) in &mut self.nodes {
            node.disk.disarm();
            node.clock.settle();
            if let Some(process) = &mut node.process {
                (process.frozen_until, process.no_ticks_until) = (now, now);
                process.overload.end();
            } else if !node.retired {
                self.queue.after(100 * MS, SimEvent::Start(*id));
            }
        }
        for (position, client) in self.clients.iter_mut().enumerate() {
            client.active = false;
            client.frozen_until = 0;
            if position % 2 == 0 {
                client.forget_session();
            }
        }
        let lives: Vec<u64> = self.nodes.keys().copied().collect();
        for id in lives {
            if let Some(alive) = self.alive(id) {
                self.queue.after(0, SimEvent::Work(alive));
            }
        }
    }

    /// Waits until the cluster has recovered.
    fn converge(&mut self, deadline: Time) -> Checked {
        let mut next_help = 0;
        loop {
            self.run_until(self.queue.now() + 20 * MS)?;
            let Some(problem) = self.unsettled() else { return Ok(()) };
            if self.queue.now() > deadline {
                return Err(Violation::new("liveness", problem));
            }
            if self.queue.now() > next_help {
                next_help = self.queue.now() + 2 * SECOND;
                self.tidy_up_members();
                self.settle_dispute();
            }
        }
    }

    /// Removes members with lost disks, and stops removed members, as an operator would.
    fn tidy_up_members(&mut self) {
        let lost: Vec<MemberId> = self
            .members
            .iter()
            .map(|member| member.node)
            .filter(|id| self.nodes.get(&id.get()).is_some_and(|node| node.retired))
            .collect();
        for id in lost {
            self.admin(AdminRequest::RemoveMember(id));
        }
        // A member that was cut off during its removal does not know about it, so it is stopped.
        let is_member = |id: &u64| self.members.iter().any(|member| member.node.get() == *id);
        let former: Vec<u64> =
            self.nodes.keys().copied().filter(|id| !is_member(id) && self.alive(*id).is_some()).collect();
        for id in former {
            self.stats.count("membership: former member turned off");
            self.stop_for_good(id);
        }
    }

    /// Describes what has not recovered yet, if there is anything.
    fn unsettled(&self) -> Option<String> {
        let members: Vec<u64> = self.members.iter().map(|member| member.node.get()).collect();
        if let Some(id) = members.iter().find(|id| self.nodes.get(id).is_none_or(|node| node.retired)) {
            return Some(format!("member {id} is lost and still a member"));
        }
        if let Some(id) = members.iter().find(|id| self.alive(**id).is_none()) {
            return Some(format!("member {id} does not run"));
        }
        if let Some(id) = self.member_with_wrong_state() {
            return Some(format!("member {id} has a wrong state"));
        }
        let leaders: Vec<&u64> = members.iter().filter(|id| self.leaders.contains_key(id)).collect();
        if leaders.len() != 1 {
            return Some(format!("the leaders are {leaders:?} of {members:?}"));
        }
        if let Some(client) = self.clients.iter().find(|client| client.is_busy()) {
            return Some(client.waits_for(&self.history));
        }
        if let Some(open) = self.clients.iter().find_map(|client| client.open_claim(&self.ledger.holders)) {
            return Some(open);
        }
        if let Some(waiting) = self.zookeeper.unsettled() {
            return Some(waiting);
        }
        let last = self.ledger.last_applied();
        let behind = |id: &&u64| self.applied.get(id).copied().unwrap_or(0) < last;
        if let Some(id) = members.iter().find(behind) {
            return Some(format!("member {id} applied {:?} of {last}", self.applied.get(id)));
        }
        if let Some(id) = members.iter().find(|id| self.freshness(**id) != Some(MemberFreshness::Current)) {
            return Some(format!("member {id} is {:?}", self.freshness(*id)));
        }
        let all_new = members.iter().all(|id| self.nodes[id].program == ReleaseLevel::KNOWN);
        if all_new && self.level < ReleaseLevel::KNOWN {
            return Some(format!(
                "the release level is {}, and all members know {}",
                self.level,
                ReleaseLevel::KNOWN
            ));
        }
        let revision = self.ledger.revision;
        let slow = self.clients.iter().find(|c| c.watched_through().is_some_and(|seen| seen < revision));
        slow.map(|client| {
            format!("watch of client {} is at {:?} of {revision}", client.number, client.watched_through())
        })
    }

    /// Reads lists, registers, sessions and locks through every member with linearizable reads.
    fn read_everything(&mut self, healed: Time) -> Checked {
        let everything = KeyRange::Span { start: vec![1].into(), end: None };
        let range = Query::Range(RangeQuery::of(everything));
        let sessions = Query::Sessions { after: SessionId(0), limit: 1000 };
        let position = self.clients.len();
        self.clients.push(SimulatedClient::new(READER, ClientKind::Raw, self.chance.fork()));
        let members: Vec<u64> = self.members.iter().map(|member| member.node.get()).collect();
        let from = self.history.len();
        for id in members {
            let objects = objects::names().map(|name| LockQuery::Describe { name, skip: 0, limit: 1000 });
            for query in [range.clone(), sessions.clone()].into_iter().chain(objects.map(Query::Lock)) {
                self.clients[position].active = false;
                self.read_through(position, id, query);
            }
        }
        let deadline = self.queue.now() + 10 * SECOND;
        while self.clients[position].is_busy() && self.queue.now() < deadline {
            self.run_until(self.queue.now() + 10 * MS)?;
            self.with(position);
        }
        self.clients.truncate(position);
        self.judge_rest(from)?;
        self.judge_reads(from, healed)
    }

    /// Checks the remaining locks and elections, as each member reports them.
    fn judge_rest(&mut self, from: usize) -> Checked {
        let known = self.clients.iter().flat_map(SimulatedClient::known_claims).collect();
        let due_ms = WALL_START_MS + self.queue.now().saturating_sub(ELAPSE_BOUND) / MS;
        let latest_ms = WALL_START_MS + (self.queue.now() + ELAPSE_BOUND) / MS + objects::LOCK_DELAY_MS_MAX;
        let latest_ms = self.level.allows(Gate::LogTime).then_some(latest_ms);
        let rest = FinalState { known, due_ms, latest_ms, ..FinalState::default() };
        let mut by_member: BTreeMap<u64, (BTreeSet<u64>, FinalState)> = BTreeMap::new();
        for operation in self.history[from..].iter().filter(|operation| operation.client == READER) {
            let SimulatedOutcome::Done(MemberReply::Answer { answer, revision, .. }) = &operation.fate else {
                continue;
            };
            let (revisions, rest) =
                by_member.entry(operation.node).or_insert_with(|| (BTreeSet::new(), rest.clone()));
            revisions.insert(revision.get());
            match answer {
                QueryReply::Lock(LockReply::Described(info)) => rest.objects.push(info.clone()),
                QueryReply::Sessions { sessions, .. } => {
                    rest.sessions.extend(sessions.iter().map(|found| found.session));
                }
                _ => {}
            }
        }
        for (revisions, rest) in by_member.values() {
            if revisions.len() == 1 {
                checks::lock_no_lost_wakeup::check_rest(rest)?;
            } else {
                self.stats.count("check: rest of several revisions");
            }
        }
        Ok(())
    }

    fn read_through(&mut self, position: usize, node: u64, query: Query) {
        let request = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        self.with_client(position, |client, context| client.ask_of(context, node, request));
    }

    fn with(&mut self, position: usize) {
        self.with_client(position, SimulatedClient::wake);
    }

    fn judge_reads(&self, from: usize, healed: Time) -> Checked {
        let mut lists = BTreeMap::new();
        for operation in self.history[from..].iter().filter(|operation| operation.client == READER) {
            match &operation.fate {
                SimulatedOutcome::Done(MemberReply::Answer { answer: QueryReply::Range(reply), .. }) => {
                    for record in &reply.records {
                        lists.insert(record.key.clone(), record.value.clone());
                    }
                }
                SimulatedOutcome::Done(MemberReply::Answer {
                    answer: QueryReply::Sessions { sessions, .. },
                    ..
                }) => {
                    let living = sessions.iter().map(|found| LiveSession {
                        session: found.session.get(),
                        timeout: found.timeout_ms * MS,
                        last_sign: self.signs.get(&found.principal).copied().unwrap_or(0),
                    });
                    let living: Vec<LiveSession> = living.collect();
                    checks::session_eventually::check(&living, healed, SESSION_BOUND, operation.invoked)?;
                }
                SimulatedOutcome::Pending => {
                    return Err(Violation::new("liveness", format!("no answer to {operation:?}")));
                }
                _ => {}
            }
        }
        (0..workload::LISTS).try_for_each(|number| {
            let key = workload::list(number);
            let value = lists.get(&key).cloned().unwrap_or_default();
            let text = String::from_utf8_lossy(&value);
            let found: Vec<u64> = text.split(',').filter_map(|item| number_in(item.as_bytes())).collect();
            checks::exactly_once::check_appended(&self.appended_to(&key), &found)
        })
    }

    /// Returns the numbers whose appends to a list were acknowledged.
    fn appended_to(&self, key: &bytes::Bytes) -> Vec<u64> {
        let is_append = |operation: &&ClientOperation| {
            operation.txn().is_some_and(|txn| *txn == workload::append(key, operation.number))
        };
        self.history.iter().filter(|o| o.reply().is_some()).filter(is_append).map(|o| o.number).collect()
    }

    /// Checks the results of clients and watches so far.
    pub(super) fn judge_histories(&mut self) -> Checked {
        let ledger = &self.ledger;
        let undecided = checks::linearizable::check(&self.history, workload::is_register)?;
        checks::revision_order::check(&self.history, &ledger.events)?;
        checks::exactly_once::check(&ledger.executions, &self.history)?;
        checks::errors_of_four_kinds::check(&ledger.executions, &self.history)?;
        checks::session_not_early::check(&self.promises, &ledger.expiries, SKEW_PPM)?;
        checks::session_stays_gone::check(&self.history)?;
        checks::ephemeral_with_session::check(&ledger.events, &ledger.ends)?;
        checks::token_exclusive::check(&ledger.executions, &ledger.events)?;
        self.judge_locks()?;
        self.judge_zookeeper()?;
        for watched in &self.watches {
            checks::watch_ordered::check(watched)?;
            checks::watch_no_duplicate::check(watched)?;
            checks::watch_atomic::check(watched)?;
            checks::watch_resumable::check(watched)?;
            checks::watch_bookmarkable::check(watched)?;
            checks::watch_no_gap::check(watched, &ledger.events)?;
        }
        self.stats.add("check: keys not decided within the budget", undecided);
        self.judge_pool()
    }

    /// Checks the events of locks and elections so far.
    fn judge_locks(&self) -> Checked {
        let Ledger { executions, events, taken, stamps, .. } = &self.ledger;
        let asked = claim_requests(executions.iter().map(|execution| &execution.proposal.command));
        let (tenures, promises) = (&self.tenures, &self.promises);
        checks::lock_exclusive::check(&asked, events, tenures, taken, promises, SKEW_PPM)?;
        checks::lock_fifo::check(&asked, events)?;
        checks::lock_no_lost_wakeup::check(&asked, events)?;
        checks::lock_delay_kept::check(executions, events, stamps, SKEW_PPM)?;
        checks::log_time::check(stamps, SKEW_PPM)
    }

    /// Checks the invariants of every member's state on disk.
    pub(super) fn judge_states(&self) -> Checked {
        for node in self.nodes.values().filter(|node| !node.retired && !self.accidents.is_wrong(node.id)) {
            if let Err(reason) = node.check_state() {
                return Err(Violation::new("state_invariants", format!("member {}: {reason}", node.id)));
            }
        }
        Ok(())
    }
}
