//! The running cluster of a plan: follows and changes its members, and checks the steps of replacing the CA.

use super::members::{FoundingMember, PlannedCluster};
use crate::args::MembersChangeArgs;
use crate::commands::certs::ReplacementStage;
use crate::commands::member_removal::{self, MemberSuccessor};
use crate::error::CommandError;
use futures::future::{join_all, select_ok};
use oarlock_client::wire::{Permission, Role};
use oarlock_client::{Client, Error, Tls};
use oarlock_findings::OLD_CLIENTS_SUBJECT;
use oarlock_tls::files;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Time within which an invited member must be set up. The next `oarlock plan` begins it anew.
const INVITATION_TIME: Duration = Duration::from_secs(3600);
/// Time within which all members know of a client's latest handshake.
const SURVEYS_TIME: Duration = Duration::from_secs(4);
const DAY_MS: u64 = 86_400_000;
/// Role of `roles.sh` with which a member takes its turn to restart.
const MEMBER_ROLE: &str = "member";
const RESTART_LOCK: &str = "oarlock/restart";

/// The secret lines of invitations, by the name of the member.
pub type Invitations = BTreeMap<String, String>;

/// The cluster, as the plan's administrator reaches it.
pub struct RunningCluster {
    client: Client,
    tls: Tls,
    timeout: Duration,
}

/// The members of a plan, compared with those of the cluster.
#[derive(Default)]
pub struct PlanMembership {
    /// The members, and the invited ones that the plan knows.
    members: Vec<FoundingMember>,
    /// Ids of those that have joined.
    ids: BTreeMap<String, u64>,
    /// Names of those that vote. A learner may have no data yet.
    voters: Vec<String>,
    /// Sites of those with an open invitation.
    invited_sites: BTreeMap<String, String>,
}

impl RunningCluster {
    /// Uses only the plan's own files, because the caller's settings and variables may name another cluster.
    pub fn new(
        directory: &Path,
        planned: &PlannedCluster,
        user: &str,
        timeout: Duration,
    ) -> Result<Self, CommandError> {
        let file = |ending: &str| directory.join(format!("user-{user}.{ending}"));
        let tls = Tls::new().authorities(directory.join("ca.crt")).certificate(file("crt"), file("key"));
        let client =
            Client::builder().deadline(timeout).tls(tls.clone()).connect_lazy(planned.endpoints())?;
        Ok(Self { client, tls, timeout })
    }

    /// Asks for the members. Changes nothing.
    pub async fn membership(&self, planned: &PlannedCluster) -> Result<PlanMembership, CommandError> {
        // In this order, a member that joins meanwhile is in at least one of the lists.
        let invitations = self.client.invitations().await?;
        let joined = self.client.members().await?;

        let mut found = PlanMembership::default();
        for member in joined {
            if let Some(described) = FoundingMember::at(&member.name, &member.peer_urls) {
                found.members.push(described);
            } else {
                let urls = member.peer_urls.join(", ");
                eprintln!(
                    "warning: the plan leaves out the member at {urls}: it needs a name, and https://HOST:2380"
                );
            }
            if !member.learner {
                found.voters.push(member.name.clone());
            }
            found.ids.insert(member.name, member.id);
        }
        for invitation in invitations {
            if found.ids.contains_key(&invitation.name) {
                continue;
            }
            // Other invitations were made by hand, and inviting again would make their secrets useless.
            if planned.member(&invitation.name).is_some() {
                found.members.extend(FoundingMember::at(&invitation.name, &invitation.peer_urls));
            }
            found.invited_sites.insert(invitation.name, invitation.site);
        }
        Ok(found)
    }

    /// Returns the lineage of the first member that shows one. There is none below release level 5.
    pub async fn lineage(&self, planned: &PlannedCluster) -> Option<String> {
        // A member that is down must not hold up the plan.
        let shown = planned.endpoints().into_iter().map(|endpoint| {
            Box::pin(async move {
                self.client.status_of(&endpoint, self.timeout).await.map_err(drop)?;
                Some(self.client.lineage_of(&endpoint)).filter(|lineage| !lineage.is_empty()).ok_or(())
            })
        });
        select_ok(shown).await.ok().map(|(lineage, _)| lineage)
    }

    /// Changes the members, and invites all of the plan that have not joined.
    pub async fn change(
        &self,
        planned: &PlannedCluster,
        found: &PlanMembership,
        change: &MembersChangeArgs,
    ) -> Result<(PlannedCluster, Invitations), CommandError> {
        // All mistakes in the flags are found before the first change.
        let wanted = found.changed(planned, change)?;
        if let Some(name) = &change.remove {
            if let Some(id) = found.ids.get(name) {
                member_removal::remove(&self.client, *id, self.timeout).await?;
            } else if found.invited_sites.contains_key(name) {
                self.client.withdraw_invitation(name.clone()).await?;
            }
        }

        let mut invitations = Invitations::new();
        for member in &wanted.members {
            let name = &member.name;
            let is_replaced = change.replace.as_ref().is_some_and(|replaced| replaced.name == *name);
            let is_removed = change.remove.as_ref() == Some(name);
            let secret = match found.ids.get(name) {
                Some(id) if is_replaced && !is_removed => self.replace(*id, member).await?,
                Some(_) if !is_removed => continue,
                _ => self.invite(member, found.invited_sites.get(name).cloned()).await?,
            };
            invitations.insert(name.clone(), secret);
        }
        Ok((wanted, invitations))
    }

    /// Invites a member, and returns the secret line. An earlier invitation of that name becomes useless.
    async fn invite(&self, member: &FoundingMember, site: Option<String>) -> Result<String, Error> {
        let name = member.name.clone();
        let urls = vec![member.peer_url()];
        let invited = match site.filter(|site| !site.is_empty()) {
            Some(site) => self.client.invite_member_at(site, name, urls, INVITATION_TIME).await?,
            None => self.client.invite_member(name, urls, INVITATION_TIME).await?,
        };
        Ok(invited.join_token)
    }

    /// Replaces a member, and returns the secret line of its successor.
    async fn replace(&self, id: u64, member: &FoundingMember) -> Result<String, Error> {
        let successor = MemberSuccessor {
            name: member.name.clone(),
            peer_urls: vec![member.peer_url()],
            valid_for: INVITATION_TIME,
        };
        Ok(member_removal::replace(&self.client, id, successor, self.timeout).await?.join_token)
    }

    /// Adds a user for each member that has none, if `roles.sh` has run.
    pub async fn add_member_users(&self, cluster: &PlannedCluster) -> Result<(), CommandError> {
        // An imported role may have the same name, and other rights.
        let is_restart_lock = |permission: &Permission| {
            permission.range.as_ref().is_some_and(|range| range.key == RESTART_LOCK)
        };
        let is_planned =
            |role: &Role| role.name == MEMBER_ROLE && role.permissions.iter().any(is_restart_lock);
        if !self.client.roles().await?.iter().any(is_planned) {
            return Ok(());
        }
        let users = self.client.users().await?;
        for member in
            cluster.members.iter().filter(|member| users.iter().all(|user| user.name != member.name))
        {
            self.client.add_user(&member.name, None).await?;
            self.client.grant_role(&member.name, MEMBER_ROLE).await?;
        }
        Ok(())
    }

    /// Checks that all machines have reached `stage`, because the next one would cut the others off.
    pub async fn check_stage(
        &self,
        directory: &Path,
        cluster: &PlannedCluster,
        stage: ReplacementStage,
    ) -> Result<(), CommandError> {
        let refused = |cause: String| {
            CommandError::ConditionFailed(format!(
                "the CA's replacement cannot go on (--force skips this check). {cause}"
            ))
        };
        // The administrator's certificate is of the new CA, so a member that answers trusts that.
        let mut tls = self.tls.clone();
        if stage == ReplacementStage::MembersMoved {
            let both = files::certificates(&directory.join("ca.crt"));
            tls = tls.authority(both.map_err(|error| CommandError::Local(error.to_string()))?[0].to_vec());
        }
        let ask = async |endpoint: String| {
            let builder = Client::builder().deadline(self.timeout).tls(tls.clone());
            builder.connect_lazy(vec![endpoint])?.diagnose().await
        };
        let answers = join_all(cluster.endpoints().into_iter().map(ask)).await;
        let failed = cluster.members.iter().zip(answers);
        let (names, errors): (Vec<&str>, Vec<_>) =
            failed.filter_map(|(member, answer)| Some((member.name.as_str(), answer.err()?))).unzip();
        if let Some(error) = errors.first() {
            return Err(refused(format!("Apply the plan on {}: {error}", names.join(", "))));
        }

        if self.old_clients().await?.is_some() {
            tokio::time::sleep(SURVEYS_TIME).await;
            self.old_clients().await?.map_or(Ok(()), |cause| Err(refused(cause)))?;
        }
        self.warn_of_forgotten_clients(cluster).await;
        Ok(())
    }

    /// Warns if the members may not know of a daily job, because they remember their clients only until a restart.
    async fn warn_of_forgotten_clients(&self, cluster: &PlannedCluster) {
        let endpoints = cluster.endpoints();
        let statuses =
            join_all(endpoints.iter().map(|endpoint| self.client.status_of(endpoint, self.timeout))).await;
        if statuses.iter().any(|status| !status.as_ref().is_ok_and(|status| status.uptime_ms >= DAY_MS)) {
            eprintln!(
                "warning: a member has started within the last day, and knows no clients from before. Check that all \
                 of them have their new files, such as nightly jobs, before you apply this step"
            );
        }
    }

    /// Returns doctor's sentences about clients with certificates of the old CA, if there are any.
    async fn old_clients(&self) -> Result<Option<String>, CommandError> {
        let findings = self.client.diagnose().await?.findings;
        let finding = findings.into_iter().find(|finding| finding.subject == OLD_CLIENTS_SUBJECT);
        Ok(finding.map(|finding| format!("{} {}", finding.says, finding.remedy)))
    }
}

impl PlanMembership {
    /// Returns the members that have joined.
    pub fn joined(mut self) -> PlannedCluster {
        self.members.retain(|member| self.ids.contains_key(&member.name));
        self.members.sort_by(|one, other| one.name.cmp(&other.name));
        PlannedCluster { members: self.members }
    }

    /// Refuses a removal that would leave the data on one member, as during an unfinished replacement.
    fn check_spare_member(&self, removed: &str) -> Result<(), CommandError> {
        if self.voters.len() == 2 && self.voters.iter().any(|name| name == removed) {
            return Err(CommandError::ConditionFailed(format!(
                "without {removed}, only one member would have the data. Wait until a third one has joined and votes. \
                 If you want a single member, use `oarlock member remove`"
            )));
        }
        Ok(())
    }

    /// Returns the members after a change.
    fn changed(
        &self,
        planned: &PlannedCluster,
        change: &MembersChangeArgs,
    ) -> Result<PlannedCluster, CommandError> {
        let mut members = self.members.clone();
        // A member whose invitation has expired is only in the plan.
        let mut take = |name: &str| {
            let index = members.iter().position(|member| member.name == name);
            let member = index.map(|index| members.remove(index)).or_else(|| planned.member(name).cloned());
            member
                .ok_or_else(|| CommandError::NotFound(format!("there is no member {name:?}; --add adds one")))
        };
        if let Some(name) = &change.remove {
            self.check_spare_member(name)?;
            take(name)?;
        }
        if let Some(replaced) = &change.replace {
            self.check_spare_member(&replaced.name)?;
            let old = take(&replaced.name)?;
            members.push(FoundingMember::new(&old.name, replaced.hosts.first().unwrap_or(&old.host))?);
        }

        for added in &change.add {
            let member = FoundingMember::new(&added.name, &added.hosts[0])?;
            // Repeating the command changes nothing.
            if members.contains(&member) {
                continue;
            }
            if members.iter().any(|other| other.name == member.name) {
                let name = &member.name;
                return Err(CommandError::Usage(format!(
                    "{name} has another host; --replace {name}=HOST replaces it"
                )));
            }
            members.push(member);
        }
        if members.is_empty() {
            return Err(CommandError::Usage("the plan would have no member".into()));
        }
        PlannedCluster::new(members)
    }
}
