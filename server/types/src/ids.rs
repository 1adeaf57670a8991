//! Identifiers and numbers, each with a type of its own so that they cannot be confused.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        number!($(#[$doc])* $name, Display);
    };
    ($(#[$doc:meta])* $name:ident, $shown_as:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The number itself.
            pub const fn get(self) -> u64 {
                self.0
            }
            /// Returns the following number. Panics at the end of 64 bits, which is never reached.
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::$shown_as::fmt(&self.0, f)
            }
        }
        impl From<u64> for $name {
            fn from(number: u64) -> Self {
                Self(number)
            }
        }
    };
}
pub(crate) use number;

number!(
    /// Index: position of an entry in the replicated log. The first entry after the cluster's start has index 2.
    Index
);
number!(
    /// Term: period of one leader (Raft paper, section 5.1).
    Term
);
number!(
    /// Revision of the state. Counts the transactions that changed keys, znodes, locks or pools. An empty cluster is at
    /// revision 1, as etcd's is, so the first write creates revision 2.
    Revision
);
number!(
    /// Id of a session: etcd's lease id, ZooKeeper's session id. Zero means "none".
    SessionId
);
number!(
    /// Id of a cluster member. Never reused. Zero means "none". Shown in hexadecimal.
    MemberId, LowerHex
);
number!(
    /// Id of a cluster, drawn at random when the cluster is founded. Shown in hexadecimal.
    ClusterId, LowerHex
);

/// Id of a proposal, unique among all proposals. The member that made the proposal waits until this id is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId {
    /// Member that accepted the request.
    pub node: MemberId,
    /// Random number drawn at the member's start, so that a restarted member does not take an old entry for its own.
    pub boot: u64,
    /// Counter of the member's proposals since its start.
    pub count: u64,
}

/// Id of a session's write, the same for every repetition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// Session that writes.
    pub session: SessionId,
    /// Sequence number of the write within the session, from 1.
    pub sequence: u64,
    /// Highest sequence number up to which the client has received all outcomes. The state forgets these outcomes.
    pub acked_up_to: u64,
}
