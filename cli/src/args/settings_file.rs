//! Search for the settings file of the command line. The client library parses it.

use crate::error::CommandError;
use crate::text;
use oarlock_client::settings_file::absolute_variable;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

pub use oarlock_client::settings_file::{ClientSettingsFile, ClusterSettings};

/// The file for users who have none of their own.
pub const SYSTEM_SETTINGS: &str = "/etc/oarlock/client.toml";

/// Path of the user's own file, whether it exists or not. `None` without a home directory.
pub fn user_settings_path() -> Option<PathBuf> {
    let directory = absolute_variable("XDG_CONFIG_HOME");
    let directory = directory.or_else(|| Some(absolute_variable("HOME")?.join(".config")))?;
    Some(directory.join("oarlock.toml"))
}

/// Reads the user's file, or else the system's; `None` if there is neither. The system's file may be for
/// administrators only, which is an error only if it `is_needed` for the endpoints.
pub fn find_settings(
    user: Option<&Path>,
    system: &Path,
    is_needed: bool,
) -> Result<Option<ClientSettingsFile>, CommandError> {
    if let Some(user) = user.filter(|path| path.symlink_metadata().is_ok()) {
        return load_settings(user).map(Some);
    }
    match std::fs::File::open(system).map_err(|error| error.kind()) {
        Err(ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(ErrorKind::PermissionDenied) if !is_needed => Ok(None),
        Err(ErrorKind::PermissionDenied) => Err(CommandError::Local(format!(
            "you may not read {}; use sudo, give --endpoints, or write ~/.config/oarlock.toml",
            system.display()
        ))),
        _ => load_settings(system).map(Some),
    }
}

/// Reads a file, in any encoding that editors write.
pub fn load_settings(path: &Path) -> Result<ClientSettingsFile, CommandError> {
    let text = text::read_file_or_stdin(Some(path))?;
    ClientSettingsFile::parse(path, &text).map_err(|error| CommandError::Usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_file_hides_the_systems_and_may_come_from_windows() {
        let directory = tempfile::tempdir().expect("made");
        let [user, system] = ["user.toml", "system.toml"].map(|name| directory.path().join(name));
        let found = || {
            let file = find_settings(Some(&user), &system, true).expect("good");
            file.map(|file| file.unnamed.endpoints.join(","))
        };
        assert_eq!(found(), None);
        std::fs::write(&system, "endpoints = 'system:1'").expect("written");
        assert_eq!(found().as_deref(), Some("system:1"));
        std::fs::write(&user, "\u{feff}# mine\r\nendpoints = [\r\n  'user:1',\r\n]\r\n").expect("written");
        assert_eq!(found().as_deref(), Some("user:1"));
    }
}
