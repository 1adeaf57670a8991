//! Tags of requests on the connection of a stream to the node. A tag holds the kind of the expected reply and
//! the client's own id in 64 bits, so a stream needs no table of open requests.

use crate::ask::outbox::OpenRequestKind;

/// Number of bits for the client's id. The upper four bits hold the kind.
const ID_BITS: u32 = 60;
/// Lower limit of the ids that are too large.
pub const ID_END: u64 = 1 << ID_BITS;

/// Kind of the reply that a request gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyKind {
    /// Read of a single key.
    Point,
    /// Read of several keys.
    Span,
    /// Put.
    Put,
    /// Delete.
    Delete,
    /// Transaction.
    Txn,
    /// Check of a fencing token.
    CheckToken,
    /// Query for the outcome of an earlier write.
    GetOutcome,
    /// End of the session.
    Close,
    /// Keep-alive.
    KeepAlive,
    /// Watch: its frames, and the reply to its cancellation.
    Watch,
    /// Operation of a lock, semaphore or election.
    LockOp,
    /// Operation of a pool.
    PoolOp,
    /// Query of a subject, such as locks or pools. All subjects share this kind.
    SubjectQuery,
}

impl ReplyKind {
    /// Returns how the request counts against the limits for open requests. Watches have a limit of their own.
    pub fn open(self) -> OpenRequestKind {
        match self {
            Self::Watch => OpenRequestKind::Uncounted,
            Self::KeepAlive => OpenRequestKind::KeepAlive,
            Self::Point
            | Self::Put
            | Self::Delete
            | Self::Txn
            | Self::CheckToken
            | Self::GetOutcome
            | Self::Close
            | Self::Span
            | Self::SubjectQuery
            | Self::LockOp
            | Self::PoolOp => OpenRequestKind::Counted,
        }
    }
}

/// Kinds of replies, in the order of their numbers in tags.
const KINDS: [ReplyKind; 13] = [
    ReplyKind::Point,
    ReplyKind::Span,
    ReplyKind::Put,
    ReplyKind::Delete,
    ReplyKind::Txn,
    ReplyKind::CheckToken,
    ReplyKind::GetOutcome,
    ReplyKind::Close,
    ReplyKind::KeepAlive,
    ReplyKind::Watch,
    ReplyKind::LockOp,
    ReplyKind::PoolOp,
    ReplyKind::SubjectQuery,
];

/// Creates a tag. `id` must be below [`ID_END`].
pub fn tag(kind: ReplyKind, id: u64) -> u64 {
    debug_assert!(id < ID_END, "numbers are checked when they come in");
    (kind as u64) << ID_BITS | id
}

/// Splits a tag into kind and id. Returns `None` if it was not created by [`tag`].
pub fn parts(tag: u64) -> Option<(ReplyKind, u64)> {
    let number = usize::try_from(tag >> ID_BITS).ok()?;
    Some((*KINDS.get(number)?, tag & (ID_END - 1)))
}

/// Returns whether a request gets a response of its own when the stream ends early. Keep-alives and watches do
/// not.
pub fn is_answered(kind: ReplyKind) -> bool {
    match kind {
        ReplyKind::Watch | ReplyKind::KeepAlive => false,
        ReplyKind::Point
        | ReplyKind::Span
        | ReplyKind::Put
        | ReplyKind::Delete
        | ReplyKind::Txn
        | ReplyKind::CheckToken
        | ReplyKind::GetOutcome
        | ReplyKind::LockOp
        | ReplyKind::PoolOp
        | ReplyKind::SubjectQuery
        | ReplyKind::Close => true,
    }
}

/// Returns how the request with this tag counts against the limits for open requests.
pub fn open(tag: u64) -> OpenRequestKind {
    parts(tag).map_or(OpenRequestKind::Uncounted, |(kind, _)| kind.open())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_gives_back_what_it_was_made_of() {
        for kind in KINDS {
            for id in [0, 1, ID_END - 1] {
                assert_eq!(parts(tag(kind, id)), Some((kind, id)));
            }
        }
        assert_eq!(parts(u64::MAX), None);
    }
}
