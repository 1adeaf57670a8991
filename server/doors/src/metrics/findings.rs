//! Metrics for findings. `/metrics` needs no login, so they name members, but no roots, quotas or archives.

use crate::diagnosis::ClusterDoctor;
use oarlock_base::observe::{gauge, metric_type};
use oarlock_findings::{Diagnosis, FindingCode};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Collector of the findings of the last survey.
pub(super) struct FindingMetrics(pub(super) Arc<ClusterDoctor>);

impl fmt::Debug for FindingMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FindingMetrics").finish_non_exhaustive()
    }
}

impl Collector for FindingMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let one = ConstGauge::new(1_i64);
        let help = "1, with the label `cluster_id`";
        let mut family = encoder.encode_descriptor("cluster_info", help, None, metric_type(&one))?;
        let cluster_id = format!("{:x}", self.0.cluster_id());
        one.encode(family.encode_family(&[("cluster_id", cluster_id.as_str())])?)?;
        let Some(diagnosis) = self.0.latest_diagnosis() else { return Ok(()) };
        let facts = &diagnosis.facts;
        let help = "Problems that `oarlock doctor` reports, by `code`, `severity` and `member`";
        let mut family = encoder.encode_descriptor("findings", help, None, metric_type(&one))?;
        for ((code, member), count) in counts(&diagnosis) {
            let member = escaped(member);
            let labels = [("code", code.name()), ("severity", code.severity().name()), ("member", &member)];
            ConstGauge::new(count).encode(family.encode_family(&labels)?)?;
        }
        let help = "1, with the status in the label `text`";
        let mut family = encoder.encode_descriptor("headline", help, None, metric_type(&one))?;
        one.encode(family.encode_family(&[("text", diagnosis.headline.as_str())])?)?;
        let help = "Overall status: 0 healthy, 1 unchecked, 2 pending, 3 at risk, 4 broken";
        let mut family = encoder.encode_descriptor("verdict", help, None, metric_type(&one))?;
        let verdict = diagnosis.public_verdict();
        let text = escaped(&verdict.sentence);
        ConstGauge::new(verdict.health as i64).encode(family.encode_family(&[("text", text.as_str())])?)?;
        let own = facts.reporting().find(|(member, _)| member.name == facts.observer);
        let (open, limit) = own.map_or((0, 0), |(_, own)| (own.connections, own.connections_max));
        for (name, help, value) in [
            ("available", "1 if this member reaches a majority with a leader", facts.is_available().into()),
            ("unchecked", "Parts not checked", diagnosis.unchecked.len() as u64),
            ("alarms", "Raised alarms", (facts.space_alarms.len() + facts.damage_alarms.len()) as u64),
            ("client_connections", "Open client connections", open),
            ("client_connections_limit", "Limit of client connections", limit),
        ] {
            gauge(&mut encoder, name, help, value)?;
        }
        Ok(())
    }
}

/// Counts the findings by code and member. Each code has an entry without a member, even if it is zero.
fn counts(diagnosis: &Diagnosis) -> BTreeMap<(FindingCode, &str), i64> {
    let mut counts: BTreeMap<_, _> = FindingCode::ALL.iter().map(|code| ((*code, ""), 0)).collect();
    for finding in &diagnosis.findings {
        *counts.entry((finding.code, diagnosis.member_of(finding).unwrap_or_default())).or_default() += 1;
    }
    counts
}

/// Escapes the value of a label, which the encoder does not do.
pub(super) fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
