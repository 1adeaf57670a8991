//! Flags of the verbs on shard pools.

use super::limits::CommandLimits;
use clap::{Args, Subcommand, ValueEnum};
use oarlock_client::pool::{Policy, Spread};
use std::time::Duration;

/// Verbs of `pool`.
#[derive(Debug, Subcommand)]
pub enum PoolVerb {
    /// Create a pool.
    Create(PoolCreateArgs),
    /// Change the policy of a pool. Settings that you leave out keep their values.
    Policy {
        /// Name of the pool.
        pool: String,
        /// Rules to change.
        #[command(flatten)]
        policy: PolicyArgs,
    },
    /// Delete a pool.
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the pool.
        pool: String,
        /// Delete it even if it has members. They lose their shards.
        #[arg(long)]
        force: bool,
    },
    /// List pools.
    #[command(visible_alias = "list")]
    Ls {
        /// List only pools whose name begins with this.
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Show the members of a pool, their load, and current moves.
    #[command(visible_aliases = ["get", "show"])]
    Status {
        /// Name of the pool.
        pool: String,
        /// Also list every shard.
        #[arg(long)]
        shards: bool,
    },
    /// Join a pool as a member while a command runs.
    Join(PoolJoinArgs),
    /// Move all shards away from a member, each when its new owner is ready.
    Drain(PoolDrainArgs),
    /// Assign no new shards to a member. It keeps those that it has.
    Cordon(MemberArgs),
    /// Undo `drain` or `cordon`.
    Activate(MemberArgs),
    /// Move a shard to a member, regardless of the load.
    Move {
        /// Name of the pool.
        pool: String,
        /// Name of the shard, or number of the slot.
        shard: String,
        /// The new owner.
        to: String,
    },
    /// Pin a shard to a member, or unpin it.
    Pin {
        /// Name of the pool.
        pool: String,
        /// Name of the shard, or number of the slot.
        shard: String,
        /// The member. Leave it out to unpin the shard.
        to: Option<String>,
    },
    /// Dry run: show the next moves, or those after a change that you describe.
    Plan(PoolPlanArgs),
    /// Show why a shard has its owner, and why not another member.
    Explain {
        /// Name of the pool.
        pool: String,
        /// Name of the shard, or number of the slot.
        shard: String,
    },
    /// Pause rebalancing and reassignment for a time.
    Pause {
        /// Name of the pool.
        pool: String,
        /// Length of the pause; `0s` ends a pause.
        #[arg(value_parser = crate::text::time)]
        duration: Duration,
        /// A reason that `oarlock pool status` shows.
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Take a shard from its owner at once, or end its lock delay.
    ///
    /// The cluster refuses the old owner's fencing token from now on, even before that owner knows.
    Force {
        /// Name of the pool.
        pool: String,
        /// Name of the shard, or number of the slot.
        shard: String,
    },
    /// Show the owner of each shard, with its address.
    Routes {
        /// Name of the pool.
        pool: String,
        /// Then print each change, until interrupted.
        #[arg(long, short)]
        follow: bool,
        /// Show only the slot of this key.
        #[arg(long, conflicts_with = "follow")]
        key: Option<String>,
    },
    /// Replace the weights of shards.
    Weights {
        /// Name of the pool.
        pool: String,
        /// As SHARD=WEIGHT.
        #[arg(required = true)]
        weights: Vec<String>,
    },
    /// Add named shards to a pool.
    Add {
        /// Name of the pool.
        pool: String,
        /// As SHARD or SHARD=WEIGHT.
        #[arg(required = true)]
        shards: Vec<String>,
    },
    /// Remove named shards from a pool, once their owners have released them.
    Remove {
        /// Name of the pool.
        pool: String,
        /// Names of the shards.
        #[arg(required = true)]
        shards: Vec<String>,
    },
}

/// A pool and a member of it.
#[derive(Debug, Args)]
pub struct MemberArgs {
    /// Name of the pool.
    pub pool: String,
    /// Name of the member, as given to `oarlock pool join --instance`.
    pub instance: String,
}

/// Arguments of `pool drain`.
#[derive(Debug, Args)]
pub struct PoolDrainArgs {
    /// The member to drain.
    #[command(flatten)]
    pub member: MemberArgs,
    /// Wait until the member owns no shards; fail with exit code 4 after this time.
    #[arg(long, value_parser = crate::text::time)]
    pub wait: Option<Duration>,
}

/// Arguments of `pool create`.
#[derive(Debug, Args)]
pub struct PoolCreateArgs {
    /// Name of the pool.
    pub pool: String,
    /// Fixed number of hash slots. Without it, add named shards with `oarlock pool add`.
    #[arg(long)]
    pub slots: Option<u32>,
    /// Rules for the placement of shards.
    #[command(flatten)]
    pub policy: PolicyArgs,
}

/// Rules for the placement of shards.
#[derive(Debug, Args)]
pub struct PolicyArgs {
    /// Number of secondary copies of each shard.
    #[arg(long)]
    pub secondaries: Option<u32>,
    /// How copies of one shard are spread over zones.
    #[arg(long, value_enum)]
    pub spread: Option<SpreadArg>,
    /// Extra time before others get the shards of an expired session.
    #[arg(long, value_parser = crate::text::time)]
    pub lock_delay: Option<Duration>,
    /// Time for which the shards of a stopped member wait for it to come back.
    #[arg(long, value_parser = crate::text::time)]
    pub reassign_delay: Option<Duration>,
    /// Time limit for each phase of a move: the new owner prepares, the old one drains.
    #[arg(long, value_parser = crate::text::time)]
    pub handoff: Option<Duration>,
    /// Maximum number of planned moves at the same time.
    #[arg(long)]
    pub moves_max: Option<u32>,
    /// Maximum number of planned moves per minute; 600 means at least one for each shard.
    #[arg(long)]
    pub moves_per_minute: Option<u32>,
    /// How far a member's load may exceed its target, in percent.
    #[arg(long)]
    pub tolerance_percent: Option<u32>,
    /// Reserve an expired owner's shards until it comes back, or until `oarlock pool force`.
    #[arg(long)]
    pub sticky: Option<bool>,
}

/// Distribution of a shard's copies over zones.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum SpreadArg {
    /// Ignore zones.
    Ignore,
    /// In different zones where that is possible.
    Prefer,
    /// Never two in one zone.
    Require,
}

impl PolicyArgs {
    /// The policy, with the rules that were given in place of its own.
    pub fn apply_to(&self, policy: Policy) -> Policy {
        let spread = self.spread.map(|spread| match spread {
            SpreadArg::Ignore => Spread::Ignore,
            SpreadArg::Prefer => Spread::Prefer,
            SpreadArg::Require => Spread::Require,
        });
        Policy {
            secondaries: self.secondaries.unwrap_or(policy.secondaries),
            spread: spread.unwrap_or(policy.spread),
            lock_delay: self.lock_delay.unwrap_or(policy.lock_delay),
            reassign_delay: self.reassign_delay.unwrap_or(policy.reassign_delay),
            handoff: self.handoff.unwrap_or(policy.handoff),
            moves_max: self.moves_max.unwrap_or(policy.moves_max),
            moves_per_minute: self.moves_per_minute.unwrap_or(policy.moves_per_minute),
            tolerance_percent: self.tolerance_percent.unwrap_or(policy.tolerance_percent),
            sticky: self.sticky.unwrap_or(policy.sticky),
        }
    }
}

/// Arguments of `pool plan`.
#[derive(Debug, Args)]
pub struct PoolPlanArgs {
    /// Name of the pool.
    pub pool: String,
    /// Assume that this instance joins: NAME, NAME:CAPACITY or NAME:CAPACITY:ZONE.
    #[arg(long, value_name = "INSTANCE")]
    pub join: Vec<String>,
    /// Assume that this member leaves.
    #[arg(long, value_name = "INSTANCE")]
    pub leave: Vec<String>,
    /// Assume that this member is drained.
    #[arg(long, value_name = "INSTANCE")]
    pub drain: Vec<String>,
    /// Assume that this shard has another weight.
    #[arg(long, value_name = "SHARD=WEIGHT")]
    pub weight: Vec<String>,
}

/// Arguments of `pool join`.
#[derive(Debug, Args)]
pub struct PoolJoinArgs {
    /// Name of the pool.
    pub pool: String,
    /// Name of this member. It must be unique, and the same after a restart.
    #[arg(long)]
    pub instance: String,
    /// Availability zone or other failure domain of this member.
    #[arg(long, default_value = "")]
    pub zone: String,
    /// Relative share of the load.
    #[arg(long, default_value_t = 1)]
    pub capacity: u32,
    /// Address at which others reach this member.
    #[arg(long, default_value = "")]
    pub address: String,
    /// Session timeout: the member loses its shards this long after a crash.
    #[arg(long, default_value = "10s", value_parser = crate::text::time)]
    pub ttl: Duration,
    /// After an interrupt, wait this long for other members to take over all shards.
    #[arg(long, default_value = "30s", value_parser = crate::text::time)]
    pub patience: Duration,
    /// The command itself reports when it is ready for a shard, and when it releases one.
    ///
    /// The command prints the lines `ready SHARD` and `release SHARD` on its standard output. Without this
    /// flag, oarlock answers as soon as it has passed on the event.
    #[arg(long)]
    pub answers: bool,
    /// Time limits of the command.
    #[command(flatten)]
    pub limits: CommandLimits,
    /// The command. It reads events about its shards as JSON lines on standard input.
    ///
    /// It has OARLOCK_POOL, OARLOCK_INSTANCE, OARLOCK_SESSION and OARLOCK_ENDPOINTS in its environment, and
    /// is stopped if everything is lost. Without a command the lines go to standard output.
    #[arg(last = true)]
    pub command: Vec<String>,
}
