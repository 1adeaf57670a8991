//! Interface of a replica to everything except handlers and Oarlock: called services, random numbers, tasks, and
//! reports for operators.

use crate::call::CallId;
use crate::message::{Request, Response};
use async_trait::async_trait;
use futures::future::BoxFuture;
use std::time::Duration;

/// Runtime of a replica. A process may die between any two calls, and other processes may act in the meantime.
#[async_trait]
pub(crate) trait ReplicaRuntime: Send + Sync {
    /// Returns a random number that cannot be guessed.
    fn random(&self) -> u64;

    /// Returns the time since the replica has started. Unlike the time of day, it never jumps.
    fn uptime(&self) -> Duration;

    /// Waits before another attempt. Pauses grow with the number of attempts.
    async fn pause(&self, attempt: u32);

    /// Finds out whether there is a shim at the address of a service that is configured with one. A service without a
    /// shim is not affected. An error says why this is still unknown.
    async fn has_shim(&self, backend: &str) -> Result<bool, String>;

    /// Sends a call once.
    async fn call(&self, call: OutgoingCall) -> SendOutcome;

    /// Acknowledges all responses to the request of this call, so that the shim can delete them. Does not wait.
    fn acknowledge(&self, backend: &str, call: CallId);

    /// Starts a task, which runs until it returns or the process ends.
    fn spawn(&self, work: BoxFuture<'static, ()>);

    /// Reports a problem to the operators of the service.
    fn report(&self, what: String);
}

/// Call that is sent to a service.
#[derive(Clone, Debug)]
pub(crate) struct OutgoingCall {
    pub(crate) backend: String,
    pub(crate) id: CallId,
    /// True if a shim forwards the call. Otherwise the service gets the call's name as an `Idempotency-Key`.
    pub(crate) has_shim: bool,
    /// Epoch of the owner that calls; `None` for a replica that votes.
    pub(crate) epoch: Option<u64>,
    /// Digest of everything that the call depends on, from a replica that votes.
    pub(crate) digest: Option<String>,
    pub(crate) request: Request,
}

/// Outcome of an attempt to call a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SendOutcome {
    /// The backend has responded.
    Answered(Response),
    /// Final: the backend may have executed the call, and this cannot be found out.
    Unknown(String),
    /// Final: the backend has executed the call, but its response is too large to be stored.
    TooLarge(String),
    /// Final: the backend has not executed the call, and will not.
    Refused(String),
    /// The backend has not executed the call, because of a mistake that an operator can correct, either in the settings
    /// or in the handler.
    Misconfigured(String),
    /// A shim has refused the call: the request is completed, or the epoch is over.
    Late(String),
    /// A shim has refused the call: it was made with another content before.
    Differs(String),
    /// The connection was refused, so no byte of the call has left.
    Unreached(String),
    /// The call has no response, and may have reached the backend.
    Broken(String),
}
