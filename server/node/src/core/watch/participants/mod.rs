//! Watches of selected events of a lock, election or pool. A participant (a claim or an instance) gets its own events,
//! and observers get the changes of holders or routes. Each subject with such watches has its own file.

mod lock;
mod pool;

use super::lookup_map::LookupMap;
use super::{StateReader, WatchId};
use crate::core::request::{EventFilter, WatchSpec};
use bytes::Bytes;
use lock::LockWatches;
use oarlock_types::command::KeyRange;
use oarlock_types::{Event, SessionId};
use pool::PoolWatches;
use std::collections::{BTreeMap, BTreeSet};

/// Watches with a filter for the events of a lock, election or pool.
#[derive(Debug, Default)]
pub(super) struct FilteredWatches {
    locks: LockWatches,
    pools: PoolWatches,
    /// Watches of the claims of a session, at any lock.
    sessions: BTreeMap<SessionId, BTreeSet<WatchId>>,
}

impl FilteredWatches {
    /// Adds a watch. Returns false if it has no filter.
    pub(super) fn insert(&mut self, spec: &WatchSpec, watch: WatchId) -> bool {
        if let EventFilter::Session(session) = spec.concern {
            self.sessions.entry(session).or_default().insert(watch);
            return true;
        }
        let KeyRange::Key(name) = &spec.range else { return false };
        self.locks.insert(name, &spec.concern, watch) || self.pools.insert(name, &spec.concern, watch)
    }

    /// Removes a watch. Returns false if it has no filter.
    pub(super) fn remove(&mut self, spec: &WatchSpec, watch: WatchId) -> bool {
        if let EventFilter::Session(session) = spec.concern {
            let watches = self.sessions.entry(session).or_default();
            watches.remove(&watch);
            if watches.is_empty() {
                self.sessions.remove(&session);
            }
            return true;
        }
        let KeyRange::Key(name) = &spec.range else { return false };
        self.locks.remove(name, &spec.concern, watch) || self.pools.remove(name, &spec.concern, watch)
    }

    /// Calls `show` with each group of watches that an event concerns. `source` reads the state after the event.
    pub(super) fn visit(
        &self,
        event: &Event,
        source: &dyn StateReader,
        show: &mut dyn FnMut(&BTreeSet<WatchId>),
    ) {
        self.locks.visit(event, source, show);
        self.pools.visit(event, source, show);
        if let Some(session) = event.lock().and_then(lock::session_of)
            && let Some(watches) = self.sessions.get(&session)
        {
            show(watches);
        }
    }
}

/// Returns whether the filter admits an event.
pub(super) fn is_wanted(event: &Event, concern: &EventFilter) -> bool {
    lock::is_wanted(event, concern) && pool::is_wanted(event, concern)
}

/// Watches of selected events, by the name of the lock, election or pool. `K` identifies a participant.
#[derive(Debug)]
pub(super) struct ParticipantWatches<K> {
    /// Watches by name.
    named: LookupMap<WatchesOfName<K>>,
}

/// Watches of one lock, election or pool.
#[derive(Debug)]
pub(super) struct WatchesOfName<K> {
    /// Watches of the events of one participant, by participant.
    pub(super) participants: BTreeMap<K, BTreeSet<WatchId>>,
    /// Watches of the events for observers.
    pub(super) observers: BTreeSet<WatchId>,
}

impl<K> Default for ParticipantWatches<K> {
    fn default() -> Self {
        Self { named: LookupMap::default() }
    }
}

impl<K: Ord> ParticipantWatches<K> {
    /// The watches of the lock, election or pool of this name.
    pub(super) fn get(&self, name: &Bytes) -> Option<&WatchesOfName<K>> {
        self.named.get(name)
    }

    /// Adds a watch of the events of a participant, or of those for observers if `one` is `None`.
    pub(super) fn insert(&mut self, name: &Bytes, one: Option<K>, watch: WatchId) {
        let nobody = || WatchesOfName { participants: BTreeMap::new(), observers: BTreeSet::new() };
        let watched = self.named.get_or_insert_with(name.clone(), nobody);
        let group = match one {
            Some(one) => watched.participants.entry(one).or_default(),
            None => &mut watched.observers,
        };
        group.insert(watch);
    }

    /// Removes a watch that was [inserted](Self::insert) with the same arguments.
    pub(super) fn remove(&mut self, name: &Bytes, one: Option<&K>, watch: WatchId) {
        let Some(watched) = self.named.get_mut(name) else { return };
        match one {
            None => drop(watched.observers.remove(&watch)),
            Some(one) => {
                let is_last = watched.participants.get_mut(one).is_some_and(|watches| {
                    watches.remove(&watch);
                    watches.is_empty()
                });
                if is_last {
                    watched.participants.remove(one);
                }
            }
        }
        if watched.participants.is_empty() && watched.observers.is_empty() {
            self.named.remove(name);
        }
    }
}
