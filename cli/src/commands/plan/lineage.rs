//! The plan's record that its cluster has run, and with which lineage.
//!
//! Before the first start, the archives must found a cluster. Afterwards they must never do so again: on new machines,
//! that cluster would have no data, no users and low fencing tokens.

use super::users;
use crate::commands::certs::{shell_path, write_private};
use crate::error::CommandError;
use std::io::ErrorKind;
use std::path::Path;

/// File in the plan's folder with the lineage of its cluster.
const LINEAGE_FILE: &str = "lineage.txt";
/// File that `roles.sh` writes, and only with a running cluster. Plans before release 0.6 have no other sign of one.
const ROOT_PASSWORD_FILE: &str = "user-root.password";
const LINEAGE_DIGITS: usize = 32;

/// Returns the lineage that the plan has recorded, or else the one that the operator has pinned in a user's settings.
pub fn recorded(directory: &Path) -> Result<Option<String>, CommandError> {
    let path = directory.join(LINEAGE_FILE);
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text.trim().to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => return users::pinned_lineage(directory),
        Err(error) => return Err(CommandError::local("read", &path, error)),
    };
    if text.len() != LINEAGE_DIGITS || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(CommandError::Usage(format!(
            "{} must have only the cluster's lineage, as in the users' settings and in `oarlock status -o json`",
            path.display()
        )));
    }
    Ok(Some(text))
}

/// Records the lineage.
pub fn record(directory: &Path, lineage: &str) -> Result<(), CommandError> {
    write_private(&directory.join(LINEAGE_FILE), format!("{lineage}\n"))
}

/// Returns true if the folder shows that its cluster has run.
pub fn has_cluster_run(directory: &Path) -> Result<bool, CommandError> {
    Ok(recorded(directory)?.is_some() || directory.join(ROOT_PASSWORD_FILE).exists())
}

/// Records the lineage of the cluster that answers at the plan's addresses, unless the plan has another one.
pub fn confirm(directory: &Path, running: &str) -> Result<(), CommandError> {
    match recorded(directory)? {
        Some(own) if !own.eq_ignore_ascii_case(running) => Err(CommandError::ConditionFailed(format!(
            "another cluster answers at the plan's addresses: its lineage is {running}, and not {own}. If it is empty, \
             restore your data with restore.sh. If it is meant to replace yours, type: echo {running} >{}",
            shell_path(&directory.join(LINEAGE_FILE))
        ))),
        Some(_) | None => record(directory, running),
    }
}
