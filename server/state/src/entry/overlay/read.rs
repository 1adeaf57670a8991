//! Reads of the state with the changes that the entry has made so far.

use super::EntryOverlay;
use crate::entry::below::{RecordForm, VisitForm, merge};
use crate::entry::record_value::RecordValue;
use crate::keys::{self, Space};
use crate::record_head::RecordHead;
use crate::view::{View, VisitHead};
use bytes::Bytes;

impl View for EntryOverlay<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.own_value(key).unwrap_or_else(|| self.below.get(key))
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitForm<'_, Bytes>) {
        self.scan_form(from, to, reverse, visit);
    }

    fn head(&self, key: &[u8]) -> Option<RecordHead> {
        self.own_value(key).map_or_else(|| self.below.head(key), |value| value.map(RecordHead::from))
    }

    fn scan_heads(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitHead<'_>) {
        self.scan_form(from, to, reverse, visit);
    }
}

impl EntryOverlay<'_> {
    /// Returns the value that the entry has given to a key; `None` if the state below has the value.
    #[inline]
    fn own_value(&self, key: &[u8]) -> Option<Option<Bytes>> {
        if keys::is_history(key) {
            self.add_history_records();
        }
        let records = self.records.borrow();
        match &records.changed.get(records.changed.find(key)?).new {
            RecordValue::Absent => Some(None),
            RecordValue::Whole(value) => Some(Some(value.clone())),
            RecordValue::Stored(_) => None,
        }
    }

    fn scan_form<R: RecordForm>(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut VisitForm<'_, R>) {
        if from >= to {
            return;
        }
        if [Space::History, Space::Versions].into_iter().any(|past| keys::overlaps_space(from, to, past)) {
            self.add_history_records();
        }
        // A visitor may call `get` while the records are borrowed, so they are sorted before.
        if !self.records.borrow().changed.is_sorted() {
            self.records.borrow_mut().changed.sort();
        }
        let records = self.records.borrow();
        let changed = &records.changed;
        let own = changed.range(from, to).filter_map(|(key, number)| match &changed.get(*number).new {
            RecordValue::Stored(_) => None,
            new => Some((key, new.whole())),
        });
        if reverse {
            merge(&self.below, from, to, reverse, own.rev(), visit);
        } else {
            merge(&self.below, from, to, reverse, own, visit);
        }
    }
}
