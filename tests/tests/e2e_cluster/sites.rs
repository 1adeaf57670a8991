//! Tests two sites of real members: following, switchover, failover and return.

use oarlock_client::Client;
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, MemberProcess, Oarlock, PATIENCE, TwoSites, eventually, previous,
    wait_for_value,
};
use oarlock_tests::put;
use serde_json::Value;

/// Exit code of the command line for a refused order.
const REFUSED: i32 = 5;
/// First revision of timeline 1.
pub const TIMELINE_ONE: u64 = 1 << 40;

/// Returns the directory in which a returned member keeps its old data.
fn old_data(member: &MemberProcess) -> String {
    let entries = std::fs::read_dir(&member.options.data_dir).expect("listed");
    let mut paths = entries.map(|entry| entry.expect("read").path().display().to_string());
    paths.find(|path| path.contains("member-of-")).expect("it is kept")
}

/// Returns the condition that a status of the sites has this timeline and a leader.
pub fn has_begun(timeline: u64) -> impl Fn(&Value) -> bool {
    move |status| status["timeline"] == timeline && status["has_leader"] == true
}

/// Repeats a failover or a switchover until the site leads. An order whose answer came too late may have taken effect.
pub async fn make_site_lead(oarlock: &Oarlock, order: &[&str]) {
    wait_for_value(async || oarlock.run(order), |ran| ran.code == 0 || ran.err.contains("leads already"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_switchover_keeps_locks_and_is_refused_for_a_silent_site() {
    let mut sites = TwoSites::start(3, 3, &[DEFAULT_ELECTIONS]).await;
    let client = Client::connect(sites.endpoints("a")).await.expect("connected");
    let session = client.session().timeout(PATIENCE).open().await.expect("opened");
    let lock = session.mutex("deploy").acquire().await.expect("granted");
    let oarlock = sites.oarlock("a");
    assert!(oarlock.fails(REFUSED, &["site", "switchover", "c"]).contains("the cluster has a, b"));
    assert!(oarlock.fails(REFUSED, &["site", "switchover", "a"]).contains("leads already"));
    assert!(oarlock.fails(REFUSED, &["site", "failover", "b"]).contains("`oarlock site switchover b`"));

    for site in ["b", "a"] {
        assert_eq!(oarlock.retry(&["site", "switchover", site]).await, format!("site {site} leads"));
        client.put("/leads", site).guard(lock.guard()).await.expect("the token is still valid");
        let status = sites.wait_until_whole().await;
        assert_eq!((status["leading"].as_str(), status["timeline"].as_u64()), (Some(site), Some(0)));
        let members = sites.cluster.list_members(0).await;
        assert!(members.iter().all(|member| member.learner == (member.site != site)), "{members:?}");
    }
    sites.cluster.wait_equal_digests().await;

    sites.kill("b");
    client.put("/leads", "still a").await.expect("the loss of the second site stops nothing");
    sites.wait_for_status("a", |status| status["sites"][1]["silent"][2].is_string()).await;
    let refusal = oarlock.fails(REFUSED, &["site", "switchover", "b"]);
    assert!(["b1", "b2", "b3"].iter().all(|name| refusal.contains(name)), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn a_failover_keeps_covered_writes_and_the_old_site_returns_with_a_list_of_the_others() {
    let mut sites = TwoSites::start(3, 3, &[]).await;
    let (at_a, at_b) = (sites.oarlock("a"), sites.oarlock("b"));
    // If the third member knew more than the two that fail over, it would be stranded.
    sites.members("b")[2].kill();
    at_a.text(&["put", "/covered", "1", "--covered"]);
    sites.kill("b");
    at_a.text(&["put", "/lost", "2"]);
    sites.kill("a");
    sites.members("b")[0].start();
    sites.wait_for_status("b", |status| status["has_leader"] == false).await;
    let refusal = at_b.fails(REFUSED, &["site", "failover", "b"]);
    assert!(refusal.contains("`oarlock site failover b --members b1`"), "{refusal}");

    // The third member misses the order, and hears of it from the others.
    sites.members("b")[1].start();
    make_site_lead(&at_b, &["site", "failover", "b", "--pause", "0"]).await;
    sites.wait_for_status("b", has_begun(1)).await;
    assert!(at_b.fails(REFUSED, &["site", "failover", "b"]).contains("timeline 1 goes on"));
    sites.members("b")[2].start();
    let client = Client::connect(sites.endpoints("b")).await.expect("connected");
    assert!(client.put("/new", "3").await.expect("written").revision > TIMELINE_ONE);
    assert_eq!(at_b.text(&["get", "/covered"]), "1");
    assert!(client.get("/lost").await.expect("read").is_none());

    sites.restart("a");
    // The command line would go on to site b, so the write is sent to one member.
    let has_stopped = |status: tonic::Status| status.message().contains("timeline 1");
    let old = &sites.cluster.members[0];
    eventually("the old site stops", async || put(old, "/late", b"4", 0).await.is_err_and(has_stopped)).await;
    sites.members("a")[2].kill();
    let first = at_b.run(&["site", "return", "a"]);
    assert!(first.err.contains("n3 did not answer"), "{first:?}");
    sites.members("a")[2].start();
    at_b.retry(&["site", "return", "a"]).await;
    sites.wait_until_whole().await;
    sites.cluster.wait_equal_digests().await;
    let directories: Vec<String> = sites.members("a").iter().map(old_data).collect();
    let lost = at_a.text(&[vec!["site", "lost"], directories.iter().map(String::as_str).collect()].concat());
    assert!(lost.contains("/lost") && !lost.contains("/covered"), "{lost}");
    make_site_lead(&at_a, &["site", "switchover", "a"]).await;
    assert_eq!(at_a.text(&["get", "/new"]), "3");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn the_old_history_can_be_chosen_after_a_mistaken_failover() {
    let mut sites = TwoSites::start(1, 1, &[]).await;
    let (at_a, at_b) = (sites.oarlock("a"), sites.oarlock("b"));
    // After this write, the disk of b1 also has the entry by which it counts for its site.
    at_a.text(&["put", "/both", "0", "--covered"]);
    sites.kill("b");
    at_a.text(&["put", "/only-a", "1"]);
    sites.members("a")[0].pause();
    sites.restart("b");
    make_site_lead(&at_b, &["site", "failover", "b", "--pause", "0"]).await;
    at_b.text(&["put", "/only-b", "2"]);
    sites.members("a")[0].resume();
    sites.members("a")[0].wait_for_log("a later timeline has begun").await;

    let refusal = at_a.fails(REFUSED, &["site", "failover", "a", "--above", "0"]);
    assert!(refusal.contains("`oarlock site failover a --above 1`"), "{refusal}");
    make_site_lead(&at_a, &["site", "failover", "a", "--pause", "0"]).await;
    sites.wait_for_status("a", has_begun(16)).await;
    at_a.retry(&["site", "return", "b"]).await;
    sites.wait_until_whole().await;
    sites.cluster.wait_equal_digests().await;
    assert_eq!(at_b.text(&["get", "/only-a"]), "1");
    assert_ne!(at_b.run(&["get", "/only-b"]).code, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn after_a_power_cut_of_both_sites_each_command_tells_what_is_there_and_what_is_lost() {
    let mut sites = TwoSites::start(1, 1, &["--bcrypt-cost=4"]).await;
    let at_a = sites.oarlock("a");
    let at_b = sites.oarlock("b");
    assert_eq!(at_a.run_with(&["auth", "add", "gone", "--new-password-file", "-"], "secret").code, 0);
    let covered = at_a.json(&["put", "/entrance", "a", "--covered"])["revision"].clone();
    sites.kill("b");
    at_a.text(&["auth", "remove", "gone"]);
    sites.kill("a");
    sites.restart("b");
    let status = sites.wait_for_status("b", |status| status["covered"] != 0).await;
    assert_eq!([&status["covered"], &status["sites"][1]["revision"]], [&covered; 2], "{status}");

    make_site_lead(&at_b, &["site", "failover", "b", "--pause", "1h"]).await;
    assert_ne!(at_b.run(&["--timeout", "2s", "lock", "job", "--wait", "2s", "--", "true"]).code, 0);
    at_b.text(&["site", "resume"]);
    at_b.text(&["lock", "job", "--", "true"]);

    // The command line would go on to site b, so the questions go to one member.
    sites.restart("a");
    let old = &sites.members("a")[0];
    old.wait_for_log("a later timeline has begun").await;
    let stale_read = old.http_post("/v3/kv/range", r#"{"key":"L2VudHJhbmNl","serializable":true}"#).await;
    assert!(stale_read.expect("it listens").starts_with("HTTP/1.1 503"));
    let instances = old.http_get("/v1/services/orders").await.expect("it listens");
    assert!(instances.starts_with("HTTP/1.1 503") && instances.contains("outdated"), "{instances}");

    at_b.retry(&["site", "return", "a"]).await;
    sites.wait_until_whole().await;
    let lost = at_b.json_lines(&["site", "lost", &old_data(&sites.members("a")[0])]);
    let changes: Vec<_> = lost.iter().map(|line| (line["change"].as_str(), line["name"].as_str())).collect();
    assert_eq!(changes, [(Some("remove_user"), Some("gone"))]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn of_two_groups_in_one_timeline_the_one_with_the_higher_revisions_goes_on() {
    let mut sites = TwoSites::start(1, 2, &[]).await;
    sites.oarlock("a").text(&["put", "/both", "0", "--covered"]);
    let mut of_b = sites.cluster.list_members(0).await;
    of_b.retain(|member| member.site == "b");
    of_b.sort_by_key(|member| member.id);
    sites.kill("a");
    sites.kill("b");

    // The member with the lower id skips fewer timelines, and `--above` makes up for that.
    let mut groups = Vec::new();
    for (member, above) in of_b.iter().zip(["16", "0"]) {
        let process =
            sites.members("b").iter_mut().find(|one| one.name() == member.name).expect("it is at b");
        process.start();
        let oarlock = Oarlock::new(&[process.client_url()]);
        let order =
            ["site", "failover", "b", "--members", &member.name, "--above", above, "--pause", "0", "--yes"];
        assert!(oarlock.retry(&order).await.starts_with("site b leads, in timeline 33"));
        groups.push((
            oarlock.json(&["put", "/k", "1"])["revision"].as_u64().expect("a revision"),
            &member.name,
        ));
        process.kill();
    }
    groups.sort_unstable();
    assert!(groups[0].0 + 1_000 < groups[1].0, "their revisions overlap: {groups:?}");

    sites.restart("b");
    let named = |name: &str| sites.cluster.members.iter().find(|one| one.name() == name).expect("it is at b");
    named(groups[0].1).wait_for_log("a later timeline has begun").await;
    Oarlock::new(&[named(groups[1].1).client_url()]).retry(&["put", "/k", "2"]).await;
}

/// The release level does not allow sites before every member has said which level it knows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release"]
async fn a_member_of_the_previous_release_is_named_until_it_runs() {
    let old = previous();
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.members[2].options.program = Some(old);
    cluster.members[..2].iter_mut().for_each(MemberProcess::start);
    cluster.wait_ready().await;
    let oarlock = Oarlock::new(&cluster.endpoints()[..1]);
    let add = ["member", "add", "b1", "--peer-urls", "http://127.0.0.1:9", "--site", "b"];
    for arguments in [&add[..], &["site", "rename", "main", "a"], &["site", "switchover", "b"]] {
        let refusal = oarlock.run(&[&["--timeout", "2s"], arguments].concat());
        assert!(refusal.code != 0 && refusal.err.contains("n3"), "{arguments:?}: {refusal:?}");
    }

    cluster.members[2].start();
    cluster.wait_ready().await;
    cluster.members[2].replace(None).await;
    let mut sites = TwoSites::with_first_site(cluster, &[]).await;
    sites.add_to_b();
    sites.wait_until_whole().await;
    for site in ["b", "a"] {
        make_site_lead(&oarlock, &["site", "switchover", site]).await;
    }
    sites.cluster.wait_equal_digests().await;
}
