//! Relays that an agent's file describes.

use super::relay::{OutboxRelay, RelayReporter};
use super::route::OutboxRoute;
use crate::commands::agent_file::{Config, OutboxOf};
use crate::commands::atomic::KnownDatabases;
use crate::error::CommandError;
use oarlock_client::Client;
use oarlock_client::recipes::singleton::Running;

impl OutboxOf {
    /// The database whose messages are sent, and their route. `config` is the file with this outbox.
    pub fn route(&self, config: &Config) -> Result<(String, OutboxRoute), CommandError> {
        let of = self.clone();
        let certificate = match (of.cert, of.cert_key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => {
                let what =
                    format!("the outbox of {:?} needs both cert and cert_key, or neither", of.resource);
                return Err(CommandError::Usage(what));
            }
        };
        let route = OutboxRoute {
            to: of.to,
            exchange: of.exchange,
            headers: of.headers.into_iter().collect(),
            attempts: of.attempts,
            when_refused: of.when_refused,
            keep: config.journal.as_ref().map(|journal| journal.settings().keep),
            patience: of.patience,
            election: of.election,
            authorities: of.cacert,
            certificate,
        };
        Ok((of.resource, route))
    }
}

/// Routes of outbox messages by the name of their database, from an agent's file.
pub fn routes(config: &Config) -> Result<Vec<(String, OutboxRoute)>, CommandError> {
    config.outbox.iter().map(|outbox| outbox.route(config)).collect()
}

/// Relays that are ready to start.
pub struct OutboxRelays(Vec<OutboxRelay>);

impl OutboxRelays {
    /// Prepares the relays of the file.
    pub fn of(client: &Client, config: &Config) -> Result<Self, CommandError> {
        if config.outbox.is_empty() {
            return Ok(Self(Vec::new()));
        }
        let known = KnownDatabases::from_environment(config.resource.clone(), &[])?;
        let relay = |of: &OutboxOf| {
            let (resource, route) = of.route(config)?;
            OutboxRelay::new(client, &known, &resource, route)
        };
        config.outbox.iter().map(relay).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the names of the relays' elections.
    pub fn elections(&self) -> Vec<String> {
        self.0.iter().map(|relay| relay.election.clone()).collect()
    }

    /// Starts all relays, even if the cluster, the databases or the brokers are out of reach.
    pub fn start(self, is_json: bool) -> Vec<Running> {
        self.0.into_iter().map(|relay| relay.start(RelayReporter::new(is_json))).collect()
    }

    /// Like [`start`](Self::start), but the relays print nothing.
    pub fn start_silently(self) -> Vec<Running> {
        self.0.into_iter().map(OutboxRelay::start_silently).collect()
    }
}
