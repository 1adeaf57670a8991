//! Replacements for the agent's transactions and relays, in a build without the drivers of databases.

use crate::commands::agent_file::Config;
use crate::commands::missing_features::no_drivers;
use crate::error::CommandError;
use axum::Router;
use oarlock_client::Client;
use oarlock_client::recipes::singleton::Running;

/// Replaces the relays of outboxes.
pub struct NoOutboxRelays;

impl NoOutboxRelays {
    /// Reports the missing feature if the agent's file names an outbox.
    pub fn of(_client: &Client, config: &Config) -> Result<Self, CommandError> {
        if config.outbox.is_empty() { Ok(Self) } else { Err(no_drivers("agent` with an `[[outbox]]")) }
    }

    /// Starts nothing.
    pub fn start(self, _is_json: bool) -> Vec<Running> {
        Vec::new()
    }
}

/// Replaces the settings of transactions, and never exists.
pub enum NoTransactionSettings {}

/// Replaces running transactions, and never exists.
pub enum NoTransactions {}

impl NoTransactionSettings {
    /// Reports the missing feature if the agent's file names databases.
    pub fn of(_client: &Client, config: &Config) -> Result<Option<Self>, CommandError> {
        if config.resource.is_empty() { Ok(None) } else { Err(no_drivers("agent` with a `[[resource]]")) }
    }

    /// Cannot be called, because no value of this type exists.
    pub fn start(self, _client: &Client, _is_json: bool) -> NoTransactions {
        match self {}
    }
}

impl NoTransactions {
    /// Cannot be called, because no value of this type exists.
    pub fn routes(&self) -> Router {
        match *self {}
    }

    /// Cannot be called, because no value of this type exists.
    pub async fn stop(&self) {
        match *self {}
    }
}
