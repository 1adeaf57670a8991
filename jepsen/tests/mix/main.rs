//! Short runs of workloads and faults on real servers, with new seeds each time. `make nightly` has longer runs of all
//! workloads and faults.
//!
//! The runs also test the checks. After a run has passed, its history gets each of the run's [`damages`], and exactly
//! the checks that the damage names must object.

mod damages;
mod run;

use damages::HistoryDamage;
use nix::sys::signal::Signal;
use oarlock_faults::check::Judgement;
use oarlock_test_cluster::{eventually_blocking, send_signal};
use run::{MixedRun, StartedRun};
use std::collections::BTreeSet;
use std::process::Command;

/// Defines a test for each list of runs, and `RUNS` with all of them. The runs of one test share the machine.
macro_rules! tests {
    ($($name:ident: [$($run:expr),+ $(,)?])+) => {
        const RUNS: &[MixedRun] = &[$($($run),+),+];
        $(
            #[test]
            #[ignore = "needs a quiet machine"]
            fn $name() {
                run::keep_their_promises(&[$($run),+]);
            }
        )+
    };
}

/// Flags of a run that is only long enough to record every kind of operation.
const BRIEF: &str = "--time 2s --clients 4 --fault-lasts 500ms --fault-pause 500ms";

tests! {
    registers_under_kills_and_partitions: [
        MixedRun::of("register", "kill-leader,partition-leader").with_damages(&[
            damages::STALE_READ,
            damages::UNTYPED_ERROR,
            damages::DIVERGED_MEMBER,
            damages::LATE_RECOVERY,
            damages::PARTITION_DROPS_NOTHING,
        ]),
    ]
    znodes_under_kills_and_partitions: [
        MixedRun::of("register", "kill-leader,partition-leader").with_flags("--api zookeeper"),
    ]
    counters_while_the_library_retries_and_hedges: [
        MixedRun::of("library-counter", "pause-random,partition-leader")
            .with_flags("--time 8s")
            .with_damages(&[damages::LOST_ADDITIONS]),
    ]
    appends_under_lost_power_and_pauses: [
        MixedRun::of("append", "power-cut-all,pause-blink").with_damages(&[damages::SWAPPED_APPENDS]),
    ]
    appends_while_one_member_is_slow: [MixedRun::of("append", "slow-cpu-leader,late-leader,slow-disk-power-cut")]
    watches_while_history_is_compacted_and_members_need_snapshots: [
        MixedRun::of("watch", "compaction,snapshots").with_damages(&[damages::MISSED_EVENT]),
    ]
    sessions_while_the_leader_stands_still: [
        MixedRun::of("session", "pause-leader,transfer").with_damages(&[damages::VANISHED_KEY]),
    ]
    a_set_under_faults_of_any_kind: [
        MixedRun::of("set", "replace-member,slow-links").with_damages(&[damages::LOST_ELEMENT]),
    ]
    locks_while_leaders_die_and_stand_still: [
        MixedRun::of("lock", "kill-leader,pause-leader").with_damages(&[damages::REPEATED_TOKEN]),
    ]
    a_pool_while_members_are_cut_off: [
        MixedRun::of("pool", "partition-leader,kill-random").with_damages(&[damages::TWO_OWNERS]),
    ]
    transfers_while_decisions_are_hard_to_get: [
        MixedRun::of("transfer", "kill-leader,pause-leader").with_damages(&[damages::HALF_A_TRANSFER]),
    ]
    a_pipeline_while_members_die: [MixedRun::of("pipeline", "kill-leader,partition-leader")]
    brief_runs_of_the_other_checks: [
        MixedRun::of("ids", "upgrade").with_flags(BRIEF).with_damages(&[damages::REPEATED_ID, damages::OLD_LEVEL]),
        MixedRun::of("bank", "secure").with_flags(BRIEF).with_damages(&[damages::MISSING_ACCOUNT, damages::CLEAR_TEXT]),
        MixedRun::of("once", "lose-disk").with_flags(BRIEF).with_damages(&[
            damages::REPEATED_ADDITION,
            damages::EMPTIED_MEMBER_SERVES,
        ]),
        MixedRun::of("queue", "none").with_flags(BRIEF).with_damages(&[damages::REPEATED_ITEM]),
        MixedRun::of("snapshot", "none").with_flags(BRIEF).with_damages(&[damages::OLD_TOKEN_ACCEPTED]),
    ]
}

/// Checks that fail without a damage, in the two tests below.
const FAIL_WITHOUT_DAMAGE: [&str; 3] = ["activity", "exits", "healthy_members"];

#[test]
fn every_check_fails_on_a_real_run() {
    let damages = RUNS.iter().flat_map(|run| run.damages);
    let mut tested: BTreeSet<&str> =
        damages.flat_map(|damage: &HistoryDamage| damage.found_by).copied().collect();
    tested.extend(FAIL_WITHOUT_DAMAGE);
    let all: BTreeSet<&str> = oarlock_jepsen::check::all().iter().map(|check| check.name()).collect();
    assert_eq!(tested, all, "each check needs a damage that it finds, and a run with that damage");
}

/// A single member sends no packets to other members, but it has its traffic with the clients.
#[test]
#[ignore = "needs a quiet machine"]
fn faults_that_drop_no_packet_fail_the_run() {
    let flags = "--nodes 1 --time 1s --fault-lasts 20ms --fault-pause 20ms";
    let run = MixedRun::of("register", "lossy-links,partition-one").with_flags(flags);
    let Some(finished) = run.start().map(StartedRun::finish) else { return };

    let expected =
        "the run is invalid: the fault lossy-links did not strike; the fault partition-one did not strike";
    assert_eq!(finished.verdict("activity").summary, expected, "{}", finished.output);
    assert_eq!(finished.code, Some(3), "{}", finished.output);
    assert!(finished.history.faults_made().any(|window| window.fault == "lossy-links"), "it never began");
}

/// The test interferes without telling `oarlock-jepsen`, so the history has no fault that would excuse the member.
#[test]
#[ignore = "needs a quiet machine"]
fn a_healthy_member_that_ends_and_rebuilds_its_state_fails_the_run() {
    let Some(started) = MixedRun::of("ids", "none").with_flags("--time 2s --clients 4").start() else {
        return;
    };
    eventually_blocking("the servers serve", || started.history_file().is_some());

    // With this note, a member replaces its state at its next start.
    let note = started.history_file().unwrap().with_file_name("n3/member/diverged");
    std::fs::write(note, "0").unwrap();
    let found =
        Command::new("pgrep").args(["-P", &started.id().to_string(), "-f", "name n3 "]).output().unwrap();
    let member = String::from_utf8(found.stdout).unwrap().trim().parse().expect("the run has started n3");
    send_signal(member, Signal::SIGKILL);

    let finished = started.finish();
    for check in ["exits", "healthy_members"] {
        assert_eq!(finished.verdict(check).judgement, Judgement::Invalid, "{}", finished.output);
    }
    assert_eq!(finished.code, Some(1), "{}", finished.output);
}
