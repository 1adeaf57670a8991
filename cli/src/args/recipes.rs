//! Flags of the verbs on recipes: queue, barrier.

use super::limits::CommandLimits;
use clap::{Args, Subcommand};
use std::time::Duration;

/// Verbs of `queue`.
#[derive(Debug, Subcommand)]
pub enum QueueVerb {
    /// Add an item to a queue, and print its id.
    Put {
        /// Path of the queue.
        path: String,
        /// The item; `-` reads it from standard input.
        payload: String,
        /// Items with a lower number are claimed first.
        #[arg(long, default_value_t = 100)]
        priority: u8,
        /// Time before a worker can claim the item. It then gets a new id.
        #[arg(long, default_value = "0s", value_parser = crate::text::time)]
        delay: Duration,
    },
    /// Run a command for each item. If it fails, the item is retried.
    #[command(visible_alias = "claim-and-run")]
    Run(QueueRunArgs),
    /// List the items, in the order in which workers claim them.
    #[command(visible_alias = "list")]
    Ls {
        /// Path of the queue.
        path: String,
        /// List at most this many items.
        #[arg(long, default_value_t = 100)]
        limit: u64,
        /// List the dead items instead: those whose attempts have all failed.
        #[arg(long)]
        dead: bool,
        /// List the delayed items instead.
        #[arg(long, conflicts_with = "dead")]
        delayed: bool,
    },
    /// Show how many items are waiting, claimed, delayed and dead.
    #[command(visible_aliases = ["get", "show"])]
    Stats {
        /// Path of the queue.
        path: String,
    },
    /// Put a dead item back into the queue.
    Revive {
        /// Path of the queue.
        path: String,
        /// Id of the item, as `oarlock queue ls` shows it.
        id: String,
    },
    /// Delete an item that is waiting, delayed or dead.
    #[command(visible_aliases = ["rm", "delete"])]
    Discard {
        /// Path of the queue.
        path: String,
        /// Id of the item, as `oarlock queue ls` shows it.
        id: String,
    },
}

/// Arguments of `queue run`.
#[derive(Debug, Args)]
pub struct QueueRunArgs {
    /// Path of the queue.
    pub path: String,
    /// Number of items to process; 0 continues until interrupted.
    #[arg(long, default_value_t = 1)]
    pub count: u64,
    /// Wait for an item for at most this long, then fail with exit code 3.
    #[arg(long, value_parser = crate::text::time)]
    pub wait: Option<Duration>,
    /// Number of attempts after which an item is set aside as dead.
    #[arg(long, default_value_t = 3)]
    pub attempts: u32,
    /// Time before a failed item is retried.
    #[arg(long, default_value = "0s", value_parser = crate::text::time)]
    pub pause: Duration,
    /// Name that others see for this worker [default: the process id].
    #[arg(long)]
    pub name: Option<String>,
    /// Session timeout: another worker gets the item this long after a crash.
    #[arg(long, default_value = "10s", value_parser = crate::text::time)]
    pub ttl: Duration,
    /// Time for finishing the item after a signal. Then the command is stopped, and the item is given back.
    #[arg(long, default_value = "0s", value_parser = crate::text::time)]
    pub drain: Duration,
    /// Time limits of the command.
    #[command(flatten)]
    pub limits: CommandLimits,
    /// The command, whose standard input is the item.
    ///
    /// OARLOCK_ITEM, OARLOCK_ATTEMPT, OARLOCK_SESSION, OARLOCK_KEY and OARLOCK_TOKEN are in its environment.
    /// If the worker loses the item, oarlock stops the command.
    #[arg(last = true, required = true)]
    pub command: Vec<String>,
}

/// Verbs of `barrier`.
#[derive(Debug, Subcommand)]
pub enum BarrierVerb {
    /// Raise a barrier until you lift it, or while a command runs.
    Raise {
        /// Key of the barrier.
        key: String,
        /// A reason, which is stored in the key.
        #[arg(long, default_value = "")]
        reason: String,
        /// Session timeout: the barrier of a command is lifted this long after a crash.
        #[arg(long, default_value = "10s", value_parser = crate::text::time)]
        ttl: Duration,
        /// Time limits of the command.
        #[command(flatten)]
        limits: CommandLimits,
        /// The command to run while the barrier is up.
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Lift a barrier, so that all waiting processes continue.
    #[command(visible_aliases = ["rm", "delete"])]
    Lift {
        /// Key of the barrier.
        key: String,
    },
    /// Wait until a barrier is lifted.
    Wait {
        /// Key of the barrier.
        key: String,
        /// Wait for at most this long, then fail with exit code 4.
        #[arg(long = "for", value_parser = crate::text::time)]
        patience: Option<Duration>,
    },
    /// Double barrier: start a command when all have arrived, and exit when all are done.
    Enter(BarrierEnterArgs),
    /// Remove a participant from a double barrier.
    Leave {
        /// Path of the barrier.
        path: String,
        /// Session of the participant, as `oarlock barrier ls` shows it.
        #[arg(value_parser = crate::text::id)]
        session: u64,
    },
    /// List the participants of a double barrier.
    #[command(visible_aliases = ["list", "get", "show"])]
    Ls {
        /// Path of the barrier.
        path: String,
    },
}

/// Arguments of `barrier enter`.
#[derive(Debug, Args)]
pub struct BarrierEnterArgs {
    /// Path of the barrier.
    pub path: String,
    /// Number of participants. All must give the same number.
    #[arg(long)]
    pub size: u64,
    /// Wait for the others for at most this long, then fail with exit code 4.
    #[arg(long = "for", value_parser = crate::text::time)]
    pub patience: Option<Duration>,
    /// Session timeout: the others continue this long after a crash.
    #[arg(long, default_value = "10s", value_parser = crate::text::time)]
    pub ttl: Duration,
    /// Time limits of the command.
    #[command(flatten)]
    pub limits: CommandLimits,
    /// The command to run. Without one, oarlock stays until it is interrupted or removed.
    ///
    /// It has OARLOCK_SESSION and OARLOCK_GENERATION in its environment.
    #[arg(last = true)]
    pub command: Vec<String>,
}
