//! Tests sites whose data directories all went back, or were all emptied.

use super::{
    acknowledge_before, assert_answers, assert_is_refused, assert_stops, copy_directory, replace_directory,
};
use crate::sites::make_site_lead;
use oarlock_test_cluster::TwoSites;
use std::path::PathBuf;

/// Number of members of the leading site `a`.
const AT_A: usize = 3;

/// Writes `/k`, and waits until each site remembers that the other one has the write.
async fn acknowledge_at_both(sites: &TwoSites) {
    let (at_a, at_b) = sites.cluster.members.split_at(AT_A);
    acknowledge_before(at_b, at_a).await;
    acknowledge_before(at_a, at_b).await;
}

/// Copies the directories of a site, as a snapshot of its storage would.
async fn copy_site(sites: &mut TwoSites, site: &str) -> Vec<PathBuf> {
    sites.kill(site);
    let copies = sites.members(site).iter_mut().map(copy_directory).collect();
    sites.restart(site);
    sites.cluster.wait_ready().await;
    copies
}

/// Kills a site, and replaces its directories by these copies, or by nothing if there are none.
fn replace_site(sites: &mut TwoSites, site: &str, copies: &[PathBuf]) {
    sites.kill(site);
    for (position, member) in sites.members(site).iter_mut().enumerate() {
        replace_directory(member, copies.get(position).map(PathBuf::as_path));
    }
}

/// Checks that all members of site `a` stop, and that site `b` takes over with the acknowledged write.
async fn assert_b_replaces_a(sites: &mut TwoSites, because: &str) {
    for member in sites.members("a") {
        assert_stops(member, because).await;
    }
    make_site_lead(&sites.oarlock("b"), &["site", "failover", "b", "--yes", "--pause", "0"]).await;
    for member in sites.members("b") {
        assert_answers(member, "acknowledged").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_copy_of_the_leading_site_stops_and_the_other_site_takes_over() {
    let mut sites = TwoSites::start(AT_A, 2, &[]).await;
    let copies = copy_site(&mut sites, "a").await;
    acknowledge_at_both(&sites).await;
    replace_site(&mut sites, "a", &copies);
    sites.restart("a");
    assert_b_replaces_a(&mut sites, "data was lost").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_leading_site_that_is_founded_again_alone_stops_when_the_other_site_returns() {
    let mut sites = TwoSites::start(AT_A, 2, &[]).await;
    acknowledge_at_both(&sites).await;
    sites.kill("b");
    replace_site(&mut sites, "a", &[]);
    sites.restart("a");
    // Nobody who knows better runs, so the empty cluster serves. Its log becomes longer than that of site b.
    for _ in 0..40 {
        sites.oarlock("a").retry(&["put", "/k", "of the empty cluster"]).await;
    }
    sites.restart("b");
    assert_b_replaces_a(&mut sites, "another data directory").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn the_following_site_stops_with_an_old_copy_and_is_refused_with_empty_directories() {
    let mut sites = TwoSites::start(AT_A, 2, &[]).await;
    let copies = copy_site(&mut sites, "b").await;
    acknowledge_at_both(&sites).await;
    replace_site(&mut sites, "b", &copies);
    // A new leader does not know how far the site had come.
    sites.cluster.lead(sites.cluster.follower().await).await;
    sites.restart("b");
    for member in sites.members("b") {
        assert_stops(member, "data was lost").await;
    }

    replace_site(&mut sites, "b", &[]);
    sites.restart("b");
    for member in sites.members("b") {
        assert_is_refused(member).await;
    }
    for member in sites.members("a") {
        assert_answers(member, "acknowledged").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_copy_of_the_leading_site_that_served_alone_stops_when_the_other_site_returns() {
    let mut sites = TwoSites::start(AT_A, 2, &[]).await;
    let copies = copy_site(&mut sites, "a").await;
    // Further terms, so that the copy does not use that of the write again.
    for _ in 0..4 {
        sites.cluster.lead(sites.cluster.follower().await).await;
    }
    acknowledge_at_both(&sites).await;
    sites.kill("b");
    replace_site(&mut sites, "a", &copies);
    sites.restart("a");
    for _ in 0..40 {
        sites.oarlock("a").retry(&["put", "/k", "of the copy"]).await;
    }
    sites.restart("b");
    assert_b_replaces_a(&mut sites, "data was lost").await;
}

/// The copy writes other entries with the same indexes and the same term, so only the digests show the difference. No
/// member can tell which history is right. The acknowledged write must at least stay on a disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_old_copy_that_uses_a_term_again_overrules_the_following_site_which_keeps_its_state_aside() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    sites.oarlock("a").retry(&["put", "/k", "old"]).await;
    let copies = copy_site(&mut sites, "a").await;
    acknowledge_before(&sites.cluster.members[1..], &sites.cluster.members[..1]).await;
    assert_answers(&sites.members("b")[0], "acknowledged").await;
    sites.kill("b");
    replace_site(&mut sites, "a", &copies);
    sites.restart("a");
    for _ in 0..20 {
        sites.oarlock("a").retry(&["put", "/other", "of the copy"]).await;
    }
    sites.restart("b");
    for member in &sites.cluster.members {
        assert_answers(member, "old").await;
    }
    let follower = &sites.cluster.members[1];
    follower.wait_for_log("the state was replaced").await;
    let mut files =
        std::fs::read_dir(follower.options.data_dir.join("member")).expect("it is there").flatten();
    assert!(files.any(|file| file.file_name().to_string_lossy().starts_with("diverged-")));
    sites.cluster.wait_equal_digests().await;
}
