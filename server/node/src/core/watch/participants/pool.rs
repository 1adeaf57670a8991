//! Watches of selected events of a pool. A member gets the events of its own shards, and a client with a routing table
//! the changes of routes.
//!
//! Watches without a filter need only keys and events. This module also knows pools, because that saves most of the
//! work: moving a shard costs the same whether a pool has ten members or a thousand, and routing clients do not get
//! every load report.

use super::{ParticipantWatches, WatchesOfName};
use crate::core::request::EventFilter;
use crate::core::watch::{StateReader, WatchId};
use bytes::Bytes;
use oarlock_types::command::QueryReply;
use oarlock_types::pool::{PoolEvent, PoolQuery, PoolReply};
use oarlock_types::{Event, Query};
use std::collections::BTreeSet;

/// Watches of selected events, by pool and instance. Observers get changes of routes.
#[derive(Debug, Default)]
pub(super) struct PoolWatches(ParticipantWatches<Bytes>);

impl PoolWatches {
    /// Adds a watch. Returns false if its filter does not concern pools.
    pub(super) fn insert(&mut self, pool: &Bytes, concern: &EventFilter, watch: WatchId) -> bool {
        match concern {
            EventFilter::Member(instance) => self.0.insert(pool, Some(instance.clone()), watch),
            EventFilter::Routes => self.0.insert(pool, None, watch),
            EventFilter::Everything
            | EventFilter::Holders
            | EventFilter::Claim(_)
            | EventFilter::Session(_) => return false,
        }
        true
    }

    /// Removes a watch. Returns false if its filter does not concern pools.
    pub(super) fn remove(&mut self, pool: &Bytes, concern: &EventFilter, watch: WatchId) -> bool {
        match concern {
            EventFilter::Member(instance) => self.0.remove(pool, Some(instance), watch),
            EventFilter::Routes => self.0.remove(pool, None, watch),
            EventFilter::Everything
            | EventFilter::Holders
            | EventFilter::Claim(_)
            | EventFilter::Session(_) => return false,
        }
        true
    }

    /// Calls `show` with each group of watches that an event of a pool concerns.
    pub(super) fn visit(
        &self,
        event: &Event,
        source: &dyn StateReader,
        show: &mut dyn FnMut(&BTreeSet<WatchId>),
    ) {
        let (pool, Some(event)) = (&event.key, event.pool()) else { return };
        let Some(WatchesOfName { participants: instances, observers }) = self.0.get(pool) else { return };
        if !observers.is_empty() && event.changes_routes() {
            show(observers);
        }
        if instances.is_empty() {
            return;
        }
        let mut named: BTreeSet<Bytes> = match audience(event) {
            PoolAudience::Everybody => {
                instances.values().for_each(show);
                return;
            }
            PoolAudience::Named(named) => named.into_iter().cloned().collect(),
            PoolAudience::OwnerOf(shard) => owner(pool, shard, source).into_iter().collect(),
            PoolAudience::Nobody => return,
        };
        if let PoolEvent::MoveCancelled { to, .. } = event {
            named.insert(to.clone());
        }
        named.iter().filter_map(|instance| instances.get(instance)).for_each(show);
    }
}

/// Returns whether the filter admits an event. Events that are not about pools are always admitted. Events for the
/// owner of a shard from history are admitted for every member, because it is no longer known who owned the shard then.
/// The other members ignore them.
pub(super) fn is_wanted(event: &Event, concern: &EventFilter) -> bool {
    let Some(event) = event.pool() else { return true };
    match (concern, audience(event)) {
        (
            EventFilter::Everything | EventFilter::Holders | EventFilter::Claim(_) | EventFilter::Session(_),
            _,
        ) => true,
        (EventFilter::Routes, _) => event.changes_routes(),
        (EventFilter::Member(_), PoolAudience::Everybody | PoolAudience::OwnerOf(_)) => true,
        (EventFilter::Member(instance), PoolAudience::Named(named)) => named.contains(&instance),
        (EventFilter::Member(_), PoolAudience::Nobody) => false,
    }
}

/// Instances that an event concerns.
enum PoolAudience<'e> {
    /// Event that concerns the whole pool, and so all its members.
    Everybody,
    /// Names of the two instances that the event concerns. If there is only one, it is named twice.
    Named([&'e Bytes; 2]),
    /// The owner of this shard. The event does not contain its name.
    OwnerOf(&'e Bytes),
    /// Event that concerns no instance in particular. Only observers and watches of all events get it.
    Nobody,
}

fn audience(event: &PoolEvent) -> PoolAudience<'_> {
    match event {
        PoolEvent::Created { .. }
        | PoolEvent::PolicySet(_)
        | PoolEvent::Deleted
        | PoolEvent::Paused { .. } => PoolAudience::Everybody,
        // The event also ends the copies of the shard, but does not name the members that keep them. The others ignore
        // it. Shards are seldom removed, so this costs little.
        PoolEvent::ShardRemoved { .. } => PoolAudience::Everybody,
        PoolEvent::Joined { instance, .. }
        | PoolEvent::Away { instance, .. }
        | PoolEvent::Left { instance }
        | PoolEvent::MemberStateSet { instance, .. }
        | PoolEvent::Granted { instance, .. }
        | PoolEvent::Lost { instance, .. }
        | PoolEvent::SecondaryAdded { instance, .. }
        | PoolEvent::SecondaryReady { instance, .. }
        | PoolEvent::SecondaryDropped { instance, .. } => PoolAudience::Named([instance, instance]),
        PoolEvent::Preparing { from, to, .. } | PoolEvent::Draining { from, to, .. } => {
            PoolAudience::Named([from, to])
        }
        // A cancelled move concerns the owner of the shard, which keeps it.
        PoolEvent::MoveCancelled { shard, .. } | PoolEvent::ShardAdded { shard, .. } => {
            PoolAudience::OwnerOf(shard)
        }
        PoolEvent::ShardRetired { .. } | PoolEvent::ShardTuned { .. } | PoolEvent::Available { .. } => {
            PoolAudience::Nobody
        }
    }
}

/// Returns the instance that owns a shard, if any.
fn owner(pool: &Bytes, shard: &Bytes, source: &dyn StateReader) -> Option<Bytes> {
    let query = PoolQuery::Shard { pool: pool.clone(), shard: shard.clone() };
    match source.read(&Query::Pool(query)) {
        Ok(QueryReply::Pool(PoolReply::Shard(info))) => {
            info.primary.owner().map(|owner| owner.instance.clone())
        }
        // The shard no longer exists. Its owner got an event about that.
        Ok(_) | Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::watch::MachineReader;
    use oarlock_state::{Machine, MemoryView};
    use oarlock_types::event::{EventUsers, Keyspace};
    use oarlock_types::{Cause, EventKind, Revision, SessionId};

    #[test]
    fn all_members_learn_that_a_shard_was_removed_because_any_may_keep_a_copy() {
        let pool = Bytes::from_static(b"p");
        let filters = [b"one", b"two"].map(|instance| EventFilter::Member(Bytes::from_static(instance)));
        let mut watches = PoolWatches::default();
        for (filter, number) in filters.iter().zip(1..) {
            assert!(watches.insert(&pool, filter, WatchId(number)));
        }
        let removed = Event {
            keyspace: Keyspace::Pool,
            revision: Revision(2),
            sub: 0,
            key: pool,
            kind: EventKind::Pool(Box::new(PoolEvent::ShardRemoved { shard: Bytes::from_static(b"a") })),
            cause: Cause::Request,
            session: SessionId(0),
            previous: None,
            users: EventUsers::default(),
            stamp_ms: 0,
            znode: None,
        };
        let view = MemoryView::default();
        let machine = Machine::load(&view).expect("an empty view");
        let source = MachineReader { machine: &machine, view: &view };
        let mut notified: BTreeSet<WatchId> = BTreeSet::new();
        watches.visit(&removed, &source, &mut |group| notified.extend(group.iter().copied()));
        assert_eq!(notified, BTreeSet::from([WatchId(1), WatchId(2)]));
        assert!(
            filters.iter().all(|filter| is_wanted(&removed, filter)),
            "also when it is read from history"
        );
    }
}
