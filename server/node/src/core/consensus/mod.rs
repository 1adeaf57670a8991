//! Raft consensus: wraps the `raft` crate and guards against its pitfalls.
//!
//! [`Replica`] does no I/O of its own: it has no thread, clock, socket or random source. Callers report events to it
//! (`tick`, `step`, `propose`, …), and it returns in [`Ready`] what they must do. The exception is the log: the
//! replica writes it directly, through [`LogStore`](crate::storage::LogStore), because consensus depends on the order
//! of log syncs and messages.
//!
//! ```text
//! tick / step / propose / read_index / …        any number, in any order
//! ready()      ──► Some(Ready)                  written to the log; send, apply, answer reads
//! begin_sync() ──► Some(SyncJob)                run it on any thread; everything else goes on
//! synced(SyncDone) ──► messages                 send them: they promise what is on disk now
//! applied_to(index) / durable_to(index)         as the state gets there
//! ```
//!
//! When a [`Ready`] contains a snapshot to install, callers must not call any other method before
//! [`Replica::installed`]. The replica asserts this. A caller that queues events checks [`Replica::is_installing`].
//!
//! **Installing a snapshot** takes three steps, and after a crash between any two of them the member can still start:
//! (1) the files are received completely and made durable, and only then [`Replica::step_staged`] is called; (2) the
//! state is replaced, atomically, through a marker of its own; (3) [`Replica::installed`] resets the log. After a
//! crash between steps 2 and 3 the state is ahead of the log, so the code that starts the member calls
//! [`finish_install`] before [`Replica::new`].
//!
//! **Architecture invariant:** only this module and `storage` use the `raft` crate, and this module uses no types of
//! `driver`, `applier` or the client APIs.
//!
//! Modules in reading order: [`options`], [`errors`], `status`, `replica`, `inbound`, `ready`, `backlog`, `sync`,
//! `early_apply`, `send_window`, `commit_notice`, `entries`, `proposal_cache`, `membership`, `transfer`, `takeover`,
//! `reads`, `log_view`, `snapshot`, `truncate`, `election_timeout`, `early_election`, [`conf`], `start`, `distant`,
//! `failover`, `raw_entries`, `log_room`.

mod backlog;
mod commit_notice;
pub mod conf;
mod distant;
mod early_apply;
mod early_election;
mod election_timeout;
mod entries;
pub mod errors;
mod failover;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod inbound;
#[cfg(test)]
mod inbound_tests;
mod log_room;
mod log_view;
mod membership;
pub mod options;
mod planted_bugs;
mod proposal_cache;
mod raw_entries;
mod reads;
mod ready;
mod replica;
mod send_window;
#[cfg(test)]
mod site_tests;
mod snapshot;
mod start;
mod status;
mod sync;
mod takeover;
#[cfg(any(test, fuzzing))]
#[cfg_attr(fuzzing, allow(unused, reason = "fuzz targets need only a part"))]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod transfer;
mod truncate;

pub use crate::core::log_format::MembershipProposal;
pub use entries::{decode_entry, replay};
pub use errors::{NotProposed, ReadRefused, ReplicaStartError, StepError};
pub use failover::FailoverOrder;
pub use options::ReplicaOptions;
pub use raw_entries::RawEntry;
pub use ready::Ready;
pub use replica::Replica;
pub use snapshot::{SendSnapshot, SnapshotMeta};
pub use start::finish_install;
pub use status::{LeadershipStatus, LogStatus, PeerProgress, RaftRole};
pub use sync::{SyncDone, SyncJob};
