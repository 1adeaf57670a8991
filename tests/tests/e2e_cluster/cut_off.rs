//! Tests a member that clients still reach, but that has lost its majority, and so may have old data.

use crate::identity::addresses::start_with_cut_off_member;
use oarlock_proto::v1::{self, watch_client::WatchClient};
use oarlock_test_cluster::{Cluster, DEFAULT_ELECTIONS, Oarlock, PATIENCE, wait_for_value};

const REFUSED: i32 = 5;
const NOT_DONE: i32 = 6;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_without_a_leader_ends_its_watches() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let create = v1::WatchCreate {
        watch_id: 1,
        range: Some(v1::KeyRange { key: "/k".into(), ..Default::default() }),
        ..Default::default()
    };
    let create = v1::WatchRequest { request: Some(v1::watch_request::Request::Create(create)) };
    let mut service = WatchClient::new(cluster.members[0].channel().await.expect("it listens"));
    let mut responses = service.watch(futures::stream::iter([create])).await.expect("a stream").into_inner();
    let created = responses.message().await.expect("it serves").expect("a response");
    assert_eq!(created.refused, None);

    cluster.members[1..].iter_mut().for_each(|member| member.kill());
    let end = tokio::time::timeout(PATIENCE, responses.message()).await.expect("the watch is silent");
    assert_eq!(end.expect_err("the stream ends").code(), tonic::Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_member_that_starts_without_a_majority_says_why_it_waits() {
    let mut cluster = Cluster::start(3, &[]).await;
    // Only with a later entry does the log record that the release level has risen, and with it the comparisons.
    let oarlock = Oarlock::new(&cluster.endpoints()[..1]);
    for arguments in [&["put", "/k", "1"][..], &["get", "/k"], &["put", "/k", "2"], &["get", "/k"]] {
        oarlock.retry(arguments).await;
    }
    assert!(cluster.members[0].stop().await, "it stops when asked to");
    cluster.members[1..].iter_mut().for_each(|member| member.kill());
    cluster.members[0].start();
    cluster.members[0].wait_for_log("until a majority of the voters has confirmed its state").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_backup_comes_from_a_member_with_a_leader_or_has_a_warning() {
    let (cluster, endpoints) = start_with_cut_off_member().await;
    let revision = Oarlock::new(&endpoints[1..]).json(&["put", "/new", "1"])["revision"].clone();
    let file = |name: &str| cluster.directory().join(name).display().to_string();
    assert_eq!(Oarlock::new(&endpoints).json(&["snapshot", "save", &file("current")])["revision"], revision);

    // Another cluster has a leader, too, but its data is not what was meant.
    let other = Cluster::start(1, &[]).await;
    let mixed = [&other.endpoints()[..], &endpoints].concat();
    assert_eq!(Oarlock::new(&mixed).json(&["snapshot", "save", &file("mixed")])["revision"], revision);
    Oarlock::new(&mixed[..2]).fails(NOT_DONE, &["snapshot", "save", &file("tie")]);

    let saved = Oarlock::new(&endpoints[..1]).run(&["snapshot", "save", &file("old")]);
    assert!(saved.code == 0 && saved.err.contains("may lack the latest writes"), "{saved:?}");
    assert!(saved.err.contains("Its state is from 2"), "{saved:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_password_gives_the_status_and_a_backup_without_a_leader() {
    let mut cluster = Cluster::start(2, &["--bcrypt-cost=4"]).await;
    // A follower notices the end of its leader at once.
    cluster.lead(1).await;
    let oarlock = Oarlock::new(&cluster.endpoints()[..1]);
    oarlock.run_with(&["auth", "add", "root", "--role", "root", "--new-password-file", "-"], "secret");
    oarlock.text(&["auth", "enable"]);
    cluster.members[1].kill();
    let file = cluster.directory().join("backup").display().to_string();

    // A busy machine can miss the two seconds that `status` gives each member.
    oarlock.retry(&["--user=root:secret", "status"]).await;
    oarlock.fails(REFUSED, &["--user=root:wrong", "snapshot", "save", &file]);
    assert_eq!(oarlock.json(&["--user=root:secret", "snapshot", "save", &file])["current"], false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_upgrade_is_resumed_at_a_member_with_a_majority_or_not_at_all() {
    let (mut cluster, endpoints) = start_with_cut_off_member().await;
    let majority = Oarlock::new(&endpoints[1..]);
    assert!(majority.json(&["upgrade", "hold"])["held"].is_string());
    Oarlock::new(&endpoints[..1]).text(&["upgrade", "resume"]);
    assert!(majority.json(&["upgrade"])["held"].is_null());

    let others = cluster.members.iter_mut().filter(|member| member.client_url() != endpoints[0]);
    others.for_each(|member| member.kill());
    let failure = Oarlock::new(&endpoints[..1]).fails(NOT_DONE, &["--timeout=3s", "upgrade", "resume"]);
    assert!(failure.contains("reaches a majority, so nothing was done"), "{failure}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn site_status_counts_the_members_that_answer_also_with_one_site() {
    let mut cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    cluster.members[follower].kill();
    let oarlock = Oarlock::new(&cluster.endpoints());
    // On a busy machine, a running member may answer too late, too.
    wait_for_value(async || oarlock.text(&["site", "status"]), |status| status.contains("2 of 3")).await;
}
