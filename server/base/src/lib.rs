//! Foundations of the server's other crates: settings, sockets, certificates, memory, logs and counters.

pub mod config;
pub mod fatal;
pub mod ledger;
pub mod net;
pub mod observe;
pub mod open_files;
pub mod rare_event;
pub mod tasks;
pub mod thread_priority;
pub mod tls;
pub mod turns;
pub mod wall_clock;
