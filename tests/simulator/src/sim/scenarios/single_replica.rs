//! The real state machine without a cluster. Scenarios use it for logins and restores, which the simulated members do
//! not have, and where they must choose the times of entries.

use super::scenario_world::{ScenarioEnd, ScenarioStepResult};
use crate::kept::replica::ReplayedState;
use crate::sim::node::member;
use bytes::Bytes;
use oarlock_node::core::consensus::conf;
use oarlock_state::{Machine, MemoryView, RecoveryPlan};
use oarlock_types::command::QueryReply;
use oarlock_types::{
    Caller, Command, CommandReply, CommandResult, EntryBody, EntryStamp, MemberId, Proposal, ProposalId,
    Query, Rejection, ReleaseLevel, Term,
};

/// Date at which the first cluster is founded: 1 June 2026, in milliseconds since 1970.
const FOUNDED_MS: u64 = 1_780_272_000_000;

/// A state machine to which a scenario applies entries.
pub(super) struct SingleReplica {
    state: ReplayedState,
    /// The leader's wall clock, in milliseconds since 1970.
    pub(super) wall_ms: u64,
    /// Milliseconds that have passed since the last entry.
    idle_ms: u64,
}

impl SingleReplica {
    /// Founds a cluster at the newest release level.
    pub(super) fn found() -> ScenarioStepResult<Self> {
        let mut view = MemoryView::default();
        view.write(&Machine::bootstrap(&[member(1)], conf_state(), 1));
        let mut replica = Self::load(view, FOUNDED_MS)?;
        replica.execute(Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN })?;
        Ok(replica)
    }

    /// Founds a new cluster from a backup, at this date.
    pub(super) fn restore(backup: &MemoryView, wall_ms: u64) -> ScenarioStepResult<Self> {
        Self::recover(backup, wall_ms, &RecoveryPlan::default())
    }

    /// Founds a new cluster from a state, at this date and with these choices.
    pub(super) fn recover(
        backup: &MemoryView,
        wall_ms: u64,
        plan: &RecoveryPlan,
    ) -> ScenarioStepResult<Self> {
        let Self { state: ReplayedState { mut view, machine }, .. } = Self::load(backup.clone(), wall_ms)?;
        let cluster_id = machine.cluster_id() + 1;
        view.write(&machine.refound(backup, &[member(1)], conf_state(), cluster_id, plan));
        Self::load(view, wall_ms)
    }

    fn load(view: MemoryView, wall_ms: u64) -> ScenarioStepResult<Self> {
        oarlock_state::test_assertions::enable();
        let machine = Machine::load(&view).map_err(|error| ScenarioEnd::Invalid(error.to_string()))?;
        Ok(Self { state: ReplayedState { view, machine }, wall_ms, idle_ms: 0 })
    }

    /// Returns a backup of the state.
    pub(super) fn save(&self) -> MemoryView {
        self.state.view.clone()
    }

    /// Returns the state machine.
    pub(super) fn machine(&self) -> &Machine {
        &self.state.machine
    }

    /// Answers a query.
    pub(super) fn read(&self, query: &Query) -> Result<QueryReply, Rejection> {
        self.state.machine.read(&self.state.view, query)
    }

    /// Lets time pass before the next entry.
    pub(super) fn pass(&mut self, ms: u64) {
        self.wall_ms += ms;
        self.idle_ms += ms;
    }

    /// Lets a millisecond pass, and applies an entry. Returns the outcome of its last proposal.
    pub(super) fn apply(&mut self, proposals: Vec<Proposal>) -> CommandResult {
        self.pass(1);
        let log_ms = self.machine().log_ms() + std::mem::take(&mut self.idle_ms);
        let stamp = EntryStamp { log_ms, wall_ms: Some(self.wall_ms) };
        let (mut applied, _) = self.state.apply(Term(1), EntryBody::Proposals { stamp, proposals });
        applied.outcomes.pop().expect("an entry has a proposal").1
    }

    /// Applies a command of the server. The scenario is invalid if the command is rejected.
    pub(super) fn execute(&mut self, command: Command) -> ScenarioStepResult<CommandReply> {
        let outcome = self.apply(vec![proposal_of(Caller::Server, command)]);
        outcome.map_err(|rejection| ScenarioEnd::Invalid(format!("a command was rejected: {rejection}")))
    }
}

/// Returns a proposal without ids and guards.
pub(super) fn proposal_of(caller: Caller, command: Command) -> Proposal {
    Proposal {
        id: ProposalId::default(),
        request: None,
        idempotency: None,
        guards: Vec::new(),
        caller,
        command,
    }
}

fn conf_state() -> Bytes {
    conf::initial(&[MemberId(1)], &[])
}
