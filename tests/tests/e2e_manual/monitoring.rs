//! Checks the findings against their manual and alerts, and the alerts and the dashboard against the list of metrics.

use oarlock_findings::FindingCode;
use oarlock_tests::root;
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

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
    for chapter in page.split("\n## ") {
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
        names.filter(|name| *name != "no-answer").collect::<Vec<_>>(),
        expected(|code| code.name().into())
    );
    for labels in
        expected(|code| format!(r#"alertname="{}", severity="{}""#, code.name(), code.severity().name()))
    {
        assert!(tests.contains(&labels), "{ALERT_TESTS} never expects {labels}");
    }
}

#[test]
fn alerts_fire_and_fall_silent() {
    let tested = Command::new("promtool").args(["test", "rules", ALERT_TESTS]).current_dir(root()).output();
    let Ok(output) = tested else { return oarlock_skip::skip("promtool", "it is not installed") };
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");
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
            _ if word.is_empty() => &rest[first.len_utf8()..],
            _ if WITH_LABELS.contains(&word) => behind(')'),
            _ if first.is_ascii_digit()
                || word == "and"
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

/// Returns the metrics of a query that no member serves. Another test compares `docs/metrics.md` with a real member.
fn unknown_metrics(query: &str) -> Vec<String> {
    let page = read("docs/metrics.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Metrics of a member"));
    let mut known = BTreeSet::from(["up".to_owned(), "oarlock:findings".to_owned()]);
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
