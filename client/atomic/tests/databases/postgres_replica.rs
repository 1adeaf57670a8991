//! Tests of PostgreSQL with a streaming replica.

use crate::postgres::{PostgresTestDatabase, SETTINGS, connect, here, problems};
use crate::test_database::{is_listed, prepare};
use oarlock_atomic::postgres::Postgres;
use oarlock_atomic::resource::Wanted;
use oarlock_atomic::{Decision, Finished, Resource};
use oarlock_test_cluster::eventually;
use oarlock_test_databases::{postgres, postgres_replica};

/// A single test, because it starts, kills and promotes servers.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_promoted_replica_finishes_what_was_prepared() {
    let Some(mut primary) = tokio::task::block_in_place(|| postgres(&SETTINGS)) else { return };
    let bank = PostgresTestDatabase::at(&primary).await;
    let Some(replica) = tokio::task::block_in_place(|| postgres_replica(&primary, &SETTINGS)) else { return };
    let alone = bank.url.replace(&primary.address().to_string(), &replica.address().to_string());
    // After a failover, the first address in the list is the replica's.
    let both = format!("{},{}", replica.address(), primary.address());
    let both = bank.url.replace(&primary.address().to_string(), &both);
    let seen = connect(&alone).await;
    let is_there = async |query: &str| seen.query_opt(query, &[]).await.is_ok_and(|row| row.is_some());
    eventually("the database is copied", async || {
        is_there("SELECT 1 FROM pg_class WHERE relname = 'note'").await
    })
    .await;

    let told = here(problems(&alone).await);
    assert!(told[0].starts_with(&format!("{} is a replica", replica.address())), "{told:?}");
    assert_eq!(here(problems(&both).await), Vec::<String>::new());

    let owner = Postgres::new(&both).unwrap();
    let committed = prepare(&bank, &owner, "committed").await;
    assert_eq!(owner.finish(&committed, Decision::Commit).await, Ok(Finished::Done));
    let branch = prepare(&bank, &owner, "prepared").await;
    let written: String =
        bank.plain.query_one("SELECT pg_current_wal_lsn()::text", &[]).await.unwrap().get(0);
    let copied = format!("SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{written}'");
    eventually("the branch is copied", async || is_there(&copied).await).await;

    let none = Postgres::new(&alone).unwrap().finish(&branch, Decision::Commit).await;
    assert!(none.unwrap_err().to_string().contains("is a replica"));
    primary.kill();
    assert!(owner.finish(&branch, Decision::Commit).await.is_err(), "there is no primary");
    seen.batch_execute("SELECT pg_promote()").await.unwrap();
    eventually("the other server took over", async || is_listed_at(&owner, &branch).await).await;
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    let ids = vec![committed.to_string(), branch.to_string()];
    assert_eq!(owner.receipts(Wanted::Ids(ids)).await.unwrap().len(), 2, "the receipts were copied, too");
    assert!(!is_listed(&owner, &branch).await);
}

async fn is_listed_at(owner: &Postgres, branch: &oarlock_atomic::BranchName) -> bool {
    let listed = owner.prepared(branch.tx.domain).await;
    listed.is_ok_and(|listed| listed.iter().any(|one| one.name == *branch))
}
