//! Files for the users of a planned cluster: their settings, and the script that adds the usual roles.

use super::MEMBERS_FILE;
use super::certificates::owners_in;
use super::lineage;
use super::members::{self, PlannedCluster};
use crate::commands::certs::{CertificateOwner, OwnerKind, write_private};
use crate::error::CommandError;
use crate::text::shell_word;
use std::io::ErrorKind;
use std::path::Path;
use toml::{Table, Value};

/// Name of the script that adds roles and users, in the plan's folder.
pub const ROLES_FILE: &str = "roles.sh";
const ROLES_TEMPLATE: &str = include_str!("roles.sh");

/// Writes the script that adds the usual roles, the members, and `administrator` with the role `root`.
pub fn write_roles(
    directory: &Path,
    cluster: &PlannedCluster,
    administrator: &str,
) -> Result<(), CommandError> {
    let names = cluster.members.iter().map(|member| member.name.clone());
    write_private(&directory.join(ROLES_FILE), fill_script(ROLES_TEMPLATE, names, administrator))
}

/// Puts a word for each member, and the administrator, into a script.
pub fn fill_script(template: &str, members: impl Iterator<Item = String>, administrator: &str) -> String {
    // The names and hosts of members contain nothing that a shell expands.
    let script = template.replacen("\"MEMBERS\"", &format!("\"{}\"", Vec::from_iter(members).join(" ")), 1);
    script.replacen("=ADMINISTRATOR", &format!("={}", shell_word(administrator)), 1)
}

/// Returns the administrator that the script names.
pub fn administrator(directory: &Path) -> Result<String, CommandError> {
    let path = directory.join(ROLES_FILE);
    let script = std::fs::read_to_string(&path).unwrap_or_default();
    let named = script.lines().find_map(|line| line.strip_prefix("administrator="));
    let mut users = owners_in(directory)?.into_iter().filter(|owner| owner.kind == OwnerKind::User);
    users.find(|user| named == Some(&*shell_word(&user.name))).map(|user| user.name).ok_or_else(|| {
        CommandError::Usage(format!(
            "{} does not name a user with a certificate; run `oarlock plan` once with --member and --user",
            path.display()
        ))
    })
}

/// Writes `user-NAME.toml` for each user. Returns false, and writes nothing, if the folder has no plan.
pub fn write_user_settings(directory: &Path, users: &[String]) -> Result<bool, CommandError> {
    let path = directory.join(MEMBERS_FILE);
    let initial_cluster = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(CommandError::local("read", &path, error)),
    };
    let endpoints = Value::from(members::endpoints_of(&initial_cluster));
    let lineage = lineage::recorded(directory)?;

    for user in users {
        let mut settings = user_settings(directory, user);
        settings.insert("endpoints".into(), endpoints.clone());
        settings.insert("cacert".into(), "ca.crt".into());
        settings.insert("cert".into(), format!("user-{user}.crt").into());
        settings.insert("cert-key".into(), format!("user-{user}.key").into());
        settings.extend(lineage.as_deref().map(|lineage| ("lineage".to_owned(), lineage.into())));
        let head = "# Settings for `oarlock --config-file` or OARLOCK_CONFIG. Keep the three named files beside this one.";
        write_private(&directory.join(format!("user-{user}.toml")), format!("{head}\n{settings}"))?;
    }
    Ok(true)
}

/// Returns a lineage that the settings of a user have.
pub fn pinned_lineage(directory: &Path) -> Result<Option<String>, CommandError> {
    let pinned = |owner: &CertificateOwner| {
        Some(user_settings(directory, &owner.name).get("lineage")?.as_str()?.trim().to_ascii_lowercase())
    };
    Ok(owners_in(directory)?.iter().filter_map(pinned).find(|lineage| !lineage.is_empty()))
}

/// Reads a user's settings, to which the operator may have added some. A missing or damaged file has none.
fn user_settings(directory: &Path, user: &str) -> Table {
    let text = std::fs::read_to_string(directory.join(format!("user-{user}.toml"))).unwrap_or_default();
    text.parse().unwrap_or_default()
}
