//! Tests transactions over PostgreSQL and MariaDB: `oarlock atomic`, and the agent's HTTP API as programs in other
//! languages use it.

use mysql_async::prelude::Queryable;
use oarlock_test_cluster::{Cluster, Oarlock, eventually, free_ports, wait_for_value};
use oarlock_test_databases::{Server, mariadb, postgres};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::Child;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Longest timeout of the agent's sessions. A branch is in doubt until the session of its dead coordinator has expired.
const SESSION_TIMEOUT_MS_MAX: u64 = 10_000;

/// Request body that begins a transaction with a branch in each database.
const BOTH: &str = r#"{"branches": ["bank", "shop"]}"#;

/// Servers of a test: both databases and an agent, with the command line.
struct Stage {
    cluster: Cluster,
    oarlock: Oarlock,
    at: SocketAddr,
    config: String,
    agent: Option<Child>,
    bank: Server,
    shop: Server,
}

impl Stage {
    async fn set() -> Option<Self> {
        let (bank, shop) = tokio::task::block_in_place(|| Some((postgres(&[])?, mariadb(&[])?)))?;
        let cluster = Cluster::start(1, &[]).await;
        let at = SocketAddr::from(([127, 0, 0, 1], free_ports(1)[0]));
        let resource = |name: &str, server: &Server| {
            format!("[[resource]]\nname = \"{name}\"\nurl = \"{}\"\n", server.url())
        };
        let config = cluster.directory().join("agent.toml");
        let text = format!("http = \"{at}\"\n{}{}", resource("bank", &bank), resource("shop", &shop));
        std::fs::write(&config, text).expect("the test's directory is writable");
        let oarlock = Oarlock::new(&cluster.endpoints());
        Some(Self { cluster, oarlock, at, config: config.display().to_string(), agent: None, bank, shop })
    }

    /// Returns the arguments for a verb of `oarlock atomic` that uses the agent's configuration file.
    fn typed<'a>(&'a self, verb: &[&'a str]) -> Vec<&'a str> {
        [&["atomic"], verb, &["--config", &self.config]].concat()
    }

    async fn start_agent(&mut self) {
        let agent = self.oarlock.start(&mut self.oarlock.command(&["agent", "--config", &self.config]));
        self.agent = Some(agent);
        eventually("the agent has a coordinator", async || {
            self.ask("GET", "/v1/atomic/0000000000000001:1:1", &[], "").await.0 != 503
        })
        .await;
    }

    fn kill_agent(&mut self) {
        if let Some(mut agent) = self.agent.take() {
            agent.kill().expect("it runs");
            agent.wait().expect("it ended");
        }
    }

    /// Sends a request to the agent, and returns the status and the body. The status is 503 while the agent does not
    /// listen.
    async fn ask(&self, method: &str, path: &str, headers: &[&str], body: &str) -> (u16, Value) {
        let Ok(mut socket) = tokio::net::TcpStream::connect(self.at).await else { return (503, Value::Null) };
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let (at, length) = (self.at, body.len());
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {at}\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}"
        );
        socket.write_all(request.as_bytes()).await.expect("it reads");
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.expect("it answers");
        let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
        let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        (status.expect(&answer), serde_json::from_str(body).unwrap_or_else(|_| json!(body)))
    }

    /// Begins a transaction, moves a cent from the bank to the shop, and prepares these databases.
    async fn works(&self, prepared: &[&str]) -> String {
        self.works_with(&[], prepared).await
    }

    /// Does the same as [`works`](Self::works), with these headers in the first request.
    async fn works_with(&self, headers: &[&str], prepared: &[&str]) -> String {
        let (status, tx) = self.ask("POST", "/v1/atomic", headers, BOTH).await;
        assert_eq!(status, 200, "{tx}");
        let statements = |name: &str, part: &str| statements(&tx, name, part);
        if prepared.contains(&"bank") {
            let bank = self.bank().await;
            let work = vec!["UPDATE money SET cents = cents - 1".to_owned()];
            for statement in [statements("bank", "begin"), work, statements("bank", "prepare")].concat() {
                bank.batch_execute(&statement).await.expect(&statement);
            }
        }
        if prepared.contains(&"shop") {
            let mut shop = self.shop().await;
            let work = vec!["UPDATE money SET cents = cents + 1".to_owned()];
            for statement in [statements("shop", "begin"), work, statements("shop", "prepare")].concat() {
                shop.query_drop(&statement).await.expect(&statement);
            }
            shop.disconnect().await.expect("it was connected");
        }
        tx["id"].as_str().expect("text").to_owned()
    }

    async fn commits(&self, id: &str, key: &str) -> (u16, Value) {
        self.ask("POST", &format!("/v1/atomic/{id}/commit"), &[&format!("Idempotency-Key: {key}")], "").await
    }

    async fn bank(&self) -> tokio_postgres::Client {
        let connected = tokio_postgres::connect(&self.bank.url(), tokio_postgres::NoTls).await;
        let (client, connection) = connected.expect("it runs");
        tokio::spawn(connection);
        client
    }

    async fn shop(&self) -> mysql_async::Conn {
        let url = self.shop.url().replace("mariadb://", "mysql://");
        mysql_async::Conn::from_url(url).await.expect("it runs")
    }

    /// Returns the balances of the bank and of the shop.
    async fn cents(&self) -> (i64, i64) {
        let bank = self.bank().await.query_one("SELECT cents FROM money", &[]).await.expect("a row").get(0);
        let shop = self.shop().await.query_first("SELECT cents FROM money").await.expect("an answer");
        (bank, shop.expect("a row"))
    }
}

/// Returns the statements that a program must execute before or after its work.
fn statements(tx: &Value, name: &str, part: &str) -> Vec<String> {
    serde_json::from_value(tx["branches"][name][part].clone()).expect("a list of text")
}

impl Drop for Stage {
    fn drop(&mut self) {
        self.kill_agent();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a database or a broker"]
async fn programs_in_any_language_change_both_databases_or_neither() {
    let Some(mut stage) = Stage::set().await else { return };
    // `check` must find wrong settings before they cause damage.
    let found = stage.oarlock.run(&stage.typed(&["check"]));
    assert_eq!(found.code, 4, "{found:?}");
    assert!(found.out.contains("switched off") && found.out.contains("atomic init"), "{found:?}");
    tokio::task::block_in_place(|| {
        stage.bank.set("max_prepared_transactions", "100");
        stage.bank.restart();
    });
    creates_the_tables_that_it_can(&stage);
    stage.oarlock.text(&stage.typed(&["init"]));
    assert!(stage.oarlock.text(&stage.typed(&["check"])).contains("nothing stands in the way"));
    // A program with only an inbox never begins a transaction, but its old receipts must be removed, too.
    let old = "INSERT INTO oarlock_receipts (id, at) VALUES ('billing/1', now() - interval '30 days')";
    stage.bank().await.batch_execute(old).await.expect("the table is there");
    assert!(stage.oarlock.text(&stage.typed(&["resolve", "--once"])).contains("1 old receipts removed"));
    let create = "CREATE TABLE money (cents bigint)";
    let fill = "INSERT INTO money VALUES (100)";
    stage.bank().await.batch_execute(&format!("{create}; {fill}")).await.expect("a new table");
    let mut shop = stage.shop().await;
    shop.query_drop(create).await.expect("a new table");
    shop.query_drop(fill).await.expect("a row");
    stage.start_agent().await;

    let first = stage.works(&["bank", "shop"]).await;
    let (status, answer) = stage.commits(&first, "order-7").await;
    assert_eq!((status, &answer["outcome"]), (200, &json!("committed")), "{answer}");
    assert_eq!(stage.commits(&first, "order-7").await.0, 200, "asked again");
    assert_eq!(stage.cents().await, (99, 101));

    // A program that has lost the response does its work again. The key identifies the transaction.
    let second = stage.works(&["bank", "shop"]).await;
    let (status, answer) = stage.commits(&second, "order-7").await;
    assert_eq!((status, &answer["id"]), (200, &json!(first)), "{answer}");
    assert_eq!(stage.cents().await, (99, 101));
    let (_, answer) = stage.ask("GET", &format!("/v1/atomic/{second}"), &[], "").await;
    assert_eq!(answer["outcome"], "aborted");

    // A program that sends the key first need not do its work again.
    let (status, answer) = stage.ask("POST", "/v1/atomic", &["Idempotency-Key: order-7"], BOTH).await;
    assert_eq!((status, &answer["id"]), (200, &json!(first)), "{answer}");
    assert_eq!((&answer["outcome"], &answer["branches"]), (&json!("committed"), &Value::Null));

    // Without the votes of all branches, nothing is decided, and the key can be used again.
    let half = stage.works(&["bank"]).await;
    let (status, answer) = stage.commits(&half, "order-8").await;
    assert_eq!((status, &answer["outcome"]), (409, &json!("aborted")), "{answer}");
    let whole = stage.works(&["bank", "shop"]).await;
    assert_eq!(stage.commits(&whole, "order-8").await.0, 200);
    assert_eq!(stage.cents().await, (98, 102));

    let given_up = stage.works(&["bank", "shop"]).await;
    assert_eq!(stage.ask("POST", &format!("/v1/atomic/{given_up}/abort"), &[], "").await.0, 200);
    assert_eq!(stage.commits(&given_up, "order-9").await.0, 409);

    // If a program dies after all votes, another one can do its work again without waiting.
    let key = ["Idempotency-Key: order-10"];
    let dead = stage.works_with(&key, &["bank", "shop"]).await;
    let again = stage.works_with(&key, &["bank", "shop"]).await;
    assert_eq!(stage.commits(&again, "order-10").await.0, 200);
    assert_eq!(stage.commits(&dead, "order-10").await.0, 409);

    let slow = stage.works(&[]).await;
    names_what_is_still_to_come(&stage).await;
    finds_what_a_backup_lacks(&stage).await;
    refuses_what_makes_no_sense(&stage).await;
    says_what_was_not_looked_at(&stage);
    says_how_programs_get_more_time(&stage, &slow).await;
    leaves_nobody_in_doubt(&mut stage).await;
    by_hand(&mut stage).await;
    assert!(stage.cluster.directory().exists());
}

/// A database that cannot be reached does not prevent the others from getting their tables.
fn creates_the_tables_that_it_can(stage: &Stage) {
    let databases = ["--resource", "away=postgres://app@127.0.0.1:1/away", "--resource", "shop"];
    let found = stage.oarlock.run(&stage.typed(&[&databases[..], &["init"]].concat()));
    assert!(found.code == 7 && found.out.contains("shop is ready"), "{found:?}");
}

async fn refuses_what_makes_no_sense(stage: &Stage) {
    for (body, named) in [
        ("", "branches"),
        (r#"{"branches": []}"#, "bank, shop"),
        (r#"{"branches": ["bank", "mall"]}"#, "mall"),
        (r#"{"branches": ["bank", "bank"]}"#, "twice"),
        (r#"{"branches": ["bank"], "x": 1}"#, "x"),
    ] {
        let (status, answer) = stage.ask("POST", "/v1/atomic", &[], body).await;
        assert!(status == 400 && answer["error"].to_string().contains(named), "{body}: {status} {answer}");
    }
    assert_eq!(stage.ask("POST", "/v1/atomic/7/commit", &[], "").await.0, 400);
    assert_eq!(stage.ask("GET", "/v1/atomic/0000000000000001:1:1", &[], "").await.0, 400, "another's");
    let page = ["Origin: http://page.example"];
    assert_eq!(stage.ask("POST", "/v1/atomic", &page, r#"{"branches": ["bank"]}"#).await.0, 403);
}

/// The connection pool keeps the connection of a branch open, so MariaDB lets no other connection finish the branch.
async fn names_what_is_still_to_come(stage: &Stage) {
    let (_, tx) = stage.ask("POST", "/v1/atomic", &[], r#"{"branches": ["shop"]}"#).await;
    let mut shop = stage.shop().await;
    for statement in [statements(&tx, "shop", "begin"), statements(&tx, "shop", "prepare")].concat() {
        shop.query_drop(&statement).await.expect(&statement);
    }
    let (status, answer) = stage.commits(tx["id"].as_str().expect("text"), "order-11").await;
    assert_eq!((status, &answer["pending"]), (200, &json!(["shop"])), "{answer}");
    shop.disconnect().await.expect("it was connected");
}

/// A restored backup lacks the latest transactions, whose decisions still exist.
async fn finds_what_a_backup_lacks(stage: &Stage) {
    let id = stage.works(&["bank", "shop"]).await;
    assert_eq!(stage.commits(&id, "order-12").await.0, 200);
    assert!(stage.oarlock.text(&stage.typed(&["compare"])).contains("all receipts agree"));
    let lose = format!("DELETE FROM oarlock_receipts WHERE id = '{id}:bank'");
    stage.bank().await.batch_execute(&lose).await.expect("the table is there");
    assert!(stage.oarlock.fails(4, &stage.typed(&["compare"])).contains("damaged branches: 1"));
    stage.oarlock.text(&stage.typed(&["damage", "--acknowledge", &id]));
}

/// `check` has a special exit code for resources that it could not check, because scheduled jobs see only the exit
/// code.
fn says_what_was_not_looked_at(stage: &Stage) {
    let away = ["--resource", "bank=postgres://app@127.0.0.1:1/bank"];
    let resolved = stage.oarlock.fails(4, &stage.typed(&[&away[..], &["resolve", "--once"]].concat()));
    assert!(resolved.contains("not looked at") && resolved.contains("bank"), "{resolved}");
    assert!(stage.oarlock.fails(7, &stage.typed(&[&away[..], &["ls"]].concat())).contains("bank"));
}

/// The agent rolls back a transaction whose program has not asked for a commit in time.
async fn says_how_programs_get_more_time(stage: &Stage, id: &str) {
    let path = format!("/v1/atomic/{id}");
    let read = async || stage.ask("GET", &path, &[], "").await.1;
    let answer = wait_for_value(read, |answer| answer["outcome"] == "aborted").await;
    assert!(answer["reason"].to_string().contains("within 10s; atomic_deadline"), "{answer}");
}

/// The agent is killed between the votes and the decision.
async fn leaves_nobody_in_doubt(stage: &mut Stage) {
    let before = stage.cents().await;
    let id = stage.works(&["bank", "shop"]).await;
    let sessions = stage.oarlock.json_lines(&["session", "ls"]);
    let longest = sessions.iter().filter_map(|session| session["timeout_ms"].as_u64()).max();
    assert!(longest.is_some_and(|longest| longest <= SESSION_TIMEOUT_MS_MAX), "{sessions:?}");

    stage.kill_agent();
    let listed = stage.oarlock.json_lines(&stage.typed(&["ls"]));
    assert_eq!((&listed[0]["id"], &listed[0]["prepared"]), (&json!(id), &json!(["bank", "shop"])));
    eventually("nothing is in doubt", async || {
        stage.oarlock.text(&stage.typed(&["resolve", "--once"]));
        stage.oarlock.text(&stage.typed(&["ls"])).lines().skip(1).all(str::is_empty)
    })
    .await;
    assert_eq!(stage.cents().await, before);
}

/// An operator finishes one branch differently from the others.
async fn by_hand(stage: &mut Stage) {
    stage.start_agent().await;
    let id = stage.works(&["bank", "shop"]).await;
    stage.kill_agent();
    // A database that cannot be reached does not hide the transactions of the others.
    let away = ["--resource", "away=postgres://app@127.0.0.1:1/away"];
    let found = stage.oarlock.run(&stage.typed(&[&away[..], &["ls"]].concat()));
    assert!(found.code == 7 && found.out.contains(&id), "{found:?}");
    // A database with a wrong address does not hide them from `oarlock work`, either.
    let wrong = ["work", "--resource", "wrong=oracle://db/wrong", "--config", &stage.config];
    let found = stage.oarlock.run(&wrong);
    assert!(found.code == 4 && found.out.contains(&id), "{found:?}");
    let force = ["force", &id, "--resource", "shop", "--commit", "--reason", "they paid"];
    assert!(stage.oarlock.fails(2, &stage.typed(&force)).contains("--yes"), "there is nobody to ask");
    let forced = stage.oarlock.text(&stage.typed(&[&force[..], &["--yes"]].concat()));
    assert!(forced.contains("prepared") && forced.contains("committed"), "{forced}");
    let damage = stage.oarlock.json_lines(&stage.typed(&["damage"]));
    assert!(damage.iter().any(|one| one["id"] == json!(id) && one["resource"] == "shop"), "{damage:?}");
    stage.oarlock.text(&stage.typed(&["damage", "--acknowledge", &id]));
    assert!(stage.oarlock.json_lines(&stage.typed(&["damage"])).is_empty());
    stage.oarlock.fails(3, &stage.typed(&["damage", "--acknowledge", &id]));
}
