//! Restores, forced recoveries and failovers that the operator intends, and the writes that each must keep.

use super::clients::{KeySet, SESSION_TIMEOUT};
use super::machines::{move_directory, remove_directory, server_name};
use super::model::ModelMemberState;
use super::script::{MEMBERS_MAX, StepKind, member_name};
use super::sequence::MistakeSequence;
use super::violation::{StepResult, ViolationKind};
use oarlock_client::site::timeline_of;
use std::path::PathBuf;

impl MistakeSequence {
    /// Gives the lock to a client that then hears nothing more. The other holders reach the new cluster, and stop
    /// before it could grant their lock too early.
    async fn cut_off_a_holder(&self) -> StepResult {
        if !self.before.has_majority() {
            return Ok(());
        }
        let attempt = async || -> StepResult {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let hold = async {
                let client = {
                    let _entered = runtime.enter();
                    self.machines.client(&self.before.healthy_voters()).ok()?
                };
                runtime.spawn(self.clients.clone().hold_without_release(client)).await.ok()?.ok()
            };
            let held = tokio::time::timeout(self.timeout, hold).await;
            runtime.shutdown_background();
            held.ok().flatten().ok_or_else(|| ViolationKind::NoGrants.because("before the recovery"))
        };
        self.insist(attempt).await
    }

    /// Returns the flags that the manual asks for in production. Their names begin with `prefix`.
    fn recovery_flags(&self, prefix: &str) -> Vec<String> {
        let mut flags = Vec::new();
        if !self.machines.has_recovery_flags {
            return flags;
        }
        flags.push(format!("{prefix}pause={}s", SESSION_TIMEOUT.as_secs()));

        // In all other cases, tokens must rise without the operator's help.
        let record = self.clients.record();
        if record.origin > 0 && self.model.may_skip_timelines() {
            let highest = record.holds.iter().map(|hold| hold.token).max().unwrap_or(0);
            flags.push(format!("{prefix}above={}", timeline_of(highest)));
        }
        flags
    }

    fn former_data(&self, member: usize) -> PathBuf {
        self.machines.data(member).with_extension("former")
    }

    /// Makes the next cluster the true one. The old one must have stopped.
    fn abandon_history(&self, kept: KeySet) -> StepResult {
        self.clients.require_only(kept);
        self.machines.partition(&[]);
        Ok((0..MEMBERS_MAX).try_for_each(|member| remove_directory(&self.image(member)))?)
    }

    pub(super) async fn restore(&mut self) -> StepResult {
        // The slow part comes first, so that the new cluster starts while the old one's holder still works.
        let voters = self.model.voters();
        let options = self.recovery_flags("--").join(" ");
        let kept = self.restore_directories(&voters, &options).await?;
        self.cut_off_a_holder().await?;

        // SIGTERM, because after a kill a directory may lack writes that its member has shown.
        futures::future::join_all((0..MEMBERS_MAX).map(|member| self.machines.supervisor.stop(member))).await;
        for &member in &voters {
            move_directory(&self.machines.data(member), &self.former_data(member))?;
            self.use_restored(member)?;
        }
        self.former_keys = self.seen_keys.clone();

        self.abandon_history(kept)?;
        self.clients.record().origin += 1;
        Ok(self.machines.start_all(&voters)?)
    }

    /// Replaces a server's directory by the restored one.
    pub(super) fn use_restored(&self, server: usize) -> std::io::Result<()> {
        let data = self.machines.data(server);
        move_directory(&data.with_extension("restored"), &data)
    }

    /// Restores the last backup beside the directories of these servers. Returns the keys that their cluster must have.
    pub(super) async fn restore_directories(
        &mut self,
        servers: &[usize],
        options: &str,
    ) -> StepResult<KeySet> {
        let (file, keys) = self.backup.clone().expect("the model demands a backup");
        let flags = [
            self.machines.initial_cluster_flag(servers),
            format!("--initial-cluster-token=restored-{}", self.step_number),
        ];
        for &server in servers {
            let name = member_name(server % MEMBERS_MAX);
            let command = format!(
                "snapshot restore {file} --data-dir {}.restored --name {name} {} {options}",
                server_name(server),
                flags.join(" ")
            );
            self.insist(async || self.machines.oarlock(&[], &command)).await?;
            self.machines.settings[server].first_start = flags.to_vec();
            self.machines.settings[server].is_old = false;
        }
        Ok(keys)
    }

    pub(super) async fn force(&mut self, kind: StepKind, member: usize) -> StepResult {
        self.cut_off_a_holder().await?;
        self.machines.kill_all((0..MEMBERS_MAX).filter(|&other| other != member));
        self.machines.supervisor.stop(member).await;
        if kind == StepKind::ForceFormer {
            move_directory(&self.former_data(member), &self.machines.data(member))?;
            self.seen_keys[member] = self.former_keys[member].clone();
        }
        self.abandon_history(self.seen_keys[member].clone())?;
        self.machines.settings[member].recovery = self.recovery_flags("--recover-");
        self.clients.record().origin += 1;

        self.start_forced(member).await?;
        self.machines.settings[member].recovery.clear();
        if kind != StepKind::ForceTemplate {
            self.machines.settings[member].has_force_flag = false;
            self.machines.restart(member).await?;
        }
        Ok(())
    }

    /// Starts a member with `--force-new-cluster`, and waits until it serves.
    pub(super) async fn start_forced(&mut self, member: usize) -> StepResult {
        self.machines.settings[member].has_force_flag = true;
        self.machines.restart(member).await?;
        self.wait_serving(member).await.map(drop)
    }

    pub(super) async fn fail_over(&mut self) -> StepResult {
        // A covered write covers all earlier ones.
        let kept = self.clients.record().required.clone();
        self.order("put /covered yes --covered").await?;
        self.cut_off_a_holder().await?;
        self.machines.kill_all(self.before.voters());
        self.abandon_history(kept)?;

        self.sites.reverse();
        self.order(&format!("site failover {} --pause {}s", self.sites[0], SESSION_TIMEOUT.as_secs()))
            .await
            .map(drop)
    }

    pub(super) async fn return_site(&mut self) -> StepResult {
        let stranded = self.before.in_state(&[ModelMemberState::Stranded]);
        for &member in &stranded {
            // The release level may have risen without them.
            self.machines.settings[member].is_old = false;
            // Without a member that they know, they refuse every certificate, and `site return` advises this.
            if !self.before.has_witness() {
                self.machines.settings[member].admitted = self.before.healthy();
            }
        }
        self.machines.start_all(&stranded)?;
        stranded.iter().for_each(|&member| self.machines.settings[member].admitted.clear());

        // An order leaves out the members that answer too late, and fails once all have returned.
        let required = self.clients.record().required.clone();
        let order_return = async || {
            let answer = self.machines.oarlock(&self.contacts(), &format!("site return {}", self.sites[1]));
            for &member in &stranded {
                if !self.read_keys(member).await.is_ok_and(|keys| keys.is_superset(&required)) {
                    return Err(format!("{} has not returned: {answer:?}", member_name(member)));
                }
            }
            Ok(())
        };
        self.insist(order_return).await
    }
}
