//! Tests that a flipped bit stays on its disk: it reaches no other member, no backup and no client.

use crate::accidents::at;
use crate::logs::final_log;
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, MemberProcess, Oarlock, eventually, wait_for_value};
use oarlock_tests::{put, read};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Small caches, so that reads reach the files.
const FLAGS: [&str; 3] = ["--cache-bytes=1MiB", "--overlay-bytes=1MiB", "--log-segment-bytes=1MiB"];
const KEYS: u64 = 48;
const REPAIRED: &str = "the damaged tables were replaced";

/// Returns a value that does not compress, so that it can be found in the files.
fn value_of(number: u64) -> Vec<u8> {
    let mut value = vec![0; 30_000];
    StdRng::seed_from_u64(number).fill(&mut value[..]);
    value
}

async fn write(member: &MemberProcess, number: u64) {
    let value = value_of(number);
    drop(wait_for_value(async || put(member, &format!("/d/{number}"), &value, 0).await, Result::is_ok).await);
}

/// Writes all keys, and has them flushed into the tables of every member.
async fn fill(cluster: &Cluster) {
    for number in 0..KEYS {
        write(&cluster.members[0], number).await;
    }
    cluster.wait_equal_digests().await;
    for member in &cluster.members {
        at(member).retry(&["snapshot", "save", &backup_path(member)]).await;
    }
}

async fn start_filled(members: usize) -> Cluster {
    let cluster = Cluster::start(members, &FLAGS).await;
    fill(&cluster).await;
    cluster
}

fn backup_path(member: &MemberProcess) -> String {
    let path = member.options.data_dir.with_extension("backup");
    drop(std::fs::remove_file(&path));
    path.to_string_lossy().into_owned()
}

/// Returns whether the member gives a backup. One that is reported as saved must be intact.
fn saves_backup(member: &MemberProcess) -> bool {
    let path = backup_path(member);
    let is_saved = at(member).run(&["--timeout=3s", "snapshot", "save", &path]).code == 0;
    if is_saved {
        at(member).text(&["snapshot", "check", &path]);
    }
    assert_eq!(Path::new(&path).exists(), is_saved);
    is_saved
}

/// Returns whether the member answers all reads. An answer must be right.
async fn reads_all(member: &MemberProcess) -> bool {
    for number in 0..KEYS {
        let Ok(record) = read(member, &format!("/d/{number}")).await else { return false };
        assert!(record.is_some_and(|record| record.value == value_of(number)), "/d/{number} is wrong");
    }
    true
}

/// Returns the tables or the log files of a member, with their contents up to any padding.
fn files(member: &MemberProcess, folder: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(member.options.data_dir.join("member").join(folder)).expect("it exists") {
        let path = entry.expect("it can be listed").path();
        let mut bytes = std::fs::read(&path).unwrap_or_default();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        if !bytes.is_empty() && (folder == "log" || path.extension().is_some_and(|end| end == "sst")) {
            found.push((path, bytes));
        }
    }
    found.sort();
    found
}

fn flip(path: &Path, bytes: &[u8], offset: usize) {
    let file = std::fs::File::options().write(true).open(path).expect("it is still there");
    file.write_all_at(&[bytes[offset] ^ 1 << (offset % 8)], offset as u64).expect("it can be written");
}

/// Flips a bit in each copy of a key's value.
fn damage_value(member: &MemberProcess, folder: &str, number: u64) {
    let part = &value_of(number)[1_000..1_016];
    let mut copies = 0;
    for (path, bytes) in files(member, folder) {
        if let Some(offset) = bytes.windows(part.len()).position(|window| window == part) {
            flip(&path, &bytes, offset);
            copies += 1;
        }
    }
    assert!(copies > 0, "no file has the value");
}

/// Removes a member's snapshots, so that the checksums in its next manifest are those of the damaged files.
fn forget_snapshots(member: &MemberProcess) {
    for entry in
        std::fs::read_dir(member.options.data_dir.join("member/snapshot")).expect("it exists").flatten()
    {
        if entry.file_name().to_string_lossy().starts_with("out-") {
            std::fs::remove_dir_all(entry.path()).expect("it can be removed");
        }
    }
}

/// Flips one bit in a new cluster, and then does all that could spread it. Returns what became of the member.
async fn flip_and_spread(seed: u64) -> String {
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(3, &[&FLAGS[..], &[DEFAULT_ELECTIONS]].concat()).await;
    fill(&cluster).await;
    let role = ["leader", "follower"][random.random_range(0..2)];
    let victim = if role == "leader" { cluster.leader().await } else { cluster.follower().await };
    let folder = ["state", "state", "log"][random.random_range(0..3)];

    // Indexes, filters and the last records are at the end of a file.
    let all = files(&cluster.members[victim], folder);
    let (path, bytes) = &all[random.random_range(0..all.len())];
    let first = if random.random_ratio(1, 4) { bytes.len().saturating_sub(1_500) } else { 0 };
    let offset = random.random_range(first..bytes.len());
    println!("seed {seed}: byte {offset} of {} in the {role}'s {}", bytes.len(), path.display());
    flip(path, bytes, offset);
    if random.random() {
        forget_snapshots(&cluster.members[victim]);
    }

    let mut steps = ["join", "save", "read", "rewrite", "restart"];
    steps.sort_by_cached_key(|_| random.random::<u32>());
    for step in steps {
        let member = &mut cluster.members[victim];
        match step {
            "save" if member.is_running() => drop(saves_backup(member)),
            "read" => drop(reads_all(member).await),
            "rewrite" => write(&cluster.members[(victim + 1) % 3], random.random_range(0..KEYS)).await,
            "join" => drop(cluster.join_learner("n4").await),
            "restart" => restart(member).await,
            _ => {}
        }
    }

    for (position, member) in cluster.members.iter().enumerate() {
        if position == victim && folder == "log" && !member.is_running() {
            continue;
        }
        eventually("the member is whole", async || reads_all(member).await && saves_backup(member)).await;
    }
    write(&cluster.members[(victim + 1) % 3], 0).await;

    let member = &cluster.members[victim];
    let outcome = match (member.is_running(), member.log().contains(REPAIRED)) {
        (false, _) => "must be replaced",
        (true, true) => "has repaired itself",
        (true, false) => "did not need the bit",
    };
    for (position, member) in cluster.members.iter_mut().enumerate() {
        let log = final_log(member).await;
        assert!(position == victim || !log.contains("CRIT"), "{log}");
    }
    format!("{folder} of the {role}: it {outcome}")
}

/// Restarts a member, and waits until it serves or has ended.
async fn restart(member: &mut MemberProcess) {
    member.kill();
    member.start();
    eventually("the member serves or ends", async || member.is_ready().await || member.has_exited()).await;
    if member.has_exited() {
        member.kill();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes ten minutes: make flipped-bits"]
async fn no_flipped_bit_spreads() {
    let setting = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let first = setting("TEST_SEED").unwrap_or(0);
    let mut outcomes = BTreeMap::<String, u32>::new();
    for seed in first..first + setting("FLIPS").unwrap_or(100) {
        *outcomes.entry(flip_and_spread(seed).await).or_default() += 1;
    }
    println!("{outcomes:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_damaged_leader_gives_no_backup_and_repairs_itself() {
    let mut cluster = start_filled(3).await;
    let leader = cluster.leader().await;
    damage_value(&cluster.members[leader], "state", 7);
    forget_snapshots(&cluster.members[leader]);
    saves_backup(&cluster.members[leader]);

    let new = cluster.join_learner("n4").await;
    cluster.members[leader].wait_for_log(REPAIRED).await;
    for member in [&cluster.members[leader], &cluster.members[new]] {
        eventually("the member is whole", async || reads_all(member).await && saves_backup(member)).await;
    }
    assert!(!final_log(&mut cluster.members[new]).await.contains("CRIT"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn scrubs_repeat_at_their_interval() {
    let cluster = Cluster::start(1, &["--scrub-interval=10s"]).await;
    let scrubs = async || {
        let metrics = cluster.members[0].http_get("/metrics").await.expect("served");
        metrics.lines().find_map(|line| line.strip_prefix("oarlock_scrubs_total ")?.parse::<u64>().ok())
    };
    wait_for_value(scrubs, |count| *count >= Some(2)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn damage_in_the_history_of_all_members_is_found_and_stops_none() {
    let mut cluster = start_filled(3).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    // The value is overwritten before a flush, so only the history has it.
    write(&cluster.members[0], KEYS).await;
    oarlock.retry(&["put", &format!("/d/{KEYS}"), "later"]).await;
    fill(&cluster).await;
    for member in &mut cluster.members {
        member.kill();
        damage_value(member, "state", KEYS);
    }

    cluster.members.iter_mut().for_each(MemberProcess::start);
    for member in &cluster.members {
        member.wait_for_log("fetches intact tables").await;
        assert!(!saves_backup(member));
    }
    let names_n2 = |diagnosis: &String| diagnosis.contains("A table of n2's data is damaged");
    wait_for_value(async || oarlock.run(&["doctor"]).out, names_n2).await;

    // Both a client and the removal of the history read the damaged block.
    assert_ne!(oarlock.run(&["--timeout=2s", "history", &format!("/d/{KEYS}")]).code, 0);
    cluster.compact(cluster.leader().await).await;
    for member in &cluster.members {
        write(member, 0).await;
        eventually("the current values are read", async || reads_all(member).await).await;
    }
    for member in &mut cluster.members {
        let log = final_log(member).await;
        assert!(!log.contains("starting again"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_that_cannot_apply_an_entry_repairs_itself_at_once() {
    // The first flush stores a large value twice, and later ones only in its event.
    for number in [7, KEYS - 1] {
        let mut cluster = start_filled(3).await;
        damage_value(&cluster.members[2], "state", number);
        restart(&mut cluster.members[2]).await;
        write(&cluster.members[0], number).await;
        cluster.members[2].wait_for_log(REPAIRED).await;
        eventually("the member is whole", async || reads_all(&cluster.members[2]).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_leader_sends_a_snapshot_in_place_of_a_damaged_entry() {
    let mut cluster = Cluster::start(3, &FLAGS).await;
    cluster.members[2].kill();
    // The leader keeps the newest 4 MiB of its log in memory.
    for number in 0..4 * KEYS {
        write(&cluster.members[0], number).await;
    }
    let leader = cluster.leader().await;
    damage_value(&cluster.members[leader], "log", 7);

    cluster.members[2].start();
    eventually("the member catches up", async || reads_all(&cluster.members[2]).await).await;
    let log = final_log(&mut cluster.members[leader]).await;
    assert!(!log.contains("stopping at once"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_lone_member_that_cannot_apply_an_entry_gives_advice_and_can_be_stopped() {
    let mut cluster = start_filled(1).await;
    let member = &mut cluster.members[0];
    damage_value(member, "state", 7);
    restart(member).await;
    drop(put(member, "/d/7", b"later", 0).await);

    let has_tried_twice = async || member.log().matches("no member has given intact tables").count() >= 2;
    eventually("each restart looks for intact tables", has_tried_twice).await;
    assert!(member.stop().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_backup_with_users_comes_from_the_next_member_if_the_first_is_damaged() {
    let cluster = Cluster::start(3, &FLAGS).await;
    write(&cluster.members[0], 7).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let password = cluster.directory().join("password");
    std::fs::write(&password, "secret").expect("it can be written");
    oarlock.text(&["auth", "add", "root", "--role=root", "--new-password-file", &password.to_string_lossy()]);
    oarlock.retry(&["auth", "enable"]).await;
    let first = &cluster.members[0];
    at(first).retry(&["--user=root:secret", "snapshot", "save", &backup_path(first)]).await;

    // The key that signs tokens is in the damaged table, which the backup must therefore rewrite.
    damage_value(first, "state", 7);
    let path = backup_path(first);
    oarlock.text(&["--user=root:secret", "snapshot", "save", &path]);
    oarlock.text(&["snapshot", "check", &path]);
    first.wait_for_log(REPAIRED).await;
}
