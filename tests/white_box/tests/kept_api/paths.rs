//! Checks that every HTTP path of earlier releases is still served, with the same method.
//!
//! The router cannot list its paths, so new ones are added to `api/http.txt` by hand.

use crate::releases;
use oarlock_test_cluster::Cluster;
use std::fs;

/// Request body that every path refuses, so that no request changes anything.
const BODY: &str = "no JSON";
/// Record of the instance `/v1/services/web/1`, which the lists mention. It must outlast the test without heartbeats.
const INSTANCE: &str = r#"{"address": "127.0.0.1", "port": 80, "ttl": "24h"}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_path_is_still_served() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.members[0];
    let ask = async |method: &str, path: &str, body: &str| {
        let answer = node.http(method, path, &[], body).await;
        let answer = answer.unwrap_or_else(|| panic!("no answer to {method} {path}"));
        answer.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0)
    };
    let is_served = |status: u16| !matches!(status, 0 | 404 | 405 | 501);
    for (method, path) in
        [("GET", "/no"), ("POST", "/v3/no"), ("GET", "/v3/kv/range"), ("GET", "/v1/services/a/b/c")]
    {
        assert!(!is_served(ask(method, path, BODY).await), "{method} {path} should not be there");
    }
    let (mut asked, mut gone) = (0, Vec::new());
    for release in releases() {
        let list = fs::read_to_string(release.join("api/http.txt")).unwrap_or_default();
        let mut lines: Vec<&str> = list.lines().collect();
        let registered = ask("PUT", "/v1/services/web/1", INSTANCE).await;
        assert!(is_served(registered), "no instance can be registered: {registered}");
        lines.sort_unstable_by(|one, other| other.cmp(one)); // DELETE comes last
        for line in lines {
            let (method, path) = line.split_once(' ').expect("METHOD PATH");
            let status = ask(method, path, BODY).await;
            asked += 1;
            if !is_served(status) {
                gone.push(format!("{}: {line}: {status}", release.display()));
            }
        }
    }
    assert!(asked > 100, "the lists were not found");
    assert!(gone.is_empty(), "no longer served:\n  {}", gone.join("\n  "));
}
