//! Protocol of shims, without clocks, sockets and random numbers.
//!
//! Each procedure awaits nothing but its [`Environment`] and the called service, as the crate `oarlock-steps`
//! describes. So `tests` can stop a shim at every await.
//!
//! Files in reading order: `service` (the called service), `rules` (rules that tests leave out), `answer` (executes a
//! call), `settle` (stores a response, or gives a call up), `operator_outcome` (outcomes that operators enter),
//! `acknowledge`, `sweep` (calls that no caller repeats, and old records).

mod acknowledge;
mod answer;
mod operator_outcome;
pub(crate) mod rules;
pub(crate) mod service;
mod settle;
mod sweep;
#[cfg(test)]
mod tests;

pub(crate) use acknowledge::AcknowledgeResult;
pub(crate) use operator_outcome::{CallFinding, SettleResult};
pub(crate) use settle::too_large;
pub(crate) use sweep::SweepSettings;

use super::records::{CallAttempt, CallContent, CallName, ShimKeys, StoredReply};
use super::route::Repetition;
use crate::call::CallId;
use crate::core::age::AgeClock;
use crate::records::ServiceKeys;
use oarlock_steps::{Environment, KeyCondition};
use rules::ShimRule;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// Number of records that are read at a time. Smaller in tests, which have few records.
const PAGE: usize = if cfg!(test) { 2 } else { 200 };

/// Function that returns the key of this shim below `shims/`. The key is deleted with the shim's session.
pub(crate) type ShimKey = Box<dyn Fn() -> String + Send + Sync>;

/// Protocol for one shim.
pub(crate) struct ShimProtocol {
    pub(crate) environment: Arc<dyn Environment>,
    pub(crate) shim_key: ShimKey,
    pub(crate) place: ShimKeys,
    attempts: Mutex<OwnAttempts>,
    /// Time at which the last sweep began.
    swept: Mutex<Option<SystemTime>>,
    age_clock: AgeClock,
}

/// Attempts of this process.
#[derive(Default)]
struct OwnAttempts {
    last: u64,
    under_way: BTreeSet<u64>,
}

/// Attempt that is running until this value is dropped.
struct RunningAttempt<'a> {
    protocol: &'a ShimProtocol,
    attempt: CallAttempt,
}

/// Call that needs a response.
#[derive(Clone, Debug)]
pub(crate) struct ShimCall {
    pub(crate) name: CallName,
    pub(crate) content: CallContent,
    /// Request that the call belongs to, if a replicated service makes the call.
    pub(crate) origin: Option<CallOrigin>,
    pub(crate) repetition: Repetition,
    /// Time until which to wait for another copy's response, and for a backend that is busy with the call.
    pub(crate) until: SystemTime,
    /// Time for which a backend is queried that can return the outcome.
    pub(crate) ask_for: Duration,
}

/// Request of a replicated service that a call belongs to.
#[derive(Clone, Debug)]
pub(crate) struct CallOrigin {
    pub(crate) keys: ServiceKeys,
    pub(crate) call: CallId,
    /// Epoch of the owner that calls; `None` for a replica that votes.
    pub(crate) epoch: Option<u64>,
}

/// Response for a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallAnswer {
    Reply(StoredReply),
    /// Final: the outcome is unknown.
    Unknown(String),
    /// Final: this copy of the call is refused.
    Refused(CallRefusal),
    /// Temporary: there is no outcome yet, and the caller may repeat the call. Contains the backend's response, if that
    /// is the reason.
    Again(String, Option<StoredReply>),
    /// Temporary: the call was not sent because Oarlock does not answer. The caller may repeat it.
    Away(String),
}

/// Reason why a copy of a call is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallRefusal {
    /// The request is completed, or has recorded the response already.
    Closed,
    /// The caller does not own the key any more.
    Fenced,
    /// The caller has acknowledged the response.
    Acknowledged,
    /// The name of the call belongs to a call with different content, which this variant contains.
    Other(CallContent),
    /// The call was made by a different caller. Contains the name of the header that identifies callers.
    Caller(String),
}

impl ShimProtocol {
    pub(crate) fn new(environment: Arc<dyn Environment>, shim_key: ShimKey, place: ShimKeys) -> Self {
        Self {
            environment,
            shim_key,
            place,
            attempts: Mutex::default(),
            swept: Mutex::default(),
            age_clock: AgeClock::default(),
        }
    }

    fn begin_attempt(&self) -> RunningAttempt<'_> {
        let mut attempts = self.attempts();
        attempts.last += 1;
        let number = attempts.last;
        attempts.under_way.insert(number);
        RunningAttempt { protocol: self, attempt: CallAttempt { shim: (self.shim_key)(), number } }
    }

    /// Returns whether an attempt of this process has ended, so that no task works on its call.
    fn has_ended(&self, attempt: &CallAttempt) -> bool {
        attempt.shim == (self.shim_key)() && !self.attempts().under_way.contains(&attempt.number)
    }

    fn attempts(&self) -> std::sync::MutexGuard<'_, OwnAttempts> {
        // Nothing panics while this lock is held.
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for RunningAttempt<'_> {
    fn drop(&mut self) {
        self.protocol.attempts().under_way.remove(&self.attempt.number);
    }
}

impl CallOrigin {
    /// Returns the conditions for the call: the request is open, and its journal has no response to this call.
    fn conditions(&self) -> Vec<KeyCondition> {
        let Self { keys, call, .. } = self;
        let is_open = KeyCondition::Present(keys.request(&call.key, &call.request));
        let has_none = KeyCondition::Absent(keys.call(call));
        let guard = ShimRule::Guard.holds().then_some(is_open);
        guard
            .into_iter()
            .chain((ShimRule::Guard.holds() && ShimRule::Journal.holds()).then_some(has_none))
            .collect()
    }
}
