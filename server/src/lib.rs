//! The Oarlock server: starts a member with its doors, and stops it. `docs/internals/architecture.md` has the overview.
//!
//! | crate | holds |
//! | --- | --- |
//! | `oarlock-doors` | the APIs for clients |
//! | `oarlock-node` | log, consensus, state and watches of one member |
//! | `oarlock-state` | the replicated state, and the execution of commands |
//! | `oarlock-base` | settings, sockets, certificates, logs |
//! | `oarlock-types` | commands, queries, replies and events |

pub mod check;
mod doors;
mod listeners;
pub mod serve;
mod snapshots;
pub mod start;
mod systemd;
