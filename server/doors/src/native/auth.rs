//! The `Auth` service: logins, users, roles and permissions.
//!
//! Passwords are hashed here, and only the hash goes to the node. The state checks who may call what when it
//! executes the request.

use super::convert::{self, Form, invalid, outcome};
use super::door::NativeDoor;
use super::errors::{self, status};
use crate::auth::draw_key;
use oarlock_node::core::request::{Consistency, MemberRequest, WriteRequest};
use oarlock_proto::v1::{self, auth_server::Auth};
use oarlock_types::auth::{AccessExplanation, AuthOp, AuthQuery, AuthReply, Password, ResourceKind};
use oarlock_types::command::QueryReply;
use oarlock_types::{Caller, Command, Query};
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

/// Implements the `Auth` service.
pub struct AuthService {
    door: Arc<NativeDoor>,
}

type AuthServiceResult<T> = Result<Response<T>, Status>;

impl AuthService {
    /// Creates the service.
    pub fn new(door: Arc<NativeDoor>) -> Self {
        Self { door }
    }

    async fn change(&self, metadata: &MetadataMap, op: Form<AuthOp>) -> AuthServiceResult<v1::AuthResponse> {
        change(&*self.door.admit(metadata)?, op).await
    }

    /// Asks about users, roles or permissions on behalf of the caller. Returns the reply with the header of the
    /// read.
    async fn read(
        &self,
        metadata: &MetadataMap,
        query: Form<AuthQuery>,
    ) -> Result<(Option<v1::Header>, AuthReply), Status> {
        let door = self.door.admit(metadata)?;
        let query = query.map_err(|refusal| door.refuse(refusal))?;
        read(&door, query).await.map_err(status)
    }
}

async fn change(door: &NativeDoor, op: Form<AuthOp>) -> AuthServiceResult<v1::AuthResponse> {
    let op = op.map_err(|refusal| door.refuse(refusal))?;
    door.refuse_lockout(&op).await.map_err(status)?;
    let write = MemberRequest::Write(WriteRequest::of(Command::Auth(op)));
    let header = door.ask(write).await.and_then(outcome::done).map_err(status)?;
    Ok(Response::new(v1::AuthResponse { header: Some(door.sign(header)) }))
}

fn question(query: AuthQuery) -> MemberRequest {
    MemberRequest::Read { query: Query::Auth(query), consistency: Consistency::Linearizable, timeout_ms: 0 }
}

async fn read(door: &NativeDoor, query: AuthQuery) -> Result<(Option<v1::Header>, AuthReply), v1::Error> {
    let told = door.ask(question(query)).await;
    match told.and_then(|told| outcome::answer(told, "a question about users"))? {
        (header, QueryReply::Auth(answer)) => Ok((Some(door.sign(header)), answer)),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> v1::Error {
    errors::internal("a question about users was answered with something else")
}

/// Checks that a password is not empty.
fn demand_password(password: &str) -> Form<()> {
    if password.is_empty() {
        Err(invalid("the password is empty; it needs at least one character"))
    } else {
        Ok(())
    }
}

#[tonic::async_trait]
impl Auth for AuthService {
    async fn login(&self, request: Request<v1::LoginRequest>) -> AuthServiceResult<v1::LoginResponse> {
        // A token in the request is ignored: it is usually the one that has ended.
        let v1::LoginRequest { name, password } = request.into_inner();
        let (token, lifetime_ms) = self.door.log_in(name, password).await.map_err(status)?;
        let mut response = Response::new(v1::LoginResponse { header: Some(self.door.header_now()), token });
        response.metadata_mut().insert(oarlock_proto::TOKEN_LIFETIME_HEADER, lifetime_ms.into());
        Ok(response)
    }

    async fn status(
        &self,
        request: Request<v1::AuthStatusRequest>,
    ) -> AuthServiceResult<v1::AuthStatusResponse> {
        // The request needs no token, but an invalid one is refused.
        let door = self.door.admit(request.metadata())?;
        let told = door.handle().call_as(&Caller::Server, question(AuthQuery::Status)).await;
        let told = told.map_err(|refusal| door.refuse(refusal))?;
        match outcome::answer(told, "a question about authentication").map_err(status)? {
            (header, QueryReply::Auth(AuthReply::Status { enabled, revision: _ })) => {
                Ok(Response::new(v1::AuthStatusResponse { header: Some(door.sign(header)), enabled }))
            }
            _ => Err(status(unexpected())),
        }
    }

    async fn enable(&self, request: Request<v1::EnableAuthRequest>) -> AuthServiceResult<v1::AuthResponse> {
        self.change(request.metadata(), Ok(AuthOp::Enable { secret: draw_key() })).await
    }

    async fn disable(&self, request: Request<v1::DisableAuthRequest>) -> AuthServiceResult<v1::AuthResponse> {
        self.change(request.metadata(), Ok(AuthOp::Disable)).await
    }

    async fn list_users(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> AuthServiceResult<v1::ListUsersResponse> {
        let (header, answer) = self.read(request.metadata(), Ok(AuthQuery::UsersWithRoles)).await?;
        let AuthReply::UsersWithRoles(accounts) = answer else { return Err(status(unexpected())) };
        let users = accounts.into_iter().map(convert::auth::user).collect();
        Ok(Response::new(v1::ListUsersResponse { header, users }))
    }

    async fn add_user(&self, request: Request<v1::AddUserRequest>) -> AuthServiceResult<v1::AuthResponse> {
        let door = self.door.admit(request.metadata())?;
        let v1::AddUserRequest { name, password, no_password } = request.into_inner();
        let password = if no_password {
            Password::None
        } else {
            demand_password(&password).map_err(|refusal| door.refuse(refusal))?;
            Password::Hash(door.hash(password).await.map_err(status)?)
        };
        change(&door, Ok(AuthOp::AddUser { name, password })).await
    }

    async fn remove_user(
        &self,
        request: Request<v1::RemoveUserRequest>,
    ) -> AuthServiceResult<v1::AuthResponse> {
        let name = request.get_ref().name.clone();
        self.change(request.metadata(), Ok(AuthOp::DeleteUser { name })).await
    }

    async fn set_password(
        &self,
        request: Request<v1::SetPasswordRequest>,
    ) -> AuthServiceResult<v1::AuthResponse> {
        let door = self.door.admit(request.metadata())?;
        let v1::SetPasswordRequest { name, password } = request.into_inner();
        demand_password(&password).map_err(|refusal| door.refuse(refusal))?;
        let hash = door.hash(password).await.map_err(status)?;
        // As in etcd, changing the password of a user without one has no effect and returns no error. So it is
        // refused here.
        if let (_, AuthReply::UsersWithRoles(users)) =
            read(&door, AuthQuery::UsersWithRoles).await.map_err(status)?
            && users.iter().any(|user| user.name == name && !user.has_password)
        {
            let what =
                "the user was added without a password and cannot get one; remove it, and add it again";
            return Err(door.refuse(invalid(what)));
        }
        change(&door, Ok(AuthOp::ChangePassword { name, hash })).await
    }

    async fn grant_role(
        &self,
        request: Request<v1::GrantRoleRequest>,
    ) -> AuthServiceResult<v1::AuthResponse> {
        let v1::GrantRoleRequest { user, role } = request.get_ref().clone();
        self.change(request.metadata(), Ok(AuthOp::GrantRole { user, role })).await
    }

    async fn revoke_role(
        &self,
        request: Request<v1::RevokeRoleRequest>,
    ) -> AuthServiceResult<v1::AuthResponse> {
        let v1::RevokeRoleRequest { user, role } = request.get_ref().clone();
        self.change(request.metadata(), Ok(AuthOp::RevokeRole { user, role })).await
    }

    async fn list_roles(
        &self,
        request: Request<v1::ListRolesRequest>,
    ) -> AuthServiceResult<v1::ListRolesResponse> {
        let (header, answer) = self.read(request.metadata(), Ok(AuthQuery::RolesWithPermissions)).await?;
        let AuthReply::RolesWithPermissions(definitions) = answer else { return Err(status(unexpected())) };
        let roles = definitions.into_iter().map(convert::auth::role).collect();
        Ok(Response::new(v1::ListRolesResponse { header, roles }))
    }

    async fn add_role(&self, request: Request<v1::AddRoleRequest>) -> AuthServiceResult<v1::AuthResponse> {
        let name = request.get_ref().name.clone();
        self.change(request.metadata(), Ok(AuthOp::AddRole { name })).await
    }

    async fn remove_role(
        &self,
        request: Request<v1::RemoveRoleRequest>,
    ) -> AuthServiceResult<v1::AuthResponse> {
        let name = request.get_ref().name.clone();
        self.change(request.metadata(), Ok(AuthOp::DeleteRole { name })).await
    }

    async fn grant_permission(
        &self,
        request: Request<v1::GrantPermissionRequest>,
    ) -> AuthServiceResult<v1::AuthResponse> {
        let v1::GrantPermissionRequest { role, permission } = request.get_ref().clone();
        let permission = convert::auth::permission(permission);
        let op = permission.map(|permission| AuthOp::GrantPermission { role, permission });
        self.change(request.metadata(), op).await
    }

    async fn revoke_permission(
        &self,
        request: Request<v1::RevokePermissionRequest>,
    ) -> AuthServiceResult<v1::AuthResponse> {
        let v1::RevokePermissionRequest { role, kind, range } = request.get_ref().clone();
        let op = convert::auth::kind(kind).and_then(|kind| {
            Ok(AuthOp::RevokePermission { role, kind, range: convert::auth::names(range)? })
        });
        self.change(request.metadata(), op).await
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainAccessRequest>,
    ) -> AuthServiceResult<v1::ExplainAccessResponse> {
        let v1::ExplainAccessRequest { user, kind, range } = request.get_ref().clone();
        let query = convert::auth::kind(kind).and_then(|kind| {
            let (kind, range) = (kind.unwrap_or(ResourceKind::Key), convert::auth::names(range)?);
            Ok(AuthQuery::Explain { user, kind, range })
        });
        let (header, answer) = self.read(request.metadata(), query).await?;
        let AuthReply::Explanation(AccessExplanation { reading, writing }) = answer else {
            return Err(status(unexpected()));
        };
        Ok(Response::new(v1::ExplainAccessResponse {
            header,
            reading_roles: reading,
            writing_roles: writing,
        }))
    }
}
