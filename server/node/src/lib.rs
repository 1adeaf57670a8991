//! A member of a cluster. Each folder uses only those below it in this table.
//!
//! | folder | holds |
//! | --- | --- |
//! | [`recovery`] | archives and restores |
//! | [`shell`] | the threads, clocks and sockets of a running member |
//! | [`core`] | all decisions of a member, as deterministic code. Begin reading here |
//! | [`storage`] | the log, the state and snapshots on disk |

pub mod core;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod planted_bugs;
pub mod recovery;
pub mod shell;
pub mod storage;
