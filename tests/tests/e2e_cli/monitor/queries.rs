//! Tests rules whose queries return nothing or only a part, and the dry run of a monitor that could page nobody.

use super::support::{AgentWithFile, ScriptedEndpoint, printed, refusal_of};
use oarlock_test_cluster::{Cluster, Oarlock, wait_for_value};
use serde_json::{Value, json};

fn rule(name: &str, settings: &str) -> String {
    format!("[[monitor.rule]]\nname = '{name}'\n{settings}\nfor = 0\n")
}

fn reply(values: &[&str], warnings: &[&str]) -> String {
    let result = Value::from_iter(values.iter().map(|value| json!({ "value": [0, value] })));
    json!({ "status": "success", "warnings": warnings, "data": { "resultType": "vector", "result": result } })
        .to_string()
}

/// Waits until the first rule's detail has a text, and returns the states of all rules.
async fn states_at(oarlock: &Oarlock, detail: &str) -> Vec<Value> {
    let read = async || printed(oarlock, &["monitor", "status"]).pop().unwrap_or_default()["rules"].take();
    let rules =
        wait_for_value(read, |rules| rules[0]["detail"].as_str().is_some_and(|own| own.contains(detail)))
            .await;
    rules.as_array().expect("a list").iter().map(|rule| rule["state"].clone()).collect()
}

/// Starts an agent with a rule for each of the settings, whose query is above its limit.
async fn firing_rules(oarlock: &Oarlock, settings: &[&str]) -> (ScriptedEndpoint, AgentWithFile) {
    let prometheus = ScriptedEndpoint::start(200, &reply(&["9"], &[])).await;
    let mut file = format!("[monitor]\nsite = 'main'\nevery = '200ms'\nprometheus = '{}'\n", prometheus.url);
    for (index, own) in settings.iter().enumerate() {
        file +=
            &rule(&format!("r{index}"), &format!("query = 'errors'\nabove = 5\npropose = 'f.toml'\n{own}"));
    }
    let agent = AgentWithFile::start(oarlock, &file);
    assert!(states_at(oarlock, "is 9").await.iter().all(|state| state == "firing"));
    (prometheus, agent)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_result_does_not_end_a_breach() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let (prometheus, _agent) = firing_rules(&oarlock, &[""]).await;
    prometheus.respond(200, &reply(&["1"], &["store a: unavailable"]));
    assert_eq!(states_at(&oarlock, "store a: unavailable").await, ["firing"]);
    prometheus.respond(200, &reply(&["2"], &["PromQL info: metric might not be a counter"]));
    assert_eq!(states_at(&oarlock, "is 2").await, ["ok"]);
    prometheus.respond(200, &reply(&["8"], &["store b: unavailable"]));
    assert_eq!(states_at(&oarlock, "is 8, above 5 (the result is incomplete: store b").await, ["firing"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_says_what_an_empty_result_means() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let (prometheus, _agent) = firing_rules(&oarlock, &["", "if_empty = 'ok'", "if_empty = 'breach'"]).await;
    // Each reply serves all rules only from the second summary on.
    let settles = async |detail: &str, expected: [&str; 3]| {
        wait_for_value(async || states_at(&oarlock, detail).await, |states| *states == expected).await;
    };
    prometheus.respond(200, &reply(&[], &["store a: unavailable"]));
    assert_eq!(states_at(&oarlock, "store a").await, ["firing"; 3]);
    prometheus.respond(503, "");
    assert_eq!(states_at(&oarlock, "503").await, ["firing"; 3]);
    prometheus.respond(200, &reply(&[], &[]));
    settles("no value", ["firing", "ok", "firing"]).await;
    prometheus.respond(200, &reply(&["1"], &[]));
    settles("is 1", ["ok"; 3]).await;
    prometheus.respond(200, &reply(&["NaN"], &[]));
    settles("no value", ["unknown", "ok", "firing"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monitor_that_could_page_nobody_is_reported() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let no_pager = "[monitor]\nsite = 'bb'\nnotify = ['/no/such/pager']\n";
    assert!(refusal_of(no_pager).contains("the program /no/such/pager of notify is missing"));
    let agent = AgentWithFile::start(&oarlock, no_pager);
    let has_both = |lines: &String| lines.contains("/no/such/pager") && lines.contains("no site \"bb\"");
    wait_for_value(async || agent.process.last_lines(15), has_both).await;

    let runbook = cluster.directory().join("failover.toml");
    std::fs::write(&runbook, "[[step]]\nsite = 'failover b'\n").expect("the directory is ours");
    let propose = format!("propose = '{}'", runbook.display());
    let monitor = "[monitor]\nsite = 'main'\nnotify = ['true']\nprometheus = 'http://127.0.0.1:1'\n";
    for (settings, warning) in [
        (format!("site_lag = 'B'\n{propose}"), "no site \"B\"; its sites are main"),
        ("site_lag = 'main'\npropose = 'no-such.toml'".to_owned(), "the runbook no-such.toml is not on"),
        (format!("usable = 'web'\n{propose}"), "Propose a runbook with a switchover"),
        (format!("query = 'errors > 0.05'\n{propose}"), "if_empty"),
        (format!("query = 'errors > 0.05'\nif_empty = 'ok'\n{propose}"), ""),
        (format!("query = 'errors{{code!=\"200\"}}'\n{propose}"), ""),
    ] {
        let file = format!("{monitor}{}above = 1\n", rule("r", &settings));
        let output = oarlock.run_with(&["agent", "--dry-run", "--config", "/dev/stdin"], &file);
        assert!(output.code == 0 && output.err.contains(warning), "{settings}: {output:?}");
        assert_eq!(output.err.contains("warning"), !warning.is_empty(), "{settings}: {output:?}");
    }
}
