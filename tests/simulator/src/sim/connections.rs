//! Connections of clients to members.

use super::network::PacketEndpoint;
use super::node::Node;
use super::queue::{MS, SECOND};
use super::world::{ProcessId, SimEvent, World};
use oarlock_node::io::CoreInput;
use oarlock_node::request::MemberRequest;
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
}
