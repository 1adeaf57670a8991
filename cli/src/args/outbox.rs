//! Flags of `outbox`, for messages that are sent with a database's transactions.

use super::atomic::ResourceArg;
use clap::{Args, Subcommand, ValueEnum};
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `outbox`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct OutboxArgs {
    /// A database with an outbox, as NAME=URL. May be repeated. A NAME alone chooses from those that are known.
    ///
    /// URLs are postgres://USER@HOST/DATABASE, mariadb://USER@HOST/DATABASE, mysql://USER@HOST/DATABASE or sqlite:FILE.
    /// For the password, end them with ?password_file=FILE or ?password_env=VARIABLE. The variable OARLOCK_RESOURCES
    /// has a list of NAME=URL.
    #[arg(long = "resource", global = true, value_name = "NAME=URL")]
    pub resources: Vec<ResourceArg>,
    /// Read the databases from the agent's configuration file.
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The verb with its arguments.
    #[command(subcommand)]
    pub verb: OutboxVerb,
}

/// Verbs of `outbox`.
#[derive(Debug, Subcommand)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub enum OutboxVerb {
    /// Create the table oarlock_outbox where it is missing.
    Init,
    /// Check the setup of the databases, such as tables and privileges.
    Check,
    /// Send the messages to a broker, until interrupted. Of several relays for one database, one works at a time.
    Relay(RelayArgs),
    /// List unsent messages: those that wait, and those that were set aside, with the reason.
    #[command(visible_alias = "list")]
    Ls {
        /// Only messages that the broker has refused so far, or that were set aside.
        #[arg(long, conflicts_with = "aside")]
        failing: bool,
        /// Only messages that were set aside after too many attempts (dead letters).
        #[arg(long)]
        aside: bool,
        /// At most this many of each database.
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Retry messages that were set aside.
    #[command(visible_alias = "revive")]
    Retry {
        /// Their numbers, as `ls` shows them.
        #[arg(required_unless_present = "all", value_name = "NUMBER", allow_negative_numbers = true)]
        numbers: Vec<i64>,
        /// All that were set aside.
        #[arg(long, conflicts_with = "numbers")]
        all: bool,
    },
    /// Remove messages that were set aside. They are never sent.
    #[command(visible_alias = "rm")]
    Discard {
        /// Their numbers, as `ls` shows them.
        #[arg(required = true, value_name = "NUMBER", allow_negative_numbers = true)]
        numbers: Vec<i64>,
    },
}

/// Value of `--when-refused`, and of `when_refused` in the agent's file.
#[derive(Clone, Copy, Debug, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum WhenRefusedArg {
    /// They wait until it is sent or discarded.
    Hold,
    /// They are sent.
    Skip,
}

/// Arguments of `outbox relay`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct RelayArgs {
    /// The destination: amqp://USER@HOST/VHOST for RabbitMQ, http://HOST/PATH for a program that takes them by POST, or
    /// `oarlock` for queues of this cluster.
    ///
    /// amqps:// and https:// work, too. Default: the destination in the file of --config.
    #[arg(long, value_name = "URL")]
    pub to: Option<String>,
    /// RabbitMQ's exchange, with a message's topic as the routing key. Without it the topic is the name of a queue.
    #[arg(long)]
    pub exchange: Option<String>,
    /// A header of each request, as 'NAME: VALUE'. May be repeated. Others on this machine can see it; the agent's file
    /// hides it.
    #[arg(long = "header", value_name = "HEADER")]
    pub headers: Vec<String>,
    /// Number of attempts before a refused message is set aside. 20 attempts take about 15 minutes.
    #[arg(long, default_value_t = 20)]
    pub attempts: u32,
    /// What happens to later messages with the key of one that is set aside. Default: as the file of --config says, or
    /// else skip.
    #[arg(long, value_name = "ACTION")]
    pub when_refused: Option<WhenRefusedArg>,
    /// Keep sent messages in the table for this long, for `oarlock journal`. Default: as long as [journal] in the file
    /// of --config says, or else not at all.
    #[arg(long, value_name = "TIME", value_parser = crate::text::time)]
    pub keep: Option<Duration>,
    /// Timeout for the broker's response.
    #[arg(long, default_value = "30s", value_parser = crate::text::time)]
    pub patience: Duration,
    /// The election that chooses one of several relays. Without it, it follows from the database's address.
    #[arg(long)]
    pub election: Option<String>,
    /// The CA certificates to trust for the destination (PEM).
    #[arg(long, value_name = "FILE")]
    pub to_cacert: Option<PathBuf>,
    /// The client certificate for the destination (PEM).
    #[arg(long, value_name = "FILE", requires = "to_cert_key")]
    pub to_cert: Option<PathBuf>,
    /// Its private key (PEM).
    #[arg(long, value_name = "FILE", requires = "to_cert")]
    pub to_cert_key: Option<PathBuf>,
    /// Send the current messages, and exit.
    #[arg(long)]
    pub once: bool,
}
