//! Messages that arrive at a client. They are processed in order, and after the pause if the client is paused.

use super::{ClientContext, ClientKind, SimulatedClient};
use oarlock_node::core::request::{RequestResult as Answered, WatchFrame};

/// A message over a connection.
pub(super) enum ServerMessage {
    Answer(u64, u64, Answered),
    Frame(u64, u64, WatchFrame),
    Lost(u64),
}

impl SimulatedClient {
    /// Processes an answer.
    pub fn answered(&mut self, context: &mut ClientContext<'_>, conn: u64, tag: u64, result: Answered) {
        self.take(context, ServerMessage::Answer(conn, tag, result));
    }

    /// Processes a frame of a watch.
    pub fn frame(&mut self, context: &mut ClientContext<'_>, conn: u64, tag: u64, frame: WatchFrame) {
        self.take(context, ServerMessage::Frame(conn, tag, frame));
    }

    /// Processes the end of a connection.
    pub fn lost(&mut self, context: &mut ClientContext<'_>, conn: u64) {
        self.take(context, ServerMessage::Lost(conn));
    }

    /// Processes a message, or keeps it until the end of a pause.
    fn take(&mut self, context: &mut ClientContext<'_>, arrival: ServerMessage) {
        if context.now < self.frozen_until || !self.backlog.is_empty() {
            self.backlog.push(arrival);
        } else {
            self.arrive(context, arrival);
        }
    }

    pub(super) fn arrive(&mut self, context: &mut ClientContext<'_>, arrival: ServerMessage) {
        match arrival {
            ServerMessage::Answer(conn, tag, result) if self.kind == ClientKind::Watcher => {
                self.watch.answered(conn, tag, result);
            }
            ServerMessage::Answer(conn, tag, result) => match self.listens_on(conn) {
                Some(request) if result.is_err() => self.claim_unheard(request),
                Some(_) => {}
                None if self.calls.get(&tag).is_some_and(|c| c.conn == conn && c.again_at.is_none()) => {
                    self.conclude(context, tag, result);
                }
                None => {}
            },
            ServerMessage::Frame(conn, tag, frame) => match self.listens_on(conn) {
                Some(request) => self.claim_frame(context, request, &frame),
                None => self.watch.frame(context, conn, tag, frame),
            },
            ServerMessage::Lost(conn) if self.kind == ClientKind::Watcher => self.watch.lost(conn),
            ServerMessage::Lost(conn) => match self.listens_on(conn) {
                Some(request) => self.claim_unheard(request),
                None if self.link.is_some_and(|link| link.conn == conn) => self.hang_up(context),
                None => {}
            },
        }
    }
}
