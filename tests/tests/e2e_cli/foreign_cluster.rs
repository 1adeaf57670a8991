//! Tests that commands which ask single members act on the cluster of most endpoints, and on none after a tie.

use oarlock_test_cluster::{Cluster, Oarlock};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_for_single_members_leave_a_foreign_cluster_alone() {
    let (own, foreign) = tokio::join!(Cluster::start(2, &[]), Cluster::start(1, &[]));
    tokio::join!(own.wait_risen(PATIENCE), foreign.wait_risen(PATIENCE));
    Oarlock::new(&own.endpoints()).text(&["site", "rename", "main", "ours"]);
    Oarlock::new(&foreign.endpoints()).text(&["site", "rename", "main", "theirs"]);
    own.wait_equal_digests(PATIENCE).await;
    let all = [foreign.endpoints(), own.endpoints()].concat();
    let file = own.directory().join("backup").display().to_string();

    // A member that answers late has no vote, so a loaded machine may need another run.
    let eventually = |endpoints: &[String], command: &[&str], is_expected: &dyn Fn(i32, &str) -> bool| {
        let runs = std::iter::repeat_with(|| Oarlock::new(endpoints).run(command)).take(5);
        let mut runs = runs.inspect(|ran| println!("{command:?}: {ran:?}"));
        assert!(runs.any(|ran| is_expected(ran.code, &format!("{}{}", ran.out, ran.err))), "{command:?}");
    };
    eventually(&all, &["site", "status"], &|code, text| {
        code == 0 && text.contains("ours") && !text.contains("theirs") && text.contains("different clusters")
    });
    for command in [&["site", "status"][..], &["upgrade"], &["snapshot", "save", &file]] {
        eventually(&all[..2], command, &|code, text| code != 0 && text.contains("one cluster only"));
        let _ = std::fs::remove_file(&file);
    }

    let lineage = own.members[0].status().await.expect("it serves").lineage;
    let pinned = Oarlock::new(&all[..1]).command(&["status"]).env("OARLOCK_LINEAGE", lineage).output();
    let pinned = pinned.expect("it runs");
    assert!(String::from_utf8_lossy(&pinned.stderr).contains("pinned to lineage"), "{pinned:?}");
}
