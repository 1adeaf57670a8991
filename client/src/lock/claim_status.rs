//! State of a claim, computed from the response to its request and the events after that.
//!
//! Pure code without I/O. A claim can cover several locks. It is held when all of its locks are held, and lost as soon
//! as one of them is lost. Events of other claims arrive only while a caller wants to know the position in the queue;
//! they change that position.

use super::claim::{Claim, LossCause, Lost, RevocationRequest};
use crate::error::Error;
use crate::site::timeline_of;
use crate::types::{Scope, Token};
use bytes::Bytes;
use oarlock_proto::v1::{self, object_event::Event, place_state::State};
use std::collections::BTreeMap;

/// State of a claim, as its handles see it.
#[derive(Clone, Debug)]
pub(crate) struct ClaimStatus {
    pub(crate) phase: ClaimPhase,
    /// Number of times that the claim was granted.
    pub(crate) grants: u64,
    /// Number of times that a failover has replaced the tokens of a grant.
    pub(crate) renewals: u64,
    /// The tokens of the locks that are held, or were held last, ordered by name.
    pub(crate) tokens: Vec<Token>,
    /// The number of the latest lost grant, and the reason.
    pub(crate) lost: Option<(u64, Lost)>,
    /// The latest request to release the lock, numbered from 1.
    pub(crate) revocation: (u64, Option<RevocationRequest>),
}

/// The progress of a claim.
#[derive(Clone, Debug)]
pub(crate) enum ClaimPhase {
    /// The server has not answered yet.
    Requested,
    /// The claim waits. The number of waiters before it, in the longest queue, if known.
    Waiting(Option<u64>),
    /// The claim holds all its locks.
    Holding,
    /// The claim neither waits nor holds all its locks.
    Ended(Lost),
    /// The server rejected the request.
    Rejected(Error),
}

impl ClaimStatus {
    pub(crate) fn requested() -> Self {
        Self {
            phase: ClaimPhase::Requested,
            grants: 0,
            renewals: 0,
            tokens: Vec::new(),
            lost: None,
            revocation: (0, None),
        }
    }

    /// The reason why a grant is lost, if it is.
    pub(crate) fn loss_of(&self, grant: u64) -> Option<&Lost> {
        self.lost.as_ref().filter(|(lost, _)| *lost >= grant).map(|(_, why)| why)
    }

    /// Clears the position in the queue, which may be outdated because it was not tracked.
    pub(crate) fn forget_position(&mut self) {
        if let ClaimPhase::Waiting(ahead) = &mut self.phase {
            *ahead = None;
        }
    }

    pub(crate) fn set_phase(&mut self, phase: ClaimPhase) {
        let held = matches!(self.phase, ClaimPhase::Holding);
        match &phase {
            ClaimPhase::Holding if !held => self.grants += 1,
            ClaimPhase::Ended(why) if held => self.lost = Some((self.grants, why.clone())),
            ClaimPhase::Rejected(_) if held => {
                self.lost = Some((self.grants, Lost::of(LossCause::Unobserved)))
            }
            ClaimPhase::Requested
            | ClaimPhase::Waiting(_)
            | ClaimPhase::Holding
            | ClaimPhase::Ended(_)
            | ClaimPhase::Rejected(_) => {}
        }
        self.phase = phase;
    }
}

/// Tracks the state of one claim at all its locks.
#[derive(Debug)]
pub(crate) struct ClaimTracker {
    claim: Claim,
    is_election: bool,
    at_locks: BTreeMap<Bytes, ClaimAtLock>,
}

/// The state of a claim at one lock.
#[derive(Clone, Debug)]
enum ClaimAtLock {
    /// Waits in the queue, behind `ahead` other claims, if that number is known.
    Waiting { ticket: u64, priority: u32, ahead: Option<u64> },
    /// Holds the lock.
    Holding { token: u64 },
    /// Neither waits nor holds.
    Ended(Lost),
}

impl ClaimTracker {
    /// Tracks a claim from the server's response on.
    pub(crate) fn new(
        claim: Claim,
        parts: &[v1::ObjectPart],
        priority: u32,
        result: &v1::ObjectResult,
    ) -> Self {
        use v1::object_result::Result;
        let is_election = parts
            .iter()
            .any(|part| part.kind.is_some_and(|kind| kind.kind() == v1::object_kind::Kind::Election));
        let at_lock = |name: &Bytes| match &result.result {
            Some(Result::Granted(granted)) => ClaimAtLock::Holding { token: granted.token },
            Some(Result::Queued(queued)) => {
                let ahead = queued.ahead.iter().find(|ahead| ahead.name == *name);
                ClaimAtLock::Waiting {
                    ticket: queued.ticket,
                    priority,
                    ahead: ahead.map(|ahead| ahead.waiters),
                }
            }
            None => ClaimAtLock::Ended(Lost::of(LossCause::Unobserved)),
        };
        let at_locks = parts.iter().map(|part| (part.name.clone(), at_lock(&part.name))).collect();
        Self { claim, is_election, at_locks }
    }

    /// The names of the locks.
    pub(crate) fn names(&self) -> Vec<Bytes> {
        self.at_locks.keys().cloned().collect()
    }

    /// Returns whether the claim waits in a queue and its position there is unknown.
    pub(crate) fn needs_position(&self) -> bool {
        self.at_locks.values().any(|at_lock| matches!(at_lock, ClaimAtLock::Waiting { ahead: None, .. }))
    }

    /// Returns whether the claim neither waits for nor holds any lock.
    pub(crate) fn is_over(&self) -> bool {
        self.at_locks.values().all(|at_lock| matches!(at_lock, ClaimAtLock::Ended(_)))
    }

    /// The lock that the claim waits for, if any.
    pub(crate) fn waits_for(&self) -> Option<Bytes> {
        let waiting =
            self.at_locks.iter().find(|(_, at_lock)| matches!(at_lock, ClaimAtLock::Waiting { .. }));
        waiting.map(|(name, _)| name.clone())
    }

    /// The locks that the claim holds.
    pub(crate) fn holds(&self) -> Vec<v1::Held> {
        let held = |(name, at_lock): (&Bytes, &ClaimAtLock)| match at_lock {
            ClaimAtLock::Holding { token } => {
                Some(v1::Held { name: name.clone(), claim: Some(self.claim.into()), token: *token })
            }
            ClaimAtLock::Waiting { .. } | ClaimAtLock::Ended(_) => None,
        };
        self.at_locks.iter().filter_map(held).collect()
    }

    /// Updates the status that the handles see.
    pub(crate) fn update_status(&self, status: &mut ClaimStatus) {
        let phase = self.phase();
        if let ClaimPhase::Holding = phase {
            let scope = if self.is_election { Scope::Election } else { Scope::Lock };
            let token = |held: v1::Held| Token { scope: scope(held.name), revision: held.token };
            status.tokens = self.holds().into_iter().map(token).collect();
        }
        status.set_phase(phase);
    }

    fn phase(&self) -> ClaimPhase {
        let mut most = Some(0);
        let mut waits = false;
        for at_lock in self.at_locks.values() {
            match at_lock {
                ClaimAtLock::Ended(why) => return ClaimPhase::Ended(why.clone()),
                ClaimAtLock::Waiting { ahead, .. } => {
                    waits = true;
                    most = most.zip(*ahead).map(|(most, ahead)| most.max(ahead));
                }
                ClaimAtLock::Holding { .. } => {}
            }
        }
        if waits { ClaimPhase::Waiting(most) } else { ClaimPhase::Holding }
    }

    /// Applies an event of one of the locks.
    pub(crate) fn event(&mut self, event: &v1::ObjectEvent, status: &mut ClaimStatus) {
        let Some(at_lock) = self.at_locks.get_mut(&event.name) else { return };
        let mine = |claim: &Option<v1::Claim>| claim.map(Claim::from) == Some(self.claim);
        match &event.event {
            Some(Event::Queued(queued)) if mine(&queued.claim) => {
                *at_lock =
                    ClaimAtLock::Waiting { ticket: queued.ticket, priority: queued.priority, ahead: None };
            }
            Some(Event::Queued(queued)) => at_lock.adjust_position(queued.priority, queued.ticket, 1),
            Some(Event::Granted(granted)) if mine(&granted.claim) => {
                *at_lock = ClaimAtLock::Holding { token: event.revision };
            }
            Some(Event::Granted(granted)) => at_lock.adjust_position(granted.priority, granted.ticket, -1),
            Some(Event::Left(left)) if mine(&left.claim) => {
                *at_lock = ClaimAtLock::Ended(Lost::of(cause_of(event)))
            }
            Some(Event::Left(left)) => at_lock.adjust_position(left.priority, left.ticket, -1),
            Some(Event::Lost(lost)) if mine(&lost.claim) => *at_lock = ClaimAtLock::Ended(lost.into()),
            Some(Event::Changed(changed)) if mine(&changed.claim) => {
                *at_lock = ClaimAtLock::Holding { token: changed.token };
            }
            Some(Event::RevocationRequested(request)) => {
                if let ClaimAtLock::Holding { .. } = at_lock {
                    let (by, reason) = (request.by.clone(), request.reason.clone());
                    let request = RevocationRequest { name: event.name.clone(), by, reason };
                    status.revocation = (status.revocation.0 + 1, Some(request));
                }
            }
            Some(
                Event::Lost(_)
                | Event::Changed(_)
                | Event::Proclaimed(_)
                | Event::Elapsed(_)
                | Event::Vacant(_),
            )
            | None => {}
        }
        self.update_status(status);
    }

    /// Returns whether a waiting claim still waits with the same tickets. Then nothing has happened to it.
    pub(crate) fn is_still_waiting(&self, places: &[v1::NamedPlace]) -> bool {
        self.at_locks.iter().all(|(name, at_lock)| {
            let found = places.iter().find(|place| place.name == *name);
            let place = found.and_then(|place| place.place.as_ref());
            let is_waiting = matches!(place.and_then(|place| place.state?.state), Some(State::Waiting(_)));
            let same = |ticket| place.is_some_and(|place| place.ticket == ticket);
            is_waiting && matches!(at_lock, ClaimAtLock::Waiting { ticket, .. } if same(*ticket))
        })
    }

    /// Replaces the state by the claim's current state, which was read because events were missed.
    pub(crate) fn reread(&mut self, places: &[v1::NamedPlace], status: &mut ClaimStatus) {
        for (name, at_lock) in &mut self.at_locks {
            let found = places.iter().find(|place| place.name == *name);
            let place = found.and_then(|place| place.place.as_ref());
            let state = place.and_then(|place| place.state?.state);
            *at_lock = match (place, state) {
                (Some(place), Some(State::Waiting(waiting))) => {
                    // A leader that was preempted in the meantime waits again.
                    if matches!(at_lock, ClaimAtLock::Holding { .. }) {
                        status.set_phase(ClaimPhase::Ended(Lost::of(LossCause::Unobserved)));
                    }
                    let (ticket, priority, ahead) = (place.ticket, place.priority, Some(waiting.position));
                    ClaimAtLock::Waiting { ticket, priority, ahead }
                }
                (Some(_), Some(State::Holding(holding))) => {
                    match *at_lock {
                        // A failover gives every holder a new token.
                        ClaimAtLock::Holding { token } if timeline_of(token) < timeline_of(holding.token) => {
                            status.renewals += 1;
                        }
                        // The lock was lost and granted again in the meantime, so this is another grant.
                        ClaimAtLock::Holding { token } if token != holding.token => {
                            status.set_phase(ClaimPhase::Ended(Lost::of(LossCause::Unobserved)));
                        }
                        ClaimAtLock::Holding { .. } | ClaimAtLock::Waiting { .. } | ClaimAtLock::Ended(_) => {
                        }
                    }
                    ClaimAtLock::Holding { token: holding.token }
                }
                _ => match at_lock {
                    ClaimAtLock::Ended(why) => ClaimAtLock::Ended(why.clone()),
                    ClaimAtLock::Waiting { .. } | ClaimAtLock::Holding { .. } => {
                        ClaimAtLock::Ended(Lost::of(LossCause::Unobserved))
                    }
                },
            };
        }
        self.update_status(status);
    }

    /// Marks all locks as lost, because the session is over.
    pub(crate) fn session_over(&mut self, cause: LossCause, status: &mut ClaimStatus) {
        for at_lock in self.at_locks.values_mut() {
            *at_lock = ClaimAtLock::Ended(Lost::of(cause));
        }
        self.update_status(status);
    }
}

impl ClaimAtLock {
    /// Adjusts the position after another claim entered or left the queue.
    fn adjust_position(&mut self, other_priority: u32, other_ticket: u64, by: i64) {
        if let Self::Waiting { ticket, priority, ahead: Some(ahead) } = self {
            let is_before =
                other_priority > *priority || (other_priority == *priority && other_ticket < *ticket);
            if is_before {
                *ahead = ahead.saturating_add_signed(by);
            }
        }
    }
}

/// Returns the reason why a claim has left a queue.
fn cause_of(event: &v1::ObjectEvent) -> LossCause {
    use v1::watch_event::Cause;
    match event.cause() {
        Cause::Request => LossCause::Released,
        Cause::Expired | Cause::TimedOut => LossCause::Expired,
        Cause::Closed => LossCause::Closed,
        Cause::Admin => LossCause::Revoked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use v1::object_event::{Granted, Left, Loss, Queued, RevocationRequested};
    use v1::object_kind::Kind;

    const ME: Claim = Claim { session: 7, request: 1 };
    const OTHER: Claim = Claim { session: 8, request: 1 };

    fn part(name: &'static str, kind: Kind) -> v1::ObjectPart {
        let kind = Some(v1::ObjectKind { kind: kind.into(), capacity: 0 });
        v1::ObjectPart { name: name.into(), kind, mode: None }
    }

    /// Creates a claim that waits with ticket 50, behind this many others at each lock.
    fn queued(kind: Kind, priority: u32, ahead: &[(&'static str, u64)]) -> (ClaimTracker, ClaimStatus) {
        let parts: Vec<_> = ahead.iter().map(|(name, _)| part(name, kind)).collect();
        let one = |(name, waiters): &(&'static str, u64)| v1::object_result::Ahead {
            name: Bytes::from(*name),
            waiters: *waiters,
        };
        let queued = v1::object_result::Queued { ticket: 50, ahead: ahead.iter().map(one).collect() };
        let result = Some(v1::object_result::Result::Queued(queued));
        let tracker = ClaimTracker::new(ME, &parts, priority, &v1::ObjectResult { result });
        let mut status = ClaimStatus::requested();
        tracker.update_status(&mut status);
        (tracker, status)
    }

    fn at(revision: u64, name: &'static str, event: Event) -> v1::ObjectEvent {
        v1::ObjectEvent { name: name.into(), revision, event: Some(event), ..Default::default() }
    }

    fn granted(claim: Claim, ticket: u64, priority: u32) -> Event {
        Event::Granted(Granted { claim: Some(claim.into()), ticket, priority, ..Default::default() })
    }

    fn waits(claim: Claim, ticket: u64, priority: u32) -> Event {
        Event::Queued(Queued { claim: Some(claim.into()), ticket, priority })
    }

    fn left(claim: Claim, ticket: u64) -> Event {
        Event::Left(Left { claim: Some(claim.into()), ticket, priority: 0 })
    }

    fn lost(claim: Claim, token: u64, loss: Loss) -> Event {
        let claim = Some(claim.into());
        Event::Lost(v1::object_event::Lost { claim, token, loss: loss.into(), withheld_until_unix_ms: 0 })
    }

    fn position(status: &ClaimStatus) -> Option<u64> {
        match status.phase {
            ClaimPhase::Waiting(ahead) => ahead,
            _ => panic!("{:?} is not waiting", status.phase),
        }
    }

    #[test]
    fn a_waiter_moves_up_only_when_claims_before_it_are_granted_or_leave() {
        let (mut tracker, mut status) = queued(Kind::Mutex, 0, &[("a", 2)]);
        assert_eq!(position(&status), Some(2));
        tracker.event(&at(60, "a", waits(OTHER, 60, 0)), &mut status);
        tracker.event(&at(61, "a", left(OTHER, 60)), &mut status);
        assert_eq!(position(&status), Some(2), "they came later");
        tracker.event(&at(62, "a", granted(OTHER, 40, 0)), &mut status);
        assert_eq!(position(&status), Some(1));
        tracker.event(&at(63, "a", left(OTHER, 41)), &mut status);
        assert_eq!(position(&status), Some(0));
        tracker.event(&at(64, "a", granted(ME, 50, 0)), &mut status);
        assert!(matches!(status.phase, ClaimPhase::Holding));
        assert_eq!((status.grants, &status.tokens[..]), (1, &[Token::of_lock("a", 64)][..]));
    }

    #[test]
    fn in_an_election_the_higher_priority_goes_before() {
        let (mut tracker, mut status) = queued(Kind::Election, 5, &[("e", 0)]);
        tracker.event(&at(60, "e", waits(OTHER, 60, 6)), &mut status);
        assert_eq!(position(&status), Some(1));
        tracker.event(&at(61, "e", waits(OTHER, 61, 4)), &mut status);
        tracker.event(&at(62, "e", granted(OTHER, 60, 6)), &mut status);
        assert_eq!(position(&status), Some(0));
    }

    #[test]
    fn several_locks_are_held_once_all_are_granted_and_lost_with_the_first() {
        let (mut tracker, mut status) = queued(Kind::Mutex, 0, &[("a", 0), ("b", 3)]);
        assert_eq!(position(&status), Some(3));
        tracker.event(&at(60, "a", granted(ME, 50, 0)), &mut status);
        assert_eq!(status.grants, 0, "the news of the other is on its way");
        tracker.event(&at(60, "b", granted(ME, 50, 0)), &mut status);
        assert_eq!((status.grants, status.tokens.len()), (1, 2));
        tracker.event(&at(61, "b", lost(ME, 60, Loss::Revoked)), &mut status);
        assert_eq!(status.loss_of(1).map(|lost| lost.cause), Some(LossCause::Revoked));
        assert!(!tracker.is_over(), "the other has to be given up");
        assert_eq!(tracker.holds().len(), 1);
    }

    #[test]
    fn a_preempted_leader_has_lost_and_waits_again() {
        let (mut tracker, mut status) = queued(Kind::Election, 0, &[("e", 0)]);
        tracker.event(&at(60, "e", granted(ME, 50, 0)), &mut status);
        tracker.event(&at(61, "e", lost(ME, 60, Loss::Preempted)), &mut status);
        tracker.event(&at(61, "e", waits(ME, 50, 0)), &mut status);
        assert_eq!(status.loss_of(1).map(|lost| lost.cause), Some(LossCause::Preempted));
        assert!(tracker.needs_position() && position(&status).is_none());
        tracker.event(&at(62, "e", granted(ME, 50, 0)), &mut status);
        assert_eq!((status.grants, status.tokens[0].revision), (2, 62));
        assert!(status.loss_of(2).is_none() && status.loss_of(1).is_some());
    }

    #[test]
    fn missed_events_are_replaced_by_the_current_state() {
        let holding = |name: &'static str, token| {
            let holding = v1::place_state::Holding { token, granted_unix_ms: 0 };
            let state = Some(v1::PlaceState { state: Some(State::Holding(holding)) });
            let place = v1::ObjectPlace { ticket: 50, state, ..Default::default() };
            v1::NamedPlace { name: name.into(), place: Some(place) }
        };
        let (mut tracker, mut status) = queued(Kind::Mutex, 0, &[("a", 1)]);
        tracker.reread(&[holding("a", 70)], &mut status);
        assert_eq!(status.grants, 1, "the grant was missed, and found");
        tracker.reread(&[holding("a", 70)], &mut status);
        assert_eq!((status.grants, status.loss_of(1)), (1, None), "nothing happened");
        tracker.reread(&[holding("a", 80)], &mut status);
        assert_eq!(status.grants, 2, "another grant than the one before");
        assert_eq!(status.loss_of(1).map(|lost| lost.cause), Some(LossCause::Unobserved));
        tracker.reread(&[], &mut status);
        assert!(tracker.is_over() && status.loss_of(2).is_some());
    }

    #[test]
    fn a_leader_that_waits_again_after_an_interruption_has_lost() {
        let waiting = |ticket| {
            let waiting = v1::place_state::Waiting { position: 0 };
            let state = Some(v1::PlaceState { state: Some(State::Waiting(waiting)) });
            let place = v1::ObjectPlace { ticket, state, ..Default::default() };
            [v1::NamedPlace { name: "e".into(), place: Some(place) }]
        };
        let (mut tracker, mut status) = queued(Kind::Election, 0, &[("e", 3)]);
        assert!(tracker.is_still_waiting(&waiting(50)));
        assert!(!tracker.is_still_waiting(&waiting(51)) && !tracker.is_still_waiting(&[]));
        tracker.event(&at(60, "e", granted(ME, 50, 0)), &mut status);
        assert!(!tracker.is_still_waiting(&waiting(50)), "it led");
        tracker.reread(&waiting(50), &mut status);
        assert_eq!(status.loss_of(1).map(|lost| lost.cause), Some(LossCause::Unobserved));
        assert_eq!(position(&status), Some(0));
    }

    #[test]
    fn only_holders_see_revocation_requests() {
        let request = || {
            let (by, reason) = ("ops".to_owned(), "upgrade".to_owned());
            Event::RevocationRequested(RevocationRequested { by, reason })
        };
        let (mut tracker, mut status) = queued(Kind::Mutex, 0, &[("a", 0)]);
        tracker.event(&at(60, "a", request()), &mut status);
        assert_eq!(status.revocation.0, 0);
        tracker.event(&at(61, "a", granted(ME, 50, 0)), &mut status);
        tracker.event(&at(62, "a", request()), &mut status);
        assert_eq!(status.revocation.0, 1);
        assert_eq!(status.revocation.1.map(|request| request.by), Some("ops".to_owned()));
    }
}
