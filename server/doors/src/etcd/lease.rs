//! The `Lease` service. A lease is a session with the same id.

use super::convert::{lease, session};
use super::door::{EtcdCaller, EtcdDoor};
use super::errors;
use super::keep_alive_order::overtake_late;
use crate::ask::attached;
use futures::stream::BoxStream;
use futures::{Future, StreamExt};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, MemberStatus, WriteRequest};
use oarlock_proto::etcd::etcdserverpb::lease_server::Lease;
use oarlock_proto::etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use oarlock_types::command::{AlarmKind, CommandReply, OpenSession, QueryReply, ReplyBody, SessionInfo};
use oarlock_types::event::Keyspace;
use oarlock_types::limits::SESSION_TIMEOUT_MS_MAX;
use oarlock_types::{Command, Query, Revision, SessionId};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status, Streaming};

/// Longest time to live of a lease, in seconds.
const TTL_MAX: i64 = 9_000_000_000;
const _: () = assert!(TTL_MAX as u64 * 1_000 <= SESSION_TIMEOUT_MS_MAX);
/// Maximum number of keep-alives on one stream that wait for their reply.
const KEEP_ALIVES: usize = 1024;
/// Number of leases that are read at a time for a list.
const PAGE: u64 = 1000;

/// The `Lease` service.
pub struct LeaseService {
    door: Arc<EtcdDoor>,
}

impl LeaseService {
    /// Creates the service.
    pub fn new(door: Arc<EtcdDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Lease for LeaseService {
    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let LeaseGrantRequest { ttl, id } = request.into_inner();
        let granted = grant(&self.door, &client, id, ttl).await?;
        Ok(Response::new(LeaseGrantResponse {
            header: Some(self.door.header(granted.revision)),
            id: granted.id,
            ttl: granted.ttl,
            error: String::new(),
        }))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let revision = revoke(&self.door, &client, request.get_ref().id).await?;
        Ok(Response::new(LeaseRevokeResponse { header: Some(self.door.header(revision)) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let asked = request.into_inner();
        let door = self.door.clone();
        let answers = asked.map(move |asked| keep_alive(door.clone(), client.clone(), asked));
        Ok(Response::new(overtake_late(answers, KEEP_ALIVES).boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        match time_to_live(&self.door, &client, id, keys).await {
            Err(status) if errors::LEASE_NOT_FOUND.is(&status) => {
                let header = Some(self.door.header_now());
                let gone = LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
                Ok(Response::new(gone))
            }
            answer => answer.map(Response::new),
        }
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let client = self.door.identify_caller(request.metadata())?;
        let mut leases = Vec::new();
        let mut after = SessionId(0);
        loop {
            let query = Query::Sessions { after, limit: PAGE };
            let reply = self.door.read(&client, query, Consistency::Linearizable).await?;
            let (sessions, more, revision) = match reply {
                MemberReply::Answer { answer: QueryReply::Sessions { sessions, more }, revision, .. } => {
                    (sessions, more, revision)
                }
                other => return Err(errors::unexpected(&other)),
            };
            leases.extend(sessions.iter().map(|found| LeaseStatus { id: lease(found.session) }));
            match sessions.last() {
                Some(last) if more => after = last.session,
                Some(_) | None => {
                    let header = Some(self.door.header(revision));
                    return Ok(Response::new(LeaseLeasesResponse { header, leases }));
                }
            }
        }
    }
}

/// A new lease.
pub struct Granted {
    /// Id of the lease.
    pub id: i64,
    /// Time to live in seconds.
    pub ttl: i64,
    /// Revision at which the lease was granted.
    pub revision: Revision,
}

/// Grants a lease of `ttl` seconds, or of the shortest possible time if that is longer. With an `id` of zero, the state
/// chooses one.
///
/// # Errors
/// The id is in use or negative, the time is too long, or the member refuses the request.
pub async fn grant(door: &EtcdDoor, client: &EtcdCaller, id: i64, ttl: i64) -> Result<Granted, Status> {
    if ttl > TTL_MAX {
        return Err(errors::LEASE_TTL_TOO_LARGE.into());
    }
    if id < 0 {
        return Err(Status::invalid_argument("etcdserver: a lease's id cannot be negative; choose another"));
    }
    check_room(door, client).await?;
    // The result is positive because the shortest time is.
    let seconds = ttl.max(shortest(door.limits().election)).unsigned_abs();
    let open = OpenSession {
        id: session(id),
        secret: rand::random(),
        timeout_ms: seconds * 1_000,
        principal: String::new(),
        is_lease: true,
    };
    match door.ask(client, MemberRequest::Write(WriteRequest::of(Command::OpenSession(open)))).await? {
        MemberReply::Written(CommandReply {
            body: ReplyBody::SessionOpened { session, timeout_ms },
            revision,
            ..
        }) => Ok(Granted { id: lease(session), ttl: seconds_of(timeout_ms), revision }),
        other => Err(errors::unexpected(&other)),
    }
}

/// Refuses a lease while space is short, as etcd does. The native API still opens sessions then, because clients need
/// them to free space.
async fn check_room(door: &EtcdDoor, client: &EtcdCaller) -> Result<(), Status> {
    let is_short = |node: &MemberStatus| {
        node.is_full && !node.space.writes_despite_full_disk
            || node.conditions.alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace)
    };
    // The status at hand may be old, so the member is asked for the current one before a client is refused.
    if is_short(&door.handle().status_now()) && is_short(&door.member_status(client).await?) {
        return Err(errors::NO_SPACE.into());
    }
    Ok(())
}

/// Ends a lease and removes its keys. Returns the revision of the change.
///
/// # Errors
/// The lease does not exist, or the member refuses the request.
pub async fn revoke(door: &EtcdDoor, client: &EtcdCaller, id: i64) -> Result<Revision, Status> {
    let close = WriteRequest::of(Command::CloseSession { session: session(id) });
    match door.ask(client, MemberRequest::Write(close)).await? {
        MemberReply::Written(reply) => Ok(reply.revision),
        other => Err(errors::unexpected(&other)),
    }
}

/// Returns the shortest time to live in seconds: one and a half election timeouts, rounded up, so that no lease ends
/// only because the leader changes.
fn shortest(election: Duration) -> i64 {
    let ms = (election * 3 / 2).as_millis();
    i64::try_from(ms.div_ceil(1_000)).unwrap_or(TTL_MAX)
}

/// Converts milliseconds to whole seconds, but at least 1: a session may live for less than a second, and 0 would say
/// that it has ended.
fn seconds_of(ms: u64) -> i64 {
    i64::try_from((ms / 1_000).max(1)).unwrap_or(TTL_MAX)
}

/// Answers one keep-alive of a stream. The header has the revision before the keep-alive. So a response never shows a
/// lease as alive at a revision at which it had ended.
fn keep_alive(
    door: Arc<EtcdDoor>,
    client: EtcdCaller,
    asked: Result<LeaseKeepAliveRequest, Status>,
) -> impl Future<Output = Result<LeaseKeepAliveResponse, Status>> {
    let header = Some(door.header_now());
    async move {
        let id = asked?.id;
        let ttl = match door.ask(&client, MemberRequest::RenewLease { session: session(id) }).await {
            Ok(MemberReply::Alive { valid_for_ms }) => seconds_of(valid_for_ms),
            Ok(other) => return Err(errors::unexpected(&other)),
            // A client keeps all its leases alive on one stream, and an error would end the stream for all of them. So
            // a lease of another user is reported as missing.
            Err(status) if errors::LEASE_NOT_FOUND.is(&status) || errors::PERMISSION_DENIED.is(&status) => 0,
            Err(status) => return Err(status),
        };
        Ok(LeaseKeepAliveResponse { header, id, ttl })
    }
}

async fn time_to_live(
    door: &EtcdDoor,
    client: &EtcdCaller,
    id: i64,
    keys: bool,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let session = session(id);
    let (left, known) = tokio::join!(
        door.ask(client, MemberRequest::SessionTimeLeft { session }),
        door.read(client, Query::Session { session, want_attached: keys }, Consistency::Linearizable),
    );
    let left_ms = match left? {
        MemberReply::TimeLeft { left_ms } => left_ms,
        other => return Err(errors::unexpected(&other)),
    };
    let (mut info, revision) = match known? {
        MemberReply::Answer { answer: QueryReply::Session(info), revision, .. } => (info, revision),
        other => return Err(errors::unexpected(&other)),
    };
    let completed = attached::complete(door.handle(), client.caller(), &mut info).await;
    completed.map_err(|refusal| client.refusal_to_status(&refusal))?;

    Ok(LeaseTimeToLiveResponse {
        header: Some(door.header(revision)),
        id,
        ttl: i64::try_from(left_ms / 1_000).unwrap_or(TTL_MAX),
        granted_ttl: seconds_of(info.timeout_ms),
        keys: attached_keys(info),
    })
}

fn attached_keys(info: SessionInfo) -> Vec<bytes::Bytes> {
    let of_kv = |(keyspace, key)| (keyspace == Keyspace::Kv).then_some(key);
    info.attached.into_iter().filter_map(of_kv).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_lease_is_one_and_a_half_election_timeouts_rounded_up() {
        assert_eq!(shortest(Duration::from_millis(1_000)), 2);
        assert_eq!(shortest(Duration::from_millis(2_000)), 3);
        assert_eq!(shortest(Duration::from_millis(50)), 1);
    }

    #[test]
    fn a_short_session_is_not_taken_for_a_lost_one() {
        assert_eq!(seconds_of(500), 1);
        assert_eq!(seconds_of(5_999), 5);
    }
}
