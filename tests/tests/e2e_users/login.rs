//! Tests clients, commands and members that log in, with real processes.

use futures::StreamExt;
use oarlock_client::{Client, Credentials, Error, SessionState, WatchItem, prefix};
use oarlock_proto::etcd::authpb::{Permission, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_test_cluster::{Cluster, MemberProcess, Oarlock, PATIENCE, binary, eventually, free_ports};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tonic::Request;
use tonic::transport::Channel;

/// Exit code of `oarlock` if a request is refused.
const REFUSED: i32 = 5;

/// Enables and disables authentication through etcd's API.
pub(super) struct Operator {
    auth: AuthClient<Channel>,
}

impl Operator {
    /// Creates the users `root` and `app`. `app` has all permissions below `/app/`.
    pub(super) async fn of(member: &MemberProcess) -> Self {
        let mut auth = AuthClient::new(member.channel().await.expect("it listens"));
        for (name, password) in [("root", "secret"), ("app", "wonder")] {
            let user =
                pb::AuthUserAddRequest { name: name.into(), password: password.into(), ..Default::default() };
            auth.user_add(user).await.expect("a user is added");
        }
        auth.role_add(pb::AuthRoleAddRequest { name: "app".into() }).await.expect("a role is added");
        let (key, range_end) = ("/app/".into(), "/app0".into());
        let perm = Some(Permission { perm_type: Type::Readwrite.into(), key, range_end });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm };
        auth.role_grant_permission(grant).await.expect("a permission is granted");
        for name in ["root", "app"] {
            let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
            auth.user_grant_role(grant).await.expect("a role is granted");
        }
        Self { auth }
    }

    pub(super) async fn enable(&mut self) {
        self.auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a root");
    }

    async fn as_root<T>(&mut self, message: T) -> Request<T> {
        let root = pb::AuthenticateRequest { name: "root".into(), password: "secret".into() };
        let token = self.auth.authenticate(root).await.expect("the right password").into_inner().token;
        let mut request = Request::new(message);
        request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
        request
    }

    async fn disable(&mut self) {
        let disable = self.as_root(pb::AuthDisableRequest {}).await;
        self.auth.auth_disable(disable).await.expect("root may");
    }

    pub(super) async fn change_password(&mut self, name: &str, password: &str) {
        let (name, password) = (name.to_owned(), password.to_owned());
        let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
        let change = self.as_root(change).await;
        self.auth.user_change_password(change).await.expect("root may");
    }
}

pub(super) fn app() -> Credentials {
    Credentials::password("app", "wonder")
}

pub(super) async fn connect(cluster: &Cluster, credentials: Credentials) -> oarlock_client::Result<Client> {
    Client::builder().credentials(credentials).connect(cluster.endpoints()).await
}

/// Increments a key until `stop` is set, and returns the number of increments.
async fn count<F>(stop: Arc<AtomicBool>, add: impl Fn() -> F) -> i64
where
    F: Future<Output = oarlock_client::Result<i64>>,
{
    let mut times = 0;
    while !stop.load(Relaxed) {
        times += 1;
        assert_eq!(add().await.expect("no write fails"), times, "each happens once");
    }
    times
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authentication_is_switched_on_and_off_while_clients_go_on() {
    let cluster = Cluster::start(3, &["--bcrypt-cost=4"]).await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    let client = connect(&cluster, app()).await.expect("nobody is asked yet");
    let mut watch = client.watch(prefix("/app/")).start();
    let created = watch.next().await.expect("an item").expect("it begins");
    assert!(matches!(created, WatchItem::Created { .. }), "{created:?}");
    let watching = tokio::spawn(async move {
        let mut seen = 0_i64;
        while let Some(item) = watch.next().await {
            let WatchItem::Events(events) = item.expect("the watch goes on") else { continue };
            for event in events {
                match &event.record.key[..] {
                    b"/app/last" => return seen,
                    b"/app/idle" => {}
                    _ => seen += 1,
                }
            }
        }
        seen
    });
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..6 {
        let (client, stop) = (connect(&cluster, app()).await.expect("it listens"), stop.clone());
        let key = format!("/app/calls/{number}");
        writers.spawn(async move { count(stop, || async { client.add(key.clone(), 1).await }).await });
    }
    for number in 0..3 {
        let (session, stop) = (client.session().open().await.expect("it opens"), stop.clone());
        let key = format!("/app/sessions/{number}");
        writers.spawn(async move { count(stop, || async { session.add(key.clone(), 1).await }).await });
    }
    // This client sends no requests of its own, but must notice that it has to log in.
    let idle = client.session().timeout(Duration::from_secs(2)).open().await.expect("it opens");
    idle.put_ephemeral("/app/idle", "here").await.expect("nobody is asked yet");
    let hold = idle.mutex("/app/lock").acquire().await.expect("it is free");

    for _ in 0..3 {
        operator.enable().await;
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        assert_eq!(idle.state(), SessionState::Healthy);
        operator.disable().await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    operator.enable().await;
    stop.store(true, Relaxed);
    let counts = writers.join_all().await;
    assert!(counts.iter().all(|count| *count > 20), "{counts:?}");
    client.put("/app/last", "").await.expect("it is known");
    assert_eq!(watching.await.expect("it saw the end"), counts.iter().sum::<i64>(), "each change once");
    let here = client.get("/app/idle").await.expect("it is known").expect("its session lives");
    assert_eq!(here.owner, idle.id());
    assert!(client.check_token(&hold.guard()).await.expect("it is known"), "the lock is still held");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_ended_is_renewed_once_for_all_who_wait() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4", "--auth-token-lifetime=3"]).await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    operator.enable().await;
    let client = connect(&cluster, app()).await.expect("the right password");
    // The keep-alives are too rare to replace the token early.
    let session = client.session().timeout(PATIENCE).open().await.expect("any user may");
    tokio::time::sleep(Duration::from_millis(3_100)).await;

    let gets = (0..40).map(|_| async { client.get("/app/x").await });
    for got in futures::future::join_all(gets).await {
        got.expect("the token is renewed");
    }
    let metrics = cluster.members[0].http_get("/metrics").await.expect("it answers");
    let is_count =
        |line: &&str| line.starts_with("grpc_server_handled_total") && line.contains("Authenticate");
    let counts = metrics.lines().filter(is_count).filter_map(|line| line.rsplit(' ').next());
    let logins: u32 = counts.map(|count| count.parse::<u32>().expect("a number")).sum();
    assert!((2..10).contains(&logins), "{logins} logins");
    session.put("/app/x", "1").await.expect("a stream outlives the token that began it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn whoever_leaves_a_silent_member_is_known_to_the_next() {
    let cluster = Cluster::start(3, &["--bcrypt-cost=4", "--auth-token-lifetime=2"]).await;
    let follower = cluster.follower().await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    operator.enable().await;
    let client = Client::builder().credentials(app()).connect([cluster.members[follower].client_url()]).await;
    let client = client.expect("the right password");
    client.discover().await.expect("it names the members");
    let session = client.session().open().await.expect("any user may");
    session.put("/app/a", "1").await.expect("it is known");
    cluster.members[follower].pause();
    let begun = Instant::now();
    let (called, carried) = tokio::join!(client.put("/app/b", "1"), session.put("/app/a", "2"));
    called.expect("the others know it, too");
    carried.expect("the session goes on elsewhere");
    // The token of the silent member has expired by now.
    tokio::time::sleep(Duration::from_millis(2_500).saturating_sub(begun.elapsed())).await;
    client.put("/app/b", "2").await.expect("another member gives it a new one");
    assert!(begun.elapsed() < Duration::from_secs(6), "{:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_wrong_with_credentials_is_told_at_once() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    let wrong = || Credentials::password("app", "hunter2");
    connect(&cluster, wrong()).await.expect("nobody is asked yet");
    operator.enable().await;
    let directory = tempfile::tempdir().expect("made");
    let file = directory.path().join("password");
    for (credentials, told) in [
        (wrong(), "does not know the user \"app\""),
        (Credentials::password("nobody", "hunter2"), "\"nobody\""),
        (Credentials::token("hunter2"), "does not accept the token"),
        (Credentials::password_file("app", &file), "password"),
    ] {
        let begun = Instant::now();
        let error = connect(&cluster, credentials).await.err().expect(told);
        assert!(matches!(error, Error::Rejected { .. }) && error.to_string().contains(told), "{error:?}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
        assert!(begun.elapsed() < Duration::from_secs(3));
    }

    // The files with passwords and tokens may change while a client runs.
    std::fs::write(&file, "wonder\n").expect("written");
    let client = connect(&cluster, Credentials::password_file("app", &file)).await.expect("it is right now");
    let session = client.session().open().await.expect("any user may");
    operator.change_password("app", "land").await;
    std::fs::write(&file, "land\n").expect("written");
    client.put("/app/a", "1").await.expect("the new password counts");
    session.put("/app/a", "2").await.expect("the new password counts");
    let token = operator
        .as_root(())
        .await
        .metadata()
        .get("token")
        .expect("signed")
        .to_str()
        .expect("ASCII")
        .to_owned();
    std::fs::write(&file, "outdated").expect("written");
    let client = Client::builder().discover(false).credentials(Credentials::token_file(&file));
    let client = client.connect_lazy(cluster.endpoints()).expect("nothing is asked for yet");
    assert!(client.get("/app/a").await.is_err());
    std::fs::write(&file, token).expect("written");
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    assert_eq!(client.get("/app/a").await.expect("the file is read again").expect("it is there").value, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_says_who_calls() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let app = ["--user", "app:wonder"];
    let as_app = |arguments: &[&str]| oarlock.text(&[&app[..], arguments].concat());
    as_app(&["put", "/app/a", "1"]);
    operator.enable().await;
    let told = oarlock.fails(REFUSED, &["get", "/app/a"]);
    assert!(told.contains("--user") && told.contains("OARLOCK_USER"), "{told}");
    let told = oarlock.fails(REFUSED, &["--user", "app:hunter2", "get", "/app/a"]);
    assert!(told.contains("\"app\"") && !told.contains("hunter2"), "{told}");
    let told = oarlock.fails(2, &["--user", "app", "get", "/app/a"]);
    assert!(told.contains("--password-file"), "{told}");

    let directory = tempfile::tempdir().expect("made");
    let file = directory.path().join("password");
    std::fs::write(&file, "wonder\n").expect("written");
    let ran = oarlock
        .command(&["get", "/app/a"])
        .env("OARLOCK_USER", "app")
        .env("OARLOCK_PASSWORD_FILE", &file)
        .output()
        .expect("it runs");
    assert_eq!(ran.stdout, b"1\n", "{ran:?}");
    assert_eq!(as_app(&["ls", "/app/"]), "/app/a\t1");
    assert_eq!(as_app(&["lock", "/app/lock", "--", "echo", "held"]), "held");
    assert_eq!(as_app(&["ephemeral", "/app/e", "x", "--", "echo", "there"]), "there");
    as_app(&["queue", "put", "/app/queue", "work"]);
    assert!(as_app(&["status"]).contains("n1"));
    for work in [&["put"][..], &["put", "--mode=stream"], &["put", "--api=etcd"]] {
        let load = ["--prefix=/app/bench/", "--clients=4", "--warm-up=0s", "--duration=300ms"];
        let report = oarlock.json(&[&app[..], &["bench"], work, &load].concat());
        assert!(report["errors"] == 0 && report["operations"].as_u64() > Some(0), "{report}");
    }
    let denied = oarlock.fails(REFUSED, &[&app[..], &["compact"]].concat());
    assert!(denied.contains("permission denied"), "{denied}");
    let saved = directory.path().join("saved").display().to_string();
    oarlock.text(&["--user=root", "--password=secret", "snapshot", "save", &saved]);

    let told = oarlock.fails(REFUSED, &["upgrade", "hold"]);
    assert!(told.contains("--user"), "{told}");
    let denied = oarlock.fails(REFUSED, &[&app[..], &["upgrade", "hold"]].concat());
    assert!(denied.contains("permission denied"), "{denied}");
    oarlock.text(&["--user=root:secret", "upgrade", "hold"]);
    oarlock.text(&["--user=root:secret", "upgrade", "resume"]);

    let config = directory.path().join("agent.toml");
    let service = "[[service]]\nname = \"web\"\ninstance = \"1\"\naddress = \"127.0.0.1\"\n";
    std::fs::write(&config, service).expect("written");
    let config = config.display().to_string();
    let mut agent =
        oarlock.start(&mut oarlock.command(&["--user", "root:secret", "agent", "--config", &config]));
    eventually("the agent registers its service", async || {
        oarlock.text(&["--user", "root:secret", "service", "ls"]).contains("web")
    })
    .await;
    agent.kill().expect("it runs");
    agent.wait().expect("it ended");
}

/// Starts a member that is to join. Returns its exit code and log if it exits within `patience`.
async fn join(cluster: &Cluster, flags: &[&str], patience: Duration) -> Option<(Option<i32>, String)> {
    let ports = free_ports(2);
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let log = cluster.directory().join(format!("joining-{}.log", ports[0]));
    let mut process = Command::new(binary("oarlockd"))
        .args(["--name", "n2", "--join", &cluster.members[0].client_url()])
        .args(["--data-dir", &cluster.directory().join(format!("n{}", ports[0])).to_string_lossy()])
        .args(["--listen-client-urls", &url(ports[0]), "--listen-peer-urls", &url(ports[1])])
        .args(flags)
        .stdin(Stdio::null())
        .stderr(std::fs::File::create(&log).expect("the directory is writable"))
        .spawn()
        .expect("oarlockd is built before the tests run (make test)");
    let deadline = Instant::now() + patience;
    let mut ended = None;
    while ended.is_none() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let exit = process.try_wait().expect("our own child");
        let logged = std::fs::read_to_string(&log).expect("a log");
        if let Some(status) = exit {
            return Some((status.code(), logged));
        }
        ended = logged.contains("serving clients").then_some((None, logged));
    }
    process.kill().expect("it runs");
    process.wait().expect("it ended");
    ended
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_joins_a_cluster_with_authentication_on() {
    let cluster = Cluster::start(1, &["--bcrypt-cost=4"]).await;
    let mut operator = Operator::of(&cluster.members[0]).await;
    operator.enable().await;
    for (flags, told) in [
        (&["--user=root:hunter2"][..], "does not know the user"),
        (&[], "--user"),
        (&["--user=app:wonder"], "permission denied"),
    ] {
        let (code, log) = join(&cluster, flags, PATIENCE).await.expect("it ends");
        assert!(code == Some(1) && log.contains(told) && !log.contains("hunter2"), "{flags:?}: {log}");
    }
    let file = cluster.directory().join("password");
    std::fs::write(&file, "secret\n").expect("written");
    let file = format!("--password-file={}", file.display());
    let (code, log) = join(&cluster, &["--user=root", &file], PATIENCE).await.expect("it serves");
    assert_eq!(code, None, "{log}");
}
