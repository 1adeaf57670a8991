//! Transactions over several databases, and messages whose effect happens exactly once.
//!
//! Modules in reading order: [`id`], [`resource`], [`settings`], [`error`], [`coordinator`], [`transaction`],
//! [`resolver`], [`trace`], [`operator`]. The protocol itself is in `core`, its records in Oarlock in `records`. Then
//! the participants: [`connect`](mod@connect), `postgres`, `mysql`, `sqlite`. For messages [`message`], [`local`],
//! [`inbox`], [`outbox`], `amqp`, [`purge`], [`journal`].

#![cfg_attr(
    not(any(feature = "postgres", feature = "mysql", feature = "sqlite")),
    allow(dead_code, reason = "what databases have in common is used by each of them")
)]

mod address;
#[cfg(feature = "amqp")]
pub mod amqp;
mod check;
pub mod connect;
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod connection_pool;
pub mod coordinator;
mod core;
pub mod error;
pub mod id;
mod in_doubt_report;
pub mod inbox;
pub mod journal;
pub mod local;
mod mark;
pub mod message;
#[cfg(feature = "mysql")]
pub mod mysql;
pub mod operator;
pub mod outbox;
mod panics;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod purge;
mod records;
pub mod resolver;
pub mod resource;
pub mod settings;
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod sql;
#[cfg(feature = "sqlite")]
pub mod sqlite;
mod timed_resource;
pub mod trace;
pub mod transaction;

pub use connect::{Participant, connect};
pub use coordinator::{Answer, Coordinator};
pub use error::{Error, NotCommitted};
pub use id::{BranchName, Domain, TxId};
pub use operator::{OpenTransaction, OpenWork, Operator};
pub use resolver::Resolver;
pub use resource::{
    Database, Decision, Evidence, Failure, Finished, Follower, OtherPrepared, Receipt, Resource,
};
pub use settings::Settings;
pub use transaction::{CommitReport, Transaction};
