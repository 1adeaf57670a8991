//! Writes of which a call may send several copies: their deadline, and what their errors prove. [`CallAttempts`] has
//! the rules.

use crate::client::Client;
use crate::error::{Error, Result, wire_error};
use crate::milliseconds::whole_ms;
use crate::rpc::{CallConnection, ResponseFuture};
use oarlock_proto::call_attempts::CallAttempts;
use oarlock_proto::v1;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use tonic::Status;

/// Message of a write that is not sent again. Its status is that of an invalid request, which ends the call.
const CLUSTER_CHANGED: &str =
    "the client has moved to another cluster, and an earlier attempt may have happened";

/// The log time that a member last reported, and when. It is zero in a cluster that has none yet.
#[derive(Default)]
pub(crate) struct KnownLogTime(Mutex<Option<(u64, Instant)>>);

impl KnownLogTime {
    /// Records the log time in the response to a write. The member has just applied the write, so its time is current.
    /// It may be lower than the estimate, because log time stands still while there is no leader.
    fn set(&self, log_time_ms: u64) {
        *lock(&self.0) = Some((log_time_ms, Instant::now()));
    }

    /// Records the log time of a member that may be behind, unless a time is known.
    pub(crate) fn set_first(&self, log_time_ms: u64) {
        let mut known = lock(&self.0);
        if known.is_none_or(|(known_ms, _)| known_ms == 0) {
            *known = Some((log_time_ms, Instant::now()));
        }
    }

    fn is_known(&self) -> bool {
        lock(&self.0).is_some()
    }

    fn estimate_ms(&self) -> Option<u64> {
        let (log_time_ms, received) = lock(&self.0).filter(|(log_time_ms, _)| *log_time_ms != 0)?;
        Some(log_time_ms.saturating_add(whole_ms(received.elapsed())))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A call that may send several copies of its write.
#[derive(Clone)]
pub(crate) struct RepeatedWrite {
    /// The client that makes the call, with the time that is left for it.
    pub(crate) client: Client,
    attempts: Arc<Mutex<CallAttempts>>,
    is_named: bool,
    /// Value of [`ClusterEpoch::origins`](crate::endpoints::ClusterEpoch::origins) at the latest copy.
    origins: Arc<AtomicU32>,
}

impl RepeatedWrite {
    /// Begins a write with or without an idempotency key. A client that has not heard the log time yet asks for it.
    ///
    /// # Errors
    /// No member answers. The write was not sent.
    pub(crate) async fn begin(client: &Client, is_named: bool) -> Result<Self> {
        let is_needed =
            is_named && client.inner.options.retries && !client.inner.endpoints.log_time.is_known();
        let client = if is_needed { Box::pin(ask_for_log_time(client)).await? } else { client.clone() };
        Ok(Self { client, attempts: Arc::default(), is_named, origins: Arc::default() })
    }

    /// Sends one copy. `send` gets the connection and the copy's deadline.
    pub(crate) fn send_copy<T: Send + 'static>(
        &self,
        connection: CallConnection,
        send: impl FnOnce(CallConnection, u64) -> ResponseFuture<T>,
    ) -> ResponseFuture<T> {
        // The new cluster may lack the outcome of an earlier copy, although the write has happened.
        let origins = connection.channel.epoch.origins;
        if self.origins.load(Relaxed) != origins && lock(&self.attempts).may_have_effect() {
            return Box::pin(std::future::ready(Err(Status::invalid_argument(CLUSTER_CHANGED))));
        }
        self.origins.store(origins, Relaxed);

        let log_time_ms = if self.is_named { self.log_time().estimate_ms() } else { None };
        let not_after_ms = lock(&self.attempts).begin_copy(log_time_ms, whole_ms(connection.time_left));
        let sent = send(connection, not_after_ms);
        let write = self.clone();
        Box::pin(async move { sent.await.inspect_err(|status| write.note_failure(status)) })
    }

    fn note_failure(&self, status: &Status) {
        if Error::from_status(status).had_no_effect() {
            lock(&self.attempts).copy_refused();
        }
        if let Some(error) = wire_error(status).filter(|error| error.log_time_ms != 0) {
            self.log_time().set(error.log_time_ms);
        }
    }

    /// Returns the result of the call, after that of its last copy.
    pub(crate) fn end<T>(&self, result: Result<T>, header: fn(&T) -> Option<&v1::Header>) -> Result<T> {
        let response = result.map_err(|error| self.final_error(error))?;
        if let Some(header) = header(&response) {
            self.log_time().set(header.log_time_ms);
        }
        Ok(response)
    }

    fn final_error(&self, error: Error) -> Error {
        if matches!(&error, Error::Invalid { message } if message == CLUSTER_CHANGED) {
            return Error::Unknown { message: CLUSTER_CHANGED.to_owned() };
        }
        let is_outcome = self.is_named && error.is_stored_rejection();
        if is_outcome || !error.had_no_effect() || !lock(&self.attempts).may_have_effect() {
            return error;
        }
        let reason = error.code().map_or("INVALID_ARGUMENT", |code| code.as_str_name());
        Error::Unknown {
            message: format!(
                "an attempt got no outcome, and a later one failed with {reason}; it may have happened"
            ),
        }
    }

    fn log_time(&self) -> &KnownLogTime {
        &self.client.inner.endpoints.log_time
    }
}

/// Asks a member for the log time. Returns a client with the rest of the call's time.
async fn ask_for_log_time(client: &Client) -> Result<Client> {
    let begun = Instant::now();
    match client.serializable_members().await {
        Err(error @ Error::NotProposed { .. }) => return Err(error),
        Err(Error::Unknown { .. }) => return Err(crate::calls::not_sent("no member answers")),
        // The write itself tells best why this caller is refused.
        Ok(_) | Err(_) => {}
    }
    Ok(client.with_deadline(client.inner.options.deadline.saturating_sub(begun.elapsed())))
}

impl Client {
    /// Makes a call for a write that may be sent again if it has an idempotency key. `send` gets the deadline.
    pub(crate) async fn named_write<T: Send + 'static>(
        &self,
        is_named: bool,
        send: impl Fn(CallConnection, u64) -> ResponseFuture<T> + Sync,
        header: fn(&T) -> Option<&v1::Header>,
    ) -> Result<T> {
        let write = RepeatedWrite::begin(self, is_named).await?;
        let result = write.client.call(is_named, |connection| write.send_copy(connection, &send)).await;
        write.end(result, header)
    }

    /// Makes a call for a write without a name whose repetition does no harm.
    pub(crate) async fn idempotent_write<T: Send + 'static>(
        &self,
        send: impl Fn(CallConnection) -> ResponseFuture<T> + Sync,
    ) -> Result<T> {
        let write = RepeatedWrite::begin(self, false).await?;
        let send_copy = |connection| write.send_copy(connection, |connection, _| send(connection));
        write.end(self.call(true, send_copy).await, |_| None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use prost::Message;
    use std::time::Duration;
    use tonic::metadata::BinaryMetadataValue;
    use v1::{Certainty, ErrorCode};

    /// The ways in which a copy can fail; `None` if it has no answer yet.
    const ANSWERS: [Option<(ErrorCode, Certainty)>; 5] = [
        None,
        Some((ErrorCode::TimedOut, Certainty::Unknown)),
        Some((ErrorCode::NoLeader, Certainty::NotProposed)),
        Some((ErrorCode::PermissionDenied, Certainty::Rejected)),
        Some((ErrorCode::KeyExists, Certainty::Rejected)),
    ];

    fn status(error: v1::Error) -> Status {
        let mut status = Status::unknown("");
        status
            .metadata_mut()
            .insert_bin("oarlock-error-bin", BinaryMetadataValue::from_bytes(&error.encode_to_vec()));
        status
    }

    async fn write(is_named: bool) -> RepeatedWrite {
        let client = Client::builder().connect_lazy(["a:1"]).expect("a URL");
        client.inner.endpoints.log_time.set_first(1_000);
        RepeatedWrite::begin(&client, is_named).await.expect("the time is known")
    }

    /// Sends a copy that gets this answer. Returns its deadline and its error.
    fn send(write: &RepeatedWrite, answer: Option<v1::Error>) -> (u64, Option<Error>) {
        let channel = tonic::transport::Endpoint::from_static("http://a:1").connect_lazy();
        let channel = crate::endpoints::MemberChannel::unchecked(channel, "http://a:1");
        let connection = CallConnection { channel, login: None, time_left: Duration::from_secs(10) };
        let mut deadline = 0;
        let sent = write.send_copy::<()>(connection, |_, not_after_ms| {
            deadline = not_after_ms;
            answer.map_or(futures::future::pending().boxed(), |error| async { Err(status(error)) }.boxed())
        });
        (
            deadline,
            sent.now_or_never().and_then(|answer| answer.err()).map(|status| Error::from_status(&status)),
        )
    }

    fn error((code, certainty): (ErrorCode, Certainty)) -> v1::Error {
        v1::Error { code: code.into(), certainty: certainty.into(), ..v1::Error::default() }
    }

    #[tokio::test]
    async fn nothing_was_done_only_if_every_copy_was_refused_or_the_outcome_is_stored() {
        for (number, is_named) in (0..125).flat_map(|number| [(number, true), (number, false)]) {
            let answers = [number % 5, number / 5 % 5, number / 25].map(|place| ANSWERS[place]);
            let write = write(is_named).await;
            let errors: Vec<Error> =
                answers.iter().filter_map(|answer| send(&write, answer.map(error)).1).collect();
            let are_all_refused = answers.iter().all(|answer| !ANSWERS[..2].contains(answer));
            for last in errors {
                let is_outcome = is_named && last.code() == Some(ErrorCode::KeyExists);
                assert_eq!(
                    write.final_error(last).had_no_effect(),
                    are_all_refused || is_outcome,
                    "{answers:?}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_follows_the_log_time_also_backwards() {
        let write = write(true).await;
        tokio::time::advance(Duration::from_secs(100)).await;
        let passed =
            v1::Error { log_time_ms: 2_000, ..error((ErrorCode::Unavailable, Certainty::NotProposed)) };
        assert_eq!(send(&write, Some(passed)).0, 101_000 + 15_000);
        assert_eq!(send(&write, None).0, 2_000 + 15_000);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(send(&write, None).0, 2_000 + 15_000, "the last copy may still arrive");
    }
}
