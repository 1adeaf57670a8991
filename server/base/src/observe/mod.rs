//! Log lines and counters. `oarlock_doors::metrics` serves the counters.

pub mod calls;
pub mod certificates;
pub mod counted;
mod counters;
pub mod discovery;
pub mod line_writer;
pub mod log;
pub mod log_rate_limit;
pub mod process;
pub mod sync_times;
pub mod zookeeper;

pub use counters::{Metrics, counter, gauge, metric_type};
