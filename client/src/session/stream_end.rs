//! The reasons why a session's stream ends.

use super::stream::StreamBroken;
use crate::error::Error;
use oarlock_proto::v1;

/// Reason why a stream has ended.
pub(super) enum StreamEnd {
    /// The session was closed, or all its handles were dropped.
    Finished,
    /// The servers say that the session has ended, for this reason.
    Lost(String),
    /// The connection or the member failed: try another endpoint.
    Disconnected,
    /// The client has left the member, which is slower than another one, or in a cluster that it no longer uses.
    Moved,
    /// The servers require a login, or a new one. Contains their refusal.
    LoginRequired(Error),
}

impl From<StreamBroken> for StreamEnd {
    fn from(StreamBroken: StreamBroken) -> Self {
        Self::Disconnected
    }
}

/// Returns what happens to the session when a member refuses its whole stream.
pub(super) fn stream_end(error: Error) -> StreamEnd {
    match error {
        Error::Rejected { code: v1::ErrorCode::SessionNotFound, message, .. } => StreamEnd::Lost(message),
        // The secret is wrong, or the server does not support this protocol version. Other endpoints would refuse, too.
        Error::Invalid { message } => StreamEnd::Lost(message),
        Error::SessionLost { cause, .. } => StreamEnd::Lost(cause),
        Error::NotProposed { .. }
        | Error::Rejected { .. }
        | Error::NotHeld { .. }
        | Error::Unknown { .. } => StreamEnd::Disconnected,
    }
}
