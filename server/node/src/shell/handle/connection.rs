//! Connections of doors to the member. The replies and watch frames of a round arrive in order, followed by one
//! `flush`.

use super::audited_sink::AuditedSink;
use super::{Handle, HandleShared, ReplySink, note_user};
use crate::core::fairness::tenants::Tenant;
use crate::core::io::CoreInput;
use crate::core::request::{MemberRequest, Refusal, TaggedRequest};
use crate::shell::mailbox::{BundleLoad, MailboxMessage};
use oarlock_base::ledger::ClientAccount;
use oarlock_base::net::remote;
use oarlock_types::Caller;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl Handle {
    /// Opens a connection for an anonymous caller. Replies go to `sink`. The connection ends when the [`Conn`] is
    /// dropped.
    pub fn open_conn(&self, sink: Arc<dyn ReplySink>) -> Conn {
        self.open_conn_as(Caller::Anonymous, sink)
    }

    /// Opens a connection on behalf of `caller`, who makes all requests on it.
    pub fn open_conn_as(&self, caller: Caller, sink: Arc<dyn ReplySink>) -> Conn {
        let id = self.shared.next_conn.fetch_add(1, Relaxed);
        let audited = self.audit_log().map(|_| Arc::new(AuditedSink::new(sink.clone())));
        let sink: Arc<dyn ReplySink> = match &audited {
            Some(audited) => audited.clone(),
            None => sink,
        };
        let account = remote::account();
        note_user(&account, &caller);
        self.shared.mailbox.put(MailboxMessage::Open { conn: id, sink, account: account.clone() });
        Conn { id, caller, from: remote::address(), account, shared: self.shared.clone(), audited }
    }
}

/// A connection of a door. Dropping it ends its watches, and drops later replies.
pub struct Conn {
    id: u64,
    caller: Caller,
    /// The client's address, if it has one. The tasks that submit requests may not know it.
    from: Option<IpAddr>,
    account: ClientAccount,
    shared: Arc<HandleShared>,
    /// Sink that records this connection's requests, if there is an audit log.
    audited: Option<Arc<AuditedSink>>,
}

impl Conn {
    /// Number of the connection, which is never reused while the member runs.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Submits a request. The reply has the same `tag`.
    ///
    /// # Errors
    /// [`Refusal::Busy`], [`Refusal::OverShare`] or [`Refusal::ShuttingDown`]: the request was not accepted, and gets
    /// no reply.
    pub fn submit(&self, tag: u64, request: MemberRequest) -> Result<(), Refusal> {
        self.submit_as(&self.caller, tag, request)
    }

    /// Submits a request on behalf of another caller, for connections that several callers share. See
    /// [`submit`](Self::submit).
    ///
    /// # Errors
    /// See [`submit`](Self::submit).
    pub fn submit_as(&self, caller: &Caller, tag: u64, request: MemberRequest) -> Result<(), Refusal> {
        note_user(&self.account, caller);
        self.record(caller, tag, &request);
        let request = TaggedRequest::new(tag, request);
        let (tenant, bundle) =
            (Tenant { caller, from: self.from, client: self.id }, BundleLoad::of([&request]));
        let put = self.shared.mailbox.put_requests(self.id, tenant, bundle, std::iter::once(request));
        if let (Err(refusal), Some(audited)) = (&put, &self.audited) {
            audited.finish(tag, &Err(refusal.clone()));
        }
        put
    }

    fn record(&self, caller: &Caller, tag: u64, request: &MemberRequest) {
        if let Some(audited) = &self.audited
            && let Some(record) = self.shared.record(caller, self.from, request)
        {
            audited.add(tag, record);
        }
    }

    /// Submits several requests in order, without requests of others in between. Either all are accepted or none.
    /// Refused requests stay in `requests`, so that a stream can wait and submit them again.
    ///
    /// # Errors
    /// See [`submit`](Self::submit). None of the requests was accepted.
    pub fn submit_all(&self, requests: &mut Vec<TaggedRequest>) -> Result<(), Refusal> {
        if requests.is_empty() {
            return Ok(());
        }
        let tenant = Tenant { caller: &self.caller, from: self.from, client: self.id };
        let bundle = BundleLoad::of(&*requests);
        if self.audited.is_some() {
            requests.iter().for_each(|one| self.record(&self.caller, one.tag, &one.request));
        }
        // The mailbox takes the first request only after it has checked that all fit, so a refusal drains nothing.
        let drained = std::iter::once(&mut *requests).flat_map(|requests| requests.drain(..));
        let put = self.shared.mailbox.put_requests(self.id, tenant, bundle, drained);
        if let (Err(_), Some(audited)) = (&put, &self.audited) {
            requests.iter().for_each(|one| audited.forget(one.tag));
        }
        put
    }

    /// Reports that the client has read watch frames of this size, so that as many further bytes may be sent.
    /// [`frame_bytes`](super::frame_bytes) returns the size of a frame.
    pub fn credit(&self, bytes: usize) {
        if bytes > 0 {
            self.shared.mailbox.put(MailboxMessage::Input(CoreInput::WatchCredit { conn: self.id, bytes }));
        }
    }
}

impl Drop for Conn {
    fn drop(&mut self) {
        self.shared.mailbox.put(MailboxMessage::Close { conn: self.id });
    }
}
