//! Tools that work on files, without a running member: [`archive`] keeps the log and builds the state of any moment from
//! it, and [`restore`] makes a member's data directory from a saved state.

pub mod archive;
pub mod restore;
