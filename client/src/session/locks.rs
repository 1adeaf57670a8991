//! Operations and watches of locks and elections on a session's stream.

use super::task::{QueuedOperation, SessionCommand};
use super::watches::{MESSAGES_MAX, NewWatches, WatchMessage, WatchSubject};
use super::{Session, SessionInner};
use crate::error::{Error, Result};
use bytes::Bytes;
use oarlock_proto::v1::{self, client_op::Op, object_answer::Answer, object_op, server_item::Item};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, oneshot};

/// Bit that is set in the ids of watches, so that no other operation has the same id.
const WATCH: u64 = 1 << 58;
/// Time limit that the server gets for one attempt. The server then reports that it could not finish, and the operation
/// is repeated under the same sequence number.
pub(super) const ATTEMPT_MS: u32 = 2_500;

/// Watches of one or several locks, or of a pool, with a common queue. Dropping it ends the watches.
pub(crate) struct SessionWatch {
    shared: Arc<SessionInner>,
    group: u64,
    messages: mpsc::Receiver<WatchMessage>,
}

impl SessionWatch {
    /// Returns the next message; `None` if the watches were cut off, or the session is over.
    pub(crate) async fn next(&mut self) -> Option<WatchMessage> {
        self.messages.recv().await
    }
}

impl Drop for SessionWatch {
    fn drop(&mut self) {
        // If the queue is full, the session's task notices the dropped watch with its next event.
        let _ = self.shared.commands.try_send(SessionCommand::Unwatch(self.group));
    }
}

impl Session {
    /// Returns a number for a new claim, unique within this session.
    pub(crate) fn next_claim(&self) -> u64 {
        self.shared.next_claim.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a change of locks. If `patient` is set, the operation is repeated until there is a response or the session
    /// is over; otherwise until the client's deadline.
    pub(crate) async fn send_lock_op(
        &self,
        op: object_op::Op,
        guards: Vec<v1::Guard>,
        patient: bool,
    ) -> Result<v1::ObjectResponse> {
        let op = Op::Object(v1::ObjectOp { op: Some(with_time_limit(op)) });
        let item = match patient {
            true => self.submit_until_answered(op, guards, true).await?,
            false => self.write(op, guards).await?,
        };
        match item {
            Item::Object(response) => Ok(response),
            _ => Err(mismatch()),
        }
    }

    /// Sends a query about locks. Returns the result, and the revision that was read.
    pub(crate) async fn query_locks(&self, query: v1::object_query::Query) -> Result<(Answer, u64)> {
        let op = Op::ObjectQuery(v1::ObjectQuery { query: Some(query) });
        match self.submit_until_answered(op, Vec::new(), false).await? {
            Item::ObjectAnswer(v1::ObjectAnswer { answer: Some(answer), header }) => {
                Ok((answer, header.unwrap_or_default().revision))
            }
            _ => Err(mismatch()),
        }
    }

    /// Watches locks from a revision on: all their events, or only those that concern one claim.
    pub(crate) async fn watch_locks(
        &self,
        names: Vec<Bytes>,
        claim: Option<v1::Claim>,
        start: u64,
    ) -> Result<SessionWatch> {
        let subject = |name| match claim {
            Some(claim) => WatchSubject::Claim(name, claim),
            None => WatchSubject::Object(name),
        };
        self.watch_subjects(names.into_iter().map(subject).collect(), start).await
    }

    /// Begins several watches with a common queue, from a revision on.
    pub(super) async fn watch_subjects(
        &self,
        subjects: Vec<WatchSubject>,
        start: u64,
    ) -> Result<SessionWatch> {
        let count = subjects.len() as u64;
        let first = WATCH | self.shared.next_watch.fetch_add(count, Ordering::Relaxed);
        let (messages, receiver) = mpsc::channel(MESSAGES_MAX);
        let begin = SessionCommand::Watch(NewWatches { first, subjects, start, messages });
        self.shared.commands.send(begin).await.map_err(|_| self.ended_error())?;
        Ok(SessionWatch { shared: self.shared.clone(), group: first, messages: receiver })
    }

    pub(super) async fn submit_until_answered(
        &self,
        op: Op,
        guards: Vec<v1::Guard>,
        exactly_once: bool,
    ) -> Result<Item> {
        let (reply, answer) = oneshot::channel();
        let command = SessionCommand::Op(QueuedOperation { op, guards, exactly_once, reply });
        self.shared.commands.send(command).await.map_err(|_| self.ended_error())?;
        let answer = answer.await.map_err(|_| self.ended_error())?;
        if answer.as_ref().is_err_and(|error| error.code() == Some(v1::ErrorCode::SessionNotFound)) {
            // The session's task has sent a keep-alive because of this error. With its response, the session's state
            // agrees with the error that the caller gets.
            if tokio::time::timeout(self.deadline(), self.lost()).await.is_ok() {
                return Err(self.ended_error());
            }
        }
        answer
    }
}

pub(super) fn mismatch() -> Error {
    Error::Unknown { message: "the server answered with something else than was asked".into() }
}

/// Sets the server's time limit, which ends early enough for a repetition.
fn with_time_limit(mut op: object_op::Op) -> object_op::Op {
    use object_op::Op;
    let options = match &mut op {
        Op::Acquire(request) => &mut request.options,
        Op::Release(request) => &mut request.options,
        Op::Cancel(request) => &mut request.options,
        Op::Downgrade(request) => &mut request.options,
        Op::Upgrade(request) => &mut request.options,
        Op::RequestRevocation(request) => &mut request.options,
        Op::Revoke(request) => &mut request.options,
        Op::SetLockDelay(request) => &mut request.options,
        Op::Proclaim(request) => &mut request.options,
        Op::Handoff(request) => &mut request.options,
    };
    options.get_or_insert_default().timeout_ms = ATTEMPT_MS;
    op
}
