//! Short runs of some workloads and faults on real servers, with new seeds each time. `make nightly` has longer runs of
//! all workloads and faults.

use oarlock_faults::disk;
use oarlock_jepsen::nemesis::{Requirement, any_needs};
use oarlock_jepsen::workload;
use std::io::Write;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

/// Runs a workload with these faults for 12 s.
fn keeps_its_promises(workload: &str, nemesis: &str) {
    keeps_its_promises_for("12s", workload, nemesis);
}

/// Runs a workload with these faults over Oarlock's own protocol.
fn keeps_its_promises_for(time: &str, workload: &str, nemesis: &str) {
    keeps_its_promises_over("native", time, workload, nemesis);
}

/// Runs a workload with these faults, and fails unless every check finds the history valid. Keeps the directory of a
/// failed run.
fn keeps_its_promises_over(api: &str, time: &str, workload: &str, nemesis: &str) {
    let faults: Vec<String> = nemesis.split(',').map(str::to_owned).collect();
    if any_needs(&faults, Requirement::Disks)
        && let Err(lacking) = disk::probe()
    {
        return oarlock_skip::skip("fuse", lacking);
    }
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seed = u64::try_from(since_1970.as_millis()).unwrap_or(0);
    // Written directly, because the test harness hides the output of passing tests. A seed is part of a bug report.
    let told = writeln!(std::io::stderr(), "oarlock-jepsen: {workload} with {nemesis}, seed {seed}");
    told.expect("standard error is open");
    let store = tempfile::Builder::new().prefix("oarlock-jepsen-").tempdir().expect("a temporary directory");
    let ran = Command::new(oarlock_test_cluster::binary("oarlock-jepsen"))
        .args(["run", "--workload", workload, "--nemesis", nemesis, "--time", time])
        .args(["--server", "oarlock", "--api", api])
        .args(["--fault-lasts", "2s", "--fault-pause", "2s", "--seed", &seed.to_string(), "--store"])
        .arg(store.path())
        .output()
        .expect("the program of this crate can be started");
    let out = format!("{}{}", String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    if !ran.status.success() {
        let kept = store.keep();
        panic!("{out}\nthe run is kept in {}", kept.display());
    }
}

#[test]
#[ignore = "needs a quiet machine"]
fn registers_under_kills_and_partitions() {
    keeps_its_promises("register", "kill-leader,partition-leader");
}

#[test]
#[ignore = "needs a quiet machine"]
fn znodes_under_kills_and_partitions() {
    keeps_its_promises_over("zookeeper", "12s", "register", "kill-leader,partition-leader");
}

#[test]
#[ignore = "needs a quiet machine"]
fn counters_while_the_library_retries_and_hedges() {
    keeps_its_promises_for("8s", "library-counter", "pause-random,partition-leader");
}

#[test]
#[ignore = "needs a quiet machine"]
fn appends_under_lost_power_and_pauses() {
    keeps_its_promises("append", "power-cut-all,pause-blink");
}

#[test]
#[ignore = "needs a quiet machine"]
fn appends_while_one_member_is_slow() {
    keeps_its_promises("append", "slow-cpu-leader,late-leader,slow-disk-power-cut");
}

#[test]
#[ignore = "needs a quiet machine"]
fn watches_while_history_is_compacted_and_members_need_snapshots() {
    keeps_its_promises("watch", "compaction,snapshots");
}

#[test]
#[ignore = "needs a quiet machine"]
fn sessions_while_the_leader_stands_still() {
    keeps_its_promises("session", "pause-leader,transfer");
}

#[test]
#[ignore = "needs a quiet machine"]
fn a_set_under_faults_of_any_kind() {
    keeps_its_promises("set", "replace-member,slow-links");
}

#[test]
#[ignore = "needs a quiet machine"]
fn locks_while_leaders_die_and_stand_still() {
    keeps_its_promises("lock", "kill-leader,pause-leader");
}

#[test]
#[ignore = "needs a quiet machine"]
fn a_pool_while_members_are_cut_off() {
    keeps_its_promises("pool", "partition-leader,kill-random");
}

/// Runs a workload that writes into databases in the same way, if this machine can start the databases.
fn keeps_its_promises_with_databases(workload: &str, nemesis: &str) {
    match workload::databases::lacking() {
        Some(lacking) => oarlock_skip::skip("databases", lacking),
        None => keeps_its_promises(workload, nemesis),
    }
}

#[test]
#[ignore = "needs a quiet machine"]
fn transfers_while_decisions_are_hard_to_get() {
    keeps_its_promises_with_databases("transfer", "kill-leader,pause-leader");
}

#[test]
#[ignore = "needs a quiet machine"]
fn a_pipeline_while_members_die() {
    keeps_its_promises_with_databases("pipeline", "kill-leader,partition-leader");
}
