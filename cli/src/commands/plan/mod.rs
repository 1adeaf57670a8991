//! plan: writes everything that a new cluster with TLS needs: certificates, an archive for each member's machine,
//! the usual roles, and the users' settings.

mod archive;
mod members;
mod user_context;
mod users;

pub(super) use users::write_user_settings;

use super::certs::{self, write_private};
use crate::args::{self, ClusterPlanArgs, CommonArgs};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use crate::text::shell_word;
use archive::ArchivedFile;
use members::{FoundingMember, PlannedCluster};
use oarlock_client::milliseconds::now_ms;
use serde_json::json;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use user_context::{NewContext, SavedContext};

/// File in the plan's folder that records its members.
const MEMBERS_FILE: &str = "initial-cluster.txt";

/// Writes the plan, and prints the next steps.
pub fn run(common: &CommonArgs, args: ClusterPlanArgs) -> ExitResult {
    let wanted = args.certificates;
    let members = wanted.members.iter().map(|member| FoundingMember::new(&member.name, &member.hosts[0]));
    let cluster = PlannedCluster::new(members.collect::<Result<_, _>>()?)?;
    let (directory, user) = (wanted.directory.clone(), wanted.users[0].clone());
    check_same_members(&directory, &cluster)?;
    certs::make_quietly(&wanted)?;
    write_private(&directory.join(MEMBERS_FILE), cluster.initial_cluster() + "\n")?;
    users::write_user_settings(&directory, &wanted.users)?;
    users::write_roles(&directory, &cluster, &user)?;
    let mut context = context_of(&directory, &cluster, &user)?;
    let archives =
        cluster.members.iter().map(|member| write_archive(&directory, &cluster, member, &context.name));
    let archives = archives.collect::<Result<Vec<_>, _>>()?;

    let path = common.settings.named_file().map(Path::to_owned).or_else(args::user_settings_path);
    if let Some(file) = path.as_deref().and_then(|path| args::load_settings(path).ok()) {
        context.choose_free_name(&file);
    }
    let saved = path.as_deref().map_or(Err("HOME is not set".to_owned()), |path| context.save(path));
    let path = path.unwrap_or_default().display().to_string();
    if let Err(cause) = &saved {
        eprintln!("warning: {cause}. Put this into your settings file by hand:\n\n{}", context.section());
    }
    if cluster.members.len().is_multiple_of(2) {
        eprintln!("warning: an even number of members survives no more failures than one member fewer");
    }
    if common.is_json() {
        output::print_json(&json!({
            "archives": archives,
            "context": context.name,
            "endpoints": context.endpoints,
            "metrics_targets": cluster.metrics_targets(),
            "roles_script": directory.join(users::ROLES_FILE).display().to_string(),
            "settings_file": saved.is_ok().then_some(path),
        }));
        return Ok(ExitCode::SUCCESS);
    }
    archives.iter().for_each(|archive| say!("wrote {archive}"));
    if let Ok(SavedContext { is_new, .. }) = saved {
        say!("{path} {} the context {}", if is_new { "now has" } else { "already has" }, context.name);
    }
    say!("Keep {} secret, and do not copy it to the members.", directory.join("ca.key").display());
    print_next_steps(&cluster, &archives);
    let mut flags = String::new();
    if common.settings.has_file_flag() {
        flags += &format!(" --config-file={}", shell_word(&path));
    }
    if !saved.is_ok_and(|saved| saved.is_default) || common.has_cluster_variable() {
        flags += &format!(" --context={}", shell_word(&context.name));
    }
    say!("Then check the cluster:\n  oarlock{flags} status");
    print_later_steps(&directory, &cluster, &user, &flags);
    Ok(ExitCode::SUCCESS)
}

/// Prints the way to authentication, the console and metrics. `flags` choose the cluster.
fn print_later_steps(directory: &Path, cluster: &PlannedCluster, user: &str, flags: &str) {
    let script = certs::shell_path(&directory.join(users::ROLES_FILE));
    say!(
        "\nAdd the usual roles, and the users {user}, root and one for each member. Then turn authentication on:"
    );
    say!("  sh {script}\n  oarlock{flags} auth enable");
    say!("\nThe console is at {}/console/", cluster.endpoints()[0]);
    say!("{}", certs::browser_advice(directory, user));
    say!("\nPrometheus can scrape {}.", cluster.metrics_targets().join(", "));
    say!("These ports need no login, so let only your monitoring reach them.");
}

/// Refuses other members than those of an earlier run. Started with the new archives, the added members could form
/// a second cluster that the same certificates open.
fn check_same_members(directory: &Path, cluster: &PlannedCluster) -> Result<(), CommandError> {
    let path = directory.join(MEMBERS_FILE);
    match std::fs::read_to_string(&path) {
        Ok(before) if before.trim() != cluster.initial_cluster() => Err(CommandError::Usage(format!(
            "{} was planned with other members: {}. If that cluster was never started, delete {} and try again. \
             To change a running cluster, use `oarlock certs make` and `oarlock member invite`",
            directory.display(),
            before.trim(),
            path.display()
        ))),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(CommandError::local("read", &path, error)),
        _ => Ok(()),
    }
}

/// Writes the archive for a member's machine, and returns its path.
fn write_archive(
    directory: &Path,
    cluster: &PlannedCluster,
    member: &FoundingMember,
    title: &str,
) -> Result<String, CommandError> {
    let read = |name: &str| {
        let path = directory.join(name);
        std::fs::read(&path).map_err(|error| CommandError::local("read", &path, error))
    };
    let authority = read("ca.crt")?;
    // The token is the same in every run, and differs between clusters with different CAs.
    let token = format!("oarlock-{:08x}", crc32fast::hash(&authority));
    let file = |name, mode, contents| ArchivedFile { name, mode, contents };
    let files = [
        file("oarlockd.toml", 0o644, cluster.server_settings(member, &token, title).into_bytes()),
        file("ca.crt", 0o644, authority),
        file("member.crt", 0o644, read(&format!("member-{}.crt", member.name))?),
        file("member.key", 0o600, read(&format!("member-{}.key", member.name))?),
        file("client.toml", 0o644, cluster.client_settings().into_bytes()),
    ];
    let path = directory.join(format!("{}.tar", member.name));
    write_private(&path, archive::tar(&files, now_ms() / 1000))?;
    Ok(path.display().to_string())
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

fn print_next_steps(cluster: &PlannedCluster, archives: &[String]) {
    say!("\nInstall the packages and the archive on each member:");
    for (member, archive) in cluster.members.iter().zip(archives) {
        // scp takes a relative path with a colon for a remote one, and one with a leading dash for a flag.
        let is_misread = !archive.starts_with('/') && (archive.contains(':') || archive.starts_with('-'));
        let archive: PathBuf = Path::new(if is_misread { "." } else { "" }).join(archive);
        let target = format!("root@{}:", member.bracketed_host());
        say!("  scp oarlock*.deb {} {}", shell_word(&archive.to_string_lossy()), shell_word(&target));
        say!(
            "  ssh root@{} 'apt install -y ./oarlock*.deb && oarlock-setup {}.tar'",
            member.host,
            member.name
        );
    }
}
