//! Checks the findings against their manual and alerts, and the alerts and the dashboard against the list of metrics.

use oarlock_findings::FindingCode;
use oarlock_tests::root;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::{Command, Output};

const ALERTS: &str = "deploy/prometheus/alerts.yml";
const ALERT_TESTS: &str = "deploy/prometheus/alerts.test.yml";

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect("the file is in the tree")
}

/// Returns the names of all findings, each with its severity, as `label` writes them.
fn expected(label: impl Fn(FindingCode) -> String) -> Vec<String> {
    FindingCode::ALL.iter().map(|code| label(*code)).collect()
}

#[test]
fn every_finding_has_a_section_under_its_severity() {
    let page = read("docs/findings.md");
    let mut sections = Vec::new();
    // The chapters about symptoms and messages come before those of the severities.
    for chapter in page.split("\n## ").skip_while(|chapter| !chapter.starts_with("Broken\n")) {
        let severity = chapter.lines().next().unwrap_or_default().to_uppercase();
        for section in chapter.split("\n### ").skip(1) {
            let paragraphs: Vec<&str> = section.trim().split("\n\n").collect();
            assert!(paragraphs.len() >= 3, "{} needs a cause and a remedy", paragraphs[0]);
            sections.push(format!("{severity} {}", paragraphs[0]));
        }
    }
    assert_eq!(sections, expected(|code| format!("{} {}", code.severity().label(), code.name())));
}

#[test]
fn every_finding_has_an_alert_with_a_test() {
    let (alerts, tests) = (read(ALERTS), read(ALERT_TESTS));
    let names = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    assert_eq!(
        names
            .filter(|name| !["no-answer", "unchecked", "archiver-failing", "render-failing"].contains(name))
            .collect::<Vec<_>>(),
        expected(|code| code.name().into())
    );
    for labels in
        expected(|code| format!(r#"alertname="{}", severity="{}""#, code.name(), code.severity().name()))
    {
        assert!(tests.contains(&labels), "{ALERT_TESTS} never expects {labels}");
    }
}

fn assert_succeeds(output: Output) {
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");
}

fn test_rules(file: &str) {
    let tested = Command::new("promtool").args(["test", "rules", file]).current_dir(root()).output();
    let Ok(output) = tested else { return oarlock_skip::skip("promtool", "it is not installed") };
    assert_succeeds(output);
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn alerts_fire_and_fall_silent() {
    test_rules(ALERT_TESTS);
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn alerts_fire_for_the_lost_one_of_two_clusters_in_a_job() {
    test_rules("deploy/prometheus/clusters.test.yml");
}

#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn both_files_of_alerts_are_current() {
    let checked =
        Command::new("python3").arg(root().join("deploy/prometheus/generate.py")).arg("--check").output();
    let Ok(output) = checked else { return oarlock_skip::skip("python3", "it is not installed") };
    assert_succeeds(output);
}

/// Returns the metrics in a PromQL query: all words but labels, functions and operators.
fn metrics_in(query: &str) -> Vec<&str> {
    const WITH_LABELS: [&str; 3] = ["by", "on", "group_left"];
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':' | '.');
    let (mut metrics, mut rest) = (Vec::new(), query);
    while let Some(first) = rest.chars().next() {
        let (word, after) = rest.split_at(rest.find(|c| !is_in_word(c)).unwrap_or(rest.len()));
        let next = after.trim_start();
        let behind = |end: char| after.split_once(end).expect("brackets are closed").1;
        rest = match first {
            '{' => behind('}'),
            '[' => behind(']'),
            '"' => rest[1..].split_once('"').expect("quotes are closed").1,
            _ if word.is_empty() => &rest[first.len_utf8()..],
            _ if WITH_LABELS.contains(&word) => behind(')'),
            _ if first.is_ascii_digit()
                || ["and", "or", "unless"].contains(&word)
                || next.starts_with('(')
                || next.starts_with("by ") =>
            {
                after
            }
            _ => {
                metrics.push(word);
                after
            }
        };
    }
    metrics
}

/// Returns the metrics of a query that no member, archiver or `render` serves. Another test checks `docs/metrics.md`.
fn unknown_metrics(query: &str) -> Vec<String> {
    let page = read("docs/metrics.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Metrics of a member"));
    let alerts = read(ALERTS);
    let recorded = alerts.lines().filter_map(|line| line.trim().strip_prefix("- record: "));
    let mut known: BTreeSet<String> = recorded
        .chain(["up", "oarlock_archive_age_seconds", "oarlock_render_failing_seconds"])
        .map(str::to_owned)
        .collect();
    for row in section.expect("the page has it").lines().filter_map(|line| line.strip_prefix("| `")) {
        let (name, rest) = row.split_once("` | ").expect("a name and a type");
        let endings: &[&str] =
            if rest.starts_with("histogram") { &["_bucket", "_sum", "_count"] } else { &[""] };
        known.extend(endings.iter().map(|ending| format!("{name}{ending}")));
    }
    let metrics = metrics_in(query);
    assert!(!metrics.is_empty(), "{query} reads no metric");
    metrics.into_iter().filter(|name| !known.contains(*name)).map(str::to_owned).collect()
}

#[test]
fn misspelt_metrics_are_found() {
    let query = r#"sum by (le) (rate(orlock_term{job="a"}[1m])) / oarlock_fsync_duration_seconds > 0.5 * oarlock_term"#;
    assert_eq!(unknown_metrics(query), ["orlock_term", "oarlock_fsync_duration_seconds"]);
}

#[test]
fn alerts_and_dashboard_use_only_metrics_that_exist() {
    let dashboard: Value = serde_json::from_str(&read("deploy/grafana/oarlock.json")).expect("it is JSON");
    let panels = dashboard["panels"].as_array().expect("it has panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let mut queries: Vec<&str> = targets.map(|target| target["expr"].as_str().expect("a query")).collect();
    let alerts = read(ALERTS);
    // A query ends at the next key of its rule, or at the end of the rule.
    let ends = ["\n\n", "\n        for:", "\n        labels:"];
    for rest in alerts.split(" expr: ").skip(1) {
        queries.push(&rest[..ends.iter().filter_map(|end| rest.find(end)).min().expect("it ends")]);
    }
    assert!(queries.len() > FindingCode::ALL.len() + 20, "the queries were not found");
    assert_eq!(queries.into_iter().flat_map(unknown_metrics).collect::<Vec<_>>(), [""; 0]);
}

/// Runs the dashboard's queries in promtool. The cluster a1 is dead. Healthy members in its job differ from it in the
/// label `cluster`, in `namespace`, or only in their cluster's id.
#[test]
#[ignore = "needs Prometheus, nginx or Python"]
fn the_dashboard_shows_nothing_of_other_clusters_for_a_dead_one() {
    let dashboard: Value = serde_json::from_str(&read("deploy/grafana/oarlock.json")).expect("it is JSON");
    let panels = dashboard["panels"].as_array().expect("it has panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let queries: Vec<&str> = targets.map(|target| target["expr"].as_str().expect("a query")).collect();
    let others = [
        r#"job="j", cluster="staging", namespace="prod", instance="a""#,
        r#"job="j", cluster="eu", namespace="staging", instance="b""#,
        r#"job="j", cluster="eu", namespace="prod", instance="c""#,
    ];
    let metrics: BTreeSet<&str> = queries.iter().flat_map(|query| metrics_in(query)).collect();
    let mut series = Vec::new();
    for (labels, metric) in
        others.iter().flat_map(|labels| metrics.iter().map(move |metric| (labels, metric)))
    {
        let own = match *metric {
            "oarlock_cluster_info" => r#"cluster_id="b2""#,
            "oarlock_verdict" | "oarlock_headline" => r#"text="Healthy.""#,
            "oarlock_findings" => r#"severity="broken""#,
            _ => r#"le="+Inf", grpc_type="unary""#,
        };
        let values = if *metric == "oarlock_verdict" { "0x5" } else { "1x5" };
        series.push(json!({ "series": format!("{metric}{{{labels}, {own}}}"), "values": values }));
    }
    let check = |query: &str, cluster_id: &str, samples: Value| {
        let variables = [
            ("$job", "j"),
            ("$cluster_id", cluster_id),
            ("$cluster", "eu"),
            ("$namespace", "prod"),
            ("$__rate_interval", "4m"),
        ];
        let filled =
            variables.iter().fold(query.to_owned(), |query, (name, value)| query.replace(name, value));
        json!({ "expr": filled, "eval_time": "5m", "exp_samples": samples })
    };
    let mut checks = vec![
        check(queries[0], "a1", json!([{ "labels": r#"{text="No member answers."}"#, "value": 4 }])),
        check(queries[0], "b2", json!([{ "labels": r#"{text="Healthy."}"#, "value": 0 }])),
    ];
    checks.extend(queries[1..].iter().map(|query| check(query, "a1", json!([]))));
    let tests =
        json!({ "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": checks }] });
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, tests.to_string()).expect("it is writable");
    test_rules(&file.path().display().to_string());
}
