//! Tests of MariaDB and MySQL as participants in transactions. Each test runs on both.

use crate::test_database::{RESULT, TestDatabase, is_listed, new_transaction, prepare};
use async_trait::async_trait;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Pool, Row};
use oarlock_atomic::mysql::{MySql, Work};
use oarlock_atomic::resource::{Vote, Wanted};
use oarlock_atomic::{BranchName, Database, Decision, Failure, Finished, Resource};
use oarlock_test_cluster::{PATIENCE, Polling, eventually, wait_for_value};
use oarlock_test_databases::{Server, mariadb, mysql};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

static MARIADB: LazyLock<Option<Server>> = LazyLock::new(|| mariadb(&[("max-connections", "400")]));
static MYSQL: LazyLock<Option<Server>> = LazyLock::new(|| mysql(&[("max-connections", "400")]));

/// Defines each function as two tests: one on MariaDB and one on MySQL.
macro_rules! on_both {
    ($($test:ident)*) => {
        mod on_mariadb { $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs a database or a broker"]
            async fn $test() {
                let Some(shop) = crate::mariadb::MySqlTestDatabase::in_mariadb().await else { return };
                super::$test(shop).await;
            }
        )* }
        mod on_mysql { $(
            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs a database or a broker"]
            async fn $test() {
                let Some(shop) = crate::mariadb::MySqlTestDatabase::in_mysql().await else { return };
                super::$test(shop).await;
            }
        )* }
    };
}
pub(crate) use on_both;

on_both! {
    a_frozen_owner_holds_its_branch_for_no_longer_than_it_may_be_silent
    an_application_cannot_end_its_branch_nor_lead_its_receipt_astray
    ids_differ_by_the_case_of_a_letter
    check_names_tables_and_rights
    messages_name_the_server
    a_killed_connection_takes_its_branch_along_or_leaves_it_to_others
    a_branch_is_not_called_committed_after_a_pool_has_reset_its_connection
    transactions_of_other_programs_are_listed_and_left_alone
    the_table_is_created_only_where_it_is_missing
}

/// Database of a test, on a server that tests share.
pub struct MySqlTestDatabase {
    url: String,
    plain: Pool,
}

impl MySqlTestDatabase {
    /// Creates a database on MariaDB, or returns `None` if MariaDB is not installed.
    pub async fn in_mariadb() -> Option<Self> {
        let server = tokio::task::spawn_blocking(|| MARIADB.as_ref()).await.unwrap()?;
        Some(Self::at(server).await)
    }

    /// Creates a database on MySQL, or returns `None` if MySQL is not installed.
    pub async fn in_mysql() -> Option<Self> {
        let server = tokio::task::spawn_blocking(|| MYSQL.as_ref()).await.unwrap()?;
        Some(Self::at(server).await)
    }

    /// Returns whether the server is MySQL. MySQL detaches a branch from its connection when it is prepared, and
    /// MariaDB when the connection is closed.
    fn is_mysql(&self) -> bool {
        self.url.starts_with("mysql:")
    }

    /// Returns the server's name in messages.
    pub fn server_name(&self) -> &'static str {
        if self.is_mysql() { "MySQL" } else { "MariaDB" }
    }

    pub async fn at(server: &Server) -> Self {
        let (url, name) = (server.url(), format!("test{:016x}", rand::random::<u64>()));
        let mut first = Conn::from_url(url.replace("mariadb:", "mysql:")).await.unwrap();
        first.query_drop(format!("CREATE DATABASE {name}")).await.unwrap();
        first.disconnect().await.unwrap();
        let url = url.replace("/test", &format!("/{name}"));
        let plain = Pool::from_url(url.replace("mariadb:", "mysql:")).unwrap();
        let shop = Self { url, plain };
        shop.sql("CREATE TABLE note (text varchar(100) PRIMARY KEY) ENGINE = InnoDB").await;
        shop.process().init().await.unwrap();
        shop
    }

    /// Executes a query as an operator would do in the database's own shell.
    pub async fn sql(&self, query: impl AsRef<str>) -> Vec<Row> {
        self.plain.get_conn().await.unwrap().query(query.as_ref()).await.unwrap()
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// Opens a connection as an application does.
    pub async fn connect(&self) -> Conn {
        self.plain.get_conn().await.unwrap()
    }

    /// Creates a user with a password and without privileges. Returns the user's name and address.
    pub async fn new_user(&self, more: &str) -> (String, String) {
        let user = format!("shop{:08x}", rand::random::<u32>());
        self.sql(format!("CREATE USER {user}@'%' IDENTIFIED BY 's3cret' {more}")).await;
        (user.clone(), self.url.replace("oarlock@", &format!("{user}:s3cret@")))
    }

    /// Creates the time zone `autumn`, whose clocks were set back by an hour half an hour ago. So its current time
    /// occurs twice.
    async fn create_autumn_time_zone(&self) {
        self.sql(
            "INSERT INTO mysql.time_zone VALUES (1, 'N'); \
             INSERT INTO mysql.time_zone_name VALUES ('autumn', 1); \
             INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 3600, 1, 'CEST'), (1, 1, 0, 0, 'CET'); \
             INSERT INTO mysql.time_zone_transition VALUES (1, 0, 0), (1, unix_timestamp() - 1800, 1); \
             COMMIT",
        )
        .await;
    }

    async fn problems(&self) -> Vec<String> {
        problems(&self.url).await
    }
}

async fn problems(url: &str) -> Vec<String> {
    let problems = MySql::new(url).unwrap().check().await.unwrap();
    problems.iter().map(ToString::to_string).collect()
}

#[async_trait]
impl TestDatabase for MySqlTestDatabase {
    type Database = MySql;
    type Work = Work;

    fn process(&self) -> MySql {
        MySql::new(&self.url).unwrap().silence(PATIENCE)
    }

    fn impatient(&self) -> MySql {
        self.process().silence(Duration::from_secs(1))
    }

    async fn write(&self, work: &Work, note: &str) -> Result<(), String> {
        let written = work.exec_drop("INSERT INTO note VALUES (?)", (note,)).await;
        written.map(|rows| assert_eq!(rows, 1)).map_err(|error| error.to_string())
    }

    async fn notes(&self) -> Vec<String> {
        self.sql("SELECT text FROM note ORDER BY text").await.iter().map(|row| row.get(0).unwrap()).collect()
    }

    async fn by_hand(&self, branch: &BranchName, decision: Decision) {
        let end = if decision == Decision::Commit { "COMMIT" } else { "ROLLBACK" };
        let end = format!("XA {end} '{}','{}'", branch.tx, branch.resource);
        let mut conn = self.plain.get_conn().await.unwrap();
        // The owner's connection may still be closing.
        let mut polling = Polling::start();
        while let Err(error) = conn.query_drop(&end).await {
            tokio::time::sleep(polling.next_pause(|| format!("{end}: {error}"))).await;
        }
    }
}

/// The owner's connection stays open, as if its process were suspended.
async fn a_frozen_owner_holds_its_branch_for_no_longer_than_it_may_be_silent(shop: MySqlTestDatabase) {
    const SILENCE: Duration = Duration::from_secs(3);
    let other = shop.process();
    if !shop.is_mysql() {
        let owner = shop.process();
        let held = prepare(&shop, &owner, "held").await;
        assert_eq!(other.finish(&held, Decision::Commit).await, Ok(Finished::Busy));
        assert_eq!(other.finish(&held, Decision::Abort).await, Ok(Finished::Busy));
        assert!(is_listed(&other, &held).await);
        assert_eq!(owner.finish(&held, Decision::Abort).await, Ok(Finished::Done));
    }

    let frozen = shop.process().silence(SILENCE);
    let begun = Instant::now();
    let branch = prepare(&shop, &frozen, "kept").await;
    let commit = async || other.finish(&branch, Decision::Commit).await.unwrap();
    if shop.is_mysql() {
        assert_eq!(commit().await, Finished::Done);
    } else {
        wait_for_value(commit, |finished| *finished == Finished::Done).await;
        assert!(begun.elapsed() >= SILENCE, "it was free after {:?}", begun.elapsed());
    }

    // The owner continues.
    assert_eq!(frozen.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    assert_eq!(shop.notes().await, ["kept"]);
}

async fn an_application_cannot_end_its_branch_nor_lead_its_receipt_astray(shop: MySqlTestDatabase) {
    shop.sql("CREATE TABLE IF NOT EXISTS test.oarlock_receipts (id int)").await;
    let owner = shop.process();
    let branch = new_transaction().branch("shop");
    let work = owner.open(&branch).await.unwrap();
    for end in ["COMMIT", "ROLLBACK", "BEGIN", "CREATE TABLE t (n int)"] {
        let refused = work.connection().await.unwrap().query_drop(end).await;
        assert!(refused.is_err(), "{end}");
    }
    work.connection().await.unwrap().query_drop("USE test").await.unwrap();
    work.prepare(RESULT).await.unwrap();
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done), "its receipt is found");
    for _ in 0..5 {
        let next = owner.open(&new_transaction().branch("shop")).await.unwrap();
        let current: Option<String> = next.exec_first("SELECT DATABASE()", ()).await.unwrap();
        assert!(current.unwrap() != "test");
        next.roll_back().await;
    }
}

async fn ids_differ_by_the_case_of_a_letter(shop: MySqlTestDatabase) {
    let owner = shop.process();
    let tx = new_transaction();
    for name in ["shop", "Shop"] {
        let branch = tx.branch(name);
        let work = owner.open(&branch).await.unwrap();
        shop.write(&work, name.to_lowercase().repeat(1 + usize::from(name == "Shop")).as_str())
            .await
            .unwrap();
        work.prepare(RESULT).await.unwrap();
        assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    }
    assert_eq!(shop.notes().await, ["shop", "shopshop"]);
}

async fn check_names_tables_and_rights(shop: MySqlTestDatabase) {
    assert_eq!(shop.problems().await, Vec::<String>::new());
    shop.sql("CREATE TABLE log (n int) ENGINE = MyISAM").await;
    let told = shop.problems().await;
    assert_eq!(told.len(), 1);
    assert!(told[0].starts_with("What is written to these tables is not rolled back: log."), "{told:?}");
    shop.sql("DROP TABLE log").await;

    let (user, url) = shop.new_user("").await;
    let database = shop.url.rsplit('/').next().unwrap();
    shop.sql(format!("GRANT SELECT, INSERT ON {database}.* TO {user}@'%'")).await;
    let mut told = problems(&url).await;
    if shop.is_mysql() {
        assert!(
            told[0].starts_with("This user may not list prepared branches. GRANT XA_RECOVER_ADMIN"),
            "{told:?}"
        );
        let unseen =
            MySql::new(&url).unwrap().prepared(new_transaction().domain).await.unwrap_err().to_string();
        assert!(unseen.contains("GRANT XA_RECOVER_ADMIN"), "{unseen}");
        told.remove(0);
    }
    assert_eq!(told.len(), 2, "{told:?}");
    for (problem, right) in told.iter().zip(["UPDATE", "DELETE"]) {
        assert!(problem.starts_with(&format!("This user may not {right}")), "{problem}");
    }

    shop.sql("DROP TABLE oarlock_receipts").await;
    assert!(shop.problems().await[0].contains("oarlock atomic init"));
    shop.sql(
        "CREATE TABLE oarlock_receipts (id varchar(160) PRIMARY KEY, result longblob, at timestamp(6)) \
              ENGINE = MyISAM COLLATE utf8mb4_general_ci",
    )
    .await;
    let told = shop.problems().await.join("\n");
    assert!(told.contains("has the engine MyISAM") && told.contains("takes A and a for one id"), "{told}");
}

/// The connection is killed after each step up to the vote.
async fn a_killed_connection_takes_its_branch_along_or_leaves_it_to_others(shop: MySqlTestDatabase) {
    let owner = shop.process();
    for (steps, note) in ["begun", "written", "prepared"].into_iter().enumerate() {
        let branch = new_transaction().branch("shop");
        let work = owner.open(&branch).await.unwrap();
        let id = work.connection().await.unwrap().id();
        if steps > 0 {
            shop.write(&work, note).await.unwrap();
        }
        if steps > 1 {
            work.prepare(RESULT).await.unwrap();
        }
        shop.sql(format!("KILL {id}")).await;
        if steps > 1 {
            eventually("it is committed", async || {
                owner.finish(&branch, Decision::Commit).await.unwrap() == Finished::Done
            })
            .await;
        } else {
            let voted = work.prepare(RESULT).await;
            assert!(matches!(voted, Err(Failure::Unreachable { .. })), "{note}: {voted:?}");
            assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Missing), "{note}");
        }
    }
    assert_eq!(shop.notes().await, ["prepared"]);
}

/// Prepares a branch on a connection of the application, with the statements that the agent gives to programs.
async fn prepare_on(connection: &mut Conn, branch: &BranchName, note: &str) {
    let id = format!("'{}','{}'", branch.tx, branch.resource);
    for statement in [
        format!("XA START {id}"),
        format!("INSERT INTO note VALUES ('{note}')"),
        format!("INSERT INTO oarlock_receipts (id, result, at) VALUES ('{branch}', '', now())"),
        format!("XA END {id}"),
        format!("XA PREPARE {id}"),
    ] {
        connection.query_drop(&statement).await.expect(&statement);
    }
}

/// MariaDB reports a commit in this case, but keeps the rows locked and unchanged.
async fn a_branch_is_not_called_committed_after_a_pool_has_reset_its_connection(shop: MySqlTestDatabase) {
    let branch = new_transaction().branch("shop");
    let mut connection = shop.connect().await;
    prepare_on(&mut connection, &branch, "reset").await;
    assert!(connection.reset().await.unwrap());
    let finished = shop.process().finish(&branch, Decision::Commit).await;
    let notes = shop.notes().await;
    assert_eq!(
        finished,
        Ok(if notes == ["reset"] { Finished::Done } else { Finished::Missing }),
        "{notes:?}"
    );
    assert!(!shop.is_mysql() || notes == ["reset"], "MySQL lets go of it before");
}

async fn transactions_of_other_programs_are_listed_and_left_alone(shop: MySqlTestDatabase) {
    let (ours, foreign) = (new_transaction().branch("shop"), format!("other{:08x}", rand::random::<u32>()));
    prepare_on(&mut shop.connect().await, &ours, "ours").await;
    let mut other = Conn::new(mysql_async::Opts::from_url(&shop.url.replace("mariadb:", "mysql:")).unwrap())
        .await
        .unwrap();
    for verb in ["START", "END", "PREPARE"] {
        other.query_drop(format!("XA {verb} '{foreign}'")).await.unwrap();
    }
    let listed = shop.process().prepared_by_others(ours.tx.domain).await.unwrap();
    let names: Vec<&str> = listed.iter().map(|other| other.name.as_str()).collect();
    let hex: String = foreign.bytes().map(|byte| format!("{byte:02x}")).collect();
    let name = format!("X'{hex}',X'',1");
    assert!(names.contains(&name.as_str()) && !names.contains(&ours.to_string().as_str()), "{names:?}");
    other
        .query_drop(format!("XA ROLLBACK {name}"))
        .await
        .expect("it can be ended by the name that is listed");
}

async fn the_table_is_created_only_where_it_is_missing(shop: MySqlTestDatabase) {
    let database = shop.url.rsplit('/').next().unwrap();
    let (user, url) = shop.new_user("").await;
    shop.sql(format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {database}.* TO {user}@'%'")).await;
    let application = MySql::new(&url).unwrap();
    assert_eq!(application.init().await, Ok(()), "it needs no right to create what is there");
    assert_eq!(application.receipts_table().await.unwrap(), format!("`{database}`.oarlock_receipts"));
    shop.sql("DROP TABLE oarlock_receipts").await;
    let refused = application.init().await.unwrap_err().to_string();
    assert!(refused.contains(&format!("GRANT CREATE ON `{database}`.*")), "{refused}");
}

/// Checks that messages name the kind of server. Before the first connection, only the address shows the kind, and many
/// users write `mysql://` for MariaDB, too.
async fn messages_name_the_server(shop: MySqlTestDatabase) {
    let url = shop.url.replace("mariadb:", "mysql:");
    let (name, database) = (shop.server_name(), MySql::new(&url).unwrap());
    assert!(database.describe().starts_with("MySQL at 127."), "{}", database.describe());
    database.init().await.unwrap();
    assert!(database.describe().starts_with(&format!("{name} at 127.")), "{}", database.describe());
    let work = database.open(&new_transaction().branch("shop")).await.unwrap();
    work.roll_back().await;
    let refused = work.prepare(RESULT).await.unwrap_err().to_string();
    assert!(refused.starts_with(&format!("{name} at 127.")), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_branch_survives_mariadb() {
    let Some(server) = tokio::task::block_in_place(|| mariadb(&[("autocommit", "0")])) else { return };
    a_branch_survives_its_server_and_check_names_settings(server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_branch_survives_mysql() {
    let Some(server) = tokio::task::block_in_place(|| mysql(&[("autocommit", "0")])) else { return };
    a_branch_survives_its_server_and_check_names_settings(server).await;
}

/// A single test, because it starts, kills and reconfigures a server. The server has `autocommit` off: any query of a
/// table then opens a transaction that stays open, sees no new rows, and prevents branches from being finished on its
/// connection.
async fn a_branch_survives_its_server_and_check_names_settings(mut server: Server) {
    let shop = MySqlTestDatabase::at(&server).await;
    shop.create_autumn_time_zone().await;
    let (owner, kept) = (shop.process(), shop.process());
    let idle = prepare(&shop, &kept, "idle").await;
    kept.finish(&idle, Decision::Commit).await.unwrap();
    let receipt = vec![idle.to_string()];
    assert_eq!(kept.receipts(Wanted::Ids(receipt.clone())).await.unwrap().len(), 1);
    kept.purge(&receipt).await.unwrap();
    assert_eq!(shop.process().receipts(Wanted::Ids(receipt)).await, Ok(Vec::new()), "others see it, too");
    let branch = prepare(&shop, &owner, "kept").await;
    server.kill();
    let away = owner.finish(&branch, Decision::Commit).await;
    assert!(matches!(&away, Err(Failure::Unreachable { .. })), "{away:?}");
    tokio::task::block_in_place(|| server.start());
    // Connections that were opened before the kill are replaced.
    assert!(is_listed(&kept, &branch).await);
    assert_eq!(owner.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    kept.open(&new_transaction().branch("shop")).await.unwrap().roll_back().await;

    // If Oarlock read the server's clock in this time zone, it would report that the clock is an hour off.
    server.set("default-time-zone", "autumn");
    server.set("log-bin", "binlog");
    server.set("innodb-flush-log-at-trx-commit", "2");
    tokio::task::block_in_place(|| server.restart());
    let told = shop.problems().await;
    // MySQL recovers prepared branches with its binary log, which is on by default there.
    let expected =
        if shop.is_mysql() { &["loses votes"][..] } else { &["The binary log is on", "loses votes"] };
    assert_eq!(told.len(), expected.len(), "{told:?}");
    assert!(told.iter().zip(expected).all(|(problem, expected)| problem.contains(expected)), "{told:?}");
    server.set("read-only", "1");
    tokio::task::block_in_place(|| server.restart());
    let told = shop.problems().await.join("\n");
    assert!(told.contains("This server is read-only"), "{told}");
    let unseen = shop.process().prepared(branch.tx.domain).await;
    assert!(unseen.is_err(), "a replica proves nothing: {unseen:?}");
}
