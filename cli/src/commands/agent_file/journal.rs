//! The journal, as the agent's file describes it.

use super::values::{list, maybe_time};
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

/// The table `[journal]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct JournalSection {
    pub root: Option<String>,
    #[serde(default, deserialize_with = "maybe_time")]
    pub keep: Option<Duration>,
    #[serde(default, deserialize_with = "maybe_time")]
    pub margin: Option<Duration>,
    #[serde(default, deserialize_with = "maybe_time")]
    pub settle: Option<Duration>,
    /// Cron expression of the scheduled check, or `off`.
    pub check: Option<String>,
    #[serde(default)]
    pub listener: Vec<ListenerSection>,
}

/// A table `[[journal.listener]]`.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct ListenerSection {
    /// Name in the ids of the listener's receipts.
    pub name: String,
    /// The `[[resource]]` with the receipts.
    pub resource: String,
    /// Each `[[resource]]` with an outbox from which the listener gets messages.
    #[serde(deserialize_with = "list")]
    pub sources: Vec<String>,
    #[serde(default, deserialize_with = "list")]
    pub topics: Vec<String>,
    pub undo: Option<String>,
    /// URL at which the listener tells its versions. It may contain a password.
    pub entities: Option<String>,
    /// Certificate authorities to trust for `entities`.
    pub cacert: Option<PathBuf>,
    #[serde(default)]
    pub reapply: bool,
}

/// Shows the name only, because the URL may contain a password.
impl std::fmt::Debug for ListenerSection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ListenerSection({:?}, ..)", self.name)
    }
}
