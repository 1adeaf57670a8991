//! The core of a member. Everything in this folder is plain data and functions, without clocks, randomness, disks,
//! sockets and threads.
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
//! The [runtime](crate::shell::runtime) and the simulator run the same [`MemberCore`](member_core::MemberCore): they pass
//! inputs to it, let it do one *round*, and carry out its outputs.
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
//! iterates over a range, a queue or a list must use one of these ways, or have a limit of its own. After a round that
//! took long all the same, waiting messages [go first](member_core::MemberCore::note_busy_round).
//!
//! # Modules
//! | module | holds |
//! | --- | --- |
//! | [`member_core`], [`io`], [`options`] | the core, its inputs and outputs, its settings |
//! | [`request`], [`time_limit`] | requests and replies; deadlines |
//! | [`driver`], [`applier`] | the two halves of the core |
//! | [`messages`], [`writes`], [`cluster_view`] | shared by both halves: messages, writes, facts about the cluster |
//! | [`fairness`], [`client_room`] | shares of tenants; the core's questions about memory for its clients |
//! | [`apply_job`] | a heavy entry on its way to another thread and back |
//! | [`consensus`], [`log_format`], [`log_feed`] | agreement on the log; entries as bytes; the log for archivers |
//! | [`session`], [`watch`] | lifetimes of sessions; events for watchers |
//! | [`agreement`], [`availability`] | the decisions whether a member's state is right, and whether it serves clients |
//! | [`fatal_entry`] | the way out of an entry that kills members |
//! | [`sites`] | status of sites; switchover, failover and return |
//! | [`initial_cluster`], [`peer_memory`] | a new cluster; what members remember of each other |

pub mod agreement;
pub mod applier;
pub mod apply_job;
pub mod availability;
pub mod client_room;
pub mod cluster_view;
pub mod consensus;
pub mod driver;
pub mod fairness;
pub mod fatal_entry;
pub mod initial_cluster;
pub mod io;
pub mod log_feed;
pub mod log_format;
pub mod member_core;
pub mod messages;
pub mod options;
pub mod peer_memory;
pub mod request;
pub mod session;
pub mod sites;
pub mod time_limit;
pub mod watch;
pub mod writes;

#[cfg(test)]
mod tests;
