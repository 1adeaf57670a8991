//! Runs the SQL of the guides on messages with each database, through Python's drivers: see `guide_sql.py`.

use crate::journal::sql::PlainSql;
use oarlock_test_cluster::root;
use oarlock_test_databases::{Server, mariadb, mysql, postgres};
use std::process::Command;
use tokio::task::block_in_place;

async fn run_statements(database: &str, url: &str) {
    PlainSql::create(url).await;
    // Debian's Python has the drivers.
    let mut python = Command::new("/usr/bin/python3");
    python.arg("-B").arg(root().join("tests/tests/e2e_atomic/guide_sql.py")).args([database, url]);
    let output = block_in_place(|| python.output()).expect("Python is installed");
    assert!(output.status.success(), "{database}: {}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn every_statement_works_in_every_database_with_awkward_values() {
    type Start = fn(&[(&str, &str)]) -> Option<Server>;
    let servers: [(&str, Start); 3] = [("PostgreSQL", postgres), ("MariaDB", mariadb), ("MySQL", mysql)];
    for (database, start) in servers {
        if let Some(server) = block_in_place(|| start(&[])) {
            run_statements(database, &server.url()).await;
        }
    }

    let file = tempfile::NamedTempFile::new().expect("the directory is writable");
    run_statements("SQLite", &format!("sqlite:{}", file.path().display())).await;
}
