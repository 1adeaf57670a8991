//! Each kind of disaster, and the way back. No acknowledged order may vanish, and there are never two primaries.

use super::game_day::{GameDay, runbook_command};
use std::ops::RangeInclusive;
use std::time::Instant;

/// Commands that drop all packets between the members. The rule for local addresses has to come after those that drop.
const CUT_MEMBERS: &str = "ip rule add pref 100 lookup local; ip rule del pref 0
    for end in sport dport; do ip rule add pref 10 ipproto tcp $end 2380 blackhole; done";
/// Commands that make site a unreachable for the operator, too, both for `psql` and for `on`.
const HIDE_SITE_A: &str = r#"ip rule add pref 10 to 127.0.1.1 blackhole; export HIDDEN=a
    echo 'on() { if [ "$1" = "${HIDDEN:-}" ]; then echo no route to host >&2; return 255; fi; "${@:2}"; }' >>sites.sh"#;
const REPAIR_NETWORK: &str =
    "unset HIDDEN; while ip rule | grep blackhole >/dev/null; do ip rule del pref 10; done";
/// Seconds between two marks of the journal, with some time for writing them.
const MARK_INTERVAL: f64 = 2.0;

impl GameDay {
    /// Stops the replication, lets site a take an order some seconds later, and then runs `disaster`. Returns the range
    /// in which the true loss is, in seconds.
    fn lose_order(&mut self, item: &str, disaster: &str) -> RangeInclusive<f64> {
        let before_cut = Instant::now();
        self.run("./game-day cut orders; ./game-day cut storage");
        let after_cut = Instant::now();
        self.run("sleep 4");
        let least = after_cut.elapsed().as_secs_f64();
        assert_eq!(self.order(item), "127.0.1.1");
        self.run(disaster);
        least..=before_cut.elapsed().as_secs_f64()
    }

    /// Checks that the loss that a run has reported includes the true one.
    fn expect_loss(&mut self, runbook: &str, truth: &RangeInclusive<f64>) {
        let record = self.record(runbook);
        let bound =
            |name: &str| record[name]["orders"].as_f64().unwrap_or_else(|| panic!("no {name}: {record}"));
        assert!(bound("seconds_lost_max") >= *truth.start(), "{truth:?}: {record}");
        assert!(bound("seconds_lost") <= truth.end() + MARK_INTERVAL, "{truth:?}: {record}");
    }

    /// Starts site a, and hands back. The last step must name the directory with the lost orders.
    fn hand_back_after_loss(&mut self) {
        self.run("./game-day restart a");
        let printed = self.runbook("hand-back");
        let (_, last_step) = printed.split_once("(list the data that is kept aside)").expect("the step runs");
        assert!(last_step.contains("/data/a/orders.kept-"), "{printed}");
        assert!(!printed.contains("anew"), "pg_rewind has failed:\n{printed}");
    }
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn orders_that_were_taken_after_the_link_failed_are_kept_aside() {
    let Some(mut day) = GameDay::start() else { return };
    day.order("apples");
    day.expect_items("b", "apples");
    day.run(CUT_MEMBERS);
    let truth = day.lose_order("caviar", "./game-day kill a");
    day.runbook("failover");
    day.expect_loss("failover", &truth);
    assert_eq!(day.order("dates"), "127.0.1.2");
    day.run(REPAIR_NETWORK);
    day.hand_back_after_loss();
    day.expect_handed_back(&["caviar"]);
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn dead_databases_are_replaced_while_the_cluster_works() {
    let Some(mut day) = GameDay::start() else { return };
    day.order("apples");
    day.expect_items("b", "apples");
    // The operator needs some time, so the loss is older than the run.
    let truth = day.lose_order("caviar", "./game-day crash a");
    day.run("sleep 10");
    day.fails(&runbook_command("failover"), "a failover is refused");
    day.runbook("database-failover");
    day.expect_loss("database-failover", &truth);
    assert_eq!(day.order("dates"), "127.0.1.2");
    day.hand_back_after_loss();
    day.expect_handed_back(&["caviar"]);
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn a_primary_that_is_only_unreachable_gets_no_rival() {
    let Some(mut day) = GameDay::start() else { return };
    day.order("apples");
    day.expect_items("b", "apples");
    day.run(CUT_MEMBERS);
    day.lose_order("caviar", HIDE_SITE_A);
    day.fails(&runbook_command("failover"), "may still accept writes");
    assert_eq!(day.postgres("role b orders; role b storage"), "standby\nstandby\n");

    // The operator has the machines switched off, and says so.
    day.run("HIDDEN= ./game-day kill a");
    let result = day.run(&format!("DATABASES_OFF=a {} 2>progress", runbook_command("failover")));
    assert!(result.contains("fence the old databases"), "the result hides the failed fence:\n{result}");
    assert_eq!(day.order("dates"), "127.0.1.2");
    day.run(REPAIR_NETWORK);
    day.hand_back_after_loss();
    day.expect_handed_back(&["caviar"]);
}

#[test]
#[ignore = "takes five minutes: make recovery"]
fn three_rounds_there_and_back_with_authentication() {
    let Some(mut day) = GameDay::start() else { return };
    day.secure();
    let mut lost = Vec::new();
    for (round, lost_item) in [Some("caviar"), None, Some("truffles")].into_iter().enumerate() {
        assert_eq!(day.order(&format!("a{round}")), "127.0.1.1");
        if let Some(item) = lost_item {
            let truth = day.lose_order(item, "./game-day kill a");
            day.runbook("failover");
            day.expect_loss("failover", &truth);
            assert_eq!(day.order(&format!("b{round}")), "127.0.1.2");
            day.hand_back_after_loss();
            lost.push(item);
        } else {
            let there = day.runbook("switchover");
            assert_eq!(day.order(&format!("b{round}")), "127.0.1.2");
            for printed in [there, day.runbook("hand-back")] {
                assert!(printed.contains("lost in orders: nothing"), "{printed}");
                assert!(!printed.contains("They are kept in"), "a copy without need:\n{printed}");
            }
        }
        day.expect_handed_back(&lost);
    }
}
