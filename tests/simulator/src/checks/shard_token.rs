//! Checks that the token of a shard rises with each grant, that a write under a token happens only while the token is
//! current, and that an owner who keeps its shard is never fenced.
//!
//! Sources: "Fencing" in `docs/guarantees.md`; "Late writes are refused" in `docs/guides/sharding.md`.

use super::exactly_once::Execution;
use super::{Checked, Violation};
use crate::pool_record::TimedPoolEvent;
use bytes::Bytes;
use oarlock_types::command::TokenScope;
use oarlock_types::pool::PoolEvent;
use oarlock_types::{Rejection, Revision};
use std::collections::BTreeMap;
use std::ops::Range;

/// Revisions at which each token of each shard was current.
type ShardTokenSpans<'e> = BTreeMap<(&'e Bytes, Revision), Range<u64>>;

/// Checks all grants, and all writes whose only guard is the token of a shard. Each such write must change a key.
pub fn check(events: &[TimedPoolEvent], executions: &[Execution]) -> Checked {
    let spans = token_spans(events)?;
    for execution in executions {
        let [guard] = &execution.proposal.guards[..] else { continue };
        let TokenScope::Shard { shard, .. } = &guard.scope else { continue };
        let span = spans.get(&(shard, guard.token));
        let is_right = match &execution.outcome {
            Ok(reply) => span.is_some_and(|span| span.contains(&reply.revision.get())),
            // A rejection has no revision. It is certainly wrong if the token is still current at the end.
            Err(Rejection::Fenced { .. }) => span.is_none_or(|span| span.end != u64::MAX),
            Err(_) => true,
        };
        if !is_right {
            return Err(wrong(format!("{guard:?} was current during {span:?}, and there is {execution:?}")));
        }
    }
    Ok(())
}

/// Returns the spans of all tokens, and checks that they rise.
fn token_spans(events: &[TimedPoolEvent]) -> Result<ShardTokenSpans<'_>, Violation> {
    let mut spans = ShardTokenSpans::new();
    let mut highest: BTreeMap<&Bytes, Revision> = BTreeMap::new();
    for event in events {
        match &event.what {
            PoolEvent::Granted { shard, epoch, .. } => {
                if let Some(before) = highest.insert(shard, *epoch).filter(|before| before >= epoch) {
                    return Err(wrong(format!("{event:?} follows the token {before}")));
                }
                spans.insert((shard, *epoch), event.revision..u64::MAX);
            }
            PoolEvent::Lost { shard, epoch, .. } => {
                spans.entry((shard, *epoch)).and_modify(|span| span.end = event.revision);
            }
            _ => {}
        }
    }
    Ok(spans)
}

fn wrong(what: String) -> Violation {
    Violation::new("shard_token", what)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{put, value_of};
    use crate::pool_record::samples::{SHARD, expired, granted};
    use oarlock_types::command::{Guard, ReplyBody};
    use oarlock_types::{Caller, Command, CommandReply, Index, Proposal, ProposalId};

    /// Returns a write under a token that happened at `revision`, or was fenced.
    fn write(token: u64, revision: Option<u64>) -> Execution {
        let scope = TokenScope::Shard { pool: Bytes::new(), shard: SHARD };
        let token = Revision(token);
        let proposal = Proposal {
            id: ProposalId::default(),
            request: None,
            idempotency: None,
            guards: vec![Guard { scope: scope.clone(), token }],
            caller: Caller::Anonymous,
            command: Command::Txn(put(&SHARD, value_of(1))),
        };
        let reply = |at| CommandReply {
            revision: Revision(at),
            index: Index(at),
            repeated: false,
            key_reused: false,
            body: ReplyBody::Done,
        };
        Execution {
            index: 1,
            proposal,
            outcome: revision.map(reply).ok_or(Rejection::Fenced { scope, token }),
        }
    }

    #[test]
    fn a_token_that_does_not_rise_or_does_not_fence_is_found() {
        let events = [granted(2, 1), expired(5, 1, 2), granted(6, 2)];
        assert_eq!(check(&events, &[write(2, Some(4)), write(2, None), write(6, Some(7))]), Ok(()));
        assert!(check(&events, &[write(2, Some(7))]).is_err(), "a late write happened");
        assert!(check(&events, &[write(6, None)]).is_err(), "the owner was fenced");
        assert!(check(&[granted(2, 1), expired(5, 1, 2), granted(2, 1)], &[]).is_err(), "the same token");
    }
}
