//! Metrics of sites.

use oarlock_base::observe::{gauge, metric_type};
use oarlock_node::core::sites::SiteStatus;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;

/// Writes the metrics of the sites, as this member sees them.
pub(super) fn encode(status: &SiteStatus, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let record = &status.record;
    let leads = record.leading == status.own_site && status.successor.or(record.succeeded_by).is_none();
    gauge(encoder, "site_leads", "1 if this member's site leads", u64::from(leads))?;
    gauge(encoder, "site_timeline", "This member's epoch", record.timeline.0)?;
    let covered = seconds(status.covered_lag_ms);
    let help = "Upper bound for the age of the oldest write that a failover could lose";
    covered.encode(encoder.encode_descriptor(
        "site_covered_lag_seconds",
        help,
        None,
        metric_type(&covered),
    )?)?;
    let help = "Upper bound for the age of the oldest write that a `site` lacks";
    let mut family = encoder.encode_descriptor("site_lag_seconds", help, None, metric_type(&covered))?;
    for site in &status.sites {
        seconds(site.lag_ms).encode(family.encode_family(&[("site", record.name(site.site))])?)?;
    }
    Ok(())
}

/// Converts an upper bound. Without one the value is infinite, so that an alert on a threshold fires.
fn seconds(lag_ms: Option<u64>) -> ConstGauge<f64> {
    ConstGauge::new(lag_ms.map_or(f64::INFINITY, |ms| ms as f64 / 1000.0))
}
