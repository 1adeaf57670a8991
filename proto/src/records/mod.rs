//! JSON records that clients keep in keys, and that the console and `oarlock doctor` read.
//!
//! Other releases read them, too, so fields are only ever added, each with a default.

pub mod jobs;
pub mod monitor;
pub mod runs;
pub mod shim;
