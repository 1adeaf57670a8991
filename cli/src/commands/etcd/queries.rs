//! Questions that etcd's API answers, in etcd 3.4 to 3.7 and in Oarlock.

use super::connection::{ApiCluster, CallResult};
use super::import::lease_of_etcd;
use super::users::{ZERO_BYTE, permissions_from_etcd};
use futures::{StreamExt, TryStreamExt, stream};
use oarlock_etcd_files::EtcdPermission;
use oarlock_proto::etcd::etcdserverpb as pb;
use oarlock_state::auth::PortableUsers;
use oarlock_state::digest::digest_of;
use oarlock_types::auth::op::Password;
use oarlock_types::{Revision, SessionId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

/// Number of leases that are asked for at once.
const LEASES_AT_ONCE: usize = 64;
/// Number of leases that are asked for without a pause.
const LEASES_PER_BATCH: usize = 512;
/// The pause between two batches is this many times as long as the first of them took.
const LEASE_PAUSE_FACTOR: u32 = 2;

/// Times to live of leases, in milliseconds.
pub(super) type LeaseTimes = BTreeMap<SessionId, u64>;

/// Converts a revision of etcd's API.
pub(super) fn revision_of(number: i64) -> Revision {
    Revision(number.max(0).cast_unsigned())
}

impl ApiCluster {
    /// Makes a linearizable read, and returns its header. The member that has answered then has all acknowledged writes.
    pub(super) async fn header(&self) -> CallResult<pb::ResponseHeader> {
        let request = pb::RangeRequest { key: ZERO_BYTE, count_only: true, ..Default::default() };
        Ok(self.call(request).await?.header.unwrap_or_default())
    }

    /// Returns the revision of the last acknowledged write.
    pub(super) async fn revision(&self) -> CallResult<Revision> {
        Ok(revision_of(self.header().await?.revision))
    }

    /// Finds the oldest revision from `lowest` on that can be read. A watch would name it, too, but makes an etcd that
    /// was never compacted load its whole history.
    pub(super) async fn oldest_revision(&self, lowest: Revision) -> CallResult<Revision> {
        let mut low = lowest.get().max(1);
        let mut high = self.revision().await?.get();

        // Usually nothing was compacted since the last search.
        let mut tried = low;
        while low < high {
            let request = pb::RangeRequest {
                key: ZERO_BYTE,
                revision: tried.cast_signed(),
                count_only: true,
                ..Default::default()
            };
            match self.call(request).await {
                Ok(_) => high = tried,
                Err(failure) if failure.is_compacted() => low = tried + 1,
                Err(failure) => return Err(failure),
            }
            tried = low.midpoint(high);
        }
        Ok(Revision(low))
    }

    /// Lists the leases, and asks for the times to live that are not in `known`. A lease that was listed, and then not
    /// found, has the time zero. Makes pauses, because thousands of questions in a row slow down the cluster's writers.
    pub(super) async fn leases(&self, known: &LeaseTimes) -> CallResult<LeaseTimes> {
        self.leases_with_pauses(known, LEASE_PAUSE_FACTOR).await
    }

    /// Returns the [leases](Self::leases) of a frozen cluster, whose writers wait for this.
    pub(super) async fn leases_at_once(&self, known: &LeaseTimes) -> CallResult<LeaseTimes> {
        self.leases_with_pauses(known, 0).await
    }

    async fn leases_with_pauses(&self, known: &LeaseTimes, pause_factor: u32) -> CallResult<LeaseTimes> {
        // A member lists its leases even if it lags.
        let current_member = self.header().await?.member_id;
        let listed = self.call(pb::LeaseLeasesRequest {}).await?;
        if listed.header.unwrap_or_default().member_id != current_member {
            return Err(self
                .failure(&Status::unavailable("two members have answered in turn; do not name a balancer")));
        }

        let mut times = LeaseTimes::new();
        let mut unknown = Vec::new();
        for pb::LeaseStatus { id } in listed.leases {
            match known.get_key_value(&SessionId(id.cast_unsigned())) {
                Some((session, ttl_ms)) => times.extend([(*session, *ttl_ms)]),
                None => unknown.push(id),
            }
        }

        let mut pause = Duration::ZERO;
        for batch in unknown.chunks(LEASES_PER_BATCH) {
            sleep(pause).await;
            let began = Instant::now();
            let answers = stream::iter(batch.iter().copied()).map(|id| self.time_to_live(id));
            times.extend(answers.buffer_unordered(LEASES_AT_ONCE).try_collect::<Vec<_>>().await?);
            pause = began.elapsed() * pause_factor;
        }
        Ok(times)
    }

    async fn time_to_live(&self, id: i64) -> CallResult<(SessionId, u64)> {
        match self.call(pb::LeaseTimeToLiveRequest { id, keys: false }).await?.granted_ttl {
            0 => Ok((SessionId(id.cast_unsigned()), 0)),
            seconds => Ok(lease_of_etcd(id, seconds)),
        }
    }

    /// Returns the status of authentication; `None` for etcd 3.4, which does not tell it.
    pub(super) async fn auth_status(&self) -> CallResult<Option<pb::AuthStatusResponse>> {
        match self.call(pb::AuthStatusRequest {}).await {
            Err(failure) if failure.code == Code::Unimplemented => Ok(None),
            result => result.map(Some),
        }
    }

    async fn is_auth_enabled(&self) -> CallResult<bool> {
        if let Some(status) = self.auth_status().await? {
            return Ok(status.enabled);
        }
        match self.call(pb::AuthenticateRequest::default()).await {
            Err(failure) if failure.is_passing() => Err(failure),
            Err(failure) => Ok(!failure.message.contains("authentication is not enabled")),
            Ok(_) => Ok(true),
        }
    }

    /// Lists users and roles. The API shows no passwords.
    pub(super) async fn users(&self) -> CallResult<PortableUsers> {
        let mut all = PortableUsers { is_enabled: self.is_auth_enabled().await?, ..PortableUsers::default() };
        for name in self.call(pb::AuthUserListRequest {}).await?.users {
            let roles = self.call(pb::AuthUserGetRequest { name: name.clone() }).await?.roles;
            all.users.insert(name, (Password::None, roles.into_iter().collect()));
        }

        for role in self.call(pb::AuthRoleListRequest {}).await?.roles {
            let listed = self.call(pb::AuthRoleGetRequest { role: role.clone() }).await?.perm.into_iter();
            let listed = listed.map(|one| EtcdPermission {
                access: one.perm_type,
                key: one.key,
                range_end: one.range_end,
            });
            all.roles.insert(role, permissions_from_etcd(&Vec::from_iter(listed)));
        }
        Ok(all)
    }

    /// Computes a number that changes with users and roles, and from etcd 3.5 on with passwords.
    pub(super) async fn users_checksum(&self) -> CallResult<u64> {
        let description = match self.auth_status().await? {
            Some(status) => format!("{} {}", status.enabled, status.auth_revision),
            None => format!("{:?}", self.users().await?),
        };
        Ok(digest_of(b"users", description.as_bytes()) as u64)
    }
}
