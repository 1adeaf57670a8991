//! Tests outbox and journal on servers with unusual settings, and on replicas that accept writes.

use super::listener::HttpListeners;
use super::sql::{PlainSql, changes};
use super::{FAST_POSTGRES, JournalCluster, database, newest_mark, now_ms, resources, stop};
use oarlock_atomic::outbox::{self, MySqlOutbox, Relay, Webhook};
use oarlock_atomic::{Failure, Resource, mysql::MySql};
use oarlock_test_cluster::eventually;
use oarlock_test_databases::{Server, mariadb, mysql, postgres};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::block_in_place;

/// Time in which an agent writes several marks, and a relay looks for rows many times.
const SEVERAL_MARKS: Duration = Duration::from_secs(4);
/// Query for the rows that agents write.
const RECEIPTS: &str = "SELECT concat(id, result) FROM oarlock_receipts ORDER BY id";

/// Kind of server that speaks MySQL's protocol.
#[derive(Clone, Copy)]
enum MySqlFlavor {
    MariaDb,
    MySql,
}

impl MySqlFlavor {
    /// Starts a server with a binary log and a time zone other than UTC.
    fn start(self, id: &str) -> Option<Server> {
        let common = [
            ("server-id", id),
            ("log-bin", "binlog"),
            ("sync-binlog", "0"),
            ("default-time-zone", "+05:30"),
            ("innodb-flush-log-at-trx-commit", "2"),
        ];
        block_in_place(|| match self {
            Self::MariaDb => mariadb(&common),
            Self::MySql => {
                mysql(&[&common[..], &[("gtid-mode", "ON"), ("enforce-gtid-consistency", "ON")]].concat())
            }
        })
    }

    /// Returns the statements that make a server replicate from `source`.
    fn replicate_from(self, source: &Server) -> String {
        let host = source.address().ip().to_string();
        let port = source.address().port();
        match self {
            Self::MariaDb => format!(
                "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_PORT = {port}, MASTER_USER = 'oarlock', \
                 MASTER_USE_GTID = slave_pos; START REPLICA"
            ),
            Self::MySql => format!(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_PORT = {port}, SOURCE_USER = 'oarlock', \
                 SOURCE_AUTO_POSITION = 1; START REPLICA"
            ),
        }
    }
}

fn relay(url: &str, listeners: &HttpListeners) -> Relay {
    let table = outbox::open(url).expect("the address is right");
    Relay::between(table, Arc::new(Webhook::new(&listeners.url).expect("the address is right")))
}

/// Writes the file of an agent that relays and marks the database `orders`.
fn agent_file(cluster: &JournalCluster, site: &str, url: &str, listeners: &HttpListeners) -> String {
    let relay = format!("[[outbox]]\nresource = 'orders'\nto = '{}/'\n", listeners.url);
    cluster.file(site, &format!("{}{relay}[journal]\n", resources(&[("orders", url)])))
}

/// Returns the problems that `atomic check` and `outbox check` find.
async fn problems(url: &str) -> [String; 2] {
    let of_transactions = MySql::new(url).expect("the address is right").check().await;
    let of_outbox = outbox::open(url).expect("the address is right").check().await;
    [of_transactions, of_outbox].map(|problems| format!("{:?}", problems.expect("it answers")))
}

async fn commits_without_autocommit(flavor: MySqlFlavor) {
    let Some(server) = flavor.start("1") else { return };
    let cluster = JournalCluster::start().await;
    let orders = PlainSql::create(&server.url()).await;
    let shop = PlainSql::create(&cluster.sqlite("shop.db")).await;
    let listeners = HttpListeners::start(&[("shop", &shop)], None).await;
    let record_zone = "FOR EACH ROW INSERT INTO effect (body) VALUES (@@session.time_zone)";
    orders.run(&format!("CREATE TRIGGER kept AFTER UPDATE ON oarlock_outbox {record_zone}")).await;
    orders.run(&format!("CREATE TRIGGER sent AFTER DELETE ON oarlock_outbox {record_zone}")).await;
    orders.run(&format!("CREATE TRIGGER marked AFTER UPDATE ON oarlock_receipts {record_zone}")).await;
    // The connection of the test is open already, and keeps its setting.
    orders.run("SET GLOBAL autocommit = 0").await;

    // A program's own pool, whose only connection is never reset.
    let address = server.url().replace("mariadb:", "mysql:");
    let pool = mysql_async::Pool::new(&*format!("{address}?reset_connection=false&pool_min=1&pool_max=1"));
    let webhook = Webhook::new(&listeners.url).expect("the address is right");
    let in_program = Relay::new(MySqlOutbox::new(pool.clone()), webhook);
    for (round, relay) in [relay(&orders.url, &listeners), in_program].iter().enumerate() {
        orders.insert(changes(&format!("round{round}-"), 3)).await;
        assert_eq!(relay.pass().await, Ok(3));
        assert_eq!(orders.count("oarlock_outbox").await, 0, "relay {round} did not commit");
    }
    let settings = "SELECT concat(@@session.autocommit + 0, @@session.time_zone)";
    let settings: Option<String> =
        mysql_async::prelude::Query::first(settings, &pool).await.expect("it answers");
    assert_eq!(settings.as_deref(), Some("0+05:30"), "the program's connection was changed");

    let mut agent = cluster.agent(&agent_file(&cluster, "a.toml", &orders.url, &listeners));
    orders.send(changes("kept", 3)).await;
    for _ in 0..2 {
        let begun = now_ms();
        eventually("there is a new mark", async || newest_mark(&orders.url).await > Some(begun)).await;
    }
    stop(&mut agent).await;
    assert_eq!(orders.run("SELECT DISTINCT body FROM effect").await, ["+00:00"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn mariadb_without_autocommit_and_in_another_time_zone() {
    commits_without_autocommit(MySqlFlavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn mysql_without_autocommit_and_in_another_time_zone() {
    commits_without_autocommit(MySqlFlavor::MySql).await;
}

/// Checks that an agent neither writes into a replica nor sends from it, until `promote` is executed there. The replica
/// must have one message to send, and the listener `shop` none.
async fn waits_for_promotion(cluster: &JournalCluster, copy: &PlainSql, url: &str, promote: &str) {
    let shop = PlainSql::create(&cluster.sqlite("shop.db")).await;
    let listeners = HttpListeners::start(&[("shop", &shop)], None).await;
    let file = agent_file(cluster, "b.toml", url, &listeners);
    let before = copy.run(RECEIPTS).await;
    let mut agent = cluster.agent(&file);
    tokio::time::sleep(SEVERAL_MARKS).await;
    assert_eq!(copy.run(RECEIPTS).await, before, "the agent wrote into the replica");
    assert_eq!(shop.count("effect").await, 0, "the agent sent from the replica");
    let status = cluster.journal(0, &file, "status");
    assert_eq!(database(&status, "orders")["state"], "read_only", "{status}");

    copy.run(promote).await;
    cluster.wait_for_marks(&["orders"]).await;
    eventually("the message is sent", async || shop.count("effect").await == 1).await;
    stop(&mut agent).await;
}

/// Gives a primary a mark and one message, and waits until its replica has both.
async fn fill(primary: &PlainSql, copy: &PlainSql) {
    let journal = oarlock_atomic::journal::JournalDatabase::open(&primary.url).expect("the address is right");
    journal.write_mark(now_ms(), 1, None).await.expect("it answers");
    primary.insert(changes("order", 1)).await;
    let has_message =
        async || copy.try_run("SELECT id FROM oarlock_outbox").await.is_ok_and(|ids| ids.len() == 1);
    eventually("the replica has the message", has_message).await;
    eventually("the replica has the mark", async || newest_mark(&copy.url).await.is_some()).await;
}

async fn leaves_a_writable_replica_alone(flavor: MySqlFlavor) {
    let Some((first, second)) = flavor.start("1").zip(flavor.start("2")) else { return };
    let cluster = JournalCluster::start().await;
    let copy = PlainSql::new(&second.url());
    copy.run(&flavor.replicate_from(&first)).await;
    let orders = PlainSql::create(&first.url()).await;
    orders.run("CREATE USER app; GRANT SELECT, INSERT, UPDATE, DELETE ON test.* TO app").await;
    fill(&orders, &copy).await;
    let as_app = copy.url.replace("oarlock@", "app@");
    let listeners = HttpListeners::start(&[], None).await;
    let refusal = async |url: &str| match relay(url, &listeners).pass().await {
        Err(Failure::Refused { reason, .. }) => reason,
        other => panic!("{url}: {other:?}"),
    };

    // Any user sees `read_only`. A relay that sent from there could never remove the message.
    copy.run("SET GLOBAL read_only = ON").await;
    assert!(refusal(&as_app).await.contains("read-only"));
    copy.run("SET GLOBAL read_only = OFF").await;
    let by_replication = format!("{}?primary=auto", copy.url);
    assert!(refusal(&by_replication).await.contains("replicates from"));
    for url in [&copy.url, &by_replication, &as_app] {
        let found = problems(url).await;
        assert!(found.iter().all(|found| found.contains("read_only = ON")), "{url}: {found:?}");
    }
    for url in
        [orders.url.clone(), orders.url.replace("oarlock@", "app@"), format!("{}?primary=true", copy.url)]
    {
        let found = problems(&url).await;
        assert!(found.iter().all(|found| !found.contains("read_only = ON")), "{url}: {found:?}");
    }

    // Two primaries that replicate from each other look the same. They work without a word in their address.
    let listed = MySql::new(&copy.url).expect("the address is right").init().await;
    assert_eq!(listed, Ok(()));
    assert!(MySql::new(&by_replication).expect("the address is right").init().await.is_err());

    copy.run("STOP REPLICA SQL_THREAD").await;
    waits_for_promotion(&cluster, &copy, &by_replication, "STOP REPLICA").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_writable_replica_of_mariadb_is_left_alone() {
    leaves_a_writable_replica_alone(MySqlFlavor::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_writable_replica_of_mysql_is_left_alone() {
    leaves_a_writable_replica_alone(MySqlFlavor::MySql).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn a_logical_subscriber_of_postgres_is_left_alone() {
    let start = || postgres(&[FAST_POSTGRES[0], ("wal_level", "logical")]);
    let Some((first, second)) = block_in_place(|| start().zip(start())) else { return };
    let cluster = JournalCluster::start().await;
    let orders = PlainSql::create(&first.url()).await;
    let copy = PlainSql::create(&second.url()).await;
    orders.run("CREATE PUBLICATION everything FOR ALL TABLES").await;
    copy.run(&format!("CREATE SUBSCRIPTION site_a CONNECTION '{}' PUBLICATION everything", orders.url)).await;
    fill(&orders, &copy).await;
    waits_for_promotion(&cluster, &copy, &copy.url, "ALTER SUBSCRIPTION site_a DISABLE").await;
}
