//! A simulated ZooKeeper client: its connections and its random requests.
//!
//! As the real clients do, it pings after a third of its timeout, leaves a member that is silent for two thirds, and
//! never repeats a write. After the faults it completes a sync, which proves that no event is missing, and then
//! abandons its session.

use super::ZooKeeperEvent;
use super::wire::{self, PING_XID, ZnodeWriteKind, ZooKeeperCall};
use crate::checks::zookeeper::reads::SessionObserver;
use crate::checks::zookeeper::writes::SentWrite;
use crate::sim::chance::Chance;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::{SimEvent, World};
use bytes::{Bytes, BytesMut};
use oarlock_node::core::request::{ZnodePart, ZnodeRead};
use std::collections::VecDeque;

/// The znodes that all clients share. The first two are persistent.
const PATHS: [&str; 5] = ["/a", "/b", "/a/x", "/a/y", "/b/x"];
/// Number of requests without a reply from which on a client sends no more.
const PENDING_MAX: usize = 40;

pub(super) struct ZooKeeperClient {
    position: usize,
    chance: Chance,
    pub(super) timeout: Time,
    /// Thousandths of the requests that are writes.
    writes_permille: u64,
    /// Mean number of batches of requests after which the client leaves a member that works.
    batches_per_member: u64,
    pub(super) session: ZooKeeperSession,
    pub(super) link: Option<ZooKeeperLink>,
    /// Time until which the client only pings.
    idle_until: Time,
    /// Time until which the client sends nothing.
    pub(super) silent_until: Time,
    pub(super) is_done: bool,
    /// The only work of a client that sends no random requests.
    pub(super) idle_watch: Option<IdleZnodeWatch>,
}

/// A znode that an idle client watches, as holders and waiters of ZooKeeper's locks do.
pub(in crate::sim) struct IdleZnodeWatch {
    pub(in crate::sim) path: &'static str,
    /// Write with which the client creates the znode, until it is sent.
    pub(in crate::sim) first_write: Option<ZnodeWriteKind>,
    /// Members in the order in which the client tries them, beginning with the next one.
    pub(in crate::sim) endpoints: Vec<u64>,
}

/// The client's knowledge of its session.
#[derive(Default)]
pub(super) struct ZooKeeperSession {
    /// Zero until the first handshake is complete.
    pub(super) id: u64,
    pub(super) secret: Bytes,
    /// Zxid of the last reply.
    pub(super) zxid: u64,
    pub(super) observer: SessionObserver,
    pub(super) is_closing: bool,
}

/// The client's end of a connection.
#[derive(Debug)]
pub(super) struct ZooKeeperLink {
    pub(super) conn: u64,
    pub(super) is_attached: bool,
    /// Time of the last frame from the member.
    pub(super) heard: Time,
    /// Time of the last frame to the member.
    sent: Time,
    last_xid: i32,
    /// Requests without a reply, with their xids.
    pub(super) pending: VecDeque<(i32, ZooKeeperCall)>,
}

impl ZooKeeperClient {
    pub(super) fn new(position: usize, mut chance: Chance) -> Self {
        Self {
            position,
            timeout: chance.between(2, 6) * SECOND,
            writes_permille: *chance.pick(&[0, 100, 500, 500, 900]),
            batches_per_member: *chance.pick(&[10, 50, 1_000]),
            chance,
            session: ZooKeeperSession::default(),
            link: None,
            idle_until: 0,
            silent_until: 0,
            is_done: false,
            idle_watch: None,
        }
    }

    /// Forgets the session and the connection without telling the member.
    pub(super) fn die(&mut self) {
        self.session = ZooKeeperSession::default();
        self.link = None;
    }

    pub(super) fn wake(&mut self, world: &mut World) {
        if self.is_done {
            return;
        }
        let now = world.queue.now();
        let pause = self.chance.between(MS, world.settings.think);
        world.queue.after(pause, SimEvent::ZooKeeper(ZooKeeperEvent::Wake(self.position)));
        if now < self.silent_until && !world.healing {
            return;
        }
        let Some(link) = &self.link else { return self.connect(world) };
        let silence_max = if link.is_attached { self.timeout * 2 / 3 } else { self.timeout / 3 };
        if now > link.heard + silence_max {
            world.stats.count("zookeeper: silent members left");
            return self.reconnect(world);
        }
        if !link.is_attached || link.pending.len() >= PENDING_MAX {
            return;
        }
        let is_ping_due = now > link.sent + self.timeout / 3;
        if world.healing && link.pending.is_empty() {
            self.send(world, vec![ZooKeeperCall::Sync { known: world.zookeeper.known }], 0);
        } else if let Some(call) = self.next_idle_call(world) {
            self.send(world, vec![call], 0);
        } else if !world.healing && now >= self.idle_until && self.idle_watch.is_none() {
            self.act(world);
        } else if is_ping_due {
            self.send(world, vec![ZooKeeperCall::Ping], 0);
        }
    }

    /// Returns the request with which an idle client creates its znode, or sets the next watch on it.
    fn next_idle_call(&mut self, world: &mut World) -> Option<ZooKeeperCall> {
        let watch = self.idle_watch.as_mut()?;
        let path = watch.path;
        if let Some(kind) = watch.first_write.take() {
            return Some(ZooKeeperCall::Write { number: self.number_write(world), kind, path });
        }

        let is_waiting = self.link.as_ref().is_some_and(|link| !link.pending.is_empty());
        let read = ZnodeRead { part: ZnodePart::Stat, path: path.into(), watch: true };
        (!is_waiting && !self.session.observer.has_watch()).then_some(ZooKeeperCall::Read(read))
    }

    /// Sends a batch of random requests.
    fn act(&mut self, world: &mut World) {
        let count = self.chance.between(1, 6);
        let calls = (0..count).map(|_| self.draw_call(world)).collect();
        if self.chance.one_in(self.batches_per_member) {
            // The requests race with the handshake of the next connection, or arrive long after it.
            let mean_delay = *self.chance.pick(&[MS, 10 * MS, 200 * MS]);
            let delay = self.chance.exponential(mean_delay);
            self.send(world, calls, delay);
            return self.reconnect(world);
        }
        self.send(world, calls, 0);
        if self.chance.one_in(100) {
            self.idle_until = world.queue.now() + self.chance.below(2 * self.timeout);
        }
    }

    fn draw_call(&mut self, world: &mut World) -> ZooKeeperCall {
        let path = *self.chance.pick(&PATHS);
        match self.chance.below(1_000) {
            0..2 => {
                self.session.is_closing = true;
                ZooKeeperCall::Close
            }
            2..5 => {
                // It counts as a write that is never executed, so no later write of the connection may be.
                self.number_write(world);
                ZooKeeperCall::Malformed
            }
            5..15 => ZooKeeperCall::WatchSubtree(path),
            15..45 => ZooKeeperCall::Sync { known: world.zookeeper.known },
            _ if self.chance.permille(self.writes_permille) => {
                let (kind, path) = match self.chance.below(12) {
                    0 => (ZnodeWriteKind::Create(3), "/a/s"),
                    1 | 2 if !PATHS[..2].contains(&path) => (ZnodeWriteKind::Create(1), path),
                    1..5 => (ZnodeWriteKind::Create(0), path),
                    5..9 => (ZnodeWriteKind::SetData, path),
                    _ => (ZnodeWriteKind::Delete, path),
                };
                ZooKeeperCall::Write { number: self.number_write(world), kind, path }
            }
            _ => ZooKeeperCall::Read(ZnodeRead {
                part: *self.chance.pick(&[ZnodePart::Stat, ZnodePart::Data, ZnodePart::Children]),
                path: path.into(),
                watch: self.chance.one_in(2),
            }),
        }
    }

    /// Records a write on the current connection, and returns its number.
    fn number_write(&self, world: &mut World) -> usize {
        let conn = self.link.as_ref().map_or(0, |link| link.conn);
        world.zookeeper.writes.push(SentWrite { session: self.session.id, conn, ..SentWrite::default() });
        world.zookeeper.writes.len() - 1
    }

    /// Sends requests in two packets, which may split a frame.
    pub(super) fn send(&mut self, world: &mut World, calls: Vec<ZooKeeperCall>, delay: Time) {
        let Some(link) = &mut self.link else { return };
        let mut bytes = BytesMut::new();
        for call in calls {
            link.last_xid += 1;
            let xid = if matches!(call, ZooKeeperCall::Ping) { PING_XID } else { link.last_xid };
            world.trace.show(format_args!("zookeeper {} sends {xid} {call:?}", link.conn));
            wire::put_call(&mut bytes, xid, &call);
            link.pending.push_back((xid, call));
        }
        link.sent = world.queue.now();
        let first = bytes.split_to(self.chance.between(1, bytes.len() as u64 - 1) as usize);
        world.send_to_socket(link.conn, first.freeze(), delay);
        world.send_to_socket(link.conn, bytes.freeze(), delay);
    }

    fn reconnect(&mut self, world: &mut World) {
        if let Some(link) = self.link.take() {
            world.send_to_socket(link.conn, Bytes::new(), 0);
        }
        self.connect(world);
    }

    fn connect(&mut self, world: &mut World) {
        let nodes: Vec<u64> = world.nodes.values().filter(|node| !node.retired).map(|node| node.id).collect();
        let node = match &mut self.idle_watch {
            Some(IdleZnodeWatch { endpoints, .. }) => {
                endpoints.rotate_left(1);
                endpoints[endpoints.len() - 1]
            }
            None => *self.chance.pick(&nodes),
        };
        let Some(conn) = world.open_socket(self.position, node) else { return };
        let ZooKeeperSession { id, secret, zxid, .. } = &self.session;
        let secret = if *id == 0 { &[0; 16] } else { &secret[..] };
        world.send_to_socket(conn, wire::connect(*zxid, self.timeout / MS, *id, secret), 0);
        let now = world.queue.now();
        let pending = VecDeque::new();
        self.link =
            Some(ZooKeeperLink { conn, is_attached: false, heard: now, sent: now, last_xid: 0, pending });
    }
}
