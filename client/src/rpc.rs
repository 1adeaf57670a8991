//! Unary calls and calls with a stream of responses.
//!
//! Each call is a function without type parameters that returns a boxed future. An `async fn` is compiled again in
//! every crate that awaits it, together with everything that it awaits. All unary calls share one copy of tonic's
//! code, which passes encoded messages.
//!
//! Each call contains the client's token, and is repeated with a new one if the server requires that.

use crate::credentials::{AuthenticatedCall, Login};
use crate::endpoints::{MESSAGE_BYTES_MAX, MemberChannel};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use oarlock_proto::etcd::etcdserverpb as pb;
use oarlock_proto::methods::{RawCodec, UnaryMessage, decode};
use oarlock_proto::v1::{
    self, archive_client::ArchiveClient, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use oarlock_proto::{DETECT_REUSE_HEADER, KEY_REUSED_HEADER};
use std::sync::Arc;
use std::time::Duration;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

/// Longest time for which a member holds a long poll.
const LONG_POLL_MS_MAX: u32 = 5_000;

/// Future response of a server.
pub(crate) type ResponseFuture<T> = BoxFuture<'static, Result<Response<T>, Status>>;

/// Connection for one attempt of a call.
#[derive(Clone)]
pub(crate) struct CallConnection {
    pub(crate) channel: MemberChannel,
    /// Login whose token the call contains.
    pub(crate) login: Option<Arc<Login>>,
    /// Time until the caller gives up.
    pub(crate) time_left: Duration,
}

impl CallConnection {
    /// Returns the time limit for the server, at most `longest_ms`. It ends before the caller gives up, so that the
    /// caller still receives the server's report.
    pub(crate) fn timeout_ms(&self, longest_ms: u32) -> u32 {
        let in_time = self.time_left.as_millis() * 9 / 10;
        u32::try_from(in_time).unwrap_or(u32::MAX).clamp(1, longest_ms)
    }

    /// Returns how long the server may hold a long poll. After a third of its time, a call takes the member for cut off.
    pub(crate) fn wait_ms(&self) -> u32 {
        u32::try_from(self.time_left.as_millis() / 5).unwrap_or(u32::MAX).clamp(1, LONG_POLL_MS_MAX)
    }
}

/// Function that says how a call is authenticated.
type Authentication = fn(Arc<Login>, MemberChannel) -> AuthenticatedCall;

/// Sends `message` with `send`, and again with a new token if the server requires that.
async fn send_authenticated<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
    connection: CallConnection,
    authentication: Authentication,
    message: M,
    send: impl Fn(MemberChannel, Request<M>) -> F,
) -> Result<Response<T>, Status> {
    let CallConnection { channel, login, .. } = connection;
    let Some(login) = login else { return send(channel, Request::new(message)).await };
    let mut call = authentication(login, channel.clone());
    loop {
        match send(channel.clone(), call.authorize(message.clone())).await {
            Ok(response) => return Ok(response),
            Err(refused) => call.renew_after(refused).await?,
        }
    }
}

/// Returns a client for `channel`, once the channel accepts a call.
async fn ready(channel: MemberChannel) -> Result<Grpc<MemberChannel>, Status> {
    let mut grpc = Grpc::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    // The same status as that of tonic's generated clients.
    grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    Ok(grpc)
}

fn unary<M: UnaryMessage>(
    connection: CallConnection,
    authentication: Authentication,
    message: &M,
) -> ResponseFuture<M::Response> {
    let sent = raw_unary(connection, authentication, M::PATH, message.encode_to_vec().into(), None);
    Box::pin(async move { decoded(sent.await?) })
}

/// Sends a write whose idempotency key the program has chosen, and warns if that key belongs to a different request.
pub(crate) fn write_with_callers_key<M: UnaryMessage>(
    connection: CallConnection,
    message: &M,
) -> ResponseFuture<M::Response> {
    let message = message.encode_to_vec().into();
    let sent = raw_unary(connection, AuthenticatedCall::new, M::PATH, message, Some(DETECT_REUSE_HEADER));
    Box::pin(async move {
        let response = sent.await?;
        if response.metadata().contains_key(KEY_REUSED_HEADER) {
            log::warn!(
                "an idempotency key was used before, for a different request. This request was not executed, and has got that one's result"
            );
        }
        decoded(response)
    })
}

fn decoded<T: prost::Message + Default>(response: Response<Bytes>) -> Result<Response<T>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, decode(message)?, extensions))
}

/// Sends an encoded message. `flag` names metadata that gets the value `true`.
fn raw_unary(
    connection: CallConnection,
    authentication: Authentication,
    path: &'static str,
    message: Bytes,
    flag: Option<&'static str>,
) -> ResponseFuture<Bytes> {
    Box::pin(send_authenticated(
        connection,
        authentication,
        message,
        move |channel, mut request| async move {
            if let Some(flag) = flag {
                request.metadata_mut().insert(flag, MetadataValue::from_static("true"));
            }
            ready(channel).await?.unary(request, PathAndQuery::from_static(path), RawCodec).await
        },
    ))
}

pub(crate) fn follow_log(
    connection: CallConnection,
    message: v1::FollowLogRequest,
) -> ResponseFuture<Streaming<v1::LogBatch>> {
    Box::pin(send_authenticated(connection, AuthenticatedCall::new, message, |channel, request| async {
        ArchiveClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).follow_log(request).await
    }))
}

/// Reads all pages of a range. A member refuses a missing login only in place of the first page.
pub(crate) fn range_pages(
    connection: CallConnection,
    message: v1::RangeRequest,
) -> ResponseFuture<Vec<v1::RangeResponse>> {
    let authentication = AuthenticatedCall::with_password_before_login;
    Box::pin(send_authenticated(connection, authentication, message, |channel, request| async {
        let mut service = KvClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let pages = service.range_stream(request).await?.into_inner();
        pages.try_collect().await.map(Response::new)
    }))
}

pub(crate) fn snapshot(
    connection: CallConnection,
    message: v1::SnapshotRequest,
) -> ResponseFuture<Streaming<v1::SnapshotChunk>> {
    let authentication = AuthenticatedCall::with_password_before_login;
    Box::pin(send_authenticated(connection, authentication, message, |channel, request| async {
        MaintenanceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).snapshot(request).await
    }))
}

/// Defines a module for each service, with a function for each unary method. The request message determines the path.
macro_rules! services {
    ($api:ident, $authentication:ident; $($service:ident {
        $($method:ident($request:ident) -> $response:ty;)*
    })*) => {$(
        pub(crate) mod $service {
            use super::*;

            $(pub(crate) fn $method(connection: CallConnection, request: $api::$request) -> ResponseFuture<$response> {
                unary(connection, AuthenticatedCall::$authentication, &request)
            })*
        }
    )*};
}

services! {
    v1, new;
    features {
        get(GetFeaturesRequest) -> v1::GetFeaturesResponse;
    }
    kv {
        range(RangeRequest) -> v1::RangeResponse;
        put(PutRequest) -> v1::PutResponse;
        delete(DeleteRequest) -> v1::DeleteResponse;
        txn(TxnRequest) -> v1::TxnResponse;
        get_outcome(GetOutcomeRequest) -> v1::GetOutcomeResponse;
        check_token(CheckTokenRequest) -> v1::CheckTokenResponse;
        history(HistoryRequest) -> v1::HistoryResponse;
    }
    sessions {
        open(OpenSessionRequest) -> v1::OpenSessionResponse;
        keep_alive(KeepAliveRequest) -> v1::KeepAliveResponse;
        close(CloseSessionRequest) -> v1::CloseSessionResponse;
        get(GetSessionRequest) -> v1::GetSessionResponse;
        list(ListSessionsRequest) -> v1::ListSessionsResponse;
    }
    locks {
        list(ListObjectsRequest) -> v1::ObjectAnswer;
        describe(DescribeObjectRequest) -> v1::ObjectAnswer;
        of_session(ObjectsOfSessionRequest) -> v1::ObjectAnswer;
        why(WhyRequest) -> v1::ObjectAnswer;
        revoke(RevokeRequest) -> v1::ObjectResponse;
        request_revocation(RequestRevocationRequest) -> v1::ObjectResponse;
    }
    pools {
        create(CreatePoolRequest) -> v1::PoolResponse;
        set_policy(SetPoolPolicyRequest) -> v1::PoolResponse;
        delete(DeletePoolRequest) -> v1::PoolResponse;
        add_shards(AddShardsRequest) -> v1::PoolResponse;
        remove_shards(RemoveShardsRequest) -> v1::PoolResponse;
        set_member_state(SetPoolMemberStateRequest) -> v1::PoolResponse;
        pin(PinShardRequest) -> v1::PoolResponse;
        set_weights(SetShardWeightsRequest) -> v1::PoolResponse;
        pause(PausePoolRequest) -> v1::PoolResponse;
        r#move(MoveShardRequest) -> v1::PoolResponse;
        force(ForceShardRequest) -> v1::PoolResponse;
        list(ListPoolsRequest) -> v1::PoolAnswer;
        describe(DescribePoolRequest) -> v1::PoolAnswer;
        describe_shard(DescribeShardRequest) -> v1::PoolAnswer;
        explain(ExplainShardRequest) -> v1::ExplainShardResponse;
        plan(PlanPoolRequest) -> v1::PlanPoolResponse;
    }
    identity {
        identify(IdentifyRequest) -> v1::IdentifyResponse;
    }
    cluster {
        list_members(ListMembersRequest) -> v1::ListMembersResponse;
        add_member(AddMemberRequest) -> v1::AddMemberResponse;
        remove_member(RemoveMemberRequest) -> v1::RemoveMemberResponse;
        promote_member(PromoteMemberRequest) -> v1::PromoteMemberResponse;
        update_member(UpdateMemberRequest) -> v1::UpdateMemberResponse;
        move_leader(MoveLeaderRequest) -> v1::MoveLeaderResponse;
        invite_member(InviteMemberRequest) -> v1::InviteMemberResponse;
        replace_member(ReplaceMemberRequest) -> v1::ReplaceMemberResponse;
        list_invitations(ListInvitationsRequest) -> v1::ListInvitationsResponse;
        withdraw_invitation(WithdrawInvitationRequest) -> v1::WithdrawInvitationResponse;
    }
    auth {
        status(AuthStatusRequest) -> v1::AuthStatusResponse;
        enable(EnableAuthRequest) -> v1::AuthResponse;
        disable(DisableAuthRequest) -> v1::AuthResponse;
        list_users(ListUsersRequest) -> v1::ListUsersResponse;
        add_user(AddUserRequest) -> v1::AuthResponse;
        remove_user(RemoveUserRequest) -> v1::AuthResponse;
        set_password(SetPasswordRequest) -> v1::AuthResponse;
        grant_role(GrantRoleRequest) -> v1::AuthResponse;
        revoke_role(RevokeRoleRequest) -> v1::AuthResponse;
        list_roles(ListRolesRequest) -> v1::ListRolesResponse;
        add_role(AddRoleRequest) -> v1::AuthResponse;
        remove_role(RemoveRoleRequest) -> v1::AuthResponse;
        grant_permission(GrantPermissionRequest) -> v1::AuthResponse;
        revoke_permission(RevokePermissionRequest) -> v1::AuthResponse;
        explain(ExplainAccessRequest) -> v1::ExplainAccessResponse;
    }
    znodes {
        find(FindZnodeRequest) -> v1::FindZnodeResponse;
        list(ListZnodesRequest) -> v1::ListZnodesResponse;
        history(ZnodeHistoryRequest) -> v1::ZnodeHistoryResponse;
        restore(RestoreZnodesRequest) -> v1::RestoreZnodesResponse;
        list_clients(ListZnodeClientsRequest) -> v1::ListZnodeClientsResponse;
    }
    archive {
        report_archive(ReportArchiveRequest) -> v1::ReportArchiveResponse;
    }
    maintenance {
        status(StatusRequest) -> v1::StatusResponse;
        compact(CompactRequest) -> v1::CompactResponse;
        rotate_token_key(RotateTokenKeyRequest) -> v1::RotateTokenKeyResponse;
        set_quota(SetQuotaRequest) -> v1::SetQuotaResponse;
        remove_quota(RemoveQuotaRequest) -> v1::RemoveQuotaResponse;
        list_quotas(ListQuotasRequest) -> v1::ListQuotasResponse;
    }
    coverage {
        wait_until_covered(WaitUntilCoveredRequest) -> v1::WaitUntilCoveredResponse;
    }
}

/// Defines a function for each unary method of release level 6.
macro_rules! recipe_calls {
    ($($method:ident($request:ident) -> $response:ident;)*) => {$(
        pub(crate) fn $method(connection: CallConnection, request: v1::$request) -> ResponseFuture<v1::$response> {
            crate::release_level::retry_if_behind(unary(connection, AuthenticatedCall::new, &request))
        }
    )*};
}

recipe_calls! {
    claim_item(ClaimItemRequest) -> ClaimItemResponse;
    wait_for_item(WaitForItemRequest) -> WaitForItemResponse;
    finish_item(FinishItemRequest) -> FinishItemResponse;
    depart_pool(DepartPoolRequest) -> DepartPoolResponse;
    register(RegisterRequest) -> RegisterResponse;
    begin_job(BeginJobRequest) -> BeginJobResponse;
    end_job(EndJobRequest) -> EndJobResponse;
}

// Calls that must work while there is no leader, and so no login.
services! {
    v1, with_password;
    sites {
        status(SiteStatusRequest) -> v1::SiteStatusResponse;
        add(AddSiteRequest) -> v1::AddSiteResponse;
        rename(RenameSiteRequest) -> v1::RenameSiteResponse;
        switchover(SwitchoverRequest) -> v1::SwitchoverResponse;
        failover(FailoverRequest) -> v1::FailoverResponse;
        resume(ResumeSiteRequest) -> v1::ResumeSiteResponse;
        r#return(ReturnSiteRequest) -> v1::ReturnSiteResponse;
        forget(ForgetSiteRequest) -> v1::ForgetSiteResponse;
    }
    doctor {
        diagnose(DiagnoseRequest) -> v1::DiagnoseResponse;
    }
}

// The status of one member, which operators ask for when there is no leader.
services! {
    v1, with_password_before_login;
    member {
        status(StatusRequest) -> v1::StatusResponse;
    }
}

// Calls of etcd's API, which members of every release support.
services! {
    pb, new;
    etcd {
        status(StatusRequest) -> pb::StatusResponse;
        downgrade(DowngradeRequest) -> pb::DowngradeResponse;
        time_to_live(LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse;
    }
}
