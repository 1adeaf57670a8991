//! The replicated state: the deterministic computation that every member makes of the log.
//!
//! # The model on one page
//!
//! The state is **one ordered map of bytes**, divided into [spaces](keys::Space). A [`Machine`] has only a few counters
//! besides that map. [`Machine::apply`] takes a committed [`LogEntry`](oarlock_types::LogEntry), reads through a
//! [`View`], and returns an [`AppliedEntry`]: replies, events, session changes and the mutations that turn the old map
//! into the new one. It writes nothing itself. Equal maps and equal entries give equal results on every replica, byte
//! for byte; [`digest`] checks this all the time.
//!
//! * A *revision* numbers the transactions that changed data: keys, znodes, locks or pools. All changes of one
//!   transaction share it. It is the MVCC revision, the znode zxid and the fencing token.
//! * A *session* owns ephemeral keys and remembers the outcomes of its latest writes. Its end removes everything
//!   attached to it in one revision.
//! * A *rejection is a reply*: [`Rejection`](oarlock_types::Rejection) is replicated like any success. `apply` cannot
//!   fail. Errors of the local machine, such as a broken disk, never reach this crate.
//! * *Time* enters as [`EntryBody::Proposals`](oarlock_types::EntryBody::Proposals)'s stamp, which the leader sets and
//!   the machine never lets run backwards.
//!
//! **Architecture invariant:** this crate names no clock, disk, socket, thread, random source or hash map. Cargo proves
//! the coarse part (see its dependencies), `clippy.toml` the rest.
//!
//! Commands, replies and events are plain types of the crate `oarlock-types`. Modules in reading order: [`view`],
//! [`keys`], [`machine`]; then a folder for each subject: `kv`, [`lock`], [`pool`], [`tree`], [`auth`], [`quota`].

pub mod auth;
mod cluster;
pub mod codec;
pub mod digest;
mod entry;
pub mod etcd_move;
mod history;
pub mod keys;
mod kv;
pub mod lock;
pub mod machine;
pub mod planted_bugs;
pub mod pool;
pub mod quota;
mod read_ahead;
mod read_cost;
mod record_head;
mod session;
pub mod test_assertions;
pub mod tree;
pub mod view;

pub use cluster::imported::ImportedState;
pub use cluster::sites::next_timeline;
pub use entry::counters::LoadError;
pub use history::put_values::{PutValue, stored_level};
pub use kv::count_index::CountIndexOptions;
pub use kv::removal_scan::RemovalScan;
pub use machine::{AppliedEntry, DigestCheck, LineageChoice, Machine, RecoveryKind, RecoveryPlan};
pub use planted_bugs::planted;
pub use record_head::{OmittedValue, RecordHead};
pub use view::{ClearedSpan, MemoryView, Mutation, View};
