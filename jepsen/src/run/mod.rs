//! Runs a workload under faults, from the start of the servers to the verdicts of the checks.

mod elections;
mod execute;
mod options;
mod stall;
mod verdict;

pub use elections::ELECTION;
pub use execute::{RunFiles, run};
pub use options::{Options, RunError};
pub use verdict::{Verdicts, judge};
