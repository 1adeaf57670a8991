//! Verbs of locks, semaphores and elections.

use super::limits::CommandLimits;
use clap::{Args, Subcommand};
use oarlock_client::lock::Claim;
use std::time::Duration;

const TTL_DEFAULT: Duration = Duration::from_secs(10);

/// Options for acquiring a lock. They have no defaults here, because `lock` must know whether one was typed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct AcquireArgs {
    /// Session timeout: others take over this long after a crash [default: 10s].
    #[arg(long, value_parser = crate::text::time)]
    ttl: Option<Duration>,
    /// Do not wait: fail with exit code 4 if it is taken.
    #[arg(long = "try", conflicts_with = "wait")]
    pub at_once: bool,
    /// Wait for at most this long, then fail with exit code 4.
    ///
    /// This includes waiting for a cluster that is down. Then the exit code is 6 or 7, and a request that has no answer
    /// can add its --timeout.
    #[arg(long, value_parser = crate::text::time)]
    pub wait: Option<Duration>,
    /// Text that others see about you [default: host name and process id].
    #[arg(long)]
    pub metadata: Option<String>,
    /// Extra time that others must wait if your session expires [default: 0s].
    #[arg(long, value_parser = crate::text::time)]
    lock_delay: Option<Duration>,
}

impl AcquireArgs {
    /// Timeout of the holder's session.
    pub fn ttl(&self) -> Duration {
        self.ttl.unwrap_or(TTL_DEFAULT)
    }

    /// Returns these options with what is left of `--wait` after a delay.
    pub fn after(&self, delay: Duration) -> Self {
        Self { wait: self.wait.map(|wait| wait.saturating_sub(delay)), ..self.clone() }
    }

    /// Time for which nobody gets the lock after the holder's session has expired.
    pub fn lock_delay(&self) -> Duration {
        self.lock_delay.unwrap_or_default()
    }
}

/// Options of a hold: how to wait for it, and the command to run under it.
#[derive(Clone, Debug, Args)]
pub struct HoldArgs {
    /// Options for acquiring the lock.
    #[command(flatten)]
    pub acquire: AcquireArgs,
    /// Time limits of the command.
    #[command(flatten)]
    pub limits: CommandLimits,
    /// The command to run. Without one, oarlock holds on until you interrupt it.
    ///
    /// The command gets the fencing token in OARLOCK_TOKEN, and a value for --guard in OARLOCK_GUARD. If the
    /// lock or the leadership is lost, oarlock stops the command and all processes that it started.
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// Arguments of `lock`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LockArgs {
    /// A verb, unless a lock is to be held.
    #[command(subcommand)]
    pub verb: Option<LockVerb>,
    /// The lock to hold.
    #[command(flatten)]
    pub run: LockRunArgs,
}

/// Arguments of `lock NAME` and `lock run NAME`.
#[derive(Clone, Debug, Args)]
pub struct LockRunArgs {
    /// Name of the lock. With several names, you get all these locks or none.
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Take a read lock, which other readers can hold at the same time.
    #[arg(long, conflicts_with = "write")]
    pub read: bool,
    /// Take a write lock, which excludes readers and other writers.
    #[arg(long)]
    pub write: bool,
    /// Options of the hold.
    #[command(flatten)]
    pub hold: HoldArgs,
}

/// Verbs of `lock`. Their synonyms are not aliases of clap, because `lock list -- COMMAND` holds a lock; see
/// `commands::lock_intent`.
#[derive(Debug, Subcommand)]
pub enum LockVerb {
    /// Hold a lock while a command runs, even if its name looks like a verb.
    Run(LockRunArgs),
    /// List locks, semaphores and elections [aliases: list].
    Ls {
        /// List only names that begin with this.
        #[arg(default_value = "")]
        prefix: String,
        /// Always refused, with a hint to `lock run`.
        #[arg(last = true, hide = true)]
        command: Vec<String>,
    },
    /// Show who holds a lock, who waits, and for whom [aliases: get, show].
    Why {
        /// Name of the lock.
        name: String,
    },
    /// Ask the holders of a lock to release it. They may ignore the request.
    Ask {
        /// Name of the lock.
        name: String,
        /// A reason that the holders see.
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Force a holder to lose a lock, end its lock delay, or remove a waiter from its queue.
    ///
    /// The cluster refuses the holder's fencing token from now on, even before the holder knows.
    Revoke {
        /// Name of the lock.
        name: String,
        /// The holder or waiter, as `oarlock lock why NAME` shows it: SESSION/REQUEST.
        claim: Claim,
    },
}

/// Arguments of `semaphore`.
#[derive(Debug, Args)]
#[command(override_usage = "oarlock semaphore [OPTIONS] <NAME> <CAPACITY> [-- <COMMAND>...]")]
pub struct SemaphoreArgs {
    /// Name of the semaphore.
    pub name: String,
    /// Number of permits, from 1. All users of the semaphore must give the same number.
    // Text, and optional, so that `semaphore ls` and `semaphore release NAME` get a hint.
    pub capacity: Option<String>,
    /// Number of permits to take.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub weight: u64,
    /// Options of the hold.
    #[command(flatten)]
    pub hold: HoldArgs,
}

/// Verbs of `elect`.
#[derive(Debug, Subcommand)]
pub enum ElectVerb {
    /// Become a candidate, and run a command while you are the leader.
    Run {
        /// Name of the election.
        name: String,
        /// What others see of the leader, such as its address [default: as for --metadata].
        value: Option<String>,
        /// Candidates with a higher priority are elected first.
        #[arg(long, default_value_t = 0)]
        priority: u32,
        /// Replace a leader that has a lower priority.
        #[arg(long)]
        preempt: bool,
        /// Become a candidate again when the command ends or the leadership is lost.
        #[arg(long)]
        again: bool,
        /// Options of the hold.
        #[command(flatten)]
        hold: HoldArgs,
    },
    /// Print the leader; exit code 3 if there is none.
    #[command(visible_aliases = ["get", "show"])]
    Leader {
        /// Name of the election.
        name: String,
    },
    /// Print the leader each time it changes, until interrupted.
    #[command(visible_alias = "watch")]
    Observe {
        /// Name of the election.
        name: String,
    },
    /// List the elections, or the leader and the candidates of one.
    ///
    /// To remove a leader or a candidate, pass its claim to `oarlock lock revoke NAME CLAIM`.
    #[command(visible_alias = "list")]
    Ls {
        /// Name of the election.
        name: Option<String>,
    },
}
