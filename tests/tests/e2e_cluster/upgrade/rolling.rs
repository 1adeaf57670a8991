//! Tests that rolling restarts, upgrades and rollbacks under load never make a healthy member look damaged.

use super::{STATE_REPLACED, at, replace, stop_and_assert_logs_lack, wait_level};
use oarlock_test_cluster::{Cluster, previous};
use oarlock_tests::{LEVEL, Load, PREVIOUS_LEVEL};
use std::path::PathBuf;

/// Parts of the log lines of a member that stops, is disputed, or rebuilds its state.
const ACCUSATIONS: [&str; 3] = ["stops for good", "no majority decides", "state is damaged"];

/// Restarts each member with this program, or with the new one. The first member differs from round to round.
async fn restart_each(cluster: &mut Cluster, load: &Load, round: usize, program: Option<&PathBuf>) {
    let count = cluster.members.len();
    for step in 0..count {
        replace(cluster, (round + step) % count, program).await;
        load.wait_for_progress().await;
    }
}

/// Changes the release back and forth in the first half of the rounds, and lets the level rise before the second half.
/// `TEST_RESTART_ROUNDS` sets the number of rounds. Each restarts all members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn no_member_is_stopped_or_rebuilt_and_no_write_is_lost_or_doubled() {
    let previous = previous();
    let rounds = std::env::var("TEST_RESTART_ROUNDS").map_or(4, |text| text.parse().expect("a number"));
    // An odd number, so that the last of these rounds is an upgrade.
    let held_rounds: usize = (rounds / 2) | 1;
    // Members write their state often, so each release reads that of the other, and a start replays few entries.
    let mut cluster = Cluster::start_with(&previous, 3, &["--overlay-bytes=1048576"]).await;
    let oarlock = at(&cluster.members[0]);
    oarlock.retry(&["upgrade", "hold"]).await;
    let load = Load::begin(&cluster).await;
    for round in 0..held_rounds {
        let program = if round % 2 == 0 { None } else { Some(&previous) };
        restart_each(&mut cluster, &load, round, program).await;
    }
    wait_level(&cluster, PREVIOUS_LEVEL, &[]).await;
    oarlock.retry(&["upgrade", "resume"]).await;
    wait_level(&cluster, LEVEL, &[]).await;
    for round in held_rounds..rounds {
        restart_each(&mut cluster, &load, round, None).await;
    }
    println!("{rounds} rolling restarts, {} writes acknowledged", load.end().await);
    cluster.wait_equal_digests().await;
    stop_and_assert_logs_lack(&mut cluster, &[ACCUSATIONS, STATE_REPLACED].concat()).await;
}
