//! etcd's buckets, and the encoding of their records. Values are protobuf messages; other numbers are big endian.

use crate::{EtcdLease, EtcdPermission, EtcdRole, EtcdRow, EtcdUser, RowChange, damaged};
use bytes::Bytes;
use oarlock_types::command::KeyValue;
use oarlock_types::{Revision, SessionId};
use prost::Message;
use std::io;

/// Names of the buckets.
pub mod bucket {
    pub const ALARMS: &str = "alarm";
    pub const AUTH: &str = "auth";
    pub const CLUSTER: &str = "cluster";
    pub const LEASES: &str = "lease";
    pub const MEMBERS: &str = "members";
    pub const META: &str = "meta";
    pub const REMOVED_MEMBERS: &str = "members_removed";
    pub const ROLES: &str = "authRoles";
    pub const ROWS: &str = "key";
    pub const USERS: &str = "authUsers";
}

// Keys of the bucket `meta`.
pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub const STORAGE_VERSION: &[u8] = b"storageVersion";

// Keys of the bucket `auth`.
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
pub const AUTH_REVISION: &[u8] = b"authRevision";

/// `etcdserverpb.AlarmType.NOSPACE`.
pub const ALARM_NO_SPACE: i32 = 1;
/// `etcdserverpb.AlarmType.CORRUPT`.
pub const ALARM_CORRUPT: i32 = 2;

/// Highest revision or version, because etcd's numbers are signed.
pub const NUMBER_MAX: u64 = i64::MAX as u64;

/// A key of a bucket, and its value.
pub type BucketRecord = (Vec<u8>, Vec<u8>);

/// `mvccpb.KeyValue`.
#[derive(Message)]
struct KeyValueMessage {
    #[prost(bytes = "bytes", tag = 1)]
    key: Bytes,
    #[prost(uint64, tag = 2)]
    create_revision: u64,
    #[prost(uint64, tag = 3)]
    mod_revision: u64,
    #[prost(uint64, tag = 4)]
    version: u64,
    #[prost(bytes = "bytes", tag = 5)]
    value: Bytes,
    #[prost(uint64, tag = 6)]
    lease: u64,
}

/// `leasepb.Lease`, without the remaining time, which only an optional checkpoint stores.
#[derive(Message)]
struct LeaseMessage {
    #[prost(int64, tag = 1)]
    id: i64,
    #[prost(int64, tag = 2)]
    ttl_seconds: i64,
}

/// `authpb.User`.
#[derive(Message)]
struct UserMessage {
    #[prost(bytes = "vec", tag = 1)]
    name: Vec<u8>,
    #[prost(bytes = "bytes", tag = 2)]
    password_hash: Bytes,
    #[prost(bytes = "vec", repeated, tag = 3)]
    roles: Vec<Vec<u8>>,
    #[prost(message, optional, tag = 4)]
    options: Option<UserOptionsMessage>,
}

/// `authpb.UserAddOptions`.
#[derive(Message)]
struct UserOptionsMessage {
    #[prost(bool, tag = 1)]
    no_password: bool,
}

/// `authpb.Role`.
#[derive(Message)]
struct RoleMessage {
    #[prost(bytes = "vec", tag = 1)]
    name: Vec<u8>,
    #[prost(message, repeated, tag = 2)]
    permissions: Vec<PermissionMessage>,
}

/// `authpb.Permission`.
#[derive(Message)]
struct PermissionMessage {
    #[prost(int32, tag = 1)]
    access: i32,
    #[prost(bytes = "bytes", tag = 2)]
    key: Bytes,
    #[prost(bytes = "bytes", tag = 3)]
    range_end: Bytes,
}

/// `etcdserverpb.AlarmMember`.
#[derive(Message)]
struct AlarmMessage {
    #[prost(uint64, tag = 1)]
    member_id: u64,
    #[prost(int32, tag = 2)]
    alarm: i32,
}

/// The key of a row, or the value of a compaction mark: revision, `_`, sub, and `t` for a deletion.
#[derive(Clone, Copy, Debug)]
pub struct RowKey {
    pub revision: Revision,
    pub sub: u32,
    pub is_deletion: bool,
}

impl RowKey {
    /// Returns the lowest key of a revision.
    pub fn first_of(revision: Revision) -> Self {
        Self { revision, sub: 0, is_deletion: false }
    }

    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        let invalid = || damaged("a revision is invalid");
        let (revision, rest) = bytes.split_first_chunk().ok_or_else(invalid)?;
        let (sub, suffix) =
            rest.strip_prefix(b"_").and_then(<[u8]>::split_first_chunk).ok_or_else(invalid)?;

        let revision = Revision(u64::from_be_bytes(*revision));
        let sub = u32::try_from(u64::from_be_bytes(*sub)).map_err(|_| invalid())?;
        if revision.get() > NUMBER_MAX || !matches!(suffix, b"" | b"t") {
            return Err(invalid());
        }
        Ok(Self { revision, sub, is_deletion: suffix == b"t" })
    }

    pub fn encode(self) -> Vec<u8> {
        let suffix: &[u8] = if self.is_deletion { b"t" } else { b"" };
        [&self.revision.get().to_be_bytes()[..], b"_", &u64::from(self.sub).to_be_bytes(), suffix].concat()
    }
}

/// Checks that etcd could have written this row after the one with the `previous` revision and sub.
pub fn check_row(row: &EtcdRow, previous: (Revision, u32)) -> Result<(), String> {
    let problem = match &row.change {
        _ if !(1..=NUMBER_MAX).contains(&row.revision.get()) => "is outside etcd's revisions",
        _ if (row.revision, row.sub) <= previous => "is repeated or out of order",
        RowChange::Put(KeyValue { key, .. }) | RowChange::Delete(key) if key.is_empty() => "has no key",
        RowChange::Put(put) if put.mod_revision != row.revision => "has another mod_revision",
        RowChange::Put(put) if !(Revision(1)..=row.revision).contains(&put.create_revision) => {
            "has an invalid create_revision"
        }
        RowChange::Put(put) if !(1..=NUMBER_MAX).contains(&put.version) => "has an invalid version",
        _ => return Ok(()),
    };
    Err(format!("change {} of revision {} {problem}", row.sub, row.revision))
}

/// Decodes a row into memory of its own. Returns `None` for the empty row that only raises the revision.
pub fn decode_row(key: &[u8], value: &[u8]) -> io::Result<Option<EtcdRow>> {
    let RowKey { revision, sub, is_deletion } = RowKey::decode(key)?;
    if value.is_empty() && !is_deletion {
        return Ok(None);
    }

    let message = KeyValueMessage::decode(value)
        .map_err(|_| damaged(format_args!("change {sub} of revision {revision} cannot be decoded")))?;
    let change = if is_deletion {
        RowChange::Delete(message.key)
    } else {
        RowChange::Put(KeyValue {
            key: message.key,
            value: message.value,
            create_revision: Revision(message.create_revision),
            mod_revision: Revision(message.mod_revision),
            version: message.version,
            owner: SessionId(message.lease),
        })
    };
    Ok(Some(EtcdRow { revision, sub, change }))
}

pub fn encode_row(row: &EtcdRow) -> BucketRecord {
    let message = match &row.change {
        RowChange::Delete(key) => KeyValueMessage { key: key.clone(), ..Default::default() },
        RowChange::Put(put) => KeyValueMessage {
            key: put.key.clone(),
            create_revision: put.create_revision.get(),
            mod_revision: put.mod_revision.get(),
            version: put.version,
            value: put.value.clone(),
            lease: put.owner.get(),
        },
    };
    let is_deletion = matches!(row.change, RowChange::Delete(_));
    (RowKey { revision: row.revision, sub: row.sub, is_deletion }.encode(), message.encode_to_vec())
}

pub fn decode_lease(key: &[u8], value: &[u8]) -> io::Result<EtcdLease> {
    match LeaseMessage::decode(value) {
        Ok(LeaseMessage { id, ttl_seconds }) if id != 0 && key == id.to_be_bytes() => {
            Ok(EtcdLease { id, ttl_seconds })
        }
        _ => Err(damaged("a lease is invalid")),
    }
}

pub fn encode_lease(lease: &EtcdLease) -> BucketRecord {
    let message = LeaseMessage { id: lease.id, ttl_seconds: lease.ttl_seconds };
    (lease.id.to_be_bytes().into(), message.encode_to_vec())
}

pub fn decode_user(key: &[u8], value: &[u8]) -> io::Result<EtcdUser> {
    let message = UserMessage::decode(value).ok().filter(|user| user.name == key);
    let message = message.ok_or_else(|| damaged("a user is invalid"))?;
    Ok(EtcdUser {
        name: decode_name("user", message.name)?,
        password_hash: message.password_hash,
        no_password: message.options.is_some_and(|options| options.no_password),
        roles: message.roles.into_iter().map(|role| decode_name("role", role)).collect::<io::Result<_>>()?,
    })
}

pub fn encode_user(user: &EtcdUser) -> BucketRecord {
    let mut message = UserMessage {
        name: user.name.clone().into(),
        password_hash: user.password_hash.clone(),
        roles: user.roles.iter().map(|role| role.clone().into()).collect(),
        options: Some(UserOptionsMessage { no_password: user.no_password }),
    };
    // etcd finds a user's role, also `root`, by binary search.
    message.roles.sort_unstable();
    (message.name.clone(), message.encode_to_vec())
}

pub fn decode_role(key: &[u8], value: &[u8]) -> io::Result<EtcdRole> {
    let message = RoleMessage::decode(value).ok().filter(|role| role.name == key);
    let message = message.ok_or_else(|| damaged("a role is invalid"))?;
    let name = decode_name("role", message.name)?;

    let mut permissions = Vec::new();
    for PermissionMessage { access, key, range_end } in message.permissions {
        if !(0..=2).contains(&access) {
            return Err(io::Error::other(format!(
                "the role {name:?} has a permission of the unknown type {access}. Revoke it in etcd, and save a new \
                 snapshot"
            )));
        }
        permissions.push(EtcdPermission { access, key, range_end });
    }
    Ok(EtcdRole { name, permissions })
}

pub fn encode_role(role: &EtcdRole) -> BucketRecord {
    let encode = |EtcdPermission { access, key, range_end }| PermissionMessage { access, key, range_end };
    let permissions = role.permissions.iter().cloned().map(encode).collect();
    let mut message = RoleMessage { name: role.name.clone().into(), permissions };
    // etcd finds the permission that a grant replaces by binary search.
    message.permissions.sort_by(|left, right| left.key.cmp(&right.key));
    (message.name.clone(), message.encode_to_vec())
}

/// Returns the member and the type of an alarm, which are stored in the key.
pub fn decode_alarm(key: &[u8], _value: &[u8]) -> io::Result<(u64, i32)> {
    AlarmMessage::decode(key)
        .map(|message| (message.member_id, message.alarm))
        .map_err(|_| damaged("an alarm is invalid"))
}

pub fn decode_number(key: &[u8], value: &[u8]) -> io::Result<u64> {
    let bytes = value.try_into().map_err(|_| damaged(format_args!("`{}` is invalid", key.escape_ascii())))?;
    Ok(u64::from_be_bytes(bytes))
}

fn decode_name(kind: &str, name: Vec<u8>) -> io::Result<String> {
    String::from_utf8(name).map_err(|error| {
        let name = error.as_bytes().escape_ascii();
        io::Error::other(format!(
            "the name of the {kind} \"{name}\" is not UTF-8. Replace the {kind} in etcd, and save a new snapshot"
        ))
    })
}
