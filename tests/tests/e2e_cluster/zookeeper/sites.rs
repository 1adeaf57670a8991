//! Tests ZooKeeper's sessions through a switchover and a failover.

use super::{
    ConnectionObserver, EPHEMERAL, PERSISTENT, assert_closes_connections, assert_expired, connect,
    connect_with, listen_flag, start,
};
use crate::sites::{TIMELINE_ONE, has_begun, make_site_lead};
use oarlock_test_cluster::{Cluster, PATIENCE, TwoSites};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use zookeeper_client::{Client, EventType, SessionState};

/// Session timeout of the clients in a failover.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(25);
/// Time for which these clients trust a silent connection. It exceeds the shortest pause of a failover, which is 10 s.
const SILENCE_LIMIT: Duration = Duration::from_secs(15);

/// Starts one member at each site, both with ZooKeeper's port.
async fn start_sites() -> TwoSites {
    let cluster = start(Cluster::prepare(1, &[])).await;
    let mut sites = TwoSites::with_first_site(cluster, &[&listen_flag()]).await;
    sites.add_to_b();
    sites.wait_until_whole().await;
    sites.cluster.wait_ready().await;
    sites
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_keeps_connections_sessions_and_watches() {
    let sites = start_sites().await;
    let mut clients = Vec::new();
    for member in &sites.cluster.members {
        let client = connect(member).await;
        let path = format!("/{}", member.name());
        client.create(&path, b"", &EPHEMERAL).await.expect("it is new");
        clients.push((ConnectionObserver::new(&client), client, path));
    }

    for site in ["b", "a"] {
        let mut watches = Vec::new();
        for (_, client, path) in &clients {
            watches.push(client.get_and_watch_data(path).await.expect("it exists"));
        }
        make_site_lead(&sites.oarlock("a"), &["site", "switchover", site]).await;
        assert_eq!(sites.wait_until_whole().await["leading"], site);
        for ((connection, client, path), (_, before, watch)) in clients.iter_mut().zip(watches) {
            let after =
                client.set_data(path, site.as_bytes(), Some(before.version)).await.expect("it is kept");
            assert_eq!((after.czxid, after.ephemeral_owner), (before.czxid, client.session_id().0));
            let event = timeout(PATIENCE, watch.changed()).await.expect("the watch is kept");
            assert_eq!((event.event_type, event.zxid), (EventType::NodeDataChanged, after.mzxid));
            connection.assert_never_lost();
        }
    }
    sites.cluster.wait_equal_digests().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_failover_ends_all_sessions_and_no_lock_gets_two_holders() {
    let sites = start_sites().await;
    let [lost, surviving] = &sites.cluster.members[..] else { panic!("each site has one member") };
    let connector =
        Client::connector().with_session_timeout(HOLDER_TIMEOUT).with_connection_timeout(SILENCE_LIMIT);
    let holder = connect_with(connector.clone(), lost).await.expect("a session at site a");
    let bystander = connect_with(connector, surviving).await.expect("a session at site b");
    let (kept, _) = holder.create("/kept", b"1", &PERSISTENT).await.expect("it is new");
    holder.create("/lock", b"", &EPHEMERAL).await.expect("it is free");
    bystander.create("/bystander", b"", &EPHEMERAL).await.expect("it is new");
    sites.wait_until_whole().await;

    // A frozen member closes no connection, so the holder notices the loss only by its own timeout.
    holder.sync("/").await.expect("the holder is connected");
    lost.pause();
    let at_b = sites.oarlock("b");
    let ordered = Instant::now();
    make_site_lead(&at_b, &["site", "failover", "b"]).await;
    sites.wait_for_status("b", has_begun(1)).await;
    // No session expires during the pause, so the failover itself has ended them.
    assert_eq!(at_b.retry(&["--output", "json", "session", "ls"]).await, "");

    let rival = connect(surviving).await;
    let (lock, _) = rival.create("/lock", b"", &EPHEMERAL).await.expect("the holder's znode is gone");
    assert_ne!(holder.state(), SessionState::SyncConnected, "two clients trust the lock");
    assert!(ordered.elapsed() >= HOLDER_TIMEOUT, "the pause ended after {:?}", ordered.elapsed());
    assert!(lock.czxid > TIMELINE_ONE as i64, "{lock:?}");
    assert_eq!(rival.get_data("/kept").await, Ok((b"1".to_vec(), kept)));
    assert_eq!(rival.check_stat("/bystander").await, Ok(None));
    assert_ne!(bystander.state(), SessionState::SyncConnected);
    assert_expired(holder.session(), surviving).await;
    assert_expired(bystander.session(), surviving).await;

    // The lost site still has the holder's znode, and must not show it to anybody.
    lost.resume();
    lost.wait_for_log("a later timeline has begun").await;
    assert_closes_connections(lost).await;
}
