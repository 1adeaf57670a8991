//! ZooKeeper's clients, which exchange bytes with the server's own [`ZooKeeperClientConnection`] on the simulated members.
//!
//! ```text
//!   client ◄── bytes ──► network ◄── bytes ──► socket with ZooKeeperClientConnection ◄── requests, results ──► member's core
//! ```
//!
//! In runs of [`Profile::ZooKeeper`], each such client shares its machine, and so its faults, with one of the run's
//! other clients. Runs with a long fault have idle ones. Modules: `wire` (frames), `client` (requests), `replies` (their checks), `socket`.
//!
//! [`ZooKeeperClientConnection`]: oarlock_zookeeper::connection::ZooKeeperClientConnection

mod client;
mod replies;
mod socket;
mod wire;

pub(super) use client::IdleZnodeWatch;
pub(super) use wire::ZnodeWriteKind;

use super::faults::{Fault, Profile};
use super::queue::{MS, Time};
use super::world::{SimEvent, World};
use crate::checks::Checked;
use crate::checks::zookeeper::tree::TreeHistory;
use crate::checks::zookeeper::writes::{self, Handshake, SentWrite};
use bytes::Bytes;
use client::ZooKeeperClient;
use socket::MemberSocket;
use std::collections::BTreeMap;

/// The ZooKeeper clients of a run, their sockets, and the record for the checks.
#[derive(Default)]
pub struct ZooKeeperWorld {
    clients: Vec<ZooKeeperClient>,
    sockets: BTreeMap<u64, MemberSocket>,
    /// Number of sockets that were ever opened.
    opened: u64,
    /// Thousandths of the requests that members refuse as if they were overloaded or their disks were full.
    refused_permille: u64,
    tree: TreeHistory,
    writes: Vec<SentWrite>,
    handshakes: Vec<Handshake>,
    /// Highest zxid that any client has got.
    known: u64,
}

/// An event of a ZooKeeper client or its socket.
pub enum ZooKeeperEvent {
    /// The client at this position runs.
    Wake(usize),
    /// Bytes arrive at the member's end of a connection. No bytes mean that the client has closed it.
    ToMember(u64, Bytes),
    /// The task of a connection runs.
    Run(u64),
    /// Bytes arrive at the client at this position.
    ToClient(usize, MemberOutput),
}

/// Bytes that a member has sent to a client.
pub struct MemberOutput {
    conn: u64,
    /// Whole frames. No bytes mean that the member has closed the connection.
    bytes: Bytes,
    sent: Time,
    /// Revision at which the session was attached to the connection.
    attached_at: u64,
}

impl ZooKeeperWorld {
    /// Lets a fault of a client's machine hit the ZooKeeper client on it.
    pub(super) fn strike(&mut self, position: usize, fault: Fault, until: Time) {
        match self.clients.get_mut(position) {
            Some(client) if fault == Fault::ClientDeath => client.die(),
            Some(client) => client.silent_until = until,
            None => {}
        }
    }

    /// Returns the revision up to which a client knows all changes of the znodes that it watches.
    pub(super) fn known_by(&self, position: usize) -> u64 {
        let session = &self.clients[position].session;
        session.zxid.max(session.observer.announced())
    }

    /// Describes a client that has not completed its last sync after the faults, if there is one.
    pub(super) fn unsettled(&self) -> Option<String> {
        let position = self.clients.iter().position(|client| !client.is_done)?;
        Some(format!("ZooKeeper client {position} waits: {:?}", self.clients[position].link))
    }
}

impl World {
    /// Adds the ZooKeeper clients, if the run has any.
    pub(super) fn found_zookeeper_clients(&mut self) {
        if self.settings.profile != Profile::ZooKeeper {
            return;
        }
        self.zookeeper.refused_permille = *self.chance.pick(&[0, 20, 100]);
        for position in 0..self.clients.len() {
            let mut client = ZooKeeperClient::new(position, self.chance.fork());
            client.is_done = !self.settings.limits.allow_client(position as u64 + 1);
            self.zookeeper.clients.push(client);
            self.queue.after(100 * MS, SimEvent::ZooKeeper(ZooKeeperEvent::Wake(position)));
        }
    }

    /// Adds a client that only watches one znode. Returns its position.
    pub(super) fn add_idle_zookeeper_client(&mut self, watch: IdleZnodeWatch, timeout: Time) -> usize {
        let position = self.zookeeper.clients.len();
        let mut client = ZooKeeperClient::new(position, self.chance.fork());
        client.timeout = timeout;
        client.idle_watch = Some(watch);
        self.zookeeper.clients.push(client);
        self.queue.after(0, SimEvent::ZooKeeper(ZooKeeperEvent::Wake(position)));
        position
    }

    pub(super) fn zookeeper_event(&mut self, event: ZooKeeperEvent) -> Checked {
        // A client acts on the world, so it cannot be a part of it meanwhile.
        let mut clients = std::mem::take(&mut self.zookeeper.clients);
        let mut checked = Ok(());
        match event {
            ZooKeeperEvent::Wake(position) => clients[position].wake(self),
            ZooKeeperEvent::ToMember(conn, bytes) => self.socket_receives(conn, &bytes),
            ZooKeeperEvent::Run(conn) => self.run_socket(conn),
            ZooKeeperEvent::ToClient(position, output) => checked = clients[position].receive(self, &output),
        }
        self.zookeeper.clients = clients;
        checked
    }

    /// Checks the writes of the ZooKeeper clients so far. Replies and events are checked when they arrive.
    pub(super) fn judge_zookeeper(&self) -> Checked {
        writes::check(&self.zookeeper.writes, &self.zookeeper.handshakes, &self.ledger.executions)
    }
}
