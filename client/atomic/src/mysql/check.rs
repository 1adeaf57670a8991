//! Checks a MariaDB or MySQL database for problems that would do harm later.

use super::connections::{MySqlLease, reset};
use super::{MySql, MySqlRole};
use crate::resource::{Failure, Problem};
use crate::sql::RECEIPTS;
use mysql_async::Error;
use mysql_async::prelude::Queryable;
use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Maximum tolerated difference between the clocks of the database and of this machine. The age of receipts depends on
/// both.
const CLOCK_MAX: Duration = Duration::from_secs(5);
/// First version in which MySQL recovers all prepared branches correctly while the binary log is enabled.
const MYSQL_RECOVERS_FROM: (u16, u16, u16) = (8, 0, 30);

/// Status variable of MariaDB with the number of connected replicas.
const REPLICAS: &str = "Slaves_connected";

/// Relevant properties of an existing table of receipts.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReceiptsTable {
    engine: String,
    /// Collation of the ids; `None` if the column is binary.
    collation: Option<String>,
}

/// Returns the table of receipts, if it exists. Does not wait for locks.
pub(super) async fn table(database: &MySql) -> Result<Option<ReceiptsTable>, Failure> {
    const TABLE: &str = "SELECT t.engine, c.collation_name FROM information_schema.tables t \
        JOIN information_schema.columns c ON c.table_schema = t.table_schema AND c.table_name = t.table_name \
        WHERE t.table_schema = DATABASE() AND t.table_name = 'oarlock_receipts' AND c.column_name = 'id'";
    let rows: Vec<(String, Option<String>)> = database.read(TABLE.to_owned()).await?;
    Ok(rows.into_iter().next().map(|(engine, collation)| ReceiptsTable { engine, collation }))
}

pub(super) async fn check(database: &MySql) -> Result<Vec<Problem>, Failure> {
    let failure = |error: Error| database.failure(&error);
    let mut control = database.control.lease().await?;
    if let Some(flaw) = database.connector.version_problem() {
        let (what, remedy) = flaw.split_once(". ").unwrap_or((&flaw, ""));
        return Ok(vec![problem(what, remedy)]);
    }
    let variables = variables(&mut control).await.map_err(failure)?;
    let mut problems = settings(&variables, is_mariadb(&variables), control.server_version());
    let role = MySqlRole::read(&mut control, database.declared_role()).await.map_err(failure)?;
    problems.extend(role.problem(&mut control).await.map_err(failure)?);
    if role.replica_reason().is_some() {
        return Ok(problems);
    }
    problems.extend(clock(&mut control).await.map_err(failure)?);
    problems.extend(silence(database).await?);
    problems.extend(engines(&mut control).await.map_err(failure)?);
    if let Err(Error::Server(_)) = control.query_drop("XA RECOVER").await {
        // MySQL's own error message speaks of damaged data.
        let remedy = "GRANT XA_RECOVER_ADMIN ON *.* to the user";
        problems.push(problem("This user may not list prepared branches", remedy));
    }
    problems.extend(receipts(database, &mut control).await?);
    control.give_back();
    Ok(problems)
}

fn problem(what: impl Into<String>, remedy: impl Into<String>) -> Problem {
    Problem { what: what.into(), remedy: remedy.into() }
}

/// Reads the relevant settings and the number of connected replicas, by their names in the server.
async fn variables(control: &mut MySqlLease) -> Result<HashMap<String, String>, Error> {
    const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'log_bin', \
        'binlog_storage_engine', 'wsrep_on', 'innodb_flush_log_at_trx_commit', 'xa_detach_on_prepare')";
    let settings: Vec<(String, String)> = control.query(VARIABLES).await?;
    let replicas: Vec<(String, String)> =
        control.query(format!("SHOW GLOBAL STATUS LIKE '{REPLICAS}'")).await?;
    Ok(settings.into_iter().chain(replicas).collect())
}

fn is_mariadb(variables: &HashMap<String, String>) -> bool {
    variables.get("version").is_some_and(|version| version.contains("MariaDB"))
}

fn settings(variables: &HashMap<String, String>, is_mariadb: bool, version: (u16, u16, u16)) -> Vec<Problem> {
    let is =
        |name: &str, value: &str| variables.get(name).is_some_and(|found| found.eq_ignore_ascii_case(value));
    let mut problems = Vec::new();
    let recovers =
        if is_mariadb { is("binlog_storage_engine", "innodb") } else { version >= MYSQL_RECOVERS_FROM };
    if is("log_bin", "ON") && !recovers {
        let what = "The binary log is on. When this server crashes, a prepared branch may be lost, or differ from what \
                    replicas have";
        let remedy = if is_mariadb {
            "Switch it off (skip-log-bin), or compare the receipts after each crash: oarlock atomic compare"
        } else {
            "Use MySQL 8.0.30 or later"
        };
        problems.push(problem(what, remedy));
    }
    let has_replicas = variables.get(REPLICAS).is_some_and(|count| count != "0");
    if is("log_bin", "ON") && is_mariadb && recovers && has_replicas {
        let what = "With the binary log in InnoDB, replicas do not get prepared branches. After a failover, a branch \
                    that is to be committed may be lost";
        let remedy = "Compare the receipts after each failover: oarlock atomic compare";
        problems.push(problem(what, remedy));
    }
    if is("xa_detach_on_prepare", "OFF") {
        let what = "With xa_detach_on_prepare = OFF, nobody can finish a branch while the connection that prepared it \
                    is open";
        problems.push(problem(what, "Set xa_detach_on_prepare = ON, the default"));
    }
    if is("wsrep_on", "ON") {
        let remedy = "Use a server outside of the cluster";
        problems.push(problem("This is a Galera cluster, which refuses XA", remedy));
    }
    if !is("innodb_flush_log_at_trx_commit", "1") {
        let what = "With innodb_flush_log_at_trx_commit other than 1, a crash of the machine loses votes";
        problems.push(problem(what, "Set innodb_flush_log_at_trx_commit = 1"));
    }
    problems
}

async fn clock(control: &mut MySqlLease) -> Result<Option<Problem>, Error> {
    let asked = SystemTime::now();
    let micros: Option<u64> =
        control.query_first("SELECT CAST(UNIX_TIMESTAMP(now(6)) * 1000000 AS SIGNED)").await?;
    let answered = SystemTime::now();
    let clock = UNIX_EPOCH + Duration::from_micros(micros.unwrap_or_default());
    let ahead = clock.duration_since(answered).unwrap_or_default();
    let off = ahead.max(asked.duration_since(clock).unwrap_or_default());
    let what = format!("The clocks of this server and of this machine differ by {} s", off.as_secs());
    Ok((off > CLOCK_MAX).then(|| problem(what, "Synchronize both, for example with chrony")))
}

/// Checks that the server closes an idle connection after the configured time. Proxies may prevent that.
async fn silence(database: &MySql) -> Result<Option<Problem>, Failure> {
    let wanted = database.silence.as_secs().max(1);
    let failure = |error: Error| database.failure(&error);
    let set = format!("SET SESSION wait_timeout = {wanted}");
    let (mut work, set) = database.work.lease_for(&set).await?;
    set.map_err(failure)?;
    let found: Option<u64> = work.query_first("SELECT @@session.wait_timeout").await.map_err(failure)?;
    reset(work);
    let what = format!(
        "Connections have a wait_timeout of {} s where {wanted} s were asked for: a prepared branch whose owner stands \
         still is locked for as long",
        found.unwrap_or_default()
    );
    let remedy = "Connect without the proxy in between, or set wait_timeout there";
    Ok((found != Some(wanted)).then(|| problem(what, remedy)))
}

/// Finds tables whose changes are not undone by a rollback.
async fn engines(control: &mut MySqlLease) -> Result<Option<Problem>, Error> {
    const OTHERS: &str = "SELECT t.table_name FROM information_schema.tables t \
        JOIN information_schema.engines e ON e.engine = t.engine \
        WHERE t.table_schema = DATABASE() AND t.table_type = 'BASE TABLE' AND coalesce(e.xa, 'NO') <> 'YES' \
        AND t.table_name <> 'oarlock_receipts' ORDER BY t.table_name";
    let tables: Vec<String> = control.query(OTHERS).await?;
    let Some(first) = tables.first() else { return Ok(None) };
    let what = format!("What is written to these tables is not rolled back: {}", tables.join(", "));
    Ok(Some(problem(what, format!("If transactions write to them: ALTER TABLE {first} ENGINE = InnoDB"))))
}

async fn receipts(database: &MySql, control: &mut MySqlLease) -> Result<Vec<Problem>, Failure> {
    let Some(ReceiptsTable { engine, collation }) = table(database).await? else {
        let what = format!("There is no table {RECEIPTS}, without which nothing can be prepared");
        return Ok(vec![problem(what, "Create it: oarlock atomic init")]);
    };
    let mut problems = Vec::new();
    if !engine.eq_ignore_ascii_case("InnoDB") {
        let what = format!("The table {RECEIPTS} has the engine {engine}, so it shows what never happened");
        problems.push(problem(what, format!("ALTER TABLE {RECEIPTS} ENGINE = InnoDB")));
    }
    if let Some(collation) = collation.filter(|collation| !collation.ends_with("_bin")) {
        let what = format!(
            "The table {RECEIPTS} takes A and a for one id (collation {collation}), and drops messages"
        );
        problems.push(problem(what, format!("ALTER TABLE {RECEIPTS} MODIFY id varbinary(160) NOT NULL")));
    }
    // These statements change nothing, but show which rights are missing.
    let table = &database.receipts;
    let rights = [
        ("SELECT", format!("SELECT id FROM {table} WHERE false")),
        (
            "INSERT",
            format!("INSERT INTO {table} (id, result, at) SELECT '', '', now() FROM dual WHERE false"),
        ),
        // Positions of logs and results of steps are updated.
        ("UPDATE", format!("UPDATE {table} SET result = NULL WHERE false")),
        ("DELETE", format!("DELETE FROM {table} WHERE false")),
    ];
    for (right, statement) in rights {
        if let Err(error) = control.query_drop(statement).await {
            let Error::Server(said) = &error else { return Err(database.failure(&error)) };
            let what = format!("This user may not {right} on the table {RECEIPTS} ({})", said.message);
            problems.push(problem(
                what,
                format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {RECEIPTS} to the user"),
            ));
        }
    }
    Ok(problems)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_log_is_a_problem_where_recovery_ignores_it() {
        let count = |version: &str, number, more: &[(&str, &str)]| {
            let all = [("version", version), ("log_bin", "ON"), ("innodb_flush_log_at_trx_commit", "1")];
            let variables = all
                .iter()
                .chain(more)
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect();
            settings(&variables, is_mariadb(&variables), number).len()
        };
        assert_eq!(count("10.11.19-MariaDB", (10, 11, 19), &[]), 1);
        assert_eq!(count("12.3.1-MariaDB", (12, 3, 1), &[("binlog_storage_engine", "innodb")]), 0);
        let with_replicas = [("binlog_storage_engine", "innodb"), (REPLICAS, "2")];
        assert_eq!(
            count("12.3.1-MariaDB", (12, 3, 1), &with_replicas),
            1,
            "they do not get prepared branches"
        );
        assert_eq!(count("8.0.29", (8, 0, 29), &[]), 1);
        assert_eq!(count("8.4.2", (8, 4, 2), &[]), 0);
        assert_eq!(count("8.4.2", (8, 4, 2), &[("log_bin", "OFF"), ("wsrep_on", "ON")]), 1);
        assert_eq!(count("8.4.2", (8, 4, 2), &[("xa_detach_on_prepare", "OFF")]), 1);
        assert_eq!(count("8.4.2", (8, 4, 2), &[("innodb_flush_log_at_trx_commit", "2")]), 1);
    }
}
