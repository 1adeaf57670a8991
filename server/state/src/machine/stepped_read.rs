//! Reads of ranges in steps: a range may have any number of keys, and a long read must not keep other requests waiting.
//!
//! All steps read at the revision of the first one, even if the state changes in between. The size of a reply is
//! bounded, but not the number of records that are counted or filtered out for it.

use crate::auth;
use crate::entry::counters::Counters;
use crate::kv::branch_choice::BranchChoice;
use crate::kv::count_index::CountIndex;
use crate::kv::range::{RangeRead, ReadableRevisions};
use crate::kv::{txn, validate};
use crate::machine::{Machine, query};
use crate::read_cost::charge_seek;
use crate::view::View;
use oarlock_types::auth::Caller;
use oarlock_types::command::{
    KeyRange, KeyValue, KvOpReply, KvTxn, Query, QueryReply, RangeQuery, RangeReply, Rejection, TxnReply,
};
use oarlock_types::ids::{Index, Revision};
use oarlock_types::level::ReleaseLevel;
use oarlock_types::limits::RANGE_BYTES_MAX;
use std::collections::VecDeque;

/// Maximum number of remembered counts.
const COUNTS_KEPT: usize = 256;
/// Smallest count that is remembered.
const REMEMBERED_COUNT_MIN: u64 = 1_000;

/// An unfinished query. A query for keys may take several steps, any other takes one.
#[derive(Debug)]
pub struct SteppedRead {
    caller: Caller,
    query: Query,
    progress: Option<ReadProgress>,
}

/// A reply, and the state that it describes.
#[derive(Debug)]
pub struct ReadResult {
    /// The reply.
    pub reply: QueryReply,
    /// Revision of the state when the read began.
    pub revision: Revision,
    /// Index of the last applied entry when the read began.
    pub index: Index,
}

#[derive(Debug)]
struct ReadProgress {
    revision: Revision,
    index: Index,
    /// A transaction whose branches are not chosen yet.
    choice: Option<(KvTxn, BranchChoice)>,
    /// Queries that are not finished, in order.
    pending_queries: VecDeque<RangeQuery>,
    /// Unfinished read of the first of these queries.
    current_read: Option<RangeRead>,
    /// Number of bytes that the unfinished queries together may still return.
    bytes_left: u64,
    replies: VecDeque<RangeReply>,
    /// Memory of `replies`, in bytes.
    replies_bytes: usize,
    answer: PartialReply,
}

/// A reply whose records may not be read yet.
#[derive(Debug)]
enum PartialReply {
    /// The reply to a single range, which consists of the records alone.
    Range,
    /// The reply to a transaction, in which the records of its reads are missing.
    Txn(TxnReply),
    /// A complete reply.
    Whole(Box<QueryReply>),
}

impl SteppedRead {
    /// A read that has not begun.
    pub fn new(caller: Caller, query: Query) -> Self {
        Self { caller, query, progress: None }
    }

    /// Returns the memory of the records that were read so far, in bytes. A transaction can hold far more than a page,
    /// because each of its reads returns at least one record.
    pub fn held_bytes(&self) -> usize {
        let Some(progress) = &self.progress else { return 0 };
        progress.replies_bytes + progress.current_read.as_ref().map_or(0, RangeRead::memory_bytes)
    }

    /// Drops everything read so far, to free the memory. The read starts again when it is continued.
    pub fn restart(&mut self) {
        self.progress = None;
    }
}

impl Machine {
    /// Continues a read until `left`, in records plus KiB, is used up. `None` if there is more
    /// to do. The state may change between two steps.
    ///
    /// # Errors
    /// The caller may not read this, or the revision was compacted.
    pub fn continue_read(
        &self,
        view: &dyn View,
        read: &mut SteppedRead,
        counts: &mut RangeCounts,
        left: &mut usize,
    ) -> Result<Option<ReadResult>, Rejection> {
        let readable = ReadableRevisions::of_counters(&self.counters);
        loop {
            if read.progress.is_none() {
                read.progress = Some(self.begin(view, readable, &read.caller, &read.query)?);
            }
            let Some(progress) = &mut read.progress else { return Ok(None) };
            match progress.step(view, readable, Some(&self.count_index), counts, left) {
                Ok(false) => return Ok(None),
                Ok(true) => return Ok(read.progress.take().map(ReadProgress::into_result)),
                // A client that did not ask for a revision must not get an error about it.
                Err(Rejection::Compacted { asked, .. }) if progress.is_own(asked) => read.progress = None,
                Err(rejection) => return Err(rejection),
            }
        }
    }

    fn begin(
        &self,
        view: &dyn View,
        readable: ReadableRevisions,
        caller: &Caller,
        query: &Query,
    ) -> Result<ReadProgress, Rejection> {
        self.access(view, caller)?.check_query(query)?;
        let progress =
            |asked, bytes_left, answer| ReadProgress::new(&self.counters, asked, bytes_left, answer);
        Ok(match query {
            Query::Range(query) => {
                validate::range(&query.range)?;
                readable.admit(query.revision)?;
                let bytes = if query.byte_budget == 0 { RANGE_BYTES_MAX } else { query.byte_budget };
                progress(VecDeque::from([query.clone()]), bytes, PartialReply::Range)
            }
            Query::ReadTxn(txn) if txn::compares_much(txn) => {
                validate::check(txn, ReleaseLevel::KNOWN)?;
                let choice = Some((txn.clone(), BranchChoice::default()));
                ReadProgress { choice, ..progress(VecDeque::new(), RANGE_BYTES_MAX, PartialReply::Range) }
            }
            Query::ReadTxn(txn) => {
                let (reply, asked) = txn::plan_reads(view, readable, txn)?;
                progress(asked, RANGE_BYTES_MAX, PartialReply::Txn(reply))
            }
            // The limits of all other queries keep them short.
            other => {
                let owner = auth::owner(&self.auth, caller);
                let answer = query::read(view, &self.counters, owner, caller, other)?;
                progress(VecDeque::new(), 0, PartialReply::Whole(Box::new(answer)))
            }
        })
    }
}

/// Executes a read-only transaction in one step.
pub(super) fn txn(view: &dyn View, counters: &Counters, txn: &KvTxn) -> Result<TxnReply, Rejection> {
    let readable = ReadableRevisions::of_counters(counters);
    let (mut reply, asked) = txn::plan_reads(view, readable, txn)?;
    let mut progress = ReadProgress::new(counters, asked, RANGE_BYTES_MAX, PartialReply::Range);
    while !progress.step(view, readable, None, &mut RangeCounts::default(), &mut { usize::MAX })? {}
    fill(&mut reply, &mut progress.replies);
    Ok(reply)
}

impl ReadProgress {
    fn new(counters: &Counters, asked: VecDeque<RangeQuery>, bytes_left: u64, answer: PartialReply) -> Self {
        let (revision, index) = (counters.revision, counters.applied);
        let (choice, gathered, replies) = (None, None, VecDeque::new());
        Self {
            revision,
            index,
            choice,
            pending_queries: asked,
            current_read: gathered,
            bytes_left,
            replies,
            replies_bytes: 0,
            answer,
        }
    }

    /// Returns true if the read chose this revision, and the client did not ask for it.
    fn is_own(&self, revision: Revision) -> bool {
        let is_chosen = |query: &RangeQuery| query.revision == Revision(0);
        revision == self.revision
            && (self.choice.is_some() || self.pending_queries.front().is_some_and(is_chosen))
    }

    /// Continues the queries. Returns true when all are finished.
    fn step(
        &mut self,
        view: &dyn View,
        readable: ReadableRevisions,
        index: Option<&CountIndex>,
        counts: &mut RangeCounts,
        left: &mut usize,
    ) -> Result<bool, Rejection> {
        if let Some((txn, choice)) = &mut self.choice {
            readable.admit(self.revision)?;
            let Some(path) = choice.step(view, readable, txn, self.revision, left) else { return Ok(false) };
            let (reply, asked) = txn::plan_reads_of_branches(txn, path)?;
            (self.answer, self.pending_queries, self.choice) = (PartialReply::Txn(reply), asked, None);
        }
        while let Some(query) = self.pending_queries.front() {
            let at = if query.revision == Revision(0) { self.revision } else { query.revision };
            readable.admit(at)?;
            let bytes_left = self.bytes_left;
            let gathered = self.current_read.get_or_insert_with(|| {
                let mut gathered = RangeRead::new(query, bytes_left);
                if let Some(count) = counts.of(query, at) {
                    gathered.set_count(count, query);
                }
                gathered
            });
            // Every step asks the index, because it may have been built since the last one.
            if *left > 0
                && gathered.needs_count(query)
                && let Some(count) = index.and_then(|index| index.count(view, &query.range, at, left))
            {
                gathered.set_count(count, query);
            }
            if *left == 0 || !gathered.step(view, query, readable.past(at), left) {
                return Ok(false);
            }
            charge_seek(&query.range, left);

            self.replies_bytes += gathered.memory_bytes();
            let gathered = self.current_read.take().map(|gathered| gathered.reply(query)).transpose()?;
            let reply = gathered.unwrap_or_default();
            counts.note(query, at, &reply);
            let bytes = |record: &KeyValue| (record.key.len() + record.value.len()) as u64;
            self.bytes_left = self.bytes_left.saturating_sub(reply.records.iter().map(bytes).sum());
            self.replies.push_back(reply);
            self.pending_queries.pop_front();
        }
        Ok(true)
    }

    fn into_result(mut self) -> ReadResult {
        let answer = match self.answer {
            PartialReply::Range => QueryReply::Range(self.replies.pop_front().unwrap_or_default()),
            PartialReply::Txn(mut txn) => {
                fill(&mut txn, &mut self.replies);
                QueryReply::Txn(txn)
            }
            PartialReply::Whole(answer) => *answer,
        };
        ReadResult { reply: answer, revision: self.revision, index: self.index }
    }
}

/// Inserts the records into the transaction's reply, in the order of its reads.
fn fill(txn: &mut TxnReply, replies: &mut VecDeque<RangeReply>) {
    for result in &mut txn.results {
        match result {
            KvOpReply::Range(reply) => *reply = replies.pop_front().unwrap_or_default(),
            KvOpReply::Txn(inner) => fill(inner, replies),
            KvOpReply::Put { .. }
            | KvOpReply::Delete { .. }
            | KvOpReply::Update { .. }
            | KvOpReply::PutSequential { .. } => {}
        }
    }
}

/// Remembered numbers of keys, each of a range at a revision. These numbers never change. So if a client reads a range
/// page by page, and asks each time how many keys are left, they are counted only once, even
/// at a revision for which the count index has no answer.
#[derive(Debug, Default)]
pub struct RangeCounts {
    /// Revision, range and number of keys, oldest first.
    known: VecDeque<(Revision, KeyRange, u64)>,
}

impl RangeCounts {
    /// Returns the number of keys that the query asks for, if it is known.
    fn of(&self, query: &RangeQuery, at: Revision) -> Option<u64> {
        if !query.want_count && !query.count_only {
            return None;
        }
        let found = self.known.iter().find(|(revision, range, _)| *revision == at && *range == query.range);
        found.map(|(_, _, count)| *count)
    }

    /// Remembers the number of keys that a read has found, for equal reads and for the next page.
    fn note(&mut self, query: &RangeQuery, at: Revision, reply: &RangeReply) {
        if !(query.want_count || query.count_only) || reply.count < REMEMBERED_COUNT_MIN {
            return;
        }
        self.keep(at, &query.range, reply.count);
        // With filters, the range has other keys between the returned ones, so the rest cannot be computed.
        if let Some(last) = reply.records.last().filter(|_| reply.more && !query.has_filters())
            && let Some(rest) = query.range.after(last.key.clone(), query.reverse)
        {
            self.keep(at, &rest, reply.count - reply.records.len() as u64);
        }
    }

    fn keep(&mut self, at: Revision, range: &KeyRange, count: u64) {
        if self.known.iter().any(|(revision, known, _)| *revision == at && known == range) {
            return;
        }
        if self.known.len() == COUNTS_KEPT {
            self.known.pop_front();
        }
        self.known.push_back((at, range.clone(), count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Machine;
    use crate::view::MemoryView;
    use bytes::Bytes;
    use oarlock_types::EntryStamp;
    use oarlock_types::command::{Compare, CompareOp, CompareTarget, KvOp, KvPut};
    use oarlock_types::{Command, EntryBody, LogEntry, Proposal, ProposalId, Term};

    const KEYS: u64 = 5_000;

    /// Puts these keys.
    fn put(machine: &mut Machine, view: &mut MemoryView, keys: impl Iterator<Item = u64>) {
        let proposals = keys.map(|number| {
            let put = KvPut { key: Bytes::from(format!("{number:06}")), ..KvPut::default() };
            let command = Command::Txn(KvTxn { then: vec![KvOp::Put(put)], ..KvTxn::default() });
            let (id, caller) = (ProposalId::default(), Caller::Server);
            Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller, command }
        });
        let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals: proposals.collect() };
        let entry = LogEntry { index: machine.applied().next(), term: Term(1), body };
        let applied = machine.apply(&*view, &entry);
        view.take(&applied);
    }

    /// The reply, and the number of steps of 500 records that it took.
    fn read(
        machine: &Machine,
        view: &MemoryView,
        counts: &mut RangeCounts,
        query: Query,
    ) -> (QueryReply, usize) {
        let mut read = SteppedRead::new(Caller::Server, query);
        for step in 1.. {
            let mut left = 500;
            if let Some(found) = machine.continue_read(view, &mut read, counts, &mut left).expect("it may") {
                return (found.reply, step);
            }
            assert_eq!(left, 0, "a step that ended early");
        }
        unreachable!("there are fewer steps than numbers")
    }

    #[test]
    fn what_was_counted_is_known_for_the_next_page() {
        let mut view = MemoryView::default();
        let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
        put(&mut machine, &mut view, 0..KEYS);
        let (revision, mut counts) = (machine.revision(), RangeCounts::default());
        let mut query = RangeQuery { limit: 100, want_count: true, ..RangeQuery::of(KeyRange::prefix(b"")) };
        for page in 0..3 {
            let (answer, steps) = read(&machine, &view, &mut counts, Query::Range(query.clone()));
            let QueryReply::Range(reply) = answer else { panic!("{answer:?}") };
            assert_eq!((reply.records.len(), reply.more, reply.count), (100, true, KEYS - 100 * page));
            assert_eq!(steps > 1, page == 0, "page {page} took {steps} steps");
            // Later pages read at the same revision and do not see these changes.
            put(&mut machine, &mut view, KEYS * (page + 1)..KEYS * (page + 1) + 10);
            let last = reply.records[99].key.clone();
            query.range = query.range.after(last, false).expect("a span has a rest");
            query.revision = revision;
        }
        let all = RangeQuery { count_only: true, ..RangeQuery::of(KeyRange::prefix(b"")) };
        let (answer, steps) = read(&machine, &view, &mut counts, Query::Range(all));
        let QueryReply::Range(reply) = answer else { panic!("{answer:?}") };
        assert_eq!((reply.count, steps > 1), (KEYS + 30, true), "another revision has another count");
    }

    #[test]
    fn the_search_of_an_empty_range_has_a_cost() {
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view is a fresh machine");
        let range = KeyRange::prefix(b"none/");
        let then = vec![KvOp::Range(RangeQuery::of(range.clone())); 100];
        let compare = vec![Compare { range, target: CompareTarget::Count(0), op: CompareOp::Equal }; 100];

        for txn in [KvTxn { then, ..KvTxn::default() }, KvTxn { compare, ..KvTxn::default() }] {
            let (_, steps) = read(&machine, &view, &mut RangeCounts::default(), Query::ReadTxn(txn));
            assert!(steps > 1, "100 searches were done within the cost of 500 records");
        }
    }

    /// Checks that changes made between two steps do not affect the comparisons.
    #[test]
    fn very_many_keys_are_compared_at_one_revision() {
        let all = || KeyRange::prefix(b"");
        let compare = |range, target, op| Compare { range, target, op };
        let changed = CompareTarget::ModRevision(Revision(KEYS + 1));
        let found = || vec![KvOp::Range(RangeQuery { limit: 1, ..RangeQuery::of(all()) })];
        let comparisons = [
            (vec![compare(all(), CompareTarget::Version(1), CompareOp::Equal)], true),
            (vec![compare(all(), CompareTarget::Count(KEYS), CompareOp::Equal)], true),
            (vec![compare(all(), CompareTarget::Count(10), CompareOp::Less)], false),
            (vec![compare(all(), changed, CompareOp::Less)], false),
            (vec![compare(KeyRange::prefix(b"x"), CompareTarget::Version(0), CompareOp::Equal)], true),
        ];
        for (compare, expected) in comparisons {
            let mut view = MemoryView::default();
            let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
            put(&mut machine, &mut view, 0..KEYS);
            let inner = KvTxn { compare: compare.clone(), then: found(), otherwise: Vec::new() };
            let query = Query::ReadTxn(KvTxn { compare, then: vec![KvOp::Txn(inner)], otherwise: found() });
            let before = machine.read(&view, &query);
            let mut read = SteppedRead::new(Caller::Server, query);
            let answer = loop {
                let step = machine.continue_read(&view, &mut read, &mut RangeCounts::default(), &mut 500);
                let new = KEYS + machine.revision().get();
                put(&mut machine, &mut view, [KEYS - 1, new].into_iter());
                if let Some(found) = step.expect("it may") {
                    break found.reply;
                }
            };
            assert!(matches!(&answer, QueryReply::Txn(reply) if reply.succeeded == expected), "{answer:?}");
            assert_eq!(Ok(answer), before);
        }
    }

    #[test]
    fn a_transaction_reads_all_its_ranges_at_one_revision() {
        let mut view = MemoryView::default();
        let mut machine = Machine::load(&view).expect("an empty view is a fresh machine");
        put(&mut machine, &mut view, 0..KEYS);
        let count = || RangeQuery { count_only: true, ..RangeQuery::of(KeyRange::prefix(b"")) };
        let then = vec![KvOp::Range(count()), KvOp::Range(count())];
        let query = Query::ReadTxn(KvTxn { then, ..KvTxn::default() });
        let mut read = SteppedRead::new(Caller::Server, query);
        let mut counts = RangeCounts::default();
        for step in 0.. {
            let found = machine.continue_read(&view, &mut read, &mut counts, &mut 500).expect("it may");
            put(&mut machine, &mut view, KEYS + step..=KEYS + step);
            if let Some(ReadResult { reply: QueryReply::Txn(reply), revision, .. }) = found {
                let expected = KvOpReply::Range(RangeReply { count: KEYS, ..RangeReply::default() });
                assert_eq!((reply.results, revision), (vec![expected.clone(), expected], Revision(KEYS + 1)));
                return;
            }
        }
    }
}
