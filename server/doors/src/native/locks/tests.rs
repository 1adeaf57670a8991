//! Tests of the conversions for locks and elections: operations, queries, replies, rejections and events.

use super::{op, reply};
use crate::native::convert::tests::{each, message};
use crate::native::convert::{outcome, watch};
use bytes::Bytes;
use oarlock_node::core::request::{EventFilter, MemberReply, MemberRequest, WatchFrame};
use oarlock_proto::v1;
use oarlock_types::command::{QueryReply, ReplyBody};
use oarlock_types::event::{EventUsers, Keyspace};
use oarlock_types::lock::reply::{ClaimInfo, ClaimState, LockInfo, LockSummary, WaitForEdge, WaitForGraph};
use oarlock_types::lock::{
    Acquire, BadLockRequest, LockClaim, LockEvent, LockHold, LockKind, LockLoss, LockMode, LockOp, LockQuery,
    LockRejection, LockReply, LockSpec,
};
use oarlock_types::{Cause, Command, CommandReply, Event, EventKind, Index, Query, Revision, SessionId};
use rand::Rng;
use rand::rngs::StdRng;

fn name(rng: &mut StdRng) -> Bytes {
    (0..rng.random_range(1..6)).map(|_| rng.random_range(1..=255_u8)).collect()
}

fn claim(rng: &mut StdRng) -> LockClaim {
    LockClaim { session: SessionId(rng.random_range(1..9)), request: rng.random_range(0..9) }
}

fn kind(rng: &mut StdRng) -> LockKind {
    match rng.random_range(0..4) {
        0 => LockKind::Mutex,
        1 => LockKind::ReadWrite,
        2 => LockKind::Semaphore { capacity: rng.random_range(0..9) },
        _ => LockKind::Election,
    }
}

fn mode(rng: &mut StdRng) -> LockMode {
    match rng.random_range(0..3) {
        0 => LockMode::Exclusive,
        1 => LockMode::Shared,
        _ => LockMode::Weight(rng.random_range(0..9)),
    }
}

fn held(rng: &mut StdRng) -> LockHold {
    LockHold { name: name(rng), claim: claim(rng), token: Revision(rng.random_range(1..99)) }
}

fn op(rng: &mut StdRng) -> LockOp {
    match rng.random_range(0..10) {
        0 => {
            let count = rng.random_range(0..4);
            let parts =
                (0..count).map(|_| LockSpec { name: name(rng), kind: kind(rng), mode: mode(rng) }).collect();
            LockOp::Acquire(Acquire {
                locks: parts,
                claim: claim(rng),
                wait: rng.random(),
                metadata: name(rng),
                priority: rng.random_range(0..9),
                preempt: rng.random(),
                lock_delay_ms: rng.random_range(0..9),
            })
        }
        1 => LockOp::Release { holds: (0..rng.random_range(0..3)).map(|_| held(rng)).collect() },
        2 => LockOp::Cancel { name: name(rng), claim: claim(rng) },
        3 => LockOp::Downgrade(held(rng)),
        4 => LockOp::Upgrade(held(rng)),
        5 => LockOp::RequestRevocation { name: name(rng), by: "ops".into(), reason: "upgrade".into() },
        6 => LockOp::Revoke { name: name(rng), claim: claim(rng) },
        7 => LockOp::SetLockDelay { held: held(rng), lock_delay_ms: rng.random_range(0..9) },
        8 => LockOp::Proclaim { held: held(rng), metadata: name(rng) },
        _ => LockOp::Handoff { held: held(rng), to: claim(rng) },
    }
}

/// Conversions in the opposite direction, which only clients need.
mod back {
    use super::*;

    pub fn claim(claim: LockClaim) -> Option<v1::Claim> {
        Some(v1::Claim { session: claim.session.get(), request: claim.request })
    }

    pub fn held(held: &LockHold) -> v1::Held {
        v1::Held { name: held.name.clone(), claim: claim(held.claim), token: held.token.get() }
    }

    fn part(part: &LockSpec) -> v1::ObjectPart {
        let (kind, capacity) = match part.kind {
            LockKind::Mutex => (v1::object_kind::Kind::Mutex, 0),
            LockKind::ReadWrite => (v1::object_kind::Kind::ReadWrite, 0),
            LockKind::Semaphore { capacity } => (v1::object_kind::Kind::Semaphore, capacity),
            LockKind::Election => (v1::object_kind::Kind::Election, 0),
        };
        let (mode, weight) = match part.mode {
            LockMode::Exclusive => (v1::hold_mode::Mode::Exclusive, 0),
            LockMode::Shared => (v1::hold_mode::Mode::Shared, 0),
            LockMode::Weight(weight) => (v1::hold_mode::Mode::Weight, weight),
        };
        v1::ObjectPart {
            name: part.name.clone(),
            kind: Some(v1::ObjectKind { kind: kind.into(), capacity }),
            mode: Some(v1::HoldMode { mode: mode.into(), weight }),
        }
    }

    pub fn op(op: &LockOp) -> v1::ObjectOp {
        use v1::object_op::Op;
        let options = None;
        let op = match op.clone() {
            LockOp::Acquire(acquire) => Op::Acquire(v1::AcquireRequest {
                parts: acquire.locks.iter().map(part).collect(),
                claim: claim(acquire.claim),
                wait: acquire.wait,
                metadata: acquire.metadata,
                priority: acquire.priority,
                preempt: acquire.preempt,
                lock_delay_ms: acquire.lock_delay_ms,
                options,
            }),
            LockOp::Release { holds } => {
                Op::Release(v1::ReleaseRequest { holds: holds.iter().map(held).collect(), options })
            }
            LockOp::Cancel { name, claim: who } => {
                Op::Cancel(v1::CancelRequest { name, claim: claim(who), options })
            }
            LockOp::Downgrade(hold) => {
                Op::Downgrade(v1::DowngradeRequest { held: Some(held(&hold)), options })
            }
            LockOp::Upgrade(hold) => Op::Upgrade(v1::UpgradeRequest { held: Some(held(&hold)), options }),
            LockOp::RequestRevocation { name, by, reason } => {
                Op::RequestRevocation(v1::RequestRevocationRequest { name, by, reason, options })
            }
            LockOp::Revoke { name, claim: who } => {
                Op::Revoke(v1::RevokeRequest { name, claim: claim(who), options })
            }
            LockOp::SetLockDelay { held: hold, lock_delay_ms } => {
                Op::SetLockDelay(v1::SetLockDelayRequest { held: Some(held(&hold)), lock_delay_ms, options })
            }
            LockOp::Proclaim { held: hold, metadata } => {
                Op::Proclaim(v1::ProclaimRequest { held: Some(held(&hold)), metadata, options })
            }
            LockOp::Handoff { held: hold, to } => {
                Op::Handoff(v1::HandoffRequest { held: Some(held(&hold)), to: claim(to), options })
            }
            LockOp::Elapse => panic!("only the leader proposes it"),
        };
        v1::ObjectOp { op: Some(op) }
    }
}

#[test]
fn operations_arrive_as_sent() {
    each(|rng| {
        let sent = op(rng);
        let arrived = op::op(back::op(&sent)).expect("well formed");
        assert_eq!(arrived.command, Command::Lock(sent));
    });
}

#[test]
fn an_operation_keeps_what_goes_with_every_write() {
    let guard = v1::Guard { scope: Some(v1::guard::Scope::Lock(Bytes::from("a"))), token: 4 };
    let options = v1::WriteOptions { guards: vec![guard], timeout_ms: 9, ..Default::default() };
    let claim = Some(v1::Claim { session: 7, request: 1 });
    let cancel = v1::CancelRequest { name: Bytes::from("b"), claim, options: Some(options) };
    let write = op::cancel(cancel).expect("well formed");
    assert_eq!((write.guards.len(), write.timeout_ms), (1, 9));
}

#[test]
fn questions_arrive_as_sent() {
    let asked = |query: v1::object_query::Query| {
        let query = v1::ObjectQuery { query: Some(query) };
        match op::query(query).expect("well formed") {
            MemberRequest::Read { query: Query::Lock(query), .. } => query,
            other => panic!("{other:?} is no question about objects"),
        }
    };
    use v1::object_query::Query as Question;
    let name = Bytes::from("a");
    let describe = v1::DescribeObjectRequest { name: name.clone(), skip: 2, limit: 3, options: None };
    let described = LockQuery::Describe { name: name.clone(), skip: 2, limit: 3 };
    assert_eq!(asked(Question::Describe(describe)), described);
    let list = v1::ListObjectsRequest { after: name.clone(), ..Default::default() };
    let listed = LockQuery::List { prefix: Bytes::new(), after: name.clone(), limit: u64::MAX };
    assert_eq!(asked(Question::List(list)), listed);
    for request in [None, Some(0), Some(4)] {
        let of = v1::ObjectsOfSessionRequest { session: 7, request, options: None };
        assert_eq!(asked(Question::OfSession(of)), LockQuery::OfSession { session: SessionId(7), request });
    }
    let why = v1::WhyRequest { name: name.clone(), options: None };
    assert_eq!(asked(Question::Why(why)), LockQuery::WaitForGraph { name });
}

#[test]
fn what_is_missing_or_makes_no_sense_is_said() {
    use v1::object_op::Op;
    let refused = |op| message(op::op(v1::ObjectOp { op: Some(op) }).expect_err("malformed"));
    let claim = Some(v1::Claim { session: 7, request: 1 });
    let name = Bytes::from("a");
    let part = |kind, mode| v1::ObjectPart { name: name.clone(), kind, mode };
    let acquire =
        |part| Op::Acquire(v1::AcquireRequest { parts: vec![part], claim, ..v1::AcquireRequest::default() });
    assert!(message(op::op(v1::ObjectOp { op: None }).expect_err("empty")).contains("empty"));
    assert!(refused(acquire(part(None, None))).contains("kind"));
    let odd = Some(v1::ObjectKind { kind: 77, capacity: 0 });
    assert!(refused(acquire(part(odd, None))).contains("77"));
    let wide = Some(v1::ObjectKind { kind: v1::object_kind::Kind::Mutex.into(), capacity: 3 });
    assert!(refused(acquire(part(wide, None))).contains("capacity"));
    let mutex = Some(v1::ObjectKind::default());
    let heavy = Some(v1::HoldMode { weight: 2, ..v1::HoldMode::default() });
    assert!(refused(acquire(part(mutex, heavy))).contains("weight"));
    let nobody = v1::CancelRequest { name: name.clone(), ..Default::default() };
    assert!(refused(Op::Cancel(nobody)).contains("claim"));
    let zero = v1::Held { name, claim, token: 0 };
    assert!(refused(Op::Upgrade(v1::UpgradeRequest { held: Some(zero), options: None })).contains("token"));
    assert!(refused(Op::Downgrade(v1::DowngradeRequest::default())).contains("hold"));
}

fn written(body: ReplyBody) -> MemberReply {
    MemberReply::Written(CommandReply {
        revision: Revision(5),
        index: Index(6),
        repeated: false,
        key_reused: false,
        body,
    })
}

#[test]
fn grants_and_tickets_leave_also_when_they_are_remembered() {
    use v1::object_result::Result as Kind;
    let granted = LockReply::Granted { token: Revision(5) };
    let response = reply::written(written(ReplyBody::Lock(granted.clone()))).expect("a grant");
    let Some(Kind::Granted(sent)) = response.result.and_then(|result| result.result) else {
        panic!("a grant")
    };
    assert_eq!((sent.token, response.header.map(|header| header.revision)), (5, Some(5)));
    let queued = LockReply::Queued { ticket: Revision(4), ahead: vec![(Bytes::from("a"), 3)] };
    let result = reply::result(queued).expect("a place").result;
    let Some(Kind::Queued(sent)) = result else { panic!("a place in the queue") };
    assert_eq!((sent.ticket, sent.ahead[0].waiters), (4, 3));
    assert_eq!(reply::result(LockReply::Done).expect("done").result, None);

    let body = ReplyBody::Lock(granted);
    let remembered =
        CommandReply { revision: Revision(5), index: Index(6), repeated: true, key_reused: false, body };
    let outcome = outcome::outcome(Ok(remembered));
    let Some(v1::outcome::Result::Object(result)) = outcome.result else { panic!("an object's outcome") };
    assert!(matches!(result.result, Some(Kind::Granted(granted)) if granted.token == 5));
    assert!(reply::written(written(ReplyBody::Done)).is_err(), "not an object's answer");
    assert!(reply::result(LockReply::NextDue(None)).is_err(), "not an operation's answer");
}

#[test]
fn answers_leave_whole() {
    use v1::object_answer::Answer as Sent;
    let who = LockClaim { session: SessionId(7), request: 1 };
    let place = |state| ClaimInfo {
        claim: who,
        mode: LockMode::Weight(2),
        ticket: Revision(3),
        since_ms: 4,
        priority: 5,
        metadata: Bytes::from("m"),
        lock_delay_ms: 6,
        together_with: vec![Bytes::from("a"), Bytes::from("b")],
        state,
    };
    let summary = LockSummary {
        name: Bytes::from("a"),
        kind: LockKind::Semaphore { capacity: 9 },
        created: Revision(1),
        used: 2,
        holders: 3,
        withheld: 4,
        waiters: 5,
    };
    let answered = |reply| {
        let answer = QueryReply::Lock(reply);
        let response = MemberReply::Answer { answer, revision: Revision(8), index: 9 };
        let sent = reply::answered(response).expect("an answer");
        assert_eq!(sent.header.map(|header| header.revision), Some(8));
        sent.answer.expect("set")
    };
    let holding = ClaimState::Holding { token: Revision(11), granted_ms: 12 };
    let info = LockInfo {
        summary: summary.clone(),
        holders: vec![place(holding)],
        withheld: vec![place(ClaimState::Withheld { until_ms: 13 })],
        queue: vec![place(ClaimState::Waiting { position: 14 })],
        more: true,
    };
    let Sent::Described(sent) = answered(LockReply::Described(info)) else { panic!("an object") };
    let state = |places: &[v1::ObjectPlace]| places[0].state.and_then(|state| state.state);
    use v1::place_state::State;
    assert!(matches!(state(&sent.holders), Some(State::Holding(of)) if of.token == 11));
    assert!(matches!(state(&sent.withheld), Some(State::Withheld(of)) if of.until_unix_ms == 13));
    assert!(matches!(state(&sent.queue), Some(State::Waiting(of)) if of.position == 14));
    let first = &sent.holders[0];
    assert_eq!((first.ticket, first.since_unix_ms, first.priority, first.lock_delay_ms), (3, 4, 5, 6));
    assert_eq!((first.together_with.len(), &first.metadata[..]), (2, &b"m"[..]));
    assert!(sent.more);

    let listed = LockReply::Listed { locks: vec![summary], more: true };
    let Sent::Listed(sent) = answered(listed) else { panic!("a list") };
    let one = &sent.objects[0];
    assert_eq!((one.created, one.used, one.holders, one.withheld, one.waiters), (1, 2, 3, 4, 5));
    assert_eq!(one.kind.map(|kind| kind.capacity), Some(9));
    let places = vec![(Bytes::from("a"), place(holding))];
    let Sent::OfSession(sent) = answered(LockReply::OfSession { claims: places, more: false }) else {
        panic!("places")
    };
    assert_eq!(&sent.places[0].name[..], b"a");
    let edge = WaitForEdge { name: Bytes::from("a"), waiter: who, blocker: who, state: holding };
    let graph = WaitForGraph { edges: vec![edge], cycles: vec![vec![SessionId(7)]], more: true };
    let Sent::Why(sent) = answered(LockReply::WaitForGraph(graph)) else { panic!("a graph") };
    assert_eq!((sent.edges.len(), &sent.circles[0].sessions[..], sent.more), (1, &[7][..], true));
}

#[test]
fn refusals_have_a_reason_for_programs() {
    use v1::object_refusal::Reason;
    let (name, claim) = (Bytes::from("a"), LockClaim { session: SessionId(7), request: 1 });
    let (token, exists) = (Revision(9), LockKind::ReadWrite);
    let cases = [
        (LockRejection::BadRequest { fault: BadLockRequest::Mode }, Reason::BadRequest),
        (LockRejection::Mismatch { name: name.clone(), exists, asked: LockKind::Mutex }, Reason::Mismatch),
        (LockRejection::Busy { name: name.clone() }, Reason::Taken),
        (LockRejection::QueueFull { name: name.clone() }, Reason::QueueFull),
        (LockRejection::ClaimInUse { name: name.clone(), claim }, Reason::ClaimInUse),
        (LockRejection::NotHeld { name: name.clone(), claim, token }, Reason::NotHeld),
        (LockRejection::NotWaiting { name: name.clone(), claim }, Reason::NotWaiting),
        (LockRejection::AlreadyGranted { name: name.clone(), claim, token }, Reason::AlreadyGranted),
        (LockRejection::NotFound { name: name.clone() }, Reason::NobodyHolds),
        (LockRejection::Shared { name: name.clone() }, Reason::NotAlone),
        (LockRejection::WrongKind { name: name.clone(), kind: exists }, Reason::WrongKind),
        (LockRejection::NotCandidate { name: name.clone(), claim }, Reason::NotCandidate),
    ];
    for (error, reason) in cases {
        let sent = reply::refusal(&error);
        assert_eq!(sent.reason(), reason, "{error:?}");
        assert!(reason == Reason::BadRequest || sent.name == name, "{error:?}");
        let has_token = matches!(reason, Reason::NotHeld | Reason::AlreadyGranted);
        assert_eq!(sent.token, if has_token { 9 } else { 0 }, "{error:?}");
    }
}

#[test]
fn a_watch_of_an_object_carries_its_events_and_nothing_of_keys() {
    let create = v1::WatchCreate {
        object: Bytes::from("a"),
        start_revision: 4,
        want_progress: true,
        ..v1::WatchCreate::default()
    };
    let spec = watch::spec(create.clone()).expect("well formed");
    assert_eq!((spec.keyspace, spec.start, spec.want_progress), (Keyspace::Lock, Revision(4), true));
    let both = v1::WatchCreate { resync: true, ..create.clone() };
    assert!(message(watch::spec(both).expect_err("a resync of an object")).contains("resync"));
    let of = |session, object| {
        let claim = Some(v1::Claim { session, request: 1 });
        watch::spec(v1::WatchCreate { claim, object, ..create.clone() })
    };
    let claimed = of(7, create.object.clone()).expect("well formed").concern;
    assert_eq!(claimed, EventFilter::Claim(LockClaim { session: SessionId(7), request: 1 }));
    let observer = v1::WatchCreate { holders: true, ..create.clone() };
    assert_eq!(watch::spec(observer.clone()).expect("well formed").concern, EventFilter::Holders);
    let both = v1::WatchCreate { claim: Some(v1::Claim { session: 7, request: 1 }), ..observer };
    assert!(message(watch::spec(both).expect_err("of two things")).contains("two watches"));
    assert!(message(of(7, Bytes::new()).expect_err("a claim to nothing")).contains("object"));
    assert!(message(of(0, create.object.clone()).expect_err("nobody's claim")).contains("session"));

    let claim = LockClaim { session: SessionId(7), request: 1 };
    let (ticket, token, priority) = (Revision(3), Revision(5), 6);
    let (mode, metadata) = (LockMode::Shared, Bytes::from("m"));
    let (by, reason) = ("ops".to_owned(), "upgrade".to_owned());
    let lost = LockEvent::Lost { claim, token, loss: LockLoss::Revoked, withheld_until_ms: 8 };
    let what = [
        LockEvent::Queued { claim, ticket, priority },
        LockEvent::Granted { claim, ticket, priority, mode, metadata: metadata.clone() },
        LockEvent::Left { claim, ticket, priority },
        lost,
        LockEvent::Changed { claim, token, mode },
        LockEvent::Proclaimed { claim, token, metadata },
        LockEvent::RevocationRequested { by, reason },
        LockEvent::Elapsed { claim, ticket },
        LockEvent::Vacant,
    ];
    let events = what.into_iter().zip(0..).map(|(event, sub)| Event {
        keyspace: Keyspace::Lock,
        revision: Revision(5),
        sub,
        key: Bytes::from("a"),
        kind: EventKind::Lock(Box::new(event)),
        cause: Cause::Admin,
        session: SessionId(8),
        previous: None,
        users: EventUsers::default(),
        stamp_ms: 0,
        znode: None,
    });
    let frame = WatchFrame::Events { events: events.collect(), previous: Vec::new(), through: Revision(5) };
    let sent = watch::frame(3, frame, |_| panic!("nothing was refused"));
    let Some(v1::watch_frame::Kind::Events(sent)) = sent.kind else { panic!("events") };
    assert!(sent.events.is_empty() && sent.through_revision == 5);
    let kinds: Vec<String> = sent.objects.iter().map(|event| format!("{:?}", event.event)).collect();
    assert_eq!(kinds.len(), 9);
    let first = &sent.objects[0];
    assert_eq!((&first.name[..], first.revision, first.session), (&b"a"[..], 5, 8));
    assert_eq!(first.cause(), v1::watch_event::Cause::Admin);
    let Some(v1::object_event::Event::Lost(lost)) = &sent.objects[3].event else { panic!("a loss") };
    assert_eq!((lost.token, lost.withheld_until_unix_ms), (5, 8));
    assert_eq!(lost.loss(), v1::object_event::Loss::Revoked);
}
