//! Finishes prepared branches, and collects evidence of their state.

use super::Postgres;
use crate::id::{BranchName, Domain};
use crate::resource::{Branch, Decision, Evidence, Failure, Finished, OtherPrepared};
use crate::sql::name_for_sql;
use std::collections::HashSet;
use std::time::SystemTime;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error, Row};

/// Commits or rolls back a prepared branch. If that fails, the returned result is based on evidence.
pub(super) async fn finish(
    database: &Postgres,
    branch: &BranchName,
    decision: Decision,
) -> Result<Finished, Failure> {
    let name = name_for_sql(branch, database.connector.describe())?;
    let end = match decision {
        Decision::Commit => format!("COMMIT PREPARED '{name}'"),
        Decision::Abort => format!("ROLLBACK PREPARED '{name}'"),
    };
    let (control, ended) = database.control.lease_for(&end).await?;
    let Err(refusal) = ended else {
        control.give_back();
        return Ok(Finished::Done);
    };
    if refusal.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE)
        && end_as_owner(database, &name, &end).await?
    {
        control.give_back();
        return Ok(Finished::Done);
    }

    let found = evidence(&control, std::slice::from_ref(branch)).await;
    let found = found.map_err(|error| database.failure(&error))?;
    control.give_back();
    // These errors are temporary: another process is finishing the branch now, or it was prepared after the attempt.
    let passing = [&SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, &SqlState::UNDEFINED_OBJECT];
    match (found.first(), decision) {
        (Some(Evidence::Prepared), _) if refusal.code().is_some_and(|code| passing.contains(&code)) => {
            Ok(Finished::Busy)
        }
        (Some(Evidence::Prepared), _) => Err(database.failure(&refusal)),
        (Some(Evidence::Committed), Decision::Commit) => Ok(Finished::Done),
        (Some(Evidence::Committed), Decision::Abort) => {
            Err(database.refused(format!("{name} was committed, against the decision")))
        }
        (_, _) if refusal.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(Finished::Missing),
        // The branch is in another database of this server.
        (_, _) => Err(database.failure(&refusal)),
    }
}

/// Executes `end` in the role that owns the branch, and returns whether that has succeeded. PostgreSQL demands that very
/// role: being its member is not enough.
async fn end_as_owner(database: &Postgres, name: &str, end: &str) -> Result<bool, Failure> {
    const SET_ROLE: &str = "SELECT set_config('role', owner::text, false) FROM pg_prepared_xacts \
        WHERE gid = $1 AND database = current_database()";

    // `end` cannot run in a transaction, so the role stays set. Therefore the connection is not given back, and one that
    // pgbouncer would lend to others is not used. Only connections for work can tell that.
    let (connection, _) = database.work.lease_for("").await?;
    if connection.is_shared {
        return Ok(false);
    }
    let has_role = connection.query_typed(SET_ROLE, &[(&name, Type::TEXT)]).await.is_ok();
    Ok(has_role && connection.batch_execute(end).await.is_ok())
}

/// Collects evidence of the state of some branches. The list of prepared branches is read first, so that a branch that
/// is committed between the two reads is found by its receipt. This needs two statements, because a single one would
/// see the receipts as they were when it began.
pub(super) async fn evidence(control: &Client, branches: &[BranchName]) -> Result<Vec<Evidence>, Error> {
    const PREPARED: &str =
        "SELECT gid FROM pg_prepared_xacts WHERE gid = ANY($1) AND database = current_database()";
    const COMMITTED: &str = "SELECT id FROM oarlock_receipts WHERE id = ANY($1)";
    let names: Vec<String> = branches.iter().map(ToString::to_string).collect();
    let found = async |query| {
        let rows = control.query_typed(query, &[(&names, Type::VARCHAR_ARRAY)]).await?;
        rows.iter().map(|row| row.try_get(0)).collect::<Result<HashSet<String>, Error>>()
    };
    let prepared = found(PREPARED).await?;
    let committed = found(COMMITTED).await?;
    let judge = |name: &String| match () {
        () if prepared.contains(name) => Evidence::Prepared,
        () if committed.contains(name) => Evidence::Committed,
        () => Evidence::Absent,
    };
    Ok(names.iter().map(judge).collect())
}

/// Lists the prepared branches of a domain in this database. Transactions with other names are left out.
pub(super) async fn prepared(control: &Client, domain: Domain) -> Result<Vec<Branch>, Error> {
    const ALL: &str = "SELECT gid, prepared FROM pg_prepared_xacts \
        WHERE starts_with(gid, $1) AND database = current_database() ORDER BY gid";
    let rows = control.query_typed(ALL, &[(&format!("{domain}:"), Type::TEXT)]).await?;
    let mut branches = Vec::with_capacity(rows.len());
    for row in rows {
        let (name, since): (String, SystemTime) = (row.try_get(0)?, row.try_get(1)?);
        branches.extend(name.parse().ok().map(|name| Branch { name, since: Some(since) }));
    }
    Ok(branches)
}

/// Lists the prepared transactions in this database that do not belong to this domain.
pub(super) async fn prepared_by_others(
    control: &Client,
    domain: Domain,
) -> Result<Vec<OtherPrepared>, Error> {
    const OTHERS: &str = "SELECT gid, owner::text, prepared FROM pg_prepared_xacts \
        WHERE NOT starts_with(gid, $1) AND database = current_database() ORDER BY prepared";
    let rows = control.query_typed(OTHERS, &[(&format!("{domain}:"), Type::TEXT)]).await?;
    let read = |row: &Row| {
        Ok(OtherPrepared {
            name: row.try_get(0)?,
            owner: Some(row.try_get(1)?),
            since: Some(row.try_get(2)?),
        })
    };
    rows.iter().map(read).collect()
}
