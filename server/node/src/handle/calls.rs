//! Single calls: requests without a connection. The reply completes a future.

use super::{Handle, ReplySink};
use crate::audit::PendingRecord;
use crate::mailbox::BundleLoad;
use crate::mailbox::tenants::Tenant;
use crate::request::{MemberRequest, Refusal, RequestResult, SINGLE_CALLS, TaggedRequest, WatchFrame};
use oarlock_base::net::remote;
use oarlock_types::Caller;
use std::future::Future;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::oneshot;

impl Handle {
    /// Makes a single request as an anonymous caller; see [`call_as`](Self::call_as).
    ///
    /// # Errors
    /// See [`call_as`](Self::call_as).
    pub fn call(&self, request: MemberRequest) -> impl Future<Output = RequestResult> + Send + use<> {
        self.call_as(&Caller::Anonymous, request)
    }

    /// Makes a single request on behalf of `caller`. The request is submitted at once, not when the future is first
    /// polled. Dropping the future drops the reply, but does not cancel the request.
    ///
    /// # Errors
    /// Any refusal of the member. Watches need a connection, and are refused with [`Refusal::Invalid`].
    pub fn call_as(
        &self,
        caller: &Caller,
        request: MemberRequest,
    ) -> impl Future<Output = RequestResult> + Send + use<> {
        let record = self.shared.record(caller, None, &request);
        self.call_with_record(caller, request, record)
    }

    /// Makes a request like [`call_as`](Self::call_as), but leaves it to the caller what the audit log gets: the
    /// outcome completes `record`. For the console, whose pages repeat their queries.
    ///
    /// # Errors
    /// See [`call_as`](Self::call_as).
    pub fn call_with_record(
        &self,
        caller: &Caller,
        request: MemberRequest,
        record: Option<PendingRecord>,
    ) -> impl Future<Output = RequestResult> + Send + use<> {
        let waiting = self.begin_call(caller, request, record);
        async move {
            // The sender is dropped without a reply only when the member has ended.
            waiting?.await.unwrap_or(Err(Refusal::ShuttingDown))
        }
    }

    fn begin_call(
        &self,
        caller: &Caller,
        request: MemberRequest,
        record: Option<PendingRecord>,
    ) -> Result<oneshot::Receiver<RequestResult>, Refusal> {
        let needs_conn = matches!(
            request,
            MemberRequest::Watch(_)
                | MemberRequest::CancelWatch
                | MemberRequest::WatchProgress
                | MemberRequest::ConnProgress
        );
        if needs_conn {
            return Err(Refusal::Invalid {
                what: "a watch needs a connection of its own, not a call".into(),
            });
        }
        let (sender, receiver) = oneshot::channel();
        let tag = self.shared.calls.insert(PendingCall { sender, record });
        let request = TaggedRequest::new(tag, request);
        let (tenant, bundle) = (Tenant { caller, from: remote::address() }, BundleLoad::of([&request]));
        let put = self.shared.mailbox.put_requests(SINGLE_CALLS, tenant, bundle, std::iter::once(request));
        if let Err(refusal) = put {
            if let Some(record) = self.shared.calls.remove(tag).and_then(|call| call.record) {
                record.finish(&Err(refusal.clone()));
            }
            return Err(refusal);
        }
        Ok(receiver)
    }
}

/// Single calls that wait for their replies. The low 32 bits of a tag are the slot, and the high 32 bits count its
/// uses.
#[derive(Default)]
pub(super) struct PendingCalls {
    slots: Mutex<CallSlots>,
}

/// A single call that waits for its reply.
struct PendingCall {
    sender: oneshot::Sender<RequestResult>,
    /// Unfinished record for the audit log, if the call is recorded.
    record: Option<PendingRecord>,
}

#[derive(Default)]
struct CallSlots {
    slots: Vec<(u32, Option<PendingCall>)>,
    free: Vec<u32>,
}

impl PendingCalls {
    fn insert(&self, call: PendingCall) -> u64 {
        let mut slots = self.lock();
        let slot = slots.free.pop().unwrap_or_else(|| {
            slots.slots.push((0, None));
            // The mailbox bounds the number of calls far below four billion.
            (slots.slots.len() - 1) as u32
        });
        let (uses, place) = &mut slots.slots[slot as usize];
        *uses = uses.wrapping_add(1);
        *place = Some(call);
        u64::from(*uses) << 32 | u64::from(slot)
    }

    fn remove(&self, tag: u64) -> Option<PendingCall> {
        let (uses, slot) = ((tag >> 32) as u32, tag as u32);
        let mut slots = self.lock();
        let call = match slots.slots.get_mut(slot as usize) {
            Some((current, place)) if *current == uses => place.take(),
            _ => None,
        };
        if call.is_some() {
            slots.free.push(slot);
        }
        call
    }

    /// Answers all calls with an unknown outcome. A write among them may be in the log already.
    pub(super) fn give_up_all(&self) {
        let tag_of = |(slot, (uses, _)): (u64, &(u32, _))| u64::from(*uses) << 32 | slot;
        let tags: Vec<u64> = (0..).zip(&self.lock().slots).map(tag_of).collect();
        for tag in tags {
            self.reply(tag, Err(Refusal::Unknown { after_ms: 0 }));
        }
    }

    fn lock(&self) -> MutexGuard<'_, CallSlots> {
        self.slots.lock().expect("no code panics while it holds the calls")
    }
}

impl ReplySink for PendingCalls {
    fn reply(&self, tag: u64, result: RequestResult) {
        if let Some(PendingCall { sender, record }) = self.remove(tag) {
            if let Some(record) = record {
                record.finish(&result);
            }
            // The receiver is gone if the caller has given up.
            let _ = sender.send(result);
        }
    }

    fn watch(&self, _tag: u64, _frame: WatchFrame) {
        // Single calls cannot begin a watch: `begin_call` refuses them.
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::MemberReply;

    #[test]
    fn a_slot_is_used_again_under_another_tag() {
        let calls = PendingCalls::default();
        let (sender, mut got) = oneshot::channel();
        let tag = calls.insert(PendingCall { sender, record: None });
        calls.reply(tag, Ok(MemberReply::Done));
        assert_eq!(got.try_recv().expect("replied"), Ok(MemberReply::Done));
        let (sender, mut other) = oneshot::channel();
        let again = calls.insert(PendingCall { sender, record: None });
        assert_eq!(again as u32, tag as u32);
        calls.reply(tag, Ok(MemberReply::Done)); // a late repetition has no effect
        assert!(other.try_recv().is_err());
        calls.reply(again, Err(Refusal::NoLeader));
        assert_eq!(other.try_recv().expect("replied"), Err(Refusal::NoLeader));
    }
}
