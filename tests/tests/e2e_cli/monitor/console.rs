//! Tests the console's page for disaster recovery.

use super::support::AgentWithFile;
use oarlock_client::Client;
use oarlock_test_cluster::{Cluster, Oarlock, wait_for_value};
use serde_json::json;

const AGENT: &str = "[[service]]\nname = 'web'\ninstance = '1'\naddress = '::1'\nzone = 'main'\n\
    [monitor]\nsite = 'main'\nevery = '200ms'\n\
    [[monitor.rule]]\nname = 'few'\nusable = 'web'\nbelow = 1\nfor = 0\npropose = 'failover.toml'\n";

/// Waits until the page has all these texts, and returns its markup.
async fn page_with(cluster: &Cluster, texts: &[&str]) -> String {
    let load = async || cluster.members[0].http_get("/console/recovery").await.unwrap_or_default();
    wait_for_value(load, |page| texts.iter().all(|text| page.contains(text))).await
}

/// Completes a run's record with the other fields that release 0.3 writes.
fn run_record(fields: serde_json::Value) -> String {
    let mut record = json!({
        "name": "any", "number": 1, "by": "anna", "timeline": 0, "started_unix_ms": 1, "updated_unix_ms": 2,
        "steps": [], "seconds_lost": {},
    });
    record.as_object_mut().expect("an object").extend(fields.as_object().cloned().expect("an object"));
    for step in record["steps"].as_array_mut().expect("a list") {
        step["attempts"] = json!(1);
        step["detail"] = json!("");
    }
    record.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_summaries_proposals_and_runs() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    page_with(&cluster, &["No site has a summary", "No runbook has been run"]).await;
    let _agent = AgentWithFile::start(&oarlock, AGENT);
    page_with(&cluster, &[">current<", "1 of 1 usable", "No rule proposes a run"]).await;
    oarlock.text(&["service", "health", "web", "1", "critical", "--reason", "<planted>"]);
    let page =
        page_with(&cluster, &[">firing<", "oarlock runbook run failover.toml", "&lt;planted&gt;"]).await;
    assert!(!page.contains("<planted>"), "{page}");

    let steps = json!([{ "name": "fence", "state": "ignored" }, { "name": "promote", "state": "running" }]);
    let running = json!({ "state": "running", "steps": steps });
    let done = json!({ "state": "done", "seconds_without_service": 14.2, "seconds_lost": { "bank": 0.8 } });
    oarlock.text(&["put", "/oarlock/runs/failover", &run_record(running)]);
    oarlock.text(&["put", "/oarlock/runs/drill", &run_record(done)]);
    oarlock.text(&["put", "/oarlock/runs/broken", "no JSON"]);
    oarlock.text(&["put", "/oarlock/monitor/sites/far", r#"{"unix_ms":1}"#]);
    page_with(
        &cluster,
        &[">interrupted<", "1 of 2", "promote", "14.2 s", "0.8 s", "invalid record", ">stale<"],
    )
    .await;
    let lossy = json!({
        "state": "done", "steps": [{ "name": "power off", "state": "ignored" }],
        "seconds_lost": { "bank": 3.0, "shop": 0.0 }, "seconds_lost_max": { "bank": 37.31, "shop": 0.0 },
    });
    oarlock.text(&["put", "/oarlock/runs/lossy", &run_record(lossy)]);
    let figures = ["not known, at least 0.8 s", "up to 37.4 s, at least 3.0 s", " nothing"];
    page_with(&cluster, &[&figures[..], &[">done, with failures<", "power off"]].concat()).await;
    let client = Client::connect(cluster.endpoints()).await.expect("it runs");
    let session = client.session().open().await.expect("it opens");
    let _hold = session.mutex("/oarlock/runs/failover").acquire().await.expect("it is free");
    page_with(&cluster, &[">running<"]).await;
}
