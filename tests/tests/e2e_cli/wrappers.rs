//! Runs the same scripts and signals under every verb that runs a command, and compares them with `flock`.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use oarlock_test_cluster::{Cluster, Oarlock, binary, eventually_blocking, send_signal};
use std::fs;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The verbs that run a command. `NAME` stands for a name that no other run has.
const WRAPPERS: [&str; 10] = [
    "lock NAME",
    "once NAME",
    "semaphore NAME 1",
    "elect run NAME",
    "ephemeral NAME v",
    "barrier raise NAME",
    "barrier enter NAME --size 1",
    "queue run NAME --drain 0s",
    "service register web NAME --drain 0s",
    "pool join NAME --instance i",
];
/// Shell code that reports that it runs, and waits. It looks for signals ten times a second.
const WAIT: &str = "echo >ready; until [ -e stop ]; do sleep 0.1; done";

/// A script that runs in a folder of its own. Dropping it kills the wrapper.
struct WrappedScript {
    process: Child,
    folder: tempfile::TempDir,
}

impl WrappedScript {
    /// Starts a script under a wrapper with further flags.
    fn start(oarlock: &Oarlock, wrapper: &str, flags: &str, script: &str) -> Self {
        let name = format!("n{}", rand::random::<u64>());
        if wrapper.starts_with("queue") {
            oarlock.text(&["queue", "put", &name, "x", "--timeout", "1m"]);
        } else if wrapper.starts_with("pool") {
            oarlock.text(&["pool", "create", &name, "--slots", "1", "--timeout", "1m"]);
        }
        let words = format!("{} {flags} --ttl 1m --timeout 1m --", wrapper.replace("NAME", &name));
        Self::under(oarlock.command(&words.split_whitespace().collect::<Vec<_>>()), script)
    }

    fn under(mut wrapper: Command, script: &str) -> Self {
        let folder = tempfile::tempdir().expect("there is space");
        let log = fs::File::create(folder.path().join("log")).expect("the folder is ours");
        wrapper.args(["bash", "-c", script]).current_dir(folder.path()).stdout(Stdio::null()).stderr(log);
        Self { process: wrapper.spawn().expect("it is installed"), folder }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.path().join(file)).unwrap_or_default()
    }

    fn wait_for(&self, file: &str, text: &str) {
        eventually_blocking(&format!("{file} has {text:?}"), || self.read(file).contains(text));
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.process.id(), signal);
    }

    fn let_finish(&self) {
        fs::write(self.folder.path().join("stop"), "").expect("the folder is ours");
    }

    /// Waits for the wrapper's end, and returns its exit code as a shell shows it.
    fn code(&mut self) -> i32 {
        eventually_blocking("the wrapper ends", || self.process.try_wait().expect("a child").is_some());
        let status = self.process.wait().expect("a child");
        status.code().or(status.signal().map(|signal| 128 + signal)).expect("it has ended")
    }
}

impl Drop for WrappedScript {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{:?} printed: {}", std::thread::current().name(), self.read("log"));
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Checks all wrappers side by side.
async fn for_each_wrapper(check: impl Fn(&Oarlock, &str) + Sync) {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    std::thread::scope(|threads| {
        for wrapper in WRAPPERS {
            let thread = std::thread::Builder::new().name(wrapper.to_owned());
            thread.spawn_scoped(threads, || check(&oarlock, wrapper)).expect("there are threads");
        }
    });
}

/// Runs a script under `flock`. Returns its exit code, and the file `out` as the next holder of the lock finds it.
fn under_flock(script: &str) -> (i32, String) {
    let mut flock = Command::new("flock");
    flock.arg("lock");
    let mut ran = WrappedScript::under(flock, script);
    let code = ran.code();
    let next = Command::new("flock").args(["lock", "cat", "out"]).current_dir(ran.folder.path()).output();
    (code, String::from_utf8_lossy(&next.expect("it is installed").stdout).into_owned())
}

#[test]
fn every_verb_with_a_command_is_listed() {
    // The reference of the commands is generated from their help.
    let mut verbs = Vec::new();
    for page in fs::read_dir(oarlock_test_cluster::root().join("docs/commands")).expect("it exists").flatten()
    {
        let text = fs::read_to_string(page.path()).expect("a page");
        let usages = text.lines().filter_map(|line| line.strip_prefix("Usage: oarlock "));
        let with_command = usages.filter(|usage| usage.contains("-- <COMMAND>"));
        verbs.extend(
            with_command.map(|usage| usage.split(['[', '<']).next().unwrap_or_default().trim().to_owned()),
        );
    }

    verbs.retain(|verb| verb != "lock run");
    assert_eq!(verbs.len(), WRAPPERS.len(), "{verbs:?}");
    assert!(verbs.iter().all(|verb| WRAPPERS.iter().any(|one| one.starts_with(verb))), "{verbs:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn scripts_leave_the_same_files_and_exit_codes_as_under_flock() {
    let scripts = [
        "seq 50000 | tee >(sleep 0.5; tail -n 1 >out) >/dev/null",
        "(sleep 0.5; echo late >out) & exit 3",
        "( (sleep 0.5; echo orphan >out) & ); true",
        "set -o pipefail; yes | head -n 1 >out",
    ];
    let signalled = ["HUP", "INT", "TERM", "USR1", "USR2", "PIPE", "KILL"]
        .map(|signal| format!("echo {signal} >out; exec env --default-signal sh -c 'kill -{signal} $$'"));
    let scripts = Vec::from_iter(scripts.into_iter().chain(signalled.iter().map(String::as_str)));
    let expected = Vec::from_iter(scripts.iter().copied().map(under_flock));
    assert!(expected.iter().all(|(_, out)| !out.is_empty()), "{expected:?}");

    for_each_wrapper(|oarlock, wrapper| {
        for (script, expected) in scripts.iter().zip(&expected) {
            let mut ran = WrappedScript::start(oarlock, wrapper, "--grace 1h", script);
            assert_eq!(&(ran.code(), ran.read("out")), expected, "{script}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signals_to_reload_reach_a_command_that_handles_them() {
    let script = format!("for name in HUP USR1 USR2; do trap \"echo SIG$name >>out\" $name; done; {WAIT}");
    for_each_wrapper(|oarlock, wrapper| {
        let mut running = WrappedScript::start(oarlock, wrapper, "", &script);
        running.wait_for("ready", "\n");

        let is_recorded = wrapper.starts_with("once") || wrapper.starts_with("queue");
        for signal in [Signal::SIGUSR1, Signal::SIGUSR2, Signal::SIGHUP] {
            running.signal(signal);
            if signal != Signal::SIGHUP || !is_recorded {
                running.wait_for("out", signal.as_str());
            }
        }

        if is_recorded {
            running.code();
            assert!(!running.read("out").contains("SIGHUP"));
        } else {
            running.let_finish();
            assert_eq!(running.code(), 0);
        }
    })
    .await;
}

/// The difference that the manual explains: `flock` dies of the signals that the wrappers handle, and its command goes on.
#[test]
fn flock_passes_no_signal_on() {
    let script = format!("trap 'echo signal >>out' HUP TERM USR1 USR2; {WAIT}; echo finished >>out");
    for signal in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM, Signal::SIGUSR1, Signal::SIGUSR2] {
        let mut flock = Command::new("env");
        flock.args(["--default-signal", "flock", "lock"]);
        let mut running = WrappedScript::under(flock, &script);
        running.wait_for("ready", "\n");

        running.signal(signal);
        assert_eq!(running.code(), 128 + signal as i32);
        running.let_finish();
        running.wait_for("out", "finished");
        assert_eq!(running.read("out"), "finished\n", "{signal}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn other_signals_stop_the_command_in_order() {
    let script = format!("trap 'echo SIGTERM >out; exit 9' TERM; {WAIT}");
    for_each_wrapper(|oarlock, wrapper| {
        // A worker that has given its item back, and a member that has handed its shards over, have succeeded.
        let code = if wrapper.starts_with("queue") || wrapper.starts_with("pool") { 0 } else { 9 };
        for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGHUP, Signal::SIGUSR1] {
            let mut running = WrappedScript::start(oarlock, wrapper, "--grace 1h", &script);
            running.wait_for("ready", "\n");
            running.signal(signal);
            let result = (running.code(), running.read("out"));
            assert_eq!(result, (code, "SIGTERM\n".to_owned()), "{signal}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_run_ends_at_its_limit_and_leftovers_after_the_grace() {
    for_each_wrapper(|oarlock, wrapper| {
        let mut stubborn =
            WrappedScript::start(oarlock, wrapper, "--max-time 1s --grace 1s", "trap '' TERM; sleep 600");
        let mut leaving = WrappedScript::start(oarlock, wrapper, "--grace 1s", "sleep 600 & echo $! >out");
        assert_eq!(stubborn.code(), 124);
        assert_eq!(leaving.code(), 0);
        assert!(leaving.read("log").contains("left running"));
        assert!(!Path::new("/proc").join(leaving.read("out").trim()).exists());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_long_grace_lasts_only_while_the_lock_is_held() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let script = format!("trap 'echo SIGTERM >out' TERM; {WAIT}");
    let mut running = WrappedScript::start(&oarlock, "lock x", "--grace 1h", &script);
    running.wait_for("ready", "\n");
    running.signal(Signal::SIGTERM);
    running.wait_for("out", "SIGTERM");

    // The default would have killed it by now.
    std::thread::sleep(Duration::from_millis(5500));
    assert!(running.process.try_wait().expect("a child").is_none());
    let log = running.read("log");
    let claim = log.split("claim ").nth(1).and_then(|rest| rest.split(',').next()).expect("it is printed");
    oarlock.text(&["lock", "revoke", "x", claim]);
    assert_eq!(running.code(), 8);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_survives_signals_to_reload() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let leader = WrappedScript::start(&oarlock, "elect run e", "", WAIT);
    leader.wait_for("ready", "\n");
    let standby = WrappedScript::start(&oarlock, "elect run e", "", WAIT);
    standby.wait_for("log", "you are a candidate");

    [Signal::SIGHUP, Signal::SIGUSR1].into_iter().for_each(|signal| standby.signal(signal));
    leader.let_finish();
    standby.wait_for("ready", "\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupt_before_the_command_has_run_is_no_success() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let start = |words: &str| {
        let words = Vec::from_iter(words.split(' ').chain(["--ttl", "1m", "--timeout", "1m", "--"]));
        WrappedScript::under(oarlock.command(&words), WAIT)
    };
    let contested = ["lock l", "once o", "semaphore s 1", "elect run e", "ephemeral k v --exclusive"];
    let holders = contested.map(start);
    holders.iter().for_each(|holder| holder.wait_for("ready", "\n"));

    let others = ["elect run e --again", "queue run empty", "barrier enter b --size 2"];
    for words in contested.into_iter().chain(others) {
        for signal in [Signal::SIGTERM, Signal::SIGINT] {
            let mut waiting = start(words);
            let sessions = || oarlock.json_lines(&["session", "ls"]).len();
            eventually_blocking(words, || sessions() == holders.len() + 1);
            waiting.signal(signal);
            let code = waiting.code();
            let killed_by = waiting.process.wait().expect("a child").signal();
            let expected = if signal == Signal::SIGINT { (130, Some(signal as i32)) } else { (4, None) };
            assert_eq!((code, killed_by), expected, "{words}");
            eventually_blocking(words, || sessions() == holders.len());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_word_that_was_probably_no_name_gets_advice() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let start = |words: &str| {
        let mut shell = Command::new("env");
        shell.env("OARLOCK_ENDPOINTS", cluster.endpoints().join(",")).env("OARLOCK_CONFIG", "/dev/null");
        shell.env("PROGRAM", binary("oarlock"));
        WrappedScript::under(shell, &format!(r#"cp /bin/true deploy.sh; exec "$PROGRAM" {words}"#))
    };

    for (words, advice) in [
        ("lock ./deploy.sh", "NAME -- ./deploy.sh"),
        ("lock d ./deploy.sh", "lock d -- ./deploy.sh"),
        ("lock renew d", "lock why d"),
        ("elect run e ./deploy.sh", "elect run e -- ./deploy.sh"),
        ("ephemeral /k ./deploy.sh", "ephemeral /k VALUE -- ./deploy.sh"),
    ] {
        let mut refused = start(words);
        refused.wait_for("log", advice);
        assert_eq!(refused.code(), 2, "{words}");
    }
    for (words, advice, success) in [
        ("lock d release", "lock revoke d CLAIM", "you hold d and release"),
        ("lock lock x", "lock x -- COMMAND", "you hold lock and x"),
        ("semaphore ls 1", "oarlock lock ls", "you hold"),
        ("semaphore ./deploy.sh 1", "semaphore NAME 1 -- ./deploy.sh", "you hold"),
        ("barrier enter ./deploy.sh --size 1", "PATH --size 1 -- ./deploy.sh", "entered"),
        ("lock who", "lock why NAME", "you hold who"),
        ("elect run e /bin/true", "elect run e -- /bin/true", "you are the leader"),
        ("elect run f host:80 --metadata m", "--metadata is not used", "you are the leader"),
        ("ephemeral /k true", "VALUE -- true", "is kept"),
    ] {
        let warned = start(words);
        warned.wait_for("log", success);
        assert!(warned.read("log").contains(advice), "{words}");
    }

    let leader = start("elect run g --metadata rack-7");
    leader.wait_for("log", "you are the leader");
    assert_eq!(oarlock.json(&["elect", "leader", "g"])["value"], "rack-7");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signals_for_other_servers_do_not_end_a_member() {
    let cluster = Cluster::start(1, &[]).await;
    for signal in [Signal::SIGUSR1, Signal::SIGUSR2] {
        send_signal(cluster.members[0].pid().expect("it runs"), signal);
    }
    Oarlock::new(&cluster.endpoints()).text(&["put", "/alive", "yes"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_wait_for_the_cluster_and_services_start_without_it() {
    let mut cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["pool", "create", "p", "--slots", "1"]);
    oarlock.text(&["queue", "put", "q", "x"]);
    cluster.members[0].kill();
    let start = |words: &str, script| {
        WrappedScript::under(oarlock.command(&Vec::from_iter(words.split(' ').chain(["--"]))), script)
    };

    assert_eq!(start("once at-once", "true").code(), 6);
    assert_eq!(start("once too-late --wait 1s", "true").code(), 6);
    assert_eq!(start("service register no_name! 1", "true").code(), 2);
    let mut jobs = [
        "lock l --wait 2m",
        "once o --wait 2m",
        "semaphore s 1 --wait 2m",
        "elect run e --wait 2m",
        "queue run q --wait 2m",
        "barrier enter d --size 1 --for 2m",
        "barrier raise b --timeout 2m",
        "ephemeral k v --timeout 2m",
        "pool join p --instance i --timeout 2m",
    ]
    .map(|words| start(words, "echo ran >out"));
    jobs.iter().for_each(|job| job.wait_for("log", "waiting for the cluster"));
    let mut service = start("service register web 1 --port 80", WAIT);
    service.wait_for("ready", "\n");

    cluster.members[0].start();
    for job in &mut jobs {
        assert_eq!((job.code(), job.read("out")), (0, "ran\n".to_owned()));
    }
    let is_registered = || oarlock.run(&["service", "resolve", "web"]).out.contains("127.0.0.1:80");
    eventually_blocking("it is registered", is_registered);
    service.let_finish();
    assert_eq!(service.code(), 0);
    assert!(!is_registered());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_full_pipe_keeps_no_command_alive() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for (name, limit) in [("limited", "1s"), ("revoked", "1h")] {
        let file = cluster.directory().join(name);
        let script = r#"trap '' TERM; yes >&2 & sleep 0.2; echo $$ >"$0"; sleep 600"#;
        let words =
            ["lock", name, "--ttl", "1h", "--max-time", limit, "--grace", "1s", "--", "sh", "-c", script];
        let mut unread = oarlock.start(oarlock.command(&words).arg(&file));
        let process = || fs::read_to_string(&file).unwrap_or_default().trim().to_owned();
        eventually_blocking("it runs", || !process().is_empty());

        if name == "revoked" {
            let claim = oarlock.json(&["lock", "why", name])["holders"][0]["claim"].clone();
            oarlock.text(&["lock", "revoke", name, claim.as_str().expect("a claim")]);
        }
        eventually_blocking(name, || !Path::new("/proc").join(process()).exists());
        drop(unread.stderr.take());
        unread.wait().expect("a child");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_that_kills_the_leftovers_is_no_plain_success() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let mut once = oarlock.command(&["once", "o", "--grace", "5m", "--"]);
    once.process_group(0);
    let mut job = WrappedScript::under(
        once,
        "(while kill -0 $$; do sleep 0.1; done; echo $BASHPID >ready; exec sleep 600) &",
    );
    job.wait_for("ready", "\n");

    // `oarlock` is the last to learn of the signal.
    job.signal(Signal::SIGSTOP);
    kill(Pid::from_raw(-(job.process.id() as i32)), Signal::SIGUSR2).expect("it is our group");
    // A process that has ended has no directory, even before its parent has collected it.
    let directory = format!("/proc/{}/cwd", job.read("ready").trim());
    eventually_blocking("the leftover ends", || !Path::new(&directory).exists());
    job.signal(Signal::SIGCONT);
    job.code();
    let state = oarlock.json(&["once", "--list"])["state"].clone();
    assert!(state == "cut off" || state == "interrupted", "{state}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_to_reload_leaves_a_finished_command_done() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let script = format!("(while kill -0 $$; do sleep 0.1; done; {WAIT}) &");
    let mut job = WrappedScript::start(&oarlock, "once o", "--grace 5m", &script);
    job.wait_for("ready", "\n");

    job.signal(Signal::SIGUSR1);
    // Nothing must happen, so there is no condition to wait for.
    std::thread::sleep(Duration::from_millis(500));
    job.let_finish();
    assert_eq!(job.code(), 0);
    assert_eq!(oarlock.json(&["once", "--list"])["state"], "done");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_success_during_an_outage_is_recorded_afterwards() {
    let mut cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let words = ["once", "o", "--ttl", "2m", "--wait", "2m", "--timeout", "3s", "--"];
    let mut job = WrappedScript::under(oarlock.command(&words), WAIT);
    job.wait_for("ready", "\n");

    cluster.members[0].kill();
    job.let_finish();
    job.wait_for("log", "waiting for the cluster");
    cluster.members[0].start();
    assert_eq!(job.code(), 0);
    assert_eq!(oarlock.json(&["once", "--list"])["state"], "done");
}
