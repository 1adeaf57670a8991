//! Deterministic simulator of whole clusters, and checks of the properties that every run must keep.
//!
//! | module | holds |
//! | --- | --- |
//! | [`sim`] | clusters on one thread, determined by a seed, with the production code of consensus and state machine |
//! | [`checks`] | one property per file, which judges plain data |
//! | [`model`] | executable specifications |
//! | [`history`], [`watch_record`] | results that clients and watches got |
//! | [`pool_record`] | events of a shard pool, with their true times |
//! | [`timeline_tree`] | entries that the members of several sites applied |
//! | [`kept`] | logs that earlier releases recorded |

pub mod checks;
pub mod history;
pub mod kept;
pub mod model;
pub mod pool_record;
pub mod sim;
pub mod timeline_tree;
pub mod watch_record;
