//! Tests that operators can order a failover while no leader exists, that nobody else can, and that it is recorded.

use oarlock_client::{Client, Credentials};
use oarlock_test_cluster::{
    Certificates, Cluster, DEFAULT_ELECTIONS, Oarlock, complete_lines, wait_for_sites, wait_for_value,
};
use serde_json::{Value, json};

const REFUSED: i32 = 5;

/// Adds the users `root`, `olga` (an operator) and `app`, whose passwords are their names, and enables authentication.
pub(super) fn add_users(oarlock: &Oarlock, flags: &[&str]) {
    for user in [&["root", "--role", "root"][..], &["olga", "--role", "operator"], &["app"]] {
        let arguments = [flags, &["auth", "add"], user, &["--new-password-file", "-"]].concat();
        let ran = oarlock.run_with(&arguments, user[0]);
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    oarlock.text(&[flags, &["auth", "enable"]].concat());
}

/// Returns user, proof and outcome of the failovers in an audit log, when it has `count` of them.
async fn failovers(path: &std::path::Path, count: usize) -> Vec<Value> {
    let read = async || -> Vec<Value> {
        let text = complete_lines(path);
        let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.filter(|line| line["operation"] == "failover").collect()
    };
    wait_for_value(read, |found| found.len() >= count).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_password_orders_a_failover_without_a_leader_and_opens_nothing_else() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let audit = directory.path().join("audit.log");
    let mut cluster = Cluster::start(
        1,
        &[DEFAULT_ELECTIONS, "--bcrypt-cost=4", &format!("--audit-log={}", audit.display())],
    )
    .await;
    let root = Client::builder().credentials(Credentials::password("root", "root"));
    let root = root.connect(cluster.endpoints()).await.expect("it serves");
    let b = cluster.add_second_site(&root).await;
    add_users(&Oarlock::new(&cluster.endpoints()[..1]), &[]);
    root.put("/key", "1").covered().await.expect("root may");
    let token = root.token().await.expect("logged in").expect("authentication is on");
    let (oarlock, olga) = (Oarlock::new(&cluster.endpoints()), "--user=olga:olga");
    assert!(oarlock.fails(REFUSED, &[olga, "site", "failover", "b"]).contains("switchover b"));
    cluster.members[0].kill();
    let url = cluster.members[b].client_url();
    let is_alone = |status: &oarlock_client::wire::SiteStatusResponse| status.leader_silent_ms > Some(1_000);
    wait_for_sites(&root, &url, "b1 misses its leader", is_alone).await;

    assert_eq!(oarlock.json(&["--user=app:app", "site", "status"])["has_leader"], false);
    assert!(
        oarlock.fails(REFUSED, &["--user=app:app", "site", "failover", "b"]).contains("permission denied")
    );
    assert!(oarlock.fails(REFUSED, &["--user=olga:wrong", "site", "failover", "b"]).contains("password"));
    assert!(!oarlock.run(&["site", "status"]).err.is_empty(), "nobody has logged in");
    // This is `root:root` in base64.
    let header = ["Authorization: Basic cm9vdDpyb290".to_owned()];
    let ask =
        async |path, body| cluster.members[b].http("POST", path, &header, body).await.expect("it listens");
    assert!(ask("/v1/sites/status", "{}").await.contains(r#""leading_site":"main""#));
    let read = ask("/v3/kv/range", r#"{"key":"L2tleQ==","serializable":true}"#).await;
    assert!(read.contains("invalid auth token"), "{read}");

    let done = oarlock.json(&[olga, "--timeout=60s", "site", "failover", "b", "--pause=0"]);
    assert_eq!((&done["timeline"], &done["voters"]), (&json!(1), &json!(["b1"])));
    let before = Client::builder().credentials(Credentials::token(token)).connect([url]).await;
    assert!(before.expect("the token is still valid").get("/key").await.expect("root may").is_some());
    let recorded = failovers(&audit, 3).await;
    let outcomes: Vec<_> =
        recorded.iter().map(|line| (line["user"].clone(), line["outcome"] == "done")).collect();
    assert_eq!(
        outcomes,
        [(json!("olga"), false), (json!("app"), false), (json!("olga"), true)],
        "{recorded:?}"
    );
    assert_eq!(recorded[2]["names"], json!([{ "site": "b" }, { "pause_ms": "0" }]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_certificate_orders_a_failover_without_a_leader() {
    let files = Certificates::make(&["root", "olga", "app"]);
    let mut flags = files.of_all();
    flags.push(DEFAULT_ELECTIONS.to_owned());
    let mut cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let root = files.client("root", &cluster).await.expect("it serves");
    let b = cluster.add_second_site(&root).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let login = |user: &str| {
        let (certificate, key) = (format!("user-{user}.crt"), format!("user-{user}.key"));
        files.flags(&[("--cacert", "ca.crt"), ("--cert", &certificate), ("--cert-key", &key)])
    };
    add_users(&oarlock, &login("root").iter().map(String::as_str).collect::<Vec<_>>());
    root.put("/key", "1").covered().await.expect("root may");
    cluster.members[0].kill();
    let url = cluster.members[b].client_url();
    wait_for_sites(&root, &url, "b1 misses its leader", |status| status.leader_silent_ms > Some(1_000)).await;
    let order = |user: &str| {
        let login = login(user);
        let words = login.iter().map(String::as_str).chain(["--timeout=60s", "site", "failover", "b"]);
        oarlock.run(&words.collect::<Vec<_>>())
    };
    assert_eq!(order("app").code, REFUSED);
    let done = order("olga");
    assert!(done.out.starts_with("site b leads, in timeline 1\n"), "{done:?}");
    assert!(done.out.contains("oarlock site return main"), "{done:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_password_shows_summaries_runs_and_names_without_a_leader() {
    let mut cluster = Cluster::start(1, &[DEFAULT_ELECTIONS, "--bcrypt-cost=4"]).await;
    let root = Client::builder().credentials(Credentials::password("root", "root"));
    let root = root.connect(cluster.endpoints()).await.expect("it serves");
    let b = cluster.add_second_site(&root).await;
    add_users(&Oarlock::new(&cluster.endpoints()[..1]), &[]);
    root.put("/oarlock/monitor/sites/b", r#"{"site":"b","worker":"pager"}"#).await.expect("root may");
    root.put("/oarlock/services/orders/b-1", r#"{"address":"127.0.0.9"}"#).await.expect("root may");
    root.put("/oarlock/names/orders", r#"{"target":"b-1"}"#).covered().await.expect("root may");
    cluster.members[0].kill();
    let at_b = Oarlock::new(&[cluster.members[b].client_url()]);

    assert_eq!(at_b.json(&["--user=root:root", "monitor", "status"])["worker"], "pager");
    assert!(at_b.text(&["--user=root:root", "name", "ls"]).contains("127.0.0.9"));
    at_b.text(&["--user=root:root", "runbook", "status"]);
    assert!(at_b.fails(REFUSED, &["--user=app:app", "monitor", "status"]).contains("permission denied"));
    assert!(at_b.fails(REFUSED, &["--user=root:wrong", "monitor", "status"]).contains("password"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_for_sites_use_the_token_once_there_is_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let audit = directory.path().join("audit.log");
    let cluster = Cluster::start(1, &["--bcrypt-cost=4", &format!("--audit-log={}", audit.display())]).await;
    add_users(&Oarlock::new(&cluster.endpoints()), &[]);
    let root = Client::builder().credentials(Credentials::password("root", "root"));
    let root = root.connect_lazy(cluster.endpoints()).expect("valid endpoints");
    for _ in 0..20 {
        root.site_status().await.expect("root may");
        root.put("/summary", "1").await.expect("root may");
    }
    // The log has all earlier lines when it has this order.
    Oarlock::new(&cluster.endpoints()).run(&["--user=olga:olga", "site", "failover", "main"]);
    assert_eq!(failovers(&audit, 1).await.len(), 1);
    let text = std::fs::read_to_string(&audit).expect("the member has created it");
    let logins =
        text.lines().filter(|line| line.contains(r#""login""#) && line.contains(r#""root""#)).count();
    assert!((1..=4).contains(&logins), "{text}");
}
