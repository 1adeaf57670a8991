//! Tests of sessions while members break streams, refuse operations, hang and lose sessions.

#[allow(dead_code, reason = "each test program uses a part of it")]
mod fake;

use fake::{FakeCluster, skip_time};
use oarlock_client::{Client, Error, Session, SessionState};
use oarlock_wait::{NEVER, PATIENCE, eventually, finished, stays_pending};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

async fn session(cluster: &FakeCluster) -> Session {
    session_with_timeout(cluster, NEVER).await
}

async fn session_with_timeout(cluster: &FakeCluster, timeout: Duration) -> Session {
    let builder = Client::builder().discover(false).connect_timeout(PATIENCE);
    let client = builder.connect(cluster.urls.clone()).await.expect("it listens");
    client.with_deadline(PATIENCE).session().timeout(timeout).open().await.expect("it opens")
}

#[tokio::test]
async fn writes_happen_exactly_once_and_in_order_however_often_streams_break() {
    const WAVES: usize = 5;
    const WRITES: usize = 100;
    let cluster = FakeCluster::start(2).await;
    let session = session(&cluster).await;
    for wave in 0..WAVES {
        // The stream breaks in the middle of the wave: some writes are executed, and none is answered.
        for faults in &cluster.faults {
            faults.break_after.store(WRITES / 2 + wave, SeqCst);
        }
        let puts = (0..WRITES).map(|number| {
            let session = session.clone();
            async move { session.put(format!("{wave}.{number}"), "value").await }
        });
        let outcomes = futures::future::join_all(puts).await;
        assert!(outcomes.iter().all(Result::is_ok));
    }
    let executed = cluster.state.lock().expect("no panic").executed.clone();
    assert_eq!(executed.len(), WAVES * WRITES, "none twice, none lost");
    assert!(executed.is_sorted_by_key(|(sequence, _)| *sequence), "in the order of their sequences");
    let streams: usize = cluster.faults.iter().map(|faults| faults.attached.load(SeqCst)).sum();
    assert!(streams > WAVES, "the test broke something");
}

#[tokio::test]
async fn refused_writes_are_repeated_and_malformed_ones_are_not() {
    let cluster = FakeCluster::start(1).await;
    let session = session(&cluster).await;
    cluster.faults[0].refuse.store(4, SeqCst);
    session.put("a", "1").await.expect("repeated until it is taken");
    let malformed = session.put("", "1").await;
    assert!(matches!(malformed, Err(Error::Invalid { .. })), "{malformed:?}");
}

/// Cuts the session's member off, and lets this many hundredths of the timeout pass, more than a third. Returns the
/// member's position.
async fn cut_off_for(cluster: &FakeCluster, session: &Session, percent: u32) -> usize {
    // The response to a keep-alive that has become due arrives before that to the second write.
    let settle = async || {
        for _ in 0..2 {
            session.put("a", "1").await.expect("the member takes writes");
        }
    };
    settle().await;
    let used =
        cluster.faults.iter().position(|faults| faults.attached.load(SeqCst) > 0).expect("one is used");
    cluster.faults[used].cut_off.store(true, SeqCst);
    skip_time(session.timeout() * percent / 100).await;
    settle().await;
    used
}

#[tokio::test]
async fn a_member_without_a_quorum_is_left_before_the_session_is_in_danger() {
    let cluster = FakeCluster::start(2).await;
    let session = session(&cluster).await;
    let timeout = session.timeout();
    let used = cut_off_for(&cluster, &session, 62).await;
    // No keep-alive becomes due in this time.
    skip_time(timeout / 100).await;

    // The rest of the validity is longer than this wait may take.
    eventually("the session is confirmed", async || session.valid_for() > timeout / 2).await;
    assert!(session.valid_for() <= timeout);
    assert_eq!(session.state(), SessionState::Healthy);
    assert!(cluster.faults[1 - used].attached.load(SeqCst) > 0, "it went to the other");
}

#[tokio::test]
async fn a_session_that_moves_to_a_member_without_a_quorum_is_kept_alive_at_another() {
    let cluster = FakeCluster::start(2).await;
    // The skipped time counts towards the wait below, which one attempt to attach must outlast.
    let session = session_with_timeout(&cluster, PATIENCE * 5).await;
    let timeout = session.timeout();
    let used = cut_off_for(&cluster, &session, 55).await;
    for (position, faults) in cluster.faults.iter().enumerate() {
        faults.lags.store(true, SeqCst);
        faults.cut_off.store(position != used, SeqCst);
    }
    cluster.faults[used].cut.notify_one();

    // Each attempt to attach gets only a small part of its time.
    let attempts = AtomicUsize::new(0);
    eventually("the session is confirmed", async || {
        let hanging = cluster.faults.iter().map(|faults| faults.hanging.load(SeqCst)).sum();
        if attempts.swap(hanging, SeqCst) < hanging {
            skip_time(timeout / 20).await;
        }
        session.valid_for() > timeout / 2
    })
    .await;
}

#[tokio::test]
async fn validity_runs_out_without_confirmation_and_jeopardy_is_told() {
    let cluster = FakeCluster::start(1).await;
    let session = session_with_timeout(&cluster, Duration::from_secs(10)).await;
    let timeout = session.timeout();
    let (told, mut jeopardy) = tokio::sync::mpsc::unbounded_channel();
    session.on_jeopardy(move |left| {
        let _ = told.send(left);
    });
    session.put("a", "1").await.expect("a healthy cluster");
    cluster.faults[0].cut_off.store(true, SeqCst);
    // A warning that came too early would be given after the first step.
    for _ in 0..2 {
        skip_time(timeout / 3).await;
        session.put("a", "1").await.expect("the member still takes writes");
    }
    let left = finished("jeopardy is told", jeopardy.recv()).await.expect("told");
    assert!(left < timeout / 2, "{left:?}");
    skip_time(timeout).await;
    assert_eq!(session.valid_for(), Duration::ZERO);
    cluster.faults[0].cut_off.store(false, SeqCst);
    eventually("it was not lost after all", async || session.state() == SessionState::Healthy).await;
    assert!(session.valid_for() > Duration::ZERO);
}

#[tokio::test]
async fn a_lost_session_is_reported_by_all_its_calls() {
    let cluster = FakeCluster::start(1).await;
    let session = session_with_timeout(&cluster, Duration::from_secs(2)).await;
    let lost = session.lost();
    cluster.lose();
    assert!(finished("a keep-alive reveals the loss", lost).await.is_some());
    assert!(matches!(session.state(), SessionState::Lost { .. }));
    assert_eq!(session.valid_for(), Duration::ZERO);
    let late = session.put("a", "1").await;
    assert!(matches!(late, Err(Error::SessionLost { session: 7, .. })), "{late:?}");
}

#[tokio::test]
async fn closing_is_not_a_loss() {
    let cluster = FakeCluster::start(1).await;
    let session = session(&cluster).await;
    let lost = session.lost();
    session.put("a", "1").await.expect("a healthy cluster");
    session.close().await.expect("closed");
    assert_eq!(lost.await, None);
}

#[tokio::test]
async fn refused_writes_are_repeated_while_other_frames_keep_arriving() {
    let cluster = FakeCluster::start(1).await;
    let session = session(&cluster).await;
    cluster.faults[0].refuse.store(6, SeqCst);
    let put = session.put("a", "1").into_future();
    tokio::pin!(put);
    while stays_pending(Duration::from_millis(2), &mut put).await {
        // Each call sends a frame, as a busy watch does.
        cluster.with_objects(|_| ());
    }
    assert_eq!(cluster.state.lock().expect("no panic").executed.len(), 1);
}

#[tokio::test]
async fn a_session_is_kept_alive_while_it_attaches_but_not_in_another_timeline() {
    let cluster = FakeCluster::start(1).await;
    cluster.faults[0].lags.store(true, SeqCst);
    cluster.faults[0].cluster_id.store(2, SeqCst);
    let session = session_with_timeout(&cluster, Duration::from_secs(2)).await;
    for expected in [SessionState::Jeopardy, SessionState::Healthy] {
        eventually(&format!("the session is {expected:?}"), async || session.state() == expected).await;
        cluster.faults[0].cluster_id.store(0, SeqCst);
    }
}
