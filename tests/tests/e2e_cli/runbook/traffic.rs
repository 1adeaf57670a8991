//! Tests that a run sends no traffic from a working site to a dead one, and is not done while its name serves nobody.

use super::results::one_member;
use super::{CONDITION, RunbookDirectory, states, status, unchecked_step};
use oarlock_test_cluster::{Oarlock, binary};
use serde_json::json;

const POINT_AT_B: &str = "[[step]]\nnames = { orders = 'b' }\n";

fn oarlock_step(arguments: &str) -> String {
    format!("[[step]]\nrun = '{} {arguments}'\n", binary("oarlock").display())
}

/// Writes the record of the only instance of a target of the name `orders`.
pub(super) fn register(oarlock: &Oarlock, target: &str, health: &str, reason: &str) {
    let record = json!({
        "address": "127.0.0.9", "metadata": { "oarlock-target": target }, "health": health, "health_reason": reason,
    });
    oarlock.text(&["put", &format!("/oarlock/services/orders/{target}"), &record.to_string()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_run_does_not_begin_while_its_target_is_unhealthy() {
    let (_cluster, oarlock) = one_member().await;
    register(&oarlock, "a", "passing", "");
    register(&oarlock, "b", "critical", "dead");
    oarlock.text(&["name", "point", "orders", "a"]);
    let problem = "no instance of orders at b is healthy (b is critical: dead)";
    let promote = format!("{}lossless = true\n", unchecked_step("promote"));
    for earlier in ["", &promote] {
        let directory = RunbookDirectory::new(&format!("{earlier}{POINT_AT_B}"));
        for flags in [&["--dry-run"][..], &[]] {
            assert_eq!(directory.run(&oarlock, CONDITION, flags).err.matches(problem).count(), 1);
        }
        assert_eq!(directory.effects(), "");
    }
    assert_eq!(oarlock.json(&["name", "ls"])["target"], "a");

    // A command may start the service, and a promotion cures a health check that fails on a replica.
    let cold_standby = RunbookDirectory::new(&format!("{promote}{}{POINT_AT_B}", unchecked_step("start")));
    assert!(cold_standby.run(&oarlock, 0, &["--dry-run"]).err.contains(problem));
    register(&oarlock, "b", "critical", "resource bank: db:5432 is a replica");
    RunbookDirectory::new(&format!("{promote}{POINT_AT_B}")).run(&oarlock, 0, &["--dry-run"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_run_is_done_only_while_its_name_has_a_usable_instance() {
    let (_cluster, oarlock) = one_member().await;
    register(&oarlock, "hold", "passing", "");
    register(&oarlock, "b", "critical", "dead");
    let hold = "[[step]]\nnames = { orders = 'hold' }\n";
    oarlock.text(&["name", "point", "orders", "hold"]);
    // The step waits for a healthy instance until its timeout.
    let directory =
        RunbookDirectory::new(&format!("{hold}{POINT_AT_B}timeout = '2s'\n{}", unchecked_step("last")));
    let failure = directory.run(&oarlock, CONDITION, &[]);
    assert!(failure.err.contains("orders has no usable instance") && failure.out.is_empty(), "{failure:?}");
    assert_eq!(states(&oarlock), "failed: skipped failed done");
    assert!(status(&oarlock)["seconds_without_service"].is_null());

    register(&oarlock, "b", "passing", "");
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "last");
    register(&oarlock, "b", "critical", "dead");
    assert!(
        directory.run(&oarlock, CONDITION, &[]).err.contains("is done, but orders has no usable instance")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_run_stops_no_service_for_a_target_that_has_died_meanwhile() {
    let (_cluster, oarlock) = one_member().await;
    for target in ["a", "b", "hold"] {
        register(&oarlock, target, "passing", "");
    }
    oarlock.text(&["name", "point", "orders", "a"]);
    let directory = RunbookDirectory::new(&format!(
        "{}[[step]]\nnames = {{ orders = 'hold' }}\n{}lossless = true\n{POINT_AT_B}",
        oarlock_step("service health orders b critical"),
        unchecked_step("promote")
    ));
    let failure = directory.run(&oarlock, CONDITION, &[]);
    assert!(failure.err.contains("no instance of orders at b is healthy"), "{failure:?}");
    assert!(failure.err.contains("The run has stopped before step 2"), "{failure:?}");
    assert_eq!(oarlock.json(&["name", "ls"])["target"], "a");

    register(&oarlock, "b", "passing", "");
    directory.run(&oarlock, 0, &[]);
    assert_eq!(directory.effects(), "promote");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_warns_of_a_name_that_was_pointed_elsewhere() {
    let (_cluster, oarlock) = one_member().await;
    for target in ["a", "b"] {
        register(&oarlock, target, "passing", "");
    }
    let directory = RunbookDirectory::new(&format!("{POINT_AT_B}{}", oarlock_step("name point orders a")));
    assert!(directory.run(&oarlock, 0, &[]).err.contains("a name was pointed elsewhere"));
}
