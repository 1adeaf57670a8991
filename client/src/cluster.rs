//! Administration of a cluster: members, invitations, quotas, sessions and snapshots.

use crate::client::Client;
use crate::error::{Error, Result};
use crate::member_discovery::SERIALIZABLE_MEMBERS;
use crate::rpc;
use futures::Stream;
use oarlock_proto::etcd::etcdserverpb::LeaseTimeToLiveRequest;
use oarlock_proto::v1;
use std::time::Duration;

macro_rules! administer {
    ($(#[$doc:meta])* $name:ident($($argument:ident: $type:ty),*) -> $answer:ty, $method:ident, $request:expr, |$response:ident| $result:expr) => {
        $(#[$doc])*
        pub async fn $name(&self, $($argument: $type),*) -> Result<$answer> {
            let request = $request;
            let $response = self
                .call(false, |connection| rpc::cluster::$method(connection, request.clone()))
                .await?;
            Ok($result)
        }
    };
}

/// Converts to milliseconds, rounded up, so that a time above zero never becomes zero.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

impl Client {
    /// Returns the members, read linearizably.
    pub async fn members(&self) -> Result<Vec<v1::Member>> {
        let ask = |connection| rpc::cluster::list_members(connection, v1::ListMembersRequest::default());
        Ok(self.call(true, ask).await?.members)
    }

    administer!(
        /// Adds a learner that its peers reach at `peer_urls`. The learner becomes a voter by itself once it
        /// has caught up, unless `stay_learner` is set. Returns the new member and all members.
        add_member(name: String, peer_urls: Vec<String>, stay_learner: bool) -> (v1::Member, Vec<v1::Member>),
        add_member, v1::AddMemberRequest { peer_urls, stay_learner, name, site: String::new() },
        |answer| (answer.member.unwrap_or_default(), answer.members)
    );

    /// Removes a member for good; its id is never used again.
    pub async fn remove_member(&self, id: u64) -> Result<Vec<v1::Member>> {
        let remove = |connection| rpc::cluster::remove_member(connection, v1::RemoveMemberRequest { id });
        let lost = match self.call(false, remove).await {
            Ok(answer) => return Ok(answer.members),
            Err(lost @ Error::Unknown { .. }) if self.inner.options.retries => lost,
            Err(error) => return Err(error),
        };
        // A member that removes itself may end before it has answered. Ids are never used again, so the list tells.
        match self.members().await {
            Ok(members) if members.iter().all(|member| member.id != id) => Ok(members),
            Ok(_) | Err(_) => Err(lost),
        }
    }

    administer!(
        /// Invites a member that its peers will reach at `peer_urls`. The new member joins with the line in
        /// the result and needs no user. That line is a secret; it is valid for `valid_for` (zero: an hour).
        invite_member(name: String, peer_urls: Vec<String>, valid_for: Duration) -> v1::NewInvitation,
        invite_member,
        v1::InviteMemberRequest { name, peer_urls, valid_for_ms: millis(valid_for), site: String::new() },
        |answer| answer.invited.unwrap_or_default()
    );

    /// Adds a member to a [site](crate::site), like [`add_member`](Self::add_member). Creates the site if necessary.
    /// Only members of the leading site become voters.
    pub async fn add_member_at(
        &self,
        site: String,
        name: String,
        peer_urls: Vec<String>,
        stay_learner: bool,
    ) -> Result<(v1::Member, Vec<v1::Member>)> {
        self.add_site(site.clone()).await?;
        let request = v1::AddMemberRequest { peer_urls, stay_learner, name, site };
        let answer =
            self.call(false, |connection| rpc::cluster::add_member(connection, request.clone())).await?;
        Ok((answer.member.unwrap_or_default(), answer.members))
    }

    /// Invites a member to a [site](crate::site), like [`invite_member`](Self::invite_member). Creates the site if
    /// necessary.
    pub async fn invite_member_at(
        &self,
        site: String,
        name: String,
        peer_urls: Vec<String>,
        valid_for: Duration,
    ) -> Result<v1::NewInvitation> {
        self.add_site(site.clone()).await?;
        let request = v1::InviteMemberRequest { name, peer_urls, valid_for_ms: millis(valid_for), site };
        let answer =
            self.call(false, |connection| rpc::cluster::invite_member(connection, request.clone())).await?;
        Ok(answer.invited.unwrap_or_default())
    }

    administer!(
        /// Removes a member for good and invites its successor, in one step. An empty name and empty
        /// `peer_urls` mean those of the removed member.
        replace_member(id: u64, name: String, peer_urls: Vec<String>, valid_for: Duration) -> v1::NewInvitation,
        replace_member, v1::ReplaceMemberRequest { id, name, peer_urls, valid_for_ms: millis(valid_for) },
        |answer| answer.invited.unwrap_or_default()
    );
    administer!(
        /// Withdraws the invitation of the member with this name.
        withdraw_invitation(name: String) -> (),
        withdraw_invitation, v1::WithdrawInvitationRequest { name }, |_answer| ()
    );

    /// Returns the invitations that can still be used, without their secrets.
    pub async fn invitations(&self) -> Result<Vec<v1::Invitation>> {
        let request = v1::ListInvitationsRequest::default();
        let ask = |connection| rpc::cluster::list_invitations(connection, request);
        Ok(self.call(true, ask).await?.invitations)
    }

    administer!(
        /// Turns a learner that has caught up into a voter.
        promote_member(id: u64) -> Vec<v1::Member>,
        promote_member, v1::PromoteMemberRequest { id }, |answer| answer.members
    );
    administer!(
        /// Changes the URLs at which its peers reach a member.
        update_member(id: u64, peer_urls: Vec<String>) -> Vec<v1::Member>,
        update_member, v1::UpdateMemberRequest { id, peer_urls }, |answer| answer.members
    );
    administer!(
        /// Transfers leadership to another voter (0: to the most up-to-date one).
        move_leader(target: u64) -> (), move_leader, v1::MoveLeaderRequest { target }, |_answer| ()
    );

    /// Returns the members, as the responding member knows them.
    pub(crate) async fn serializable_members(&self) -> Result<v1::ListMembersResponse> {
        let list = self
            .call(true, |connection| rpc::cluster::list_members(connection, SERIALIZABLE_MEMBERS))
            .await?;
        self.inner.endpoints.log_time.set_first(list.header.unwrap_or_default().log_time_ms);
        Ok(list)
    }

    /// Returns the status of one endpoint. Makes only one attempt, without failover.
    pub async fn status_of(&self, endpoint: &str, timeout: Duration) -> Result<v1::StatusResponse> {
        let ask = |connection| rpc::member::status(connection, v1::StatusRequest {});
        self.call_endpoint(endpoint, timeout, ask).await
    }

    /// Returns the lineage that the member at `endpoint` has last shown, as it does for [`Client::status_of`]. It is empty
    /// before that, and below release level 5.
    pub fn lineage_of(&self, endpoint: &str) -> String {
        self.inner.endpoints.lineage_of(endpoint)
    }

    /// Compacts the history up to `revision` (0: up to the current one). Returns the current revision.
    pub async fn compact(&self, revision: u64) -> Result<u64> {
        let answer = self
            .call(false, |connection| rpc::maintenance::compact(connection, v1::CompactRequest { revision }))
            .await?;
        Ok(answer.header.unwrap_or_default().revision)
    }

    /// Starts to sign tokens with a new key, which invalidates all existing tokens. Clients with a password log in
    /// again automatically.
    pub async fn rotate_token_key(&self) -> Result<()> {
        let request = v1::RotateTokenKeyRequest {};
        self.call(false, |connection| rpc::maintenance::rotate_token_key(connection, request)).await.map(drop)
    }

    /// Limits the keys below a prefix, or the sessions of a user. Limits that are not set do not change, and `u64::MAX`
    /// removes one. The server first counts what exists, and refuses nothing until that is done.
    pub async fn set_quota(&self, request: v1::SetQuotaRequest) -> Result<()> {
        self.idempotent_write(|connection| rpc::maintenance::set_quota(connection, request.clone()))
            .await
            .map(drop)
    }

    /// Removes a quota.
    pub async fn remove_quota(&self, of: v1::QuotaOf) -> Result<()> {
        let request = v1::RemoveQuotaRequest { of: Some(of) };
        self.call(false, |connection| rpc::maintenance::remove_quota(connection, request.clone()))
            .await
            .map(drop)
    }

    /// Returns all quotas, with their usage.
    pub async fn quotas(&self) -> Result<Vec<v1::Quota>> {
        let request = v1::ListQuotasRequest::default();
        Ok(self.call(true, |connection| rpc::maintenance::list_quotas(connection, request)).await?.quotas)
    }

    /// Downloads the endpoint's complete state as one file with a checksum, in chunks. If the member's disk is full,
    /// the other endpoints are asked, once each.
    pub async fn snapshot(&self) -> Result<impl Stream<Item = Result<v1::SnapshotChunk>>> {
        use futures::StreamExt;
        let endpoints = &self.inner.endpoints;
        let mut untried = if self.inner.options.retries { endpoints.urls().len() - 1 } else { 0 };
        let stream = loop {
            match self.call(true, |connection| rpc::snapshot(connection, v1::SnapshotRequest {})).await {
                Err(error) if error.code() == Some(v1::ErrorCode::NoSpace) && untried > 0 => {
                    untried -= 1;
                    endpoints.note_failure(&endpoints.current_url());
                }
                opened => break opened?,
            }
        };
        Ok(stream.map(|chunk| chunk.map_err(|status| Error::from_status(&status))))
    }

    /// Streams the endpoint's committed log from the entry `next_index` on; 0 stands for the next new entry. Needs the
    /// role `backup`. The stream is not resumed after a failure.
    pub async fn follow_log(&self, next_index: u64) -> Result<impl Stream<Item = Result<v1::LogBatch>>> {
        use futures::StreamExt;
        let request = v1::FollowLogRequest { next_index };
        let stream = self.call(true, |connection| rpc::follow_log(connection, request)).await?;
        Ok(stream.map(|batch| batch.map_err(|status| Error::from_status(&status))))
    }

    /// Tells the cluster how old an archive is, for the finding `archive-old`. Needs the role `backup`.
    pub async fn report_archive(&self, report: v1::ReportArchiveRequest) -> Result<()> {
        self.call(true, |connection| rpc::archive::report_archive(connection, report.clone())).await.map(drop)
    }

    /// Returns one live session, with the keys that it owns.
    pub async fn session_record(&self, session: u64) -> Result<Option<v1::SessionRecord>> {
        let request = v1::GetSessionRequest { session, want_attached: true, options: None };
        let answer = self.call(true, |connection| rpc::sessions::get(connection, request)).await;
        match answer {
            Ok(answer) => Ok(answer.session),
            Err(Error::Rejected { code: v1::ErrorCode::SessionNotFound, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the time until a session expires without a keep-alive, rounded down to seconds; `None` if it has ended.
    pub async fn session_time_left(&self, session: u64) -> Result<Option<Duration>> {
        let request = LeaseTimeToLiveRequest { id: session.cast_signed(), keys: false };
        match self.call(true, |connection| rpc::etcd::time_to_live(connection, request)).await {
            Ok(answer) => Ok(u64::try_from(answer.ttl).ok().map(Duration::from_secs)),
            // The outcomes of a session's writes need the same permission.
            Err(error) => Err(error.explained_by(self.outcome(session, 1)).await),
        }
    }

    /// Returns a page of the live sessions with ids above `after`, and whether there are more.
    pub async fn sessions(&self, after: u64, limit: u64) -> Result<(Vec<v1::SessionRecord>, bool)> {
        let request = v1::ListSessionsRequest { after, limit, options: None };
        let answer = self.call(true, |connection| rpc::sessions::list(connection, request)).await?;
        Ok((answer.sessions, answer.more))
    }

    /// Ends a session of any client and removes the keys that it owns.
    pub async fn close_session(&self, session: u64) -> Result<()> {
        let request = v1::CloseSessionRequest { session, ..Default::default() };
        self.idempotent_write(|connection| rpc::sessions::close(connection, request.clone())).await?;
        Ok(())
    }
}
