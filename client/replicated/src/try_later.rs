//! Responses that can mean "try again later", or that a proxy has lost the service's response.
//! `docs/internals/decisions/0020` says when they are the final answer to a call.

/// Time in microseconds after which status 409 is the answer to a repeated call. The first attempt has ended by then.
const CONFLICT_MICROS: u64 = 600 * 1_000_000;

/// Reason why a service wants to get a call again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TryLater {
    /// Status 409: the service still executes an earlier attempt. Without an earlier attempt, this status is a final
    /// answer, such as "sold out".
    Conflict,
    /// Status 425 or 429: the service has not started to execute this attempt.
    NotStarted,
    /// Status 502, 503 or 504: the service is overloaded, or a proxy has no response from it. The service may have
    /// executed this attempt, or may still do so.
    Unavailable,
}

impl TryLater {
    /// Returns the reason, or `None` if the response is final. A response that the service marks as a replay of its
    /// first one is final, whatever its status.
    pub(crate) fn of(status: u16, headers: &[(String, String)]) -> Option<Self> {
        let is_replay = |(name, value): &(String, String)| {
            name.eq_ignore_ascii_case("idempotent-replayed") && value.eq_ignore_ascii_case("true")
        };
        match status {
            _ if headers.iter().any(is_replay) => None,
            409 => Some(Self::Conflict),
            425 | 429 => Some(Self::NotStarted),
            502..=504 => Some(Self::Unavailable),
            _ => None,
        }
    }
}

/// Returns whether a response is a proxy's report that it has no response from the service. That says as little about
/// the outcome of a call as a broken connection does, whatever kind of service it is.
pub(crate) fn is_interruption(status: u16, headers: &[(String, String)]) -> bool {
    matches!(status, 502 | 504) && TryLater::of(status, headers).is_some()
}

/// Limits how long a replica repeats a call that gets status 409.
#[derive(Default)]
pub(crate) struct ConflictTimer {
    first_conflict: Option<u64>,
}

impl ConflictTimer {
    /// Records a response with status 409 at this time, in microseconds. Returns whether it is the final answer.
    pub(crate) fn is_final(&mut self, now: u64) -> bool {
        now.saturating_sub(*self.first_conflict.get_or_insert(now)) >= CONFLICT_MICROS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replayed_response_is_final_whatever_its_status() {
        let replayed = |value: &str| [("Idempotent-Replayed".to_owned(), value.to_owned())];
        for status in [409, 425, 429, 502, 503, 504] {
            assert_eq!(TryLater::of(status, &replayed("True")), None, "{status}");
            assert!(TryLater::of(status, &replayed("false")).is_some(), "{status}");
        }
        assert_eq!([200, 404, 500].map(|status| TryLater::of(status, &[])), [None; 3]);
    }

    #[test]
    fn only_the_errors_of_a_gateway_are_interruptions() {
        let interruptions: Vec<u16> = (100..600).filter(|status| is_interruption(*status, &[])).collect();
        assert_eq!(interruptions, [502, 504]);
        assert!(!is_interruption(504, &[("idempotent-replayed".to_owned(), "true".to_owned())]));
    }

    #[test]
    fn a_conflict_is_final_ten_minutes_after_the_first_one() {
        let mut timer = ConflictTimer::default();
        let is_final = [5_000, 5_599, 5_600].map(|seconds| timer.is_final(seconds * 1_000_000));
        assert_eq!(is_final, [false, false, true]);
    }
}
