//! The machine of a script, and a second one that never reclaims.
//!
//! The second machine shows that clients cannot see how far a replica has reclaimed its compacted history. After every
//! entry, both must return the same and satisfy their invariants.

use oarlock_state::{AppliedEntry, Machine, MemoryView, RecoveryPlan};
use oarlock_types::command::{Query, QueryReply};
use oarlock_types::event::Keyspace;
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, Index, LogEntry, Proposal, ProposalId, Rejection, Term,
};

/// A state with its machine.
pub struct ScriptReplica {
    pub view: MemoryView,
    pub machine: Machine,
}

impl ScriptReplica {
    fn fresh() -> Self {
        oarlock_state::test_assertions::enable();
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view is a fresh machine");
        Self { view, machine }
    }

    fn apply(&mut self, entry: &LogEntry) -> AppliedEntry {
        let weight = self.machine.weigh(&self.view, entry, usize::MAX);
        let applied = self.machine.apply(&self.view, entry);
        let keys = applied.events.iter().filter(|event| event.keyspace == Keyspace::Kv).count();
        assert!(keys <= weight.plain + weight.walked, "{entry:?} weighed {weight:?} and changed {keys} keys");
        self.view.take(&applied);
        if let Err(complaint) = self.machine.check(&self.view) {
            panic!("after {entry:?}: {complaint}");
        }
        applied
    }

    /// Replaces the machine by one that is loaded from a copy of the records.
    pub fn restart(&mut self) {
        let digest = self.machine.digest();
        self.view = self.view.clone();
        self.machine = Machine::load(&self.view).expect("the copy is whole");
        assert_eq!(self.machine.digest(), digest, "the copy has another digest");
        self.machine.check(&self.view).expect("the invariants hold in the copy");
    }
}

/// The state of a script: two replicas and the clock.
pub struct World {
    pub replica: ScriptReplica,
    pub twin: ScriptReplica,
    /// Stamp of the next entry, in milliseconds.
    pub now_ms: u64,
    pub term: Term,
    proposals: u64,
}

impl World {
    pub fn new() -> Self {
        Self {
            replica: ScriptReplica::fresh(),
            twin: ScriptReplica::fresh(),
            now_ms: 0,
            term: Term(1),
            proposals: 0,
        }
    }

    /// Starts again from these records.
    pub fn found(&mut self, records: &[oarlock_state::Mutation]) {
        for replica in [&mut self.replica, &mut self.twin] {
            replica.view.write(records);
            replica.machine = Machine::load(&replica.view).expect("the records are whole");
            replica.machine.check(&replica.view).expect("the invariants hold");
        }
    }

    /// Founds a new cluster from the state of both replicas.
    pub fn refound(&mut self, members: &[oarlock_types::command::ClusterMember], plan: &RecoveryPlan) {
        self.refound_with(|machine, view| machine.refound(view, members, "refounded".into(), 100, plan));
    }

    /// Founds a new cluster from both replicas, with the records that `begin` returns.
    pub fn refound_with(&mut self, begin: impl Fn(&Machine, &MemoryView) -> Vec<oarlock_state::Mutation>) {
        for replica in [&mut self.replica, &mut self.twin] {
            let (view, machine) = (&mut replica.view, &mut replica.machine);
            let records = begin(machine, view);
            view.write(&records);
            *machine = Machine::load(view).expect("the records are whole");
            machine.check(view).expect("the invariants hold");
        }
        self.compare_digests();
    }

    /// A proposal with a new id.
    pub fn proposal(&mut self, command: Command) -> Proposal {
        self.proposals += 1;
        let id = ProposalId { count: self.proposals, ..ProposalId::default() };
        Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller: Caller::Server, command }
    }

    /// Applies proposals in one entry.
    pub fn propose(&mut self, proposals: Vec<Proposal>) -> AppliedEntry {
        self.apply(EntryBody::Proposals { stamp: EntryStamp::single(self.now_ms), proposals })
    }

    /// Applies an entry on both replicas.
    pub fn apply(&mut self, body: EntryBody) -> AppliedEntry {
        let index = Index(self.replica.machine.applied().get() + 1);
        let entry = LogEntry { index, term: self.term, body };
        let (applied, twin) = (self.replica.apply(&entry), self.twin.apply(&entry));
        assert_eq!(applied.outcomes, twin.outcomes, "the twin decided otherwise");
        assert_eq!(applied.events, twin.events, "the twin saw other events");
        assert_eq!(applied.sessions, twin.sessions, "the twin saw other sessions");
        self.compare_digests();
        applied
    }

    /// Queries both replicas.
    pub fn read(&self, caller: &Caller, query: &Query) -> Result<QueryReply, Rejection> {
        let answer = self.replica.machine.read_as(&self.replica.view, caller, query);
        let twin = self.twin.machine.read_as(&self.twin.view, caller, query);
        // A superseded event may be removed from one replica and not yet from the other.
        if !matches!(query, Query::Previous { .. }) {
            assert_eq!(answer, twin, "the twin answered otherwise");
        }
        answer
    }

    /// Executes one step of reclaiming on the first replica only. Returns the number of removed records.
    pub fn reclaim(&mut self, budget: usize) -> Option<usize> {
        let mutations = self.replica.machine.reclaim(&self.replica.view, budget);
        self.replica.view.write(&mutations);
        self.replica.machine.check(&self.replica.view).expect("the invariants hold");
        self.compare_digests();
        let removed = mutations.iter().filter(|mutation| mutation.value.is_none()).count();
        (!mutations.is_empty()).then_some(removed)
    }

    fn compare_digests(&self) {
        let (own, twin) = (self.replica.machine.digest(), self.twin.machine.digest());
        assert_eq!(own, twin, "the twin has another digest");
    }
}
