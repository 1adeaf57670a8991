//! Flags of `work`, which lists unfinished work.

use super::atomic::DatabasesArgs;
use super::call_outcome::CallOutcomeArgs;
use clap::{Args, Subcommand, ValueEnum};
use http::StatusCode;
use std::str::FromStr;

/// Arguments of `work`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct WorkArgs {
    /// The databases to look at, and the application.
    #[command(flatten)]
    pub databases: DatabasesArgs,
    /// Services and shims that do not use the default root.
    #[command(flatten)]
    pub roots: WorkRootsArgs,
    /// List only what is in this state. May be repeated.
    #[arg(long = "state", value_name = "STATE")]
    pub states: Vec<WorkState>,
    /// A verb, if the work is not just listed.
    #[command(subcommand)]
    pub verb: Option<WorkVerb>,
}

/// Roots of services and shims whose keys are not below the default prefix.
#[derive(Debug, Args)]
pub struct WorkRootsArgs {
    /// A service whose keys are not below /replicated/NAME, and its root. May be repeated.
    #[arg(long = "service-root", global = true, value_name = "NAME=ROOT")]
    pub services: Vec<NamedRoot>,
    /// A shim whose keys are not below /shims/NAME, and its root. May be repeated.
    #[arg(long = "shim-root", global = true, value_name = "NAME=ROOT")]
    pub shims: Vec<NamedRoot>,
}

/// An argument of `--service-root` or `--shim-root`.
#[derive(Clone, Debug)]
pub struct NamedRoot {
    /// Name of the service or shim.
    pub name: String,
    /// Prefix of its keys.
    pub root: String,
}

impl FromStr for NamedRoot {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('=').filter(|(name, root)| !name.is_empty() && !root.is_empty());
        let (name, root) = parts.ok_or("write NAME=ROOT, such as shop=/team/shop")?;
        Ok(Self { name: name.to_owned(), root: root.to_owned() })
    }
}

/// State of unfinished work, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum WorkState {
    /// A call whose outcome is unknown. An operator must settle it.
    Unknown,
    /// Waits until an operator fixes the cause, and then for `oarlock work retry`.
    SetAside,
    /// Being retried, so far without success.
    Failing,
    /// A transaction that holds locks in databases until it is decided everywhere.
    InDoubt,
    /// A prepared transaction of another program, which holds locks. Oarlock never touches it.
    Foreign,
    /// In progress, or waiting for its turn.
    Open,
}

/// Verbs of `work`.
#[derive(Debug, Subcommand)]
pub enum WorkVerb {
    /// Record the outcome of a call in the state `unknown`, so that its caller gets a response.
    ///
    /// Check the called service's data first. A request that waits for the call then continues.
    Settle(SettleWorkArgs),
    /// Try a request or message again that was set aside.
    ///
    /// Correct the cause first: deploy a handler that fits the request, or let the receiver accept the message.
    ///
    /// A request that release 0.5 began may then continue on a higher version of its handler. Check first that the call
    /// after its last recorded one was not made, or is the same in that version.
    Retry {
        /// The request or message, as `oarlock work` lists it.
        #[arg(required_unless_present = "all")]
        work: Option<String>,
        /// All that were set aside.
        #[arg(long, conflicts_with = "work")]
        all: bool,
    },
    /// Fail a request with an error, so that the next request for its key can begin.
    End {
        /// The request, as `oarlock work` lists it.
        work: String,
        /// The error message for the client.
        #[arg(long, value_name = "TEXT")]
        error: String,
        /// The status of the reply, from 400 to 599.
        #[arg(long, default_value = "500")]
        status: StatusCode,
    },
}

/// Arguments of `work settle`.
#[derive(Debug, Args)]
pub struct SettleWorkArgs {
    /// The call, or the request that waits for it, as `oarlock work` lists it.
    pub work: String,
    /// The outcome of the call.
    #[command(flatten)]
    pub outcome: CallOutcomeArgs,
}
