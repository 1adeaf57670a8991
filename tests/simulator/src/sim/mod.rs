//! A simulator of whole clusters on one thread and in virtual time, with production code. A seed determines everything.
//!
//! ```text
//!   clients ──── Ask ────►  network  ──►  node::core::Core  (Replica + Applier: production)
//!      ▲  ◄─ reply, frame ──   │              │          │
//!      │                       │         SegmentedLog   StateStore      (production)
//!   history, watched           │              │          │
//!      │                    clocks        SimDisk     SimBase           (lose power, tear, rot)
//!      ▼                                      │
//!   checks  ◄──────── ledger ◄── observed log: every append, every apply
//! ```
//!
//! A run has two phases. During the phase with faults, no property may be violated. After the last fault, the cluster
//! must recover in bounded time. The same seed gives the same run, which the hash of its [`trace`] proves.
//!
//! Modules in reading order: [`chance`], [`queue`], [`trace`], [`clock`], [`disk`], [`base`], [`network`],
//! [`observed_log`], [`thresholds`], [`node`], [`workload`], [`objects`], [`client_context`], [`client`], [`watcher`],
//! [`limits`], [`faults`], [`ledger`], [`coverage`], [`event`], [`world`], `connections`, [`doors`], `round_checks`,
//! `messages`, `fault_events`, `compound_faults`, [`overload`],
//! `process_end`, `pools`, [`run`], [`report`], [`shrink`]; then [`scenario_client`]
//! and [`scenarios`]: directed schedules instead of random ones; [`sites`]: clusters with several sites;
//! [`mistakes`]: members that accuse each other; `half_alive`: one long fault, judged before it ends; and
//! [`zookeeper`]: clients that speak ZooKeeper's protocol.

pub mod accidents;
pub mod base;
pub mod chance;
pub mod client;
pub mod client_context;
pub mod clock;
mod compound_faults;
mod connections;
pub mod coverage;
pub mod disk;
pub mod doors;
pub mod event;
mod fault_events;
pub mod faults;
pub mod first_numbers;
mod half_alive;
pub mod ledger;
pub mod limits;
mod messages;
pub mod mistakes;
pub mod network;
pub mod node;
pub mod objects;
pub mod observed_log;
pub mod overload;
pub mod plants;
mod pools;
mod process_end;
pub mod queue;
pub mod report;
mod round_checks;
pub mod run;
pub mod scenario_client;
pub mod scenarios;
pub mod shrink;
pub mod sites;
pub mod thresholds;
pub mod trace;
pub mod watcher;
pub mod workload;
pub mod world;
pub mod zookeeper;
