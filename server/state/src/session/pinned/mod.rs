//! Tests of the bytes of every outcome. They are stored and count in the digest, so members of two releases must write
//! the same ones. Each subject has a file for its own.

mod lock;
mod pool;
mod tree;

use crate::session::outcome::{decode, encode};
use bytes::Bytes;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::{
    CommandReply, CommandResult, KeyValue, KvOpReply, MembershipObstacle, RangeReply, Rejection, ReplyBody,
    TokenScope, TxnReply,
};
use oarlock_types::ids::{Index, MemberId, Revision, SessionId};
use oarlock_types::limits::OUTCOME_KEY_BYTES_MAX;

/// Rejections, each with the bytes that follow the mark of a rejection.
type Refusals = Vec<(Rejection, &'static [u8])>;

const SESSION: SessionId = SessionId(7);
const TOKEN: Revision = Revision(300);

fn reply(body: ReplyBody) -> CommandResult {
    Ok(CommandReply { revision: TOKEN, index: Index(7), repeated: false, key_reused: false, body })
}

fn replies_are(cases: Vec<(ReplyBody, &[u8])>) {
    for (body, bytes) in cases {
        let record = encode(&reply(body.clone()));
        assert_eq!(record.strip_prefix(b"\x01\x01\xac\x02\x07"), Some(bytes), "{body:?}");
        assert_eq!(decode(&record), reply(body));
    }
}

/// Checks the bytes of rejections with this name, and that long names are cut.
fn named_refusals_are(cases: fn(Bytes) -> Refusals) {
    refusals_are(cases(Bytes::from_static(b"k")));
    let long = Bytes::from(vec![b'n'; 4 * OUTCOME_KEY_BYTES_MAX]);
    let cut = long.slice(..OUTCOME_KEY_BYTES_MAX);
    for ((of_long, _), (of_cut, _)) in cases(long).into_iter().zip(cases(cut)) {
        assert_eq!(encode(&Err(of_long)), encode(&Err(of_cut.clone())), "{of_cut:?}");
    }
}

/// Checks a reason that is stored by its number, after these bytes.
fn reason_is(error: Rejection, before: &[u8], number: u8) {
    assert_eq!(encode(&Err(error.clone())), [b"\x01\0", before, &[number]].concat());
    assert_eq!(decode(&encode(&Err(error.clone()))), Err(error));
}

/// Checks that a reply is stored without its list if that is long.
fn long_list_is_left_out<T: Clone>(item: T, reply_of: impl Fn(Vec<T>) -> ReplyBody) {
    let stored = |items| encode(&reply(reply_of(items)));
    assert_eq!(stored(vec![item; 10_000]), stored(Vec::new()));
}

fn refusals_are(cases: Refusals) {
    for (refusal, bytes) in cases {
        let record = encode(&Err(refusal.clone()));
        assert_eq!(record.strip_prefix(b"\x01\0"), Some(bytes), "{refusal:?}");
        assert_eq!(decode(&record), Err(refusal));
    }
}

#[test]
fn replies_are_pinned() {
    let x = || Bytes::from_static(b"x");
    let record = || KeyValue {
        key: x(),
        value: Bytes::from_static(b"v"),
        create_revision: Revision(2),
        mod_revision: TOKEN,
        version: 3,
        owner: SESSION,
    };
    let inner = TxnReply { succeeded: false, results: vec![KvOpReply::Update { value: x() }] };
    let results = vec![
        KvOpReply::Range(RangeReply { records: vec![record(), record()], more: true, count: 9 }),
        KvOpReply::Put { previous: None },
        KvOpReply::Put { previous: Some(record()) },
        KvOpReply::Delete { deleted: 5, previous: vec![record()] },
        KvOpReply::Txn(inner),
        KvOpReply::PutSequential { key: x() },
    ];
    let txn: &[u8] = b"\x01\x01\x06\
        \0\x02\x01x\x01v\x02\xac\x02\x03\x07\x01x\x01v\x02\xac\x02\x03\x07\x01\x09\
        \x01\0\
        \x01\x01\x01x\x01v\x02\xac\x02\x03\x07\
        \x02\x05\x01\x01x\x01v\x02\xac\x02\x03\x07\
        \x03\0\x01\x04\x01x\
        \x05\x01x";
    replies_are(vec![
        (ReplyBody::Done, b"\0"),
        (ReplyBody::Txn(TxnReply { succeeded: true, results }), txn),
        (ReplyBody::SessionOpened { session: SESSION, timeout_ms: 300 }, b"\x03\x07\xac\x02"),
        (ReplyBody::Expired { ended: vec![SESSION, SessionId(8)] }, b"\x04\x02\x07\x08"),
    ]);
}

fn refusals(key: Bytes) -> Refusals {
    let (k, asked) = (|| key.clone(), Revision(3));
    let fenced = |scope| Rejection::Fenced { scope, token: TOKEN };
    let refused = |obstacle| Rejection::MembershipRefused { obstacle, reason: "r".to_owned() };
    vec![
        (Rejection::KeyEmpty, b"\0"),
        (
            Rejection::TooLarge { what: "number of guards", size: 300, limit: 1 },
            b"\x01\x10number of guards\xac\x02\x01",
        ),
        (Rejection::DuplicateKey { key: k() }, b"\x02\x01k"),
        (Rejection::KeyNotFound { key: k() }, b"\x03\x01k"),
        (Rejection::KeyExists { key: k() }, b"\x04\x01k"),
        (Rejection::BadValue { key: k(), reason: "session id" }, b"\x05\x01k\x0asession id"),
        (Rejection::Compacted { asked, oldest: TOKEN }, b"\x06\x03\xac\x02"),
        (Rejection::FutureRevision { asked, current: TOKEN }, b"\x07\x03\xac\x02"),
        (Rejection::SessionNotFound { session: SESSION }, b"\x08\x07\0"),
        (Rejection::SessionExists { session: SESSION }, b"\x09\x07\0"),
        (Rejection::StaleSequence { sequence: 1, acked_up_to: 2 }, b"\x0a\x01\x02"),
        (Rejection::WindowFull { sequence: 3, window_end: 4 }, b"\x0b\x03\x04"),
        (fenced(TokenScope::Key(k())), b"\x0c\0\x01k\xac\x02"),
        (fenced(TokenScope::Node(k())), b"\x0c\x01\x01k\xac\x02"),
        (fenced(TokenScope::Lock(k())), b"\x0c\x02\x01k\xac\x02"),
        (fenced(TokenScope::Election(k())), b"\x0c\x03\x01k\xac\x02"),
        (fenced(TokenScope::Shard { pool: k(), shard: k() }), b"\x0c\x04\x01k\x01k\xac\x02"),
        (Rejection::MemberNotFound { node: MemberId(2) }, b"\x0e\x02\0"),
        (refused(MembershipObstacle::Other), b"\x10\0\x01r"),
        (refused(MembershipObstacle::NotNow), b"\x10\x07\x01r"),
        (Rejection::Auth(AuthRejection::NoToken), b"\x11\0"),
        (Rejection::Auth(AuthRejection::InvalidManagement), b"\x11\x0f"),
    ]
}

#[test]
fn refusals_are_pinned() {
    named_refusals_are(refusals);
}

/// Rejections of earlier releases, which are read but no longer written.
#[test]
fn an_old_refusal_is_read() {
    let refused =
        Rejection::MembershipRefused { obstacle: MembershipObstacle::Other, reason: "r".to_owned() };
    assert_eq!(decode(&Bytes::from_static(b"\x01\0\x0f\x01r")), Err(refused));
}

/// Results that are useless or outdated in a repeated reply take no bytes.
#[test]
fn what_is_left_out_is_pinned() {
    assert_eq!(encode(&reply(ReplyBody::Members(Vec::new()))), b"\x01\x01\xac\x02\x07\0".as_slice());
    long_list_is_left_out(SESSION, |ended| ReplyBody::Expired { ended });
}
