//! Parses sizes and times of settings. A bare number has the unit that etcd gives it.

use std::time::Duration;

/// Parses a size such as `500kB` or `8GiB`, with the units of `oarlock quota`. A bare number is bytes.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    let wrong = || "write a whole number of bytes, such as 500000, 500kB or 64MiB".to_owned();
    let (count, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        _ => return Err(wrong()),
    };
    count.trim().parse::<u64>().ok().and_then(|count| count.checked_mul(factor)).ok_or_else(wrong)
}

/// Parses a size that may also be a negative number, which etcd takes for "no limit".
pub(super) fn signed_bytes(text: &str) -> Result<i64, String> {
    text.parse().or_else(|_| i64::try_from(bytes(text)?).map_err(|error| error.to_string()))
}

/// Parses a time such as `1s` into milliseconds. A bare number is milliseconds.
pub(super) fn milliseconds(text: &str) -> Result<u64, String> {
    whole_units(text, Duration::from_millis(1))
        .ok_or_else(|| "write a whole number of milliseconds, or a time such as 250ms or 2s".to_owned())
}

/// Parses a time such as `5m` into seconds. A bare number is seconds.
pub(super) fn seconds(text: &str) -> Result<u64, String> {
    whole_units(text, Duration::from_secs(1))
        .ok_or_else(|| "write a whole number of seconds, or a time such as 5m or 12h".to_owned())
}

/// Converts a time to a number of units. A fraction is refused, because rounding it down could give 0.
fn whole_units(text: &str, unit: Duration) -> Option<u64> {
    if let Ok(count) = text.parse() {
        return Some(count);
    }
    // `5M` would be five months, and is most probably meant as minutes.
    if text.contains('M') {
        return None;
    }
    let nanoseconds = humantime::parse_duration(text).ok()?.as_nanos();
    let count = nanoseconds / unit.as_nanos();
    if count * unit.as_nanos() == nanoseconds { u64::try_from(count).ok() } else { None }
}
