//! Tests real members that are killed, paused and restarted.

use futures::StreamExt;
use oarlock_proto::v1::{self, kv_client::KvClient, sessions_client::SessionsClient};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, MemberProcess, NEVER, PATIENCE, eventually, wait_for_value,
};
use oarlock_tests::{Writer, put, read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::transport::Endpoint;

/// Returns a number from the environment, with which a developer can run the same test with more load.
fn size(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// State that the writers of a run share: the times of successful writes, and whether to stop.
#[derive(Default)]
struct Run {
    stop: AtomicBool,
    successes: Mutex<Vec<Instant>>,
}

impl Run {
    /// Waits until this many further writes have succeeded.
    async fn wait_for_writes(&self, count: usize) {
        let successes = async || self.successes.lock().await.len();
        let before = successes().await;
        wait_for_value(successes, |now| *now >= before + count).await;
    }
}

/// Increments a counter until the run stops, and returns how many increments were acknowledged.
async fn count_up(run: Arc<Run>, endpoints: Vec<String>, number: usize) -> (String, i64, u32) {
    let mut writer = Writer::open(endpoints, number, NEVER.as_millis() as u64).await;
    let key = format!("/counter/{number}");
    let (mut acknowledged, mut repeats) = (0, 0);
    while !run.stop.load(Ordering::Relaxed) {
        let (value, sent) = writer.add_one(&key, PATIENCE).await.expect("a write succeeds");
        acknowledged += 1;
        repeats += sent - 1;
        assert_eq!(value, acknowledged, "{key}: a write was lost or took effect twice");
        run.successes.lock().await.push(Instant::now());
    }
    (key, acknowledged, repeats)
}

/// Returns the longest time without a success between two moments.
fn longest_gap(successes: &[Instant], from: Instant, to: Instant) -> Duration {
    let mut last = from;
    let mut longest = Duration::ZERO;
    for &at in successes.iter().filter(|&&at| at > from && at < to) {
        longest = longest.max(at - last);
        last = at;
    }
    longest.max(to.saturating_duration_since(last))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_kills_lose_nothing_and_repeat_nothing() {
    const WRITERS: usize = 64;
    // These are more than can be under way at a kill.
    const WRITES_EACH_STEP: usize = 3 * WRITERS;
    let kills = size("OARLOCK_E2E_KILLS", 2);
    let mut cluster = Cluster::start(3, &[]).await;
    let run = Arc::new(Run::default());
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..WRITERS {
        writers.spawn(count_up(run.clone(), cluster.endpoints(), number));
    }
    run.wait_for_writes(WRITES_EACH_STEP).await;

    for _ in 0..kills {
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        run.wait_for_writes(WRITES_EACH_STEP).await;
        cluster.members[leader].start();
        cluster.wait_ready().await;
        run.wait_for_writes(WRITES_EACH_STEP).await;
    }

    // The writers of one member could have made all those writes.
    for number in 0..WRITERS {
        let key = format!("/counter/{number}");
        eventually(&key, async || matches!(read(&cluster.members[0], &key).await, Ok(Some(_)))).await;
    }

    run.stop.store(true, Ordering::Relaxed);
    let (mut acknowledged, mut repeats) = (0, 0);
    while let Some(result) = writers.join_next().await {
        let (key, count, repeated) = result.expect("no writer panicked");
        let record = read(&cluster.members[0], &key).await.expect("a read succeeds");
        let stored = record.expect("the counter exists").value;
        assert_eq!(stored, count.to_string(), "{key}: acknowledged and stored differ");
        acknowledged += count;
        repeats += repeated;
    }
    cluster.wait_equal_digests().await;
    println!("{acknowledged} writes acknowledged, {repeats} sent again");
    assert!(repeats > 0, "no write was interrupted, so nothing was tested");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_killed_leader_is_replaced_before_an_election_timeout() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let run = Arc::new(Run::default());
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..6 {
        writers.spawn(count_up(run.clone(), cluster.endpoints(), number));
    }
    let mut gaps = Vec::new();
    for _ in 0..size("OARLOCK_E2E_FAILOVERS", 3) {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let leader = cluster.leader().await;
        let killed = Instant::now();
        cluster.members[leader].kill();
        tokio::time::sleep(Duration::from_secs(3)).await;
        gaps.push(longest_gap(&run.successes.lock().await, killed, Instant::now()));
        cluster.members[leader].start();
        cluster.wait_ready().await;
    }
    run.stop.store(true, Ordering::Relaxed);
    while let Some(result) = writers.join_next().await {
        result.expect("no writer panicked");
    }
    println!("time without writes {gaps:?}");
    // If a follower had waited for the election timeout, this would have taken at least a second.
    gaps.sort();
    assert!(gaps[gaps.len() / 2] < Duration::from_millis(500), "writes stood still for {gaps:?}");
    assert!(gaps.iter().all(|gap| *gap < Duration::from_secs(3)), "writes stood still for {gaps:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_survives_killing_all_at_once() {
    let mut cluster = Cluster::start(3, &[]).await;
    for number in 0..200 {
        let key = format!("/k/{number}");
        put(&cluster.members[number % 3], &key, key.as_bytes(), 0).await.expect("a put succeeds");
    }
    for member in &mut cluster.members {
        member.kill();
    }
    for member in &mut cluster.members {
        member.start();
    }
    cluster.wait_ready().await;
    for number in 0..200 {
        let key = format!("/k/{number}");
        let record = read(&cluster.members[(number + 1) % 3], &key).await.expect("a read succeeds");
        assert_eq!(record.expect("an acknowledged write is there").value, key);
    }
    cluster.wait_equal_digests().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_cluster_that_starts_again_waits_for_no_election_timeout() {
    const ELECTION: Duration = Duration::from_secs(10);
    let mut cluster = Cluster::start(3, &["--election-timeout", "10000"]).await;
    let mut times = Vec::new();
    for round in 0..size("OARLOCK_E2E_RESTARTS", 3) as usize {
        cluster.members.iter_mut().for_each(MemberProcess::kill);
        let begun = Instant::now();
        cluster.members.iter_mut().for_each(MemberProcess::start);
        while put(&cluster.members[round % 3], "/first", b"1", 0).await.is_err() {
            assert!(begun.elapsed() < PATIENCE, "nobody takes a write");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        times.push(begun.elapsed());
    }
    println!("first write after a restart of all: {times:?}");
    assert!(times.iter().all(|time| *time < ELECTION / 2), "{times:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_answers_no_stale_read_when_it_wakes() {
    // The followers replace a silent leader long before the election timeout.
    let cluster = Cluster::start(3, &[]).await;
    let old = cluster.leader().await;
    put(&cluster.members[old], "/x", b"before", 0).await.expect("a put succeeds");
    cluster.members[old].pause();
    let other = (old + 1) % 3;
    eventually("the others go on without the leader", async || {
        put(&cluster.members[other], "/x", b"after", 0).await.is_ok()
    })
    .await;
    cluster.members[old].resume();
    for _ in 0..20 {
        let answer = wait_for_value(async || read(&cluster.members[old], "/x").await, Result::is_ok).await;
        let record = answer.expect("it was awaited").expect("the key was written before the pause");
        assert_eq!(record.value, "after", "a deposed leader answered from the past");
    }
    cluster.wait_equal_digests().await;
}

/// Timeout of the session that owns `/eph`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The last keep-alive of a session.
#[derive(Debug)]
struct KeepAlive {
    sent: Instant,
    /// Time for which the member has promised that the session lives.
    promised: Duration,
}

/// Puts `/eph` with a new session, keeps that alive for this many halves of its timeout, and then once more.
async fn put_ephemeral(member: &MemberProcess, halves: u32) -> Result<KeepAlive, tonic::Status> {
    let request =
        v1::OpenSessionRequest { timeout_ms: SESSION_TIMEOUT.as_millis() as u64, ..Default::default() };
    let mut sessions = SessionsClient::new(member.channel().await?);
    let session = sessions.open(request).await?.into_inner().session;
    put(member, "/eph", b"alive", session).await?;
    for _ in 0..halves {
        tokio::time::sleep(SESSION_TIMEOUT / 2).await;
        sessions.keep_alive(v1::KeepAliveRequest { session }).await?;
    }

    let sent = Instant::now();
    let alive = sessions.keep_alive(v1::KeepAliveRequest { session }).await?;
    Ok(KeepAlive { sent, promised: Duration::from_millis(alive.into_inner().valid_for_ms) })
}

/// Kills the leader, and checks that `/eph` goes, but not before the promised time. Returns how long it has lived.
async fn lifetime_across_leader_kill(cluster: &mut Cluster, last: &KeepAlive) -> Duration {
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    let watched = &cluster.members[(leader + 1) % 3];
    eventually("the key is gone", async || matches!(read(watched, "/eph").await, Ok(None))).await;

    let lived = last.sent.elapsed();
    println!("{last:?}, lived {lived:?} over a leader's death");
    assert!(last.promised <= SESSION_TIMEOUT && lived >= last.promised, "expired {lived:?} after {last:?}");
    lived
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ephemeral_keys_never_go_early() {
    let mut cluster = Cluster::start(3, &[]).await;
    let member = &cluster.members[cluster.follower().await];
    // On a busy machine, a session may expire before it has its key.
    let last = wait_for_value(async || put_ephemeral(member, 0).await, Result::is_ok).await;
    lifetime_across_leader_kill(&mut cluster, &last.expect("it was awaited")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn ephemeral_keys_stay_while_their_session_is_kept_alive_and_then_go_in_time() {
    let mut cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let last = put_ephemeral(&cluster.members[cluster.follower().await], 5).await.expect("the session lives");
    assert!(last.promised >= SESSION_TIMEOUT / 2, "{last:?}");
    let lived = lifetime_across_leader_kill(&mut cluster, &last).await;
    // An election may renew the last touch, and a session ends after at most 9/8 of its timeout.
    assert!(lived < SESSION_TIMEOUT * 9 / 8 + Duration::from_secs(4), "still there after {lived:?}");
}

/// Writes numbered records of 256 KiB, several concurrently.
async fn fill(url: &str, from: u64, to: u64) {
    let endpoint = Endpoint::from_shared(url.to_owned()).expect("our own URL is well-formed");
    let channel = endpoint.connect().await.expect("the member serves");
    let value = bytes::Bytes::from(vec![b'x'; 256 << 10]);
    let one = |number: u64| {
        let mut kv = KvClient::new(channel.clone());
        let key = format!("/fill/{:03}", number % 100).into();
        let options =
            Some(v1::WriteOptions { timeout_ms: PATIENCE.as_millis() as u32, ..Default::default() });
        let put = v1::PutRequest { key, value: value.clone(), options, ..Default::default() };
        async move { kv.put(put).await.expect("a put succeeds") }
    };
    futures::stream::iter(from..to).map(one).buffer_unordered(16).count().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_far_behind_catches_up_by_snapshot_while_writes_go_on() {
    // Write enough to fill several log files, so that the first one is removed.
    let writes = size("OARLOCK_E2E_WRITES", 200);
    let mut cluster = Cluster::start(3, &["--snapshot-count", "10", "--overlay-bytes", "1048576"]).await;
    let behind = cluster.follower().await;
    cluster.members[behind].kill();
    let target = (0..3).find(|&position| position != behind).expect("two are left");
    let url = cluster.members[target].client_url();
    fill(&url, 0, writes).await;
    cluster.members[behind].start();
    let goes_on = fill(&url, writes, writes + writes / 10);
    let ((), ()) = tokio::join!(cluster.wait_ready(), goes_on);
    cluster.wait_equal_digests().await;
    // If it has caught up without a snapshot, nothing was tested.
    cluster.members[behind].wait_for_log("installing a snapshot").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_follower_holds_nobody_up_and_catches_up() {
    let cluster = Cluster::start(3, &[]).await;
    let paused = cluster.follower().await;
    cluster.members[paused].pause();
    let serving: Vec<_> =
        cluster.members.iter().filter(|member| member.name() != cluster.members[paused].name()).collect();
    // A put that waited for the follower would time out before the follower counts as unreachable.
    for number in 0..200 {
        put(serving[number % 2], &format!("/k/{number}"), b"v", 0).await.expect("two of three are enough");
    }
    cluster.members[paused].resume();
    cluster.wait_equal_digests().await;
    let record = read(&cluster.members[paused], "/k/199").await.expect("it serves again");
    assert!(record.is_some(), "it has what was written while it stood still");
}
