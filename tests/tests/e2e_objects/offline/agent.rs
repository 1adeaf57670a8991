//! Tests the agent's HTTP API for offline use, as programs in other languages call it.

use super::{SALES, entries, lazy_client};
use oarlock_test_cluster::{Cluster, Oarlock, binary, eventually, free_ports};
use serde_json::{Value, json};
use std::process::{Child, Command, Stdio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Agent with the folder `till`. It is killed when this is dropped.
struct OfflineAgent {
    process: Child,
    port: u16,
}

/// Writes an agent's file, and returns its path.
fn write_config(cluster: &Cluster, port: u16) -> String {
    let (path, folder) = (cluster.directory().join(format!("{port}.toml")), cluster.directory().join("till"));
    let text = format!("http = \"127.0.0.1:{port}\"\n[offline]\ndir = {folder:?}\nprefetch = [\"/menu/\"]\n");
    std::fs::write(&path, text).expect("the test's directory is writable");
    path.display().to_string()
}

impl OfflineAgent {
    /// Starts an agent whose files may have this many blocks of 512 bytes.
    async fn start(cluster: &Cluster, blocks: &str) -> Self {
        let port = free_ports(1)[0];
        let mut command = Command::new("sh");
        command.args(["-c", "trap '' XFSZ; ulimit -f \"$1\"; exec \"$0\" agent --config \"$2\""]);
        command.arg(binary("oarlock")).args([blocks, &write_config(cluster, port)]);
        command.env("OARLOCK_ENDPOINTS", cluster.endpoints().join(",")).env("OARLOCK_CONFIG", "/dev/null");
        let process = command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().expect("it is built");
        let agent = Self { process, port };
        let listens = async || tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_ok();
        eventually("the agent listens", listens).await;
        agent
    }

    async fn ask(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let mut socket = tokio::net::TcpStream::connect(("127.0.0.1", self.port)).await.expect("it listens");
        let headers = format!("host: localhost\r\nconnection: close\r\ncontent-length: {}", body.len());
        let request = format!("{method} /v1/offline{path} HTTP/1.1\r\n{headers}\r\n\r\n{body}");
        socket.write_all(request.as_bytes()).await.expect("it reads");
        let mut response = String::new();
        socket.read_to_string(&mut response).await.expect("it responds");
        let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
        let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        (status.expect(&response), serde_json::from_str(body).expect(&response))
    }

    async fn get(&self, path: &str) -> Value {
        self.ask("GET", path, "").await.1
    }

    async fn write(&self, verb: &str, body: Value) -> (u16, Value) {
        self.ask("POST", &format!("/{verb}"), &body.to_string()).await
    }

    async fn all_covered(&self) {
        let accepted = self.get("").await["accepted"].clone();
        eventually("all is covered", async || self.get("").await["covered"] == accepted).await;
    }
}

impl Drop for OfflineAgent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_in_any_language_work_offline_and_survive_a_kill() {
    let mut cluster = Cluster::prepare(1, &[]);
    let agent = OfflineAgent::start(&cluster, "unlimited").await;
    let unknown = json!({ "key": "/menu/tea", "value": null, "age_ms": null, "pending": false });
    assert_eq!(agent.ask("GET", "/get?key=/menu/tea", "").await, (404, unknown));
    let writes = [
        ("enqueue", json!({ "queue": SALES, "value": "2 \"teas\"\n", "name": "sale-1" })),
        ("put", json!({ "key": "/menu/tea & cake", "value_base64": "/wA=" })),
        ("cas", json!({ "key": "/menu/tea & cake", "expected": null, "value": "ours" })),
        ("put", json!({ "key": "/menu/soup", "value": "" })),
        ("delete", json!({ "key": "/menu/soup" })),
    ];
    for ((verb, body), number) in writes.into_iter().zip(1..) {
        assert_eq!(agent.write(verb, body).await, (202, json!({ "number": number })));
    }
    for (verb, body, named) in [
        ("put", json!({ "key": "/k", "value": "1", "expected": "0" }), "no field \"expected\""),
        ("cas", json!({ "key": "/k", "value": "1" }), "lacks the field \"expected\""),
        ("put", json!({ "key": "/k", "value": 1 }), "must be a string"),
        ("put", json!({ "key": "/k", "value_base64": "!" }), "not base64"),
        ("enqueue", json!({ "queue": "/", "value": "1" }), "not 0"),
        ("enqueue", json!([]), "no JSON object"),
    ] {
        let (status, error) = agent.write(verb, body).await;
        assert!(status == 400 && error["message"].as_str().is_some_and(|why| why.contains(named)), "{error}");
    }
    let second = ["agent", "--config", &write_config(&cluster, free_ports(1)[0])];
    let refusal = Oarlock::new(&cluster.endpoints()).fails(1, &second);
    assert!(refusal.contains("till is in use"), "{refusal}");
    drop(agent);

    cluster.members[0].start();
    let agent = OfflineAgent::start(&cluster, "unlimited").await;
    agent.all_covered().await;
    assert_eq!(entries(&cluster, SALES).await, ["2 \"teas\"\n"]);
    eventually("the conflict is reported", async || agent.get("").await["conflicts"] == 1).await;
    let conflict = &agent.get("/conflicts").await[0];
    assert_eq!((&conflict["ours"], &conflict["theirs_base64"]), (&json!("ours"), &json!("/wA=")));
    assert_eq!(agent.ask("DELETE", "/conflicts/3", "").await.0, 202);
    assert_eq!(agent.get("/conflicts").await, json!([]));
    lazy_client(&cluster).put("/menu/tea", "2").await.expect("it serves");
    eventually("the cache follows", async || agent.get("/get?key=/menu/tea").await["value"] == "2").await;
    let listed = agent.get("/list?prefix=/menu/tea%20%26").await;
    assert!(
        listed[0]["value_base64"] == "/wA=" && listed[0]["age_ms"].is_u64() && listed[1].is_null(),
        "{listed}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_writes_and_loses_none_that_it_has_accepted() {
    let mut cluster = Cluster::prepare(1, &[]);
    let sale = |body: &str| json!({ "queue": SALES, "value": body });
    let mut accepted = Vec::new();
    // The second agent opens a folder that is full already.
    for _ in 0..2 {
        let agent = OfflineAgent::start(&cluster, "16").await;
        let (status, refusal) = loop {
            let body = format!("{:01000}", accepted.len());
            match agent.write("enqueue", sale(&body)).await {
                (202, _) if accepted.len() < 100 => accepted.push(body),
                refused => break refused,
            }
        };
        assert!(status == 507 && refusal["error"] == "disk_full" && !accepted.is_empty(), "{refusal}");
    }
    let agent = OfflineAgent::start(&cluster, "16").await;
    cluster.members[0].start();
    agent.all_covered().await;
    accepted.push("y".repeat(1_000));
    assert_eq!(agent.write("enqueue", sale(&"y".repeat(1_000))).await.0, 202, "there is room again");
    agent.all_covered().await;
    assert_eq!(entries(&cluster, SALES).await, accepted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_rejected_write_can_be_discarded_and_later_ones_then_go_on() {
    let cluster = Cluster::start(1, &["--max-request-bytes", "100000"]).await;
    let agent = OfflineAgent::start(&cluster, "unlimited").await;
    agent.write("put", json!({ "key": "/menu/tea", "value": "x".repeat(200_000) })).await;
    agent.write("enqueue", json!({ "queue": SALES, "value": "behind" })).await;
    eventually("the write is named", async || agent.get("").await["rejected"] == 1).await;
    assert_eq!(agent.ask("DELETE", "/rejected/2", "").await.0, 400);
    assert_eq!(agent.ask("DELETE", "/rejected/1", "").await, (200, json!({ "discarded": 1 })));
    assert_eq!(agent.ask("GET", "/get?key=/menu/tea", "").await.0, 404);
    drop(agent);

    let agent = OfflineAgent::start(&cluster, "unlimited").await;
    agent.all_covered().await;
    assert_eq!(entries(&cluster, SALES).await, ["behind"]);
    assert_eq!(agent.get("").await["lost"], Value::Null);
    let nothing = json!({ "skipped": [], "unknown": [], "header_lost": false });
    for path in ["/repair", "/repair?new_cluster=true"] {
        assert_eq!(agent.ask("POST", path, "").await, (200, nothing.clone()));
    }
}
