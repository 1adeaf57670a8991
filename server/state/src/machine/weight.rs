//! The cost of an entry, which decides whether it is applied within a round.
//!
//! Most entries cost as much as they have proposals. Some remove a range of keys, compare or count one, or end sessions
//! with many keys: these are a few bytes in the log, and up to a million records in the state. Their cost is
//! estimated ahead. All other work shows in the entry's reads, which [have a limit](super::read_limit).

use crate::machine::read_limit::{LimitedView, ReadAmount};
use crate::machine::subjects::SubjectOp;
use crate::machine::write_weight::WriteWeighing;
use crate::machine::write_weight::sizes::ZNODE_COST;
use crate::machine::{AppliedEntry, Machine};
use crate::pool;
use crate::quota::Quotas;
use crate::view::View;
use oarlock_types::command::{Command, EntryBody, KvOp, KvTxn, LogEntry};
use oarlock_types::match_command;
use oarlock_types::pool::{PoolOp, ShardSet};
use oarlock_types::tree::{TreeOp, ZooKeeperOp};

/// Number of accesses to the state that one unit of an estimate covers, so that ordinary writes stay below the limit.
const ACCESSES_PER_UNIT: usize = 16;
/// Number of rounds from which an entry of small writes is heavy. Bulk loads stay below it. Releases and touches can
/// reach it, because they never wait for a turn.
const PLAIN_ROUNDS_MAX: usize = 8;

/// Estimated cost of an entry. The sum of both numbers is an upper bound for the number of keys that the entry changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryWeight {
    /// Number of proposals, and of their operations.
    pub plain: usize,
    /// Number of records in ranges that the operations read or change, and of records attached to sessions that they
    /// end, plus the KiB of the stored records that they touch.
    pub walked: usize,
}

impl Machine {
    /// Applies an entry like [`apply`](Self::apply), and returns its cost, too. Returns `None` and changes nothing if
    /// the entry is heavy: it needs more than a round, which has `round_cost` records plus KiB.
    pub fn apply_unless_heavy(
        &mut self,
        view: &dyn View,
        entry: &LogEntry,
        round_cost: usize,
    ) -> Option<(AppliedEntry, usize)> {
        let EntryWeight { plain, walked } = self.weigh(view, entry, round_cost);
        if walked >= round_cost || plain / PLAIN_ROUNDS_MAX >= round_cost {
            return None;
        }

        let estimate = plain + walked;
        let covered_accesses = ACCESSES_PER_UNIT * estimate;
        let limit = ReadAmount { accesses: covered_accesses.saturating_add(round_cost), kib: round_cost };
        let limited = LimitedView::new(view, limit);
        let Some(execution) = limited.run(|view| self.execute_entry(view, entry, None)) else {
            // The execution had taken the quotas, and a cache that fills again by itself. It had changed nothing else
            // but the configuration, which the same entry sets again.
            self.quotas = Quotas::load(view);
            return None;
        };

        let ReadAmount { accesses, kib } = limited.amount();
        let cost = plain + walked.max(kib) + accesses.saturating_sub(covered_accesses);
        Some((self.finish(execution), cost))
    }

    /// Estimates the cost of an entry. Stops reading when `walked` reaches `most`.
    pub fn weigh(&self, view: &dyn View, entry: &LogEntry, most: usize) -> EntryWeight {
        let EntryBody::Proposals { proposals, .. } = &entry.body else {
            return EntryWeight { plain: 1, walked: 0 };
        };

        let mut weight = EntryWeight::default();
        let mut deletes_pool = false;
        for command in proposals.iter().map(|proposal| &proposal.command) {
            weight.plain += 1 + operations(command);
            // Only the size of the request limits the operations of a ZooKeeper client, and the changes of etcd.
            if let Command::ZooKeeper(ZooKeeperOp::Write { op: TreeOp::Multi(ops), .. }) = command {
                weight.walked += ops.iter().map(znode_cost).sum::<usize>();
            }
            if let Command::EtcdMove(op) = command {
                weight.walked += op.weight();
            }
            // New slots are written without a read. Programs create their pool at each start, which mostly does nothing.
            deletes_pool |= matches!(command, Command::Pool(PoolOp::Delete { .. }));
            if let Command::Pool(PoolOp::Create { pool: name, shards: ShardSet::Slots(slots), .. }) = command
                && (deletes_pool || !pool::exists(view, name))
            {
                weight.walked += *slots as usize;
            }
            if weight.walked < most && WriteWeighing::is_needed(command) {
                weight.walked += self.walked_by(view, command, most - weight.walked);
            }
        }
        weight
    }
}

/// Returns the cost of an operation in a multi.
fn znode_cost(op: &TreeOp) -> usize {
    if matches!(op, TreeOp::Create(_) | TreeOp::Delete { .. }) { ZNODE_COST } else { 1 }
}

/// Counts the operations of a command.
fn operations(command: &Command) -> usize {
    match_command!(command, op => op.weight(), {
        Command::Txn(txn) => txn_operations(txn),
        Command::CloseSession { .. } => 1,
        Command::ExpireSessions { sessions } => sessions.len(),
        Command::TouchSessions { sessions } => sessions.len(),
        // These commands change only a few records.
        Command::Compact { .. }
        | Command::OpenSession(_)
        | Command::PublishMember { .. }
        | Command::UpdateMember { .. }
        | Command::SetAlarm { .. }
        | Command::SetDowngrade { .. }
        | Command::RaiseReleaseLevel { .. }
        | Command::CheckDigest { .. } => 0,
    })
}

/// Counts both branches of a transaction, because none is chosen yet.
fn txn_operations(txn: &KvTxn) -> usize {
    let nested = |op: &KvOp| if let KvOp::Txn(inner) = op { txn_operations(inner) } else { 0 };
    txn.then.iter().chain(&txn.otherwise).map(|op| 1 + nested(op)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryView;
    use crate::machine::write_weight::WriteWeighing;
    use bytes::Bytes;
    use oarlock_types::EntryStamp;
    use oarlock_types::command::{KeyRange, KvPut, RangeQuery};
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
    fn a_multi_that_removes_znodes_weighs_more_than_one_that_checks_them() {
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view is a fresh machine");
        let walked = |op: TreeOp| {
            let mut entry = entry(Index(1), [KvTxn::default()]);
            let EntryBody::Proposals { proposals, .. } = &mut entry.body else { unreachable!() };
            let op = TreeOp::Multi(vec![op; 100]);
            proposals[0].command =
                Command::ZooKeeper(ZooKeeperOp::Write { identities: Default::default(), op });
            machine.weigh(&view, &entry, usize::MAX).walked
        };
        assert_eq!(walked(TreeOp::Check { path: "/a".into(), version: 0 }), 100);
        assert_eq!(walked(TreeOp::Delete { path: "/a".into(), version: 0 }), 100 * ZNODE_COST);
    }

    #[test]
    fn weighing_many_empty_ranges_takes_several_steps() {
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view is a fresh machine");
        let range = KeyRange::prefix(b"none/");
        let delete = KvOp::Delete { range: range.clone(), want_previous: true, limit: 0 };

        for op in [delete, KvOp::Range(RangeQuery::of(range))] {
            let entry = entry(Index(1), [KvTxn { then: vec![op; 100], ..KvTxn::default() }]);
            let EntryBody::Proposals { proposals, .. } = &entry.body else { unreachable!() };
            let mut weighing = WriteWeighing::new(&proposals[0]);
            assert!(machine.continue_weighing(&view, &mut weighing, &mut 500).is_none());
            assert!(machine.continue_weighing(&view, &mut weighing, &mut 5_000).is_some());
        }
    }

    #[test]
    fn writing_a_stored_value_again_weighs_several_times_as_much_as_returning_it() {
        let mut view = MemoryView::default();
        let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
        let put = KvPut { key: "large".into(), ..KvPut::default() };
        let entry_of = |put| entry(Index(1), [KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() }]);
        let applied =
            machine.apply(&view, &entry_of(KvPut { value: vec![0; 100_000].into(), ..put.clone() }));
        view.take(&applied);

        let walked = |put| machine.weigh(&view, &entry_of(put), usize::MAX).walked;
        let returned = walked(KvPut { want_previous: true, ..put.clone() });
        let kept = walked(KvPut { keep_value: true, ..put });
        assert!(returned > 0 && kept > 3 * returned, "{kept} and {returned}");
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
