//! The records that a command touches, as a list of steps. Making the list reads nothing.

use super::WriteWeight;
use super::sizes::{self, ZNODE_COST};
use crate::keys::{self, Space, StoredSpan};
use crate::kv::range::RangeRead;
use crate::kv::removal_scan::RemovalScan;
use crate::kv::txn::FEW_KEYS;
use crate::lock::HOLDER_SPAN;
use crate::pool::{SHARD_SPAN, all_role_keys, shard_span};
use crate::quota::Quotas;
use crate::read_cost::BYTES_PER_UNIT;
use bytes::Bytes;
use oarlock_types::auth::AuthOp;
use oarlock_types::command::{Command, Compare, CompareTarget, KeyRange, KvOp, KvTxn, RangeQuery, Update};
use oarlock_types::etcd_move::EtcdMoveOp;
use oarlock_types::ids::SessionId;
use oarlock_types::limits::{
    ACQUIRE_LOCKS_MAX, DELETE_RANGE_KEYS_MAX, POOL_SHARDS_MAX, POOL_STEPS_MAX, RANGE_BYTES_MAX,
};
use oarlock_types::lock::{Acquire, LockOp};
use oarlock_types::pool::{PoolOp, ShardSet};
use oarlock_types::site::SiteOp;
use oarlock_types::size::RECORD_BYTES;
use oarlock_types::tree::{TreeOp, ZooKeeperOp};
use std::collections::VecDeque;

/// Size of the result of an operation on a znode, without a path.
const ZNODE_RESULT_BYTES: usize = 128;
/// Memory of the result of a read, with the smallest list of records.
const READ_RESULT_BYTES: usize = 300;

/// A part of an estimate.
#[derive(Debug)]
pub(super) enum WeighingStep {
    /// Add a weight that follows from the request alone.
    Known(WriteWeight),
    /// Visit the record under a full key.
    Record(Bytes, RecordUse),
    /// Visit the records of a span, up to a number.
    Span(StoredSpan, u64, RecordUse),
    /// Visit everything that the records of a span attach to a session that ends.
    Attachments(StoredSpan),
    /// Measure the reply to a read, which may have begun.
    Read(Box<(RangeQuery, Option<RangeRead>)>),
    /// Visit a znode. `is_copied` if its data goes into a new record.
    Znode { path: Bytes, is_copied: bool },
    /// Begin the first branch of a transaction.
    Then,
    /// Begin the second branch.
    Otherwise,
    /// Add the heavier of the two branches.
    EndBranches,
}

/// The use that a command makes of a stored record.
#[derive(Debug)]
pub(super) enum RecordUse {
    /// The record is read and dropped. Its value is not needed.
    Visit,
    /// The key's value is compared, or read as a number.
    Examine,
    /// The record stands for [`FEW_KEYS`] that are overwritten. Looking up each would slow down bulk loads.
    Sample,
    /// The key's value is copied this many times, and perhaps returned.
    Rewrite { copies: usize, is_returned: bool },
    /// The key is removed, and returned while `reply_left` bytes last.
    Remove { reply_left: usize },
    /// The key is removed by a [`RemovalScan`].
    Clear,
    /// The record is the position of a claim whose session ends.
    EndClaim,
    /// The record names a shard that is read and returned.
    ListShard,
    /// The record of a lock or shard changes, with an event.
    Change,
}

/// Returns true if the weight of a command can be far above its size.
pub(super) fn is_needed(command: &Command) -> bool {
    match command {
        Command::Txn(txn) => is_needed_for_txn(txn),
        Command::Tree(op) | Command::ZooKeeper(ZooKeeperOp::Write { op, .. }) => {
            matches!(op, TreeOp::Multi(_) | TreeOp::SetAcl { .. })
        }
        Command::CloseSession { .. }
        | Command::ExpireSessions { .. }
        | Command::ZooKeeper(ZooKeeperOp::Close { .. })
        | Command::Site(SiteOp::Failover { .. })
        | Command::Auth(AuthOp::DeleteRole { .. } | AuthOp::RotateKey { .. })
        | Command::EtcdMove(EtcdMoveOp::Replay(_) | EtcdMoveOp::Seal { .. })
        | Command::Pool(PoolOp::Create { .. } | PoolOp::Delete { .. })
        | Command::Pool(PoolOp::Join { .. } | PoolOp::Leave { .. }) => true,
        // The planner paces itself, and has nobody to tell of a refusal.
        Command::Pool(PoolOp::Assign { .. }) => false,
        Command::Pool(op) => op.listed_shards().is_some_and(|(_, count)| count > FEW_KEYS),
        Command::Lock(LockOp::Acquire(acquire)) => acquire.locks.len() > 1,
        _ => false,
    }
}

fn is_needed_for_txn(txn: &KvTxn) -> bool {
    let is_span = |range: &KeyRange| matches!(range, KeyRange::Span { .. });
    let compares =
        |compare: &Compare| is_span(&compare.range) || matches!(compare.target, CompareTarget::Value(_));
    let touches = |op: &KvOp| match op {
        KvOp::Put(put) => put.want_previous || put.keep_value,
        KvOp::Delete { range, want_previous, .. } => *want_previous || is_span(range),
        KvOp::Range(_) | KvOp::Txn(_) | KvOp::Update { .. } => true,
        KvOp::PutSequential { .. } => false,
    };
    txn.compare.len() + txn.then.len() + txn.otherwise.len() > FEW_KEYS
        || txn.compare.iter().any(compares)
        || txn.then.iter().any(touches)
        || txn.otherwise.iter().any(touches)
}

/// Lists the steps that weigh a command.
pub(super) fn steps(command: &Command, quotas: &Quotas) -> VecDeque<WeighingStep> {
    let mut plan = WeighingPlan::default();
    match command {
        Command::Txn(txn) => {
            plan.scanned = RemovalScan::range_of(command).filter(|range| !quotas.count_keys_of(range));
            plan.txn(txn);
        }
        Command::Tree(op) | Command::ZooKeeper(ZooKeeperOp::Write { op, .. }) => plan.tree(op),
        Command::CloseSession { session } | Command::ZooKeeper(ZooKeeperOp::Close { session }) => {
            plan.session(*session)
        }
        Command::ExpireSessions { sessions } => {
            sessions.iter().for_each(|(session, _)| plan.session(*session))
        }
        // A failover grants all holds again, and ends ZooKeeper's sessions.
        Command::Site(SiteOp::Failover { .. }) => {
            let attached = (&Space::Attached.start()[..], &Space::Attached.end()[..]);
            for (from, to) in [HOLDER_SPAN, SHARD_SPAN, attached] {
                plan.span((Bytes::copy_from_slice(from), Bytes::copy_from_slice(to)), RecordUse::Change);
            }
        }
        Command::EtcdMove(EtcdMoveOp::Replay(changes)) => {
            for change in changes {
                plan.known(sizes::attached_key(change.key()));
                plan.key(change.key(), RecordUse::Visit);
            }
        }
        Command::EtcdMove(EtcdMoveOp::Seal { .. }) => {
            plan.span(
                (Space::Sessions.key(&[]), Bytes::copy_from_slice(&Space::Sessions.end())),
                RecordUse::Visit,
            );
        }
        Command::Auth(AuthOp::DeleteRole { .. } | AuthOp::RotateKey { .. }) => {
            let (from, to) = keys::USER_SPAN;
            plan.span((Bytes::from_static(from), Bytes::from_static(to)), RecordUse::Visit);
        }
        Command::Pool(op) => plan.pool(op),
        Command::Lock(LockOp::Acquire(acquire)) => plan.acquire(acquire),
        _ => {}
    }
    plan.steps
}

#[derive(Default)]
struct WeighingPlan<'c> {
    steps: VecDeque<WeighingStep>,
    /// Number of plain puts so far.
    puts: usize,
    /// Keys and sizes of the large values that the command writes. Its later reads may return them.
    large_values: Vec<(&'c Bytes, usize)>,
    /// The range that a [`RemovalScan`] removes.
    scanned: Option<&'c KeyRange>,
}

impl<'c> WeighingPlan<'c> {
    fn known(&mut self, weight: WriteWeight) {
        match self.steps.back_mut() {
            Some(WeighingStep::Known(last)) => *last = last.combine(weight, usize::saturating_add),
            Some(_) | None => self.steps.push_back(WeighingStep::Known(weight)),
        }
    }

    fn span(&mut self, span: StoredSpan, usage: RecordUse) {
        self.steps.push_back(WeighingStep::Span(span, u64::MAX, usage));
    }

    fn key(&mut self, key: &[u8], usage: RecordUse) {
        self.steps.push_back(WeighingStep::Record(keys::kv(key), usage));
    }

    fn range(&mut self, range: &KeyRange, most: u64, usage: RecordUse) {
        match range {
            KeyRange::Key(key) => self.key(key, usage),
            KeyRange::Span { .. } => {
                self.steps.push_back(WeighingStep::Span(keys::kv_span(range), most, usage))
            }
        }
    }

    fn session(&mut self, session: SessionId) {
        self.known(WriteWeight { cost: 1, ..sizes::changes(3, 0, 0) });
        self.steps.push_back(WeighingStep::Attachments(keys::attached_to(session)));
    }

    fn acquire(&mut self, acquire: &Acquire) {
        // The state rejects a longer list, with the right message.
        let locks = || acquire.locks.iter().take(ACQUIRE_LOCKS_MAX);
        // The claim's record for each lock has the metadata, and the names of all locks.
        let content_bytes = acquire.metadata.len() + locks().map(|lock| lock.name.len()).sum::<usize>();
        for lock in locks() {
            self.known(sizes::claim(&lock.name));
            self.known(WriteWeight { cost: content_bytes / BYTES_PER_UNIT, ..sizes::memory(content_bytes) });
        }
    }

    fn pool(&mut self, op: &PoolOp) {
        match op {
            PoolOp::Create { pool, shards: ShardSet::Slots(slots), .. } => {
                let slots = POOL_SHARDS_MAX.min(*slots) as usize;
                self.known(WriteWeight { cost: slots, ..sizes::changes(slots, 1, pool.len()) });
            }
            PoolOp::Delete { pool, .. } => self.span(shard_span(pool), RecordUse::Change),
            PoolOp::Join { pool, join } => {
                self.span(all_role_keys(pool, &join.instance), RecordUse::ListShard)
            }
            PoolOp::Leave { pool, instance, .. } => {
                self.span(all_role_keys(pool, instance), RecordUse::Change)
            }
            _ => {
                if let Some((pool, count)) = op.listed_shards() {
                    self.known(sizes::shards(count.min(POOL_STEPS_MAX), pool));
                }
            }
        }
    }

    fn txn(&mut self, txn: &'c KvTxn) {
        if txn.compare.is_empty() {
            return txn.then.iter().for_each(|op| self.operation(op));
        }
        for compare in &txn.compare {
            let most = if let CompareTarget::Count(count) = compare.target {
                count.saturating_add(1)
            } else {
                u64::MAX
            };
            let is_of_value = matches!(compare.target, CompareTarget::Value(_));
            self.range(&compare.range, most, if is_of_value { RecordUse::Examine } else { RecordUse::Visit });
        }

        let written_before = self.large_values.len();
        self.steps.push_back(WeighingStep::Then);
        txn.then.iter().for_each(|op| self.operation(op));
        let written_then = self.large_values.split_off(written_before);
        self.steps.push_back(WeighingStep::Otherwise);
        txn.otherwise.iter().for_each(|op| self.operation(op));
        self.steps.push_back(WeighingStep::EndBranches);
        self.large_values.extend(written_then);
    }

    fn operation(&mut self, op: &'c KvOp) {
        if let Some(range) = self.scanned
            && RemovalScan::range_of_operation(op) == Some(range)
        {
            return self.delete(range, 0, RecordUse::Clear);
        }

        self.known(WriteWeight { reply_bytes: RECORD_BYTES, ..WriteWeight::default() });
        match op {
            KvOp::Range(query) => self.read(query),
            KvOp::Txn(inner) => self.txn(inner),
            KvOp::Delete { range, want_previous, limit } => {
                let reply_left = if *want_previous { RANGE_BYTES_MAX as usize } else { 0 };
                self.delete(range, *limit, RecordUse::Remove { reply_left });
            }
            KvOp::Put(put) if put.keep_value || put.want_previous => {
                self.write(&put.key, put.value.len());
                self.key(
                    &put.key,
                    RecordUse::Rewrite { copies: put.keep_value.into(), is_returned: put.want_previous },
                );
            }
            KvOp::Put(put) => {
                self.write(&put.key, put.value.len());
                self.puts += 1;
                if self.puts.is_multiple_of(FEW_KEYS) {
                    self.key(&put.key, RecordUse::Sample);
                }
            }
            KvOp::Update { key, update: Update::Append(bytes) } => {
                self.write(key, bytes.len());
                self.known(WriteWeight { reply_bytes: bytes.len(), ..WriteWeight::default() });
                self.key(key, RecordUse::Rewrite { copies: 1, is_returned: true });
            }
            KvOp::Update { key, .. } => {
                self.write(key, 0);
                self.key(key, RecordUse::Examine);
            }
            KvOp::PutSequential { prefix, value, .. } => {
                self.write(prefix, value.len());
                self.known(sizes::returned(1, prefix.len()));
            }
        }
    }

    fn write(&mut self, key: &'c Bytes, value_bytes: usize) {
        self.known(WriteWeight { cost: 1 + value_bytes / BYTES_PER_UNIT, ..sizes::changes(1, 1, 0) });
        if value_bytes > BYTES_PER_UNIT {
            self.large_values.push((key, value_bytes));
        }
    }

    fn delete(&mut self, range: &KeyRange, limit: u64, usage: RecordUse) {
        // The execution stops at the first key too many.
        let most = DELETE_RANGE_KEYS_MAX as u64 + 1;
        self.range(range, if limit == 0 { most } else { limit.min(most) }, usage);
    }

    fn read(&mut self, query: &RangeQuery) {
        self.known(sizes::memory(READ_RESULT_BYTES));
        if !query.keys_only && !query.count_only {
            let own = self.large_values.iter().filter(|(key, _)| query.range.includes(key));
            let reply_bytes = own.map(|(_, bytes)| bytes).sum();
            self.known(WriteWeight { reply_bytes, ..WriteWeight::default() });
        }

        // A sorted read visits all keys. The first ones stand for those that it returns.
        let query = match query.top {
            Some(top) => RangeQuery { limit: top.count.into(), want_count: true, ..query.clone() },
            None => query.clone(),
        };
        self.steps.push_back(WeighingStep::Read(Box::new((query, None))));
    }

    fn tree(&mut self, op: &TreeOp) {
        let (path, weight) = match op {
            TreeOp::Multi(ops) => return ops.iter().for_each(|op| self.tree(op)),
            TreeOp::Create(create) => {
                let reply_bytes = ZNODE_RESULT_BYTES + create.path.len();
                return self.known(WriteWeight {
                    cost: ZNODE_COST,
                    reply_bytes,
                    ..sizes::znode(&create.path)
                });
            }
            // The step that visits the znode adds its own cost.
            TreeOp::Delete { path, .. } | TreeOp::DeleteIdle { path, .. } => {
                (path, WriteWeight { cost: ZNODE_COST - 1, ..sizes::znode(path) })
            }
            TreeOp::SetAcl { path, .. } | TreeOp::SetData { path, .. } => (path, sizes::znode_change(path)),
            TreeOp::Restore(restore) => (&restore.path, sizes::znode(&restore.path)),
            TreeOp::Check { path, .. } => (path, sizes::memory(ZNODE_RESULT_BYTES)),
        };
        self.known(WriteWeight { reply_bytes: ZNODE_RESULT_BYTES, ..weight });
        self.steps.push_back(WeighingStep::Znode {
            path: path.clone(),
            is_copied: matches!(op, TreeOp::SetAcl { .. } | TreeOp::Restore(_)),
        });
    }
}
