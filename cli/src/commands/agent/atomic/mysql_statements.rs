//! Statements that programs execute in MariaDB and MySQL. They are the same for both, with comments that only
//! one of them executes: `/*M! … */` is for MariaDB, and `/*!80029 … */` for MySQL from 8.0.29 on.
//!
//! The two differ in who can finish a prepared branch. MySQL detaches the branch from its connection, which
//! may then go back to its pool. In MariaDB, only the connection that prepared the branch can finish it as
//! long as it is open. So that connection has to end soon, or finish the branch itself.

use super::statements::BranchStatements;
use oarlock_atomic::BranchName;
use std::time::Duration;

/// Seconds without a statement after which a server ends a connection that has a prepared branch.
const SILENCE_S: u64 = 5;

/// Statements of a branch whose program has until `deadline`. `receipt` is the statement that writes the
/// receipt.
pub fn statements(branch: &BranchName, receipt: String, deadline: Duration) -> BranchStatements {
    let id = format!("'{}','{}'", branch.tx, branch.resource);
    // Nothing else ends the branch of a program that hangs.
    let patience = format!("SET SESSION wait_timeout = {}", SILENCE_S.max(deadline.as_secs()));
    let after_vote =
        format!("SET SESSION wait_timeout = {SILENCE_S} /*!80029 * 0 + @@global.wait_timeout */");
    let end = |verb: &str| {
        let finish = format!("/*M! XA {verb} {id} */ /*!80000 DO 0 */");
        vec![finish, "SET SESSION wait_timeout = DEFAULT".to_owned()]
    };
    BranchStatements {
        name: branch.to_string(),
        begin: vec![patience, format!("XA START {id}")],
        prepare: vec![receipt, format!("XA END {id}"), format!("XA PREPARE {id}"), after_vote],
        committed: end("COMMIT"),
        aborted: end("ROLLBACK"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mysql_async::prelude::Queryable;
    use mysql_async::{Conn, Opts};
    use oarlock_atomic::mysql::MySql;
    use oarlock_atomic::{Decision, Domain, Finished, Resource, TxId};
    use oarlock_test_databases::{Server, mariadb, mysql};

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs a database or a broker"]
    async fn a_pool_keeps_its_connections_to_mariadb() {
        let server = tokio::task::block_in_place(|| mariadb(&[]));
        // The agent cannot finish the branch, because the program's connection is open.
        keeps_its_connections(server, Finished::Busy).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs a database or a broker"]
    async fn a_pool_keeps_its_connections_to_mysql() {
        let server = tokio::task::block_in_place(|| mysql(&[]));
        keeps_its_connections(server, Finished::Done).await;
    }

    /// Runs two transactions on one connection, and commits the first. `finished` is the agent's result
    /// before the program has executed the statements for the outcome.
    async fn keeps_its_connections(server: Option<Server>, finished: Finished) {
        let Some(server) = server else { return };
        let shop = MySql::new(&server.url()).expect("an address");
        shop.init().await.expect("the table is created");
        let opts = Opts::from_url(&server.url().replace("mariadb:", "mysql:")).expect("an address");
        let mut pooled = Conn::new(opts).await.expect("it runs");
        pooled.query_drop("CREATE TABLE paid (id int PRIMARY KEY)").await.expect("created");
        for (number, decision) in [(1, Decision::Commit), (2, Decision::Abort)] {
            let branch = TxId { domain: Domain(1), epoch: 2, number }.branch("shop");
            let receipt = format!(
                "INSERT INTO {} (id, result, at) VALUES ('{branch}', '[\"shop\"]', CURRENT_TIMESTAMP)",
                shop.receipts_table().await.expect("it is there")
            );
            let typed = statements(&branch, receipt, Duration::from_secs(10));
            let work = vec![format!("INSERT INTO paid VALUES ({number})")];
            for statement in [typed.begin, work, typed.prepare].concat() {
                pooled.query_drop(&statement).await.unwrap_or_else(|error| panic!("{statement}: {error}"));
            }
            assert_eq!(shop.finish(&branch, decision).await, Ok(finished));
            let outcome = if decision == Decision::Commit { typed.committed } else { typed.aborted };
            for statement in outcome {
                pooled.query_drop(&statement).await.unwrap_or_else(|error| panic!("{statement}: {error}"));
            }
            let is_usual: Option<bool> = pooled
                .query_first("SELECT @@wait_timeout = @@global.wait_timeout")
                .await
                .expect("it is open");
            assert_eq!(is_usual, Some(true), "the pool's connection lives as long as before");
        }
        let paid: Vec<u32> = pooled.query("SELECT id FROM paid").await.expect("it is open");
        assert_eq!(paid, [1]);
    }
}
