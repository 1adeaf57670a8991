//! Format of a line in the audit log.

use super::names;
use crate::core::request::{Certainty, Refusal};
use oarlock_types::audit::AuditedNames;
use oarlock_types::auth::AuthRejection;
use oarlock_types::{Caller, Rejection, Revision};
use serde::Serialize;
use serde_json::Value;
use std::net::IpAddr;
use std::time::SystemTime;

/// Maximum length of a reason, in characters.
const REASON_CHARS_MAX: usize = 300;

/// An operation that was executed or attempted, with its caller and its outcome.
pub(super) struct AuditEvent {
    pub(super) who: Caller,
    /// Method with which the user has proved its identity, if any.
    pub(super) proof: Option<LoginMethod>,
    pub(super) address: Option<IpAddr>,
    pub(super) operation: &'static str,
    pub(super) names: AuditedNames,
    pub(super) outcome: AuditOutcome,
}

/// Method with which a user proves its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LoginMethod {
    Password,
    Token,
    Certificate,
    /// The client proved nothing: a setting of the server names the user.
    Setting,
}

impl LoginMethod {
    /// Method that a caller has used for its request.
    pub(super) fn of(who: &Caller) -> Option<Self> {
        match who {
            // The `Authenticator` uses this value for certificates, which are valid until their connection ends.
            Caller::User(principal) if principal.proven_at == u64::MAX => Some(Self::Certificate),
            Caller::User(principal) if principal.proven_at == Caller::PROVEN_BY_SETTING => {
                Some(Self::Setting)
            }
            Caller::User(_) => Some(Self::Token),
            Caller::Anonymous | Caller::Server => None,
        }
    }
}

/// Result of an operation.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum AuditOutcome {
    /// The operation was executed. Contains the revision of the state, or zero if that is unknown.
    Done(Revision),
    /// The operation was refused. Contains the reason.
    Refused(String),
    /// The operation was not executed, and could succeed later. Contains the reason.
    NotDone(String),
    /// The operation may have been executed. Contains the reason why this is unknown.
    Unknown(String),
}

impl AuditOutcome {
    /// Outcome of a request that failed.
    pub(super) fn of(refusal: &Refusal) -> Self {
        let reason = match refusal {
            // The line names the user and the object already.
            Refusal::Rejected(Rejection::Denied(_)) => AuthRejection::PermissionDenied.to_string(),
            other => other.to_string(),
        };
        match (refusal, refusal.certainty()) {
            (Refusal::Rejected(_), _) | (_, Certainty::Rejected) => Self::Refused(reason),
            (_, Certainty::NotProposed) => Self::NotDone(reason),
            (_, Certainty::Unknown) => Self::Unknown(reason),
        }
    }
}

/// An event of the audit log, with its time.
pub(super) struct AuditRecord {
    pub(super) time: SystemTime,
    pub(super) entry: AuditEvent,
}

/// Fields of a line, in the order in which they are written. Empty fields are left out.
#[derive(Default, Serialize)]
struct AuditLine<'a> {
    time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proof: Option<LoginMethod>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    operation: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    names: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lines: Option<u64>,
}

impl AuditLine<'_> {
    fn text(&self) -> String {
        // All values can be represented in JSON.
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }
}

impl AuditRecord {
    /// Returns the line, including the line end.
    pub(super) fn line(&self) -> String {
        let AuditEvent { who, proof, address, operation, names, outcome } = &self.entry;
        let (outcome, reason, revision) = match outcome {
            AuditOutcome::Done(revision) => {
                ("done", None, Some(revision.get()).filter(|revision| *revision > 0))
            }
            AuditOutcome::Refused(reason) => ("refused", Some(reason), None),
            AuditOutcome::NotDone(reason) => ("not_done", Some(reason), None),
            AuditOutcome::Unknown(reason) => ("unknown", Some(reason), None),
        };
        let line = AuditLine {
            time: stamp(self.time),
            user: who.name(),
            proof: *proof,
            address: address.map(|address| address.to_canonical().to_string()),
            operation,
            names: names::as_json(names),
            outcome: Some(outcome),
            reason: reason.map(|reason| reason.chars().take(REASON_CHARS_MAX).collect()),
            revision,
            lines: None,
        };
        line.text()
    }
}

/// Returns a line that reports the number of lost lines.
pub(super) fn lost(time: SystemTime, lines: u64) -> String {
    AuditLine { time: stamp(time), operation: "lines_lost", lines: Some(lines), ..AuditLine::default() }
        .text()
}

fn stamp(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}
