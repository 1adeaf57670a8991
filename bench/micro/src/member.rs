//! Measures requests through a whole member, from its front end and back: everything that a server does, except for
//! sockets.

use super::{LARGE_VALUE_BYTES, Run, key, keys, log, put, write};
use bytes::Bytes;
use oarlock_node::core::consensus::{Replica, ReplicaOptions, conf};
use oarlock_node::core::io::{CoreInput, CoreOutput, Now};
use oarlock_node::core::member_core::{CoreOptions, MemberCore};
use oarlock_node::core::request::{Consistency, MemberRequest, Origin, RaftRole, WriteRequest};
use oarlock_node::storage::memory::MemoryBase;
use oarlock_node::storage::state::{StateOptions, StateStore};
use oarlock_state::Machine;
use oarlock_types::command::{KeyRange, KvPut, RangeQuery};
use oarlock_types::{Caller, Command, MemberId, Query};
use std::sync::Arc;
use tempfile::TempDir;

/// The only member of a cluster, and so its leader.
struct SingleMember {
    core: MemberCore,
    now: Now,
    _log: TempDir,
}

impl SingleMember {
    fn new() -> Self {
        let node = MemberId(1);
        let options = StateOptions { freeze_records: 1_000, ..StateOptions::default() };
        let mut store = StateStore::open(Arc::new(MemoryBase::new()), options).expect("an empty map");
        let conf_state = conf::initial(&[node], &[]);
        store.write(Machine::bootstrap(&[], conf_state.clone(), 1), 1);
        let (log, _log) = log::open();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let options =
            ReplicaOptions { applied: 1, conf_state, catch_up_entries: 10, ..ReplicaOptions::of(node) };
        let replica =
            Replica::new(options, Box::new(log), logger.clone()).expect("a log that was just begun");
        let core =
            MemberCore::new(CoreOptions::new(node, 1, 1), replica, store, logger).expect("a new state");
        let mut member = Self { core, now: Now::default(), _log };
        while !member
            .round()
            .iter()
            .any(|output| matches!(output, CoreOutput::Role { role: RaftRole::Leader, .. }))
        {
            member.now.mono_us += CoreOptions::new(node, 1, 1).tick_us();
            member.core.input(member.now, CoreInput::Tick);
        }
        member
    }

    /// Does all work that is possible at the present time.
    fn round(&mut self) -> Vec<CoreOutput> {
        let (mut outputs, mut is_working) = (Vec::new(), true);
        while is_working {
            while self.core.round(self.now).expect("memory does not fail") {}
            is_working = false;
            for output in self.core.take_outputs() {
                let done = match output {
                    CoreOutput::Sync(job) => CoreInput::Synced(job.run().expect("memory does not fail")),
                    CoreOutput::Apply(job) => CoreInput::Applied(job.run()),
                    CoreOutput::Flush(job) => CoreInput::Flushed(job.run().expect("memory does not fail")),
                    output => {
                        outputs.push(output);
                        continue;
                    }
                };
                self.core.input(self.now, done);
                is_working = true;
            }
        }
        outputs
    }

    /// Sends these requests at the same time, and checks that each gets a reply.
    fn answer(&mut self, requests: Vec<MemberRequest>) {
        let asked = requests.len();
        for (tag, request) in (0..).zip(requests) {
            let origin = Origin { conn: 1, tag };
            self.core.input(self.now, CoreInput::request(origin, Caller::Anonymous, None, request));
        }
        let outputs = self.round();
        let succeeded =
            outputs.iter().filter(|output| matches!(output, CoreOutput::Reply { result: Ok(_), .. }));
        assert_eq!(succeeded.count(), asked, "{outputs:?}");
    }
}

/// Measures puts. Each run first compacts the history of the last one, so that the state does not grow.
pub(super) fn puts() -> Run {
    let mut member = SingleMember::new();
    member.answer(keys().map(|key| MemberRequest::Write(WriteRequest::of(write(put(key))))).collect());
    Box::new(move || {
        let compact = Command::Compact { revision: member.core.revision() };
        let commands = std::iter::once(compact).chain(keys().map(|key| write(put(key))));
        member.answer(commands.map(|command| MemberRequest::Write(WriteRequest::of(command))).collect());
    })
}

/// Measures one put of a large value, in the same way.
pub(super) fn large_put() -> Run {
    let mut member = SingleMember::new();
    member.answer(vec![MemberRequest::Write(WriteRequest::of(write(put(key(0)))))]);
    let value = Bytes::from(vec![b'v'; LARGE_VALUE_BYTES]);
    Box::new(move || {
        let compact = Command::Compact { revision: member.core.revision() };
        let commands = [compact, write(KvPut { value: value.clone(), ..put(key(0)) })];
        member.answer(commands.map(|command| MemberRequest::Write(WriteRequest::of(command))).into());
    })
}

pub(super) fn reads() -> Run {
    let mut member = SingleMember::new();
    member.answer(keys().map(|key| MemberRequest::Write(WriteRequest::of(write(put(key))))).collect());
    let read = |key| MemberRequest::Read {
        query: Query::Range(RangeQuery::of(KeyRange::Key(key))),
        consistency: Consistency::Linearizable,
        timeout_ms: 0,
    };
    Box::new(move || member.answer(keys().map(read).collect()))
}
