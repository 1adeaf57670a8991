//! Causes of `UNAVAILABLE` that programs recognize by the beginning of [`v1::Error::message`].

use crate::v1;

/// Beginning of the message if the member does not belong to the cluster that the client expects.
pub const WRONG_CLUSTER: &str = "wrong cluster: ";

const BEFORE_PAUSE_LEFT: &str = "paused for ";
const AFTER_PAUSE_LEFT: &str = " ms: ";

impl v1::Error {
    /// Marks the pause after a failover or a recovery as the cause.
    #[must_use]
    pub fn with_pause_left(self, left_ms: u64) -> Self {
        Self { message: format!("{BEFORE_PAUSE_LEFT}{left_ms}{AFTER_PAUSE_LEFT}{}", self.message), ..self }
    }

    /// Returns the rest of the pause after a failover or a recovery, if that is the cause.
    pub fn pause_left_ms(&self) -> Option<u64> {
        Some(self.split_pause_left()?.0)
    }

    /// Returns the message without the rest of a pause, so that repeated refusals are equal.
    pub fn steady_message(&self) -> &str {
        self.split_pause_left().map_or(&self.message, |(_, message)| message)
    }

    fn split_pause_left(&self) -> Option<(u64, &str)> {
        // Messages of other codes can begin with a user's text.
        if self.code() != v1::ErrorCode::Unavailable {
            return None;
        }
        let (left_ms, message) =
            self.message.strip_prefix(BEFORE_PAUSE_LEFT)?.split_once(AFTER_PAUSE_LEFT)?;
        Some((left_ms.parse().ok()?, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: v1::ErrorCode, message: &str) -> v1::Error {
        v1::Error { code: code.into(), message: message.to_owned(), ..v1::Error::default() }
    }

    #[test]
    fn only_the_beginning_of_an_unavailable_error_marks_a_pause() {
        let marked = error(v1::ErrorCode::Unavailable, "no locks").with_pause_left(1500);
        assert_eq!(marked.message, "paused for 1500 ms: no locks");
        assert_eq!((marked.pause_left_ms(), marked.steady_message()), (Some(1500), "no locks"));

        assert_eq!(error(v1::ErrorCode::KeyExists, &marked.message).pause_left_ms(), None);
        for message in ["", "no locks", "key paused for 1 ms: x", "paused for ever ms: x", "paused for 1"] {
            assert_eq!(error(v1::ErrorCode::Unavailable, message).pause_left_ms(), None, "{message}");
        }
    }
}
