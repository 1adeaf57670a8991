//! Reads of one key or a range, at the current revision or an earlier one.

use crate::codec::damaged;
use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::history::events;
use crate::keys;
use crate::kv::KeyRecord;
use crate::kv::versions::{self, PastLookup, PastPage};
use crate::read_cost::{BYTES_PER_UNIT, MeteredView, record_cost};
use crate::record_head::ValuelessView;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{KeyRange, KeyValue, RangeQuery, RangeReply, Rejection};
use oarlock_types::event::Event;
use oarlock_types::ids::Revision;
use oarlock_types::limits::RANGE_BYTES_MAX;
use std::ops::ControlFlow;

/// Memory of a record in a reply besides its key and value: its place in a growing list, and its allocations.
pub(crate) const REPLY_RECORD_BYTES: usize = 200;

/// The revisions that can be read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadableRevisions {
    /// Revision that the current records show. In a transaction that has changed something, this is the transaction's
    /// own.
    shown: Revision,
    /// The last complete revision.
    settled: Revision,
    compacted: Revision,
}

impl ReadableRevisions {
    pub(crate) fn of_counters(counters: &Counters) -> Self {
        let settled = counters.revision;
        Self { shown: settled, settled, compacted: counters.compacted }
    }

    pub(crate) fn of_overlay(overlay: &EntryOverlay<'_>) -> Self {
        let compacted = overlay.counters.compacted;
        let compacted = crate::planted_bugs::compacted(overlay, compacted);
        Self { shown: overlay.revision(), settled: overlay.settled_revision(), compacted }
    }

    /// Rejects a revision that is compacted or does not exist yet. Accepts zero, which stands for the current one. The
    /// decision depends only on the compacted revision, which is replicated, and not on what this replica has
    /// reclaimed: otherwise replicas would decide differently.
    pub(crate) fn admit(&self, revision: Revision) -> Result<(), Rejection> {
        if revision == Revision(0) {
            Ok(())
        } else if revision > self.settled {
            Err(Rejection::FutureRevision { asked: revision, current: self.settled })
        } else if revision < self.compacted {
            Err(Rejection::Compacted { asked: revision, oldest: self.compacted })
        } else {
            Ok(())
        }
    }

    /// Returns the earlier revision at which to read; `None` if the current records show this revision.
    pub(crate) fn past(&self, revision: Revision) -> Option<Revision> {
        (revision != Revision(0) && revision != self.shown).then_some(revision)
    }
}

/// Reads a range, returning at most `bytes_max` bytes (but at least one record).
pub(crate) fn read(
    view: &dyn View,
    readable: ReadableRevisions,
    query: &RangeQuery,
    bytes_max: u64,
) -> Result<RangeReply, Rejection> {
    readable.admit(query.revision)?;
    let mut gathered = RangeRead::new(query, bytes_max);
    gathered.step(view, query, readable.past(query.revision), &mut { usize::MAX });
    gathered.reply(query)
}

/// The part of a range that is still to be read.
#[derive(Debug)]
enum RemainingRange {
    Whole,
    Part(KeyRange),
    Nothing,
}

/// An unfinished read of a range: the records so far, within the limits of the query. It can stop after any record and
/// continue later, at the same revision.
#[derive(Debug)]
pub(crate) struct RangeRead {
    rest: RemainingRange,
    records: Vec<KeyValue>,
    /// False if the records are only measured.
    keeps_records: bool,
    /// Number of records in the reply so far.
    pub(crate) taken: usize,
    /// Bytes of their keys and values.
    pub(crate) taken_bytes: usize,
    bytes_left: u64,
    count: u64,
    /// Number of keys in the whole range, if known before the range is read.
    known: Option<u64>,
    more: bool,
    /// True if records were left out because of their size, and not because of their number.
    over_budget: bool,
    /// True if the read ended before the range did, so that `count` is too low.
    cut: bool,
}

impl RangeRead {
    pub(crate) fn new(query: &RangeQuery, bytes_max: u64) -> Self {
        let asked = if query.byte_budget == 0 { RANGE_BYTES_MAX } else { query.byte_budget };
        Self {
            rest: RemainingRange::Whole,
            records: Vec::new(),
            keeps_records: true,
            taken: 0,
            taken_bytes: 0,
            bytes_left: asked.min(bytes_max),
            count: 0,
            known: None,
            more: false,
            over_budget: false,
            cut: false,
        }
    }

    /// Creates a read that finds only the size of its reply.
    pub(crate) fn measuring(query: &RangeQuery, bytes_max: u64) -> Self {
        Self { keeps_records: false, ..Self::new(query, bytes_max) }
    }

    /// Returns the memory of the reply so far, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.taken * REPLY_RECORD_BYTES + self.taken_bytes
    }

    /// Returns true if the query asks for the number of keys, and this is not known yet.
    pub(crate) fn needs_count(&self, query: &RangeQuery) -> bool {
        (query.want_count || query.count_only) && self.known.is_none()
    }

    /// Sets the number of keys in the range, which then need not be counted. The read may have begun already.
    pub(crate) fn set_count(&mut self, count: u64, query: &RangeQuery) {
        self.known = Some(count);
        if query.count_only || self.more {
            self.rest = RemainingRange::Nothing;
        }
    }

    /// Reads until `left`, in records plus KiB, is used up. `past` is the revision to read at,
    /// if the current records show another. Returns true when the read is complete.
    pub(crate) fn step(
        &mut self,
        view: &dyn View,
        query: &RangeQuery,
        past: Option<Revision>,
        left: &mut usize,
    ) -> bool {
        let rest = match std::mem::replace(&mut self.rest, RemainingRange::Nothing) {
            RemainingRange::Nothing => None,
            RemainingRange::Whole => self.walk(view, query, &query.range, past, left),
            RemainingRange::Part(range) => self.walk(view, query, &range, past, left),
        };
        let is_complete = rest.is_none();
        if let Some(range) = rest {
            self.rest = RemainingRange::Part(range);
        }
        is_complete
    }

    /// Reads records. Returns the part of the range that is not read yet.
    fn walk(
        &mut self,
        view: &dyn View,
        query: &RangeQuery,
        range: &KeyRange,
        past: Option<Revision>,
        left: &mut usize,
    ) -> Option<KeyRange> {
        let view = if query.keys_only || query.count_only { &ValuelessView(view) } else { view };
        match past {
            None => self.walk_present(view, query, range, left),
            Some(at) => self.walk_past(view, query, range, at, left),
        }
    }

    fn walk_present(
        &mut self,
        view: &dyn View,
        query: &RangeQuery,
        range: &KeyRange,
        left: &mut usize,
    ) -> Option<KeyRange> {
        if let KeyRange::Key(key) = range {
            *left = left.saturating_sub(1);
            if let Some(record) = view.get(&keys::kv(key)) {
                *left = left.saturating_sub(record.len() / BYTES_PER_UNIT);
                let _ = self.add_next(query, || KeyRecord::decode(&record).into_key_value(key.clone()));
            }
            return None;
        }
        let (from, to) = keys::kv_span(range);
        let mut last = None;
        view.scan(&from, &to, query.reverse, &mut |full, record| {
            self.add_next(query, || {
                KeyRecord::decode(record).into_key_value(Bytes::copy_from_slice(&full[1..]))
            })?;
            *left = left.saturating_sub(record_cost(full.len() + record.len()));
            if *left > 0 {
                return ControlFlow::Continue(());
            }
            last = Some(Bytes::copy_from_slice(&full[1..]));
            ControlFlow::Break(())
        });
        last.and_then(|last| range.after(last, query.reverse))
    }

    fn walk_past(
        &mut self,
        view: &dyn View,
        query: &RangeQuery,
        range: &KeyRange,
        at: Revision,
        left: &mut usize,
    ) -> Option<KeyRange> {
        let view = &MeteredView::new(view);
        let mut rest = Some(range.clone());
        while let Some(range) = rest.take_if(|_| *left > 0) {
            if query.count_only || self.more {
                let part = versions::count(view, &range, query.reverse, at, *left);
                self.count += part.keys;
                *left = left.saturating_sub(part.looked_at);
                view.charge(left);
                rest = part.rest;
                continue;
            }
            let page = PastPage::read(view, &range, query.reverse, at);
            *left = left.saturating_sub(page.looked_at);
            rest = page.rest;
            for (key, start) in page.lookups {
                let flow = match start {
                    PastLookup::Same(record) => self.add_next(query, || record),
                    PastLookup::Event(event) => match versions::event_shown_at(view, event, at) {
                        Some(event) => self.add_next(query, || past_record(view, event)),
                        None => ControlFlow::Continue(()),
                    },
                };
                if flow.is_break() {
                    rest = None;
                    break;
                }
                // A page is limited by the size of the current records, but the earlier ones may be larger.
                if view.is_exhausted() {
                    rest = range.after(key, query.reverse);
                    break;
                }
            }
            view.charge(left);
        }
        rest
    }

    /// Adds the next record of the range to the reply, if it fits. Breaks when no more records are needed.
    fn add_next(&mut self, query: &RangeQuery, record: impl FnOnce() -> KeyValue) -> ControlFlow<()> {
        if !query.count_only && !self.more {
            let record = record();
            if wants(query, &record) {
                self.take(query, record);
            }
            if self.more && (!query.want_count || self.known.is_some()) {
                self.cut = true;
                return ControlFlow::Break(());
            }
        }
        self.count += 1;
        ControlFlow::Continue(())
    }

    fn take(&mut self, query: &RangeQuery, mut record: KeyValue) {
        if query.keys_only {
            record.value = Bytes::new();
        }
        let bytes = (record.key.len() + record.value.len()) as u64;
        let over_limit = query.limit != 0 && self.taken as u64 >= query.limit;
        let over_budget = bytes > self.bytes_left && (query.whole || self.taken > 0);
        if over_limit || over_budget {
            self.more = true;
            self.over_budget = !over_limit;
            return;
        }
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.taken += 1;
        self.taken_bytes += bytes as usize;
        if self.keeps_records {
            self.records.push(record);
        }
    }

    /// Returns the reply of a complete read.
    pub(crate) fn reply(self, query: &RangeQuery) -> Result<RangeReply, Rejection> {
        if query.whole && self.over_budget {
            let what = "bytes of the records to return";
            return Err(Rejection::TooLarge { what, size: RANGE_BYTES_MAX + 1, limit: RANGE_BYTES_MAX });
        }
        let counted = if self.cut { self.records.len() as u64 } else { self.count };
        Ok(RangeReply { records: self.records, more: self.more, count: self.known.unwrap_or(counted) })
    }
}

fn wants(query: &RangeQuery, record: &KeyValue) -> bool {
    let within = |revision: Revision, min: Revision, max: Revision| {
        revision >= min && (max == Revision(0) || revision <= max)
    };
    within(record.mod_revision, query.min_mod_revision, query.max_mod_revision)
        && within(record.create_revision, query.min_create_revision, query.max_create_revision)
}

fn past_record(view: &dyn View, at: (Revision, u32)) -> KeyValue {
    events::event(view, at)
        .and_then(Event::into_key_value)
        .unwrap_or_else(|| damaged("event", format_args!("{}.{} is missing", at.0, at.1)))
}
