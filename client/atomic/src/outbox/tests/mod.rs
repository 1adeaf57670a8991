//! Simulation of the relay with late commits, slow and refused messages, lost answers, takeovers and operators. Also
//! tests that leaving out any rule of the relay leads to an error.
//!
//! The tests run the code that ships, with small limits, a simulated table and a simulated broker. A seed determines all
//! random choices.

mod model;
mod participants;
mod run;

use super::rules::RelayRule;
use oarlock_steps::testing::{assert_caught, assert_holds};
use run::{OutboxRun, OutboxScenario};

/// Number of seeds for each scenario that must hold.
const SEEDS: u64 = 100;
/// Maximum number of seeds within which a planted bug must be found.
const SEEDS_MAX: u64 = 4_000;

#[track_caller]
fn caught(rule: RelayRule, scenario: OutboxScenario, property: &str) {
    assert_caught::<OutboxRun, RelayRule>(SEEDS_MAX, &[rule], scenario, property);
}

#[test]
#[ignore = "takes long"]
fn every_message_arrives_in_order_despite_faults() {
    assert_holds::<OutboxRun>(SEEDS, OutboxScenario::Faults);
}

#[test]
#[ignore = "takes long"]
fn every_key_without_trouble_is_sent_at_once() {
    assert_holds::<OutboxRun>(SEEDS, OutboxScenario::TroubledKeys);
}

#[test]
#[ignore = "takes long"]
fn every_retry_is_in_time_during_a_backlog() {
    assert_holds::<OutboxRun>(SEEDS, OutboxScenario::Backlog);
}

#[test]
#[ignore = "takes long"]
fn caught_reading_on_after_the_last_number() {
    caught(RelayRule::ReadFromLowest, OutboxScenario::Backlog, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_reading_only_new_rows() {
    caught(RelayRule::ReadTriedRows, OutboxScenario::Faults, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_pages_full_of_waiting_rows() {
    caught(RelayRule::PassWaitingRows, OutboxScenario::TroubledKeys, "delay");
}

#[test]
#[ignore = "takes long"]
fn caught_believing_a_page_behind_a_cursor() {
    caught(RelayRule::CheckKeys, OutboxScenario::Faults, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_a_retry_before_a_revived_row() {
    caught(RelayRule::CheckRetries, OutboxScenario::Faults, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_going_on_without_a_confirmation() {
    caught(RelayRule::ConfirmFirst, OutboxScenario::Backlog, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_waiting_for_all_answers_before_a_read() {
    caught(RelayRule::ReadWhileSending, OutboxScenario::TroubledKeys, "delay");
}

#[test]
#[ignore = "takes long"]
fn caught_retries_that_take_all_requests() {
    caught(RelayRule::HalfForRetries, OutboxScenario::TroubledKeys, "delay");
}

#[test]
#[ignore = "takes long"]
fn caught_retries_that_wait_for_the_end_of_a_backlog() {
    caught(RelayRule::RetryDuringBacklog, OutboxScenario::Backlog, "retry");
}

#[test]
#[ignore = "takes long"]
fn caught_a_hold_that_only_the_relay_knows() {
    caught(RelayRule::StoreHold, OutboxScenario::Faults, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_a_hold_that_ends_with_a_failed_attempt() {
    caught(RelayRule::KeepHold, OutboxScenario::Faults, "hold");
}

#[test]
#[ignore = "takes long"]
fn caught_taking_a_reused_number_for_its_earlier_row() {
    caught(RelayRule::NoticeReusedNumbers, OutboxScenario::TroubledKeys, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_removing_a_new_row_with_a_confirmed_number() {
    caught(RelayRule::RecordById, OutboxScenario::TroubledKeys, "arrival");
}

#[test]
#[ignore = "takes long"]
fn caught_a_hold_that_outlives_its_cause() {
    caught(RelayRule::TryHeldAtStart, OutboxScenario::Faults, "arrival");
}

#[test]
#[ignore = "takes long"]
fn caught_a_hold_that_outlives_the_operators_command() {
    caught(RelayRule::WatchHolds, OutboxScenario::Faults, "arrival");
}
