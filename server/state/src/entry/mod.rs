//! The execution of one log entry: its changes, laid over the stored state until they are written.

pub(crate) mod attachments;
mod below;
pub(crate) mod bytes_arena;
mod changed_records;
pub(crate) mod clock;
pub(crate) mod counters;
pub(crate) mod digests;
pub(crate) mod overlay;
pub(crate) mod record_value;
