//! Tests the health of a cluster in which reads work and writes do not, because the syncs of the followers hang.

use crate::accidents::{assert_answers, at};
use oarlock_test_cluster::{Cluster, MemberProcess, wait_for_value};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles the library that lets syncs hang, and returns its path. Unlike a FUSE disk, it needs no privileges.
fn build_library(directory: &Path) -> PathBuf {
    let source = directory.join("hanging_sync.c");
    let library = source.with_extension("so");
    std::fs::write(&source, include_str!("hanging_sync.c")).expect("the test's directory is writable");
    let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).status();
    assert!(built.expect("Rust links with cc").success());
    library
}

/// Waits until the response of a member has this status, and contains these words.
async fn wait_for_response(member: &MemberProcess, path: &str, status: u16, words: &str) {
    let status_line = format!("HTTP/1.1 {status}");
    let get = async || member.http_get(path).await.unwrap_or_default();
    wait_for_value(get, |response| response.starts_with(&status_line) && response.contains(words)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn probes_fail_while_no_write_can_be_committed() {
    let mut cluster = Cluster::prepare(3, &[]);
    let directory = cluster.directory().to_owned();
    let library = build_library(&directory);
    cluster.members[0].start();
    for follower in &mut cluster.members[1..] {
        follower.start_with(|mut command| {
            command.env("LD_PRELOAD", &library).current_dir(&directory);
            command
        });
    }
    cluster.wait_risen().await;
    cluster.lead(0).await;
    let oarlock = at(&cluster.members[0]);
    oarlock.retry(&["put", "/k", "before"]).await;

    std::fs::write(directory.join("hang"), "").expect("the test's directory is writable");
    let mut write = oarlock.start(&mut oarlock.command(&["--timeout", "60s", "put", "/waits", "1"]));
    for (member, subject) in cluster.members.iter().zip(["the cluster", "this member", "this member"]) {
        for path in ["/health", "/readyz"] {
            wait_for_response(member, path, 503, &format!("{subject} takes no writes")).await;
        }
        wait_for_response(member, "/livez", 200, "ok").await;
    }
    assert_answers(&cluster.members[0], "before").await;

    std::fs::remove_file(directory.join("hang")).expect("it is there");
    assert!(write.wait().expect("it ends").success());
    for member in &cluster.members {
        wait_for_response(member, "/health", 200, "true").await;
    }
}
