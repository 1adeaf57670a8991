//! File with the members' endpoints, for programs that restart while the endpoints in their settings are down.

use crate::atomic_file;
use crate::client::Client;
use crate::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedMembers {
    /// Endpoints from the program's settings. A program that has none of them now was moved to another cluster.
    given: Vec<String>,
    /// Endpoints of all known members.
    endpoints: Vec<String>,
    /// Their lineage; empty if it was not known. Another cluster may have one of the addresses at the next start.
    #[serde(default)]
    lineage: String,
}

/// File that a client updates whenever the members change, until this value is dropped.
#[derive(Debug)]
pub(crate) struct MembersFile {
    path: PathBuf,
    /// Present content, if it is valid.
    saved: Mutex<Option<SavedMembers>>,
}

impl MembersFile {
    /// Reads a file in a folder that belongs to the client. A missing or damaged file is written anew. Blocks.
    pub(crate) fn read(path: PathBuf) -> Self {
        let saved = std::fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
        Self { path, saved: Mutex::new(saved) }
    }

    /// Reads a file that the user has named, and checks that it may be replaced. Blocks.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let invalid =
            |why: String| Error::Invalid { message: format!("the members file {} {why}", path.display()) };
        let file = Self::read(path.to_owned());
        if file.saved().is_none()
            && std::fs::metadata(path).is_ok_and(|found| found.len() > 0 || !found.is_file())
        {
            return Err(invalid(
                "cannot be read, or has other content. Remove it, or name another file".into(),
            ));
        }
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        match tempfile::tempfile_in(directory.unwrap_or(Path::new("."))) {
            // A full disk must not keep a program from starting in an outage.
            Err(error) if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Err(invalid(format!("cannot be written: {error}")))
            }
            _ => Ok(file),
        }
    }

    fn saved(&self) -> std::sync::MutexGuard<'_, Option<SavedMembers>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the file if the client's endpoints have changed. After a failure, the next discovery tries again. Blocks.
    fn save(&self, client: &Client) {
        let mut saved = self.saved();
        let known = &client.inner.endpoints;
        let members =
            SavedMembers { given: known.given.clone(), endpoints: known.urls(), lineage: known.lineage() };
        let text = serde_json::to_vec(&members).expect("texts are valid JSON");
        if saved.as_ref() != Some(&members) && atomic_file::replace(&self.path, &[&text, b"\n"]).is_ok() {
            *saved = Some(members);
        }
    }
}

impl Client {
    /// Uses the endpoints in a file, and keeps the file current. Does nothing if discovery is off.
    pub(crate) fn remember_members(&self, file: &Arc<MembersFile>) {
        if !self.inner.options.discover {
            return;
        }
        let endpoints = &self.inner.endpoints;
        let is_same_cluster =
            |saved: &&SavedMembers| saved.given.iter().any(|url| endpoints.given.contains(url));
        if let Some(saved) = file.saved().as_ref().filter(is_same_cluster) {
            endpoints.add_remembered(&saved.endpoints, &saved.lineage);
        }
        let mut files = endpoints.files.lock().unwrap_or_else(PoisonError::into_inner);
        files.retain(|file| file.strong_count() > 0);
        files.push(Arc::downgrade(file));
    }

    /// Writes the endpoints into the files that remember them, if the cluster has reported its members.
    pub(crate) async fn save_members(&self) {
        let endpoints = &self.inner.endpoints;
        let files: Vec<Arc<MembersFile>> = endpoints
            .files
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        if files.is_empty() || !endpoints.has_discovered() {
            return;
        }
        let client = self.clone();
        // The task fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || files.iter().for_each(|file| file.save(&client))).await;
    }
}
