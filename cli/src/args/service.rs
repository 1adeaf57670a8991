//! Flags of `service` and `agent`.

use super::CheckTlsArgs;
use super::limits::CommandLimits;
use clap::{Args, Subcommand, ValueEnum};
use oarlock_client::registry::{Check, Health};
use std::path::PathBuf;
use std::time::Duration;

/// Verbs of `service`.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process makes one")]
pub enum ServiceVerb {
    /// Register an instance while a command runs, or until interrupted.
    Register(RegisterArgs),
    /// List the healthy instances of a service.
    #[command(visible_aliases = ["get", "show"])]
    Resolve(ResolveArgs),
    /// List the services.
    #[command(visible_alias = "list")]
    Ls,
    /// Print the instances of a service, and then each change.
    Watch {
        /// Name of the service.
        service: String,
        /// Stop after this many lines, including those for existing instances.
        #[arg(long)]
        count: Option<u64>,
    },
    /// Override the health of an instance, until you set it back to `passing`.
    ///
    /// The override cannot make the health better than the checks find it. It also counts as a report for a
    /// ttl check.
    Health {
        /// Name of the service.
        service: String,
        /// Name of the instance.
        instance: String,
        /// The new health.
        state: HealthArg,
        /// A reason that `oarlock service resolve --all` shows.
        #[arg(long, default_value = "an operator said so")]
        reason: String,
    },
    /// Remove an instance. Its process does not register it again.
    #[command(visible_aliases = ["rm", "delete"])]
    Deregister {
        /// Name of the service.
        service: String,
        /// Name of the instance.
        instance: String,
    },
}

/// Health of an instance.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum HealthArg {
    /// Healthy.
    Passing,
    /// Has a problem, but still gets requests.
    Warning,
    /// Finishes its work, and gets no new requests.
    Draining,
    /// Unhealthy; gets no requests.
    Critical,
}

impl From<HealthArg> for Health {
    fn from(state: HealthArg) -> Self {
        match state {
            HealthArg::Passing => Self::Passing,
            HealthArg::Warning => Self::Warning,
            HealthArg::Draining => Self::Draining,
            HealthArg::Critical => Self::Critical,
        }
    }
}

/// Arguments of `service register`.
#[derive(Debug, Args)]
pub struct RegisterArgs {
    /// Name of the service: letters a-z, digits and hyphens.
    pub service: String,
    /// Name of the instance, in the same form. It replaces an instance of this name.
    pub instance: String,
    /// IP address or host name for callers [default: this machine's address].
    ///
    /// The default is the address from which this machine reaches the cluster. It is 127.0.0.1 only if all
    /// members are on loopback.
    #[arg(long)]
    pub address: Option<String>,
    /// Port for callers.
    #[arg(long, default_value_t = 0)]
    pub port: u16,
    /// Availability zone or other failure domain of the instance.
    #[arg(long, default_value = "")]
    pub zone: String,
    /// Relative share of the requests. With 0, it is used only if there is no other.
    #[arg(long, default_value_t = 100)]
    pub weight: u32,
    /// A tag by which callers can filter instances. May be repeated.
    #[arg(long)]
    pub tag: Vec<String>,
    /// The target that the instance belongs to. It is usable only while `oarlock name point` has chosen that.
    #[arg(long)]
    pub target: Option<String>,
    /// Metadata for callers. May be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub meta: Vec<String>,
    /// A health check: http=URL, actuator=URL, tcp=HOST:PORT, grpc=URL, ttl=TIME, or command=WORDS for a shell.
    ///
    /// May be repeated; the worst result is the health of the instance.
    #[arg(long, value_name = "KIND=TARGET")]
    pub check: Vec<String>,
    /// Interval, timeout and thresholds of the checks.
    #[command(flatten)]
    pub timing: CheckTimingArgs,
    /// TLS settings of checks.
    #[command(flatten)]
    pub tls: CheckTlsArgs,
    /// Deregister the instance after it was critical for this long, until its checks pass.
    #[arg(long, value_parser = crate::text::time)]
    pub remove_after: Option<Duration>,
    /// Session timeout: the instance disappears this long after a crash.
    #[arg(long, default_value = "10s", value_parser = crate::text::time)]
    pub ttl: Duration,
    /// Time for finishing requests after an interrupt, before the command is stopped.
    #[arg(long, default_value = "2s", value_parser = crate::text::time)]
    pub drain: Duration,
    /// Time limits of the command.
    #[command(flatten)]
    pub limits: CommandLimits,
    /// The command; the instance is registered while it runs.
    ///
    /// When you stop oarlock, it drains the instance, sends SIGTERM to the command, waits for it, and
    /// deregisters the instance.
    #[arg(last = true)]
    pub command: Vec<String>,
}

/// Interval, timeout and thresholds of health checks.
#[derive(Clone, Debug, Args)]
pub struct CheckTimingArgs {
    /// Interval of the health checks.
    #[arg(long, default_value = "5s", value_parser = crate::text::time)]
    pub check_every: Duration,
    /// Timeout of one health check.
    #[arg(long, default_value = "1s", value_parser = crate::text::time)]
    pub check_timeout: Duration,
    /// Number of bad results in a row after which the health gets worse.
    #[arg(long, default_value_t = 2)]
    pub check_failures: u32,
    /// Number of good results in a row after which the health gets better.
    #[arg(long, default_value_t = 1)]
    pub check_successes: u32,
}

impl CheckTimingArgs {
    /// Applies these settings to a check.
    pub fn apply_to(&self, check: Check) -> Check {
        check
            .every(self.check_every)
            .timeout(self.check_timeout)
            .failures(self.check_failures)
            .successes(self.check_successes)
    }
}

/// Arguments of `service resolve`.
#[derive(Debug, Args)]
pub struct ResolveArgs {
    /// Name of the service.
    pub service: String,
    /// Prefer instances of this zone, as long as half of them are healthy.
    #[arg(long)]
    pub zone: Option<String>,
    /// List only instances with this tag. If repeated, they must have all tags.
    #[arg(long)]
    pub tag: Vec<String>,
    /// All instances, whatever their health, zone and tags.
    #[arg(long, conflicts_with_all = ["zone", "tag"])]
    pub all: bool,
}

/// Arguments of `agent`.
#[derive(Debug, Args)]
pub struct AgentArgs {
    /// The agent's configuration file, in TOML. See docs/agent.md.
    #[arg(long)]
    pub config: PathBuf,
    /// Check the configuration, print it without secrets, and stop.
    #[arg(long, visible_alias = "check")]
    pub dry_run: bool,
}
