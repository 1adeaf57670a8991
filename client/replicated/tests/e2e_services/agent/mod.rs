//! Tests of a shop that runs in the real `oarlock agent`: deployments of its program, and proxies before its bank.

mod bank;
mod deployments;
mod interruptions;
mod proxies;

use crate::harness::{ServerCluster, own_address, program};
use crate::replicas::client::HttpClient;
use http::Method;
use oarlock_test_cluster::{binary, eventually, finished};
use std::fs::{self, File};
use std::net::SocketAddr;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;

/// Agent with one replica of `shop`, whose handler is `buy`.
struct ShopAgent {
    address: SocketAddr,
    process: Child,
    files: TempDir,
}

impl ShopAgent {
    /// Starts an agent. `backends` are lines of its file.
    fn start(cluster: &ServerCluster, address: SocketAddr, url: &str, backends: &str) -> Self {
        let files = tempfile::tempdir().expect("temporary files can be written");
        let settings = format!(
            "session_timeout = \"60s\"\n[[replica]]\nname = \"shop\"\nprogram = \"{url}\"\nhandlers = \"buy\"\n\
             listen = \"{address}\"\npatience = \"200ms\"\n{backends}"
        );
        let path = files.path().join("agent.toml");
        fs::write(&path, settings).expect("temporary files can be written");

        let log = File::create(files.path().join("log")).expect("temporary files can be written");
        let mut command = program(binary("oarlock"));
        command.arg("agent").arg("--config").arg(path).env("OARLOCK_ENDPOINTS", cluster.urls.join(","));
        command.stdout(log.try_clone().expect("a file can be opened twice")).stderr(log);
        Self { address, process: command.spawn().expect("util-linux has setpriv"), files }
    }

    /// Sends an order of a customer until it is stored.
    async fn order(&self, customer: &str, id: &str) {
        let path = format!("/buy/{customer}");
        eventually("the order is stored", async || {
            let answer = HttpClient::new().ask(Method::POST, self.address, &path, id, "").await;
            answer.is_some_and(|(status, _)| status != 503)
        })
        .await;
    }

    /// Returns status and body of the reply to an order, as soon as there is one.
    async fn reply(&self, customer: &str, id: &str) -> (u16, String) {
        HttpClient::new().reply(&[self.address], &format!("/buy/{customer}"), id, "").await
    }

    fn log(&self) -> String {
        fs::read_to_string(self.files.path().join("log")).expect("the log is text")
    }
}

async fn wait_until_listening(address: SocketAddr) {
    eventually("the server listens", async || TcpStream::connect(address).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn an_agent_whose_replica_has_stopped_ends_with_an_error() {
    let cluster = ServerCluster::start().await;
    let address = own_address();
    let _other_program = TcpListener::bind(address).await.expect("the address is free");

    let mut agent = ShopAgent::start(&cluster, address, &format!("http://{}", own_address()), "");
    let status = finished("the agent ends", agent.process.wait()).await.expect("it is our child");
    assert_eq!(status.code(), Some(1));
    assert!(agent.log().contains("the replica shop has stopped: cannot listen"), "{}", agent.log());
}
