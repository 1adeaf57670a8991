//! Transactions over several databases for programs in any language.
//!
//! ```text
//! POST /v1/atomic                {"branches": ["bank", "shop"]}: an id, and the statements for each database; with
//!                                an Idempotency-Key that was committed before, that transaction's id and outcome
//! POST /v1/atomic/{id}/commit    once all branches are prepared; with an Idempotency-Key at most once for that key
//! POST /v1/atomic/{id}/abort
//! GET  /v1/atomic/{id}           the outcome
//! GET  /metrics                  branches in doubt, and findings of the journal
//! ```
//!
//! Programs prepare their branches themselves. The agent's coordinator decides, and its resolver finishes the
//! transactions that others have left behind.
//!
//! | module | holds |
//! | --- | --- |
//! | [`coordinator_keeper`] | a coordinator, for as long as the agent runs |
//! | [`open_transactions`] | transactions that programs have begun |
//! | [`idempotency_keys`] | the transaction that an `Idempotency-Key` stands for |
//! | [`statements`] | statements that programs execute in their databases |
//! | [`mysql_statements`] | these statements for MariaDB and MySQL |
//! | [`receipt_tables`] | names of the receipt tables in the databases |
//! | [`transaction_api`] | HTTP requests and responses |

mod coordinator_keeper;
mod idempotency_keys;
mod mysql_statements;
mod open_transactions;
mod receipt_tables;
mod statements;
mod transaction_api;

use crate::commands::agent_file::Config;
use crate::commands::atomic::{KnownDatabases, ROOT, resolver};
use crate::commands::journal::{ConfiguredJournal, RunningJournal};
use crate::error::CommandError;
use axum::Router;
use coordinator_keeper::CoordinatorKeeper;
use idempotency_keys::IdempotencyKeys;
use oarlock_atomic::resolver::Running;
use oarlock_atomic::{Operator, Participant};
use oarlock_client::Client;
use open_transactions::OpenTransactions;
use receipt_tables::ReceiptTables;
use statements::Dialect;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Settings of the agent's transactions.
pub(in crate::commands) struct TransactionSettings {
    root: String,
    deadline: Option<Duration>,
    participants: Vec<(String, Participant)>,
    dialects: BTreeMap<String, Dialect>,
    journal: Option<ConfiguredJournal>,
}

/// The transactions of a running agent.
pub(in crate::commands) struct RunningTransactions(Arc<TransactionApi>);

/// State that the handlers of HTTP requests share.
struct TransactionApi {
    coordinator_keeper: CoordinatorKeeper,
    open: OpenTransactions,
    repeats: IdempotencyKeys,
    tables: ReceiptTables,
    operator: Arc<Operator>,
    dialects: BTreeMap<String, Dialect>,
    resolver: Running,
    journal: Option<RunningJournal>,
}

impl TransactionSettings {
    /// Settings from the agent's file; `None` if it names no databases.
    pub(in crate::commands) fn of(client: &Client, config: &Config) -> Result<Option<Self>, CommandError> {
        if config.resource.is_empty() {
            return Ok(None);
        }
        let known = KnownDatabases::from_environment(config.resource.clone(), &[])?;
        let root = config.atomic_root.clone().unwrap_or_else(|| ROOT.to_owned());
        let dialects = known.urls().iter().filter_map(|(name, url)| Some((name.clone(), Dialect::of(url)?)));
        let (deadline, participants) = (config.atomic_deadline, known.all()?);
        let journal = ConfiguredJournal::of(client, config)?;
        Ok(Some(Self { root, deadline, participants, dialects: dialects.collect(), journal }))
    }

    /// Starts the coordinator, the resolver and the journal, even if the cluster or databases are out of reach.
    pub(in crate::commands) fn start(self, client: &Client, is_json: bool) -> RunningTransactions {
        let Self { root, deadline, participants, dialects, journal } = self;
        let operator = Operator::new(client, root.clone());
        let operator =
            participants.iter().fold(operator, |operator, (name, participant)| match participant {
                Participant::Database(database) => operator.resource(name.clone(), database.clone()),
                Participant::Follower(_) => operator,
            });
        let operator = Arc::new(operator);
        RunningTransactions(Arc::new(TransactionApi {
            dialects,
            coordinator_keeper: CoordinatorKeeper::start(
                client.clone(),
                root.clone(),
                deadline,
                participants.clone(),
            ),
            open: OpenTransactions::default(),
            repeats: IdempotencyKeys::new(client.clone(), &root, operator.clone()),
            tables: ReceiptTables::new(&participants),
            operator,
            resolver: resolver(client, root, participants, is_json).start(),
            journal: journal.map(|journal| journal.start(client, is_json)),
        }))
    }
}

impl RunningTransactions {
    /// Routes of the HTTP API.
    pub(in crate::commands) fn routes(&self) -> Router {
        transaction_api::routes(self.0.clone())
    }

    /// Stops the coordinator, so that others need not wait until its session expires.
    pub(in crate::commands) async fn stop(&self) {
        self.0.coordinator_keeper.stop().await;
        if let Some(journal) = &self.0.journal {
            journal.stop().await;
        }
    }
}
