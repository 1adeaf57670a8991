//! Kinds of simulated clients.

/// Kind of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// A client with a session whose writes have request ids.
    Session,
    /// A client with a session that competes for locks and elections.
    Claimant,
    /// A client without a session that sends each request once.
    Raw,
    /// A client that watches keys.
    Watcher,
    /// A client with a session that is a member of the shard pool.
    PoolMember,
    /// A client without a session that creates the shard pool, plans it, and operates it.
    PoolPlanner,
    /// A client that does nothing, because the run's limits leave it out.
    Absent,
}

impl ClientKind {
    /// Returns whether a client of this kind keeps a session.
    pub(in crate::sim) fn has_session(self) -> bool {
        matches!(self, Self::Session | Self::Claimant | Self::PoolMember)
    }

    /// Returns whether a client of this kind uses the shard pool, and nothing else.
    pub(super) fn uses_pool(self) -> bool {
        matches!(self, Self::PoolMember | Self::PoolPlanner)
    }
}
