//! Reads and watches of ZooKeeper's clients. The applier answers them from this member's state.

use bytes::Bytes;
use oarlock_types::tree::TreeTotals;
use oarlock_types::tree::acl::Identities;
use oarlock_types::{Revision, SessionId};

/// A request of a ZooKeeper client that changes no data. The reply is [`Done`](super::MemberReply::Done) or an
/// [`Answer`](super::MemberReply::Answer) with a [`TreeReply`](oarlock_types::tree::TreeReply).
///
/// A connection begins with [`Attach`](Self::Attach). It then gets its events as
/// [`WatchFrame::Znode`](super::WatchFrame::Znode). After [`WatchFrame::Cancelled`](super::WatchFrame::Cancelled) it must
/// close.
#[derive(Clone, Debug, PartialEq)]
pub enum ZnodeRequest {
    /// Bind the connection to the session that it has connected to, unless another connection has done so since.
    Attach {
        /// The session.
        session: SessionId,
        /// Number from the reply to the connect command.
        last_sequence: u64,
        /// Identities of the connection.
        identities: Identities,
    },
    /// Replace the identities of the connection, after a login.
    Identify(Identities),
    /// Read a znode.
    Read(ZnodeRead),
    /// Read several znodes, each with a result of its own. The reads may see different revisions.
    MultiRead(Vec<ZnodeRead>),
    /// List the session's ephemeral znodes.
    Ephemerals {
        /// Text with which the paths begin.
        prefix: Bytes,
    },
    /// Set watches. A one-time watch that has missed its change fires at once instead.
    SetWatches {
        /// Last revision that the client has seen.
        seen: Revision,
        /// The watches, with their paths.
        watches: Vec<(ZnodeWatch, Bytes)>,
    },
    /// Set a persistent watch.
    AddWatch(ZnodeWatch, Bytes),
    /// Check that the connection has a watch on a path; `None` stands for any kind.
    CheckWatch(Option<ZnodeWatch>, Bytes),
    /// Remove a watch from a path; `None` stands for all kinds.
    RemoveWatch(Option<ZnodeWatch>, Bytes),
    /// List the watched paths of all connections. Only the server may ask, and it needs no connection.
    ListWatches,
}

/// A read of one znode.
#[derive(Clone, Debug, PartialEq)]
pub struct ZnodeRead {
    /// Part of the znode to read.
    pub part: ZnodePart,
    /// Path of the znode.
    pub path: Bytes,
    /// Set a one-time watch in the same step.
    pub watch: bool,
}

/// Part of a znode that a client reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZnodePart {
    /// The stat. A watch is set even if the znode does not exist.
    Stat,
    /// The data and the stat.
    Data,
    /// The access list and the stat.
    Acl,
    /// The names of all children, and the stat.
    Children,
    /// The number of all descendants. A long count may span revisions.
    DescendantCount,
}

/// Kind of a watch on a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZnodeWatch {
    /// Fires once, when the znode is created, deleted or gets new data.
    Data,
    /// The same as `Data`, on a znode that did not exist when the client read it.
    Creation,
    /// Fires once, when the znode is deleted or its children change.
    Children,
    /// Fires at every change of the znode or of its list of children.
    Persistent,
    /// Fires whenever the znode or a descendant is created, deleted or gets new data.
    Recursive,
}

/// An event for a ZooKeeper client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZnodeEvent {
    /// Kind of the change.
    pub change: ZnodeChange,
    /// Path of the znode.
    pub path: Bytes,
    /// Revision of the change; `None` for one that the client missed while it was not connected.
    pub revision: Option<Revision>,
}

/// Kind of a change of a znode, with its number in ZooKeeper's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZnodeChange {
    /// The znode was created.
    Created = 1,
    /// The znode was deleted.
    Deleted = 2,
    /// The znode got new data.
    DataChanged = 3,
    /// A child was created or deleted.
    ChildrenChanged = 4,
}

/// Size of the tree, and of the watches that this member has on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ZnodeStatus {
    /// Size of the tree.
    pub totals: TreeTotals,
    /// Number of watches. All kinds of one connection on one path count as one.
    pub watches: u64,
    /// Number of paths with a watch.
    pub watched_paths: u64,
    /// Number of connections with a watch.
    pub watching_connections: u64,
}

impl ZnodeRequest {
    /// Paths that the request names.
    pub fn paths(&self) -> Vec<&Bytes> {
        match self {
            Self::Read(ZnodeRead { path, .. })
            | Self::Ephemerals { prefix: path }
            | Self::AddWatch(_, path)
            | Self::CheckWatch(_, path)
            | Self::RemoveWatch(_, path) => vec![path],
            Self::MultiRead(reads) => reads.iter().map(|read| &read.path).collect(),
            Self::SetWatches { watches, .. } => watches.iter().map(|(_, path)| path).collect(),
            Self::Attach { .. } | Self::Identify(_) | Self::ListWatches => Vec::new(),
        }
    }

    /// Name of the operation in the audit log; `None` if it reveals nothing about the tree.
    pub fn audited_name(&self) -> Option<&'static str> {
        match self {
            Self::Read(_) | Self::MultiRead(_) => Some("read_node"),
            Self::SetWatches { .. } | Self::AddWatch(..) => Some("watch_node"),
            Self::Attach { .. }
            | Self::Identify(_)
            | Self::Ephemerals { .. }
            | Self::CheckWatch(..)
            | Self::RemoveWatch(..)
            | Self::ListWatches => None,
        }
    }

    /// Returns true if the reply may take several rounds, so that replies to later requests could overtake it.
    pub fn may_be_long(&self) -> bool {
        match self {
            Self::Read(read) => matches!(read.part, ZnodePart::Children | ZnodePart::DescendantCount),
            Self::MultiRead(_) | Self::Ephemerals { .. } | Self::SetWatches { .. } => true,
            Self::Attach { .. }
            | Self::Identify(_)
            | Self::AddWatch(..)
            | Self::CheckWatch(..)
            | Self::RemoveWatch(..)
            | Self::ListWatches => false,
        }
    }

    /// Estimated heap memory in bytes.
    pub(super) fn content_bytes(&self) -> usize {
        match self {
            Self::Read(read) => read.path.len(),
            Self::Attach { identities, .. } | Self::Identify(identities) => identities.encoded().len(),
            _ => self.paths().iter().map(|path| size_of::<ZnodeRead>() + path.len()).sum(),
        }
    }
}
