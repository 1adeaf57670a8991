//! Planted bugs: each test leaves out a rule, and some seed must then violate a property. The names of the properties are
//! in `check`. A test may give only their beginning: "un" stands for untrue, unrecorded and unknown.

use super::called_service::CallRoute;
use super::deployment::DeploymentKind;
use super::program::ProgramProtocol;
use super::run::{ReplicasRun, Scenario};
use super::shop::Flaw;
use super::sweep::SweepRun;
use super::{DEPLOYED, DEPLOYED_VOTERS, MOVED, ONCE, PLAIN, RECOGNISED, UPGRADED, VOTERS};
use crate::core::rules::ReplicaRule;
use crate::remote::ProgramRule;
use crate::shim::core::rules::ShimRule;
use oarlock_steps::testing::{LeaveOut, assert_caught};
use std::fmt::Debug;

/// Maximum number of seeds within which a planted bug must be found.
const SEEDS_MAX: u64 = 5000;

#[track_caller]
fn caught<R: LeaveOut + Debug>(rules: &[R], scenario: Scenario, property: &str) {
    assert_caught::<ReplicasRun, R>(SEEDS_MAX, rules, scenario, property);
}

#[test]
#[ignore = "takes long"]
fn caught_writing_without_the_epoch() {
    caught(&[ReplicaRule::Epoch], PLAIN, "deposed");
}

#[test]
#[ignore = "takes long"]
fn caught_forgetting_that_a_reply_was_acknowledged() {
    caught(&[ReplicaRule::Marker], ONCE, "twice");
}

#[test]
#[ignore = "takes long"]
fn caught_acting_before_logging() {
    caught(&[ReplicaRule::Barrier], PLAIN, "twice");
}

#[test]
#[ignore = "takes long"]
fn caught_calling_before_the_attempt_is_logged() {
    caught(&[ReplicaRule::AttemptFirst], DEPLOYED, "twice");

    // New versions and rollbacks, with a bank that recognises copies.
    let versioned = Scenario { deployments: DeploymentKind::Versioned, ..RECOGNISED };
    caught(&[ReplicaRule::AttemptFirst], versioned, "twice");
}

#[test]
#[ignore = "takes long"]
fn caught_committing_before_the_attempt_is_logged() {
    caught(&[ReplicaRule::TransactionFirst], DEPLOYED, "unrecorded");
}

#[test]
#[ignore = "takes long"]
fn caught_going_on_with_an_outcome_that_is_not_logged() {
    caught(&[ReplicaRule::OutcomeFirst], MOVED, "unknown");
}

#[test]
#[ignore = "takes long"]
fn caught_ignoring_leftover_steps() {
    caught(&[ReplicaRule::NoLeftovers, ReplicaRule::NoLeftoversInLog], DEPLOYED, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_a_late_completion_after_a_further_step() {
    caught(&[ReplicaRule::NoLeftoversInLog], Scenario { route: CallRoute::Plain, ..DEPLOYED }, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_forgetting_that_a_call_never_left() {
    caught(&[ReplicaRule::MarkUndone], MOVED, "unknown");
}

#[test]
#[ignore = "takes long"]
fn caught_undoing_the_attempt_of_an_earlier_run() {
    caught(&[ReplicaRule::UndoneByCreator], Scenario { seed_offset: 172, ..DEPLOYED }, "un");
}

#[test]
#[ignore = "takes long"]
fn caught_undoing_a_call_that_has_left() {
    caught(&[ReplicaRule::UndoneIfUnsent], DEPLOYED, "un");
}

#[test]
#[ignore = "takes long"]
fn caught_undoing_a_call_of_other_voters() {
    caught(&[ReplicaRule::VotersNeverUndo], DEPLOYED_VOTERS, "un");
}

#[test]
#[ignore = "takes long"]
fn caught_sending_a_call_that_is_marked_as_undone() {
    caught(&[ReplicaRule::ClearUndone], PLAIN, "twice");
}

#[test]
#[ignore = "takes long"]
fn caught_a_late_mark_on_a_call_that_has_left() {
    let scenario = Scenario { route: CallRoute::Recognised, seed_offset: 578, ..DEPLOYED };
    caught(&[ReplicaRule::AttemptUnchanged], scenario, "un");
}

#[test]
#[ignore = "takes long"]
fn caught_replacing_an_attempt_that_has_changed_the_state() {
    caught(&[ReplicaRule::InterleavedAttemptBinds], Scenario { is_interleaved: true, ..DEPLOYED }, "state");
}

#[test]
#[ignore = "takes long"]
fn caught_another_version_on_a_journal_of_release_0_5() {
    caught(&[ReplicaRule::OwnVersionOnly], Scenario { route: CallRoute::Recognised, ..UPGRADED }, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_overtaking_a_request_that_is_set_aside() {
    caught(&[ReplicaRule::HoldKey], DEPLOYED, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_a_rollback_that_retries_nothing() {
    caught(&[ReplicaRule::RetryAtStart], DEPLOYED, "stuck");
}

#[test]
#[ignore = "takes long"]
fn caught_moving_a_slot_during_a_call() {
    caught(&[ReplicaRule::MoveWaits], MOVED, "unknown");
}

#[test]
#[ignore = "takes long"]
fn caught_taking_the_error_of_a_proxy_for_an_answer() {
    caught(&[ReplicaRule::ProxyErrorIsUnknown], PLAIN, "untrue");
    caught(&[ShimRule::ProxyIsNoAnswer], ONCE, "untrue");
    caught(&[ReplicaRule::ProxyIsNotShim], ONCE, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_timing_conflicts_by_the_wall_clock() {
    caught(&[ReplicaRule::MonotonicTime], RECOGNISED, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_one_voter_that_records_an_attempt() {
    caught(&[ReplicaRule::ElectAttempt], Scenario { votes: Some(Flaw::Call), ..VOTERS }, "stuck");
}

#[test]
#[ignore = "takes long"]
fn caught_one_voter_that_records_an_outcome() {
    caught(&[ReplicaRule::ElectOutcome], Scenario { votes: Some(Flaw::Response), ..VOTERS }, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_a_digest_that_changes_with_the_version() {
    caught(&[ReplicaRule::RecordedDigest], DEPLOYED_VOTERS, "needless");
}

#[test]
#[ignore = "takes long"]
fn caught_voters_with_different_versions() {
    caught(&[ReplicaRule::OneVersion], DEPLOYED_VOTERS, "stops");
}

#[test]
#[ignore = "takes long"]
fn caught_comparing_votes_of_different_versions() {
    caught(&[ReplicaRule::SameRequest], Scenario { seed_offset: 203, ..DEPLOYED_VOTERS }, "stops");
}

#[test]
#[ignore = "takes long"]
fn caught_comparing_votes_on_different_states() {
    caught(&[ReplicaRule::SameState], Scenario { seed_offset: 351, ..VOTERS }, "stops");
}

#[test]
#[ignore = "takes long"]
fn caught_acknowledging_a_call_before_its_request_is_completed() {
    caught(&[ReplicaRule::AcknowledgeLast], ONCE, "twice");
}

#[test]
#[ignore = "takes long"]
fn caught_completing_whatever_the_log_has() {
    caught(&[ReplicaRule::Basis], PLAIN, "left");
}

#[test]
#[ignore = "takes long"]
fn caught_running_requests_in_another_order() {
    caught(&[ReplicaRule::Order], ONCE, "order");
}

#[test]
#[ignore = "takes long"]
fn caught_reading_a_state_that_has_moved_on() {
    caught(&[ReplicaRule::Reads], Scenario { is_interleaved: true, ..ONCE }, "stuck");
}

#[test]
#[ignore = "takes long"]
fn caught_repeating_a_call_without_a_shim() {
    caught(&[ReplicaRule::LookForShim], Scenario { route: CallRoute::ShimMissing, ..ONCE }, "twice");
}

#[test]
#[ignore = "takes long"]
fn caught_taking_not_now_for_an_answer() {
    caught(&[ReplicaRule::NotNow], RECOGNISED, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_an_operator_who_ends_a_completed_request() {
    caught(&[ReplicaRule::OperatorLooks], Scenario { ends: true, seed_offset: 181, ..ONCE }, "replies");
}

#[test]
#[ignore = "takes long"]
fn caught_listing_a_settled_call_again() {
    let scenario = Scenario { ends: true, waits: true, seed_offset: 3_000_075, ..PLAIN };
    caught(&[ReplicaRule::SettledIsNotListed], scenario, "untrue");
}

#[test]
#[ignore = "takes long"]
fn caught_sending_a_call_that_an_operator_is_looking_up() {
    let scenario = Scenario { ends: true, waits: true, seed_offset: 2_003_611, ..PLAIN };
    caught(&[ReplicaRule::OnlyOperatorSettles], scenario, "twice");
}

#[test]
#[ignore = "takes long"]
fn caught_removing_replies_by_the_wall_clock() {
    assert_caught::<SweepRun, _>(SEEDS_MAX, &[ReplicaRule::MonotonicTime], (), "early");
}

#[test]
#[ignore = "takes long"]
fn caught_believing_a_replaced_program() {
    caught(
        &[ProgramRule::AskAgain],
        Scenario { programs: Some(ProgramProtocol::First), ..DEPLOYED },
        "untrue",
    );
    caught(
        &[ProgramRule::CompareMade],
        Scenario { programs: Some(ProgramProtocol::Second), ..DEPLOYED },
        "untrue",
    );
}

#[test]
#[ignore = "takes long"]
fn caught_a_shim_without_guard() {
    caught(&[ShimRule::Guard], ONCE, "twice");
}
