//! Tests tenants that share a member, with real processes: a flood of requests by one tenant must not stop the others,
//! and quotas must refuse what exceeds them.

use super::scene::{signed, watch_of};
use oarlock_client::{Client, Credentials, SessionState};
use oarlock_proto::etcd::authpb::{Permission, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{
    self as pb, auth_client::AuthClient, kv_client::KvClient, watch_client::WatchClient,
};
use oarlock_test_cluster::{
    Cluster, MemberProcess, NEVER, Oarlock, PATIENCE, call, eventually, wait_for_value,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tonic::transport::Channel;
use tonic::{Code, Status};

const REFUSED: i32 = 5;
/// Number of concurrent writes of the flooding tenant, far above its share.
const FLOOD: usize = 6_000;
/// Time for which the other tenant is observed.
const WATCHED: Duration = Duration::from_secs(10);
/// Pause of a writer after a refusal. It is longer than the server demands, because otherwise the test would use more
/// CPU time than the member.
const PAUSE: Duration = Duration::from_secs(5);

/// Logs in, with several attempts, as clients do on a slow machine.
async fn log_in(auth: &AuthClient<Channel>, name: &str) -> String {
    let user = pb::AuthenticateRequest { name: name.into(), password: name.into() };
    let answer = call(|| async { auth.clone().authenticate(user.clone()).await }).await;
    answer.expect("whoever floods writes locks nobody out").into_inner().token
}

/// Enables authentication, with the users `root`, `app` and `flood`, who may write to the keys below their names.
async fn users(member: &MemberProcess) {
    let mut auth = AuthClient::new(member.channel().await.expect("it listens"));
    for name in ["root", "app", "flood"] {
        let user = pb::AuthUserAddRequest { name: name.into(), password: name.into(), ..Default::default() };
        auth.user_add(user).await.expect("a user is added");
        if name != "root" {
            auth.role_add(pb::AuthRoleAddRequest { name: name.into() }).await.expect("a role is added");
            let (key, range_end) = (format!("/{name}/").into(), format!("/{name}0").into());
            let perm = Some(Permission { perm_type: Type::Readwrite.into(), key, range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name.into(), perm };
            auth.role_grant_permission(grant).await.expect("a permission is granted");
        }
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        auth.user_grant_role(grant).await.expect("a role is granted");
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
}

/// Writes as the flooding tenant until the task is aborted.
async fn write(mut kv: KvClient<Channel>, token: String, number: usize, refused: Arc<AtomicU64>) {
    loop {
        let key = format!("/flood/{number}").into();
        let put = pb::PutRequest { key, ..Default::default() };
        if let Err(status) = kv.put(signed(put, Some(&token))).await {
            refused.fetch_add(u64::from(status.message().contains("too many requests")), Relaxed);
            tokio::time::sleep(PAUSE).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_flood_of_one_tenant_ends_no_session_of_another_and_locks_nobody_out() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let member = &cluster.members[0];
    users(member).await;
    let auth = AuthClient::new(member.channel().await.expect("it listens"));
    let builder = Client::builder().credentials(Credentials::password("app", "app")).deadline(PATIENCE);
    let client = builder.connect(cluster.endpoints()).await.expect("the right password");
    let session = client.session().timeout(Duration::from_secs(10)).open().await.expect("any user may");
    session.put_ephemeral("/app/here", "yes").await.expect("it is its own");

    let (token, refused) = (log_in(&auth, "flood").await, Arc::new(AtomicU64::new(0)));
    let mut writers = tokio::task::JoinSet::new();
    for connection in 0..6 {
        let kv = KvClient::new(member.channel().await.expect("it listens"));
        for number in (connection..FLOOD).step_by(6) {
            writers.spawn(write(kv.clone(), token.clone(), number, refused.clone()));
        }
    }
    let begun = Instant::now();
    while begun.elapsed() < WATCHED {
        log_in(&auth, "app").await;
        // On a slow machine, the response to a keep-alive may be late, but must arrive.
        assert!(!matches!(session.state(), SessionState::Lost { .. }), "its session ended");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    writers.shutdown().await;
    // A fast machine may finish these writes before a queue is crowded, so perhaps none is refused.
    println!("{} writes of the flood were refused", refused.load(Relaxed));
    client.put("/app/key", "value").await.expect("the flood is over");
    let here = client.get("/app/here").await.expect("it may").expect("its session never ended");
    assert_eq!(here.owner, session.id());
}

/// Sends rounds of concurrent puts through etcd's API, and returns the first error. A single put would be accepted
/// whenever the rate limit has just earned a request.
async fn put_until_refused(member: &MemberProcess, puts_per_round: usize) -> Status {
    let etcd = KvClient::new(member.channel().await.expect("it listens"));
    let request = pb::PutRequest { key: "/other".into(), ..Default::default() };
    let put = async |_| etcd.clone().put(request.clone()).await;
    let round = async || {
        futures::future::join_all((0..puts_per_round).map(&put)).await.into_iter().find_map(Result::err)
    };
    wait_for_value(round, Option::is_some).await.expect("a put was refused")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_is_over_its_rate_waits() {
    exceed_the_rate(NEVER).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn whoever_is_over_its_rate_keeps_a_short_session() {
    exceed_the_rate(Duration::from_secs(2)).await;
}

/// Sends as many writes on one session as the rate limit allows in five seconds.
async fn exceed_the_rate(session_timeout: Duration) {
    const RATE: usize = 50;
    let cluster = Cluster::start(1, &[&format!("--request-rate-limit={RATE}")]).await;
    let builder = Client::builder().deadline(PATIENCE);
    let client = builder.connect(cluster.endpoints()).await.expect("it listens");
    let session = client.session().timeout(session_timeout).open().await.expect("it is asked again");
    let member = &cluster.members[0];
    let watching = member.channel().await.expect("it listens");
    let (ask, asked) = futures::channel::mpsc::unbounded();
    ask.unbounded_send(watch_of("/rate/last")).expect("it is open");
    let mut told = WatchClient::new(watching).watch(asked).await.expect("it opens").into_inner();
    assert!(told.message().await.expect("it goes on").is_some_and(|first| first.created));
    let begun = Instant::now();
    // Send the writes at the same time, so that the member handles them together.
    let write = |number| session.put_ephemeral(format!("/rate/{number}"), "here").into_future();
    for written in futures::future::join_all((0..5 * RATE).map(write)).await {
        written.expect("its own");
    }
    let refused = put_until_refused(member, RATE).await;
    assert!(refused.message().contains("too many requests"), "{refused}");
    // The second watch must wait for the rate limit, while the first continues.
    ask.unbounded_send(watch_of("/other")).expect("it is open");
    session.put_ephemeral("/rate/last", "here").await.expect("it is sent again until it is taken");
    let mut next = async || told.message().await.expect("it goes on").expect("its user only asks too often");
    let (one, other) = (next().await, next().await);
    assert!(one.created != other.created && one.events.len() + other.events.len() == 1, "{one:?} {other:?}");
    assert!(begun.elapsed() >= Duration::from_secs(4), "{:?}", begun.elapsed());
    assert!(!matches!(session.state(), SessionState::Lost { .. }), "keep-alives do not count");
    let here = client.get("/rate/0").await.expect("it is asked again").expect("its session never ended");
    assert_eq!(here.owner, session.id());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_refuses_what_is_too_much_and_says_so() {
    let cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    for key in ["/app/1", "/app/2", "/other"] {
        oarlock.text(&["put", key, "value"]);
    }
    let set = oarlock.json(&["quota", "set", "prefix", "/app/", "--keys", "3"]);
    assert_eq!((&set["prefix"], &set["keys"]["max"]), (&"/app/".into(), &3.into()), "{set}");
    eventually("the usage is counted", async || oarlock.json(&["quota", "ls"])["state"] == "ok").await;
    assert_eq!(oarlock.json(&["quota", "list"])["keys"]["used"], 2);
    oarlock.text(&["put", "/app/3", "value"]);
    let told = oarlock.fails(REFUSED, &["put", "/app/4", "value"]);
    assert!(told.contains("the quota of prefix \"/app/\" allows 3 keys; 3 are used"), "{told}");
    let channel = cluster.members[0].channel().await.expect("it listens");
    let put = pb::PutRequest { key: "/app/4".into(), ..Default::default() };
    let refused = KvClient::new(channel).put(put).await.expect_err("for etcd's clients, too");
    assert!(refused.code() == Code::ResourceExhausted && refused.message().contains("3 keys"), "{refused}");
    oarlock.text(&["put", "/app/3", "another value"]);
    oarlock.text(&["delete", "/app/1"]);
    oarlock.text(&["put", "/app/4", "value"]);
    cluster.wait_equal_digests().await;

    for (words, told) in [
        (&["quota", "set", "prefix", "", "--keys", "3"][..], "prefix is empty"),
        (&["quota", "set", "prefix", "/app/"], "--keys"),
        (&["quota", "set", "prefix", "/app/", "--sessions", "3"], "has no sessions"),
        (&["quota", "set", "user", "app", "--keys", "3"], "is for sessions"),
        (&["quota", "set", "prefix", "/app/", "--bytes", "much"], "64MiB"),
        (&["quota", "set", "keys", "/app/", "--keys", "3"], "prefix, user"),
    ] {
        let said = oarlock.fails(2, words);
        assert!(said.contains(told), "{words:?}: {said}");
    }
    oarlock.text(&["quota", "remove", "prefix", "/app/"]);
    let told = oarlock.fails(REFUSED, &["quota", "remove", "prefix", "/app/"]);
    assert!(told.contains("there is no quota of prefix \"/app/\""), "{told}");
    oarlock.text(&["put", "/app/5", "value"]);
}
