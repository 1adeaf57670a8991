//! Implements the interface of inbox and outbox for transactions of mysql_async, on MariaDB and MySQL.

use super::{KeepsResults, LocalTransaction, position_of};
use crate::mark::Mark;
use crate::message::Message;
use crate::resource::Failure;
use mysql_async::consts::StatusFlags;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error, ServerError, Transaction};

/// MySQL error `ER_DUP_ENTRY`. `INSERT IGNORE` would avoid it, but also ignore invalid values.
const DUPLICATE: u16 = 1062;
const RECORD: &str = "INSERT INTO oarlock_receipts (id, result, at) VALUES (?, ?, now(6))";
const ADVANCE: &str = "UPDATE oarlock_receipts SET result = ?, at = now(6) WHERE id = ? AND result < ?";
const KEEP: &str = "UPDATE oarlock_receipts SET result = ? WHERE id = ?";
// With the lock, the query reads the current row instead of the snapshot from the beginning of the transaction.
const RESULT: &str = "SELECT result FROM oarlock_receipts WHERE id = ? LOCK IN SHARE MODE";
const POSITION: &str = "SELECT result FROM oarlock_receipts WHERE id = ?";
// Inserts a message. An empty id is replaced by a random one here, because MariaDB's own random ids are similar to each
// other.
const SEND: &str = "INSERT INTO oarlock_outbox (id, topic, ordering_key, headers, body) \
    VALUES (coalesce(nullif(?, ''), cast(uuid() AS char)), ?, ?, ?, ?)";

impl LocalTransaction for Transaction<'_> {
    async fn record(&mut self, mark: &Mark) -> Result<bool, Failure> {
        let Some(position) = mark.position() else { return insert(self, mark, None).await };
        if advance(self, mark, position).await? || insert(self, mark, Some(position)).await? {
            return Ok(true);
        }
        // The row exists already. If another transaction has just written it, it may contain a lower position.
        advance(self, mark, position).await
    }

    async fn position(&mut self, mark: &Mark) -> Result<Option<u64>, Failure> {
        Ok(position_of(find(self, POSITION, mark).await?))
    }

    async fn send(&mut self, message: &Message) -> Result<(), Failure> {
        message.checked()?;
        let Message { id, topic, key, body, .. } = message;
        let sent = self.exec_drop(SEND, (id, topic, key, message.headers_text(), body.as_ref())).await;
        sent.map_err(|error| failure_at(self, &error))
    }

    async fn commit(mut self) -> Result<(), Failure> {
        // A deadlock rolls the transaction back. If the application ignored the error, COMMIT would succeed without
        // committing anything.
        if !is_open(&self) {
            // After an error that the application ignored, the driver does not know the transaction's status. This
            // statement makes the server send it.
            let asked = self.query_drop("DO 0").await;
            asked.map_err(|error| failure_at(&self, &error))?;
        }
        if !is_open(&self) {
            let reason =
                "the transaction was ended before its commit, by a deadlock or by a statement".to_owned();
            return Err(Failure::Refused { resource: server_name(&self).to_owned(), reason });
        }
        let server = server_name(&self);
        Transaction::commit(self).await.map_err(|error| failure(server, &error))
    }

    async fn roll_back(self) -> Result<(), Failure> {
        let server = server_name(&self);
        self.rollback().await.map_err(|error| failure(server, &error))
    }
}

impl KeepsResults for Transaction<'_> {
    async fn keep(&mut self, mark: &Mark, result: &[u8]) -> Result<(), Failure> {
        let kept = self.exec_drop(KEEP, (result, mark.id().as_bytes())).await;
        kept.map_err(|error| failure_at(self, &error))
    }

    async fn result(&mut self, mark: &Mark) -> Result<Option<Vec<u8>>, Failure> {
        find(self, RESULT, mark).await
    }
}

/// Returns whether a transaction is open, by the status in the server's last response.
fn is_open(connection: &Conn) -> bool {
    let last = connection.last_ok_packet();
    last.is_some_and(|said| said.status_flags().contains(StatusFlags::SERVER_STATUS_IN_TRANS))
}

/// Reads a column from a receipt, by one of the queries above.
async fn find(tx: &mut Transaction<'_>, query: &str, mark: &Mark) -> Result<Option<Vec<u8>>, Failure> {
    let found: Result<Option<Option<Vec<u8>>>, Error> = tx.exec_first(query, (mark.id().as_bytes(),)).await;
    found.map(Option::flatten).map_err(|error| failure_at(tx, &error))
}

async fn insert(tx: &mut Transaction<'_>, mark: &Mark, position: Option<[u8; 8]>) -> Result<bool, Failure> {
    match tx.exec_drop(RECORD, (mark.id().as_bytes(), position.map(Vec::from))).await {
        Ok(()) => Ok(true),
        Err(Error::Server(said)) if said.code == DUPLICATE => Ok(false),
        Err(error) => Err(failure_at(tx, &error)),
    }
}

/// Raises the position in a receipt. The number of changed rows does not depend on the connection's settings, because
/// the position differs.
async fn advance(tx: &mut Transaction<'_>, mark: &Mark, position: [u8; 8]) -> Result<bool, Failure> {
    let advanced = tx.exec_drop(ADVANCE, (&position[..], mark.id().as_bytes(), &position[..])).await;
    advanced.map_err(|error| failure_at(tx, &error))?;
    Ok(tx.affected_rows() == 1)
}

/// Returns the name of the server behind a connection. MariaDB has had version 10 since 2012, and MySQL has 8 and 9.
pub(crate) fn server_name(connection: &Conn) -> &'static str {
    if connection.server_version().0 >= 10 { "MariaDB" } else { "MySQL" }
}

/// Error codes that are temporary.
const TEMPORARY: [u16; 21] = [
    1020, // changed since it was read (MariaDB with `innodb_snapshot_isolation`)
    1021, // disk full
    1037, // out of memory
    1038, // out of memory for sorting
    1041, // out of memory
    1114, // table full, which means a full disk in InnoDB
    1135, // no thread for the connection
    1203, // too many connections of this user
    1205, // lock wait timeout
    1206, // too many locks
    1226, // hourly limit of this user reached
    1290, // read-only: a replica, or a primary during a failover
    1317, // interrupted: the server stops, or the statement was killed
    1792, // read-only transaction, also by `transaction_read_only`
    1836, // read-only
    1927, // connection killed
    3024, // time limit of a statement
    3169, // session killed
    3572, // lock not available with NOWAIT
    3989, // read-only schema
    4031, // connection was idle for too long
];

/// Error code of a read-only server. The server also sends it for other options than `read_only`.
const PREVENTED_BY_OPTION: u16 = 1290;

fn is_temporary_refusal(said: &ServerError) -> bool {
    // Classes of the SQL standard: connection errors, and transactions that were rolled back to resolve a conflict.
    let is_of_class = ["08", "40"].iter().any(|class| said.state.starts_with(class));
    let is_other_option = said.code == PREVENTED_BY_OPTION && !said.message.contains("read-only");
    (is_of_class || TEMPORARY.contains(&said.code)) && !is_other_option
}

pub(super) fn is_temporary(error: &Error) -> bool {
    match error {
        Error::Server(said) => is_temporary_refusal(said),
        Error::Io(_) => true,
        Error::Driver(error) => matches!(
            error,
            DriverError::ConnectionClosed
                | DriverError::PoolDisconnected
                | DriverError::PacketOutOfOrder
                | DriverError::UnexpectedPacket { .. }
        ),
        Error::Other(_) | Error::Url(_) => false,
    }
}

/// Classifies an error of a connection by whether another attempt may succeed.
fn failure_at(connection: &Conn, error: &Error) -> Failure {
    failure(server_name(connection), error)
}

/// Classifies an error by whether another attempt may succeed. `server` names the server in the message.
pub(crate) fn failure(server: &str, error: &Error) -> Failure {
    let resource = server.to_owned();
    match error {
        Error::Server(said) => {
            let reason = format!("{} ({})", said.message, said.code);
            if is_temporary_refusal(said) {
                Failure::Unreachable { resource, reason }
            } else {
                Failure::Refused { resource, reason }
            }
        }
        error => Failure::Unreachable { resource, reason: error.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_final(code: u16, state: &str, message: &str) -> bool {
        let said = ServerError { code, state: state.to_owned(), message: message.to_owned() };
        matches!(failure("MySQL", &Error::Server(said)), Failure::Refused { .. })
    }

    #[test]
    fn only_refusals_that_last_are_final() {
        for (code, state) in [
            (1205, "HY000"),
            (1213, "40001"),
            (1053, "08S01"),
            (1040, "08004"),
            (3101, "40000"),
            (4031, "HY000"),
        ] {
            assert!(!is_final(code, state, ""), "{code}");
        }
        for (code, state) in [(1062, "23000"), (1142, "42000"), (1146, "42S02"), (1064, "42000")] {
            assert!(is_final(code, state, ""), "{code}");
        }
        let prevented =
            "The MySQL server is running with the --read-only option so it cannot execute this statement";
        assert!(!is_final(1290, "HY000", prevented));
        assert!(is_final(1290, "HY000", &prevented.replace("read-only", "secure-file-priv")));
    }
}
