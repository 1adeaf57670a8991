//! Events: the changes that watches deliver. They are derived from applied entries.

use crate::command::KeyValue;
use crate::ids::{Index, Revision, SessionId};
use crate::lock::LockEvent;
use crate::pool::PoolEvent;
use crate::tree::subtree::RecordedZnode;
use bytes::Bytes;
use std::sync::Arc;

/// A change of one key, znode, lock or pool. All events of a transaction have the same revision, and are numbered from
/// 0 by `sub`, in the order of the changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Keyspace that changed.
    pub keyspace: Keyspace,
    /// Revision of the transaction.
    pub revision: Revision,
    /// Position within the transaction.
    pub sub: u32,
    /// The key, the path of the znode, or the name of the lock or pool.
    pub key: Bytes,
    /// The change, with the new record.
    pub kind: EventKind,
    /// Reason of the change.
    pub cause: Cause,
    /// Session that requested the change, or that ended; zero if there was none.
    pub session: SessionId,
    /// Revision and position of the event that this one superseded, if the key existed. That event contains the
    /// previous value until it is compacted.
    pub previous: Option<(Revision, u32)>,
    /// Users who caused the change.
    pub users: EventUsers,
    /// Stamp of the entry that made the change, in milliseconds since 1970. Zero below the release level that records
    /// times.
    pub stamp_ms: u64,
    /// The znode, from [`Gate::ZnodeRestore`](crate::Gate::ZnodeRestore) on, unless only its children have changed.
    pub znode: Option<Box<RecordedZnode>>,
}

// Members keep many thousands of recent events in memory.
const _: () = assert!(size_of::<Event>() <= 176);

/// Users who caused a change. Empty while authentication is off, and below the release level that records users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventUsers {
    /// User that requested the change; `None` if the server made it, for example because a session timed out.
    pub user: Option<UserName>,
    /// Owner of the session whose end caused the change.
    pub session_owner: Option<UserName>,
}

impl EventUsers {
    /// Returns whether no user is known.
    pub fn is_empty(&self) -> bool {
        self.user.is_none() && self.session_owner.is_none()
    }
}

/// Name of a user, which all events of a request share. It is a copy: events outlive their call, and a clone of the
/// [`Caller`](crate::Caller) would keep its token from expiring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserName(Arc<String>);

impl UserName {
    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for UserName {
    fn from(name: String) -> Self {
        Self(Arc::new(name))
    }
}

impl Event {
    /// Event of a lock or an election, if this is one.
    pub fn lock(&self) -> Option<&LockEvent> {
        match &self.kind {
            EventKind::Lock(what) => Some(what),
            _ => None,
        }
    }

    /// Event of a shard pool, if this is one.
    pub fn pool(&self) -> Option<&PoolEvent> {
        match &self.kind {
            EventKind::Pool(what) => Some(what),
            _ => None,
        }
    }

    /// The record after a put; `None` for other events.
    pub fn into_key_value(self) -> Option<KeyValue> {
        match self.kind {
            EventKind::Put { value, create_revision, version, owner } => Some(KeyValue {
                key: self.key,
                value,
                create_revision,
                mod_revision: self.revision,
                version,
                owner,
            }),
            EventKind::Delete
            | EventKind::Children
            | EventKind::Acl
            | EventKind::Lock(_)
            | EventKind::Pool(_) => None,
        }
    }

    /// The value after a put; `None` for other events.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.kind {
            EventKind::Put { value, .. } => Some(value),
            EventKind::Delete
            | EventKind::Children
            | EventKind::Acl
            | EventKind::Lock(_)
            | EventKind::Pool(_) => None,
        }
    }

    /// Estimated heap memory in bytes, including the key.
    pub fn content_bytes(&self) -> usize {
        let said = match &self.kind {
            EventKind::Put { value, .. } => value.len(),
            EventKind::Lock(event) => size_of::<LockEvent>() + event.content_bytes(),
            EventKind::Pool(event) => size_of::<PoolEvent>() + event.content_bytes(),
            EventKind::Delete | EventKind::Children | EventKind::Acl => 0,
        };
        let znode =
            self.znode.as_ref().map_or(0, |znode| size_of::<RecordedZnode>() + znode.content.content_bytes());
        self.key.len() + said + znode
    }
}

/// Position from which to continue reading the history after these events, which are complete up to `through`: a
/// revision, and a position within it.
pub fn next_history_position(events: &[Event], through: Revision) -> (Revision, u32) {
    match events.last() {
        Some(last) if last.revision > through => (last.revision, last.sub + 1),
        Some(_) | None => (through.next(), 0),
    }
}

/// A keyspace: a part of the data that can be watched. The numbers are part of the history format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Keyspace {
    /// Keys.
    Kv = 0,
    /// Znodes.
    Tree = 1,
    /// Locks and elections.
    Lock = 2,
    /// Shard pools.
    Pool = 3,
}

impl Keyspace {
    /// Keyspaces in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Kv, Self::Tree, Self::Lock, Self::Pool];

    /// Kind under which the audit log shows a single object; `None` if the log shows it as a key.
    pub const fn audited_kind(self) -> Option<&'static str> {
        match self {
            Self::Kv | Self::Tree => None,
            Self::Lock => Some("lock"),
            Self::Pool => Some("pool"),
        }
    }
}

/// A change of a key, znode, lock or pool. Rare variants are boxed, because every event takes the space of the largest
/// variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or changed.
    Put {
        /// The new value.
        value: Bytes,
        /// Revision that created the key. It equals the revision of the event if this event created the key.
        create_revision: Revision,
        /// Number of changes since the creation, from 1.
        version: u64,
        /// Owner session; zero for a persistent key.
        owner: SessionId,
    },
    /// The key was deleted.
    Delete,
    /// A child was added to or removed from the znode. Only for znodes.
    Children,
    /// The access list or the kind of the znode was replaced. No watch gets this event.
    Acl,
    /// A lock or an election changed.
    Lock(Box<LockEvent>),
    /// A shard pool changed.
    Pool(Box<PoolEvent>),
}

/// Reason of a change. The numbers are part of the history format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Cause {
    /// A client requested the change.
    Request = 0,
    /// The owner session timed out.
    Expired = 1,
    /// The owner session was closed or revoked.
    Closed = 2,
    /// A time to live or a delay ended.
    TimedOut = 3,
    /// An operator forced the change.
    Admin = 4,
}

impl Cause {
    /// Reason with this number; `None` for a number of a later format.
    pub const fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::Request,
            1 => Self::Expired,
            2 => Self::Closed,
            3 => Self::TimedOut,
            4 => Self::Admin,
            5.. => return None,
        })
    }
}

/// A change of a session that affects its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionChange {
    /// The session was opened.
    Opened {
        /// The session.
        session: SessionId,
        /// Timeout in milliseconds.
        timeout_ms: u64,
        /// Index of the log entry.
        last_touch: Index,
        /// Name of the owner; empty if it was opened without a login.
        principal: String,
    },
    /// The log recorded a keep-alive.
    Touched {
        /// The session.
        session: SessionId,
        /// Index of the log entry.
        last_touch: Index,
    },
    /// A ZooKeeper client has reattached to its session, which counts as a touch.
    Reattached {
        /// The session.
        session: SessionId,
        /// New timeout in milliseconds.
        timeout_ms: u64,
        /// Index of the entry.
        last_touch: Index,
    },
    /// The session ended.
    Ended {
        /// The session.
        session: SessionId,
        /// Reason.
        cause: Cause,
    },
}
