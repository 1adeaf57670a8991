//! Limits how often a message is logged.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Minimum time between two log lines with the same cause and address.
const PAUSE: Duration = Duration::from_secs(10);
/// Most lines with one cause within the pause, so that a frequent cause does not hide the others.
const ADDRESSES_MAX: usize = 8;
/// Most lines within the pause.
const LINES_MAX: usize = 128;

/// Rate limit for one log message.
#[derive(Debug, Default)]
pub struct LogRateLimit(Mutex<Vec<RecentLine>>);

/// A line that was logged within the pause.
#[derive(Debug)]
struct RecentLine {
    /// Hash of the cause.
    cause: u64,
    address: IpAddr,
    time: Instant,
}

impl LogRateLimit {
    /// Returns whether the message may be logged now. If so, the pause until the next one begins.
    pub fn is_time(&self) -> bool {
        self.is_time_for("", Ipv4Addr::UNSPECIFIED.into())
    }

    /// Like [`is_time`](Self::is_time), with a separate pause for each cause and address.
    pub fn is_time_for(&self, cause: &str, address: IpAddr) -> bool {
        self.admit(cause, address, Instant::now())
    }

    /// Returns whether a connection failed because one end refused the other, and that may be logged now.
    pub fn is_time_for_refusal(&self, error: &io::Error, from: SocketAddr) -> bool {
        error.kind() == io::ErrorKind::InvalidData && self.is_time_for(&error.to_string(), from.ip())
    }

    fn admit(&self, cause: &str, address: IpAddr, time: Instant) -> bool {
        let mut hash = DefaultHasher::new();
        cause.hash(&mut hash);
        let cause = hash.finish();
        let mut recent = self.0.lock().expect("no code panics while it holds the lines");
        recent.retain(|line| time.saturating_duration_since(line.time) < PAUSE);
        let alike = || recent.iter().filter(|line| line.cause == cause);
        let is_time = recent.len() < LINES_MAX
            && alike().count() < ADDRESSES_MAX
            && alike().all(|line| line.address != address);
        if is_time {
            recent.push(RecentLine { cause, address, time });
        }
        is_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_and_address_has_its_own_pause() {
        let (limit, now) = (LogRateLimit::default(), Instant::now());
        let address = |last: u8| IpAddr::from([10, 0, 0, last]);
        assert!(limit.admit("probe", address(1), now) && !limit.admit("probe", address(1), now));
        assert!(limit.admit("version 1", address(1), now), "a probe hides no other cause");
        let others = (2..=255).filter(|last| limit.admit("probe", address(*last), now));
        assert_eq!(others.count(), ADDRESSES_MAX - 1);
        assert!(limit.admit("expired", address(9), now), "nor do many probes");
        let flood = (0..1000).filter(|cause| limit.admit(&cause.to_string(), address(1), now));
        assert!(flood.count() < LINES_MAX);
        assert!(limit.admit("probe", address(1), now + PAUSE));
    }
}
