//! Settings of a member, read once when it starts and validated there. The rest of the server gets them by value.
//!
//! A flag has priority over the environment, the environment over the settings file, and the file over the default. The
//! names are the same in all three: `--data-dir`, `OARLOCK_DATA_DIR`, `data-dir = "..."`. etcd's variables, its
//! settings file and its flags are accepted, too, even flags that have no effect here. etcd ignores its variables when
//! it has a settings file; here they count for settings that the file leaves out.

mod addresses;
mod audit;
mod auth;
mod cluster;
mod compaction;
mod dns;
mod emulation;
mod etcd_flags;
mod file;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod in_effect;
mod join_token;
mod joiner;
mod memory;
mod memory_limit;
mod recovery;
mod setting_lines;
mod setting_sources;
mod settings;
mod tls;
mod tuning;
mod units;
mod url;
mod web;
mod zookeeper;
mod zookeeper_access;
mod zookeeper_logins;

pub use self::addresses::Addresses;
pub use self::audit::Auditing;
pub use self::auth::{Authentication, JwtOptions, TokenKind};
pub use self::cluster::{ClusterStart, Founders, founders};
pub use self::compaction::AutoCompaction;
pub use self::dns::Dns;
pub use self::emulation::{Emulation, EtcdVersion};
pub use self::join_token::{JoinSecret, JoinToken, sha256};
pub use self::joiner::{Joiner, SecretSource};
pub use self::memory::MemoryPlan;
pub use self::memory_limit::MemoryLimit;
pub use self::recovery::RecoverySettings;
pub use self::setting_lines::SettingLines;
pub use self::settings::Settings;
pub use self::tls::{CertificatePair, ConnectionTls, ServedCertificate, TlsRestrictions, TlsSettings};
pub use self::tuning::{LogFormat, Logging, ResourceLimits, ThreadLayout, Timing};
pub use self::url::{Url, texts};
pub use self::web::{ConsoleMode, IpNetwork, Names, Web};
pub use self::zookeeper::ZooKeeperSettings;
pub use self::zookeeper_access::{KerberosSettings, ZooKeeperAccess};

use self::setting_sources::expand_home;
use clap::{CommandFactory, Parser};
use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// Allowed values of `--scrub-interval`.
const SCRUB_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(365 * 24);

/// An error in the settings, or a request for help or the version.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The command line is invalid, or requests help or the version.
    #[error(transparent)]
    CommandLine(#[from] clap::Error),
    /// The settings file cannot be read.
    #[error("cannot read --config-file {path}: {source}")]
    File {
        /// Path of the file.
        path: PathBuf,
        /// Error of the system.
        source: std::io::Error,
    },
    /// The settings file has a syntax error.
    #[error("--config-file {path}: {what}")]
    Syntax {
        /// Path of the file.
        path: PathBuf,
        /// Description of the error, with its position.
        what: String,
    },
    /// A setting cannot be accepted from the source that has it.
    #[error("{what}")]
    Given {
        /// Name and source of the setting, the problem, and what to do.
        what: String,
    },
    /// A setting has an invalid value.
    #[error("--{setting} {what}")]
    Bad {
        /// Name of the setting, without dashes.
        setting: &'static str,
        /// The problem, and what a valid value looks like.
        what: String,
    },
}

impl ConfigError {
    fn bad(setting: &'static str, what: String) -> Self {
        Self::Bad { setting, what }
    }
}

/// The command line.
#[derive(Parser, Debug)]
#[command(
    name = "oarlockd",
    version,
    about = "A member of an Oarlock cluster",
    after_help = "Every setting has a variable: --data-dir is OARLOCK_DATA_DIR.\nA flag wins over the environment, \
        and the environment over the file. Where none of them says anything, etcd's variable counts, ETCD_DATA_DIR.\n\
        Sizes and times may have units: 8GiB, 500ms, 5m.",
    max_term_width = 100
)]
struct CommandLine {
    /// Settings under the same names, in TOML or as etcd's file in YAML
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// Check the settings and the files that they name, print the settings, and exit without starting: with 0 if all
    /// is well. Also: --dry-run
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    settings: Settings,
}

/// Returns the description of all settings for clap, with their environment variables.
pub fn command() -> clap::Command {
    CommandLine::command().mut_args(|setting| {
        match setting.get_long().filter(|long| *long != "check").map(setting_sources::variable) {
            Some(name) => setting.env(name),
            None => setting,
        }
    })
}

/// Validated settings of a member.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of this member.
    pub name: String,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Addresses on which the member listens, and those that it advertises.
    pub addresses: Addresses,
    /// Way in which the member founds or joins a cluster while its data directory is empty.
    pub start: ClusterStart,
    /// The file of `--join-token-file`, if it does not exist and `--initial-cluster` counts instead.
    pub missing_invitation: Option<PathBuf>,
    /// At the first start, wait until all founding members answer.
    pub wait_for_all_members: bool,
    /// Continue as the only member of a new cluster, with the data of this member.
    pub force_new_cluster: bool,
    /// Choices for that recovery.
    pub recovery: RecoverySettings,
    /// Hosts whose certificates are admitted for members that this one does not know yet.
    pub admitted_hosts: Vec<String>,
    /// Intervals of heartbeats and elections.
    pub timing: Timing,
    /// Limits on memory, disk space, requests and connections.
    pub bounds: ResourceLimits,
    /// Memory limit as it was found at the start.
    pub memory_limit: MemoryLimit,
    /// Parts of the memory limit.
    pub memory: MemoryPlan,
    /// Automatic compaction of the history.
    pub compaction: AutoCompaction,
    /// A shortage of space may shorten the retention.
    pub may_compact_early: bool,
    /// Pause between two checks of all stored data.
    pub scrub_interval: Duration,
    /// Authentication of clients: tokens and password hashing.
    pub authentication: Authentication,
    /// Version and limits that clients of the etcd API see.
    pub emulation: Emulation,
    /// DNS server for service discovery.
    pub dns: Dns,
    /// Ports for ZooKeeper's clients.
    pub zookeeper: ZooKeeperSettings,
    /// Rules for web pages and proxies that connect to the member.
    pub web: Web,
    /// TLS for connections with clients and between members.
    pub tls: TlsSettings,
    /// Number of threads: one, or several.
    pub arrangement: ThreadLayout,
    /// Level and format of log lines.
    pub logging: Logging,
    /// Audit log, if one is configured.
    pub auditing: Option<Auditing>,
    /// Remarks about the settings for the operator, one sentence each.
    pub remarks: Vec<String>,
    /// Places of the settings in the settings file, for error messages.
    pub lines: SettingLines,
    /// The settings that were given and count, each as a line with its source. Secrets are left out.
    pub in_effect: Vec<String>,
    /// Only check the settings, and do not start.
    pub only_check: bool,
}

impl Config {
    /// Returns the names and quoted values of the settings from the settings file, without secrets.
    pub fn file_settings(&self) -> impl Iterator<Item = (String, String)> {
        self.in_effect.iter().filter_map(|line| in_effect::file_setting(line))
    }

    /// Returns the absolute path of the data directory, for commands in messages.
    pub fn shown_data_dir(&self) -> String {
        std::path::absolute(&self.data_dir).as_ref().unwrap_or(&self.data_dir).display().to_string()
    }

    /// Reads the settings from the command line (program name first), the environment and the settings file.
    ///
    /// # Errors
    /// Returns the first problem, with what to do about it.
    pub fn load(
        args: impl IntoIterator<Item = OsString>,
        has_member: fn(&Path) -> bool,
    ) -> Result<Self, ConfigError> {
        Self::read(args, std::env::vars_os(), has_member)
    }

    fn read(
        args: impl IntoIterator<Item = OsString>,
        variables: impl Iterator<Item = (OsString, OsString)>,
        has_member: fn(&Path) -> bool,
    ) -> Result<Self, ConfigError> {
        let names = setting_sources::SettingNames::new();
        // `--check` is no setting: in a file or a variable, it would keep a member from ever starting.
        let is_check =
            |word: &OsString| matches!(word.to_str(), Some("--check" | "-check" | "--dry-run" | "-dry-run"));
        let (checks, args): (Vec<_>, Vec<_>) = args.into_iter().skip(1).partition(is_check);
        let line = names.parse_command_line(args.into_iter())?;
        let (mut all, mut given, mut remarks) = names.read_environment(variables);
        given.extend(line);
        let mut files = all.iter().chain(&given).filter(|one| one.name == "config-file");
        if let Some(file) = files.next_back().map(|one| one.value.clone()) {
            all.extend(file::read(expand_home(&file)?)?);
        }
        all.extend(given);
        let lines = SettingLines::of(&all, &names);
        let parsed = names.read(all)?;
        let mut config = Self::from_settings(parsed.settings, has_member).map_err(|error| {
            lines.locate(&error.to_string()).map_or(error, |what| ConfigError::Given { what })
        })?;
        config.lines = lines;
        config.in_effect = parsed.in_effect;
        config.only_check = !checks.is_empty();
        remarks.extend(parsed.remarks);
        config.remarks.splice(0..0, remarks);
        Ok(config)
    }

    /// Validates settings and adds defaults. `has_member` returns whether a data directory already belongs to a member,
    /// as `oarlock_node::storage::data_dir::DataDir::has_member` does.
    ///
    /// # Errors
    /// Returns the first setting that cannot be used.
    pub fn from_settings(mut settings: Settings, has_member: fn(&Path) -> bool) -> Result<Self, ConfigError> {
        let missing_invitation = JoinToken::take_missing_file(&mut settings)?;
        let token = JoinToken::read_and_apply(&mut settings)?;
        let name = member_name(&settings)?;
        let mut remarks = settings.without_effect();
        let addresses = Addresses::from_settings(&settings, &name, &mut remarks)?;
        let data_dir = settings.data_dir.clone().unwrap_or_else(|| format!("{name}.oarlock"));
        let data_dir = expand_home(&data_dir)?;

        let start = match token {
            Ok(None) => ClusterStart::from_settings(&settings, &name, &addresses.advertise_peer),
            Ok(Some(token)) => ClusterStart::invited(&settings, token),
            Err(error) => Err(error),
        };
        let start = match start {
            // The settings are meant for a member without data, and may be outdated since.
            Err(error) if has_member(&data_dir) => {
                let has_moved = cluster::has_moved_to_tls(&settings, &name, &addresses.advertise_peer);
                if missing_invitation.is_none() && !has_moved {
                    remarks.push(format!("{error}. It is passed over, since this member has its data"));
                }
                ClusterStart::AlreadyStarted
            }
            Err(error) => return Err(cluster::without_invitation(error, missing_invitation.as_deref())),
            // Nobody could tell this member that it ran before, and that its cluster has grown since.
            Ok(ClusterStart::New { members, .. })
                if members.len() == 1 && missing_invitation.is_some() && !has_member(&data_dir) =>
            {
                let what = "names this member alone, so it could start a second cluster after losing its data. To start a new cluster, leave out --join-token-file";
                let error = ConfigError::bad("initial-cluster", what.into());
                return Err(cluster::without_invitation(error, missing_invitation.as_deref()));
            }
            Ok(start) => start,
        };

        let memory_limit = MemoryLimit::find(settings.memory_limit_bytes);
        let mut memory = MemoryPlan::from_settings(&settings, &memory_limit, &mut remarks)?;
        let bounds = ResourceLimits::from_settings(&settings, &memory, &mut remarks)?;
        let zookeeper = ZooKeeperSettings::from_settings(&settings, &addresses, &mut remarks)?;
        memory.fit_request(bounds.request_bytes.max(zookeeper.max_request_bytes));
        let tls = TlsSettings::from_settings(&settings, &addresses, &mut remarks)?;
        Ok(Self {
            data_dir,
            start,
            missing_invitation,
            wait_for_all_members: settings.wait_for_all_members.unwrap_or(false),
            force_new_cluster: settings.force_new_cluster.unwrap_or(false),
            recovery: RecoverySettings::from_settings(&settings)?,
            admitted_hosts: setting_sources::split_list(&settings.admit_peer),
            timing: Timing::from_settings(&settings)?,
            bounds,
            memory_limit,
            memory,
            compaction: AutoCompaction::from_settings(&settings)?,
            may_compact_early: settings.early_compaction.unwrap_or(true),
            scrub_interval: scrub_interval(&settings)?,
            authentication: Authentication::from_settings(&settings)?,
            emulation: Emulation::from_settings(&settings)?,
            dns: Dns::from_settings(&settings)?,
            zookeeper,
            web: Web::from_settings(&settings)?,
            tls,
            arrangement: ThreadLayout::from_settings(&settings)?,
            logging: Logging::from_settings(&settings)?,
            auditing: Auditing::from_settings(&settings)?,
            remarks,
            lines: SettingLines::default(),
            in_effect: Vec::new(),
            only_check: false,
            addresses,
            name,
        })
    }
}

fn scrub_interval(settings: &Settings) -> Result<Duration, ConfigError> {
    let text = settings.scrub_interval.as_deref().unwrap_or("24h");
    let interval = humantime::parse_duration(text).ok().filter(|time| SCRUB_INTERVALS.contains(time));
    interval.ok_or_else(|| {
        ConfigError::bad("scrub-interval", format!("is {text:?}; write a time from 10s to 365d, such as 24h"))
    })
}

fn member_name(settings: &Settings) -> Result<String, ConfigError> {
    let name = settings.name.clone().unwrap_or_else(|| "default".into());
    if name.is_empty() || name.contains(['=', ',']) {
        return Err(ConfigError::bad(
            "name",
            format!("is {name:?}; it must not be empty nor contain = or ,"),
        ));
    }
    Ok(name)
}

#[cfg(test)]
mod tests;
