//! Outbox in a PostgreSQL database.

use super::kept::{self, KEPT_END};
use super::portable_sql::{
    PortableSql, SqlDialect, SqlParameter, SqlRow, key_rows, refuse_replica, remove_by_id,
};
use super::table::{
    EntryFilter, IS_NEW, IS_TRIED, IS_UNSENT, KeyRows, OutboxEntry, PAGE_BYTES, RIGHTS, Refusal, Row,
    Setback, Table, limit, message, no_right, no_table,
};
use crate::local::postgres_failure as failure;
use crate::postgres::PostgresConnector;
use crate::resource::{Failure, Problem};
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, NoTls};

/// Interval between queries for new rows. There is no trigger that would wake the relay by NOTIFY, because PostgreSQL
/// cannot prepare a transaction that has executed NOTIFY. Messages could then not be part of a transaction over several
/// databases.
const LOOK: Duration = Duration::from_millis(100);
/// Interval between searches for a trigger that an older release of Oarlock has created.
const RENEW: Duration = Duration::from_secs(60);

const TABLE: &str = "SELECT to_regclass('oarlock_outbox') IS NOT NULL";
// Creates the table. Its autovacuum settings have dead rows removed early, because their index entries slow down each
// query.
const CREATE: &str = "
    SELECT pg_advisory_xact_lock(hashtext('oarlock_outbox'));
    CREATE TABLE IF NOT EXISTS oarlock_outbox (
        number bigserial PRIMARY KEY,
        id varchar(255) NOT NULL DEFAULT gen_random_uuid()::text,
        topic varchar(255) NOT NULL,
        ordering_key varchar(255),
        headers text NOT NULL DEFAULT '{}',
        body bytea NOT NULL,
        at timestamptz NOT NULL DEFAULT now(),
        attempts integer NOT NULL DEFAULT 0,
        reason text,
        aside boolean NOT NULL DEFAULT false
    ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
";
/// Query for triggers on the table whose functions execute NOTIFY, and whether each function is the one that Oarlock
/// 0.2.0 has created.
const NOTIFYING: &str = "SELECT t.tgname::text, p.proname = 'oarlock_outbox_wake' FROM pg_trigger t \
    JOIN pg_proc p ON p.oid = t.tgfoid WHERE t.tgrelid = to_regclass('oarlock_outbox') AND NOT t.tgisinternal \
    AND t.tgenabled <> 'D' AND p.prosrc ~* 'notify'";
/// Statement that replaces the function by one without NOTIFY. Unlike removing the trigger, it needs no lock on the
/// table.
const RENEWED: &str = "CREATE OR REPLACE FUNCTION oarlock_outbox_wake() RETURNS trigger LANGUAGE plpgsql AS \
    $$ BEGIN RETURN NULL; END $$";
const COLUMNS: &str = "number, id, topic, ordering_key, headers, body, attempts";
const KEYS: &str = "(ordering_key IS NULL OR ordering_key <> ALL ($2))";
const IS_IN_RECOVERY: &str = "pg_is_in_recovery()::int::bigint";
// Finds an enabled subscription that fills Oarlock's tables. A database that also publishes them may be one of two
// primaries. Before PostgreSQL 14, only the view `pg_stat_subscription` shows every user the ids.
const SUBSCRIPTION: &str = "SELECT min(s.subname::text) FROM pg_subscription_rel r \
    JOIN pg_stat_subscription named ON named.subid = r.srsubid \
    JOIN pg_subscription s ON s.subname = named.subname \
    JOIN pg_database d ON d.oid = s.subdbid AND d.datname = current_database() \
    WHERE s.subenabled AND r.srrelid IN (to_regclass('oarlock_outbox'), to_regclass('oarlock_receipts')) \
    AND NOT EXISTS (SELECT FROM pg_publication_tables WHERE tablename IN ('oarlock_outbox', 'oarlock_receipts'))";
const REMOVE: &str = "DELETE FROM oarlock_outbox WHERE number = ANY ($1)";
const REFUSE: &str =
    "UPDATE oarlock_outbox SET attempts = attempts + 1, reason = $2, aside = $3 WHERE number = $1";
const NOTE: &str = "UPDATE oarlock_outbox AS o SET attempts = o.attempts + n.counted, reason = n.reason, aside = n.aside \
    FROM unnest($1, $2, $3, $4, $5) AS n (number, counted, reason, aside, id) \
    WHERE o.number = n.number AND (n.id IS NULL OR o.id = n.id)";
const REFUSED: &str = "SELECT number, id, topic, attempts, coalesce(reason, ''), aside FROM oarlock_outbox \
    WHERE attempts > 0 ORDER BY number LIMIT $1";
const REVIVE: &str =
    "UPDATE oarlock_outbox SET attempts = 0, reason = NULL, aside = false WHERE number = $1 AND aside";
const DISCARD: &str = "DELETE FROM oarlock_outbox WHERE number = $1 AND aside";

/// Outbox in PostgreSQL 14 or later. Clones share a connection.
#[derive(Clone)]
pub struct PostgresOutbox {
    database: DatabaseAccess,
    client: Arc<Mutex<Option<Arc<Client>>>>,
    /// Connection to a replica, for reading marks.
    replica: Arc<Mutex<Option<Arc<Client>>>>,
    renewed: Arc<Mutex<Option<Instant>>>,
}

/// Way to connect to the database.
#[derive(Clone)]
enum DatabaseAccess {
    WithoutTls(Box<Config>),
    Connector(Box<PostgresConnector>),
}

type SqlValues<'a> = [(&'a (dyn ToSql + Sync), Type)];

impl PostgresOutbox {
    /// Creates an outbox for this database. It opens its own connection, without TLS.
    pub fn new(config: Config) -> Self {
        Self::reached(DatabaseAccess::WithoutTls(Box::new(config)))
    }

    /// Creates an outbox for the connector's database. Uses TLS if the connector's address demands it.
    pub fn with_connector(connector: PostgresConnector) -> Self {
        Self::reached(DatabaseAccess::Connector(Box::new(connector)))
    }

    fn reached(database: DatabaseAccess) -> Self {
        Self { database, client: Arc::default(), replica: Arc::default(), renewed: Arc::default() }
    }

    /// Returns the connection, or opens a new one if it was lost.
    async fn client(&self) -> Result<Arc<Client>, Failure> {
        let mut client = self.client.lock().await;
        if let Some(open) = client.as_ref().filter(|client| !client.is_closed()) {
            return Ok(open.clone());
        }
        // The client also notices when the connection ends.
        let opened = match &self.database {
            DatabaseAccess::WithoutTls(config) => {
                let (opened, connection) = config.connect(NoTls).await.map_err(failure)?;
                tokio::spawn(async move { connection.await.ok() });
                opened
            }
            DatabaseAccess::Connector(connector) => {
                let (opened, connection) = connector.connect().await?;
                tokio::spawn(async move { connection.await.ok() });
                opened
            }
        };
        Ok(client.insert(Arc::new(opened)).clone())
    }

    /// Returns a connection to the primary, or else to a replica.
    async fn client_of_any(&self) -> Result<Arc<Client>, Failure> {
        let DatabaseAccess::Connector(connector) = &self.database else { return self.client().await };
        for known in [&self.client, &self.replica] {
            if let Some(open) = known.lock().await.clone().filter(|client| !client.is_closed()) {
                return Ok(open);
            }
        }
        let (opened, connection, is_replica) = connector.connect_to_any().await?;
        tokio::spawn(async move { connection.await.ok() });
        let opened = Arc::new(opened);
        // Another of several hosts may become the primary, so a replica among them is not remembered.
        if !(is_replica && connector.has_several_hosts()) {
            let known = if is_replica { &self.replica } else { &self.client };
            *known.lock().await = Some(opened.clone());
        }
        Ok(opened)
    }

    async fn execute(&self, sql: &str, values: &SqlValues<'_>) -> Result<u64, Failure> {
        self.client().await?.execute_typed(sql, values).await.map_err(failure)
    }

    async fn query(&self, sql: &str, values: &SqlValues<'_>) -> Result<Vec<tokio_postgres::Row>, Failure> {
        self.client().await?.query_typed(sql, values).await.map_err(failure)
    }

    /// Reads the first rows that meet a condition, up to the number and the size in bytes of a page.
    async fn first(&self, condition: &str, values: &SqlValues<'_>, most: usize) -> Result<Vec<Row>, Failure> {
        // PostgreSQL stores large bodies outside of the row, and can read their length without reading them.
        let query = format!(
            "SELECT {COLUMNS} FROM (SELECT *, sum(octet_length(body)) OVER (ORDER BY number ROWS UNBOUNDED PRECEDING) \
             - octet_length(body) AS ahead FROM (SELECT {COLUMNS} FROM oarlock_outbox WHERE {condition} \
             ORDER BY number LIMIT {}) AS first) AS page WHERE ahead < {PAGE_BYTES} ORDER BY number",
            limit(most)
        );
        let row = |row: &tokio_postgres::Row| {
            let attempts: i32 = row.get(6);
            let message = message(row.get(1), row.get(2), row.get(3), row.get(5));
            Row::new(row.get(0), attempts.try_into().unwrap_or(0), message, row.get(4))
        };
        Ok(self.query(&query, values).await?.iter().map(row).collect())
    }

    async fn behind(
        &self,
        condition: &str,
        after: i64,
        without: &[String],
        most: usize,
    ) -> Result<Vec<Row>, Failure> {
        let after = after.max(KEPT_END);
        let values: [(&(dyn ToSql + Sync), Type); 2] = [(&after, Type::INT8), (&without, Type::TEXT_ARRAY)];
        self.first(&format!("number > $1 AND {KEYS} AND {condition}"), &values, most).await
    }

    async fn entries(&self, condition: &str, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        let after = after.max(KEPT_END);
        let query = format!(
            "SELECT number, id, topic, ordering_key, at, attempts, reason, aside FROM oarlock_outbox \
             WHERE number > $1 AND {condition} ORDER BY number LIMIT $2"
        );
        let rows = self.query(&query, &[(&after, Type::INT8), (&limit(most), Type::INT8)]).await?;
        let entry = |row: &tokio_postgres::Row| {
            let attempts: i32 = row.get(5);
            OutboxEntry {
                number: row.get(0),
                id: row.get(1),
                topic: row.get(2),
                key: row.get(3),
                // `None` for `infinity` and for dates BC.
                since: row.try_get(4).ok(),
                attempts: attempts.try_into().unwrap_or(0),
                reason: row.get(6),
                is_aside: row.get(7),
            }
        };
        Ok(rows.iter().map(entry).collect())
    }

    /// Disables NOTIFY in triggers of Oarlock 0.2.0, and returns the other triggers that prevent messages in
    /// transactions over several databases.
    async fn notifying(&self) -> Result<Vec<String>, Failure> {
        let mut others = Vec::new();
        for row in self.query(NOTIFYING, &[]).await? {
            let (name, is_own): (String, bool) = (row.get(0), row.get(1));
            // Only the owner of the function can replace it.
            if !is_own || self.execute(RENEWED, &[]).await.is_err() {
                others.push(name);
            }
        }
        Ok(others)
    }

    /// Records setbacks. A setback with a message id changes only a row with that id.
    async fn write_setbacks(&self, setbacks: Vec<(Setback, Option<String>)>) -> Result<(), Failure> {
        let numbers: Vec<i64> = setbacks.iter().map(|(setback, _)| setback.number).collect();
        let counted: Vec<i32> = setbacks.iter().map(|(setback, _)| i32::from(setback.is_counted)).collect();
        let reasons: Vec<&str> = setbacks.iter().map(|(setback, _)| setback.reason.as_str()).collect();
        let aside: Vec<bool> = setbacks.iter().map(|(setback, _)| setback.is_aside).collect();
        let ids: Vec<Option<&str>> = setbacks.iter().map(|(_, id)| id.as_deref()).collect();
        let values: [(&(dyn ToSql + Sync), Type); 5] = [
            (&numbers, Type::INT8_ARRAY),
            (&counted, Type::INT4_ARRAY),
            (&reasons, Type::TEXT_ARRAY),
            (&aside, Type::BOOL_ARRAY),
            (&ids, Type::TEXT_ARRAY),
        ];
        self.execute(NOTE, &values).await.map(|_| ())
    }
}

#[async_trait]
impl Table for PostgresOutbox {
    async fn init(&self) -> Result<(), Failure> {
        if !self.exists().await? {
            let created = self.client().await?.batch_execute(CREATE).await.map_err(failure);
            created.map_err(|refusal| match refusal {
                Failure::Refused { resource, reason } if reason.contains("42501") => {
                    let remedy = "GRANT CREATE ON SCHEMA public TO this user, or have the schema's owner create the table";
                    Failure::Refused { resource, reason: format!("{reason}. {remedy}") }
                }
                other => other,
            })?;
        }
        self.notifying().await.map(|_| ())
    }

    async fn exists(&self) -> Result<bool, Failure> {
        Ok(self.query(TABLE, &[]).await?.iter().all(|row| row.get(0)))
    }

    async fn page(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.behind("NOT aside", after, without, most).await
    }

    async fn new_rows(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.behind(IS_NEW, after, without, most).await
    }

    async fn unsent(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.behind(IS_UNSENT, after, without, most).await
    }

    async fn key_rows(&self, keys: &[String], last: i64) -> Result<BTreeMap<String, KeyRows>, Failure> {
        key_rows(self, keys, last).await
    }

    fn can_hold_keys(&self) -> bool {
        true
    }

    async fn tried(&self, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        let mut renewed = self.renewed.lock().await;
        if renewed.is_none_or(|renewed| renewed.elapsed() > RENEW) {
            *renewed = Some(Instant::now());
            self.notifying().await?;
        }
        self.entries(IS_TRIED, after, most).await
    }

    async fn rows(&self, numbers: &[i64]) -> Result<Vec<Row>, Failure> {
        self.first("NOT aside AND number = ANY ($1)", &[(&numbers, Type::INT8_ARRAY)], numbers.len()).await
    }

    async fn remove(&self, numbers: &[i64]) -> Result<(), Failure> {
        self.execute(REMOVE, &[(&numbers, Type::INT8_ARRAY)]).await.map(|_| ())
    }

    async fn keep(&self, numbers: &[i64]) -> Result<(), Failure> {
        kept::keep(self, numbers).await
    }

    async fn drop_kept(&self, age: Duration) -> Result<bool, Failure> {
        kept::drop_old(self, age).await
    }

    async fn refuse(&self, number: i64, reason: &str, is_aside: bool) -> Result<(), Failure> {
        let values: [(&(dyn ToSql + Sync), Type); 3] =
            [(&number, Type::INT8), (&reason, Type::TEXT), (&is_aside, Type::BOOL)];
        self.execute(REFUSE, &values).await.map(|_| ())
    }

    async fn note(&self, setbacks: &[Setback]) -> Result<(), Failure> {
        self.write_setbacks(setbacks.iter().map(|setback| (setback.clone(), None)).collect()).await
    }

    async fn remove_by_id(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        remove_by_id(self, rows).await
    }

    async fn keep_by_id(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        kept::keep_by_id(self, rows).await
    }

    async fn note_by_id(&self, setbacks: &[(Setback, String)]) -> Result<(), Failure> {
        self.write_setbacks(setbacks.iter().cloned().map(|(setback, id)| (setback, Some(id))).collect()).await
    }

    async fn disconnect(&self) {
        for known in [&self.client, &self.replica] {
            // Whoever has the lock is opening a new connection.
            drop(known.try_lock().map(|mut client| client.take()));
        }
    }

    async fn wait(&self, most: Duration) {
        tokio::time::sleep(most.min(LOOK)).await;
    }

    async fn refused(&self, most: usize) -> Result<Vec<Refusal>, Failure> {
        let rows = self.query(REFUSED, &[(&limit(most), Type::INT8)]).await?;
        let refusal = |row: &tokio_postgres::Row| {
            let attempts: i32 = row.get(3);
            Refusal {
                number: row.get(0),
                id: row.get(1),
                topic: row.get(2),
                attempts: attempts.try_into().unwrap_or(0),
                reason: row.get(4),
                is_aside: row.get(5),
            }
        };
        Ok(rows.iter().map(refusal).collect())
    }

    async fn list(&self, filter: EntryFilter, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        self.entries(filter.condition(), after, most).await
    }

    async fn revive(&self, number: i64) -> Result<bool, Failure> {
        Ok(self.execute(REVIVE, &[(&number, Type::INT8)]).await? == 1)
    }

    async fn discard(&self, number: i64) -> Result<bool, Failure> {
        Ok(self.execute(DISCARD, &[(&number, Type::INT8)]).await? == 1)
    }

    async fn check_primary(&self) -> Result<(), Failure> {
        // An address with several hosts must lead to its primary.
        self.client().await?;
        refuse_replica(self).await
    }

    async fn check(&self) -> Result<Vec<Problem>, Failure> {
        if !self.exists().await? {
            return Ok(vec![no_table()]);
        }
        if let Some(reason) = self.replica_reason().await? {
            let remedy = "Give the address of the primary".to_owned();
            return Ok(vec![Problem {
                what: format!("No relay sends from this database, because {reason}"),
                remedy,
            }]);
        }
        let mut problems = Vec::new();
        for (right, statement) in RIGHTS {
            match self.execute(statement, &[]).await {
                Err(Failure::Refused { reason, .. }) => problems.push(no_right(right, &reason)),
                other => drop(other?),
            }
        }
        for trigger in self.notifying().await? {
            let what = format!(
                "The trigger {trigger} of oarlock_outbox does NOTIFY, after which PostgreSQL prepares no transaction: \
                 messages cannot go with transactions over several databases"
            );
            let remedy = format!("As the table's owner: DROP TRIGGER {trigger:?} ON oarlock_outbox");
            problems.push(Problem { what, remedy });
        }
        Ok(problems)
    }
}

#[async_trait]
impl PortableSql for PostgresOutbox {
    fn dialect(&self) -> &'static SqlDialect {
        &SqlDialect {
            now: "now()",
            now_ms: "(extract(epoch FROM now()) * 1000)::bigint",
            at_ms: "(extract(epoch FROM at) * 1000)::bigint",
            key: "ordering_key",
            id: "id",
            insert_if_absent: ("INSERT", "ON CONFLICT DO NOTHING"),
        }
    }

    async fn replica_reason(&self) -> Result<Option<String>, Failure> {
        let rows = match self.select_on_any(&format!("SELECT {IS_IN_RECOVERY}, ({SUBSCRIPTION})")).await {
            // Some installations hide these catalogs.
            Err(Failure::Refused { .. }) => {
                self.select_on_any(&format!("SELECT {IS_IN_RECOVERY}, ''")).await?
            }
            rows => rows?,
        };
        Ok(match rows.first().map(|row| (row.number(0), row.text(1))) {
            None | Some((0, "")) => None,
            Some((0, name)) => {
                Some(format!("it is a logical replica. To promote it, disable the subscription {name}"))
            }
            Some(_) => Some("it is a read-only replica. Promote it first".to_owned()),
        })
    }

    async fn change(&self, sql: &str, parameters: &[SqlParameter]) -> Result<u64, Failure> {
        self.execute(&with_numbered_parameters(sql), &typed(parameters)).await
    }

    async fn select(&self, sql: &str, parameters: &[SqlParameter]) -> Result<Vec<SqlRow>, Failure> {
        let rows = self.query(&with_numbered_parameters(sql), &typed(parameters)).await?;
        rows.iter().map(row_texts).collect()
    }

    async fn select_on_any(&self, sql: &str) -> Result<Vec<SqlRow>, Failure> {
        self.client_of_any()
            .await?
            .query_typed(sql, &[])
            .await
            .map_err(failure)?
            .iter()
            .map(row_texts)
            .collect()
    }
}

fn row_texts(row: &tokio_postgres::Row) -> Result<SqlRow, Failure> {
    let texts = (0..row.len()).map(|column| column_text(row, column).map(Option::unwrap_or_default));
    texts.collect::<Result<_, _>>().map(SqlRow).map_err(failure)
}

/// Replaces each `?` by `$1`, `$2` and so on.
fn with_numbered_parameters(sql: &str) -> String {
    let part = |(number, text)| if number == 0 { String::from(text) } else { format!("${number}{text}") };
    sql.split('?').enumerate().map(part).collect()
}

fn typed(parameters: &[SqlParameter]) -> Vec<(&(dyn ToSql + Sync), Type)> {
    let typed = parameters.iter().map(|parameter| match parameter {
        SqlParameter::Text(text) => (text as &(dyn ToSql + Sync), Type::TEXT),
        SqlParameter::Bytes(bytes) => (bytes as &(dyn ToSql + Sync), Type::BYTEA),
    });
    typed.collect()
}

fn column_text(row: &tokio_postgres::Row, column: usize) -> Result<Option<String>, tokio_postgres::Error> {
    Ok(match *row.columns()[column].type_() {
        Type::INT8 => row.try_get::<_, Option<i64>>(column)?.map(|number| number.to_string()),
        Type::INT4 => row.try_get::<_, Option<i32>>(column)?.map(|number| number.to_string()),
        Type::BYTEA => {
            row.try_get::<_, Option<&[u8]>>(column)?.map(|bytes| String::from_utf8_lossy(bytes).into_owned())
        }
        _ => row.try_get(column)?,
    })
}
