//! Liveness probe: finds out whether a member is alive when its response is late.
//!
//! When a process is suspended, a machine fails or the network is interrupted, connections stay open, but nothing
//! arrives. A member that is only busy, or waits for an election, still responds to a small request.

use crate::endpoints::{MESSAGE_BYTES_MAX, MemberChannel};
use futures::future::BoxFuture;
use oarlock_proto::v1::{StatusRequest, maintenance_client::MaintenanceClient};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Probes the member behind one connection.
pub(crate) struct LivenessProbe {
    channel: MemberChannel,
    /// Maximum time without a sign of life, before a probe and again for the response to the probe.
    limit: Duration,
    /// Time of the latest sign of life, or the time at which the member began to owe a response.
    since: Instant,
    /// Running probe, and the time by which the member has to respond.
    request: Option<(BoxFuture<'static, ()>, Instant)>,
}

impl LivenessProbe {
    /// Creates a probe for a member that owes a response from now on.
    pub(crate) fn new(channel: MemberChannel, limit: Duration) -> Self {
        Self { channel, limit, since: Instant::now(), request: None }
    }

    /// Records a sign of life, or that no response was due until now.
    pub(crate) fn reset(&mut self) {
        self.since = Instant::now();
        self.request = None;
    }

    /// Records that the member owes its response only after this time.
    pub(crate) fn postpone(&mut self, wait: Duration) {
        self.since = Instant::now() + wait;
    }

    /// Completes when the member has been silent for too long. Cancel-safe: the next call continues the
    /// probe.
    pub(crate) async fn silence(&mut self) {
        loop {
            if self.request.is_none() {
                sleep_until(self.since + self.limit).await;
            }
            if self.is_silent().await {
                return;
            }
        }
    }

    /// Probes the member at once. Returns whether it fails to respond in time.
    pub(crate) async fn is_silent(&mut self) -> bool {
        let (answered, until) =
            self.request.get_or_insert_with(|| (ask(self.channel.clone()), Instant::now() + self.limit));
        let is_silent = timeout_at(*until, answered).await.is_err();
        if !is_silent {
            self.reset();
        }
        is_silent
    }
}

/// Sends a probe, and completes with any response: even an error, for example that a login is required, shows that the
/// member is alive. A broken connection also completes the probe, because the caller that waits for the actual response
/// notices that itself.
fn ask(channel: MemberChannel) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut service = MaintenanceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let _ = service.status(StatusRequest {}).await;
    })
}
