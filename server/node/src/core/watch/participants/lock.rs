//! Watches of selected events of a lock or election. A waiter gets the events of its own claim, an observer the changes
//! of holders.
//!
//! Watches without a filter need only keys and events. This module also knows locks, because that saves most of the
//! work: a grant costs the same whether ten clients wait for the lock or ten thousand. If the APIs filtered the events
//! instead, each change would be delivered to every waiter first.

use super::{ParticipantWatches, WatchesOfName};
use crate::core::request::EventFilter;
use crate::core::watch::{StateReader, WatchId};
use bytes::Bytes;
use oarlock_types::command::QueryReply;
use oarlock_types::lock::{LockClaim, LockEvent, LockQuery, LockReply};
use oarlock_types::{Event, Query, SessionId};
use std::collections::BTreeSet;

/// Watches of selected events, by lock and claim. Observers get changes of the holders.
#[derive(Debug, Default)]
pub(super) struct LockWatches(ParticipantWatches<LockClaim>);

impl LockWatches {
    /// Adds a watch. Returns false if its filter does not concern locks.
    pub(super) fn insert(&mut self, object: &Bytes, concern: &EventFilter, watch: WatchId) -> bool {
        match concern {
            EventFilter::Claim(claim) => self.0.insert(object, Some(*claim), watch),
            EventFilter::Holders => self.0.insert(object, None, watch),
            EventFilter::Everything
            | EventFilter::Session(_)
            | EventFilter::Member(_)
            | EventFilter::Routes => return false,
        }
        true
    }

    /// Removes a watch. Returns false if its filter does not concern locks.
    pub(super) fn remove(&mut self, object: &Bytes, concern: &EventFilter, watch: WatchId) -> bool {
        match concern {
            EventFilter::Claim(claim) => self.0.remove(object, Some(claim), watch),
            EventFilter::Holders => self.0.remove(object, None, watch),
            EventFilter::Everything
            | EventFilter::Session(_)
            | EventFilter::Member(_)
            | EventFilter::Routes => return false,
        }
        true
    }

    /// Calls `show` with each group of watches that an event of a lock concerns.
    pub(super) fn visit(
        &self,
        event: &Event,
        source: &dyn StateReader,
        show: &mut dyn FnMut(&BTreeSet<WatchId>),
    ) {
        let (object, Some(event)) = (&event.key, event.lock()) else { return };
        let Some(WatchesOfName { participants: claims, observers }) = self.0.get(object) else { return };
        if !observers.is_empty() && !is_queue_change(event) {
            show(observers);
        }
        match audience(event) {
            LockAudience::Claim(claim) => claims.get(&claim).into_iter().for_each(show),
            LockAudience::Holders if claims.is_empty() => {}
            LockAudience::Holders => match holders(object, source) {
                Some(holders) => holders.iter().filter_map(|holder| claims.get(holder)).for_each(show),
                None => claims.values().for_each(show),
            },
            LockAudience::Nobody => {}
        }
    }
}

/// Returns whether the filter admits an event. Events that are not about locks are always admitted. Revocation requests
/// from history are admitted for every claim, because it is no longer known which claims held the lock then. Clients
/// whose claim only waited ignore them.
pub(super) fn is_wanted(event: &Event, concern: &EventFilter) -> bool {
    let Some(event) = event.lock() else { return true };
    match (concern, audience(event)) {
        (EventFilter::Everything | EventFilter::Member(_) | EventFilter::Routes, _) => true,
        (EventFilter::Holders, _) => !is_queue_change(event),
        (EventFilter::Claim(claim), LockAudience::Claim(named)) => named == *claim,
        (EventFilter::Claim(_), LockAudience::Holders) => true,
        (EventFilter::Claim(_), LockAudience::Nobody) => false,
        (EventFilter::Session(session), _) => session_of(event) == Some(*session),
    }
}

/// Returns the session of the claim that an event names.
pub(super) fn session_of(event: &LockEvent) -> Option<SessionId> {
    match audience(event) {
        LockAudience::Claim(claim) => Some(claim.session),
        LockAudience::Holders | LockAudience::Nobody => None,
    }
}

/// Returns whether an event changes only the queue.
fn is_queue_change(event: &LockEvent) -> bool {
    matches!(event, LockEvent::Queued { .. } | LockEvent::Left { .. })
}

/// Claims that an event concerns.
enum LockAudience {
    Claim(LockClaim),
    Holders,
    /// Event that concerns no claim in particular. Only observers and watches of all events get it.
    Nobody,
}

fn audience(event: &LockEvent) -> LockAudience {
    match event {
        LockEvent::Queued { claim, .. }
        | LockEvent::Granted { claim, .. }
        | LockEvent::Left { claim, .. }
        | LockEvent::Lost { claim, .. }
        | LockEvent::Changed { claim, .. }
        | LockEvent::Proclaimed { claim, .. }
        | LockEvent::Elapsed { claim, .. } => LockAudience::Claim(*claim),
        LockEvent::RevocationRequested { .. } => LockAudience::Holders,
        LockEvent::Vacant => LockAudience::Nobody,
    }
}

/// Returns the claims that hold the lock. `None` if one reply cannot contain all of them, or if the lock no longer
/// exists.
fn holders(object: &Bytes, source: &dyn StateReader) -> Option<Vec<LockClaim>> {
    let query = LockQuery::Describe { name: object.clone(), skip: 0, limit: 0 };
    match source.read(&Query::Lock(query)) {
        Ok(QueryReply::Lock(LockReply::Described(info))) => {
            let is_whole = info.holders.len() as u64 == info.summary.holders;
            is_whole.then(|| info.holders.iter().map(|place| place.claim).collect())
        }
        Ok(_) | Err(_) => None,
    }
}
