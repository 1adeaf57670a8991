//! Scenarios with watches in special situations: lagging behind, overtaken by a compaction, starting in the future, and
//! on members whose state is replaced.

use super::scenario_world::{ScenarioStepResult, ScenarioWorld, is_cancelled, newest_leader, seconds, spec};
use super::{ALONE, LOADED, Scenario, ScenarioSetup, short_log};
use crate::history::{put, value_of};
use crate::sim::world::World;
use bytes::Bytes;
use oarlock_node::core::request::{MemberRequest, WatchFrame};
use oarlock_types::Command;
use oarlock_types::command::{KeyRange, KvOp, KvTxn};
use oarlock_types::event::EventKind;

/// Scenarios of this file.
pub(super) const ALL: [Scenario; 8] = [
    Scenario {
        name: "watch_on_member_that_installs_snapshot",
        source: "etcd #15271",
        recreates: "a watch on a member whose state is replaced by a snapshot",
        judged_by: "watch_ordered, watch_no_gap",
        participants: ScenarioSetup { tune: short_log, ..ALONE },
        script: watch_on_member_that_installs_snapshot,
    },
    Scenario {
        name: "slow_watch_overtaken_by_compaction",
        source: "etcd #17529, #15402",
        recreates: "a watcher takes nothing while history is compacted beyond where it is",
        judged_by: "watch_no_gap, watch_resumable",
        participants: ScenarioSetup { tune: |thresholds| thresholds.watch_recent_bytes = 500, ..ALONE },
        script: slow_watch_overtaken_by_compaction,
    },
    Scenario {
        name: "progress_asked_of_slow_watch",
        source: "etcd #15220",
        recreates: "progress is asked for while events wait for the watcher's credit",
        judged_by: "watch_bookmarkable, watch_no_gap",
        participants: ScenarioSetup { tune: |thresholds| thresholds.watch_recent_bytes = 500, ..ALONE },
        script: progress_asked_of_slow_watch,
    },
    Scenario {
        name: "watch_at_compaction",
        source: "etcd #18089, #19179",
        recreates: "a watch from exactly the compacted revision, which was a deletion",
        judged_by: "watch_no_gap, watch_resumable",
        participants: ScenarioSetup {
            tune: |thresholds| (thresholds.watch_recent_bytes, thresholds.reclaim_events) = (0, 10),
            ..ALONE
        },
        script: watch_at_compaction,
    },
    Scenario {
        name: "watch_from_the_future",
        source: "etcd #20221",
        recreates: "a watch from a revision that is not there yet, with progress asked for",
        judged_by: "watch_ordered, watch_bookmarkable",
        participants: ALONE,
        script: watch_from_the_future,
    },
    Scenario {
        name: "watch_of_large_transactions",
        source: "etcd #17247",
        recreates: "transactions of many keys, watched whole and in part, live and from history",
        judged_by: "watch_no_duplicate, watch_atomic",
        participants: ScenarioSetup {
            tune: |thresholds| (thresholds.watch_recent_bytes, thresholds.watch_page_bytes) = (500, 200),
            ..ALONE
        },
        script: watch_of_large_transactions,
    },
    Scenario {
        name: "many_watches_move_at_once",
        source: "ZOOKEEPER-1412, -706",
        recreates: "a member with hundreds of watches on one connection dies, and all resume elsewhere at once",
        judged_by: "watch_no_gap",
        participants: ALONE,
        script: many_watches_move_at_once,
    },
    Scenario {
        name: "watch_over_restarts_and_elections",
        source: "etcd #15402; Jepsen etcd 3.4.3",
        recreates: "a watch is resumed after its last revision on whichever member is there, under load",
        judged_by: "watch_no_gap, watch_no_duplicate",
        participants: LOADED,
        script: watch_over_restarts_and_elections,
    },
];

/// Returns whether a watch has delivered all events up to a revision, or has reported that it cannot.
fn settled(world: &World, watch: usize, revision: u64) -> bool {
    let watched = &world.watches[watch];
    is_cancelled(watched) || watched.through().is_some_and(|through| through >= revision)
}

fn must_settle(scenario: &mut ScenarioWorld, watch: usize) -> ScenarioStepResult {
    let revision = scenario.world.ledger.revision;
    scenario.must(
        "watch_resumable",
        "a watch gets the rest, or is told that it cannot",
        seconds(15),
        |world| settled(world, watch, revision),
    )
}

fn watch_on_member_that_installs_snapshot(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    scenario.burst(leader, 10)?;
    let behind = *scenario.chance.pick(&scenario.others(leader));
    let (watch, _) = scenario.watch(behind, "b/", 1);
    scenario.until("the watch has events", |world| world.watches[watch].events().next().is_some())?;
    let installed = scenario.world.stats.get("snapshot: installed");
    scenario.leave_behind(behind)?;
    let leader = scenario.leader()?;
    if scenario.chance.one_in(2) {
        let revision = scenario.world.ledger.revision - scenario.chance.below(10);
        scenario.compact(leader, revision)?;
    }
    scenario.happened("the watch was in place", !is_cancelled(scenario.watched(watch)))?;
    scenario.mend();
    scenario.until("a snapshot was installed", |world| world.stats.get("snapshot: installed") > installed)?;
    let (after, _) = scenario.watch(behind, "b/", 1);
    scenario.burst(leader, 5)?;
    scenario.pass(500)?;
    if scenario.world.alive(behind).is_some() && scenario.world.applied.contains_key(&behind) {
        let lives = scenario.world.nodes[&behind].life;
        if lives == 1 {
            must_settle(scenario, watch)?;
        }
    }
    let crashed = scenario.world.alive(behind).is_none() || scenario.world.nodes[&behind].life > 1;
    scenario.happened(
        "another watch began on the new state",
        !scenario.watched(after).frames.is_empty() || crashed,
    )
}

/// Makes a write whose event uses a good part of a watcher's credit.
fn put_large(scenario: &mut ScenarioWorld, node: u64, number: u64) -> ScenarioStepResult {
    let key: Bytes = format!("w/{}", number % 5).into();
    let asked = scenario.write(node, Command::Txn(put(&key, Bytes::from(vec![b'x'; 60_000]))));
    scenario.written(asked)?;
    Ok(())
}

fn slow_watch_overtaken_by_compaction(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let node = *scenario.chance.pick(&[1, 2, 3]);
    let (watch, conn) = scenario.watch(node, "w/", 1);
    scenario.world.withhold_acknowledgements(conn, true);
    for number in 0..40 {
        put_large(scenario, leader, number)?;
    }
    let newest = scenario.world.ledger.revision;
    scenario.happened("the watcher is behind", scenario.watched(watch).through().unwrap_or(0) < newest)?;
    let mark = newest - scenario.chance.below(3);
    scenario.compact(leader, mark)?;
    scenario.pass(1_000)?;
    put_large(scenario, leader, 41)?;
    scenario
        .happened("it is behind what was compacted", scenario.watched(watch).through().unwrap_or(0) < mark)?;
    scenario.world.withhold_acknowledgements(conn, false);
    must_settle(scenario, watch)?;
    let told = is_cancelled(scenario.watched(watch));
    scenario.promised("watch_no_gap", "a watch that was overtaken by a compaction is told so", told)
}

fn progress_asked_of_slow_watch(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let node = *scenario.chance.pick(&[1, 2, 3]);
    let (watch, conn) = scenario.watch(node, "w/", 1);
    let (small, _) = (scenario.world.watch_by_hand(conn, spec("b/", 1)), ());
    scenario.world.withhold_acknowledgements(conn, true);
    for number in 0..30 {
        put_large(scenario, leader, number)?;
        scenario.ask(conn, MemberRequest::WatchProgress);
        scenario.ask(conn, MemberRequest::ConnProgress);
        if number % 5 == 0 {
            scenario.burst(leader, 1)?;
        }
    }
    let newest = scenario.world.ledger.revision;
    scenario.happened("the watcher is behind", scenario.watched(watch).through().unwrap_or(0) < newest)?;
    // The watcher acknowledges a few frames at a time.
    for _ in 0..30 {
        scenario.world.withhold_acknowledgements(conn, false);
        scenario.world.withhold_acknowledgements(conn, true);
        scenario.ask(conn, MemberRequest::WatchProgress);
        scenario.pass(20)?;
    }
    scenario.world.withhold_acknowledgements(conn, false);
    must_settle(scenario, watch)?;
    must_settle(scenario, small)?;
    let asked =
        scenario.watched(watch).frames.iter().any(|frame| matches!(frame, WatchFrame::Progress { .. }));
    scenario.happened("progress was told", asked)
}

fn watch_at_compaction(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    for _ in 0..3 {
        let asked = scenario.put(leader, "w/1");
        scenario.written(asked)?;
    }
    let asked = scenario.delete(leader, "w/1");
    let deleted = scenario.written(asked)?.revision.get();
    let asked = scenario.put(leader, "w/1");
    scenario.written(asked)?;
    scenario.compact(leader, deleted)?;
    let wait = scenario.chance.below(2_000);
    scenario.pass(wait)?;
    if scenario.chance.one_in(2) {
        scenario.blackout()?;
        scenario.start_all()?;
        scenario.leader()?;
    }
    for node in [1, 2, 3] {
        let (at, _) = scenario.watch(node, "w/", deleted);
        let (below, _) = scenario.watch(node, "w/", deleted - 1);
        scenario.pass(1_500)?;
        must_settle(scenario, below)?;
        scenario.promised(
            "watch_resumable",
            "a watch from below the compacted revision is ended",
            is_cancelled(scenario.watched(below)),
        )?;
        let is_deletion =
            |event: &oarlock_types::Event| event.kind == EventKind::Delete && event.revision.get() == deleted;
        let seen = scenario.watched(at).events().any(is_deletion);
        scenario.promised(
            "watch_no_gap",
            "a watch from the compacted revision sees the deletion there",
            seen,
        )?;
    }
    Ok(())
}

fn watch_from_the_future(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    scenario.burst(leader, 5)?;
    let ahead = scenario.chance.between(2, 40);
    let start = scenario.world.ledger.revision + ahead;
    let mut watches = Vec::new();
    for node in [1, 2, 3] {
        watches.push(scenario.watch(node, "b/", start));
    }
    scenario.pass(100)?;
    while scenario.world.ledger.revision + 1 < start {
        scenario.burst(leader, 1)?;
        for (_, conn) in &watches {
            scenario.ask(*conn, MemberRequest::WatchProgress);
        }
    }
    scenario.pass(100)?;
    let early = watches.iter().any(|(watch, _)| scenario.watched(*watch).events().next().is_some());
    scenario.promised("watch_ordered", "nothing from before the start is delivered", !early)?;
    scenario.burst(leader, 5)?;
    for (watch, _) in watches {
        must_settle(scenario, watch)?;
        let first = scenario.watched(watch).events().next().map(|event| event.revision.get());
        scenario.happened("events came once they were there", first.is_some_and(|first| first >= start))?;
    }
    Ok(())
}

/// Changes many keys in one revision.
fn large(scenario: &mut ScenarioWorld, node: u64, keys: u64) -> ScenarioStepResult {
    let number = scenario.world.history.len() as u64 + 1;
    let mut txn = KvTxn::default();
    for key in 0..keys {
        txn.then.extend(put(&format!("w/{key:03}").into(), value_of(number)).then);
    }
    let range = KeyRange::prefix(b"x/");
    txn.then.push(KvOp::Delete { range, want_previous: false, limit: 0 });
    txn.then.extend(put(&"y/1".into(), value_of(number)).then);
    let asked = scenario.write(node, Command::Txn(txn));
    scenario.written(asked)?;
    Ok(())
}

fn watch_of_large_transactions(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let leader = scenario.leader()?;
    let mut watches = Vec::new();
    for node in [1, 2, 3] {
        for prefix in ["w/", "w/00", "y/"] {
            watches.push(scenario.watch(node, prefix, 1).0);
        }
    }
    for round in 0..8 {
        large(scenario, leader, 5 + 7 * round)?;
        let asked = scenario.put(leader, "x/1");
        scenario.written(asked)?;
        if round % 3 == 0 {
            let node = *scenario.chance.pick(&[1, 2, 3]);
            watches.push(scenario.watch(node, "w/", 1).0);
        }
    }
    for watch in &watches {
        must_settle(scenario, *watch)?;
    }
    let whole = |watch: &usize| scenario.watched(*watch).events().count() > 100;
    scenario.happened("watches saw many events of one revision", watches.iter().any(whole))
}

fn many_watches_move_at_once(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    const WATCHES: u64 = 300;
    let leader = scenario.leader()?;
    let mut at = scenario.others(leader)[0];
    let mut conn = scenario.connect(at);
    let mut watches: Vec<usize> = Vec::new();
    for number in 0..WATCHES {
        watches.push(scenario.world.watch_by_hand(conn, spec(&format!("b/{}", number % 7), 1)));
    }
    scenario.burst(leader, 20)?;
    for _ in 0..3 {
        let victim = at;
        scenario.kill(victim)?;
        scenario.until("the connection broke", |world| world.is_lost(conn))?;
        at = scenario.others(victim)[0];
        let through = newest_leader(&scenario.world).unwrap_or(at);
        scenario.leader()?;
        scenario.burst(through, 5).or_else(|_| scenario.leader().and_then(|next| scenario.burst(next, 5)))?;
        conn = scenario.connect(at);
        for (number, watch) in watches.iter_mut().enumerate() {
            let start = scenario.world.watches[*watch].through().unwrap_or(0) + 1;
            *watch = scenario.world.watch_by_hand(conn, spec(&format!("b/{}", number % 7), start));
        }
        scenario.start(victim)?;
        let leader = scenario.leader()?;
        scenario.burst(leader, 7)?;
        let revision = scenario.world.ledger.revision;
        scenario.ask(conn, MemberRequest::WatchProgress);
        scenario.must("watch_resumable", "hundreds of watches go on elsewhere", seconds(15), |world| {
            watches.iter().all(|watch| settled(world, *watch, revision))
        })?;
    }
    Ok(())
}

fn watch_over_restarts_and_elections(scenario: &mut ScenarioWorld) -> ScenarioStepResult {
    let mut through = 0;
    let mut lives = 0;
    for _ in 0..6 {
        let leader = scenario.leader()?;
        let node = *scenario.chance.pick(&[1, 2, 3]);
        let (watch, _) = scenario.watch(node, "b/", through + 1);
        scenario.burst(leader, 10)?;
        let wait = scenario.chance.below(300);
        scenario.pass(wait)?;
        let victim = if scenario.chance.one_in(2) { leader } else { node };
        scenario.kill(victim)?;
        scenario.pass(500)?;
        scenario.start_all()?;
        through = scenario.watched(watch).through().unwrap_or(through);
        lives += u64::from(!scenario.watched(watch).frames.is_empty());
    }
    scenario.happened("the watch was resumed several times", lives >= 4)
}
