//! Decides which moments of an archive expire.
//!
//! A removal cannot be undone. One that is far larger than usual may come from a wrong flag or a wrong clock, so the
//! archiver announces it, and waits for up to [`GRACE_PERIOD`] unless it has `--shorten`.

use super::{duration_text, whole_ms};
use crate::args::ArchiveRunArgs;
use std::time::{Duration, Instant};

const KEEP_DEFAULT_MS: u64 = 7 * 86_400_000;
/// Time for which an operator can stop an unusual removal.
const GRACE_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// Time by which a usual removal may be late, however short the retention is.
const USUAL_DELAY_MS: u64 = 60_000;
const HOW_TO_CONFIRM: &str = "To remove them now, start the archiver with --shorten";

/// The retention of a running archiver.
#[derive(Debug)]
pub(super) struct ArchiveRetention {
    wanted_ms: u64,
    /// The longer retention that the archive has recorded, and the start of its grace period.
    longer: Option<(u64, Instant)>,
    /// End of the grace period of files that expired long ago.
    overdue_until: Option<Instant>,
    grace_period: Duration,
}

impl ArchiveRetention {
    /// Combines the flags with the retention that the archive has recorded, and prints the result.
    pub(super) fn announce(args: &ArchiveRunArgs, recorded_ms: Option<u64>) -> Self {
        let wanted_ms = args.keep.map(|keep| whole_ms(keep.time)).or(recorded_ms).unwrap_or(KEEP_DEFAULT_MS);
        let grace_period = if args.shorten { Duration::ZERO } else { GRACE_PERIOD };
        let retention = Self::new(wanted_ms, recorded_ms, grace_period, Instant::now());
        let keep_ms = retention.keep_ms(Instant::now());
        let wanted = duration_text(wanted_ms);
        eprintln!("archiving to {}, and keeping the last {}", args.to.display(), duration_text(keep_ms));
        if args.keep.is_some_and(|keep| !keep.has_unit) {
            eprintln!(
                "warning: --keep has no unit, so it means {wanted}. For days, add a d, as in --keep 7d"
            );
        }
        if keep_ms > wanted_ms {
            eprintln!(
                "warning: --keep {wanted} is shorter than before. The older files stay until the archiver has run \
                 for a day. {HOW_TO_CONFIRM}"
            );
        }
        retention
    }

    fn new(wanted_ms: u64, recorded_ms: Option<u64>, grace_period: Duration, now: Instant) -> Self {
        let longer = recorded_ms.filter(|recorded_ms| *recorded_ms > wanted_ms).map(|keep_ms| (keep_ms, now));
        Self { wanted_ms, longer, overdue_until: None, grace_period }
    }

    /// The time for which moments are kept.
    pub(super) fn keep_ms(&self, now: Instant) -> u64 {
        match self.longer {
            Some((keep_ms, since)) if now - since < self.grace_period => keep_ms,
            Some(_) | None => self.wanted_ms,
        }
    }

    /// Returns the time of the oldest moment to keep, if files are to be removed now. `expirable_ms` is the lowest such
    /// time that removes any.
    pub(super) fn oldest_ms(&mut self, expirable_ms: u64, present_ms: u64, now: Instant) -> Option<u64> {
        let keep_ms = self.keep_ms(now);
        let oldest_ms = present_ms.saturating_sub(keep_ms);
        let Some(overdue_ms) = oldest_ms.checked_sub(expirable_ms) else {
            // Nothing has expired, perhaps because a clock was corrected.
            self.overdue_until = None;
            return None;
        };
        if overdue_ms <= (keep_ms / 2).max(USUAL_DELAY_MS) {
            self.overdue_until = None;
            return Some(oldest_ms);
        }
        if self.longer.is_some() && keep_ms == self.wanted_ms {
            // The shorter retention was announced at the start, and its grace period is over.
            self.longer = None;
            return Some(oldest_ms);
        }
        // After an outage of the archiver, this wait needs no more room than the outage has saved.
        let wait = self.grace_period.min(Duration::from_millis(overdue_ms));
        if self.overdue_until.is_none() && !wait.is_zero() {
            eprintln!(
                "warning: far more files than usual are older than {}. Check --keep and the clocks. The files stay \
                 for {}. {HOW_TO_CONFIRM}",
                duration_text(keep_ms),
                duration_text(wait.as_secs() * 1000)
            );
        }
        let until = *self.overdue_until.get_or_insert(now + wait);
        (now >= until).then_some(oldest_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn a_shorter_retention_applies_after_the_grace_period() {
        let start = Instant::now();
        let mut retention = ArchiveRetention::new(7_000, Some(90 * DAY_MS), GRACE_PERIOD, start);
        assert_eq!(retention.oldest_ms(11 * DAY_MS, 100 * DAY_MS, start), None);
        assert_eq!(retention.oldest_ms(10 * DAY_MS, 100 * DAY_MS, start), Some(10 * DAY_MS));
        let later = start + GRACE_PERIOD;
        assert_eq!(retention.oldest_ms(11 * DAY_MS, 101 * DAY_MS, later), Some(101 * DAY_MS - 7_000));
    }

    #[test]
    fn after_a_short_outage_the_wait_is_short() {
        const HOUR_MS: u64 = 3_600_000;
        let start = Instant::now();
        let mut retention = ArchiveRetention::new(HOUR_MS, Some(HOUR_MS), GRACE_PERIOD, start);
        assert_eq!(retention.oldest_ms(8 * HOUR_MS, 10 * HOUR_MS, start), None);
        let later = start + Duration::from_millis(HOUR_MS);
        assert_eq!(retention.oldest_ms(8 * HOUR_MS, 11 * HOUR_MS, later), Some(10 * HOUR_MS));
    }

    #[test]
    fn a_jump_of_the_clocks_removes_nothing_during_the_grace_period() {
        let start = Instant::now();
        let mut retention = ArchiveRetention::new(7 * DAY_MS, None, GRACE_PERIOD, start);
        assert_eq!(retention.oldest_ms(94 * DAY_MS, 130 * DAY_MS, start), None);
        // The clocks are corrected, so the next jump has a grace period of its own.
        assert_eq!(retention.oldest_ms(94 * DAY_MS, 100 * DAY_MS, start), None);
        let next_jump = start + GRACE_PERIOD;
        assert_eq!(retention.oldest_ms(94 * DAY_MS, 130 * DAY_MS, next_jump), None);
        let later = next_jump + GRACE_PERIOD;
        assert_eq!(retention.oldest_ms(94 * DAY_MS, 131 * DAY_MS, later), Some(124 * DAY_MS));
    }
}
