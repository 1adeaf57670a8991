//! Tests of the commit protocol under random crashes, delays and lost responses. Also tests that leaving out any rule
//! of the protocol leads to an error.
//!
//! The tests run the code that ships, with a simulated Oarlock and simulated databases. A seed determines all random
//! choices.

mod databases;
mod run;

use super::rules::CommitRule;
use oarlock_steps::testing::{LeaveOut, Simulation, assert_caught, assert_holds};
use run::{Disaster, PlantedDefects, Scenario, TransactionRun};

/// Number of seeds for each scenario that must hold.
const SEEDS: u64 = 200;
/// Maximum number of seeds within which a planted bug must be found.
const SEEDS_MAX: u64 = 4_000;

fn scenario(disaster: Disaster) -> Scenario {
    Scenario { disaster, defects: PlantedDefects::default(), compares: true, has_neighbour: false }
}

fn holds(disaster: Disaster) {
    assert_holds::<TransactionRun>(SEEDS, scenario(disaster));
}

#[track_caller]
fn caught(rules: &[CommitRule], scenario: Scenario, property: &str) {
    assert_caught::<TransactionRun, CommitRule>(SEEDS_MAX, rules, scenario, property);
}

fn planted(plant: fn(&mut PlantedDefects), disaster: Disaster) -> Scenario {
    let mut scenario = scenario(disaster);
    plant(&mut scenario.defects);
    scenario
}

#[test]
#[ignore = "takes long"]
fn crashes_delays_and_lost_answers_do_no_harm() {
    holds(Disaster::None);
}

#[test]
#[ignore = "takes long"]
fn a_successor_under_the_same_name_does_no_harm() {
    holds(Disaster::Successor);
}

#[test]
#[ignore = "takes long"]
fn a_forced_branch_is_reported() {
    holds(Disaster::Force);
}

#[test]
#[ignore = "takes long"]
fn what_an_old_copy_brings_back_is_committed_and_what_it_lacks_is_reported() {
    holds(Disaster::OldCopy);
}

#[test]
#[ignore = "takes long"]
fn a_replica_that_lagged_behind_is_brought_up_to_date() {
    holds(Disaster::Failover);
}

#[test]
#[ignore = "takes long"]
fn receipts_can_be_purged() {
    holds(Disaster::Purge);
}

#[test]
#[ignore = "takes long"]
fn databases_of_another_application_hold_up_nobody() {
    assert_holds::<TransactionRun>(SEEDS, Scenario { has_neighbour: true, ..scenario(Disaster::None) });
}

#[test]
#[ignore = "takes long"]
fn coordinators_that_do_not_say_what_they_use_are_believed_to_use_everything() {
    assert_holds::<TransactionRun>(
        SEEDS,
        planted(|defects| defects.unnoted_databases = true, Disaster::OldCopy),
    );
}

#[test]
#[ignore = "takes long"]
fn caught_asking_databases_that_took_no_part() {
    let planted = planted(|defects| defects.unnoted_databases = true, Disaster::None);
    caught(&[], Scenario { has_neighbour: true, ..planted }, "P2");
}

#[test]
#[ignore = "takes long"]
fn a_run_is_repeated_by_its_seed() {
    CommitRule::leave_out(&[CommitRule::Guard]);
    let runs = || (0..50).map(|seed| TransactionRun::new(seed, scenario(Disaster::None)).run());
    let (ends, again): (Vec<_>, Vec<_>) = (runs().collect(), runs().collect());
    CommitRule::leave_out(&[]);
    assert_eq!(ends, again);
}

#[test]
#[ignore = "takes long"]
fn caught_deciding_without_guard() {
    caught(&[CommitRule::Guard], scenario(Disaster::None), "P3");
}

#[test]
#[ignore = "takes long"]
fn caught_a_guard_on_presence() {
    caught(&[], planted(|defects| defects.guard_on_presence = true, Disaster::Successor), "P3");
}

#[test]
#[ignore = "takes long"]
fn caught_forgetting_early() {
    caught(&[CommitRule::ForgetLate], scenario(Disaster::None), "P");
}

#[test]
#[ignore = "takes long"]
fn caught_believing_no_such_branch() {
    caught(
        &[CommitRule::AskReceiptsFirst],
        planted(|defects| defects.databases.believes_missing = true, Disaster::None),
        "P1",
    );
}

#[test]
#[ignore = "takes long"]
fn caught_taking_no_decision_for_aborted() {
    caught(&[CommitRule::NoDecisionIsNoAnswer], scenario(Disaster::None), "P9");
}

#[test]
#[ignore = "takes long"]
fn caught_reading_epochs_from_a_cache() {
    caught(&[], planted(|defects| defects.cached_epochs = true, Disaster::None), "P");
}

#[test]
#[ignore = "takes long"]
fn caught_a_connection_that_outlives_its_owners_freezing() {
    caught(&[], planted(|defects| defects.no_idle_timeout = true, Disaster::None), "P2");
}

#[test]
#[ignore = "takes long"]
fn caught_others_forgetting_while_the_epoch_lasts() {
    caught(&[CommitRule::OwnForgetting], scenario(Disaster::None), "P");
}

#[test]
#[ignore = "takes long"]
fn caught_an_abort_that_rests_on_an_old_view() {
    caught(&[CommitRule::Touch], scenario(Disaster::None), "P9");
}

#[test]
#[ignore = "takes long"]
fn caught_looking_for_the_receipt_first() {
    caught(&[], planted(|defects| defects.databases.receipt_first = true, Disaster::None), "P4");
}

#[test]
#[ignore = "takes long"]
fn caught_taking_a_refused_repetition_for_an_answer() {
    caught(&[CommitRule::RefusalIsNoAnswer], scenario(Disaster::None), "P");
}

#[test]
#[ignore = "takes long"]
fn caught_leaving_an_old_transaction_undecided() {
    caught(&[CommitRule::AnswerWhileCurrent], scenario(Disaster::None), "P9");
}

#[test]
#[ignore = "takes long"]
fn caught_forcing_without_a_record() {
    let scenario = Scenario { compares: false, ..scenario(Disaster::Force) };
    caught(&[CommitRule::RecordFirst], scenario, "P4");
}

#[test]
#[ignore = "takes long"]
fn caught_presuming_without_asking_for_receipts() {
    caught(&[CommitRule::AskReceiptsFirst], scenario(Disaster::OldCopy), "P1");
}

#[test]
#[ignore = "takes long"]
fn caught_never_comparing_receipts() {
    caught(&[], Scenario { compares: false, ..scenario(Disaster::OldCopy) }, "P4");
}

#[test]
#[ignore = "takes long"]
fn caught_forgetting_on_an_old_confirmation() {
    caught(&[CommitRule::CheckAgain, CommitRule::AskReceiptsFirst], scenario(Disaster::Failover), "P1");
}

#[test]
#[ignore = "takes long"]
fn caught_purging_receipts_of_standing_decisions() {
    caught(&[CommitRule::PurgeLast], scenario(Disaster::Purge), "P4");
}

#[test]
#[ignore = "takes long"]
fn caught_answering_from_purged_receipts() {
    caught(&[CommitRule::AgeInId], scenario(Disaster::Purge), "P");
}
