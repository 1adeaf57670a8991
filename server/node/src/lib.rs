//! A member of a cluster: its core, and the threads, disks and connections around the core.
//!
//! ```text
//!                 ┌───────────────── MemberCore ─────────────────┐
//!   CoreInput ──► │ RaftDriver   ── ToApplier ──►  Applier       │ ──► CoreOutput
//!                 │  replica,    ◄── ToDriver ──    state,       │
//!                 │  forwarding                     replies,     │
//!                 │                                 watches      │
//!                 └──────────────────────────────────────────────┘
//! ```
//!
//! The [core](member_core) is plain data and functions, without clocks, disks, sockets and threads. The [`runtime`] and
//! the simulator run the same core: they pass inputs to it, let it do one *round*, and carry out its outputs.
//!
//! All replies leave through the applier, so no reply overtakes the watch events that precede it.
//!
//! # Rounds are short
//! Messages from the leader, sessions and writes all wait until the current round ends. So the work of a round is
//! limited, in records and not only in bytes: a million small keys have as few bytes as one large value. Three kinds of
//! work can be too large for a round:
//!
//! * *A read* that counts or searches a range continues in the next round, at the same revision.
//! * *A [heavy entry](applier::heavy_entry)*, which removes a range or reads much, is applied on another thread.
//! * *A write* that removes a range is refused if the range has more keys than one write may remove. The member that
//!   received the write counts the keys first, in as many rounds as needed.
//!
//! [`round_records`](options::CoreOptions::round_records) limits how much of this work one round does. New code that
//! iterates over a range, a queue or a list must use one of these ways, or have a limit of its own.
//!
//! # Modules
//! | module | holds |
//! | --- | --- |
//! | [`handle`], [`request`], [`time_limit`] | access for doors, which are the APIs; requests and replies; deadlines |
//! | [`mailbox`] | the queue of requests and messages for the core, with limits for each tenant |
//! | [`member_core`], [`io`], [`options`] | the core, its inputs and outputs, its settings |
//! | [`client_room`] | the core's questions about memory for its clients |
//! | [`driver`], [`applier`] | the two halves of the core |
//! | [`messages`], [`writes`], [`cluster_view`] | shared by both halves: messages, writes, facts about the cluster |
//! | [`consensus`], [`storage`], [`log_format`] | agreement on the log; data on disk; entries as bytes |
//! | [`session`], [`watch`] | lifetimes of sessions; events for watchers |
//! | [`agreement`] | the decision whether a member's state is right |
//! | [`fatal_entry`] | the way out of an entry that kills members |
//! | [`sites`] | status of sites; switchover, failover and return |
//! | [`peer`], [`peer_memory`] | connections between members; what they remember of each other |
//! | [`runtime`] | the threads and tasks of a running member |
//! | [`lifecycle`], [`initial_cluster`], [`restore`] | start of a member; a new cluster; a cluster from a saved state |
//! | [`log_feed`], [`archive`] | the committed log for archivers; their files, and restores from them |
//! | [`audit`] | the audit log |

pub mod agreement;
pub mod applier;
pub mod apply_job;
pub mod archive;
pub mod audit;
pub mod availability;
pub mod client_room;
pub mod cluster_view;
pub mod consensus;
pub mod driver;
pub mod fairness;
pub mod fatal_entry;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod handle;
pub mod initial_cluster;
pub mod io;
pub mod lifecycle;
pub mod log_feed;
pub mod log_format;
pub mod mailbox;
pub mod member_core;
pub mod messages;
pub mod options;
pub mod peer;
pub mod peer_memory;
pub mod planted_bugs;
pub mod request;
pub mod restore;
pub mod runtime;
pub mod session;
pub mod sites;
pub mod storage;
pub mod time_limit;
pub mod watch;
pub mod writes;

#[cfg(test)]
mod tests;
