//! Tests clients, commands and members that log in, with real processes.

use futures::StreamExt;
use oarlock_client::{Client, Credentials, Error, Session, WatchItem, prefix};
use oarlock_proto::etcd::authpb::{Permission, permission::Type};
use oarlock_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use oarlock_test_cluster::{
    Cluster, MemberProcess, NEVER, Oarlock, PATIENCE, ServerProcess, binary, eventually, finished,
    free_ports, wait_for_value,
};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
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
    Client::builder().deadline(PATIENCE).credentials(credentials).connect(cluster.endpoints()).await
}

/// Waits until the cluster has confirmed a keep-alive that the session sends after this call.
pub(super) async fn wait_for_renewal(session: &Session) {
    // Not a timeout: no earlier keep-alive can promise more.
    let limit_without_renewal = tokio::time::Instant::now() + session.timeout();
    eventually("the session is renewed", async || session.valid_until() > limit_without_renewal).await;
}

/// Progress of clients that each increment a key.
#[derive(Default)]
struct Increments {
    counts: [AtomicI64; 9],
    is_over: AtomicBool,
}

impl Increments {
    /// Increments the key of one client until the test is over, and returns the number of increments.
    async fn run<F>(&self, client: usize, add: impl Fn() -> F) -> i64
    where
        F: Future<Output = oarlock_client::Result<i64>>,
    {
        let mut times = 0;
        while !self.is_over.load(Relaxed) {
            times += 1;
            assert_eq!(add().await.expect("no write fails"), times, "each happens once");
            self.counts[client].store(times, Relaxed);
        }
        times
    }

    async fn wait_for_progress(&self) {
        for count in &self.counts {
            let before = count.load(Relaxed);
            eventually("each client writes", async || count.load(Relaxed) >= before + 4).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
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
    let increments = Arc::new(Increments::default());
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..6 {
        let client = connect(&cluster, app()).await.expect("it listens");
        let increments = increments.clone();
        let key = format!("/app/calls/{number}");
        writers.spawn(
            async move { increments.run(number, || async { client.add(key.clone(), 1).await }).await },
        );
    }
    for number in 6..9 {
        let session = client.session().open().await.expect("it opens");
        let increments = increments.clone();
        let key = format!("/app/sessions/{number}");
        writers.spawn(
            async move { increments.run(number, || async { session.add(key.clone(), 1).await }).await },
        );
    }
    // This client sends no requests of its own, but must notice that it has to log in.
    let idle = client.session().open().await.expect("it opens");
    idle.put_ephemeral("/app/idle", "here").await.expect("nobody is asked yet");
    let hold = idle.mutex("/app/lock").acquire().await.expect("it is free");

    for _ in 0..3 {
        operator.enable().await;
        increments.wait_for_progress().await;
        wait_for_renewal(&idle).await;
        operator.disable().await;
        increments.wait_for_progress().await;
    }
    operator.enable().await;
    increments.is_over.store(true, Relaxed);
    let counts = writers.join_all().await;
    client.put("/app/last", "").await.expect("it is known");
    assert_eq!(watching.await.expect("it saw the end"), counts.iter().sum::<i64>(), "each change once");
    let here = client.get("/app/idle").await.expect("it is known").expect("its session lives");
    assert_eq!(here.owner, idle.id());
    assert!(client.check_token(&hold.guard()).await.expect("it is known"), "the lock is still held");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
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
        // With this deadline, a client that tried again would never return.
        let connecting =
            Client::builder().deadline(NEVER).credentials(credentials).connect(cluster.endpoints());
        let error = finished(told, connecting).await.err().expect(told);
        assert!(matches!(error, Error::Rejected { .. }) && error.to_string().contains(told), "{error:?}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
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
    let read = wait_for_value(async || client.get("/app/a").await, Result::is_ok).await;
    assert_eq!(read.expect("the file is read again").expect("it is there").value, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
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
        // A run in which no operation has ended shows nothing.
        let bench = async || oarlock.json(&[&app[..], &["bench"], work, &load].concat());
        let report = wait_for_value(bench, |report| report["errors"] != 0 || report["operations"] != 0).await;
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

/// Starts a member that is to join, and waits until it exits or serves clients. Returns its exit code, if it has one, and its log.
async fn join(cluster: &Cluster, flags: &[&str]) -> (Option<i32>, String) {
    let ports = free_ports(2);
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let log = cluster.directory().join(format!("joining-{}.log", ports[0]));
    let mut command = Command::new(binary("oarlockd"));
    command
        .args(["--name", "n2", "--join", &cluster.members[0].client_url()])
        .args(["--data-dir", &cluster.directory().join(format!("n{}", ports[0])).to_string_lossy()])
        .args(["--listen-client-urls", &url(ports[0]), "--listen-peer-urls", &url(ports[1])])
        .args(flags);
    let mut process = ServerProcess::new(log);
    process
        .start(command, |mut command| command.spawn())
        .expect("oarlockd is built before the tests run (make test)");

    let look = async || (process.exit_status(), process.log());
    let (exit, log) =
        wait_for_value(look, |(exit, log)| exit.is_some() || log.contains("serving clients")).await;
    (exit.map(|status| status.code().unwrap_or(-1)), log)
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
        let (code, log) = join(&cluster, flags).await;
        assert!(code == Some(1) && log.contains(told) && !log.contains("hunter2"), "{flags:?}: {log}");
    }
    let file = cluster.directory().join("password");
    std::fs::write(&file, "secret\n").expect("written");
    let file = format!("--password-file={}", file.display());
    let (code, log) = join(&cluster, &["--user=root", &file]).await;
    assert_eq!(code, None, "{log}");
}
