//! Keep-alive of a session that waits for a member to attach it.
//!
//! Attaching waits until the member has applied the log, which can take longer than the session lasts. A keep-alive
//! needs only a commit.

use super::boot_instant::BootInstant;
use super::seen::SeenHistory;
use super::state::SessionValidity;
use crate::client::Client;
use crate::endpoints::MemberChannel;
use crate::rpc::{self, CallConnection};
use oarlock_proto::v1;
use std::time::Duration;
use tokio::sync::watch;

/// A session during one attempt to attach it.
pub(super) struct AttachingSession<'a> {
    pub(super) client: &'a Client,
    pub(super) session: u64,
    /// Number of replacements that the client had followed when it opened the session.
    pub(super) lineages: u32,
    pub(super) seen: &'a SeenHistory,
    pub(super) validity: &'a watch::Sender<SessionValidity>,
    /// Time limit of the attempt. It is about the interval of keep-alives, so an attempt needs only one.
    pub(super) timeout: Duration,
}

impl AttachingSession<'_> {
    /// Sends a keep-alive, after a delay that a usual attempt does not outlast. Errors are left to the attempt.
    pub(super) async fn keep_alive(&self, channel: MemberChannel) {
        tokio::time::sleep(self.timeout / 8).await;

        let sent = BootInstant::now();
        let login = self.client.inner.login.clone();
        let connection = CallConnection { channel, login, time_left: self.timeout };
        let request = v1::KeepAliveRequest { session: self.session };
        let Ok(response) = rpc::sessions::keep_alive(connection, request).await else { return };
        let v1::KeepAliveResponse { header, valid_for_ms, .. } = response.into_inner();

        // After a failover, only attaching can tell whether the session has lost writes.
        if valid_for_ms > 0 && header.is_some_and(|header| self.seen.is_same_timeline(&header)) {
            let end = sent + Duration::from_millis(valid_for_ms);
            self.validity.send_if_modified(|validity| validity.confirm(end, self.seen.timeline()));
        }
    }
}
