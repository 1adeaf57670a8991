//! Checks that no waiter is overtaken: a lock goes to the first waiter, and to a new claim only if the queue is empty.
//! Only a leader that hands over may choose another waiter.
//!
//! Sources: Hunt et al., "ZooKeeper" (2010), section 2.4 (locks in order of arrival);
//! `docs/internals/decisions/0006-locks-in-the-state.md`.

use super::{Checked, Violation};
use crate::model::objects::{ClaimRequests, Objects};
use oarlock_types::event::Event;
use oarlock_types::lock::{LockEvent, LockLoss};
use std::cmp::Reverse;

/// Checks all events of locks and elections, in order.
///
/// # Errors
/// A grant to a claim before which others waited.
pub fn check(asked: &ClaimRequests<'_>, events: &[Event]) -> Checked {
    let mut objects = Objects::new(asked);
    let mut handed_off = None;
    for event in events {
        let Some(what) = event.lock() else { continue };
        let here = (event.revision, &event.key);
        match what {
            LockEvent::Lost { loss: LockLoss::HandedOff, .. } => handed_off = Some(here),
            LockEvent::Granted { .. } if handed_off == Some(here) => handed_off = None, // chosen by the leader
            LockEvent::Granted { ticket, priority, .. } => {
                let queue = &objects.object(&event.key).queue;
                let rank = (Reverse(*priority), ticket.get());
                if queue.first_key_value().is_some_and(|(head, _)| *head != rank) {
                    return Err(wrong(format!("{event:?} goes past {queue:?}")));
                }
            }
            _ => {}
        }
        objects.see(event).map_err(wrong)?;
    }
    Ok(())
}

fn wrong(what: String) -> Violation {
    Violation::new("lock_fifo", what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::objects::claim_requests;
    use crate::model::objects::samples::{acquire, granted, lost, queued};
    use oarlock_types::lock::{LockKind, LockMode};

    #[test]
    fn an_overtaker_is_found() {
        let asks = [1, 2, 3].map(|session| acquire(session, LockKind::Mutex, LockMode::Exclusive));
        let judge = |events: &[Event]| check(&claim_requests(asks.iter()), events);
        let begin = [granted(2, 1, 2, LockMode::Exclusive), queued(3, 2, 0), queued(4, 3, 0)];
        let ends = |loss| lost(5, 1, 2, loss, 0);
        let [second, third] = [granted(5, 2, 3, LockMode::Exclusive), granted(5, 3, 4, LockMode::Exclusive)];
        let newcomer = granted(5, 3, 5, LockMode::Exclusive);
        let story = |loss, last: &Event| [&begin[..], &[ends(loss), last.clone()]].concat();
        assert_eq!(judge(&story(LockLoss::Released, &second)), Ok(()));
        assert!(judge(&story(LockLoss::Released, &third)).is_err(), "the second in the queue");
        assert!(judge(&[&begin[..2], &[ends(LockLoss::Released), newcomer]].concat()).is_err(), "a newcomer");
        assert_eq!(judge(&story(LockLoss::HandedOff, &third)), Ok(()), "chosen by the leader");
    }

    #[test]
    fn the_highest_priority_comes_first() {
        let asks = [1, 2].map(|session| acquire(session, LockKind::Election, LockMode::Exclusive));
        let judge = |events: &[Event]| check(&claim_requests(asks.iter()), events);
        let queue = [queued(3, 1, 0), queued(4, 2, 7)];
        let of_first = granted(5, 1, 3, LockMode::Exclusive);
        assert!(judge(&[&queue[..], &[of_first]].concat()).is_err());
    }
}
