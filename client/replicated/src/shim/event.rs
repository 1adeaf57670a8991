//! Events that a shim reports to operators.

use serde::Serialize;
use std::fmt::{self, Display, Formatter};

/// Event that operators should know about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "event")]
#[non_exhaustive]
pub enum Event {
    /// The outcome of a call is unknown. The call is listed until an operator clears it.
    Unknown {
        /// Name of the call.
        call: String,
        /// Reason why the outcome is unknown.
        why: String,
    },
    /// Replicas that should make the same call make different ones.
    Differ {
        /// Name of the call.
        call: String,
        /// Names of the replicas, grouped by the content of their calls.
        replicas: Vec<Vec<String>>,
    },
    /// Old records could not be checked or deleted. The shim will try again.
    Late {
        /// Reason of the failure.
        why: String,
    },
    /// Calls are refused until a setting or a permission is corrected. Reported once for each reason.
    Misconfigured {
        /// Setting that is wrong, and how to correct it.
        why: String,
    },
    /// A route is never used, because an earlier one matches all of its calls and handles them differently.
    HiddenRoute {
        /// Route that is never used.
        route: String,
        /// Route that is used instead.
        by: String,
    },
    /// The shim is stopping, and waits for running calls.
    Stopping {
        /// Number of running calls.
        calls: usize,
        /// Maximum time that the shim waits, in seconds.
        seconds: u64,
    },
    /// The shim stops before these calls have a response. Other shims with the same name find out their outcomes.
    Cut {
        /// Names of the calls.
        calls: Vec<String>,
    },
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { call, why } => write!(f, "{call}: nobody knows what came of it: {why}"),
            Self::Differ { call, replicas } => {
                let groups: Vec<String> = replicas.iter().map(|group| group.join(", ")).collect();
                write!(f, "{call}: replicas want different things: {}", groups.join(" | "))
            }
            Self::Late { why } => write!(f, "old calls are not looked after: {why}"),
            Self::Misconfigured { why } => write!(f, "calls are refused until somebody corrects this: {why}"),
            Self::HiddenRoute { route, by } => {
                write!(f, "the route `{route}` never counts, as `{by}` before it fits all its calls")
            }
            Self::Stopping { calls, seconds } => {
                write!(f, "stopping: waits up to {seconds} s for requests under way ({calls})")
            }
            Self::Cut { calls } => {
                write!(f, "stopped before these calls had an answer: {}", calls.join(", "))
            }
        }
    }
}
