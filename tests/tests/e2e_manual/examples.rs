//! Runs the examples of the client library that demonstrate a behaviour, with three real servers.

use nix::sys::signal::Signal;
use oarlock_test_cluster::{Cluster, binary, eventually_blocking, send_signal};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

fn example(cluster: &Cluster, name: &str) -> Command {
    let mut command = Command::new(binary(&format!("examples/{name}")));
    command.env("OARLOCK_ENDPOINTS", cluster.endpoints().join(",")).stdin(Stdio::null());
    command
}

fn succeeds(cluster: &Cluster, name: &str, arguments: &[&str]) -> String {
    let output = example(cluster, name).args(arguments).output().expect("it is built");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{name}: {text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_standby_takes_over() {
    let cluster = Cluster::start(3, &[]).await;
    let told = succeeds(&cluster, "primary", &[]);
    assert!(told.contains("took over after"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_fleet_works_on_every_shard_by_one_worker_at_a_time() {
    let cluster = Cluster::start(3, &[]).await;
    succeeds(&cluster, "fleet", &["10"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_balanced_channel_loses_no_call() {
    let cluster = Cluster::start(3, &[]).await;
    succeeds(&cluster, "balanced", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_till_sells_while_the_cluster_is_down() {
    let mut cluster = Cluster::start(1, &[]).await;
    let oarlock = oarlock_test_cluster::Oarlock::new(&cluster.endpoints());
    let folder = cluster.directory().join("till").display().to_string();
    let run_until = |cluster: &Cluster, article: &[&str], words: &str| {
        let arguments = [&[folder.as_str()], article].concat();
        eventually_blocking(words, || succeeds(cluster, "till", &arguments).contains(words));
    };
    oarlock.text(&["put", "/menu/tea", "250"]);
    run_until(&cluster, &["tea"], "sale 1: tea for 250");
    cluster.members[0].kill();
    assert!(succeeds(&cluster, "till", &[&folder, "tea"]).contains("sale 2: tea for 250"));
    cluster.members[0].start();
    run_until(&cluster, &[], "0 sales wait");
    assert_eq!(oarlock.json(&["queue", "stats", "/queues/sales"])["waiting"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_readmes_service_bills_and_resigns_at_sigterm() {
    let cluster = Cluster::start(1, &[]).await;
    let client = oarlock_client::Client::connect(cluster.endpoints()).await.expect("it serves");
    let child = example(&cluster, "service").env("LISTEN", "127.0.0.1:0").spawn().expect("it is built");
    let mut service = Writer { child, lines: channel().1 };
    let has_billed = async || client.get("/app/bills").await.is_ok_and(|bills| bills.is_some());
    oarlock_test_cluster::eventually("the service bills", has_billed).await;

    service.signal(Signal::SIGTERM);
    assert!(service.child.wait().expect("it runs").success());
    assert_eq!(client.election("/app/billing").leader().await.expect("it serves"), None);
}

/// A process that writes into the ledger of an example.
struct Writer {
    child: Child,
    lines: Receiver<String>,
}

impl Writer {
    fn start(cluster: &Cluster, database: &Path, name: &str) -> Self {
        let mut command = example(cluster, "fenced_writer");
        let child = command.arg(database).arg(name).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("it is built");
        let out = BufReader::new(child.stdout.take().expect("it was asked for"));
        let (told, lines) = channel();
        std::thread::spawn(move || out.lines().map_while(Result::ok).try_for_each(|line| told.send(line)));
        Self { child, lines }
    }

    /// Waits for a line that contains these words.
    fn says(&self, words: &str) -> String {
        let mut found = None;
        eventually_blocking(words, || {
            found = self.lines.try_iter().find(|line| line.contains(words));
            found.is_some()
        });
        found.expect("the wait has ended")
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.child.id(), signal);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the writer and the token of each row, in order.
fn rows(database: &Path) -> Vec<(String, i64)> {
    let table = rusqlite::Connection::open(database).expect("the writers made it");
    let mut query = table.prepare("SELECT writer, token FROM ledger ORDER BY id").expect("the table exists");
    let rows = query.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).expect("it can be read");
    rows.map(|row| row.expect("a row")).collect()
}

/// A holder that was paused until its session had ended writes late, which both the database table and Oarlock must
/// refuse.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_writer_that_slept_is_refused_by_table_and_log() {
    let cluster = Cluster::start(3, &[]).await;
    let directory = tempfile::tempdir().expect("the temporary directory is writable");
    let database = directory.path().join("ledger.db");
    let sleeper = Writer::start(&cluster, &database, "sleeper");
    sleeper.says("wrote a row");
    let successor = Writer::start(&cluster, &database, "successor");
    successor.says("waits");
    sleeper.signal(Signal::SIGSTOP);
    let stopped = Instant::now();
    successor.says("wrote a row");
    assert!(stopped.elapsed() >= Duration::from_secs(1), "nobody takes over before the session expired");
    let written = rows(&database).len();
    sleeper.signal(Signal::SIGCONT);
    let refused = sleeper.says("refused by the table");
    assert!(refused.contains("is stale"), "{refused}");
    let refused = sleeper.says("refused by the log");
    assert!(refused.contains("token"), "{refused}");
    eventually_blocking("the successor goes on", || rows(&database).len() > written);
    let rows = rows(&database);
    assert!(rows.windows(2).all(|pair| pair[0].1 <= pair[1].1), "tokens only rise: {rows:?}");
    let after = rows.iter().skip_while(|(writer, _)| writer == "sleeper");
    assert!(after.clone().count() > 0 && after.clone().all(|(writer, _)| writer == "successor"), "{rows:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_program_logs_in_with_the_variables_and_refuses_incomplete_ones() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let oarlock = oarlock_test_cluster::Oarlock::new(&cluster.endpoints());
    let file = cluster.directory().join("password").display().to_string();
    std::fs::write(&file, "secret").expect("the test's directory is writable");
    succeeds(&cluster, "hello", &[]);
    oarlock.text(&["auth", "add", "root", "--role", "root", "--new-password-file", &file]);
    oarlock.text(&["auth", "enable"]);
    let token = oarlock.text(&["--user=root:secret", "auth", "token"]);
    let user = ("OARLOCK_USER", "root");
    for (variables, expected) in [
        (&[("OARLOCK_USER", "root:secret")][..], "counted to"),
        (&[user, ("OARLOCK_PASSWORD", "secret")], "counted to"),
        (&[user, ("OARLOCK_PASSWORD_FILE", &file)], "counted to"),
        (&[("OARLOCK_AUTH_JWT_TOKEN", &token)], "counted to"),
        (&[("OARLOCK_USER", "root:wrong")], "with this password"),
        (&[user], "needs OARLOCK_PASSWORD"),
        (&[("OARLOCK_USER", "root:secret"), ("OARLOCK_TOKEN_FILE", &file)], "set only one"),
        (&[("OARLOCK_CERT", &file)], "needs both"),
    ] {
        let output =
            example(&cluster, "hello").envs(variables.iter().copied()).output().expect("it is built");
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(printed.contains(expected), "{variables:?}: {printed}");
    }
}
