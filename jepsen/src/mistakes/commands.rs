//! The operator's everyday commands, as the manual describes them.

use super::machines::remove_directory;
use super::model::ModelMemberState;
use super::script::{ClusterSetup, OperatorStep, StepKind, member_name};
use super::sequence::{MistakeSequence, retry};
use super::violation::{SequenceViolation, StepResult, ViolationKind};
use oarlock_proto::v1;

impl MistakeSequence {
    pub(super) async fn found(&mut self, setup: ClusterSetup) -> StepResult {
        let voters = self.model.voters();
        for &member in &voters {
            self.machines.settings[member].first_start = vec![self.machines.initial_cluster_flag(&voters)];
            self.machines.settings[member].is_old = self.model.members[member].is_old;
        }
        self.machines.start_all(&voters)?;
        for member in voters {
            self.wait_serving(member).await?;
        }

        if setup.has_tls {
            self.order("auth add root --role root --no-password").await?;
            self.order("auth enable").await?;
        }
        if setup.has_second_site {
            self.add(setup.voters).await?;
        }
        Ok(())
    }

    pub(super) async fn perform(&mut self, OperatorStep { kind, member }: OperatorStep) -> StepResult {
        let name = member_name(member);
        match kind {
            StepKind::Restart => self.machines.restart(member).await?,
            StepKind::RestartAll => {
                let running = self.model.in_state(&[ModelMemberState::Running]);
                self.machines.kill_all(running.clone());
                self.machines.start_all(&running)?;
            }
            StepKind::Kill => self.machines.supervisor.kill(member),
            StepKind::Start if self.before.members[member].state == ModelMemberState::Announced => {
                let listed = self.model.in_state(&[
                    ModelMemberState::Running,
                    ModelMemberState::Down,
                    ModelMemberState::Announced,
                ]);
                let flags = vec![
                    self.machines.initial_cluster_flag(&listed),
                    "--initial-cluster-state=existing".to_owned(),
                ];
                self.join(member, flags).await?;
            }
            StepKind::Start => self.machines.start(member)?,
            StepKind::Add => self.add(member).await?,
            StepKind::Announce => {
                self.machines.supervisor.kill(member);
                self.order(&format!("member add {name} --peer-urls {}", self.machines.peer_url(member)))
                    .await?;
            }
            StepKind::Remove => {
                self.order(&format!("member remove {name}")).await?;
                self.machines.supervisor.kill(member);
            }
            StepKind::Replace => self.join_by_invitation(member, &format!("member replace {name}")).await?,
            StepKind::Move => self.move_member(member).await?,
            StepKind::Lead => drop(self.order(&format!("move-leader {name}")).await?),
            StepKind::Upgrade => {
                self.machines.settings[member].is_old = false;
                self.machines.restart(member).await?;
            }
            StepKind::Save => self.save().await?,
            StepKind::Restore => self.restore().await?,
            StepKind::Force | StepKind::ForceFormer | StepKind::ForceTemplate => {
                self.force(kind, member).await?
            }
            StepKind::Failover => self.fail_over().await?,
            StepKind::Return => self.return_site().await?,
            // The links follow the model after every step.
            StepKind::Isolate | StepKind::Heal => {}
            StepKind::DropFlags => {
                self.machines.settings.iter_mut().for_each(|settings| settings.first_start.clear())
            }
            StepKind::ForceFlag => self.set_force_flag(member).await?,
            StepKind::ForceInOutage => self.force_in_outage(member).await?,
            StepKind::Empty => self.empty(member).await?,
            StepKind::Revert => self.revert(member).await?,
            StepKind::Twin | StepKind::Copy | StepKind::CopyOthers => self.start_copies(kind).await?,
            StepKind::Revive => self.machines.start_all(&self.model.abandoned())?,
            StepKind::Rehearse => self.rehearse().await?,
            StepKind::Flip => self.flip_bit(member).await?,
            StepKind::Repair => self.repair().await?,
        }
        Ok(())
    }

    async fn add(&mut self, member: usize) -> StepResult {
        self.machines.supervisor.kill(member);
        let mut command =
            format!("member invite {} --peer-urls {}", member_name(member), self.machines.peer_url(member));
        if self.model.members[member].follows {
            command += &format!(" --site {}", self.sites[1]);
        }
        self.join_by_invitation(member, &command).await
    }

    async fn move_member(&mut self, member: usize) -> StepResult {
        self.machines.change_address(member);
        self.machines.restart(member).await?;
        self.wait_serving(member).await?;

        // Members record each other's moves, so the only voter's move may have to wait for the following site.
        if self.model.healthy().len() == 1 && self.model.joined().len() > 1 {
            return Ok(());
        }
        if let Err(unlisted) = self.wait_listed(member).await {
            self.report(SequenceViolation { kind: ViolationKind::MoveNotRecorded, ..unlisted });
        }
        Ok(())
    }

    /// Starts an empty member with the invitation that a command prints.
    pub(super) async fn join_by_invitation(&mut self, member: usize, command: &str) -> StepResult {
        let mut others = self.contacts();
        others.retain(|&other| other != member);
        let invite =
            format!("member invite {} --peer-urls {}", member_name(member), self.machines.peer_url(member));
        let attempt = async || match self.machines.oarlock(&others, command) {
            // An attempt with an unknown outcome has removed the member, and printed no invitation.
            Err(why) if why.contains("there is no member") && self.model.voters().contains(&member) => {
                self.machines.oarlock(&others, &invite)
            }
            result => result,
        };

        let invitation = self.insist(attempt).await;
        // A replaced member exits, and that is no violation.
        self.machines.supervisor.kill(member);

        let file = self.machines.data(member).with_extension("join");
        std::fs::write(&file, invitation?)?;
        self.join(member, vec![format!("--join-token-file={}", file.display())]).await
    }

    async fn join(&mut self, member: usize, flags: Vec<String>) -> StepResult {
        remove_directory(&self.machines.data(member))?;
        remove_directory(&self.image(member))?;

        let settings = &mut self.machines.settings[member];
        settings.first_start = flags;
        settings.is_old = self.model.members[member].is_old;
        settings.has_force_flag = self.model.slip_kind() == Some(StepKind::ForceTemplate);
        self.machines.start(member)?;
        self.wait_listed(member).await
    }

    /// Waits until the cluster lists a member with the address and the vote that it must have.
    async fn wait_listed(&self, member: usize) -> StepResult {
        let client = self.machines.client(&self.contacts())?;
        let is_expected = |listed: &v1::Member| {
            listed.peer_urls == [self.machines.peer_url(member)]
                && listed.learner == self.model.members[member].follows
        };
        let ask = async || match client.members().await {
            Ok(members) if members.iter().any(is_expected) => Ok(()),
            Ok(members) => Err(format!(
                "it is listed as {:?}",
                members.iter().find(|listed| listed.name == member_name(member))
            )),
            Err(error) => Err(error.to_string()),
        };
        retry(2 * self.timeout, ask).await.map_err(|why| ViolationKind::MemberLeftOut.at(member, why))
    }

    async fn save(&mut self) -> StepResult {
        // The operator does not know of a flipped bit, and asks that member, too. It may refuse.
        if let (Some(StepKind::Flip), Some(victim)) = (self.model.slip_kind(), self.model.victim()) {
            self.save_from_damaged(victim);
        }

        let file = format!("backup-{}", self.step_number);
        self.order(&format!("snapshot save {file}")).await?;
        self.machines
            .oarlock(&[], &format!("snapshot check {file}"))
            .map_err(|why| ViolationKind::BackupDamaged.because(why))?;
        // The oracle has read this member first, so all others have its keys.
        self.backup = Some((file, self.seen_keys[self.contacts()[0]].clone()));
        Ok(())
    }

    /// Asks a member with a flipped bit for a backup, which must be intact if it is saved. Returns whether it was saved.
    pub(super) fn save_from_damaged(&mut self, member: usize) -> bool {
        let file = format!("suspect-backup-{}", self.step_number);
        let is_saved = self.machines.oarlock(&[member], &format!("snapshot save {file}")).is_ok();
        if is_saved && let Err(why) = self.machines.oarlock(&[], &format!("snapshot check {file}")) {
            self.report(ViolationKind::BackupDamaged.at(member, why));
        }
        is_saved
    }
}
