//! Metrics of the archiver.

use super::archiver::Archiver;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::Ordering::Relaxed;

/// Returns the present values.
pub(super) fn collect(archiver: &Archiver) -> Registry {
    let age = ConstGauge::new(archiver.age_ms() as f64 / 1e3);
    let gaps = ConstCounter::new(archiver.gaps.load(Relaxed));

    let mut registry = Registry::with_prefix("oarlock_archive");
    registry.register("age_seconds", "Time since the newest moment that can be restored", age);
    registry.register("gaps", "Gaps that this archiver has recorded", gaps);
    registry
}
