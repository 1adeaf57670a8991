//! Checks that the locks of an expired session are withheld for the lock delay that their holder requested, measured in
//! log time and in true time. Locks that were released in another way are not withheld, and an operator may end a
//! delay.
//!
//! Sources: Burrows, "The Chubby lock service" (2006), section 2.4;
//! `docs/internals/decisions/0006-locks-in-the-state.md`.

use super::exactly_once::Execution;
use super::log_time::{EntryTime, measured_at_most};
use super::{Checked, Violation};
use bytes::Bytes;
use oarlock_types::Command;
use oarlock_types::event::{Cause, Event};
use oarlock_types::lock::{LockClaim, LockEvent, LockLoss, LockOp};
use std::collections::BTreeMap;

/// Checks every lost hold and every end of a lock delay. `stamps` has one element for each entry, in order.
pub fn check(executions: &[Execution], events: &[Event], stamps: &[EntryTime], skew_ppm: u64) -> Checked {
    let mut delays: BTreeMap<(&Bytes, LockClaim), u64> = BTreeMap::new();
    let mut withheld: BTreeMap<(&Bytes, LockClaim), (&EntryTime, u64)> = BTreeMap::new();
    let mut executions = executions.iter().filter_map(granted_wish).peekable();
    for event in events {
        let Some(what) = event.lock() else { continue };
        let revision = event.revision.get();
        while let Some((_, wish)) = executions.next_if(|(of, _)| *of <= revision) {
            note(&mut delays, wish);
        }
        let entry = stamps.partition_point(|stamp| stamp.revision < revision);
        let Some(now) = stamps.get(entry) else { continue };
        match what {
            LockEvent::Lost { claim, loss, withheld_until_ms, .. } => {
                let place = (&event.key, *claim);
                let delay = delays.get(&place).copied().unwrap_or(0);
                let wanted = if *loss == LockLoss::Expired && delay > 0 { now.wall_ms + delay } else { 0 };
                if *withheld_until_ms != wanted {
                    return Err(wrong(format!("{event:?} at {now:?} asked for a delay of {delay} ms")));
                }
                if wanted > 0 {
                    withheld.insert(place, (now, delay));
                }
            }
            LockEvent::Elapsed { claim, .. } => {
                let Some((lost, delay_ms)) = withheld.remove(&(&event.key, *claim)) else {
                    return Err(wrong(format!("{event:?} ends a delay that never began")));
                };
                let passed = lost.proposed.zip(now.proposed).map(|(from, to)| to.saturating_sub(from));
                let is_early =
                    passed.is_some_and(|passed| measured_at_most(passed, skew_ppm) < delay_ms * 1_000);
                let is_revoked = event.cause == Cause::Admin;
                if !is_revoked && (is_early || now.log_ms < lost.log_ms + delay_ms) {
                    return Err(wrong(format!("{event:?} at {now:?} is not {delay_ms} ms after {lost:?}")));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn wrong(what: String) -> Violation {
    Violation::new("lock_delay_kept", what)
}

/// Returns a successful operation on locks, with its revision.
fn granted_wish(execution: &Execution) -> Option<(u64, &LockOp)> {
    let reply = execution.outcome.as_ref().ok().filter(|reply| !reply.repeated)?;
    match &execution.proposal.command {
        Command::Lock(op) => Some((reply.revision.get(), op)),
        _ => None,
    }
}

fn note<'e>(delays: &mut BTreeMap<(&'e Bytes, LockClaim), u64>, wish: &'e LockOp) {
    match wish {
        LockOp::Acquire(acquire) => {
            for part in &acquire.locks {
                // The same claim may be requested again, with the same delay and without effect.
                delays.entry((&part.name, acquire.claim)).or_insert(acquire.lock_delay_ms);
            }
        }
        LockOp::SetLockDelay { held, lock_delay_ms } => {
            delays.insert((&held.name, held.claim), *lock_delay_ms);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::objects::samples::{NAME, claim, event, lost};
    use oarlock_types::command::ReplyBody;
    use oarlock_types::lock::LockHold;
    use oarlock_types::{Caller, CommandReply, Index, Proposal, ProposalId, Revision};

    fn set(revision: u64, lock_delay_ms: u64) -> Execution {
        let held = LockHold { name: NAME, claim: claim(1), token: Revision(2) };
        let command = Command::Lock(LockOp::SetLockDelay { held, lock_delay_ms });
        let (id, caller) = (ProposalId::default(), Caller::Anonymous);
        let proposal = Proposal { id, request: None, idempotency: None, guards: Vec::new(), caller, command };
        let (revision, index) = (Revision(revision), Index(revision));
        let reply =
            CommandReply { revision, index, repeated: false, key_reused: false, body: ReplyBody::Done };
        Execution { index: index.get(), proposal, outcome: Ok(reply) }
    }

    fn elapsed(revision: u64) -> Event {
        event(revision, 0, LockEvent::Elapsed { claim: claim(1), ticket: Revision(2) })
    }

    #[test]
    fn a_delay_that_is_not_kept_is_found() {
        let at = |(revision, ms, true_ms): (u64, u64, u64)| EntryTime {
            revision,
            log_ms: ms,
            wall_ms: ms,
            proposed: Some(true_ms * 1_000),
        };
        let stamps = [(3, 50, 50), (4, 60, 60), (5, 100, 100), (6, 160, 160), (7, 160, 70)].map(at);
        let judge = |events: &[Event]| check(&[set(3, 100)], events, &stamps, 0);
        let expired = |until| lost(4, 1, 2, LockLoss::Expired, until);
        assert_eq!(judge(&[expired(160), elapsed(6)]), Ok(()));
        assert!(judge(&[expired(160), elapsed(5)]).is_err(), "too early");
        assert!(judge(&[expired(160), elapsed(7)]).is_err(), "too early in true time");
        assert!(judge(&[expired(0)]).is_err(), "forgotten");
        assert!(judge(&[expired(150)]).is_err(), "too short");
        assert_eq!(judge(&[lost(4, 1, 2, LockLoss::Released, 0)]), Ok(()));
        assert!(judge(&[lost(4, 1, 2, LockLoss::Released, 160)]).is_err(), "it was released");
        assert_eq!(judge(&[lost(2, 1, 2, LockLoss::Expired, 0)]), Ok(()), "before it asked for a delay");
    }
}
