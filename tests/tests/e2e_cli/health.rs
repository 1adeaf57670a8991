//! Tests that nothing looks healthy unless it is: doctor's verdict and its gate for restarts, faults that recur, limits
//! that come near, and commands that were refused.

use super::doctor::{IGNORED, REFUSED, UNHEALTHY, USAGE, doctor, findings, is_healthy, wait_for_doctor};
use oarlock_client::Client;
use oarlock_test_cluster::{Certificates, Cluster, DEFAULT_ELECTIONS, Oarlock, PATIENCE, eventually};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const GATE: &[&str] = &["--before-restart"];

/// Returns the sentence of a finding, whether it counts or is pending.
fn sentence<'a>(result: &'a Value, code: &str) -> Option<&'a str> {
    let mut all = ["findings", "pending"].into_iter().filter_map(|list| result[list].as_array()).flatten();
    all.find(|finding| finding["code"] == code)?["says"].as_str()
}

fn wait_for_gate(oarlock: &Oarlock) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (code, result) = doctor(oarlock, GATE);
        if code == 0 {
            return;
        }
        assert!(Instant::now() < deadline, "exit code {code}: {result:#}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_gate_closes_as_soon_as_a_member_is_missing() {
    let mut cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    wait_for_gate(&oarlock);
    let (_, result) = wait_for_doctor(&oarlock, &[], is_healthy).await;
    assert_eq!(result["verdict"], "Healthy.");

    let follower = cluster.follower().await;
    cluster.members[follower].pause();
    let (code, result) = doctor(&oarlock, &["--before-restart", "--timeout", "30s"]);
    assert_eq!((code, &result["may_restart"]), (UNHEALTHY, &Value::Bool(false)), "{result:#}");
    cluster.members[follower].resume();

    wait_for_gate(&oarlock);
    cluster.members[follower].kill();
    let gate = oarlock.run(&["doctor", "--before-restart", "--ignore", IGNORED, "--timeout", "30s"]);
    assert!(gate.code == UNHEALTHY && gate.out.contains("\nDo not restart a member now: "), "{gate:?}");
    // On a slow machine the finding may count already.
    let silent =
        format!("member-silent: {} does not answer at http://127.0.0.1:", cluster.members[follower].name());
    wait_for_doctor(&oarlock, &[], |result| sentence(result, "member-silent").is_some()).await;
    let text = oarlock.run(&["doctor", "--ignore", IGNORED]).out;
    assert!(text.contains(&silent) && !text.contains("Healthy"), "{text}");
    let message = oarlock.fails(USAGE, &["doctor", "--before-restart", "--ignore", "majority-at-risk"]);
    assert!(message.contains("cannot ignore majority-at-risk"), "{message}");
}

/// Stops a member whenever the gate allows it, and waits neither for its start nor for a pause.
/// `TEST_RESTART_ROUNDS` sets the number of restarts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn restarts_behind_the_gate_keep_the_majority() {
    let rounds = std::env::var("TEST_RESTART_ROUNDS").map_or(3, |text| text.parse().expect("a number"));
    let mut cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = Client::connect(cluster.endpoints()).await.expect("it listens").with_deadline(PATIENCE);
    let is_done = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write_until(client, is_done.clone()));
    for round in 0..rounds {
        wait_for_gate(&oarlock);
        let position: usize = round % 3;
        assert!(cluster.members[position].stop().await, "round {round}");
        // Checked at once, because a member that is still starting would come up during a longer wait.
        for other in [(position + 1) % 3, (position + 2) % 3] {
            let status = tokio::time::timeout(Duration::from_secs(2), cluster.members[other].status()).await;
            assert!(
                matches!(status, Ok(Some(_))),
                "round {round}: {} is down, too",
                cluster.members[other].name()
            );
        }
        oarlock.text(&["put", "/round", &round.to_string(), "--timeout", "30s"]);
        assert_ne!(doctor(&oarlock, GATE).0, 0, "round {round}: the gate is open while a member is down");
        cluster.members[position].start();
    }
    wait_for_gate(&oarlock);
    is_done.store(true, Relaxed);
    let (writes, longest) = writer.await.expect("no write fails");
    println!("{rounds} restarts, {writes} writes, none failed; the longest took {longest:?}");
}

/// Writes about 50 times a second. Returns the number of writes, and the time of the longest.
async fn write_until(client: Client, is_done: Arc<AtomicBool>) -> (u64, Duration) {
    let mut writes = 0;
    let mut longest = Duration::ZERO;
    while !is_done.load(Relaxed) {
        let begun = Instant::now();
        client.put("/load", "1").await.expect("the cluster keeps its majority");
        longest = longest.max(begun.elapsed());
        writes += 1;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (writes, longest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn crashes_add_up_to_a_finding_and_restarts_do_not() {
    let mut cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for _ in 0..2 {
        cluster.members[0].replace(None).await;
        cluster.wait_ready().await;
    }
    for crash in 1..=3 {
        assert_eq!(
            sentence(&wait_for_doctor(&oarlock, &[], |_| true).await.1, "member-unstable"),
            None,
            "{crash}"
        );
        cluster.members[0].kill();
        cluster.members[0].start();
        cluster.wait_ready().await;
    }
    let (code, result) =
        wait_for_doctor(&oarlock, &[], |result| result["pending"] == Value::Array(Vec::new())).await;
    assert_eq!((code, findings(&result)), (UNHEALTHY, vec!["member-unstable n1".to_owned()]));
    assert_eq!(result["verdict"], "At risk: n1 crashed or was killed 3 times in the last 15 minutes.");

    let (code, result) =
        wait_for_doctor(&oarlock, &["--before-restart", "--ignore", "member-unstable"], |_| true).await;
    assert_eq!(code, UNHEALTHY, "a single member has no majority without itself: {result:#}");
    let metrics = cluster.members[0].http_get("/metrics").await.expect("a response");
    let cluster_id = oarlock.json(&["status"])[0]["cluster_id"].to_string();
    assert!(metrics.contains(&format!("\noarlock_cluster_info{{cluster_id={cluster_id}}} 1\n")), "{metrics}");
    assert!(
        metrics.contains("\noarlock_verdict{text=\"At risk: Member n1 keeps failing.\"} 3\n"),
        "{metrics}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_quota_is_named_before_and_after_it_stops_the_writes() {
    let cluster = Cluster::start(1, &["--quota-backend-bytes=1000000"]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = Client::connect(cluster.endpoints()).await.expect("it listens").with_deadline(PATIENCE);
    let deadline = Instant::now() + PATIENCE;
    assert!(oarlock.json(&["status"])[0]["alarm"].is_null());
    let mut warning = None;
    let mut number = 0;
    let refusal = loop {
        let (_, result) = wait_for_doctor(&oarlock, &[], |_| true).await;
        if let Some(refusal) = sentence(&result, "disk-full") {
            break refusal.to_owned();
        }
        warning = warning.or(sentence(&result, "backend-quota-low").map(str::to_owned));
        assert!(Instant::now() < deadline, "{result:#}");
        // Random bytes keep their size on disk. The last writes are refused.
        let value: Vec<u8> = (0..80_000).map(|_| rand::random()).collect();
        let _ = client.put(format!("/{number}"), value).await;
        number += 1;
        // A member answers with the same facts for 250 ms.
        tokio::time::sleep(Duration::from_millis(250)).await;
    };
    assert!(warning.is_some_and(|says| says.contains("% of its quota")), "no warning came first");
    assert!(refusal.ends_with("and --quota-backend-bytes allows 976 KiB."), "{refusal}");
    let status = oarlock.run(&["status"]);
    assert!(status.code == 0 && status.err.contains("n1 is out of space"), "{status:?}");
    assert!(!status.err.contains("and refuses writes"), "{status:?}");
    assert_eq!(oarlock.json(&["status"])[0]["alarm"], "NOSPACE");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_certificate_with_a_short_life_is_no_finding() {
    let certificates = Certificates::make(&[]);
    let authority = certificates.path("ca.crt");
    certificates.add(&["--member=short=127.0.0.1", "--days=7"]);
    let flags =
        certificates.flags(&[("--cert-file", "member-short.crt"), ("--key-file", "member-short.key")]);
    let mut cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let (_, result) =
        wait_for_doctor(&Oarlock::new(&cluster.endpoints()), &["--cacert", &authority], |_| true).await;
    assert_eq!(sentence(&result, "certificate-ends"), None);
    // The log is complete only after the stop.
    assert!(cluster.members[0].stop().await);
    assert!(!cluster.members[0].log().contains("a certificate ends soon"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_says_that_there_is_no_leader() {
    const WARNING: &str = "no member knows a leader";
    let mut cluster = Cluster::start(2, &[DEFAULT_ELECTIONS]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let warns = || oarlock.run(&["status"]).err.contains(WARNING);
    eventually("there is no warning", async || !warns()).await;
    cluster.members[1].kill();
    eventually("there is a warning", async || warns()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_status_ends_with_the_code_for_a_refusal() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let file = cluster.directory().join("password").display().to_string();
    std::fs::write(&file, "correct horse").expect("the test's directory is writable");
    oarlock.text(&["auth", "add", "root", "--role", "root", "--new-password-file", &file]);
    oarlock.text(&["auth", "enable"]);
    let status = oarlock.run(&["status"]);
    assert!(status.code == REFUSED && status.out.contains("refused"), "{status:?}");
    assert!(status.err.contains("log in") && !status.out.contains("no answer"), "{status:?}");
    assert_eq!(oarlock.run(&["status", "--output", "json"]).code, REFUSED);
    oarlock.fails(REFUSED, &["upgrade"]);
    oarlock.text(&["status", "--user", "root", "--password-file", &file, "--timeout", "30s"]);
}
