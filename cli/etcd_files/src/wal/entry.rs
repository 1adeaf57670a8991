//! Classifies the request in a log entry by what it can change.

use super::alarms::AlarmChange;
use prost::Message;
use prost::encoding::decode_varint;

/// Field of `etcdserverpb.InternalRaftRequest` that has an `AlarmRequest`.
const ALARM_FIELD: u64 = 10;
/// `etcdserverpb.AlarmType.NONE`.
const NO_ALARM: i32 = 0;
/// `etcdserverpb.AlarmType.CORRUPT`.
const CORRUPT: i32 = 2;
/// `etcdserverpb.AlarmRequest.ACTIVATE`.
const ACTIVATE: i32 = 1;
/// `etcdserverpb.AlarmRequest.DEACTIVATE`.
const DEACTIVATE: i32 = 2;

/// The data that an entry changes if it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryEffect {
    /// A read, a login, a change of members, or a compaction, without which only more history is kept.
    Harmless,
    /// A put, a deletion or a transaction. Transactions that only read are not logged.
    Keys,
    /// The grant of the lease with this id.
    Grant(i64),
    /// The revocation or expiry of the lease with this id.
    Revoke(i64),
    /// A change of a user or a role.
    Users,
    /// Authentication is turned on or off.
    SetAuth { enabled: bool },
    /// An alarm is disarmed.
    Unfreeze,
    /// A write of the v2 API, whose keys are never in the database.
    V2Write,
    /// The entry is missing, or has an unknown request.
    Unknown,
}

/// `etcdserverpb.Request`, of the v2 API.
#[derive(Message)]
struct V2Request {
    #[prost(string, tag = 2)]
    method: String,
    #[prost(bytes = "vec", tag = 3)]
    path: Vec<u8>,
}

/// `etcdserverpb.LeaseGrantRequest`.
#[derive(Message)]
struct GrantMessage {
    #[prost(int64, tag = 2)]
    id: i64,
}

/// `etcdserverpb.LeaseRevokeRequest`.
#[derive(Message)]
struct RevokeMessage {
    #[prost(int64, tag = 1)]
    id: i64,
}

/// `etcdserverpb.AlarmRequest`.
#[derive(Message)]
struct AlarmRequestMessage {
    #[prost(int32, tag = 1)]
    action: i32,
    #[prost(uint64, tag = 2)]
    member_id: u64,
    #[prost(int32, tag = 3)]
    alarm: i32,
}

/// Returns the change of an alarm that an `etcdserverpb.InternalRaftRequest` asks for.
pub fn alarm_request(data: &[u8]) -> Option<AlarmChange> {
    let (ALARM_FIELD, request) = request_field(data)? else { return None };
    let AlarmRequestMessage { action, member_id, alarm } = AlarmRequestMessage::decode(request).ok()?;
    match (action, alarm) {
        (ACTIVATE, CORRUPT) => Some(AlarmChange::Frozen(member_id)),
        (DEACTIVATE, NO_ALARM) => Some(AlarmChange::Withdrawn(member_id)),
        (DEACTIVATE, _) => Some(AlarmChange::Disarmed(member_id)),
        _ => None,
    }
}

impl EntryEffect {
    /// Classifies an `etcdserverpb.InternalRaftRequest`, or a bare request of the v2 API.
    pub fn of(data: &[u8]) -> Self {
        // Each new leader appends an empty entry.
        if data.is_empty() { Self::Harmless } else { Self::of_request(data).unwrap_or(Self::Unknown) }
    }

    fn of_request(data: &[u8]) -> Option<Self> {
        let (field, request) = request_field(data)?;
        Some(match field {
            // In a bare request of the v2 API, this field is the name of the method.
            2 if request.iter().all(u8::is_ascii_uppercase) => Self::of_v2(data)?,
            2 => Self::of_v2(request)?,
            4..=6 => Self::Keys,
            8 => Self::Grant(GrantMessage::decode(request).ok()?.id),
            9 => Self::Revoke(RevokeMessage::decode(request).ok()?.id),
            ALARM_FIELD => match AlarmRequestMessage::decode(request).ok()? {
                AlarmRequestMessage { action: DEACTIVATE, .. } => Self::Unfreeze,
                _ => Self::Harmless,
            },
            1000 => Self::SetAuth { enabled: true },
            1011 => Self::SetAuth { enabled: false },
            1100 | 1101 | 1103..=1105 | 1200 | 1201 | 1203 | 1204 => Self::Users,
            // A range, a compaction, and a checkpoint of leases.
            3 | 7 | 11 => Self::Harmless,
            // A login, and the reads of the status of authentication, of users and of roles.
            1012 | 1013 | 1102 | 1106 | 1107 | 1202 => Self::Harmless,
            // The cluster's version, a member's attributes, and a downgrade.
            1300..=1302 => Self::Harmless,
            _ => Self::Unknown,
        })
    }

    fn of_v2(request: &[u8]) -> Option<Self> {
        // etcd keeps its members below /0, and the clients' keys below /1.
        let request = V2Request::decode(request).ok()?;
        let is_write = matches!(request.method.as_str(), "PUT" | "POST") && request.path.starts_with(b"/1/");
        Some(if is_write { Self::V2Write } else { Self::Harmless })
    }
}

/// Returns the number and the bytes of the first protobuf field that is neither the request's id nor its header.
///
/// A derived decoder would skip an unknown request, which must not pass as harmless.
fn request_field(mut data: &[u8]) -> Option<(u64, &[u8])> {
    const VARINT: u64 = 0;
    const LENGTH_DELIMITED: u64 = 2;
    const ID_FIELD: u64 = 1;
    const HEADER_FIELD: u64 = 100;

    loop {
        let key = decode_varint(&mut data).ok()?;
        let number = decode_varint(&mut data).ok()?;
        match (key >> 3, key & 7) {
            (ID_FIELD, VARINT) => {}
            (HEADER_FIELD, LENGTH_DELIMITED) => data = data.get(usize::try_from(number).ok()?..)?,
            (field, LENGTH_DELIMITED) => return Some((field, data.get(..usize::try_from(number).ok()?)?)),
            _ => return None,
        }
    }
}
