//! Visits the records that a command touches, in steps, and adds up their weights.
//!
//! Weighing reads only [heads](crate::record_head). An omitted value counts if the command will read it.

use super::plan::{self, RecordUse, WeighingStep};
use super::{WriteWeight, sizes};
use crate::keys::{self, StoredSpan};
use crate::kv::KeyRecord;
use crate::kv::range::{RangeRead, ReadableRevisions};
use crate::kv::txn::FEW_KEYS;
use crate::lock;
use crate::machine::Machine;
use crate::pool::role_spans_of_session;
use crate::read_ahead::{READ_AHEAD_NAMES_MIN, ReadAheadView};
use crate::read_cost::{BYTES_PER_UNIT, record_cost};
use crate::record_head::RecordHead;
use crate::tree::{self, ZnodeRecord};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{Command, KeyRange, RangeQuery, successor};
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::limits::RANGE_BYTES_MAX;
use std::collections::VecDeque;
use std::ops::ControlFlow;

/// Number of a session's attachments that are listed at once.
const ATTACHMENTS_PER_STEP: usize = 4_096;

/// The steps that are left of an estimate, and the sum so far.
#[derive(Debug)]
pub(super) struct WriteScale {
    steps: VecDeque<WeighingStep>,
    sum: BranchSum,
    /// For each open transaction, the sum before it while its first branch is weighed, and then the sum after that branch.
    alternatives: Vec<BranchSum>,
    /// Cost of finding the start of a range. It shortens the step of the estimate, but is no part of the weight: a write
    /// with one short range is still a small one.
    seek_cost: usize,
}

/// The weight along one path through the branches.
#[derive(Clone, Copy, Debug, Default)]
struct BranchSum {
    weight: WriteWeight,
    /// Bytes that reads have used of their common budget.
    read_bytes: u64,
}

impl WriteScale {
    pub(super) fn new(machine: &Machine, command: &Command) -> Self {
        let steps = plan::steps(command, &machine.quotas);
        Self { steps, sum: BranchSum::default(), alternatives: Vec::new(), seek_cost: 0 }
    }

    pub(super) fn with_seek_cost(self, seek_cost: usize) -> Self {
        Self { seek_cost, ..self }
    }

    /// Counts the steps that read a single record.
    pub(super) fn single_records(&self) -> usize {
        let is_single = |step: &&WeighingStep| match step {
            WeighingStep::Read(read) => matches!(read.0.range, KeyRange::Key(_)),
            other => matches!(other, WeighingStep::Record(..) | WeighingStep::Znode { .. }),
        };
        self.steps.iter().filter(is_single).count()
    }

    /// Takes steps until `left` is used up. Returns the weight after the last one.
    pub(super) fn advance(
        &mut self,
        machine: &Machine,
        view: &dyn View,
        left: &mut usize,
    ) -> Option<WriteWeight> {
        while *left > 0
            && let Some(step) = self.steps.pop_front()
        {
            match step {
                WeighingStep::Known(weight) => self.add(weight),
                WeighingStep::Record(full, mut usage) => {
                    let bytes = view.head(&full).map_or(0, |head| self.record(&full, &head, &mut usage));
                    self.charge(record_cost(bytes), left);
                }
                WeighingStep::Span(span, most, usage) => self.span(view, span, most, usage, left),
                WeighingStep::Attachments(span) => self.attachments(view, span, left),
                WeighingStep::Read(read) => self.read(machine, view, read, left),
                WeighingStep::Znode { path, is_copied } => {
                    let znode = self.znode(view, &path);
                    let omitted_bytes =
                        znode.as_ref().filter(|_| is_copied).map_or(0, |znode| znode.omitted_bytes);
                    let bytes = znode.as_ref().map_or(0, ZnodeRecord::content_bytes) + omitted_bytes;
                    let is_in_event =
                        znode.is_some_and(|znode| tree::copies_data(view, &machine.counters, &znode));
                    self.add(sizes::memory(bytes * (usize::from(is_copied) + usize::from(is_in_event))));
                    self.charge(record_cost(bytes), left);
                }
                WeighingStep::Then => self.alternatives.push(self.sum),
                WeighingStep::Otherwise => {
                    let before = self.alternatives.last_mut().expect("the first branch has begun");
                    std::mem::swap(before, &mut self.sum);
                }
                WeighingStep::EndBranches => {
                    let first = self.alternatives.pop().expect("the first branch has begun");
                    self.sum.weight = self.sum.weight.combine(first.weight, usize::max);
                    self.sum.read_bytes = self.sum.read_bytes.min(first.read_bytes);
                }
            }
        }
        self.steps.is_empty().then_some(self.sum.weight)
    }

    fn add(&mut self, weight: WriteWeight) {
        self.sum.weight = self.sum.weight.combine(weight, usize::saturating_add);
    }

    fn charge(&mut self, cost: usize, left: &mut usize) {
        self.sum.weight.cost += cost;
        *left = left.saturating_sub(cost);
    }

    fn span(
        &mut self,
        view: &dyn View,
        (from, to): StoredSpan,
        mut most: u64,
        mut usage: RecordUse,
        left: &mut usize,
    ) {
        let mut next = None;
        view.scan_heads(&from, &to, false, &mut |full, head| {
            let bytes = self.record(full, head, &mut usage);
            self.charge(record_cost(bytes), left);
            most -= 1;
            if most > 0 && *left > 0 {
                return ControlFlow::Continue(());
            }
            next = (most > 0).then(|| successor(full));
            ControlFlow::Break(())
        });

        *left = left.saturating_sub(self.seek_cost);
        if let Some(next) = next {
            self.steps.push_front(WeighingStep::Span((next, to), most, usage));
        }
    }

    /// Weighs the next attachments of a session. They are listed first, because a visitor must not scan.
    fn attachments(&mut self, view: &dyn View, (from, to): StoredSpan, left: &mut usize) {
        // The list has one attachment more than is weighed, at which the next step begins.
        let most = ATTACHMENTS_PER_STEP.min(*left);
        let mut listed = Vec::new();
        view.scan(&from, &to, false, &mut |full, _| {
            listed.push(Bytes::copy_from_slice(full));
            if listed.len() > most { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });

        let read_ahead = ReadAheadView::new(view);
        let view = if listed.len() >= READ_AHEAD_NAMES_MIN { &read_ahead } else { view };
        let later_steps = self.steps.len();
        for (number, full) in listed.into_iter().enumerate() {
            if number == most || *left == 0 {
                // The steps that these attachments have added go first, so that they do not pile up.
                self.steps.insert(self.steps.len() - later_steps, WeighingStep::Attachments((full, to)));
                return;
            }
            let bytes = full.len() + self.attachment(view, &full);
            self.charge(record_cost(bytes), left);
        }
    }

    fn read(
        &mut self,
        machine: &Machine,
        view: &dyn View,
        mut read: Box<(RangeQuery, Option<RangeRead>)>,
        left: &mut usize,
    ) {
        let (query, progress) = &mut *read;
        let readable = ReadableRevisions::of_counters(&machine.counters);
        if readable.admit(query.revision).is_err() {
            return;
        }
        let budget = RANGE_BYTES_MAX.saturating_sub(self.sum.read_bytes);
        let progress = progress.get_or_insert_with(|| RangeRead::measuring(query, budget));

        let left_before = *left;
        let bytes_before = progress.taken_bytes;
        let is_complete = progress.step(view, query, readable.past(query.revision), left);
        // The last record may have cost more than was left.
        self.sum.weight.cost += (left_before - *left).max(record_cost(progress.taken_bytes - bytes_before));
        if matches!(query.range, KeyRange::Span { .. }) {
            *left = left.saturating_sub(self.seek_cost);
        }

        if is_complete {
            self.sum.read_bytes += progress.taken_bytes as u64;
            self.add(sizes::returned(progress.taken, progress.taken_bytes));
        } else {
            self.steps.push_front(WeighingStep::Read(read));
        }
    }

    /// Adds the memory and the reply of a record's use. Returns the number of bytes that it touches.
    fn record(&mut self, full: &[u8], head: &RecordHead, usage: &mut RecordUse) -> usize {
        let stored = &head.bytes;
        let bytes = full.len() + stored.len();
        let whole_bytes = bytes + head.omitted_bytes();
        let attachments = || usize::from(KeyRecord::decode(stored).owner != SessionId(0));
        match usage {
            RecordUse::Visit => {}
            RecordUse::Examine => return whole_bytes,
            RecordUse::Sample => return FEW_KEYS * bytes,
            RecordUse::Rewrite { copies, is_returned } => {
                self.add(sizes::memory(*copies * whole_bytes));
                if *is_returned {
                    self.add(sizes::returned(1, whole_bytes));
                }
                return (1 + sizes::REWRITE_COST * *copies) * whole_bytes;
            }
            RecordUse::Remove { reply_left } => {
                self.add(sizes::changes(1 + attachments(), 1, full.len()));
                if *reply_left > 0 {
                    let returned =
                        KeyRecord::decode(stored).value.len() + head.omitted_bytes() + full.len() - 1;
                    *reply_left = reply_left.saturating_sub(returned);
                    self.add(sizes::returned(1, returned));
                    return whole_bytes;
                }
            }
            RecordUse::Clear => self.add(sizes::changes(attachments(), 1, full.len())),
            RecordUse::EndClaim => {
                // The cost is returned as bytes, so that it also counts towards a heavy entry.
                let WriteWeight { cost, memory_bytes, .. } = sizes::claim(full);
                self.add(sizes::memory(memory_bytes));
                return cost * BYTES_PER_UNIT;
            }
            RecordUse::ListShard => self.add(sizes::returned(1, bytes)),
            RecordUse::Change => self.add(sizes::changes(1, 1, full.len())),
        }
        bytes
    }

    /// Adds the memory for removing something that is attached to a session. Returns its size.
    fn attachment(&mut self, view: &dyn View, full: &[u8]) -> usize {
        let Some((session, keyspace, name)) = keys::parse_attached(full) else { return 0 };
        match keyspace {
            Keyspace::Kv => {
                self.add(sizes::attached_key(&name));
                view.head(&keys::kv(&name)).map_or(0, |head| head.bytes.len())
            }
            Keyspace::Tree => {
                self.add(sizes::znode(&name));
                self.znode(view, &name).as_ref().map_or(0, ZnodeRecord::content_bytes)
            }
            Keyspace::Lock => {
                let claims = lock::positions(&name, session);
                self.steps.push_front(WeighingStep::Span(claims, u64::MAX, RecordUse::EndClaim));
                0
            }
            Keyspace::Pool => {
                self.add(sizes::changes(4, 2, name.len()));
                for roles in role_spans_of_session(view, &name, session) {
                    self.steps.push_front(WeighingStep::Span(roles, u64::MAX, RecordUse::Change));
                }
                0
            }
        }
    }

    /// Adds the memory of the access list that a znode's event carries. Returns the znode.
    fn znode(&mut self, view: &dyn View, path: &[u8]) -> Option<ZnodeRecord> {
        let znode = tree::head(view, path)?;
        self.add(sizes::memory(znode.acl.len()));
        Some(znode)
    }
}
