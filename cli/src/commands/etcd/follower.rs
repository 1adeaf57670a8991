//! The steps of a move at the cluster of Oarlock that follows etcd.

use super::connection::{ApiCallError, ApiCluster, CallResult};
use super::members::{AddressState, probe};
use super::queries::LeaseTimes;
use crate::error::CommandError;
use futures::future::join_all;
use oarlock_node::core::log_format::etcd_move_to_proto;
use oarlock_proto::unstable::migration::{ProgressRequest, ProgressResponse, StepRequest};
use oarlock_proto::v1::ListSessionsRequest;
use oarlock_types::etcd_move::{EtcdChange, EtcdMoveOp, UNLISTED_LEASE_MS};
use oarlock_types::{Revision, SessionId};
use tonic::Code;

/// Number of changes or leases in one step, unless a single revision has more.
const STEP_RECORDS: usize = 1_000;
/// Bytes of keys and values in one step, unless a single revision has more.
const STEP_BYTES: usize = 1 << 20;
/// The remedy if Oarlock can never catch up.
pub(super) const BEGIN_AGAIN: &str =
    "Begin again: run `oarlock etcd follow` with a new file, and restore that into new data directories";

/// A cluster of etcd, and the cluster of Oarlock that follows it.
pub(super) struct MovePair {
    pub(super) etcd: ApiCluster,
    pub(super) oarlock: ApiCluster,
}

impl ApiCluster {
    /// Reads the progress of the move. etcd and earlier releases of Oarlock have none.
    pub(super) async fn progress(&self) -> CallResult<ProgressResponse> {
        match self.call(ProgressRequest {}).await {
            Err(failure) if failure.code == Code::Unimplemented => Ok(ProgressResponse::default()),
            result => result,
        }
    }

    /// Lists the leases of Oarlock with their times to live. etcd's API would list its other sessions, too.
    pub(super) async fn own_leases(&self) -> CallResult<LeaseTimes> {
        // The native API does not say in etcd's words that a login has expired.
        self.header().await?;
        let mut leases = LeaseTimes::new();
        let mut after = 0;
        loop {
            let page =
                self.call(ListSessionsRequest { after, limit: STEP_RECORDS as u64, options: None }).await?;
            let of_page = page.sessions.iter().filter(|one| one.is_lease);
            leases.extend(of_page.map(|one| (SessionId(one.session), one.timeout_ms)));
            match page.sessions.last() {
                Some(last) if page.more => after = last.session,
                Some(_) | None => return Ok(leases),
            }
        }
    }
}

/// Converts a failure of the watch or the replay, with its remedy.
pub(super) fn replay_error(failure: ApiCallError) -> CommandError {
    if failure.is_compacted() {
        return CommandError::ConditionFailed(format!(
            "{failure}, and Oarlock lacks changes before it. {BEGIN_AGAIN}"
        ));
    }
    match failure.code {
        Code::FailedPrecondition => CommandError::ConditionFailed(format!("{failure}. {BEGIN_AGAIN}")),
        Code::ResourceExhausted | Code::OutOfRange | Code::InvalidArgument => {
            CommandError::ConditionFailed(format!(
                "etcd's next revision does not fit: {failure}. If more space or memory helps, run `oarlock etcd follow` again \
             afterwards. Otherwise run it with a new file, and restore that"
            ))
        }
        _ => failure.into(),
    }
}

impl MovePair {
    /// Executes a step, and returns Oarlock's revision.
    pub(super) async fn step(&self, op: &EtcdMoveOp) -> CallResult<Revision> {
        let response = self.oarlock.call(StepRequest { step: Some(etcd_move_to_proto(op)) }).await?;
        Ok(Revision(response.revision))
    }

    /// Checks that Oarlock follows this very etcd.
    pub(super) async fn check_source(&self, progress: &ProgressResponse) -> Result<(), CommandError> {
        let found = self.etcd.header().await?.cluster_id;
        if found == progress.etcd_cluster_id {
            return Ok(());
        }
        Err(CommandError::ConditionFailed(format!(
            "Oarlock follows the cluster {:x}, and --etcd-endpoints names the cluster {found:x}",
            progress.etcd_cluster_id
        )))
    }

    /// Like [`check_users`], and a change also ends the seal of an interrupted switch, which could otherwise still open.
    pub(super) async fn unseal_if_users_differ(
        &self,
        progress: &ProgressResponse,
        checksum: u64,
    ) -> Result<(), CommandError> {
        let checked = check_users(progress, checksum);
        if checked.is_err() {
            // The operator may have led etcd's addresses to Oarlock already.
            if self.etcd.header().await.is_ok_and(|header| header.cluster_id != progress.etcd_cluster_id) {
                return Ok(());
            }
            self.step(&EtcdMoveOp::Cancel).await?;
        }
        checked
    }

    /// Checks that a cluster which has opened at some time is still in etcd's place. The operator may have gone back since.
    pub(super) async fn check_still_replaces(&self) -> Result<(), CommandError> {
        let outdated = |why: String| {
            CommandError::ConditionFailed(format!(
                "this cluster of Oarlock has opened in an earlier move, but {why}. If you have gone back to etcd since, its \
                 data is stale. {BEGIN_AGAIN}. If not, keep the old etcd stopped"
            ))
        };
        if !self.oarlock.alarms().await?.is_empty() {
            return Err(outdated("is frozen".into()));
        }

        let own_id = self.oarlock.header().await?.cluster_id;
        let states = join_all(self.etcd.urls.iter().map(|url| probe(&self.etcd, own_id, url))).await;
        match states
            .iter()
            .position(|state| matches!(state, AddressState::OtherCluster | AddressState::Failing))
        {
            Some(at) => Err(outdated(format!("an etcd runs at {}", self.etcd.urls[at]))),
            None => Ok(()),
        }
    }

    /// Replays those of the whole revisions that are above `applied`, and raises that to Oarlock's revision.
    pub(super) async fn replay(&self, changes: &[EtcdChange], applied: &mut Revision) -> CallResult<()> {
        loop {
            let rest = &changes[changes.partition_point(|change| change.revision() <= *applied)..];
            if rest.is_empty() {
                return Ok(());
            }
            *applied = self.step(&EtcdMoveOp::Replay(first_step(rest).to_vec())).await?;
        }
    }

    /// Turns Oarlock's leases into etcd's.
    pub(super) async fn replace_leases(&self, own: &LeaseTimes, of_etcd: &LeaseTimes) -> CallResult<()> {
        let ended = own.keys().filter(|id| !of_etcd.contains_key(id)).map(|id| (*id, 0));
        let changed = of_etcd.iter().filter(|(id, ttl_ms)| own.get(id) != Some(ttl_ms));
        let differences: Vec<_> = ended.chain(changed.map(|(id, ttl_ms)| (*id, *ttl_ms))).collect();
        for part in differences.chunks(STEP_RECORDS) {
            self.step(&EtcdMoveOp::SetLeases(part.to_vec())).await?;
        }
        Ok(())
    }

    /// Passes on the leases that have begun or ended, which etcd has no events for.
    pub(super) async fn update_leases(&self) -> CallResult<()> {
        // In this order, a lease that only Oarlock has is certain to have ended.
        let own = self.oarlock.own_leases().await?;
        let mut known = own.clone();
        known.retain(|_, ttl_ms| *ttl_ms != UNLISTED_LEASE_MS);
        self.replace_leases(&own, &self.etcd.leases(&known).await?).await
    }
}

/// Fails if etcd's users have changed, because a revoked password would work again in Oarlock.
pub(super) fn check_users(progress: &ProgressResponse, checksum: u64) -> Result<(), CommandError> {
    if checksum == progress.users_checksum {
        return Ok(());
    }
    Err(CommandError::ConditionFailed(format!(
        "etcd's users or roles have changed since the import. {BEGIN_AGAIN}"
    )))
}

/// Returns the first whole revisions that fit into a step, and at least one.
fn first_step(changes: &[EtcdChange]) -> &[EtcdChange] {
    let mut count = 0;
    let mut bytes = 0;
    for of_revision in changes.chunk_by(|one, next| one.revision() == next.revision()) {
        bytes += of_revision.iter().map(EtcdChange::content_bytes).sum::<usize>();
        if count > 0 && (count + of_revision.len() > STEP_RECORDS || bytes > STEP_BYTES) {
            break;
        }
        count += of_revision.len();
    }
    &changes[..count]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_never_splits_a_revision() {
        let of = |revision, count| {
            vec![EtcdChange::Delete { key: "k".into(), revision: Revision(revision) }; count]
        };
        let changes = [of(2, 400), of(3, 600), of(4, 5_000), of(5, 1)].concat();
        assert_eq!(first_step(&changes).len(), 1_000);
        assert_eq!(first_step(&changes[1_000..]).len(), 5_000);
    }
}
