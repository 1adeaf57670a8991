//! Links between endpoints, one for each direction, and their faults.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Sender or receiver of packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LinkEndpoint {
    /// A server, counted from 0.
    Node(usize),
    /// The test program, which observes the servers. [`Shapes`](super::Shape) do not affect its connections.
    Harness,
    /// A client of the workload, counted from 0.
    Client(usize),
}

impl fmt::Display for LinkEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "n{node}"),
            Self::Harness => write!(f, "harness"),
            Self::Client(client) => write!(f, "c{client}"),
        }
    }
}

/// State of a link. By default, the link delivers every packet at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Link {
    /// True if the link is cut. Packets that were sent before the cut do not arrive either.
    pub cut: bool,
    /// Additional time for every packet.
    pub delay: Duration,
    /// Maximum of a further delay that is drawn for each packet. Packets keep their order.
    pub jitter: Duration,
    /// Fraction of packets that are lost, from 0 to 1.
    pub loss: f64,
    /// Fraction of packets that arrive twice.
    pub duplicate: f64,
    /// Fraction of packets that later ones overtake. They are held back for the delay of the link, or for [`HELD_BACK`]
    /// if that is longer.
    pub reorder: f64,
    /// Fraction of packets with a flipped bit, which the receiver's checksum must detect.
    pub corrupt: f64,
    /// Bandwidth in bytes per second; `None` if unlimited.
    pub rate: Option<u64>,
}

/// Minimum time for which a packet is held back so that others overtake it.
pub const HELD_BACK: Duration = Duration::from_millis(5);

impl Link {
    /// Returns whether the link has no fault.
    pub fn is_good(&self) -> bool {
        *self == Self::default()
    }
}

/// Numbers of packets on a link, or of pieces of a stream through proxies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Packets that arrived.
    pub delivered: u64,
    /// Packets that a cut stopped; for proxies, pieces held back and connections refused.
    pub cut: u64,
    /// Packets lost at random.
    pub lost: u64,
    /// Packets dropped because too many were under way.
    pub overflowed: u64,
    /// Packets that arrived late.
    pub delayed: u64,
    /// Packets that arrived twice.
    pub duplicated: u64,
    /// Packets held back so that others overtook them.
    pub reordered: u64,
    /// Packets with a flipped bit.
    pub corrupted: u64,
}

impl Counts {
    /// Returns the number of effects of all faults.
    pub fn faults(&self) -> u64 {
        self.cut
            + self.lost
            + self.overflowed
            + self.delayed
            + self.duplicated
            + self.reordered
            + self.corrupted
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, more: Self) {
        self.delivered += more.delivered;
        self.cut += more.cut;
        self.lost += more.lost;
        self.overflowed += more.overflowed;
        self.delayed += more.delayed;
        self.duplicated += more.duplicated;
        self.reordered += more.reordered;
        self.corrupted += more.corrupted;
    }
}

/// Counters of a link. The switch or the proxies write them, and any thread may read them.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) delivered: AtomicU64,
    pub(super) cut: AtomicU64,
    pub(super) lost: AtomicU64,
    pub(super) overflowed: AtomicU64,
    pub(super) delayed: AtomicU64,
    pub(super) duplicated: AtomicU64,
    pub(super) reordered: AtomicU64,
    pub(super) corrupted: AtomicU64,
}

/// Adds one.
pub(super) fn bump(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Counters {
    fn read(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts {
            delivered: read(&self.delivered),
            cut: read(&self.cut),
            lost: read(&self.lost),
            overflowed: read(&self.overflowed),
            delayed: read(&self.delayed),
            duplicated: read(&self.duplicated),
            reordered: read(&self.reordered),
            corrupted: read(&self.corrupted),
        }
    }
}

/// Links between all nodes and clients. A change applies to packets that are sent after it; a cut also drops those
/// under way.
#[derive(Debug)]
pub struct Links {
    nodes: usize,
    clients: usize,
    table: Mutex<Vec<Link>>,
    /// Number of changes. The switch reads it to notice a change without a lock.
    changes: AtomicU64,
    counters: Vec<Counters>,
}

impl Links {
    /// Creates links without faults between this number of nodes and clients.
    pub fn new(nodes: usize, clients: usize) -> Self {
        let endpoints = nodes + 1 + clients;
        Self {
            nodes,
            clients,
            table: Mutex::new(vec![Link::default(); endpoints * endpoints]),
            changes: AtomicU64::new(0),
            counters: (0..endpoints * endpoints).map(|_| Counters::default()).collect(),
        }
    }

    /// Returns the number of nodes.
    pub fn nodes(&self) -> usize {
        self.nodes
    }

    /// Returns the number of clients.
    pub fn clients(&self) -> usize {
        self.clients
    }

    /// Returns all endpoints.
    pub fn endpoints(&self) -> impl Iterator<Item = LinkEndpoint> + use<> {
        let nodes = (0..self.nodes).map(LinkEndpoint::Node);
        nodes.chain([LinkEndpoint::Harness]).chain((0..self.clients).map(LinkEndpoint::Client))
    }

    /// Returns the state of a link.
    pub fn get(&self, from: LinkEndpoint, to: LinkEndpoint) -> Link {
        self.table()[self.index(from, to)]
    }

    /// Changes a link.
    pub fn update(&self, from: LinkEndpoint, to: LinkEndpoint, change: impl FnOnce(&mut Link)) {
        change(&mut self.table()[self.index(from, to)]);
        self.changed();
    }

    /// Changes all links from one node to another.
    pub fn update_between_nodes(&self, mut change: impl FnMut(&mut Link)) {
        let mut table = self.table();
        for from in 0..self.nodes {
            for to in (0..self.nodes).filter(|to| *to != from) {
                change(&mut table[self.index(LinkEndpoint::Node(from), LinkEndpoint::Node(to))]);
            }
        }
        drop(table);
        self.changed();
    }

    /// Changes the links from a node to all other nodes and to all clients.
    pub fn update_from_node(&self, node: usize, mut change: impl FnMut(&mut Link)) {
        let from = LinkEndpoint::Node(node);
        for to in self.endpoints().filter(|to| ![from, LinkEndpoint::Harness].contains(to)) {
            self.update(from, to, &mut change);
        }
    }

    /// Cuts these links in one step, in addition to those that are cut already.
    pub fn cut(&self, cuts: &[(LinkEndpoint, LinkEndpoint)]) {
        let mut table = self.table();
        for &(from, to) in cuts {
            table[self.index(from, to)].cut = true;
        }
        drop(table);
        self.changed();
    }

    /// Ends all cuts and keeps the other faults.
    pub fn mend(&self) {
        self.table().iter_mut().for_each(|link| link.cut = false);
        self.changed();
    }

    /// Ends all faults.
    pub fn reset(&self) {
        self.table().fill(Link::default());
        self.changed();
    }

    /// Returns the counts of a link.
    pub fn counts(&self, from: LinkEndpoint, to: LinkEndpoint) -> Counts {
        self.counters(from, to).read()
    }

    /// Returns the sum of the counts of all links.
    pub fn total(&self) -> Counts {
        let mut total = Counts::default();
        self.counters.iter().for_each(|counters| total += counters.read());
        total
    }

    pub(super) fn counters(&self, from: LinkEndpoint, to: LinkEndpoint) -> &Counters {
        &self.counters[self.index(from, to)]
    }

    pub(super) fn counters_at(&self, index: usize) -> &Counters {
        &self.counters[index]
    }

    /// Returns the position of an endpoint in a row of the table.
    pub(super) fn row(&self, endpoint: LinkEndpoint) -> usize {
        match endpoint {
            LinkEndpoint::Node(node) if node < self.nodes => node,
            LinkEndpoint::Harness => self.nodes,
            LinkEndpoint::Client(client) if client < self.clients => self.nodes + 1 + client,
            LinkEndpoint::Node(_) | LinkEndpoint::Client(_) => {
                panic!("{endpoint} is not one of {} nodes and {} clients", self.nodes, self.clients)
            }
        }
    }

    /// Returns the number of endpoints.
    pub(super) fn width(&self) -> usize {
        self.nodes + 1 + self.clients
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Returns a copy of the table: a row for each sender, in which each receiver has a column.
    pub(super) fn copy(&self) -> Vec<Link> {
        self.table().clone()
    }

    fn index(&self, from: LinkEndpoint, to: LinkEndpoint) -> usize {
        self.row(from) * self.width() + self.row(to)
    }

    fn changed(&self) {
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// Locks the table. If another thread has panicked, no link is half changed.
    fn table(&self) -> MutexGuard<'_, Vec<Link>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_is_mended_alone() {
        let links = Links::new(3, 2);
        let (a, b) = (LinkEndpoint::Node(0), LinkEndpoint::Node(2));
        links.update(a, b, |link| link.loss = 0.5);
        links.cut(&[(a, b)]);
        assert!(links.get(a, b).cut && !links.get(b, a).cut);
        links.mend();
        assert_eq!(links.get(a, b), Link { loss: 0.5, ..Link::default() });
        links.reset();
        assert!(links.get(a, b).is_good());
        assert_eq!(links.changes(), 4);
    }

    #[test]
    fn nodes_are_changed_without_clients() {
        let links = Links::new(2, 1);
        links.update_between_nodes(|link| link.rate = Some(9));
        let changed = |from, to| links.get(from, to).rate.is_some();
        assert!(
            changed(LinkEndpoint::Node(0), LinkEndpoint::Node(1))
                && changed(LinkEndpoint::Node(1), LinkEndpoint::Node(0))
        );
        assert!(
            !changed(LinkEndpoint::Client(0), LinkEndpoint::Node(1))
                && !changed(LinkEndpoint::Node(1), LinkEndpoint::Harness)
        );
    }

    #[test]
    fn what_one_node_sends_is_changed_for_nodes_and_clients() {
        let links = Links::new(2, 1);
        links.update_from_node(0, |link| link.cut = true);
        let pairs = links.endpoints().flat_map(|from| links.endpoints().map(move |to| (from, to)));
        let changed: Vec<_> = pairs.filter(|(from, to)| links.get(*from, *to).cut).collect();
        let node = LinkEndpoint::Node(0);
        assert_eq!(changed, [(node, LinkEndpoint::Node(1)), (node, LinkEndpoint::Client(0))]);
    }

    #[test]
    fn counts_are_told_apart_by_link() {
        let links = Links::new(2, 0);
        let (a, b) = (LinkEndpoint::Node(0), LinkEndpoint::Node(1));
        bump(&links.counters(a, b).lost);
        bump(&links.counters(b, a).delivered);
        assert_eq!((links.counts(a, b).lost, links.counts(b, a).lost), (1, 0));
        let total = links.total();
        assert_eq!((total.lost, total.delivered, total.faults()), (1, 1, 1));
    }
}
