//! Table of receipts in PostgreSQL: creates, finds, reads and purges it.

use super::Postgres;
use crate::resource::{Failure, Receipt, Wanted};
use crate::sql::RECEIPTS;
use bytes::Bytes;
use std::time::SystemTime;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Error, Row};

/// Query for the table's name with its schema, according to the connection's `search_path`. Returns no row if the table
/// is missing.
const TABLE_NAME_QUERY: &str = "SELECT format('%I.%I', nspname, relname) FROM pg_class \
    JOIN pg_namespace ON pg_namespace.oid = relnamespace WHERE pg_class.oid = to_regclass('oarlock_receipts')";

pub(super) async fn read(database: &Postgres, wanted: Wanted) -> Result<Vec<Receipt>, Failure> {
    const IDS: &str = "SELECT id, result, at FROM oarlock_receipts WHERE id = ANY($1) ORDER BY id";
    const AFTER: &str = "SELECT id, result, at FROM oarlock_receipts WHERE id > $1 ORDER BY id LIMIT $2";
    let control = database.control.lease().await?;
    let rows = match &wanted {
        Wanted::Ids(ids) => control.query_typed(IDS, &[(ids, Type::VARCHAR_ARRAY)]).await,
        Wanted::After { id, limit } => {
            let limit = i64::try_from(*limit).unwrap_or(i64::MAX);
            control.query_typed(AFTER, &[(id, Type::VARCHAR), (&limit, Type::INT8)]).await
        }
    };
    let receipts = rows.and_then(|rows| rows.iter().map(receipt).collect());
    let receipts = receipts.map_err(|error| database.failure(&error))?;
    control.give_back();
    Ok(receipts)
}

fn receipt(row: &Row) -> Result<Receipt, Error> {
    let result: Option<Vec<u8>> = row.try_get(1)?;
    let at: SystemTime = row.try_get(2)?;
    Ok(Receipt { id: row.try_get(0)?, result: Bytes::from(result.unwrap_or_default()), at })
}

/// Removes receipts, even if transactions are read-only by default.
pub(super) async fn purge(database: &Postgres, ids: &[String]) -> Result<(), Failure> {
    const PURGE: &str = "DELETE FROM oarlock_receipts WHERE id = ANY($1)";
    let (control, begun) = database.control.lease_for("BEGIN READ WRITE").await?;
    let purged = async {
        begun?;
        control.execute_typed(PURGE, &[(&ids, Type::VARCHAR_ARRAY)]).await?;
        control.batch_execute("COMMIT").await
    };
    purged.await.map_err(|error| database.failure(&error))?;
    control.give_back();
    Ok(())
}

/// Returns the table's name with its schema, for programs with another `search_path`.
pub(super) async fn table(database: &Postgres) -> Result<String, Failure> {
    let control = database.control.lease().await?;
    let rows = control.query_typed(TABLE_NAME_QUERY, &[]).await;
    let place = rows.and_then(|rows| rows.first().map(|row| row.try_get(0)).transpose());
    let place = place.map_err(|error| database.failure(&error))?;
    control.give_back();
    place.ok_or_else(|| {
        database.refused(format!("there is no table {RECEIPTS}; create it by `oarlock atomic init`"))
    })
}

/// Creates the table if it is missing. If it exists, the user does not need the privilege to create it.
pub(super) async fn create(database: &Postgres) -> Result<(), Failure> {
    // The lock prevents two programs from creating the table at once. The collation must not depend on the operating
    // system's libraries: if the sort order changed, the index would not find ids any more.
    let create = format!(
        "BEGIN READ WRITE; SELECT pg_advisory_xact_lock(hashtext('{RECEIPTS}')); \
         CREATE TABLE IF NOT EXISTS {RECEIPTS} \
         (id varchar(160) COLLATE \"C\" PRIMARY KEY, result bytea, at timestamptz NOT NULL DEFAULT now()); COMMIT"
    );
    let control = database.control.lease().await?;
    let there = control.query_typed(TABLE_NAME_QUERY, &[]).await.map_err(|error| database.failure(&error))?;
    if there.is_empty()
        && let Err(error) = control.batch_execute(&create).await
    {
        if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) {
            return Err(may_not_create(database, &error).await);
        }
        return Err(database.failure(&error));
    }
    control.give_back();
    Ok(())
}

/// Returns a failure that names the missing privilege, and how to grant it.
async fn may_not_create(database: &Postgres, error: &Error) -> Failure {
    const WHO: &str = "SELECT format('%I', session_user), format('%I', current_schema())";
    let asked = async {
        let control = database.control.lease().await.ok()?;
        let row = control.query_typed_one(WHO, &[]).await.ok()?;
        control.give_back();
        Some((row.try_get::<_, String>(0).ok()?, row.try_get::<_, String>(1).ok()?))
    };
    match asked.await {
        Some((user, schema)) => database.refused(format!(
            "{user} may not create the table {RECEIPTS}. GRANT CREATE ON SCHEMA {schema} TO {user}; or have an \
             administrator run `oarlock atomic init`, and then GRANT SELECT, INSERT, UPDATE, DELETE ON {RECEIPTS} TO \
             {user}"
        )),
        None => database.failure(error),
    }
}
