//! Notices that the member refuses clients. Doors end their streams and long polls then, which would stay silent.

use super::Handle;
use crate::core::agreement::StateTrust;
use crate::core::availability::{MemberFreshness, OutOfService};

/// Purpose of a stream or a long poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamPurpose {
    /// Copies data that may be old, as for discovery or an archive.
    Copy,
    /// A watch of etcd's API. As in etcd, it stays open while there may be no majority.
    EtcdWatch,
    /// Waits for changes of the data. At a following site, it goes on while the link is cut.
    Watch,
    /// Waits for something that others may be waiting for in turn, such as a lock or its loss.
    Grant,
    /// Keeps a session alive, and so outlasts a dispute. No voter lets a client attach to its session during one, so
    /// the session would expire with its locks.
    Session,
}

impl StreamPurpose {
    /// Returns true if a member with this freshness ends such a stream, and refuses new ones.
    pub fn ends_at(self, freshness: MemberFreshness) -> bool {
        match freshness {
            MemberFreshness::Current => false,
            MemberFreshness::Leaderless => matches!(self, Self::Watch),
            MemberFreshness::SiteCutOff => matches!(self, Self::Grant | Self::Session),
            MemberFreshness::CutOff => matches!(self, Self::Watch | Self::Grant | Self::Session),
            MemberFreshness::Behind => !matches!(self, Self::Copy),
        }
    }
}

impl Handle {
    /// Returns true if doors must not answer from their caches, because another site has taken over, or because this
    /// member's state may be wrong. A state that is merely old is not outdated.
    pub fn is_outdated(&self) -> bool {
        self.out_of_service().is_some()
    }

    /// Returns a future that completes when a stream with this purpose must end, about a second after the cause at most.
    pub fn wait_until_out_of_service(
        &self,
        purpose: StreamPurpose,
    ) -> impl Future<Output = OutOfService> + Send + use<> {
        let notice = self.wait_for_notice(purpose);
        let stale = self.wait_for_freshness(move |freshness| purpose.ends_at(*freshness));
        let handle = self.clone();
        async move {
            tokio::select! {
                reason = notice => reason,
                freshness = stale => {
                    // Most other reasons make a member fall behind, too, and tell the operator more.
                    let effect = if freshness.lacks_leader() { OutOfService::NoLeader } else { OutOfService::Behind };
                    handle.out_of_service().unwrap_or(effect)
                }
            }
        }
    }

    fn wait_for_notice(&self, purpose: StreamPurpose) -> impl Future<Output = OutOfService> + Send + use<> {
        // Earlier notices do not count, because the member may serve again.
        let mut notices = self.shared.out_of_service.subscribe();
        async move {
            while notices.changed().await.is_ok() {
                match *notices.borrow_and_update() {
                    Some(OutOfService::Disputed) if purpose == StreamPurpose::Session => {}
                    Some(reason) => return reason,
                    None => {}
                }
            }
            // The member has ended, and its connections end with it.
            std::future::pending().await
        }
    }

    /// Sends a notice if the member refuses clients. Each new status repeats it, for streams that have begun since.
    pub(super) fn notify_if_out_of_service(&self) {
        if let Some(reason) = self.out_of_service() {
            self.shared.out_of_service.send_replace(Some(reason));
        }
    }

    fn out_of_service(&self) -> Option<OutOfService> {
        let status = self.status_now();

        // A dispute comes last, because it ends fewer streams.
        if self.site_status().successor.is_some() {
            Some(OutOfService::TakenOver)
        } else if status.is_waiting {
            Some(OutOfService::Waiting)
        } else if status.halt.is_some() {
            Some(OutOfService::Halted)
        } else if status.trust == StateTrust::Disputed {
            Some(OutOfService::Disputed)
        } else {
            None
        }
    }
}
