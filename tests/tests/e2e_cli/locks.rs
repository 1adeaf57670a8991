//! Tests `oarlock lock`, `semaphore` and `elect` with real servers: text, JSON, exit codes, and the end of the command
//! when the hold is lost.

use nix::sys::signal::Signal;
use oarlock_test_cluster::{Cluster, Oarlock, eventually_blocking, send_signal};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const CONDITION: i32 = 4;
const REFUSED: i32 = 5;
const LOST: i32 = 8;

/// A running command. Dropping it kills the process.
struct Running(Child);

impl Running {
    fn start(oarlock: &Oarlock, arguments: &[&str]) -> Self {
        let command: &mut Command = &mut oarlock.command(arguments);
        Self(oarlock.start(command.stdin(Stdio::null())))
    }

    /// Returns the lines of standard error. They end at the latest with the `sleep` of a command.
    fn messages(&mut self) -> impl Iterator<Item = String> + use<> {
        BufReader::new(self.0.stderr.take().expect("it is a pipe")).lines().map_while(Result::ok)
    }

    /// Waits until the command ends, and returns its exit code.
    fn code(&mut self) -> i32 {
        eventually_blocking("it ends", || self.0.try_wait().expect("a child can be waited for").is_some());
        self.0.wait().expect("it has ended").code().unwrap_or(-1)
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.0.id(), signal);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn holders(oarlock: &Oarlock, name: &str) -> usize {
    let ran = oarlock.run(&["--output", "json", "lock", "why", name]);
    let document: Value = serde_json::from_str(&ran.out).unwrap_or_default();
    document["holders"].as_array().map_or(0, Vec::len)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_goes_with_its_command() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let token: u64 =
        oarlock.text(&["lock", "a", "--", "sh", "-c", "echo $OARLOCK_TOKEN"]).parse().expect("a number");
    let next: u64 =
        oarlock.text(&["lock", "a", "--", "sh", "-c", "echo $OARLOCK_TOKEN"]).parse().expect("a number");
    assert!(next > token, "{next} after {token}");
    assert_eq!(oarlock.run(&["lock", "a", "--", "sh", "-c", "exit 7"]).code, 7);
    assert!(oarlock.fails(NOT_FOUND, &["lock", "why", "a"]).contains("nobody"));
    assert!(oarlock.text(&["lock", "run", "ls", "--", "echo", "named like a verb"]).contains("named"));

    let mut holder =
        Running::start(&oarlock, &["lock", "a", "b", "--metadata", "first", "--", "sleep", "3600"]);
    eventually_blocking("both are held", || holders(&oarlock, "a") == 1 && holders(&oarlock, "b") == 1);
    assert!(oarlock.fails(CONDITION, &["lock", "--try", "b", "--", "true"]).contains("first"));
    assert!(oarlock.fails(CONDITION, &["lock", "--wait", "100ms", "b", "--", "true"]).contains("100ms"));
    let mut waiter = Running::start(&oarlock, &["lock", "b", "--metadata", "second", "--", "sleep", "3600"]);
    eventually_blocking("one waits", || oarlock.text(&["lock", "why", "b"]).contains("second"));
    let notice = waiter.messages().next().unwrap_or_default();
    assert!(notice.starts_with("waiting for b, which is held by first (claim "), "{notice}");
    let table = oarlock.text(&["lock", "ls"]);
    assert!(table.contains("NAME") && table.contains("mutex"), "{table}");
    assert_eq!(oarlock.json_lines(&["lock", "ls", "b"])[0]["waiters"], 1);
    assert_eq!(oarlock.text(&["lock", "list"]), table);
    assert!(oarlock.text(&["lock", "show", "b"]).contains("second"));
    assert!(oarlock.fails(USAGE, &["lock", "release", "b"]).contains("oarlock lock revoke b CLAIM"));
    let mut messages = holder.messages();
    assert!(messages.any(|line| line.starts_with("you hold a and b: ")));
    assert!(oarlock.text(&["lock", "ask", "b"]).starts_with("asked"));
    assert!(messages.any(|line| line.ends_with(" asks you to release b")));
    holder.signal(Signal::SIGTERM);
    eventually_blocking("the next holds", || {
        oarlock.json(&["lock", "why", "b"])["holders"][0]["metadata"] == "second"
    });
    drop(waiter);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_whose_lock_is_revoked_is_stopped() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let mut holder = Running::start(&oarlock, &["lock", "a", "--", "sleep", "3600"]);
    eventually_blocking("it is held", || holders(&oarlock, "a") == 1);
    let claim = oarlock.json(&["lock", "ls"])["claims"][0].as_str().expect("a claim").to_owned();
    assert!(oarlock.fails(USAGE, &["lock", "revoke", "a", "nonsense"]).contains("SESSION/REQUEST"));
    assert!(oarlock.fails(REFUSED, &["lock", "revoke", "a", "1/1"]).contains("neither waits"));
    assert_eq!(oarlock.text(&["lock", "revoke", "a", &claim]), format!("revoked claim {claim} on a"));
    assert_eq!(holder.code(), LOST);
    let empty = oarlock.run(&["lock", "ls"]);
    assert_eq!((empty.out.as_str(), empty.err.as_str()), ("", "no lock is held\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn semaphores_and_bad_input() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let two = Running::start(&oarlock, &["semaphore", "s", "3", "--weight", "2", "--", "sleep", "3600"]);
    eventually_blocking("two are taken", || {
        oarlock.json_lines(&["lock", "ls", "s"]).first().is_some_and(|s| s["used"] == 2)
    });
    assert!(oarlock.fails(CONDITION, &["semaphore", "s", "3", "--weight", "2", "--try"]).contains("held by"));
    assert_eq!(oarlock.text(&["semaphore", "s", "3", "--", "echo", "one fits"]), "one fits");
    assert!(oarlock.fails(REFUSED, &["semaphore", "s", "4", "--", "true"]).contains("capacity 3"));
    assert!(oarlock.fails(REFUSED, &["lock", "s", "--", "true"]).contains("semaphore"));
    assert_eq!(oarlock.run(&["lock"]).code, USAGE);
    assert!(oarlock.fails(USAGE, &["semaphore", "release", "s"]).contains("oarlock lock revoke s CLAIM"));
    assert!(oarlock.fails(USAGE, &["ephemeral", "rm", "/x"]).contains("oarlock delete /x"));
    assert!(oarlock.fails(USAGE, &["semaphore", "s", "0", "--", "true"]).contains("a number from 1"));
    assert!(oarlock.fails(1, &["lock", "x", "--", "/no/such/program"]).contains("/no/such/program"));
    assert_eq!(holders(&oarlock, "x"), 0, "what could not be run leaves nothing behind");
    drop(two);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elections() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert!(oarlock.fails(NOT_FOUND, &["elect", "leader", "e"]).contains("nobody"));
    let first = Running::start(&oarlock, &["elect", "run", "e", "one", "--", "sleep", "3600"]);
    eventually_blocking("one leads", || oarlock.run(&["elect", "leader", "e"]).out.starts_with("one\t"));
    let second = Running::start(&oarlock, &["elect", "run", "e", "two", "--", "sleep", "3600"]);
    eventually_blocking("two stands", || oarlock.json_lines(&["elect", "ls", "e"]).len() == 2);
    let before = oarlock.json(&["elect", "leader", "e"])["token"].as_u64();
    first.signal(Signal::SIGTERM);
    eventually_blocking("two leads", || oarlock.run(&["elect", "leader", "e"]).out.starts_with("two\t"));
    assert!(oarlock.json(&["elect", "leader", "e"])["token"].as_u64() > before);
    let busy = oarlock.fails(CONDITION, &["elect", "run", "e", "three", "--try", "--", "true"]);
    assert!(busy.contains("two"), "{busy}");
    let value = oarlock.text(&["elect", "run", "other", "v", "--", "sh", "-c", "echo $OARLOCK_ELECTION"]);
    assert_eq!(value, "other");
    assert_eq!(oarlock.json(&["elect", "list"])["name"], "e");
    let program = oarlock_test_cluster::binary("oarlock").display().to_string();
    let leader = oarlock.text(&["elect", "run", "unnamed", "--", &program, "elect", "get", "unnamed"]);
    assert!(leader.contains(" pid "), "{leader}");
    drop(second);
}
