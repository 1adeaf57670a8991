//! Metric with the expiry of this member's certificates.

use crate::observe::metric_type;
use crate::tls::CertificateStore;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

/// Metric with the expiry of the certificates that are in use.
#[derive(Clone, Default)]
pub struct CertificateMetrics(Arc<Mutex<Vec<ShownCertificate>>>);

/// The group of clients that sees a certificate, as the metric's label, and the store with the certificate.
pub type ShownCertificate = (&'static str, Arc<CertificateStore>);

impl CertificateMetrics {
    /// Adds the certificate that clients of this group see.
    pub fn note(&self, whom: &'static str, shelf: &Arc<CertificateStore>) {
        self.0.lock().expect("no code panics while it holds the list").push((whom, shelf.clone()));
    }

    /// The certificates in use, each with the group that sees it.
    pub fn shown(&self) -> Vec<ShownCertificate> {
        self.0.lock().expect("no code panics while it holds the list").clone()
    }
}

impl fmt::Debug for CertificateMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}

impl Collector for CertificateMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let shown = self.shown();
        if shown.is_empty() {
            return Ok(());
        }
        let help = "Unix time at which the certificate expires";
        let kind = metric_type(&ConstGauge::new(0_i64));
        let mut family = encoder.encode_descriptor("certificate_end_seconds", help, None, kind)?;
        for (whom, shelf) in shown {
            let end = shelf.until().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |end| end.as_secs());
            ConstGauge::new(end as i64).encode(family.encode_family(&[("for", whom)])?)?;
        }
        Ok(())
    }
}
