//! Tests of the ways out of a log entry that kills members.
//!
//! The entry ends a lease with many long keys. The members believe that they have ample memory, and the test kills them
//! by their resident size and starts them again, as a container's supervisor does.

use crate::accidents::at;
use crate::logs::final_log;
use oarlock_proto::etcd::etcdserverpb::kv_client::KvClient;
use oarlock_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use oarlock_proto::etcd::etcdserverpb::request_op::Request;
use oarlock_proto::etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RequestOp, TxnRequest,
};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, MemberProcess, Oarlock, PATIENCE, eventually, wait_for_value,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const FLAGS: [&str; 4] =
    ["--memory-limit-bytes=16GiB", "--cache-bytes=1MiB", "--overlay-bytes=4MiB", DEFAULT_ELECTIONS];
const LEASE: i64 = 7;
const KEYS_PER_WRITE: usize = 100;
const FATAL_KEYS: usize = 6_000;
const FATAL_KEY_BYTES: usize = 8_000;
/// Memory that a member may use beyond that of its start, in KiB. The names of the keys alone take more.
const SPARE_KIB: u64 = 40 << 10;
const HALTS: &str = "keeps dying at one entry";

async fn fill_lease(member: &MemberProcess, keys: usize, key_bytes: usize) {
    let channel = member.channel().await.expect("it serves");
    let grant = LeaseGrantRequest { id: LEASE, ttl: 3_600 };
    LeaseClient::new(channel.clone()).lease_grant(grant).await.expect("the id is free");

    let put = |number| {
        let key = format!("/leased/{number:x<key_bytes$}").into();
        RequestOp {
            request: Some(Request::RequestPut(PutRequest { key, lease: LEASE, ..Default::default() })),
        }
    };
    for first in (0..keys).step_by(KEYS_PER_WRITE) {
        let txn =
            TxnRequest { success: (first..first + KEYS_PER_WRITE).map(put).collect(), ..Default::default() };
        let write = async || KvClient::new(channel.clone()).txn(txn.clone()).await;
        drop(wait_for_value(write, Result::is_ok).await);
    }
}

/// Begins to revoke the lease. The task returns whether that has succeeded.
async fn revoke(member: &MemberProcess) -> tokio::task::JoinHandle<bool> {
    let mut leases = LeaseClient::new(member.channel().await.expect("it serves"));
    tokio::spawn(async move { leases.lease_revoke(LeaseRevokeRequest { id: LEASE }).await.is_ok() })
}

fn resident_kib(member: &MemberProcess) -> u64 {
    let status =
        fs::read_to_string(format!("/proc/{}/status", member.pid().expect("it runs"))).expect("it runs");
    let size = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB"));
    size.and_then(|size| size.parse().ok()).unwrap_or_else(|| panic!("{}", member.last_words()))
}

/// Starts a cluster with the large lease in its tables, and the key `/earlier`. Also returns a limit in KiB.
async fn start_with_large_lease(members: usize) -> (Cluster, u64) {
    let mut cluster = Cluster::start(members, &FLAGS).await;
    fill_lease(&cluster.members[0], FATAL_KEYS, FATAL_KEY_BYTES).await;
    for member in &mut cluster.members {
        let backup = member.options.data_dir.with_extension("backup");
        at(member).retry(&["snapshot", "save", &backup.to_string_lossy()]).await;
        member.replace(None).await;
    }

    cluster.wait_ready().await;
    at(&cluster.members[0]).retry(&["put", "/earlier", "kept"]).await;
    let limit_kib = cluster.members.iter().map(resident_kib).max().expect("there are members") + SPARE_KIB;
    (cluster, limit_kib)
}

/// Kills and restarts members above the limit, until each has logged `text`.
fn supervise(members: &mut [MemberProcess], limit_kib: u64, text: &str) {
    let deadline = Instant::now() + PATIENCE;
    while let Some(late) = members.iter().find(|member| !member.log().contains(text)) {
        assert!(Instant::now() < deadline, "no {text:?} in {}", late.last_words());
        for member in members.iter_mut().filter(|member| resident_kib(member) > limit_kib) {
            member.kill();
            member.start();
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn salvage(member: &MemberProcess, index: u64, file: &Path) -> Result<Value, String> {
    let dir = member.options.data_dir.to_string_lossy();
    let index = format!("--before-index={index}");
    let output = at(member).run(&[
        "snapshot",
        "salvage",
        &dir,
        &index,
        "--to",
        &file.to_string_lossy(),
        "--output=json",
    ]);
    assert_eq!(file.exists(), output.code == 0, "{output:?}");
    if file.exists() { Ok(serde_json::from_str(&output.out).expect("JSON")) } else { Err(output.err) }
}

async fn restore_all(cluster: &mut Cluster, file: &Path) -> Oarlock {
    for _ in 0..cluster.members.len() {
        crate::time::restore(cluster, &file.to_string_lossy(), "salvaged", &["--pause=100ms"]);
        cluster.members.rotate_left(1);
    }
    cluster.members.iter_mut().for_each(MemberProcess::start);
    cluster.wait_ready().await;
    Oarlock::new(&cluster.endpoints())
}

async fn token(oarlock: &Oarlock) -> u64 {
    let printed = oarlock.retry(&["lock", "job", "--", "printenv", "OARLOCK_TOKEN"]).await;
    printed.trim().parse().expect("a token")
}

fn files_below(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("it exists") {
        let path = entry.expect("it is readable").path();
        if path.is_dir() {
            files.extend(files_below(&path));
        }
        files.insert(path.clone(), fs::read(path).unwrap_or_default());
    }
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_salvage_drops_the_named_entry_and_changes_no_file() {
    let mut cluster = Cluster::start(1, &[]).await;
    let file = cluster.directory().join("salvaged.oar");
    let member = &mut cluster.members[0];
    fill_lease(member, 300, 10).await;
    at(member).text(&["put", "/k", "earlier"]);
    assert!(revoke(member).await.await.expect("no panic"));
    at(member).text(&["put", "/k", "later"]);
    let dropped_token = token(&at(member)).await;

    assert!(salvage(member, 2, &file).expect_err("it runs").contains("stop it first"));
    member.kill();
    let before = files_below(&member.options.data_dir);
    assert!(salvage(member, 9_999, &file).expect_err("no such entry").contains("its log ends"));
    let whole_log = salvage(member, 2, &file.with_extension("empty")).expect("nothing was flushed");
    let mut commands = whole_log["dropped"].as_array().expect("a list").iter();
    let revocation = commands.find(|one| one["command"] == "close_session").expect("it is in the log");

    let report =
        salvage(member, revocation["index"].as_u64().expect("an index"), &file).expect("it is committed");
    assert_eq!(&report["dropped"][0], revocation);
    assert_eq!(report["dropped"][1]["names"], json!([{ "key": "/k" }]));
    assert_eq!(report["emptied"][0]["keys"], 300);
    assert!(files_below(&member.options.data_dir) == before, "the directory has changed");

    let restored = restore_all(&mut cluster, &file).await;
    assert_eq!(restored.retry(&["get", "/k"]).await, "earlier");
    assert_eq!(restored.text(&["ls", "/leased/", "--count"]), "0");
    let lease = report["emptied"][0]["session"].as_str().expect("an id");
    assert!(!restored.text(&["session", "ls", "-o", "json"]).contains(lease), "it has ended with its keys");
    assert!(token(&restored).await > dropped_token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn the_steps_of_the_manual_bring_back_a_cluster_that_one_entry_kills() {
    let (mut cluster, limit_kib) = start_with_large_lease(3).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let old_token = token(&oarlock).await;
    let began = Instant::now();
    revoke(&cluster.members[0]).await;
    supervise(&mut cluster.members, limit_kib, HALTS);

    let doctor = async || oarlock.run(&["doctor"]).out;
    let findings = wait_for_value(doctor, |text| text.contains("n1 keeps dying at entry ")).await;
    let (_, entry) = findings.split_once("n1 keeps dying at entry ").expect("it was found");
    let (index, commands) = entry.split_once(' ').expect("commands follow");
    assert!(commands.starts_with("(close_session"), "{findings}");

    cluster.members.iter_mut().for_each(MemberProcess::kill);
    let file = cluster.directory().join("salvaged.oar");
    let report =
        salvage(&cluster.members[0], index.parse().expect("an index"), &file).expect("it is committed");
    assert_eq!(report["emptied"][0]["keys"], FATAL_KEYS);
    restore_all(&mut cluster, &file).await;

    assert_eq!(oarlock.retry(&["get", "/earlier"]).await, "kept");
    let dropped = report["dropped"].as_array().expect("a list").len() as u64;
    assert!(
        token(&oarlock).await > old_token.max(report["revision"].as_u64().expect("a revision")) + dropped
    );
    assert_eq!(oarlock.retry(&["ls", "/leased/", "--count"]).await, "0", "the lease is harmless now");
    assert!(!revoke(&cluster.members[0]).await.await.expect("no panic"), "it has ended with its keys");
    assert!(began.elapsed() < Duration::from_secs(300));
    eprintln!("the outage took {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn a_member_with_less_memory_than_the_majority_returns_by_itself() {
    let (mut cluster, limit_kib) = start_with_large_lease(3).await;
    cluster.lead(0).await;
    revoke(&cluster.members[0]).await;
    supervise(&mut cluster.members[2..], limit_kib, "has taken another one's state");

    at(&cluster.members[2]).retry(&["put", "/later", "1"]).await;
    cluster.wait_equal_digests().await;
    assert!(!final_log(&mut cluster.members[2]).await.contains("damaged"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make bounds"]
async fn a_halted_member_tries_again_by_itself() {
    let (mut cluster, limit_kib) = start_with_large_lease(1).await;
    revoke(&cluster.members[0]).await;
    supervise(&mut cluster.members, limit_kib, HALTS);

    let member = &cluster.members[0];
    member.wait_for_log("starting again to get past the entry").await;
    eventually("it serves", async || member.is_ready().await).await;
    assert_eq!(at(member).retry(&["ls", "/leased/", "--count"]).await, "0");
}
