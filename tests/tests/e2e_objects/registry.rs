//! Tests service discovery with real processes: registrants that are killed, failing checks, an unreachable cluster,
//! and a gRPC channel that is balanced over the remaining instances.

use nix::sys::signal::Signal;
use oarlock_client::registry::{Check, Instance, Registration, RegistrationState, Resolver};
use oarlock_client::{Client, Error};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, NEVER, Oarlock, eventually, eventually_blocking, free_ports, send_signal,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::Child;
use std::time::{Duration, Instant};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

const NOT_FOUND: i32 = 3;
const CONDITION: i32 = 4;

async fn client(cluster: &Cluster) -> Client {
    Client::connect(cluster.endpoints()).await.expect("it serves")
}

async fn resolver(client: &Client, service: &str) -> Resolver {
    client.registry().resolver(service).start().await.expect("it resolves")
}

/// Returns the names of the instances that clients may use.
fn usable(resolver: &Resolver) -> Vec<String> {
    resolver.usable().into_iter().map(|listed| listed.id).collect()
}

/// Accepts the connections of a TCP check. Otherwise they would fill the socket's backlog, and the check would fail.
fn accept_checks(listener: std::net::TcpListener) {
    listener.set_nonblocking(true).expect("it is a socket");
    let listener = tokio::net::TcpListener::from_std(listener).expect("there is a runtime");
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
}

/// A process that keeps an instance registered. Dropping it kills the process.
struct Registrant {
    child: Child,
    session: u64,
}

impl Registrant {
    /// Starts the process, and waits until it has registered the instance.
    fn start(oarlock: &Oarlock, instance: &str, flags: &[&str]) -> Self {
        let words = [&["--output", "json", "service", "register", "web", instance], flags].concat();
        let mut child = oarlock.start(&mut oarlock.command(&words));
        let mut line = String::new();
        let out = child.stdout.take().expect("it was asked for");
        BufReader::new(out).read_line(&mut line).expect("it prints a line");
        let document: Value = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{line:?}: {error}"));
        let session = document["session"].as_str().and_then(|id| id.parse().ok()).expect("an id");
        Self { child, session }
    }

    fn signal(&self, signal: Signal) {
        send_signal(self.child.id(), signal);
    }

    fn exit_code(&mut self) -> Option<i32> {
        eventually_blocking("the registrant exits", || {
            self.child.try_wait().expect("it is a child").is_some()
        });
        self.child.wait().expect("it has exited").code()
    }
}

impl Drop for Registrant {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine"]
async fn a_registrant_that_dies_is_gone_within_its_timeout() {
    let cluster = Cluster::start(3, &[]).await;
    let resolver = resolver(&client(&cluster).await, "web").await;
    let registrant = Registrant::start(&Oarlock::new(&cluster.endpoints()), "1", &["--ttl", "2s"]);
    eventually("it is resolved", async || usable(&resolver) == ["1"]).await;

    registrant.signal(Signal::SIGKILL);
    let took = eventually("it is gone", async || usable(&resolver).is_empty()).await;
    // This allows for the timeout and the leader's interval of checks, but the instance must not vanish at once.
    assert!(took > Duration::from_secs(1) && took < Duration::from_secs(6), "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_registrant_expires_and_a_stopped_one_deregisters() {
    let cluster = Cluster::start(3, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = client(&cluster).await;
    let resolver = resolver(&client, "web").await;
    assert!(resolver.pick().is_none(), "nobody is there yet");
    let flags = |ttl| ["--ttl", ttl, "--port", "8080", "--zone", "a", "--tag", "v2", "--drain", "0s"];
    let mut first = Registrant::start(&oarlock, "1", &flags("3s"));
    let mut second = Registrant::start(&oarlock, "2", &flags("1h"));
    eventually("both are resolved", async || usable(&resolver) == ["1", "2"]).await;
    let picked = resolver.pick().expect("two are there");
    assert_eq!((picked.authority().as_str(), picked.record().zone.as_str()), ("127.0.0.1:8080", "a"));
    let listed = oarlock.json(&["service", "ls"]);
    assert_eq!((&listed["service"], listed["usable"].as_u64()), (&"web".into(), Some(2)));
    assert_eq!(oarlock.json_lines(&["service", "resolve", "web", "--tag", "v2"]).len(), 2);
    oarlock.fails(NOT_FOUND, &["service", "resolve", "web", "--tag", "v3"]);

    first.signal(Signal::SIGKILL);
    eventually("the killed one is gone", async || usable(&resolver) == ["2"]).await;
    assert_eq!(first.exit_code(), None, "it ended by the signal");

    second.signal(Signal::SIGTERM);
    eventually("the stopped one is gone", async || resolver.table().instances.is_empty()).await;
    assert_eq!(second.exit_code(), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_and_operators_decide_who_is_resolved() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = client(&cluster).await;
    let resolver = resolver(&client, "web").await;
    let listener = std::net::TcpListener::bind(("127.0.0.1", free_ports(1)[0])).expect("a free port");
    let address = listener.local_addr().expect("bound");
    let check = format!("tcp={address}");
    let _checked = Registrant::start(&oarlock, "1", &["--check", &check, "--check-every", "100ms"]);
    eventually("its check passes", async || usable(&resolver) == ["1"]).await;
    drop(listener);
    eventually("its check fails", async || usable(&resolver).is_empty()).await;
    oarlock.fails(NOT_FOUND, &["service", "resolve", "web"]);
    let all = oarlock.json(&["service", "resolve", "web", "--all"]);
    assert_eq!(all["health"], "critical");
    assert!(all["health_reason"].as_str().is_some_and(|reason| reason.contains("refused")), "{all}");
    accept_checks(std::net::TcpListener::bind(address).expect("the port is free again"));
    eventually("its check passes again", async || usable(&resolver) == ["1"]).await;

    // An override by an operator must win over all checks until it is removed.
    let said = oarlock.json(&["service", "health", "web", "1", "draining", "--reason", "maintenance"]);
    assert_eq!((&said["health"], &said["before"]), (&"draining".into(), &"passing".into()));
    eventually("it drains", async || usable(&resolver).is_empty()).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(resolver.table().instances[0].record.health_reason, "maintenance");
    oarlock.text(&["service", "health", "web", "1", "passing"]);
    eventually("it is used again", async || usable(&resolver) == ["1"]).await;

    // Reports keep a `ttl` check passing. Without reports, the check must fail.
    let _reported = Registrant::start(&oarlock, "2", &["--check", "ttl=1500ms"]);
    assert_eq!(usable(&resolver), ["1"], "nothing was reported yet");
    eventually("it reports", async || {
        oarlock.text(&["service", "health", "web", "2", "passing"]);
        usable(&resolver) == ["1", "2"]
    })
    .await;
    eventually("it is silent", async || usable(&resolver) == ["1"]).await;
    oarlock.fails(NOT_FOUND, &["service", "health", "web", "3", "passing"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn of_two_that_register_the_same_the_later_one_stays() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = client(&cluster).await;
    let mut first = Registrant::start(&oarlock, "1", &["--port", "1"]);
    let mut second = Registrant::start(&oarlock, "1", &["--port", "2"]);
    assert_eq!(first.exit_code(), Some(CONDITION), "it was taken over");
    let record = oarlock.json(&["service", "resolve", "web"]);
    assert_eq!((&record["port"], &record["instance"]), (&2.into(), &"1".into()));

    // If an operator closes the session, the client must open another one and register the same record again.
    oarlock.text(&["session", "close", &second.session.to_string()]);
    let resolver = resolver(&client, "web").await;
    eventually("it registers again", async || usable(&resolver) == ["1"]).await;
    let key = client.get("/oarlock/services/web/1").await.expect("it serves").expect("registered");
    assert_ne!(key.owner, second.session);

    oarlock.text(&["service", "deregister", "web", "1"]);
    assert_eq!(second.exit_code(), Some(CONDITION), "it was removed");
    oarlock.fails(NOT_FOUND, &["service", "deregister", "web", "1"]);
    eventually("nobody registers it again", async || usable(&resolver).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_runs_while_it_is_registered_and_drains_before_it_stops() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = client(&cluster).await;
    let resolver = resolver(&client, "web").await;
    // The command creates the file when it is told to stop, and exits when the file is gone.
    let script = r#"trap 'touch "$0"; while [ -e "$0" ]; do sleep 0.05; done; exit 7' TERM; while :; do sleep 0.05; done"#;
    let stopping = cluster.directory().join("stopping");
    let flags =
        ["--drain", "1s", "--grace", "1h", "--", "sh", "-c", script, stopping.to_str().expect("it is text")];
    let mut registrant = Registrant::start(&oarlock, "1", &flags);
    eventually("it is there", async || usable(&resolver) == ["1"]).await;
    let begun = Instant::now();
    registrant.signal(Signal::SIGTERM);
    eventually("the command is told to stop", async || stopping.exists()).await;
    assert!(begun.elapsed() >= Duration::from_secs(1), "it has drained for {:?}", begun.elapsed());
    eventually("it drains", async || usable(&resolver).is_empty()).await;
    assert_eq!(resolver.table().instances.len(), 1, "it finishes what it has");
    std::fs::remove_file(&stopping).expect("the command has created it");
    assert_eq!(registrant.exit_code(), Some(7), "the command's own code");
    eventually("it is gone", async || resolver.table().instances.is_empty()).await;
    let quick = oarlock.run(&["service", "register", "web", "2", "--", "sh", "-c", "exit 5"]);
    assert_eq!(quick.code, 5, "{quick:?}");
    oarlock.fails(2, &["service", "register", "Web", "1"]);
    oarlock.fails(2, &["service", "register", "web", "1", "--check", "udp=x"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_resolver_keeps_answering_while_the_cluster_is_away() {
    let cluster = Cluster::start(3, &[DEFAULT_ELECTIONS]).await;
    let client = client(&cluster).await;
    let file = cluster.directory().join("web.json");
    let register = client.registry().register("web", "1", Instance::new("127.0.0.1", 80));
    let registration = register.timeout(Duration::from_secs(2)).start().await.expect("it registers");
    let builder = client.registry().resolver("web").persist(file.clone());
    let resolver = builder.start().await.expect("it resolves");
    eventually("it is there", async || usable(&resolver) == ["1"]).await;
    eventually("the table is saved", async || std::fs::read(&file).is_ok_and(|text| text.len() > 100)).await;

    cluster.members.iter().for_each(|member| member.pause());
    // Wait for longer than the session timeout and all timeouts of the watch.
    let away = Instant::now();
    eventually("the table is old", async || {
        assert_eq!(resolver.pick().expect("the last known one").id(), "1");
        away.elapsed() >= Duration::from_secs(8) && resolver.age() >= Duration::from_secs(5)
    })
    .await;
    // A program that starts now must use the last known instances.
    let lazy = Client::builder().deadline(Duration::from_secs(2)).connect_lazy(cluster.endpoints());
    let lazy = lazy.expect("URLs");
    let restarted = lazy.registry().resolver("web").persist(file.clone()).start().await;
    let restarted = restarted.expect("the file has a table");
    assert_eq!(restarted.pick().expect("remembered").id(), "1");
    assert!(restarted.table().is_remembered && restarted.age() >= Duration::from_secs(5));
    let without = lazy.registry().resolver("web").start().await.err().expect("nobody answers");
    assert!(matches!(without, Error::NotProposed { .. }), "{without:?}");

    cluster.members.iter().for_each(|member| member.resume());
    eventually("the table is confirmed again", async || resolver.age() < Duration::from_secs(3)).await;
    // Finally, the instance must be registered, whether or not its session has survived.
    let is_registered = || matches!(registration.state(), RegistrationState::Registered { .. });
    eventually("it is registered", async || is_registered() && usable(&resolver) == ["1"]).await;
    eventually("the restarted one follows", async || !restarted.table().is_remembered).await;
    registration.set_weight(7).await.expect("it serves");
    for resolver in [&resolver, &restarted] {
        let weight = || resolver.usable().first().map(|listed| listed.record.weight);
        eventually("news arrives", async || weight() == Some(7)).await;
    }
    registration.deregister().await.expect("it serves");
    eventually("it is gone", async || resolver.pick().is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn an_agent_keeps_several_services() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let client = client(&cluster).await;
    let (web, mail) = (resolver(&client, "web").await, resolver(&client, "mail").await);
    let port = std::net::SocketAddr::from(([127, 0, 0, 1], free_ports(1)[0]));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let checked = listener.local_addr().expect("bound");
    accept_checks(listener);
    let config = cluster.directory().join("agent.toml");
    let text = format!(
        "http = \"{port}\"\ndrain = \"100ms\"\n\
         [[service]]\nname = \"web\"\ninstance = \"1\"\naddress = \"10.0.0.7\"\nport = 80\n\
         [[service.check]]\ntcp = \"{checked}\"\nevery = \"100ms\"\n\
         [[service]]\nname = \"mail\"\ninstance = \"1\"\naddress = \"10.0.0.7\"\nport = 25\n\
         [[service.check]]\nttl = \"1h\"\n"
    );
    std::fs::write(&config, &text).expect("the test's directory is writable");
    let path = config.to_string_lossy().into_owned();
    oarlock.text(&["agent", "--config", &path, "--dry-run"]);
    let child = oarlock.start(&mut oarlock.command(&["agent", "--config", &path]));
    let mut agent = Registrant { child, session: 0 };
    eventually("the checked one is used", async || usable(&web) == ["1"]).await;
    eventually("the other one is known", async || mail.table().instances.len() == 1).await;
    assert!(mail.pick().is_none(), "nothing was reported yet");
    assert_eq!(put(port, "/v1/services/mail/1/passing").await, 204);
    eventually("it reported", async || usable(&mail) == ["1"]).await;
    assert_eq!(put(port, "/v1/services/mail/1/critical").await, 204);
    eventually("it reported trouble", async || mail.pick().is_none()).await;
    assert_eq!(put(port, "/v1/services/news/1/passing").await, 404);
    assert_eq!(put(port, "/v1/services/mail/1/fine").await, 400);
    for session in oarlock.json_lines(&["session", "ls"]) {
        oarlock.text(&["session", "close", &session["session"].to_string()]);
    }
    eventually("both are registered again", async || {
        usable(&web) == ["1"] && mail.table().instances.len() == 1
    })
    .await;
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.exit_code(), Some(0));
    eventually("both are gone", async || {
        web.table().instances.is_empty() && mail.table().instances.is_empty()
    })
    .await;
    std::fs::write(&config, text.replace("ttl", "tttl")).expect("writable");
    oarlock.fails(2, &["agent", "--config", &path]);
}

/// Sends an empty PUT request, and returns the status.
async fn put(at: std::net::SocketAddr, path: &str) -> u16 {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut socket = tokio::net::TcpStream::connect(at).await.expect("the agent listens");
    let request =
        format!("PUT {path} HTTP/1.1\r\nhost: {at}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    socket.write_all(request.as_bytes()).await.expect("it reads");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.expect("it answers");
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    status.unwrap_or_else(|| panic!("no status: {answer:?}"))
}

/// A healthy gRPC service whose responses contain the server's name.
struct Named(String);

#[tonic::async_trait]
impl Health for Named {
    type WatchStream = futures::stream::Empty<Result<HealthCheckResponse, Status>>;

    async fn check(&self, _: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        let mut answer = Response::new(HealthCheckResponse { status: ServingStatus::Serving.into() });
        answer.metadata_mut().insert("served-by", self.0.parse().expect("a plain word"));
        Ok(answer)
    }

    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("nobody watches"))
    }
}

/// A gRPC server with a runtime of its own, so that it can be killed without deregistering.
struct Server {
    runtime: Option<tokio::runtime::Runtime>,
    registration: Option<Registration>,
}

impl Server {
    async fn start(endpoints: Vec<String>, name: &str, ttl: Duration) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("the machine has threads");
        let name = name.to_owned();
        let started = runtime.spawn(async move {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let port = listener.local_addr().expect("bound").port();
            let server =
                tonic::transport::Server::builder().add_service(HealthServer::new(Named(name.clone())));
            tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
            let client = Client::connect(endpoints).await.expect("it serves");
            let register = client.registry().register("health", &name, Instance::new("127.0.0.1", port));
            let check = Check::grpc(format!("http://127.0.0.1:{port}"));
            register.check(check).timeout(ttl).start().await.expect("it registers")
        });
        let registration = started.await.expect("no panic");
        Self { runtime: Some(runtime), registration: Some(registration) }
    }

    fn registration(&self) -> &Registration {
        self.registration.as_ref().expect("it lives")
    }

    /// Stops all tasks and closes all sockets at once, without deregistering.
    fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Dropping a runtime waits for its thread, and is not allowed within another runtime.
            std::thread::spawn(move || drop(runtime)).join().expect("no panic");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Calls the service until `stop` is set. Counts the responses of each server, and the calls that failed twice.
async fn call_on(
    channel: tonic::transport::Channel,
    stop: tokio::sync::watch::Receiver<bool>,
    served: std::sync::Arc<std::sync::Mutex<BTreeMap<String, usize>>>,
) -> usize {
    let mut health = HealthClient::new(channel);
    let mut failed = 0;
    while !*stop.borrow() {
        let mut answer = health.check(HealthCheckRequest::default()).await;
        if answer.is_err() {
            // The call was sent to a server that died, which the channel notices a moment later.
            tokio::time::sleep(Duration::from_millis(50)).await;
            answer = health.check(HealthCheckRequest::default()).await;
        }
        match answer {
            Ok(answer) => {
                let by = answer.metadata().get("served-by").expect("every server stamps");
                let by = by.to_str().expect("a plain word").to_owned();
                *served.lock().expect("no panic").entry(by).or_insert(0) += 1;
            }
            Err(status) => {
                eprintln!("failed: {status:?}");
                failed += 1;
            }
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    failed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_balanced_channel_keeps_serving_while_instances_come_go_and_die() {
    let cluster = Cluster::start(3, &[]).await;
    let client = client(&cluster).await;
    let resolver = resolver(&client, "health").await;
    let channel = resolver.channel();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let served = std::sync::Arc::new(std::sync::Mutex::new(BTreeMap::new()));
    // The first calls must wait for the first instance.
    let calls: Vec<_> =
        (0..4).map(|_| tokio::spawn(call_on(channel.clone(), stopped.clone(), served.clone()))).collect();
    let count = |name: &str| served.lock().expect("no panic").get(name).copied().unwrap_or(0);
    let mut a = Server::start(cluster.endpoints(), "a", Duration::from_secs(3)).await;
    let b = Server::start(cluster.endpoints(), "b", NEVER).await;
    eventually("both serve", async || count("a") > 50 && count("b") > 50).await;
    let total = || served.lock().expect("no panic").values().sum::<usize>();

    a.kill();
    let (dead, before) = (count("a"), total());
    eventually("the other one serves", async || total() > before + 200).await;
    assert!(count("a") <= dead + 4, "calls that were answered as it died");

    let c = Server::start(cluster.endpoints(), "c", NEVER).await;
    eventually("the new one serves", async || count("c") > 50).await;
    b.registration().drain().await.expect("it serves");
    eventually("the resolver knows", async || usable(&resolver) == ["c"]).await;
    // The channel learns it a little later than the resolver.
    eventually("the new one serves alone", async || {
        let drained = count("b");
        let before = total();
        eventually("calls go on", async || total() > before + 100).await;
        count("b") == drained
    })
    .await;

    stop.send_replace(true);
    for calls in calls {
        assert_eq!(calls.await.expect("no panic"), 0, "calls failed although they were repeated");
    }
    drop((b, c));
}
