//! Relays from outboxes to brokers, as the agent's file describes them.

use super::values::maybe_time;
use crate::args::WhenRefusedArg;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// A table `[[outbox]]`, with the flags of `oarlock outbox relay`.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct OutboxOf {
    /// The name of a `[[resource]]`.
    pub resource: String,
    /// URL of the broker. It may contain a password.
    pub to: String,
    pub exchange: Option<String>,
    /// Headers of each request. They may contain secrets.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    pub attempts: Option<u32>,
    pub when_refused: Option<WhenRefusedArg>,
    #[serde(default, deserialize_with = "maybe_time")]
    pub patience: Option<Duration>,
    pub election: Option<String>,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub cert_key: Option<PathBuf>,
}

/// Shows the database only, because the URL and the headers may contain secrets.
impl std::fmt::Debug for OutboxOf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OutboxOf({:?}, ..)", self.resource)
    }
}
