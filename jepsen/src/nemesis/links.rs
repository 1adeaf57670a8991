//! Faults of links: partitions, delays, losses, and packets that arrive twice or out of order.

use super::{ANY, Effect, Fault, FaultEnvironment, FaultKind, Requirement};
use futures::future::LocalBoxFuture;
use oarlock_faults::net::{Counts, Link, LinkEndpoint, Shape, ShapeTarget};
use rand::Rng;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) fn fault_kinds() -> Vec<FaultKind> {
    let cut = |name, about, make| FaultKind { name, about, need: Requirement::Links, kinds: ANY, make };
    let spoil = |name, about, make| FaultKind { name, about, need: Requirement::Packets, kinds: ANY, make };
    vec![
        cut("partition-one", "one node is cut off", || partition(Shape::Isolated(ShapeTarget::Any))),
        cut("partition-leader", "the leader is cut off", || partition(Shape::Isolated(ShapeTarget::Leader))),
        cut("deaf", "one node hears no other, but is heard", || partition(Shape::Deaf(ShapeTarget::Any))),
        cut("deaf-leader", "the leader hears no other, but is heard", || {
            partition(Shape::Deaf(ShapeTarget::Leader))
        }),
        cut("mute", "one node is heard by no other, but hears", || partition(Shape::Mute(ShapeTarget::Any))),
        cut("mute-leader", "the leader is heard by no other", || partition(Shape::Mute(ShapeTarget::Leader))),
        cut("partition-halves", "two halves, by chance", || partition(Shape::RandomHalves)),
        cut("partition-minority", "the leader with a minority", || partition(Shape::LeaderInMinority)),
        cut("bridge", "two halves that share one node", || partition(Shape::Bridge)),
        cut("ring", "each hears a majority, and no two the same", || partition(Shape::MajoritiesRing)),
        cut("partition-all", "no node hears another", || partition(Shape::AllFromAll)),
        cut("clients-from-leader", "the clients do not reach the leader", || {
            partition(Shape::ClientsFrom(ShapeTarget::Leader))
        }),
        cut("client-from-node", "one client does not reach one node", || partition(Shape::ClientFromNode)),
        cut("flapping", "a link between two nodes comes and goes", || Box::new(Flapping::default())),
        spoil("slow-links", "everything between nodes takes longer, by a different time", || {
            packet_fault("delayed", |link, chance| {
                link.delay = Duration::from_millis(chance.random_range(20..150));
                link.jitter = link.delay / 2;
            })
        }),
        spoil("lossy-links", "a part of the packets between nodes is lost", || {
            packet_fault("lost", |link, chance| link.loss = chance.random_range(0.02..0.3))
        }),
        spoil("duplicates", "packets between nodes come twice", || {
            packet_fault("duplicated", |link, chance| link.duplicate = chance.random_range(0.05..0.5))
        }),
        spoil("reordering", "packets between nodes overtake each other", || {
            packet_fault("reordered", |link, chance| link.reorder = chance.random_range(0.05..0.5))
        }),
        spoil("corruption", "bits of packets between nodes flip", || {
            packet_fault("corrupted", |link, chance| link.corrupt = chance.random_range(0.01..0.1))
        }),
        spoil("throttled", "little fits through the links between nodes", || {
            packet_fault("delayed", |link, chance| link.rate = Some(chance.random_range(20_000..200_000)))
        }),
    ]
}

/// Returns the number of packets that cuts have stopped since `before`.
fn cut_since(environment: &FaultEnvironment, before: &Counts) -> Effect {
    Effect::increase("cut", before, &environment.network.links().total())
}

/// Maximum number of times that a partition is drawn until it cuts a link in use.
const DRAWS_MAX: usize = 50;

struct Partition {
    shape: Shape,
    before: Counts,
}

pub(super) fn partition(shape: Shape) -> Box<dyn Fault> {
    Box::new(Partition { shape, before: Counts::default() })
}

impl Fault for Partition {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let leader = environment.leader().await;
            // Only members take part in a partition, so removed nodes are left out.
            let members = environment.cluster.members();
            let leader = leader.and_then(|leader| members.iter().position(|number| *number == leader));
            let links = environment.network.links().clone();
            let place = |place: LinkEndpoint| match place {
                LinkEndpoint::Node(at) => LinkEndpoint::Node(members[at]),
                LinkEndpoint::Harness | LinkEndpoint::Client(_) => place,
            };

            // Most clients use a single member, so most links between a client and a member never carry a packet.
            let mut cuts = Vec::new();
            for _ in 0..DRAWS_MAX {
                let drawn = self.shape.cuts(members.len(), links.clients(), leader, &mut environment.chance);
                cuts = drawn.into_iter().map(|(from, to)| (place(from), place(to))).collect();
                if cuts.iter().any(|&(from, to)| links.counts(from, to).delivered > 0) {
                    break;
                }
            }
            if cuts.is_empty() {
                return Err("there is nothing to cut".into());
            }

            self.before = links.total();
            links.cut(&cuts);
            let pairs: Vec<String> =
                cuts.iter().take(40).map(|(from, to)| format!("{from} to {to}")).collect();
            Ok(json!({ "shape": self.shape.to_string(), "cuts": pairs }))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            environment.network.links().mend();
            cut_since(environment, &self.before)
        })
    }
}

/// Cuts all links between a node and the other members. Clients still reach it.
pub(super) fn isolate(environment: &FaultEnvironment, number: usize) {
    let one = LinkEndpoint::Node(number);
    let others =
        environment.cluster.members().into_iter().map(LinkEndpoint::Node).filter(|other| *other != one);
    let cuts: Vec<_> = others.flat_map(|other| [(one, other), (other, one)]).collect();
    environment.network.links().cut(&cuts);
}

/// Partition that cuts off a follower, so that the term stays the same.
#[derive(Default)]
pub(super) struct IsolatedFollower {
    before: Counts,
}

impl Fault for IsolatedFollower {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let follower = environment.follower().await.ok_or("there is no follower")?;
            self.before = environment.network.links().total();
            isolate(environment, follower);
            Ok(environment.names(&[follower]))
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        environment.network.links().mend();
        Box::pin(async move { cut_since(environment, &self.before) })
    }
}

/// Fault of a link that goes down and up again several times a second, in both directions.
#[derive(Default)]
struct Flapping {
    effect: Effect,
}

impl Fault for Flapping {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let two = environment.some(2);
            let [one, other] = two[..] else { return Err("there are not two nodes".into()) };
            let links = environment.network.links().clone();
            let before = links.total();
            for _ in 0..12 {
                let both = [
                    (LinkEndpoint::Node(one), LinkEndpoint::Node(other)),
                    (LinkEndpoint::Node(other), LinkEndpoint::Node(one)),
                ];
                links.cut(&both);
                tokio::time::sleep(Duration::from_millis(environment.chance.random_range(50..600))).await;
                links.mend();
                tokio::time::sleep(Duration::from_millis(environment.chance.random_range(50..400))).await;
            }
            self.effect = cut_since(environment, &before);
            Ok(json!({ "between": environment.names(&two) }))
        })
    }

    fn end<'f>(&'f mut self, _field: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async { std::mem::take(&mut self.effect) })
    }
}

type Spoil = fn(&mut Link, &mut rand::rngs::StdRng);

struct PacketFault {
    /// Field of [`Counts`] that shows the effect.
    counter: &'static str,
    how: Spoil,
    before: Counts,
}

fn packet_fault(counter: &'static str, how: Spoil) -> Box<dyn Fault> {
    Box::new(PacketFault { counter, how, before: Counts::default() })
}

impl Fault for PacketFault {
    fn begin<'f>(
        &'f mut self,
        environment: &'f mut FaultEnvironment,
    ) -> LocalBoxFuture<'f, Result<Value, String>> {
        Box::pin(async move {
            let links = environment.network.links().clone();
            self.before = links.total();
            let mut first = Link::default();
            links.update_between_nodes(|link| {
                (self.how)(link, &mut environment.chance);
                first = *link;
            });
            Ok(serde_json::to_value(first).unwrap_or_default())
        })
    }

    fn end<'f>(&'f mut self, environment: &'f mut FaultEnvironment) -> LocalBoxFuture<'f, Effect> {
        Box::pin(async move {
            environment
                .network
                .links()
                .update_between_nodes(|link| *link = Link { cut: link.cut, ..Link::default() });
            Effect::increase(self.counter, &self.before, &environment.network.links().total())
        })
    }
}
