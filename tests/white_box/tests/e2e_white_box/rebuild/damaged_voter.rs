//! Checks that a voter whose scrub has found a wrong record does not overrule a healthy member.

use super::{KEY, damage};
use oarlock_test_cluster::{TwoSites, eventually};
use oarlock_tests::read;
use std::time::Duration;

/// Time in which a member compares its state at least twice.
const TWO_COMPARISONS: Duration = Duration::from_secs(11);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_following_site_keeps_its_state_when_the_only_voter_finds_its_own_damaged() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    let voter = &mut sites.members("a")[0];
    assert!(voter.stop().await, "it stops when asked to");
    damage(&voter.options.data_dir);
    voter.start();
    eventually("the scrub finds the damage", async || {
        sites.oarlock("a").run(&["doctor"]).out.contains("damaged-data")
    })
    .await;
    // Nothing must happen, so there is no condition to wait for. A busy machine cannot make this fail.
    tokio::time::sleep(TWO_COMPARISONS).await;
    let healthy = &mut sites.members("b")[0];
    assert!(read(healthy, KEY).await.ok().flatten().is_none(), "it serves the wrong record");

    // The log is complete only after the stop.
    assert!(healthy.stop().await, "it stops when asked to");
    let rebuilds = healthy.log().matches("this member's state is damaged").count();
    assert_eq!(rebuilds, 0, "the healthy member was rebuilt; {}", healthy.last_words());
}
