//! Runs the manual's blocks of SQL as they are printed, on each database that their page names.

use oarlock_test_cluster::wait_for_value;
use oarlock_test_databases::{Server, postgres};
use oarlock_tests::documentation::page::{Block, Page, pages};
use oarlock_tests::root;

const FENCING_PAGE: &str = "docs/guides/fencing.md";
const DATABASES: [&str; 4] = ["PostgreSQL", "SQLite", "MariaDB", "MySQL"];

/// A connection to a new database.
enum PageDatabase {
    Postgres(tokio_postgres::Client, Box<Server>),
    Sqlite(rusqlite::Connection),
}

impl PageDatabase {
    /// Returns `None`, and skips the test, if the database is not installed.
    async fn create(name: &str) -> Option<Self> {
        match name {
            "PostgreSQL" => {
                let server = tokio::task::block_in_place(|| postgres(&[]))?;
                Some(Self::Postgres(connect(&server).await, Box::new(server)))
            }
            "SQLite" => Some(Self::Sqlite(rusqlite::Connection::open_in_memory().expect("SQLite opens"))),
            _ => panic!("a page with SQL names {name}; add it to this test"),
        }
    }

    async fn execute(&self, sql: &str) {
        match self {
            Self::Postgres(client, _) => client.batch_execute(sql).await.expect(sql),
            Self::Sqlite(connection) => connection.execute_batch(sql).expect(sql),
        }
    }

    /// Returns the entries of the ledger in alphabetical order, with spaces between them.
    async fn entries(&self) -> String {
        let query = "SELECT string_agg(entry, ' ' ORDER BY entry) FROM ledger";
        match self {
            Self::Postgres(client, _) => client.query_one(query, &[]).await.expect(query).get(0),
            Self::Sqlite(connection) => connection.query_row(query, [], |row| row.get(0)).expect(query),
        }
    }
}

async fn connect(server: &Server) -> tokio_postgres::Client {
    let connected = tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await;
    let (client, connection) = connected.expect("PostgreSQL runs");
    tokio::spawn(connection);
    client
}

fn sql_blocks(page: &Page) -> Vec<&Block> {
    page.blocks.iter().filter(|block| block.is("sql")).collect()
}

/// Fills in the parameters of a block.
fn bind(block: &Block, token: u64, entry: &str) -> String {
    block.text.replace(":token", &token.to_string()).replace(":entry", &format!("'{entry}'"))
}

/// Checks the transaction of the fencing guide, which has already stored `a` with token 34.
async fn check_fencing(database: &PageDatabase, write: &Block) {
    database.execute(&bind(write, 33, "late")).await;
    assert_eq!(database.entries().await, "a", "the row of the former holder must be left out");

    database.execute(&bind(write, 34, "b")).await;
    database.execute(&bind(write, 35, "c")).await;
    database.execute(&bind(write, 34, "late")).await;
    assert_eq!(database.entries().await, "a b c");

    // SQLite has one writer at a time. In PostgreSQL, a write can begin while the next holder's is not committed yet.
    let PageDatabase::Postgres(client, server) = database else { return };
    database.execute(&bind(write, 36, "d").replace("COMMIT;", "")).await;
    let former_holder = connect(server).await;
    let late = bind(write, 35, "late");
    let late = tokio::spawn(async move { former_holder.batch_execute(&late).await });
    let waiting =
        async || client.query("SELECT 1 FROM pg_locks WHERE NOT granted", &[]).await.expect("it runs").len();
    wait_for_value(waiting, |count| *count > 0).await;

    database.execute("COMMIT").await;
    late.await.expect("the task ends").expect("the late write is no error");
    assert_eq!(database.entries().await, "a b c d");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn blocks_of_sql_run_and_those_of_the_fencing_guide_leave_a_late_row_out() {
    let mut pages = pages(&root());
    pages.retain(|page| !sql_blocks(page).is_empty());
    assert!(pages.iter().any(|page| page.path == FENCING_PAGE));

    for page in &pages {
        let text = std::fs::read_to_string(root().join(&page.path)).expect("a page is text");
        let names: Vec<&str> = DATABASES.into_iter().filter(|name| text.contains(name)).collect();
        assert!(!names.is_empty(), "{} has SQL, but names no database", page.path);

        for name in names {
            println!("{} on {name}", page.path);
            let Some(database) = PageDatabase::create(name).await else { continue };
            let blocks = sql_blocks(page);
            for block in &blocks {
                database.execute(&bind(block, 34, "a")).await;
            }
            if page.path == FENCING_PAGE {
                check_fencing(&database, blocks.last().expect("the page has SQL")).await;
            }
        }
    }
}
