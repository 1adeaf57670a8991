//! Tests `oarlock doctor` with real members. `make findings` causes all other findings.

use super::groups::Background;
use oarlock_client::Client;
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, Oarlock, eventually, free_ports, previous, wait_for_value,
};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

pub(super) const USAGE: i32 = 2;
pub(super) const UNHEALTHY: i32 = 4;
pub(super) const REFUSED: i32 = 5;
const NO_ANSWER: i32 = 6;
const HEALTHY: &str = "3 of 3 members agree; one may fail.";
/// Findings that the machine of a test may have for real, and the advice for a cluster on it.
pub(super) const IGNORED: &str = "one-machine,open-access,disk-low,slow-disk,late-heartbeats,leader-changes";

/// Runs doctor with further arguments. Returns its exit code and its result, which is null after an error.
pub(super) fn doctor(oarlock: &Oarlock, arguments: &[&str]) -> (i32, Value) {
    let output = oarlock.run(&[&["doctor", "--output", "json", "--ignore", IGNORED], arguments].concat());
    (output.code, serde_json::from_str(&output.out).unwrap_or_default())
}

/// Returns code and subject of each finding.
pub(super) fn findings(result: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let all = result["findings"].as_array().into_iter().flatten();
    all.map(|finding| format!("{} {}", text(&finding["code"]), text(&finding["subject"]))).collect()
}

/// Runs doctor until its result is as expected.
pub(super) async fn wait_for_doctor(
    oarlock: &Oarlock,
    arguments: &[&str],
    is_expected: impl Fn(&Value) -> bool,
) -> (i32, Value) {
    let run = async || doctor(oarlock, arguments);
    wait_for_value(run, |(_, result)| !result.is_null() && is_expected(result)).await
}

pub(super) fn is_healthy(result: &Value) -> bool {
    result["headline"] == HEALTHY
        && ["findings", "pending", "unchecked"].iter().all(|list| result[list] == json!([]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_killed_leader_is_a_finding_only_after_ten_seconds() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    assert_eq!(wait_for_doctor(&oarlock, &[], is_healthy).await.0, 0);
    let advice = oarlock.run(&["doctor"]).out;
    assert!(advice.contains("\nADVICE     open-access: Authentication is off.\n"), "{advice}");
    let mut watch =
        Background(oarlock.start(&mut oarlock.command(&["doctor", "--watch", "--ignore", IGNORED])));
    let mut watched = BufReader::new(watch.0.stdout.take().expect("a pipe")).lines().map(Result::unwrap);
    assert!(watched.any(|line| line.ends_with(HEALTHY)));

    // A member that has started late was silent, and a finding that returns within 2.5 s keeps its age.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let leader = cluster.leader().await;
    let (name, killed) = (cluster.members[leader].name().to_owned(), Instant::now());
    cluster.members[leader].kill();
    wait_for_doctor(&oarlock, &[], |result| result["worst"] != Value::Null).await;
    // A survey that had begun before the kill may be the first to see it.
    assert!(killed.elapsed() > Duration::from_secs(9), "a finding after {:?}", killed.elapsed());
    let expected = [format!("majority-at-risk {name}"), format!("member-silent {name}")];
    let (code, result) = wait_for_doctor(&oarlock, &[], |result| findings(result) == expected).await;
    assert_eq!((code, &result["worst"], &result["silent"]), (UNHEALTHY, &json!("at-risk"), &json!([name])));
    assert_eq!(result["unchecked"][0]["subject"], name);
    assert_eq!(doctor(&oarlock, &["--ignore", "majority-at-risk,member-silent"]).0, 0);
    assert!(
        watched.any(|line| line.starts_with(&format!("AT RISK    member-silent: {name} does not answer")))
    );

    cluster.members[leader].start();
    assert_eq!(wait_for_doctor(&oarlock, &[], is_healthy).await.0, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_operator_logs_in_without_a_majority_and_sees_only_what_is_permitted() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let file = cluster.directory().join("password").display().to_string();
    std::fs::write(&file, "correct horse").expect("the test's directory is writable");
    oarlock.text(&["put", "/atomic/shop/domain", "{}"]);
    oarlock.text(&["put", "/atomic/shop/damage/1/2/bank", r#"{"what": "forced", "at": 1}"#]);
    oarlock.text(&["auth", "add", "app", "--new-password-file", &file]);
    for role in ["root", "operator"] {
        oarlock.text(&["auth", "add", role, "--role", role, "--new-password-file", &file]);
    }
    oarlock.text(&["auth", "enable"]);
    let first = Oarlock::new(&cluster.endpoints()[..1]);
    eventually("n1 asks for a login", async || doctor(&first, &[]).0 == REFUSED).await;
    cluster.members[1].kill();
    cluster.members[2].pause();

    let login = |user| ["--user", user, "--password-file", &file, "--timeout", "30s"];
    let stopped = ["no-majority cluster", "member-silent n2", "member-silent n3"];
    let (code, result) =
        wait_for_doctor(&oarlock, &login("operator"), |result| findings(result) == stopped).await;
    assert_eq!((code, &result["worst"]), (UNHEALTHY, &json!("broken")));
    assert_eq!(result["headline"], "1 of 3 members answers; there is no majority.");
    assert_eq!(result["unchecked"][2]["subject"], "/atomic", "{result:#}");
    assert!(!result.to_string().contains("shop"), "{result:#}");
    let (_, result) = doctor(&oarlock, &login("root"));
    assert!(findings(&result).contains(&"transaction-damaged /atomic/shop".to_owned()), "{result:#}");
    assert_eq!(result["unchecked"][2]["subject"], "/atomic/shop", "it has no resolver");
    cluster.members[2].kill();
    assert!(oarlock.fails(REFUSED, &[&["doctor"], &login("app")[..]].concat()).contains("operator"));
    oarlock.fails(REFUSED, &["doctor"]);
}

#[test]
fn without_an_answer_all_addresses_are_named() {
    let endpoints: Vec<String> =
        free_ports(2).iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
    let oarlock = Oarlock::new(&endpoints);
    let message = oarlock.fails(NO_ANSWER, &["doctor", "--timeout", "1s"]);
    assert!(endpoints.iter().all(|endpoint| message.contains(endpoint)), "{message}");
    assert!(oarlock.fails(USAGE, &["doctor", "--ignore", "disk-lo"]).contains("disk-low"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn a_rolling_upgrade_is_only_advice_and_old_members_are_not_silent() {
    let previous = previous();
    let mut cluster = Cluster::start_with(&previous, 3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints()[2..]);
    wait_for_doctor(&oarlock, &[], is_healthy).await;
    for position in 0..3 {
        cluster.members[position].replace(None).await;
        cluster.wait_ready().await;
        let (code, result) = wait_for_doctor(&oarlock, &[], |result| {
            assert!(result["worst"].is_null() || result["worst"] == "advice", "{result:#}");
            let unchecked = result["unchecked"].as_array().map(Vec::len);
            result["headline"] == HEALTHY && result["pending"] == json!([]) && unchecked == Some(0)
        })
        .await;
        assert_eq!((code, &result["silent"]), (0, &json!([])));
        if position == 0 {
            // Only an upgraded member knows that there is a higher level.
            let upgraded = Oarlock::new(&cluster.endpoints()[..1]);
            wait_for_doctor(&upgraded, &[], |result| {
                findings(result).contains(&"upgrade-waits cluster".to_owned())
            })
            .await;
        }
    }
    wait_for_doctor(&oarlock, &[], is_healthy).await;
    let client = Client::connect(cluster.endpoints()).await.expect("it listens");
    assert_eq!(client.diagnose().await.expect("it answers").members.len(), 3);

    // A log is complete only after the stop.
    for member in &mut cluster.members {
        assert!(member.stop().await, "{}", member.last_words());
        assert!(!member.log().contains("unknown to this member"), "{}", member.last_words());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_memory_limit_that_falls_below_the_plan_is_a_finding() {
    let cluster = Cluster::start(1, &["--memory-limit-bytes=8GiB"]).await;
    let member = &cluster.members[0];
    member.wait_for_log("memory_limit_from").await;

    let pid = member.pid().expect("it runs").to_string();
    let resized = std::process::Command::new("prlimit").args(["--pid", &pid, "--data=2147483648"]).status();
    assert!(resized.expect("util-linux has prlimit").success());
    let is_named =
        |result: &Value| findings(result).contains(&format!("change-unfinished {}", member.name()));
    let (_, result) = wait_for_doctor(&Oarlock::new(&cluster.endpoints()), &[], is_named).await;
    assert!(result.to_string().contains("but its limit is now 2"), "{result}");
    assert!(result.to_string().contains("make the kernel kill it"), "{result}");
}
