//! Metrics of the archiver, in Prometheus's text format.

use super::archiver::Archiver;
use crate::error::CommandError;
use axum::extract::State;
use axum::routing::get;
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

async fn metrics(State(archiver): State<Arc<Archiver>>) -> String {
    let age = archiver.age_ms() as f64 / 1e3;
    format!(
        "# HELP oarlock_archive_age_seconds Time since the newest moment that can be restored.\n\
         # TYPE oarlock_archive_age_seconds gauge\n\
         oarlock_archive_age_seconds {age}\n\
         # HELP oarlock_archive_gaps_total Gaps that this archiver has recorded.\n\
         # TYPE oarlock_archive_gaps_total counter\n\
         oarlock_archive_gaps_total {}\n",
        archiver.gaps.load(Relaxed)
    )
}
