//! Messages in the log of `oarlockd` on which checks rely. A test in `tests/servers.rs` makes sure that they exist.

/// Message of a member that replaces its state by a copy.
pub const LOGGED_AT_REBUILD: &str = "the state is damaged";
/// Message of a member that no longer trusts its data, and exits with code 4.
pub const LOGGED_AT_FINAL_STOP: &str = "this member stops for good";
/// Message of a member that refuses to start.
pub const LOGGED_AT_REFUSED_START: &str = "cannot start";
/// Message of a member that aborts, on purpose or after a panic.
pub const LOGGED_AT_ABORT: &str = "stopping at once";
/// Message of a member that aborts after a panic.
pub const LOGGED_AT_PANIC: &str = "stopping at once: a bug";
