//! Measured effect of a fault.

use serde::Serialize;
use std::collections::BTreeMap;

/// Counts of what a fault has done, such as dropped packets or killed processes. Counts of zero are left out.
///
/// A fault counts only what would not have happened without it. Delivered packets and completed syncs are no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Effect(BTreeMap<&'static str, u64>);

impl Effect {
    /// Creates an effect with one count.
    pub(super) fn of(name: &'static str, count: impl Into<u64>) -> Self {
        let mut effect = Self::default();
        effect.add(name, count);
        effect
    }

    /// Returns the increase of the field `counter` between two readings of a link's or a disk's counts.
    pub(super) fn increase<C: Serialize>(counter: &'static str, before: &C, after: &C) -> Self {
        let read = |counts: &C| {
            let counts = serde_json::to_value(counts).unwrap_or_default();
            counts[counter].as_u64().unwrap_or_else(|| panic!("{counts} has no counter {counter}"))
        };
        Self::of(counter, read(after) - read(before))
    }

    /// Increases a count.
    pub(super) fn add(&mut self, name: &'static str, count: impl Into<u64>) {
        let count = count.into();
        if count > 0 {
            *self.0.entry(name).or_default() += count;
        }
    }

    /// Adds all counts of another effect.
    pub(super) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(name, count)| self.add(name, count));
    }

    /// Returns whether the fault has done anything.
    pub(super) fn has_struck(&self) -> bool {
        !self.0.is_empty()
    }
}
