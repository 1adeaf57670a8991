//! The verdict on a cluster: "Healthy", or its worst finding.

use crate::code::Severity;
use crate::wording::counted;
use std::cmp::Reverse;

/// Health of a cluster. A worse one compares as greater. The numbers are the values of the metric `oarlock_verdict`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterHealth {
    /// Everything was checked, and no finding is worse than advice.
    Healthy = 0,
    /// No finding is worse than advice, but some parts were not checked.
    Unchecked = 1,
    /// The only findings that are worse than advice are too young to count.
    Pending = 2,
    /// The worst finding that counts is [`Severity::AtRisk`].
    AtRisk = 3,
    /// The worst finding that counts is [`Severity::Broken`].
    Broken = 4,
}

impl ClusterHealth {
    /// Name for programs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unchecked => "unchecked",
            Self::Pending => "pending",
            Self::AtRisk => "at-risk",
            Self::Broken => "broken",
        }
    }
}

/// Health of a cluster, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterVerdict {
    /// Health of the cluster.
    pub health: ClusterHealth,
    /// `Healthy.`, or a sentence such as `At risk: n3's disk has only 300 MiB left.`
    pub sentence: String,
}

impl ClusterVerdict {
    /// Judges a cluster by the findings that count and those that are pending, each with its sentence, and by the
    /// number of parts that were not checked.
    pub fn new(
        findings: impl Iterator<Item = (Severity, String)>,
        pending: impl Iterator<Item = (Severity, String)>,
        unchecked: usize,
    ) -> Self {
        let (health, sentence) = match (first_of_worst(findings), first_of_worst(pending)) {
            (Some((Severity::Broken, says)), _) => (ClusterHealth::Broken, format!("Broken: {says}")),
            // An outage that has just begun matters more than an old risk.
            (Some((Severity::AtRisk, _)), Some((Severity::Broken, says))) => {
                (ClusterHealth::AtRisk, format!("Just now: {says}"))
            }
            (Some((Severity::AtRisk, says)), _) => (ClusterHealth::AtRisk, format!("At risk: {says}")),
            (_, Some((_, says))) => (ClusterHealth::Pending, format!("Just now: {says}")),
            _ if unchecked > 0 => {
                let parts = counted(unchecked as u64, "part was", "parts were");
                (ClusterHealth::Unchecked, format!("No problem found, but {parts} not checked."))
            }
            _ => (ClusterHealth::Healthy, "Healthy.".to_owned()),
        };
        Self { health, sentence }
    }
}

fn first_of_worst(findings: impl Iterator<Item = (Severity, String)>) -> Option<(Severity, String)> {
    findings.min_by_key(|(severity, _)| Reverse(*severity))
}
