//! Connections of clients to members.

use super::client::{ClientContext, SimulatedClient};
use super::network::PacketEndpoint;
use super::node::Node;
use super::queue::{MS, SECOND};
use super::world::{ClientConnection, ProcessId, SimEvent, World};
use oarlock_node::core::io::CoreInput;
use oarlock_node::core::request::MemberRequest;
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_types::Command;

impl World {
    /// Sends a request over a connection.
    pub fn ask(&mut self, conn: u64, tag: u64, request: MemberRequest) {
        let Some(found) = self.conns.get(&conn).copied() else { return };
        let has_key = matches!(&request, MemberRequest::Write(write) if write.idempotency.is_some());
        if has_key && self.requests_to_hold > 0 && !self.healing {
            self.requests_to_hold -= 1;
            let delay = self.chance.between(1, 20) * SECOND;
            return self.queue.after(delay, SimEvent::HeldRequest(request));
        }
        let (from, to) = (PacketEndpoint::Client(found.client as u64), PacketEndpoint::Node(found.node));
        match self.network.stream(self.queue.now(), from, to, &mut self.chance) {
            Some(at) if !found.broken => self.queue.at(at, SimEvent::Ask { conn, tag, request }),
            _ => self.break_conn(conn),
        }
    }

    /// Delivers a request that the network has held. A session that it opens lives from now on.
    pub(super) fn release_request(&mut self, request: MemberRequest) {
        if let MemberRequest::Write(write) = &request
            && let Command::OpenSession(open) = &write.command
        {
            self.signs.insert(open.principal.clone(), self.queue.now());
        }
        self.anonymous(request);
    }

    /// Returns the log time as a client could estimate it, while every running member has one.
    pub(super) fn log_time_ms(&self) -> Option<u64> {
        let mut running = self.nodes.values().filter(|node| node.process.is_some());
        let highest = running.clone().filter_map(Node::log_time_ms).max();
        highest.filter(|_| running.all(|node| node.log_time_ms().is_some()))
    }

    /// Breaks a connection. Each side notices it after a random delay.
    pub fn break_conn(&mut self, conn: u64) {
        let Some(found) = self.conns.get_mut(&conn) else { return };
        if found.broken {
            return;
        }
        found.broken = true;
        let delay = self.chance.exponential(500 * MS);
        self.queue.after(delay, SimEvent::Lost(conn));
        self.close(conn);
    }

    pub(super) fn close(&mut self, conn: u64) {
        if let Some(node) = self.process_of(conn) {
            self.input(node, CoreInput::Disconnected { conn });
            self.process_mut(node).and_then(|process| process.doors.streams.remove(&conn));
        }
        if let Some(found) = self.conns.get_mut(&conn) {
            found.broken = true;
        }
    }

    /// Returns the member whose running process has a connection.
    pub fn process_of(&self, conn: u64) -> Option<u64> {
        let found = self.conns.get(&conn)?;
        let life = found.life?;
        self.lives(ProcessId { node: found.node, life }).then_some(found.node)
    }

    /// Lets a client react to a message over a connection.
    pub fn client(&mut self, conn: u64, act: impl FnOnce(&mut SimulatedClient, &mut ClientContext<'_>)) {
        let Some(found) = self.conns.get(&conn) else { return };
        let position = found.client;
        self.with_client(position, act);
    }

    pub(super) fn with_client(
        &mut self,
        position: usize,
        act: impl FnOnce(&mut SimulatedClient, &mut ClientContext<'_>),
    ) {
        let nodes: Vec<u64> = self.nodes.values().filter(|node| !node.retired).map(|node| node.id).collect();
        let now = self.queue.now();
        let log_time_ms = self.log_time_ms();
        let Some(client) = self.clients.get_mut(position) else { return };
        let has_session = client.kind.has_session();
        let mut context = ClientContext {
            now,
            log_time_ms,
            level: self.level,
            nodes: &nodes,
            write_mix: &self.settings.write_mix,
            history: &mut self.history,
            watches: &mut self.watches,
            promises: &mut self.promises,
            tenures: &mut self.tenures,
            signs: &mut self.signs,
            stats: &mut self.stats,
            coverage: &mut self.coverage,
            leaders: &self.leaders,
            next_conn: &mut self.next_conn,
            sends: Vec::new(),
            closes: Vec::new(),
        };
        act(client, &mut context);
        let (sends, closes) = (context.sends, context.closes);
        for conn in closes {
            self.close(conn);
        }
        for (node, conn, tag, request) in sends {
            let purpose = match request {
                MemberRequest::Watch(_) => Some(StreamPurpose::Watch),
                _ => has_session.then_some(StreamPurpose::Session),
            };
            let opened = ClientConnection { client: position, node, life: None, broken: false, purpose };
            self.conns.entry(conn).or_insert(opened);
            self.trace.show(format_args!("request {conn}.{tag} to {node} {request:?}"));
            self.ask(conn, tag, request);
        }
    }
}
