//! Rules: a measure, a limit and a duration. Pure code without a clock or a network.

use super::summary::{RuleReading, RunProposal};
use crate::commands::agent_file::MonitorRuleOf;
use crate::text;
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
    fn of(rule: &MonitorRuleOf) -> Result<Self, String> {
        if rule.expected.is_some() && rule.usable.is_none() {
            return Err("expected belongs to the measure usable".into());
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

/// A rule with its timer.
pub(super) struct MonitorRule {
    name: String,
    pub measure: RuleMeasure,
    limit: f64,
    is_upper_limit: bool,
    duration: Duration,
    unknown_is_breach: bool,
    runbook: String,
    /// Start of the present breach, by the monotonic clock and in milliseconds since 1970.
    breached_since: Option<(Instant, u64)>,
    is_firing: bool,
}

impl MonitorRule {
    pub(super) fn of(rule: &MonitorRuleOf) -> Result<Self, String> {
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
            runbook: rule.propose.clone(),
            breached_since: None,
            is_firing: false,
        })
    }

    /// Returns the value that is furthest in the direction of the limit.
    pub(super) fn worst_of(&self, values: Vec<f64>) -> f64 {
        values.into_iter().reduce(if self.is_upper_limit { f64::max } else { f64::min }).unwrap_or(self.limit)
    }

    /// Takes a measurement, or the reason why there is none. Only a value within the limit withdraws a proposal: a
    /// source that fails in the middle of a disaster is no sign of recovery.
    pub(super) fn evaluate(
        &mut self,
        measured: Result<f64, String>,
        now: Instant,
        unix_ms: u64,
    ) -> (RuleReading, Option<RunProposal>) {
        let is_breached = match measured {
            Ok(value) if self.is_upper_limit => value > self.limit,
            Ok(value) => value < self.limit,
            Err(_) => self.unknown_is_breach || self.is_firing,
        };
        self.breached_since = is_breached.then(|| self.breached_since.unwrap_or((now, unix_ms)));
        self.is_firing = self.breached_since.is_some_and(|(since, _)| now - since >= self.duration);
        let state = match (self.is_firing, is_breached, &measured) {
            (true, ..) => "firing",
            (false, true, _) => "pending",
            (false, false, Ok(_)) => "ok",
            (false, false, Err(_)) => "unknown",
        };
        let detail = self.describe(&measured, is_breached);
        let proposal = self.breached_since.filter(|_| self.is_firing).map(|(_, since_unix_ms)| RunProposal {
            rule: self.name.clone(),
            runbook: self.runbook.clone(),
            command: format!("oarlock runbook run {}", text::shell_word(&self.runbook)),
            reason: detail.clone(),
            since_unix_ms,
        });
        (RuleReading { name: self.name.clone(), state: state.into(), value: measured.ok(), detail }, proposal)
    }

    fn describe(&self, measured: &Result<f64, String>, is_breached: bool) -> String {
        let (subject, limit) = (self.measure.subject(), self.measure.with_unit(self.limit));
        let side = if self.is_upper_limit { "above" } else { "below" };
        let not = if is_breached { "" } else { "not " };
        match measured {
            Ok(value) => format!("{subject} is {}, {not}{side} {limit}", self.measure.with_unit(*value)),
            Err(reason) => format!("{subject} is unknown: {reason}"),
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
            let (reading, proposal) = rule.evaluate(value.ok_or_else(String::new), now, second);
            assert_eq!(proposal.is_some(), reading.state == "firing");
            reading.state
        });
        states.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_breach_must_last_without_a_break() {
        let (good, bad) = (Some(5.0), Some(5.1));
        assert_eq!(states("", &[bad, bad, good, bad, bad, bad]), "pending pending ok pending pending firing");
        assert_eq!(states("", &[bad, bad, None, bad]), "pending pending unknown pending");
    }

    #[test]
    fn a_missing_value_neither_makes_nor_withdraws_a_proposal() {
        let (good, bad) = (Some(1.0), Some(9.0));
        assert_eq!(states("", &[None, None, None]), "unknown unknown unknown");
        assert_eq!(states("", &[bad, bad, bad, None, good]), "pending pending firing firing ok");
        assert_eq!(states("unknown_is_breach = true", &[None, bad, None]), "pending pending firing");
    }
}
