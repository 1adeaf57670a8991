//! The example's game day as a fixture, with the checks that must hold after every recovery.

use oarlock_tests::documentation::terminal::Terminal;
use oarlock_tests::root;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub const SITE_A: &str = "127.0.1.1:2379";
pub const SITE_B: &str = "127.0.1.2:2379";
pub const DATABASES: [&str; 2] = ["orders", "storage"];
const TIMEOUT: Duration = Duration::from_secs(300);

/// A shell with a network of its own, in a copy of the example. All its servers end with it.
pub struct GameDay {
    terminal: Terminal,
    /// Items of the orders that a shop has confirmed.
    acknowledged: BTreeSet<String>,
    _scratch: tempfile::TempDir,
}

impl GameDay {
    /// Starts both sites. Site `a` serves.
    pub fn start() -> Option<Self> {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let terminal = Terminal::open(&root(), scratch.path(), TIMEOUT);
        let terminal = terminal.inspect_err(|lacking| oarlock_skip::skip("namespaces", lacking)).ok()?;
        let mut day = Self { terminal, acknowledged: BTreeSet::new(), _scratch: scratch };
        day.run("PATH=~/.cache/oarlock/target/bin:$PATH; cp -r deploy/failover ~/east; cd ~/east");
        day.run("./game-day start");
        Some(day)
    }

    /// Turns authentication on, with a user for each agent. The shell's user has only the roles of a person on call.
    pub fn secure(&mut self) {
        self.run(
            "./game-day secure; export OARLOCK_USER=on-call OARLOCK_PASSWORD_FILE=$PWD/data/on-call.password",
        );
        self.fails(&format!("oarlock -e {SITE_B} put /other x"), "permission denied");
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
        let printed = self.run(&format!("oarlock -e {SITE_B} -o json runbook status orders-{name}"));
        serde_json::from_str(&printed).expect("the status is JSON")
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
        let deadline = Instant::now() + TIMEOUT / 5;
        loop {
            let shown = self.run(&format!("./game-day show {site}"));
            if shown == expected {
                return;
            }
            assert!(Instant::now() < deadline, "at site {site}, not {items}:\n{shown}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Checks the state after a hand-back. Site a serves, and site b is its synchronous standby. Each acknowledged
    /// order is in the database, except for those in `lost`, which are in a kept copy.
    pub fn expect_handed_back(&mut self, lost: &[&str]) {
        let present = self.postgres("sql a orders 'SELECT item FROM orders'");
        let missing: Vec<&String> =
            self.acknowledged.iter().filter(|item| !present.lines().any(|line| line == *item)).collect();
        assert_eq!(missing, lost);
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
    format!("oarlock -e {SITE_B} runbook run {name}.toml")
}
