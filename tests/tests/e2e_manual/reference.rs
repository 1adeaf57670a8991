//! Checks the lists of the manual against the product: metrics, settings, error messages, and the index of pages.

use oarlock_test_cluster::{Certificates, Cluster, PATIENCE, binary, free_ports};
use oarlock_tests::documentation::page::pages;
use oarlock_tests::root;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).expect("the file is in the tree")
}

/// Returns the cells of all table rows below a heading of the second level.
fn rows<'p>(page: &'p str, heading: &str) -> Vec<Vec<&'p str>> {
    let section = page.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let lines = section.unwrap_or_else(|| panic!("the page has no heading {heading}")).lines();
    let rows = lines.filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    rows.map(|row| row.split('|').map(str::trim).collect()).collect()
}

/// Returns the texts between backticks.
fn code(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

fn assert_same(page: &str, listed: &BTreeSet<String>, real: &BTreeSet<String>) {
    let missing: Vec<_> = real.difference(listed).collect();
    let extra: Vec<_> = listed.difference(real).collect();
    assert!(missing.is_empty() && extra.is_empty(), "add to {page}: {missing:?}; remove from it: {extra:?}");
}

/// Sends a DNS query for `a.oarlock.`, and waits for the response.
async fn ask_dns(address: &str) {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    let query = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x01a\x07oarlock\0\0\x01\0\x01";
    socket.send_to(query, address).await.expect("loopback works");
    let response = tokio::time::timeout(PATIENCE, socket.recv(&mut [0; 512])).await;
    response.expect("a response in time").expect("the member listens");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_metrics_of_a_member_are_listed() {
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
    let types = response.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let served: BTreeSet<String> = types.map(|line| line.replace(" counter", "_total counter")).collect();
    let page = read("docs/metrics.md");
    let rows = rows(&page, "Metrics of a member");
    let listed: BTreeSet<String> =
        rows.iter().filter_map(|row| Some(format!("{} {}", code(row[0]).next()?, row[1]))).collect();
    assert_same("docs/metrics.md", &listed, &served);
}

/// Returns the flags of `oarlockd --help`, each with its description in one line.
fn flags_in_help() -> BTreeMap<String, String> {
    let output = Command::new(binary("oarlockd")).arg("--help").output().expect("it is built");
    let help = String::from_utf8(output.stdout).expect("the help is text");
    // Descriptions are indented further than flags.
    let entries = help.split("\n      --").skip(1).map(|entry| {
        let mut words = entry.split_whitespace();
        (format!("--{}", words.next().unwrap_or_default()), words.collect::<Vec<_>>().join(" "))
    });
    entries.collect()
}

#[test]
fn all_settings_are_listed_with_their_defaults() {
    let help = flags_in_help();
    let page = read("docs/settings.md");
    let mut listed = BTreeSet::new();
    for row in rows(&page, "All settings") {
        let [flags @ .., default, _] = &row[..] else { panic!("too few cells in {row:?}") };
        // A default in backticks is a value; all others are described in words.
        let default = default.strip_prefix('`').and_then(|value| value.strip_suffix('`'));
        for flag in flags.iter().flat_map(|cell| code(cell)) {
            listed.insert(flag.to_owned());
            if let (Some(default), Some(text)) = (default, help.get(flag)) {
                let shown = format!("[default: {default}]");
                assert!(text.contains(&shown), "docs/settings.md has {shown} for {flag} {text}");
            }
        }
    }
    assert_same("docs/settings.md", &listed, &help.into_keys().collect::<BTreeSet<_>>());
}

/// Appends the production code below a directory, without comments, and with each string in one line.
fn append_code(directory: &Path, all: &mut String) {
    for entry in std::fs::read_dir(directory).expect("the directory is in the tree") {
        let path = entry.expect("it can be listed").path();
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }
        if path.is_dir() {
            append_code(&path, all);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = read(&path);
            let lines = text.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
            all.extend(lines.filter(|line| !line.starts_with("//")).map(|line| line.trim_end_matches('\\')));
        }
    }
}

#[test]
fn messages_under_troubleshooting_exist() {
    let mut source = String::new();
    for directory in ["server", "client/src", "cli/src"] {
        append_code(&root().join(directory), &mut source);
    }
    let page = read("docs/findings.md");
    let rows = rows(&page, "By message");
    // The last two cells are the meaning and the remedy.
    let messages = rows.iter().flat_map(|row| &row[..row.len() - 2]).flat_map(|cell| code(cell));
    let parts: Vec<&str> = messages.flat_map(|message| message.split('…')).map(str::trim).collect();
    assert!(parts.len() > 50, "the tables were not found");
    let missing: Vec<_> = parts.iter().filter(|part| !source.contains(**part)).collect();
    assert!(missing.is_empty(), "docs/findings.md quotes what no program says: {missing:?}");
}

#[test]
fn the_index_links_to_every_page() {
    let index = read("docs/README.md");
    for page in pages(&root()).iter().filter(|page| page.path != "docs/README.md") {
        let link = page.path.strip_prefix("docs/").map_or_else(|| format!("../{}", page.path), str::to_owned);
        assert!(index.contains(&format!("]({link}")), "add {link} to docs/README.md");
    }
}
