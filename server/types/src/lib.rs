//! Plain types that all layers of the server share: commands, queries, replies, rejections, events and limits.
//!
//! The crate `oarlock-state` executes the commands, `oarlock-node` writes them to the log, and `oarlock-doors` converts
//! them from and to the protocols of clients.
//!
//! The subjects ([`command`] for keys, [`lock`], [`pool`], [`tree`], [`auth`], [`quota`]) have the same files, as far
//! as they need them: `op.rs` (changes), `query.rs`, `reply.rs`, `rejection.rs`, `event.rs`, `size.rs` (memory sizes),
//! `access.rs` (rights that the caller needs) and `audit.rs` (names in the audit log). The rest of the server calls the
//! subjects through [`match_command`], [`match_query`] and [`match_rejection`], which list all of them.

pub mod audit;
pub mod auth;
pub mod command;
pub mod etcd_move;
pub mod event;
pub mod ids;
pub mod level;
pub mod limits;
pub mod lock;
pub mod pool;
pub mod quota;
pub mod site;
pub mod size;
pub mod time;
pub mod tree;

pub use auth::{Caller, Principal};
pub use command::{Command, CommandReply, CommandResult, EntryBody, LogEntry, Proposal, Query, Rejection};
pub use event::{Cause, Event, EventKind, SessionChange};
pub use ids::{ClusterId, Index, MemberId, ProposalId, RequestId, Revision, SessionId, Term};
pub use level::{Gate, ReleaseLevel};
pub use site::{SiteId, Timeline};
pub use time::EntryStamp;
