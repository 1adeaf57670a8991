//! Helpers for the commands that serve or print metrics.

use crate::error::CommandError;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus_client::encoding::{EncodeGaugeValue, EncodeMetric, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

/// Content type of a scrape. With `text/plain`, a scraper would not match a counter's `_total` series to its type.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A gauge with labels. Unlike the library's `Family`, it escapes label values, and keeps the order of its series.
#[derive(Debug, Default)]
pub struct LabeledGauge<N> {
    series: Vec<(Vec<(&'static str, String)>, N)>,
}

impl<N> LabeledGauge<N> {
    /// Adds a series.
    pub fn push(&mut self, labels: &[(&'static str, &str)], value: N) {
        let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels = labels.iter().map(|(name, text)| (*name, escape(text))).collect();
        self.series.push((labels, value));
    }
}

impl<N: EncodeGaugeValue> EncodeMetric for LabeledGauge<N> {
    fn encode(&self, mut encoder: MetricEncoder) -> std::fmt::Result {
        self.series.iter().try_for_each(|(labels, value)| encoder.encode_family(labels)?.encode_gauge(value))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

/// Returns the response to `GET /metrics`.
pub fn scrape_response(registry: &Registry) -> Response {
    let mut body = String::new();
    match text::encode(&mut body, registry) {
        Ok(()) => ([(header::CONTENT_TYPE, OPEN_METRICS)], body).into_response(),
        Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, "a metric is out of range\n").into_response(),
    }
}

/// Listens at the address of `--metrics-listen`, if there is one.
pub async fn bind(address: Option<&str>) -> Result<Option<TcpListener>, CommandError> {
    let Some(address) = address else { return Ok(None) };
    let listener = TcpListener::bind(address).await;
    listener.map(Some).map_err(|error| CommandError::Local(format!("cannot listen at {address}: {error}")))
}

/// Serves `/metrics`, with the result of `collect` for each request.
pub async fn serve(listener: TcpListener, collect: impl Fn() -> Registry + Clone + Send + Sync + 'static) {
    let respond = move || std::future::ready(scrape_response(&collect()));
    if let Err(error) = axum::serve(listener, axum::Router::new().route("/metrics", get(respond))).await {
        eprintln!("cannot serve metrics: {error}");
    }
}
