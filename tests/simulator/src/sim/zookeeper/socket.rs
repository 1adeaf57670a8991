//! The member's end of a ZooKeeper connection. It drives a [`ZooKeeperClientConnection`] as the server's task does.
//!
//! The task is a part of the member's process: it uses that clock, and pauses and ends with the process. Once bytes meet
//! a link that is cut, no more pass in either direction, and both ends notice only the silence.

use super::{MemberOutput, ZooKeeperEvent};
use crate::checks::zookeeper::writes::number_of;
use crate::sim::network::PacketEndpoint;
use crate::sim::queue::{MS, Time};
use crate::sim::world::{ProcessId, SimEvent, World};
use bytes::{Bytes, BytesMut};
use oarlock_base::config::ZooKeeperSettings;
use oarlock_node::core::io::{CoreInput, CoreOutput};
use oarlock_node::core::request::{MemberReply, MemberRequest, Origin, Refusal, TaggedRequest};
use oarlock_node::shell::handle::{OutOfService, StreamPurpose};
use oarlock_types::command::ReplyBody;
use oarlock_types::{Caller, CommandReply};
use oarlock_zookeeper::connection::{ConnectionEnd, ConnectionStart, ZooKeeperClientConnection};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Number of the first connection. Those of other clients are far lower.
const FIRST_CONN: u64 = 1 << 32;
const BUSY: Refusal = Refusal::Busy { queue: "a simulated queue" };

pub(super) struct MemberSocket {
    client: usize,
    process: ProcessId,
    connection: ZooKeeperClientConnection,
    input: BytesMut,
    /// Results and events that the task has not taken yet.
    inbox: Vec<CoreOutput>,
    /// Numbers of the writes that wait for their results, by tag.
    open_writes: BTreeMap<u64, usize>,
    /// Time at which the client's last bytes arrive.
    last_arrival: Time,
    /// Time of the last scheduled alarm.
    alarm: Time,
    attached_at: u64,
    is_cut: bool,
    is_closed_by_client: bool,
    is_stopping: bool,
}

fn address(client: usize) -> IpAddr {
    [10, 0, 0, client as u8].into()
}

impl World {
    /// Opens a connection to a member, unless its process is down or turns sessions away.
    pub(super) fn open_socket(&mut self, client: usize, node: u64) -> Option<u64> {
        let process = self.alive(node)?;
        if self.ends_sockets(node) {
            self.stats.count("doors: sockets turned away");
            return None;
        }
        let settings =
            ZooKeeperSettings { min_session_timeout: Duration::from_secs(1), ..Default::default() };
        let start = ConnectionStart {
            address: (address(client), 1).into(),
            member: format!("n{node}"),
            subject: None,
            secret: u128::from(self.chance.number()).to_le_bytes(),
            nonce: [0; 16],
            revision: self.nodes[&node].revision()?,
        };
        let now_us = self.nodes[&node].clock.mono_us(self.queue.now());
        let socket = MemberSocket {
            client,
            process,
            connection: ZooKeeperClientConnection::new(Arc::new(settings), &start, now_us),
            input: BytesMut::new(),
            inbox: Vec::new(),
            open_writes: BTreeMap::new(),
            last_arrival: 0,
            alarm: 0,
            attached_at: 0,
            is_cut: false,
            is_closed_by_client: false,
            is_stopping: false,
        };
        let conn = FIRST_CONN + self.zookeeper.opened;
        self.zookeeper.opened += 1;
        self.zookeeper.sockets.insert(conn, socket);
        self.trace.note(format_args!("zookeeper client {client} opens {conn} to {node}"));
        Some(conn)
    }

    fn ends_sockets(&self, node: u64) -> bool {
        self.process(node).is_some_and(|process| process.doors.end(StreamPurpose::Session))
    }

    /// Runs the tasks of a member's connections, if they must end.
    pub(in crate::sim) fn wake_sockets(&mut self, node: u64) {
        if !self.ends_sockets(node) {
            return;
        }
        for (conn, _) in self.zookeeper.sockets.iter().filter(|(_, socket)| socket.process.node == node) {
            self.queue.after(0, SimEvent::ZooKeeper(ZooKeeperEvent::Run(*conn)));
        }
    }

    /// Sends a client's bytes, which are `delay` later than usual. No bytes close the connection.
    pub(super) fn send_to_socket(&mut self, conn: u64, bytes: Bytes, delay: Time) {
        let Some(socket) = self.zookeeper.sockets.get_mut(&conn) else { return };
        let from = PacketEndpoint::Client(socket.client as u64);
        let to = PacketEndpoint::Node(socket.process.node);
        match self.network.stream(self.queue.now(), from, to, &mut self.chance) {
            Some(at) if !socket.is_cut => {
                socket.last_arrival = socket.last_arrival.max(at + delay);
                self.queue
                    .at(socket.last_arrival, SimEvent::ZooKeeper(ZooKeeperEvent::ToMember(conn, bytes)));
            }
            _ => socket.is_cut = true,
        }
    }

    fn send_from_socket(&mut self, conn: u64, socket: &mut MemberSocket, bytes: Bytes) {
        let from = PacketEndpoint::Node(socket.process.node);
        let to = PacketEndpoint::Client(socket.client as u64);
        let sent = self.queue.now();
        match self.network.stream(sent, from, to, &mut self.chance) {
            Some(at) if !socket.is_cut => {
                let output = MemberOutput { conn, bytes, sent, attached_at: socket.attached_at };
                self.queue.at(at, SimEvent::ZooKeeper(ZooKeeperEvent::ToClient(socket.client, output)));
            }
            _ => socket.is_cut = true,
        }
    }

    pub(super) fn socket_receives(&mut self, conn: u64, bytes: &[u8]) {
        let Some(socket) = self.zookeeper.sockets.get_mut(&conn) else { return };
        socket.input.extend_from_slice(bytes);
        socket.is_closed_by_client |= bytes.is_empty();
        self.run_socket(conn);
    }

    /// Passes a result or an event to its socket. Returns any other output.
    pub(in crate::sim) fn take_socket_output(&mut self, output: CoreOutput) -> Option<CoreOutput> {
        let (CoreOutput::Reply { origin: Origin { conn, .. }, .. }
        | CoreOutput::Watch { origin: Origin { conn, .. }, .. }) = output
        else {
            return Some(output);
        };
        let Some(socket) = self.zookeeper.sockets.get_mut(&conn) else { return Some(output) };
        if socket.inbox.is_empty() {
            self.queue.after(self.chance.below(100), SimEvent::ZooKeeper(ZooKeeperEvent::Run(conn)));
        }
        socket.inbox.push(output);
        None
    }

    /// Runs the task of a connection, if its process runs.
    pub(super) fn run_socket(&mut self, conn: u64) {
        let Some(mut socket) = self.zookeeper.sockets.remove(&conn) else { return };
        if !self.lives(socket.process) {
            return self.send_from_socket(conn, &mut socket, Bytes::new());
        }
        let now = self.queue.now();
        let node = &self.nodes[&socket.process.node];
        let clock = node.clock.clone();
        let frozen_until = node.process.as_ref().map_or(0, |process| process.frozen_until);
        let alarm = if frozen_until > now {
            // The end of all faults may shorten the pause.
            frozen_until.min(now + 100 * MS)
        } else {
            let now_us = clock.mono_us(now);
            if !socket.is_stopping && self.ends_sockets(socket.process.node) {
                self.stats.count("doors: sockets ended");
                socket.is_stopping = true;
                let reason = OutOfService::Behind.to_string();
                socket.connection.close(ConnectionEnd::Refused(Refusal::NotProposed { reason }));
            }
            self.exchange(conn, &mut socket, now_us);
            let output = socket.connection.take_output(now_us);
            if !output.is_empty() {
                self.send_from_socket(conn, &mut socket, output);
            }
            if let Some(end) = socket.connection.end() {
                let text = format!("{end:?}");
                self.trace.note(format_args!("zookeeper {conn} ends: {text}"));
                self.stats.count(&format!("zookeeper end: {}", text.split('(').next().unwrap_or_default()));
                self.input(socket.process.node, CoreInput::Disconnected { conn });
                return self.send_from_socket(conn, &mut socket, Bytes::new());
            }
            // The conversion rounds down.
            now + clock.true_duration(socket.connection.wake_us().saturating_sub(now_us)) + 2
        };
        if !(now + 1..=alarm).contains(&socket.alarm) {
            socket.alarm = alarm;
            self.queue.at(alarm, SimEvent::ZooKeeper(ZooKeeperEvent::Run(conn)));
        }
        self.zookeeper.sockets.insert(conn, socket);
    }

    /// Passes results, events and bytes to the connection, and its requests to the member.
    fn exchange(&mut self, conn: u64, socket: &mut MemberSocket, now_us: u64) {
        for output in socket.inbox.drain(..) {
            match output {
                CoreOutput::Reply { origin, result } => {
                    self.trace.show(format_args!("zookeeper {conn}.{} gets {result:?}", origin.tag));
                    if let Ok(MemberReply::Written(CommandReply { body, revision, .. })) = &result
                        && let ReplyBody::SessionConnected { .. } = body
                    {
                        socket.attached_at = revision.get();
                    }
                    if let Some(number) = socket.open_writes.remove(&origin.tag)
                        && matches!(result, Err(Refusal::NoSpace { .. } | Refusal::MajorityFull))
                    {
                        self.zookeeper.writes[number].may_fail = true;
                    }
                    socket.connection.reply(origin.tag, result, now_us);
                }
                CoreOutput::Watch { frame, .. } => socket.connection.frame(frame),
                _ => unreachable!("the inbox has only results and events"),
            }
        }
        socket.connection.receive(&mut socket.input, now_us);
        if socket.is_closed_by_client && socket.connection.wants_input() {
            socket.connection.finish();
        }
        loop {
            let requests = socket.connection.next_requests(now_us);
            if requests.is_empty() {
                return;
            }
            // ZooKeeper's sessions have no user's name.
            self.signs.insert(String::new(), self.queue.now());
            // A full mailbox refuses all requests that come together.
            let is_full = self.chance.permille(self.zookeeper.refused_permille / 4);
            for TaggedRequest { tag, request, .. } in requests {
                let refusal = if is_full { Some(BUSY) } else { self.refuse_write(&request) };
                self.trace
                    .show(format_args!("zookeeper {conn}.{tag} submits {request:?}, refused: {refusal:?}"));
                if let Some(refusal) = refusal {
                    self.stats.count("zookeeper: requests refused");
                    socket.connection.reply(tag, Err(refusal), now_us);
                } else {
                    if let MemberRequest::Write(write) = &request {
                        socket.open_writes.extend(number_of(&write.command).map(|number| (tag, number)));
                    }
                    let from = Some(address(socket.client));
                    let input = CoreInput::request(Origin { conn, tag }, Caller::Anonymous, from, request);
                    self.input(socket.process.node, input);
                }
            }
        }
    }

    /// Sometimes refuses a single write, as a member does whose queue or disk is full.
    fn refuse_write(&mut self, request: &MemberRequest) -> Option<Refusal> {
        let MemberRequest::Write(write) = request else { return None };
        if !self.chance.permille(self.zookeeper.refused_permille) {
            return None;
        }
        let Some(number) = number_of(&write.command).filter(|_| self.chance.one_in(4)) else {
            return Some(BUSY);
        };
        self.zookeeper.writes[number].may_fail = true;
        Some(Refusal::NoSpace { member: "n1".into(), left_mib: 0, reserve_mib: 1 })
    }
}
