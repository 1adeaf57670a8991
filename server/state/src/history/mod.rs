//! The history of the data: events, compaction and reclaiming.

pub(crate) mod age;
pub(crate) mod compaction;
pub(crate) mod events;
pub(crate) mod put_values;
