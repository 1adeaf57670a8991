//! The console behind a real nginx: with `deploy/nginx/console.conf`, and with the settings that people try first.

use super::{connect, enable_authentication};
use oarlock_test_cluster::{Certificates, Cluster, PATIENCE, eventually, free_ports};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const NGINX: &str = "/usr/sbin/nginx";
const EXAMPLE: &str = include_str!("../../../../deploy/nginx/console.conf");

/// An nginx that runs until the test ends, and a browser that visits it.
struct ConsoleProxy {
    process: Child,
    folder: TempDir,
    /// Scheme, host and port in the browser's address bar.
    origin: String,
    /// Flags with which curl reaches this origin.
    flags: Vec<String>,
}

impl ConsoleProxy {
    /// Starts nginx with this content of its block `http`, which listens on the port of `origin`.
    async fn start(servers: &str, origin: &str, certificates: &Certificates) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = kinds.map(|kind| format!("{kind}_temp_path {kind};")).concat();
        let main = "daemon off; master_process off; pid nginx.pid; error_log stderr crit; events {}";
        let file = folder.path().join("nginx.conf");
        std::fs::write(&file, format!("{main} http {{ access_log off; {paths}\n{servers} }}"))
            .expect("written");
        let process =
            Command::new(NGINX).args(["-e", "stderr", "-p"]).arg(folder.path()).arg("-c").arg(file).spawn();
        let port: u16 = origin.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
        let address = format!("console.example:{port}:127.0.0.1");
        let flags = vec!["--resolve".to_owned(), address, "--cacert".to_owned(), certificates.path("ca.crt")];
        let mut proxy =
            Self { process: process.expect("nginx starts"), folder, origin: origin.to_owned(), flags };
        eventually("nginx listens", async || {
            assert_eq!(proxy.process.try_wait().expect("it is a child"), None, "nginx has ended");
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        })
        .await;
        proxy
    }

    /// Returns a call of curl that keeps cookies and follows redirections.
    fn curl(&self, path: &str) -> Command {
        let cookies = self.folder.path().join("cookies");
        let mut curl = Command::new("curl");
        curl.args(["-sSiLN", "-m", &PATIENCE.as_secs().to_string(), "--noproxy", "*"]).args(&self.flags);
        curl.arg("-b").arg(&cookies).arg("-c").arg(&cookies).arg(format!("{}{path}", self.origin));
        curl
    }

    fn get(&self, path: &str) -> String {
        output(&mut self.curl(path))
    }

    /// Posts a form, with the headers that a browser sends.
    fn post(&self, path: &str, form: &str) -> String {
        let mut curl = self.curl(path);
        if self.origin.starts_with("https") {
            curl.args(["-H", "sec-fetch-site: same-origin"]);
        }
        output(curl.args(["-H", &format!("origin: {}", self.origin), "-d", form]))
    }

    /// Returns the first live update of a page.
    fn first_update(&self, path: &str) -> String {
        let mut curl = self.curl(path);
        let curl = curl.args(["-H", "accept: text/event-stream"]).stdout(Stdio::piped());
        let mut stream = super::ConsoleClient(curl.spawn().expect("curl is there"));
        let lines = BufReader::new(stream.0.stdout.take().expect("it is piped")).lines();
        let mut head = String::new();
        for line in lines.map_while(Result::ok) {
            if line.starts_with("data:") {
                return line;
            }
            head += &line;
        }
        panic!("no update came: {head}");
    }
}

impl Drop for ConsoleProxy {
    fn drop(&mut self) {
        // nginx has ended already if it has refused its settings.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn output(curl: &mut Command) -> String {
    let output = curl.output().expect("curl is there");
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn has_nginx() -> bool {
    let exists = Path::new(NGINX).exists();
    if !exists {
        oarlock_skip::skip("nginx", "deploy/setup.sh --tests installs it");
    }
    exists
}

/// Starts nginx with the example, which gets the test's addresses and files. The first member of its list is down.
async fn start_example(
    example: &str,
    cluster: &Cluster,
    certificates: &Certificates,
    user: &str,
) -> ConsoleProxy {
    let ports = free_ports(2);
    let mut servers = example.to_owned();
    for (old, new) in [
        ("10.0.0.1:2379", format!("127.0.0.1:{}", ports[1])),
        ("10.0.0.2:2379", format!("127.0.0.1:{}", cluster.members[0].options.client_port)),
        ("10.0.0.3:2379", format!("127.0.0.1:{}", ports[1])),
        ("listen 443", format!("listen 127.0.0.1:{}", ports[0])),
        ("/etc/nginx/oarlock/site", certificates.path("member-site")),
        ("/etc/nginx/oarlock/ca", certificates.path("ca")),
        ("/etc/nginx/oarlock/console-proxy", certificates.path(&format!("user-{user}"))),
    ] {
        assert!(servers.contains(old), "the example has no {old}");
        servers = servers.replace(old, &new);
    }
    ConsoleProxy::start(&servers, &format!("https://console.example:{}", ports[0]), certificates).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn the_example_serves_members_that_demand_certificates() {
    if !has_nginx() {
        return;
    }
    let certificates = Certificates::make(&["root", "app", "console-proxy"]);
    certificates.add(&["--member", "site=console.example"]);
    let flags = [certificates.of_all(), vec!["--bcrypt-cost=4".to_owned()]].concat();
    let cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    crate::scene::Operator::of(&cluster.members[0]).await;

    let proxy = start_example(EXAMPLE, &cluster, &certificates, "console-proxy").await;
    let page = proxy.get("/");
    assert!(page.contains("401 Unauthorized") && page.contains("name=\"password\""), "{page}");
    let page = proxy.post("/console/login", "user=root&password=root");
    assert!(page.contains("__Host-oarlock-") && page.contains("<bdi>root</bdi><button>Log out"), "{page}");
    assert!(proxy.first_update("/console/keys").contains("content"));
    assert!(proxy.get("/version").contains("404 Not Found"), "the APIs are not forwarded");

    let below = EXAMPLE
        .replace("location /console/", "location /oarlock/console/")
        .replace("X-Forwarded-Prefix \"\"", "X-Forwarded-Prefix /oarlock");
    let shared = start_example(&below, &cluster, &certificates, "app").await;
    let page = shared.get("/oarlock/console/locks");
    assert!(page.contains("You act as <b><bdi>app</bdi></b>, the user of the proxy"), "{page}");
    assert!(shared.get("/oarlock/console/login").contains("action=\"/oarlock/console/login\""));
    let page = shared.post("/oarlock/console/login", "user=root&password=root&next=/oarlock/console/keys");
    assert!(page.contains("<h1>Keys</h1>") && !page.contains("You act as"), "{page}");
    let update = shared.first_update("/oarlock/console/keys");
    for markup in [page, update] {
        assert!(markup.contains("\"/oarlock/console/keys") && !markup.contains("\"/console/"), "{markup}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus, nginx or Python"]
async fn proxy_pass_alone_works_with_tls_and_with_a_listed_origin() {
    if !has_nginx() {
        return;
    }
    let certificates = Certificates::make(&[]);
    certificates.add(&["--member", "site=console.example"]);
    let ports = free_ports(4);
    let origin = |scheme: &str, at: usize| format!("{scheme}://console.example:{}", ports[at]);
    let listed = format!("--console-origins={},{}", origin("http", 1), origin("http", 2));
    let cluster = Cluster::start(1, &["--bcrypt-cost=4", &listed]).await;
    connect(&cluster, "").await.put("/k", "v").await.expect("a key is written");
    enable_authentication(&cluster).await;
    let member = &cluster.members[0];
    let site = certificates.path("member-site");
    let tls = format!(" ssl; ssl_certificate {site}.crt; ssl_certificate_key {site}.key");
    let start = async |scheme: &str, at: usize, listen: &str, location: &str| {
        let location = format!("location / {{ proxy_pass {}; {location} }}", member.client_url());
        let server = format!("server {{ listen 127.0.0.1:{}{listen}; {location} }}", ports[at]);
        ConsoleProxy::start(&server, &origin(scheme, at), &certificates).await
    };
    for (proxy, cookie) in [
        (start("https", 0, &tls, "").await, "; Path=/; Secure;"),
        (start("http", 1, "", "").await, "; Path=/console/;"),
        (start("http", 2, "", "proxy_set_header Host $http_host;").await, "; Path=/console/;"),
    ] {
        let page = proxy.post("/console/login", "user=root&password=root");
        assert!(page.contains(cookie) && page.contains("Log out"), "{}: {page}", proxy.origin);
        assert!(proxy.first_update("/console/keys?key=/k").contains("<span>v</span>"));
        assert!(proxy.post("/console/logout", "").contains("name=\"password\""));
    }

    // Another port of a listed host is another program.
    let page = start("http", 3, "", "").await.post("/console/login", "user=root&password=root");
    let advice = format!("--console-origins={}", origin("http", 3));
    assert!(page.contains("403 Forbidden") && page.contains(&advice), "{page}");
    assert!(member.is_ready().await, "the APIs stay open under the member's address");
    for prefix in ["//other.example", "/a/../..", "/a;b", "https://other.example"] {
        let header = [format!("x-forwarded-prefix: {prefix}")];
        let response = member.http("GET", "/console", &header, "").await.expect("it answers");
        assert!(response.contains("location: /console/\r\n"), "{response}");
    }
}
