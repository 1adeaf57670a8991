//! Tests the journal with real databases, agents and listeners.

mod failover;
mod failures;
mod listener;
mod load;
mod repairs;
mod replicas;
pub mod sql;
mod tables;

use oarlock_atomic::journal::JournalDatabase;
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, Oarlock, eventually};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::task::block_in_place;

/// Settings with which commits do not wait for the disk. They still survive a kill of the server.
pub const FAST_POSTGRES: [(&str, &str); 1] = [("fsync", "off")];
pub const FAST_MARIADB: [(&str, &str); 1] = [("innodb-flush-log-at-trx-commit", "2")];

/// A cluster of one member, and the command line for it.
struct JournalCluster {
    cluster: Cluster,
    client: Client,
    oarlock: Oarlock,
}

impl JournalCluster {
    async fn start() -> Self {
        let cluster = Cluster::start(1, &[]).await;
        let client = Client::connect(cluster.endpoints()).await.expect("the cluster serves");
        Self { oarlock: Oarlock::new(&cluster.endpoints()), cluster, client }
    }

    /// Writes a file, and returns its path.
    fn file(&self, name: &str, text: &str) -> String {
        let path = self.cluster.directory().join(name);
        std::fs::write(&path, text).expect("the directory is writable");
        path.display().to_string()
    }

    /// Creates an empty SQLite file, and returns its URL.
    fn sqlite(&self, name: &str) -> String {
        format!("sqlite:{}", self.file(name, ""))
    }

    /// Starts an agent, which is killed when the value is dropped.
    fn agent(&self, file: &str) -> tokio::process::Child {
        let mut command = tokio::process::Command::from(self.oarlock.command(&["agent", "--config", file]));
        command.stdout(Stdio::null()).kill_on_drop(true).spawn().expect("it is built")
    }

    /// Runs a verb of `oarlock journal` that must end with this exit code, and returns its report.
    fn journal(&self, code: i32, file: &str, words: &str) -> Value {
        let words: Vec<&str> = words.split(' ').collect();
        let arguments = [&["-o", "json", "journal"], &words[..], &["--config", file]].concat();
        let output = block_in_place(|| self.oarlock.run(&arguments));
        let shown: String = output.out.chars().take(3000).collect();
        assert_eq!(output.code, code, "{words:?}: {shown}\n{}", output.err);
        serde_json::from_str(&output.out).unwrap_or_else(|error| panic!("{error}: {shown}\n{}", output.err))
    }

    /// Waits until the cluster knows that each database has a mark that is newer than this call.
    async fn wait_for_marks(&self, names: &[&str]) {
        let begun = now_ms();
        for name in names {
            eventually(&format!("{name} has a new mark"), async || {
                let record = self.client.get(format!("/journal/marks/{name}")).await.ok().flatten();
                let mark = record.and_then(|record| serde_json::from_slice::<Value>(&record.value).ok());
                mark.is_some_and(|mark| mark["time_ms"].as_i64() > Some(begun))
            })
            .await;
        }
    }
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_millis() as i64
}

/// Returns the time of a database's newest mark.
async fn newest_mark(url: &str) -> Option<i64> {
    let mark = JournalDatabase::open(url).expect("the address is right").newest_mark().await;
    mark.expect("the database answers").map(|mark| mark.time_ms)
}

/// Returns the tables `[[resource]]` of an agent's file.
fn resources(databases: &[(&str, &str)]) -> String {
    databases.iter().map(|(name, url)| format!("[[resource]]\nname = {name:?}\nurl = {url:?}\n")).collect()
}

/// Returns the ids of the messages in a report's findings of one kind and state, at one listener.
fn found(report: &Value, listener: &str, kind: &str, state: &str) -> BTreeSet<String> {
    let findings = report["findings"].as_array().expect("a list").iter();
    let meant =
        findings.filter(|one| one["listener"] == listener && one["kind"] == kind && one["state"] == state);
    meant.map(|one| one["id"].as_str().expect("a text").to_owned()).collect()
}

fn database<'a>(report: &'a Value, name: &str) -> &'a Value {
    let databases = report["databases"].as_array().expect("a list");
    databases.iter().find(|one| one["name"] == name).expect("every database is in the report")
}

fn ids(prefix: &str, numbers: impl IntoIterator<Item = usize>) -> BTreeSet<String> {
    numbers.into_iter().map(|number| format!("{prefix}{number}")).collect()
}

/// Stops an agent in order, so that its successor need not wait for the end of its sessions.
async fn stop(agent: &mut tokio::process::Child) {
    let pid = nix::unistd::Pid::from_raw(agent.id().expect("it runs").cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::SIGTERM).expect("it runs");
    assert!(agent.wait().await.expect("it is our child").success());
}
