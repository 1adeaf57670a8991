//! Transfers between a bank in PostgreSQL and a shop in MariaDB. The coordinator can be halted at every step.
//!
//! Tests kill a process or a server during the halt, and fault tests make transfers under faults. The program
//! `transfers` coordinates or resolves in a separate process.
//!
//! | module | holds |
//! | --- | --- |
//! | [`bank_and_shop`] | accounts, ledgers and branches in doubt, read directly from the databases |
//! | [`point`] | moments between the steps of a transaction |
//! | [`gate`] | halts of a process at a chosen moment |
//! | [`gated_database`] | a database whose requests pass a gate, and whose responses can be lost |
//! | [`relay`] | a proxy in front of Oarlock that can lose responses |
//! | [`methods`] | the two halves of a transfer |

pub mod bank_and_shop;
pub mod gate;
pub mod gated_database;
pub mod methods;
pub mod point;
pub mod relay;

/// Name of the bank's database in a transaction.
pub const BANK: &str = "bank";
/// Name of the shop's database in a transaction.
pub const SHOP: &str = "shop";
