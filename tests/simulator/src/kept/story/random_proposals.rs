//! Generates a story of random proposals of every kind.

use super::state_view::{SESSIONS, StateView};
use super::{keys, objects, pools, quotas, sites, tree, users, zookeeper};
use crate::kept::log::{Recorder, Story};
use crate::sim::chance::Chance;
use bytes::Bytes;
use oarlock_node::core::consensus::conf;
use oarlock_state::Machine;
use oarlock_types::command::{
    Alarm, AlarmKind, ClusterMember, Guard, IdempotencyKey, InvitationEffect, InvitationOp, MembershipChange,
    NewInvitation, OpenSession, QueryReply, RangeQuery, SecretHash, TokenScope,
};
use oarlock_types::limits::SESSION_WINDOW;
use oarlock_types::site::SiteId;
use oarlock_types::tree::{TreeQuery, TreeReply};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, Index, MemberId, Proposal, ProposalId, Query, ReleaseLevel,
    RequestId, Revision, SessionId, Term,
};

/// Time at which the story begins, in milliseconds since 1970.
const BEGIN_MS: u64 = 1_700_000_000_000;
/// Number of earlier proposals that may be repeated.
const REMEMBERED: usize = 8;

struct StoryWriter {
    recorder: Recorder,
    chance: Chance,
    term: Term,
    now_ms: u64,
    proposals: u64,
    /// Proposals with a request id or an idempotency key, which can be repeated.
    named: Vec<Proposal>,
}

/// Generates a story of this many entries. The same seed gives the same story, as long as the program is the same.
pub fn story(seed: u64, entries: u64) -> Result<Story, String> {
    let members: Vec<ClusterMember> = (1..=3).map(|node| member(node, false)).collect();
    let founding = Machine::bootstrap(&members, configuration(&members), 0xc1);
    let records = founding.into_iter().filter_map(|record| Some((record.key, record.value?))).collect();
    let mut teller = StoryWriter {
        recorder: Recorder::begin(&format!("everything, seed {seed}"), records)?,
        chance: Chance::new(seed),
        term: Term(2),
        now_ms: BEGIN_MS,
        proposals: 0,
        named: Vec::new(),
    };
    teller.begin();
    while teller.recorder.replica.machine.applied() < Index(entries) {
        teller.go_on();
    }
    Ok(teller.recorder.end())
}

fn member(node: u64, learner: bool) -> ClusterMember {
    ClusterMember {
        node: MemberId(node),
        name: String::new(),
        peer_urls: vec![format!("http://peer{node}")],
        client_urls: Vec::new(),
        learner,
        stay_learner: learner && node.is_multiple_of(2),
        version: String::new(),
        site: SiteId(0),
    }
}

fn configuration(members: &[ClusterMember]) -> Bytes {
    let ids = |learner| -> Vec<MemberId> {
        members.iter().filter(|member| member.learner == learner).map(|member| member.node).collect()
    };
    conf::initial(&ids(false), &ids(true))
}

impl StoryWriter {
    fn state_view(&mut self) -> StateView<'_> {
        StateView { chance: &mut self.chance, replica: &self.recorder.replica }
    }

    /// Adds the objects that most of the story needs: sessions, pools, and a user who may enable authentication.
    fn begin(&mut self) {
        self.recorder.apply(self.term, EntryBody::Empty);
        let mut commands: Vec<Command> = (1..=SESSIONS).map(|id| open(SessionId(id), 60_000)).collect();
        commands.extend(pools::POOLS.map(|pool| Command::Pool(pools::create(&mut self.state_view(), pool))));
        commands.extend(users::root().map(Command::Auth));
        let proposals = commands.into_iter().map(|command| self.plain(command)).collect();
        self.recorder
            .apply(self.term, EntryBody::Proposals { stamp: EntryStamp::single(self.now_ms), proposals });
    }

    fn go_on(&mut self) {
        let body = match self.chance.below(60) {
            0 => {
                self.term = self.term.next();
                EntryBody::Empty
            }
            1 => self.membership(),
            _ => {
                self.pass_time();
                let proposals = (0..self.chance.between(1, 3)).map(|_| self.proposal()).collect();
                EntryBody::Proposals { stamp: EntryStamp::single(self.now_ms), proposals }
            }
        };
        self.recorder.apply(self.term, body);
    }

    /// Advances the time. The clocks of leaders differ a little, and sometimes nothing happens for a while.
    fn pass_time(&mut self) {
        match self.chance.below(40) {
            0 => self.now_ms += 20 * 60 * 1000,
            1 => self.now_ms -= 500,
            _ => self.now_ms += self.chance.below(700),
        }
    }

    fn plain(&mut self, command: Command) -> Proposal {
        self.proposals += 1;
        let id = ProposalId { node: MemberId(1), boot: 7, count: self.proposals };
        let (request, idempotency, guards) = (None, None, Vec::new());
        Proposal { id, request, idempotency, guards, caller: Caller::Server, command }
    }

    fn proposal(&mut self) -> Proposal {
        if !self.named.is_empty() && self.chance.one_in(15) {
            let mut again = self.chance.pick(&self.named).clone();
            if let Some(name) = &mut again.idempotency {
                // Another checksum stands for a different request with the same key.
                name.checksum += self.chance.below(2) as u32;
            }
            return Proposal { id: self.plain(again.command.clone()).id, ..again };
        }
        if let Some((op, request)) = zookeeper::op(&mut self.state_view()) {
            let caller = users::caller(&mut self.state_view());
            return Proposal { request, caller, ..self.plain(Command::ZooKeeper(op)) };
        }
        let command = command(&mut self.state_view());
        let mut proposal = self.plain(command);
        let mut state_view = self.state_view();
        proposal.caller = users::caller(&mut state_view);
        proposal.guards = guards(&mut state_view);
        match state_view.chance.below(5) {
            0 | 1 => proposal.request = request(&mut state_view),
            2 => proposal.idempotency = Some(idempotency_key(&mut state_view, proposal.id)),
            _ => {}
        }
        if proposal.request.is_some() || proposal.idempotency.is_some() {
            self.named.truncate(REMEMBERED);
            self.named.insert(0, proposal.clone());
        }
        proposal
    }

    /// Returns a change of the members: members are added, promoted and removed. The id of a removed member is not used
    /// again.
    fn membership(&mut self) -> EntryBody {
        let Some(QueryReply::Members(mut members)) = self.state_view().ask(&Query::Members) else {
            unreachable!("every state knows its members")
        };
        let (mut put, mut remove, mut invited) = (Vec::new(), Vec::new(), InvitationEffect::None);
        let newest = members.iter().map(|member| member.node.get()).max().unwrap_or_default();
        if members.len() > 4 {
            remove.push(members.remove(self.chance.below(3) as usize).node);
            if self.chance.one_in(2) {
                let invite = Box::new(invite(&mut self.state_view()));
                invited = InvitationEffect::InviteSuccessor { invite, stamp_ms: self.now_ms };
            }
        } else if let Some(learner) = members.iter_mut().find(|member| member.learner) {
            (learner.learner, learner.stay_learner) = (false, false);
            put.push(learner.clone());
        } else {
            put.push(ClusterMember { site: sites::site(&mut self.state_view()), ..member(newest + 1, true) });
            members.extend(put.clone());
            if self.chance.one_in(2) {
                invited = InvitationEffect::Used(invite(&mut self.state_view()).secret);
            }
        }
        self.proposals += 1;
        let id = ProposalId { node: MemberId(2), boot: 8, count: self.proposals };
        let conf_state = configuration(&members);
        EntryBody::Membership(MembershipChange { conf_state, put, remove, id, invited })
    }
}

/// Returns a new key. Some have a deadline, which may have passed, and some a checksum.
fn idempotency_key(state_view: &mut StateView<'_>, id: ProposalId) -> IdempotencyKey {
    let log_ms = state_view.replica.machine.log_ms();
    IdempotencyKey {
        key: format!("once {}", id.count).into(),
        retain_ms: state_view.chance.below(100_000),
        not_after_ms: *state_view.chance.pick(&[0, 0, log_ms, log_ms + 10_000]),
        checksum: state_view.chance.below(3) as u32,
    }
}

fn open(id: SessionId, timeout_ms: u64) -> Command {
    let principal = "somebody".to_owned();
    Command::OpenSession(OpenSession {
        id,
        secret: *b"0123456789abcdef",
        timeout_ms,
        principal,
        is_lease: id == SessionId(SESSIONS),
    })
}

fn command(state_view: &mut StateView<'_>) -> Command {
    if let Some(op) = sites::recovery(state_view) {
        return Command::Site(op);
    }
    // A frozen state rejects nearly everything, so the story soon ends a freeze.
    if state_view.replica.machine.freeze().is_some() && state_view.chance.one_in(2) {
        let alarm = Alarm { node: MemberId(state_view.chance.between(1, 4)), kind: AlarmKind::Corrupt };
        return Command::SetAlarm { alarm, raised: false };
    }
    match state_view.chance.below(100) {
        0..26 => Command::Txn(keys::txn(state_view, 0)),
        26..40 => Command::Tree(tree::op(state_view, true)),
        40..58 => Command::Lock(objects::op(state_view)),
        58..76 => Command::Pool(pools::op(state_view)),
        76..84 => Command::Auth(users::op(state_view)),
        84..94 => of_sessions(state_view),
        94 => sites::op(state_view).map_or_else(|| of_the_cluster(state_view), Command::Site),
        _ => of_the_cluster(state_view),
    }
}

fn of_sessions(state_view: &mut StateView<'_>) -> Command {
    let session = state_view.session();
    match state_view.chance.below(12) {
        0..6 => open(session, state_view.chance.below(100) * 1000),
        6 => open(SessionId(0), 10_000),
        7 => Command::CloseSession { session },
        8 | 9 => Command::TouchSessions { sessions: vec![session, state_view.session()] },
        _ => {
            // Sometimes, the leader does not know the last touch.
            let last_touch = state_view.session_info(session).map_or(Index(1), |info| info.last_touch);
            let last_touch = Index(last_touch.get() - u64::from(state_view.chance.one_in(4)));
            Command::ExpireSessions { sessions: vec![(session, last_touch)] }
        }
    }
}

fn invite(state_view: &mut StateView<'_>) -> NewInvitation {
    let name = state_view.text(&["n7", "n8", "n9"]);
    let (peer_urls, secret) = (vec![format!("http://{name}")], SecretHash([name.as_bytes()[1]; 32]));
    NewInvitation {
        name,
        peer_urls,
        secret,
        valid_for_ms: state_view.chance.below(100_000),
        site: sites::site(state_view),
    }
}

fn of_invitations(state_view: &mut StateView<'_>) -> InvitationOp {
    match state_view.chance.below(4) {
        0 => InvitationOp::Withdraw { name: invite(state_view).name },
        1 => InvitationOp::Forget,
        _ => InvitationOp::Invite(invite(state_view)),
    }
}

fn of_the_cluster(state_view: &mut StateView<'_>) -> Command {
    let node = MemberId(state_view.chance.between(1, 4));
    match state_view.chance.below(14) {
        0 => Command::PublishMember {
            node,
            name: format!("n{node}"),
            client_urls: vec![format!("http://client{node}")],
            version: "0.1.0".to_owned(),
        },
        1 => {
            Command::UpdateMember { node, peer_urls: vec![state_view.text(&["http://peer1", "http://new"])] }
        }
        2 => {
            let kind = *state_view.chance.pick(&[AlarmKind::NoSpace, AlarmKind::Corrupt]);
            Command::SetAlarm { alarm: Alarm { node, kind }, raised: state_view.chance.one_in(2) }
        }
        3 => Command::SetDowngrade { target: state_view.text(&["3.5.0", ""]) },
        4 | 5 => {
            let (index, digest) =
                state_view.replica.machine.recent_digests().last().copied().unwrap_or_default();
            Command::CheckDigest { index, digest }
        }
        9 | 10 => Command::Invitation(of_invitations(state_view)),
        6 => Command::RaiseReleaseLevel {
            level: *state_view.chance.pick(&[ReleaseLevel::FIRST, ReleaseLevel::KNOWN]),
        },
        7 | 8 => Command::Compact { revision: state_view.revision() },
        _ => Command::Quota(quotas::op(state_view)),
    }
}

/// Returns the session's next request id, or sometimes an invalid one.
fn request(state_view: &mut StateView<'_>) -> Option<RequestId> {
    let session = state_view.session();
    let (last, acked) = match state_view.session_info(session) {
        Some(info) => (info.last_sequence, info.acked_up_to),
        None if state_view.chance.one_in(4) => (0, 0),
        None => return None,
    };
    let sequence = match state_view.chance.below(30) {
        0 => last + SESSION_WINDOW + 1,
        1 => acked.max(1),
        _ => last + 1,
    };
    Some(RequestId { session, sequence, acked_up_to: last.saturating_sub(state_view.chance.below(4)) })
}

/// Returns the guards of a proposal. Most proposals have none, and most guards are valid.
fn guards(state_view: &mut StateView<'_>) -> Vec<Guard> {
    if !state_view.chance.one_in(5) {
        return Vec::new();
    }
    let (scope, current) = match state_view.chance.below(5) {
        0 => {
            let key = state_view.name(&keys::KEYS);
            (TokenScope::Key(key.clone()), created(state_view, key))
        }
        1 => {
            let path = state_view.name(&tree::PATHS);
            (TokenScope::Node(path.clone()), czxid(state_view, path))
        }
        2 => {
            let name = state_view.name(&objects::LOCKS);
            (TokenScope::Lock(name.clone()), objects::current(state_view, &name))
        }
        3 => {
            let name = Bytes::from_static(objects::ELECTION.as_bytes());
            (TokenScope::Election(name.clone()), objects::current(state_view, &name))
        }
        _ => {
            let (pool, shard) = (state_view.name(&["slots", "short"]), state_view.name(&["0", "1", "2"]));
            let epoch = pools::epoch(state_view, &pool, &shard);
            (TokenScope::Shard { pool, shard }, epoch)
        }
    };
    match current {
        Some(token) => vec![Guard { scope, token }],
        None if state_view.chance.one_in(4) => vec![Guard { scope, token: state_view.revision() }],
        None => Vec::new(),
    }
}

fn created(state_view: &StateView<'_>, key: Bytes) -> Option<Revision> {
    let query = RangeQuery::of(oarlock_types::command::KeyRange::Key(key));
    match state_view.ask(&Query::Range(query)) {
        Some(QueryReply::Range(reply)) => reply.records.first().map(|record| record.create_revision),
        _ => None,
    }
}

fn czxid(state_view: &StateView<'_>, path: Bytes) -> Option<Revision> {
    match state_view.ask(&Query::Tree(TreeQuery::Exists { path })) {
        Some(QueryReply::Tree(TreeReply::Exists(stat))) => Some(stat.czxid),
        _ => None,
    }
}
