//! Interface through which the tests use each kind of database.

use async_trait::async_trait;
use bytes::Bytes;
use oarlock_atomic::resource::Vote;
use oarlock_atomic::{BranchName, Database, Decision, Domain, Resource, TxId};

/// Database of a single test, with a table of receipts and a table `note` whose texts are unique.
#[async_trait]
pub trait TestDatabase: Send + Sync {
    type Database: Database<Work = Self::Work> + Clone;
    type Work: Vote + Clone + 'static;

    /// Creates a participant as another process has it, with its own connections. Its owners may be idle for as
    /// long as a test waits.
    fn process(&self) -> Self::Database;

    /// Creates a participant whose owners may be idle for at most one second. Otherwise like
    /// [`process`](Self::process).
    fn impatient(&self) -> Self::Database;

    /// Writes a note in a branch, as an application does.
    async fn write(&self, work: &Self::Work, note: &str) -> Result<(), String>;

    /// Returns all committed notes in order, read on another connection.
    async fn notes(&self) -> Vec<String>;

    /// Finishes a branch with the database's own statements.
    async fn by_hand(&self, branch: &BranchName, decision: Decision);
}

/// Creates the id of a transaction in a new domain.
pub fn new_transaction() -> TxId {
    TxId { domain: Domain(rand::random()), epoch: 7, number: 1_797_750_000_000_000 }
}

/// Content of the receipts in these tests.
pub const RESULT: Bytes = Bytes::from_static(br#"["bank","it's"]"#);

/// Prepares a branch that contains a note.
pub async fn prepare<S: TestDatabase>(test_database: &S, owner: &S::Database, note: &str) -> BranchName {
    let branch = new_transaction().branch("bank-1");
    let work = owner.open(&branch).await.unwrap();
    test_database.write(&work, note).await.unwrap();
    work.prepare(RESULT).await.unwrap();
    branch
}

/// Returns whether a branch is prepared.
pub async fn is_listed(database: &dyn Resource, branch: &BranchName) -> bool {
    database.prepared(branch.tx.domain).await.unwrap().iter().any(|one| one.name == *branch)
}
