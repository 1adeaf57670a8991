//! Tests of watches for waiters and observers of a lock.

use super::{TestHub, at};
use crate::core::request::{EventFilter, WatchSpec};
use crate::core::watch::StateReader;
use bytes::Bytes;
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::event::Keyspace;
use oarlock_types::lock::reply::ClaimState;
use oarlock_types::lock::{
    Acquire, LockClaim, LockEvent, LockHold, LockKind, LockMode, LockOp, LockQuery, LockReply, LockSpec,
};
use oarlock_types::{Command, EventKind, Query, Revision, SessionId};

const NAME: Bytes = Bytes::from_static(b"a");

const fn claim(session: u64) -> LockClaim {
    LockClaim { session: SessionId(session), request: 1 }
}

fn acquire(session: u64) -> Command {
    Command::Lock(LockOp::Acquire(Acquire {
        locks: vec![LockSpec { name: NAME, kind: LockKind::Mutex, mode: LockMode::Exclusive }],
        claim: claim(session),
        wait: true,
        metadata: Bytes::new(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    }))
}

fn revocation_request() -> Command {
    let (by, reason) = ("ops".to_owned(), "upgrade".to_owned());
    Command::Lock(LockOp::RequestRevocation { name: NAME, by, reason })
}

/// A watch of the lock with this filter.
fn spec(concern: EventFilter, start: Revision) -> WatchSpec {
    WatchSpec { concern, ..WatchSpec::of(Keyspace::Lock, KeyRange::Key(NAME), start) }
}

/// A watch of the events for the claim of a session.
fn own(session: u64, start: Revision) -> WatchSpec {
    spec(EventFilter::Claim(claim(session)), start)
}

impl TestHub {
    /// A lock with this number of claims, of which the first holds it.
    fn contended(claims: u64) -> Self {
        let mut world = Self::with_sessions(claims);
        world.apply((1..=claims).map(acquire).collect());
        world
    }

    /// Releases the lock on behalf of its holder.
    fn hand_over(&mut self) {
        let query = Query::Lock(LockQuery::Describe { name: NAME, skip: 0, limit: 0 });
        let Ok(QueryReply::Lock(LockReply::Described(info))) = self.state.source().read(&query) else {
            panic!("the lock is there");
        };
        let holder = &info.holders[0];
        let ClaimState::Holding { token, .. } = holder.state else { panic!("{holder:?} holds nothing") };
        let held = LockHold { name: NAME, claim: holder.claim, token };
        self.apply(vec![Command::Lock(LockOp::Release { holds: vec![held] })]);
    }

    /// Events that a watch of the lock got since the last call.
    fn lock_events(&mut self, tag: u64) -> Vec<String> {
        self.events(tag).iter().map(|event| event_text(&event.kind)).collect()
    }
}

fn event_text(kind: &EventKind) -> String {
    let EventKind::Lock(event) = kind else { panic!("{kind:?} is of no lock") };
    match &**event {
        LockEvent::Granted { claim, .. } => format!("granted {}", claim.session),
        LockEvent::Lost { claim, .. } => format!("lost {}", claim.session),
        LockEvent::Queued { claim, .. } => format!("queued {}", claim.session),
        LockEvent::RevocationRequested { by, .. } => format!("wanted by {by}"),
        other => panic!("{other:?} was not asked for"),
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_waiter_gets_only_events_of_its_own_claim() {
    let mut world = TestHub::contended(4);
    for tag in 1..=3 {
        world.watch(tag, own(tag, Revision(0)));
    }
    world.watch(9, spec(EventFilter::Everything, Revision(0)));
    world.hand_over();
    assert_eq!(world.lock_events(1), ["lost 1"]);
    assert_eq!(world.lock_events(2), ["granted 2"]);
    assert_eq!(world.lock_events(3), NOTHING);
    assert_eq!(world.lock_events(9), ["lost 1", "granted 2"], "whoever follows the lock hears everything");
}

#[test]
fn the_holder_gets_a_revocation_request() {
    let mut world = TestHub::contended(3);
    for tag in 1..=3 {
        world.watch(tag, own(tag, Revision(0)));
    }
    world.apply(vec![revocation_request()]);
    assert_eq!(world.lock_events(1), ["wanted by ops"]);
    assert_eq!((world.lock_events(2).len(), world.lock_events(3).len()), (0, 0));
}

/// The grant happened while the waiter was disconnected, so it comes from history.
#[test]
fn missed_events_of_the_claim_are_delivered() {
    let mut world = TestHub::contended(4);
    let start = world.hub.through.next();
    world.hand_over();
    world.apply(vec![revocation_request()]);
    for (tag, forget) in [(2, false), (3, true)] {
        if forget {
            world.hub.recent.reset(world.hub.through);
        }
        world.watch(tag, own(tag, start));
        world.catch_up();
    }
    assert_eq!(world.lock_events(2), ["granted 2", "wanted by ops"]);
    assert_eq!(world.lock_events(3), ["wanted by ops"], "whether it held then is not known");
    assert!(world.hub.cancel(at(2)) && world.hub.cancel(at(3)));
    world.apply(vec![revocation_request()]);
    assert!(world.out.is_empty(), "nobody listens any more");
}

#[test]
fn observers_get_changes_of_holders_only() {
    let mut world = TestHub::contended(3);
    let start = world.hub.through.next();
    world.watch(1, spec(EventFilter::Holders, Revision(0)));
    let leave = Command::Lock(LockOp::Cancel { name: NAME, claim: claim(3) });
    world.apply(vec![leave, acquire(3)]);
    assert!(world.hub.through > start, "the queue has changed twice");
    assert_eq!(world.lock_events(1), NOTHING);
    world.hand_over();
    assert_eq!(world.lock_events(1), ["lost 1", "granted 2"]);
    world.watch(2, spec(EventFilter::Holders, start));
    world.catch_up();
    assert_eq!(world.lock_events(2), ["lost 1", "granted 2"]);
    assert!(world.hub.cancel(at(1)) && world.hub.cancel(at(2)));
    world.hand_over();
    assert!(world.out.is_empty(), "nobody listens any more");
}

#[test]
fn a_watch_of_a_session_gets_the_events_of_its_claims_only() {
    let mut world = TestHub::contended(3);
    let start = world.hub.through.next();
    let of_session = |start| WatchSpec {
        concern: EventFilter::Session(SessionId(2)),
        ..WatchSpec::of(Keyspace::Lock, KeyRange::prefix(b""), start)
    };
    world.watch(1, of_session(Revision(0)));
    world.apply(vec![revocation_request()]);
    world.hand_over();
    world.hand_over();
    assert_eq!(world.lock_events(1), ["granted 2", "lost 2"]);
    world.watch(2, of_session(start));
    world.catch_up();
    assert_eq!(world.lock_events(2), ["granted 2", "lost 2"]);
    assert!(world.hub.cancel(at(1)) && world.hub.cancel(at(2)));
    world.apply(vec![acquire(2)]);
    assert!(world.out.is_empty(), "nobody listens any more");
}
