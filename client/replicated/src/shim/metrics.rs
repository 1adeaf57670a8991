//! Metrics and health checks of a shim, which are served on a separate address.

use super::frontend::ShimFrontend;
use crate::call::SHIM;
use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Router, response::IntoResponse};
use http::{Response, StatusCode};
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Labels for the numbers of responses: the service's own responses, and the values of the header `oarlock-shim`.
const KINDS: [&str; 4] = ["service", "again", "unknown", "refused"];

/// Metrics since the start of the shim.
#[derive(Default)]
pub(super) struct ShimMetrics {
    /// Numbers of responses, in the order of [`KINDS`].
    replies: [AtomicU64; KINDS.len()],
    /// Sum of the times until these responses began, in microseconds.
    micros: AtomicU64,
    /// Number of requests without a response.
    under_way: watch::Sender<usize>,
    /// Number of calls with an unknown outcome, at the last sweep.
    pub(super) unknown: AtomicUsize,
}

/// Request that counts as running until this value is dropped.
pub(super) struct CountedRequest<'a> {
    metrics: &'a ShimMetrics,
    begun: Instant,
}

impl ShimMetrics {
    pub(super) fn begin(&self) -> CountedRequest<'_> {
        self.under_way.send_modify(|count| *count += 1);
        CountedRequest { metrics: self, begun: Instant::now() }
    }

    pub(super) fn under_way(&self) -> usize {
        *self.under_way.borrow()
    }

    /// Waits until no request is running.
    pub(super) async fn idle(&self) {
        let mut under_way = self.under_way.subscribe();
        // The sender exists as long as `self`.
        let _ = under_way.wait_for(|count| *count == 0).await;
    }

    /// Returns the metrics in the OpenMetrics text format.
    fn text(&self, is_ready: bool) -> String {
        let ready = ConstGauge::new(i64::from(is_ready));
        let replies = Family::<[(&str, &str); 1], Counter>::default();
        for (kind, count) in KINDS.into_iter().zip(&self.replies) {
            replies.get_or_create(&[("from", kind)]).inc_by(count.load(Relaxed));
        }
        let seconds = ConstCounter::new(Duration::from_micros(self.micros.load(Relaxed)).as_secs_f64());
        let under_way = ConstGauge::new(self.under_way());
        let unknown = ConstGauge::new(self.unknown.load(Relaxed));

        let mut registry = Registry::with_prefix("oarlock_shim");
        registry.register("ready", "1 while the shim takes calls", ready);
        registry.register("replies", "Replies, by who gave them or what the shim said", replies);
        registry.register("reply_seconds", "Time until all replies began", seconds);
        registry.register("requests_under_way", "Requests without a reply", under_way);
        registry.register("unknown_calls", "Calls with an unknown outcome", unknown);

        let mut text = String::new();
        encode(&mut text, &registry).expect("numbers of calls fit into a gauge");
        text
    }
}

impl CountedRequest<'_> {
    /// Counts the response.
    pub(super) fn end(self, reply: &Response<Body>) {
        let said = reply.headers().get(SHIM).and_then(|said| said.to_str().ok()).unwrap_or(KINDS[0]);
        let kind = KINDS.iter().position(|kind| *kind == said).unwrap_or(0);
        self.metrics.replies[kind].fetch_add(1, Relaxed);
        let micros = u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.metrics.micros.fetch_add(micros, Relaxed);
    }
}

impl Drop for CountedRequest<'_> {
    fn drop(&mut self) {
        self.metrics.under_way.send_modify(|count| *count -= 1);
    }
}

/// Serves health checks and metrics until this future is dropped.
pub(super) async fn serve(listener: TcpListener, frontend: Arc<ShimFrontend>) {
    let router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/health", get(ready))
        .route("/metrics", get(metrics))
        .with_state(frontend);
    // This never ends by itself: errors of the listener are retried.
    let _ = axum::serve(listener, router).await;
}

async fn ready(State(frontend): State<Arc<ShimFrontend>>) -> impl IntoResponse {
    if frontend.store.session().is_some() {
        return (StatusCode::OK, "ok\n".to_owned());
    }
    let why = frontend.store.why_away("it has no session").await;
    (StatusCode::SERVICE_UNAVAILABLE, format!("this shim takes no calls now: {why}\n"))
}

async fn metrics(State(frontend): State<Arc<ShimFrontend>>) -> impl IntoResponse {
    let text = frontend.metrics.text(frontend.store.session().is_some());
    ([("content-type", "application/openmetrics-text; version=1.0.0; charset=utf-8")], text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_are_counted_by_who_gave_them() {
        let metrics = ShimMetrics::default();
        let reply = |said: &str| Response::builder().header(SHIM, said).body(Body::empty()).expect("a reply");
        for reply in [reply("again"), reply("again"), Response::new(Body::empty())] {
            metrics.begin().end(&reply);
        }
        let left = metrics.begin();
        let text = metrics.text(true);
        for line in [
            "oarlock_shim_ready 1",
            "oarlock_shim_replies_total{from=\"again\"} 2",
            "oarlock_shim_replies_total{from=\"service\"} 1",
            "oarlock_shim_requests_under_way 1",
        ] {
            assert!(text.lines().any(|one| one == line), "{line}: {text}");
        }
        drop(left);
        metrics.idle().await;
    }
}
