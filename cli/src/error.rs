//! Errors of commands, with their messages and exit codes.

use crate::args;
use oarlock_client::Error;
use oarlock_client::wire::ErrorCode;
use serde_json::{Value, json};
use std::process::ExitCode;
use thiserror::Error as ThisError;

/// An error that ends a command.
#[derive(Debug, ThisError)]
pub enum CommandError {
    /// An error of the cluster, or on the way to it.
    #[error("{0}")]
    Client(#[from] Error),
    /// An object that the command names does not exist.
    #[error("{0}")]
    NotFound(String),
    /// A condition did not hold.
    #[error("{0}")]
    ConditionFailed(String),
    /// The arguments make no sense.
    #[error("{0}")]
    Usage(String),
    /// A failure on this machine, such as that of a file, a pipe or a process.
    #[error("{0}")]
    Local(String),
    /// An error of a database, or of a transaction over several databases.
    #[cfg(feature = "atomic")]
    #[error("{0}")]
    Atomic(oarlock_atomic::Error),
    /// A benchmark failed.
    #[error("{0}")]
    Bench(#[from] oarlock_bench::BenchError),
}

/// The exit code of a command, or the error that ended it.
pub type ExitResult = Result<ExitCode, CommandError>;

impl CommandError {
    /// The exit code, as `docs/command-line.md` lists them, and its name in JSON. Neither ever changes.
    fn kind(&self) -> (u8, &'static str) {
        match self {
            Self::Usage(_) | Self::Client(Error::Invalid { .. }) => (2, "usage"),
            Self::Bench(refusal) if refusal.is_usage() => (2, "usage"),
            Self::NotFound(_) => (3, "not_found"),
            Self::ConditionFailed(_) => (4, "condition_failed"),
            Self::Client(Error::Rejected { .. }) => (5, "refused"),
            Self::Client(Error::NotProposed { .. }) => (6, "not_done"),
            Self::Client(Error::Unknown { .. }) => (7, "unknown"),
            Self::Client(Error::SessionLost { .. }) => (8, "session_lost"),
            Self::Client(Error::NotHeld { .. }) => (8, "not_held"),
            Self::Local(_) | Self::Bench(_) => (1, "local"),
            #[cfg(feature = "atomic")]
            Self::Atomic(error) => kind_of(error),
        }
    }

    /// Prints the message on standard error, as JSON if results are printed so. Returns the exit code.
    pub fn report(&self, is_json: bool) -> ExitCode {
        if is_json {
            eprintln!("{}", self.as_json());
        } else {
            eprintln!("oarlock: {}", self.message());
        }
        ExitCode::from(self.kind().0)
    }

    fn message(&self) -> String {
        // The library's text advises a new session. Here the loss may be that of a lock alone, and oarlock ends.
        if let Self::Client(Error::SessionLost { session, cause }) = self {
            return format!("session {session} has lost what it held: {cause}");
        }
        format!("{self}{}", args::login_hint(self))
    }

    fn as_json(&self) -> Value {
        let (code, kind) = self.kind();
        let mut document = json!({ "kind": kind, "message": self.message(), "exit_code": code });
        let reason = match self {
            Self::Client(error) if error.is_wrong_cluster() => Some("WRONG_CLUSTER"),
            Self::Client(error) => error
                .code()
                .filter(|code| *code != ErrorCode::ErrorUnspecified)
                .map(|code| code.as_str_name()),
            _ => None,
        };
        if let Some(reason) = reason {
            document["reason"] = json!(reason);
        }
        document
    }

    /// Creates the error for a failed operation on a file. `what` is the operation, such as `read`.
    pub fn local(what: &str, path: &std::path::Path, error: impl std::fmt::Display) -> Self {
        Self::Local(format!("cannot {what} {}: {error}", path.display()))
    }
}

#[cfg(feature = "atomic")]
fn kind_of(error: &oarlock_atomic::Error) -> (u8, &'static str) {
    use oarlock_atomic::Error;
    match error {
        Error::Invalid { .. } => (2, "usage"),
        Error::Resource(oarlock_atomic::Failure::Refused { .. }) | Error::OtherCluster { .. } => {
            (5, "refused")
        }
        Error::Oarlock(_) | Error::NotReady { .. } => (6, "not_done"),
        Error::Resource(oarlock_atomic::Failure::Unreachable { .. }) => (7, "unknown"),
    }
}

/// Errors of Oarlock itself keep their exit codes and hints, whichever verb they end.
#[cfg(feature = "atomic")]
impl From<oarlock_atomic::Error> for CommandError {
    fn from(error: oarlock_atomic::Error) -> Self {
        match error {
            oarlock_atomic::Error::Oarlock(error) => Self::Client(error),
            other => Self::Atomic(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_read_what_went_wrong() {
        let message = "the token is not current".to_owned();
        let refused = Error::Rejected {
            code: ErrorCode::Fenced,
            message: message.clone(),
            oldest_revision: 0,
            object: None,
            pool: None,
        };
        let expected = json!({ "kind": "refused", "message": message, "exit_code": 5, "reason": "FENCED" });
        assert_eq!(CommandError::from(refused).as_json(), expected);
        let missing = CommandError::NotFound("/a is not there".into()).as_json();
        assert_eq!(missing, json!({ "kind": "not_found", "message": "/a is not there", "exit_code": 3 }));
    }
}
