//! Checks that a shard has at most one owner, and that an owner keeps its shard until it releases it or leaves, its
//! session ends, or an operator forces the shard away. A late handoff is none of these.
//!
//! Source: "One owner" in `docs/guides/sharding.md`.

use super::ephemeral_with_session::SessionEnd;
use super::exactly_once::Execution;
use super::{Checked, Violation};
use crate::pool_record::TimedPoolEvent;
use bytes::Bytes;
use oarlock_types::pool::{PoolEvent, PoolOp};
use oarlock_types::{Command, Revision, SessionId};
use std::collections::BTreeMap;

/// The grant under which a shard is owned.
#[derive(Clone, Copy, Debug)]
struct CurrentGrant<'e> {
    shard: &'e Bytes,
    instance: &'e Bytes,
    session: SessionId,
    epoch: Revision,
}

/// Checks every grant and every loss of a shard.
pub fn check(events: &[TimedPoolEvent], executions: &[Execution], ends: &[SessionEnd]) -> Checked {
    let mut grants: BTreeMap<&Bytes, CurrentGrant<'_>> = BTreeMap::new();
    for event in events {
        let has_ended = |session: SessionId, by: u64| {
            ends.iter().any(|end| end.session == session.get() && end.revision <= by)
        };
        match &event.what {
            PoolEvent::Granted { shard, instance, session, epoch } => {
                let grant = CurrentGrant { shard, instance, session: *session, epoch: *epoch };
                if let Some(other) = grants.insert(shard, grant) {
                    return Err(wrong(format!("{event:?} makes a second owner beside {other:?}")));
                }
                if has_ended(*session, event.revision - 1) {
                    return Err(wrong(format!("{event:?} names a session that has ended")));
                }
            }
            PoolEvent::Lost { shard, epoch, .. } => {
                let Some(grant) = grants.remove(shard).filter(|grant| grant.epoch == *epoch) else {
                    return Err(wrong(format!("{event:?} ends a grant that is not current")));
                };
                let is_requested = executions.iter().any(|one| ends_grant(one, grant, event.revision));
                if !is_requested && !has_ended(grant.session, event.entry_revision) {
                    return Err(wrong(format!("{event:?} takes the shard from the live owner {grant:?}")));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns whether the owner or an operator has requested the end of a grant at this revision.
fn ends_grant(execution: &Execution, grant: CurrentGrant<'_>, revision: u64) -> bool {
    let Command::Pool(op) = &execution.proposal.command else { return false };
    if !execution.outcome.as_ref().is_ok_and(|reply| reply.revision.get() == revision) {
        return false;
    }
    match op {
        PoolOp::Release { shards, .. } => {
            shards.iter().any(|token| token.shard == grant.shard && token.epoch == grant.epoch)
        }
        PoolOp::Leave { instance, session, .. } => instance == grant.instance && *session == grant.session,
        PoolOp::Force { shard, .. } => shard == grant.shard,
        _ => false,
    }
}

fn wrong(what: String) -> Violation {
    Violation::new("shard_exclusive", what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool_record::samples::{expired, granted};
    use oarlock_types::Cause;

    #[test]
    fn a_second_owner_and_a_loss_without_reason_are_found() {
        let ends = [SessionEnd { session: 1, revision: 5, cause: Cause::Expired }];
        let judge = |events: &[TimedPoolEvent]| check(events, &[], &ends);
        assert_eq!(judge(&[granted(2, 1), expired(5, 1, 2), granted(6, 2)]), Ok(()));
        assert!(judge(&[granted(2, 1), granted(3, 2)]).is_err(), "two owners");
        assert!(judge(&[granted(2, 1), expired(4, 1, 2)]).is_err(), "the session is alive");
        assert!(judge(&[granted(6, 1)]).is_err(), "the session has ended");
    }
}
