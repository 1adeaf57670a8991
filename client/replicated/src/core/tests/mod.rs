//! Tests of the protocol of replicated services under random crashes, delays, lost responses and deployments. Also tests
//! that leaving out any rule of the protocol leads to an error.
//!
//! The tests run the code of replicas and shims that ships, with a simulated Oarlock, bank and database. A seed determines
//! all random choices, including the handlers.

mod actors;
mod bank;
mod called_service;
mod check;
mod deployment;
mod events;
mod leaving_client;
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
use leaving_client::LeavingClientRun;
use oarlock_steps::testing::{LeaveOut, RunStory, Simulation, assert_holds};
use program::ProgramProtocol;
use run::{Faults, ReplicasRun, Scenario};
use shop::Flaw;
use sweep::SweepRun;

/// Number of seeds for each scenario that must hold.
const SEEDS_PER_SCENARIO: u64 = 12;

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
    seed_offset: 0,
};
const PLAIN: Scenario = Scenario { route: CallRoute::Plain, ..ONCE };
const RECOGNISED: Scenario = Scenario { route: CallRoute::Recognised, ..ONCE };
const DEPLOYED: Scenario = Scenario { deployments: DeploymentKind::Careless, ..ONCE };
const UPGRADED: Scenario = Scenario { deployments: DeploymentKind::AfterUpgrade, ..ONCE };
const MOVED: Scenario = Scenario { faults: Faults::PlannedMoves, ..PLAIN };
const VOTERS: Scenario = Scenario { votes: Some(Flaw::None), is_speculative: false, ..ONCE };
const DEPLOYED_VOTERS: Scenario = Scenario { deployments: DeploymentKind::Versioned, ..VOTERS };

/// Scenarios that must hold.
const SCENARIOS: &[Scenario] = &[
    // Crashes, without deployments.
    ONCE,
    Scenario { is_speculative: false, ..PLAIN },
    RECOGNISED,
    // Deployments, with each way to call the bank.
    DEPLOYED,
    Scenario { route: CallRoute::Repeat, ..DEPLOYED },
    Scenario { route: CallRoute::Plain, ..DEPLOYED },
    Scenario { route: CallRoute::ShimMissing, ..DEPLOYED },
    Scenario { route: CallRoute::Recognised, ..DEPLOYED },
    // Programs that are replaced at their address.
    Scenario { programs: Some(ProgramProtocol::First), ..DEPLOYED },
    Scenario { programs: Some(ProgramProtocol::Second), route: CallRoute::Recognised, ..DEPLOYED },
    // Interleaved requests.
    Scenario { is_interleaved: true, ..DEPLOYED },
    Scenario { is_interleaved: true, route: CallRoute::Plain, waits: true, ..DEPLOYED },
    // An operator enters outcomes, or ends requests.
    Scenario { waits: true, ..DEPLOYED },
    Scenario { waits: true, route: CallRoute::Plain, ..DEPLOYED },
    Scenario { ends: true, ..DEPLOYED },
    Scenario { ends: true, waits: true, ..PLAIN },
    // Journals of release 0.5.0.
    UPGRADED,
    Scenario { route: CallRoute::Recognised, ..UPGRADED },
    Scenario { route: CallRoute::Plain, ..UPGRADED },
    Scenario { deployments: DeploymentKind::AfterUpgrade, ..VOTERS },
    // Planned moves, which may make no call unknown.
    MOVED,
    Scenario { route: CallRoute::ShimMissing, is_interleaved: true, ..MOVED },
    // Healthy voters, which may stop only if they get other code under the same version.
    DEPLOYED_VOTERS,
    Scenario { waits: true, programs: Some(ProgramProtocol::Second), ..DEPLOYED_VOTERS },
    Scenario { deployments: DeploymentKind::Careless, ..VOTERS },
    // A faulty voter.
    Scenario { votes: Some(Flaw::Call), ..DEPLOYED_VOTERS },
    Scenario { votes: Some(Flaw::Reply), ..DEPLOYED_VOTERS },
    Scenario { votes: Some(Flaw::Response), ..DEPLOYED_VOTERS },
];

/// Run of the scenario that its seed selects. Consecutive seeds take the scenarios in turn.
struct AnyScenarioRun(ReplicasRun);

impl Simulation for AnyScenarioRun {
    type Scenario = ();

    fn new(seed: u64, (): ()) -> Self {
        let index = usize::try_from(seed % SCENARIOS.len() as u64).expect("it is less than a length");
        Self(ReplicasRun::new(seed, SCENARIOS[index]))
    }

    fn run(&mut self) -> Result<(), String> {
        self.0.run().map_err(|violation| format!("{violation}, in {:?}", self.0.scenario))
    }

    fn story(&mut self) -> &mut RunStory {
        self.0.story()
    }
}

#[test]
#[ignore = "takes long"]
fn holds_in_all_scenarios() {
    assert_holds::<AnyScenarioRun>(SEEDS_PER_SCENARIO * SCENARIOS.len() as u64, ());
}

#[test]
#[ignore = "takes long"]
fn holds_that_replies_are_kept_for_a_day() {
    assert_holds::<SweepRun>(SEEDS_PER_SCENARIO, ());
}

#[test]
fn a_request_is_completed_whenever_its_client_leaves() {
    assert_holds::<LeavingClientRun>(200, ());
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
        assert!((0..40).filter(|seed| is_found(*seed, flaw)).nth(8).is_some(), "{flaw:?}");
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
