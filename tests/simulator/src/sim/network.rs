//! Simulated network: cut links, delays, losses and duplicated messages.
//!
//! A link has one direction. It delivers in order, as members communicate over TCP; the fault `Reorder` breaks this for
//! messages that may be reordered.

use super::chance::Chance;
use super::queue::{MS, Time};
use std::collections::{BTreeMap, BTreeSet};

/// Sender or receiver of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PacketEndpoint {
    /// A member, by id.
    Node(u64),
    /// A client, by number.
    Client(u64),
}

/// Quality of the links.
#[derive(Clone, Debug)]
pub struct LinkQuality {
    /// Minimum delay in microseconds.
    pub delay_us: Time,
    /// Mean of the exponential part of the delay, in microseconds.
    pub jitter_us: Time,
    /// Thousandths of the messages that are lost.
    pub drop_permille: u64,
    /// Thousandths of the messages that arrive twice.
    pub duplicate_permille: u64,
    /// Thousandths of the messages that may overtake others.
    pub reorder_permille: u64,
}

impl Default for LinkQuality {
    fn default() -> Self {
        Self { delay_us: 100, jitter_us: 200, drop_permille: 0, duplicate_permille: 0, reorder_permille: 0 }
    }
}

/// Shape of a partition among members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionShape {
    /// A member is cut off from the others.
    Isolate,
    /// Two groups are cut off from each other.
    Halves,
    /// Two groups are cut off from each other, except for a member that reaches both.
    Bridge,
    /// Members reach only their two neighbours, so each member reaches another majority.
    Ring,
    /// A member receives messages, but the others do not receive its own.
    Mute,
    /// A member receives no messages, but the others receive its own.
    Deaf,
    /// A single link is cut, in one direction.
    OneLink,
}

impl PartitionShape {
    /// List of all shapes.
    pub const ALL: [Self; 7] =
        [Self::Isolate, Self::Halves, Self::Bridge, Self::Ring, Self::Mute, Self::Deaf, Self::OneLink];
}

/// State of all links.
#[derive(Debug, Default)]
pub struct Network {
    /// Quality of the links between members.
    pub link_quality: LinkQuality,
    /// True while all Raft messages are lost, and no others.
    pub loses_raft_messages: bool,
    blocked: BTreeSet<(PacketEndpoint, PacketEndpoint)>,
    clogged: BTreeMap<(PacketEndpoint, PacketEndpoint), Time>,
    /// Additional delay of single links, in microseconds.
    delays: BTreeMap<(PacketEndpoint, PacketEndpoint), Time>,
    latest: BTreeMap<(PacketEndpoint, PacketEndpoint), Time>,
}

impl Network {
    /// Returns whether messages pass.
    pub fn is_open(&self, from: PacketEndpoint, to: PacketEndpoint) -> bool {
        !self.blocked.contains(&(from, to))
    }

    /// Returns the times at which a message arrives: none, one, or two. Only `loose` messages, which are Raft's, may be
    /// reordered and duplicated.
    pub fn route(
        &mut self,
        now: Time,
        from: PacketEndpoint,
        to: PacketEndpoint,
        loose: bool,
        chance: &mut Chance,
    ) -> Vec<Time> {
        let is_blocked = !self.is_open(from, to) || (loose && self.loses_raft_messages);
        if is_blocked || chance.permille(self.link_quality.drop_permille) {
            return Vec::new();
        }
        let mut arrivals = vec![self.arrival(now, from, to, loose, chance)];
        if loose && chance.permille(self.link_quality.duplicate_permille) {
            arrivals.push(arrivals[0] + chance.exponential(5 * self.link_quality.jitter_us + MS));
        }
        arrivals
    }

    /// Returns the time at which the next part of a stream arrives. Parts arrive in order, and none is lost.
    pub fn stream(
        &mut self,
        now: Time,
        from: PacketEndpoint,
        to: PacketEndpoint,
        chance: &mut Chance,
    ) -> Option<Time> {
        self.is_open(from, to).then(|| self.arrival(now, from, to, false, chance))
    }

    fn arrival(
        &mut self,
        now: Time,
        from: PacketEndpoint,
        to: PacketEndpoint,
        loose: bool,
        chance: &mut Chance,
    ) -> Time {
        let mut at = now + self.link_quality.delay_us + chance.exponential(self.link_quality.jitter_us);
        at += self.delays.get(&(from, to)).copied().unwrap_or(0);
        if let Some(until) = self.clogged.get(&(from, to)) {
            at = at.max(*until);
        }
        if loose && chance.permille(self.link_quality.reorder_permille) {
            return at + chance.exponential(10 * self.link_quality.jitter_us);
        }
        let latest = self.latest.entry((from, to)).or_default();
        *latest = at.max(*latest);
        *latest
    }

    /// Cuts a link in one direction.
    pub fn block(&mut self, from: PacketEndpoint, to: PacketEndpoint) {
        self.blocked.insert((from, to));
    }

    /// Cuts a link in both directions.
    pub fn cut(&mut self, one: PacketEndpoint, other: PacketEndpoint) {
        self.block(one, other);
        self.block(other, one);
    }

    /// Restores a link in one direction.
    pub fn open(&mut self, from: PacketEndpoint, to: PacketEndpoint) {
        self.blocked.remove(&(from, to));
    }

    /// Delays the messages of one direction until a moment. No message is lost.
    pub fn clog(&mut self, from: PacketEndpoint, to: PacketEndpoint, until: Time) {
        self.clogged.insert((from, to), until);
    }

    /// Delays all messages of a link by this time, in both directions.
    pub fn delay(&mut self, one: PacketEndpoint, other: PacketEndpoint, delay: Time) {
        self.delays.extend([((one, other), delay), ((other, one), delay)]);
    }

    /// Restores all links between members. Links of clients do not change.
    pub fn heal_members(&mut self) {
        self.blocked.retain(|link| !matches!(link, (PacketEndpoint::Node(_), PacketEndpoint::Node(_))));
        self.clogged.clear();
        self.delays.clear();
    }

    /// Restores all links and their quality.
    pub fn heal(&mut self) {
        self.blocked.clear();
        self.clogged.clear();
        self.delays.clear();
        self.link_quality = LinkQuality::default();
    }

    /// Returns the links that are cut.
    pub fn blocked_links(&self) -> impl Iterator<Item = &(PacketEndpoint, PacketEndpoint)> {
        self.blocked.iter()
    }

    /// Cuts links between members in this shape.
    pub fn partition(&mut self, shape: PartitionShape, members: &[u64], chance: &mut Chance) {
        let mut order = members.to_vec();
        chance.shuffle(&mut order);
        let Some((&first, rest)) = order.split_first() else { return };
        if rest.is_empty() {
            return;
        }
        let pairs = |ones: &[u64], others: &[u64]| -> Vec<(PacketEndpoint, PacketEndpoint)> {
            let all = ones.iter().flat_map(|one| others.iter().map(move |other| (*one, *other)));
            all.map(|(one, other)| (PacketEndpoint::Node(one), PacketEndpoint::Node(other))).collect()
        };
        let (cut, one_way) = match shape {
            PartitionShape::Isolate => (pairs(&[first], rest), false),
            PartitionShape::Halves => {
                let (one, other) = order.split_at(order.len() / 2);
                (pairs(one, other), false)
            }
            PartitionShape::Bridge => {
                let (one, other) = rest.split_at(rest.len() / 2);
                (pairs(one, other), false)
            }
            PartitionShape::Ring => (ring_cuts(&order), false),
            PartitionShape::Mute => (pairs(&[first], rest), true),
            PartitionShape::Deaf => (pairs(rest, &[first]), true),
            PartitionShape::OneLink => (pairs(&[first], &rest[..1]), true),
        };
        for (one, other) in cut {
            self.block(one, other);
            if !one_way {
                self.block(other, one);
            }
        }
    }
}

/// Returns the links of a ring between members that are not neighbours.
fn ring_cuts(order: &[u64]) -> Vec<(PacketEndpoint, PacketEndpoint)> {
    let mut cuts = Vec::new();
    for one in 0..order.len() {
        for other in one + 1..order.len() {
            let apart = (other - one).min(order.len() - (other - one));
            // With three members, all are neighbours. Cutting one link makes a line of them.
            if apart > 1 || (order.len() == 3 && (one, other) == (0, 2)) {
                cuts.push((PacketEndpoint::Node(order[one]), PacketEndpoint::Node(order[other])));
            }
        }
    }
    cuts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reached(network: &Network, from: u64, members: &[u64]) -> usize {
        members
            .iter()
            .filter(|to| {
                **to != from && network.is_open(PacketEndpoint::Node(from), PacketEndpoint::Node(**to))
            })
            .count()
    }

    #[test]
    fn every_shape_cuts_what_it_says() {
        let members = [1, 2, 3, 4, 5];
        for shape in PartitionShape::ALL {
            let mut network = Network::default();
            network.partition(shape, &members, &mut Chance::new(3));
            let mut degrees: Vec<usize> = members.iter().map(|m| reached(&network, *m, &members)).collect();
            degrees.sort_unstable();
            let expected = match shape {
                PartitionShape::Isolate => [0, 3, 3, 3, 3],
                PartitionShape::Halves => [1, 1, 2, 2, 2],
                PartitionShape::Bridge | PartitionShape::Ring => {
                    [2, 2, 2, 2, if shape == PartitionShape::Ring { 2 } else { 4 }]
                }
                PartitionShape::Mute => [0, 4, 4, 4, 4],
                PartitionShape::Deaf => [3, 3, 3, 3, 4],
                PartitionShape::OneLink => [3, 4, 4, 4, 4],
            };
            assert_eq!(degrees, expected, "{shape:?}");
            network.heal();
            assert!(members.iter().all(|m| reached(&network, *m, &members) == 4));
        }
    }

    #[test]
    fn messages_keep_their_order_unless_reordered() {
        let (a, b) = (PacketEndpoint::Node(1), PacketEndpoint::Node(2));
        let mut chance = Chance::new(1);
        let mut network = Network::default();
        network.link_quality.jitter_us = 50_000;
        let arrivals: Vec<Time> = (0..100).flat_map(|n| network.route(n, a, b, true, &mut chance)).collect();
        assert!(arrivals.is_sorted());
        network.link_quality.reorder_permille = 500;
        let arrivals: Vec<Time> = (0..100).flat_map(|n| network.route(n, a, b, true, &mut chance)).collect();
        assert!(!arrivals.is_sorted());
        network.link_quality.duplicate_permille = 1000;
        assert_eq!(network.route(1000, a, b, true, &mut chance).len(), 2);
        assert_eq!(network.route(1000, a, b, false, &mut chance).len(), 1);
        network.link_quality.drop_permille = 1000;
        assert!(network.route(1000, a, b, true, &mut chance).is_empty());
    }

    #[test]
    fn a_clogged_link_delivers_later() {
        let (a, b) = (PacketEndpoint::Node(1), PacketEndpoint::Node(2));
        let mut network = Network::default();
        network.clog(a, b, 1_000_000);
        assert!(network.route(0, a, b, false, &mut Chance::new(1))[0] >= 1_000_000);
        assert!(network.route(0, b, a, false, &mut Chance::new(1))[0] < 10_000);
    }
}
