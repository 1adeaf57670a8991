//! Tests listeners at `0.0.0.0` and `[::]`. Each member runs in a network namespace that has only a loopback interface.

use oarlock_test_cluster::{Cluster, MemberProcess, PATIENCE};
use std::fs::File;
use std::process::{Command, Stdio};

/// Settings of all listeners, each with the prefix of its addresses and a port.
const LISTENERS: [(&str, &str, u16); 5] = [
    ("--listen-client-urls", "http://", 2379),
    ("--listen-peer-urls", "http://", 2380),
    ("--listen-metrics-urls", "http://", 2381),
    ("--zookeeper-listen", "", 2181),
    ("--dns-listen", "", 8600),
];
/// DNS query for the address of `a.`, as a format of `printf`.
const DNS_QUERY: &str = r"\x00\x01\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x01a\x00\x00\x01\x00\x01";
const BOTH_FAMILIES: &[&str] = &["127.0.0.1", "::1"];

/// Returns a command that runs the script `setup` in a new network namespace, and then its further arguments.
fn in_new_network(setup: &str) -> Command {
    let script = format!("ip link set lo up && {setup} && exec \"$@\"");
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--net", "sh", "-c", &script, "sh"]);
    command
}

/// Returns whether this machine has network namespaces with IPv6 and settings of their own. If not, skips the test.
fn has_networks() -> bool {
    let tried = in_new_network("echo 1 >/proc/sys/net/ipv6/bindv6only").arg("true").output();
    let has_worked = tried.is_ok_and(|output| output.status.success());
    if !has_worked {
        oarlock_skip::skip("namespaces", "a network namespace with IPv6 cannot be set up");
    }
    has_worked
}

/// Starts a member whose listeners all have these hosts.
async fn start(hosts: &[&str], setup: &str) -> Cluster {
    let mut cluster = Cluster::prepare(1, &["--log-level=debug"]);
    let member = &mut cluster.members[0];
    for (flag, prefix, port) in LISTENERS {
        let addresses: Vec<String> = hosts.iter().map(|host| format!("{prefix}{host}:{port}")).collect();
        member.options.flags.extend([flag.to_owned(), addresses.join(",")]);
    }

    let path = member.log_path().to_owned();
    let log = || File::options().append(true).create(true).open(&path).expect("a log");
    member.start_with(|command| {
        let mut within = in_new_network(setup);
        within.arg(command.get_program()).args(command.get_args());
        within.stdin(Stdio::null()).stdout(log()).stderr(log());
        within
    });
    member.wait_for_log("serving clients").await;
    cluster
}

/// Runs a script in the member's network, and returns whether it has succeeded.
fn run_beside(member: &MemberProcess, script: &str) -> bool {
    let mut command = Command::new("nsenter");
    command.arg(format!("--target={}", member.pid().expect("the member runs")));
    command.args(["--user", "--net", "--preserve-credentials"]);
    command.args(["timeout", &PATIENCE.as_secs().to_string(), "bash", "-c", script]);
    command.output().expect("nsenter runs").status.success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn every_listener_at_the_unspecified_address_serves_both_families() {
    if !has_networks() {
        return;
    }
    let cases: [(&[&str], &str, &[&str]); 9] = [
        (&["0.0.0.0"], "true", BOTH_FAMILIES),
        (&["0.0.0.0"], "echo 1 >/proc/sys/net/ipv6/bindv6only", BOTH_FAMILIES),
        (&["0.0.0.0"], "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6", &["127.0.0.1"]),
        (&["[::]"], "true", BOTH_FAMILIES),
        (&["0.0.0.0", "[::]"], "true", BOTH_FAMILIES),
        (&["[::]", "0.0.0.0"], "true", BOTH_FAMILIES),
        (&["0.0.0.0", "[::1]"], "true", BOTH_FAMILIES),
        (&["127.0.0.1", "[::]"], "true", BOTH_FAMILIES),
        (&["127.0.0.1"], "true", &["127.0.0.1"]),
    ];
    for (hosts, setup, served) in cases {
        let cluster = start(hosts, setup).await;
        for client in BOTH_FAMILIES {
            let connections = LISTENERS.map(|(_, _, port)| format!("exec 3<>/dev/tcp/{client}/{port}"));
            let query = format!("exec 3<>/dev/udp/{client}/8600 && printf '{DNS_QUERY}' >&3 && head -c1 <&3");
            for script in connections.into_iter().chain([query]) {
                let is_served = run_beside(&cluster.members[0], &script);
                assert_eq!(is_served, served.contains(client), "{hosts:?} after `{setup}`: {script}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs user namespaces"]
async fn an_ipv4_client_keeps_its_address() {
    if !has_networks() {
        return;
    }
    for host in ["0.0.0.0", "[::]"] {
        let cluster = start(&[host], "true").await;
        let member = &cluster.members[0];

        // The member logs the sender of a malformed request, with the address that all its checks get.
        assert!(run_beside(member, r"printf 'not HTTP\x01\n' >/dev/tcp/127.0.0.1/2379"));
        let log = member.wait_for_log("client connection ended").await;
        assert!(!log.contains("::ffff:"), "{host}: {log}");
    }
}
