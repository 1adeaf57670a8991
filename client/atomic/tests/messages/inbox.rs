//! Tests that a message has its effect exactly once in each database, whichever source delivers it and however often.

use crate::servers::{connect, new_mariadb, new_postgres};
use mysql_async::TxOpts;
use mysql_async::prelude::Queryable;
use oarlock_atomic::Failure;
use oarlock_atomic::inbox::{Delivery, Identity, Inbox, Source};
use oarlock_atomic::local::LocalTransaction;
use oarlock_test_cluster::{finished, stays_pending};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Message source in memory. It delivers the messages that a test gives to it, and records whether they are
/// acknowledged, returned or set aside.
#[derive(Clone, Default)]
struct FakeSource {
    coming: Arc<Mutex<VecDeque<(Identity, u64)>>>,
    fates: Arc<Mutex<Vec<&'static str>>>,
}

struct Message {
    identity: Identity,
    attempt: u64,
    fates: Arc<Mutex<Vec<&'static str>>>,
}

impl FakeSource {
    fn deliver(&self, identity: Identity) -> Self {
        self.deliver_in_attempt(identity, 1)
    }

    fn deliver_in_attempt(&self, identity: Identity, attempt: u64) -> Self {
        self.coming.lock().unwrap().push_back((identity, attempt));
        self.clone()
    }

    fn fates(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.fates.lock().unwrap())
    }

    fn inbox(&self) -> Inbox<Self> {
        Inbox::new("test", self.clone()).unwrap()
    }
}

impl Source for FakeSource {
    type Delivery = Message;

    async fn next(&mut self) -> Result<Message, Failure> {
        let (identity, attempt) =
            self.coming.lock().unwrap().pop_front().expect("the test delivered something");
        Ok(Message { identity, attempt, fates: self.fates.clone() })
    }
}

impl Message {
    fn ends(self, fate: &'static str) -> Result<(), Failure> {
        self.fates.lock().unwrap().push(fate);
        Ok(())
    }
}

impl Delivery for Message {
    fn identity(&self) -> Identity {
        self.identity.clone()
    }
    fn body(&self) -> &[u8] {
        b""
    }
    fn attempt(&self) -> u64 {
        self.attempt
    }
    async fn acknowledge(self) -> Result<(), Failure> {
        self.ends("acknowledged")
    }
    async fn again(self, _reason: &str, _pause: Duration) -> Result<(), Failure> {
        self.ends("again")
    }
    async fn set_aside(self, _reason: &str) -> Result<(), Failure> {
        self.ends("aside")
    }
}

fn id(text: &str) -> Identity {
    Identity::Id(text.to_owned())
}

fn at(position: u64) -> Identity {
    Identity::Position { log: "orders/3".to_owned(), position }
}

/// Delivers a message, and begins its processing in a transaction. Returns whether the message was new.
async fn is_new<T: LocalTransaction>(identity: Identity, tx: T) -> bool {
    let fake = FakeSource::default().deliver(identity);
    let work = fake.inbox().next().await.unwrap().begin(tx).await.unwrap();
    let is_new = work.is_some();
    if let Some(work) = work {
        work.commit().await.unwrap();
    }
    assert_eq!(fake.fates(), ["acknowledged"]);
    is_new
}

/// Returns messages in order, and whether each is new to a database.
fn cases() -> [(Identity, bool); 15] {
    let (long, longer) = ("x".repeat(500), "x".repeat(501));
    [
        (id("a"), true),
        (id("a"), false),
        (id("A"), true),
        (id("a "), true),
        (id("ä"), true),
        (id("a\0"), true),
        (id(&long), true),
        (id(&longer), true),
        (id(&long), false),
        (at(256), true),
        (at(255), false),
        (at(256), false),
        (at(257), true),
        (at(u64::MAX), true),
        (at(0), false),
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn postgresql_tells_messages_apart() {
    let Some(config) = new_postgres().await else { return };
    let mut client = connect(&config).await;
    for (identity, expected) in cases() {
        let tx = client.transaction().await.unwrap();
        assert_eq!(is_new(identity.clone(), tx).await, expected, "{identity:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn mariadb_tells_messages_apart() {
    let Some(pool) = new_mariadb().await else { return };
    for (identity, expected) in cases() {
        let tx = pool.start_transaction(TxOpts::default()).await.unwrap();
        assert_eq!(is_new(identity.clone(), tx).await, expected, "{identity:?}");
    }
}

#[tokio::test]
#[ignore = "needs a database or a broker"]
async fn sqlite_tells_messages_apart() {
    let mut file = new_sqlite();
    for (identity, expected) in cases() {
        let tx = file.transaction().unwrap();
        assert_eq!(is_new(identity.clone(), tx).await, expected, "{identity:?}");
    }
}

/// Creates a table as `oarlock atomic init` does.
fn new_sqlite() -> rusqlite::Connection {
    let file = rusqlite::Connection::open_in_memory().unwrap();
    let table = "CREATE TABLE oarlock_receipts (id text PRIMARY KEY, result blob, \
                 at text NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ'))) WITHOUT ROWID";
    file.execute_batch(table).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_second_worker_waits_for_the_first_and_finds_its_receipt() {
    let Some(config) = new_postgres().await else { return };
    let (mut one, mut two) = (connect(&config).await, connect(&config).await);
    for is_committed in [true, false] {
        let fake = FakeSource::default()
            .deliver(id(&is_committed.to_string()))
            .deliver(id(&is_committed.to_string()));
        let mut inbox = fake.inbox();
        let (first, second) = (inbox.next().await.unwrap(), inbox.next().await.unwrap());
        let first = first.begin(one.transaction().await.unwrap()).await.unwrap().expect("nobody has done it");
        let waiting = second.begin(two.transaction().await.unwrap());
        tokio::pin!(waiting);
        assert!(stays_pending(Duration::from_millis(300), &mut waiting).await, "it waits");
        if is_committed {
            first.commit().await.unwrap();
        } else {
            drop(first);
        }
        let second = finished("the row is free", waiting).await;
        assert_eq!(second.unwrap().is_none(), is_committed);
        assert_eq!(fake.fates(), if is_committed { vec!["acknowledged"; 2] } else { vec![] });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn two_workers_with_one_message_on_mariadb_do_it_once() {
    let Some(pool) = new_mariadb().await else { return };
    let work = |_| {
        let pool = pool.clone();
        async move {
            let message = FakeSource::default().deliver(id("7")).inbox().next().await.unwrap();
            let tx = pool.start_transaction(TxOpts::default()).await.unwrap();
            let Some(mut work) = message.begin(tx).await.unwrap() else { return };
            work.query_drop("INSERT INTO ledger VALUES ('7')").await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
            work.commit().await.unwrap();
        }
    };
    futures::future::join_all((0..4).map(work)).await;
    let notes: Vec<String> = pool.get_conn().await.unwrap().query("SELECT note FROM ledger").await.unwrap();
    assert_eq!(notes, ["7"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_transaction_that_the_database_gave_up_is_not_acknowledged() {
    let Some(config) = new_postgres().await else { return };
    let (mut client, fake) =
        (connect(&config).await, FakeSource::default().deliver(id("1")).deliver(id("1")));
    let mut inbox = fake.inbox();
    let work = inbox.next().await.unwrap().begin(client.transaction().await.unwrap()).await.unwrap().unwrap();
    // The application ignores an error. From now on, PostgreSQL's COMMIT would roll back without reporting an error.
    assert!(work.batch_execute("SELECT 1 / 0").await.is_err());
    assert!(matches!(work.commit().await, Err(Failure::Refused { .. })));
    assert_eq!(fake.fates(), Vec::<&str>::new());
    let again = inbox.next().await.unwrap().begin(client.transaction().await.unwrap()).await.unwrap();
    assert!(again.is_some(), "nothing of it happened");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_transaction_that_mariadb_gave_up_is_not_acknowledged() {
    let Some(pool) = new_mariadb().await else { return };
    let fake = FakeSource::default().deliver(id("1"));
    let tx = pool.start_transaction(TxOpts::default()).await.unwrap();
    let mut work = fake.inbox().next().await.unwrap().begin(tx).await.unwrap().unwrap();
    // Simulates a deadlock, after which the server also rolls back.
    work.query_drop("ROLLBACK").await.unwrap();
    assert!(matches!(work.commit().await, Err(Failure::Refused { .. })));
    assert_eq!(fake.fates(), Vec::<&str>::new());
}

#[tokio::test]
#[ignore = "needs a database or a broker"]
async fn what_fails_or_kills_too_often_is_set_aside() {
    let (mut file, fake) = (new_sqlite(), FakeSource::default());
    let mut inbox = fake.inbox().attempts(3);
    for (attempt, fate) in [(1, "again"), (2, "again"), (3, "aside")] {
        fake.deliver_in_attempt(id("bad"), attempt);
        let message = inbox.next().await.unwrap();
        message.begin(file.transaction().unwrap()).await.unwrap().unwrap().fail("unreadable").await.unwrap();
        assert_eq!(fake.fates(), [fate]);
    }
    fake.deliver_in_attempt(id("killer"), 4);
    assert!(inbox.next().await.unwrap().begin(file.transaction().unwrap()).await.unwrap().is_none());
    assert_eq!(fake.fates(), ["aside"]);
    // A worker that died after the commit has processed its message, so the number of attempts does not matter.
    fake.deliver_in_attempt(id("good"), 1).deliver_in_attempt(id("good"), 4);
    inbox
        .next()
        .await
        .unwrap()
        .begin(file.transaction().unwrap())
        .await
        .unwrap()
        .unwrap()
        .commit()
        .await
        .unwrap();
    assert!(inbox.next().await.unwrap().begin(file.transaction().unwrap()).await.unwrap().is_none());
    assert_eq!(fake.fates(), ["acknowledged", "acknowledged"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_consumer_finds_its_position_again() {
    let Some(config) = new_postgres().await else { return };
    let (mut client, fake) = (connect(&config).await, FakeSource::default().deliver(at(7)));
    let mut inbox = fake.inbox();
    let mut tx = client.transaction().await.unwrap();
    assert_eq!(inbox.position(&mut tx, "orders/3").await, Ok(None));
    inbox.next().await.unwrap().begin(tx).await.unwrap().unwrap().commit().await.unwrap();
    let mut tx = client.transaction().await.unwrap();
    assert_eq!(inbox.position(&mut tx, "orders/3").await, Ok(Some(7)));
    assert_eq!(inbox.position(&mut tx, "orders/4").await, Ok(None));
}
