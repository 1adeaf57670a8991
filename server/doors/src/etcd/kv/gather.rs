//! Collects a read of any size into one response, as clients expect of etcd's unary `Range`.
//!
//! While memory is short, only the response that has the turn may grow. The others drop their pages and queue. Two
//! that both waited for room with their pages would wait for each other.

use super::plan::ReadPlan;
use crate::ask::pages::{PagedRead, next_page_query};
use crate::etcd::door::{EtcdCaller, EtcdDoor};
use crate::etcd::errors;
use oarlock_base::ledger::{Charge, Ledger, MemoryUse};
use oarlock_base::net::remote;
use oarlock_node::core::request::{self, MemberReply};
use oarlock_node::planted_bugs::planted;
use oarlock_types::Revision;
use oarlock_types::command::{KeyValue, QueryReply, RangeQuery, RangeReply};
use tokio::sync::{Mutex, MutexGuard};
use tonic::Status;

/// Maximum bytes of one response. Clients of etcd accept up to 2 GiB in one message. This limit is far above what they
/// request in practice.
const ANSWER_BYTES_MAX: usize = 512 << 20;
/// Bytes counted for each record in addition to its key and value.
const RECORD_BYTES: usize = 128;

/// Result of a read.
#[derive(Default)]
pub struct Gathered {
    /// The records and the count.
    pub reply: RangeReply,
    /// Revision of the state when it was read.
    pub revision: Revision,
}

/// Memory of one response, which is given back when the share is dropped.
#[derive(Debug)]
pub struct GatherShare<'t> {
    ledger: &'t Ledger,
    charge: Charge,
    turns: &'t Mutex<()>,
    turn: Option<MutexGuard<'t, ()>>,
    has_yielded: bool,
}

impl<'t> GatherShare<'t> {
    /// Creates an empty share for the current client. All responses of a member have the same `turns`.
    pub fn new(ledger: &'t Ledger, turns: &'t Mutex<()>) -> Self {
        // On the socket's own account, the pages would keep the next page waiting.
        let charge = remote::account().sibling().charge(MemoryUse::Responses, 0);
        Self { ledger, charge, turns, turn: None, has_yielded: false }
    }

    /// Adds the memory of these records to the share.
    ///
    /// # Errors
    /// The response is too large, or memory is short and another response has the turn.
    pub fn take(&mut self, records: &[KeyValue]) -> Result<(), Status> {
        self.charge.add(bytes_of(records));
        let fitting_bytes = self.ledger.response_bytes_max();
        if self.charge.bytes() > fitting_bytes.min(ANSWER_BYTES_MAX) {
            let cause =
                if fitting_bytes < ANSWER_BYTES_MAX { ", which --memory-limit-bytes allows" } else { "" };
            return Err(Status::resource_exhausted(format!(
                "etcdserver: the answer is larger than {} MiB{cause}; ask for parts of it with a limit, or use RangeStream",
                fitting_bytes.min(ANSWER_BYTES_MAX) >> 20
            )));
        }

        if self.turn.is_none() && !self.ledger.is_relaxed() {
            self.turn = self.turns.try_lock().ok();
            self.has_yielded = self.turn.is_none() && !planted("lists_hold_pages");
        }
        if self.has_yielded {
            return Err(Status::resource_exhausted(
                "etcdserver: too many large reads at once; retry, ask for parts with a limit, or use RangeStream",
            ));
        }
        Ok(())
    }

    /// Waits for the turn, if [`take`](Self::take) has failed for lack of it. Returns false otherwise. The caller must
    /// have dropped its records.
    pub async fn wait_for_turn(&mut self) -> bool {
        if !std::mem::take(&mut self.has_yielded) {
            return false;
        }
        self.clear();
        self.turn = Some(self.turns.lock().await);
        true
    }

    /// Gives back the memory of the whole share.
    pub fn clear(&mut self) {
        self.charge.release(usize::MAX);
    }
}

fn bytes_of(records: &[KeyValue]) -> usize {
    records.iter().map(|record| record.key.len() + record.value.len() + RECORD_BYTES).sum()
}

/// Returns the page in the member's reply.
///
/// # Errors
/// The member refuses the request; the status is etcd's error.
pub fn answered(client: &EtcdCaller, reply: request::RequestResult) -> Result<Gathered, Status> {
    match reply.map_err(|refusal| client.refusal_to_status(&refusal))? {
        MemberReply::Answer { answer: QueryReply::Range(reply), revision, .. } => {
            Ok(Gathered { reply, revision })
        }
        other => Err(errors::unexpected(&other)),
    }
}

/// Completes a read as planned: reads the remaining `pages` and adds them to the first one, if that was read already.
///
/// # Errors
/// The member refuses a request, or the response is too large.
pub async fn gather(
    door: &EtcdDoor,
    client: &EtcdCaller,
    plan: &ReadPlan,
    mut pages: PagedRead,
    first: Gathered,
    share: &mut GatherShare<'_>,
) -> Result<Gathered, Status> {
    if pages.is_over() {
        return Ok(sort_and_cut(plan, first));
    }
    share.take(&first.reply.records)?;
    let Gathered { mut reply, mut revision } = first;
    let (mut count, mut cut) = (reply.records.len(), false);
    let refused = |refusal| client.refusal_to_status(&refusal);
    while let Some(page) = pages.next(door.handle(), client.caller()).await.map_err(refused)? {
        if page.is_first {
            // The read has started again, because the revision of the earlier records was compacted.
            share.clear();
            share.take(&page.reply.records)?;
            (count, cut) = (page.reply.records.len(), false);
            (reply, revision) = (page.reply, page.revision);
            continue;
        }
        share.take(&page.reply.records)?;
        count += page.reply.records.len();
        reply.more = page.reply.more;
        reply.records.extend(page.reply.records);
        if !plan.query.want_count {
            reply.count = count as u64;
        }
        if plan.rest.keep != 0 && reply.records.len() / 2 > plan.rest.keep {
            let before = bytes_of(&reply.records);
            cut |= plan.rest.apply(&mut reply.records);
            share.charge.release(before - bytes_of(&reply.records));
        }
    }
    reply.more |= cut;
    Ok(sort_and_cut(plan, Gathered { reply, revision }))
}

/// Sorts and cuts the records of a read as planned.
pub fn sort_and_cut(plan: &ReadPlan, mut gathered: Gathered) -> Gathered {
    let reply = &mut gathered.reply;
    reply.more |= plan.rest.apply(&mut reply.records);
    plan.rest.strip(&mut reply.records);
    gathered
}

/// Returns true if no other page follows this one.
pub fn is_whole(query: &RangeQuery, page: &RangeReply, revision: Revision) -> bool {
    next_page_query(query, page, revision).is_none()
}
