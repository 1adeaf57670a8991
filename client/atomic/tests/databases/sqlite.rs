//! Tests of SQLite as a follower in transactions.

use crate::test_database::new_transaction;
use bytes::Bytes;
use futures::future::join_all;
use oarlock_atomic::resource::Wanted;
use oarlock_atomic::sqlite::{Sqlite, Statements};
use oarlock_atomic::{Decision, Failure, Finished, Follower, Participant, Resource, connect};
use oarlock_test_cluster::PATIENCE;
use rusqlite::{Connection, params};
use tempfile::TempDir;

/// Creates a file with a counter. Returns the file's directory, an open connection and the address.
fn new_file() -> (TempDir, Connection, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cache.db");
    let file = Connection::open(&path).unwrap();
    file.execute_batch("CREATE TABLE counter (n integer CHECK (n < 10)); INSERT INTO counter VALUES (0)")
        .unwrap();
    (directory, file, format!("sqlite:{}", path.display()))
}

fn count(file: &Connection) -> i64 {
    file.query_one("SELECT n FROM counter", [], |row| row.get(0)).unwrap()
}

fn add(n: i64) -> Bytes {
    Statements::new().execute("UPDATE counter SET n = n + ?", params![n]).unwrap().into()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_decision_is_delivered_once_however_often_it_is_sent() {
    let (_directory, file, url) = new_file();
    let Ok(Participant::Follower(cache)) = connect(&url) else { panic!("SQLite follows") };
    let branch = new_transaction().branch("cache");
    let payload = add(1);
    let sent = join_all((0..8).map(|_| cache.deliver(&branch, &payload))).await;
    assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    assert_eq!(count(&file), 1);
    cache.deliver(&new_transaction().branch("cache"), &payload).await.unwrap();
    assert_eq!(count(&file), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn what_the_file_refuses_leaves_nothing_behind_and_may_come_again() {
    let (_directory, file, url) = new_file();
    let cache = Sqlite::new(&url).unwrap();
    let branch = new_transaction().branch("cache");
    let both = Statements::new()
        .execute("UPDATE counter SET n = n + 1", &[])
        .and_then(|more| more.execute("UPDATE counter SET n = n + 9", &[]))
        .unwrap()
        .into();
    let refused = cache.deliver(&branch, &both).await;
    assert!(matches!(refused, Err(Failure::Refused { .. })), "{refused:?}");
    assert_eq!(count(&file), 0);
    assert_eq!(cache.finish(&branch, Decision::Commit).await, Ok(Finished::Missing));
    file.execute("UPDATE counter SET n = -5", []).unwrap();
    cache.deliver(&branch, &both).await.unwrap();
    assert_eq!(count(&file), 5);
    assert_eq!(cache.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    assert!(cache.finish(&branch, Decision::Abort).await.is_err(), "it has happened");

    let garbage = cache.deliver(&new_transaction().branch("cache"), &Bytes::from_static(b"garbage")).await;
    assert!(matches!(garbage, Err(Failure::Refused { .. })), "{garbage:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn its_receipts_are_read_and_purged_as_others_are() {
    let (directory, _file, url) = new_file();
    let cache = Sqlite::new(&url).unwrap();
    let mut ids: Vec<String> = Vec::new();
    for _ in 0..3 {
        let branch = new_transaction().branch("cache");
        cache.deliver(&branch, &add(1)).await.unwrap();
        ids.push(branch.to_string());
    }
    ids.sort_unstable();
    let page = async |wanted| {
        let page = Resource::receipts(&cache, wanted).await.unwrap();
        assert!(page.iter().all(|receipt| receipt.at.elapsed().unwrap_or_default() < PATIENCE));
        page.into_iter().map(|receipt| receipt.id).collect::<Vec<_>>()
    };
    assert_eq!(page(Wanted::After { id: String::new(), limit: 2 }).await, ids[..2]);
    assert_eq!(page(Wanted::After { id: ids[1].clone(), limit: 2 }).await, ids[2..]);
    assert_eq!(
        page(Wanted::Ids(vec![ids[2].clone(), "other".to_owned(), ids[0].clone()])).await,
        [&*ids[0], &*ids[2]]
    );
    let Ok(Participant::Follower(follower)) = connect(&url) else { panic!("SQLite follows") };
    follower.with_receipts().expect("resolvers purge them").purge(&ids[..2]).await.unwrap();
    assert_eq!(page(Wanted::After { id: String::new(), limit: 9 }).await, ids[2..]);

    assert_eq!(cache.check().await, Ok(Vec::new()));
    let missing = Sqlite::new(&format!("sqlite:{}/none.db", directory.path().display())).unwrap();
    assert_eq!(missing.check().await.unwrap().len(), 1);
    assert!(matches!(
        missing.deliver(&new_transaction().branch("x"), &add(1)).await,
        Err(Failure::Unreachable { .. })
    ));
    assert!(!directory.path().join("none.db").exists(), "a typing error makes no new file");
}
