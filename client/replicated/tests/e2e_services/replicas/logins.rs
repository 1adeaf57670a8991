//! Tests that a refused login or a read-only database does not end a request.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use oarlock_replicated::Failed;
use std::error::Error;
use tokio_postgres::{Config, NoTls};

/// Returns whether a handler runs again if it passes this error on.
fn is_retried(error: impl Error + 'static) -> bool {
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    let reason = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    Failed::from(error) == Failed::again(reason)
}

#[tokio::test]
#[ignore = "needs a database or a broker"]
async fn refused_logins_to_mariadb_and_mysql_are_retried() {
    for start in [oarlock_test_databases::mariadb, oarlock_test_databases::mysql] {
        let Some(server) = start(&[]) else { continue };
        let options = Opts::from_url(&server.url().replace("mariadb:", "mysql:")).expect("a URL");
        let mut operator = Conn::new(options.clone()).await.expect("it listens");
        let app =
            OptsBuilder::from_opts(options).user(Some("app")).pass(Some("secret")).db_name(None::<&str>);
        let log_in = async || Conn::new(app.clone()).await?.query_drop("START TRANSACTION").await;

        for change in ["ACCOUNT LOCK", "PASSWORD EXPIRE", "IDENTIFIED BY 'other'", "REQUIRE SSL"] {
            operator.query_drop("CREATE USER app IDENTIFIED BY 'secret'").await.expect("valid");
            log_in().await.expect("the user is new");
            operator.query_drop(format!("ALTER USER app {change}")).await.expect("valid");
            assert!(is_retried(log_in().await.expect_err(change)), "{change}");
            operator.query_drop("DROP USER app").await.expect("valid");
        }

        // MySQL answers a login of an unknown user with one of its plugins, chosen by the name.
        for number in 0..20 {
            let unknown = app.clone().user(Some(format!("unknown{number}")));
            assert!(is_retried(Conn::new(unknown).await.expect_err("there is no such user")), "{number}");
        }
        assert!(!is_retried(operator.query_drop("no statement").await.expect_err("invalid")));
    }
}

#[tokio::test]
#[ignore = "needs a database or a broker"]
async fn writes_to_a_read_only_mysql_are_retried() {
    let Some(server) = oarlock_test_databases::mysql(&[]) else { return };
    let options = Opts::from_url(&server.url()).expect("a URL");
    let mut operator = Conn::new(options.clone()).await.expect("it listens");
    operator.query_drop("CREATE SCHEMA shop; CREATE TABLE shop.stock (count int)").await.expect("valid");
    let write =
        async || Conn::new(options.clone()).await?.query_drop("INSERT INTO shop.stock VALUES (1)").await;

    for setting in
        ["SET GLOBAL super_read_only", "SET GLOBAL transaction_read_only", "ALTER SCHEMA shop READ ONLY"]
    {
        operator.query_drop(format!("{setting} = 1")).await.expect("valid");
        assert!(is_retried(write().await.expect_err(setting)), "{setting}");
        operator.query_drop(format!("{setting} = 0")).await.expect("valid");
        write().await.expect("it is repaired");
    }
}

#[tokio::test]
#[ignore = "needs a database or a broker"]
async fn refused_logins_to_postgres_are_retried() {
    let Some(server) = oarlock_test_databases::postgres(&[]) else { return };
    let mut config: Config = server.url().parse().expect("a URL");
    let (operator, connection) = config.connect(NoTls).await.expect("it listens");
    tokio::spawn(connection);
    operator.batch_execute("CREATE USER app PASSWORD 'secret'").await.expect("valid");
    operator.batch_execute("CREATE DATABASE app").await.expect("valid");
    config.user("app").password("secret").dbname("app");

    for (setting, closed, open) in [
        ("USER app", "NOLOGIN", "LOGIN"),
        ("USER app CONNECTION LIMIT", "0", "-1"),
        ("DATABASE app ALLOW_CONNECTIONS", "false", "true"),
    ] {
        operator.batch_execute(&format!("ALTER {setting} {closed}")).await.expect("valid");
        assert!(is_retried(config.connect(NoTls).await.map(drop).expect_err(setting)), "{setting}");
        operator.batch_execute(&format!("ALTER {setting} {open}")).await.expect("valid");
        config.connect(NoTls).await.map(drop).expect("it is repaired");
    }
    // This error has the same code as a closed database.
    assert!(!is_retried(operator.batch_execute("SELECT lastval()").await.expect_err("there is none")));
}
