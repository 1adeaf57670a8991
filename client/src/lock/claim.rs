//! Claims on locks, and the reasons for their loss.

use crate::milliseconds::unix_ms;
use bytes::Bytes;
use oarlock_proto::v1;
use std::fmt;
use std::str::FromStr;
use std::time::SystemTime;

/// Id of one request for a lock: a session, and a number within the session. Its text form is `session/request`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Claim {
    /// Session of the request. When it ends, it loses all its locks and its positions in queues.
    pub session: u64,
    /// Number of the request within the session.
    pub request: u64,
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.session, self.request)
    }
}

impl FromStr for Claim {
    type Err = crate::Error;

    fn from_str(text: &str) -> crate::Result<Self> {
        let parts = text.split_once('/');
        let number = |text: &str| text.parse::<u64>().ok();
        parts
            .and_then(|(session, request)| {
                Some(Self { session: number(session)?, request: number(request)? })
            })
            .ok_or_else(|| crate::Error::Invalid {
                message: format!("{text:?} is no claim; write SESSION/REQUEST, two numbers"),
            })
    }
}

impl From<v1::Claim> for Claim {
    fn from(wire: v1::Claim) -> Self {
        Self { session: wire.session, request: wire.request }
    }
}

impl From<Claim> for v1::Claim {
    fn from(claim: Claim) -> Self {
        Self { session: claim.session, request: claim.request }
    }
}

/// Loss of a lock or of the leadership of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    /// The reason.
    pub cause: LossCause,
    /// Time until which the lock is not granted to others, because of its lock delay. By the servers' clock.
    pub withheld_until: Option<SystemTime>,
}

impl Lost {
    pub(crate) fn of(cause: LossCause) -> Self {
        Self { cause, withheld_until: None }
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

/// Reason why a lock is not held, or not waited for, any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LossCause {
    /// The holder released it, resigned, or left the queue.
    Released,
    /// The session timed out, or an operator ended it.
    Expired,
    /// The session was closed.
    Closed,
    /// An operator revoked it.
    Revoked,
    /// A candidate with a higher priority became the leader.
    Preempted,
    /// The leader handed over to another candidate.
    HandedOff,
    /// The servers have not confirmed the session for its whole timeout. It is unknown whether the lock is still held,
    /// so the program must stop all work that needs the lock. The session may still turn out to be alive.
    Unconfirmed,
    /// The lock was not held any more when the servers could be reached again, and the event with the reason was
    /// compacted. Or the user may not watch the lock, so the client gave it up: see [`Hold::refusal`](super::Hold::refusal).
    Unobserved,
}

impl fmt::Display for LossCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Released => "it was released",
            Self::Expired => "its session expired",
            Self::Closed => "its session was closed",
            Self::Revoked => "an operator revoked it",
            Self::Preempted => "a candidate of higher priority took the lead",
            Self::HandedOff => "the lead was handed to another candidate",
            Self::Unconfirmed => "its session was not confirmed in time",
            Self::Unobserved => "it was gone after an interruption",
        })
    }
}

impl From<&v1::object_event::Lost> for Lost {
    fn from(wire: &v1::object_event::Lost) -> Self {
        use v1::object_event::Loss;
        let cause = match wire.loss() {
            Loss::Released => LossCause::Released,
            Loss::Expired => LossCause::Expired,
            Loss::Closed => LossCause::Closed,
            Loss::Revoked => LossCause::Revoked,
            Loss::Preempted => LossCause::Preempted,
            Loss::HandedOff => LossCause::HandedOff,
        };
        let withheld_until = Some(wire.withheld_until_unix_ms).filter(|until_ms| *until_ms > 0).map(unix_ms);
        Self { cause, withheld_until }
    }
}

/// Request to release a lock as soon as possible, because another user needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationRequest {
    /// The lock.
    pub name: Bytes,
    /// Name of the user or program that needs the lock.
    pub by: String,
    /// The reason.
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_read_as_they_are_written() {
        let claim = Claim { session: 7, request: 12 };
        assert_eq!(claim.to_string().parse::<Claim>().expect("well formed"), claim);
        for odd in ["", "7", "7/", "/1", "a/1", "7/1/2"] {
            assert!(odd.parse::<Claim>().is_err(), "{odd:?}");
        }
    }
}
