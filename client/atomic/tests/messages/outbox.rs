//! Tests that messages in an outbox are sent in the order of their keys, and that none is lost.

use crate::servers::{connect, new_mariadb, new_mysql, new_postgres};
use async_trait::async_trait;
use mysql_async::TxOpts;
use mysql_async::prelude::Queryable;
use oarlock_atomic::Failure;
use oarlock_atomic::message::Message;
use oarlock_atomic::outbox::{
    self, Broker, EntryFilter, KeyRows, MySqlOutbox, PostgresOutbox, Publication, Refusal, Relay, Setback,
    SqliteOutbox, Table, WhenRefused,
};
use oarlock_atomic::postgres::PostgresConnector;
use oarlock_test_cluster::{NEVER, PATIENCE, finished};
use oarlock_test_databases::{Server, postgres};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Broker in memory. It refuses topics that begin with `no`, postpones topics that begin with `later`, and can be made
/// unreachable.
#[derive(Clone, Default)]
struct FakeBroker {
    sent: Arc<Mutex<Vec<Message>>>,
    /// Topics of all messages that the relay has offered, in order.
    offered: Arc<Mutex<Vec<String>>>,
    is_away: Arc<Mutex<bool>>,
}

#[async_trait]
impl Broker for FakeBroker {
    async fn publish(&self, messages: &[&Message]) -> Vec<Result<(), Failure>> {
        let keys: BTreeSet<&String> = messages.iter().filter_map(|message| message.key.as_ref()).collect();
        let with_key = messages.iter().filter(|message| message.key.is_some()).count();
        assert_eq!(keys.len(), with_key, "two messages of one key at the same time have no order");
        let outcome = |message: &&Message| {
            self.offered.lock().unwrap().push(message.topic.clone());
            let (resource, reason) = ("fake".to_owned(), "as told".to_owned());
            if *self.is_away.lock().unwrap() {
                return Err(Failure::Unreachable { resource, reason });
            }
            if message.topic.starts_with("no") {
                return Err(Failure::Refused { resource, reason });
            }
            self.sent.lock().unwrap().push((*message).clone());
            Ok(())
        };
        messages.iter().map(outcome).collect()
    }

    async fn offer(&self, messages: &[&Message]) -> Vec<Publication> {
        let is_now = |message: &&&Message| !message.topic.starts_with("later");
        let now: Vec<&Message> = messages.iter().filter(is_now).copied().collect();
        let mut outcomes = self.publish(&now).await.into_iter();
        let publication = |message: &&Message| match is_now(&message) {
            true => outcomes.next().unwrap().into(),
            false => Publication::Postponed { reason: "it is\0 full\n".to_owned() },
        };
        messages.iter().map(publication).collect()
    }
}

impl FakeBroker {
    fn bodies(&self) -> Vec<String> {
        let sent = std::mem::take(&mut *self.sent.lock().unwrap());
        sent.iter().map(|message| String::from_utf8_lossy(&message.body).into_owned()).collect()
    }
}

fn refused(refusals: &[Refusal]) -> Vec<(u32, bool)> {
    refusals.iter().map(|refusal| (refusal.attempts, refusal.is_aside)).collect()
}

/// Tests a table with these rows: `a` and `b` with the same key, of which `a` is refused; `c` with another key; `d`
/// without a key.
async fn behaves(table: impl Table + Clone + 'static) {
    let broker = FakeBroker::default();
    let relay = |attempts| Relay::new(table.clone(), broker.clone()).attempts(attempts);
    *broker.is_away.lock().unwrap() = true;
    assert!(matches!(relay(2).pass().await, Err(Failure::Unreachable { .. })));
    assert!(table.refused(9).await.unwrap().is_empty(), "to be away is no refusal");
    *broker.is_away.lock().unwrap() = false;

    assert_eq!(relay(2).pass().await, Ok(2));
    assert_eq!(BTreeSet::from_iter(broker.bodies()), BTreeSet::from(["c".to_owned(), "d".to_owned()]));
    assert_eq!(refused(&table.refused(9).await.unwrap()), [(1, false)]);
    assert!(table.page(i64::MIN, &["one".to_owned()], 9).await.unwrap().is_empty());
    assert_eq!(table.page(i64::MIN, &["other".to_owned(), "ONE".to_owned()], 9).await.unwrap().len(), 2);

    assert_eq!(relay(2).pass().await, Ok(1), "its key goes on when it is set aside");
    assert_eq!(broker.bodies(), ["b"]);
    let aside = table.refused(9).await.unwrap();
    assert_eq!(refused(&aside), [(2, true)]);
    assert!(
        aside[0].to_string().contains("\"nowhere\" was refused 2 times: as told. It is set aside"),
        "{}",
        aside[0]
    );

    let number = aside[0].number;
    assert_eq!((table.revive(number).await, table.revive(number).await), (Ok(true), Ok(false)));
    assert_eq!(table.page(i64::MIN, &[], 9).await.unwrap()[0].attempts, 0);
    assert_eq!(table.discard(number).await, Ok(false), "it is not aside");
    table.refuse(number, "by hand", true).await.unwrap();
    assert_eq!((table.discard(number).await, table.discard(number).await), (Ok(true), Ok(false)));
}

/// Tests a table with the same rows as [`behaves`], and a relay whose set-aside messages hold their key.
async fn holds_a_key(table: impl Table + Clone + 'static) {
    let broker = FakeBroker::default();
    let relay = Relay::new(table.clone(), broker.clone()).attempts(1).when_refused(WhenRefused::Hold);
    assert_eq!(relay.pass().await, Ok(2));
    let held = table.list(EntryFilter::Aside, i64::MIN, 9).await.unwrap().remove(0);
    assert!(held.holds_key(), "{held:?}");
    let unsent = table.unsent(i64::MIN, &[], 9).await.unwrap();
    assert_eq!((unsent.len(), unsent[0].number), (2, held.number));
    assert_eq!(table.unsent(i64::MIN, &["one ".to_owned()], 9).await.unwrap(), unsent, "that is another key");
    let keys = ["one", "one ", "two"].map(str::to_owned);
    let counted = table.key_rows(&keys, i64::MAX).await.unwrap();
    assert_eq!(Vec::from_iter(counted), [("one".to_owned(), KeyRows { first: held.number, count: 2 })]);

    broker.offered.lock().unwrap().clear();
    assert_eq!(relay.pass().await, Ok(0));
    assert_eq!(*broker.offered.lock().unwrap(), ["nowhere"], "a relay tries it once at its start");
    assert_eq!(refused(&table.refused(9).await.unwrap()), [(2, true)]);

    assert_eq!(table.discard(held.number).await, Ok(true));
    assert_eq!(relay.pass().await, Ok(1));
    assert_eq!(broker.bodies().last().unwrap(), "b");
}

/// Tests that a postponed message delays later messages with the same key, is never set aside, and appears in all
/// lists.
async fn lists_what_waits(table: impl Table + Clone + 'static) {
    assert_eq!(table.check().await, Ok(vec![]));
    let numbers = async |filter| {
        let entries = table.list(filter, i64::MIN, 9).await.unwrap();
        entries.iter().map(|entry| entry.topic.clone()).collect::<Vec<_>>()
    };
    assert_eq!(numbers(EntryFilter::All).await, ["later", "orders", "nowhere"], "as they were inserted");
    let (broker, told) = (FakeBroker::default(), Arc::new(Mutex::new(Vec::new())));
    let heard = told.clone();
    let relay = Relay::new(table.clone(), broker.clone()).attempts(1);
    let relay = relay.report(move |refusal| heard.lock().unwrap().push(refusal.to_string()));
    for _ in 0..3 {
        assert_eq!(relay.pass().await, Ok(0), "the key waits for its first message");
    }
    assert_eq!(numbers(EntryFilter::Failing).await, ["later", "nowhere"]);
    assert_eq!(numbers(EntryFilter::Aside).await, ["nowhere"]);
    assert!(told.lock().unwrap()[0].contains("has to wait: it is  full"), "{told:?}");

    let waiting = table.list(EntryFilter::Failing, i64::MIN, 1).await.unwrap().remove(0);
    let age = waiting.since.unwrap().elapsed().unwrap_or_default();
    assert!(age < Duration::from_secs(600), "{age:?}");
    assert_eq!((waiting.key.as_deref(), waiting.attempts, waiting.is_aside), (Some("three"), 0, false));
    assert_eq!(waiting.reason.as_deref(), Some("it is  full "));
    assert_eq!(table.rows(&[waiting.number, 1 << 40]).await.unwrap().len(), 1);
    assert!(table.rows(&[]).await.unwrap().is_empty());
}

/// Returns the messages that [`lists_what_waits`] needs besides [`rows`].
fn waiting_rows() -> [Message; 3] {
    [
        Message::new("later", "").key("three"),
        Message::new("orders", "").key("three"),
        Message::new("nowhere", ""),
    ]
}

/// Tests that large messages are read and sent in parts, whatever their number.
async fn reads_no_more_than_it_can_hold(table: impl Table + Clone + 'static) {
    let rows = table.new_rows(i64::MIN, &[], 128).await.unwrap();
    assert_eq!(rows.len(), 3, "16 MiB and the one that goes beyond");
    let all = table.list(EntryFilter::All, i64::MIN, 9).await.unwrap();
    let numbers: Vec<i64> = all.iter().map(|entry| entry.number).collect();
    assert_eq!((numbers.len(), table.rows(&numbers).await.unwrap().len()), (5, 3));
    assert_eq!(Relay::new(table, FakeBroker::default()).pass().await, Ok(5));
}

fn large_rows() -> Vec<Message> {
    vec![Message::new("orders", vec![b'x'; 7 << 20]); 5]
}

/// Tests that the answer to a message does not change another message that has its number now, as after a restore.
async fn spares_rows_with_other_ids(table: impl Table) {
    let rows = table.page(i64::MIN, &[], 9).await.unwrap();
    // In each batch, the second row has another id: that of the first.
    let batch = |own: usize| [own, 3].map(|index| (rows[index].number, rows[own].message.id.clone()));
    let set_aside =
        |(number, id)| (Setback { number, reason: "no".to_owned(), is_counted: true, is_aside: true }, id);
    table.remove_by_id(&batch(0)).await.unwrap();
    table.keep_by_id(&batch(1)).await.unwrap();
    table.note_by_id(&batch(2).map(set_aside)).await.unwrap();

    assert_eq!(table.page(i64::MIN, &[], 9).await.unwrap(), rows[3..]);
    let left = table.list(EntryFilter::All, i64::MIN, 9).await.unwrap();
    let left: Vec<_> = left.iter().map(|entry| (entry.number, entry.attempts, entry.is_aside)).collect();
    assert_eq!(left, [(rows[2].number, 1, true), (rows[3].number, 0, false)]);
}

fn rows_with_ids() -> [Message; 4] {
    ["it's", "why?", "größe \\ 📦", "IT'S"].map(|id| Message::new("orders", "").id(id))
}

/// Puts messages into an outbox, with a transaction of any driver.
macro_rules! insert {
    ($tx:expr, $messages:expr) => {{
        let mut tx = $tx;
        for message in $messages {
            outbox::send(&mut tx, &message).await.unwrap();
        }
        tx
    }};
}

fn rows() -> [Message; 4] {
    [
        Message::new("nowhere", "a").key("one"),
        Message::new("orders", "b").key("one"),
        Message::new("orders", "c").key("two"),
        Message::new("orders", "d"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn postgresql_sends_each_key_in_order() {
    let Some(config) = new_postgres().await else { return };
    let table = PostgresOutbox::new(config.clone());
    assert!(table.check().await.unwrap()[0].remedy.contains("oarlock outbox init"));
    table.init().await.unwrap();
    table.init().await.unwrap();
    let mut client = connect(&config).await;
    insert!(client.transaction().await.unwrap(), rows()).commit().await.unwrap();
    behaves(table.clone()).await;
    insert!(client.transaction().await.unwrap(), rows()).commit().await.unwrap();
    holds_a_key(table.clone()).await;
    insert!(client.transaction().await.unwrap(), waiting_rows()).commit().await.unwrap();
    lists_what_waits(table.clone()).await;
    client.batch_execute("DELETE FROM oarlock_outbox").await.unwrap();
    insert!(client.transaction().await.unwrap(), large_rows()).commit().await.unwrap();
    reads_no_more_than_it_can_hold(table.clone()).await;
    insert!(client.transaction().await.unwrap(), rows_with_ids()).commit().await.unwrap();
    spares_rows_with_other_ids(table).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn mariadb_sends_each_key_in_order() {
    let Some(pool) = new_mariadb().await else { return };
    sends_each_key_in_order(pool, "MariaDB").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn mysql_sends_each_key_in_order() {
    let Some(pool) = new_mysql().await else { return };
    sends_each_key_in_order(pool, "MySQL").await;
}

async fn sends_each_key_in_order(pool: mysql_async::Pool, server: &str) {
    let table = MySqlOutbox::new(pool.clone());
    let missing = table.refused(9).await.unwrap_err().to_string();
    assert!(missing.starts_with(&format!("{server} refuses: ")), "{missing}");
    assert!(table.check().await.unwrap()[0].remedy.contains("oarlock outbox init"));
    table.init().await.unwrap();
    table.init().await.unwrap();
    let begin = async || pool.start_transaction(TxOpts::default()).await.unwrap();
    insert!(begin().await, rows()).commit().await.unwrap();
    behaves(table.clone()).await;
    insert!(begin().await, rows()).commit().await.unwrap();
    holds_a_key(table.clone()).await;
    insert!(begin().await, waiting_rows()).commit().await.unwrap();
    lists_what_waits(table.clone()).await;
    pool.get_conn().await.unwrap().query_drop("DELETE FROM oarlock_outbox").await.unwrap();
    insert!(begin().await, large_rows()).commit().await.unwrap();
    reads_no_more_than_it_can_hold(table.clone()).await;
    let mut in_full_unicode = begin().await;
    in_full_unicode.query_drop("SET NAMES utf8mb4").await.unwrap();
    insert!(in_full_unicode, rows_with_ids()).commit().await.unwrap();
    spares_rows_with_other_ids(table).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn sqlite_sends_each_key_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shop.db");
    let table = SqliteOutbox::new(&path);
    assert!(table.check().await.unwrap()[0].remedy.contains("oarlock outbox init"));
    table.init().await.unwrap();
    table.init().await.unwrap();
    let mut file = rusqlite::Connection::open(&path).unwrap();
    insert!(file.transaction().unwrap(), rows()).commit().unwrap();
    behaves(table.clone()).await;
    insert!(file.transaction().unwrap(), rows()).commit().unwrap();
    holds_a_key(table.clone()).await;
    insert!(file.transaction().unwrap(), waiting_rows()).commit().unwrap();
    lists_what_waits(table.clone()).await;
    file.execute_batch("DELETE FROM oarlock_outbox").unwrap();
    insert!(file.transaction().unwrap(), large_rows()).commit().unwrap();
    reads_no_more_than_it_can_hold(table.clone()).await;
    insert!(file.transaction().unwrap(), rows_with_ids()).commit().unwrap();
    spares_rows_with_other_ids(table).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn commits_out_of_the_order_of_numbers_lose_nothing() {
    let Some(config) = new_postgres().await else { return };
    let (table, broker) = (PostgresOutbox::new(config.clone()), FakeBroker::default());
    table.init().await.unwrap();
    let relay = Relay::new(table, broker.clone());
    let (mut slow, mut quick) = (connect(&config).await, connect(&config).await);
    let mut first = slow.transaction().await.unwrap();
    outbox::send(&mut first, &Message::new("t", "lower number")).await.unwrap();
    let mut second = quick.transaction().await.unwrap();
    outbox::send(&mut second, &Message::new("t", "higher number")).await.unwrap();
    second.commit().await.unwrap();
    assert_eq!(relay.pass().await, Ok(1));
    assert_eq!(broker.bodies(), ["higher number"]);
    first.commit().await.unwrap();
    assert_eq!(relay.pass().await, Ok(1));
    assert_eq!(broker.bodies(), ["lower number"]);
    let mut third = quick.transaction().await.unwrap();
    outbox::send(&mut third, &Message::new("t", "rolled back")).await.unwrap();
    third.rollback().await.unwrap();
    assert_eq!(relay.pass().await, Ok(0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn plain_sql_is_sent_soon() {
    let Some(config) = new_postgres().await else { return };
    let (table, broker) = (PostgresOutbox::new(config.clone()), FakeBroker::default());
    table.init().await.unwrap();
    let relay = Relay::new(table.clone(), broker.clone()).attempts(1);
    assert_eq!(relay.pass().await, Ok(0));
    let client = connect(&config).await;
    let insert = "INSERT INTO oarlock_outbox (topic, body) VALUES ('t', 'one'), ('t', 'two')";
    for _ in 0..5 {
        client.batch_execute(insert).await.unwrap();
    }
    finished("it looks without being told", table.wait(NEVER)).await;
    assert_eq!(relay.pass().await, Ok(10));
    let ids: BTreeSet<String> =
        broker.sent.lock().unwrap().iter().map(|message| message.id.clone()).collect();
    assert!(ids.len() == 10 && !ids.contains(""), "{ids:?}");

    client
        .batch_execute("INSERT INTO oarlock_outbox (topic, headers, body) VALUES ('t', '7', '')")
        .await
        .unwrap();
    assert_eq!(relay.pass().await, Ok(0));
    let refusals = table.refused(9).await.unwrap();
    assert!(refusals[0].is_aside && refusals[0].reason.contains("JSON object"), "{refusals:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_long_outbox_is_sent_in_one_pass_and_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shop.db");
    let (table, broker) = (SqliteOutbox::new(&path), FakeBroker::default());
    table.init().await.unwrap();
    let mut file = rusqlite::Connection::open(&path).unwrap();
    let mut tx = file.transaction().unwrap();
    for number in 0..1000 {
        let message = Message::new("t", number.to_string()).key((number % 7).to_string());
        outbox::send(&mut tx, &message).await.unwrap();
    }
    tx.commit().unwrap();
    assert_eq!(Relay::new(table, broker.clone()).pass().await, Ok(1000));
    let sent: Vec<u32> = broker.bodies().iter().map(|body| body.parse().unwrap()).collect();
    for key in 0..7 {
        let of_key: Vec<u32> = sent.iter().copied().filter(|number| number % 7 == key).collect();
        assert!(of_key.is_sorted() && of_key.len() >= 142, "{of_key:?}");
    }
}

/// Trigger that `PostgresOutbox::init` of Oarlock 0.2.0 added to the table.
const OLD_TRIGGER: &str = "
    CREATE OR REPLACE FUNCTION oarlock_outbox_wake() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN NOTIFY oarlock_outbox; RETURN NULL; END $$;
    CREATE OR REPLACE TRIGGER oarlock_outbox_wake AFTER INSERT ON oarlock_outbox
        FOR EACH STATEMENT EXECUTE FUNCTION oarlock_outbox_wake();
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_message_goes_with_a_transaction_over_several_databases() {
    let Some(config) = new_postgres().await else { return };
    let table = PostgresOutbox::new(config.clone());
    table.init().await.unwrap();
    let client = connect(&config).await;
    let prepare = async |name: &str| {
        let insert = "BEGIN; INSERT INTO oarlock_outbox (topic, body) VALUES ('paid', 'order 1')";
        client.batch_execute(insert).await.unwrap();
        let prepared = client.batch_execute(&format!("PREPARE TRANSACTION '{name}'")).await;
        match &prepared {
            Ok(()) => client.batch_execute(&format!("COMMIT PREPARED '{name}'")).await.unwrap(),
            Err(_) => client.batch_execute("ROLLBACK").await.unwrap(),
        }
        prepared.is_ok()
    };
    assert!(prepare("new").await);
    // An older program that starts at the same time creates its trigger again.
    client.batch_execute(OLD_TRIGGER).await.unwrap();
    assert!(!prepare("old").await, "PostgreSQL prepares nothing after NOTIFY");
    table.init().await.unwrap();
    assert!(prepare("after init").await);
    client.batch_execute(OLD_TRIGGER).await.unwrap();
    assert_eq!(Relay::new(PostgresOutbox::new(config.clone()), FakeBroker::default()).pass().await, Ok(2));
    assert!(prepare("after a relay has looked").await);

    // For a user who does not own the function, the check reports a problem.
    client.batch_execute(OLD_TRIGGER).await.unwrap();
    let name = format!("other{:016x}", rand::random::<u64>());
    let grant = format!("CREATE ROLE {name} LOGIN; GRANT SELECT, UPDATE, DELETE ON oarlock_outbox TO {name}");
    client.batch_execute(&grant).await.unwrap();
    let mut others = config.clone();
    others.user(&name);
    let others = PostgresOutbox::new(others);
    assert_eq!(others.init().await, Ok(()), "there is nothing to create");
    let problems = others.check().await.unwrap();
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert!(problems[0].remedy.contains("DROP TRIGGER \"oarlock_outbox_wake\""), "{problems:?}");

    client.batch_execute(&format!("REVOKE UPDATE ON oarlock_outbox FROM {name}")).await.unwrap();
    assert!(others.check().await.unwrap()[0].what.contains("may not UPDATE"));
    client.batch_execute("DROP TABLE oarlock_outbox").await.unwrap();
    let refused = others.init().await.unwrap_err().to_string();
    assert!(refused.contains("GRANT CREATE ON SCHEMA"), "{refused}");
    client.batch_execute(&format!("DROP ROLE {name}")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn messages_that_nobody_takes_delay_no_others() {
    let Some(config) = new_postgres().await else { return };
    let (table, broker) = (PostgresOutbox::new(config.clone()), FakeBroker::default());
    table.init().await.unwrap();
    let client = connect(&config).await;
    let missing =
        "INSERT INTO oarlock_outbox (topic, body) SELECT 'nowhere', '' FROM generate_series(1, 1000)";
    let good = "INSERT INTO oarlock_outbox (topic, body) VALUES ('orders', '')";
    client.batch_execute(missing).await.unwrap();
    client.batch_execute(good).await.unwrap();
    let relay = Relay::new(table, broker.clone());
    assert_eq!(relay.pass().await, Ok(1));
    let writes = "SELECT count(DISTINCT xmin::text) FROM oarlock_outbox WHERE attempts = 1";
    let writes: i64 = client.query_one(writes, &[]).await.unwrap().get(0);
    assert!(writes <= 8, "refusals of a batch are noted together, not in {writes} writes");
    // Refused messages are tried again, after the new ones.
    client.batch_execute(good).await.unwrap();
    broker.offered.lock().unwrap().clear();
    assert_eq!(relay.pass().await, Ok(1));
    let offered = broker.offered.lock().unwrap().clone();
    assert_eq!((offered[0].as_str(), offered.len()), ("orders", 1001));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn more_keys_may_wait_than_a_statement_has_values() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shop.db");
    let (table, broker) = (SqliteOutbox::new(&path), FakeBroker::default());
    table.init().await.unwrap();
    let file = rusqlite::Connection::open(&path).unwrap();
    let keys = "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < 40000) \
                INSERT INTO oarlock_outbox (topic, ordering_key, body, attempts) SELECT 'nowhere', n, '', 1 FROM n";
    file.execute_batch(keys).unwrap();
    file.execute_batch("INSERT INTO oarlock_outbox (topic, ordering_key, body) VALUES ('orders', 0, '')")
        .unwrap();
    *broker.is_away.lock().unwrap() = true;
    let away = Relay::new(table, broker.clone()).pass().await.unwrap_err().to_string();
    assert!(away.contains("as told"), "the database finds what does not wait: {away}");
    // If the database is fast, retries share the only batch with it.
    assert!(broker.offered.lock().unwrap().iter().any(|topic| topic == "orders"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_relay_leaves_a_server_that_hangs_for_the_next_host() {
    let start = || tokio::task::block_in_place(|| postgres(&[]));
    let Some((old, new)) = start().zip(start()) else { return };
    for (server, body) in [(&old, "old"), (&new, "new")] {
        let config: tokio_postgres::Config = server.url().parse().unwrap();
        PostgresOutbox::new(config.clone()).init().await.unwrap();
        let mut client = connect(&config).await;
        insert!(client.transaction().await.unwrap(), [Message::new("orders", body)]).commit().await.unwrap();
    }
    let host = |server: &Server| server.address().to_string();
    let both = old.url().replace(&host(&old), &format!("{},{}", host(&old), host(&new)));
    let connector = PostgresConnector::new(&both).unwrap();
    let broker = FakeBroker::default();
    let relay = Relay::new(PostgresOutbox::with_connector(connector), broker.clone());
    assert_eq!(relay.pass().await, Ok(1));

    // The test's machine may be so slow that the second host has answered first.
    let is_at_old = broker.bodies() == ["old"];
    let silent = if is_at_old { &old } else { &new };
    silent.freeze();
    let passes = async { [relay.pass().await, relay.pass().await] };
    let passes = tokio::time::timeout(PATIENCE, passes).await;
    silent.thaw();
    assert!(matches!(passes, Ok([Err(Failure::Unreachable { .. }), Ok(1)])), "{passes:?}");
    assert_eq!(broker.bodies(), [if is_at_old { "new" } else { "old" }]);
}
