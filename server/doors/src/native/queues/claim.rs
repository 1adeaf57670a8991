//! `Queues.Claim`: finds free items, and claims the first of them that is still free when the write is applied.

use super::keys::{QueueKeys, QueuePart, attempts_allowed, number_in};
use super::search::{FreeItem, QueueSearch};
use crate::native::composed::{self, after_write, delete, equal, if_unchanged, no_options, put_owned};
use crate::native::convert::outcome::Out;
use crate::native::convert::session;
use crate::native::door::NativeDoor;
use bytes::Bytes;
use oarlock_node::core::request::{Consistency, WriteRequest};
use oarlock_proto::v1;
use oarlock_types::SessionId;
use oarlock_types::auth::Right;
use oarlock_types::command::{CompareTarget, KeyRange, KvOp, KvOpReply, KvTxn, RangeQuery, TxnReply};
use oarlock_types::limits::{TEXT_BYTES_MAX, TXN_DEPTH_MAX};
use std::sync::Arc;

/// Number of items that one write tries. Each is a level of the transaction.
const CANDIDATES_MAX: usize = TXN_DEPTH_MAX - 1;
/// Number of free items per rival among which the candidates are drawn.
const CHOICES_PER_RIVAL: usize = 4;
/// Number of delayed items that one call makes claimable.
const PROMOTIONS_MAX: usize = 16;

/// A validated request.
struct ClaimCall {
    door: Arc<NativeDoor>,
    queue: QueueKeys,
    session: SessionId,
    mark: Bytes,
    attempts: u64,
    options: WriteRequest,
}

/// Executes the call. `rivals` is the number of other claims in progress at this member.
pub async fn claim(
    door: Arc<NativeDoor>,
    request: v1::ClaimItemRequest,
    rivals: usize,
) -> Out<v1::ClaimItemResponse> {
    let options = door.valid(composed::write_options(request.options))?;
    if options.request.is_none() && options.idempotency.is_none() {
        return Err(door.malformed("a claim needs an idempotency key or a request id in its options"));
    }
    if !(1..=TEXT_BYTES_MAX).contains(&request.mark.len()) {
        return Err(door.malformed(format!("the mark of a claim must have 1 to {TEXT_BYTES_MAX} bytes")));
    }

    let queue = door.valid(QueueKeys::new(&request.path))?;
    let call = ClaimCall {
        door: door.needing(Right::ReadWrite, queue.all()),
        queue,
        session: door.valid(session::id(request.session))?,
        mark: request.mark.into(),
        attempts: attempts_allowed(request.attempts),
        options,
    };
    if request.abandon { call.abandon().await } else { call.run(rivals).await }
}

impl ClaimCall {
    async fn run(&self, rivals: usize) -> Out<v1::ClaimItemResponse> {
        let mut search = QueueSearch::run(&self.door, &self.queue, 1, Consistency::Linearizable).await?;
        if !search.due.is_empty() {
            self.promote(&search.due).await?;
            search = QueueSearch::run(&self.door, &self.queue, 1, Consistency::Serializable).await?;
        }
        let candidates = choose_candidates(search.free, rivals);

        // The write is made even without a candidate. An earlier copy of the call may have claimed the last item, or
        // may still be on its way.
        let txn = candidates.iter().rfold(KvTxn::default(), |next, item| self.claim_or_else(item, next));
        let (header, reply) = self.door.write_txn(txn, &self.options).await?;

        let loaded = async {
            let id = if header.repeated {
                self.find_own_claim().await?
            } else {
                candidates.get(failed_levels(&reply)).map(|item| item.id.clone())
            };
            let Some(id) = id else { return Ok(None) };
            self.load(id).await
        };
        let item = loaded.await.map_err(after_write)?;
        let contended = item.is_none() && !candidates.is_empty() && self.may_have_free_items().await;
        Ok(v1::ClaimItemResponse { header: Some(header), item, contended })
    }

    /// Searches again after other workers were faster. If they have taken the last item, the client need not write again.
    async fn may_have_free_items(&self) -> bool {
        let search = QueueSearch::run(&self.door, &self.queue, 1, Consistency::Serializable).await;
        !search.is_ok_and(|search| search.free.is_empty() && search.due.is_empty())
    }

    /// Makes delayed items claimable, in their order. If several calls try to move an item, exactly one succeeds.
    async fn promote(&self, due: &[(Bytes, u8)]) -> Out<()> {
        for (key, priority) in due.iter().take(PROMOTIONS_MAX) {
            let (_, Some(delayed)) = self.door.read_key(key, Consistency::Serializable).await? else {
                continue;
            };
            let ops = vec![delete(delayed.key.clone()), self.queue.append(*priority, delayed.value.clone())];
            match self.door.write_txn(if_unchanged(&delayed.key, Some(&delayed), ops), &no_options()).await {
                Ok(_) => {}
                // Workers must go on with the other items, because they make room.
                Err(error) if error.code() == v1::ErrorCode::Quota => break,
                // The claim itself was not tried, whatever has happened to this write.
                Err(error) if error.certainty() == v1::Certainty::Unknown => {
                    return Err(v1::Error { certainty: v1::Certainty::NotProposed.into(), ..error });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Creates the transaction that claims an item, or executes `next` if the item is no longer free.
    fn claim_or_else(&self, item: &FreeItem, next: KvTxn) -> KvTxn {
        let key = |part| self.queue.key(part, &item.id);
        KvTxn {
            compare: vec![
                equal(&key(QueuePart::Items), CompareTarget::CreateRevision(item.put_revision)),
                // Another worker may have claimed the item and failed since the search.
                equal(&key(QueuePart::Pauses), CompareTarget::ModRevision(item.pause_revision)),
                equal(&key(QueuePart::Claims), CompareTarget::Version(0)),
            ],
            then: vec![
                self.queue.add_attempts(&item.id, 1),
                put_owned(key(QueuePart::Claims), self.mark.clone(), self.session),
                delete(key(QueuePart::Pauses)),
            ],
            otherwise: if next.then.is_empty() { Vec::new() } else { vec![KvOp::Txn(next)] },
        }
    }

    /// Returns the id of the item that a copy of this call has claimed, while that claim lasts.
    async fn find_own_claim(&self) -> Out<Option<String>> {
        let mut query = self.queue.page(QueuePart::Claims, b"");
        let mut consistency = Consistency::Linearizable;
        loop {
            let (_, page) = self.door.read_page(query.clone(), consistency).await?;
            let own =
                page.records.iter().find(|claim| claim.value == self.mark && claim.owner == self.session);
            if let Some(claim) = own {
                return Ok(self.queue.id(QueuePart::Claims, &claim.key).map(str::to_owned));
            }
            let last = if page.more { page.records.last() } else { None };
            let Some(rest) = last.and_then(|last| query.range.after(last.key.clone(), false)) else {
                return Ok(None);
            };
            query.range = rest;
            consistency = Consistency::Serializable;
        }
    }

    /// Reads a claimed item, and returns it if it is to be worked on. The member has applied the claim.
    async fn load(&self, id: String) -> Out<Option<v1::ClaimedItem>> {
        let key = |part| self.queue.key(part, &id);
        let (_, item) = self.door.read_key(&key(QueuePart::Items), Consistency::Serializable).await?;
        // The claim is read last: if it still lasts, the payload and the number belong to it.
        let queries =
            [QueuePart::Claims, QueuePart::Attempts].map(|part| RangeQuery::of(KeyRange::Key(key(part))));
        let [mut claims, attempts] = self.door.read_pages(queries, Consistency::Serializable).await?;
        let Some(claim) = claims.records.pop().filter(|claim| claim.value == self.mark) else {
            return Ok(None);
        };
        let attempt = number_in(attempts.records.first()).max(1);

        match item {
            Some(item) if attempt <= self.attempts => Ok(Some(v1::ClaimedItem {
                id,
                payload: item.value,
                attempt: u32::try_from(attempt).unwrap_or(u32::MAX),
                token: claim.create_revision.get(),
                claim_key: claim.key,
                put_revision: item.create_revision.get(),
            })),
            // The last worker has died instead of reporting a failure, or somebody has deleted the item.
            item => {
                let reason = format!("its worker died in attempt {}", attempt - 1);
                match self.end_own_claim(&id, self.queue.bury(&id, item, &reason)).await {
                    // The client is told that the call has failed, so it must not keep the claim.
                    Err(error) if error.certainty() == v1::Certainty::Rejected => {
                        self.end_own_claim(&id, self.queue.release(&id)).await.and(Err(error))
                    }
                    ended => ended.map(|()| None),
                }
            }
        }
    }

    /// Executes operations that end this call's claim, unless it has ended.
    async fn end_own_claim(&self, id: &str, then: Vec<KvOp>) -> Out<()> {
        let is_own = equal(&self.queue.key(QueuePart::Claims, id), CompareTarget::Value(self.mark.clone()));
        let txn = KvTxn { compare: vec![is_own], then, otherwise: Vec::new() };
        self.door.write_txn(txn, &no_options()).await.map(drop)
    }

    async fn abandon(&self) -> Out<v1::ClaimItemResponse> {
        // The empty write uses up the call's id. It must come first: afterwards no copy can claim anything.
        match self.door.write_txn(KvTxn::default(), &self.options).await {
            Ok(_) => {}
            // Copies are rejected, too: by the stored outcome, or because their deadline has passed.
            Err(error) if error.certainty() == v1::Certainty::Rejected || error.log_time_ms != 0 => {}
            Err(error) => return Err(error),
        }
        if let Some(id) = self.find_own_claim().await? {
            self.end_own_claim(&id, self.queue.release(&id)).await?;
        }
        Ok(v1::ClaimItemResponse { header: Some(self.door.header_now()), item: None, contended: false })
    }
}

/// Chooses the first free item, and some of the next at random, so that calls that lose the first do not collide again.
fn choose_candidates(mut free: Vec<FreeItem>, rivals: usize) -> Vec<FreeItem> {
    free.truncate(CANDIDATES_MAX + CHOICES_PER_RIVAL * rivals);
    while free.len() > CANDIDATES_MAX {
        free.remove(rand::random_range(1..free.len()));
    }
    free
}

/// Returns the number of nested transactions whose conditions have failed, which is the index of the claimed candidate.
fn failed_levels(reply: &TxnReply) -> usize {
    match (reply.succeeded, reply.results.first()) {
        (true, _) => 0,
        (false, Some(KvOpReply::Txn(next))) => 1 + failed_levels(next),
        (false, _) => 1,
    }
}
