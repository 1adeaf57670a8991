//! `Queues.Finish`: ends a claim with one transaction, which the claim's token guards.

use super::keys::{QueueKeys, QueuePart, attempts_allowed, number_in};
use crate::native::composed::{self, put, unconditional};
use crate::native::convert::outcome::Out;
use crate::native::convert::{key, txn};
use crate::native::door::NativeDoor;
use crate::native::ops::within;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::core::request::Consistency;
use oarlock_proto::v1::finish_item_request::{Fail, How};
use oarlock_proto::v1::{self, guard::Scope};
use oarlock_types::command::{KvOp, KvOpReply};
use prost::Message;
use std::sync::Arc;

/// Executes the call. A repetition may find the keys changed, and choose other operations. They are never executed:
/// the write gets the first outcome, or is fenced.
pub async fn finish(door: Arc<NativeDoor>, request: v1::FinishItemRequest) -> Out<v1::FinishItemResponse> {
    let queue = door.valid(QueueKeys::new(&request.path))?;
    let id = &request.id;
    if id.is_empty() {
        return Err(door.malformed("the id is empty; use that of the claimed item"));
    }
    let mut options = request.options.unwrap_or_default();
    let claim_key = door.valid(key::key(queue.key(QueuePart::Claims, id)))?;
    options.guards.push(v1::Guard { scope: Some(Scope::Key(claim_key)), token: request.token });
    let options = door.valid(composed::write_options(Some(options)))?;

    let may_bury = matches!(request.how, Some(How::Fail(_) | How::Reject(_)));
    let ops = match request.how {
        Some(How::Complete(complete)) => {
            door.valid(within(complete.encoded_len(), door.limits().request_bytes))?;
            let results = door.valid(txn::txn(v1::Txn { then: complete.ops, ..v1::Txn::default() }))?;
            queue.remove(id).into_iter().chain(results.then).collect()
        }
        Some(How::Fail(failure)) => fail(&door, &queue, id, &failure).await?,
        Some(How::Reject(rejection)) => bury(&door, &queue, id, &rejection.reason).await?,
        Some(How::Release(true)) => queue.release(id),
        Some(How::Release(false)) | None => {
            return Err(
                door.malformed("the request does not say how; name complete, fail, reject or release")
            );
        }
    };
    let (header, reply) = door.write_txn(unconditional(ops), &options).await?;

    // Only the outcome tells what the first execution did: it has deleted the claim, and for a burial also the item.
    let deletions = reply.results.iter().filter(|result| matches!(result, KvOpReply::Delete { .. })).count();
    Ok(v1::FinishItemResponse { header: Some(header), dead: may_bury && deletions > 1 })
}

async fn fail(door: &NativeDoor, queue: &QueueKeys, id: &str, failure: &Fail) -> Out<Vec<KvOp>> {
    let (_, attempts) = door.read_key(&queue.key(QueuePart::Attempts, id), Consistency::Linearizable).await?;
    if number_in(attempts.as_ref()) >= attempts_allowed(failure.attempts) {
        return bury(door, queue, id, &failure.reason).await;
    }
    let mut ops = queue.fail(id, &failure.reason);
    if failure.pause_ms > 0 {
        ops.push(put(
            queue.key(QueuePart::Pauses, id),
            now_ms().saturating_add(failure.pause_ms).to_string(),
        ));
    }
    Ok(ops)
}

async fn bury(door: &NativeDoor, queue: &QueueKeys, id: &str, reason: &str) -> Out<Vec<KvOp>> {
    let (_, item) = door.read_key(&queue.key(QueuePart::Items, id), Consistency::Linearizable).await?;
    Ok(queue.bury(id, item, reason))
}
