//! Runs the simulator with fixed and with new seeds, and checks that a seed determines its run.

use oarlock_simulator::sim::coverage::FeatureCoverage;
use oarlock_simulator::sim::faults::{Fault, Profile};
use oarlock_simulator::sim::limits::Limits;
use oarlock_simulator::sim::report::Stats;
use oarlock_simulator::sim::run::{SimulationResult, run, run_within};
use oarlock_types::ReleaseLevel;
use std::io::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Seeds beyond the first hundred that once found a bug.
const REMEMBERED: [u64; 6] = [107, 126, 278, 376, 1_796_012_474, 1_797_960_106];

/// Seeds in which a member learns of its own removal. That is so rare that the first hundred can lack it.
const WITH_REMOVED_MEMBER: [u64; 2] = [160, 206];

/// Percentage of all pairs of a fault and a feature that the fixed seeds must reach.
const PAIRS_PERCENT: usize = 80;

fn check(outcome: &SimulationResult) {
    if let Err(violation) = &outcome.verdict {
        panic!("seed {}: {violation}\n  {}\n  replay: {}", outcome.seed, outcome.settings, outcome.replay());
    }
}

/// Runs seeds on two threads, and adds up their counters.
fn check_all(profile: Profile, seeds: &[u64]) -> (Stats, FeatureCoverage) {
    let next = AtomicU64::new(0);
    let total = Mutex::new((Stats::default(), FeatureCoverage::default()));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while let Some(seed) = seeds.get(next.fetch_add(1, Relaxed) as usize) {
                    let outcome = run(*seed, profile, false);
                    check(&outcome);
                    let mut total = total.lock().expect("no check panics while it holds the total");
                    total.0.merge(&outcome.stats);
                    total.1.merge(&outcome.coverage);
                }
            });
        }
    });
    total.into_inner().expect("the threads are done")
}

#[test]
#[ignore = "needs an optimized build"]
fn fixed_seeds_keep_every_promise() {
    let seeds: Vec<u64> = (0..100).chain(REMEMBERED).chain(WITH_REMOVED_MEMBER).collect();
    let (stats, coverage) = check_all(Profile::Everything, &seeds);
    sometimes(&stats);
    seldom(&stats, seeds.len() as u64);
    // Nearly every feature is used under nearly every fault. The seeds determine which pairs are missing.
    let (reached, possible) = (coverage.reached(), FeatureCoverage::possible());
    assert!(reached * 100 >= possible * PAIRS_PERCENT, "{}", coverage.summary());
}

/// Runs a part of the 10,000 short runs that `tests/simulator/README.md` describes.
#[test]
#[ignore = "needs an optimized build"]
fn no_wake_up_is_lost_in_short_runs() {
    let seeds: Vec<u64> = (0..200).collect();
    let (stats, _) = check_all(Profile::Locks, &seeds);
    assert!(stats.get("lock: queued") > 1_000 && stats.get("lock: heard of the grant") > 500, "{stats}");
}

#[test]
#[ignore = "needs an optimized build"]
fn sites_keep_every_promise() {
    let seeds: Vec<u64> = (0..30).collect();
    let (stats, _) = check_all(Profile::Sites, &seeds);
    let things = [
        "site: coordinators that died half-way",
        "site: members returned",
        "site: orders learned from other members",
        "site: orders with --above",
        "site: runs that went on without the leading site",
        "site: successors heard of",
        "site: switchovers ordered",
        "site: timelines begun",
        "site: two operators at once",
        "site client: covered",
        "site client: granted a lock",
        "site client: met the pause",
        "site client: rewound",
        "site client: writes lost in a break",
    ];
    for thing in things {
        assert!(stats.get(thing) > 0, "never happened: {thing}");
    }
    assert_eq!(run(1, Profile::Sites, false).trace_hash, run(1, Profile::Sites, false).trace_hash);
}

#[test]
#[ignore = "needs an optimized build"]
fn zookeeper_clients_get_every_guarantee() {
    let seeds: Vec<u64> = (0..40).collect();
    let (stats, _) = check_all(Profile::ZooKeeper, &seeds);
    let things = [
        "zookeeper: events",
        "zookeeper: missed events",
        "zookeeper: pings",
        "zookeeper: reads",
        "zookeeper: reattached",
        "zookeeper: requests refused",
        "zookeeper: sessions closed",
        "zookeeper: silent members left",
        "zookeeper: told of an expiry",
        "zookeeper: writes",
        "zookeeper: writes without space",
        "zookeeper end: BadFrame",
        "zookeeper end: Refused",
        "zookeeper end: Silent",
    ];
    for thing in things {
        assert!(stats.get(thing) > 0, "never happened: {thing}");
    }
    assert_eq!(run(1, Profile::ZooKeeper, false).trace_hash, run(1, Profile::ZooKeeper, false).trace_hash);
}

#[test]
#[ignore = "needs an optimized build"]
fn only_the_right_members_wait_or_stop_after_a_mistake() {
    let seeds: Vec<u64> = (0..100).collect();
    let (stats, _) = check_all(Profile::Mistakes, &seeds);
    let things = [
        "accusation: Claim, Unverified",
        "accusation: Claim, Verified",
        "accusation: Proof, Unverified",
        "accusation: Proof, Verified",
        "mistake: accusers overruled by a voter",
        "mistake: losses that stopped",
        "mistake: losses that waited",
        "mistake: members forced after an order",
        "mistake: waits that needed the operator",
    ];
    for thing in things {
        assert!(stats.get(thing) > 0, "never happened: {thing}");
    }
    assert_eq!(run(1, Profile::Mistakes, false).trace_hash, run(1, Profile::Mistakes, false).trace_hash);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_half_alive_member_costs_nobody_a_lock() {
    let seeds: Vec<u64> = (0..100).collect();
    let (stats, _) = check_all(Profile::HalfAlive, &seeds);
    let things = [
        "doors: member became Behind",
        "doors: member became CutOff",
        "doors: member became Leaderless",
        "doors: member became SiteCutOff",
        "doors: sockets ended",
        "doors: streams ended",
        "doors: streams turned away",
        "idle client: heard of a change within 3 s",
        "long fault: AllLag",
        "snapshot: sent",
        "state: entries applied beside the rounds",
    ];
    for thing in things {
        assert!(stats.get(thing) > 0, "never happened: {thing}");
    }
    assert_eq!(run(1, Profile::HalfAlive, false).trace_hash, run(1, Profile::HalfAlive, false).trace_hash);
}

#[test]
#[ignore = "needs an optimized build"]
fn below_its_release_level_a_half_alive_member_keeps_clients_waiting() {
    let limits = Limits { level: Some(ReleaseLevel(5)), ..Limits::default() };
    let mut violations =
        (0..30).filter_map(|seed| run_within(seed, Profile::HalfAlive, &limits, false).verdict.err());
    assert!(violations.any(|violation| violation.check == "hears_in_time"));
}

/// Fails if a rare event never happened in many runs, because the simulator would then test less than it seems to.
fn sometimes(stats: &Stats) {
    let things = [
        "accident: a directory was emptied",
        "accident: a state was rebuilt",
        "answer: written",
        "answer: written, remembered",
        "answer: rejected",
        "answer: unknown",
        "answer: alive",
        "client: fenced",
        "client: session lost",
        "consensus: elections",
        "doors: streams ended",
        "lock: delays over",
        "lock: gave way",
        "lock: granted at once",
        "lock: handed off",
        "lock: heard of the grant",
        "lock: heard of the loss",
        "lock: holds withheld",
        "lock: queued",
        "lock: stale writer fenced",
        "lock: told of the grant",
        "lock: up- or downgraded",
        "membership: member added",
        "membership: removed member stopped",
        "message: forwarded writes",
        "message: read index",
        "message: keep-alives",
        "pool: delays measured in true time",
        "pool: former owners fenced",
        "pool: handoff timeouts measured in true time",
        "pool: members crashed",
        "pool: runs that ended with all shards owned",
        "pool: shards forced away",
        "pool: shards handed off",
        "pool: shards of expired sessions",
        "pool: shards of members that left",
        "process: torn tail cut off",
        "run: sessions expired",
        "rot: a disk is gone",
        "rot: a disk lies",
        "snapshot: installed",
        "snapshot: its sender or receiver was to die",
        "storage: flushes",
        "storage: outlasted a full disk",
        "storage: stopped by power cut",
        "storage: stopped by sync failure",
        "watch: events",
        "watch: progress",
        "watch: resumed",
        "word: a process is gone",
    ];
    for thing in things {
        assert!(stats.get(thing) > 0, "never happened: {thing}");
    }
}

/// Fails if checks left many results undecided, because those may hide a broken promise.
fn seldom(stats: &Stats, seeds: u64) {
    for thing in ["check: keys not decided within the budget", "check: rest of several revisions"] {
        let count = stats.get(thing);
        assert!(count * 20 <= seeds, "{thing}: {count} in {seeds} seeds");
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn new_seeds_keep_every_promise() {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    let first = since_1970.as_micros() as u64;
    // Written directly, because the test harness hides the output of passing tests, and a seed is needed to repeat a
    // failure.
    let told =
        writeln!(std::io::stderr(), "simulator: fixed seeds 0..100, new seeds {first}..{}", first + 30);
    told.expect("standard error is open");
    for seed in first..first + 30 {
        check(&run(seed, Profile::of_seed(seed), false));
    }
}

#[test]
#[ignore = "needs an optimized build"]
fn the_same_seed_is_the_same_run() {
    for seed in [1, 2, 3, 17, 1000] {
        let (one, other) = (run(seed, Profile::Everything, false), run(seed, Profile::Everything, false));
        assert_eq!(one.trace_hash, other.trace_hash, "seed {seed}");
        assert_eq!(one.stats, other.stats, "seed {seed}");
    }
    assert_ne!(run(1, Profile::Everything, false).trace_hash, run(2, Profile::Everything, false).trace_hash);
}

/// Leaving out faults or clients must not change the random choices of the others. Shortening a schedule relies on
/// this.
#[test]
#[ignore = "needs an optimized build"]
fn what_is_left_out_of_a_run_leaves_the_rest_as_it_is() {
    let mut runs = (4..20).map(|seed| (seed, run(seed, Profile::Everything, false)));
    let (seed, whole) = runs.find(|(_, whole)| whole.struck.len() > 5).expect("a run with several faults");
    let strikes = whole.struck.iter().map(|(number, _)| *number).step_by(2).collect();
    let limits = Limits { strikes: Some(strikes), ..Limits::default() };
    let part = run_within(seed, Profile::Everything, &limits, false);
    check(&part);
    assert_eq!(part.struck, whole.struck.iter().copied().step_by(2).collect::<Vec<_>>());
    let kind = whole.struck[0].1;
    let limits = Limits { faults: Some([kind].into()), clients: Some([1].into()), ..Limits::default() };
    let of_kind = run_within(seed, Profile::Everything, &limits, false);
    check(&of_kind);
    let wanted: Vec<(u64, Fault)> = whole.struck.iter().copied().filter(|(_, of)| *of == kind).collect();
    assert_eq!(of_kind.struck, wanted);
    assert!(of_kind.stats.get("run: operations") < whole.stats.get("run: operations"));
}
