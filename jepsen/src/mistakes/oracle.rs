//! Compares the servers with the model after each step.

use super::clients::{KEY_PREFIX, KeySet, SESSION_TIMEOUT};
use super::script::StepKind;
use super::sequence::{MistakeSequence, retry};
use super::violation::{StatedLimit, StepResult, ViolationKind};
use futures::future::join_all;
use oarlock_client::prefix;
use std::time::Duration;

/// Key that only staging copies get. It begins with [`KEY_PREFIX`].
pub(super) const STAGING_KEY: &str = "/writes/staging";
/// Time that an open slip gets after each step to do harm. It includes a restart by the supervisor.
const EXPOSURE_TIME: Duration = Duration::from_secs(3);
/// Time after which a server that is expected to refuse counts as refusing.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time in which a connected server must have heard a witness.
const WITNESS_TIME: Duration = Duration::from_secs(8);

impl MistakeSequence {
    pub(super) async fn check_cluster(&mut self) -> StepResult {
        if self.model.slip.is_some() {
            tokio::time::sleep(EXPOSURE_TIME).await;
        }
        self.check_exits()?;
        if !self.model.has_majority() {
            return Ok(());
        }

        self.write_through(&self.model.healthy_voters())
            .await
            .map_err(|why| ViolationKind::NoWrites.because(why))?;
        for member in self.model.healthy() {
            self.check_member(member).await?;
        }
        self.check_outsiders().await;
        self.check_exits()
    }

    pub(super) fn check_exits(&self) -> StepResult {
        for member in self.model.intact() {
            // A repair that has failed leaves the exit of its victim behind.
            if self.before.victim() != Some(member)
                && let Some(exit) = self.machines.supervisor.last_exit(member)
            {
                return Err(ViolationKind::IntactMemberExits.at(member, exit));
            }
        }
        Ok(())
    }

    pub(super) async fn write_through(&self, members: &[usize]) -> Result<(), String> {
        let client = self.machines.client(members).map_err(|broken| broken.detail)?;
        retry(self.timeout, async || self.clients.write(&client).await).await
    }

    /// Reads the clients' keys linearizably through one server.
    pub(super) async fn read_keys(&self, server: usize) -> Result<KeySet, String> {
        let client = self.machines.client(&[server]).map_err(|broken| broken.detail)?;
        let page =
            client.range(prefix(KEY_PREFIX)).keys_only().all().await.map_err(|error| error.to_string())?;
        Ok(page.records.iter().map(|record| String::from_utf8_lossy(&record.key).into_owned()).collect())
    }

    /// Waits until a member serves, and returns its keys.
    pub(super) async fn wait_serving(&self, member: usize) -> StepResult<KeySet> {
        let keys = retry(2 * self.timeout, async || self.read_keys(member).await).await;
        keys.map_err(|why| ViolationKind::MemberLeftOut.at(member, why))
    }

    async fn check_member(&mut self, member: usize) -> StepResult {
        let required = self.clients.record().required.clone();
        let keys = self.wait_serving(member).await?;
        if keys.contains(STAGING_KEY) {
            return Err(ViolationKind::ForeignWrite.at(member, format!("it has {STAGING_KEY}")));
        }

        let lost = Vec::from_iter(required.difference(&keys));
        if let Some(first) = lost.first() {
            return Err(
                ViolationKind::WriteLost.at(member, format!("it lacks {} keys, first {first}", lost.len()))
            );
        }
        self.seen_keys[member] = required;
        Ok(())
    }

    /// Fails if a server answers a linearizable read without all acknowledged writes.
    pub(super) async fn probe_outsider(&self, server: usize) -> Result<(), String> {
        let required = self.clients.record().required.clone();
        let Ok(Ok(keys)) = tokio::time::timeout(PROBE_TIMEOUT, self.read_keys(server)).await else {
            return Ok(());
        };
        match required.difference(&keys).count() {
            0 => Ok(()),
            missing => Err(format!("it serves without {missing} of {} acknowledged writes", required.len())),
        }
    }

    /// Checks the processes that run at the cluster's addresses, but are no intact members.
    async fn check_outsiders(&mut self) {
        let outsiders = match self.model.slip_kind() {
            Some(StepKind::Revive) => self.model.abandoned(),
            _ => Vec::from_iter(self.model.victim()),
        };
        let probes = join_all(outsiders.iter().map(|&server| self.probe_outsider(server))).await;

        for (server, probe) in outsiders.into_iter().zip(probes) {
            let Err(why) = probe else { continue };
            let violation = ViolationKind::WrongClusterServes.at(server, why);
            if self.model.excuse(&violation).is_none()
                && retry(WITNESS_TIME, async || self.probe_outsider(server).await).await.is_ok()
            {
                let is_founder = self.model.slip_kind() == Some(StepKind::Empty);
                self.count_limit(if is_founder {
                    StatedLimit::LoneFounder
                } else {
                    StatedLimit::NoWitnessHeard
                });
            } else {
                self.report(violation);
            }
        }
    }

    pub(super) async fn wait_for_grant(&self) -> StepResult {
        let grants = || self.clients.record().holds.len();
        let before = grants();
        // A pause may have to end first, and then the sessions of clients that are gone.
        let timeout = 2 * self.timeout + 3 * SESSION_TIMEOUT;
        let granted =
            retry(timeout, async || if grants() > before { Ok(()) } else { Err("nobody got the lock") });
        granted.await.map_err(|why| ViolationKind::NoGrants.because(why))
    }

    pub(super) fn check_holds(&mut self) {
        let violations = self.clients.record().judge_new_holds();
        violations.into_iter().for_each(|violation| self.report(violation));
    }
}
