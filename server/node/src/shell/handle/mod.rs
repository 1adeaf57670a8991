//! Access to a member for doors. A handle is cheap to clone, never blocks, and refuses requests when a queue is full.
//!
//! | file | holds |
//! | --- | --- |
//! | `connection` | connections of doors, whose replies and watch frames go to a [`ReplySink`] |
//! | `calls` | single requests, whose replies complete a future: [`Handle::call`] |
//! | `published` | facts that the core publishes, to be read without a request |
//! | `freshness` | whether the member learns what happens in the cluster |
//! | `out_of_service` | notices that the member refuses clients, which end streams and long polls |
//! | `sites` | status of the sites, and waiting until a write is covered |
//! | `audited_sink` | records requests in the audit log |

mod audited_sink;
mod calls;
mod connection;
mod freshness;
mod local_member;
mod log_reads;
mod out_of_service;
mod published;
mod sites;

pub use self::connection::Conn;
pub use self::freshness::needs_current_member;
pub use self::local_member::LocalMember;
pub use self::out_of_service::StreamPurpose;
pub use crate::core::availability::{MemberFreshness, OutOfService, mark_lifetime_us};
/// Size of a frame, as a door must count it when it returns [`credit`](Conn::credit).
pub use crate::core::watch::subscription::frame_bytes;
pub use crate::shell::mailbox::ReplySink;

use crate::core::cluster_view::ClusterView;
use crate::core::request::{MemberRequest, MemberStatus, SINGLE_CALLS};
use crate::core::sites::SiteStatus;
use crate::shell::audit::{Audit, PendingRecord};
use crate::shell::mailbox::{Mailbox, MailboxLimits, MailboxMessage};
use calls::PendingCalls;
use oarlock_base::ledger::{ClientAccount, Ledger};
use oarlock_base::net::remote;
use oarlock_types::{Caller, MemberId};
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;
use tokio::sync::watch;

/// Access to a member for doors.
#[derive(Clone)]
pub struct Handle {
    shared: Arc<HandleShared>,
}

struct HandleShared {
    local_member: LocalMember,
    mailbox: Mailbox,
    ledger: Arc<Ledger>,
    calls: Arc<PendingCalls>,
    next_conn: AtomicU64,
    auth_enabled: AtomicBool,
    follows_etcd: AtomicBool,
    release_level: AtomicU32,
    cluster: Mutex<Arc<ClusterView>>,
    /// Revision of the state after the last round.
    revision: AtomicU64,
    /// The log clock in the last round.
    log_time_ms: AtomicU64,
    status: Mutex<Arc<MemberStatus>>,
    sites: watch::Sender<Arc<SiteStatus>>,
    /// Time at which `sites` was current. It changes only while `sites` is locked.
    sites_time: Mutex<Instant>,
    /// Latest notice that the member refuses clients. It stays when the member serves again.
    out_of_service: watch::Sender<Option<OutOfService>>,
    freshness: watch::Sender<MemberFreshness>,
    /// Steps of [`Handle::watch_core`] since the core last published its freshness.
    silent_steps: AtomicU32,
    stopping: AtomicBool,
    audit: OnceLock<Arc<Audit>>,
}

impl Handle {
    /// Creates a handle whose clients have ample memory.
    pub fn new(local_member: LocalMember, limits: MailboxLimits) -> Self {
        Self::with_ledger(local_member, limits, Ledger::new(1 << 40))
    }

    /// Creates a handle with an empty mailbox, from which the runtime takes the requests.
    pub fn with_ledger(local_member: LocalMember, limits: MailboxLimits, ledger: Arc<Ledger>) -> Self {
        let mailbox = Mailbox::new(limits);
        let calls = Arc::new(PendingCalls::default());
        mailbox.put(MailboxMessage::Open {
            conn: SINGLE_CALLS,
            sink: calls.clone(),
            account: ClientAccount::default(),
        });
        let LocalMember { node, cluster_id, .. } = local_member;
        let status = MemberStatus { node, cluster_id, ..MemberStatus::default() };
        let shared = HandleShared {
            local_member,
            mailbox,
            ledger,
            calls,
            next_conn: AtomicU64::new(SINGLE_CALLS + 1),
            auth_enabled: AtomicBool::new(false),
            follows_etcd: AtomicBool::new(false),
            release_level: AtomicU32::new(0),
            cluster: Mutex::default(),
            revision: AtomicU64::new(0),
            log_time_ms: AtomicU64::new(0),
            status: Mutex::new(Arc::new(status)),
            sites: watch::Sender::default(),
            sites_time: Mutex::new(Instant::now()),
            out_of_service: watch::Sender::default(),
            freshness: watch::Sender::default(),
            silent_steps: AtomicU32::new(0),
            stopping: AtomicBool::new(false),
            audit: OnceLock::new(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Id, name, version and addresses of this member.
    pub fn local_member(&self) -> &LocalMember {
        &self.shared.local_member
    }

    /// Sets the audit log, which records the requests of all connections that are opened from now on.
    pub fn set_audit_log(&self, audit: Arc<Audit>) {
        // A member has one audit log, so a second call changes nothing.
        let _ = self.shared.audit.set(audit);
    }

    /// The audit log, if there is one.
    pub fn audit_log(&self) -> Option<&Arc<Audit>> {
        self.shared.audit.get()
    }

    /// Returns true if a leader is known and the member is not stopping. That does not prove that a quorum is
    /// reachable; a linearizable read does.
    pub fn is_ready(&self) -> bool {
        self.status_now().leader != MemberId(0) && !self.is_stopping()
    }

    /// Returns true once the member has begun to stop.
    pub fn is_stopping(&self) -> bool {
        self.shared.stopping.load(Relaxed)
    }

    /// Memory for the member's clients.
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.shared.ledger
    }

    /// Mailbox of the member, for the transport and the runtime.
    pub fn mailbox(&self) -> &Mailbox {
        &self.shared.mailbox
    }

    /// Refuses every request from now on with [`Refusal::ShuttingDown`](crate::core::request::Refusal::ShuttingDown).
    pub(crate) fn stop_accepting(&self) {
        self.shared.stopping.store(true, Relaxed);
        self.shared.mailbox.close();
    }

    /// Refuses further requests, and answers the calls that the core has left behind. Must be called when it has ended.
    pub(crate) fn core_ended(&self) {
        self.stop_accepting();
        self.shared.calls.give_up_all();
    }
}

/// Names the user of an account, if the caller is one.
fn note_user(account: &ClientAccount, caller: &Caller) {
    if let Caller::User(user) = caller {
        account.note_user(&user.name);
    }
}

impl HandleShared {
    /// Creates a record for the audit log, if the request must be recorded. Costs nothing without an audit log.
    fn record(
        &self,
        caller: &Caller,
        address: Option<IpAddr>,
        request: &MemberRequest,
    ) -> Option<PendingRecord> {
        let audit = self.audit.get()?;
        audit.begin(caller, remote::address().or(address), self.auth_enabled.load(Relaxed), request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::Refusal;

    #[tokio::test]
    async fn calls_cannot_watch_and_stop_with_the_node() {
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let watch = handle.call(MemberRequest::CancelWatch).await;
        assert!(matches!(watch, Err(Refusal::Invalid { .. })));
        handle.stop_accepting();
        assert_eq!(handle.call(MemberRequest::Status).await, Err(Refusal::ShuttingDown));
    }

    #[test]
    fn a_call_that_the_core_leaves_behind_has_an_unknown_outcome() {
        let handle = Handle::new(LocalMember::default(), MailboxLimits::default());
        let waiting = handle.call(MemberRequest::Status);
        handle.core_ended();
        assert!(matches!(futures::FutureExt::now_or_never(waiting), Some(Err(Refusal::Unknown { .. }))));
    }
}
