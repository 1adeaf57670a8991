//! Generates the tables of `docs/settings.md` from the help of `oarlockd`, and those of `docs/metrics.md` from the metrics
//! that a member serves. The text around the tables is written by hand.
//!
//! After a change of a setting or a metric, run `UPDATE_GOLDENFILES=1 make quick TEST=e2e_manual ONLY=tables::`.

use oarlock_test_cluster::{Certificates, Cluster, PATIENCE, binary, free_ports};
use oarlock_tests::root;
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

/// Headings of `docs/metrics.md`, each with the beginnings of its metrics' names after `oarlock_`. The first match counts.
const METRIC_HEADINGS: [(&str, &str); 10] = [
    ("Health checks", "alarms available cluster_info findings headline unchecked verdict"),
    (
        "Leader and replication",
        "applied_ committed_ durable_ first_ has_leader is_leader last_ late_ leader_ members release_ term upgrade_",
    ),
    ("Sites", "site_"),
    (
        "Requests",
        "client_ failures largest_ mailbox_rejections proposals rate_ reads refusals replies requests share_ watch",
    ),
    ("Latency", "flush_ fsync_ round slow_"),
    ("Data and disk", "compacted_ disk_ log_bytes overlay_ quota revision scrubs sessions state_"),
    ("Traffic between members", "mailbox_peer_ peer_ snapshot"),
    ("Service discovery", "dns_ service"),
    ("ZooKeeper", "zookeeper_"),
    ("Process", "audit_ certificate_ log_ process_"),
];
/// Heading of the metrics whose names do not begin with `oarlock_`.
const ETCD_HEADING: &str = "Under etcd's names";

/// Rows of tables in Markdown, by the heading above each table.
type RowsByHeading = BTreeMap<String, Vec<String>>;

/// Returns the page with these rows in the tables of its section `## SECTION`, which has one `###` heading for each table.
fn with_rows(page: &str, section: &str, mut rows: RowsByHeading) -> String {
    let mut result: Vec<String> = Vec::new();
    let mut is_in_section = false;
    let mut heading = "";
    let mut is_old_row = false;
    for line in page.lines() {
        is_old_row &= line.starts_with('|');
        if is_old_row {
            continue;
        }
        result.push(line.to_owned());

        if let Some(title) = line.strip_prefix("## ") {
            is_in_section = title == section;
        } else if let Some(title) = line.strip_prefix("### ") {
            heading = title;
        } else if is_in_section && line.starts_with("| ---") {
            result.extend(rows.remove(heading).unwrap_or_else(|| panic!("nothing belongs below {heading}")));
            is_old_row = true;
        }
    }
    assert!(rows.is_empty(), "add a heading with an empty table for each of {:?}", rows.keys());
    result.join("\n") + "\n"
}

/// Fails if the tables of a page's section have other rows. With `UPDATE_GOLDENFILES`, corrects the page instead.
fn check_tables(path: &str, section: &str, rows: RowsByHeading) {
    let stored = fs::read_to_string(root().join(path)).expect("the page is in the tree");
    let generated = with_rows(&stored, section, rows);
    if generated == stored {
        return;
    }
    let difference = generated.lines().zip(stored.lines()).find(|(new, old)| new != old);
    assert!(
        std::env::var_os("UPDATE_GOLDENFILES").is_some(),
        "{path} is stale: {difference:?}; run this test with UPDATE_GOLDENFILES=1"
    );
    fs::write(root().join(path), generated).expect("the tree is writable");
}

/// Joins the words of a help text, with flags as code.
fn as_markdown(text: &str) -> String {
    let words = text.split_whitespace().map(|word| {
        let flag = word.trim_end_matches([',', '.', ':', ';']);
        if flag.starts_with("--") { format!("`{flag}`{}", &word[flag.len()..]) } else { word.to_owned() }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the row for an entry of the help, such as `name <NAME> Name of this member [default: default]`.
fn setting_row(entry: &str) -> String {
    let entry = entry.split_whitespace().collect::<Vec<_>>().join(" ");
    let (name, rest) = entry.split_once(" <").expect("a setting has a value");
    let (_, text) = rest.split_once("> ").expect("a setting has a description");
    let text = text.trim_end_matches(" [possible values: true, false]");

    let Some((text, default)) = text.split_once(" [default: ") else {
        return format!("| `--{name}` | | {} |", as_markdown(text));
    };
    // A single word is a value; longer defaults are descriptions.
    let default = default.trim_end_matches(']');
    let default = if default.contains(' ') { as_markdown(default) } else { format!("`{default}`") };
    format!("| `--{name}` | {default} | {} |", as_markdown(text))
}

#[test]
fn the_settings_are_those_of_the_help() {
    let output = Command::new(binary("oarlockd")).arg("-h").output().expect("it is built");
    let help = String::from_utf8(output.stdout).expect("the help is text");

    let mut rows = RowsByHeading::new();
    for section in help.split("\n\n") {
        // Descriptions are indented further than flags. `Options` has no settings, but flags such as `--check`.
        let mut entries = section.split("\n      --");
        let heading = entries.next().and_then(|heading| heading.strip_suffix(':'));
        if let Some(heading) = heading.filter(|heading| *heading != "Options") {
            rows.insert(heading.to_owned(), entries.map(setting_row).collect());
        }
    }
    check_tables("docs/settings.md", "All settings", rows);
}

/// Sends a DNS query for `a.oarlock.`, and waits for the response.
async fn ask_dns(address: &str) {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    let query = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x01a\x07oarlock\0\0\x01\0\x01";
    socket.send_to(query, address).await.expect("loopback works");
    let response = tokio::time::timeout(PATIENCE, socket.recv(&mut [0; 512])).await;
    response.expect("a response in time").expect("the member listens");
}

/// Returns the heading below which a metric is listed.
fn metric_heading(name: &str) -> &'static str {
    let Some(name) = name.strip_prefix("oarlock_") else { return ETCD_HEADING };
    let fits = |beginnings: &str| beginnings.split(' ').any(|beginning| name.starts_with(beginning));
    let found = METRIC_HEADINGS.iter().find(|(_, beginnings)| fits(beginnings));
    found.unwrap_or_else(|| panic!("add {name} to METRIC_HEADINGS")).0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metrics_are_those_of_a_member() {
    // Some metrics exist only with TLS, and some only after the first request that they count.
    let certificates = Certificates::make(&[]);
    let dns = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut flags = certificates.of_member();
    flags.push(format!("--dns-listen={dns}"));
    let cluster = Cluster::start(1, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let member = &cluster.members[0];
    member.http_get("/v1/services").await.expect("a response");
    ask_dns(&dns).await;

    let response = member.http_get("/metrics").await.expect("a response");
    let by_name = |prefix: &str| -> BTreeMap<&str, &str> {
        response.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' ')).collect()
    };
    let descriptions = by_name("# HELP ");

    let mut rows = RowsByHeading::new();
    for (name, kind) in by_name("# TYPE ") {
        let ending = if kind == "counter" { "_total" } else { "" };
        let row = format!("| `{name}{ending}` | {kind} | {} |", descriptions[name].trim_end_matches('.'));
        rows.entry(metric_heading(name).to_owned()).or_default().push(row);
    }
    check_tables("docs/metrics.md", "Metrics of a member", rows);
}
