//! Checks a PostgreSQL database for problems that would do harm later.

use super::Postgres;
use super::connections::PostgresLease;
use super::connector::OpenedConnection;
use crate::resource::{Failure, Problem};
use crate::sql::RECEIPTS;
use std::time::SystemTime;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

/// Maximum tolerated difference in seconds between the clocks of the database and of this machine. The age of branches
/// depends on both.
const CLOCK_SECONDS_MAX: f64 = 5.0;
/// Number of queries after which a connection pool is recognised that executes each query on another connection.
const POOL_LOOKS: usize = 3;

pub(super) async fn check(database: &Postgres) -> Result<Vec<Problem>, Failure> {
    let opened = database.connector.open(None, true).await?;
    let OpenedConnection { client, connection, server, is_replica, .. } = opened;
    // The connection is closed when the checks end.
    let mut problems = tokio::select! {
        problems = look(&client) => problems.map_err(|error| database.failure(&error))?,
        Err(error) = connection => return Err(database.failure(&error)),
    };
    if is_replica {
        let what = format!("{server} is a replica, which can neither prepare nor finish anything");
        let remedy =
            "Give the address of the primary, or those of all servers: postgres://HOST1,HOST2/DATABASE";
        problems.insert(0, problem(what, remedy));
    } else {
        problems.extend(pool(database).await?);
    }
    Ok(problems)
}

async fn look(client: &Client) -> Result<Vec<Problem>, Error> {
    let mut problems = settings(client).await?;
    problems.extend(receipts(client).await?);
    problems.extend(foreign(client).await?);
    Ok(problems)
}

/// Checks for a connection pool that assigns another server connection to a client during the client's connection.
async fn pool(database: &Postgres) -> Result<Option<Problem>, Failure> {
    let direct = "Give Oarlock the address of PostgreSQL itself. Programs can go on using the pool";
    let (one, other) = (database.control.lease().await?, database.control.lease().await?);
    // Sent as separate messages, because a pool keeps the connection for a single message.
    let begun = match one.batch_execute("BEGIN").await {
        Ok(()) => one.batch_execute("ROLLBACK").await,
        refused => refused,
    };
    if let Err(error) = begun {
        let failure = database.failure(&error);
        if !failure.to_string().contains("statement pooling") {
            return Err(failure);
        }
        let what = "The address is that of a connection pool that allows no transactions (pgbouncer: pool_mode = \
                    statement)";
        return Ok(Some(problem(what, "Give the address of PostgreSQL itself, or set pool_mode = session")));
    }
    let is_shared = shares_server_connection(&one, &other).await.map_err(|error| database.failure(&error))?;
    one.give_back();
    other.give_back();
    let what = "The address is that of a connection pool that lends a connection for one transaction at a time \
                (pgbouncer: pool_mode = transaction). When all of them wait for the locks of a branch in doubt, none \
                is left to finish it";
    Ok(is_shared.then(|| problem(what, direct)))
}

/// Returns whether two open connections lead to the same process of the server, or one connection to several processes.
async fn shares_server_connection(one: &PostgresLease, other: &PostgresLease) -> Result<bool, Error> {
    let process = async |lease: &PostgresLease| {
        lease.query_typed_one("SELECT pg_backend_pid()", &[]).await?.try_get::<_, i32>(0)
    };
    for _ in 0..POOL_LOOKS {
        let (first, second, others) = (process(one).await?, process(one).await?, process(other).await?);
        if first != second || second == others {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns notes on the tables that branches write to, receipts included.
pub(super) async fn notes(database: &Postgres) -> Result<Vec<String>, Failure> {
    // Query for triggers that execute NOTIFY. Of Oarlock's own triggers, only one that release 0.2.0 has created may do
    // so.
    const NOTIFIES: &str = "SELECT DISTINCT tgname::text, tgrelid::regclass::text FROM pg_trigger \
        JOIN pg_proc ON pg_proc.oid = tgfoid WHERE NOT tgisinternal AND tgenabled <> 'D' \
        AND prosrc ~* '\\m(pg_)?notify\\M' ORDER BY 2, 1";
    let control = database.control.lease().await?;
    let rows = control.query_typed(NOTIFIES, &[]).await.map_err(|error| database.failure(&error))?;
    let note = |row: &tokio_postgres::Row| {
        let (trigger, table): (String, String) = (row.try_get(0)?, row.try_get(1)?);
        let remedy = match trigger.as_str() {
            "oarlock_outbox_wake" => ". As the table's owner, `oarlock outbox init` corrects this",
            _ => "",
        };
        Ok(format!(
            "The trigger {trigger} executes NOTIFY when {table} changes, so no transaction over several databases can \
             change {table}. PostgreSQL does not prepare transactions that use NOTIFY, LISTEN, temporary tables or \
             cursors WITH HOLD{remedy}"
        ))
    };
    let notes: Result<Vec<String>, Error> = rows.iter().map(note).collect();
    let mut notes = notes.map_err(|error| database.failure(&error))?;
    notes.extend(several_receipts_tables(&control).await.map_err(|error| database.failure(&error))?);
    control.give_back();
    Ok(notes)
}

/// Returns a note if several schemas have a table of receipts. Each process uses the first one on its `search_path`.
async fn several_receipts_tables(client: &Client) -> Result<Option<String>, Error> {
    const SCHEMAS: &str = "SELECT relnamespace::regnamespace::text FROM pg_class \
        WHERE relname = 'oarlock_receipts' AND relkind IN ('r', 'p')";
    let rows = client.query_typed(SCHEMAS, &[]).await?;
    let mut schemas = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<String>, Error>>()?;
    schemas.sort();
    Ok((schemas.len() > 1).then(|| {
        format!(
            "Several schemas have a table {RECEIPTS}: {}. All coordinators, resolvers and agents of one application \
             must have the same one first on their search_path, or they report committed branches as lost",
            schemas.join(", ")
        )
    }))
}

fn problem(what: impl Into<String>, remedy: impl Into<String>) -> Problem {
    Problem { what: what.into(), remedy: remedy.into() }
}

async fn settings(client: &Client) -> Result<Vec<Problem>, Error> {
    const SETTINGS: &str = "SELECT current_setting('max_prepared_transactions')::int, \
        current_setting('max_connections')::int, current_setting('fsync')::bool, \
        clock_timestamp()";
    let asked = SystemTime::now();
    let row = client.query_typed_one(SETTINGS, &[]).await?;
    let answered = SystemTime::now();
    let (prepared, connections): (i32, i32) = (row.try_get(0)?, row.try_get(1)?);
    let mut problems = Vec::new();
    if prepared == 0 {
        let remedy = format!("Set max_prepared_transactions = {connections} and restart PostgreSQL");
        problems
            .push(problem("Prepared transactions are switched off, so every transaction is aborted", remedy));
    } else if prepared < connections {
        let what = format!(
            "Only {prepared} transactions can be prepared at a time, with up to {connections} connections: those \
             beyond are aborted"
        );
        problems.push(problem(
            what,
            format!("Set max_prepared_transactions = {connections} and restart PostgreSQL"),
        ));
    }
    if !row.try_get::<_, bool>(2)? {
        problems.push(problem("With fsync off, a crash of the machine loses votes", "Set fsync = on"));
    }
    let off = seconds_off(row.try_get(3)?, asked, answered);
    if off > CLOCK_SECONDS_MAX {
        let what = format!("The clocks of PostgreSQL and of this machine differ by {off:.0} s");
        problems.push(problem(what, "Synchronize both, for example with chrony"));
    }
    Ok(problems)
}

/// Returns by how many seconds a clock's reading lies outside of the period in which the clock was read.
fn seconds_off(clock: SystemTime, asked: SystemTime, answered: SystemTime) -> f64 {
    let ahead = clock.duration_since(answered).unwrap_or_default();
    let behind = asked.duration_since(clock).unwrap_or_default();
    ahead.max(behind).as_secs_f64()
}

/// Checks that the table of receipts exists, and that this user has the privileges to use it.
async fn receipts(client: &Client) -> Result<Vec<Problem>, Error> {
    // Positions of logs and results of steps need the right to update.
    const RIGHTS: &str = "SELECT format('%I', session_user), right_name \
        FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) right_name \
        WHERE NOT has_table_privilege('oarlock_receipts', right_name)";
    let rows = match client.query_typed(RIGHTS, &[]).await {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
            let what = format!("There is no table {RECEIPTS}, without which nothing can be prepared");
            return Ok(vec![problem(what, "Create it: oarlock atomic init")]);
        }
        rows => rows?,
    };
    let missing: Result<Vec<String>, Error> = rows.iter().map(|row| row.try_get(1)).collect();
    let (missing, Some(row)) = (missing?.join(", "), rows.first()) else { return Ok(Vec::new()) };
    let user: String = row.try_get(0)?;
    let what = format!("The user {user} lacks rights on the table {RECEIPTS}: {missing}");
    Ok(vec![problem(what, format!("GRANT {missing} ON {RECEIPTS} TO {user}"))])
}

/// Finds branches of Oarlock that this user cannot finish on this connection. Branches in other databases may belong to
/// other resources, so they are reported only after they have been prepared for a long time.
async fn foreign(client: &Client) -> Result<Vec<Problem>, Error> {
    const FOREIGN: &str = "SELECT gid, owner::text, database::text, database = current_database(), session_user::text \
        FROM pg_prepared_xacts WHERE gid ~ '^[0-9a-f]{16}:[0-9]+:[0-9]+:[^:]+$' AND CASE \
            WHEN database = current_database() THEN NOT pg_has_role(session_user, owner, \
                CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'MEMBER' ELSE 'SET' END) \
            ELSE prepared < now() - interval '10 s' END ORDER BY gid";
    let mut problems = Vec::new();
    for row in client.query_typed(FOREIGN, &[]).await? {
        let (branch, owner, database): (String, String, String) =
            (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
        let is_here: bool = row.try_get(3)?;
        let user: String = row.try_get(4)?;
        problems.push(if is_here {
            let what = format!("The branch {branch} was prepared by {owner}, and {user} cannot finish it");
            problem(
                what,
                format!("Connect as {owner} wherever these transactions are resolved, as a member of that role, or as a superuser"),
            )
        } else {
            let what = format!(
                "The branch {branch} waits in the database {database}, and can be finished only there"
            );
            problem(what, format!("Name the database {database} as a resource, too"))
        });
    }
    Ok(problems)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_slow_answer_is_no_wrong_clock() {
        let (asked, second) = (SystemTime::now(), Duration::from_secs(1));
        let off = |clock| seconds_off(clock, asked, asked + 3 * second);
        assert!(off(asked + 2 * second) < 0.001);
        assert!((off(asked - 7 * second) - 7.0).abs() < 0.001);
        assert!((off(asked + 12 * second) - 9.0).abs() < 0.001);
    }
}
