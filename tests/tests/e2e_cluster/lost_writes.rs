//! Tests `oarlock site lost` on the data of a member that a failover has left behind.

use oarlock_client::Client;
use oarlock_client::site::Failover;
use oarlock_test_cluster::{Cluster, Oarlock, PATIENCE, wait_for_sites, wait_for_value};
use serde_json::{Value, json};
use std::time::Duration;

/// Runs `site lost` without any member to ask, and returns the objects that it prints.
fn lost(arguments: &[&str]) -> Vec<Value> {
    let ran = Oarlock::new(&[]).run(&[&["--output", "jsonl", "site", "lost"], arguments].concat());
    assert_eq!(ran.code, 0, "{ran:?}");
    ran.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_writes_that_only_the_old_site_had_are_listed_before_and_after_its_return() {
    let mut cluster = Cluster::start(1, &[]).await;
    let client = Client::builder().deadline(PATIENCE).connect(cluster.endpoints()).await.expect("it serves");
    let second = cluster.add_second_site(&client).await;
    let session = client.session().timeout(PATIENCE).open().await.expect("opened");
    let kept = client.put("/kept", "1").covered().await.expect("both sites serve").revision;
    cluster.members[second].kill();
    client.put("/order", "17").await.expect("written");
    client.delete("/kept").await.expect("deleted");
    let _hold = session.mutex("deploy").acquire().await.expect("free");
    let data_dir = cluster.members[0].options.data_dir.clone();
    let data = data_dir.to_str().expect("UTF-8");
    let refused = Oarlock::new(&[]).run(&["site", "lost", data, "--after-revision", "1"]);
    assert!(refused.code == 2 && refused.err.contains("running member"), "{refused:?}");
    cluster.members[0].kill();

    let writes = lost(&[data, "--after-revision", &kept.to_string()]);
    let essence = |write: &Value| {
        json!([write["revision"], write["change"], write["key"], write["value"], write["lock"]])
    };
    let expected = [
        json!([kept + 1, "put", "/order", "17", null]),
        json!([kept + 2, "delete", "/kept", null, null]),
        json!([kept + 3, "grant_lock", null, null, "deploy"]),
    ];
    assert_eq!(writes.iter().map(essence).collect::<Vec<_>>(), expected);
    assert!(writes.iter().all(|write| write["unix_ms"].as_u64() > Some(1_700_000_000_000)), "{writes:?}");

    cluster.members[second].start();
    let url = cluster.members[second].client_url();
    wait_for_sites(&client, &url, "b1 answers", |_| true).await;
    let at_b = Client::builder().deadline(PATIENCE).discover(false).connect_lazy([url]).expect("a URL");
    at_b.failover(Failover::to("b").pause(Duration::ZERO)).await.expect("site b has a majority");
    cluster.members[0].start();
    wait_for_sites(&client, &cluster.members[0].client_url(), "n1 answers", |_| true).await;
    at_b.return_site("main").await.expect("its member answers");
    let find_old = async || {
        let entries = std::fs::read_dir(&data_dir).expect("listed");
        let mut paths = entries.map(|entry| entry.expect("listed").path().display().to_string());
        paths.find(|path| path.contains("/member-of-"))
    };
    let old = wait_for_value(find_old, Option::is_some).await.expect("it was awaited");
    assert_eq!(lost(&[&old]).iter().map(essence).collect::<Vec<_>>(), expected);
    let table = Oarlock::new(&[]).run(&["site", "lost", &old]);
    assert!(table.out.contains("/order") && table.out.contains("to session"), "{table:?}");
    assert!(table.err.contains(&format!("changes after revision {kept}: 3.")), "{table:?}");
}
