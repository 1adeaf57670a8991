//! Tests the summaries that agents publish, and the proposals of their rules.

use super::support::{AgentWithFile, exchange, printed, refusal_of};
use oarlock_test_cluster::{
    Cluster, DEFAULT_ELECTIONS, Oarlock, ServerProcess, TwoSites, free_ports, wait_for_value,
};
use oarlock_test_databases::{postgres, postgres_replica};
use serde_json::{Value, json};
use std::process::Command;
use tokio::task::block_in_place;

/// Returns a table `[monitor]` whose command `notify` fails once, and then appends to the file `pages`.
fn monitor(site: &str) -> String {
    let notify = r#"test -e tried || { touch tried; exit 1; }; echo "$OARLOCK_PROPOSAL" >>pages"#;
    format!("[monitor]\nsite = '{site}'\nevery = '200ms'\nnotify = ['sh', '-c', '{notify}']\n")
}

fn rule(name: &str, condition: &str) -> String {
    format!("[[monitor.rule]]\nname = '{name}'\n{condition}\nfor = '500ms'\npropose = 'fail over.toml'\n")
}

fn pages(agent: &AgentWithFile) -> String {
    std::fs::read_to_string(agent.directory.path().join("pages")).unwrap_or_default()
}

/// Waits until the published summary of a site is as expected.
async fn summary(oarlock: &Oarlock, site: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    let of_site =
        |all: Vec<Value>| all.into_iter().find(|summary| summary["site"] == site).unwrap_or_default();
    wait_for_value(async || of_site(printed(oarlock, &["monitor", "status"])), is_expected).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn one_agent_publishes_and_proposes_and_another_takes_over() {
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let web =
        |(id, zone)| format!("[[service]]\nname='web'\ninstance='{id}'\naddress='::1'\nzone='{zone}'\n");
    let port = free_ports(1)[0];
    let hold = format!("[[hold]]\nlisten='127.0.0.1:{port}'\nnames='web'\ninstance='h'\nzone='main'\n");
    let _instances =
        AgentWithFile::start(&oarlock, &([(1, "main"), (2, "main"), (3, "far")].map(web).concat() + &hold));
    wait_for_value(
        async || printed(&oarlock, &["service", "resolve", "web", "--all"]).len(),
        |count| *count == 4,
    )
    .await;
    let few = rule("few", "usable = 'web'\nexpected = 4\nbelow = '50%'");
    let file = format!("session_timeout = 4\n{}{few}", monitor("main"));
    let first = AgentWithFile::start(&oarlock, &file);
    let sound = summary(&oarlock, "main", |summary| summary["rules"][0]["state"] == "ok").await;
    assert_eq!((&sound["services"][0]["instances"], &sound["rules"][0]["value"]), (&json!(2), &json!(0.5)));
    assert_eq!((&sound["sites"][0]["leads"], &sound["proposals"]), (&json!(true), &json!([])));
    let second = AgentWithFile::start(&oarlock, &file);

    oarlock.text(&["service", "health", "web", "2", "critical", "--reason", "disk\u{1b}[2J full"]);
    wait_for_value(async || pages(&first), |pages| !pages.is_empty()).await;
    let sentence = "rule few at site main: the usable share of web is 25%, below 50%. Proposed: oarlock runbook run \
        'fail over.toml'";
    summary(&oarlock, "main", |summary| summary["proposals"][0]["rule"] == "few").await;
    let shown = oarlock.text(&["monitor", "status"]);
    assert!(shown.ends_with(sentence) && shown.contains("2 is critical: disk\\x1b[2J full"), "{shown}");
    assert_eq!((pages(&first), pages(&second)), (format!("{sentence}\n"), String::new()));

    drop(first);
    let pid = format!("pid {}", second.process.id().expect("it runs"));
    let is_of_second = |summary: &Value| summary["worker"].as_str().is_some_and(|name| name.ends_with(&pid));
    summary(&oarlock, "main", |summary| is_of_second(summary) && summary["proposals"] != json!([])).await;
    oarlock.text(&["service", "health", "web", "2", "passing"]);
    summary(&oarlock, "main", |summary| summary["proposals"] == json!([])).await;
    drop(second);
    summary(&oarlock, "main", Value::is_null).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn the_following_site_proposes_a_run_while_the_leading_one_is_gone() {
    let mut sites = TwoSites::start(1, 1, &[DEFAULT_ELECTIONS]).await;
    let (b, local) = (sites.oarlock("b"), format!("127.0.0.1:{}", free_ports(1)[0]));
    let gone = rule("a-gone", "site_lag = 'b'\nabove = '3s'");
    let agent = AgentWithFile::start(&b, &format!("http = '{local}'\n{}{gone}", monitor("b")));
    summary(&b, "b", |summary| summary["rules"][0]["state"] == "ok").await;
    assert!(b.text(&["monitor", "status"]).contains("no summary: no agent of site a"));

    sites.kill("a");
    wait_for_value(async || pages(&agent), |pages| pages.contains("the lag of site b is")).await;
    let own = exchange(&local, b"GET /v1/monitor HTTP/1.0\r\n\r\n").await;
    assert!(own.contains(r#""has_leader":false"#) && own.contains(r#""rule":"a-gone""#), "{own}");
    summary(&b, "b", |summary| summary["is_stale"] == true).await;
    assert!(b.text(&["monitor", "status"]).contains("stale, was 1 of 1"));

    // After a power cut at this site, too, the members know no lag.
    drop(agent);
    sites.kill("b");
    sites.restart("b");
    let agent = AgentWithFile::start(&b, &format!("{}{gone}", monitor("b")));
    wait_for_value(async || pages(&agent), |pages| pages.contains("the lag of site b is")).await;

    b.text(&["site", "failover", "b", "--pause", "0", "--yes", "--timeout", "60s"]);
    summary(&b, "b", |summary| summary["sites"][0]["name"] == "b" && summary["rules"][0]["state"] == "ok")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn the_lag_of_a_replica_is_the_age_of_its_newest_mark() {
    let Some(mut primary) = block_in_place(|| postgres(&[])) else { return };
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["atomic", "init", "--resource", &format!("bank={}", primary.url())]);
    let Some(replica) = block_in_place(|| postgres_replica(&primary, &[])) else { return };
    let bank = |url: String| format!("[[resource]]\nname = 'bank'\nurl = '{url}'\n");
    let behind = rule("behind", "database_lag = 'bank'\nabove = '3s'");
    let _at_b = AgentWithFile::start(&oarlock, &format!("{}{}{behind}", bank(replica.url()), monitor("b")));
    let has_no_marks = |summary: &Value| summary["databases"][0]["error"].to_string().contains("no marks");
    assert_eq!(summary(&oarlock, "b", has_no_marks).await["rules"][0]["state"], "unknown");

    let _at_a = AgentWithFile::start(&oarlock, &format!("{}[journal]\n", bank(primary.url())));
    summary(&oarlock, "b", |summary| summary["rules"][0]["state"] == "ok").await;
    block_in_place(|| primary.kill());
    let late = summary(&oarlock, "b", |summary| summary["proposals"][0]["rule"] == "behind").await;
    assert!(late["databases"][0]["lag_seconds"].as_f64() > Some(3.0), "{late}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn a_primary_in_the_same_url_does_not_hide_the_lag_of_its_replica() {
    let Some(primary) = block_in_place(|| postgres(&[])) else { return };
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    oarlock.text(&["atomic", "init", "--resource", &format!("bank={}", primary.url())]);
    let Some(mut replica) = block_in_place(|| postgres_replica(&primary, &[])) else { return };
    let replica_url = replica.url();
    let replica_host = replica_url.split(['@', '/']).nth(3).expect("the URL has a user and a host");
    let url = primary.url().replace('@', &format!("@{replica_host},"));
    let behind = rule("behind", "database_lag = 'bank'\nabove = '3s'");
    let file = format!("[[resource]]\nname = 'bank'\nurl = '{url}'\n[journal]\n{}{behind}", monitor("b"));
    let _agent = AgentWithFile::start(&oarlock, &file);
    summary(&oarlock, "b", |summary| summary["rules"][0]["state"] == "ok").await;

    let pause = ["--no-psqlrc", &replica_url, "--command", "SELECT pg_wal_replay_pause()"];
    assert!(Command::new("psql").args(pause).output().expect("it comes with the server").status.success());
    summary(&oarlock, "b", |summary| summary["proposals"][0]["rule"] == "behind").await;

    // A replica that dies has not caught up.
    block_in_place(|| replica.kill());
    let silent = summary(&oarlock, "b", |summary| summary["rules"][0]["value"].is_null()).await;
    assert!(silent["databases"][0]["error"].to_string().contains(replica_host), "{silent}");
    assert_eq!(silent["proposals"][0]["rule"], "behind");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus, nginx or Python"]
async fn a_rule_asks_prometheus() {
    if Command::new("prometheus").arg("--version").output().is_err() {
        return oarlock_skip::skip("prometheus", "it is not installed");
    }
    let cluster = Cluster::start(1, &[]).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut command = Command::new("prometheus");
    command.args(["--config.file=/dev/null", "--web.listen-address", &address, "--storage.tsdb.path"]);
    command.arg(cluster.directory().join("prometheus"));
    let mut prometheus = ServerProcess::new(cluster.directory().join("prometheus.log"));
    prometheus.start(command, |mut command| command.spawn()).expect("it starts");

    let two_series = r#"query = 'vector(1) or label_replace(vector(3 + 4), "a", "x&y=#", "", "")'"#;
    let rules = [
        rule("highest", &format!("{two_series}\nabove = 5")),
        rule("lowest", &format!("{two_series}\nbelow = 0.5")),
        rule("scalar", "query = '2 + 2'\nabove = 4"),
        rule("empty", "query = 'no_such_metric'\nabove = 0"),
        rule("nan", "query = 'vector(0) / 0'\nabove = 0\nunknown_is_breach = true"),
        rule("wrong", "query = 'sum('\nabove = 0"),
    ];
    let file = format!("{}prometheus = 'http://{address}/'\n{}", monitor("main"), rules.concat());
    let _agent = AgentWithFile::start(&oarlock, &file);
    let column =
        |summary: &Value, field: &str| Value::from_iter((0..6).map(|at| summary["rules"][at][field].clone()));
    let states = json!(["firing", "ok", "ok", "unknown", "firing", "unknown"]);
    let found = summary(&oarlock, "main", |summary| column(summary, "state") == states).await;
    assert_eq!(column(&found, "value"), json!([7.0, 1.0, 4.0, null, null, null]));
    assert!(found["rules"][5]["detail"].to_string().contains("parse error"), "{found}");

    prometheus.kill();
    let found = summary(&oarlock, "main", |summary| summary["rules"][0]["value"].is_null()).await;
    assert_eq!(found["proposals"][0]["rule"], "highest", "silence is no recovery");
}

#[test]
fn rules_that_could_never_work_are_refused() {
    for (condition, named) in [
        ("above = 1", "exactly one measure"),
        ("usable = 'web'\nsite_lag = 'b'\nabove = 1", "exactly one measure"),
        ("usable = 'web'", "exactly one limit"),
        ("usable = 'web'\nbelow = 50", "not a share"),
        ("site_lag = 'b'\nabove = 'long'", "not a time"),
        ("site_lag = 'b'\nabove = 1\nexpected = 3", "belongs to the measure usable"),
        ("database_lag = 'bank'\nabove = 1", "no [[resource]]"),
        ("query = 'up'\nbelow = 1", "needs prometheus"),
        ("query = 'up'\nbelow = nan", "not a number"),
        ("usabel = 'web'", "line 7"),
    ] {
        let message = refusal_of(&format!("{}{}", monitor("b"), rule("r", condition)));
        assert!(message.contains(named), "{condition}: {message}");
    }
    let twice = rule("r", "site_lag = 'b'\nabove = 1").repeat(2);
    assert!(refusal_of(&format!("{}{twice}", monitor("b"))).contains("twice"));
    assert!(refusal_of(&monitor("a/b")).contains("letters, digits"));
    let login = refusal_of(&format!("{}prometheus = 'http://me:secret@127.0.0.1:1'", monitor("b")));
    assert!(login.contains("prometheus_headers") && !login.contains("secret"), "{login}");
}
