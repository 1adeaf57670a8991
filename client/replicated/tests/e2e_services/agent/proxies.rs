//! A real nginx gives up waiting for a payment, at each place where it can stand between the shop and the bank.

use super::bank::SlowBank;
use super::{ShopAgent, wait_until_listening};
use crate::harness::{ServerCluster, own_address, program};
use crate::replicas::called::serve;
use axum::routing::post;
use axum::{Json, Router};
use oarlock_test_cluster::{binary, eventually};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use tempfile::TempDir;
use tokio::process::Child;

const NGINX: &str = "/usr/sbin/nginx";
/// Customers, each of whom pays through the backend of the same name, and the outcomes that the shop must get.
const OUTCOMES: [(&str, &str); 5] = [
    ("idempotent", "200"),
    ("plain", r#""unknown""#),
    ("route-once", r#""unknown""#),
    ("route-repeat", "200"),
    ("before-shim", "200"),
];

/// Proxy with a short timeout.
struct Nginx {
    url: String,
    files: TempDir,
    _process: Child,
}

impl Nginx {
    async fn start(upstream: &str) -> Self {
        let files = tempfile::tempdir().expect("temporary files can be written");
        let address = own_address();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary.map(|kind| format!("{kind}_temp_path {kind};")).concat();
        let settings = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}}
             http {{
               {temporary} log_format short '$request_uri $status'; access_log access.log short;
               server {{ listen {address}; location / {{ proxy_pass {upstream}; proxy_read_timeout 500ms; }} }}
             }}"
        );
        fs::write(files.path().join("nginx.conf"), settings).expect("temporary files can be written");

        let mut command = program(NGINX);
        command.args(["-e", "error.log", "-c", "nginx.conf", "-p"]).arg(files.path());
        let process = command.spawn().expect("util-linux has setpriv");
        wait_until_listening(address).await;
        Self { url: format!("http://{address}"), files, _process: process }
    }

    /// Waits until nginx has logged a response with this end of path and status.
    async fn wait_for_response(&self, words: &str) {
        let log = self.files.path().join("access.log");
        eventually(words, async || fs::read_to_string(&log).is_ok_and(|log| log.contains(words))).await;
    }
}

fn start_shim(cluster: &ServerCluster, name: &str, address: SocketAddr, backend: &str) -> Child {
    let mut command = program(binary("oarlock"));
    command.args(["shim", "--name", name, "--listen", &address.to_string(), "--backend", backend]);
    command.args(["--caller", "shop", "--route", "/pay/route-repeat=repeat"]);
    command.env("OARLOCK_ENDPOINTS", cluster.urls.join(",")).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().expect("util-linux has setpriv")
}

/// Answers as a program that pays, and replies with the outcome.
async fn pay(Json(question): Json<Value>) -> Json<Value> {
    let customer = question["key"].as_str().expect("text");
    Json(match question["responses"].get(0) {
        None => {
            json!({ "calls": [{ "backend": customer, "method": "POST", "path": format!("/pay/{customer}") }] })
        }
        Some(response) if response.get("unknown").is_some() => json!({ "reply": "unknown" }),
        Some(response) => json!({ "reply": response["status"] }),
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus, nginx or Python"]
async fn the_error_of_a_proxy_is_never_the_outcome_of_a_payment() {
    if !Path::new(NGINX).exists() {
        oarlock_skip::skip("nginx", "deploy/setup.sh --tests installs it");
        return;
    }
    let cluster = ServerCluster::start().await;
    let (bank, bank_url) = SlowBank::open().await;
    let [outer_shim, inner_shim] = [own_address(), own_address()];
    let before_bank = Nginx::start(&bank_url).await;
    let before_shim = Nginx::start(&format!("http://{inner_shim}")).await;
    let _outer_shim = start_shim(&cluster, "outer", outer_shim, &before_bank.url);
    let backends = format!(
        "backends.idempotent.idempotent = \"{0}\"\nbackends.plain.plain = \"{0}\"\n\
         backends.route-once.shim = \"http://{outer_shim}\"\nbackends.route-repeat.shim = \"http://{outer_shim}\"\n\
         backends.before-shim.shim = \"{1}\"",
        before_bank.url, before_shim.url
    );
    let program = serve(Router::new().route("/", post(pay))).await;
    let agent = ShopAgent::start(&cluster, own_address(), &program, &backends);
    for (customer, _) in OUTCOMES {
        agent.order(customer, "1").await;
    }

    // The shim behind nginx is down when the agent looks for it.
    before_shim.wait_for_response(" 502").await;
    let _inner_shim = start_shim(&cluster, "inner", inner_shim, &bank_url);
    assert!(!agent.log().contains("there is no shim"), "{}", agent.log());

    for (customer, _) in OUTCOMES {
        let nginx = if customer == "before-shim" { &before_shim } else { &before_bank };
        bank.wait_for_payment(customer).await;
        nginx.wait_for_response(&format!("/pay/{customer} 504")).await;
    }
    bank.answer();

    for (customer, outcome) in OUTCOMES {
        assert_eq!(agent.reply(customer, "1").await, (200, outcome.to_owned()), "{customer}");
        assert_eq!(bank.payments(customer), 1, "{customer}");
    }
}
