//! Follows `docs/from-etcd.md` from a real etcd to the recommended installation.

use oarlock_tests::documentation::page::Page;
use oarlock_tests::installation::{Installation, scratch};
use oarlock_tests::root;

/// The page that describes the migration.
pub const MIGRATION_PAGE: &str = "docs/from-etcd.md";

#[test]
#[ignore = "needs user namespaces"]
fn the_mirror_reaches_the_installation_and_a_stale_value_fails_the_comparison() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    if installation.run("type -P etcd etcdctl").code != Some(0) {
        return oarlock_skip::skip("etcdctl", "etcd or etcdctl is not installed");
    }
    installation.succeeds("etcd --data-dir etcd-data --unsafe-no-fsync >etcd.log 2>&1 & true");
    installation.wait_for("etcdctl put /app/limit 100", |_| true);
    installation.follow_page(MIGRATION_PAGE, "Before you begin");
    installation.wait_for("etcdctl --endpoints 127.0.0.1:12379 get /app/limit", |_| true);
    installation.follow_page(MIGRATION_PAGE, "Copy the keys");
    installation.wait_for("oarlock get /app/limit", |value| value == "100\n");
    installation.succeeds("at_etcd put /app/limit 200");
    installation.wait_for("oarlock get /app/limit", |value| value == "200\n");
    installation.follow_page(MIGRATION_PAGE, "Switch over");

    // A mirror that has ended leaves such a value. The keys are still the same.
    installation.succeeds("oarlock put /app/limit 100");
    let markdown = std::fs::read_to_string(root().join(MIGRATION_PAGE)).expect("it is in the tree");
    let page = Page::parse(MIGRATION_PAGE, &markdown);
    let comparison =
        page.blocks.iter().find(|block| block.heading == "Switch over").expect("it has commands");
    let printed = installation.run(&comparison.text).printed;
    assert!(printed.contains("oarlock.keys differ") && !printed.contains("are equal"), "{printed}");
}
