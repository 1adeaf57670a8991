//! Tests unusual input of the command line, and its output for programs, with real servers.

use oarlock_test_cluster::{Cluster, CommandOutput, Oarlock};
use std::io::Write;
use std::process::Stdio;

const USAGE: i32 = 2;
const CONDITION: i32 = 4;
const REFUSED: i32 = 5;

/// Runs `oarlock` with these bytes as standard input, and returns exit code and standard output.
fn bytes(oarlock: &Oarlock, arguments: &[&str], input: &[u8]) -> (i32, Vec<u8>) {
    let mut child = oarlock.start(oarlock.command(arguments).stdin(Stdio::piped()));
    child.stdin.take().expect("it was asked for").write_all(input).expect("it reads its input");
    let output = child.wait_with_output().expect("a child can be waited for");
    (output.status.code().unwrap_or(-1), output.stdout)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_that_are_no_text_come_out_as_they_went_in() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let odd: Vec<u8> = (0..=255).collect();
    assert_eq!(bytes(&oarlock, &["put", "/odd", "-"], &odd).0, 0);
    assert_eq!(bytes(&oarlock, &["get", "/odd"], b""), (0, odd.clone()));
    let listed = [&b"/odd\t"[..], &odd, b"\n"].concat();
    assert_eq!(bytes(&oarlock, &["ls", "/odd"], b""), (0, listed.clone()));
    assert_eq!(bytes(&oarlock, &["txn"], b"get /odd").1, [&b"succeeded, revision 2\n"[..], &listed].concat());
    let watched = bytes(&oarlock, &["watch", "/odd", "--revision", "1", "--count", "1"], b"").1;
    assert!(watched.windows(odd.len()).any(|part| part == odd), "{watched:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_are_understood_whole_or_refused() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for (script, why) in
        [("put /g hello world", "quotes"), ("delete /a /b", "each operation"), ("put /g “x”", "“")]
    {
        let ran = oarlock.run_with(&["txn"], script);
        assert!(ran.code == USAGE && ran.err.contains(why), "{script}: {ran:?}");
    }
    assert_eq!(oarlock.run_with(&["txn"], "mod('/g') = 0\n\n\n\nput /g 'hello world'\n").code, 0);
    assert_eq!(oarlock.text(&["get", "/g"]), "hello world");
    let otherwise = "mod(\"/g\") = 0\nthen\nelse\nput /g other\n";
    assert_eq!(oarlock.run_with(&["txn"], otherwise).code, CONDITION);
    assert_eq!(oarlock.text(&["get", "/g"]), "other");
    // PowerShell writes text files in UTF-16.
    let wide: Vec<u8> = "\u{feff}put /g breit\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(bytes(&oarlock, &["txn"], &wide).0, 0);
    assert_eq!(oarlock.text(&["get", "/g"]), "breit");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endpoints_and_times_are_read_as_they_are_written() {
    let cluster = Cluster::start(1, &[]).await;
    let url = cluster.endpoints().remove(0);
    let address = url.trim_start_matches("http://").to_owned();
    let port = address.rsplit(':').next().expect("a port");
    let oarlock = Oarlock::new(&cluster.endpoints());
    let with = |variable: &str, arguments: &[&str]| -> CommandOutput {
        let mut command = oarlock.command(arguments);
        command.env("OARLOCK_ENDPOINTS", variable).output().expect("it runs").into()
    };
    for variable in [format!("{address}, "), format!(" {url}/ ,,{address}\r"), format!("\"{url}\"")] {
        let ran = with(&variable, &["--timeout", "120", "put", "/k", "v"]);
        assert_eq!(ran.code, 0, "{variable:?}: {ran:?}");
    }
    let secure = with(&format!("https://{address}"), &["get", "/k"]);
    assert!(secure.code == 6 && secure.err.contains("does not speak TLS"), "{secure:?}");
    assert!(oarlock.fails(USAGE, &["--endpoints", "", "get", "/k"]).contains("--endpoints"));
    // A member has a single row in the table, even if several names lead to it.
    for variable in [address.clone(), format!("localhost:{port}")] {
        let status = with(&variable, &["-o", "json", "status"]);
        let members: serde_json::Value = serde_json::from_str(&status.out).expect("JSON");
        assert_eq!(members.as_array().map(Vec::len), Some(1), "{variable}: {members}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_two_members_have_removes_nobody() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for port in ["9", "10"] {
        let url = format!("http://127.0.0.1:{port}");
        oarlock.text(&["member", "add", "twin", "--peer-urls", &url, "--learner"]);
    }
    let twins = || {
        let members = oarlock.json(&["member", "ls"]);
        let members = members.as_array().expect("a list").clone();
        let twins = members.into_iter().filter(|member| member["name"] == "twin");
        twins.map(|member| member["id"].as_str().expect("an id").to_owned()).collect::<Vec<_>>()
    };
    let both = twins();
    for verb in [&["member", "remove", "twin"][..], &["member", "promote", "twin"], &["move-leader", "twin"]]
    {
        let why = oarlock.fails(USAGE, verb);
        assert!(both.iter().all(|id| why.contains(id)), "{why}");
    }
    assert_eq!(twins(), both);
    oarlock.text(&["member", "remove", &both[0]]);
    assert_eq!(twins(), both[1..]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shell_makes_fenced_writes_with_any_token() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let program = oarlock_test_cluster::binary("oarlock");
    let program = program.to_string_lossy();
    let writes = r#""$0" put /n "$OARLOCK_TOKEN" --guard "$1=$OARLOCK_TOKEN" && "$0" put /g "$OARLOCK_GUARD" --guard "$OARLOCK_GUARD""#;
    for (verb, name, scope) in [
        (&["lock", "report"][..], "report", "lock:report"),
        (&["semaphore", "slots", "2"], "slots", "lock:slots"),
        (&["elect", "run", "billing", "me"], "billing", "election:billing"),
        (&["ephemeral", "/mine", "x"], "/mine", "key:/mine"),
    ] {
        let ran = oarlock.run(&[verb, &["--", "sh", "-c", writes, &program, name]].concat());
        assert_eq!(ran.code, 0, "{verb:?}: {ran:?}");
        let guard = oarlock.text(&["get", "/g"]);
        assert!(guard.starts_with(&format!("{scope}=")), "{guard}");
        // The lock was released, so writes with its token must be refused.
        oarlock.fails(REFUSED, &["put", "/g", "late", "--guard", &guard]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_without_its_dashes_is_told_about_them() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let why = oarlock.fails(USAGE, &["lock", "report", "echo", "hello"]);
    assert!(why.contains("oarlock lock report -- echo hello"), "{why}");
    assert!(oarlock.fails(USAGE, &["lock", "ls", "--", "echo", "hello"]).contains("lock run ls -- "));
    assert!(oarlock.text(&["lock", "ls"]).is_empty(), "nothing was locked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_locks_what_etcdctl_locks_hears_of_it() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    // `etcdctl lock report` creates a key with its lease while it waits for the lock or holds it.
    let queued = r#""$0" put "report/$(printf %x "$OARLOCK_SESSION")" "" --owner "$OARLOCK_SESSION" && "$0" lock report -- true"#;
    let program = oarlock_test_cluster::binary("oarlock");
    let ran = oarlock.run(&["lock", "other", "--", "sh", "-c", queued, &program.to_string_lossy()]);
    assert!(ran.code == 0 && ran.err.contains("etcdctl lock"), "{ran:?}");
    assert!(!oarlock.run(&["lock", "report", "--", "true"]).err.contains("etcdctl"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_is_checked_alike_on_every_way_in() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let config = cluster.directory().join("agent.toml");
    let path = config.to_str().expect("a path is text");
    for (address, good) in
        [("10.0.0.7", true), ("10.0.0.7:80", false), ("http://web", false), ("10.0.0", false)]
    {
        let text = format!("[[service]]\nname = \"web\"\ninstance = \"a\"\naddress = \"{address}\"\n");
        std::fs::write(&config, text).expect("the directory is writable");
        let registers = ["service", "register", "web", "a", "--address", address, "--", "true"];
        let body = serde_json::json!({ "address": address }).to_string();
        let answer = cluster.members[0].http("PUT", "/v1/services/web/b?replace=true", &[], &body).await;
        if good {
            assert_eq!(oarlock.run(&registers).code, 0);
            oarlock.text(&["agent", "--config", path, "--dry-run"]);
            assert!(answer.expect("it answers").contains(" 201 "));
        } else {
            for arguments in [&registers[..], &["agent", "--config", path, "--dry-run"]] {
                assert!(oarlock.fails(USAGE, arguments).contains("the port is a field of its own"));
            }
            assert!(answer.expect("it answers").contains("the port is a field of its own"));
        }
    }
}
