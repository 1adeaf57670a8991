//! Orders of records other than that of their keys.

use super::KeyValue;
use std::cmp::Ordering;

/// The field by which records are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderField {
    /// Number of changes since the creation.
    Version,
    /// Revision of the creation.
    CreateRevision,
    /// Revision of the last change.
    ModRevision,
    /// Bytes of the value.
    Value,
}

/// An order of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordOrder {
    /// The field that is compared.
    pub field: OrderField,
    /// True if the greatest record comes first.
    pub descending: bool,
}

impl RecordOrder {
    /// Sorts records. Equal ones keep their order.
    pub fn sort(self, records: &mut [KeyValue]) {
        records.sort_by(|one, other| self.compare(one, other));
    }

    fn compare(self, one: &KeyValue, other: &KeyValue) -> Ordering {
        let ordering = match self.field {
            OrderField::Version => one.version.cmp(&other.version),
            OrderField::CreateRevision => one.create_revision.cmp(&other.create_revision),
            OrderField::ModRevision => one.mod_revision.cmp(&other.mod_revision),
            OrderField::Value => one.value.cmp(&other.value),
        };
        if self.descending { ordering.reverse() } else { ordering }
    }
}

/// The first records of a range in an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopRecords {
    /// The order.
    pub order: RecordOrder,
    /// Maximum number of records.
    pub count: u32,
}
