//! etcd's `Auth` service: users, roles, permissions and logins.
//!
//! etcd's API has no form for a permission that is limited to one kind of resource. It lists, changes and revokes those
//! for keys, as an import from etcd makes them, and leaves those for other kinds as they are.
//!
//! Only the hash of a password is written to the log, and it is computed here. A hash that a client sends is ignored.
//! Permissions are checked where a request takes effect.

use super::door::{EtcdCaller, EtcdDoor};
use super::errors;
use crate::auth::{AdminAction, draw_key};
use bytes::Bytes;
use oarlock_base::net::remote;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_proto::etcd::authpb::{self, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{self as pb, ResponseHeader, auth_server::Auth};
use oarlock_types::auth::{
    AuthOp, AuthQuery, AuthReply, AuthSecret, Password, Permission, ResourceKind, Right,
};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::{Command, Query};
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

/// The `Auth` service.
pub struct EtcdAuthService {
    door: Arc<EtcdDoor>,
}

type EtcdAuthResult<T> = Result<Response<T>, Status>;

impl EtcdAuthService {
    /// Creates the service.
    pub fn new(door: Arc<EtcdDoor>) -> Self {
        Self { door }
    }

    async fn change(&self, client: &EtcdCaller, op: AuthOp) -> Result<Option<ResponseHeader>, Status> {
        let checked = self.door.authenticator().refuse_lockout(client.caller(), &op).await;
        checked.map_err(|refusal| client.refusal_to_status(&refusal))?;
        match self.door.ask(client, MemberRequest::Write(WriteRequest::of(Command::Auth(op)))).await? {
            MemberReply::Written(reply) => Ok(Some(self.door.header(reply.revision))),
            other => Err(errors::unexpected(&other)),
        }
    }

    async fn read(&self, client: &EtcdCaller, query: AuthQuery) -> Result<MemberReply, Status> {
        self.door.read(client, Query::Auth(query), Consistency::Linearizable).await
    }

    async fn names(
        &self,
        client: &EtcdCaller,
        query: AuthQuery,
    ) -> Result<(Option<ResponseHeader>, Vec<String>), Status> {
        match self.read(client, query).await? {
            MemberReply::Answer { answer: QueryReply::Auth(AuthReply::Names(names)), revision, .. } => {
                Ok((Some(self.door.header(revision)), names))
            }
            other => Err(errors::unexpected(&other)),
        }
    }

    async fn hash(&self, password: String) -> Result<AuthSecret, Status> {
        self.door.authenticator().hash(password).await.map_err(|refusal| match refusal {
            // This is the text of Go's library, which etcd passes on.
            Refusal::Invalid { .. } => Status::new(Code::Unknown, "bcrypt: password length exceeds 72 bytes"),
            refusal => errors::refusal_to_status(&refusal),
        })
    }
}

#[tonic::async_trait]
impl Auth for EtcdAuthService {
    async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> EtcdAuthResult<pb::AuthEnableResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let header = self.change(&client, AuthOp::Enable { secret: draw_key() }).await?;
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> EtcdAuthResult<pb::AuthDisableResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let header = self.change(&client, AuthOp::Disable).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> EtcdAuthResult<pb::AuthStatusResponse> {
        // A token must be valid if there is one, but none is needed.
        self.door.identify_operator(request.metadata())?;
        match self.read(&EtcdCaller::server(), AuthQuery::Status).await? {
            MemberReply::Answer {
                answer: QueryReply::Auth(AuthReply::Status { enabled, revision: auth_revision }),
                revision,
                ..
            } => {
                let header = Some(self.door.header(revision));
                Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision }))
            }
            other => Err(errors::unexpected(&other)),
        }
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> EtcdAuthResult<pb::AuthenticateResponse> {
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let token = self.door.authenticator().log_in(remote::address(), name, password).await;
        let token = token.map_err(|refusal| errors::refusal_to_status(&refusal))?;
        let header = Some(self.door.header_now());
        let mut response = Response::new(pb::AuthenticateResponse { header, token });
        let lifetime_ms = self.door.authenticator().token_lifetime_ms();
        response.metadata_mut().insert(oarlock_proto::TOKEN_LIFETIME_HEADER, lifetime_ms.into());
        Ok(response)
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> EtcdAuthResult<pb::AuthUserAddResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let pb::AuthUserAddRequest { name, password, options, hashed_password: _ } = request.into_inner();
        let without = options.is_some_and(|options| options.no_password);
        let password = if without {
            Password::None
        } else {
            Password::Hash(self.checked_hash(&client, password).await?)
        };
        let header = self.change(&client, AuthOp::AddUser { name, password }).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> EtcdAuthResult<pb::AuthUserGetResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let name = request.into_inner().name;
        let (header, roles) = self.names(&client, AuthQuery::User { name }).await?;
        Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> EtcdAuthResult<pb::AuthUserListResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let (header, users) = self.names(&client, AuthQuery::Users).await?;
        Ok(Response::new(pb::AuthUserListResponse { header, users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> EtcdAuthResult<pb::AuthUserDeleteResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let name = request.into_inner().name;
        let header = self.change(&client, AuthOp::DeleteUser { name }).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> EtcdAuthResult<pb::AuthUserChangePasswordResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let request = request.into_inner();
        // As in etcd, an empty password locks the user out.
        let hash = match request.password {
            empty if empty.is_empty() => AuthSecret::default(),
            password => self.checked_hash(&client, password).await?,
        };
        let header = self.change(&client, AuthOp::ChangePassword { name: request.name, hash }).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> EtcdAuthResult<pb::AuthUserGrantRoleResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let pb::AuthUserGrantRoleRequest { user, role } = request.into_inner();
        let header = self.change(&client, AuthOp::GrantRole { user, role }).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> EtcdAuthResult<pb::AuthUserRevokeRoleResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let pb::AuthUserRevokeRoleRequest { name, role } = request.into_inner();
        let header = self.change(&client, AuthOp::RevokeRole { user: name, role }).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> EtcdAuthResult<pb::AuthRoleAddResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let name = request.into_inner().name;
        let header = self.change(&client, AuthOp::AddRole { name }).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> EtcdAuthResult<pb::AuthRoleGetResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let name = request.into_inner().role;
        let (header, permissions) = self.permissions(&client, name).await?;
        let perm = permissions.into_iter().filter_map(permission_to_proto).collect();
        Ok(Response::new(pb::AuthRoleGetResponse { header: Some(header), perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> EtcdAuthResult<pb::AuthRoleListResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let (header, roles) = self.names(&client, AuthQuery::Roles).await?;
        Ok(Response::new(pb::AuthRoleListResponse { header, roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> EtcdAuthResult<pb::AuthRoleDeleteResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let name = request.into_inner().role;
        let header = self.change(&client, AuthOp::DeleteRole { name }).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> EtcdAuthResult<pb::AuthRoleGrantPermissionResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let pb::AuthRoleGrantPermissionRequest { name, perm } = request.into_inner();
        let permission = permission_from_proto(perm.ok_or(errors::PERMISSION_NOT_GIVEN)?);
        let mut header = None;
        for kind in self.listed_kinds(&client, &name, &permission.range).await? {
            let permission = Permission { kind, ..permission.clone() };
            header = self.change(&client, AuthOp::GrantPermission { role: name.clone(), permission }).await?;
        }
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> EtcdAuthResult<pb::AuthRoleRevokePermissionResponse> {
        let client = self.door.identify_operator(request.metadata())?;
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request.into_inner();
        let range = range_from_proto(key, range_end);
        let mut header = None;
        for kind in self.listed_kinds(&client, &role, &range).await? {
            let op = AuthOp::RevokePermission { role: role.clone(), kind, range: range.clone() };
            header = self.change(&client, op).await?;
        }
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

impl EtcdAuthService {
    async fn permissions(
        &self,
        client: &EtcdCaller,
        role: String,
    ) -> Result<(ResponseHeader, Vec<Permission>), Status> {
        match self.read(client, AuthQuery::Role { name: role }).await? {
            MemberReply::Answer {
                answer: QueryReply::Auth(AuthReply::Permissions(all)), revision, ..
            } => Ok((self.door.header(revision), all)),
            other => Err(errors::unexpected(&other)),
        }
    }

    /// Returns the kinds of the permissions that this API lists for a role and a range, or else that of a new one.
    async fn listed_kinds(
        &self,
        client: &EtcdCaller,
        role: &str,
        range: &KeyRange,
    ) -> Result<Vec<Option<ResourceKind>>, Status> {
        let held = match self.permissions(client, role.to_owned()).await {
            Ok((_, held)) => held,
            // The change fails, too, with etcd's order of errors, and under its own name in the audit log.
            Err(status)
                if matches!(
                    status.code(),
                    Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument
                ) =>
            {
                Vec::new()
            }
            Err(status) => return Err(status),
        };
        let listed = held.iter().filter(|held| held.concerns(ResourceKind::Key) && held.range == *range);
        let kinds: Vec<_> = listed.map(|held| held.kind).collect();
        Ok(if kinds.is_empty() { vec![None] } else { kinds })
    }

    /// Returns the hash of a password that only an administrator may set. The permission is checked first, so that no
    /// other user can make the server compute hashes. It is checked again where the change takes effect.
    async fn checked_hash(&self, client: &EtcdCaller, password: String) -> Result<AuthSecret, Status> {
        self.door.check(client, AdminAction::SetPassword).await?;
        self.hash(password).await
    }
}

/// Converts etcd's key and range end. An empty end stands for the one key, and a zero byte for all keys from `key` on.
fn range_from_proto(key: Bytes, end: Bytes) -> KeyRange {
    match end.as_ref() {
        [] => KeyRange::Key(key),
        [0] => KeyRange::Span { start: key, end: None },
        _ => KeyRange::Span { start: key, end: Some(end) },
    }
}

fn permission_from_proto(permission: authpb::Permission) -> Permission {
    let right = match permission.perm_type() {
        Type::Read => Right::Read,
        Type::Write => Right::Write,
        Type::Readwrite => Right::ReadWrite,
    };
    Permission::of(right, range_from_proto(permission.key, permission.range_end))
}

/// Converts a permission to etcd's message. Returns `None` for one that does not apply to keys.
fn permission_to_proto(permission: Permission) -> Option<authpb::Permission> {
    if !permission.concerns(ResourceKind::Key) {
        return None;
    }
    let perm_type = match permission.right {
        Right::Read => Type::Read,
        Right::Write => Type::Write,
        Right::ReadWrite => Type::Readwrite,
    };
    let (key, range_end) = match permission.range {
        KeyRange::Key(key) => (key, Bytes::new()),
        KeyRange::Span { start, end: Some(end) } => (start, end),
        KeyRange::Span { start, end: None } => (start, Bytes::from_static(&[0])),
    };
    Some(authpb::Permission { perm_type: perm_type.into(), key, range_end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_come_back_as_they_were_given() {
        for (key, end) in [("k", ""), ("k", "\0"), ("k", "l"), ("\0", "\0")] {
            for kind in [Type::Read, Type::Write, Type::Readwrite] {
                let given = authpb::Permission {
                    perm_type: kind.into(),
                    key: Bytes::copy_from_slice(key.as_bytes()),
                    range_end: Bytes::copy_from_slice(end.as_bytes()),
                };
                let permission = permission_from_proto(given.clone());
                assert_eq!(permission_to_proto(permission.clone()), Some(given));
                let of_locks = Permission { kind: Some(ResourceKind::Lock), ..permission };
                assert_eq!(permission_to_proto(of_locks), None);
            }
        }
    }
}
