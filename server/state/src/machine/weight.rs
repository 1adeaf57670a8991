//! The cost of an entry, estimated before it is applied.
//!
//! Most entries cost as much as they have proposals. Some remove a range of keys, compare or count one, or end sessions
//! with many keys: these are a few bytes in the log, and up to a million records in the state.

use crate::keys::{self, Space};
use crate::lock::HOLDER_SPAN;
use crate::machine::Machine;
use crate::machine::subjects::SubjectOp;
use crate::pool::{SHARD_SPAN, role_spans_of_session};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{
    Command, Compare, CompareTarget, EntryBody, KeyRange, KvOp, KvTxn, LogEntry, RangeQuery,
};
use oarlock_types::ids::SessionId;
use oarlock_types::match_command;
use oarlock_types::site::SiteOp;
use oarlock_types::tree::{TreeOp, ZooKeeperOp};
use std::ops::ControlFlow;

/// Estimated cost of an entry. The sum of both numbers is an upper bound for the number of keys that the entry changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryWeight {
    /// Number of proposals, and of their operations.
    pub plain: usize,
    /// Number of records in ranges that the operations read or change, and of records attached to sessions that they
    /// end.
    pub walked: usize,
}

impl Machine {
    /// Estimates the cost of an entry. Reads no more than `most` records.
    pub fn weigh(&self, view: &dyn View, entry: &LogEntry, most: usize) -> EntryWeight {
        let mut scale = EntryWeighing { view, weight: EntryWeight::default(), most };
        match &entry.body {
            EntryBody::Proposals { proposals, .. } => {
                proposals.iter().for_each(|proposal| scale.command(&proposal.command));
            }
            EntryBody::Empty | EntryBody::Membership(_) => scale.weight.plain = 1,
        }
        scale.weight
    }
}

struct EntryWeighing<'v> {
    view: &'v dyn View,
    weight: EntryWeight,
    most: usize,
}

impl EntryWeighing<'_> {
    fn command(&mut self, command: &Command) {
        self.weight.plain += 1;
        match command {
            // A failover grants all holds again, and ends ZooKeeper's sessions.
            Command::Site(SiteOp::Failover { .. }) => {
                let attached = (&Space::Attached.start()[..], &Space::Attached.end()[..]);
                for (from, to) in [HOLDER_SPAN, SHARD_SPAN, attached] {
                    self.span(from, to, usize::MAX, &mut |_| {});
                }
            }
            Command::ZooKeeper(ZooKeeperOp::Close { session }) => self.session(*session),
            Command::ZooKeeper(ZooKeeperOp::Write { op: TreeOp::Multi(ops), .. }) => {
                self.weight.walked += ops.len()
            }
            _ => {}
        }
        match_command!(command, op => self.weight.plain += op.weight(), {
            Command::Txn(txn) => self.txn(txn),
            Command::CloseSession { session } => self.session(*session),
            Command::ExpireSessions { sessions } => {
                sessions.iter().for_each(|(session, _)| self.session(*session));
            }
            Command::TouchSessions { sessions } => self.weight.plain += sessions.len(),
            // These commands change only a few records.
            Command::Compact { .. }
            | Command::OpenSession(_)
            | Command::PublishMember { .. }
            | Command::UpdateMember { .. }
            | Command::SetAlarm { .. }
            | Command::SetDowngrade { .. }
            | Command::RaiseReleaseLevel { .. }
            | Command::CheckDigest { .. } => {}
        });
    }

    /// Counts the records that the end of a session changes: everything attached to it, and the shards that it moves.
    fn session(&mut self, session: SessionId) {
        self.weight.plain += 1;
        let (from, to) = keys::attached_to(session);
        let (view, mut pools) = (self.view, Vec::new());
        self.span(&from, &to, usize::MAX, &mut |key| {
            pools.extend(keys::attached_pool(key).map(Bytes::copy_from_slice));
        });
        for (from, to) in pools.iter().flat_map(|pool| role_spans_of_session(view, pool, session)) {
            self.span(&from, &to, usize::MAX, &mut |_| {});
        }
    }

    /// Counts both branches of a transaction, because none is chosen yet.
    fn txn(&mut self, txn: &KvTxn) {
        txn.compare.iter().for_each(|compare| self.compare(compare));
        for op in txn.then.iter().chain(&txn.otherwise) {
            self.weight.plain += 1;
            match op {
                KvOp::Range(query) => self.query(query),
                KvOp::Delete { range, limit, .. } => {
                    self.range(range, if *limit == 0 { u64::MAX } else { *limit })
                }
                KvOp::Txn(txn) => self.txn(txn),
                KvOp::Put(_) | KvOp::Update { .. } | KvOp::PutSequential { .. } => {}
            }
        }
    }

    fn compare(&mut self, compare: &Compare) {
        let looked_at = match compare.target {
            CompareTarget::Count(count) => count.saturating_add(1),
            CompareTarget::Version(_)
            | CompareTarget::CreateRevision(_)
            | CompareTarget::ModRevision(_)
            | CompareTarget::Value(_)
            | CompareTarget::Owner(_) => u64::MAX,
        };
        self.range(&compare.range, looked_at);
    }

    fn query(&mut self, query: &RangeQuery) {
        let looks_at_all = query.limit == 0 || query.want_count || query.count_only || query.has_filters();
        self.range(&query.range, if looks_at_all { u64::MAX } else { query.limit });
    }

    /// Counts the keys of a range, of which at most `looked_at` are read.
    fn range(&mut self, range: &KeyRange, looked_at: u64) {
        if let KeyRange::Span { .. } = range {
            let (from, to) = keys::kv_span(range);
            self.span(&from, &to, usize::try_from(looked_at).unwrap_or(usize::MAX), &mut |_| {});
        }
    }

    fn span(&mut self, from: &[u8], to: &[u8], looked_at: usize, see: &mut dyn FnMut(&[u8])) {
        let mut left = self.most.saturating_sub(self.weight.walked).min(looked_at);
        if left == 0 {
            return;
        }
        self.view.scan(from, to, false, &mut |key, _| {
            see(key);
            self.weight.walked += 1;
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryView;
    use oarlock_types::EntryStamp;
    use oarlock_types::command::KvPut;
    use oarlock_types::{Caller, Index, Proposal, ProposalId, Term};

    fn entry(index: Index, commands: impl IntoIterator<Item = KvTxn>) -> LogEntry {
        let proposal = |txn| {
            let (id, caller, command) = (ProposalId::default(), Caller::Server, Command::Txn(txn));
            Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller, command }
        };
        let proposals = commands.into_iter().map(proposal).collect();
        LogEntry {
            index,
            term: Term(1),
            body: EntryBody::Proposals { stamp: EntryStamp::single(1), proposals },
        }
    }

    #[test]
    fn an_entry_weighs_what_it_looks_at() {
        let mut view = MemoryView::default();
        let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
        let one = |op| KvTxn { then: vec![op], ..KvTxn::default() };
        let put =
            |key: u32| one(KvOp::Put(KvPut { key: Bytes::from(format!("{key:04}")), ..KvPut::default() }));
        let puts = entry(machine.applied().next(), (0..1_000).map(put));
        assert_eq!(machine.weigh(&view, &puts, usize::MAX), EntryWeight { plain: 2_000, walked: 0 });
        let applied = machine.apply(&view, &puts);
        view.take(&applied);
        let all = || KeyRange::prefix(b"");
        let walked = |txn, most| machine.weigh(&view, &entry(Index(0), [txn]), most).walked;
        let delete = |limit| one(KvOp::Delete { range: all(), want_previous: false, limit });
        assert_eq!((walked(delete(0), usize::MAX), walked(delete(10), usize::MAX)), (1_000, 10));
        assert_eq!(walked(delete(0), 500), 500, "no more are counted than matter");
        let read =
            |want_count| one(KvOp::Range(RangeQuery { limit: 10, want_count, ..RangeQuery::of(all()) }));
        assert_eq!((walked(read(true), usize::MAX), walked(read(false), usize::MAX)), (1_000, 10));
    }
}
