//! Removals of large ranges: a check of their size before they are proposed, and the entries that contain them.

use crate::keys;
use crate::kv;
use crate::kv::removal_scan::RemovalScan;
use crate::machine::{AppliedEntry, Machine};
use crate::read_cost::record_cost;
use crate::view::{ClearedSpan, View};
use bytes::Bytes;
use oarlock_types::command::{Command, EntryBody, KeyRange, KvOp, KvTxn, LogEntry, Rejection};
use oarlock_types::limits::DELETE_RANGE_KEYS_MAX;
use std::ops::ControlFlow;

impl Machine {
    /// Like [`apply`](Self::apply), but faster for an entry that removes a large range. If a span is returned, the caller
    /// must clear it before it writes the mutations. `scanned` must have followed all entries up to the state in
    /// `view`; it may be incomplete, or of another range.
    pub fn apply_large(
        &mut self,
        view: &dyn View,
        entry: &LogEntry,
        scanned: Option<RemovalScan>,
    ) -> (AppliedEntry, Option<ClearedSpan>) {
        let ranges = self.ranges_to_scan(entry);
        let scan = scanned
            .filter(|scan| ranges.contains(&scan.range()))
            .or_else(|| ranges.first().map(|&range| RemovalScan::new(range.clone())));
        let execution = self.execute_entry(view, entry, scan);
        let cleared = execution.overlay.cleared().cloned();
        (self.finish(execution), cleared)
    }

    /// Returns false if [`apply_large`](Self::apply_large) certainly returns no span for this entry.
    pub fn may_clear_span(&self, entry: &LogEntry) -> bool {
        !self.ranges_to_scan(entry).is_empty()
    }

    fn ranges_to_scan<'e>(&self, entry: &'e LogEntry) -> Vec<&'e KeyRange> {
        let EntryBody::Proposals { proposals, .. } = &entry.body else { return Vec::new() };
        proposals.iter().filter_map(|proposal| self.range_to_scan(&proposal.command)).collect()
    }

    /// Returns the range of a command whose removal a scan would shorten.
    pub fn range_to_scan<'c>(&self, command: &'c Command) -> Option<&'c KeyRange> {
        // Quotas need each record that is removed.
        RemovalScan::range_of(command).filter(|range| !self.quotas.count_keys_of(range))
    }
}

/// Counts the keys in the ranges that a command removes as a whole. The number may change until the command is applied,
/// so it is checked again then.
#[derive(Debug)]
pub struct RangeDeleteCheck {
    /// Ranges that are not counted yet. The last one is being counted.
    ranges: Vec<KeyRange>,
    /// Number of keys found so far in the last range.
    counted: usize,
}

impl RangeDeleteCheck {
    /// Finds the ranges that the command removes whatever the state is; `None` if it removes none without a limit.
    pub fn of(command: &Command) -> Option<Self> {
        let mut ranges = Vec::new();
        if let Command::Txn(txn) = command {
            collect(txn, &mut ranges);
        }
        (!ranges.is_empty()).then_some(Self { ranges, counted: 0 })
    }

    /// Leaves out a range whose number of keys is known to be allowed; `None` if there is no other.
    pub fn without(mut self, range: &KeyRange) -> Option<Self> {
        self.ranges.retain(|other| other != range);
        (!self.ranges.is_empty()).then_some(self)
    }

    /// Returns the ranges that are not counted yet.
    pub fn ranges(&self) -> &[KeyRange] {
        &self.ranges
    }

    /// Returns the number of keys that were found so far in the range that is being counted.
    pub fn counted(&self) -> usize {
        self.counted
    }

    /// Counts until `left`, in records plus KiB, is used up. `None` if there is more to count.
    ///
    /// # Errors
    /// The returned result has an error if one of the ranges has too many keys.
    pub fn step(&mut self, view: &dyn View, left: &mut usize) -> Option<Result<(), Rejection>> {
        while let Some(range) = self.ranges.last_mut() {
            if *left == 0 {
                return None;
            }
            let (from, to) = keys::kv_span(range);
            let mut last = None;
            view.scan_heads(&from, &to, false, &mut |full, head| {
                self.counted += 1;
                *left = left.saturating_sub(record_cost(full.len() + head.bytes.len()));
                if self.counted <= DELETE_RANGE_KEYS_MAX && *left > 0 {
                    return ControlFlow::Continue(());
                }
                last = Some(Bytes::copy_from_slice(&full[1..]));
                ControlFlow::Break(())
            });
            if let Err(rejection) = kv::check_count(self.counted) {
                return Some(Err(rejection));
            }
            match last.and_then(|last| range.after(last, false)) {
                Some(rest) => *range = rest,
                None => {
                    self.ranges.pop();
                    self.counted = 0;
                }
            }
        }
        Some(Ok(()))
    }
}

/// Collects the ranges that a transaction removes whatever the state is.
fn collect(txn: &KvTxn, ranges: &mut Vec<KeyRange>) {
    if !txn.compare.is_empty() {
        return;
    }
    for op in &txn.then {
        match op {
            KvOp::Delete { range: range @ KeyRange::Span { .. }, limit: 0, .. } => ranges.push(range.clone()),
            KvOp::Txn(txn) => collect(txn, ranges),
            KvOp::Delete { .. }
            | KvOp::Range(_)
            | KvOp::Put(_)
            | KvOp::Update { .. }
            | KvOp::PutSequential { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryView;
    use oarlock_types::command::{Compare, CompareOp, CompareTarget};

    fn delete(prefix: &[u8]) -> KvOp {
        KvOp::Delete { range: KeyRange::prefix(prefix), want_previous: false, limit: 0 }
    }

    fn view(keys: &[(&str, usize)]) -> MemoryView {
        let mut view = MemoryView::default();
        for (prefix, count) in keys {
            let key = |number| keys::kv(format!("{prefix}{number:07}").as_bytes());
            view.records.extend((0..*count).map(|number| (key(number), Bytes::new())));
        }
        view
    }

    /// The result, and the number of steps that it took.
    fn judge(txn: KvTxn, view: &MemoryView) -> (bool, usize) {
        let mut removal = RangeDeleteCheck::of(&Command::Txn(txn)).expect("it removes a range");
        for step in 1.. {
            if let Some(verdict) = removal.step(view, &mut 300_000) {
                return (verdict.is_ok(), step);
            }
        }
        unreachable!("there are fewer steps than numbers")
    }

    #[test]
    #[ignore = "takes long"]
    fn a_million_keys_may_go_and_one_more_may_not() {
        let both = || KvTxn { then: vec![delete(b"a"), delete(b"b")], ..KvTxn::default() };
        let most = DELETE_RANGE_KEYS_MAX;
        assert_eq!(judge(both(), &view(&[("a", 10), ("b", 10)])), (true, 1));
        assert_eq!(judge(both(), &view(&[("a", 10), ("b", most)])), (true, 4));
        assert_eq!(judge(both(), &view(&[("a", 10), ("b", most + 1)])), (false, 4));
    }

    #[test]
    fn only_what_goes_in_any_case_is_counted() {
        let range = KeyRange::prefix(b"a");
        let compare = Compare { range, target: CompareTarget::Version(1), op: CompareOp::Equal };
        let depends = KvTxn { compare: vec![compare], then: vec![delete(b"a")], ..KvTxn::default() };
        assert!(RangeDeleteCheck::of(&Command::Txn(depends)).is_none());
        let one = KvOp::Delete { range: KeyRange::Key("a".into()), want_previous: false, limit: 0 };
        let few = KvOp::Delete { range: KeyRange::prefix(b"a"), want_previous: false, limit: 7 };
        assert!(
            RangeDeleteCheck::of(&Command::Txn(KvTxn { then: vec![one, few], ..KvTxn::default() })).is_none()
        );
        let within = KvOp::Txn(KvTxn { then: vec![delete(b"a")], ..KvTxn::default() });
        let removal = RangeDeleteCheck::of(&Command::Txn(KvTxn { then: vec![within], ..KvTxn::default() }));
        assert_eq!(removal.expect("it removes a range").ranges(), [KeyRange::prefix(b"a")]);
    }
}
