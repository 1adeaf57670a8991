//! Rules: a measure, a limit and a duration. Pure code without a clock or a network.

use super::prometheus::PrometheusResult;
use crate::commands::agent_file::{EmptyQueryMeaning, MonitorRuleSection};
use crate::text;
use oarlock_proto::records::monitor::{RuleReading, RunProposal};
use std::time::{Duration, Instant};

/// The quantity that a rule watches.
#[derive(Clone, Debug)]
pub(super) enum RuleMeasure {
    /// Share of a service's instances at the site that are healthy, from 0 to 1.
    Usable { service: String, expected: u32 },
    /// Age of a database's newest mark, in seconds.
    DatabaseLag(String),
    /// Lag of a site's members, in seconds.
    SiteLag(String),
    /// Result of a query to Prometheus.
    Query(String),
}

impl RuleMeasure {
    fn of(rule: &MonitorRuleSection) -> Result<Self, String> {
        if rule.expected.is_some() && rule.usable.is_none() {
            return Err("expected belongs to the measure usable".into());
        }
        if rule.if_empty.is_some() && rule.query.is_none() {
            return Err("if_empty belongs to the measure query".into());
        }
        let expected = rule.expected.unwrap_or(0);
        let measures = [
            rule.usable.clone().map(|service| Self::Usable { service, expected }),
            rule.database_lag.clone().map(Self::DatabaseLag),
            rule.site_lag.clone().map(Self::SiteLag),
            rule.query.clone().map(Self::Query),
        ];
        let measures: Vec<Self> = measures.into_iter().flatten().collect();
        let [measure] = <[Self; 1]>::try_from(measures)
            .map_err(|_| "it needs exactly one measure: usable, database_lag, site_lag or query")?;
        Ok(measure)
    }

    fn parse_limit(&self, limit: &str) -> Result<f64, String> {
        let number = match limit.strip_suffix('%') {
            Some(percent) => percent.trim().parse().ok().map(|percent: f64| percent / 100.0),
            None => limit.parse().ok(),
        };
        match self {
            Self::DatabaseLag(_) | Self::SiteLag(_) => text::time(limit).map(|lag| lag.as_secs_f64()),
            Self::Usable { .. } => number
                .filter(|share| (0.0..=1.0).contains(share))
                .ok_or_else(|| format!("{limit:?} is not a share such as \"50%\" or 0.5")),
            Self::Query(_) => {
                number.filter(|number| number.is_finite()).ok_or_else(|| format!("{limit:?} is not a number"))
            }
        }
    }

    fn subject(&self) -> String {
        match self {
            Self::Usable { service, .. } => format!("the usable share of {service}"),
            Self::DatabaseLag(database) => format!("the lag of database {database}"),
            Self::SiteLag(site) => format!("the lag of site {site}"),
            Self::Query(query) => query.split_whitespace().collect::<Vec<_>>().join(" "),
        }
    }

    fn with_unit(&self, value: f64) -> String {
        let rounded = |value: f64| (value * 100.0).round() / 100.0;
        match self {
            Self::Usable { .. } => format!("{}%", rounded(value * 100.0)),
            Self::DatabaseLag(_) | Self::SiteLag(_) => format!("{} s", rounded(value)),
            Self::Query(_) => value.to_string(),
        }
    }
}

/// The answer of a rule's source.
pub(super) enum RuleMeasurement {
    Value(f64),
    /// A value from incomplete data, with the source's warning.
    Partial(f64, String),
    /// A query has succeeded, and returned no number.
    Empty,
    /// The reason why there is no answer.
    Unknown(String),
}

impl From<Result<f64, String>> for RuleMeasurement {
    fn from(measured: Result<f64, String>) -> Self {
        measured.map_or_else(Self::Unknown, Self::Value)
    }
}

/// A rule with its timer.
pub(super) struct MonitorRule {
    name: String,
    pub measure: RuleMeasure,
    limit: f64,
    is_upper_limit: bool,
    duration: Duration,
    unknown_is_breach: bool,
    if_empty: EmptyQueryMeaning,
    runbook: String,
    /// Start of the present breach, by the monotonic clock and in milliseconds since 1970.
    breached_since: Option<(Instant, u64)>,
    /// Time of the latest measurement that counted as a breach.
    last_breach: Option<Instant>,
    is_firing: bool,
}

impl MonitorRule {
    pub(super) fn of(rule: &MonitorRuleSection) -> Result<Self, String> {
        let measure = RuleMeasure::of(rule)?;
        let limit = match (&rule.above, &rule.below) {
            (Some(limit), None) | (None, Some(limit)) => measure.parse_limit(limit)?,
            _ => return Err("it needs exactly one limit: above or below".into()),
        };
        if rule.propose.trim().is_empty() {
            return Err("propose needs the file of a runbook".into());
        }
        Ok(Self {
            name: rule.name.clone(),
            measure,
            limit,
            is_upper_limit: rule.above.is_some(),
            duration: rule.duration,
            unknown_is_breach: rule.unknown_is_breach,
            if_empty: rule.if_empty.unwrap_or(EmptyQueryMeaning::Unknown),
            runbook: rule.propose.clone(),
            breached_since: None,
            last_breach: None,
            is_firing: false,
        })
    }

    /// Reduces the result of a query to the value that is furthest in the direction of the limit.
    pub(super) fn worst_of(&self, result: PrometheusResult) -> RuleMeasurement {
        let worst = result.values.into_iter().reduce(if self.is_upper_limit { f64::max } else { f64::min });
        self.measurement(worst, result.warning)
    }

    /// Judges a value whose source may have warned that data is missing.
    pub(super) fn measurement(&self, worst: Option<f64>, warning: Option<String>) -> RuleMeasurement {
        match (worst, warning) {
            (Some(value), None) => RuleMeasurement::Value(value),
            (Some(value), Some(warning)) if self.is_beyond_limit(value) => {
                RuleMeasurement::Partial(value, warning)
            }
            // The series that are missing may be those of the site in trouble.
            (_, Some(warning)) => RuleMeasurement::Unknown(format!("the result is incomplete: {warning}")),
            (None, None) => RuleMeasurement::Empty,
        }
    }

    fn is_beyond_limit(&self, value: f64) -> bool {
        if self.is_upper_limit { value > self.limit } else { value < self.limit }
    }

    /// Returns whether a measurement is a breach, or `None` if that is unknown.
    fn is_breach(&self, measured: &RuleMeasurement) -> Option<bool> {
        match (measured, self.if_empty) {
            (RuleMeasurement::Value(value) | RuleMeasurement::Partial(value, _), _) => {
                Some(self.is_beyond_limit(*value))
            }
            (RuleMeasurement::Empty, EmptyQueryMeaning::Ok) => Some(false),
            (RuleMeasurement::Empty, EmptyQueryMeaning::Breach) => Some(true),
            // A source that fails in the middle of a disaster is no sign of recovery.
            _ => (self.unknown_is_breach || self.is_firing).then_some(true),
        }
    }

    /// Takes a measurement. Only one within the limit withdraws a proposal.
    pub(super) fn evaluate(
        &mut self,
        measured: &RuleMeasurement,
        now: Instant,
        unix_ms: u64,
    ) -> (RuleReading, Option<RunProposal>) {
        let state = match self.is_breach(measured) {
            Some(true) => {
                let (since, _) = *self.breached_since.get_or_insert((now, unix_ms));
                self.last_breach = Some(now);
                self.is_firing = now - since >= self.duration;
                if self.is_firing { "firing" } else { "pending" }
            }
            Some(false) => {
                self.breached_since = None;
                self.is_firing = false;
                "ok"
            }
            None => {
                // A short silence does not restart the timer. After a long one, the next breach is a new one.
                if self.last_breach.is_some_and(|last| now - last > self.duration) {
                    self.breached_since = None;
                }
                "unknown"
            }
        };
        let detail = self.describe(measured);
        let firing_since = if self.is_firing { self.breached_since } else { None };
        let proposal = firing_since.map(|(_, since_unix_ms)| RunProposal {
            rule: self.name.clone(),
            runbook: self.runbook.clone(),
            command: format!("oarlock runbook run {}", text::shell_word(&self.runbook)),
            reason: detail.clone(),
            since_unix_ms,
        });
        let value = match measured {
            RuleMeasurement::Value(value) | RuleMeasurement::Partial(value, _) => Some(*value),
            RuleMeasurement::Empty | RuleMeasurement::Unknown(_) => None,
        };
        (RuleReading { name: self.name.clone(), state: state.into(), value, detail }, proposal)
    }

    fn describe(&self, measured: &RuleMeasurement) -> String {
        let subject = self.measure.subject();
        let compared = |value: f64| {
            let side = if self.is_upper_limit { "above" } else { "below" };
            let not = if self.is_beyond_limit(value) { "" } else { "not " };
            let limit = self.measure.with_unit(self.limit);
            format!("{subject} is {}, {not}{side} {limit}", self.measure.with_unit(value))
        };
        match (measured, self.if_empty) {
            (RuleMeasurement::Value(value), _) => compared(*value),
            (RuleMeasurement::Partial(value, warning), _) => {
                format!("{} (the result is incomplete: {warning})", compared(*value))
            }
            (RuleMeasurement::Empty, EmptyQueryMeaning::Unknown) => {
                format!(
                    "{subject} is unknown: the query returns no value; if that is normal, set if_empty = \"ok\""
                )
            }
            (RuleMeasurement::Empty, _) => format!("{subject} returns no value"),
            (RuleMeasurement::Unknown(reason), _) => format!("{subject} is unknown: {reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the states of a rule that gets one measurement each second.
    fn states(more: &str, values: &[Option<f64>]) -> String {
        let file = format!("name = 'r'\nsite_lag = 'b'\nabove = '5s'\nfor = 2\npropose = 'f.toml'\n{more}");
        let mut rule = MonitorRule::of(&toml::from_str(&file).expect("well-formed")).expect("valid");
        let start = Instant::now();
        let states = values.iter().zip(0..).map(|(value, second)| {
            let now = start + Duration::from_secs(second);
            let (reading, proposal) = rule.evaluate(&value.ok_or_else(String::new).into(), now, second);
            assert_eq!(proposal.is_some(), reading.state == "firing");
            reading.state
        });
        states.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_a_good_value_ends_a_breach() {
        let (good, bad) = (Some(5.0), Some(5.1));
        assert_eq!(states("", &[bad, bad, good, bad, bad, bad]), "pending pending ok pending pending firing");
        assert_eq!(states("", &[bad, bad, None, bad]), "pending pending unknown firing");
    }

    #[test]
    fn two_breaches_with_a_long_silence_between_them_are_not_one() {
        let bad = Some(9.0);
        assert_eq!(states("", &[bad, None, None, None, bad]), "pending unknown unknown unknown pending");
    }

    #[test]
    fn a_missing_value_neither_makes_nor_withdraws_a_proposal() {
        let (good, bad) = (Some(1.0), Some(9.0));
        assert_eq!(states("", &[None, None, None]), "unknown unknown unknown");
        assert_eq!(states("", &[bad, bad, bad, None, good]), "pending pending firing firing ok");
        assert_eq!(states("unknown_is_breach = true", &[None, bad, None]), "pending pending firing");
    }
}
