//! Tests what programs that use the client library see of a second site and of a failover.

use oarlock_client::pool::{Policy, Shards};
use oarlock_client::recipes::informer::Informer;
use oarlock_client::registry::Instance;
use oarlock_client::site::{Coverage, Failover, timeline_of};
use oarlock_client::{Client, Error, LossCause, Session, compare, op, prefix};
use oarlock_proto::etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, lease_client::LeaseClient,
};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, Oarlock, PATIENCE, eventually, finished, wait_for_sites,
};
use std::time::Duration;

/// Position of the member of the first site, and of that of the second.
const A: usize = 0;
const B: usize = 1;

/// Two sites of one member each.
struct SitesWithClients {
    cluster: Cluster,
    /// Client that was given the first site's endpoint, and finds the other one.
    at_a: Client,
    /// Client that only ever uses the second site.
    at_b: Client,
}

impl SitesWithClients {
    async fn start() -> Self {
        let mut cluster = Cluster::start(1, &[DEFAULT_ELECTIONS]).await;
        let builder = Client::builder().deadline(PATIENCE);
        let at_a = builder.clone().connect(cluster.endpoints()).await.expect("it serves");
        cluster.add_second_site(&at_a).await;
        at_a.discover().await.expect("it serves");
        let at_b =
            builder.discover(false).connect([cluster.members[B].client_url()]).await.expect("it serves");
        Self { cluster, at_a, at_b }
    }

    /// Kills the second site when it has all writes. A failover loses those that follow.
    async fn stop_second_site(&mut self) {
        self.at_a.put("/kept/last", "").covered().await.expect("both sites serve");
        self.cluster.members[B].kill();
    }

    /// Kills the first site, starts the second one again, and lets it take over.
    async fn fail_over(&mut self, pause: Duration) {
        self.cluster.members[A].kill();
        self.cluster.members[B].start();
        wait_for_sites(&self.at_b, &self.at_b.endpoint(), "b1 answers", |_| true).await;
        // The endpoints of this client begin with the dead site.
        let outcome =
            self.at_a.failover(Failover::to("b").pause(pause)).await.expect("site b has a majority");
        assert_eq!((outcome.after.timeline, outcome.pause), (1, pause));
    }

    async fn is_paused(&self) -> bool {
        self.at_b.site_status().await.expect("b1 answers").pause_ms > 0
    }
}

async fn open(client: &Client) -> Session {
    client.session().timeout(Duration::from_secs(20)).open().await.expect("there is a leader")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_site_needs_no_second_question() {
    let mut cluster = Cluster::start(1, &[]).await;
    let client = Client::connect(cluster.endpoints()).await.expect("it serves");
    let session = open(&client).await;
    let revisions = [
        client.put("/a", "1").covered().await.expect("written").revision,
        session.delete("/a").covered().await.expect("deleted").revision,
    ];
    client.wait_until_covered(revisions[0]).await.expect("one site has everything");
    cluster.members[0].kill();
    assert!(revisions.iter().all(|revision| !client.is_at_risk(*revision)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_silent_site_is_waited_for_until_the_deadline() {
    let mut sites = SitesWithClients::start().await;
    sites.stop_second_site().await;
    let revision = sites.at_a.put("/order", "paid").await.expect("the first site serves").revision;
    assert_eq!(sites.at_a.coverage(revision, PATIENCE).await.expect("answered"), Coverage::SiteSilent);
    let deadline = Duration::from_secs(2);
    let begun = tokio::time::Instant::now();
    let waited = sites.at_a.with_deadline(deadline).wait_until_covered(revision).await;
    assert!(matches!(waited, Err(Error::Unknown { .. })), "{waited:?}");
    assert!(begun.elapsed() >= deadline / 2, "it gave up after {:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn clients_learn_whether_they_saw_what_a_failover_has_lost() {
    let mut sites = SitesWithClients::start().await;
    let client = sites.at_a.clone();
    let (rewound, unchanged, kept) = (open(&client).await, open(&client).await, open(&client).await);
    let covered =
        kept.txn().then(op::put("/data/kept", "1")).covered().await.expect("both sites serve").revision;
    let informer = Informer::text(&client, prefix("/data/"));
    let resolver = client.registry().resolver("web").start().await.expect("it serves");
    sites.stop_second_site().await;

    // This write has no revision of its own, so only its number shows that it is lost.
    let never = compare::version("/data/kept").eq(9_u64);
    assert!(!unchanged.txn().when(never).then(op::put("/never", "")).await.expect("executed").succeeded);
    let lost = rewound.put("/data/lost", "1").await.expect("the first site needs no second one").revision;
    assert!(client.is_at_risk(lost));
    assert_eq!(client.coverage(lost, PATIENCE).await.expect("answered"), Coverage::SiteSilent);
    let late = client.with_deadline(Duration::from_secs(1)).put("/data/late", "1").covered().await;
    assert!(matches!(&late, Err(error @ Error::Unknown { .. }) if !error.is_rewound()), "{late:?}");
    let registered = client.registry().register("web", "1", Instance::new("10.0.0.1", 80)).start().await;
    let _registration = registered.expect("the first site serves");
    finished("the informer has the write", informer.reached(lost)).await;
    sites.fail_over(Duration::ZERO).await;

    for session in [&rewound, &unchanged] {
        let cause = finished("the session is lost", session.lost()).await.expect("nobody has closed it");
        assert!(cause.starts_with("rewound"), "{cause}");
        assert!(session.put("/x", "").await.is_err_and(|error| error.is_rewound()));
    }
    let after = kept.put("/data/new", "1").await.expect("it saw nothing that was lost").revision;
    assert_eq!(timeline_of(after), 1);
    assert!(client.wait_until_covered(lost).await.is_err_and(|error| error.is_rewound()));
    assert!(client.cover_before_acting(lost).await.is_err_and(|error| error.is_rewound()));
    sites.at_b.wait_until_covered(covered).await.expect("it was kept");
    finished("the informer follows", informer.reached(after)).await;
    let keys: Vec<_> = informer.iter().map(|item| item.key.clone()).collect();
    assert_eq!(keys, ["/data/kept", "/data/new"]);
    let is_registered =
        async || sites.at_b.get("/oarlock/services/web/1").await.expect("it serves").is_some();
    eventually("the instance registers again", is_registered).await;
    eventually("the resolver has the instance", async || resolver.pick().is_some()).await;

    // The first site comes back alone, and has not heard of the failover.
    sites.cluster.members[B].kill();
    sites.cluster.members[A].start();
    let old = sites.cluster.members[A].client_url();
    let status =
        wait_for_sites(&client, &old, "a session tells of it", |status| status.told_timeline.is_some());
    assert_eq!(status.await.told_timeline, Some(1));
    let shown = Oarlock::new(&[old]).text(&["site", "status"]);
    assert!(shown.contains("oarlock site failover main --above 1") && !kept.is_over(), "{shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn holders_get_no_promise_during_the_pause_and_new_tokens_after_it() {
    let mut sites = SitesWithClients::start().await;
    let client = sites.at_b.clone();
    let session = open(&client).await;
    let lock = session.mutex("lock").acquire().await.expect("it is free");
    let lead = session.election("lead").campaign("me").await.expect("there is no other candidate");
    client.pools().create("pool", Shards::Slots(1), Policy::default()).await.expect("made");
    let mut member = session.pool("pool").join("me").start().await.expect("joined");
    let (owned, routes) = (member.owned().clone(), client.pool("pool").routes().await.expect("it exists"));
    tokio::spawn(async move { while member.next().await.is_some() {} });
    eventually("the shard is assigned", async || owned.contains("0")).await;
    let mut leases = LeaseClient::new(sites.cluster.members[B].channel().await.expect("it listens"));
    let lease =
        leases.lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await.expect("granted").into_inner().id;
    let (old, interrupted) = (lock.guard(), lock.lost());
    sites.stop_second_site().await;
    let cut_off = tokio::time::Instant::now();
    sites.fail_over(Duration::from_secs(5)).await;

    let promised = session.valid_until();
    let written = session.put("/key", "1").await.expect("keys can be written at once").revision;
    let mut leases = LeaseClient::new(sites.cluster.members[B].channel().await.expect("it listens"));
    let renewals =
        leases.lease_keep_alive(futures::stream::iter([LeaseKeepAliveRequest { id: lease }])).await;
    let renewed = renewals.expect("it serves").into_inner().message().await.expect("answered");
    assert!(renewed.is_some_and(|renewed| renewed.ttl > 0));
    loop {
        let until = session.valid_until();
        // The status is up to 50 ms old.
        tokio::time::sleep(Duration::from_millis(500)).await;
        if !sites.is_paused().await {
            break;
        }
        assert_eq!(until, promised, "a promise during the pause");
        assert!(promised <= cut_off + session.timeout(), "a promise at the start of the pause");
    }
    assert!(cut_off.elapsed() >= Duration::from_secs(4), "the pause has ended early");

    assert_eq!(finished("work with the old token stops", interrupted).await.cause, LossCause::Unconfirmed);
    let tokens = || [lock.token(), lead.token(), owned.token("0")];
    let is_new = |token: &oarlock_client::Result<oarlock_client::Token>| {
        token.as_ref().is_ok_and(|token| timeline_of(token.revision) == 1)
    };
    eventually("all tokens are new", async || {
        session.valid_until() > promised && tokens().iter().all(is_new)
    })
    .await;
    for token in tokens() {
        client.put("/guarded", "").guard(token.expect("held")).await.expect("the new token is current");
    }
    assert!(client.put("/guarded", "").guard(old).await.is_err_and(|error| error.is_fenced()));
    eventually("the routes follow", async || timeline_of(routes.version()) == timeline_of(written)).await;
    lock.release().await.expect("it was held all the time");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_moves_to_the_site_that_it_names() {
    let sites = SitesWithClients::start().await;
    let (a, b) = (sites.cluster.members[A].client_url(), sites.cluster.members[B].client_url());
    let client = Client::builder().site("b").hedge_requests(false).connect([a]).await.expect("it serves");
    eventually("it uses site b", async || {
        client.get("/").await.expect("it serves");
        client.endpoint() == b
    })
    .await;
    let metrics = sites.cluster.members[B].http_get("/metrics").await.expect("it listens");
    for line in
        ["site_leads 0", "site_timeline 0", "site_lag_seconds{site=\"b\"} ", "site_covered_lag_seconds "]
    {
        assert!(metrics.contains(&format!("\noarlock_{line}")), "{line} is not in {metrics}");
    }
}
