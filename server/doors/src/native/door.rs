//! Shared parts of the native API's services: access to the node, the caller, and limits.

use super::convert::{Form, outcome};
use super::errors;
use crate::ask::outbox::StreamLimits;
use crate::auth::{AdminAction, Authenticator, QueuedLogin};
use crate::diagnosis::ClusterDoctor;
use crate::port::snapshots::SnapshotSource;
use oarlock_base::config::ZooKeeperSettings;
use oarlock_base::net::remote;
use oarlock_base::tls::Authorities;
use oarlock_base::tls::authority::IssuingAuthority;
use oarlock_node::core::request::{
    Consistency, MemberReply, MemberRequest, MemberStatus, Refusal, WriteRequest,
};
use oarlock_node::shell::handle::{Conn, Handle, ReplySink};
use oarlock_node::shell::runtime::SiteOperations;
use oarlock_proto::v1;
use oarlock_types::auth::{AuthOp, AuthRejection, AuthSecret, Denial, MissingAccess, ResourceKind, Right};
use oarlock_types::command::{KeyRange, KvTxn, QueryReply};
use oarlock_types::limits::{PROPOSAL_BYTES_MAX, SESSION_WINDOW};
use oarlock_types::site::SiteRecord;
use oarlock_types::{Caller, MemberId, Query, Rejection};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

/// Time for which a stream waits for the majority before it asks again, in milliseconds.
const MAJORITY_TIMEOUT_MS: u32 = 2_500;

/// Limits of the native API.
#[derive(Clone, Copy, Debug)]
pub struct NativeLimits {
    /// Bytes of a unary request, and of a write on a stream. Values above the largest log entry have no effect.
    pub request_bytes: usize,
    /// Bytes of a frame on a stream. Too low: clients with many operations in flight send more and smaller
    /// frames. Too high: memory per connection.
    pub frame_bytes: usize,
    /// Unanswered operations on a stream. At this limit, the server stops reading from the stream.
    pub window: usize,
    /// Watches on a stream.
    pub watches: usize,
    /// Election timeout. Streams of watches end after several of them without a leader.
    pub election: Duration,
}

impl Default for NativeLimits {
    fn default() -> Self {
        Self {
            request_bytes: PROPOSAL_BYTES_MAX,
            frame_bytes: 8 << 20,
            window: SESSION_WINDOW as usize,
            watches: 100_000,
            election: Duration::from_secs(1),
        }
    }
}

impl NativeLimits {
    /// Limits for the queue of one stream.
    pub fn of_stream(&self) -> StreamLimits {
        StreamLimits { open: self.window }
    }
}

/// Access to the node for the native API, on behalf of one caller.
#[derive(Clone)]
pub struct NativeDoor {
    handle: Handle,
    limits: NativeLimits,
    snapshots: Option<Arc<dyn SnapshotSource>>,
    authorities: Option<Authorities>,
    site_operations: Option<Arc<SiteOperations>>,
    doctor: Option<Arc<ClusterDoctor>>,
    zookeeper: Arc<ZooKeeperSettings>,
    started: Instant,
    gate: Arc<Authenticator>,
    caller: Caller,
    /// Permission that a denial names instead of the one for its own keys.
    needed: Option<MissingAccess>,
}

impl NativeDoor {
    /// Creates the access for an anonymous caller; `gate` authenticates the callers of requests. Without
    /// `snapshots`, `Maintenance.Snapshot` is refused as not offered.
    pub fn new(
        handle: Handle,
        limits: NativeLimits,
        snapshots: Option<Arc<dyn SnapshotSource>>,
        gate: Arc<Authenticator>,
    ) -> Arc<Self> {
        let (started, caller) = (Instant::now(), Caller::Anonymous);
        Arc::new(Self {
            handle,
            limits,
            snapshots,
            authorities: None,
            site_operations: None,
            doctor: None,
            zookeeper: Arc::default(),
            started,
            gate,
            caller,
            needed: None,
        })
    }

    /// Adds the certificate authorities among which [`authority`](Self::authority) searches.
    pub fn certified(self: Arc<Self>, authorities: Option<Authorities>) -> Arc<Self> {
        Arc::new(Self { authorities, ..Self::clone(&self) })
    }

    /// Adds the operations on sites. Without them, orders for sites are refused as not offered.
    pub fn with_sites(self: Arc<Self>, operations: Arc<SiteOperations>) -> Arc<Self> {
        Arc::new(Self { site_operations: Some(operations), ..Self::clone(&self) })
    }

    /// Adds the source of findings. Without it, the `Doctor` service is refused as not offered.
    pub fn with_doctor(self: Arc<Self>, doctor: Arc<ClusterDoctor>) -> Arc<Self> {
        Arc::new(Self { doctor: Some(doctor), ..Self::clone(&self) })
    }

    /// Adds the settings that decide what the tools for znodes may do.
    pub fn with_zookeeper(self: Arc<Self>, settings: &ZooKeeperSettings) -> Arc<Self> {
        Arc::new(Self { zookeeper: Arc::new(settings.clone()), ..Self::clone(&self) })
    }

    /// Settings for ZooKeeper's clients.
    pub fn zookeeper(&self) -> &ZooKeeperSettings {
        &self.zookeeper
    }

    /// Source of findings, if they are offered.
    pub fn doctor(&self) -> Option<&ClusterDoctor> {
        self.doctor.as_deref()
    }

    /// Returns the access for the caller of a request that must work without a leader, and so may have a password
    /// in place of a token.
    ///
    /// # Errors
    /// The request's password or token is not valid.
    pub async fn admit_without_leader(self: &Arc<Self>, metadata: &MetadataMap) -> Result<Arc<Self>, Status> {
        match self.gate.caller_with_password(metadata).await.map_err(|refusal| self.refuse(refusal))? {
            Some(caller) => Ok(Arc::new(Self { caller, ..Self::clone(self) })),
            None => self.admit(metadata),
        }
    }

    /// Returns the access for the caller of a request with this metadata.
    ///
    /// # Errors
    /// The request's token is not valid.
    pub fn admit(self: &Arc<Self>, metadata: &MetadataMap) -> Result<Arc<Self>, Status> {
        Ok(match self.caller(metadata)? {
            Caller::Anonymous => self.clone(),
            caller => Arc::new(Self { caller, ..Self::clone(self) }),
        })
    }

    /// Returns the access for a call that uses many keys of a range. Its denials advise one grant that covers them all.
    pub fn needing(&self, right: Right, keys: KeyRange) -> Arc<Self> {
        let needed = Some(MissingAccess::Permission(right, ResourceKind::Key, keys));
        Arc::new(Self { needed, ..self.clone() })
    }

    /// Returns the access for the server's own requests.
    pub fn as_server(&self) -> Arc<Self> {
        Arc::new(Self { caller: Caller::Server, ..self.clone() })
    }

    /// Returns the caller of a request with this metadata.
    ///
    /// # Errors
    /// The request's token is not valid.
    pub fn caller(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        self.gate.caller(metadata).map_err(|invalid| errors::status(errors::invalid_token(invalid)))
    }

    /// Checks a user's password, and returns a token with its lifetime in ms. The token is empty while authentication is off.
    pub async fn log_in(&self, name: String, password: String) -> Result<(String, u64), v1::Error> {
        match self.gate.log_in(remote::address(), name, password).await {
            Ok(token) => Ok((token, self.gate.token_lifetime_ms())),
            Err(Refusal::Rejected(Rejection::Auth(AuthRejection::NotEnabled))) => Ok((String::new(), 0)),
            Err(refusal) => Err(self.error(&refusal)),
        }
    }

    /// Checks that the caller may do something that is not a request to the node, and that the node therefore
    /// does not check.
    pub async fn check(&self, act: AdminAction) -> Result<(), v1::Error> {
        self.gate.permits(&self.caller, act).await.map_err(|refusal| self.error(&refusal))
    }

    /// Checks in this member's state that the caller is a user, if authentication is on.
    pub async fn check_login(&self) -> Result<(), v1::Error> {
        if !self.handle.auth_enabled() {
            return Ok(());
        }
        let (query, consistency) = (Query::Members, Consistency::Serializable);
        self.ask(MemberRequest::Read { query, consistency, timeout_ms: 0 }).await.map(drop)
    }

    /// Returns whether a majority confirms that this member's state is current.
    pub async fn reaches_majority(&self) -> bool {
        let nothing = KvTxn { compare: Vec::new(), then: Vec::new(), otherwise: Vec::new() };
        let read = MemberRequest::Read {
            query: Query::ReadTxn(nothing),
            consistency: Consistency::Linearizable,
            timeout_ms: MAJORITY_TIMEOUT_MS,
        };
        self.handle.call_as(&Caller::Server, read).await.is_ok()
    }

    /// Reads the sites from this member's state. The result is at least as new as all earlier replies of the member.
    pub async fn site_record(&self) -> Result<Arc<SiteRecord>, v1::Error> {
        self.read_site_record(Consistency::Serializable).await
    }

    /// Reads the sites linearizably.
    pub async fn current_site_record(&self) -> Result<Arc<SiteRecord>, v1::Error> {
        self.read_site_record(Consistency::Linearizable).await
    }

    async fn read_site_record(&self, consistency: Consistency) -> Result<Arc<SiteRecord>, v1::Error> {
        let read = MemberRequest::Read { query: Query::Sites, consistency, timeout_ms: 0 };
        let reply =
            self.handle.call_as(&Caller::Server, read).await.map_err(|refusal| self.error(&refusal))?;
        match outcome::answer(reply, "a question about sites")? {
            (_, QueryReply::Sites(record)) => Ok(record.into()),
            _ => Err(errors::internal("a question about sites was answered with something else")),
        }
    }

    /// Operations on sites, if they are offered.
    pub fn site_operations(&self) -> Option<Arc<SiteOperations>> {
        self.site_operations.clone()
    }

    /// Checks that a change of users or roles does not lock all administrators out.
    pub async fn refuse_lockout(&self, op: &AuthOp) -> Result<(), v1::Error> {
        self.gate.refuse_lockout(&self.caller, op).await.map_err(|refusal| self.error(&refusal))
    }

    /// Hashes a password, if the caller may set passwords: hashing is expensive. The permission is checked
    /// again when the change is executed.
    pub async fn hash(&self, password: String) -> Result<AuthSecret, v1::Error> {
        self.check(AdminAction::SetPassword).await?;
        self.gate.hash(password).await.map_err(|refusal| errors::error(&refusal, self))
    }

    /// Reserves a place in the login queue of the caller's address. Hold it while asking the node on behalf of
    /// a caller that is not authenticated.
    pub fn queue_login(&self) -> Result<QueuedLogin, v1::Error> {
        self.gate.queue_login(remote::address()).map_err(|refusal| self.error(&refusal))
    }

    /// The caller of the request.
    pub fn who(&self) -> &Caller {
        &self.caller
    }

    /// Opens a connection to the node for a stream, on behalf of the caller.
    pub fn open_conn(&self, sink: Arc<dyn ReplySink>) -> Conn {
        self.handle.open_conn_as(self.caller.clone(), sink)
    }

    /// Handle of the node.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Limits of the API.
    pub fn limits(&self) -> &NativeLimits {
        &self.limits
    }

    /// Source of snapshots, if they are offered.
    pub fn snapshots(&self) -> Option<Arc<dyn SnapshotSource>> {
        self.snapshots.clone()
    }

    /// Returns the authority that signed the server certificate of the client port, if this member knows it.
    pub async fn authority(&self) -> Option<IssuingAuthority> {
        let authorities = self.authorities.clone()?;
        tokio::task::spawn_blocking(move || authorities.find()).await.ok().flatten()
    }

    /// Milliseconds since the API was started.
    pub fn uptime_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the leader's id and first client URL as far as this member knows them; otherwise 0 and an empty
    /// URL.
    pub fn leader(&self) -> (u64, String) {
        let status = self.handle.status_now();
        let leader = status.leader;
        if leader == MemberId(0) {
            return (0, String::new());
        }
        let member = status.members.iter().find(|member| member.node == leader);
        let url = member.and_then(|member| member.client_urls.first().cloned());
        (leader.get(), url.unwrap_or_default())
    }

    /// Adds the cluster's id, this member's id, the term, the log time, and whether there are several sites to a header.
    pub fn sign(&self, header: v1::Header) -> v1::Header {
        let (identity, status) = (self.handle.local_member(), self.handle.status_now());
        v1::Header {
            cluster_id: identity.cluster_id,
            member_id: identity.node.get(),
            term: status.term,
            log_time_ms: self.handle.log_time_ms(),
            several_sites: has_several_sites(&status),
            ..header
        }
    }

    /// Returns a header with this member's current revision, for responses without a revision of their own.
    pub fn header_now(&self) -> v1::Header {
        let status = self.handle.status_now();
        self.sign(v1::Header {
            revision: status.revision.get(),
            index: status.applied,
            ..v1::Header::default()
        })
    }

    /// Sends a request to the node and waits for the reply.
    pub async fn ask(&self, request: MemberRequest) -> Result<MemberReply, v1::Error> {
        self.handle.call_as(&self.caller, request).await.map_err(|refusal| self.error(&refusal))
    }

    /// Sends a request whose reply has members or invitations. `convert` gets the names of their sites, too.
    pub async fn ask_with_sites<T>(
        &self,
        request: MemberRequest,
        convert: impl FnOnce(MemberReply, &SiteRecord) -> Result<T, v1::Error>,
    ) -> Result<T, v1::Error> {
        let reply = self.ask(request).await?;
        // The request has happened, so it must not fail now. A member that has removed itself answers no more reads.
        let sites = self.site_record().await.unwrap_or_else(|_| self.handle.site_status().record.clone());
        convert(reply, &sites)
    }

    /// Returns whether the cluster has members at several sites.
    pub fn has_several_sites(&self) -> bool {
        has_several_sites(&self.handle.status_now())
    }

    /// Returns the cluster's id before its first failover.
    pub fn origin(&self) -> u64 {
        self.gate.origin()
    }

    /// Executes a unary call for a write. `convert` converts the request, and `written` the node's reply.
    ///
    /// # Errors
    /// The request is malformed, or the node does not execute it.
    pub async fn write<T, A: Signed>(
        self: &Arc<Self>,
        request: Request<T>,
        convert: fn(T) -> Form<WriteRequest>,
        written: fn(MemberReply) -> Result<A, v1::Error>,
    ) -> Result<Response<A>, Status> {
        let door = self.admit(request.metadata())?;
        let write = convert(request.into_inner()).map_err(|refusal| door.refuse(refusal))?;
        door.respond(MemberRequest::Write(write), written).await
    }

    /// Executes a unary call for a read. `convert` converts the request, and `answered` the node's reply.
    ///
    /// # Errors
    /// The request is malformed, or the node does not answer it.
    pub async fn read<T, A: Signed>(
        self: &Arc<Self>,
        request: Request<T>,
        convert: fn(T) -> Form<MemberRequest>,
        answered: fn(MemberReply) -> Result<A, v1::Error>,
    ) -> Result<Response<A>, Status> {
        let door = self.admit(request.metadata())?;
        let read = convert(request.into_inner()).map_err(|refusal| door.refuse(refusal))?;
        door.respond(read, answered).await
    }

    async fn respond<A: Signed>(
        &self,
        request: MemberRequest,
        convert: fn(MemberReply) -> Result<A, v1::Error>,
    ) -> Result<Response<A>, Status> {
        let answer = self.ask(request).await.and_then(convert).map_err(errors::status)?;
        Ok(Response::new(answer.signed(self)))
    }

    /// Converts a refusal into an error that names the leader.
    pub fn error(&self, refusal: &Refusal) -> v1::Error {
        if let (Refusal::Rejected(Rejection::Denied(denial)), Some(needed)) = (refusal, &self.needed)
            && matches!(denial.missing, MissingAccess::Permission(..))
        {
            let widened = Denial { missing: needed.clone(), ..Denial::clone(denial) };
            return errors::error(&Refusal::Rejected(Rejection::Denied(Box::new(widened))), self);
        }
        errors::error(refusal, self)
    }

    /// Converts a refusal into the gRPC status of a call.
    pub fn refuse(&self, refusal: Refusal) -> Status {
        errors::status(self.error(&refusal))
    }
}

fn has_several_sites(status: &MemberStatus) -> bool {
    status.members.windows(2).any(|pair| pair[0].site != pair[1].site)
}

/// A response whose header can be completed.
pub trait Signed: Sized {
    /// The response's header.
    fn header_slot(&mut self) -> &mut Option<v1::Header>;

    /// Completes the response's header with the ids of the cluster and the member, and the term.
    fn signed(mut self, door: &NativeDoor) -> Self {
        let slot = self.header_slot();
        *slot = Some(door.sign(slot.take().unwrap_or_default()));
        self
    }
}

/// Implements [`Signed`] for responses with a field `header`.
macro_rules! signed {
    ($($answer:ident),* $(,)?) => {
        $(impl $crate::native::door::Signed for oarlock_proto::v1::$answer {
            fn header_slot(&mut self) -> &mut Option<oarlock_proto::v1::Header> {
                &mut self.header
            }
        })*
    };
}
pub(super) use signed;

signed!(
    RangeResponse,
    PutResponse,
    DeleteResponse,
    TxnResponse,
    GetOutcomeResponse,
    CheckTokenResponse,
    HistoryResponse,
    ObjectResponse,
    ObjectAnswer,
    ListSessionsResponse,
    ListMembersResponse,
    ListQuotasResponse,
    ListInvitationsResponse,
);
