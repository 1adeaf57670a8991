//! Database servers and message brokers for the tests. Each is started once and shared, because starting takes long.

use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};
use mysql_async::prelude::Queryable;
use oarlock_atomic::Resource;
use oarlock_atomic::amqp::RabbitMq;
use oarlock_atomic::mysql::MySql;
use oarlock_atomic::postgres::Postgres;
use oarlock_test_databases::{Server, mariadb, mysql, postgres, rabbitmq, rabbitmq_4};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio_postgres::NoTls;

/// Table without a constraint, so that repeated effects are visible.
const LEDGER: &str = "CREATE TABLE ledger (note text)";

/// Creates a new database, so that tests do not affect each other.
pub async fn new_postgres() -> Option<tokio_postgres::Config> {
    static SERVER: LazyLock<Option<Server>> =
        LazyLock::new(|| postgres(&[("max_prepared_transactions", "10")]));
    let server = tokio::task::block_in_place(|| SERVER.as_ref())?;
    let name = format!("test{:016x}", rand::random::<u64>());
    connect(&server.url().parse().unwrap())
        .await
        .batch_execute(&format!("CREATE DATABASE {name}"))
        .await
        .unwrap();
    let mut config: tokio_postgres::Config = server.url().parse().unwrap();
    config.dbname(&name);
    connect(&config).await.batch_execute(LEDGER).await.unwrap();
    Postgres::new(&server.url().replace("/postgres", &format!("/{name}"))).unwrap().init().await.unwrap();
    Some(config)
}

/// Opens a connection.
pub async fn connect(config: &tokio_postgres::Config) -> tokio_postgres::Client {
    let (client, connection) = config.connect(NoTls).await.unwrap();
    // The task ends with the client.
    tokio::spawn(async move { connection.await.ok() });
    client
}

/// Creates a new database, so that tests do not affect each other.
pub async fn new_mariadb() -> Option<mysql_async::Pool> {
    static SERVER: LazyLock<Option<Server>> = LazyLock::new(|| mariadb(&[]));
    Some(new_database(tokio::task::block_in_place(|| SERVER.as_ref())?).await)
}

/// Creates a new database, so that tests do not affect each other.
pub async fn new_mysql() -> Option<mysql_async::Pool> {
    static SERVER: LazyLock<Option<Server>> = LazyLock::new(|| mysql(&[]));
    Some(new_database(tokio::task::block_in_place(|| SERVER.as_ref())?).await)
}

async fn new_database(server: &Server) -> mysql_async::Pool {
    let url = server.url().replacen("mariadb:", "mysql:", 1);
    let name = format!("test{:016x}", rand::random::<u64>());
    let mut first = mysql_async::Conn::from_url(&url).await.unwrap();
    first.query_drop(format!("CREATE DATABASE {name}")).await.unwrap();
    let url = url.replace("/test", &format!("/{name}"));
    MySql::new(&url).unwrap().init().await.unwrap();
    let pool = mysql_async::Pool::from_url(url.as_str()).unwrap();
    pool.get_conn().await.unwrap().query_drop(LEDGER).await.unwrap();
    pool
}

/// Release of RabbitMQ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Release 3.10, as in Debian 12.
    Debian,
    /// Release 4.2, whose quorum queues limit the number of returns.
    Four,
}

/// Defines a test for each release of RabbitMQ.
macro_rules! for_each_release {
    ($($test:ident)*) => {
        mod on_rabbitmq_3 {
            use crate::servers::Release;
            $(
                #[tokio::test(flavor = "multi_thread")]
                #[ignore = "needs a database or a broker"]
                async fn $test() { super::$test(Release::Debian).await }
            )*
        }
        mod on_rabbitmq_4 {
            use crate::servers::Release;
            $(
                #[tokio::test(flavor = "multi_thread")]
                #[ignore = "needs a database or a broker"]
                async fn $test() { super::$test(Release::Four).await }
            )*
        }
    };
}
pub(crate) use for_each_release;

/// Returns the broker with exclusive access, because some tests restart it. Returns `None` if it is not installed.
pub async fn broker(release: Release) -> Option<MutexGuard<'static, Server>> {
    static DEBIAN: LazyLock<Option<Mutex<Server>>> = LazyLock::new(|| rabbitmq(&[]).map(Mutex::new));
    static FOUR: LazyLock<Option<Mutex<Server>>> = LazyLock::new(|| rabbitmq_4(&[]).map(Mutex::new));
    let server = match release {
        Release::Debian => &DEBIAN,
        Release::Four => &FOUR,
    };
    let server = tokio::task::block_in_place(|| server.as_ref())?;
    Some(server.lock().await)
}

/// Waits until a new queue survives a restart of its broker. The broker stores messages at once, but new queues only
/// after up to two seconds.
pub async fn until_queues_are_kept() {
    tokio::time::sleep(Duration::from_secs(3)).await;
}

/// Creates a client of the broker and a new queue.
pub async fn new_queue(server: &Server) -> (RabbitMq, String) {
    new_queue_with(server, &[]).await
}

/// Creates a client and a queue like [`new_queue`], with arguments such as `x-queue-type`.
pub async fn new_queue_with(server: &Server, arguments: &[(&str, AMQPValue)]) -> (RabbitMq, String) {
    let name = format!("test{:016x}", rand::random::<u64>());
    let mut table = FieldTable::default();
    for (name, value) in arguments {
        table.insert((*name).into(), value.clone());
    }
    let durable = QueueDeclareOptions::durable();
    channel(server).await.1.queue_declare(name.as_str().into(), durable, table).await.unwrap();
    (RabbitMq::new(&server.url()).unwrap(), name)
}

/// Opens a channel as any program does. It is closed with its connection.
pub async fn channel(server: &Server) -> (lapin::Connection, lapin::Channel) {
    let connection =
        lapin::Connection::connect(&server.url(), lapin::ConnectionProperties::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    (connection, channel)
}
