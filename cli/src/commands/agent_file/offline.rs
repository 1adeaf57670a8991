//! The agent's offline cache and outbox, as the agent's file describes them.

use super::values::{list, maybe_number};
use serde::Deserialize;
use std::path::PathBuf;

/// The table `[offline]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OfflineSection {
    /// Folder of the cache and the outbox.
    pub dir: PathBuf,
    /// Prefixes of the keys to keep on disk.
    #[serde(default, deserialize_with = "list")]
    pub prefetch: Vec<String>,
    /// Prefix of the outbox's own keys in the cluster.
    pub root: Option<String>,
    /// Limit for the total size of the writes that are not covered yet.
    #[serde(default, deserialize_with = "maybe_number")]
    pub max_bytes: Option<u64>,
}

impl OfflineSection {
    /// Refuses settings that cannot work. `has_http` says whether the agent serves programs.
    pub(super) fn check(&self, has_http: bool) -> Result<(), String> {
        if !has_http {
            return Err("[offline] needs `http` at the top of the file, the address for programs".into());
        }
        if self.dir.as_os_str().is_empty() {
            return Err("[offline] needs a folder as `dir`".into());
        }
        if self.root.as_ref().is_some_and(|root| root.trim_end_matches('/').is_empty()) {
            return Err("`root` of [offline] must not be empty".into());
        }
        Ok(())
    }
}
