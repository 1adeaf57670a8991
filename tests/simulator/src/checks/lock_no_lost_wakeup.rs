//! Checks that every lock that can be granted is granted: after each transaction, no waiter could hold the lock; each
//! waiter learns of its grant; no lock is withheld for too long; and no claim outlives its session.

use super::{Checked, Violation};
use crate::model::objects::{ClaimRequests, Objects};
use bytes::Bytes;
use oarlock_types::SessionId;
use oarlock_types::event::{Event, Keyspace};
use oarlock_types::lock::LockClaim;
use oarlock_types::lock::reply::{ClaimInfo, ClaimState, LockInfo};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the queues after each transaction.
pub fn check(asked: &ClaimRequests<'_>, events: &[Event]) -> Checked {
    let mut objects = Objects::new(asked);
    let mut touched: BTreeSet<&Bytes> = BTreeSet::new();
    let mut events = events.iter().filter(|event| event.keyspace == Keyspace::Lock).peekable();
    while let Some(event) = events.next() {
        objects.see(event).map_err(wrong)?;
        touched.insert(&event.key);
        if events.peek().is_some_and(|next| next.revision == event.revision) {
            continue;
        }
        for name in std::mem::take(&mut touched) {
            if let Some(claim) = objects.grantable_head(name) {
                let revision = event.revision;
                return Err(wrong(format!("{claim} could be granted {name:?} after revision {revision}")));
            }
        }
    }
    Ok(())
}

/// State of the locks at the end of a run, when the cluster is healthy and all clients have released the locks that
/// they know of.
#[derive(Clone, Debug, Default)]
pub struct FinalState {
    /// Locks and elections at one revision.
    pub objects: Vec<LockInfo>,
    /// Open sessions.
    pub sessions: BTreeSet<SessionId>,
    /// Claims whose grant open sessions know.
    pub known: BTreeSet<LockClaim>,
    /// Current time in milliseconds since 1970, minus an allowance for elections and a round of the log.
    pub due_ms: u64,
    /// Time before which every delay must end, in milliseconds since 1970; `None` while delays follow wall clocks.
    pub latest_ms: Option<u64>,
}

/// Checks the state at the end of a run.
pub fn check_rest(rest: &FinalState) -> Checked {
    for object in &rest.objects {
        let name = &object.summary.name;
        for place in object.holders.iter().chain(&object.queue) {
            if !rest.sessions.contains(&place.claim.session) {
                return Err(wrong(format!("{place:?} of {name:?} outlives its session")));
            }
        }
        if let Some(place) = object.holders.iter().find(|place| !rest.known.contains(&place.claim)) {
            return Err(wrong(format!("{place:?} holds {name:?}, and its holder never heard of it")));
        }
        let is_late = |place: &&ClaimInfo| match place.state {
            ClaimState::Withheld { until_ms } => {
                until_ms < rest.due_ms || rest.latest_ms.is_some_and(|latest_ms| until_ms > latest_ms)
            }
            ClaimState::Waiting { .. } | ClaimState::Holding { .. } => false,
        };
        if let Some(place) = object.withheld.iter().find(is_late) {
            return Err(wrong(format!("{place:?} of {name:?} is withheld still at {}", rest.due_ms)));
        }
    }
    nobody_waits_in_vain(&rest.objects)
}

fn nobody_waits_in_vain(objects: &[LockInfo]) -> Checked {
    let by_name: BTreeMap<&Bytes, &LockInfo> = objects.iter().map(|o| (&o.summary.name, o)).collect();
    for object in objects {
        let Some(head) = object.queue.first() else { continue };
        let several = if head.together_with.is_empty() {
            std::slice::from_ref(&object.summary.name)
        } else {
            &head.together_with[..]
        };
        let is_free = several.iter().all(|name| {
            let Some(object) = by_name.get(name) else { return false };
            let first = object.queue.first().filter(|first| first.claim == head.claim);
            let (kind, used) = (object.summary.kind, object.summary.used);
            first.and_then(|first| kind.weight(first.mode)).is_some_and(|w| used + w <= kind.capacity())
        });
        if is_free {
            let name = &object.summary.name;
            return Err(wrong(format!("{head:?} waits for {name:?}, which is free")));
        }
    }
    Ok(())
}

fn wrong(what: String) -> Violation {
    Violation::new("lock_no_lost_wakeup", what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::objects::claim_requests;
    use crate::model::objects::samples::{NAME, acquire, claim, granted, lost, queued};
    use oarlock_types::Revision;
    use oarlock_types::lock::reply::LockSummary;
    use oarlock_types::lock::{LockKind, LockLoss, LockMode};

    #[test]
    fn a_queue_before_a_free_lock_is_found() {
        let asks = [1, 2].map(|session| acquire(session, LockKind::Mutex, LockMode::Exclusive));
        let judge = |events: &[Event]| check(&claim_requests(asks.iter()), events);
        let events = [
            granted(2, 1, 2, LockMode::Exclusive),
            queued(3, 2, 0),
            lost(4, 1, 2, LockLoss::Closed, 0),
            granted(4, 2, 3, LockMode::Exclusive),
        ];
        assert_eq!(judge(&events), Ok(()));
        assert!(judge(&events[..3]).is_err(), "nobody was woken");
        let mut withheld = events[..3].to_vec();
        withheld[2] = lost(4, 1, 2, LockLoss::Expired, 9);
        assert_eq!(judge(&withheld), Ok(()), "it is withheld");
    }

    fn place(session: u64, state: ClaimState) -> ClaimInfo {
        ClaimInfo {
            claim: claim(session),
            mode: LockMode::Exclusive,
            ticket: Revision(2),
            since_ms: 0,
            priority: 0,
            metadata: Bytes::new(),
            lock_delay_ms: 0,
            together_with: Vec::new(),
            state,
        }
    }

    fn rest(used: u64) -> FinalState {
        let (kind, created) = (LockKind::Mutex, Revision(2));
        let summary = LockSummary { name: NAME, kind, created, used, holders: 0, withheld: 0, waiters: 0 };
        let none = Vec::new;
        let object = LockInfo { summary, holders: none(), withheld: none(), queue: none(), more: false };
        let sessions = BTreeSet::from([SessionId(1), SessionId(2)]);
        FinalState { latest_ms: None, objects: vec![object], sessions, known: BTreeSet::new(), due_ms: 100 }
    }

    #[test]
    fn a_place_that_stays_is_found() {
        let holding = ClaimState::Holding { token: Revision(2), granted_ms: 0 };
        let waiting = ClaimState::Waiting { position: 0 };
        let mut held = rest(1);
        held.objects[0].holders.push(place(1, holding));
        assert!(check_rest(&held).is_err(), "nobody knows");
        held.known.insert(claim(1));
        held.objects[0].queue.push(place(2, waiting));
        assert_eq!(check_rest(&held), Ok(()));
        held.sessions.remove(&SessionId(2));
        assert!(check_rest(&held).is_err(), "a waiter of a dead session");
        let mut free = rest(0);
        free.objects[0].queue.push(place(2, waiting));
        assert!(check_rest(&free).is_err(), "nobody holds it");
        let mut withheld = rest(1);
        withheld.objects[0].withheld.push(place(9, ClaimState::Withheld { until_ms: 100 }));
        assert_eq!(check_rest(&withheld), Ok(()));
        withheld.due_ms = 101;
        assert!(check_rest(&withheld).is_err(), "withheld for too long");
    }
}
