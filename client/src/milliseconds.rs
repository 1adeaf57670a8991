//! The current time in milliseconds, and conversions between times and the milliseconds of the API.

use std::time::{Duration, SystemTime};

/// Upper limit for the time limits of callers: ten years. Adding a longer one to the present could overflow.
pub(crate) const TIME_LIMIT_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Returns the current wall-clock time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    to_unix_ms(SystemTime::now())
}

/// Converts a time to whole milliseconds since 1970. An earlier time gives 0.
pub fn to_unix_ms(time: SystemTime) -> u64 {
    whole_ms(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

/// Converts milliseconds since 1970 to a time.
pub(crate) fn unix_ms(ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
}

/// Converts to whole milliseconds, or to the largest number if they do not fit.
pub(crate) fn whole_ms(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
