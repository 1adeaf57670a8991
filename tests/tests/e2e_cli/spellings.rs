//! Tests that all programs read settings in the same spellings, and that their outputs use the same words.

use crate::output::on_terminal;
use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock, binary};
use std::net::TcpListener;
use std::process::Command;

/// Runs the check of `oarlockd` on a file.
fn check_member(file_name: &str, text: &str, flags: &[&str]) -> CommandOutput {
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join(file_name), text).expect("written");
    let mut command = Command::new(binary("oarlockd"));
    command.args(["--config-file", file_name, "--dry-run"]).args(flags).current_dir(directory.path());
    command.output().expect("it runs").into()
}

/// Returns an address at which nothing answers while the listener lives.
fn silent_endpoint() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = listener.local_addr().expect("it is bound").to_string();
    (listener, endpoint)
}

fn check_agent(text: &str) -> CommandOutput {
    let (_listener, endpoint) = silent_endpoint();
    Oarlock::new(&[endpoint]).run_with(&["agent", "--check", "--config", "/dev/stdin"], text)
}

#[test]
fn a_member_reads_underscores_and_units_and_prints_no_secret() {
    let text = "data_dir = '$HOME/x'\nquota-backend-bytes = '8GiB'\nelection_timeout = '1s'\nname = 'a'\n\
        auth-token-ttl = '5m'\nuser = 'root'\npassword = 'hunter2'\njoin = 'http://127.0.0.1:1'";
    let ran = check_member("a.toml", text, &["--name", "b"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    for line in ["election-timeout = \"1s\"  # a.toml, line 3\n", "name = \"b\"  # command line\n"] {
        assert!(ran.out.contains(line), "{line}: {ran:?}");
    }
    assert!(ran.out.contains("password is set") && !format!("{ran:?}").contains("hunter2"), "{ran:?}");
    assert!(ran.err.contains("data-dir in a.toml, line 1") && ran.err.contains("used as written"), "{ran:?}");

    for (file_name, text, why) in [
        ("a.toml", "\nelection_timeout = '1m'", "line 2: --election-timeout is 60000 ms"),
        ("a.toml", "cache-bytes = '2KiB'", "--cache-bytes is 2048;"),
        ("a.toml", "cache-bytes = '2 kB'", "--cache-bytes is 2000;"),
        ("a.toml", "cache-bytes = '1.5G'", "such as 500000, 500kB or 64MiB"),
        ("a.toml", "cache-bytes = '99999999999G'", "such as 500000, 500kB or 64MiB"),
        ("a.toml", "auth-token-ttl = '500ms'", "a whole number of seconds"),
        ("a.toml", "data-dir = 'a'\ndata_dir = 'b'", "data-dir and data_dir are the same setting"),
        ("a.yaml", "peer_transport_security:\n  cert_file: /a\n", "line 2: --peer-key-file is missing"),
    ] {
        let ran = check_member(file_name, text, &[]);
        assert!(ran.code == 2 && ran.err.contains(why), "{text}: {ran:?}");
    }
}

#[test]
fn the_agent_reads_hyphens_and_prints_no_secret() {
    let text = "session-timeout = 90\nhttp = '127.0.0.1:7878'\n[offline]\ndir = '~/till'\nmax-bytes = 5000000\n\
        [[service]]\nname = 'web'\ninstance = '1'\naddress = '127.0.0.1'\nmetadata = { git-commit = 'a-b' }\n\
        [[service.check]]\nhttp = 'http://127.0.0.1:1/?token=hunter2'\n\
        [[resource]]\nname = 'bank'\nurl = 'postgres://app:hunter2@127.0.0.1:1/bank'";
    let ran = check_agent(text);
    assert_eq!(ran.code, 0, "{ran:?}");
    for line in
        ["session_timeout = \"1m 30s\"", "drain = \"2s\"", "max_bytes = 5000000", "git-commit = \"a-b\""]
    {
        assert!(ran.out.contains(line), "{line}: {ran:?}");
    }
    assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
    assert!(ran.err.contains("dir is \"~/till\", and is used as written"), "{ran:?}");
    let twice = check_agent(&format!("session_timeout = 5\n{text}"));
    assert!(twice.code == 2 && twice.err.contains("session_timeout is given twice"), "{twice:?}");
}

#[test]
fn the_agents_page_names_every_setting() {
    let page =
        std::fs::read_to_string(oarlock_tests::root().join("docs/agent.md")).expect("it is in the tree");
    for table in [
        "",
        "[[service]]",
        "[[service]]\n[[service.check]]",
        "[[service]]\n[[service.check]]\n[service.check.tls]",
        "[[resource]]",
        "[[outbox]]",
        "[journal]",
        "[[journal.listener]]",
        "[[replica]]",
        "[[replica]]\n[replica.backends.bank]",
        "[offline]",
        "[monitor]",
        "[[monitor.rule]]",
        "[[hold]]",
    ] {
        // The refusal of an unknown setting lists the known ones.
        let refusal = check_agent(&format!("{table}\nmisspelt = 1")).err;
        let known = refusal.split_once("expected").expect(&refusal).1;
        for name in known.split('`').skip(1).step_by(2) {
            let is_named = page.contains(&format!("`{name}`")) || page.contains(&format!("{name}]"));
            assert!(
                is_named || page.contains(&format!(".{name}.")),
                "docs/agent.md lacks {name} of {table:?}"
            );
        }
    }
}

#[test]
fn the_command_line_warns_of_a_variable_in_a_path() {
    let words = ["--config-file", "/dev/stdin", "get", "/a"];
    let (_listener, endpoint) = silent_endpoint();
    let ran =
        Oarlock::new(&[]).run_with(&words, &format!("endpoints = '{endpoint}'\ncacert = '$HOME/ca.crt'"));
    assert!(ran.err.contains("\"$HOME/ca.crt\" in the settings file is used as written"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runbook_may_have_hyphens() {
    let cluster = Cluster::start(1, &[]).await;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("drill.toml");
    std::fs::write(&file, "[[step]]\nrun = 'false'\nmay-fail = true").expect("written");
    let oarlock = Oarlock::new(&cluster.endpoints());
    let checked = oarlock.run(&["runbook", "run", "--check", file.to_str().expect("plain path")]);
    assert!(checked.code == 0 && checked.err.contains("nothing was changed"), "{checked:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outputs_explain_themselves_and_keep_their_old_parts() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let created = oarlock.run(&["pool", "create", "carts", "--slots", "1"]);
    assert!(
        created.out.starts_with("revision ") && created.err == "the pool carts is created\n",
        "{created:?}"
    );

    let program = binary("oarlock").display().to_string();
    let shown = on_terminal(&cluster, "stty cols 200; oarlock lock a -- oarlock lock ls");
    assert!(shown.contains("in lock delay"), "{shown}");
    assert!(oarlock.text(&["lock", "a", "--", &program, "lock", "ls"]).contains("IN LOCK DELAY"));

    let script = "\"$0\" service watch web --count 1 -o json; \"$0\" session ls";
    let ran = oarlock.run(&["service", "register", "web", "7", "--", "sh", "-c", script, &program]);
    assert!(ran.err.contains("web/7 has port 0") && ran.err.contains("index in the Raft log"), "{ran:?}");
    for part in [r#""change":"set""#, r#""event":"put""#, r#""instance":"7""#, r#""name":"7""#, " opened"] {
        assert!(ran.out.contains(part), "{part}: {ran:?}");
    }
}
