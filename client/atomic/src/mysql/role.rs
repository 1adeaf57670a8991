//! Finds out whether a server of MariaDB or MySQL is a replica. Unlike those of PostgreSQL, its replicas accept writes
//! unless somebody sets `read_only`.

use super::connections::is_away;
use crate::local::mysql_server_name;
use crate::resource::Problem;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};

/// Query for the settings that tell about the role. Newer versions return `OFF` for `read_only`, others 0.
const SETTINGS: &str = "SELECT concat(@@global.read_only) NOT IN ('0', 'OFF'), coalesce(DATABASE(), '')";
/// First version of MySQL that says `REPLICA` for `SLAVE`.
const MYSQL_SAYS_REPLICA_FROM: (u16, u16, u16) = (8, 0, 22);
/// Columns of the replication status that list what is replicated. If all are empty, everything is.
const FILTER_COLUMNS: [&str; 3] = ["Replicate_Do_DB", "Replicate_Do_Table", "Replicate_Wild_Do_Table"];

/// Role that the option `primary` in the address of a database declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeclaredRole {
    /// The server is a primary whenever it is writable, even if it replicates from another one.
    Primary,
    /// The server is a replica whenever it replicates, even if it is writable.
    ByReplication,
    /// A writable server is used as a primary, because two primaries may replicate from each other. Checks warn of it.
    Unknown,
}

/// Role of a server for the current database.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MySqlRole {
    Primary,
    ReadOnly,
    /// A writable server that receives or applies the changes of this source.
    WritableReplica(String),
    /// A writable server that replicates, and whose address does not say what that means.
    Ambiguous,
    /// A writable server whose replication status this user may not read.
    Hidden,
}

impl MySqlRole {
    pub(crate) async fn read(connection: &mut Conn, declared: DeclaredRole) -> Result<Self, Error> {
        let settings: Option<(bool, String)> = connection.query_first(SETTINGS).await?;
        let (is_read_only, database) = settings.unwrap_or_default();
        if is_read_only {
            return Ok(Self::ReadOnly);
        }
        if declared == DeclaredRole::Primary {
            return Ok(Self::Primary);
        }
        Ok(match by_replication_status(connection, &database).await? {
            Self::WritableReplica(_) if declared == DeclaredRole::Unknown => Self::Ambiguous,
            role => role,
        })
    }

    /// Returns why Oarlock must not write to this server, if it must not.
    pub(crate) fn replica_reason(&self) -> Option<String> {
        match self {
            Self::ReadOnly => Some("it is read-only: a replica, or closed for maintenance".to_owned()),
            Self::WritableReplica(source) => {
                Some(format!("it replicates from {source}. To promote it, run STOP REPLICA"))
            }
            // Both may be the server that the application uses, so only the checks warn of them.
            Self::Ambiguous | Self::Hidden => None,
            Self::Primary => None,
        }
    }

    /// Returns the problem that checks report for this role.
    pub(crate) async fn problem(&self, connection: &mut Conn) -> Result<Option<Problem>, Error> {
        const REMEDY: &str = "On a replica, set read_only = ON, or add primary=auto to its address. For a primary, add primary=true";
        let (what, remedy) = match self {
            Self::ReadOnly => (
                "This server is read-only: a replica, or closed for maintenance".to_owned(),
                "Give the address of the primary, or set read_only = OFF when maintenance is over".to_owned(),
            ),
            Self::WritableReplica(source) => (
                format!("This server replicates from {source}, and accepts writes"),
                "Set read_only = ON".to_owned(),
            ),
            Self::Ambiguous => (
                "This server replicates from another one, and accepts writes. Oarlock takes it for a primary"
                    .to_owned(),
                REMEDY.to_owned(),
            ),
            Self::Hidden if has_replicated(connection).await? => {
                let privilege = if is_mariadb(connection) { "SLAVE MONITOR" } else { "REPLICATION CLIENT" };
                (
                    "This server has changes of another one, and this user may not see whether it is still a replica. \
                     Oarlock writes to it"
                        .to_owned(),
                    format!("GRANT {privilege} ON *.* to the user. {REMEDY}"),
                )
            }
            Self::Hidden | Self::Primary => return Ok(None),
        };
        Ok(Some(Problem { what, remedy }))
    }
}

fn is_mariadb(connection: &Conn) -> bool {
    mysql_server_name(connection) == "MariaDB"
}

async fn by_replication_status(connection: &mut Conn, database: &str) -> Result<MySqlRole, Error> {
    let query = if is_mariadb(connection) {
        "SHOW ALL SLAVES STATUS"
    } else if connection.server_version() >= MYSQL_SAYS_REPLICA_FROM {
        "SHOW REPLICA STATUS"
    } else {
        "SHOW SLAVE STATUS"
    };
    let channels: Vec<Row> = match connection.query(query).await {
        Ok(channels) => channels,
        Err(error) if is_away(&error) => return Err(error),
        // The user lacks the privilege, or a proxy does not know the statement.
        Err(_) => return by_public_status(connection, database).await,
    };
    let source = channels.iter().find_map(|channel| running_source(channel, database));
    Ok(source.map_or(MySqlRole::Primary, MySqlRole::WritableReplica))
}

/// Returns the source of a channel that replicates the database. A channel whose threads are both stopped does not
/// count, because `STOP REPLICA` is the usual promotion.
fn running_source(channel: &Row, database: &str) -> Option<String> {
    let text = |column: &str| channel.get_opt::<String, _>(column).and_then(Result::ok);
    let threads = ["Replica_IO_Running", "Replica_SQL_Running", "Slave_IO_Running", "Slave_SQL_Running"];
    let is_running = threads.into_iter().filter_map(text).any(|state| state != "No");
    let filters = FILTER_COLUMNS.into_iter().filter_map(text).collect::<Vec<_>>().join(",");
    let source = text("Source_Host").or_else(|| text("Master_Host")).unwrap_or_default();
    (is_running && is_replicated(database, &filters)).then_some(source)
}

/// Finds the role without privileges. MariaDB tells every user whether it applies changes, and MySQL does not.
async fn by_public_status(connection: &mut Conn, database: &str) -> Result<MySqlRole, Error> {
    const FILTERS: &str =
        "SELECT concat_ws(',', @@replicate_do_db, @@replicate_do_table, @@replicate_wild_do_table)";
    if !is_mariadb(connection) {
        return Ok(MySqlRole::Hidden);
    }
    let running: Option<(String, u32)> =
        connection.query_first("SHOW GLOBAL STATUS LIKE 'Slaves_running'").await?;
    if running.is_none_or(|(_, count)| count == 0) {
        return Ok(MySqlRole::Hidden);
    }
    let filters: String = connection.query_first(FILTERS).await?.unwrap_or_default();
    let source = "another server".to_owned();
    Ok(if is_replicated(database, &filters) { MySqlRole::WritableReplica(source) } else { MySqlRole::Hidden })
}

/// Returns whether a list of databases, tables and patterns may include a database. An empty list includes all.
fn is_replicated(database: &str, filters: &str) -> bool {
    let named = filters.split(',').filter_map(|filter| filter.split('.').next());
    let named: Vec<&str> = named.filter(|name| !name.is_empty()).collect();
    let matches = |name: &&str| match name.split_once('%') {
        Some((start, _)) => database.starts_with(&start.replace('\\', "")),
        None => name.replace('\\', "") == database,
    };
    named.is_empty() || named.iter().any(matches)
}

/// Returns whether the server's GTIDs show transactions of another server.
async fn has_replicated(connection: &mut Conn) -> Result<bool, Error> {
    let query = if is_mariadb(connection) {
        "SELECT @@global.gtid_slave_pos <> ''"
    } else {
        "SELECT replace(@@global.gtid_executed, @@server_uuid, '') REGEXP '[0-9a-f]{8}-[0-9a-f]{4}-'"
    };
    match connection.query_first(query).await {
        Err(error) if is_away(&error) => Err(error),
        // A proxy may not know these variables.
        found => Ok(found.ok().flatten().unwrap_or(false)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_for_other_databases_makes_no_replica() {
        for filters in ["", ",,", "shop", "bank,shop,,", ",shop.orders,", ",,sh%.%", ",,%.orders"] {
            assert!(is_replicated("shop", filters), "{filters}");
        }
        for filters in ["bank,,", "shop2", ",bank.shop,", ",,legacy%.%"] {
            assert!(!is_replicated("shop", filters), "{filters}");
        }
    }
}
