//! Access to the member for all services of etcd's API, with the API's limits.

use super::{errors, leader};
use crate::auth::{AdminAction, Authenticator, InvalidToken};
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, MemberStatus, Refusal};
use oarlock_node::shell::handle::{Conn, Handle, ReplySink};
use oarlock_proto::etcd::etcdserverpb::ResponseHeader;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::FreezeCause;
use oarlock_types::{Caller, Query, Rejection, Revision};
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Limits of etcd's API.
#[derive(Clone, Copy, Debug)]
pub struct EtcdLimits {
    /// Maximum bytes of one request (etcd: `--max-request-bytes`, 1.5 MiB by default).
    pub request_bytes: usize,
    /// Maximum number of operations in one branch of a transaction, and of its comparisons (etcd: `--max-txn-ops`,
    /// 128).
    pub txn_ops: usize,
    /// Maximum number of watches on one stream.
    pub watches: usize,
    /// Election timeout: time without a leader after which a member stands for election.
    pub election: Duration,
}

impl Default for EtcdLimits {
    fn default() -> Self {
        Self { request_bytes: 1536 * 1024, txn_ops: 128, watches: 100_000, election: Duration::from_secs(1) }
    }
}

/// The caller of a request, taken from the metadata of each call before anything else is done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdCaller {
    caller: Caller,
    /// True if the call had a token, valid or not.
    has_token: bool,
}

impl EtcdCaller {
    /// The server itself, for work that it does once for many clients.
    pub fn server() -> Self {
        Self { caller: Caller::Server, has_token: false }
    }

    /// The caller, as the member knows it.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Converts a refusal to etcd's error for this caller.
    pub fn refusal_to_status(&self, refusal: &Refusal) -> Status {
        match refusal {
            // Authentication was enabled, and this member learned of it only after the call arrived, so the call's
            // token was not checked. This error makes clients log in again, when the member is up to date.
            Refusal::Rejected(Rejection::Auth(AuthRejection::NoToken)) if self.has_token => {
                errors::INVALID_AUTH_TOKEN.into()
            }
            // Without a token, the login is a certificate. This also holds in tasks that do not know their connection.
            Refusal::Rejected(Rejection::Auth(AuthRejection::Stale)) if !self.has_token => {
                remote::report_unknown_user();
                errors::PERMISSION_DENIED.into()
            }
            _ => errors::refusal_to_status(refusal),
        }
    }
}

/// Access to the member for etcd's API, with its limits and authentication.
pub struct EtcdDoor {
    handle: Handle,
    limits: EtcdLimits,
    authenticator: Arc<Authenticator>,
}

impl EtcdDoor {
    /// Creates the access to the member behind `handle`. `authenticator` identifies callers.
    pub fn new(handle: Handle, limits: EtcdLimits, authenticator: Arc<Authenticator>) -> Arc<Self> {
        Arc::new(Self { handle, limits, authenticator })
    }

    /// The authenticator, which checks passwords and tokens.
    pub fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }

    /// The handle of the member.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The limits.
    pub fn limits(&self) -> &EtcdLimits {
        &self.limits
    }

    /// Identifies the caller of a request for keys or leases.
    ///
    /// # Errors
    /// As for [`identify_operator`](Self::identify_operator), or the data is stale, because the cluster follows etcd.
    pub fn identify_caller(&self, metadata: &MetadataMap) -> Result<EtcdCaller, Status> {
        if self.handle.follows_etcd() && !metadata.contains_key(oarlock_proto::ETCD_MOVE_HEADER) {
            return Err(errors::refusal_to_status(&Refusal::Rejected(Rejection::Frozen(
                FreezeCause::FollowsEtcd,
            ))));
        }
        self.identify_operator(metadata)
    }

    /// Identifies the caller of a request about users or the cluster.
    ///
    /// # Errors
    /// The call carries a token that is not valid, or asks for a leader while none is known.
    pub fn identify_operator(&self, metadata: &MetadataMap) -> Result<EtcdCaller, Status> {
        leader::check(&self.handle, metadata)?;
        let who = self.authenticator.caller(metadata).map_err(|InvalidToken| errors::INVALID_AUTH_TOKEN)?;
        let showed_token = metadata.contains_key("token") || metadata.contains_key("authorization");
        Ok(EtcdCaller { caller: who, has_token: showed_token })
    }

    /// Checks a permission for an action that the member does not check itself, because the action needs no request to
    /// it, or one that every client may make for other reasons.
    ///
    /// # Errors
    /// The client does not have the permission.
    pub async fn check(&self, client: &EtcdCaller, act: AdminAction) -> Result<(), Status> {
        let checked = self.authenticator.permits(&client.caller, act).await;
        checked.map_err(|refusal| client.refusal_to_status(&refusal))
    }

    /// Sends a request to the member on behalf of the client, and waits for the reply.
    ///
    /// # Errors
    /// The member refuses the request; the status is etcd's error.
    pub async fn ask(&self, client: &EtcdCaller, request: MemberRequest) -> Result<MemberReply, Status> {
        let answer = self.handle.call_as(&client.caller, request).await;
        answer.map_err(|refusal| client.refusal_to_status(&refusal))
    }

    /// Reads from the member's state on behalf of the client.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    pub async fn read(
        &self,
        client: &EtcdCaller,
        query: Query,
        consistency: Consistency,
    ) -> Result<MemberReply, Status> {
        self.ask(client, read_request(query, consistency)).await
    }

    /// Opens a connection to the member on behalf of the client, for streams.
    pub fn open_conn(&self, client: &EtcdCaller, sink: Arc<dyn ReplySink>) -> Conn {
        self.handle.open_conn_as(client.caller.clone(), sink)
    }

    /// Returns the current status of this member.
    ///
    /// # Errors
    /// See [`ask`](Self::ask).
    pub async fn member_status(&self, client: &EtcdCaller) -> Result<MemberStatus, Status> {
        match self.ask(client, MemberRequest::Status).await? {
            MemberReply::Status(status) => Ok(*status),
            other => Err(errors::unexpected(&other)),
        }
    }

    /// Returns the header of a response at this revision.
    pub fn header(&self, revision: Revision) -> ResponseHeader {
        let identity = self.handle.local_member();
        ResponseHeader {
            cluster_id: identity.cluster_id,
            member_id: identity.node.get(),
            revision: to_i64(revision.get()),
            raft_term: self.handle.status_now().term,
        }
    }

    /// Returns the header of a response without a revision of its own. It has this member's current revision.
    pub fn header_now(&self) -> ResponseHeader {
        self.header(self.handle.revision_now())
    }
}

/// Returns the request for a read, with the default timeout.
pub fn read_request(query: Query, consistency: Consistency) -> MemberRequest {
    MemberRequest::Read { query, consistency, timeout_ms: 0 }
}

/// Converts a revision or a count to the signed number of etcd's API. Real values never reach the sign bit.
pub fn to_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
