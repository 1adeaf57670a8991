//! A machine over a map in memory, with a clock that the test sets.

use oarlock_state::{AppliedEntry, Machine, MemoryView};
use oarlock_types::command::{Guard, OpenSession, QueryReply};
use oarlock_types::{
    Command, EntryBody, EntryStamp, Index, LogEntry, Proposal, ProposalId, Query, Rejection, RequestId,
    SessionId, Term,
};

/// The machine with its state.
pub struct World {
    pub view: MemoryView,
    pub machine: Machine,
    pub now_ms: u64,
}

impl World {
    pub fn new() -> Self {
        oarlock_state::test_assertions::enable();
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view is a fresh machine");
        Self { view, machine, now_ms: 1000 }
    }

    /// Applies a command in an entry of its own.
    pub fn apply(&mut self, command: Command) -> AppliedEntry {
        self.apply_as(command, None, Vec::new())
    }

    /// Applies a command with a session's number and with guards.
    pub fn apply_as(
        &mut self,
        command: Command,
        request: Option<RequestId>,
        guards: Vec<Guard>,
    ) -> AppliedEntry {
        let id = ProposalId::default();
        let proposal = Proposal {
            id,
            request,
            idempotency: None,
            guards,
            caller: oarlock_types::Caller::Server,
            command,
        };
        let entry = LogEntry {
            index: Index(self.machine.applied().get() + 1),
            term: Term(1),
            body: EntryBody::Proposals { stamp: EntryStamp::single(self.now_ms), proposals: vec![proposal] },
        };
        let applied = self.machine.apply(&self.view, &entry);
        self.view.take(&applied);
        self.machine.check(&self.view).expect("the invariants hold");
        applied
    }

    /// Opens a session with a chosen id.
    pub fn open(&mut self, id: SessionId) -> AppliedEntry {
        let (secret, principal) = ([0; 16], String::new());
        self.apply(Command::OpenSession(OpenSession {
            id,
            secret,
            timeout_ms: 10_000,
            principal,
            is_lease: false,
        }))
    }

    /// The entry of a session's last touch; zero if there is no such session.
    pub fn last_touch(&self, session: SessionId) -> Index {
        match self.read(&Query::Session { session, want_attached: false }) {
            Ok(QueryReply::Session(info)) => info.last_touch,
            Ok(_) | Err(_) => Index(0),
        }
    }

    /// Queries the machine.
    pub fn read(&self, query: &Query) -> Result<QueryReply, Rejection> {
        self.machine.read(&self.view, query)
    }
}
