//! Tests of the protocol of replicated services under random crashes, delays, lost responses and deployments. Also tests
//! that leaving out any rule of the protocol leads to an error.
//!
//! The tests run the code of replicas and shims that ships, with a simulated Oarlock, bank and database. A seed determines
//! all random choices, including the handlers.

mod bank;
mod called_service;
mod check;
mod deployment;
mod operator;
mod planted;
mod program;
mod run;
mod runtime;
mod shop;
mod sweep;

use super::rules::ReplicaRule;
use called_service::CallRoute;
use deployment::DeploymentKind;
use oarlock_steps::testing::{LeaveOut, Simulation, assert_holds};
use program::ProgramProtocol;
use run::{Faults, ReplicasRun, Scenario};
use shop::Flaw;
use sweep::SweepRun;

/// Number of seeds for each scenario that must hold.
const SEEDS: u64 = 100;

const ONCE: Scenario = Scenario {
    route: CallRoute::Once,
    faults: Faults::All,
    deployments: DeploymentKind::None,
    programs: None,
    is_interleaved: false,
    is_speculative: true,
    votes: None,
    waits: false,
    ends: false,
};
const PLAIN: Scenario = Scenario { route: CallRoute::Plain, ..ONCE };
const RECOGNISED: Scenario = Scenario { route: CallRoute::Recognised, ..ONCE };
const DEPLOYED: Scenario = Scenario { deployments: DeploymentKind::Careless, ..ONCE };
const UPGRADED: Scenario = Scenario { deployments: DeploymentKind::AfterUpgrade, ..ONCE };
const MOVED: Scenario = Scenario { faults: Faults::PlannedMoves, ..PLAIN };
const VOTERS: Scenario = Scenario { votes: Some(Flaw::None), is_speculative: false, ..ONCE };
const DEPLOYED_VOTERS: Scenario = Scenario { deployments: DeploymentKind::Versioned, ..VOTERS };

fn holds(scenario: Scenario) {
    assert_holds::<ReplicasRun>(SEEDS, scenario);
}

#[test]
#[ignore = "takes long"]
fn holds_through_crashes() {
    holds(ONCE);
    holds(Scenario { is_speculative: false, ..PLAIN });
}

#[test]
#[ignore = "takes long"]
fn holds_through_deployments_with_a_shim() {
    holds(DEPLOYED);
    holds(Scenario { route: CallRoute::Repeat, ..DEPLOYED });
}

#[test]
#[ignore = "takes long"]
fn holds_through_deployments_without_a_shim() {
    for route in [CallRoute::Plain, CallRoute::ShimMissing, CallRoute::Recognised] {
        holds(Scenario { route, ..DEPLOYED });
    }
}

#[test]
#[ignore = "takes long"]
fn holds_if_programs_are_replaced_at_their_address() {
    holds(Scenario { programs: Some(ProgramProtocol::First), ..DEPLOYED });
    holds(Scenario { programs: Some(ProgramProtocol::Second), route: CallRoute::Recognised, ..DEPLOYED });
}

#[test]
#[ignore = "takes long"]
fn holds_if_requests_interleave() {
    holds(Scenario { is_interleaved: true, ..DEPLOYED });
    holds(Scenario { is_interleaved: true, route: CallRoute::Plain, waits: true, ..DEPLOYED });
}

#[test]
#[ignore = "takes long"]
fn holds_if_unknown_calls_wait_for_an_operator() {
    for route in [CallRoute::Plain, CallRoute::Once] {
        holds(Scenario { route, waits: true, ..DEPLOYED });
    }
}

#[test]
#[ignore = "takes long"]
fn holds_if_an_operator_ends_requests() {
    holds(Scenario { ends: true, ..DEPLOYED });
    holds(Scenario { ends: true, waits: true, ..PLAIN });
}

#[test]
#[ignore = "takes long"]
fn holds_with_journals_of_release_0_5() {
    holds(UPGRADED);
    holds(Scenario { route: CallRoute::Recognised, ..UPGRADED });
    holds(Scenario { route: CallRoute::Plain, ..UPGRADED });
    holds(Scenario { deployments: DeploymentKind::AfterUpgrade, ..VOTERS });
}

#[test]
#[ignore = "takes long"]
fn holds_that_a_planned_move_makes_no_call_unknown() {
    holds(MOVED);
    holds(Scenario { route: CallRoute::ShimMissing, is_interleaved: true, ..MOVED });
}

#[test]
#[ignore = "takes long"]
fn holds_that_no_healthy_voter_stops() {
    holds(DEPLOYED_VOTERS);
    holds(Scenario { waits: true, programs: Some(ProgramProtocol::Second), ..DEPLOYED_VOTERS });
}

#[test]
#[ignore = "takes long"]
fn holds_if_voters_get_other_code_under_the_same_version() {
    holds(Scenario { deployments: DeploymentKind::Careless, ..VOTERS });
}

#[test]
#[ignore = "takes long"]
fn holds_with_a_faulty_voter() {
    for flaw in [Flaw::Call, Flaw::Reply, Flaw::Response] {
        holds(Scenario { votes: Some(flaw), ..DEPLOYED_VOTERS });
    }
}

#[test]
#[ignore = "takes long"]
fn holds_that_replies_are_kept_for_a_day() {
    assert_holds::<SweepRun>(SEEDS, ());
}

#[test]
#[ignore = "takes long"]
fn a_replica_that_differs_is_outvoted_and_stops() {
    let is_found = |seed, flaw| {
        let mut run = ReplicasRun::new(seed, Scenario { votes: Some(flaw), ..VOTERS });
        run.run().is_ok() && run.is_flaw_found
    };
    // A faulty replica that is the last in all votes accepts the results of the others, and is found only in other runs.
    for flaw in [Flaw::Call, Flaw::Reply] {
        assert!((0..SEEDS).filter(|seed| is_found(*seed, flaw)).take(21).count() > 20, "{flaw:?}");
    }
}

#[test]
#[ignore = "takes long"]
fn a_run_is_repeated_by_its_seed() {
    ReplicaRule::leave_out(&[ReplicaRule::AttemptFirst]);
    let runs = || (0..20).map(|seed| ReplicasRun::new(seed, DEPLOYED).run());
    let (ends, again): (Vec<_>, Vec<_>) = (runs().collect(), runs().collect());
    ReplicaRule::leave_out(&[]);
    assert_eq!(ends, again);
}
