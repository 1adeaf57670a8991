//! Fault-injection tests of real servers. Clients send requests while disks, networks, clocks and processes fail, and
//! checks judge the history of their operations.
//!
//! ```text
//!   workload ── door ──► network ──►  oarlockd, etcd, ZooKeeper    one host for each
//!      │                    ▲   ▲        disk, clock
//!      ▼                    │   │          ▲
//!   history  ◄───────────  nemesis ────────┘
//!      │
//!      ▼
//!   checks ──► verdicts ──► report
//! ```
//!
//! | module | holds |
//! | --- | --- |
//! | [`door`] | the protocols, one request at a time |
//! | [`workload`] | the operations of the clients |
//! | [`cluster`] | server processes, and commands of an operator |
//! | [`nemesis`] | faults and their schedule |
//! | [`check`] | promises of Oarlock that a history must keep |
//! | [`run`] | the course of one run, from the start of the servers to the verdicts |
//! | [`measure`] | latency and outages that clients see while a member or a site is slow or lost |
//! | [`mistakes`] | generated sequences of an operator's commands and slips |
//!
//! Networks, disks, clocks, histories, reports and the promises of any store are in [`oarlock_faults`].

pub mod check;
pub mod cluster;
pub mod door;
pub mod measure;
pub mod mistakes;
pub mod nemesis;
pub mod run;
pub mod workload;
