//! Schedule: a cron expression in a time zone.

use super::CronError;
use croner::Cron;
use croner::parser::{CronParser, Seconds};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, Zoned};

/// Maximum number of slots to consider after a long absence. The rest is considered in the next round.
const SLOTS_MAX: usize = 100_000;

/// Schedule of a task: the times at which it is due.
#[derive(Clone, Debug)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
    text: String,
}

impl Schedule {
    /// Parses a cron expression in UTC, with five fields (minute, hour, day, month, weekday), or with six, beginning
    /// with seconds. Names (`MON`), steps (`*/5`), `L`, `#`, `W`, and words such as `@hourly` are supported.
    ///
    /// # Errors
    /// [`CronError::Schedule`] with the invalid field.
    pub fn new(expression: &str) -> Result<Self, CronError> {
        let bad = |reason: String| CronError::Schedule { expression: expression.to_owned(), reason };
        let parser = CronParser::builder().seconds(Seconds::Optional).build();
        let cron = parser.parse(expression).map_err(|error| bad(error.to_string()))?;
        let schedule = Self { cron, zone: TimeZone::UTC, text: expression.to_owned() };
        match schedule.next(Timestamp::now()) {
            Some(_) => Ok(schedule),
            None => Err(bad("it is never due".to_owned())),
        }
    }

    /// Sets the time zone, such as `Europe/Berlin`. A time that is skipped when daylight saving time begins is due
    /// right after the change. A time that occurs twice is due once. But an expression with `*` in its time of day,
    /// such as `30 * * * *`, is an interval: it follows the clock through both changes.
    ///
    /// # Errors
    /// [`CronError::Zone`] if the operating system does not know the time zone.
    pub fn zone(mut self, zone: &str) -> Result<Self, CronError> {
        self.zone = TimeZone::get(zone)
            .map_err(|error| CronError::Zone { zone: zone.to_owned(), reason: error.to_string() })?;
        Ok(self)
    }

    /// Returns the first time after `after` at which the task is due; `None` if there is none.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        if self.has_fixed_times() {
            return self.next_fixed_time(after);
        }
        let after = Zoned::new(after, self.zone.clone());
        self.cron.find_next_occurrence(&after, false).ok().map(|next| next.timestamp())
    }

    /// Returns whether the expression lists its times of day, such as `30 2,14 * * *`. Croner counts only a single time
    /// as fixed, which covers words such as `@daily`.
    fn has_fixed_times(&self) -> bool {
        let fields: Vec<&str> = self.text.split_whitespace().collect();
        let time_fields = if fields.len() > 5 { 3 } else { 2 };
        fields.len() >= 5 && fields[..time_fields].iter().all(|field| !field.contains(['*', '?']))
    }

    /// Searches on a clock without daylight saving time, and gives each time that it finds exactly one moment.
    fn next_fixed_time(&self, after: Timestamp) -> Option<Timestamp> {
        let mut clock = self.zone.to_datetime(after).to_zoned(TimeZone::UTC).ok()?;
        loop {
            clock = self.cron.find_next_occurrence(&clock, false).ok()?;
            let moments = self.zone.to_ambiguous_timestamp(clock.datetime());
            let earlier = moments.earlier().ok()?;
            let due = match moments.offset() {
                AmbiguousOffset::Gap { .. } => self.zone.following(earlier).next()?.timestamp(),
                AmbiguousOffset::Fold { .. } | AmbiguousOffset::Unambiguous { .. } => earlier,
            };
            // During the repeated hour, the first moment of a time has passed.
            if due > after {
                return Some(due);
            }
        }
    }

    /// Returns the times after `after` and up to `now`, oldest first.
    pub(super) fn between(&self, after: Timestamp, now: Timestamp) -> Vec<Timestamp> {
        let mut slots = Vec::new();
        let mut at = after;
        while let Some(next) = self.next(at).filter(|next| *next <= now && *next > at) {
            if slots.len() == SLOTS_MAX {
                break;
            }
            slots.push(next);
            at = next;
        }
        slots
    }
}

impl std::fmt::Display for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        text.parse().expect("a time")
    }

    #[test]
    fn expressions_are_understood_or_refused_with_a_reason() {
        let daily = Schedule::new("30 3 * * *").expect("well-formed");
        assert_eq!(daily.next(at("2026-01-01T03:30:00Z")), Some(at("2026-01-02T03:30:00Z")));
        let quick = Schedule::new("*/10 * * * * *").expect("with seconds");
        let slots = quick.between(at("2026-01-01T00:00:00Z"), at("2026-01-01T00:00:30Z"));
        assert_eq!(slots.len(), 3);
        assert!(Schedule::new("@hourly").is_ok());
        for bad in ["", "61 * * * *", "* * *", "nonsense", "0 0 31 2 *"] {
            let refused = Schedule::new(bad).expect_err(bad).to_string();
            assert!(refused.len() > bad.len() + 20, "{refused}");
        }
    }

    #[test]
    fn summer_time_skips_no_day_and_repeats_none() {
        let berlin = Schedule::new("30 2 * * *").and_then(|s| s.zone("Europe/Berlin")).expect("known");
        // Clocks go from 2:00 to 3:00 on the 29th of March, and from 3:00 to 2:00 on the 25th of October.
        let spring = berlin.between(at("2026-03-28T00:00:00Z"), at("2026-03-31T00:00:00Z"));
        assert_eq!(spring.len(), 3, "{spring:?}");
        let autumn = berlin.between(at("2026-10-24T00:00:00Z"), at("2026-10-27T00:00:00Z"));
        assert_eq!(autumn.len(), 3, "{autumn:?}");
        assert!(matches!(
            Schedule::new("@daily").and_then(|s| s.zone("Mars/Base")),
            Err(CronError::Zone { .. })
        ));
    }
}
