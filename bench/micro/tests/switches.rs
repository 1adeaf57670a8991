//! Checks that a request wakes no more threads than before, on three real members.
//!
//! Only voluntary context switches count, because the others depend on the machine's load. Those of the log's thread
//! depend on the file system, and are left out, too.

use oarlock_proto::etcd::etcdserverpb::kv_client::KvClient;
use oarlock_proto::etcd::etcdserverpb::{PutRequest, RangeRequest};
use oarlock_test_cluster::Cluster;
use std::fs;
use std::io::Write as _;
use std::path::Path;

/// Context switches of all members for a lone put and a lone linearizable get, in each arrangement of threads.
const BASELINE: [(&str, f64, f64); 2] = [("compact", 9.5, 4.6), ("spread", 12.7, 7.2)];
/// Limit, as a multiple of the baseline. One more thread on the path of the members' messages exceeds it.
const FACTOR_MAX: f64 = 1.5;
const BATCHES: usize = 5;
const REQUESTS_PER_BATCH: u32 = 100;

#[tokio::test]
#[ignore = "needs a quiet machine"]
async fn a_lone_request_wakes_as_few_threads_as_before() {
    let mut faults = Vec::new();
    for (runtime, put_before, get_before) in BASELINE {
        let cluster = Cluster::start(3, &[&format!("--runtime={runtime}")]).await;
        let leader = &cluster.members[cluster.leader().await];
        let mut kv = KvClient::new(leader.channel().await.expect("the leader listens"));
        let put = PutRequest { key: "key".into(), value: "value".into(), ..PutRequest::default() };
        let get = RangeRequest { key: "key".into(), ..RangeRequest::default() };

        let puts =
            per_request(&cluster, async || drop(kv.put(put.clone()).await.expect("it is written"))).await;
        let gets =
            per_request(&cluster, async || drop(kv.range(get.clone()).await.expect("it is read"))).await;

        for (request, now, before) in [("put", puts, put_before), ("get", gets, get_before)] {
            let line = format!("a lone {request} with {runtime}: {now:.1} context switches, {before} before");
            // Written directly, because the test harness shows the output of failed tests only.
            writeln!(std::io::stderr(), "{line}").expect("standard error is open");
            // Without any switch, the counting is broken.
            if now < 1.0 || now > before * FACTOR_MAX {
                faults.push(line);
            }
        }
    }
    assert!(
        faults.is_empty(),
        "{faults:#?}\nFind out why. If it is worth it, change the baseline in this file"
    );
}

/// Returns the switches for one request in the best batch. Timers and background work can only add to them.
async fn per_request(cluster: &Cluster, mut request: impl AsyncFnMut()) -> f64 {
    let mut fewest = u64::MAX;
    for _ in 0..BATCHES {
        let before = switches(cluster);
        for _ in 0..REQUESTS_PER_BATCH {
            request().await;
        }
        // The sum falls if a thread has ended, and then says nothing about this batch.
        fewest = fewest.min(switches(cluster).checked_sub(before).unwrap_or(u64::MAX));
    }
    fewest as f64 / f64::from(REQUESTS_PER_BATCH)
}

fn switches(cluster: &Cluster) -> u64 {
    let pids = cluster.members.iter().map(|member| member.pid().expect("the member runs"));
    let threads = pids.flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).expect("the member runs"));
    threads.filter_map(|thread| switches_of_thread(&thread.ok()?.path())).sum()
}

/// Returns `None` for the log's thread, and for one that has ended.
fn switches_of_thread(thread: &Path) -> Option<u64> {
    let status = fs::read_to_string(thread.join("status")).ok()?;
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    if field("Name:")? == "oarlock-log" {
        return None;
    }
    field("voluntary_ctxt_switches:")?.parse().ok()
}
