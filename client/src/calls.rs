//! Unary calls, which are retried at another member after a failure.
//!
//! If a member is silent, or does not respond for a long time, the call is also sent to the next member, and the first
//! response counts. That is only safe for repeatable calls. Other calls are sent to one member at a time, and first
//! make sure that it is alive. The module `hedging` asks a second member much sooner, for reads and writes of keys.
//!
//! The error of a call is that of its last attempt. A write that is repeated goes through `repeated_write`, which knows
//! what the other attempts may have done.

use crate::client::Client;
use crate::endpoints::EndpointConnection;
use crate::error::{Error, Result, wire_error};
use crate::liveness_probe::LivenessProbe;
use crate::rpc::CallConnection;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use oarlock_proto::v1;
use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status, Streaming};

/// Pause before a call is sent again.
const PAUSE: Duration = Duration::from_millis(50);
/// Time before a request is sent again during the pause after a failover or a recovery, which an operator may end early.
pub(crate) const PAUSED_RETRY: Duration = Duration::from_millis(250);
/// Divisor of a call's remaining time: after a third of it, the call is also sent to another member, because the first
/// one may be alive but cut off from the rest of the cluster.
const TRIES_PER_DEADLINE: u32 = 3;
/// Time limit of a long poll, with its retries.
const LONG_POLL_DEADLINE: Duration = Duration::from_secs(25);

/// Function that sends the request over a connection, and stores the response.
type SendRequest<'a> = dyn Fn(CallConnection) -> BoxFuture<'a, std::result::Result<(), Status>> + Sync + 'a;

/// Call with all its attempts.
struct RetriedCall<'a> {
    client: &'a Client,
    /// True if the request may be sent again after a lost response, or while another member may still answer.
    repeatable: bool,
    retries: bool,
    end: Instant,
    /// Notified when the next member should be asked, too.
    next: Notify,
}

/// The result of one attempt.
struct AttemptResult {
    outcome: Result<()>,
    /// True if the attempt took so long that another one was started.
    was_replaced: bool,
    /// False if no member could be reached.
    was_connected: bool,
}

impl<'a> RetriedCall<'a> {
    fn new(client: &'a Client, repeatable: bool) -> Self {
        let options = &client.inner.options;
        let end = Instant::now() + options.deadline;
        Self { client, repeatable, retries: options.retries, end, next: Notify::new() }
    }

    /// Runs until an attempt succeeds, a retry is pointless, or the time is over.
    async fn run(self, send: &SendRequest<'_>) -> Result<()> {
        let mut attempts = FuturesUnordered::new();
        attempts.push(self.attempt(send, Duration::ZERO));
        let mut refusal = None;
        loop {
            tokio::select! {
                Some(AttemptResult { outcome, was_replaced, was_connected }) = attempts.next() => {
                    let Err(error) = outcome else { return Ok(()) };
                    let is_refusal = matches!(error, Error::NotProposed { .. });
                    if !self.may_retry(&error) || Instant::now() + PAUSE >= self.end {
                        return Err(match refusal {
                            // The reason of a member that runs says more than that another one is down.
                            Some(earlier) if is_refusal && !was_connected => earlier,
                            _ => error,
                        });
                    }
                    if is_refusal && was_connected {
                        refusal = Some(error);
                    }
                    if !was_replaced {
                        // Jitter, so that the clients of a dead server do not reach the next one at the same
                        // time.
                        attempts.push(self.attempt(send, PAUSE.mul_f64(rand::random_range(0.5..1.5))));
                    }
                }
                () = self.next.notified() => attempts.push(self.attempt(send, Duration::ZERO)),
            }
        }
    }

    fn may_retry(&self, error: &Error) -> bool {
        let is_safe = self.repeatable || !matches!(error, Error::Unknown { .. });
        self.retries && is_safe && error.is_passing()
    }

    /// Sends the request to the member in use, after a pause.
    async fn attempt(&self, send: &SendRequest<'_>, pause: Duration) -> AttemptResult {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let mut was_replaced = false;
        let mut is_first = true;
        loop {
            let connection = match self.connect().await {
                Ok(connection) => connection,
                Err(error) => {
                    let was_connected = error.is_wrong_cluster();
                    return AttemptResult { outcome: Err(error), was_replaced, was_connected };
                }
            };
            let outcome = self.send(send, connection, &mut was_replaced).await;

            // A healthy cluster refuses one call when it gets its lineage. Not even a caller without retries must see that.
            if !std::mem::take(&mut is_first) || !outcome.as_ref().is_err_and(Error::is_wrong_cluster) {
                return AttemptResult { outcome, was_replaced, was_connected: true };
            }
        }
    }

    /// Returns the connection in use, or opens one to the next member.
    async fn connect(&self) -> Result<EndpointConnection> {
        let endpoints = &self.client.inner.endpoints;
        let connecting = endpoints.connection(endpoints.connect_timeout(self.time_left()));
        let connected = timeout_at(self.end, connecting).await;
        let begun = (self.end - self.client.inner.options.deadline).into_std();
        connected.unwrap_or_else(|_| {
            Err(endpoints.failure_since(begun).unwrap_or_else(|| not_sent("no connection in time")))
        })
    }

    async fn send(
        &self,
        send: &SendRequest<'_>,
        connection: EndpointConnection,
        was_replaced: &mut bool,
    ) -> Result<()> {
        let endpoints = &self.client.inner.endpoints;
        let (channel, generation) = (connection.channel.clone(), connection.generation);
        let login = self.client.inner.login.clone();
        let call = CallConnection { channel: channel.clone(), login, time_left: self.time_left() };
        self.client.update_members(&connection);
        let mut probe = LivenessProbe::new(channel, endpoints.silent.limit(self.time_left()));
        let must_probe = self.retries && !self.repeatable && !endpoints.has_just_responded(generation);
        if must_probe && probe.is_silent().await {
            endpoints.give_up_silent(generation);
            return Err(not_sent("a member gives no sign of life"));
        }
        if self.client.inner.options.makes_long_polls {
            probe.postpone(Duration::from_millis(call.wait_ms().into()));
        }
        let may_ask_another = self.retries && self.repeatable;
        let long = self.time_left() / TRIES_PER_DEADLINE;
        let response = timeout_at(self.end, send(call));
        tokio::pin!(response);
        let responded = tokio::select! {
            responded = &mut response => Some(responded),
            () = probe.silence(), if may_ask_another => {
                endpoints.give_up_silent(generation);
                None
            }
            // Another call has found out that the member is silent.
            () = endpoints.silent.wait_for(generation), if may_ask_another => None,
            () = tokio::time::sleep(long), if may_ask_another => {
                endpoints.give_up(generation);
                None
            }
        };
        let responded = match responded {
            Some(responded) => responded,
            None => {
                *was_replaced = true;
                self.next.notify_one();
                response.await
            }
        };

        let is_paused = matches!(&responded, Ok(Err(status)) if is_pause_refusal(status));
        let outcome = match responded {
            Ok(response) => response.map_err(|status| Error::from_status(&status)),
            Err(_late) => Err(too_late()),
        };
        match &outcome {
            // Every member would refuse the request, so the client stays with this one.
            Err(_) if is_paused => {
                if self.retries {
                    tokio::time::sleep(PAUSED_RETRY.min(self.time_left())).await;
                }
            }
            Err(error) if error.is_passing() => endpoints.give_up_after(generation, error),
            Ok(()) if !self.repeatable => endpoints.note_response(generation),
            Ok(()) | Err(_) => {}
        }
        if !*was_replaced {
            endpoints.silent.note_response();
        }
        outcome
    }

    fn time_left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }
}

impl Client {
    /// Repeats `attempt` until it succeeds, a retry is pointless, or the deadline passes. `repeatable` says
    /// whether the request may be sent again after a response was lost.
    pub(crate) async fn call<T, F, Fut>(&self, repeatable: bool, attempt: F) -> Result<T>
    where
        T: Send,
        F: Fn(CallConnection) -> Fut + Sync,
        Fut: Future<Output = std::result::Result<Response<T>, Status>> + Send,
    {
        let stored = Mutex::new(None);
        // Without a type parameter for the response, `RetriedCall` is compiled only once.
        let send = |connection| -> BoxFuture<'_, std::result::Result<(), Status>> {
            let (sent, stored) = (attempt(connection), &stored);
            Box::pin(async move {
                let response = sent.await?;
                *stored.lock().unwrap_or_else(PoisonError::into_inner) = Some(response.into_inner());
                Ok(())
            })
        };
        RetriedCall::new(self, repeatable).run(&send).await?;
        let response = stored.into_inner().unwrap_or_else(PoisonError::into_inner);
        Ok(response.expect("a successful attempt has stored its response"))
    }

    /// Returns a copy of the client whose calls have time for a whole [long poll](CallConnection::wait_ms).
    pub(crate) fn for_long_polls(&self) -> Self {
        let mut options = self.inner.options.clone().deadline(LONG_POLL_DEADLINE);
        options.makes_long_polls = true;
        self.with_options(options)
    }

    /// Returns the connection in use, for a stream.
    pub(crate) async fn connection_for_stream(&self) -> Result<EndpointConnection> {
        self.inner.endpoints.connection(self.inner.options.connect.timeout).await
    }

    /// Runs a stream over a connection until it ends, its member is found to be silent or slow, or the client moves to
    /// another cluster.
    pub(crate) async fn run_stream<T>(
        &self,
        connection: &EndpointConnection,
        stream: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let EndpointConnection { channel, generation, .. } = connection;
        let generation = *generation;
        let endpoints = &self.inner.endpoints;
        let outcome = tokio::select! {
            outcome = stream => outcome,
            never = self.keep_members_current(&channel.url) => match never {},
            () = endpoints.wait_for_move(channel.epoch) => Err(not_sent("the client has moved to another cluster")),
            () = endpoints.silent.wait_for(generation) => Err(silent()),
            () = endpoints.wait_until_left(generation) => {
                Err(Error::Unknown { message: "the member is slower than others".into() })
            }
        };
        if let Some(error) = outcome.as_ref().err().filter(|error| error.is_passing()) {
            endpoints.give_up_after(generation, error);
        }
        outcome
    }

    /// Waits until the member has opened a stream that was requested over this connection.
    pub(crate) async fn open_stream<T>(
        &self,
        connection: EndpointConnection,
        stream: impl Future<Output = std::result::Result<Response<Streaming<T>>, Status>>,
    ) -> Result<Streaming<T>> {
        let EndpointConnection { channel, generation, .. } = connection;
        let endpoints = &self.inner.endpoints;
        let mut probe = LivenessProbe::new(channel, endpoints.silent.limit(self.inner.options.deadline));
        tokio::select! {
            opened = stream => {
                endpoints.silent.note_response();
                opened.map(Response::into_inner).map_err(|status| Error::from_status(&status))
            }
            () = probe.silence() => {
                endpoints.give_up_silent(generation);
                Err(silent())
            }
        }
    }
}

fn is_pause_refusal(status: &Status) -> bool {
    wire_error(status).is_some_and(|error| error.pause_left_ms().is_some())
}

/// The error for a request that was sent, and has no response by the deadline.
pub(crate) fn too_late() -> Error {
    Error::Unknown { message: "no answer in time; it may have happened".into() }
}

fn silent() -> Error {
    Error::Unknown { message: "the member gives no sign of life".into() }
}

/// The error for a request that was never sent.
pub(crate) fn not_sent(what: &str) -> Error {
    let message = format!("{what}; nothing was done");
    Error::NotProposed { code: v1::ErrorCode::Unavailable, message }
}
