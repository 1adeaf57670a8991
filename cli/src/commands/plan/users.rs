//! Files for the users of a planned cluster: their settings, and the script that adds the usual roles.

use super::MEMBERS_FILE;
use super::certificates::owners_in;
use super::members::{self, PlannedCluster};
use crate::commands::certs::{OwnerKind, write_private};
use crate::error::CommandError;
use crate::text::shell_word;
use std::io::ErrorKind;
use std::path::Path;
use toml::Value;

/// Name of the script that adds roles and users, in the plan's folder.
pub const ROLES_FILE: &str = "roles.sh";
const ROLES_TEMPLATE: &str = include_str!("roles.sh");

/// Writes the script that adds the usual roles, the members, and `administrator` with the role `root`.
pub fn write_roles(
    directory: &Path,
    cluster: &PlannedCluster,
    administrator: &str,
) -> Result<(), CommandError> {
    // The names of members contain nothing that a shell expands.
    let names: Vec<&str> = cluster.members.iter().map(|member| member.name.as_str()).collect();
    let script = ROLES_TEMPLATE.replacen("\"MEMBERS\"", &format!("\"{}\"", names.join(" ")), 1);
    let script = script.replacen("=ADMINISTRATOR", &format!("={}", shell_word(administrator)), 1);
    write_private(&directory.join(ROLES_FILE), script)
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
    for user in users {
        let cert = Value::from(format!("user-{user}.crt"));
        let cert_key = Value::from(format!("user-{user}.key"));
        let settings = format!(
            "# Settings for `oarlock --config-file` or OARLOCK_CONFIG. Keep the three named files beside this one.\n\
             endpoints = {endpoints}\ncacert = \"ca.crt\"\ncert = {cert}\ncert-key = {cert_key}\n"
        );
        write_private(&directory.join(format!("user-{user}.toml")), settings)?;
    }
    Ok(true)
}
