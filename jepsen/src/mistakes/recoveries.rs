//! Restores, forced recoveries and failovers that the operator intends, and the writes that each must keep.

use super::clients::{KeySet, SESSION_TIMEOUT};
use super::machines::{move_directory, remove_directory, server_name};
use super::model::ModelMemberState;
use super::script::{MEMBERS_MAX, StepKind, member_name};
use super::sequence::MistakeSequence;
use super::violation::StepResult;
use std::path::PathBuf;

impl MistakeSequence {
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
        // SIGTERM, because after a kill a directory may lack writes that its member has shown.
        futures::future::join_all((0..MEMBERS_MAX).map(|member| self.machines.supervisor.stop(member))).await;
        let voters = self.model.voters();
        for &member in &voters {
            move_directory(&self.machines.data(member), &self.former_data(member))?;
        }
        self.former_keys = self.seen_keys.clone();

        let kept = self.restore_directories(&voters).await?;
        self.abandon_history(kept)?;
        self.clients.record().origin += 1;
        Ok(self.machines.start_all(&voters)?)
    }

    /// Restores the last backup for a new cluster of these servers. Returns the keys that it must have.
    pub(super) async fn restore_directories(&mut self, servers: &[usize]) -> StepResult<KeySet> {
        let (file, keys) = self.backup.clone().expect("the model demands a backup");
        let flags = [
            self.machines.initial_cluster_flag(servers),
            format!("--initial-cluster-token=restored-{}", self.step_number),
        ];
        for &server in servers {
            remove_directory(&self.machines.data(server))?;
            let name = member_name(server % MEMBERS_MAX);
            let command = format!(
                "snapshot restore {file} --data-dir {} --name {name} {}",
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
        self.machines.kill_all((0..MEMBERS_MAX).filter(|&other| other != member));
        self.machines.supervisor.stop(member).await;
        if kind == StepKind::ForceFormer {
            move_directory(&self.former_data(member), &self.machines.data(member))?;
            self.seen_keys[member] = self.former_keys[member].clone();
        }
        self.abandon_history(self.seen_keys[member].clone())?;
        self.clients.record().origin += 1;

        self.start_forced(member).await?;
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
        }
        self.machines.start_all(&stranded)?;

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
