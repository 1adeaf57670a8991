//! Tests what `oarlock service` and `oarlock pool` tell a user: hints that can be typed, and the end of a drain.

use oarlock_test_cluster::{Cluster, Oarlock};
use std::io::{BufRead, BufReader};
use std::process::Child;

const NOT_FOUND: i32 = 3;
const CONDITION: i32 = 4;

/// A command that does not end by itself. Dropping it kills the process.
pub struct Background(pub Child);

impl Background {
    /// Starts the command, and returns it with the first line of its output.
    fn start(oarlock: &Oarlock, line: &str) -> (Self, String) {
        let mut started = Self(oarlock.start(&mut oarlock.command(&words(line))));
        let mut first = String::new();
        BufReader::new(started.0.stdout.as_mut().expect("it is a pipe")).read_line(&mut first).expect("text");
        (started, first)
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_and_pools_say_what_is_missing_and_when_they_are_done() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let (_instance, registered) =
        Background::start(&oarlock, "service register web 1 --port 80 --check ttl=1h");
    assert!(registered.starts_with("web/1 is registered at 127.0.0.1:80 "), "{registered}");
    for (line, expected) in [
        ("service get mail", "no instance of mail is registered"),
        ("service resolve web", "web has no healthy instance"),
        ("service show web --tag v2", "web has no instance tagged v2"),
        ("service rm web 9", "web has no instance 9"),
    ] {
        let message = oarlock.fails(NOT_FOUND, &words(line));
        assert!(message.contains(expected), "{line}: {message}");
        let hint = message.split('`').nth(1).and_then(|hint| hint.strip_prefix("oarlock ")).expect(&message);
        assert!(!oarlock.text(&words(hint)).is_empty(), "{hint}");
    }

    oarlock.text(&words("pool create p --slots 1"));
    let (_first, assigned) = Background::start(&oarlock, "pool join p --instance a");
    assert!(assigned.contains("assigned"), "{assigned}");
    assert!(oarlock.fails(CONDITION, &words("pool drain p a --wait 0s")).contains("still owns 1 "));
    let _second = Background::start(&oarlock, "pool join p --instance b");
    assert!(oarlock.run(&words("pool drain p a --wait 60s")).err.contains("a is drained"));
    assert_eq!(oarlock.json(&words("pool get p --shards"))["shards"][0]["owner"], "b");
    oarlock.text(&words("pool rm p --force"));
    assert_eq!(oarlock.text(&words("pool list")), "");
}
