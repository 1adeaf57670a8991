//! Tests what operators and clients are told about a site that a failover has left behind, or that is lost for good.

use super::sites::{has_begun, make_site_lead};
use oarlock_test_cluster::{Oarlock, TestProxy, TwoSites, free_ports, wait_for_value};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::time::Duration;

/// Exit code of the command line for a refused order.
const REFUSED: i32 = 5;

/// Waits until doctor's findings about sites, pending ones included, have these codes. Returns their sentences.
async fn wait_for_findings(oarlock: &Oarlock, expected: &[&str]) -> String {
    let is_about_sites =
        |finding: &&Value| finding["code"] == "site-removed" || finding["code"] == "split-brain";
    let findings = async || {
        let output = oarlock.run(&["--output", "json", "doctor"]);
        let diagnosis: Value = serde_json::from_str(&output.out).unwrap_or_default();
        let all = ["findings", "pending"].into_iter().filter_map(|list| diagnosis[list].as_array()).flatten();
        diagnosis.is_object().then(|| all.filter(is_about_sites).cloned().collect::<Vec<_>>())
    };
    let has_codes = |found: &Vec<Value>| found.iter().map(|finding| &finding["code"]).eq(expected);
    let found = wait_for_value(findings, |found| found.as_ref().is_some_and(has_codes)).await;
    found.iter().flatten().map(|finding| format!("{} {}", finding["says"], finding["do"])).collect()
}

async fn fail_over(sites: &mut TwoSites) {
    sites.kill("a");
    make_site_lead(&sites.oarlock("b"), &["site", "failover", "b", "--pause", "0"]).await;
    sites.wait_for_status("b", has_begun(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_following_site_gets_no_vote() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    let at_a = sites.oarlock("a");
    assert!(at_a.fails(REFUSED, &["member", "promote", "b1"]).contains("`oarlock site switchover b`"));
    sites.kill("b");
    at_a.text(&["put", "/key", "1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_removed_site_is_a_finding_until_it_is_forgotten() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    let at_b = sites.oarlock("b");
    assert!(at_b.fails(REFUSED, &["site", "forget", "a"]).contains("no members that a failover has removed"));
    fail_over(&mut sites).await;
    assert!(wait_for_findings(&at_b, &["site-removed"]).await.contains("oarlock site forget a"));

    sites.restart("a");
    sites
        .wait_for_status("b", |status| status["stranded"][0] == "n1" && status["split_brain"][0].is_null())
        .await;
    assert!(at_b.fails(REFUSED, &["site", "forget", "a"]).contains("n1 of site a answered"));
    let refusal =
        sites.members("a")[0].http_post("/v3/kv/put", r#"{"key":"YQ=="}"#).await.expect("it listens");
    assert!(refusal.contains("another site has taken over"), "{refusal}");
    let refusal = sites.members("a")[0]
        .http_post("/v1/api/Kv/Range", r#"{"range":{"key":"YQ=="}}"#)
        .await
        .expect("it listens");
    assert!(refusal.contains("Use that site's members") && !refusal.contains("retry"), "{refusal}");
    assert!(at_b.fails(REFUSED, &["watch", "/key", "--revision", "1"]).contains("A failover or a recovery"));
    let saved = sites.oarlock("a").run(&["snapshot", "save", "-"]);
    assert!(saved.code == 0 && saved.err.contains("a failover has begun timeline 1"), "{}", saved.err);

    sites.kill("a");
    assert!(at_b.fails(REFUSED, &["site", "return", "a"]).contains("`oarlock site forget a`"));
    assert!(at_b.text(&["site", "forget", "a"]).starts_with("forgot n1 of site a"));
    wait_for_findings(&at_b, &[]).await;
    assert_eq!(at_b.json(&["site", "status"])["sites"].as_array().map(Vec::len), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_member_that_founds_the_cluster_anew_is_a_split_brain_and_can_return() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    let at_b = sites.oarlock("b");
    at_b.text(&["put", "/key", "1", "--covered"]);
    fail_over(&mut sites).await;
    std::fs::remove_dir_all(&sites.members("a")[0].options.data_dir).expect("the member is stopped");
    sites.restart("a");
    assert!(wait_for_findings(&at_b, &["split-brain"]).await.contains("still takes writes at n1"));
    let status = at_b.text(&["site", "status"]);
    assert!(status.contains("Run: oarlock site return a\nsplit brain: n1"), "{status}");

    at_b.retry(&["site", "return", "a"]).await;
    sites.wait_until_whole().await;
    wait_for_findings(&at_b, &[]).await;
    assert_eq!(sites.oarlock("a").text(&["get", "/key"]), "1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn doctor_sees_a_split_brain_although_the_old_site_answers_first() {
    let mut sites = TwoSites::start(2, 1, &[]).await;
    fail_over(&mut sites).await;

    // Site a cannot reach site b at another port, so it continues as before.
    sites.kill("b");
    let moved = format!("http://127.0.0.1:{}", free_ports(1)[0]);
    sites.members("b")[0].options.flags.extend(["--listen-peer-urls".to_owned(), moved]);
    sites.restart("b");
    sites.restart("a");
    let at_a = sites.oarlock("a");
    at_a.retry(&["put", "/lost", "1"]).await;
    let diagnose = async || at_a.run(&["--output", "json", "doctor"]).out;
    wait_for_value(diagnose, |text| text.contains("member-silent") && text.contains(r#""pending":[]"#)).await;

    let far = TestProxy::start(sites.members("b")[0].options.client_port).await;
    far.delay(Duration::ZERO, Duration::from_millis(150));
    let at_both = Oarlock::new(&[sites.endpoints("a"), vec![far.url.clone()]].concat());
    // A loaded machine may delay site b beyond what doctor waits for. It may also delay site a, so one success proves nothing.
    let sees_it = || at_both.run(&["doctor"]).out.contains("still takes writes");
    wait_for_value(async || (0..3).all(|_| sees_it()), |is_seen| *is_seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_under_a_lock_is_stopped_with_the_failover_as_the_cause() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    let at_b = sites.oarlock("b");
    let mut holder = at_b.start(&mut at_b.command(&["lock", "job", "--ttl", "50s", "--", "sleep", "200"]));
    let mut messages = BufReader::new(holder.stderr.take().expect("it is a pipe"));
    let mut text = String::new();
    messages.read_line(&mut text).expect("it is text");
    assert!(text.starts_with("you hold job"), "{text}");
    at_b.text(&["put", "/later", "1", "--covered"]);
    fail_over(&mut sites).await;
    messages.read_to_string(&mut text).expect("it is text");
    assert!(!holder.wait().expect("it is our child").success());
    assert!(text.contains("lost: another site has taken over"), "{text}");
}
