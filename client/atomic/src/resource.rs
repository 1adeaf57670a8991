//! Participants in a transaction: the interface that each kind of database implements.
//!
//! A [`Resource`] has the functions that resolvers need: it lists branches in doubt, finishes them, and reads receipts.
//! A [`Database`] also opens branches for an application. A [`Follower`] cannot prepare, and acts after the decision.

use crate::id::{BranchName, Domain};
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::HashSet;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;
use std::time::SystemTime;
use thiserror::Error;

/// Prepared branch, which holds its locks until it is finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    /// Name of the branch.
    pub name: BranchName,
    /// Time at which the branch was prepared, if the database says so.
    pub since: Option<SystemTime>,
}

/// Prepared transaction of another coordinator: of another program, or of another root in Oarlock. It is listed because
/// it holds locks, but Oarlock never finishes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherPrepared {
    /// Name of the transaction, as the database shows it.
    pub name: String,
    /// User who has prepared the transaction, if the database says so.
    pub owner: Option<String>,
    /// Time at which the transaction was prepared, if the database says so.
    pub since: Option<SystemTime>,
}

/// Decision on a transaction, which applies to all its branches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Decision {
    /// Commit all branches.
    Commit,
    /// Roll back all branches.
    Abort,
}

/// Result of finishing a branch. It is based on evidence, and not on the text of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finished {
    /// The branch has ended as decided, now or earlier.
    Done,
    /// The branch is prepared, but another connection still has it. Try again.
    Busy,
    /// The branch is not prepared, and has no receipt. After a commit decision, this is damage.
    Missing,
}

/// Evidence that a database has of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Evidence {
    /// The branch is prepared, and holds its locks.
    Prepared,
    /// The branch has a receipt: it was committed.
    Committed,
    /// The resource has neither a prepared branch nor a receipt: the branch was rolled back or lost, or never existed.
    Absent,
}

/// Receipt: a row that proves an effect, written in the same transaction as the effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Name of the branch, or id of the message or step.
    pub id: String,
    /// Stored result. For a branch, a JSON array with the names of all resources of its transaction.
    pub result: Bytes,
    /// Time of the transaction, by the database's clock.
    pub at: SystemTime,
}

/// Selection of receipts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Receipts with these ids.
    Ids(Vec<String>),
    /// A page of receipts, in the order of ids.
    After {
        /// Id before the page. If it is empty, the page begins with the first receipt.
        id: String,
        /// Maximum number of receipts.
        limit: usize,
    },
}

/// Problem that `oarlock atomic check` finds before it does harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Description of the problem.
    pub what: String,
    /// Way to solve the problem.
    pub remedy: String,
}

impl Display for Problem {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.what, self.remedy)
    }
}

/// Failure of a participant.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Failure {
    /// The participant refused, and nothing happened.
    #[error("{resource} refuses: {reason}")]
    Refused {
        /// Name or address of the participant.
        resource: String,
        /// Message of the participant.
        reason: String,
    },
    /// The attempt failed, but another one may succeed: the participant is unreachable, its response was lost, or it
    /// has rolled back to resolve a deadlock. The change may have happened.
    #[error("{resource} cannot do this now: {reason}")]
    Unreachable {
        /// Name or address of the participant.
        resource: String,
        /// Cause of the failure.
        reason: String,
    },
}

/// Participant with receipts: the functions that resolvers need. All calls are idempotent, and several processes may
/// make them at once.
#[async_trait]
pub trait Resource: Send + Sync {
    /// Returns kind and address for logs, without credentials.
    fn describe(&self) -> String;

    /// Lists the prepared branches of a domain.
    async fn prepared(&self, domain: Domain) -> Result<Vec<Branch>, Failure>;

    /// Lists the prepared transactions in this database that do not belong to the domain, oldest first. By default,
    /// returns none.
    async fn prepared_by_others(&self, domain: Domain) -> Result<Vec<OtherPrepared>, Failure> {
        let _ = domain;
        Ok(Vec::new())
    }

    /// Finishes a branch as decided. If the branch is not prepared, the result depends on its receipt, which must be
    /// read after the list of prepared branches, on the same connection.
    async fn finish(&self, branch: &BranchName, decision: Decision) -> Result<Finished, Failure>;

    /// Returns the evidence of some branches, in their order. Changes nothing. The prepared branches must be read first
    /// and the receipts second, so that a branch that is committed in between is found by its receipt. Both reads
    /// should use the same connection to the primary, because otherwise a lagging replica may answer the second one.
    /// Override this method if the database allows that.
    async fn evidence(&self, branches: &[BranchName]) -> Result<Vec<Evidence>, Failure> {
        let Some(domain) = branches.first().map(|branch| branch.tx.domain) else { return Ok(Vec::new()) };
        let prepared: HashSet<BranchName> =
            self.prepared(domain).await?.into_iter().map(|branch| branch.name).collect();
        let ids = branches.iter().map(ToString::to_string).collect();
        let receipts: HashSet<String> =
            self.receipts(Wanted::Ids(ids)).await?.into_iter().map(|receipt| receipt.id).collect();
        let judge = |branch: &BranchName| match () {
            () if prepared.contains(branch) => Evidence::Prepared,
            () if receipts.contains(&branch.to_string()) => Evidence::Committed,
            () => Evidence::Absent,
        };
        Ok(branches.iter().map(judge).collect())
    }

    /// Reads receipts, in the order of ids.
    async fn receipts(&self, wanted: Wanted) -> Result<Vec<Receipt>, Failure>;

    /// Returns the full name of the receipts' table, for example with its schema, for connections with other settings.
    async fn receipts_table(&self) -> Result<String, Failure> {
        Ok("oarlock_receipts".to_owned())
    }

    /// Removes receipts.
    async fn purge(&self, ids: &[String]) -> Result<(), Failure>;

    /// Creates the table of receipts if it is missing.
    async fn init(&self) -> Result<(), Failure>;

    /// Checks for problems that would do harm later.
    async fn check(&self) -> Result<Vec<Problem>, Failure>;

    /// Returns notes that are worth reading before going live. They may describe what is intended. By default, there
    /// are none.
    async fn notes(&self) -> Result<Vec<String>, Failure> {
        Ok(Vec::new())
    }
}

/// Database in which an application can do its work as one branch of a transaction.
#[async_trait]
pub trait Database: Resource {
    /// Connection that an application works with, on which the branch has begun. All clones belong to the same branch.
    type Work: Vote + Clone + 'static;

    /// Begins a branch.
    async fn open(&self, branch: &BranchName) -> Result<Self::Work, Failure>;
}

/// Open branch, as the coordinator uses it: it can be prepared or rolled back.
#[async_trait]
pub trait Vote: Send + Sync {
    /// Writes the receipt and prepares the branch. After that, only a decision ends the branch. If this fails, the
    /// branch is rolled back, or a resolver finds and finishes it.
    async fn prepare(&self, result: Bytes) -> Result<(), Failure>;

    /// Rolls back a branch that is not prepared. If the database does not answer, it rolls the branch back when the
    /// connection ends.
    async fn roll_back(&self);
}

/// Participant that cannot prepare, and so does not vote: a file, a broker, another service. The decision contains a
/// payload for it, which is delivered until the follower confirms.
#[async_trait]
pub trait Follower: Send + Sync {
    /// Returns kind and address for logs, without credentials.
    fn describe(&self) -> String;

    /// Carries out the payload, and returns when the effect is durable. May be called again after it has succeeded,
    /// also by several processes at once. To recognise repeated calls, a follower stores a receipt with the branch's
    /// name. A follower without receipts passes the name on, so that the recipient can recognise them.
    async fn deliver(&self, branch: &BranchName, payload: &Bytes) -> Result<(), Failure>;

    /// Checks that the follower can be reached, for health checks. By default, checks nothing.
    async fn ping(&self) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns the follower itself if it has receipts. Old ones are then purged like those of databases.
    fn with_receipts(self: Arc<Self>) -> Option<Arc<dyn Resource>> {
        None
    }
}
