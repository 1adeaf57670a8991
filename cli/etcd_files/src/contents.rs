//! The data of an etcd cluster, as the reader returns it and the writer takes it.

use bytes::Bytes;
use oarlock_types::Revision;
use oarlock_types::command::KeyValue;

/// Everything in a database except its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdContents {
    /// The current revision, which may be above that of the last row.
    pub revision: Revision,
    /// Revision of the last compaction, or zero. If etcd had not finished it, superseded rows remain below it.
    pub compacted: Revision,
    /// The leases. The reader sorts them by id, with negative ids last.
    pub leases: Vec<EtcdLease>,
    /// True if clients must log in.
    pub auth_enabled: bool,
    /// Counter of the changes to users and roles.
    pub auth_revision: u64,
    /// The users. The reader sorts them by name.
    pub users: Vec<EtcdUser>,
    /// The roles. The reader sorts them by name.
    pub roles: Vec<EtcdRole>,
}

/// A row of etcd's history: a put or a deletion of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdRow {
    /// Revision of the transaction.
    pub revision: Revision,
    /// Position among the changes of the transaction, from 0. Compaction leaves gaps.
    pub sub: u32,
    /// The change.
    pub change: RowChange,
}

/// A put or a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowChange {
    /// The key after a put. Its owner is the id of its lease, cast to an unsigned number.
    Put(KeyValue),
    /// The deleted key.
    Delete(Bytes),
}

/// A lease. etcd does not store its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdLease {
    /// The id. A client may have chosen a negative one.
    pub id: i64,
    /// The granted time to live.
    pub ttl_seconds: i64,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdUser {
    /// The name.
    pub name: String,
    /// The bcrypt hash of the password; empty without one.
    pub password_hash: Bytes,
    /// True if the user can log in only by certificate.
    pub no_password: bool,
    /// Names of the user's roles. The role `root` needs no [`EtcdRole`].
    pub roles: Vec<String>,
}

/// A role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdRole {
    /// The name.
    pub name: String,
    /// The permissions.
    pub permissions: Vec<EtcdPermission>,
}

/// Access to a key or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdPermission {
    /// Type as in `authpb.Permission`: 0 to read, 1 to write, 2 for both.
    pub access: i32,
    /// The key, or the start of the range.
    pub key: Bytes,
    /// Exclusive end of the range: empty for a single key, and one zero byte for no end.
    pub range_end: Bytes,
}
