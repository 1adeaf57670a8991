//! plan: writes everything that a cluster with TLS needs, and keeps it up to date: certificates, an archive for each
//! member's machine, the usual roles, and the users' settings.
//!
//! The folder is the desired state, except for the members, which follow the running cluster. `oarlock-setup` applies
//! an archive on its machine.

mod advice;
mod archive;
mod certificates;
mod lineage;
mod members;
mod running;
mod settings;
mod user_context;
mod users;

pub(super) use users::write_user_settings;

use super::certs::{
    self, CertificateAuthority, CertificateOwner, OwnerKind, ReplacementStage, write_private,
};
use crate::args::{self, ClusterPlanArgs, CommonArgs};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::text::shell_word;
use archive::ArchivedFile;
use certificates::CertificateChanges;
use members::{FoundingMember, PlannedCluster};
use oarlock_client::milliseconds::now_ms;
use running::{Invitations, PlanMembership, RunningCluster};
use serde_json::{Value, json};
use settings::SharedSettings;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use user_context::{NewContext, SavedContext};

/// File in the plan's folder that records its members.
const MEMBERS_FILE: &str = "initial-cluster.txt";
/// Script in the plan's folder that applies the archives.
const APPLY_FILE: &str = "apply.sh";
/// Script in the plan's folder that restores the cluster.
const RESTORE_FILE: &str = "restore.sh";

/// The desired state from which a plan's files are written.
struct Plan {
    directory: PathBuf,
    cluster: PlannedCluster,
    administrator: String,
    settings: SharedSettings,
    invitations: Invitations,
}

/// Writes the plan, and prints the next steps.
pub async fn run(common: &CommonArgs, args: ClusterPlanArgs) -> ExitResult {
    let directory = &args.certificates.directory;
    let settings = SharedSettings::load(directory, &args.set, &args.unset)?;
    let revoked = certificates::revoked_owners(directory, &args.revoke)?;
    if args.certificates.members.is_empty() {
        update(common, &args, settings, &revoked).await?;
    } else {
        found(common, &args, settings, &revoked)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Plans a cluster with the members of `--member`.
fn found(
    common: &CommonArgs,
    args: &ClusterPlanArgs,
    settings: SharedSettings,
    revoked: &[CertificateOwner],
) -> Result<(), CommandError> {
    let wanted = &args.certificates;
    let directory = &wanted.directory;
    let members = wanted.members.iter().map(|member| FoundingMember::new(&member.name, &member.hosts[0]));
    let cluster = PlannedCluster::new(members.collect::<Result<_, _>>()?)?;
    let is_repeated = check_same_members(directory, &cluster)?;
    let administrator = wanted.users[0].clone();
    let plan = Plan {
        directory: directory.clone(),
        cluster,
        administrator,
        settings,
        invitations: Invitations::new(),
    };
    let changes = plan.write_certificates(args, revoked)?;
    let mut context = context_of(directory, &plan.cluster, &plan.administrator)?;
    let archives = plan.write_files(&changes, &context.name)?;

    let path = settings_path(common);
    if let Some(file) = path.as_deref().and_then(|path| args::load_settings(path).ok()) {
        context.choose_free_name(&file);
    }
    let saved = path.as_deref().map_or(Err("HOME is not set".to_owned()), |path| context.save(path));
    let path = path.unwrap_or_default().display().to_string();
    if let Err(cause) = &saved {
        eprintln!("warning: {cause}. Put this into your settings file by hand:\n\n{}", context.section());
    }
    if common.is_json() {
        let mut result = plan.as_json(&archives, &changes);
        result["context"] = json!(context.name);
        result["settings_file"] = json!(saved.is_ok().then_some(path));
        output::print_json(&result);
        return Ok(());
    }

    archives.iter().for_each(|archive| say!("wrote {archive}"));
    if is_repeated {
        advice::print_certificates(&changes);
    }
    if let Ok(SavedContext { is_new, .. }) = saved {
        say!("{path} {} the context {}", if is_new { "now has" } else { "already has" }, context.name);
    }
    say!("Keep {} secret, and do not copy it to the members.", directory.join("ca.key").display());
    if lineage::has_cluster_run(directory)? {
        let script = certs::shell_path(&directory.join(RESTORE_FILE));
        say!(
            "This cluster has run before, so the archives found no new one. To restore it, see: sh {script} --help"
        );
        advice::print_user_steps(directory, &changes, !is_repeated);
        return Ok(());
    }
    advice::print_first_steps(&plan.cluster, &archives);
    let mut flags = String::new();
    if common.settings.has_file_flag() {
        flags += &format!(" --config-file={}", shell_word(&path));
    }
    if !saved.is_ok_and(|saved| saved.is_default) || common.has_cluster_variable() {
        flags += &format!(" --context={}", shell_word(&context.name));
    }
    say!("Then check the cluster:\n  oarlock{flags} status");
    advice::print_later_steps(directory, &plan.cluster, &plan.administrator, &flags);
    if is_repeated {
        advice::print_user_steps(directory, &changes, false);
    }
    Ok(())
}

/// Brings the plan of a running cluster up to date.
async fn update(
    common: &CommonArgs,
    args: &ClusterPlanArgs,
    settings: SharedSettings,
    revoked: &[CertificateOwner],
) -> Result<(), CommandError> {
    let directory = &args.certificates.directory;
    let before =
        recorded_members(directory)?.and_then(|text| PlannedCluster::parse(&text)).ok_or_else(|| {
            let path = directory.join(MEMBERS_FILE);
            CommandError::Usage(format!(
                "{} lists no members; a new cluster needs --member and --user",
                path.display()
            ))
        })?;
    let administrator = users::administrator(directory)?;
    // The administrator's own certificate may have expired.
    let own = CertificateOwner::new(OwnerKind::User, &administrator, &[])?;
    let is_own_new = CertificateAuthority::open(directory)?.sign(&own, args.certificates.lifetime())?.is_new;

    let running = RunningCluster::new(directory, &before, &administrator, common.timeout)?;
    let (cluster, invitations) = change_cluster(args, &running, &before).await?;
    let plan = Plan { directory: directory.clone(), cluster, administrator, settings, invitations };
    let mut changes = plan.write_certificates(args, revoked)?;
    let own = (own.kind, own.name);
    if is_own_new && !changes.renewed.contains(&own) {
        changes.renewed.push(own);
    }
    let context = context_of(directory, &plan.cluster, &plan.administrator)?;
    let archives = plan.write_files(&changes, &context.name)?;

    for member in before.members.iter().filter(|member| plan.cluster.member(&member.name).is_none()) {
        // The archive of a former member is of no use. It may have been deleted already.
        let _ = std::fs::remove_file(directory.join(format!("{}.tar", member.name)));
    }
    if context.endpoints != before.endpoints()
        && let Some(path) = settings_path(common)
        && let Err(cause) = context.update_endpoints(&path, &before.endpoints())
    {
        eprintln!("warning: {cause}. The endpoints are now {}", context.endpoints.join(","));
    }
    if common.is_json() {
        output::print_json(&plan.as_json(&archives, &changes));
        return Ok(());
    }

    advice::print_certificates(&changes);
    let has_other_members = advice::print_members(&before, &plan.cluster, &plan.invitations);
    say!("Apply each member's archive with oarlock-setup. This does it over ssh:");
    say!("  sh {}", certs::shell_path(&directory.join(APPLY_FILE)));
    let has_finished = args.replace_ca && ReplacementStage::of(directory).is_none();
    advice::print_user_steps(directory, &changes, has_other_members || has_finished);
    if has_other_members {
        say!("Prometheus must now scrape {}.", plan.cluster.metrics_targets().join(", "));
    }
    advice::print_stage(directory);
    Ok(())
}

/// Follows and changes the members, and takes the next step of `--replace-ca`.
async fn change_cluster(
    args: &ClusterPlanArgs,
    running: &RunningCluster,
    before: &PlannedCluster,
) -> Result<(PlannedCluster, Invitations), CommandError> {
    let directory = &args.certificates.directory;
    // The check comes first, so that its refusal leaves everything as it was.
    if args.replace_ca
        && !args.force
        && let Some(stage) = ReplacementStage::of(directory)
    {
        let joined = running.membership(before).await.map_or_else(|_| before.clone(), PlanMembership::joined);
        running.check_stage(directory, &joined, stage).await?;
    }

    let found = async {
        let found = running.membership(before).await?;
        if let Some(running) = running.lineage(before).await {
            lineage::confirm(directory, &running)?;
        }
        Ok(found)
    };
    let changed = match found.await {
        Ok(found) => {
            let (cluster, invitations) = running.change(before, &found, &args.members_change).await?;
            if let Err(error) = running.add_member_users(&cluster).await {
                eprintln!("warning: new members may lack a user, which {} adds: {error}", users::ROLES_FILE);
            }
            (cluster, invitations)
        }
        // Expired certificates may be the very reason why the cluster does not answer.
        Err(error) if args.members_change.is_empty() => {
            eprintln!("warning: the plan keeps its members, because the cluster did not list them: {error}");
            if !lineage::has_cluster_run(directory)? {
                eprintln!(
                    "warning: the plan has never seen its cluster, so on empty machines its archives found a new one. \
                     If the cluster has lost its data, use {RESTORE_FILE} instead of {APPLY_FILE}"
                );
            }
            (before.clone(), Invitations::new())
        }
        Err(error) => return Err(error),
    };
    if args.replace_ca {
        certs::advance_replacement(directory)?;
    }
    Ok(changed)
}

fn settings_path(common: &CommonArgs) -> Option<PathBuf> {
    common.settings.named_file().map(Path::to_owned).or_else(args::user_settings_path)
}

/// Returns the text that records the members of an earlier run, if there was one.
fn recorded_members(directory: &Path) -> Result<Option<String>, CommandError> {
    let path = directory.join(MEMBERS_FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(CommandError::local("read", &path, error)),
    }
}

/// Refuses other members than those of an earlier run. Started with the new archives, the added members could form
/// a second cluster that the same certificates open. Returns true if there was an earlier run.
fn check_same_members(directory: &Path, cluster: &PlannedCluster) -> Result<bool, CommandError> {
    match recorded_members(directory)? {
        Some(before) if before != cluster.initial_cluster() => Err(CommandError::Usage(format!(
            "{} was planned with other members: {before}. If that cluster was never started, or you restore it at \
             other addresses, delete {} and try again. For a running cluster, leave out --member: the plan follows \
             its members, and --add, --replace and --remove change them",
            directory.display(),
            directory.join(MEMBERS_FILE).display()
        ))),
        before => Ok(before.is_some()),
    }
}

impl Plan {
    fn write_certificates(
        &self,
        args: &ClusterPlanArgs,
        revoked: &[CertificateOwner],
    ) -> Result<CertificateChanges, CommandError> {
        if !revoked.is_empty() {
            CertificateAuthority::open(&self.directory)?.revoke(revoked)?;
        }
        certificates::update(args, &self.cluster, &self.administrator)
    }

    /// Writes all files but the certificates, and returns the paths of the archives. `title` names the cluster.
    fn write_files(&self, changes: &CertificateChanges, title: &str) -> Result<Vec<String>, CommandError> {
        write_private(&self.directory.join(MEMBERS_FILE), self.cluster.initial_cluster() + "\n")?;
        write_private(
            &self.directory.join(APPLY_FILE),
            advice::apply_script(&self.cluster, &self.invitations),
        )?;
        write_private(
            &self.directory.join(RESTORE_FILE),
            advice::restore_script(&self.cluster, &self.administrator),
        )?;
        self.settings.save(&self.directory)?;
        // The operator may have pinned the lineage in a user's settings only.
        if let Some(lineage) = lineage::recorded(&self.directory)? {
            lineage::record(&self.directory, &lineage)?;
        }
        users::write_user_settings(&self.directory, &changes.users)?;
        users::write_roles(&self.directory, &self.cluster, &self.administrator)?;
        if self.cluster.members.len().is_multiple_of(2) {
            eprintln!("warning: an even number of members survives no more failures than one member fewer");
        }
        self.cluster.members.iter().map(|member| self.write_archive(member, title)).collect()
    }

    /// Writes the archive for a member's machine, and returns its path.
    fn write_archive(&self, member: &FoundingMember, title: &str) -> Result<String, CommandError> {
        let read = |name: &str| {
            let path = self.directory.join(name);
            std::fs::read(&path).map_err(|error| CommandError::local("read", &path, error))
        };
        let file = |name, mode, contents| ArchivedFile { name, mode, contents };
        let mut settings = self.settings.clone();
        let mut optional = Vec::new();
        settings.add_default("initial-cluster", &self.cluster.initial_cluster());
        if lineage::has_cluster_run(&self.directory)? {
            settings.add_default("initial-cluster-state", "existing");
        }
        // A CA that was made elsewhere may be unable to sign a list.
        if self.directory.join("revoked.crl").exists() {
            settings.add_default("client-crl-file", "/etc/oarlock/revoked.crl");
            settings.add_default("peer-crl-file", "/etc/oarlock/revoked.crl");
            optional.push(file("revoked.crl", 0o644, read("revoked.crl")?));
        }
        if let Some(invitation) = self.invitations.get(&member.name) {
            settings.add_default("join-token-file", "/etc/oarlock/invitation");
            optional.push(file("invitation", 0o600, format!("{invitation}\n").into_bytes()));
        }

        let authority = read("ca.crt")?;
        // The token is the same in every run, and differs between clusters with different CAs.
        let token = format!("oarlock-{:08x}", crc32fast::hash(&authority));
        let text = settings.applied_to(&(self.cluster.server_settings(member, &token, title) + "\n"));
        let mut files = vec![
            file("oarlockd.toml", 0o644, text.into_bytes()),
            file("ca.crt", 0o644, authority),
            file("member.crt", 0o644, read(&format!("member-{}.crt", member.name))?),
            file("member.key", 0o600, read(&format!("member-{}.key", member.name))?),
            file("client.toml", 0o644, self.cluster.client_settings().into_bytes()),
            // On a machine that has settings, `oarlock-setup` changes only these.
            file("planned-settings", 0o644, settings.names().into_bytes()),
        ];
        files.extend(optional);
        let path = self.directory.join(format!("{}.tar", member.name));
        write_private(&path, archive::tar(&files, now_ms() / 1000))?;
        Ok(path.display().to_string())
    }

    fn as_json(&self, archives: &[String], changes: &CertificateChanges) -> Value {
        json!({
            "archives": archives,
            "endpoints": self.cluster.endpoints(),
            "metrics_targets": self.cluster.metrics_targets(),
            "roles_script": self.directory.join(users::ROLES_FILE).display().to_string(),
            "renewed": changes.renewed.iter().map(|(_, name)| name).collect::<Vec<_>>(),
            "revoked": changes.revoked,
            "invited": self.invitations.keys().collect::<Vec<_>>(),
        })
    }
}

/// The context with which `user` reaches the cluster. It has the name of the folder.
fn context_of(directory: &Path, cluster: &PlannedCluster, user: &str) -> Result<NewContext, CommandError> {
    let absolute = directory.canonicalize().map_err(|error| CommandError::local("read", directory, error))?;
    let Some(folder) = absolute.to_str() else {
        let cause = "is not UTF-8, so the settings file cannot name it; choose another folder";
        return Err(CommandError::Usage(format!("{} {cause}", absolute.display())));
    };
    let name = directory.file_name().or(absolute.file_name()).unwrap_or("default".as_ref());
    let files = ["ca.crt".to_owned(), format!("user-{user}.crt"), format!("user-{user}.key")];
    Ok(NewContext {
        name: name.to_string_lossy().into_owned(),
        endpoints: cluster.endpoints(),
        files: files.map(|file| format!("{folder}/{file}")),
    })
}
