//! Conversion between the types of the replicated state and the bytes of the log. No other module knows both.
//!
//! [`encode_batch`] and [`decode_batch`] handle the payload of a normal Raft entry, [`encode_membership`] and
//! [`decode_membership`] the context of a configuration entry, and [`proposal_to_proto`] and [`proposal_from_proto`]
//! proposals on their way to the leader.
//!
//! # Compatibility
//! The bytes are Protobuf messages of `proto/oarlock/internal/log.proto`, in which fields are only ever added. Every
//! later version of the program can read them. An earlier version either reads them completely or returns a
//! [`FormatError`]: an unknown command or number stops the replica, because a guess would lead to a different state
//! than on the other members. So a field that changes the effect of `apply` may only be *written* once every member's
//! program knows it; see the checklist in [`oarlock_types::level`]. `tests` compares the bytes of each command with
//! stored ones. If such a test fails, the format has changed, and the code must be corrected instead of the test.
//!
//! # Rules
//! Matches are exhaustive, so a new variant of a type causes a build error here. A transaction with exactly one put,
//! by far the most common command, has a short form that saves two levels of nesting. It is decoded into the same
//! transaction.

mod auth;
mod batch;
mod command;
mod etcd_move;
mod invitation;
mod kv;
mod lock;
mod member;
mod pool;
mod proposal;
mod quota;
#[cfg(test)]
pub(crate) mod samples;
mod site;
#[cfg(test)]
mod tests;
mod tree;

pub use batch::{decode_batch, encode_batch};
pub use etcd_move::{etcd_move_from_proto, etcd_move_to_proto};
pub use member::{MembershipProposal, decode_membership, encode_membership};
pub use member::{member_from_proto, member_to_proto, membership_from_proto, membership_to_proto};
pub use proposal::{
    caller_from_proto, id_from_proto, id_to_proto, principal_to_proto, proposal_from_proto, proposal_to_proto,
};
pub use site::{site_id_from_proto, sites_from_proto, sites_to_proto};

use thiserror::Error;

/// Error for bytes that are not in a log format that this program can read. They are damaged, or were written by a
/// later version. In both cases, no part of the entry may be used.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum FormatError {
    /// The bytes are not valid Protobuf.
    #[error("not in the log's format: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// A required field is missing, or has a type that this program does not know.
    #[error(
        "{what} is missing or of a kind that only a later version of this program knows; upgrade this member"
    )]
    Missing {
        /// Name of the field.
        what: &'static str,
    },
    /// A number has a value that this program does not know.
    #[error(
        "{what} has the value {number}, which this version of the program does not know; upgrade this member"
    )]
    Unknown {
        /// Name of the number.
        what: &'static str,
        /// The value.
        number: i64,
    },
    /// A field of fixed length, or one of two parallel lists, has the wrong length.
    #[error("{what} has {length} elements instead of {expected}")]
    WrongLength {
        /// Name of the field.
        what: &'static str,
        /// Actual number of elements.
        length: usize,
        /// Required number of elements.
        expected: usize,
    },
}

/// Result of decoding the log format.
pub type FormatResult<T> = Result<T, FormatError>;

fn required<T>(field: Option<T>, what: &'static str) -> FormatResult<T> {
    field.ok_or(FormatError::Missing { what })
}
