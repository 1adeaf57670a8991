//! The time before the fault: the cluster gets its learners, and the clients get their sessions, locks and watches.

use super::client::{AttachedClient, StreamContents};
use super::faults::{LastingFault, VictimRole};
use super::operator::{
    ELECTION, LOCK_ZNODE, MANY_KEYS, RELEASED_LOCK, REVOKED_LOCK, WATCHED_KEY, WATCHED_ZNODE,
};
use super::{ChangeListener, HalfAliveRun, ListeningClient, SETTLING};
use crate::checks::{Checked, Violation};
use crate::history::SimulatedOutcome;
use crate::sim::network::PacketEndpoint;
use crate::sim::node::peer_url;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::scenarios::scenario_world::newest_leader;
use crate::sim::zookeeper::{IdleZnodeWatch, ZnodeWriteKind};
use bytes::Bytes;
use oarlock_node::core::request::{AdminRequest, MemberReply, MemberRequest, WriteRequest};
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_types::command::{KvOp, KvPut, KvTxn, OpenSession, ReplyBody};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::site::{SiteId, SiteOp};
use oarlock_types::{Command, CommandReply, ReleaseLevel, SessionId};

/// Number of records from which an entry is heavy.
const ROUND_RECORDS: usize = 50;
/// Delay of a message between two sites.
const SITE_DISTANCE: Time = 25 * MS;
/// Timeout of the operator's session, which outlasts the run.
const OPERATOR_SESSION: Time = 3_600 * SECOND;

impl HalfAliveRun<'_> {
    pub(super) fn set_up(&mut self) -> Checked {
        self.tune();
        let level = self.world.settings.limits.level.unwrap_or(ReleaseLevel::KNOWN);
        self.world.nodes.values_mut().for_each(|node| node.program = level);
        self.healthy = 1;
        self.wait_until("the release level is reached", |run| run.world.level == level && run.is_settled())?;

        self.add_learners()?;
        self.choose_victims()?;
        self.attach_lock_clients()?;
        self.attach_watchers();
        if self.plan.fault == LastingFault::HeavyEntry {
            let keys = (0..2 * ROUND_RECORDS).map(|number| format!("{MANY_KEYS}{number}"));
            let puts = keys.map(|key| KvOp::Put(KvPut { key: key.into(), ..KvPut::default() }));
            self.write(Command::Txn(KvTxn { then: puts.collect(), ..KvTxn::default() }))?;
        }

        // The fault begins at any phase of the keep-alives, and of the requests for the mark.
        let pause = SECOND + self.chance.below(self.plan.session_timeout / 3);
        self.run_to(self.now() + pause)?;
        self.wait_until("all members have caught up", Self::is_settled)?;
        for node in self.world.nodes.values_mut() {
            node.process.iter_mut().for_each(|process| process.doors.changes.clear());
        }
        Ok(())
    }

    /// Sets the thresholds that the fault needs. The seed determines the others.
    fn tune(&mut self) {
        self.world.settings.stability = 200 * MS;
        let thresholds = &mut self.world.settings.thresholds;
        thresholds.queue_bytes = 8 << 20;
        thresholds.request_timeout_ms = 5_000;
        thresholds.round_records = ROUND_RECORDS;
        if self.plan.fault.needs_snapshot() {
            thresholds.catch_up_entries = 0;
            thresholds.freeze_records = 20;
            thresholds.segment_bytes = 4096;
        } else if self.plan.fault.is_shared() {
            // A member that needs a snapshot does not lag as the others do.
            thresholds.catch_up_entries = 10_000;
        }
    }

    fn add_learners(&mut self) -> Checked {
        let mut site = SiteId(0);
        if self.has_site() {
            self.write(Command::Site(SiteOp::Add { name: "b".to_owned() }))?;
            site = SiteId(1);
        }

        let voters: Vec<u64> = self.world.nodes.keys().copied().collect();
        for _ in 0..self.plan.learners {
            self.world.machines += 1;
            let peer_urls = vec![peer_url(self.world.machines)];
            let stay_learner = !self.has_site();
            let request = AdminRequest::AddMember { peer_urls, name: String::new(), stay_learner, site };
            let MemberReply::Members { added, .. } = self.call(&MemberRequest::Admin(request))? else {
                unreachable!("the reply to an addition lists the members")
            };
            if self.has_site() {
                for voter in &voters {
                    let learner = PacketEndpoint::Node(added.get());
                    self.world.network.delay(PacketEndpoint::Node(*voter), learner, SITE_DISTANCE);
                }
            }
            self.wait_until("a learner has caught up", |run| {
                run.world.nodes.contains_key(&added.get()) && run.is_settled()
            })?;
        }
        Ok(())
    }

    fn choose_victims(&mut self) -> Checked {
        self.wait_until("a member leads", |run| newest_leader(run.world).is_some())?;
        let leader = newest_leader(self.world).expect("a member leads");
        let role_of = |member: u64, is_learner: bool| match is_learner {
            true => VictimRole::Learner,
            false if member == leader => VictimRole::Leader,
            false => VictimRole::Follower,
        };
        let members = self.world.members.iter();
        let mut members: Vec<(u64, VictimRole)> =
            members.map(|member| (member.node.get(), role_of(member.node.get(), member.learner))).collect();
        self.chance.shuffle(&mut members);

        // A second victim has any role, unless it belongs to the site.
        let first = members.iter().position(|(_, role)| *role == self.plan.role).expect("each role is taken");
        members.swap(0, first);
        if self.has_site() {
            members.sort_by_key(|(_, role)| *role != VictimRole::Learner);
        }
        let voter = members.iter().rfind(|(_, role)| *role != VictimRole::Learner).expect("there are voters");
        self.healthy = voter.0;

        self.victims = members.iter().map(|(member, _)| *member).collect();
        match self.plan.fault {
            LastingFault::LostLeader => {
                self.victims.retain(|member| *member != leader);
                self.healthy = self.victims[0];
            }
            fault if fault.is_shared() && fault != LastingFault::HeavyEntry => {}
            _ => self.victims.truncate(self.plan.victims),
        }
        Ok(())
    }

    fn attach_lock_clients(&mut self) -> Checked {
        let operator = self.open_session(OPERATOR_SESSION)?;
        self.acquire(operator, 1, RELEASED_LOCK)?;
        self.acquire(operator, 2, ELECTION)?;

        let timeout = self.plan.session_timeout;
        for (name, lock) in [("holder", REVOKED_LOCK), ("waiter", RELEASED_LOCK), ("candidate", ELECTION)] {
            let session = self.open_session(timeout)?;
            self.acquire(session, 1, lock)?;
            let watched = Some((Keyspace::Lock, lock.into()));
            let session = Some((session, timeout));
            self.attach(name, StreamContents { purpose: StreamPurpose::Session, session, watched });
        }

        // A client of etcd renews its lease at one member, while its `Lock` waits at another.
        let lease = self.open_session(timeout)?;
        self.acquire(lease, 1, REVOKED_LOCK)?;
        let session = Some((lease, timeout));
        self.attach("lease", StreamContents { purpose: StreamPurpose::Session, session, watched: None });
        let watched = Some((Keyspace::Lock, REVOKED_LOCK.into()));
        self.attach("etcd's Lock", StreamContents { purpose: StreamPurpose::Grant, session: None, watched });
        Ok(())
    }

    fn attach_watchers(&mut self) {
        for (name, purpose) in [("watcher", StreamPurpose::Watch), ("etcd's watch", StreamPurpose::EtcdWatch)]
        {
            let watched = Some((Keyspace::Kv, WATCHED_KEY.into()));
            self.attach(name, StreamContents { purpose, session: None, watched });
        }

        let zookeeper_clients = [
            ("ZooKeeper's holder", LOCK_ZNODE, Some(ZnodeWriteKind::Create(1))),
            ("ZooKeeper's waiter", LOCK_ZNODE, None),
            ("ZooKeeper's watcher", WATCHED_ZNODE, Some(ZnodeWriteKind::Create(0))),
        ];
        for (name, path, first_write) in zookeeper_clients {
            let watch = IdleZnodeWatch { path, first_write, endpoints: self.draw_endpoints() };
            let index = self.world.add_idle_zookeeper_client(watch, self.plan.zookeeper_timeout);
            let is_excused = self.plan.fault.is_shared();
            self.listen(name, ListeningClient::ZooKeeper(index), (Keyspace::Tree, path.into()), is_excused);
        }
    }

    fn attach(&mut self, name: &'static str, contents: StreamContents) {
        // The watch begins after the events so far.
        self.add_notices();
        let index = self.clients.len();
        let mut endpoints = self.draw_endpoints();
        match &contents.watched {
            Some(watched) => {
                let is_kept = match contents.purpose {
                    StreamPurpose::EtcdWatch => self.plan.fault.hides_leader(),
                    StreamPurpose::Watch => self.has_site(),
                    _ => false,
                };
                let is_excused = is_kept || self.plan.fault.is_shared();
                self.listen(name, ListeningClient::Attached(index), watched.clone(), is_excused);
            }
            None => endpoints.sort_by_key(|member| *member != self.healthy),
        }
        self.clients.push(AttachedClient::new(index as u64, contents, endpoints, self.world.ledger.revision));
    }

    fn listen(
        &mut self,
        name: &'static str,
        client: ListeningClient,
        of: (Keyspace, Bytes),
        is_excused: bool,
    ) {
        let (keyspace, key) = of;
        self.listeners.push(ChangeListener { name, client, keyspace, key, is_excused, unheard: Vec::new() });
    }

    /// Returns the members in the order in which a client tries them. The first one is a victim.
    fn draw_endpoints(&mut self) -> Vec<u64> {
        let first = *self.chance.pick(&self.victims);
        if self.plan.fault == LastingFault::HeavyEntry {
            return vec![first];
        }
        let mut endpoints: Vec<u64> = self.world.nodes.keys().copied().collect();
        self.chance.shuffle(&mut endpoints);
        endpoints.sort_by_key(|member| *member != first);
        endpoints
    }

    fn open_session(&mut self, timeout: Time) -> Result<SessionId, Violation> {
        let principal = format!("idle client {}", self.world.history.len());
        let timeout_ms = timeout / MS;
        let open = OpenSession { id: SessionId(0), secret: [7; 16], timeout_ms, principal, is_lease: false };
        match self.write(Command::OpenSession(open))?.body {
            ReplyBody::SessionOpened { session, .. } => Ok(session),
            other => unreachable!("a session was opened with {other:?}"),
        }
    }

    fn acquire(&mut self, session: SessionId, request: u64, name: &'static str) -> Checked {
        let kind = if name == ELECTION { LockKind::Election } else { LockKind::Mutex };
        let acquire = Acquire {
            locks: vec![LockSpec { name: name.into(), kind, mode: LockMode::Exclusive }],
            claim: LockClaim { session, request },
            wait: true,
            metadata: Bytes::new(),
            priority: 0,
            preempt: false,
            lock_delay_ms: 0,
        };
        self.write(Command::Lock(LockOp::Acquire(acquire))).map(drop)
    }

    fn write(&mut self, command: Command) -> Result<CommandReply, Violation> {
        match self.call(&MemberRequest::Write(WriteRequest::of(command)))? {
            MemberReply::Written(reply) => Ok(reply),
            other => unreachable!("a write was answered with {other:?}"),
        }
    }

    /// Sends a request of the operator, and repeats it while it is refused without an effect.
    fn call(&mut self, request: &MemberRequest) -> Result<MemberReply, Violation> {
        let end = self.now() + SETTLING;
        loop {
            let asked = self.send(request.clone());
            self.wait_until("a request is answered", |run| run.world.history[asked].returned.is_some())?;
            match self.world.history[asked].fate.clone() {
                SimulatedOutcome::Done(reply) => return Ok(reply),
                SimulatedOutcome::NotDone(_) if self.now() < end => self.run_to(self.now() + 100 * MS)?,
                fate => return Err(Violation::new("liveness", format!("{request:?} came to {fate:?}"))),
            }
        }
    }
}
