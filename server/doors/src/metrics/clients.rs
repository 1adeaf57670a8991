//! Metrics of the memory for clients.

use oarlock_base::ledger::{Ledger, MemoryUse};
use oarlock_base::observe::{counter, metric_type};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;

/// Writes the metrics of the ledger.
pub(super) fn encode(ledger: &Ledger, encoder: &mut DescriptorEncoder) -> fmt::Result {
    by_use(encoder, "client_memory_bytes", "Memory that clients use", |purpose| ledger.used(purpose))?;
    by_use(encoder, "client_memory_limit_bytes", "Memory that clients may use", |purpose| {
        ledger.capacity(purpose)
    })?;
    counter(
        encoder,
        "client_memory_shortages",
        "Attempts that found no memory for a client",
        ledger.refusals(),
    )?;

    let help = "Memory of the largest client, by `user` and `address`; absent below 1 MiB";
    let mut family = encoder.encode_descriptor("largest_client_bytes", help, None, metric_type(&gauge(0)))?;
    // Among small clients, the largest would change with each scrape, and begin a new time series.
    let Some(client) = ledger.largest_client().filter(|client| client.bytes >= 1 << 20) else {
        return Ok(());
    };
    let labels = [("user", super::findings::escaped(&client.user)), ("address", client.address.to_string())];
    gauge(client.bytes).encode(family.encode_family(&labels)?)
}

fn by_use(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    bytes: impl Fn(MemoryUse) -> usize,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, metric_type(&gauge(0)))?;
    for (purpose, label) in MemoryUse::ALL {
        gauge(bytes(purpose)).encode(family.encode_family(&[("use", label)])?)?;
    }
    Ok(())
}

fn gauge(bytes: usize) -> ConstGauge<i64> {
    ConstGauge::new(bytes as i64)
}
