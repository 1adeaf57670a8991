//! A view that gives up the execution of an entry once it has read too much for a round.
//!
//! A request does not show how large its records are, or how many waiters a release wakes. Looking that up ahead would
//! double the reads of every small write. So the execution itself is measured, whatever the command is.
//!
//! A [`View`] has no errors, so the read that is too much does not return. It unwinds to [`LimitedView::run`], without
//! the panic hook, and never through the store.

use crate::read_cost::BYTES_PER_UNIT;
use crate::record_head::RecordHead;
use crate::view::{View, VisitHead};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// An amount of reading.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadAmount {
    /// Number of lookups, scans, and records in scans.
    pub(super) accesses: usize,
    /// Size of the records that have at least one KiB.
    pub(super) kib: usize,
}

/// Payload of the unwinding.
struct LimitExceeded;

/// A view with a limit on the amount that is read.
pub(super) struct LimitedView<'v> {
    view: &'v dyn View,
    limit: ReadAmount,
    accesses: Cell<usize>,
    kib: Cell<usize>,
    /// Size of the largest record. It is exempt from the limit, so that a write of one large value stays in its round.
    largest_kib: Cell<usize>,
    /// Large values that were counted, by address. Many requests read the same role or parent znode, which costs
    /// nothing while the store returns it from memory. Holding a value keeps its address from being used again.
    counted: RefCell<BTreeMap<usize, Bytes>>,
    is_scanning: Cell<bool>,
}

impl<'v> LimitedView<'v> {
    pub(super) fn new(view: &'v dyn View, limit: ReadAmount) -> Self {
        Self {
            view,
            limit,
            accesses: Cell::new(0),
            kib: Cell::new(0),
            largest_kib: Cell::new(0),
            counted: RefCell::default(),
            is_scanning: Cell::new(false),
        }
    }

    /// Runs `work`, which reads this view. Returns `None` if it was given up. The caller must then drop all that `work`
    /// may have left half changed.
    pub(super) fn run<'l, T>(&'l self, work: impl FnOnce(&'l dyn View) -> T) -> Option<T> {
        match catch_unwind(AssertUnwindSafe(|| work(self))) {
            Ok(result) => Some(result),
            Err(payload) if payload.is::<LimitExceeded>() => None,
            Err(panic) => resume_unwind(panic),
        }
    }

    /// Returns the amount that was read so far.
    pub(super) fn amount(&self) -> ReadAmount {
        ReadAmount { accesses: self.accesses.get(), kib: self.kib.get() }
    }

    fn is_exceeded(&self) -> bool {
        self.accesses.get() > self.limit.accesses || self.kib.get() - self.largest_kib.get() > self.limit.kib
    }

    /// Counts a lookup or a scan before it begins. A scan's visitor must return to the store, so its lookups go on.
    fn begin_access(&self) {
        self.accesses.set(self.accesses.get() + 1);
        if self.is_exceeded() && !self.is_scanning.get() {
            resume_unwind(Box::new(LimitExceeded));
        }
    }

    fn count_size(&self, key: &[u8], value: &Bytes) {
        let kib = (key.len() + value.len()) / BYTES_PER_UNIT;
        if kib > 0 && self.counted.borrow_mut().insert(value.as_ptr().addr(), value.clone()).is_none() {
            self.kib.set(self.kib.get() + kib);
            self.largest_kib.set(self.largest_kib.get().max(kib));
        }
    }

    /// Runs `scan`, which gets a function that counts a record, and breaks if the record is too much.
    fn limit_scan(&self, scan: impl FnOnce(&dyn Fn(&[u8], &Bytes) -> ControlFlow<()>)) {
        self.begin_access();

        let is_cut_short = Cell::new(false);
        let was_scanning = self.is_scanning.replace(true);
        scan(&|key, value| {
            self.accesses.set(self.accesses.get() + 1);
            self.count_size(key, value);
            is_cut_short.set(self.is_exceeded());
            if is_cut_short.get() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.is_scanning.set(was_scanning);

        // The caller would take the records that it has seen for all.
        if is_cut_short.get() {
            resume_unwind(Box::new(LimitExceeded));
        }
    }
}

impl View for LimitedView<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.begin_access();
        self.view.get(key).inspect(|value| self.count_size(key, value))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        self.limit_scan(|count| {
            self.view.scan(from, to, reverse, &mut |key, value| {
                count(key, value)?;
                visit(key, value)
            });
        });
    }

    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        self.begin_access();
        self.view.head(key).inspect(|head| self.count_size(key, &head.bytes))
    }

    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        self.limit_scan(|count| {
            self.view.scan_heads(from, to, reverse, &mut |key, head| {
                count(key, &head.bytes)?;
                visit(key, head)
            });
        });
    }
}
