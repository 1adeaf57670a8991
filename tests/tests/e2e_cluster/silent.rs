//! Tests clients while a member is stopped, so that its connections are open but silent. Clients must notice it after a
//! moment, and never wait longer than their deadline.

use futures::StreamExt;
use futures::future::join_all;
use oarlock_client::{Client, WatchItem};
use oarlock_test_cluster::{Cluster, CommandOutput, DEFAULT_ELECTIONS, Oarlock};
use std::future::IntoFuture;
use std::time::{Duration, Instant};

/// Time by which a silent follower may prolong a call.
const NOTICED: Duration = Duration::from_secs(1);
/// Time by which a silent leader may prolong a call. It includes an election.
const ELECTED: Duration = Duration::from_secs(4);

/// Returns clients that are connected to this member, and know the others.
async fn clients_of(cluster: &Cluster, member: usize) -> Vec<Client> {
    let connect = || async {
        let client = Client::connect([cluster.members[member].client_url()]).await.expect("it serves");
        client.discover().await.expect("it names the members");
        client.put("/before", "x").await.expect("it serves");
        client
    };
    join_all((0..8).map(|_| connect())).await
}

async fn timed<T>(work: impl IntoFuture<Output = T>) -> (T, Duration) {
    let begun = Instant::now();
    let done = work.await;
    (done, begun.elapsed())
}

/// Returns the longest time of a put and a get, by all clients concurrently.
async fn longest(clients: &[Client]) -> Duration {
    let call = |(number, client): (usize, &Client)| {
        let (client, key) = (client.clone(), format!("/k/{number}"));
        async move {
            let (written, put) = timed(client.put(key.clone(), "x")).await;
            written.expect("the others serve");
            let (read, get) = timed(client.get(key)).await;
            assert!(read.expect("the others serve").is_some());
            put.max(get)
        }
    };
    join_all(clients.iter().enumerate().map(call)).await.into_iter().max().expect("there are clients")
}

async fn silent(cluster: &Cluster, member: usize, allowed: Duration) {
    let clients = clients_of(cluster, member).await;
    let session = clients[0].session().open().await.expect("it serves");
    session.put("/mine", "1").await.expect("it serves");
    let mut watch = clients[1].watch("/seen").start();
    assert!(matches!(watch.next().await, Some(Ok(WatchItem::Created { .. }))));
    let usual = longest(&clients).await;
    cluster.members[member].pause();
    let (calls, (mine, in_session)) = tokio::join!(longest(&clients), timed(session.put("/mine", "2")));
    mine.expect("the session goes on elsewhere");
    clients[0].put("/seen", "x").await.expect("the others serve");
    let seen = async {
        while let Some(item) = watch.next().await {
            if matches!(item.expect("it goes on"), WatchItem::Events(_)) {
                return;
            }
        }
    };
    let ((), watched) = timed(seen).await;
    let later = longest(&clients).await;
    eprintln!(
        "usual {usual:?}; calls {calls:?}, in a session {in_session:?}, watch {watched:?}; later {later:?}"
    );
    for (what, time) in [("a call", calls), ("a session", in_session), ("a watch", watched)] {
        assert!(time < usual + allowed, "{what} took {time:?}, usually {usual:?}");
    }
    assert!(later < usual + Duration::from_millis(500), "they remember who was silent: {later:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_stopped_follower_costs_a_moment() {
    let cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    silent(&cluster, cluster.follower().await, NOTICED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_stopped_leader_costs_an_election() {
    let cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    silent(&cluster, cluster.leader().await, ELECTED).await;
}

fn run(oarlock: &Oarlock, arguments: &[&str]) -> (CommandOutput, Duration) {
    let begun = Instant::now();
    let ran = oarlock.run(&[&["--timeout", "2s"], arguments].concat());
    (ran, begun.elapsed())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn the_command_line_ends_in_the_time_that_it_was_given() {
    const MARGIN: Duration = Duration::from_millis(700);
    let cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let follower = cluster.follower().await;
    cluster.members[follower].pause();
    let mut longest = Duration::ZERO;
    for number in 0..12 {
        let key = format!("/{number}");
        for arguments in [&["put", &key, "x"][..], &["get", &key], &["member", "ls"], &["status"]] {
            let (ran, took) = run(&oarlock, arguments);
            assert_eq!(ran.code, 0, "{arguments:?} after {took:?}: {ran:?}");
            longest = longest.max(took);
        }
    }
    eprintln!("one stopped: {longest:?}");
    assert!(longest < NOTICED + MARGIN, "{longest:?}");
    cluster.members.iter().for_each(oarlock_test_cluster::MemberProcess::pause);
    for arguments in [
        &["put", "/a", "x"][..],
        &["get", "/a"],
        &["member", "ls"],
        &["compact"],
        &["session", "ls"],
        &["lock", "/l", "--", "true"],
        &["status"],
    ] {
        let (ran, took) = run(&oarlock, arguments);
        eprintln!("all stopped: {arguments:?} {took:?} {}", ran.code);
        assert!(took < Duration::from_secs(2) + MARGIN, "{arguments:?} took {took:?}: {ran:?}");
        assert!(ran.code != 0 || arguments == ["status"], "{arguments:?}: {ran:?}");
    }
}
