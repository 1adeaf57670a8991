//! The stored form of outcomes. Results that are too large are left out, and the keys that rejections name are
//! truncated, see [`codec::outcome`](crate::codec::outcome).

use crate::codec::outcome::{EmptyIfLarge, EstimateSize, NotStored, TruncatedName};
use crate::codec::{Codec, FieldCodec, FollowedByZero, RecordReader, RecordWriter, impl_codec};
use bytes::Bytes;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::{
    CommandReply, CommandResult, KeyValue, KvOpReply, MembershipObstacle, RangeReply, Rejection, ReplyBody,
    TokenScope, TxnReply,
};

const FORMAT: u8 = 1;

/// Encodes an outcome.
pub(crate) fn encode(outcome: &CommandResult) -> Bytes {
    let mut writer = RecordWriter::new(FORMAT, 32);
    writer.flag(outcome.is_ok());
    match outcome {
        Ok(reply) => reply.write(&mut writer),
        Err(Rejection::Denied(_)) => Rejection::from(AuthRejection::PermissionDenied).write(&mut writer),
        Err(rejection) => rejection.write(&mut writer),
    }
    writer.finish()
}

/// Decodes an outcome.
pub(crate) fn decode(record: &Bytes) -> CommandResult {
    let mut reader = RecordReader::new("outcome", FORMAT, record);
    let outcome =
        if reader.flag() { Ok(CommandReply::read(&mut reader)) } else { Err(Rejection::read(&mut reader)) };
    reader.end();
    outcome
}

impl_codec! { struct CommandReply { revision, index, repeated as NotStored, key_reused as NotStored, body } }

impl_codec! { enum ReplyBody: "reply" {
    // The list of members is not stored; a client that repeats the request can query it.
    0 => Done | Members,
    1 => Txn(reply),
    2 => Tree(reply),
    3 => SessionOpened { session, timeout_ms },
    4 => Expired { ended as EmptyIfLarge },
    16 => Lock(reply),
    17 => Pool(reply),
    never SessionConnected
} }

impl_codec! { struct TxnReply { succeeded, results as EmptyIfLarge } }

impl_codec! { enum KvOpReply: "result" {
    0 => Range(reply),
    1 => Put { previous },
    2 => Delete { deleted, previous },
    3 => Txn(reply),
    4 => Update { value },
    5 => PutSequential { key },
} }

impl_codec! { struct RangeReply { records, more, count } }

impl_codec! { struct KeyValue { key, value, create_revision, mod_revision, version, owner } }

impl EstimateSize for KvOpReply {
    fn estimated_bytes(&self) -> usize {
        const OVERHEAD: usize = 8;
        let key_value = |kv: &KeyValue| kv.key.len() + kv.value.len() + 5 * OVERHEAD;
        let content = match self {
            Self::Range(reply) => reply.records.iter().map(key_value).sum(),
            Self::Put { previous } => previous.as_ref().map_or(0, key_value),
            Self::Delete { previous, .. } => previous.iter().map(key_value).sum(),
            Self::Txn(reply) => reply.results.iter().map(Self::estimated_bytes).sum(),
            Self::Update { value } => value.len(),
            Self::PutSequential { key } => key.len(),
        };
        content + OVERHEAD
    }
}

impl_codec! { enum Rejection: "refusal" {
    0 => KeyEmpty,
    1 => TooLarge { what as KnownText, size, limit },
    2 => DuplicateKey { key as TruncatedName },
    3 => KeyNotFound { key as TruncatedName },
    4 => KeyExists { key as TruncatedName },
    5 => BadValue { key as TruncatedName, reason as KnownText },
    6 => Compacted { asked, oldest },
    7 => FutureRevision { asked, current },
    8 => SessionNotFound { session as FollowedByZero },
    9 => SessionExists { session as FollowedByZero },
    10 => StaleSequence { sequence, acked_up_to },
    11 => WindowFull { sequence, window_end },
    12 => Fenced { scope, token },
    13 => Tree(error),
    14 => MemberNotFound { node as FollowedByZero },
    16 => MembershipRefused { obstacle, reason },
    17 => Auth(error),
    32 => Lock(error),
    33 => Pool(error),
    34 => Quota(error),
    35 => EtcdMove(reason),
    old 15 => read_refused_change,
    never Denied | Paused | Frozen | Succeeded | DeadlinePassed
} }

/// A rejected change of the members, written by releases that did not tell the reasons apart.
fn read_refused_change(reader: &mut RecordReader<'_>) -> Rejection {
    Rejection::MembershipRefused { obstacle: MembershipObstacle::Other, reason: reader.text() }
}

impl_codec! { number MembershipObstacle: "obstacle" => |number: u8| Some(MembershipObstacle::from_number(number.into())) }

impl_codec! { enum TokenScope: "scope of a token" {
    0 => Key(key as TruncatedName),
    1 => Node(path as TruncatedName),
    2 => Lock(name as TruncatedName),
    3 => Election(name as TruncatedName),
    4 => Shard { pool as TruncatedName, shard as TruncatedName },
} }

/// Encodes a rejection as its position in the list of all rejections of this type.
impl Codec for AuthRejection {
    fn write(&self, writer: &mut RecordWriter) {
        let place = Self::ALL.iter().position(|one| one == self);
        writer.number(place.expect("ALL holds all, as its test proves") as u64);
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        match usize::try_from(reader.number()).ok().and_then(|place| Self::ALL.get(place)) {
            Some(error) => *error,
            None => reader.fail("unknown refusal of authentication"),
        }
    }
}

/// Texts of rejections. A text that is not (or no longer) in this list is read as the first one.
const TEXTS: [&str; 24] = [
    "something",
    "bytes of the key",
    "bytes of the value",
    "bytes of the value after appending",
    "bytes of the removed records to return",
    "bytes of the idempotency key",
    "bytes of the principal's name",
    "bytes that describe the member",
    "bytes of the user's name",
    "bytes of the role's name",
    "bytes of the password's hash",
    "bytes of the secret",
    "number of the user's roles",
    "number of the role's permissions",
    "number of keys to delete at once",
    "number of operations and comparisons",
    "number of writes in a read-only transaction",
    "number of guards",
    "number of sessions",
    "depth of nested transactions",
    "session id",
    "bytes of the quota's name",
    crate::kv::update::OVERFLOW,
    crate::kv::update::NOT_A_NUMBER,
];

/// Encoding of a text as its position in [`TEXTS`].
struct KnownText;

impl FieldCodec<&'static str> for KnownText {
    fn write(text: &&'static str, writer: &mut RecordWriter) {
        writer.text(text);
    }

    fn read(reader: &mut RecordReader<'_>) -> &'static str {
        let text = reader.text();
        TEXTS.into_iter().find(|known| *known == text).unwrap_or(TEXTS[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::ids::{Index, Revision};
    use oarlock_types::limits::OUTCOME_BYTES_MAX;

    fn round_trip(outcome: CommandResult) {
        assert_eq!(decode(&encode(&outcome)), outcome);
    }

    #[test]
    fn large_results_are_left_out() {
        let reply = |results| {
            let body = ReplyBody::Txn(TxnReply { succeeded: true, results });
            Ok(CommandReply {
                revision: Revision(300),
                index: Index(7),
                repeated: false,
                key_reused: false,
                body,
            })
        };
        let value = Bytes::from(vec![b'v'; OUTCOME_BYTES_MAX]);
        let stored = encode(&reply(vec![KvOpReply::Update { value }]));
        assert!(stored.len() < 16, "{}", stored.len());
        assert_eq!(decode(&stored), reply(Vec::new()));
    }

    #[test]
    fn all_that_refusals_say_is_remembered() {
        AuthRejection::ALL.into_iter().for_each(|error| round_trip(Err(Rejection::Auth(error))));
        for text in TEXTS {
            round_trip(Err(Rejection::TooLarge { what: text, size: 2, limit: 1 }));
            round_trip(Err(Rejection::BadValue { key: Bytes::from_static(b"key"), reason: text }));
        }
    }
}
