//! Flags of the verbs on sessions and what they own: session, ephemeral.

use super::limits::CommandLimits;
use clap::{Args, Subcommand};
use std::time::Duration;

/// Verbs of `session`.
#[derive(Debug, Subcommand)]
pub enum SessionVerb {
    /// Open a session, print its id, and keep it alive until interrupted.
    Open {
        /// The session's timeout: it expires this long after the last keep-alive.
        #[arg(long, default_value = "10s", value_parser = crate::text::time)]
        ttl: Duration,
    },
    /// Show a session and the keys and znodes that it owns.
    Get {
        /// The session's id.
        #[arg(value_parser = crate::text::id)]
        session: u64,
    },
    /// List the open sessions.
    #[command(visible_alias = "list")]
    Ls {
        /// List at most this many.
        #[arg(long, default_value_t = 1000)]
        limit: u64,
    },
    /// Close a session. This deletes its keys and releases its locks.
    Close {
        /// The session's id.
        #[arg(value_parser = crate::text::id)]
        session: u64,
    },
}

/// Arguments of `ephemeral`.
#[derive(Debug, Args)]
pub struct EphemeralArgs {
    /// The key.
    pub key: String,
    /// The value.
    #[arg(allow_negative_numbers = true)]
    pub value: String,
    /// The session's timeout: if this process dies, the key is deleted after this time.
    #[arg(long, default_value = "10s", value_parser = crate::text::time)]
    pub ttl: Duration,
    /// Wait until the key does not exist, and then create it, like a simple lock.
    #[arg(long)]
    pub exclusive: bool,
    /// Time limits of the command.
    #[command(flatten)]
    pub limits: CommandLimits,
    /// The command to run while the key exists. Without one, the key stays until you interrupt oarlock.
    ///
    /// It has OARLOCK_SESSION, OARLOCK_KEY and OARLOCK_TOKEN in its environment, and is stopped if the key is
    /// lost.
    #[arg(last = true)]
    pub command: Vec<String>,
}
