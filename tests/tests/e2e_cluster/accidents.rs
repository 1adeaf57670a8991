//! Tests members whose data directory went back or was emptied. Each accident ends with a member that stops and says what
//! to do, or with members that all have the acknowledged write. `e2e_white_box/rebuild.rs` has the wrong states.

mod held;
mod roles;
mod sites;

use crate::sites::make_site_lead;
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, Polling, TwoSites, eventually, wait_for_value};
use oarlock_tests::read;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tokio::time::sleep;

/// Exit code of a member whose data must not be used.
const UNTRUSTED: i32 = 4;

/// Returns a command line that begins at this member.
pub fn at(member: &MemberProcess) -> Oarlock {
    Oarlock::new(&[member.client_url()])
}

/// Kills a member, and copies its directory as a disk snapshot would.
pub fn copy_directory(member: &mut MemberProcess) -> PathBuf {
    member.kill();
    let copy = member.options.data_dir.with_extension("copy");
    let copied = Command::new("cp").arg("-a").arg(&member.options.data_dir).arg(&copy).status();
    assert!(copied.expect("cp runs").success());
    copy
}

/// Kills a member, and replaces its directory by a copy or by nothing.
pub fn replace_directory(member: &mut MemberProcess, copy: Option<&Path>) {
    member.kill();
    std::fs::remove_dir_all(&member.options.data_dir).expect("it is there");
    copy.inspect(|copy| std::fs::rename(copy, &member.options.data_dir).expect("it is there"));
}

/// Writes `/k`, and waits until the files of all `witnesses` say that each of `members` has the write.
pub async fn acknowledge_before(witnesses: &[MemberProcess], members: &[MemberProcess]) {
    at(&members[0]).text(&["--timeout", "60s", "put", "/k", "acknowledged"]);
    for member in members {
        assert_answers(member, "acknowledged").await;
        let status =
            wait_for_value(async || member.status().await, Option::is_some).await.expect("it answers");
        let id = status.header.expect("always there").member_id;
        let remembers = |witness: &MemberProcess| remembered_index(witness, id) >= Some(status.applied_index);
        eventually("the witnesses remember the write", async || witnesses.iter().all(remembers)).await;
    }
}

/// Returns the index that the witness has stored for the member with this id.
fn remembered_index(witness: &MemberProcess, id: u64) -> Option<u64> {
    let text = std::fs::read_to_string(witness.options.data_dir.join("member/peers")).ok()?;
    let memory: serde_json::Value = serde_json::from_str(&text).ok()?;
    memory["body"]["peers"][id.to_string()]["index"].as_u64()
}

/// Checks the first answer of this very member to a linearizable read of `/k`. The command line may ask another one.
pub async fn assert_answers(member: &MemberProcess, value: &str) {
    let mut polling = Polling::start();
    let record = loop {
        match read(member, "/k").await {
            Ok(record) => break record,
            Err(status) => sleep(polling.next_pause(|| format!("{status}; {}", member.last_words()))).await,
        }
    };
    assert_eq!(record.map(|record| record.value), Some(value.to_owned().into()), "at {}", member.name());
}

/// Checks that a member with an empty directory exits before it takes part, and says what to do.
async fn assert_is_refused(member: &mut MemberProcess) {
    assert_eq!(member.wait_exit().await, Some(1), "{}", member.last_words());
    let message = member.log_since_start();
    assert!(message.contains("has taken part in the cluster before"), "{message}");
    assert!(message.contains(&format!("oarlock member replace {}", member.name())), "{message}");
}

async fn assert_stops(member: &mut MemberProcess, because: &str) {
    assert_eq!(member.wait_exit().await, Some(UNTRUSTED), "{}", member.last_words());
    let advice = format!("oarlock member replace {}", member.name());
    // Lines about connections may follow the message.
    let log = member.log();
    let message = log.lines().rfind(|line| line.contains(&advice));
    assert!(message.is_some_and(|line| line.contains(because)), "{message:?}; {}", member.last_words());
}

async fn assert_has_write(member: &MemberProcess) {
    eventually("the write is read", async || at(member).run(&["get", "/k"]).out.trim() == "acknowledged")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_copy_of_a_follower_or_the_leader_stops_and_never_starts_again() {
    for leads in [false, true] {
        let mut cluster = Cluster::start(3, &[]).await;
        let copy = copy_directory(&mut cluster.members[0]);
        cluster.members[0].start();
        cluster.wait_ready().await;
        cluster.lead(usize::from(!leads)).await;
        acknowledge_before(&cluster.members[1..], &cluster.members[..1]).await;
        replace_directory(&mut cluster.members[0], Some(&copy));
        // A new leader does not know how far the member had come.
        assert_has_write(&cluster.members[1]).await;
        cluster.lead(2).await;
        cluster.members[0].start();
        assert_stops(&mut cluster.members[0], "data was lost").await;
        assert_has_write(&cluster.members[1]).await;

        cluster.members[1..].iter_mut().for_each(MemberProcess::kill);
        cluster.members[0].start();
        assert_stops(&mut cluster.members[0], "has stopped for good").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_emptied_founder_stops_when_it_meets_a_member_that_was_down() {
    let mut cluster = Cluster::start(3, &[]).await;
    acknowledge_before(&cluster.members[2..], &cluster.members[1..2]).await;
    cluster.members[2].kill();
    // Only the first two members get this write.
    at(&cluster.members[0]).retry(&["put", "/k", "missed"]).await;
    cluster.members[0].kill();
    replace_directory(&mut cluster.members[1], None);
    cluster.members[1].start();
    cluster.members[1].wait_for_log("serving clients").await;
    cluster.members[2].start();
    assert_stops(&mut cluster.members[1], "another data directory").await;
    cluster.members[0].start();
    assert_answers(&cluster.members[2], "missed").await;
}

/// No design can save the write here: the only member that knows of it is down. Its directory must keep it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_whose_history_the_others_have_abandoned_stops() {
    let mut cluster = Cluster::start(3, &[]).await;
    cluster.lead(0).await;
    let copy = copy_directory(&mut cluster.members[1]);
    cluster.members[1].start();
    cluster.wait_ready().await;
    cluster.members[2].kill();
    acknowledge_before(&cluster.members[1..2], &cluster.members[..1]).await;
    cluster.members[0].kill();
    // Without its memory of the copy's member, this member cannot stop that one first.
    forget_progress(&cluster.members[0]);
    replace_directory(&mut cluster.members[1], Some(&copy));
    cluster.members[1..].iter_mut().for_each(MemberProcess::start);
    at(&cluster.members[2]).retry(&["put", "/k", "newest"]).await;
    cluster.members[0].start();
    assert_stops(&mut cluster.members[0], "may have the only copy of acknowledged writes").await;
    assert_eq!(at(&cluster.members[2]).text(&["get", "/k"]).trim(), "newest");
}

/// Makes a member forget the other members, but not the id of its own directory.
fn forget_progress(member: &MemberProcess) {
    let path = member.options.data_dir.join("member/peers");
    let Ok(text) = std::fs::read_to_string(&path) else { return };
    let mut body = serde_json::from_str::<serde_json::Value>(&text).expect("JSON")["body"].take();
    body["peers"] = serde_json::json!({});
    let body = body.to_string();
    let crc = crc32fast::hash(body.as_bytes());
    std::fs::write(path, format!("{{\"body\":{body},\"crc32\":\"{crc:08x}\"}}\n")).expect("written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_emptied_voter_waits_for_the_only_member_that_knows_it() {
    for (state, flags) in [("existing", &[][..]), ("new", &["--wait-for-all-members=true"])] {
        let mut cluster = Cluster::prepare(3, &[]);
        cluster.members[..2].iter_mut().for_each(MemberProcess::start);
        at(&cluster.members[1]).retry(&["put", "/k", "old"]).await;
        cluster.members[0].kill();
        cluster.members[2].start();
        at(&cluster.members[2]).retry(&["put", "/k", "acknowledged"]).await;
        cluster.members[1].kill();
        replace_directory(&mut cluster.members[2], None);
        cluster.members[2].options.initial_state = state.to_owned();
        cluster.members[2].options.flags.extend(flags.iter().map(ToString::to_string));
        cluster.members[0].start();
        cluster.members[0].wait_for_log("serving clients").await;
        cluster.members[2].start();
        cluster.members[2].wait_for_log("waiting for").await;
        cluster.members[1].start();
        assert_eq!(cluster.members[2].wait_exit().await, Some(1));
        assert!(cluster.members[2].log_since_start().contains("has taken part in the cluster before"));
        assert_has_write(&cluster.members[0]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leading_site_that_is_founded_again_stops_and_the_other_site_takes_over() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    sites.oarlock("a").text(&["put", "/k", "acknowledged", "--covered"]);
    replace_directory(&mut sites.members("a")[0], None);
    sites.restart("a");
    assert_stops(&mut sites.members("a")[0], "another data directory").await;
    make_site_lead(&sites.oarlock("b"), &["site", "failover", "b", "--yes", "--pause", "0"]).await;
    assert_has_write(&sites.members("b")[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_damaged_file_of_the_log_is_reported_while_the_member_still_runs() {
    let mut cluster = Cluster::start(1, &["--log-segment-bytes=1048576"]).await;
    let oarlock = at(&cluster.members[0]);
    for _ in 0..3 {
        assert_eq!(oarlock.run_with(&["put", "/large", "-"], &"x".repeat(600_000)).code, 0);
    }
    // The scrub begins ten seconds after a start.
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_ready().await;
    let files =
        std::fs::read_dir(cluster.members[0].options.data_dir.join("member/log")).expect("it is there");
    let paths = files.map(|file| file.expect("it is listed").path());
    let oldest = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).min();
    let segment = File::options().write(true).open(oldest.expect("there are files")).expect("it is there");
    segment.write_all_at(b"damage", 200).expect("it can be written");
    eventually("the damage is reported", async || oarlock.run(&["doctor"]).out.contains("log is damaged"))
        .await;
}
