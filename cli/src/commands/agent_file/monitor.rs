//! The monitor of a site and its rules, as the agent's file describes them.

use super::values::{list, maybe_number, time};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The table `[monitor]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MonitorSection {
    pub site: String,
    /// Zones whose instances belong to the site. Default: the zone with the site's name.
    #[serde(default, deserialize_with = "list")]
    pub zones: Vec<String>,
    /// Services in the summary, besides those that rules name. Default: all.
    #[serde(default, deserialize_with = "list")]
    pub services: Vec<String>,
    #[serde(default = "super::two_seconds", deserialize_with = "time")]
    pub every: Duration,
    /// URL of the site's Prometheus.
    pub prometheus: Option<String>,
    /// Headers of queries. They may contain secrets.
    #[serde(default)]
    pub prometheus_headers: BTreeMap<String, String>,
    pub prometheus_cacert: Option<PathBuf>,
    /// Command that tells a person about a proposal.
    #[serde(default)]
    pub notify: Vec<String>,
    #[serde(default)]
    pub rule: Vec<MonitorRuleSection>,
}

/// A table `[[monitor.rule]]`: exactly one of the four measures, and one of the two limits.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MonitorRuleSection {
    pub name: String,
    pub usable: Option<String>,
    pub database_lag: Option<String>,
    pub site_lag: Option<String>,
    pub query: Option<String>,
    /// Number of instances that the service of `usable` should have. Dead ones are not in the registry.
    #[serde(default, deserialize_with = "maybe_number")]
    pub expected: Option<u32>,
    /// The limits are text, because their unit depends on the measure.
    #[serde(default, deserialize_with = "maybe_number")]
    pub above: Option<String>,
    #[serde(default, deserialize_with = "maybe_number")]
    pub below: Option<String>,
    #[serde(rename = "for", deserialize_with = "time")]
    pub duration: Duration,
    /// True if a measure without a value counts as beyond the limit.
    #[serde(default)]
    pub unknown_is_breach: bool,
    pub if_empty: Option<EmptyQueryMeaning>,
    /// File of the runbook.
    pub propose: String,
}

/// Meaning of a query that succeeds without a number.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EmptyQueryMeaning {
    Ok,
    Unknown,
    Breach,
}

/// Shows the site only, because the URL and the headers may contain secrets.
impl std::fmt::Debug for MonitorSection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "MonitorSection({:?}, ..)", self.site)
    }
}
