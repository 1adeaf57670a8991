//! Discovery of the cluster's members, of those at the client's own site, and of the leader for clients that prefer it.

use crate::client::{Client, ClientBuilder};
use crate::endpoints::{EndpointConnection, OpenLimits};
use crate::error::Result;
use crate::rpc::{self, CallConnection};
use oarlock_proto::v1::{self, status_response::Role};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Time limit for a response of the leader before calls are sent to it. It is necessary because members continue to
/// report a silent leader for some time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a client that prefers the leader checks which member leads, while it makes calls.
const LEADER_CHECK: Duration = Duration::from_secs(5);
/// Interval at which a client that uses a member of another site tries its own site again, while it makes calls.
const SITE_CHECK: Duration = Duration::from_secs(5);

/// Interval at which a client reads the members again, while it has calls or streams. Otherwise it would know only
/// removed members when its own is the last to be replaced.
const MEMBER_CHECK: Duration = Duration::from_secs(30);
/// Interval at which a stream looks whether the members must be read again.
const STREAM_CHECK: Duration = Duration::from_secs(2);

/// Request for the members as the responding member knows them. It needs no leader.
pub(crate) const SERIALIZABLE_MEMBERS: v1::ListMembersRequest = v1::ListMembersRequest {
    options: Some(v1::ReadOptions {
        consistency: v1::Consistency::Serializable as i32,
        max_staleness_ms: 0,
        timeout_ms: 0,
    }),
};

impl Client {
    /// Asks the cluster for its members, and from now on also uses their client URLs.
    ///
    /// # Errors
    /// The errors of the endpoint in use. Nothing changes then.
    pub async fn discover(&self) -> Result<()> {
        let members = self.serializable_members().await?;
        self.use_members(&members);
        self.save_members().await;
        Ok(())
    }

    fn use_members(&self, list: &v1::ListMembersResponse) {
        let urls = list.members.iter().flat_map(|member| member.client_urls.clone()).collect();
        self.inner.endpoints.add_reported(urls);
        let asked = list.header.unwrap_or_default().member_id;
        self.inner.endpoints.note_sites(&list.members, asked, self.inner.options.site.as_deref());
    }

    /// Updates the members and the leader if necessary: the members may have changed, above all after a failover,
    /// and another member can become the leader at any time.
    pub(crate) fn update_members(&self, connection: &EndpointConnection) {
        let ClientBuilder { discover, prefer_leader, .. } = self.inner.options;
        let has_moved = connection.is_first_use && connection.generation > 0 && discover;
        let endpoints = &self.inner.endpoints;
        let is_check_due = || match prefer_leader {
            true => endpoints.is_check_due(LEADER_CHECK),
            false => {
                endpoints.is_site_check_due(SITE_CHECK) || discover && endpoints.is_check_due(MEMBER_CHECK)
            }
        };
        self.survey_if_due(&connection.channel.url);
        let is_first = discover && endpoints.is_first_discovery_due();
        if is_first || has_moved || is_check_due() {
            self.inner.discovery_client.as_ref().unwrap_or(self).start_member_update();
        }
    }

    fn survey_if_due(&self, in_use: &Arc<str>) {
        if self.inner.endpoints.is_survey_due(in_use) {
            let endpoints = self.inner.endpoints.clone();
            let in_use = in_use.clone();
            tokio::spawn(async move { endpoints.survey(&in_use).await });
        }
    }

    /// Keeps the members current for ever. A stream at the endpoint `in_use` runs this, because its program may make no
    /// calls for months.
    pub(crate) async fn keep_members_current(&self, in_use: &Arc<str>) -> Infallible {
        let endpoints = &self.inner.endpoints;
        loop {
            self.survey_if_due(in_use);
            if self.inner.options.discover
                && (endpoints.is_first_discovery_due() || endpoints.is_check_due(MEMBER_CHECK))
            {
                self.inner.discovery_client.as_ref().unwrap_or(self).start_member_update();
            }
            tokio::time::sleep(STREAM_CHECK).await;
        }
    }

    /// Updates the members in the background, and the leader if calls should go there.
    pub(crate) fn start_member_update(&self) -> tokio::task::JoinHandle<()> {
        let client = self.clone();
        tokio::spawn(async move {
            // Without the members, the client can only fail over to endpoints from the caller.
            let Ok(members) = client.serializable_members().await else { return };
            if client.inner.options.discover {
                client.use_members(&members);
                client.save_members().await;
            }
            if client.inner.options.prefer_leader {
                // Any member can serve calls, so an error changes nothing.
                let _ = client.go_to_leader(&members.members).await;
            } else {
                client.go_to_own_site(members.header.unwrap_or_default().cluster_id).await;
            }
        })
    }

    /// Switches from another site to a member of the own one, if it has a leader and is in the same timeline.
    async fn go_to_own_site(&self, cluster_id: u64) {
        for url in self.inner.endpoints.nearer_urls() {
            let Some(status) = self.status_of_own_member(&url).await else { continue };
            if status.leader_id != 0 && status.header.unwrap_or_default().cluster_id == cluster_id {
                return self.inner.endpoints.move_to(&url);
            }
        }
    }

    /// Returns the status of the member at `url`, if it belongs to the client's cluster and responds in time.
    async fn status_of_own_member(&self, url: &str) -> Option<v1::StatusResponse> {
        let ask = async {
            let limits = OpenLimits { connect: LEADER_TIMEOUT, answer: LEADER_TIMEOUT };
            let channel = self.inner.endpoints.open(url, limits).await.ok()?;
            let connection =
                CallConnection { channel, login: self.inner.login.clone(), time_left: LEADER_TIMEOUT };
            Some(rpc::member::status(connection, v1::StatusRequest {}).await.ok()?.into_inner())
        };
        tokio::time::timeout(LEADER_TIMEOUT, ask).await.ok()?
    }

    /// Switches to the leader's endpoint, if that is another one and responds.
    async fn go_to_leader(&self, members: &[v1::Member]) -> Result<()> {
        let ask = |connection| rpc::maintenance::status(connection, v1::StatusRequest {});
        let status = self.call(true, ask).await?;
        let asked = status.header.unwrap_or_default().member_id;
        let is_elsewhere = |member: &&v1::Member| member.id == status.leader_id && member.id != asked;
        let Some(leader) = members.iter().find(is_elsewhere) else { return Ok(()) };
        for url in self.inner.endpoints.known(&leader.client_urls) {
            // Seen from this machine, another member may respond at that address.
            let answer = self.status_of_own_member(&url).await;
            if answer.is_some_and(|status| status.role() == Role::Leader) {
                self.inner.endpoints.move_to(&url);
                break;
            }
        }
        Ok(())
    }
}
