//! Tests of PostgreSQL as a participant in transactions.

use crate::test_database::{RESULT, TestDatabase, is_listed, new_transaction, prepare};
use async_trait::async_trait;
use oarlock_atomic::postgres::{Postgres, ProgramBranch, Work};
use oarlock_atomic::resource::Vote;
use oarlock_atomic::{BranchName, Database, Decision, Failure, Finished, Resource};
use oarlock_test_cluster::{PATIENCE, eventually};
use oarlock_test_databases::{Server, postgres};
use std::sync::LazyLock;
use std::time::Duration;
use tokio_postgres::{Client, NoTls};

static SERVER: LazyLock<Option<Server>> = LazyLock::new(|| postgres(&SETTINGS));
pub const SETTINGS: [(&str, &str); 2] = [("max_prepared_transactions", "300"), ("max_connections", "300")];

/// Database of a test, on a server that tests share.
pub struct PostgresTestDatabase {
    /// Address of the database on the server itself.
    pub url: String,
    /// Address that simulated processes use. It may lead through a connection pool.
    pub process_url: String,
    pub plain: Client,
}

impl PostgresTestDatabase {
    /// Creates a database, or returns `None` if PostgreSQL is not installed.
    pub async fn new() -> Option<Self> {
        let server = tokio::task::spawn_blocking(|| SERVER.as_ref()).await.unwrap()?;
        Some(Self::at(server).await)
    }

    /// Returns the server that tests share, or `None` if PostgreSQL is not installed.
    pub fn server() -> Option<&'static Server> {
        SERVER.as_ref()
    }

    pub async fn at(server: &Server) -> Self {
        let name = format!("test{:016x}", rand::random::<u64>());
        connect(&server.url()).await.batch_execute(&format!("CREATE DATABASE {name}")).await.unwrap();
        let url = server.url().replace("/postgres", &format!("/{name}"));
        let plain = connect(&url).await;
        plain.batch_execute("CREATE TABLE note (text text PRIMARY KEY)").await.unwrap();
        let bank = Self { process_url: url.clone(), url, plain };
        bank.process().init().await.unwrap();
        bank
    }

    /// Creates a user with all privileges on the tables, and returns the address for this user.
    pub async fn url_of(&self, user: &str) -> String {
        let name = format!("{user}{:016x}", rand::random::<u64>());
        let create = format!("CREATE USER {name}; GRANT ALL ON ALL TABLES IN SCHEMA public TO {name}");
        self.plain.batch_execute(&create).await.unwrap();
        self.url.replace("oarlock@", &format!("{name}@"))
    }

    pub async fn problems(&self) -> Vec<String> {
        problems(&self.process_url).await
    }
}

/// Removes the problems of other tests' databases on the same server.
pub fn here(mut problems: Vec<String>) -> Vec<String> {
    problems.retain(|problem| !problem.contains("waits in the database"));
    problems
}

pub async fn problems(url: &str) -> Vec<String> {
    let problems = Postgres::new(url).unwrap().check().await.unwrap();
    problems.iter().map(ToString::to_string).collect()
}

pub async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    // The task ends with the client.
    tokio::spawn(async move { connection.await.ok() });
    client
}

#[async_trait]
impl TestDatabase for PostgresTestDatabase {
    type Database = Postgres;
    type Work = Work;

    fn process(&self) -> Postgres {
        Postgres::new(&self.process_url).unwrap().silence(PATIENCE)
    }

    fn impatient(&self) -> Postgres {
        self.process().silence(Duration::from_secs(1))
    }

    async fn write(&self, work: &Work, note: &str) -> Result<(), String> {
        let written = work.execute("INSERT INTO note VALUES ($1)", &[&note]).await;
        written.map(drop).map_err(|error| error.to_string())
    }

    async fn notes(&self) -> Vec<String> {
        let rows = self.plain.query("SELECT text FROM note ORDER BY text", &[]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }

    async fn by_hand(&self, branch: &BranchName, decision: Decision) {
        let end = if decision == Decision::Commit { "COMMIT" } else { "ROLLBACK" };
        self.plain.batch_execute(&format!("{end} PREPARED '{branch}'")).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_transaction_that_the_application_ended_votes_no() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    let owner = bank.process();
    for ended in ["ROLLBACK", "ROLLBACK; BEGIN", "COMMIT", "COMMIT; BEGIN READ WRITE"] {
        let branch = new_transaction().branch("bank");
        let work = owner.open(&branch).await.unwrap();
        work.batch_execute(ended).await.unwrap();
        let voted = work.prepare(RESULT).await;
        let Err(Failure::Refused { reason, .. }) = &voted else { panic!("{ended}: {voted:?}") };
        assert!(reason.contains("leave BEGIN, COMMIT and ROLLBACK to Oarlock"), "{ended}: {reason}");
        assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Missing), "{ended}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn settings_of_the_application_do_not_lead_receipts_astray() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    bank.plain
        .batch_execute("CREATE SCHEMA other; CREATE TABLE other.oarlock_receipts (id text)")
        .await
        .unwrap();
    let owner = bank.process();
    let branch = new_transaction().branch("bank");
    let work = owner.open(&branch).await.unwrap();
    work.batch_execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SET search_path = other")
        .await
        .unwrap();
    work.prepare(RESULT).await.unwrap();
    drop(work);
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done), "its receipt is found");
    let next = owner.open(&new_transaction().branch("bank")).await.unwrap();
    let path: String = next.query_one("SHOW search_path", &[]).await.unwrap().get(0);
    assert_eq!(path, "\"$user\", public");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn another_user_cannot_finish_a_branch_and_is_told() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    let (shop, other) = (bank.url_of("shop").await, bank.url_of("other").await);
    let owner = Postgres::new(&shop).unwrap();
    let branch = prepare(&bank, &owner, "kept").await;
    let refused = Postgres::new(&other).unwrap().finish(&branch, Decision::Commit).await;
    assert!(matches!(&refused, Err(Failure::Refused { .. })), "{refused:?}");
    let told = problems(&other).await.join("\n");
    assert!(told.contains(&format!("The branch {branch} was prepared by shop")), "{told}");
    assert!(!problems(&shop).await.join("\n").contains("cannot finish"));
    assert!(!bank.problems().await.join("\n").contains("cannot finish"), "a superuser can");
    assert_eq!(bank.process().finish(&branch, Decision::Commit).await, Ok(Finished::Done));
}

/// Returns the user in an address.
pub fn user_of(url: &str) -> &str {
    url.split(['/', '@']).nth(2).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_programs_branch_belongs_to_the_resolver_whatever_role_it_has_set() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    let (app_url, login_url) = (bank.url_of("app").await, bank.url_of("login").await);
    let (app, login) = (user_of(&app_url), user_of(&login_url));
    // The tenant may not write receipts.
    let roles = format!("CREATE ROLE tenant_{app} ROLE {app}; GRANT {app} TO {login}");
    bank.plain.batch_execute(&roles).await.unwrap();

    for (url, role) in [(&app_url, format!("tenant_{app}")), (&login_url, app.to_owned())] {
        let name = new_transaction().branch("bank");
        let branch = ProgramBranch {
            name: &name,
            receipts_table: "public.oarlock_receipts",
            receipt: b"[]",
            resolver: Some(app),
            silence: PATIENCE,
        };
        let program = connect(url).await;
        for statement in [branch.begin(), vec![format!("SET LOCAL ROLE {role}")], branch.prepare()].concat() {
            program.execute(&statement, &[]).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
        }

        let query = "SELECT owner::text FROM pg_prepared_xacts WHERE gid = $1";
        let owner: String = bank.plain.query_one(query, &[&name.to_string()]).await.unwrap().get(0);
        assert_eq!(owner, app, "after SET LOCAL ROLE {role}");
        assert_eq!(
            Postgres::new(&app_url).unwrap().finish(&name, Decision::Commit).await,
            Ok(Finished::Done)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_member_of_the_owners_role_finishes_a_branch() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    let url = bank.url_of("app").await;
    let app = user_of(&url);
    let tenant = format!("\"Tenant of {app}\"");
    let role = format!("CREATE ROLE {tenant} ROLE {app}; GRANT INSERT ON note TO {tenant}");
    bank.plain.batch_execute(&role).await.unwrap();
    let resolver = Postgres::new(&url).unwrap();

    for (note, decision) in [("kept", Decision::Commit), ("dropped", Decision::Abort)] {
        let branch = new_transaction().branch("bank");
        let work = format!("SET LOCAL ROLE {tenant}; INSERT INTO note VALUES ('{note}')");
        let program = connect(&url).await;
        program.batch_execute(&format!("BEGIN; {work}; PREPARE TRANSACTION '{branch}'")).await.unwrap();
        let told = problems(&url).await.join("\n");

        assert_eq!(resolver.finish(&branch, decision).await, Ok(Finished::Done));
        assert!(!told.contains("cannot finish"), "{told}");
        // The tenant may not read receipts, so no connection of the resolver may keep that role.
        resolver.evidence(&[branch]).await.unwrap();
    }
    assert_eq!(bank.notes().await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_branch_of_another_database_is_not_called_missing() {
    let Some((bank, other)) = PostgresTestDatabase::new().await.zip(PostgresTestDatabase::new().await) else {
        return;
    };
    let branch = prepare(&bank, &bank.process(), "kept").await;
    assert!(!is_listed(&other.process(), &branch).await);
    let refused = other.process().finish(&branch, Decision::Commit).await;
    assert!(matches!(&refused, Err(Failure::Refused { .. })), "{refused:?}");
    let waits = format!("The branch {branch} waits in the database test");
    eventually("it is reported", async || {
        other.problems().await.iter().any(|problem| problem.starts_with(&waits))
    })
    .await;
    assert_eq!(bank.process().finish(&branch, Decision::Commit).await, Ok(Finished::Done));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn check_names_missing_rights_and_tables() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    assert_eq!(here(bank.problems().await), Vec::<String>::new());
    let shop = bank.url_of("shop").await;
    let user = user_of(&shop);
    // Positions of logs and results of steps need the right to update.
    bank.plain
        .batch_execute(&format!("REVOKE INSERT, UPDATE ON oarlock_receipts FROM {user}"))
        .await
        .unwrap();
    let told = here(problems(&shop).await);
    assert_eq!(
        told,
        [format!(
            "The user {user} lacks rights on the table oarlock_receipts: INSERT, UPDATE. GRANT INSERT, UPDATE ON \
         oarlock_receipts TO {user}"
        )]
    );
    bank.plain.batch_execute("DROP TABLE oarlock_receipts").await.unwrap();
    assert!(here(bank.problems().await)[0].contains("oarlock atomic init"));
}

/// Applications call `init` when they start. If the table exists, their users do not need the privilege to create it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn the_table_is_not_created_where_it_is() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    let shop = Postgres::new(&bank.url_of("shop").await).unwrap();
    shop.init().await.unwrap();
    bank.plain.batch_execute("DROP TABLE oarlock_receipts").await.unwrap();
    let refused = shop.init().await.unwrap_err().to_string();
    assert!(refused.contains("GRANT CREATE ON SCHEMA public TO shop"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn programs_with_another_search_path_are_told_of_the_schema() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    assert_eq!(bank.process().receipts_table().await.as_deref(), Ok("public.oarlock_receipts"));
    bank.plain
        .batch_execute("CREATE SCHEMA \"A b\"; ALTER TABLE oarlock_receipts SET SCHEMA \"A b\"")
        .await
        .unwrap();
    let elsewhere = Postgres::new(&format!("{}?options=-csearch_path%3D%22A%5C%20b%22", bank.url)).unwrap();
    assert_eq!(elsewhere.receipts_table().await.as_deref(), Ok("\"A b\".oarlock_receipts"));
    let missing = bank.process().receipts_table().await.unwrap_err().to_string();
    assert!(missing.contains("oarlock atomic init"), "{missing}");
    assert_eq!(elsewhere.notes().await, Ok(Vec::new()));
    bank.process().init().await.unwrap();
    let notes = elsewhere.notes().await.unwrap();
    assert!(notes.len() == 1 && notes[0].contains("oarlock_receipts: \"A b\", public."), "{notes:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn prepared_transactions_of_others_are_listed() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    let ours = prepare(&bank, &bank.process(), "ours").await;
    let theirs = prepare(&bank, &bank.process(), "theirs").await;
    let other = "BEGIN; INSERT INTO note VALUES ('other'); PREPARE TRANSACTION 'narayana-7'";
    bank.plain.batch_execute(other).await.unwrap();
    let listed = bank.process().prepared_by_others(ours.tx.domain).await.unwrap();
    let names: Vec<&str> = listed.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(names, [&theirs.to_string(), "narayana-7"]);
    assert!(listed.iter().all(|one| one.owner.as_deref() == Some("oarlock") && one.since.is_some()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn what_no_branch_may_do_is_named() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    assert_eq!(bank.process().notes().await, Ok(Vec::new()));
    let trigger = "CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS \
        $$ BEGIN PERFORM pg_notify('notes', ''); RETURN NULL; END $$; \
        CREATE TRIGGER told AFTER INSERT ON note FOR EACH STATEMENT EXECUTE FUNCTION tell()";
    bank.plain.batch_execute(trigger).await.unwrap();
    let notes = bank.process().notes().await.unwrap();
    assert!(notes[0].starts_with("The trigger told executes NOTIFY when note changes"), "{notes:?}");
    let owner = bank.process();
    for forbidden in [
        "INSERT INTO note VALUES ('a')",
        "CREATE TEMPORARY TABLE scratch (n int)",
        "DECLARE all_notes CURSOR WITH HOLD FOR SELECT * FROM note",
        "LISTEN notes",
    ] {
        let work = owner.open(&new_transaction().branch("bank")).await.unwrap();
        work.batch_execute(forbidden).await.unwrap();
        let refused = work.prepare(RESULT).await.unwrap_err().to_string();
        assert!(refused.contains("a branch may not use temporary tables"), "{forbidden}: {refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_password_is_used_from_its_file() {
    let Some(bank) = PostgresTestDatabase::new().await else { return };
    bank.plain.batch_execute("CREATE USER with_password PASSWORD 'it''s s3cret%'").await.unwrap();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, b"it's s3cret%\n").unwrap();
    let url = bank.url.replace("oarlock@", "with_password@");
    let domain = new_transaction().domain;
    let known = Postgres::new(&format!("{url}?password_file={}", file.path().display())).unwrap();
    assert_eq!(known.prepared(domain).await, Ok(Vec::new()));
    let wrong = Postgres::new(&url.replace('@', ":s3cret@")).unwrap().prepared(domain).await;
    let Err(failure) = wrong else { panic!("{wrong:?}") };
    assert!(!failure.to_string().contains("s3cret"), "{failure}");
}

/// A single test, because it starts, kills and reconfigures a server.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_branch_survives_its_server_and_check_names_settings() {
    let Some(mut server) = tokio::task::block_in_place(|| postgres(&SETTINGS)) else { return };
    let bank = PostgresTestDatabase::at(&server).await;
    let (owner, kept) = (bank.process(), bank.process());
    let idle = prepare(&bank, &kept, "idle").await;
    kept.finish(&idle, Decision::Commit).await.unwrap();
    let branch = prepare(&bank, &owner, "kept").await;
    server.kill();
    let away = owner.finish(&branch, Decision::Commit).await;
    assert!(matches!(&away, Err(Failure::Unreachable { .. })), "{away:?}");
    tokio::task::block_in_place(|| server.start());
    // Connections that were opened before the kill are replaced.
    assert!(is_listed(&kept, &branch).await);
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    kept.open(&new_transaction().branch("bank")).await.unwrap().roll_back().await;

    let checked = async |server: &mut Server, name: &str, value: &str| {
        server.set(name, value);
        tokio::task::block_in_place(|| server.restart());
        bank.problems().await.join("\n")
    };
    let few = checked(&mut server, "max_prepared_transactions", "5").await;
    assert!(few.starts_with("Only 5 transactions can be prepared at a time"), "{few}");
    let none = checked(&mut server, "max_prepared_transactions", "0").await;
    assert!(none.starts_with("Prepared transactions are switched off"), "{none}");
    let refused = bank.process().open(&branch).await.unwrap().prepare(RESULT).await;
    assert!(matches!(&refused, Err(Failure::Refused { .. })), "{refused:?}");
    std::fs::write(server.data().join("standby.signal"), "").unwrap();
    let replica = checked(&mut server, "fsync", "off").await;
    let named = format!("{} is a replica", server.address());
    assert!(replica.contains(&named) && replica.contains("With fsync off"), "{replica}");
    let unseen = bank.process().prepared(branch.tx.domain).await;
    assert!(unseen.is_err(), "a replica proves nothing: {unseen:?}");
}
