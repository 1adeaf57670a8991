//! Metrics of the archiver.

use super::archiver::Archiver;
use crate::error::CommandError;
use crate::metrics::scrape_response;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::net::TcpListener;

/// Listens at `address`, if there is one.
pub(super) async fn bind(address: Option<&str>) -> Result<Option<TcpListener>, CommandError> {
    let Some(address) = address else { return Ok(None) };
    let listener = TcpListener::bind(address).await;
    listener.map(Some).map_err(|error| CommandError::Local(format!("cannot listen at {address}: {error}")))
}

/// Serves `/metrics`.
pub(super) async fn serve(listener: TcpListener, archiver: Arc<Archiver>) {
    let routes = axum::Router::new().route("/metrics", get(metrics)).with_state(archiver);
    if let Err(error) = axum::serve(listener, routes).await {
        eprintln!("cannot serve metrics: {error}");
    }
}

async fn metrics(State(archiver): State<Arc<Archiver>>) -> Response {
    let age = ConstGauge::new(archiver.age_ms() as f64 / 1e3);
    let gaps = ConstCounter::new(archiver.gaps.load(Relaxed));

    let mut registry = Registry::with_prefix("oarlock_archive");
    registry.register("age_seconds", "Time since the newest moment that can be restored", age);
    registry.register("gaps", "Gaps that this archiver has recorded", gaps);
    scrape_response(&registry)
}
