//! Runs every operator's command with TLS and users, while the release level is held after an upgrade.
//!
//! The list of commands comes from the help. Run a new command in one of the steps, or add it to a list below.

mod applications;
mod maintenance;
mod members;
mod operator;

use oarlock_test_cluster::{Oarlock, previous};
use oarlock_tests::{LEVEL, PREVIOUS_LEVEL};
use operator::HeldLevelOperator;
use std::collections::BTreeSet;

/// Commands with which applications do their work.
const FOR_APPLICATIONS: &str = "add, cas, txn, watch, render, ephemeral, once, semaphore, lock run, elect observe, \
    service watch, barrier wait, shim";
/// Commands that look after the databases of applications, and need such a database.
const FOR_DATABASES: &str = "atomic init, atomic check, atomic show, atomic abort, atomic force, atomic compare, \
    atomic resolve, atomic confirm-cluster, outbox init, outbox check, outbox relay, outbox ls, outbox retry, \
    outbox discard, atomic ls, atomic damage, journal status, journal check, journal reconcile";
/// Benchmarks that differ from `bench mixed` only in the requests of applications that they send.
const OTHER_BENCHMARKS: &str = "bench put, bench get, bench exists, bench cas, bench txn, bench range, bench fill, \
    bench keep-alive, bench sessions, bench resolve, bench watchers, bench locks, bench queue, bench figures";
/// Commands that move from etcd to a new cluster, which starts at the highest level.
const FROM_ETCD: &str = "etcd import, etcd verify, etcd follow, etcd switch, etcd cancel";
/// Commands that use neither an existing cluster nor its files.
const WITHOUT_CLUSTER: &str =
    "dev, plan, certs make, certs show, certs revoke, zookeeper import, bench plot, version, completions";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release"]
async fn every_operators_command_works_with_tls_and_users_while_the_level_is_held() {
    let mut operator = HeldLevelOperator::upgrade_with_hold(&previous()).await;

    maintenance::inspect(&mut operator).await;
    members::add_by_hand(&mut operator).await;
    members::add_with_etcd_api(&mut operator).await;
    members::join_and_invite(&mut operator).await;
    maintenance::manage_users(&mut operator);
    maintenance::back_up(&mut operator).await;
    maintenance::export_for_other_servers(&mut operator);
    maintenance::compare_with_zookeeper(&mut operator);
    operator.run_all(&["znode ls /", "znode get /", "znode history /", "znode export /"]);
    operator.run("znode restore / --backup backup.oar --dry-run");
    applications::repair_keys(&mut operator);
    applications::end_holds(&mut operator).await;
    applications::move_shards(&mut operator).await;
    applications::move_traffic(&mut operator).await;
    applications::settle_work(&mut operator).await;
    members::change_sites(&mut operator).await;

    let held = operator.json("upgrade");
    assert!(held["level"] == PREVIOUS_LEVEL && held["program_level"] == LEVEL, "{held}");
    operator.run("upgrade resume");
    operator.wait_for_json("upgrade", |upgrade| upgrade["level"] == LEVEL).await;

    assert_all_commands_were_run(&operator.history);
}

/// Checks that the lists above have exactly those commands of the help that are not in `history`.
fn assert_all_commands_were_run(history: &[String]) {
    let commands = commands_below(&[]);
    let mut not_run: BTreeSet<&str> = commands.iter().map(String::as_str).collect();
    for line in history {
        // The longest name counts, because `lock ls` does not run `lock`.
        let names = commands.iter().filter(|name| format!("{line} ").starts_with(&format!("{name} ")));
        let name = names.max_by_key(|name| name.len()).unwrap_or_else(|| panic!("the help lacks `{line}`"));
        not_run.remove(name.as_str());
    }

    let lists = [FOR_APPLICATIONS, FOR_DATABASES, OTHER_BENCHMARKS, FROM_ETCD, WITHOUT_CLUSTER];
    let listed: BTreeSet<&str> = lists.iter().flat_map(|list| list.split(", ")).collect();
    let forgotten = &not_run - &listed;
    assert!(
        forgotten.is_empty(),
        "run these commands in this test, or list them in {}: {forgotten:?}",
        file!()
    );
    let outdated = &listed - &not_run;
    assert!(outdated.is_empty(), "these commands are listed, but were run or do not exist: {outdated:?}");
}

/// Returns the full names of all commands that begin with `words`, without groups that cannot run by themselves.
fn commands_below(words: &[&str]) -> Vec<String> {
    let topic = if words.is_empty() { &["commands"] } else { words };
    let help = Oarlock::new(&[]).text(&[&["help"], topic].concat());

    let mut commands = Vec::new();
    if help.lines().any(|line| line.starts_with("Usage:") && !line.ends_with("<COMMAND>")) {
        commands.push(words.join(" "));
    }

    let list =
        help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // A line with a deeper indentation continues a summary.
    let names =
        list.filter(|line| !line.starts_with("   ")).filter_map(|line| line.split_whitespace().next());
    for name in names.filter(|name| *name != "help") {
        commands.extend(commands_below(&[words, &[name]].concat()));
    }
    commands
}
