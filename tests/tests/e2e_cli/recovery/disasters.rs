//! Each kind of disaster, and the way back. No acknowledged order may vanish, and there are never two primaries.

use super::SITE_A;
use super::game_day::{DATABASES, GameDay, runbook_command};
use std::ops::RangeInclusive;
use std::time::Instant;

/// Commands that drop all packets between the members of different sites. The rule for local addresses comes first, so
/// the members of site a still reach each other.
const CUT_LINK: &str =
    "for end in sport dport; do $at_site_a ip rule add pref 10 ipproto tcp $end 2380 blackhole; done";
/// Commands that make site a unreachable for everybody else: its members, its databases, and `on`.
const HIDE_SITE_A: &str = r#"ip rule add pref 100 lookup local; ip rule del pref 0
    for hosts in 127.0.1.1 127.0.1.100/30; do ip rule add pref 10 to $hosts blackhole; done
    export HIDDEN=a
    echo 'on() { if [ "$1" = "${HIDDEN:-}" ]; then echo no route to host >&2; return 255; fi; "${@:2}"; }' >>sites.sh"#;
const REPAIR_NETWORK: &str = r#"unset HIDDEN
    for enter in '' "$at_site_a"; do
      while $enter ip rule | grep blackhole >/dev/null; do $enter ip rule del pref 10; done
    done"#;

impl GameDay {
    /// Cuts the link between the members of the two sites, and waits until site a has noticed.
    fn cut_link(&mut self) {
        self.run(CUT_LINK);
        self.run(
            "until oarlock -e https://127.0.1.101:2379 site status | grep '^not covered'; do sleep 0.2; done",
        );
    }

    /// Stops the replication, lets site a take an order some seconds later, and then runs `disaster`. Returns the range
    /// in which the true loss is, in seconds.
    fn lose_order(&mut self, item: &str, disaster: &str) -> RangeInclusive<f64> {
        let cut = self.cut(&DATABASES);
        self.run("sleep 4");
        assert_eq!(self.order(item), "127.0.1.1");
        let alive = Instant::now();
        self.run(disaster);
        cut.loss(alive)
    }

    fn expect_losses(&mut self, runbook: &str, truth: &RangeInclusive<f64>) {
        for database in DATABASES {
            self.expect_loss(runbook, database, truth);
        }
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
    day.cut_link();
    let truth = day.lose_order("caviar", "./game-day kill a");
    day.runbook("failover");
    day.expect_losses("failover", &truth);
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
    day.expect_losses("database-failover", &truth);
    let record = day.record("database-failover");
    let run_ms = record["steps"][5]["ended_unix_ms"].as_f64().zip(record["started_unix_ms"].as_f64());
    let outage = run_ms.map(|(served, started)| (served - started) / 1e3 + 10.0).expect("it has run");
    assert!(record["seconds_without_service"].as_f64() >= Some(outage), "{record}");
    assert_eq!(day.order("dates"), "127.0.1.2");
    day.hand_back_after_loss();
    day.expect_handed_back(&["caviar"]);
}

#[test]
#[ignore = "takes three minutes: make recovery"]
fn messages_flow_again_while_the_old_databases_hang() {
    let Some(mut day) = GameDay::start() else { return };
    day.order("apples");
    day.expect_items("b", "apples");
    // The relay that holds the election is the one that is connected to the old database.
    day.run("for pid in $(head -qn 1 data/a/*/postmaster.pid); do kill -STOP $pid $(pgrep -P $pid); done");
    // Nothing can fence these databases.
    day.run(r#"echo 'on() { [ "$1" = b ] || return 255; "${@:2}"; }' >>sites.sh"#);
    day.run(&format!("DATABASES_OFF=a {}", runbook_command("database-failover")));
    assert_eq!(day.order("dates"), "127.0.1.2");
    day.expect_items("b", "apples dates");
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn a_primary_that_is_only_unreachable_gets_no_rival() {
    let Some(mut day) = GameDay::start() else { return };
    day.order("apples");
    day.expect_items("b", "apples");
    day.cut_link();
    let truth = day.lose_order("caviar", HIDE_SITE_A);
    day.fails(&runbook_command("failover"), "may still accept writes");
    assert_eq!(day.postgres("role b orders; role b storage"), "standby\nstandby\n");

    // The operator has the machines switched off, and says so.
    day.run("HIDDEN= ./game-day kill a");
    let result = day.run(&format!("DATABASES_OFF=a {} 2>progress", runbook_command("failover")));
    assert!(result.contains("fence the old databases"), "the result hides the failed fence:\n{result}");
    // Nobody has reached the old primaries since they were hidden, so their last writes are from that time.
    day.expect_losses("failover", &truth);
    assert_eq!(day.order("dates"), "127.0.1.2");
    day.run(REPAIR_NETWORK);
    day.hand_back_after_loss();
    day.expect_handed_back(&["caviar"]);
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn a_site_that_is_lost_for_good_is_built_anew_and_takes_its_work_back() {
    let Some(mut day) = GameDay::start() else { return };
    day.order("apples");
    day.expect_items("b", "apples");
    day.run("./game-day destroy a");
    day.run(&format!("DATABASES_OFF=a {}", runbook_command("failover")));
    assert_eq!(day.order("bread"), "127.0.1.2");
    day.fails(&runbook_command("hand-back"), "oarlock site forget a");

    day.run("oarlock site forget a");
    day.run("./game-day restart a");
    let printed = day.runbook("hand-back");
    assert!(printed.contains("lost in orders: nothing"), "{printed}");
    assert_eq!(day.order("cheese"), "127.0.1.1");
    day.expect_handed_back(&[]);
    assert_eq!(day.run("oarlock site status").matches("3 of 3").count(), 2);
}

#[test]
#[ignore = "takes five minutes: make recovery"]
fn three_rounds_there_and_back() {
    let Some(mut day) = GameDay::start() else { return };
    let mut lost = Vec::new();
    for (round, lost_item) in [Some("caviar"), None, Some("truffles")].into_iter().enumerate() {
        assert_eq!(day.order(&format!("a{round}")), "127.0.1.1");
        if let Some(item) = lost_item {
            let truth = day.lose_order(item, "./game-day kill a");
            day.runbook("failover");
            day.expect_losses("failover", &truth);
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

#[test]
#[ignore = "takes three minutes: make recovery"]
fn site_b_is_lost_as_the_standby_and_then_while_it_serves() {
    let Some(mut day) = GameDay::start() else { return };
    day.order("apples");
    day.expect_items("b", "apples");
    day.run(
        "for port in 5441 5442; do PGPASSFILE=data/pgpass psql -h 127.0.1.1 -p $port -U postgres \
        -c 'ALTER ROLE postgres SET synchronous_commit = local'; done",
    );
    day.run(&format!("./game-day kill b; export OARLOCK_ENDPOINTS={SITE_A}"));
    day.fails("./check-postgres a primary", "has not answered");
    // Site b could have taken over behind a broken link, so somebody must say that it is off.
    day.run(r#"echo 'on() { [ "$1" = a ] || return 255; "${@:2}"; }' >>sites.sh"#);
    day.fails(&runbook_command("standby-lost"), "DATABASES_OFF=b");
    day.run(&format!("DATABASES_OFF=b {}", runbook_command("standby-lost")));
    assert_eq!(day.order("bread"), "127.0.1.1");
    day.run("sed -i '$d' sites.sh; ./game-day restart b; ./rewind-postgres b");
    day.expect_handed_back(&[]);

    day.run("until ./check-shop a && oarlock runbook run switchover.toml --dry-run; do sleep 1; done");
    day.runbook("switchover");
    assert_eq!(day.order("cheese"), "127.0.1.2");
    day.expect_items("a", "apples bread cheese");
    day.run("./game-day kill b");
    day.runbook("failover-to-a");
    assert_eq!(day.order("dates"), "127.0.1.1");
    day.run("./game-day restart b; oarlock site return b; ./rewind-postgres b");
    day.expect_handed_back(&[]);
}

#[test]
#[ignore = "takes a minute: make recovery"]
fn a_planned_switch_does_not_begin_while_the_other_shop_is_dead() {
    let Some(mut day) = GameDay::start_light() else { return };
    day.run("kill -KILL $(cat data/b/shop.pid)");
    day.run("until oarlock service resolve orders --all | grep 'shop-b.*critical'; do sleep 0.2; done");
    for flags in ["--dry-run", ""] {
        day.fails(
            &format!("{} {flags}", runbook_command("switchover")),
            "no instance of orders at b is healthy",
        );
    }
    day.run("./check-shop a; oarlock site status | grep 'a  *leads'");

    // In an outage, the run goes as far as it can, but does not report the end of the outage.
    day.run("./game-day crash a");
    let printed = day.fails(&runbook_command("database-failover"), "(test the shop) failed");
    assert!(!printed.contains("without service"), "{printed}");
    day.run("./game-day restart b; until oarlock service resolve orders; do sleep 0.2; done");
    day.run(&format!("{} && ./game-day order apples", runbook_command("database-failover")));
}

#[test]
#[ignore = "takes a minute: make recovery"]
fn a_run_is_not_done_while_the_shop_can_log_in_but_not_write() {
    let Some(mut day) = GameDay::start_light() else { return };
    let at = |host: &str| format!("PGPASSFILE=data/pgpass psql -h {host} -p 5441 -U postgres -c");
    day.run(&format!("{} 'REVOKE INSERT ON oarlock_outbox FROM shop'", at("127.0.1.1")));
    day.fails(&runbook_command("switchover"), "(test the shop) failed");
    day.run(&format!("{} 'GRANT INSERT ON oarlock_outbox TO shop'", at("127.0.1.2")));
    day.run(&format!("{} && ./game-day order apples", runbook_command("switchover")));
    day.expect_items("b", "apples");
}

#[test]
#[ignore = "takes two minutes: make recovery"]
fn the_outage_begins_when_logins_hang_although_old_connections_work() {
    let Some(mut day) = GameDay::start_light() else { return };
    day.order("apples");
    day.run("kill -STOP $(head -qn 1 data/a/*/postmaster.pid)");
    day.run("while oarlock service resolve orders; do sleep 0.2; done");
    let noticed = Instant::now();
    day.run("sleep 20");
    let waited = noticed.elapsed().as_secs_f64();

    day.run("kill -KILL $(head -qn 1 data/a/*/postmaster.pid)");
    day.run(&runbook_command("database-failover"));
    let record = day.record("database-failover");
    let before_run = record["started_unix_ms"].as_f64().zip(record["outage_unix_ms"].as_f64());
    assert!(before_run.is_some_and(|(started, outage)| (started - outage) / 1e3 >= waited), "{record}");
    assert!(record["seconds_without_service"].as_f64() > Some(waited), "{record}");
}
