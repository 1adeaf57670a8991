//! Client of Oarlock, a coordination service: keys with revisions, sessions, ephemeral keys, fencing tokens, watches,
//! and writes that happen exactly once.
//!
//! ```no_run
//! use oarlock_client::{Client, prefix};
//!
//! # async fn example() -> oarlock_client::Result<()> {
//! let client = Client::connect(["http://127.0.0.1:2379"]).await?;
//! client.put("/config/limit", "100").await?;
//! let limit = client.get("/config/limit").await?.expect("just written");
//! assert_eq!(limit.value, "100");
//!
//! // A key that goes with its owner, and the token that fences a former owner's writes.
//! let session = client.session().open().await?;
//! if let Ok(token) = session.acquire("/leader", "me").await? {
//!     client.put("/results/1", "42").guard(token).await?;
//! }
//! let page = client.range(prefix("/results/")).await?;
//! assert_eq!(page.records.len(), 1);
//! # Ok(())
//! # }
//! ```
//!
//! # What a failure means
//! [`Error`] answers whether the operation happened. The client itself repeats a write only if that is safe: if the
//! servers did nothing, or if the write has a name by which the servers remember its outcome. Writes of a [`Session`]
//! always have such a name.
//!
//! The client warns through the crate [`log`] when it cannot reach its cluster, or [changes](cluster_change) it.
//!
//! Modules in reading order: [`error`], [`types`], [`client`], [`credentials`], [`kv`], [`txn`],
//! [`session`], [`watch`], [`history`], [`lock`], [`election`], [`once`], [`fencing`], [`pool`], [`cluster`], [`auth`],
//! [`upgrade`], [`site`], [`offline`], [`recipes`], [`registry`], [`secure`].

mod atomic_file;
pub mod auth;
mod calls;
pub mod client;
mod client_login;
pub mod cluster;
pub mod cluster_change;
pub mod credentials;
mod doctor;
pub mod election;
mod endpoints;
mod environment;
pub mod error;
pub mod fencing;
mod health;
mod hedging;
pub mod history;
pub mod kv;
mod liveness_probe;
pub mod lock;
mod member_discovery;
mod members_file;
// Shared with Oarlock's other crates. It is not part of the API.
#[doc(hidden)]
pub mod milliseconds;
pub mod offline;
pub mod once;
pub mod pool;
pub mod recipes;
pub mod registry;
mod release_level;
mod repeated_write;
mod rpc;
pub mod secure;
pub mod session;
// Shared with the command line. It is not part of the API.
#[doc(hidden)]
pub mod settings_file;
mod shutdown;
pub mod site;
mod target;
pub mod txn;
pub mod types;
pub mod upgrade;
pub mod watch;
mod znodes;

pub use client::{Client, ClientBuilder};
pub use cluster_change::{ClusterChange, ClusterChangeKind};
pub use credentials::Credentials;
pub use election::{Campaign, Candidate, Election, Leader, Leadership, Observation, Observed, Observer};
pub use error::{Error, Result};
pub use fencing::{FencingGate, Stale};
pub use history::{History, HistoryOf};
pub use kv::{Deleted, Outcome, Page, Written};
pub use lock::{Busy, Claim, Hold, Lock, Locks, LossCause, Lost, RevocationRequest, Waiting};
pub use oarlock_proto::v1 as wire;
pub use oarlock_tls::Tls;
pub use session::{Session, SessionState};
pub use shutdown::as_running_work;
pub use txn::{TxnOutcome, compare, op};
pub use types::{KeyRange, KeyValue, Scope, Token, all, between, key, prefix};
pub use watch::{Watch, WatchEvent, WatchItem};

/// Target of the warning in the [`log`] that no member can be reached.
pub const UNREACHABLE_LOG_TARGET: &str = "oarlock_client::unreachable";
