//! Protocol of replicated services, without clocks, sockets and random numbers.
//!
//! The procedures of the protocol await nothing but an [`Environment`](oarlock_steps::Environment), a
//! [`runtime::ReplicaRuntime`] and each other, as the crate `oarlock-steps` describes. So `tests` can stop a replica at
//! every await.
//!
//! Files in reading order: `runtime` (called services, random numbers, tasks), `rules` (rules that tests leave out),
//! `job` (a request and its journal), `ledger` (changes on their way into the log), `run` (runs a handler and replays
//! its journal), `journal` (records steps), `calls` (a handler's calls to other services), `transaction` (its steps in
//! databases), `wait` (reasons why a request waits), `view` and `completion` (state and reply of a handler), `versions`
//! (which code runs a request), `turn` and `lane` (the requests of one key), `engine` (all keys of a replica), `handover`
//! (planned moves), `election` and `vote` (replicas that all run every request), `age` and `sweep` (remove old replies).

pub(crate) mod age;
mod calls;
mod completion;
mod election;
mod engine;
mod handover;
mod job;
mod journal;
mod lane;
mod lane_lease;
mod ledger;
pub(crate) mod operator;
pub(crate) mod rules;
mod run;
pub(crate) mod runtime;
mod sweep;
#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "postgres", feature = "mysql", feature = "sqlite"))]
mod transaction;
mod turn;
mod versions;
mod view;
mod vote;
mod wait;

pub(crate) use engine::{CalledService, CopyHandling, ReplicaEngine, ServiceRequest};
pub(crate) use job::RequestLookup;
pub(crate) use run::{HandlerFunction, HandlerRun};
#[cfg(any(feature = "postgres", feature = "mysql", feature = "sqlite"))]
pub(crate) use transaction::TransactionStep;
pub(crate) use vote::Voter;
