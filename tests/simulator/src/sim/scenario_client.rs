//! Client whose requests a scenario controls: the scenario chooses the connection of each request, and how often it is
//! sent. The requests are in the same history as those of other clients, so the same checks judge them.

use super::queue::{MS, Time};
use super::world::{ClientConnection, SimEvent, World};
use crate::checks::session_not_early::Promise;
use crate::history::{ClientOperation, SimulatedOutcome};
use crate::watch_record::WatchRecord;
use oarlock_node::core::request::{
    Certainty, MemberReply, MemberRequest, Refusal, RequestResult as Answered, WatchFrame, WatchSpec,
};
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_types::command::ReplyBody;
use oarlock_types::{Command, Rejection};
use std::collections::{BTreeMap, BTreeSet};

/// First number for the clients of a scenario.
pub const SCENARIO_CLIENTS: u64 = 2_000;

/// Requests and watches of a scenario.
#[derive(Debug, Default)]
pub struct ScenarioClient {
    asked: BTreeMap<(u64, u64), usize>,
    watches: BTreeMap<(u64, u64), usize>,
    /// Answers by operation. A request that was sent several times may have several answers.
    answers: BTreeMap<usize, Vec<Answered>>,
    /// Connections whose frames are not acknowledged, each with the number of bytes it has received.
    lazy: BTreeMap<u64, usize>,
    /// User that opened each session, for checks of its end.
    principals: BTreeMap<u64, String>,
    lost: BTreeSet<u64>,
    last_tag: u64,
}

impl World {
    /// Opens a connection to a member for the client with this number.
    pub fn connect(&mut self, number: u64, node: u64) -> u64 {
        self.next_conn += 1;
        let client = (SCENARIO_CLIENTS + number) as usize;
        self.conns.insert(
            self.next_conn,
            ClientConnection { client, node, life: None, broken: false, purpose: None },
        );
        self.next_conn
    }

    /// Opens a connection that the doors end like a stream with this purpose.
    pub fn open_stream(&mut self, number: u64, node: u64, purpose: StreamPurpose) -> u64 {
        let conn = self.connect(number, node);
        self.conns.entry(conn).and_modify(|opened| opened.purpose = Some(purpose));
        conn
    }

    /// Sends a request over a connection. Returns the index of the operation in the history.
    pub fn ask_by_hand(&mut self, conn: u64, request: MemberRequest) -> usize {
        let ClientConnection { client, node, .. } = self.conns[&conn];
        let operation = self.history.len();
        let now = self.queue.now();
        if let MemberRequest::KeepAlive { session } = &request
            && let Some(principal) = self.scenario_client.principals.get(&session.get())
        {
            self.signs.insert(principal.clone(), now);
        }
        self.history.push(ClientOperation {
            number: operation as u64 + 1,
            client: client as u64,
            node,
            invoked: now,
            returned: None,
            request: request.clone(),
            attempts: 1,
            fate: SimulatedOutcome::Pending,
        });
        self.send_copy(conn, operation);
        operation
    }

    /// Sends the same request again, over this connection. In the history, it remains one operation, which ends with
    /// the first answer that has an outcome.
    pub fn ask_again_by_hand(&mut self, conn: u64, operation: usize) {
        self.history[operation].attempts += 1;
        self.send_copy(conn, operation);
    }

    fn send_copy(&mut self, conn: u64, operation: usize) {
        let request = self.history[operation].request.clone();
        self.scenario_client.last_tag += 1;
        self.scenario_client.asked.insert((conn, self.scenario_client.last_tag), operation);
        self.ask(conn, self.scenario_client.last_tag, request);
    }

    /// Returns all answers to a request.
    pub fn answers_to(&self, operation: usize) -> &[Answered] {
        self.scenario_client.answers.get(&operation).map_or(&[], Vec::as_slice)
    }

    /// Returns the number of copies of a request that may still be answered.
    pub fn copies_under_way(&self, operation: usize) -> usize {
        self.scenario_client.asked.values().filter(|asked| **asked == operation).count()
    }

    /// Opens a watch over a connection. Returns its index in the list of watches.
    pub fn watch_by_hand(&mut self, conn: u64, spec: WatchSpec) -> usize {
        let ClientConnection { client, node, .. } = self.conns[&conn];
        self.conns
            .entry(conn)
            .and_modify(|found| found.purpose = found.purpose.or(Some(StreamPurpose::Watch)));
        let watched = self.watches.len();
        self.watches.push(WatchRecord {
            client: client as u64,
            node,
            spec: spec.clone(),
            frames: Vec::new(),
        });
        self.scenario_client.last_tag += 1;
        self.scenario_client.watches.insert((conn, self.scenario_client.last_tag), watched);
        self.ask(conn, self.scenario_client.last_tag, MemberRequest::Watch(spec));
        watched
    }

    /// Stops acknowledging the frames of a connection, so that the server's credit runs out. With `false`, acknowledges
    /// all frames at once.
    pub fn withhold_acknowledgements(&mut self, conn: u64, lazy: bool) {
        if lazy {
            self.scenario_client.lazy.entry(conn).or_default();
        } else if let Some(bytes) = self.scenario_client.lazy.remove(&conn) {
            self.queue.after(MS, SimEvent::Credit { conn, bytes });
        }
    }

    /// Returns whether a connection of the scenario was lost.
    pub fn is_lost(&self, conn: u64) -> bool {
        self.scenario_client.lost.contains(&conn)
    }

    pub(super) fn hand_answered(&mut self, conn: u64, tag: u64, result: &Answered) {
        if let Some(operation) = self.scenario_client.asked.remove(&(conn, tag)) {
            self.hand_concludes(operation, result.clone());
        }
        if let (Some(watched), Err(refusal)) = (self.scenario_client.watches.get(&(conn, tag)), result) {
            self.watches[*watched].frames.push(WatchFrame::Cancelled(refusal.clone()));
        }
    }

    fn hand_concludes(&mut self, operation: usize, result: Answered) {
        self.scenario_client.answers.entry(operation).or_default().push(result.clone());
        let answers = self.answers_to(operation);
        // If the outcome of one copy is unknown, the outcome of the request is unknown, too, until another copy has an
        // outcome.
        let lost =
            |answer: &Answered| matches!(answer, Err(Refusal::Rejected(Rejection::SessionNotFound { .. })));
        let tells = |answer: &&Answered| {
            answer.is_ok() || (matches!(answer, Err(Refusal::Rejected(_))) && !lost(answer))
        };
        let doubtful = answers.len() > 1
            && answers
                .iter()
                .any(|answer| matches!(answer, Err(refusal) if refusal.certainty() == Certainty::Unknown));
        let fate = match answers.iter().find(tells) {
            Some(answer) => SimulatedOutcome::of(answer.clone()),
            None if self.copies_under_way(operation) > 0 => return,
            None if doubtful => SimulatedOutcome::Unknown,
            None => SimulatedOutcome::of(result),
        };
        let now = self.queue.now();
        let asked = &mut self.history[operation];
        if !matches!(asked.fate, SimulatedOutcome::Pending | SimulatedOutcome::Unknown) {
            return;
        }
        (asked.returned, asked.fate) = (Some(now), fate);
        match (&asked.request, &asked.fate) {
            (
                MemberRequest::KeepAlive { session },
                SimulatedOutcome::Done(MemberReply::Alive { valid_for_ms }),
            ) => {
                let (sent, answered, valid_for): (Time, Time, Time) = (asked.invoked, now, valid_for_ms * MS);
                self.promises.push(Promise { session: session.get(), sent, answered, valid_for });
            }
            (MemberRequest::Write(write), SimulatedOutcome::Done(MemberReply::Written(reply))) => {
                if let (Command::OpenSession(open), ReplyBody::SessionOpened { session, .. }) =
                    (&write.command, &reply.body)
                {
                    self.signs.insert(open.principal.clone(), asked.invoked);
                    self.scenario_client.principals.insert(session.get(), open.principal.clone());
                }
            }
            _ => {}
        }
    }

    /// Processes a frame for a watch of the scenario. Returns `false` if it belongs to another client's watch.
    pub(super) fn hand_frame(&mut self, conn: u64, tag: u64, frame: &WatchFrame, bytes: usize) -> bool {
        let Some(watched) = self.scenario_client.watches.get(&(conn, tag)) else { return false };
        self.watches[*watched].frames.push(frame.clone());
        match self.scenario_client.lazy.get_mut(&conn) {
            Some(lying) => *lying += bytes,
            None => self.queue.after(MS, SimEvent::Credit { conn, bytes }),
        }
        true
    }

    /// Records that a connection broke, so that the outcome of its requests is unknown.
    pub(super) fn hand_lost(&mut self, conn: u64) {
        let open: Vec<(u64, u64)> =
            self.scenario_client.asked.range((conn, 0)..=(conn, u64::MAX)).map(|(key, _)| *key).collect();
        if self.conns.get(&conn).is_some_and(|found| found.client as u64 >= SCENARIO_CLIENTS) {
            self.scenario_client.lost.insert(conn);
        }
        for key in open {
            if let Some(operation) = self.scenario_client.asked.remove(&key) {
                self.hand_concludes(operation, Err(Refusal::Unknown { after_ms: 0 }));
            }
        }
    }
}
