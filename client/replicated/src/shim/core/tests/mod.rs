//! Tests of the shims' protocol under random crashes, delays and lost responses. Also tests that leaving out any rule
//! of the protocol leads to an error.
//!
//! The tests run the code that ships, with a simulated Oarlock and a simulated called service. A seed determines all
//! random choices.

mod called_service;
mod run;

use super::rules::ShimRule;
use crate::shim::route::Repetition;
use called_service::ShimDefects;
use oarlock_steps::testing::{LeaveOut, Simulation, assert_caught, assert_holds};
use run::{By, Scenario, ShimRun};

/// Number of seeds for each scenario that must hold.
const SEEDS: u64 = 200;
/// Maximum number of seeds within which a planted bug must be found.
const SEEDS_MAX: u64 = 20_000;

const ONCE: Scenario = Scenario {
    by: By::Owners,
    repetition: Repetition::Once,
    defects: ShimDefects { client_repeats: false, records_end: false },
    early: false,
    long: false,
    clock_jumps: false,
    remembers: false,
    insists: false,
    has_operator: false,
    quotes: false,
    proxy_errors: &[],
};
const BY_KEY: Scenario = Scenario { by: By::Key, ..ONCE };
/// The service supports idempotency keys, and the route repeats interrupted calls.
const REMEMBERS: Scenario = Scenario { repetition: Repetition::Repeat, remembers: true, ..ONCE };
/// The service can return the outcome of a call, and callers repeat the call until it does.
const ASKED_AGAIN: Scenario = Scenario { repetition: Repetition::Ask, insists: true, ..BY_KEY };
/// An operator finds out unknown outcomes.
const WITH_OPERATOR: Scenario = Scenario { has_operator: true, insists: true, ..BY_KEY };
const QUOTED: Scenario = Scenario { quotes: true, ..BY_KEY };
/// A proxy stands before the service. Status 503 is missing, because it is final on a route that does not repeat.
const BEHIND_PROXY: Scenario = Scenario { proxy_errors: &[502, 504], ..ONCE };

fn holds(scenario: Scenario) {
    assert_holds::<ShimRun>(SEEDS, scenario);
}

#[track_caller]
fn caught(rules: &[ShimRule], scenario: Scenario, property: &str) {
    assert_caught::<ShimRun, ShimRule>(SEEDS_MAX, rules, scenario, property);
}

#[test]
#[ignore = "takes long"]
fn a_call_that_can_neither_be_repeated_nor_asked_for_is_executed_once() {
    holds(ONCE);
}

#[test]
#[ignore = "takes long"]
fn a_call_may_be_acknowledged_as_soon_as_it_is_logged() {
    holds(Scenario { early: true, ..ONCE });
}

#[test]
#[ignore = "takes long"]
fn a_backend_that_can_be_asked_is_asked() {
    holds(Scenario { repetition: Repetition::Ask, ..ONCE });
}

#[test]
#[ignore = "takes long"]
fn a_repeated_call_has_one_answer() {
    holds(Scenario { repetition: Repetition::Repeat, ..ONCE });
}

#[test]
#[ignore = "takes long"]
fn a_key_names_one_call() {
    for repetition in [Repetition::Once, Repetition::Ask, Repetition::Repeat] {
        holds(Scenario { repetition, ..BY_KEY });
    }
}

#[test]
#[ignore = "takes long"]
fn a_service_that_is_busy_with_the_first_copy_gets_the_call_again() {
    holds(REMEMBERS);
    holds(Scenario { by: By::Key, ..REMEMBERS });
}

#[test]
#[ignore = "takes long"]
fn a_service_that_can_tell_is_asked_until_it_does() {
    holds(ASKED_AGAIN);
}

#[test]
#[ignore = "takes long"]
fn what_a_person_has_found_out_counts_and_repeats_nothing() {
    holds(WITH_OPERATOR);
    holds(Scenario { by: By::Owners, ..WITH_OPERATOR });
    holds(Scenario { repetition: Repetition::Ask, ..WITH_OPERATOR });
}

#[test]
#[ignore = "takes long"]
fn a_key_is_the_same_with_and_without_quotes() {
    holds(QUOTED);
}

#[test]
#[ignore = "takes long"]
fn the_error_of_a_proxy_before_the_service_is_an_interruption() {
    holds(BEHIND_PROXY);
    holds(Scenario { proxy_errors: &[502, 504], ..ASKED_AGAIN });
    holds(Scenario { proxy_errors: &[502, 503, 504], ..REMEMBERS });
}

#[test]
#[ignore = "takes long"]
fn requests_may_be_open_for_days() {
    holds(Scenario { long: true, ..ONCE });
}

#[test]
#[ignore = "takes long"]
fn a_clock_that_jumps_deletes_no_record() {
    holds(Scenario { clock_jumps: true, ..BY_KEY });
}

#[test]
#[ignore = "takes long"]
fn a_run_is_repeated_by_its_seed() {
    ShimRule::leave_out(&[ShimRule::Guard]);
    let runs = || (0..100).map(|seed| ShimRun::new(seed, ONCE).run());
    let (ends, again): (Vec<_>, Vec<_>) = (runs().collect(), runs().collect());
    ShimRule::leave_out(&[]);
    assert_eq!(ends, again);
}

#[test]
#[ignore = "takes long"]
fn caught_a_late_copy_after_the_request_has_ended() {
    caught(&[ShimRule::Guard], ONCE, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_a_late_copy_after_the_call_was_logged() {
    caught(&[ShimRule::Journal], Scenario { early: true, ..ONCE }, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_a_late_copy_after_the_acknowledgement() {
    caught(&[ShimRule::Marker], BY_KEY, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_answering_before_the_answer_is_stored() {
    caught(&[ShimRule::StoreFirst], ONCE, "P7");
}

#[test]
#[ignore = "takes long"]
fn caught_storing_over_what_others_have_heard() {
    caught(&[ShimRule::OwnAttempt], ONCE, "P7");
}

#[test]
#[ignore = "takes long"]
fn caught_sending_again_what_must_not_be_repeated() {
    caught(&[ShimRule::RouteDecides], ONCE, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_believing_a_no() {
    let scenario = Scenario { repetition: Repetition::Ask, ..ONCE };
    caught(&[ShimRule::OnlyYesCounts], scenario, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_taking_not_now_for_an_answer() {
    caught(&[ShimRule::LaterIsNoAnswer], REMEMBERS, "P8");
}

#[test]
#[ignore = "takes long"]
fn caught_taking_the_error_of_a_proxy_for_an_answer() {
    caught(&[ShimRule::ProxyIsNoAnswer], BEHIND_PROXY, "P9");
}

#[test]
#[ignore = "takes long"]
fn caught_asking_only_once() {
    caught(&[ShimRule::AskAgain], ASKED_AGAIN, "P6: somebody never gets an answer");
}

#[test]
#[ignore = "takes long"]
fn caught_believing_a_person_who_looked_too_long_ago() {
    caught(&[ShimRule::AsSeen], WITH_OPERATOR, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_taking_a_quoted_key_for_another() {
    caught(&[ShimRule::OneSpelling], QUOTED, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_removing_the_record_of_an_open_request() {
    caught(&[ShimRule::KeepOpen], Scenario { long: true, ..ONCE }, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_measuring_the_age_of_records_by_the_time_of_day() {
    let scenario = Scenario { clock_jumps: true, ..BY_KEY };
    caught(&[ShimRule::RunningTime], scenario, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_an_http_client_that_repeats_by_itself() {
    let defects = ShimDefects { client_repeats: true, ..ShimDefects::default() };
    caught(&[], Scenario { defects, ..ONCE }, "P6: the call was executed twice");
}

#[test]
#[ignore = "takes long"]
fn caught_a_record_that_ends_with_its_shim() {
    let defects = ShimDefects { records_end: true, ..ShimDefects::default() };
    caught(&[], Scenario { defects, ..ONCE }, "P6: the call was executed twice");
}
