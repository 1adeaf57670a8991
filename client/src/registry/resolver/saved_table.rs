//! File with the last table of a resolver, for programs that start while the cluster is unreachable.

use crate::atomic_file;
use crate::error::{Error, Result};
use crate::milliseconds::to_unix_ms;
use oarlock_proto::registry::Instance;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedTable {
    /// The name of the service.
    pub(super) service: String,
    /// Revision of the cluster.
    pub(super) revision: u64,
    /// Time at which the table was known to be current, by this machine's wall clock.
    pub(super) current_unix_ms: u64,
    /// The instances by name.
    pub(super) instances: BTreeMap<String, Instance>,
}

impl SavedTable {
    /// Creates an empty table that was current at the time `at`.
    pub(super) fn new(service: &str, revision: u64, at: SystemTime) -> Self {
        let current_unix_ms = to_unix_ms(at);
        Self { service: service.to_owned(), revision, current_unix_ms, instances: BTreeMap::new() }
    }

    /// Returns the time since the table was current; zero if the wall clock was set back.
    pub(super) fn age(&self) -> Duration {
        let at = UNIX_EPOCH.checked_add(Duration::from_millis(self.current_unix_ms));
        at.and_then(|at| SystemTime::now().duration_since(at).ok()).unwrap_or_default()
    }

    /// Reads the file; returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file cannot be read, or belongs to another service.
    pub(super) fn load(path: &Path, service: &str) -> Result<Option<Self>> {
        let invalid = |why: String| {
            let message = format!("cannot resolve {service} from {}: {why}", path.display());
            Err(Error::Invalid { message })
        };
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return invalid(error.to_string()),
        };
        match serde_json::from_slice::<Self>(&text) {
            Ok(table) if table.service == service => Ok(Some(table)),
            Ok(table) => invalid(format!("it is of the service {}", table.service)),
            Err(error) => invalid(format!("{error}; remove it")),
        }
    }

    /// Replaces the file atomically.
    pub(super) fn save(&self, path: &Path) -> std::io::Result<()> {
        atomic_file::replace(path, &[&serde_json::to_vec(self)?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_survives_in_its_file_and_other_files_are_refused() {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let path = directory.path().join("web.json");
        assert_eq!(SavedTable::load(&path, "web").expect("no file is no error"), None);
        let mut table = SavedTable::new("web", 7, SystemTime::now() - Duration::from_secs(60));
        table.instances.insert("1".into(), Instance::new("10.0.0.1", 80));
        table.save(&path).expect("writable");
        table.save(&path).expect("writable again");
        assert_eq!(SavedTable::load(&path, "web").expect("just written"), Some(table.clone()));
        assert!(table.age() >= Duration::from_secs(60));
        assert_eq!(std::fs::read_dir(directory.path()).expect("there").count(), 1, "nothing else is left");
        let other = SavedTable::load(&path, "mail").expect_err("of web");
        assert!(other.to_string().contains("of the service web"), "{other}");
        std::fs::write(&path, b"{").expect("writable");
        assert!(SavedTable::load(&path, "web").expect_err("torn").to_string().contains("remove it"));
    }
}
