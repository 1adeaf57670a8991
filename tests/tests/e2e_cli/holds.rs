//! Checks that a command that `oarlock` runs under a lock or for a shard never runs longer than `oarlock`, however that
//! ends. After a signal, both end in order.

use nix::sys::signal::Signal;
use oarlock_test_cluster::{Cluster, Oarlock, eventually_blocking, send_signal};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

/// Shell command that writes the time into a file repeatedly, in a child process, while the shell only waits.
const BEATS: &str =
    r#"sh -c 'while :; do date +%s%N >"$0.new"; mv "$0.new" "$0"; sleep 0.02; done' "$0" & wait"#;
/// Shell command that does the same as [`BEATS`], but ignores signals.
const STUBBORN: &str =
    r#"trap '' TERM HUP INT QUIT; while :; do date +%s%N >"$0.new"; mv "$0.new" "$0"; sleep 0.02; done"#;

/// A running `oarlock`, and the file into which its command writes.
struct Held {
    oarlock: Child,
    file: PathBuf,
}

impl Held {
    fn start(oarlock: &Oarlock, verb: &[&str], script: &str, file: PathBuf) -> Self {
        let path = file.to_str().expect("a path is text");
        let command = [verb, &["--", "sh", "-c", script, path]].concat();
        let held = Self { oarlock: oarlock.start(&mut oarlock.command(&command)), file };
        eventually_blocking("it runs", || held.beats());
        held
    }

    /// Returns whether the command of `oarlock` still runs.
    fn beats(&self) -> bool {
        beats(&self.file)
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.oarlock.id(), signal);
    }

    fn ended(&mut self) -> ExitStatus {
        ended(&mut self.oarlock)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let _ = self.oarlock.kill();
        let _ = self.oarlock.wait();
    }
}

fn ended(child: &mut Child) -> ExitStatus {
    eventually_blocking("it ends", || child.try_wait().expect("a child can be waited for").is_some());
    child.wait().expect("it has ended")
}

fn beats(file: &Path) -> bool {
    let read = || std::fs::read(file).ok();
    let before = read();
    std::thread::sleep(Duration::from_millis(400));
    read() != before
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn whatever_ends_it_ends_what_it_started() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["pool", "create", "p", "--slots", "2"]);
    oarlock.text(&["queue", "put", "/q", "x"]);
    let verbs: [&[&str]; 10] = [
        &["lock", "l"],
        &["once", "o"],
        &["semaphore", "s", "1"],
        &["elect", "run", "e", "v"],
        &["ephemeral", "/e", "v"],
        &["barrier", "raise", "/b"],
        &["barrier", "enter", "/d", "--size", "1"],
        &["queue", "run", "/q", "--attempts", "99"],
        &["service", "register", "web", "a", "--drain", "0s"],
        &["pool", "join", "p", "--instance", "i"],
    ];
    for (number, verb) in verbs.iter().enumerate() {
        let file = cluster.directory().join(format!("beat-{number}"));
        let mut held = Held::start(&oarlock, verb, BEATS, file);
        held.signal(Signal::SIGKILL);
        held.ended();
        eventually_blocking(&format!("{verb:?} leaves nothing behind"), || !held.beats());
    }
    for signal in [Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGINT, Signal::SIGUSR1] {
        let file = cluster.directory().join(format!("signal-{signal}"));
        let mut held = Held::start(&oarlock, &["lock", "signals"], BEATS, file);
        held.signal(signal);
        held.ended();
        assert!(!held.beats(), "signal {signal}: it goes on");
        // The lock must be free at once, without waiting for the session to expire.
        assert_eq!(oarlock.run(&["lock", "--try", "signals", "--", "true"]).code, 0, "signal {signal}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn nobody_runs_beside_the_next_holder() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for signal in [Signal::SIGKILL, Signal::SIGSTOP] {
        let file = cluster.directory().join(format!("stubborn-{signal}"));
        let held = Held::start(&oarlock, &["lock", "x", "--ttl", "2s"], STUBBORN, file);
        held.signal(signal);
        let path = held.file.to_str().expect("a path is text");
        let still = r#"before=$(cat "$0"); sleep 0.5; test "$before" = "$(cat "$0")""#;
        let next = oarlock.run(&["lock", "x", "--", "sh", "-c", still, path]);
        assert_eq!(next.code, 0, "signal {signal}: two at a time: {next:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn what_a_command_leaves_running_ends_with_it() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let file = cluster.directory().join("left");
    let path = file.to_str().expect("a path is text");
    let begin =
        BEATS.replace("& wait", r#">/dev/null 2>&1 & until [ -e "$0" ]; do sleep 0.02; done; exit 5"#);
    let ran = oarlock.run(&["lock", "x", "--", "sh", "-c", &begin, path]);
    assert_eq!(ran.code, 5, "{ran:?}");
    assert!(ran.err.contains("left running"), "{ran:?}");
    assert!(file.exists() && !beats(&file), "it goes on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_is_told_to_end_gives_its_item_back() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["queue", "put", "/q", "x"]);
    for round in 0..4 {
        let file = cluster.directory().join(format!("work-{round}"));
        let mut held =
            Held::start(&oarlock, &["queue", "run", "/q", "--count", "0", "--drain", "100ms"], BEATS, file);
        held.signal(Signal::SIGTERM);
        assert_eq!(held.ended().code(), Some(0));
        let item = oarlock.json(&["queue", "ls", "/q"]);
        assert_eq!((&item["attempts"], &item["claimed"]), (&0.into(), &serde_json::Value::Null), "{item}");
    }
    assert_eq!(oarlock.text(&["queue", "run", "/q", "--", "sh", "-c", "echo $OARLOCK_ATTEMPT"]), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_candidate_whose_command_fails_takes_its_time_and_ends_on_one_signal() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let file = cluster.directory().join("terms");
    let path = file.to_str().expect("a path is text");
    let verb = ["elect", "run", "e", "v", "--again", "--", "sh", "-c", r#"echo x >>"$0"; false"#, path];
    let mut held = Held { oarlock: oarlock.start(&mut oarlock.command(&verb)), file: file.clone() };
    std::thread::sleep(Duration::from_secs(5));
    let terms = std::fs::read_to_string(&file).expect("it led").lines().count();
    assert!((2..=4).contains(&terms), "{terms} terms in 5 s");
    let told = Instant::now();
    held.signal(Signal::SIGINT);
    held.ended();
    assert!(told.elapsed() < Duration::from_secs(2), "{:?}", told.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn whoever_is_alone_in_a_pool_leaves_at_once_and_a_second_signal_waits_for_nothing() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["pool", "create", "p", "--slots", "2"]);
    let join = |instance: &str| {
        let verb = ["pool", "join", "p", "--instance", instance];
        let held = Held { oarlock: oarlock.start(&mut oarlock.command(&verb)), file: PathBuf::new() };
        let active = || {
            let members = oarlock.json(&["pool", "status", "p"])["members"].clone();
            let mut members = members.as_array().expect("a list").iter();
            members.any(|one| one["instance"] == instance && one["shards"] != 0)
        };
        eventually_blocking("it owns something", active);
        held
    };
    let mut alone = join("one");
    let told = Instant::now();
    alone.signal(Signal::SIGINT);
    assert_eq!(alone.ended().code(), Some(0));
    assert!(told.elapsed() < Duration::from_secs(5), "{:?}", told.elapsed());

    // The successor never reports that it is ready, so the leaving member would wait if there were no second signal.
    let mut leaving = join("two");
    let slow = ["pool", "join", "p", "--instance", "slow", "--answers", "--", "sleep", "60"];
    let slow = Held { oarlock: oarlock.start(&mut oarlock.command(&slow)), file: PathBuf::new() };
    let members = || oarlock.json(&["pool", "status", "p"])["members"].clone();
    eventually_blocking("the other is there", || {
        members().as_array().is_some_and(|all| all.iter().any(|one| one["instance"] == "slow"))
    });
    leaving.signal(Signal::SIGTERM);
    std::thread::sleep(Duration::from_secs(2));
    assert!(leaving.oarlock.try_wait().expect("it can be asked").is_none(), "it waits for its successor");
    let told = Instant::now();
    leaving.signal(Signal::SIGTERM);
    leaving.ended();
    assert!(told.elapsed() < Duration::from_secs(4), "{:?}", told.elapsed());
    drop(slow);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_is_closed_on_every_signal_that_can_be_heard() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for signal in [Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGINT, Signal::SIGALRM] {
        let verb = ["session", "open", "--ttl", "60s"];
        let mut held = Held { oarlock: oarlock.start(&mut oarlock.command(&verb)), file: PathBuf::new() };
        eventually_blocking("it is open", || oarlock.json_lines(&["session", "ls"]).len() == 1);
        held.signal(signal);
        assert_eq!(held.ended().code(), Some(0), "signal {signal}");
        assert!(oarlock.json_lines(&["session", "ls"]).is_empty(), "signal {signal}");
    }
}
