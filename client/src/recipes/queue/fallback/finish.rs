//! Transactions that end a claim below release level 6.

use crate::error::Result;
use crate::milliseconds::now_ms;
use crate::recipes::queue::claim::{Fate, HeldItem, cut};
use crate::recipes::queue::{ATTEMPTS, CLAIMS, DEAD, HOLDS, ITEMS, REASONS};
use crate::txn::{Txn, op};
use crate::types::key;
use oarlock_proto::v1::finish_item_request::{Complete, Fail, How, Reject};

pub(in crate::recipes::queue) async fn finish(held: &HeldItem, how: How) -> Result<Fate> {
    let part = |part| held.queue.key(part, &held.item.id);
    let delete = |name| op::delete(key(part(name)));
    let burial = |reason: &str| {
        vec![
            op::put(part(DEAD), held.item.payload.clone()),
            op::put(part(REASONS), cut(reason)),
            delete(ITEMS),
        ]
    };

    let (ops, fate) = match how {
        How::Complete(Complete { mut ops }) => {
            ops.extend([ATTEMPTS, REASONS, ITEMS].map(delete));
            (ops, Fate::Again)
        }
        How::Fail(Fail { reason, attempts, .. }) if held.item.attempt >= attempts => {
            (burial(&reason), Fate::Dead)
        }
        How::Fail(Fail { reason, pause_ms, .. }) => {
            let mut ops = vec![op::put(part(REASONS), cut(&reason))];
            if pause_ms > 0 {
                ops.push(op::put(part(HOLDS), now_ms().saturating_add(pause_ms).to_string()));
            }
            (ops, Fate::Again)
        }
        How::Reject(Reject { reason }) => (burial(&reason), Fate::Dead),
        How::Release(_) => (vec![op::add(part(ATTEMPTS), -1)], Fate::Again),
    };

    let txn = held.session.txn().guard(held.token()).then(delete(CLAIMS));
    ops.into_iter().fold(txn, Txn::then).await?;
    Ok(fate)
}
