//! Clusters of real `oarlockd` processes on loopback, for tests.
//!
//! Every member has its own ports and its own directory below one temporary directory. Dropping a member's handle kills
//! the process by its id. If a test panics, the directory is kept and its path is printed.

mod certificates;
mod cluster;
mod command;
mod log;
mod member;
mod ports;
mod process;
mod programs;
mod proxy;
mod retry;
mod runtime;
mod second_site;
mod signal;
mod sites;

pub use certificates::Certificates;
pub use cluster::Cluster;
pub use command::{CommandOutput, Oarlock};
pub use log::{complete_lines, wait_for_line};
pub use member::{DEFAULT_ELECTIONS, MemberOptions, MemberProcess};
pub use oarlock_wait::{
    NEVER, PATIENCE, Polling, eventually, eventually_blocking, finished, stays_pending, wait_for_value,
};
pub use ports::free_ports;
pub use process::ServerProcess;
pub use programs::{binary, previous, programs, root};
pub use proxy::TestProxy;
pub use retry::call;
pub use runtime::runtime_of_test;
pub use second_site::wait_for_sites;
pub use signal::send_signal;
pub use sites::TwoSites;
