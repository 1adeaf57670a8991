//! Tests of the mailbox.

use super::*;
use crate::core::request::{Consistency, MemberRequest};
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::{Caller, Query, SessionId};
use std::sync::atomic::AtomicUsize;

fn small() -> Mailbox {
    Mailbox::new(MailboxLimits {
        requests: 2,
        request_bytes: 4096,
        peer_messages: 1,
        peer_bytes: 100,
        rate: 0,
    })
}

fn ask(mailbox: &Mailbox, count: usize) -> Result<(), Refusal> {
    put(mailbox, &Caller::Anonymous, &vec![MemberRequest::Status; count])
}

fn put(mailbox: &Mailbox, caller: &Caller, requests: &[MemberRequest]) -> Result<(), Refusal> {
    let tagged = (1..).zip(requests).map(|(tag, request)| TaggedRequest::new(tag, request.clone()));
    let tagged: Vec<TaggedRequest> = tagged.collect();
    mailbox.put_requests(
        1,
        Tenant { caller, from: None, client: 0 },
        BundleLoad::of(&tagged),
        tagged.into_iter(),
    )
}

#[test]
fn keep_alives_find_room_when_nothing_else_does_and_all_stay_in_order() {
    let mailbox = small();
    ask(&mailbox, 2).expect("two fit");
    assert!(matches!(ask(&mailbox, 1), Err(Refusal::Busy { .. })));
    let alive = MemberRequest::KeepAlive { session: SessionId(7) };
    put(&mailbox, &Caller::Anonymous, &[alive.clone(), alive.clone()]).expect("they have room of their own");
    let both = [alive, MemberRequest::Status];
    assert!(matches!(put(&mailbox, &Caller::Anonymous, &both), Err(Refusal::Busy { .. })));
    let vital = |mail: &MailboxMessage| {
        matches!(
            mail,
            MailboxMessage::Input(CoreInput::Request { request: MemberRequest::KeepAlive { .. }, .. })
        )
    };
    let taken: Vec<bool> = mailbox.take(MailboxBatch::default(), 0).requests.iter().map(vital).collect();
    assert_eq!(taken, [false, false, true, true]);
    put(&mailbox, &Caller::Anonymous, &both).expect("empty again");
}

#[test]
fn reads_of_many_keys_fill_half() {
    let limits = MailboxLimits { requests: 4, ..MailboxLimits::default() };
    let mailbox = Mailbox::new(limits);
    let query = Query::Range(RangeQuery::of(KeyRange::prefix(b"a")));
    let wide = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
    put(&mailbox, &Caller::Server, &[wide.clone(), wide.clone()]).expect("half of it");
    assert!(matches!(put(&mailbox, &Caller::Server, &[wide]), Err(Refusal::Busy { .. })));
    put(&mailbox, &Caller::Server, &[MemberRequest::Status, MemberRequest::Status]).expect("the other half");
}

#[test]
fn a_tenant_that_has_more_than_its_share_is_refused_and_its_neighbour_is_not() {
    let limits = MailboxLimits { requests: 16, ..MailboxLimits::default() };
    let mailbox = Mailbox::new(limits);
    let (app, other) = (Caller::user("app", 1), Caller::user("other", 1));
    put(&mailbox, &app, &vec![MemberRequest::Status; 14]).expect("it is alone");
    put(&mailbox, &other, &[MemberRequest::Status]).expect("there is room");
    assert!(matches!(put(&mailbox, &app, &[MemberRequest::Status]), Err(Refusal::OverShare { .. })));
    assert_eq!(mailbox.refused_counts().shares.load(Relaxed), 1);
    put(&mailbox, &other, &[MemberRequest::Status]).expect("its share is free");
    // Keep-alives have a budget of their own.
    put(&mailbox, &app, &[MemberRequest::KeepAlive { session: SessionId(1) }]).expect("another lane");
}

#[test]
fn a_tenant_over_its_rate_is_refused_and_its_sessions_live() {
    let mailbox = Mailbox::new(MailboxLimits { rate: 2, ..MailboxLimits::default() });
    let (app, other) = (Caller::user("app", 1), Caller::user("other", 1));
    put(&mailbox, &app, &[MemberRequest::Status, MemberRequest::Status]).expect("a second's worth");
    assert!(matches!(put(&mailbox, &app, &[MemberRequest::Status]), Err(Refusal::OverRate { .. })));
    assert_eq!(mailbox.refused_counts().rates.load(Relaxed), 1);
    put(&mailbox, &app, &[MemberRequest::KeepAlive { session: SessionId(1) }]).expect("it does not count");
    put(&mailbox, &other, &[MemberRequest::Status]).expect("it has made none");
    mailbox.take(MailboxBatch::default(), 500_000);
    put(&mailbox, &app, &[MemberRequest::Status]).expect("half a second later");
}

#[test]
fn a_full_lane_refuses_whole_batches_and_says_so() {
    let mailbox = small();
    ask(&mailbox, 1).expect("one fits");
    assert!(matches!(ask(&mailbox, 2), Err(Refusal::Busy { .. })));
    assert_eq!(mailbox.refused_counts().requests.load(Relaxed), 2);
    assert_eq!(mailbox.take(MailboxBatch::default(), 0).requests.len(), 1);
    ask(&mailbox, 2).expect("empty again");
}

#[test]
fn peers_are_dropped_not_refused() {
    let mailbox = small();
    assert_eq!(mailbox.put_peer(MemberId(2), vec![Envelope::default()], 10), 0);
    assert_eq!(mailbox.put_peer(MemberId(2), vec![Envelope::default()], 10), 1);
    mailbox.put_own(CoreInput::Tick);
    let batch = mailbox.take(MailboxBatch::default(), 0);
    assert_eq!((batch.peers.len(), batch.own.len()), (1, 1));
}

#[test]
fn the_bell_rings_once_per_batch() {
    let mailbox = small();
    let rings = Arc::new(AtomicUsize::new(0));
    let counted = rings.clone();
    mailbox.set_waker(Box::new(move || {
        counted.fetch_add(1, Relaxed);
    }));
    ask(&mailbox, 1).expect("fits");
    ask(&mailbox, 1).expect("fits");
    assert_eq!(rings.load(Relaxed), 1);
    assert!(!mailbox.take(MailboxBatch::default(), 0).is_empty());
    mailbox.put_own(CoreInput::Tick);
    assert_eq!(rings.load(Relaxed), 2);
}

#[test]
fn a_closed_mailbox_refuses_requests_only() {
    let mailbox = small();
    mailbox.close();
    assert_eq!(ask(&mailbox, 1), Err(Refusal::ShuttingDown));
    mailbox.put(MailboxMessage::Close { conn: 1 });
    mailbox.put_own(CoreInput::Shutdown);
    assert_eq!(mailbox.take(MailboxBatch::default(), 0).own.len(), 1);
}
