//! Tests the audit log's records of ZooKeeper's clients.

use super::{OPEN, PRIVATE, connect, start};
use oarlock_test_cluster::wait_for_line;
use serde_json::{Value, json};
use zookeeper_client::{Acls, AddWatchMode, Error};

/// File of an audit log.
pub(super) struct AuditFile(tempfile::TempDir);

impl AuditFile {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    pub(super) fn flag(&self) -> String {
        format!("--audit-log={}", self.0.path().join("audit.log").display())
    }

    /// Returns all lines, once one of them contains `last`.
    pub(super) async fn lines_up_to(&self, last: &str) -> Vec<Value> {
        let text = wait_for_line(&self.0.path().join("audit.log"), &[last]).await;
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

fn summaries(lines: &[Value]) -> Vec<Value> {
    lines.iter().map(|line| json!([line["operation"], line["names"], line["outcome"]])).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_listed_znodes_are_recorded_and_never_their_data() {
    let log = AuditFile::new();
    let cluster = start(1, &[&log.flag(), "--audit-znodes=/pay", "--audit-keys=/other"]).await;
    let client = connect(&cluster.members[0]).await;
    for path in ["/other", "/pay"] {
        client.create(path, b"4111-1111", &OPEN).await.expect("it is new");
        client.get_data(path).await.expect("it exists");
        client.set_data(path, b"4111-1111", None).await.expect("it exists");
        client.set_acl(path, &Acls::anyone_all(), None).await.expect("it exists");
    }
    let _watches = (
        client.watch("/other", AddWatchMode::PersistentRecursive).await.expect("a watch"),
        client.watch("/", AddWatchMode::PersistentRecursive).await.expect("a watch"),
    );
    let mut multi = client.new_multi_writer();
    multi.add_delete("/other", None).expect("a valid path");
    multi.add_set_data("/pay", b"", None).expect("a valid path");
    multi.commit().await.expect("both exist");
    client.delete("/pay", None).await.expect("it exists");

    let lines = log.lines_up_to("delete_node").await;
    let pay = json!([{"znode": "/pay"}]);
    let expected = [
        json!(["create_node", pay, "done"]),
        json!(["read_node", pay, "done"]),
        json!(["write_node", pay, "done"]),
        json!(["set_node_acl", pay, "done"]),
        json!(["watch_node", [{"znodes": "/"}], "done"]),
        json!(["node_transaction", [{"znode": "/other"}, {"znode": "/pay"}], "done"]),
        json!(["delete_node", pay, "done"]),
    ];
    assert_eq!(summaries(&lines), expected);
    assert!(lines.iter().all(|line| line["address"] == "127.0.0.1" && !line.to_string().contains("4111-")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forbidden_requests_and_failed_logins_are_recorded_without_authentication() {
    let log = AuditFile::new();
    let cluster = start(1, &[&log.flag()]).await;
    let owner = connect(&cluster.members[0]).await;
    owner.auth("digest", b"alice:hunter2").await.expect("every password is accepted");
    owner.create("/private", b"", &PRIVATE).await.expect("it is new");

    let stranger = connect(&cluster.members[0]).await;
    assert_eq!(stranger.get_data("/missing").await, Err(Error::NoNode));
    assert_eq!(stranger.get_data("/private").await, Err(Error::NoAuth));
    assert_eq!(stranger.set_data("/private", b"", None).await, Err(Error::NoAuth));
    let mut multi = stranger.new_multi_writer();
    multi.add_create("/open", b"", &OPEN).expect("a valid path");
    multi.add_create("/private/child", b"", &OPEN).expect("a valid path");
    multi.commit().await.expect_err("the second is forbidden");
    let mut reads = stranger.new_multi_reader();
    reads.add_get_children("/").expect("a valid path");
    reads.add_get_data("/private").expect("a valid path");
    reads.commit().await.expect("each read has its own result");
    stranger.auth("nonsense", b"hunter2").await.expect_err("no such scheme");

    let lines = log.lines_up_to("zookeeper_login").await;
    let expected = [
        json!(["read_node", [{"znode": "/private"}], "refused"]),
        json!(["write_node", [{"znode": "/private"}], "refused"]),
        json!(["node_transaction", [{"znode": "/open"}, {"znode": "/private/child"}], "refused"]),
        json!(["read_node", [{"znode": "/"}, {"znode": "/private"}], "refused"]),
        json!(["zookeeper_login", [{"scheme": "unknown"}], "refused"]),
    ];
    assert_eq!(summaries(&lines), expected);
    assert!(lines.iter().all(|line| !line.to_string().contains("hunter2")));
}
