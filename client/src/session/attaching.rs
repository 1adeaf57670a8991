//! Keep-alives of a session that waits for a member to attach it.
//!
//! Attaching waits until the member has applied the log, which can take longer than the session lasts. A keep-alive
//! needs only a commit. The member may also be frozen or cut off, and then only another one can confirm the session.

use super::boot_instant::BootInstant;
use super::seen::SeenHistory;
use super::state::SessionValidity;
use crate::client::Client;
use crate::endpoints::MemberChannel;
use crate::rpc::{self, CallConnection};
use oarlock_proto::v1;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;

/// A session during one attempt to attach it.
#[derive(Clone, Copy)]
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
        self.send_keep_alive(channel).await;
    }

    /// Sends keep-alives to another member than the one at `url`, while the validity would hardly outlast the attempt.
    pub(super) async fn keep_alive_elsewhere(&self, url: &str) -> Infallible {
        let endpoints = &self.client.inner.endpoints;
        loop {
            tokio::time::sleep(self.timeout / 8).await;

            let left = self.validity.borrow().time_left();
            let is_urgent = !left.is_zero() && left < self.timeout * 3 / 2;
            if is_urgent
                && let Some(second) = endpoints.second_member(url)
                && let Ok(channel) = endpoints.connect_second(&second).await
                // A cluster that has replaced the session's may have a session of the same id.
                && channel.epoch.lineages == self.lineages
            {
                self.send_keep_alive(channel).await;
            }
        }
    }

    async fn send_keep_alive(&self, channel: MemberChannel) {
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
