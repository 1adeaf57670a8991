//! Tests the age of history, the return of disk space, the storage quota, and early compaction.

use crate::time::{clock_a_year_ahead, kill_with_clock, start_with_clock};
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, eventually, wait_for_value};
use oarlock_tests::put;
use rand::RngCore;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Time in which a leader compacts, if it is going to.
const REACTION: Duration = Duration::from_secs(6);
/// Room for 20 values.
const QUOTA: &str = "--quota-backend-bytes=2000000";
const RETENTION: &str = "--auto-compaction-retention=24h";

/// Writes 100 kB that do not compress.
pub async fn put_noise(member: &MemberProcess, key: u32) -> Result<(), tonic::Status> {
    let mut value = vec![0; 100_000];
    rand::rng().fill_bytes(&mut value);
    put(member, &format!("/noise/{key}"), &value, 0).await.map(drop)
}

async fn fill(member: &MemberProcess, keys: impl IntoIterator<Item = u32>) {
    for key in keys {
        put_noise(member, key).await.expect("there is room");
    }
}

pub async fn compacted(member: &MemberProcess) -> u64 {
    member.status().await.expect("the member runs").compacted_revision
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn idle_history_ages_through_restarts() {
    let retention = Duration::from_secs(8);
    let mut cluster = Cluster::start(1, &["--auto-compaction-retention=8s"]).await;
    let written = Instant::now();
    fill(&cluster.members[0], [0, 0]).await;

    while compacted(&cluster.members[0]).await < 3 {
        assert!(written.elapsed() < 6 * retention, "the history stays");
        cluster.members[0].kill();
        cluster.members[0].start();
        cluster.wait_ready().await;
        sleep(retention / 3).await;
    }
    assert!(written.elapsed() >= retention);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn a_clock_jump_erases_no_history() {
    let mut cluster = Cluster::start(1, &[RETENTION]).await;
    let Some(clock) = clock_a_year_ahead(&cluster) else { return };
    fill(&cluster.members[0], [0, 0]).await;

    cluster.members[0].kill();
    start_with_clock(&mut cluster.members[0], &clock);
    cluster.wait_ready().await;
    sleep(REACTION).await;
    let revision = compacted(&cluster.members[0]).await;
    kill_with_clock(&mut cluster.members[0]);
    assert_eq!(revision, 0);
}

/// Writes values, saves a backup, deletes the values, and compacts. Returns the size of the full data directory.
async fn leave_garbage(values: u32) -> (Cluster, u64) {
    let cluster = Cluster::start(1, &["--log-segment-bytes=1MiB", "--overlay-bytes=4MiB"]).await;
    fill(&cluster.members[0], 0..values).await;
    let full_bytes = bytes_in(&cluster.members[0].options.data_dir);

    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["snapshot", "save", &cluster.directory().join("backup").to_string_lossy()]);
    oarlock.text(&["delete", "--prefix", "/noise/"]);
    cluster.compact(0).await;
    (cluster, full_bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn a_quiet_member_returns_nine_tenths_of_its_space() {
    let (cluster, full_bytes) = leave_garbage(300).await;
    let dir = &cluster.members[0].options.data_dir;
    wait_for_value(async || bytes_in(dir), |bytes| *bytes < full_bytes / 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn defragment_frees_tables_log_and_snapshots() {
    let (cluster, full_bytes) = leave_garbage(80).await;
    let member = &cluster.members[0];
    member.http_post("/v3/maintenance/defragment", "{}").await.expect("served");
    let dir = &member.options.data_dir;
    let took = eventually("the space is free", async || bytes_in(dir) < full_bytes / 4).await;
    // After a minute, the member frees the space by itself.
    assert!(took < Duration::from_secs(30), "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_quota_counts_a_value_once_and_no_garbage() {
    let cluster = Cluster::start(1, &[QUOTA, "--overlay-bytes=1MiB"]).await;
    let member = &cluster.members[0];
    fill(member, 0..15).await;
    for key in 0..8 {
        fill(member, [key]).await;
        cluster.compact(0).await;
        // The member measures its size each second, so some of these rounds see a measurement with garbage.
        sleep(Duration::from_millis(200)).await;
    }

    let counted = async || {
        let metrics = member.http_get("/metrics").await?;
        metrics
            .lines()
            .find_map(|line| line.strip_prefix("etcd_mvcc_db_total_size_in_bytes ")?.parse::<u64>().ok())
    };
    wait_for_value(counted, |bytes| matches!(bytes, Some(1_500_000..1_550_000))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn early_compaction_takes_only_the_oldest_history_and_is_reported() {
    let cluster = Cluster::start(1, &[QUOTA, RETENTION]).await;
    let member = &cluster.members[0];
    fill(member, [0; 19]).await;
    member.wait_for_log("before the end of its retention").await;
    let revision = wait_for_value(async || compacted(member).await, |revision| *revision != 0).await;
    assert_eq!(revision, 5, "three values less make 85 %");

    let oarlock = Oarlock::new(&cluster.endpoints());
    let doctor = async || oarlock.run(&["--output", "json", "doctor"]).out;
    wait_for_value(doctor, |text| text.contains("has compacted history early")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn history_stays_unless_every_condition_of_early_compaction_holds() {
    let cases = [
        ("no retention", vec![QUOTA], vec![0; 20]),
        ("turned off", vec![QUOTA, RETENTION, "--early-compaction=false"], vec![0; 20]),
        ("young history, and writes are accepted", vec![QUOTA, RETENTION], vec![0; 18]),
        ("no cure", vec![QUOTA, RETENTION], (0..18).chain([0]).collect()),
    ];
    let checks = cases.map(async |(case, flags, keys)| {
        let cluster = Cluster::start(1, &flags).await;
        fill(&cluster.members[0], keys).await;
        sleep(REACTION).await;
        assert_eq!(compacted(&cluster.members[0]).await, 0, "{case}");
    });
    futures::future::join_all(checks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn only_the_shortage_of_a_majority_refuses_writes_or_costs_history() {
    let mut cluster = Cluster::start(3, &[]).await;
    let restart = async |cluster: &mut Cluster, position: usize, flags: &[&str]| {
        let member = &mut cluster.members[position];
        member.kill();
        member.options.flags.extend(flags.iter().map(ToString::to_string));
        member.start();
        cluster.wait_ready().await;
    };
    fill(&cluster.members[2], [0; 25]).await;
    restart(&mut cluster, 0, &[QUOTA, RETENTION]).await;
    cluster.lead(0).await;
    sleep(REACTION).await;
    fill(&cluster.members[2], [0]).await;
    assert_eq!(compacted(&cluster.members[0]).await, 0);

    // This leader has no retention.
    cluster.lead(2).await;
    restart(&mut cluster, 1, &[QUOTA]).await;
    let write = async || put(&cluster.members[2], "/small", b"", 0).await.err();
    wait_for_value(write, |error| format!("{error:?}").contains("a majority of the members")).await;
    Oarlock::new(&[cluster.members[2].client_url()]).text(&["delete", "/noise/0"]);

    cluster.lead(0).await;
    eventually("an early compaction makes room", async || write().await.is_none()).await;
}
