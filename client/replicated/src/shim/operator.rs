//! Interface for operators of a shim: lists calls without a response, with the reason of each, and settles them.

use super::core::{CallFinding, SettleResult};
use super::records::{CallName, OpenRecord, SHIMS, ShimKeys, StoredReply};
use super::session_keeper::SessionKeeper;
use crate::operator::{key_text, names_below};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode};
use oarlock_client::{Client, Error, compare, op, prefix};
use oarlock_steps::time_of_micros;
use std::collections::BTreeSet;
use std::time::SystemTime;
use thiserror::Error as ThisError;

/// Lists, settles and clears calls.
pub struct Operator {
    client: Client,
    place: ShimKeys,
}

/// Call with an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// Name of the call, for [`Operator::settle`] and [`Operator::clear`].
    pub id: String,
    /// HTTP method.
    pub method: String,
    /// Path with its query.
    pub path: String,
    /// Time at which the call was forwarded or given up.
    pub at: SystemTime,
    /// Reason why the outcome is unknown.
    pub why: String,
}

/// Call that has no response yet, or never will have one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenCall {
    /// Name of the call, for [`Operator::settle`] and [`Operator::clear`].
    pub id: String,
    /// HTTP method.
    pub method: String,
    /// Path with its query.
    pub path: String,
    /// Time at which a shim first took the call.
    pub since: SystemTime,
    /// Time at which the call was last forwarded or given up.
    pub at: SystemTime,
    /// Reason why the call has no response.
    pub progress: CallProgress,
    /// True if a shim works on the call now.
    has_shim: bool,
    /// Revision at which the call was read.
    revision: u64,
}

/// Reason why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallProgress {
    /// A shim has forwarded the call, and waits for the response.
    UnderWay,
    /// The call was interrupted, for this reason, and will be sent again when its caller repeats it.
    Waiting(String),
    /// The outcome is unknown, for this reason. The call will not be sent again.
    Unknown(String),
}

/// Outcome of a call that an operator has found out, for example in the service's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The service has executed the call. If the call is repeated, the shim returns this response.
    Executed {
        /// HTTP status.
        status: StatusCode,
        /// Headers of the response.
        headers: Vec<(HeaderName, HeaderValue)>,
        /// Body of the response.
        body: Bytes,
    },
    /// The service has not executed the call, and will not. If the call is repeated, the shim forwards it.
    NotExecuted,
}

/// Effect of settling a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettleEffect {
    /// The outcome is stored, and applies when the call is repeated.
    Stored,
    /// No caller waits for the outcome any more, so the call was only removed from the list.
    Cleared,
}

/// Reason why a call was not settled.
#[derive(Debug, ThisError)]
pub enum SettleError {
    /// The call does not exist, or was deleted.
    #[error("there is no record of {0}; see `oarlock shim unknown`")]
    Missing(String),
    /// A shim may still find out the outcome itself.
    #[error(
        "{0} is under way, or was until a moment ago, and its shim may find out by itself; look again in a minute"
    )]
    UnderWay(String),
    /// The call has a response, which its caller may have received already.
    #[error("{id} has an answer already{}", status.map_or_else(String::new, |status| format!(", with status {status}")))]
    Answered {
        /// Name of the call.
        id: String,
        /// Status of that response; `None` if the caller has acknowledged it.
        status: Option<u16>,
    },
    /// The call has changed since it was listed.
    #[error("{0} has changed since you looked at it; look again")]
    Changed(String),
    /// Oarlock refuses or does not answer. If it does not answer, it is unknown whether the call was settled, so settle
    /// it again.
    #[error(transparent)]
    Oarlock(#[from] Error),
}

/// Returns the names of all shims below the default prefix that have records of calls.
///
/// # Errors
/// [`Error`] if Oarlock refuses or does not answer.
pub async fn names(client: &Client) -> Result<Vec<String>, Error> {
    names_below(client, SHIMS).await
}

impl Operator {
    /// Creates an operator for the shims with this name. `root` is needed if their keys are not below the default
    /// prefix.
    pub fn new(client: &Client, name: &str, root: Option<&str>) -> Self {
        let place = root.map_or_else(|| ShimKeys::of_shim(name), ShimKeys::new);
        Self { client: client.clone(), place }
    }

    /// Lists all calls without a response, including running ones, oldest first.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer.
    pub async fn open_calls(&self) -> Result<Vec<OpenCall>, Error> {
        // Read before the list of shims: a shim that starts in between has no old calls.
        let open = self.client.range(prefix(self.place.all_open())).all().await?;
        let shims = self.client.range(prefix(self.place.shims())).keys_only().all().await?;
        let shims: BTreeSet<String> = shims.records.iter().map(key_text).collect();
        let open = open.records.iter().filter_map(|record| {
            let id = self.place.name_of(&key_text(record))?.to_string();
            let OpenRecord { method, path, at, shim, why, since, waiting } =
                serde_json::from_slice(&record.value).ok()?;
            let has_shim = shims.contains(&shim);
            let progress = match (why.is_empty(), waiting.is_empty()) {
                (false, _) => CallProgress::Unknown(why),
                (true, false) => CallProgress::Waiting(waiting),
                (true, true) if has_shim => CallProgress::UnderWay,
                (true, true) => CallProgress::Unknown(LEFT.to_owned()),
            };
            let since = time_of_micros(if since == 0 { at } else { since });
            let revision = record.mod_revision;
            Some(OpenCall { id, method, path, since, at: time_of_micros(at), progress, has_shim, revision })
        });
        let mut open: Vec<OpenCall> = open.collect();
        open.sort_by_key(|call| (call.since, call.at));
        Ok(open)
    }

    /// Lists the calls with an unknown outcome, oldest first. Leaves out those that a shim is working on.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer.
    pub async fn unknown(&self) -> Result<Vec<Unknown>, Error> {
        let left = self.open_calls().await?.into_iter().filter(|call| !call.has_shim);
        let unknown = left.filter_map(|call| {
            let OpenCall { id, method, path, at, progress, .. } = call;
            let (CallProgress::Unknown(why) | CallProgress::Waiting(why)) = progress else { return None };
            Some(Unknown { id, method, path, at, why })
        });
        let mut unknown: Vec<Unknown> = unknown.collect();
        unknown.sort_by_key(|unknown| unknown.at);
        Ok(unknown)
    }

    /// Stores the outcome of a call whose outcome is unknown. If the call is repeated, the shim then returns the given
    /// response, or forwards the call again. An outcome that a shim itself has found out is not replaced. A call
    /// whose caller has gone on without the outcome is only removed from the list.
    ///
    /// # Errors
    /// [`SettleError`] if the call is running, has a response, or does not exist. Also fails if Oarlock refuses or does
    /// not answer.
    pub async fn settle(&self, id: &str, outcome: CallOutcome) -> Result<(), SettleError> {
        self.settle_with_effect(id, outcome).await.map(drop)
    }

    /// Settles a call like [`settle`](Self::settle), and returns whether a caller can still get the outcome.
    ///
    /// # Errors
    /// Same as for [`settle`](Self::settle).
    pub async fn settle_with_effect(
        &self,
        id: &str,
        outcome: CallOutcome,
    ) -> Result<SettleEffect, SettleError> {
        self.decide(id, None, outcome).await
    }

    /// Stores the outcome like [`settle`](Self::settle), but only if the call has not changed since it was listed. Use
    /// this if a person has investigated the call in between, because it may have been settled and sent again in the
    /// meantime.
    ///
    /// # Errors
    /// Same as for [`settle`](Self::settle). Also [`SettleError::Changed`].
    pub async fn settle_as_listed(&self, call: &OpenCall, outcome: CallOutcome) -> Result<(), SettleError> {
        self.decide(&call.id, Some(call.revision), outcome).await.map(drop)
    }

    async fn decide(
        &self,
        id: &str,
        seen: Option<u64>,
        outcome: CallOutcome,
    ) -> Result<SettleEffect, SettleError> {
        let name: CallName = id.parse().map_err(|message| Error::Invalid { message })?;
        let outcome = match outcome {
            CallOutcome::NotExecuted => CallFinding::NotExecuted,
            CallOutcome::Executed { status, headers, body } => {
                let text = |value: &HeaderValue| value.as_bytes().iter().copied().map(char::from).collect();
                let headers = headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect();
                CallFinding::Executed(StoredReply { status: status.as_u16(), headers, body })
            }
        };
        let protocol = SessionKeeper::new(self.client.clone(), self.place.clone()).protocol();
        let id = id.to_owned();
        match protocol.decide(&name, seen, &outcome).await? {
            SettleResult::Done => Ok(SettleEffect::Stored),
            SettleResult::Cleared => Ok(SettleEffect::Cleared),
            SettleResult::Missing => Err(SettleError::Missing(id)),
            SettleResult::UnderWay => Err(SettleError::UnderWay(id)),
            SettleResult::Answered(status) => Err(SettleError::Answered { id, status }),
            SettleResult::Changed => Err(SettleError::Changed(id)),
        }
    }

    /// Removes a call from the list. If the call is repeated, the shim still responds that the outcome is unknown.
    /// Returns `false` if the call is not listed.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer, or if this is not the id of a call.
    pub async fn clear(&self, id: &str) -> Result<bool, Error> {
        let name: CallName = id.parse().map_err(|message| Error::Invalid { message })?;
        if !self.unknown().await?.iter().any(|unknown| unknown.id == id) {
            return Ok(false);
        }
        let open = self.place.open(&name);
        let is_there = compare::version(open.clone()).gt(0_u64);
        Ok(self.client.txn().when(is_there).then(op::delete(open)).await?.succeeded)
    }
}

/// Reason that is shown for a call whose shim has ended.
const LEFT: &str = "the shim that forwarded it has ended or given up, and nobody has sent the call again";
