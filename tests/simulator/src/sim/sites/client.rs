//! Clients at a site. Writers write new keys and ask whether they are covered. Lock holders keep a session, take a
//! lock in turn, and trust their `valid_for`.
//!
//! Like the client library, a client names the highest revision that it has seen when it connects. It leaves a member
//! of an older timeline, and gives up its session if that revision is lost.

use crate::checks::sites::forward_only::ReportedToken;
use crate::checks::sites::one_trusted_holder::TrustedHold;
use crate::checks::{Checked, Violation};
use crate::history::{SimulatedOutcome, put, value_of};
use crate::sim::chance::Chance;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::World;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, WriteRequest};
use oarlock_node::core::sites::WriteCoverage;
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_types::command::{OpenSession, QueryReply, ReplyBody};
use oarlock_types::lock::reply::ClaimState;
use oarlock_types::lock::{Acquire, LockClaim, LockHold, LockKind, LockMode, LockOp, LockQuery};
use oarlock_types::lock::{LockRejection, LockReply, LockSpec};
use oarlock_types::site::{SiteRecord, Timeline};
use oarlock_types::{Command, Query, Rejection, Revision, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// Time after which a client gives up a request and its connection.
const PATIENCE: Time = SECOND;
/// Time without service after which a client tries all members in turn.
const IN_TURN_AFTER: Time = 30_000 * MS;
/// Prefix of the keys that writers write.
pub(super) const WRITTEN_KEYS: &str = "w/";

/// Results of all clients.
#[derive(Debug, Default)]
pub(super) struct ClientResults {
    /// Revision of each acknowledged write, by the number of the write.
    pub(super) writes: BTreeMap<u64, Revision>,
    /// Time at which the last acknowledged write of each timeline was sent.
    pub(super) last_writes: BTreeMap<Timeline, Time>,
    pub(super) tokens: BTreeSet<ReportedToken>,
    pub(super) holds: Vec<TrustedHold>,
    /// Highest timeline that a client has named to a member of an older one.
    pub(super) told: Option<Timeline>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientStep {
    Attach,
    Write,
    Open,
    KeepAlive,
    Describe,
    Acquire,
    Release,
}

#[derive(Clone, Copy, Debug)]
struct SiteConnection {
    id: u64,
    member: u64,
    /// Timeline of the member, once the client has attached.
    timeline: Option<Timeline>,
}

#[derive(Debug)]
struct HolderSession {
    id: SessionId,
    next_keep_alive: Time,
    /// The last promise, as the trust that a hold would get from it.
    promise: Option<TrustedHold>,
    /// Token of the hold, and the time at which the client releases it.
    hold: Option<(Revision, Time)>,
    /// Indexes in [`ClientResults::holds`] of the trust in the hold.
    trusted: Vec<usize>,
}

/// A client at a site.
#[derive(Debug)]
pub(super) struct SiteClient {
    pub(super) number: u64,
    pub(super) site: usize,
    /// Time at which the client sent its last write or request for a lock that was decided.
    pub(super) served_at: Time,
    /// Number of the lock and timeout of the session in milliseconds; `None` for a writer.
    lock: Option<(u64, u64)>,
    chance: Chance,
    connection: Option<SiteConnection>,
    /// Number of connections so far.
    connections: usize,
    /// The request under way, with its index in the history.
    call: Option<(ClientStep, usize)>,
    idle_until: Time,
    seen: Revision,
    session: Option<HolderSession>,
    /// The oldest write whose coverage the client does not know yet.
    uncovered: Option<Revision>,
}

impl SiteClient {
    pub(super) fn new(number: u64, site: usize, lock: Option<(u64, u64)>, chance: Chance) -> Self {
        Self {
            number,
            site,
            served_at: 0,
            lock,
            chance,
            connection: None,
            connections: 0,
            call: None,
            idle_until: 0,
            seen: Revision(0),
            session: None,
            uncovered: None,
        }
    }

    /// Takes the answer to the last request, and sends the next one. `members` are the members with their sites.
    pub(super) fn act(
        &mut self,
        world: &mut World,
        members: &[(u64, usize)],
        results: &mut ClientResults,
    ) -> Checked {
        let now = world.queue.now();
        if let Some((step, operation)) = self.call {
            let asked = &world.history[operation];
            if asked.fate == SimulatedOutcome::Pending && now < asked.invoked + PATIENCE {
                return Ok(());
            }
            self.call = None;
            self.answered(world, step, operation, results)?;
        }
        self.ask_for_coverage(world)?;
        if self.connection.is_none() && now >= self.idle_until && !members.is_empty() {
            let member = self.choose_member(members, now);
            let id = match self.lock {
                Some(_) => world.open_stream(self.number, member, StreamPurpose::Session),
                None => world.connect(self.number, member),
            };
            self.connection = Some(SiteConnection { id, member, timeline: None });
        }
        if let Some(connection) = self.connection
            && let Some(step) = self.next_step(connection, now)
        {
            let request = self.request(step, world, results);
            self.call = Some((step, world.ask_by_hand(connection.id, request)));
        }
        Ok(())
    }

    /// Prefers the client's own site. By chance alone, a client could miss the only member that serves for a minute.
    fn choose_member(&mut self, members: &[(u64, usize)], now: Time) -> u64 {
        self.connections += 1;
        let near: Vec<_> = members.iter().copied().filter(|(_, site)| *site == self.site).collect();
        let (member, _) = *if now > self.served_at + IN_TURN_AFTER {
            &members[self.connections % members.len()]
        } else if near.is_empty() || self.chance.one_in(4) {
            self.chance.pick(members)
        } else {
            self.chance.pick(&near)
        };
        member
    }

    fn next_step(&mut self, connection: SiteConnection, now: Time) -> Option<ClientStep> {
        Some(match &self.session {
            _ if connection.timeline.is_none() => ClientStep::Attach,
            Some(session) if session.next_keep_alive <= now => ClientStep::KeepAlive,
            _ if now < self.idle_until => return None,
            _ if self.lock.is_none() => ClientStep::Write,
            None => ClientStep::Open,
            Some(_) if self.chance.one_in(4) => ClientStep::Describe,
            Some(HolderSession { hold: Some((_, until)), .. }) if *until <= now => ClientStep::Release,
            Some(HolderSession { hold: Some(_), .. }) => ClientStep::Describe,
            Some(_) => ClientStep::Acquire,
        })
    }

    fn request(&mut self, step: ClientStep, world: &World, results: &mut ClientResults) -> MemberRequest {
        let read =
            |query| MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        let write = |command| MemberRequest::Write(WriteRequest::of(command));
        let (lock, timeout_ms) = self.lock.unwrap_or_default();
        let name = Bytes::from(format!("lock/{lock}"));
        let session = self.session.as_ref().map_or(SessionId(0), |session| session.id);
        let claim = LockClaim { session, request: 1 };
        match step {
            ClientStep::Attach => read(Query::Sites),
            ClientStep::Write => {
                let number = world.history.len() as u64 + 1;
                write(Command::Txn(put(&format!("{WRITTEN_KEYS}{number}").into(), value_of(number))))
            }
            ClientStep::Open => {
                let (secret, principal) = ([self.number as u8; 16], format!("client {}", self.number));
                write(Command::OpenSession(OpenSession {
                    id: SessionId(0),
                    secret,
                    timeout_ms,
                    principal,
                    is_lease: false,
                }))
            }
            ClientStep::KeepAlive => MemberRequest::KeepAlive { session },
            ClientStep::Describe => read(Query::Lock(LockQuery::Describe { name, skip: 0, limit: 1 })),
            ClientStep::Acquire => write(Command::Lock(LockOp::Acquire(Acquire {
                locks: vec![LockSpec { name, kind: LockKind::Mutex, mode: LockMode::Exclusive }],
                claim,
                wait: !self.number.is_multiple_of(3),
                metadata: Bytes::new(),
                priority: 0,
                preempt: false,
                lock_delay_ms: 0,
            }))),
            ClientStep::Release => {
                self.stop_trusting(world.queue.now(), results);
                let hold = self.session.as_ref().and_then(|session| session.hold);
                let token = hold.map_or(Revision(0), |(token, _)| token);
                write(Command::Lock(LockOp::Release { holds: vec![LockHold { name, claim, token }] }))
            }
        }
    }

    fn answered(
        &mut self,
        world: &mut World,
        step: ClientStep,
        operation: usize,
        results: &mut ClientResults,
    ) -> Checked {
        let (now, sent) = (world.queue.now(), world.history[operation].invoked);
        let timeline = self.connection.and_then(|connection| connection.timeline).unwrap_or_default();
        if step == ClientStep::KeepAlive {
            let timeout = self.lock.unwrap_or_default().1 * MS;
            self.session.iter_mut().for_each(|session| session.next_keep_alive = now + timeout / 4);
        } else if step != ClientStep::Attach {
            self.idle_until = now + self.chance.exponential(world.settings.think);
        }
        match world.history[operation].fate.clone() {
            SimulatedOutcome::Done(MemberReply::Answer { answer, revision, .. }) => match answer {
                QueryReply::Sites(record) => return self.attach(world, &record, revision, results),
                answer => {
                    self.seen = self.seen.max(revision);
                    self.note_holders(&answer, timeline, results);
                }
            },
            SimulatedOutcome::Done(MemberReply::Written(reply)) => {
                self.seen = self.seen.max(reply.revision);
                if step == ClientStep::Write {
                    world.stats.count("site client: written");
                    results.writes.insert(operation as u64 + 1, reply.revision);
                    results.last_writes.entry(timeline).and_modify(|at| *at = sent.max(*at)).or_insert(sent);
                    self.uncovered.get_or_insert(reply.revision);
                    self.served_at = sent;
                }
                self.lock_step_done(world, &reply.body, sent, results);
            }
            SimulatedOutcome::Done(MemberReply::Alive { valid_for_ms }) => {
                self.promised(timeline, sent, valid_for_ms * MS);
                self.trust(now, results);
            }
            SimulatedOutcome::Rejected(Rejection::SessionNotFound { .. }) => {
                world.stats.count("site client: session expired");
                self.lose_session(now, results);
            }
            SimulatedOutcome::Rejected(Rejection::Lock(LockRejection::NotHeld { .. })) => {
                self.session.iter_mut().for_each(|session| session.hold = None);
            }
            SimulatedOutcome::Rejected(Rejection::Lock(LockRejection::Busy { .. })) => self.served_at = sent,
            SimulatedOutcome::Rejected(Rejection::Lock(_)) => {}
            SimulatedOutcome::Rejected(Rejection::Paused) => world.stats.count("site client: met the pause"),
            _ => self.disconnect(world),
        }
        Ok(())
    }

    fn attach(
        &mut self,
        world: &mut World,
        record: &SiteRecord,
        revision: Revision,
        results: &mut ClientResults,
    ) -> Checked {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let node = &world.nodes[&connection.member];
        let is_same_process = world.process_of(connection.id).is_some();
        if is_same_process && node.order.as_ref().is_some_and(|order| order.timeline > record.timeline) {
            let what =
                format!("member {} answers a linearizable read before its timeline has begun", node.id);
            return Err(Violation::new("loss_is_stated", what));
        }
        if Timeline::of(self.seen) > record.timeline {
            world.stats.count("site client: left an older timeline");
            results.told = results.told.max(Some(Timeline::of(self.seen)));
            self.disconnect(world);
            return Ok(());
        }
        connection.timeline = Some(record.timeline);
        if record.is_lost(self.seen) {
            world.stats.count("site client: rewound");
            self.lose_session(world.queue.now(), results);
        } else if revision < self.seen {
            let what =
                format!("a client saw revision {}, and now gets {revision} with {record:?}", self.seen);
            return Err(Violation::new("loss_is_stated", what));
        }
        self.seen = revision;
        Ok(())
    }

    fn disconnect(&mut self, world: &mut World) {
        if let Some(connection) = self.connection.take() {
            world.break_conn(connection.id);
        }
        self.idle_until = world.queue.now() + self.chance.between(20, 150) * MS;
    }

    /// Asks the member whether a write is covered or lost, and compares the answer with the member's history.
    fn ask_for_coverage(&mut self, world: &mut World) -> Checked {
        let (Some(revision), Some(connection)) = (self.uncovered, self.connection) else { return Ok(()) };
        let Some(status) = world.status_of(connection.member) else { return Ok(()) };
        let (tree, timeline) = (&world.site_ledger().tree, status.sites.record.timeline.0);
        let own = tree.first_with(Timeline::of(revision).0, revision.get());
        let is_kept = own.is_some() && own == tree.first_with(timeline, revision.get());
        let (name, is_right) = match status.sites.coverage(revision, status.revision) {
            WriteCoverage::Covered => ("site client: covered", is_kept),
            WriteCoverage::Lost => ("site client: told of a lost write", !is_kept),
            WriteCoverage::NotYet | WriteCoverage::SiteSilent => return Ok(()),
        };
        if !is_right {
            let what = format!("{name} for revision {revision}, with {:?}", status.sites);
            return Err(Violation::new("covered_survives", what));
        }
        world.stats.count(name);
        self.uncovered = None;
        Ok(())
    }

    fn note_holders(&self, answer: &QueryReply, timeline: Timeline, results: &mut ClientResults) {
        let (QueryReply::Lock(LockReply::Described(info)), Some((lock, _))) = (answer, self.lock) else {
            return;
        };
        for holder in &info.holders {
            if let ClaimState::Holding { token, .. } = holder.state {
                let (timeline, token, session) = (timeline.0, token.get(), holder.claim.session.get());
                results.tokens.insert(ReportedToken { lock, timeline, token, session });
            }
        }
    }

    fn lock_step_done(
        &mut self,
        world: &mut World,
        body: &ReplyBody,
        sent: Time,
        results: &mut ClientResults,
    ) {
        let now = world.queue.now();
        match (body, &mut self.session) {
            (ReplyBody::SessionOpened { session, .. }, _) => {
                let (id, trusted) = (*session, Vec::new());
                self.session =
                    Some(HolderSession { id, next_keep_alive: now, promise: None, hold: None, trusted });
            }
            (ReplyBody::Lock(LockReply::Granted { token }), Some(session)) => {
                world.stats.count("site client: granted a lock");
                let mean = if world.healing { 10 * MS } else { *self.chance.pick(&[50, 300, 1_500]) * MS };
                session.hold = Some((*token, now + self.chance.exponential(mean)));
                let (lock, session) = (self.lock.unwrap_or_default().0, session.id.get());
                let timeline =
                    self.connection.and_then(|connection| connection.timeline).unwrap_or_default().0;
                results.tokens.insert(ReportedToken { lock, timeline, token: token.get(), session });
                self.served_at = sent;
                self.trust(now, results);
            }
            (ReplyBody::Lock(LockReply::Done), Some(session)) => session.hold = None,
            _ => {}
        }
    }

    fn promised(&mut self, timeline: Timeline, sent: Time, valid_for: Time) {
        let (Some(session), Some((lock, _))) = (&mut self.session, self.lock) else { return };
        // A member's clock may be fast by one part in a thousand.
        let until = sent + valid_for - valid_for / 1000;
        let (id, timeline) = (session.id.get(), timeline.0);
        session.promise =
            Some(TrustedHold { lock, session: id, timeline, sent, valid_for, from: sent, until });
    }

    /// Trusts the hold from now until the last promise ends, unless the client is releasing it.
    fn trust(&mut self, now: Time, results: &mut ClientResults) {
        let timeline = self.connection.and_then(|connection| connection.timeline);
        if let Some(HolderSession { promise: Some(promise), hold: Some((_, until)), trusted, .. }) =
            &mut self.session
            && now < *until
            && Some(Timeline(promise.timeline)) == timeline
        {
            trusted.push(results.holds.len());
            results.holds.push(TrustedHold { from: now, ..*promise });
        }
    }

    fn stop_trusting(&mut self, now: Time, results: &mut ClientResults) {
        for index in self.session.iter_mut().flat_map(|session| session.trusted.drain(..)) {
            results.holds[index].until = results.holds[index].until.min(now);
        }
    }

    fn lose_session(&mut self, now: Time, results: &mut ClientResults) {
        self.stop_trusting(now, results);
        self.session = None;
    }
}
