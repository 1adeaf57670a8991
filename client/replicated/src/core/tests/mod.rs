//! Tests of the protocol of replicated services under random crashes, delays and lost responses. Also tests that
//! leaving out any rule of the protocol leads to an error.
//!
//! The tests run the code that ships, with a simulated Oarlock and a simulated called service. A seed determines all
//! random choices.

mod called_service;
mod check;
mod operator;
mod run;
mod runtime;
mod shop;

use super::rules::ReplicaRule;
use called_service::{CallRoute, ServiceDefects};
use oarlock_steps::testing::{LeaveOut, Simulation, assert_caught, assert_holds};
use run::{ReplicasRun, Scenario};
use shop::Flaw;

/// Number of seeds for each scenario that must hold.
const SEEDS: u64 = 100;
/// Maximum number of seeds within which a planted bug must be found.
const SEEDS_MAX: u64 = 30_000;

const SCENARIO: Scenario = Scenario {
    route: CallRoute::Once,
    defects: ServiceDefects {
        record_ends: false,
        forward_again: false,
        no_guard: false,
        guard_without_journal: false,
        answer_first: false,
        client_repeats: false,
    },
    is_interleaved: false,
    is_speculative: true,
    votes: None,
    waits: false,
    ends: false,
};

fn holds(scenario: Scenario) {
    assert_holds::<ReplicasRun>(SEEDS, scenario);
}

#[track_caller]
fn caught(rules: &[ReplicaRule], scenario: Scenario, property: &str) {
    assert_caught::<ReplicasRun, ReplicaRule>(SEEDS_MAX, rules, scenario, property);
}

fn planted(plant: fn(&mut ServiceDefects)) -> Scenario {
    let mut scenario = SCENARIO;
    plant(&mut scenario.defects);
    scenario
}

#[test]
#[ignore = "takes long"]
fn no_call_is_lost_and_none_repeated() {
    holds(SCENARIO);
}

#[test]
#[ignore = "takes long"]
fn calls_that_may_be_repeated_end_with_one_answer() {
    holds(Scenario { route: CallRoute::Repeat, ..SCENARIO });
}

#[test]
#[ignore = "takes long"]
fn without_a_shim_a_call_may_be_unknown_but_not_repeated() {
    holds(Scenario { route: CallRoute::Plain, ..SCENARIO });
}

#[test]
#[ignore = "takes long"]
fn without_speculation_the_same_holds() {
    holds(Scenario { is_speculative: false, ..SCENARIO });
}

#[test]
#[ignore = "takes long"]
fn requests_that_interleave_replay_what_they_have_read() {
    holds(Scenario { is_interleaved: true, ..SCENARIO });
    holds(Scenario { is_interleaved: true, route: CallRoute::Plain, ..SCENARIO });
}

#[test]
#[ignore = "takes long"]
fn a_missing_shim_is_noticed_before_a_call_is_repeated() {
    holds(Scenario { route: CallRoute::ShimMissing, ..SCENARIO });
    caught(&[ReplicaRule::LookForShim], Scenario { route: CallRoute::ShimMissing, ..SCENARIO }, "P6");
}

#[test]
#[ignore = "takes long"]
fn a_backend_that_recognises_copies_tells_what_became_of_each_call() {
    holds(Scenario { route: CallRoute::Recognised, ..SCENARIO });
    holds(Scenario { route: CallRoute::Recognised, is_interleaved: true, ..SCENARIO });
    caught(&[ReplicaRule::NotNow], Scenario { route: CallRoute::Recognised, ..SCENARIO }, "P6");
}

#[test]
#[ignore = "takes long"]
fn an_unknown_call_waits_for_the_truth() {
    for route in [CallRoute::Plain, CallRoute::ShimMissing] {
        holds(Scenario { route, waits: true, ..SCENARIO });
        holds(Scenario { route, waits: true, is_interleaved: true, ..SCENARIO });
    }
}

#[test]
#[ignore = "takes long"]
fn an_operator_ends_a_request_or_its_owner_does_and_never_both() {
    let scenario = Scenario { ends: true, ..SCENARIO };
    holds(scenario);
    holds(Scenario { waits: true, route: CallRoute::Plain, ..scenario });
    caught(&[ReplicaRule::OperatorLooks], scenario, "P");
}

#[test]
#[ignore = "takes long"]
fn a_replica_that_differs_is_outvoted_and_stops() {
    let scenario = |flaw| Scenario { votes: Some(flaw), is_speculative: false, ..SCENARIO };
    let is_found = |seed, flaw| {
        let mut run = ReplicasRun::new(seed, scenario(flaw));
        run.run().is_ok() && run.is_flaw_found()
    };
    let found = |flaw| (0..SEEDS).filter(|seed| is_found(*seed, flaw)).count();
    for flaw in [Flaw::None, Flaw::Call, Flaw::Reply] {
        holds(scenario(flaw));
    }
    assert_eq!(found(Flaw::None), 0);
    // A faulty replica that is the last in all votes accepts the results of the others, and is found only in other
    // runs.
    assert!(found(Flaw::Call) > 20 && found(Flaw::Reply) > 20);
}

#[test]
#[ignore = "takes long"]
fn a_run_is_repeated_by_its_seed() {
    ReplicaRule::leave_out(&[ReplicaRule::Barrier]);
    let runs = || (0..50).map(|seed| ReplicasRun::new(seed, SCENARIO).run());
    let (ends, again): (Vec<_>, Vec<_>) = (runs().collect(), runs().collect());
    ReplicaRule::leave_out(&[]);
    assert_eq!(ends, again);
}

#[test]
#[ignore = "takes long"]
fn caught_writing_without_the_epoch() {
    // With a shim, a former owner would only get the response again that the shim has stored.
    caught(&[ReplicaRule::Epoch], Scenario { route: CallRoute::Plain, ..SCENARIO }, "P");
}

#[test]
#[ignore = "takes long"]
fn caught_forgetting_that_a_reply_was_acknowledged() {
    caught(&[ReplicaRule::Marker], SCENARIO, "P");
}

#[test]
#[ignore = "takes long"]
fn caught_acting_before_logging() {
    caught(&[ReplicaRule::Barrier], Scenario { route: CallRoute::Plain, ..SCENARIO }, "P");
}

#[test]
#[ignore = "takes long"]
fn caught_calling_before_the_attempt_is_logged() {
    caught(&[ReplicaRule::AttemptFirst], Scenario { route: CallRoute::Plain, ..SCENARIO }, "P6");
}

#[test]
#[ignore = "takes long"]
fn caught_acknowledging_a_call_before_its_request_is_completed() {
    caught(&[ReplicaRule::AcknowledgeLast], SCENARIO, "P6");
}

#[test]
#[ignore = "takes long"]
fn caught_completing_whatever_the_log_has() {
    // Without a shim requests end sooner, so a late completion finds a state that has changed.
    caught(&[ReplicaRule::Basis], Scenario { route: CallRoute::Plain, ..SCENARIO }, "P7");
}

#[test]
#[ignore = "takes long"]
fn caught_running_requests_in_another_order() {
    caught(&[ReplicaRule::Order], SCENARIO, "P");
}

#[test]
#[ignore = "takes long"]
fn caught_reading_a_state_that_has_moved_on() {
    caught(&[ReplicaRule::Reads], Scenario { is_interleaved: true, ..SCENARIO }, "P");
}

#[test]
#[ignore = "takes long"]
fn caught_comparing_votes_on_different_states() {
    let votes = Scenario { votes: Some(Flaw::None), is_speculative: false, ..SCENARIO };
    caught(&[ReplicaRule::SameState], votes, "a sound replica stops");
}

#[test]
#[ignore = "takes long"]
fn caught_a_shim_without_guard() {
    caught(&[], planted(|defects| defects.no_guard = true), "P6");
}

#[test]
#[ignore = "takes long"]
fn caught_a_guard_that_does_not_look_at_the_journal() {
    let scenario =
        Scenario { is_speculative: false, ..planted(|defects| defects.guard_without_journal = true) };
    caught(&[ReplicaRule::AcknowledgeLast], scenario, "P6");
}

#[test]
#[ignore = "takes long"]
fn caught_a_shim_that_answers_before_it_stores() {
    let scenario = Scenario { route: CallRoute::Repeat, ..planted(|defects| defects.answer_first = true) };
    caught(&[ReplicaRule::Barrier], scenario, "P");
}

#[test]
#[ignore = "takes long"]
fn caught_a_record_that_ends_with_its_session() {
    caught(&[], planted(|defects| defects.record_ends = true), "P6");
}

#[test]
#[ignore = "takes long"]
fn caught_forwarding_again_what_may_not_be_repeated() {
    caught(&[], planted(|defects| defects.forward_again = true), "P6");
}

#[test]
#[ignore = "takes long"]
fn caught_an_http_client_that_repeats_by_itself() {
    caught(&[], planted(|defects| defects.client_repeats = true), "P6");
}
