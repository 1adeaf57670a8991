//! A real nginx with rendered upstreams.

use super::RenderFixture;
use nix::sys::signal::Signal;
use oarlock_client::registry::{Instance, Registration};
use oarlock_test_cluster::{PATIENCE, ServerProcess, free_ports};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

const NGINX: &str = "/usr/sbin/nginx";
/// The upstreams of the guide, and a location that names those that nginx has loaded.
const TEMPLATE: &str = r#"upstream web {
{% for instance in service("web") %}
  server {{ instance.endpoint }} weight={{ instance.weight }};
{% endfor %}
}
server {
  listen 127.0.0.1:PORT;
  location / { proxy_pass http://web; }
  location /loaded { return 200 {{ service("web") | map(attribute="name") | join(" ") | nginx }}; }
}
"#;

/// An nginx that ends with its workers when it is dropped.
struct NginxProcess(ServerProcess);

impl Drop for NginxProcess {
    fn drop(&mut self) {
        self.0.signal(Signal::SIGTERM);
        let deadline = Instant::now() + PATIENCE;
        while self.0.exit_status().is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// A registered web server that answers with its name.
struct WebInstance {
    registration: Registration,
    server: JoinHandle<std::io::Result<()>>,
}

impl WebInstance {
    async fn start(fixture: &RenderFixture, name: &'static str) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let record = Instance::new("127.0.0.1", listener.local_addr().expect("it is bound").port());
        let routes = axum::Router::new().fallback(move || async move { name });
        let server = tokio::spawn(axum::serve(listener, routes).into_future());
        let registration = fixture.client.registry().register("web", name, record).start().await;
        Self { registration: registration.expect("registered"), server }
    }
}

/// Returns the body of a response with the status 200, or else what has happened.
fn get(port: u16, path: &str) -> Result<String, String> {
    let exchange = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = exchange().map_err(|error| error.to_string())?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_owned()),
        Some(_) | None => Err(response),
    }
}

/// Waits until nginx has loaded these instances, and prints how long that took.
async fn wait_until_loaded(fixture: &RenderFixture, port: u16, names: &str) {
    let begun = Instant::now();
    fixture.wait_for("out", |_| get(port, "/loaded").as_deref() == Ok(names)).await;
    println!("nginx has loaded {names:?} after {:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn no_request_fails_while_instances_come_and_go_and_members_are_killed() {
    if !std::path::Path::new(NGINX).exists() {
        oarlock_skip::skip("nginx", "deploy/setup.sh --tests installs it");
        return;
    }
    let mut fixture = RenderFixture::start(3).await;
    let port = free_ports(1)[0];
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let main =
        format!("daemon off; pid nginx.pid; events {{}} http {{ access_log off; {temporary} include out; }}");
    fixture.write("nginx.conf", main);
    let nginx = format!("{NGINX} -e stderr -p {}", fixture.directory.path().display());
    let check = format!(
        r#"sed "s|include out|include $OARLOCK_NEW_FILE|" nginx.conf >check.conf && {nginx} -c check.conf -qt"#
    );
    let reload = format!("{nginx} -c nginx.conf -s reload");
    let mut instance = WebInstance::start(&fixture, "a").await;
    let template = TEMPLATE.replace("PORT", &port.to_string());
    fixture.rendered(&template);
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {nginx} -c nginx.conf")]);
    let mut server = NginxProcess(ServerProcess::new(fixture.path("nginx.log")));
    server.0.start(command, |mut command| command.spawn()).expect("nginx starts");
    wait_until_loaded(&fixture, port, "a").await;
    let _render = fixture.follow(&template, &["--check", &check, "--reload", &reload, "--timeout", "3s"]);

    let (keep_asking, asking) = channel::<()>();
    let visitor = std::thread::spawn(move || {
        let mut responses = Vec::new();
        // Not a timeout: this is the pause between two requests.
        while asking.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Timeout) {
            responses.push(get(port, "/"));
        }
        responses
    });
    for (old, new) in [("a", "b"), ("b", "c"), ("c", "d")] {
        if new == "c" {
            let leader = fixture.cluster.leader().await;
            fixture.cluster.members[leader].kill();
            println!("the cluster's leader is killed");
        }
        let leaving = std::mem::replace(&mut instance, WebInstance::start(&fixture, new).await);
        wait_until_loaded(&fixture, port, &format!("{old} {new}")).await;
        leaving.registration.deregister().await.expect("deregistered");
        wait_until_loaded(&fixture, port, new).await;
        leaving.server.abort();
    }

    let last_file = fixture.read("out");
    let logged = fixture.read("log").len();
    fixture.cluster.members.iter_mut().for_each(oarlock_test_cluster::MemberProcess::kill);
    fixture.wait_for("log", |log| log.get(logged..).is_some_and(|new| new.contains("stays as it is"))).await;
    assert_eq!(fixture.read("out"), last_file);
    assert_eq!(get(port, "/").as_deref(), Ok("d"));
    drop(keep_asking);
    let responses = visitor.join().expect("the visitor does not panic");
    let failures: Vec<_> = responses.iter().filter(|response| response.is_err()).collect();
    println!("{} of {} requests have failed", failures.len(), responses.len());
    assert!(!responses.is_empty() && failures.is_empty(), "{failures:?}\n{}", server.0.log());
}
