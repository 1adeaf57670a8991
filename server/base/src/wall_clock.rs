//! Wall-clock time in milliseconds since 1970.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the current wall-clock time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    to_unix_ms(SystemTime::now())
}

/// Converts a time to whole milliseconds since 1970. An earlier time gives 0.
pub fn to_unix_ms(time: SystemTime) -> u64 {
    let since_1970 = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}
