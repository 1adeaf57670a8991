//! Tests of PostgreSQL behind pgbouncer, which lends its server connections to several clients.

use crate::postgres::{PostgresTestDatabase, connect, here, user_of};
use crate::test_database::{RESULT, TestDatabase, is_listed, new_transaction, prepare};
use oarlock_atomic::postgres::Postgres;
use oarlock_atomic::resource::Vote;
use oarlock_atomic::{Database, Decision, Failure, Finished, Resource};
use oarlock_test_databases::{Server, pgbouncer};
use std::sync::LazyLock;

/// The pgbouncer that the tests of all promises share.
static POOL: LazyLock<Option<Server>> = LazyLock::new(|| {
    let settings = [("pool_mode", "transaction"), ("default_pool_size", "10"), ("max_client_conn", "1000")];
    pgbouncer(PostgresTestDatabase::server()?, &settings)
});

/// Creates a database that the simulated processes reach only through the pool.
pub async fn pooled() -> Option<PostgresTestDatabase> {
    let bank = PostgresTestDatabase::new().await?;
    let pool = tokio::task::spawn_blocking(|| POOL.as_ref()).await.unwrap()?;
    Some(behind(bank, pool))
}

fn behind(mut bank: PostgresTestDatabase, pool: &Server) -> PostgresTestDatabase {
    let (_, database) = bank.url.rsplit_once('/').expect("an address ends with its database");
    bank.process_url = pool.url().replace("/postgres", &format!("/{database}"));
    bank
}

/// Starts a pool with a single server connection, which all clients then share.
async fn with_one_connection(mode: &str) -> Option<(PostgresTestDatabase, Server)> {
    let bank = PostgresTestDatabase::new().await?;
    let settings = [("pool_mode", mode), ("default_pool_size", "1")];
    let pool = tokio::task::block_in_place(|| pgbouncer(PostgresTestDatabase::server()?, &settings))?;
    Some((behind(bank, &pool), pool))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn nothing_stays_set_for_other_programs() {
    let Some((bank, _pool)) = with_one_connection("transaction").await else { return };
    let other = connect(&bank.process_url).await;
    let settings =
        "SELECT string_agg(name || setting, ' ' ORDER BY name) FROM pg_settings WHERE source = 'session'";
    let before: Option<String> = other.query_typed_one(settings, &[]).await.unwrap().get(0);
    for decision in [Decision::Commit, Decision::Abort] {
        let owner = bank.process();
        let branch = prepare(&bank, &owner, &format!("{decision:?}")).await;
        assert_eq!(owner.finish(&branch, decision).await, Ok(Finished::Done));
        owner.open(&new_transaction().branch("bank")).await.unwrap().roll_back().await;
        other.batch_execute(&format!("INSERT INTO note VALUES ('after {decision:?}')")).await.unwrap();
    }
    assert_eq!(other.query_typed_one(settings, &[]).await.unwrap().get::<_, Option<String>>(0), before);
    assert_eq!(bank.notes().await, ["Commit", "after Abort", "after Commit"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn the_role_of_a_branch_is_not_set_for_other_programs() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    let server = PostgresTestDatabase::server().unwrap();
    let direct = bank.url_of("app").await;
    let app = user_of(&direct);
    // The pool's usual login is a superuser, who needs no other role.
    let (at, (_, database)) = (server.address(), direct.rsplit_once('/').unwrap());
    let login = format!("host={} port={} dbname={database} user={app} pool_size=1", at.ip(), at.port());
    let settings = [("pool_mode", "transaction"), ("[databases]\nas_app", &login)];
    let Some(pool) = tokio::task::block_in_place(|| pgbouncer(server, &settings)) else { return };
    let pooled = pool.url().replace("/postgres", "/as_app");

    let branch = new_transaction().branch("bank");
    bank.plain.batch_execute(&format!("CREATE ROLE tenant_{app} ROLE {app}")).await.unwrap();
    let prepare = format!("BEGIN; SET LOCAL ROLE tenant_{app}; PREPARE TRANSACTION '{branch}'");
    bank.plain.batch_execute(&prepare).await.unwrap();

    let refused = Postgres::new(&pooled).unwrap().finish(&branch, Decision::Abort).await;
    assert!(matches!(&refused, Err(Failure::Refused { .. })), "{refused:?}");
    let role = connect(&pooled).await.query_typed_one("SELECT current_user::text", &[]).await.unwrap();
    assert_eq!(role.get::<_, &str>(0), app);
    assert_eq!(Postgres::new(&direct).unwrap().finish(&branch, Decision::Abort).await, Ok(Finished::Done));
}

/// Release 0.2.0 leaves such connections behind, and may run beside this one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_branch_is_finished_on_a_connection_that_somebody_has_made_read_only() {
    let Some((bank, _pool)) = with_one_connection("transaction").await else { return };
    let branch = prepare(&bank, &bank.process(), "kept").await;
    connect(&bank.process_url).await.batch_execute("SET default_transaction_read_only = on").await.unwrap();
    let other = bank.process();
    assert!(is_listed(&other, &branch).await);
    assert_eq!(other.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    other.purge(&[branch.to_string()]).await.unwrap();
    let work = other.open(&new_transaction().branch("bank")).await.unwrap();
    bank.write(&work, "next").await.unwrap();
    work.prepare(RESULT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn check_recognises_a_pool_that_lends_connections() {
    let Some(mut bank) = pooled().await else { return };
    let told = here(bank.problems().await);
    assert!(told.len() == 1 && told[0].contains("pool_mode = transaction"), "{told:?}");
    for (mode, named) in [("statement", Some("pool_mode = statement")), ("session", None)] {
        let settings = [("pool_mode", mode), ("default_pool_size", "10")];
        let Some(pool) =
            tokio::task::block_in_place(|| pgbouncer(PostgresTestDatabase::server()?, &settings))
        else {
            return;
        };
        bank = behind(bank, &pool);
        let told = here(bank.problems().await);
        assert_eq!(told.len(), usize::from(named.is_some()), "{told:?}");
        assert!(named.is_none_or(|named| told[0].contains(named)), "{told:?}");
    }
}
