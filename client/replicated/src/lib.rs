//! Services that run as several replicas and call other services. No call is lost, and none is executed twice.
//!
//! Modules in reading order: [`service`] (services and their start), [`context`] (interface for handlers), [`message`],
//! [`failed`], [`backend`], `sql` (steps in a database), `remote` (handlers in other languages), [`operator`] (requests
//! that are not done, and how to end them), [`call`] (the name of a call, from the caller to the shim), `records` (the
//! data in Oarlock), [`shim`] (the proxy before a called service). The protocol itself is in `core`; `process_runtime`,
//! `ownership`, `caller` and `door` connect it to Oarlock, the pool, called services and clients. `json_text` keeps
//! numbers as they are, and `shim_lookup` finds out whether a shim is where the settings have one.

pub mod backend;
mod body;
pub mod call;
mod caller;
pub mod context;
mod core;
mod door;
pub mod failed;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod json_text;
pub mod message;
mod no_reply;
pub mod operator;
mod ownership;
mod process_runtime;
mod records;
mod remote;
pub mod service;
mod service_keys;
pub mod shim;
mod shim_lookup;
#[cfg(any(feature = "postgres", feature = "mysql", feature = "sqlite"))]
pub mod sql;
mod try_later;

pub use backend::Backend;
pub use context::{Ctx, NoAnswer};
pub use failed::{Failed, Result};
pub use message::{Request, Response};
pub use oarlock_tls::Tls;
pub use oarlock_tls::listener::ServerCertificate;
pub use service::Service;
