//! Logs that earlier releases recorded, and their replay by this release.
//!
//! A recorded log is a text (see [`log`]) with committed entries as the log stores them, each with the digest of the
//! state after it and a hash of all other effects. A release records its log once, and every later release must compute
//! the same digests and hashes. `tests/kept/README.md` describes how a release adds its log.
//!
//! | module | holds |
//! | --- | --- |
//! | [`log`] | the text of a recorded log |
//! | [`replica`] | a state to which entries are applied |
//! | [`effects`], [`refusals`] | a hash of all effects of an entry, which depends on their meaning alone |
//! | [`kinds`], [`fields`] | names of the commands and of their fields, to check that each occurs |
//! | [`story`] | the stories that are recorded |

#[macro_use]
mod names;
pub mod effects;
pub mod fields;
pub mod kinds;
pub mod log;
pub mod refusals;
pub mod replica;
pub mod story;
