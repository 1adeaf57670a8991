//! Clusters of this release that an operator has held at the level of an earlier one.

use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock};
use std::fs::File;
use std::process::Command;

/// Starts a prepared cluster of at least three members from the kept backup of the release with this level, and
/// holds the level.
///
/// # Panics
/// If the cluster does not serve requests at that level in time.
pub async fn start_held_at_level(level: u32, mut cluster: Cluster) -> Cluster {
    let backup = cluster.directory().join("saved.oar").display().to_string();
    let mut unpack = Command::new("gzip");
    unpack.arg("-dc").arg(crate::root().join(format!("tests/kept/0.{level}.0/saved.oar.gz")));
    unpack.stdout(File::create(&backup).expect("the directory is writable"));
    assert!(unpack.status().expect("gzip is installed").success());

    let oarlock = Oarlock::new(&cluster.endpoints()[1..]);
    for member in &cluster.members {
        let directory = format!("--data-dir={}", member.options.data_dir.display());
        let founders = format!("--initial-cluster={}", member.options.initial_cluster);
        oarlock.text(&["snapshot", "restore", &backup, "--name", member.name(), &directory, &founders]);
    }

    // The level cannot rise while a member is missing, so the first one starts after the hold.
    cluster.members[1..].iter_mut().for_each(MemberProcess::start);
    cluster.wait_ready().await;
    oarlock.retry(&["upgrade", "hold"]).await;
    cluster.members[0].start();
    cluster.wait_ready().await;

    assert_eq!(oarlock.json(&["upgrade"])["level"], level);
    cluster
}
