//! Tests schedules on the days on which daylight saving time begins and ends.

use jiff::{SignedDuration, Timestamp};
use oarlock_client::recipes::cron::Schedule;

/// Midnight in UTC before the clocks in Berlin go from 2:00 to 3:00, and from 3:00 to 2:00. Both happen at 1:00 UTC.
const SPRING: &str = "2026-03-29T00:00:00Z";
const AUTUMN: &str = "2026-10-25T00:00:00Z";

/// Returns the times in UTC at which a schedule in Berlin is due, within some hours from a moment on.
fn due(expression: &str, from: &str, hours: i64) -> String {
    let schedule =
        Schedule::new(expression).and_then(|schedule| schedule.zone("Europe/Berlin")).expect("valid");
    let from: Timestamp = from.parse().expect("a time");
    let first = schedule.next(from - SignedDuration::from_secs(1));
    let times = std::iter::successors(first, |last| schedule.next(*last));
    let times = times.take_while(|time| *time < from + SignedDuration::from_hours(hours));
    times.take(20).map(|time| time.strftime("%H:%M").to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
fn lists_and_ranges_of_times_are_due_once_on_each_day() {
    for (expression, spring, autumn) in [
        ("30 2 * * *", "01:00", "00:30"),
        ("30 2,14 * * *", "01:00 12:30", "00:30 13:30"),
        ("0 30 2-3 * * *", "01:00 01:30", "00:30 02:30"),
        ("15,45 2 * * *", "01:00", "00:15 00:45"),
    ] {
        assert_eq!(due(expression, SPRING, 20), spring, "{expression}");
        assert_eq!(due(expression, AUTUMN, 20), autumn, "{expression}");
    }
    assert_eq!(due("30 2,14 * * *", "2026-10-25T01:10:00Z", 20), "13:30", "a start in the repeated hour");
}

#[test]
fn intervals_keep_their_pace() {
    for day in [SPRING, AUTUMN] {
        assert_eq!(due("30 * * * *", day, 3), "00:30 01:30 02:30");
        assert_eq!(due("@hourly", day, 3), "00:00 01:00 02:00");
    }
}
