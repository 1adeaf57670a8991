//! Tests that delays, times to live and revisions depend on no member's wall clock, start or leadership.

use crate::sites::make_site_lead;
use oarlock_client::Client;
use oarlock_faults::clock::Clock;
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, PATIENCE, Polling, TwoSites, wait_for_value};
use std::time::{Duration, Instant, SystemTime};

pub const YEAR_MS: i64 = 365 * 86_400_000;

/// Returns a wall clock for members that is a year ahead; `None` if the test must be skipped.
pub fn clock_a_year_ahead(cluster: &Cluster) -> Option<Clock> {
    let clock = Clock::wall(&cluster.directory().join("clock"));
    let clock = clock.inspect_err(|lacking| oarlock_skip::skip("libfaketime", lacking.to_string())).ok()?;
    clock.set_offset(YEAR_MS).expect("written");
    Some(clock)
}

pub fn start_with_clock(member: &mut MemberProcess, clock: &Clock) {
    member.start_with(|mut command| {
        clock.give(&mut command);
        command
    });
}

pub fn kill_with_clock(member: &mut MemberProcess) {
    let process = member.pid().expect("it runs");
    member.kill();
    Clock::forget(process);
}

/// Lets a leader whose clock is a year ahead write `/wrong`. Then another member leads.
async fn write_a_year_ahead(cluster: &mut Cluster) -> Option<()> {
    let clock = clock_a_year_ahead(cluster)?;
    cluster.members[2].kill();
    start_with_clock(&mut cluster.members[2], &clock);
    cluster.wait_ready().await;
    cluster.lead(2).await;
    Oarlock::new(&cluster.endpoints()).text(&["put", "/wrong", "1"]);
    cluster.lead(0).await;
    kill_with_clock(&mut cluster.members[2]);
    cluster.members[2].start();
    cluster.wait_ready().await;
    Some(())
}

/// Waits until a lock has a claim in this state, and returns its description.
async fn wait_for_state(oarlock: &Oarlock, lock: &str, state: &str) -> String {
    let describe = async || oarlock.run(&["lock", "why", lock]);
    wait_for_value(describe, |shown| shown.out.contains(state)).await.out
}

/// Takes a lock with this delay, and kills its holder.
async fn abandon(oarlock: &Oarlock, lock: &str, delay: &str) {
    let mut holder =
        oarlock.start(&mut oarlock.command(&["lock", lock, "--ttl", "2s", "--lock-delay", delay]));
    wait_for_state(oarlock, lock, "holds").await;
    holder.kill().expect("it runs");
    holder.wait().expect("it is killed");
}

/// Checks that the lock of a dead holder is free after its delay, and that the end of a delay is shown as a near date.
async fn assert_delay_is_kept(cluster: &Cluster) {
    let oarlock = Oarlock::new(&cluster.endpoints());
    abandon(&oarlock, "shown", "1h").await;
    abandon(&oarlock, "job", "3s").await;
    let killed = Instant::now();
    oarlock.text(&["lock", "job", "--wait", &format!("{}s", PATIENCE.as_secs()), "--", "true"]);
    assert!(killed.elapsed() >= Duration::from_secs(3));

    let withheld = wait_for_state(&oarlock, "shown", "lock delay").await;
    assert!(!withheld.contains("month") && !withheld.contains("year"), "{withheld}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime"]
async fn a_wrong_clock_changes_no_delay_and_no_restore_to_a_later_time() {
    let mut cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/s/a", "1"]);
    let Some(()) = write_a_year_ahead(&mut cluster).await else { return };
    oarlock.text(&["put", "/s/b", "2"]);
    oarlock.text(&["restore", "/s/", "--at", "now", "--yes"]);
    assert_eq!(oarlock.text(&["get", "/s/b"]).trim(), "2");
    assert_delay_is_kept(&cluster).await;

    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    let dated = oarlock.json_lines(&["history", "/wrong"])[0]["time"].as_str().expect("a time").to_owned();
    let dated: SystemTime = dated.parse::<jiff::Timestamp>().expect("a time").into();
    let refused =
        client.history(oarlock_client::prefix("/s/")).revision_at(dated).await.expect_err("it comes again");
    assert!(refused.to_string().contains("--revision"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime"]
async fn a_time_that_was_set_a_year_ahead_at_level_3_runs_on_after_the_level_has_risen() {
    let mut cluster = oarlock_tests::start_held_at_level(3, Cluster::prepare(3, &[])).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/s/a", "1"]);
    let Some(()) = write_a_year_ahead(&mut cluster).await else { return };
    oarlock.text(&["put", "/s/b", "2"]);
    oarlock.fails(2, &["restore", "/s/", "--at", "now", "--yes"]);
    oarlock.text(&["upgrade", "resume"]);
    cluster.wait_risen().await;
    oarlock.text(&["put", "/s/c", "3"]);
    oarlock.text(&["restore", "/s/", "--at", "now", "--yes"]);
    assert_eq!(oarlock.text(&["ls", "/s/"]).lines().count(), 3);
    assert_delay_is_kept(&cluster).await;
}

/// Returns the seconds that a lease has left, once the member answers.
async fn seconds_left(member: &MemberProcess, lease: u64) -> u64 {
    let answer = member
        .http_post("/v3/lease/timetolive", &format!("{{\"ID\": \"{lease}\"}}"))
        .await
        .expect("it serves");
    let left = answer.split("\"TTL\":\"").nth(1).and_then(|rest| rest.split('"').next());
    left.and_then(|left| left.parse().ok()).unwrap_or_else(|| panic!("{answer}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_restart_does_not_give_a_lease_its_whole_time_again() {
    let mut cluster = Cluster::start(1, &[]).await;
    cluster.members[0].http_post("/v3/lease/grant", r#"{"ID": "7", "TTL": "40"}"#).await.expect("it serves");
    let granted = Instant::now();
    tokio::time::sleep(Duration::from_secs(13)).await;
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_ready().await;
    let left = seconds_left(&cluster.members[0], 7).await;
    assert!(
        (40_u64.saturating_sub(granted.elapsed().as_secs() + 1)..40).contains(&left),
        "{left} s are left"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_pause_after_a_failover_ends_although_the_leader_changes() {
    let mut sites = TwoSites::start(1, 2, &[]).await;
    sites.kill("a");
    let oarlock = sites.oarlock("b");
    sites.wait_for_status("b", |status| status["has_leader"] == false).await;
    make_site_lead(&oarlock, &["site", "failover", "b", "--yes", "--pause", "6s"]).await;
    let mut polling = Polling::start();
    for turn in 0.. {
        if oarlock.json(&["site", "status"])["paused"] == false {
            return;
        }
        oarlock.run(&["move-leader", sites.members("b")[turn % 2].name()]);
        tokio::time::sleep(Duration::from_secs(1) + polling.next_pause(|| "the pause goes on".into())).await;
    }
}

/// Makes a new directory for the only member from a snapshot, and returns the command's notices.
pub fn restore(cluster: &mut Cluster, snapshot: &str, token: &str, flags: &[&str]) -> String {
    let member = &mut cluster.members[0];
    member.kill();
    member.options.data_dir.set_extension(token);
    let (name, members) = (&member.options.name, &member.options.initial_cluster);
    let dir = member.options.data_dir.to_string_lossy();
    let new =
        ["--data-dir", &dir, "--name", name, "--initial-cluster", members, "--initial-cluster-token", token];
    let command = [&["snapshot", "restore", snapshot][..], &new, flags].concat();
    let restored = Oarlock::new(&[member.client_url()]).run(&command);
    assert_eq!(restored.code, 0, "{restored:?}");
    restored.err
}

/// Starts the only member, and returns the revision of a write.
pub async fn start_and_write(cluster: &mut Cluster) -> u64 {
    cluster.members[0].start();
    cluster.wait_ready().await;
    Oarlock::new(&cluster.endpoints()).json(&["put", "/k", "1"])["revision"].as_u64().expect("a revision")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_restore_begins_above_the_first_and_both_keep_keys_with_a_time_to_live() {
    let mut cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    let session = client.session().open().await.expect("it serves");
    client.put("/ephemeral", "1").owner(&session).await.expect("it serves");
    oarlock.text(&["put", "/licence", "key", "--ttl", "30d"]);
    let snapshot = cluster.directory().join("saved").to_string_lossy().into_owned();
    oarlock.text(&["snapshot", "save", &snapshot]);
    let mut highest = 0;
    for token in ["first", "second"] {
        let notices = restore(&mut cluster, &snapshot, token, &[]);
        assert!(notices.contains("keys that have ended with their sessions: 1."), "{notices}");
        assert!(!notices.contains("--above"), "{notices}");
        let revision = start_and_write(&mut cluster).await;
        assert!(revision > highest, "the {token} restore uses revision {highest} again");
        highest = revision;
        assert_eq!(oarlock.text(&["get", "/licence"]).trim(), "key");
        assert_ne!(oarlock.run(&["get", "/ephemeral"]).code, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_of_the_previous_releases_backup_says_how_to_restore_it_again() {
    let mut cluster = Cluster::prepare(1, &[]);
    let snapshot = cluster.directory().join("saved");
    let kept = oarlock_tests::root().join("tests/kept/0.3.0/saved.oar.gz");
    let unpacked = std::process::Command::new("gzip").arg("-dc").arg(kept).output().expect("gzip is there");
    std::fs::write(&snapshot, unpacked.stdout).expect("written");
    let notices = restore(&mut cluster, &snapshot.to_string_lossy(), "first", &[]);
    assert!(notices.contains("Give the next restore --above 256,"), "{notices}");
    assert!(!notices.contains("--lineage"), "{notices}");

    let lineage = ["--lineage", "0123456789abcdef0123456789abcdef"];
    let notices = restore(&mut cluster, &snapshot.to_string_lossy(), "second", &lineage);
    assert!(notices.contains("restore without --lineage"), "{notices}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime"]
async fn a_wrong_clock_at_a_restore_is_made_up_for_by_the_advice_of_later_ones() {
    let mut cluster = Cluster::start(1, &[]).await;
    let Some(clock) = clock_a_year_ahead(&cluster) else { return };
    let oarlock = Oarlock::new(&cluster.endpoints());
    let snapshot = |name| cluster.directory().join(name).to_string_lossy().into_owned();
    let [before, after] = ["before", "after"].map(snapshot);
    oarlock.text(&["snapshot", "save", &before]);
    restore(&mut cluster, &before, "ahead", &[]);
    start_with_clock(&mut cluster.members[0], &clock);
    cluster.wait_ready().await;
    oarlock.text(&["put", "/k", "0"]);
    oarlock.text(&["snapshot", "save", &after]);
    kill_with_clock(&mut cluster.members[0]);

    let notices = restore(&mut cluster, &after, "first", &[]);
    let advice = notices.split_once("skips to timeline ").unwrap_or_else(|| panic!("no advice: {notices}")).1;
    let above = advice.split(',').next().expect("a number");
    let first = start_and_write(&mut cluster).await;
    restore(&mut cluster, &before, "second", &["--above", above]);
    assert!(start_and_write(&mut cluster).await > first);
}
