//! The `Znodes` service, for operators' tools. It finds the caller's identities; the state checks the access lists.

use super::convert::{Form, invalid, outcome, read, session, znode};
use super::door::NativeDoor;
use super::errors::{self, status};
use bytes::Bytes;
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, MemberRequest, WriteRequest};
use oarlock_proto::v1::{self, znodes_server::Znodes};
use oarlock_types::auth::{AuthQuery, AuthReply, ROOT_ROLE};
use oarlock_types::command::QueryReply;
use oarlock_types::limits::TXN_OPS_MAX;
use oarlock_types::tree::acl::{self, IDENTITY_BYTES_MAX, Identities};
use oarlock_types::tree::{SubtreeRead, TreeOp, TreeQuery, TreeReply};
use oarlock_types::{Caller, Command, Query, Revision};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Limit on the logins of a request.
const LOGINS_MAX: usize = 16;

/// Implements the `Znodes` service.
pub struct ZnodeService {
    door: Arc<NativeDoor>,
}

impl ZnodeService {
    /// Creates the service.
    pub const fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }
}

#[tonic::async_trait]
impl Znodes for ZnodeService {
    async fn find(
        &self,
        request: Request<v1::FindZnodeRequest>,
    ) -> Result<Response<v1::FindZnodeResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        door.check_login().await.map_err(status)?;
        let query = Query::Tree(TreeQuery::Exists { path: request.into_inner().path });
        let read = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
        // Commands ask this about every missing key, which must not fill the audit log with denials.
        let exists = door.handle().call_as(&Caller::Server, read.clone()).await.is_ok()
            && door.ask(read).await.is_ok();
        Ok(Response::new(v1::FindZnodeResponse { exists, serves_zookeeper: door.zookeeper().is_on() }))
    }

    async fn list(
        &self,
        request: Request<v1::ListZnodesRequest>,
    ) -> Result<Response<v1::ListZnodesResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let v1::ListZnodesRequest { path, logins, want_data, want_children, after } = request.into_inner();
        let of = SubtreeRead { path, identities: identities(&door, &logins).await?, want_data };
        let query = TreeQuery::List { of, children_after: want_children.then_some(after) };
        let (header, QueryReply::Tree(TreeReply::List { znodes, more })) =
            ask(&door, Query::Tree(query)).await?
        else {
            return Err(status(errors::internal("a list of znodes was answered with something else")));
        };
        let znodes = znodes.into_iter().map(znode::listing).collect();
        Ok(Response::new(v1::ListZnodesResponse { header: Some(header), znodes, more }))
    }

    async fn history(
        &self,
        request: Request<v1::ZnodeHistoryRequest>,
    ) -> Result<Response<v1::ZnodeHistoryResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let v1::ZnodeHistoryRequest { path, logins, want_data, revision, position } = request.into_inner();
        let of = SubtreeRead { path, identities: identities(&door, &logins).await?, want_data };
        let query = TreeQuery::History { of, from: (Revision(revision), position) };
        let (header, QueryReply::Tree(TreeReply::History(history))) = ask(&door, Query::Tree(query)).await?
        else {
            return Err(status(errors::internal("a history of znodes was answered with something else")));
        };

        let (next_revision, next_position) = history.next.unwrap_or_default();
        Ok(Response::new(v1::ZnodeHistoryResponse {
            header: Some(header),
            changes: history
                .changes
                .into_iter()
                .map(|(event, visible)| znode::change(&event, visible))
                .collect(),
            hidden: history.hidden,
            unrecorded: history.unrecorded,
            next_revision: next_revision.get(),
            next_position,
            compacted_revision: history.compacted.get(),
        }))
    }

    async fn restore(
        &self,
        request: Request<v1::RestoreZnodesRequest>,
    ) -> Result<Response<v1::RestoreZnodesResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let v1::RestoreZnodesRequest { steps, logins } = request.into_inner();
        if !(1..=TXN_OPS_MAX).contains(&steps.len()) {
            return Err(door.refuse(invalid(format!("a restore has 1 to {TXN_OPS_MAX} steps"))));
        }
        let identities = identities(&door, &logins).await?;
        let ops: Form<Vec<TreeOp>> =
            steps.into_iter().map(|step| znode::restore(step, &identities)).collect();
        let op = match <[TreeOp; 1]>::try_from(ops.map_err(|refusal| door.refuse(refusal))?) {
            Ok([only]) => only,
            Err(several) => TreeOp::Multi(several),
        };

        let written = door.ask(MemberRequest::Write(WriteRequest::of(Command::Tree(op)))).await;
        let header = match written.map_err(status)? {
            oarlock_node::core::request::MemberReply::Written(reply) => outcome::written_header(&reply),
            other => return Err(status(outcome::unexpected("a restore of znodes", &other))),
        };
        Ok(Response::new(v1::RestoreZnodesResponse { header: Some(door.sign(header)) }))
    }

    async fn list_clients(
        &self,
        request: Request<v1::ListZnodeClientsRequest>,
    ) -> Result<Response<v1::ListZnodeClientsResponse>, Status> {
        let door = self.door.admit(request.metadata())?;
        let v1::ListZnodeClientsRequest { after, limit } = request.into_inner();
        let query = super::session::page(after, limit);
        let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        let (header, clients) = door.ask(read).await.and_then(session::clients).map_err(status)?;
        Ok(Response::new(v1::ListZnodeClientsResponse { header: Some(door.sign(header)), clients }))
    }
}

/// Returns the identities of the caller. It needs the same logins as on ZooKeeper's port, unless it is a super user.
async fn identities(door: &NativeDoor, logins: &[Bytes]) -> Result<Identities, Status> {
    if logins.len() > LOGINS_MAX || logins.iter().map(Bytes::len).sum::<usize>() > IDENTITY_BYTES_MAX / 4 {
        let what =
            format!("a request has at most {LOGINS_MAX} logins, with {} bytes", IDENTITY_BYTES_MAX / 4);
        return Err(door.refuse(invalid(what)));
    }
    let settings = door.zookeeper();
    let mut identities = settings.identities(remote::address(), remote::subject().as_deref());
    logins.iter().for_each(|login| settings.add_password(&mut identities, login));
    if is_root(door).await? {
        identities.add(acl::SUPER, b"");
    }

    if settings.access.admits(&identities) || identities.iter().any(|(scheme, _)| scheme == acl::SUPER) {
        return Ok(identities);
    }
    Err(door.refuse(invalid(format!(
        "--zookeeper-require-login is {}, so znodes need the role root, or such a login or the super digest's in \
         --login-file",
        settings.access.required_schemes.join(",")
    ))))
}

/// Returns whether the caller has proved that it has the role `root`. Nobody has while authentication is off.
async fn is_root(door: &NativeDoor) -> Result<bool, Status> {
    if !door.handle().auth_enabled() {
        return Ok(false);
    }
    let own = AuthQuery::User { name: door.who().name().unwrap_or_default().to_owned() };
    let (_, reply) = ask(door, Query::Auth(own)).await?;
    Ok(
        matches!(reply, QueryReply::Auth(AuthReply::Names(roles)) if roles.iter().any(|role| role == ROOT_ROLE)),
    )
}

async fn ask(door: &NativeDoor, query: Query) -> Result<(v1::Header, QueryReply), Status> {
    let request = read::read(query, None).map_err(|refusal| door.refuse(refusal))?;
    let reply = door.ask(request).await.and_then(|reply| outcome::answer(reply, "a read for znodes"));
    reply.map(|(header, answer)| (door.sign(header), answer)).map_err(status)
}
