//! Reads of a state store: the caches, the overlays and the base as one [`View`].

use super::merge::LayerMerge;
use super::overlay::{KeyOrder, Overlay};
use super::{FIRST_KEY, StateStore};
use crate::storage::NeedsValue;
use bytes::Bytes;
use oarlock_state::keys::{self, Space};
use oarlock_state::tree::is_children_counts;
use oarlock_state::view::VisitHead;
use oarlock_state::{RecordHead, View};
use std::borrow::Cow;
use std::cell::{Ref, RefCell};
use std::ops::ControlFlow;

/// The oldest layer that a scan must read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LowestLayer {
    Active,
    Frozen,
    Base,
}

impl View for StateStore {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        if let Some(value) = self.cache.borrow_mut().get(key) {
            return value;
        }
        let value = self.recent_value(key).unwrap_or_else(|| self.value_or_stop(self.base.get(key)));
        self.add_to_cache(key, value.as_ref());
        value
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        // The merge drops the records of the base that an overlay has replaced or removed.
        let is_visible = |key: &[u8]| self.recent_value(key).is_none();
        self.scan_between_spans(from, to, reverse, &is_visible, &mut |key, head| {
            assert!(head.omitted.is_none(), "the base has omitted a visible value");
            visit(key, &head.bytes)
        });
    }

    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        if let Some(value) = self.cache.borrow_mut().get(key) {
            return value.map(RecordHead::from);
        }
        let head = match self.recent_value(key) {
            Some(value) => value.map(RecordHead::from),
            None => self.value_or_stop(self.base.head(key)),
        };
        // The cache also serves `get`, so it has only whole records.
        if head.as_ref().is_none_or(|head| head.omitted.is_none()) {
            self.add_to_cache(key, head.as_ref().map(|head| &head.bytes));
        }
        head
    }

    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        self.scan_between_spans(from, to, reverse, &|_| false, visit);
    }
}

impl StateStore {
    /// The value of `key` in the newest overlay that has changed it; `None` if the base has the value.
    fn recent_value(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.active.get(key).or_else(|| self.frozen.get(key))
    }

    fn add_to_cache(&self, key: &[u8], value: Option<&Bytes>) {
        // Each request for a znode reads the counts of its children, which a leaf lacks. Other missing keys are mostly read
        // once, and would displace the rest.
        if value.is_some() || is_children_counts(key) {
            self.cache.borrow_mut().put(Bytes::copy_from_slice(key), value.cloned());
        }
    }

    /// Scans a range, and skips its known tombstone spans.
    fn scan_between_spans(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitHead<'_>,
    ) {
        let (mut from, mut to) = (Cow::Borrowed(from.max(FIRST_KEY)), Cow::Borrowed(to));
        while from < to {
            let Some((begin, end)) = self.tombstone_spans.borrow().first(&from, &to, reverse) else {
                let _ = self.scan_all(&from, &to, reverse, needs_value, visit);
                return;
            };
            let (near_from, near_to) = if reverse { (&end[..], &to[..]) } else { (&from[..], &begin[..]) };
            if self.scan_all(near_from, near_to, reverse, needs_value, visit).is_break() {
                return;
            }
            if reverse {
                to = Cow::Owned(begin.into());
            } else {
                from = Cow::Owned(end.into());
            }
        }
    }

    /// Scans a range that contains no known tombstone span. Within a cleared span, the layers below it are left out. Passing
    /// over their records could take seconds, and new keys soon make the tombstone spans forget it.
    fn scan_all(
        &self,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitHead<'_>,
    ) -> ControlFlow<()> {
        // The newer span goes first, because it hides the frozen overlay, too.
        let (lowest, (begin, end)) = if let Some(part) = self.active.cleared_part(from, to) {
            (LowestLayer::Active, part)
        } else if let Some(part) = self.frozen.cleared_part(from, to) {
            (LowestLayer::Frozen, part)
        } else {
            return self.scan_layers(LowestLayer::Base, from, to, reverse, needs_value, visit);
        };

        let mut outside = [(from, begin), (end, to)];
        if reverse {
            outside.reverse();
        }
        let [near, far] = outside;
        self.scan_all(near.0, near.1, reverse, needs_value, visit)?;
        self.scan_layers(lowest, begin, end, reverse, needs_value, visit)?;
        self.scan_all(far.0, far.1, reverse, needs_value, visit)
    }

    fn scan_layers(
        &self,
        lowest: LowestLayer,
        from: &[u8],
        to: &[u8],
        reverse: bool,
        needs_value: &NeedsValue<'_>,
        visit: &mut VisitHead<'_>,
    ) -> ControlFlow<()> {
        if from >= to {
            return ControlFlow::Continue(());
        }
        let active = current_order(&self.active_order, &self.active, from, to);
        let frozen = current_order(&self.frozen_order, &self.frozen, from, to);
        let active = self.active.layers(&active, from, to, reverse);
        let frozen = (lowest != LowestLayer::Active).then(|| self.frozen.layers(&frozen, from, to, reverse));
        let mut recent = LayerMerge::new(active.chain(frozen.into_iter().flatten()), reverse);

        let mut flow = ControlFlow::Continue(());
        if lowest == LowestLayer::Base {
            let scanned =
                self.scan_cache.scan(&*self.base, (from, to), reverse, needs_value, &mut |key, head| {
                    flow = recent.visit_through(key, head, visit);
                    flow
                });
            self.value_or_stop(scanned);
        }
        if flow.is_continue() {
            flow = recent.visit_rest(visit);
        }
        // New events add history without calling `split_at`, so spans in history would become wrong.
        let is_past = |space: &Space| keys::overlaps_space(from, to, *space);
        if ![Space::History, Space::Versions].iter().any(is_past) {
            self.tombstone_spans.borrow_mut().add_scanned(from, to, reverse, recent.tombstones);
        }
        flow
    }
}

/// Returns the order of an overlay's keys, updated for `[from, to)`.
pub(super) fn current_order<'o>(
    order: &'o RefCell<KeyOrder>,
    overlay: &Overlay,
    from: &[u8],
    to: &[u8],
) -> Ref<'o, KeyOrder> {
    if !order.borrow().is_current(overlay, from, to) {
        order.borrow_mut().update(overlay, from, to);
    }
    order.borrow()
}
