//! Tests of locks while members fail, lose responses, and compact their history.

#[allow(dead_code, reason = "each test program uses a part of it")]
mod fake;

use fake::{FakeCluster, skip_time};
use futures::StreamExt;
use oarlock_client::{Client, Error, LossCause, Session, SessionState};
use oarlock_wait::{NEVER, PATIENCE, eventually, finished};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

async fn session(cluster: &FakeCluster) -> Session {
    session_with_timeout(cluster, NEVER).await
}

async fn session_with_timeout(cluster: &FakeCluster, timeout: Duration) -> Session {
    let builder = Client::builder().discover(false).connect_timeout(PATIENCE);
    let client = builder.connect(cluster.urls.clone()).await.expect("it listens");
    client.with_deadline(PATIENCE).session().timeout(timeout).open().await.expect("it opens")
}

#[track_caller]
fn soon<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    finished("the call returns", future)
}

/// Waits until the locks meet a condition.
async fn until(cluster: &FakeCluster, mut holds: impl FnMut(&fake::objects::Objects) -> bool) {
    eventually("the locks are as expected", async || cluster.with_objects(|objects| holds(objects))).await;
}

#[tokio::test]
async fn a_grant_that_is_compacted_while_the_stream_is_broken_is_found() {
    let cluster = FakeCluster::start(2).await;
    let session = session(&cluster).await;
    let hold = session.mutex("a").acquire().await.expect("free");
    let waiting = session.mutex("a").enqueue().await.expect("it waits");
    assert_eq!(waiting.position(), Some(0));
    // In one step, the lock passes to the waiter, the event is compacted, and the stream breaks.
    {
        let mut state = cluster.state.lock().expect("no panic");
        state.objects.take_away("a");
        state.objects.compact();
        cluster.faults.iter().for_each(|faults| faults.cut.notify_one());
    }
    let lost = soon(hold.lost()).await;
    assert_eq!(lost.cause, LossCause::Unobserved, "the event that says why is gone");
    let next = soon(waiting.granted()).await.expect("no lost wake-up");
    assert!(next.token().expect("held").revision > hold.guard().revision);
}

#[tokio::test]
async fn an_acquire_with_a_lost_response_is_repeated_and_granted_once() {
    let cluster = FakeCluster::start(2).await;
    let session = session(&cluster).await;
    let first = session.mutex("a").acquire().await.expect("free");
    cluster.faults.iter().for_each(|faults| faults.break_after.store(1, SeqCst));
    let waiting = soon(session.mutex("a").enqueue()).await.expect("it waits");
    assert_eq!(cluster.with_objects(|objects| objects.waiters("a")), 1);
    // A repeated response has no position.
    eventually("the position is known", async || waiting.position() == Some(0)).await;
    first.release().await.expect("held");
    let second = soon(waiting.granted()).await.expect("next");
    second.release().await.expect("held");
    until(&cluster, |objects| objects.is_free("a")).await;
}

#[tokio::test]
async fn an_acquire_that_is_dropped_before_its_response_leaves_no_claim() {
    let cluster = FakeCluster::start(1).await;
    let session = session(&cluster).await;
    let hold = session.mutex("a").acquire().await.expect("free");
    cluster.faults[0].refuse.store(3, SeqCst);
    for _ in 0..4 {
        let acquiring = tokio::spawn({
            let session = session.clone();
            async move { session.mutex("a").acquire().await.map(drop) }
        });
        tokio::task::yield_now().await;
        acquiring.abort();
    }
    let handle = session.mutex("a").enqueue().await.expect("it waits");
    drop(handle);
    session.mutex("b").acquire().await.expect("free").release().await.expect("in order behind the others");
    until(&cluster, |objects| objects.waiters("a") == 0).await;
    drop(hold);
    until(&cluster, |objects| objects.is_free("a")).await;
}

#[tokio::test]
async fn a_grant_that_comes_before_the_cancellation_is_returned() {
    let cluster = FakeCluster::start(1).await;
    let session = session(&cluster).await;
    let hold = session.mutex("a").acquire().await.expect("free");
    let waiting = session.mutex("a").enqueue().await.expect("it waits");
    // The lock is granted in the members' state, but no client was notified.
    cluster.state.lock().expect("no panic").objects.take_away("a");
    let granted = soon(waiting.cancel()).await.expect("answered").expect("the grant came first");
    granted.release().await.expect("held");
    assert!(matches!(hold.token(), Err(Error::NotHeld { .. })));
    until(&cluster, |objects| objects.is_free("a")).await;
}

/// Each waiter gets only the events of its own claim. Members of release 0.1 send all events, which must also work.
#[tokio::test]
async fn the_events_for_each_waiter_do_not_grow_with_the_number_of_waiters() {
    const WAITERS: usize = 40;
    for is_old in [false, true] {
        let cluster = FakeCluster::start(1).await;
        cluster.state.lock().expect("no panic").is_old = is_old;
        let session = session(&cluster).await;
        let mut hold = session.mutex("a").acquire().await.expect("free");
        let mut waiting = std::collections::VecDeque::new();
        for _ in 0..WAITERS {
            waiting.push_back(session.mutex("a").enqueue().await.expect("it waits"));
        }
        while let Some(next) = waiting.pop_front() {
            hold.release().await.expect("held");
            hold = soon(next.granted()).await.expect("its turn");
        }
        let told = cluster.state.lock().expect("no panic").told;
        let is_little = told <= 3 * (WAITERS + 1);
        assert_eq!(is_little, !is_old, "{told} events for {WAITERS} hand-overs");
    }
}

#[tokio::test]
async fn the_position_in_the_queue_is_followed_on_request() {
    for is_old in [false, true] {
        let cluster = FakeCluster::start(1).await;
        cluster.state.lock().expect("no panic").is_old = is_old;
        let session = session(&cluster).await;
        let hold = session.mutex("a").acquire().await.expect("free");
        let first = session.mutex("a").enqueue().await.expect("it waits");
        let second = session.mutex("a").enqueue().await.expect("it waits");
        let third = session.mutex("a").enqueue().await.expect("it waits");
        // A long time after the claim began to wait, the initial position may be wrong.
        skip_time(Duration::from_millis(1_100)).await;
        assert_eq!(third.position(), None);
        drop(first);
        let mut positions = third.positions();
        soon(async { while positions.next().await != Some(1) {} }).await;
        drop(second);
        soon(async { while positions.next().await != Some(0) {} }).await;
        hold.release().await.expect("held");
        let third = soon(third.granted()).await.expect("its turn");
        assert_eq!(soon(positions.next()).await, None, "who holds has no place in the queue");
        third.release().await.expect("held");
    }
}

#[tokio::test]
async fn no_token_is_returned_after_the_validity_and_the_loss_has_its_cause() {
    let cluster = FakeCluster::start(1).await;
    let session = session_with_timeout(&cluster, Duration::from_secs(60)).await;
    let hold = session.mutex("a").acquire().await.expect("free");
    cluster.faults[0].cut_off.store(true, SeqCst);
    let lost = hold.lost();
    skip_time(session.timeout() * 2 / 3).await;
    eventually("the session is in jeopardy", async || session.state() == SessionState::Jeopardy).await;
    assert!(hold.token().is_ok(), "it goes on through jeopardy");
    skip_time(session.timeout() / 3).await;
    assert_eq!(soon(lost).await.cause, LossCause::Unconfirmed);
    assert!(hold.valid_for().is_zero());
    assert!(matches!(hold.token(), Err(Error::NotHeld { .. })));
    let stale = hold.guard();
    cluster.lose();
    cluster.faults[0].cut_off.store(false, SeqCst);
    let mut state = std::pin::pin!(session.lost());
    assert!(soon(&mut state).await.is_some());
    assert_eq!(hold.guard(), stale, "guards are the log's to judge");
}

/// Opens a session that soon repeats a keep-alive which was not confirmed.
async fn short_session(cluster: &FakeCluster) -> Session {
    session_with_timeout(cluster, Duration::from_secs(10)).await
}

/// Stops the confirmations of a session, and waits until its validity has ended.
async fn end_validity(cluster: &FakeCluster, session: &Session) {
    cluster.faults[0].cut_off.store(true, SeqCst);
    skip_time(session.timeout()).await;
    until(cluster, |_| session.valid_for().is_zero()).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_time_in_which_the_machine_was_suspended_counts_against_the_validity() {
    let cluster = FakeCluster::start(1).await;
    let session = session_with_timeout(&cluster, Duration::from_secs(3)).await;
    let hold = session.mutex("a").acquire().await.expect("free");
    let lost = tokio::spawn(hold.lost());
    tokio::task::yield_now().await;
    cluster.faults[0].cut_off.store(true, SeqCst);
    // As in a suspended machine, no task runs and the clock of the timers stands still, while real time passes.
    tokio::time::pause();
    std::thread::sleep(session.timeout());
    let woken = tokio::time::Instant::now();
    assert!(matches!(hold.token(), Err(Error::NotHeld { .. })));
    assert!(session.valid_for().is_zero() && session.valid_until() <= woken);
    assert_eq!(lost.await.expect("no panic").cause, LossCause::Unconfirmed);
    // Not a timeout: the clock is paused.
    assert!(woken.elapsed() < Duration::from_millis(500), "by the paused clock: {:?}", woken.elapsed());
}

#[tokio::test]
async fn a_lock_stays_lost_when_its_session_is_confirmed_again() {
    let cluster = FakeCluster::start(1).await;
    let session = short_session(&cluster).await;
    let hold = session.mutex("a").acquire().await.expect("free");
    end_validity(&cluster, &session).await;
    cluster.faults[0].cut_off.store(false, SeqCst);
    until(&cluster, |_| !session.valid_for().is_zero()).await;
    assert!(matches!(hold.token(), Err(Error::NotHeld { .. })) && hold.valid_for().is_zero());
    assert_eq!(soon(hold.lost()).await.cause, LossCause::Unconfirmed);
    hold.release().await.expect("the session has kept it");
    soon(session.mutex("a").acquire()).await.expect("free").token().expect("a new grant is valid");
}

#[tokio::test]
async fn a_grant_is_held_back_until_the_session_is_confirmed_again() {
    let cluster = FakeCluster::start(1).await;
    let session = short_session(&cluster).await;
    end_validity(&cluster, &session).await;
    let waiting = soon(session.mutex("a").enqueue()).await.expect("the member still takes writes");
    let mut granted = Box::pin(waiting.granted());
    assert!(futures::poll!(&mut granted).is_pending(), "a grant without validity");
    cluster.faults[0].cut_off.store(false, SeqCst);
    soon(granted).await.expect("granted").token().expect("valid");
}

#[tokio::test]
async fn a_grant_that_is_held_back_ends_with_its_session() {
    let cluster = FakeCluster::start(1).await;
    let session = short_session(&cluster).await;
    end_validity(&cluster, &session).await;
    let waiting = soon(session.mutex("a").enqueue()).await.expect("the member still takes writes");
    cluster.lose();
    let granted = soon(waiting.cancel()).await;
    assert!(matches!(granted, Err(Error::SessionLost { .. })), "{granted:?}");
}

#[tokio::test]
async fn a_single_attempt_gives_up_a_grant_without_validity_at_its_deadline() {
    let cluster = FakeCluster::start(1).await;
    let client = session(&cluster).await.client().with_deadline(Duration::from_secs(3));
    let session = client.session().timeout(Duration::from_secs(10)).open().await.expect("it opens");
    end_validity(&cluster, &session).await;
    let lock = session.mutex("a").try_acquire();
    let lead = session.election("b").campaign("me").try_lead();
    let (lock, lead) = soon(futures::future::join(lock, lead)).await;
    assert!(matches!(lock, Err(Error::Unknown { .. })), "{lock:?}");
    assert!(matches!(lead, Err(Error::Unknown { .. })), "{lead:?}");
    until(&cluster, |objects| objects.is_free("a") && objects.is_free("b")).await;
}

#[tokio::test]
async fn a_lock_is_lost_before_the_servers_learn_that_its_session_is_closed() {
    let cluster = FakeCluster::start(1).await;
    let session = session(&cluster).await;
    let hold = session.mutex("a").acquire().await.expect("free");
    let mut closing = Box::pin(session.clone().close());
    assert!(futures::poll!(&mut closing).is_pending());
    assert!(matches!(hold.token(), Err(Error::NotHeld { .. })), "the next holder may get it at any time");
    assert_eq!(soon(hold.lost()).await.cause, LossCause::Closed);
    soon(closing).await.expect("closed");
    assert!(session.valid_for().is_zero());
}

#[tokio::test]
async fn the_longest_duration_means_no_time_limit() {
    let cluster = FakeCluster::start(1).await;
    let client = session(&cluster).await.client().with_deadline(Duration::MAX);
    let session = client.session().open().await.expect("it opens");
    let hold = soon(session.mutex("a").acquire_timeout(Duration::MAX)).await.expect("answered");
    assert!(hold.is_some());
}

#[tokio::test]
async fn a_refused_request_reveals_the_loss_of_the_session_before_the_next_keep_alive() {
    let cluster = FakeCluster::start(1).await;
    let client = session(&cluster).await.client().clone();
    let session = client.session().timeout(NEVER).open().await.expect("it opens");
    let hold = session.mutex("a").acquire().await.expect("free");
    // The stream's first keep-alive has its response by the end of another round trip.
    session.put("a", "1").await.expect("written");
    cluster.lose();
    let refused = soon(session.mutex("b").acquire()).await;
    assert!(matches!(refused, Err(Error::SessionLost { .. })), "{refused:?}");
    assert!(session.is_over() && hold.token().is_err());
}
