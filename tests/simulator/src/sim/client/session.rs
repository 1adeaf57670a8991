//! Session of a client. The client keeps it alive, and opens a new one whenever it is lost.

use super::{ClientContext, RETAIN_MS, RequestPurpose, SimulatedClient};
use crate::sim::queue::{MS, Time};
use oarlock_node::core::request::{MemberRequest, WriteRequest};
use oarlock_types::command::{IdempotencyKey, OpenSession, ReplyBody};
use oarlock_types::{Command, CommandReply, RequestId, SessionId};
use std::collections::BTreeSet;

/// An open session, as far as its client knows.
#[derive(Debug)]
pub(super) struct ClientSession {
    pub(super) id: SessionId,
    pub(super) principal: String,
    pub(super) timeout: Time,
    pub(super) next_sequence: u64,
    pub(super) finished: BTreeSet<u64>,
    pub(super) acked: u64,
    pub(super) next_sign: Time,
}

impl ClientSession {
    /// Returns the session that a reply describes.
    pub(super) fn opened(reply: &CommandReply, principal: &str, now: Time) -> Option<Self> {
        let ReplyBody::SessionOpened { session, timeout_ms } = reply.body else { return None };
        Some(Self {
            id: session,
            principal: principal.to_owned(),
            timeout: timeout_ms * MS,
            next_sequence: 1,
            finished: BTreeSet::new(),
            acked: 0,
            next_sign: now,
        })
    }

    /// Records that the outcome of a request is known.
    pub(super) fn finish(&mut self, sequence: u64) {
        self.finished.insert(sequence);
        while self.finished.remove(&(self.acked + 1)) {
            self.acked += 1;
        }
    }
}

impl SimulatedClient {
    /// Opens a session, or sends a keep-alive.
    pub(super) fn tend_session(&mut self, context: &mut ClientContext<'_>) {
        let is_opening = self.calls.values().any(|call| matches!(call.purpose, RequestPurpose::Open { .. }));
        match &mut self.session {
            None if !is_opening && self.active => self.open(context),
            None => {}
            Some(session) if session.next_sign <= context.now => {
                session.next_sign = context.now + session.timeout / 4;
                context.signs.insert(session.principal.clone(), context.now);
                let request = MemberRequest::KeepAlive { session: session.id };
                self.ask(context, request, RequestPurpose::KeepAlive);
            }
            Some(_) => {}
        }
    }

    fn open(&mut self, context: &mut ClientContext<'_>) {
        self.opens += 1;
        let principal = format!("client {} session {}", self.number, self.opens);
        context.signs.insert(principal.clone(), context.now);
        let command = Command::OpenSession(OpenSession {
            id: SessionId(0),
            secret: [self.number as u8; 16],
            timeout_ms: self.chance.between(1_000, 6_000),
            principal: principal.clone(),
            is_lease: false,
        });
        let key = IdempotencyKey {
            key: principal.clone().into(),
            retain_ms: RETAIN_MS,
            not_after_ms: 0,
            checksum: 0,
        };
        let write = WriteRequest { idempotency: Some(key), ..WriteRequest::of(command) };
        self.ask(context, MemberRequest::Write(write), RequestPurpose::Open { principal });
    }

    /// Returns the id for the session's next request.
    pub(super) fn next_name(&mut self) -> Option<RequestId> {
        let session = self.session.as_mut()?;
        let sequence = session.next_sequence;
        session.next_sequence += 1;
        Some(RequestId { session: session.id, sequence, acked_up_to: session.acked })
    }

    /// Returns whether a request to close the session is under way.
    pub(super) fn is_closing(&self) -> bool {
        self.calls.values().any(|call| call.purpose == RequestPurpose::Close)
    }

    /// Closes the session. From then on, the client treats it as lost.
    pub(super) fn close_session(&mut self, context: &mut ClientContext<'_>) {
        let Some(session) = self.session.as_ref().map(|session| session.id) else { return };
        self.abandon_claims(context);
        self.ask(
            context,
            MemberRequest::Write(WriteRequest::of(Command::CloseSession { session })),
            RequestPurpose::Close,
        );
    }
}
