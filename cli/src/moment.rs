//! Moments in the past as people type them after `--at`, and as they are printed.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{Timestamp, Zoned};
use std::fmt;

/// Examples of all forms, for the message about a text that has none of them.
const FORMS: &str = "write 10:41, 10:41:30, 'yesterday 10:41', '2026-03-01 10:41', 2026-03-01T10:41Z, \
                     2026-03-01T10:41+01:00, '2026-03-01 10:41 Europe/Berlin' or '10m ago'";

/// A point in time, with the time zone in which it is printed. The printed form can be parsed again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moment(Zoned);

impl Moment {
    /// Parses a moment that is not in the future. A time without a zone is local, and one without a date is today's.
    /// Parts that are left out are zero: `10:41` is 10:41:00.000.
    pub fn parse(text: &str) -> Result<Self, String> {
        let zone = match (TimeZone::try_system(), std::env::var("TZ")) {
            (Ok(zone), _) => zone,
            (Err(_), Ok(name)) => return Err(format!("TZ={name} is no time zone that this machine knows")),
            // Containers often have no /etc/localtime.
            (Err(_), Err(_)) => TimeZone::UTC,
        };
        Self::parse_at(text, &Timestamp::now().to_zoned(zone))
    }

    /// The moment at this many milliseconds since 1970, in the local time zone.
    pub fn from_unix_ms(unix_ms: u64) -> Self {
        Self(timestamp(unix_ms).to_zoned(TimeZone::try_system().unwrap_or(TimeZone::UTC)))
    }

    /// Another moment in the time zone of this one, so that a message has one zone.
    pub fn with_unix_ms(&self, unix_ms: u64) -> Self {
        Self(timestamp(unix_ms).to_zoned(self.0.time_zone().clone()))
    }

    /// Milliseconds since 1970.
    pub fn unix_ms(&self) -> u64 {
        u64::try_from(self.0.timestamp().as_millisecond()).unwrap_or(0)
    }

    /// The moment in UTC as RFC 3339, for JSON.
    pub fn rfc3339(&self) -> String {
        format!("{:.3}", self.0.timestamp())
    }

    /// The moment with its offset but without the name of its zone, for tables.
    pub fn short(&self) -> String {
        let fraction = if self.0.subsec_nanosecond() < 1_000_000 { "" } else { "%.3f" };
        let offset = if self.0.offset() == Offset::UTC { "UTC" } else { "%:z" };
        self.0.strftime(&format!("%Y-%m-%d %H:%M:%S{fraction} {offset}")).to_string()
    }

    fn parse_at(text: &str, now: &Zoned) -> Result<Self, String> {
        let (text, bracket) = match text.trim().split_once(" (") {
            Some((text, bracket)) => (text.trim(), Some(bracket.trim_end_matches(')'))),
            None => (text.trim(), None),
        };
        let moment = if let Some(age) = text.strip_suffix("ago") {
            ago(age.trim(), now)?
        } else if text.eq_ignore_ascii_case("now") {
            now.clone()
        } else if let Some(seconds) = text.strip_prefix('@') {
            let since_1970 = crate::text::time(seconds).map_err(|_| unreadable(text))?;
            let moment = Timestamp::UNIX_EPOCH.checked_add(since_1970).map_err(|_| unreadable(text))?;
            moment.to_zoned(now.time_zone().clone())
        } else if let Some(printed) = PrintedDate::parse(text) {
            printed.resolve(bracket, now)?
        } else {
            absolute(&with_separators(text), bracket, now)?
        };
        let moment = Self(moment);
        if moment.0.timestamp() < Timestamp::UNIX_EPOCH {
            return Err(format!("{moment} is before 1970"));
        }
        if moment.0 > *now {
            let has_no_date = text.get(..3).is_some_and(|start| start.contains(':'));
            let hint = if has_no_date {
                format!("; for yesterday, write 'yesterday {text}'")
            } else {
                String::new()
            };
            let now = moment.with_unix_ms(Self(now.clone()).unix_ms() / 1000 * 1000);
            return Err(format!("{moment} is in the future: it is now {}{hint}", now.short()));
        }
        Ok(moment)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.time_zone().iana_name().filter(|name| !name.ends_with("UTC")) {
            Some(name) => write!(out, "{} ({name})", self.short()),
            None => out.write_str(&self.short()),
        }
    }
}

fn timestamp(unix_ms: u64) -> Timestamp {
    i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
}

fn unreadable(text: &str) -> String {
    format!("{text:?} is not a date or time; {FORMS}")
}

/// Returns the moment that lies `age` before now.
fn ago(age: &str, now: &Zoned) -> Result<Zoned, String> {
    // The parser reads M as months, and people mean minutes.
    if age.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("the M in {age:?} is ambiguous; write m for minutes, or months"));
    }
    let unreadable = || unreadable(&format!("{age} ago"));
    now.checked_sub(humantime::parse_duration(age).map_err(|_| unreadable())?).map_err(|_| unreadable())
}

/// Adds the separators to a time as the files of an archive have it, such as `20260301T104100.250Z`.
fn with_separators(text: &str) -> String {
    let is_number =
        |from, to| text.get(from..to).is_some_and(|part: &str| part.bytes().all(|c| c.is_ascii_digit()));
    if !(is_number(0, 8) && text.get(8..9) == Some("T") && is_number(9, 15)) {
        return text.to_owned();
    }
    format!("{}-{}-{}:{}:{}", &text[..4], &text[4..6], &text[6..11], &text[11..13], &text[13..])
}

/// A date with the names of its weekday and month, as `date` prints it: `Sun Mar  1 10:41:00 CET 2026`.
struct PrintedDate<'a> {
    time: DateTime,
    zone: &'a str,
}

impl<'a> PrintedDate<'a> {
    const WEEKDAYS: [&'static str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
    const MONTHS: [&'static str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

    /// Finds the parts by their form, because their order depends on the locale.
    fn parse(text: &'a str) -> Option<Self> {
        let mut words: Vec<&str> = text.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        let mut take = |has_form: &dyn Fn(&str) -> bool| {
            let position = words.iter().position(|word| has_form(word))?;
            Some(words.remove(position))
        };
        let is_number = |word: &str| word.bytes().all(|c| c.is_ascii_digit());
        take(&|word| Self::WEEKDAYS.contains(&word))?;
        let month = take(&|word| Self::MONTHS.contains(&word))?;
        let year = take(&|word| is_number(word) && word.len() == 4)?;
        let day = take(&is_number)?;
        let time = take(&|word| word.matches(':').count() == 2)?;
        let parsed = match take(&|word| word == "AM" || word == "PM") {
            Some(half) => {
                DateTime::strptime("%Y %b %d %I:%M:%S %p", format!("{year} {month} {day} {time} {half}"))
            }
            None => DateTime::strptime("%Y %b %d %H:%M:%S", format!("{year} {month} {day} {time}")),
        };
        match words[..] {
            [] => Some(Self { time: parsed.ok()?, zone: "" }),
            [zone] => Some(Self { time: parsed.ok()?, zone }),
            _ => None,
        }
    }

    fn resolve(&self, bracket: Option<&str>, now: &Zoned) -> Result<Zoned, String> {
        // An abbreviation has one meaning if the local zone had it at that time.
        let local = now.time_zone().to_ambiguous_zoned(self.time);
        let candidates = [local.clone().earlier(), local.later()].into_iter().flatten();
        let mut candidates = candidates.filter(|local| local.datetime() == self.time);
        match candidates.find(|local| local.strftime("%Z").to_string() == self.zone) {
            Some(moment) => agreeing(moment, bracket, now),
            None => agreeing(in_zone(self.time, chosen_zone(self.zone, bracket, now)?)?, bracket, now),
        }
    }
}

/// Returns the zone that follows the time, or else the one in brackets, or else the local one.
fn chosen_zone(zone: &str, bracket: Option<&str>, now: &Zoned) -> Result<TimeZone, String> {
    match zone.split_once(' ') {
        // Go prints an offset and its abbreviation.
        Some((offset, name)) if offset.starts_with(['+', '-']) && name == name.to_uppercase() => {
            if ["AM", "PM"].contains(&name) { time_zone(zone, now) } else { time_zone(offset, now) }
        }
        _ if zone.is_empty() => time_zone(bracket.unwrap_or_default(), now),
        _ => time_zone(zone, now),
    }
}

/// Refuses a moment whose offset contradicts the zone in brackets. Other words in brackets only explain an offset.
fn agreeing(moment: Zoned, bracket: Option<&str>, now: &Zoned) -> Result<Zoned, String> {
    let Some((name, Ok(zone))) = bracket.map(|name| (name, time_zone(name, now))) else { return Ok(moment) };
    let offset = zone.to_offset(moment.timestamp());
    if offset != moment.offset() {
        return Err(format!(
            "{} contradicts ({name}), which had the offset {offset}",
            Moment(moment).short()
        ));
    }
    Ok(moment)
}

/// Parses a day, a time of day and a zone. Each may be missing, but not both of the first two.
fn absolute(text: &str, bracket: Option<&str>, now: &Zoned) -> Result<Zoned, String> {
    let is_date = text.as_bytes().get(4) == Some(&b'-') && text.starts_with(|c: char| c.is_ascii_digit());
    let (day, rest) = if is_date && !text.get(..4).is_some_and(|year| year.contains(':')) {
        text.split_once([' ', 'T', 't']).unwrap_or((text, ""))
    } else {
        let word =
            ["yesterday", "today"].into_iter().find(|word| text.to_ascii_lowercase().starts_with(word));
        text.split_at(word.map_or(0, str::len))
    };
    let rest = rest.trim_start().trim_start_matches("at ");
    let is_of_time = |c: char| c.is_ascii_digit() || ":.,".contains(c);
    let (time, zone) = rest.split_at(rest.find(|c| !is_of_time(c)).unwrap_or(rest.len()));
    let time: Time = match time.find(':') {
        None if time.is_empty() && !day.is_empty() => Ok(Time::midnight()),
        Some(1) => format!("0{time}").parse(),
        Some(2) => time.parse(),
        _ => return Err(unreadable(text)),
    }
    .map_err(|_| unreadable(text))?;
    let zone = chosen_zone(zone.trim(), bracket, now)?;
    let today = now.with_time_zone(zone.clone()).date();
    let date: Date = match day.to_ascii_lowercase().as_str() {
        "" | "today" => Ok(today),
        "yesterday" => today.yesterday(),
        date => date.parse(),
    }
    .map_err(|_| unreadable(text))?;
    agreeing(in_zone(date.to_datetime(time), zone)?, bracket, now)
}

/// Parses `Z`, `UTC`, an offset or the name of a zone. Without any of them, the zone is the local one.
fn time_zone(text: &str, now: &Zoned) -> Result<TimeZone, String> {
    match text {
        "" => Ok(now.time_zone().clone()),
        "Z" | "z" | "UTC" | "utc" | "GMT" => Ok(TimeZone::UTC),
        // Abbreviations are refused: CST has three meanings, and the zone CET is at +02:00 in summer.
        _ => Some(text)
            .filter(|text| text.starts_with(['+', '-']) || text.contains('/'))
            .and_then(|text| DateTimeParser::new().parse_time_zone(text).ok())
            .ok_or_else(|| {
                format!(
                    "{text:?} is no time zone that this machine knows; use the 24-hour clock, and UTC, an offset \
                     such as +01:00, or a name such as Europe/Berlin"
                )
            }),
    }
}

/// Finds the one moment at which the clocks of a zone showed this time.
fn in_zone(time: DateTime, zone: TimeZone) -> Result<Zoned, String> {
    let name = zone.iana_name().unwrap_or("the local time zone").to_owned();
    let shown = time.strftime("%Y-%m-%d %H:%M:%S");
    let with = |offset: Offset| match offset.to_timestamp(time) {
        Ok(at) => Moment(at.to_zoned(TimeZone::fixed(offset))).short(),
        Err(_) => offset.to_string(),
    };
    let candidates = zone.into_ambiguous_zoned(time);
    match candidates.offset() {
        AmbiguousOffset::Unambiguous { .. } => candidates.unambiguous().map_err(|error| error.to_string()),
        AmbiguousOffset::Gap { .. } => {
            Err(format!("{shown} did not occur in {name}: the clocks were put forward over it"))
        }
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "{shown} occurred twice in {name}, because the clocks were put back; write '{}' for the first time, or \
             '{}' for the second",
            with(before),
            with(after)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses at 2026-11-02 12:00 in Central Europe.
    fn parse(text: &str) -> Result<Moment, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a rule");
        let now: Timestamp = "2026-11-02T11:00Z".parse().expect("a time");
        Moment::parse_at(text, &now.to_zoned(zone))
    }

    #[test]
    fn moments_are_read_as_people_type_them_and_as_they_are_printed() {
        for (text, printed) in [
            ("10:41", "2026-11-02 10:41:00 +01:00"),
            ("9:05:30", "2026-11-02 09:05:30 +01:00"),
            ("9:05-01:00", "2026-11-02 09:05:00 -01:00"),
            ("10:41:30.25 UTC", "2026-11-02 10:41:30.250 UTC"),
            ("yesterday 23:10", "2026-11-01 23:10:00 +01:00"),
            ("2026-07-01", "2026-07-01 00:00:00 +02:00"),
            ("2026-03-01 10:00", "2026-03-01 10:00:00 +01:00"),
            ("2026-03-01T10:00Z", "2026-03-01 10:00:00 UTC"),
            ("2026-03-01T10:00:07-0530", "2026-03-01 10:00:07 -05:30"),
            ("2026-10-25 02:30 +02:00 (Europe/Berlin)", "2026-10-25 02:30:00 +02:00"),
            ("10:41 (UTC)", "2026-11-02 10:41:00 UTC"),
            ("2026-03-01 03:41 (-05:00)", "2026-03-01 03:41:00 -05:00"),
            ("10:41 GMT", "2026-11-02 10:41:00 UTC"),
            ("Yesterday at 23:10", "2026-11-01 23:10:00 +01:00"),
            ("@1772361660.25", "2026-03-01 11:41:00.250 +01:00"),
            ("20260301T104100.250Z", "2026-03-01 10:41:00.250 UTC"),
            ("2026-03-01 10:41:00.5 +0000 UTC", "2026-03-01 10:41:00.500 UTC"),
            ("Sun Mar  1 10:41:00 UTC 2026", "2026-03-01 10:41:00 UTC"),
            ("Sun 01 Mar 2026 10:41:00 PM CET", "2026-03-01 22:41:00 +01:00"),
            ("Sun Oct 25 02:30:00 CET 2026", "2026-10-25 02:30:00 +01:00"),
            ("Sun, 01 Mar 2026 10:41:00 -0500", "2026-03-01 10:41:00 -05:00"),
            ("1h 10m ago", "2026-11-02 10:50:00 +01:00"),
            ("now", "2026-11-02 12:00:00 +01:00"),
        ] {
            let moment = parse(text).expect(text);
            assert_eq!(moment.to_string(), printed);
            assert_eq!(parse(printed).expect(printed).unix_ms(), moment.unix_ms());
        }
        assert_eq!(parse("10:41").expect("a time").rfc3339(), "2026-11-02T09:41:00.000Z");
    }

    #[test]
    fn a_text_that_names_no_single_past_moment_is_explained() {
        for (text, expected) in [
            ("12:01", "it is now 2026-11-02 12:00:00 +01:00; for yesterday, write 'yesterday 12:01'"),
            ("2027-01-01", "in the future"),
            ("2026-03-29 02:30", "did not occur"),
            ("2026-10-25 02:30", "'2026-10-25 02:30:00 +02:00' for the first time"),
            ("1969-01-01", "before 1970"),
            ("10:41 pm", "24-hour clock"),
            ("10:41 CET", "no time zone"),
            ("10:41 (CST)", "no time zone"),
            ("Sun Mar  1 10:41:00 CST 2026", "no time zone"),
            ("10:41 +01:00 (UTC)", "contradicts (UTC)"),
            ("5M ago", "m for minutes"),
        ] {
            let message = parse(text).expect_err(text);
            assert!(message.contains(expected), "{text}: {message}");
        }
        for text in ["", "1041", "25:00", "2026-02-30", "ago", "99999999y ago", "ü€:1", "2026-03-01 10"] {
            assert!(parse(text).expect_err(text).contains("is not a date or time"), "{text}");
        }
    }
}
