//! The operator's next steps: as text, and as a script.

use super::certificates::CertificateChanges;
use super::members::{FoundingMember, PlannedCluster};
use super::running::Invitations;
use super::users;
use crate::commands::certs::{self, OwnerKind, ReplacementStage};
use crate::output::say;
use crate::text::shell_word;
use std::path::{Path, PathBuf};

/// Prints the commands that set up the members of a new cluster.
pub fn print_first_steps(cluster: &PlannedCluster, archives: &[String]) {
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

/// Returns the text of the script that applies all archives.
pub fn apply_script(cluster: &PlannedCluster, invitations: &Invitations) -> String {
    let (invited, joined): (Vec<_>, Vec<_>) =
        cluster.members.iter().partition(|member| invitations.contains_key(&member.name));
    // Names and hosts contain nothing that a shell expands, except for the brackets.
    let target = |one: &FoundingMember| format!("{} '{}' {}", one.name, one.bracketed_host(), one.host);
    let joined_hosts = Vec::from_iter(joined.iter().map(|one| one.host.as_str())).join(" ");

    let mut lines = Vec::new();
    if !invited.is_empty() {
        lines.extend(joined.iter().map(|one| format!("check_revocations {} {}", one.name, one.host)));
    }
    // Invited members come first, so that the others have a member to spare if they must restart.
    lines.extend(invited.iter().map(|one| format!("apply_invited {} {joined_hosts}", target(one))));
    lines.extend(joined.iter().map(|one| format!("apply {}", target(one))));
    include_str!("apply.sh").replacen("MEMBERS", &lines.join("\n"), 1)
}

/// Returns the text of the script that restores the cluster.
pub fn restore_script(cluster: &PlannedCluster, administrator: &str) -> String {
    let members = cluster.members.iter().map(|member| format!("{}={}", member.name, member.host));
    users::fill_script(include_str!("restore.sh"), members, administrator)
}

/// Prints the way to authentication, the console and metrics. `flags` choose the cluster.
pub fn print_later_steps(directory: &Path, cluster: &PlannedCluster, user: &str, flags: &str) {
    let script = certs::shell_path(&directory.join(users::ROLES_FILE));
    let users = if user == "root" { user.to_owned() } else { format!("{user}, root") };
    say!(
        "\nAdd the usual roles, and the users {users} and one for each member. Then turn authentication on:"
    );
    say!("  sh {script}\n  oarlock{flags} auth enable");
    say!("Then keep members that lose their data from founding an empty cluster:");
    let apply = certs::shell_path(&directory.join(super::APPLY_FILE));
    say!("  oarlock plan {} && sh {apply}", certs::shell_path(directory));
    say!("\nThe console is at {}/console/", cluster.endpoints()[0]);
    say!("{}", certs::browser_advice(directory, user));
    say!("\nPrometheus can scrape {}.", cluster.metrics_targets().join(", "));
    say!("These ports need no login, so let only your monitoring reach them.");
}

/// Names the certificates that are new or revoked.
pub fn print_certificates(changes: &CertificateChanges) {
    let renewed: Vec<&str> = changes.renewed.iter().map(|(_, name)| name.as_str()).collect();
    if !renewed.is_empty() {
        say!("new certificates: {}", renewed.join(", "));
    }
    if !changes.revoked.is_empty() {
        say!(
            "revoked: {} (in effect where the plan is applied; --user NAME issues a new certificate)",
            changes.revoked.join(", ")
        );
        say!(
            "A revoked user can still log in with a password. To prevent that, run: oarlock auth remove NAME"
        );
    }
}

/// Names the members that have come or gone. Returns true if there are any.
pub fn print_members(before: &PlannedCluster, now: &PlannedCluster, invitations: &Invitations) -> bool {
    for member in before.members.iter().filter(|member| now.member(&member.name).is_none()) {
        let name = &member.name;
        say!(
            "{name} has left the plan (--add {name}={} invites it; --revoke {name} locks it out)",
            member.host
        );
    }
    for member in &now.members {
        if invitations.contains_key(&member.name) {
            say!(
                "{} at {} is invited: install the packages there, and apply the plan within an hour",
                member.name,
                member.host
            );
        } else if !before.members.contains(member) {
            say!("{} at {} is now in the plan", member.name, member.host);
        }
    }
    before.members != now.members
}

/// Prints which users need new files: all of them, or those with a new certificate.
pub fn print_user_steps(directory: &Path, changes: &CertificateChanges, concerns_all: bool) {
    let is_renewed =
        |user: &str| changes.renewed.iter().any(|(kind, name)| *kind == OwnerKind::User && name == user);
    let users = changes.users.iter().map(String::as_str);
    let users: Vec<&str> = users.filter(|user| concerns_all || is_renewed(user)).collect();
    if !users.is_empty() {
        let folder = directory.display();
        say!("\nThen copy {folder}/ca.crt and {folder}/user-NAME.* to the machines of {}.", users.join(", "));
        say!("Run `oarlock status` with them there, so that doctor knows.");
    }
}

/// Says how far the replacement of the CA is.
pub fn print_stage(directory: &Path) {
    let step = match ReplacementStage::of(directory) {
        None => return,
        Some(ReplacementStage::UsersMoved) => 1,
        Some(ReplacementStage::MembersMoved) => 2,
    };
    let folder = certs::shell_path(directory);
    say!("\nThis is step {step} of 3 of replacing the CA. When all machines have their files, go on with:");
    say!("  oarlock plan {folder} --replace-ca");
}
