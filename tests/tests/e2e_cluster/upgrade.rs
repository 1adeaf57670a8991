//! Tests clusters with members of the previous release and of this one: upgrades under load, downgrades, snapshots and
//! writes between the releases, and members that join or return too late.

mod commands;
mod rolling;

use futures::StreamExt;
use oarlock_client::{Client, WatchItem, prefix};
use oarlock_proto::etcd::etcdserverpb::downgrade_request::DowngradeAction;
use oarlock_proto::etcd::etcdserverpb::{DowngradeRequest, maintenance_client::MaintenanceClient};
use oarlock_proto::v1::{self, kv_client::KvClient};
use oarlock_test_cluster::{
    Cluster, MemberProcess, NEVER, Oarlock, eventually, finished, previous, wait_for_value,
};
use oarlock_tests::{DIGEST_EVERY, LEVEL, Load, PREVIOUS_LEVEL};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Exit code of a command that the state of the cluster does not allow.
const CONDITION_FAILED: i32 = 4;
/// Exit codes of the command line for writes that were not done, and for unknown outcomes.
const NOT_DONE: i32 = 6;
const UNKNOWN: i32 = 7;
/// Errors of an old program that finds the new release level in the log, or in the state.
const SENTENCES: [&str; 2] = ["upgrade this member", "use the version that wrote it"];
/// Parts of the log lines of a member that replaces its state by that of another.
const STATE_REPLACED: [&str; 3] = ["snapshot installed", "installing a snapshot", "the state was replaced"];

/// Stops a member with SIGTERM and starts it again with this program, or with the new one.
async fn replace(cluster: &mut Cluster, position: usize, program: Option<&PathBuf>) {
    cluster.members[position].replace(program.cloned()).await;
    cluster.wait_ready().await;
}

/// Waits until `oarlock upgrade` reports this release level, and that it waits for these members.
async fn wait_level(cluster: &Cluster, level: u64, waits_for: &[&str]) -> Value {
    let oarlock = Oarlock::new(&cluster.endpoints());
    let read = async || -> Value {
        serde_json::from_str(&oarlock.retry(&["--output", "json", "upgrade"]).await).expect("JSON")
    };
    let is_expected = |upgrade: &Value| {
        let members = upgrade["waits_for"].as_array().expect("a list");
        let names: Vec<&str> = members.iter().filter_map(|member| member["member"].as_str()).collect();
        upgrade["level"] == level && names == waits_for
    };
    wait_for_value(read, is_expected).await
}

/// Stops all members, so that their logs are complete, and checks that no line has one of these texts.
async fn stop_and_assert_logs_lack(cluster: &mut Cluster, texts: &[&str]) {
    for member in &mut cluster.members {
        assert!(member.stop().await, "{}", member.last_words());
        let log = member.log();
        let found = log.lines().find(|line| texts.iter().any(|text| line.contains(text)));
        assert_eq!(found, None, "see {}", member.log_path().display());
    }
}

async fn applied(member: &MemberProcess) -> u64 {
    member.status().await.map_or(0, |status| status.applied_index)
}

/// Writes until the members have compared their digests.
async fn digests_are_compared(cluster: &Cluster) {
    let member = &cluster.members[0];
    let from = applied(member).await;
    wait_for_value(async || applied(member).await, |index| *index > from + DIGEST_EVERY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn members_become_new_one_by_one_under_writes_and_two_of_three_step_back_on_the_way() {
    let previous = previous();
    let old = Some(&previous);
    let mut cluster = Cluster::start_with(&previous, 3, &[]).await;
    let load = Load::begin(&cluster).await;
    for (position, program) in [(0, None), (1, None), (1, old), (0, old), (0, None), (1, None)] {
        replace(&mut cluster, position, program).await;
        load.wait_for_progress().await;
    }
    digests_are_compared(&cluster).await;
    cluster.lead(0).await;
    let waiting = wait_level(&cluster, PREVIOUS_LEVEL, &["n3"]).await;
    assert_eq!((&waiting["program_level"], &waiting["held"]), (&LEVEL.into(), &Value::Null), "{waiting}");
    replace(&mut cluster, 2, None).await;
    wait_level(&cluster, LEVEL, &[]).await;
    load.wait_for_progress().await;
    digests_are_compared(&cluster).await;
    println!("{} writes acknowledged", load.end().await);
    cluster.wait_equal_digests().await;
    stop_and_assert_logs_lack(&mut cluster, &STATE_REPLACED).await;
}

/// Upgrades the members in every order that matters. Members differ only in who leads, so the orders differ in the step
/// in which the first leader is upgraded. Each member is killed rather than stopped, and so is the new leader after
/// each step.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn every_order_of_upgrading_survives_the_deaths_of_leaders() {
    let previous = previous();
    for leaders_turn in 0..3 {
        let mut cluster = Cluster::start_with(&previous, 3, &[]).await;
        let first = cluster.leader().await;
        let mut order: Vec<usize> = (0..3).filter(|position| *position != first).collect();
        order.insert(leaders_turn, first);
        let load = Load::begin(&cluster).await;
        for position in order {
            cluster.members[position].kill();
            cluster.members[position].options.program = None;
            cluster.members[position].start();
            cluster.wait_ready().await;
            let leader = cluster.leader().await;
            cluster.members[leader].kill();
            load.wait_for_progress().await;
            cluster.members[leader].start();
            cluster.wait_ready().await;
        }
        wait_level(&cluster, LEVEL, &[]).await;
        println!("the leader as number {leaders_turn}: {} writes acknowledged", load.end().await);
        cluster.wait_equal_digests().await;
        stop_and_assert_logs_lack(&mut cluster, &STATE_REPLACED).await;
    }
}

/// An operator may keep a hold through two upgrades.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn a_level_that_was_held_for_an_earlier_upgrade_rises_as_far_as_all_members_know() {
    let previous = previous();
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.members[2].options.program = Some(previous);
    let mut cluster = oarlock_tests::start_held_at_level(3, cluster).await;
    let oarlock = at(&cluster.members[2]);
    assert_eq!(oarlock.text(&["add", "/levels"]), "1");

    oarlock.text(&["upgrade", "resume"]);
    wait_level(&cluster, PREVIOUS_LEVEL, &["n3"]).await;
    assert_eq!(oarlock.text(&["add", "/levels"]), "2");
    cluster.wait_equal_digests().await;

    replace(&mut cluster, 2, None).await;
    wait_level(&cluster, LEVEL, &[]).await;
    assert_eq!(oarlock.text(&["add", "/levels"]), "3");
    cluster.wait_equal_digests().await;
    stop_and_assert_logs_lack(&mut cluster, &STATE_REPLACED).await;
}

/// At level 4, a freeze would not stop all writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_freeze_is_refused_until_the_level_allows_it() {
    let cluster = oarlock_tests::start_held_at_level(4, Cluster::prepare(3, &[])).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.fails(CONDITION_FAILED, &["etcd", "freeze", "--oarlock"]);
    oarlock.fails(CONDITION_FAILED, &["zookeeper", "freeze"]);

    oarlock.text(&["upgrade", "resume"]);
    cluster.wait_risen().await;
    oarlock.text(&["etcd", "freeze", "--oarlock"]);
}

/// Returns a command line that knows only this member.
fn at(member: &MemberProcess) -> Oarlock {
    Oarlock::new(&[member.client_url()])
}

/// Runs the most common verbs, on names that begin with `own`.
fn verbs_work(oarlock: &Oarlock, own: &str) {
    let key = |name: &str| format!("/{own}/{name}");
    oarlock.text(&["put", &key("a"), "1"]);
    assert_eq!(oarlock.text(&["get", &key("a")]), "1");
    let revision = oarlock.json(&["get", &key("a")])["mod_revision"].to_string();
    oarlock.text(&["cas", &key("a"), &revision, "2"]);
    oarlock.fails(4, &["cas", &key("a"), &revision, "3"]);
    assert_eq!(oarlock.text(&["add", &key("n"), "5"]), "5");
    assert_eq!(oarlock.text(&["ls", &key(""), "--keys-only"]), format!("{}\n{}", key("a"), key("n")));
    let script = format!("version(\"{}\") = 2\n\nput {} yes\n\nget {}\n", key("a"), key("t"), key("a"));
    let ran = oarlock.run_with(&["txn"], &script);
    assert_eq!((ran.code, oarlock.text(&["get", &key("t")])), (0, "yes".into()), "{ran:?}");
    let watch = ["watch", &key(""), "--prefix", "--revision", "2", "--count", "4"];
    assert_eq!(oarlock.json_lines(&watch).len(), 4);
    assert!(oarlock.text(&["delete", &key("t")]).starts_with("deleted 1"));
    assert_eq!(oarlock.json(&["delete", &key(""), "--prefix"])["deleted"], 2);

    let said = oarlock.text(&["ephemeral", &key("e"), "mine", "--", "echo", "kept"]);
    assert_eq!(said, "kept");
    oarlock.fails(3, &["get", &key("e")]);
    assert_eq!(oarlock.text(&["lock", own, "--", "echo", "locked"]), "locked");
    assert_eq!(oarlock.text(&["semaphore", &format!("{own}-s"), "3", "--", "echo", "one"]), "one");
    assert_eq!(oarlock.text(&["elect", "run", own, "me", "--", "echo", "led"]), "led");
    oarlock.text(&["queue", "put", &key("q"), "item"]);
    assert_eq!(oarlock.text(&["queue", "run", &key("q"), "--", "cat"]), "item");
    oarlock.text(&["barrier", "raise", &key("b")]);
    oarlock.text(&["barrier", "lift", &key("b")]);
    oarlock.text(&["pool", "create", own, "--slots", "4"]);
    assert!(oarlock.json(&["pool", "status", own])["members"].is_array());
    oarlock.text(&["pool", "delete", own]);
    oarlock.text(&["service", "ls"]);
    assert!(oarlock.text(&["status"]).contains("leader"));
    assert!(oarlock.text(&["member", "ls"]).contains("n1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn writes_are_forwarded_from_either_release_to_a_leader_of_the_other() {
    let previous = previous();
    let mut cluster = Cluster::start_with(&previous, 3, &[]).await;
    replace(&mut cluster, 0, None).await;
    for (leader, through) in [(0, 1), (1, 0)] {
        // On a busy machine, another member may take over meanwhile. Such an attempt does not count.
        for attempt in 1.. {
            cluster.lead(leader).await;
            verbs_work(&at(&cluster.members[through]), &format!("{leader}-{through}-{attempt}"));
            if cluster.leader().await == leader {
                break;
            }
            assert!(attempt < 5, "the leader has changed in every attempt");
        }
    }
    cluster.wait_equal_digests().await;
    stop_and_assert_logs_lack(&mut cluster, &STATE_REPLACED).await;
}

/// Flags with which members keep few log entries, so that a member that was stopped for a while needs a snapshot.
const FORGETFUL: &[&str] =
    &["--snapshot-count", "10", "--overlay-bytes", "1048576", "--log-segment-bytes", "1048576"];

/// Writes more entries than the members keep in their log.
async fn fill(member: &MemberProcess) {
    let channel = member.channel().await.expect("the member serves");
    let value = bytes::Bytes::from(vec![b'x'; 256 << 10]);
    let one = |number: u64| {
        let mut kv = KvClient::new(channel.clone());
        let key = format!("/fill/{:02}", number % 20).into();
        let put = v1::PutRequest { key, value: value.clone(), ..Default::default() };
        async move { kv.put(put).await.expect("a put succeeds") }
    };
    futures::stream::iter(0..40).map(one).buffer_unordered(8).count().await;
}

/// Stops a member until it needs a snapshot, and then starts it with this program.
async fn needs_a_snapshot(cluster: &mut Cluster, away: usize, program: Option<&PathBuf>) {
    cluster.members[away].kill();
    let leader = cluster.leader().await;
    fill(&cluster.members[leader]).await;
    cluster.members[away].options.program = program.cloned();
    cluster.members[away].start();
    cluster.wait_ready().await;
    cluster.wait_equal_digests().await;
    assert_eq!(cluster.leader().await, leader, "the sender led all the time");
    cluster.members[away].wait_for_log("snapshot installed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn snapshots_pass_between_the_releases() {
    let previous = previous();
    let mut cluster = Cluster::start_with(&previous, 3, FORGETFUL).await;
    cluster.lead(0).await;
    needs_a_snapshot(&mut cluster, 1, None).await;
    cluster.lead(1).await;
    needs_a_snapshot(&mut cluster, 2, Some(&previous)).await;
    // A new learner needs a snapshot, too.
    let joined = cluster.admit("n4").await;
    cluster.members[joined].options.program = Some(previous.clone());
    cluster.members[joined].start();
    cluster.wait_ready().await;
    cluster.wait_equal_digests().await;
    cluster.members[joined].wait_for_log("snapshot installed").await;
    for position in [0, 2, joined] {
        replace(&mut cluster, position, None).await;
    }
    wait_level(&cluster, LEVEL, &[]).await;
    cluster.wait_equal_digests().await;
    stop_and_assert_logs_lack(&mut cluster, &["the state was replaced"]).await;
}

/// Waits until a member has a vote.
async fn votes(cluster: &Cluster, name: &str) {
    let is_voter = |member: &v1::Member| member.name == name && !member.learner;
    wait_for_value(async || cluster.list_members(0).await, |members| members.iter().any(is_voter)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn an_old_member_joins_and_keeps_the_level_down_and_once_it_rose_is_refused() {
    let previous = previous();
    let mut cluster = Cluster::start_with(&previous, 3, &[]).await;
    replace(&mut cluster, 0, None).await;
    replace(&mut cluster, 1, None).await;
    let early = cluster.admit("n4").await;
    cluster.members[early].options.program = Some(previous.clone());
    cluster.members[early].start();
    votes(&cluster, "n4").await;
    at(&cluster.members[early]).text(&["put", "/through", "n4"]);
    replace(&mut cluster, 2, None).await;
    cluster.lead(0).await;
    let told = wait_level(&cluster, PREVIOUS_LEVEL, &["n4"]).await;
    println!("{told}\n{}", at(&cluster.members[0]).text(&["upgrade"]));
    // The previous release knows sites already.
    at(&cluster.members[0]).text(&["site", "rename", "main", "east"]);
    replace(&mut cluster, early, None).await;
    wait_level(&cluster, LEVEL, &[]).await;
    at(&cluster.members[0]).text(&["site", "rename", "east", "a"]);

    let late = cluster.admit("n5").await;
    cluster.members[late].options.program = Some(previous.clone());
    cluster.members[late].start();
    cluster.members[late].wait_for_log("upgrade").await;
    let leader = cluster.leader().await;
    let names_the_cause = async || cluster.members[leader].log().contains("upgrade");
    eventually("the leader says why it refuses the member", names_the_cause).await;
    println!("{}\n{}", cluster.members[late].last_words(), cluster.members[leader].last_words());
    assert!(!cluster.members[late].is_ready().await, "it must not serve");
    at(&cluster.members[0]).text(&["put", "/others", "go on"]);
    cluster.members[late].kill();
    cluster.members[late].options.program = None;
    cluster.members[late].start();
    votes(&cluster, "n5").await;
    cluster.wait_ready().await;
    cluster.wait_equal_digests().await;
}

/// Starts a stopped member with the old program, which must exit by itself. Returns its error.
async fn starts_in_vain(member: &mut MemberProcess, previous: &Path) -> String {
    let before = member.log().len();
    member.options.program = Some(previous.to_owned());
    member.start();
    let code = member.wait_exit().await;
    assert!(code.is_some_and(|code| code != 0), "it goes on ({code:?}); {}", member.last_words());
    member.kill();
    let said = member.log().split_off(before);
    assert!(SENTENCES.iter().any(|sentence| said.contains(sentence)), "no word of what to do: {said}");
    said
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn a_lone_member_rises_at_once_unless_it_is_held_and_only_then_steps_back() {
    let previous = previous();
    let mut cluster = Cluster::start_with(&previous, 1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["put", "/data", "of the previous release"]);
    let channel = cluster.members[0].channel().await.expect("it serves");
    let hold = DowngradeRequest { action: DowngradeAction::Enable.into(), version: "3.5".into() };
    MaintenanceClient::new(channel).downgrade(hold).await.expect("an old member takes it");

    replace(&mut cluster, 0, None).await;
    // Without the hold, the level would rise in this time.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let told = wait_level(&cluster, PREVIOUS_LEVEL, &[]).await;
    assert_eq!(told["held"], "3.5.0", "{told}");
    oarlock.text(&["put", "/data", "changed by this one"]);
    replace(&mut cluster, 0, Some(&previous)).await;
    assert_eq!(oarlock.text(&["get", "/data"]), "changed by this one");

    replace(&mut cluster, 0, None).await;
    oarlock.text(&["upgrade", "resume"]);
    wait_level(&cluster, LEVEL, &[]).await;
    for is_killed in [true, false] {
        let member = &mut cluster.members[0];
        // A killed member has less data on disk than a stopped one, so the old program reads further before it fails.
        if is_killed {
            member.kill();
        } else {
            assert!(member.stop().await, "it stops well");
        }
        let said = starts_in_vain(member, &previous).await;
        println!("killed before: {is_killed}\n{said}");
        member.options.program = None;
        member.start();
        cluster.wait_ready().await;
        assert_eq!(oarlock.text(&["get", "/data"]), "changed by this one");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn members_that_step_back_too_late_stop_and_nothing_is_lost() {
    let previous = previous();
    let mut cluster = Cluster::start(3, &[]).await;
    let load = Load::begin(&cluster).await;
    let one = cluster.follower().await;
    step_back_too_late(&mut cluster, one, &previous).await;
    load.wait_for_progress().await;

    let two = cluster.follower().await;
    step_back_too_late(&mut cluster, two, &previous).await;
    let left = (0..3).find(|position| ![one, two].contains(position)).expect("one is left");
    let ran = at(&cluster.members[left]).run(&["--timeout", "2s", "put", "/nobody", "decides"]);
    assert!([NOT_DONE, UNKNOWN].contains(&ran.code), "{ran:?}");
    for position in [one, two] {
        cluster.members[position].options.program = None;
        cluster.members[position].start();
    }
    cluster.wait_ready().await;
    load.wait_for_progress().await;
    println!("{} writes acknowledged", load.end().await);
    cluster.wait_equal_digests().await;
    stop_and_assert_logs_lack(&mut cluster, &STATE_REPLACED).await;
}

async fn step_back_too_late(cluster: &mut Cluster, position: usize, previous: &Path) {
    let member = &mut cluster.members[position];
    assert!(member.stop().await, "it stops well");
    starts_in_vain(member, previous).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn todays_command_line_and_library_work_with_old_members() {
    let previous = previous();
    let cluster = Cluster::start_with(&previous, 1, &[]).await;
    verbs_work(&at(&cluster.members[0]), "old");
    let client = Client::connect(cluster.endpoints()).await.expect("it answers");
    let session = client.session().timeout(NEVER).open().await.expect("it opens");
    let mut watch = client.watch(prefix("/lib/")).from(2).start();
    session.put_ephemeral("/lib/mine", "1").await.expect("it is written");
    let hold = session.mutex("lib").acquire().await.expect("free");
    client.put("/lib/guarded", "2").guard(hold.guard()).await.expect("the lock is held");
    hold.release().await.expect("it was held");
    session.close().await.expect("it was open");
    let mut seen = Vec::new();
    while seen.len() < 3 {
        let item = finished("the watch has another event", watch.next()).await;
        if let Some(WatchItem::Events(events)) = item.transpose().expect("the watch goes on") {
            seen.extend(events.into_iter().map(|event| (event.record.key, event.deleted)));
        }
    }
    let expected = [("/lib/mine", false), ("/lib/guarded", false), ("/lib/mine", true)];
    assert_eq!(seen, expected.map(|(key, deleted)| (bytes::Bytes::from(key), deleted)));
}
