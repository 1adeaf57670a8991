//! Reads the agent's file again, and finds the changes that need a restart.

use super::Config;
use crate::error::CommandError;
use std::collections::BTreeSet;
use std::fmt::{self, Debug, Formatter};
use std::path::Path;
use toml::Table;

/// Settings that a reload applies in any case.
const RELOADED: [&str; 2] = ["service", "drain"];

/// The settings of a file that a reload does not apply.
#[derive(Default)]
pub(super) struct FixedSettings(Table);

impl FixedSettings {
    pub(super) fn of(all: &Table) -> Self {
        let mut fixed = all.clone();
        fixed.retain(|name, _| !RELOADED.contains(&name));
        Self(fixed)
    }
}

/// Shows no values, because they may contain passwords.
impl Debug for FixedSettings {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl Config {
    /// Reads the file for a reload.
    pub fn load_again(path: &Path) -> Result<Self, CommandError> {
        // A second read of a pipe would wait for ever, or give an empty file.
        if path.exists() && !path.is_file() || path == Path::new("-") {
            return Err(CommandError::Usage(format!("{} is no regular file", path.display())));
        }
        Self::load(path)
    }

    /// Names the settings that differ from those at the agent's start, and that a reload does not apply.
    pub fn needs_restart_after(&self, at_start: &Self) -> Vec<String> {
        let before = &at_start.fixed.0;
        let now = &self.fixed.0;
        let names: BTreeSet<&String> = before.keys().chain(now.keys()).collect();

        let is_only_for_services = self.replica.is_empty() && self.hold.is_empty();
        let is_applied = |name: &str| name == "session_timeout" && is_only_for_services;
        names
            .into_iter()
            .filter(|name| before.get(*name) != now.get(*name) && !is_applied(name))
            .cloned()
            .collect()
    }
}
