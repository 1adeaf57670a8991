//! Repairs slips with the commands that `oarlock doctor` and the members' messages name.

use super::machines::STAGING;
use super::script::{StepKind, member_name};
use super::sequence::{MistakeSequence, retry};
use super::violation::{StatedLimit, StepResult, ViolationKind};
use serde::Deserialize;

/// Codes of the findings that must end when all slips are repaired and all members run.
const SLIP_CODES: [&str; 5] =
    ["split-brain", "damaged-data", "force-flag-set", "member-silent", "peers-apart"];

/// A finding in the output of `oarlock doctor`.
#[derive(Debug, Deserialize)]
pub(super) struct PrintedFinding {
    code: String,
    subject: String,
    pub(super) says: String,
    #[serde(rename = "do")]
    remedy: String,
}

#[derive(Deserialize)]
struct DoctorOutput {
    findings: Vec<PrintedFinding>,
    pending: Vec<PrintedFinding>,
}

/// Returns the arguments of the last `oarlock` command with this beginning that a text quotes.
pub(super) fn quoted_command(text: &str, beginning: &str) -> Option<String> {
    let (_, rest) = text.rsplit_once(&format!("`oarlock {beginning}"))?;
    let (arguments, _) = rest.split_once('`')?;
    Some(format!("{beginning}{arguments}"))
}

impl MistakeSequence {
    /// Returns all findings of the true cluster, also those that are still pending.
    pub(super) fn doctor(&self) -> Result<Vec<PrintedFinding>, String> {
        let contacts = self.contacts();
        if contacts.is_empty() {
            return Err("no healthy member runs".to_owned());
        }
        let output = self.machines.oarlock_output(&contacts, "doctor --output json")?;
        let parsed: DoctorOutput =
            serde_json::from_slice(&output.stdout).map_err(|_| String::from_utf8_lossy(&output.stderr))?;
        Ok(parsed.findings.into_iter().chain(parsed.pending).collect())
    }

    /// Waits for a finding about `what`, and reports a violation if none comes.
    pub(super) async fn expect_finding(
        &mut self,
        what: &str,
        fits: impl Fn(&PrintedFinding) -> bool,
    ) -> Option<PrintedFinding> {
        let ask = async || {
            let findings = self.doctor()?;
            let codes = Vec::from_iter(findings.iter().map(|finding| finding.code.as_str())).join(", ");
            findings.into_iter().find(&fits).ok_or(format!("no finding names {what}; there are: {codes}"))
        };
        let found = retry(self.timeout, ask).await;
        found.map_err(|why| self.report(ViolationKind::DoctorMissesSlip.because(why))).ok()
    }

    pub(super) async fn check_findings_end(&self) -> StepResult {
        let ask = async || match self
            .doctor()?
            .iter()
            .find(|finding| SLIP_CODES.contains(&finding.code.as_str()))
        {
            Some(finding) => Err(format!("{}: {}", finding.code, finding.says)),
            None => Ok(()),
        };
        retry(3 * self.timeout, ask).await.map_err(|why| ViolationKind::FindingStays.because(why))
    }

    pub(super) async fn repair(&mut self) -> StepResult {
        let slip = self.before.slip.clone().expect("the model demands a slip");
        let member = slip.step.member;
        let plain_replace = format!("member replace {}", member_name(member));
        match slip.step.kind {
            StepKind::ForceFlag if !slip.has_split() && self.probe_outsider(member).await.is_ok() => {
                self.remove_force_flags().await
            }
            StepKind::ForceTemplate => self.remove_force_flags().await,
            // An image that lacks nothing that the member has acknowledged is harmless, and invisible.
            StepKind::Revert
                if self.read_keys(member).await.is_ok() && self.probe_outsider(member).await.is_ok() =>
            {
                self.machines.settings[member].is_old = false;
                Ok(self.machines.restart(member).await?)
            }
            StepKind::ForceFlag | StepKind::ForceInOutage | StepKind::Empty | StepKind::Revert => {
                let command = self.advised_replacement(member).await.unwrap_or(plain_replace);
                self.machines.supervisor.stop(member).await;
                self.join_by_invitation(member, &command).await
            }
            StepKind::Flip => {
                self.check_rebuild(member).await;
                // Doctor advises the same, because the disk may fail again.
                self.join_by_invitation(member, &plain_replace).await
            }
            _ => {
                self.machines.kill_all(STAGING.chain(self.model.abandoned()));
                Ok(())
            }
        }
    }

    /// Makes a member read its flipped bit. If it then refuses a backup, it must repair itself from the others.
    async fn check_rebuild(&mut self, member: usize) {
        if self.save_from_damaged(member) {
            return;
        }
        let file = format!("rebuilt-backup-{}", self.step_number);
        let save = async || {
            self.machines.oarlock(&[member], &format!("snapshot save {file}"))?;
            self.machines.oarlock(&[], &format!("snapshot check {file}"))
        };
        if let Err(why) = retry(2 * self.timeout, save).await {
            self.report(ViolationKind::DamageStays.at(member, why));
        }
    }

    /// Returns the command for replacing a member from its last message, or else from doctor.
    async fn advised_replacement(&mut self, member: usize) -> Option<String> {
        const REPLACE: &str = "member replace";
        let name = member_name(member);
        let is_split = self.before.slip.as_ref().is_some_and(|slip| slip.has_split())
            && self.probe_outsider(member).await.is_err();
        let fits = |finding: &PrintedFinding| {
            finding.subject == name
                && finding.remedy.contains(REPLACE)
                && (finding.code == "split-brain" || !is_split)
        };
        let finding = self.expect_finding(&format!("{name} and its repair"), fits).await;

        let advice = self.machines.supervisor.last_exit(member).or(finding.map(|finding| finding.remedy))?;
        match quoted_command(&advice, REPLACE) {
            // Some findings name the member only as their subject.
            Some(command) if command == REPLACE => Some(format!("{REPLACE} {name}")),
            Some(command) => Some(command),
            None => {
                self.report(ViolationKind::AdviceMissing.at(member, advice));
                None
            }
        }
    }

    async fn remove_force_flags(&mut self) -> StepResult {
        let mut flagged = self.model.intact();
        flagged.retain(|&member| self.machines.settings[member].has_force_flag);
        if !flagged.is_empty() {
            self.expect_finding("the force flag", |finding| finding.code == "force-flag-set").await;
        }

        self.machines.settings.iter_mut().for_each(|settings| settings.has_force_flag = false);
        for member in flagged {
            self.machines.settings[member].is_old = self.model.members[member].is_old;
            self.machines.restart(member).await?;
            self.wait_serving(member).await?;
        }
        Ok(())
    }

    /// Follows the advice of one voter that waits because of a member that was forced by mistake. That voter must
    /// release the others.
    pub(super) async fn overrule(&mut self, forced: usize) -> StepResult {
        let voter = self.model.healthy_voters()[0];
        let read_advice = async || {
            quoted_command(&self.machines.supervisor.log_since_start(voter), "member overrule")
                .ok_or("its log names no way to overrule")
        };
        let command = match retry(self.timeout, read_advice).await {
            Ok(command) => command,
            // The voters have elected a leader before they heard the claim.
            Err(_) if self.read_keys(voter).await.is_ok() => return Ok(()),
            Err(why) => return Err(ViolationKind::AdviceMissing.at(voter, why)),
        };

        self.count_limit(StatedLimit::AllVotersRestarted);
        self.machines.supervisor.stop(forced).await;
        self.insist(async || self.machines.oarlock(&[], &command)).await.map(drop)
    }
}
