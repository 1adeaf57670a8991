//! Command-line arguments: all verbs here, and the flags of each group of verbs in a file of its own.

mod archive;
mod atomic;
mod auth;
mod call_outcome;
mod certs;
mod check_tls;
mod cluster;
mod connection;
mod doctor;
mod etcd;
mod examples;
mod help;
mod hints;
mod journal;
mod key_file;
mod kv;
mod limits;
mod lock;
mod login;
mod monitor;
mod name;
mod names;
mod once;
mod outbox;
mod plan;
mod pool;
mod quota;
mod recipes;
mod render;
mod restore;
mod runbook;
mod service;
mod session;
mod settings_file;
mod shim;
mod site;
mod tls;
mod work;
mod znode;
mod zookeeper;

#[cfg(feature = "server")]
pub use archive::ArchiveRunArgs;
pub use archive::ArchiveVerb;
pub use atomic::AtomicArgs;
#[cfg(feature = "atomic")]
pub use atomic::{AtomicVerb, DatabasesArgs, ForceArgs, ResourceArg};
pub use auth::{AuthVerb, KindArg, NewPassword, PermissionTarget};
pub use call_outcome::CallOutcomeArgs;
pub use certs::{CertsMakeArgs, CertsVerb, MemberHosts};
pub use check_tls::CheckTlsArgs;
pub use cluster::{
    CompactArgs, DevArgs, InviteArgs, MemberVerb, MoveLeaderArgs, ReplaceArgs, RestoreArgs, SalvageArgs,
    SnapshotVerb, StatusArgs, UpgradeArgs, UpgradeVerb,
};
pub use connection::{ChildVariable, SettingsFileArgs};
pub use doctor::DoctorArgs;
pub use etcd::EtcdVerb;
#[cfg(feature = "server")]
pub use etcd::{EtcdServerArgs, EtcdSwitchArgs};
pub use examples::EXAMPLES;
pub use journal::JournalVerb;
#[cfg(feature = "atomic")]
pub use journal::{JournalCheckArgs, JournalFileArgs};
pub use key_file::{ExportArgs, ImportArgs};
pub use kv::{AddArgs, CasArgs, DeleteArgs, GetArgs, HistoryArgs, LsArgs, PutArgs, TxnArgs, WatchArgs};
pub use limits::CommandLimits;
pub use lock::{AcquireArgs, ElectVerb, HoldArgs, LockArgs, LockRunArgs, LockVerb, SemaphoreArgs};
pub use login::{LoginArgs, ask_secretly, login_hint, typed_password_variable};
pub use monitor::MonitorVerb;
pub use name::NameVerb;
pub use names::{KeyArg, check_empty_names};
pub use once::{OnceArgs, OverlapPolicy};
pub use outbox::{OutboxArgs, WhenRefusedArg};
#[cfg(feature = "atomic")]
pub use outbox::{OutboxVerb, RelayArgs};
pub use plan::{ClusterPlanArgs, MembersChangeArgs};
pub use pool::{PoolDrainArgs, PoolJoinArgs, PoolPlanArgs, PoolVerb};
pub use quota::{QuotaKind, QuotaOfArgs, QuotaVerb, SetQuotaArgs};
pub use recipes::{BarrierEnterArgs, BarrierVerb, QueueRunArgs, QueueVerb};
pub use render::RenderArgs;
pub use restore::PrefixRestoreArgs;
pub use runbook::{RunbookRunArgs, RunbookStatusArgs, RunbookVerb};
pub use service::{AgentArgs, RegisterArgs, ResolveArgs, ServiceVerb};
pub use session::{EphemeralArgs, SessionVerb};
pub use settings_file::{ClientSettingsFile, ClusterSettings, load_settings, user_settings_path};
pub use shim::{ShimArgs, ShimRunArgs, ShimSettleArgs, ShimTlsArgs, ShimVerb, listen};
pub use site::{FailoverArgs, LostArgs, SiteVerb};
pub use tls::TlsArgs;
pub use work::{NamedRoot, SettleWorkArgs, WorkArgs, WorkRootsArgs, WorkState, WorkVerb};
pub use znode::{ZnodeArgs, ZnodeHistoryArgs, ZnodeRestoreArgs, ZnodeVerb};
pub use zookeeper::ZooKeeperVerb;
#[cfg(feature = "server")]
pub use zookeeper::{ZooKeeperFilesArgs, ZooKeeperSettingsArgs};

use crate::error::CommandError;
use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use oarlock_bench::BenchArgs;
use oarlock_client::{Client, ClientBuilder};
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const ENDPOINTS_VARIABLE: &str = "OARLOCK_ENDPOINTS";

/// The command line of Oarlock, a coordination service.
#[derive(Debug, Parser)]
#[command(name = "oarlock", version)]
pub struct Arguments {
    /// Options that all verbs take.
    #[command(flatten)]
    pub common: CommonArgs,
    /// The verb with its arguments.
    #[command(subcommand)]
    pub verb: Verb,
}

/// Options that all verbs take.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct CommonArgs {
    /// Client URLs of the cluster's members, with commas or spaces between them. Default: those of the settings
    /// file, or else 127.0.0.1:2379.
    #[arg(
        long,
        short,
        global = true,
        hide_short_help = true,
        env = ENDPOINTS_VARIABLE,
        value_delimiter = ','
    )]
    pub endpoints: Vec<String>,
    /// The output format.
    #[arg(long, short, global = true, hide_short_help = true, value_enum, default_value_t = OutputFormat::Text)]
    pub output: OutputFormat,
    /// Timeout for each operation, including retries.
    #[arg(long, global = true, hide_short_help = true, default_value = "10s", value_parser = crate::text::time)]
    pub timeout: Duration,
    /// With several sites: how long transactions, replicated services and shims wait until a step survives the loss
    /// of a site. 0 turns that off.
    #[arg(
        long,
        global = true,
        hide_short_help = true,
        value_name = "TIME",
        default_value = "1s",
        env = "OARLOCK_COVERED_WAIT",
        value_parser = crate::text::time
    )]
    pub covered_wait: Duration,
    /// File that remembers the members, so that an agent, relay or shim finds them when it restarts while its endpoints
    /// are down.
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", env = "OARLOCK_MEMBERS_FILE")]
    pub members_file: Option<std::path::PathBuf>,
    /// The settings file and its context.
    #[command(flatten)]
    pub settings: SettingsFileArgs,
    /// The caller's login.
    #[command(flatten)]
    pub login: LoginArgs,
    /// TLS settings.
    #[command(flatten)]
    pub tls: TlsArgs,
}

/// Format of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Text and tables for people.
    #[value(alias = "table")]
    Text,
    /// JSON. A list is an array or one object on each line, depending on the command.
    ///
    /// Keys and values are in `…_base64` too when they are not UTF-8. An error goes to standard error. It has a
    /// `kind`, a `message` and the `exit_code`, and `reason` if the cluster gave one.
    Json,
    /// JSON Lines: like json, but every list has one object on each line, and an empty list has no line.
    Jsonl,
    /// Like jsonl, but each object is a YAML document.
    Yaml,
}

impl CommonArgs {
    /// True if results are printed for programs: as JSON, or as YAML that is made from it.
    pub fn is_json(&self) -> bool {
        self.output != OutputFormat::Text
    }

    /// Connects to the cluster.
    pub async fn connect(&self) -> Result<Client, CommandError> {
        let builder = self.builder()?;
        let begun = Instant::now();
        let client = builder.connect(self.endpoints.clone()).await?;
        // Connecting takes at most half of the timeout; the operations get what is left of it.
        Ok(client.with_deadline(self.timeout.saturating_sub(begun.elapsed())))
    }

    /// Settings for a client of the cluster that is not connected yet.
    pub fn builder(&self) -> Result<ClientBuilder, CommandError> {
        let builder = Client::builder().deadline(self.timeout).covered_wait(self.covered_wait);
        let builder = match &self.members_file {
            Some(path) => builder.members_file(path),
            None => builder,
        };
        let builder = match self.settings.lineage() {
            Some(lineage) => builder.lineage(lineage),
            None => builder,
        };
        let builder = match self.tls.tls()? {
            Some(tls) => builder.tls(tls),
            None => builder,
        };
        Ok(match self.login.credentials()? {
            Some(credentials) => builder.credentials(credentials),
            None => builder,
        })
    }
}

/// All verbs.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Set a key.
    Put(PutArgs),
    /// Read a key.
    Get(GetArgs),
    /// Delete a key, or all keys with a prefix.
    #[command(visible_alias = "del")]
    Delete(DeleteArgs),
    /// List keys with their values.
    #[command(visible_aliases = ["list", "range"])]
    Ls(LsArgs),
    /// Set a key only if it has not changed since a revision (compare and swap).
    Cas(CasArgs),
    /// Add to a number in a key.
    Add(AddArgs),
    /// Run a transaction from a file or standard input.
    Txn(TxnArgs),
    /// Print the changes of keys as they happen.
    Watch(WatchArgs),
    /// Keep a file in step with keys, services and leaders.
    Render(RenderArgs),
    /// Write the keys below a prefix to standard output, as JSON.
    ///
    /// The keys are of one revision, sorted, and one on each line. Keys with a session or a time to live are left out.
    Export(ExportArgs),
    /// Write the keys of a file into the cluster.
    ///
    /// Checks the whole file first, and prints each key that it changes. Keys with a session or a time to live are
    /// never changed. The writes are not one transaction: if the command stops, repeat it.
    Import(ImportArgs),
    /// Show how keys changed, when, and who changed them.
    ///
    /// This works only for keys, and not for znodes.
    History(HistoryArgs),
    /// Undo changes: put the keys below a prefix back to an earlier time.
    ///
    /// Shows what would change, and asks. Other clients can write meanwhile; a key that changes after it was shown
    /// is listed and left alone. Keys of sessions are never restored. To restore a whole cluster from a backup, use
    /// `oarlock snapshot restore`.
    ///
    /// This works only for keys. To get znodes back, restore the whole cluster to an earlier time.
    Restore(PrefixRestoreArgs),
    /// Open, list, inspect and close sessions (leases).
    #[command(subcommand)]
    Session(SessionVerb),
    /// Keep a key while a command runs.
    Ephemeral(EphemeralArgs),
    /// Hold a lock while a command runs, or inspect locks.
    Lock(LockArgs),
    /// Run a job, such as a cron job, once for all hosts that start it.
    Once(OnceArgs),
    /// Hold part of a semaphore while a command runs.
    Semaphore(SemaphoreArgs),
    /// Run a command as the elected leader, or show the leader.
    #[command(subcommand)]
    Elect(ElectVerb),
    /// Create, inspect, change and join pools of shards.
    #[command(subcommand)]
    Pool(PoolVerb),
    /// Register and discover services, and override their health.
    #[command(subcommand)]
    Service(ServiceVerb),
    /// Point the traffic of a service at one site, or at a responder that answers 503.
    #[command(subcommand)]
    Name(NameVerb),
    /// Register and check the services of a machine, and decide transactions for its programs.
    Agent(AgentArgs),
    /// Inspect and repair transactions over several databases.
    Atomic(AtomicArgs),
    /// Relay the messages of a transactional outbox to a broker.
    Outbox(OutboxArgs),
    /// Compare databases that exchange messages, and repair them after a failover.
    #[command(subcommand)]
    Journal(JournalVerb),
    /// List and settle unfinished calls, messages and transactions.
    Work(WorkArgs),
    /// Run a proxy for an HTTP service, so that no call to it is executed twice.
    Shim(Box<ShimArgs>),
    /// Add, process and inspect the items of work queues.
    #[command(subcommand)]
    Queue(QueueVerb),
    /// Make processes wait for each other.
    #[command(subcommand)]
    Barrier(BarrierVerb),
    /// Show the status of each member.
    Status(StatusArgs),
    /// Say what is wrong with the cluster, or soon will be.
    ///
    /// Ends with exit code 4 if a finding is worse than advice. Needs the role `operator`, but no majority.
    Doctor(DoctorArgs),
    /// List, invite, add, replace, remove and promote members.
    #[command(subcommand)]
    Member(MemberVerb),
    /// Show the sites of the cluster, switch over to another one, or fail over.
    #[command(subcommand)]
    Site(SiteVerb),
    /// Show the health of each site, and the recovery runs that rules propose.
    #[command(subcommand)]
    Monitor(MonitorVerb),
    /// Run a whole failover from a file: sites, databases and traffic.
    #[command(subcommand)]
    Runbook(RunbookVerb),
    /// Show the progress of a rolling upgrade.
    ///
    /// Hold the upgrade if you want to be able to roll back.
    Upgrade(UpgradeArgs),
    /// Manage users, roles and permissions.
    #[command(subcommand)]
    Auth(AuthVerb),
    /// Limit the keys below a prefix, a subtree of znodes, or the sessions of a user.
    #[command(subcommand)]
    Quota(QuotaVerb),
    /// Create, inspect and revoke TLS certificates. Needs no cluster.
    #[command(subcommand)]
    Certs(CertsVerb),
    /// Write the certificates and settings for a cluster with TLS, and keep them up to date.
    ///
    /// The directory gets an archive for each member, a settings file for each user, the script roles.sh, and ca.key,
    /// which you must keep secret and never copy to a member. Each run renews all certificates in it that expire within
    /// 30 days. `oarlock-setup` applies an archive on its machine; the script apply.sh does that over ssh.
    /// The script restore.sh restores the cluster from a backup.
    ///
    /// With --member, it plans a new cluster, and connects to nothing. Your own settings file gets a context. If the
    /// file has no other cluster, oarlock then connects to this one, and no longer to 127.0.0.1.
    ///
    /// Without --member, it asks the running cluster for its members, and updates the endpoints of that context.
    /// It also pins the cluster's lineage in the users' settings. From then on, the archives found no new cluster.
    Plan(ClusterPlanArgs),
    /// Hand leadership to another member.
    MoveLeader(MoveLeaderArgs),
    /// Delete old revisions from the history.
    Compact(CompactArgs),
    /// Save, check and restore backups.
    #[command(subcommand)]
    Snapshot(SnapshotVerb),
    /// Archive every change continuously, for point-in-time recovery.
    #[command(subcommand)]
    Archive(ArchiveVerb),
    /// Move the data of etcd to Oarlock, also while it runs, and back.
    #[command(subcommand)]
    Etcd(EtcdVerb),
    /// Move the data and settings of a ZooKeeper ensemble to Oarlock, verify the result, and move back.
    #[command(subcommand)]
    Zookeeper(ZooKeeperVerb),
    /// List, read, export and restore the znodes of ZooKeeper's clients.
    #[command(subcommand)]
    Znode(ZnodeVerb),
    /// Benchmark a running cluster.
    Bench(BenchArgs),
    /// Run a temporary cluster of three members in this process.
    Dev(DevArgs),
    /// Print the version of this program.
    Version,
    /// Print the completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

/// The whole command line as clap describes it, with examples.
pub fn command() -> clap::Command {
    help::with_overview(examples::add_to(Arguments::command()))
}

/// Parses the command line of this process. `Err` has the exit code; everything has been printed by then.
pub fn parse_command_line() -> Result<Arguments, ExitCode> {
    let words: Vec<OsString> = std::env::args_os().collect();
    let read = parse_words(command, &words).and_then(|matches| {
        for warning in check_empty_names(&Arguments::command(), &matches)? {
            crate::output::warn_early(&warning);
        }
        let mut arguments =
            Arguments::from_arg_matches(&matches).map_err(|error| error.format(&mut command()))?;
        arguments.common.settings.note_flags(&matches);
        Ok(arguments)
    });
    read.map_err(|error| {
        if error.use_stderr() && wants_json() {
            return CommandError::Usage(message_of(&error)).report(true);
        }
        error.exit()
    })
}

/// Parses `words`. If the verb is missing, the error lists the verbs. If a word is unknown, it says what may
/// be meant.
fn parse_words<W: Clone + Into<OsString>>(
    command: impl Fn() -> clap::Command,
    words: &[W],
) -> Result<ArgMatches, clap::Error> {
    let read = |command: clap::Command| command.try_get_matches_from(words.iter().cloned());
    let error = match read(command()) {
        // Clap counts a variable that is set as a typed flag: it shows it in the usage line, and lists no verbs.
        Err(error) if error.use_stderr() => read(without_variables(command())).err().unwrap_or(error),
        read => return read,
    };
    let words: Vec<OsString> = words.iter().cloned().map(Into::into).collect();
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some(topic) = help::topic(&words)
    {
        return Err(topic);
    }
    Err(hints::improve(error, &command(), &words))
}

/// The command without environment variables that are set. The help lists the others, so they stay.
fn without_variables(command: clap::Command) -> clap::Command {
    let is_set = |arg: &clap::Arg| arg.get_env().is_some_and(|name| std::env::var_os(name).is_some());
    let plain = |arg: clap::Arg| if is_set(&arg) { arg.env(Resettable::Reset) } else { arg };
    command.mut_args(plain).mut_subcommands(without_variables)
}

/// True if this process is asked for JSON, even if its other arguments cannot be parsed.
pub fn wants_json() -> bool {
    let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    asks_for_json(&words.collect::<Vec<_>>())
}

fn asks_for_json(words: &[String]) -> bool {
    // Words behind `--` belong to the command that is run.
    let own: Vec<&str> = words.iter().map(String::as_str).take_while(|word| *word != "--").collect();
    own.iter().enumerate().any(|(at, word)| {
        let given = word.strip_prefix("--output").or_else(|| word.strip_prefix("-o"));
        given.is_some_and(|value| {
            let format = match value.trim_start_matches('=') {
                "" => own.get(at + 1).copied().unwrap_or_default(),
                value => value,
            };
            ["json", "jsonl", "yaml"].contains(&format)
        })
    })
}

/// The message of clap on one line, without the usage that follows it.
fn message_of(error: &clap::Error) -> String {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return "the command is not complete; --help says what can follow".to_owned();
    }
    let text = error.render().to_string();
    let sentence = text.split("\n\nUsage:").next().unwrap_or_default();
    let sentence = sentence.split("\n\nFor more information").next().unwrap_or_default();
    let words: Vec<&str> = sentence.trim_start_matches("error:").split_whitespace().collect();
    words.join(" ")
}

/// Prints the completions of a shell.
pub fn print_completions(shell: clap_complete::Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "oarlock", &mut script);
    if shell == clap_complete::Shell::Bash {
        script.extend(include_bytes!("complete_keys.bash"));
    }
    crate::output::write(format_args!("{}", String::from_utf8_lossy(&script)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        command().debug_assert();
    }

    #[test]
    fn json_is_asked_for_in_every_way_that_the_flag_has() {
        let asks = |line: &str| asks_for_json(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        for line in ["get -o json", "-ojson get", "-o=json x", "get --output json", "--output=json get /a"] {
            assert!(asks(line), "{line}");
        }
        for line in ["get /a", "get -o text", "lock a -- curl -o json", "get json", "get /a -o"] {
            assert!(!asks(line), "{line}");
        }
    }

    #[test]
    fn what_is_not_understood_is_told_in_a_sentence() {
        let of = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            message_of(&parse_words(command, &words).expect_err(line))
        };
        assert_eq!(of("oarlock xyzzy /a"), "unrecognized subcommand 'xyzzy'");
        let missing = of("oarlock get");
        assert!(missing.contains("<KEY>") && !missing.contains("Usage"), "{missing}");
        assert!(of("oarlock session").contains("--help"));
    }

    #[test]
    fn a_usage_line_does_not_demand_what_a_variable_gives() {
        let set = || without_variables(command()).mut_arg("endpoints", |arg| arg.env("PATH"));
        for words in [&["oarlock", "get"][..], &["oarlock", "put", "k"], &["oarlock", "get", "k", "--x"]] {
            let message = parse_words(set, words).expect_err("it is wrong").to_string();
            assert!(message.contains("Usage: ") && !message.contains("--endpoints"), "{message}");
        }
    }

    #[test]
    fn the_verbs_are_shown_whatever_variables_are_set() {
        let plain = || without_variables(command());
        let set = || plain().mut_arg("endpoints", |arg| arg.env("PATH"));
        for words in [&["oarlock"][..], &["oarlock", "session"], &["oarlock", "atomic"]] {
            let message = parse_words(set, words).expect_err("it is not complete").to_string();
            let heading = if words.len() == 1 { "\nCoordinate:\n" } else { "\nCommands:\n" };
            assert!(message.contains(heading), "{message}");
            assert_eq!(message, parse_words(plain, words).expect_err("it is not complete").to_string());
        }
    }
}
