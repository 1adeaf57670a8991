//! The example's game day as a fixture, with the checks that must hold after every recovery.

use oarlock_test_cluster::{PATIENCE, Polling};
use oarlock_tests::documentation::terminal::Terminal;
use oarlock_tests::root;
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Instant;

pub const DATABASES: [&str; 2] = ["orders", "storage"];

/// Commands that give the members of site a their own network namespace, so that a test can cut the link between the
/// sites, and no link within a site. On one loopback interface, all connections come from the same address.
const SEPARATE_SITE_A: &str = r#"unshare --net sleep infinity &
    until [ ! /proc/$!/ns/net -ef /proc/$$/ns/net ]; do sleep 0.01; done
    at_site_a="nsenter --net=/proc/$!/ns/net"
    ip link add to-a type veth peer name to-b netns $!
    ip address add 10.0.1.1/24 dev to-a
    ip link set to-a up
    echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
    ip route add table local 127.0.1.100/30 dev to-a src 10.0.1.1
    $at_site_a sh -ec 'echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
        ip link set lo up; ip address flush lo; ip link set to-b up
        for number in 1 2 3; do ip address add 127.0.1.10$number/32 dev to-b scope global; done
        ip route add default dev to-b'
    mkdir ~/bin
    printf '#!/bin/sh\ncase $2 in a?) enter="%s" ;; esac\nexec $enter %s "$@"\n' "$at_site_a" $(command -v oarlockd) >~/bin/oarlockd
    chmod +x ~/bin/oarlockd
    PATH=~/bin:$PATH"#;

/// The time in which a test has stopped the replication of databases.
pub struct ReplicationCut {
    began: Instant,
    ended: Instant,
}

impl ReplicationCut {
    /// Returns the range in which the true loss is, in seconds, if the primaries worked at `alive` and are dead now.
    pub fn loss(&self, alive: Instant) -> RangeInclusive<f64> {
        (alive - self.ended).as_secs_f64()..=self.began.elapsed().as_secs_f64()
    }
}

/// A shell with a network of its own, in a copy of the example. All its servers end with it.
pub struct GameDay {
    terminal: Terminal,
    /// Items of the orders that a shop has confirmed.
    acknowledged: BTreeSet<String>,
    _scratch: tempfile::TempDir,
}

impl GameDay {
    fn open() -> Option<Self> {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        // One command may run a whole runbook, which rewinds or copies the databases.
        let terminal = Terminal::open(&root(), scratch.path(), 3 * PATIENCE);
        let terminal = terminal.inspect_err(|lacking| oarlock_skip::skip("namespaces", lacking)).ok()?;
        let mut day = Self { terminal, acknowledged: BTreeSet::new(), _scratch: scratch };
        day.run("PATH=~/.cache/oarlock/target/bin:$PATH; cp -r deploy/failover ~/east; cd ~/east");
        Some(day)
    }

    /// Starts both sites with three members each, TLS and users. Site `a` serves. The shell uses the members of site b,
    /// and has only the roles of a person on call.
    pub fn start() -> Option<Self> {
        let mut day = Self::open()?;
        day.run(SEPARATE_SITE_A);
        day.run("./game-day start --production; . data/on-call.env");
        day.fails("oarlock put /other x", "permission denied");
        assert_eq!(day.run("oarlock site status").matches("3 of 3").count(), 2);
        Some(day)
    }

    /// Starts both sites with one member each, without TLS and users, as the manual does.
    pub fn start_light() -> Option<Self> {
        Self::start_light_at("a")
    }

    /// Does the same, with this site leading and serving.
    pub fn start_light_at(site: &str) -> Option<Self> {
        let mut day = Self::open()?;
        day.run(&format!("./game-day start {site}; export OARLOCK_ENDPOINTS=127.0.1.2:2379"));
        Some(day)
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run(&mut self, command: &str) -> String {
        let result = self.terminal.run("recovery", command);
        if result.code != Some(0) {
            let logs = self.terminal.run("logs", "tail -n 8 data/*/*.log").printed;
            panic!("{command} ended with {:?}:\n{}\n{logs}", result.code, result.printed);
        }
        result.printed
    }

    /// Runs a command that must fail and name `cause`, and returns its output.
    pub fn fails(&mut self, command: &str, cause: &str) -> String {
        let result = self.terminal.run("recovery", command);
        assert!(
            result.code.is_some_and(|code| code != 0) && result.printed.contains(cause),
            "{command} ended with {:?}, and should have failed with {cause:?}:\n{}",
            result.code,
            result.printed
        );
        result.printed
    }

    /// Runs commands that use the functions of `postgres.sh`.
    pub fn postgres(&mut self, commands: &str) -> String {
        self.run(&format!("(set -e; . ./postgres.sh; {commands})"))
    }

    /// Makes a dry run of a runbook and then a new run, which must both succeed. Returns the output of the run.
    pub fn runbook(&mut self, name: &str) -> String {
        let command = runbook_command(name);
        self.run(&format!("{command} --again --dry-run"));
        let printed = self.run(&format!("{command} --again"));
        println!("{printed}");
        printed
    }

    /// Returns the record of a runbook's latest run.
    pub fn record(&mut self, name: &str) -> Value {
        let printed = self.run(&format!("oarlock -o json runbook status orders-{name}"));
        serde_json::from_str(&printed).expect("the status is JSON")
    }

    /// Checks that the loss that a run has reported for a database includes the true one.
    pub fn expect_loss(&mut self, runbook: &str, database: &str, truth: &RangeInclusive<f64>) {
        let record = self.record(runbook);
        let bound =
            |name: &str| record[name][database].as_f64().unwrap_or_else(|| panic!("no {name}: {record}"));
        let reported = bound("seconds_lost")..=bound("seconds_lost_max");
        println!("lost in {database}: {truth:.1?} s, reported as {reported:.1?} s");
        assert!(reported.end() >= truth.start(), "{truth:?}: {record}");
        assert!(reported.start() <= truth.end(), "{truth:?}: {record}");
    }

    /// Stops the replication of databases.
    pub fn cut(&mut self, databases: &[&str]) -> ReplicationCut {
        let began = Instant::now();
        for database in databases {
            self.run(&format!("./game-day cut {database}"));
        }
        ReplicationCut { began, ended: Instant::now() }
    }

    /// Places an order as soon as it is taken, and returns the address that has taken it.
    pub fn order(&mut self, item: &str) -> String {
        let printed = self.run(&format!("until ./game-day order {item}; do sleep 0.1; done | tail -n 1"));
        self.acknowledged.insert(item.to_owned());
        printed.split(':').next().unwrap_or_default().to_owned()
    }

    /// Waits until both databases of a site have exactly these items.
    pub fn expect_items(&mut self, site: &str, items: &str) {
        let expected = format!("orders: {items}\nreservations: {items}\n");
        let mut polling = Polling::start();
        loop {
            let shown = self.run(&format!("./game-day show {site}"));
            if shown == expected {
                return;
            }
            std::thread::sleep(polling.next_pause(|| format!("at site {site}, not {items}:\n{shown}")));
        }
    }

    /// Checks the state after a hand-back. Site a serves, and site b is its synchronous standby. Each acknowledged
    /// order is at both sites with its reservation, except for those in `lost`, which are in a kept copy.
    pub fn expect_handed_back(&mut self, lost: &[&str]) {
        let surviving: Vec<&str> =
            self.acknowledged.iter().map(String::as_str).filter(|item| !lost.contains(item)).collect();
        let surviving = surviving.join(" ");
        for site in ["a", "b"] {
            self.expect_items(site, &surviving);
        }
        if !lost.is_empty() {
            let kept = self.run("./kept-postgres a orders 'SELECT item FROM orders'");
            assert!(lost.iter().all(|item| kept.lines().any(|line| line == *item)), "{kept}");
        }
        for database in DATABASES {
            let slots = "SELECT slot_name, sync_state FROM pg_replication_slots \
                         LEFT JOIN pg_stat_replication ON pid = active_pid";
            assert_eq!(self.postgres(&format!("sql a {database} '{slots}'")), "site_b|sync\n");
            assert_eq!(self.postgres(&format!("sql b {database} '{slots}'")), "");
        }
        assert!(!self.has_had_two_primaries());
    }

    /// Returns whether both servers of a database have ever accepted writes at the same time, by their logs.
    pub fn has_had_two_primaries(&mut self) -> bool {
        DATABASES.iter().any(|database| {
            // Each line is a file's name and a line of that file, in the order of their times.
            let events = self.run(&format!(
                "grep -E 'system is (ready to accept connections|shut down)$' data/?/{database}.log | sort -t : -k 2"
            ));
            let mut primaries = BTreeSet::new();
            events.lines().any(|event| {
                let (server, message) = event.split_once(':').expect("grep names the file");
                if message.ends_with("connections") {
                    primaries.insert(server);
                } else {
                    primaries.remove(server);
                }
                primaries.len() > 1
            })
        })
    }
}

/// Returns the command with which an operator at site b runs or resumes a runbook.
pub fn runbook_command(name: &str) -> String {
    format!("oarlock runbook run {name}.toml")
}
