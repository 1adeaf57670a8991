//! Single calls: requests without a connection. The reply completes a future.

use super::{Handle, ReplySink, needs_current_member, note_user};
use crate::core::fairness::tenants::Tenant;
use crate::core::request::{
    HTTP1_TAG, MemberRequest, Origin, Refusal, RequestResult, SINGLE_CALLS, SOCKET_SHIFT, TaggedRequest,
    WatchFrame, reply_bytes,
};
use crate::shell::audit::PendingRecord;
use crate::shell::mailbox::BundleLoad;
use oarlock_base::ledger::{Charge, ClientAccount, MemoryUse};
use oarlock_base::net::remote;
use oarlock_types::Caller;
use std::future::Future;
use std::sync::{Mutex, MutexGuard, Weak};
use tokio::sync::oneshot;

/// Bits of a tag that name the slot. The queues bound the number of calls far below that.
const SLOT_BITS: u32 = 24;

type ReplyReceiver = oneshot::Receiver<(RequestResult, Charge)>;

impl Handle {
    /// Makes a single request as an anonymous caller; see [`call_as`](Self::call_as).
    ///
    /// # Errors
    /// See [`call_as`](Self::call_as).
    pub fn call(&self, request: MemberRequest) -> impl Future<Output = RequestResult> + Send + use<> {
        self.call_as(&Caller::Anonymous, request)
    }

    /// Makes a single request on behalf of `caller`. The request is submitted at once, not when the future is first
    /// polled. Dropping the future cancels a read, but no other request.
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
        wait_for_reply(self.begin_call(caller, request, record, None))
    }

    /// Makes a request like [`call_as`](Self::call_as), which counts as cancelled once `interest` has no owner any more.
    /// The reply still comes, so that the caller can undo a write that was executed nevertheless.
    ///
    /// # Errors
    /// See [`call_as`](Self::call_as).
    pub fn call_while(
        &self,
        caller: &Caller,
        request: MemberRequest,
        interest: Weak<()>,
    ) -> impl Future<Output = RequestResult> + Send + use<> {
        let record = self.shared.record(caller, None, &request);
        wait_for_reply(self.begin_call(caller, request, record, Some(interest)))
    }

    fn begin_call(
        &self,
        caller: &Caller,
        request: MemberRequest,
        record: Option<PendingRecord>,
        interest: Option<Weak<()>>,
    ) -> Result<ReplyReceiver, Refusal> {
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
        let account = remote::account();
        note_user(&account, caller);
        let needs_current = *caller != Caller::Server && needs_current_member(&request);
        let tag = self.shared.calls.insert(PendingCall { sender, account, record, needs_current, interest });
        let request = TaggedRequest::new(tag, request);
        let tenant =
            Tenant { caller, from: remote::address(), client: Origin { conn: SINGLE_CALLS, tag }.client() };
        let bundle = BundleLoad::of([&request]);
        let put = self.check_core_runs(caller).and_then(|()| {
            self.shared.mailbox.put_requests(SINGLE_CALLS, tenant, bundle, std::iter::once(request))
        });
        if let Err(refusal) = put {
            if let Some(record) = self.shared.calls.remove(tag).and_then(|call| call.record) {
                record.finish(&Err(refusal.clone()));
            }
            return Err(refusal);
        }
        Ok(receiver)
    }
}

async fn wait_for_reply(waiting: Result<ReplyReceiver, Refusal>) -> RequestResult {
    // The sender is dropped without a reply only when the member has ended.
    waiting?.await.map_or(Err(Refusal::ShuttingDown), |(result, _charge)| result)
}

/// Single calls that wait for their replies. From its low bits up, a tag has the slot, a running number,
/// [`HTTP1_TAG`], and the socket.
#[derive(Default)]
pub(super) struct PendingCalls {
    slots: Mutex<CallSlots>,
}

/// A single call that waits for its reply.
struct PendingCall {
    sender: oneshot::Sender<(RequestResult, Charge)>,
    account: ClientAccount,
    /// Unfinished record for the audit log, if the call is recorded.
    record: Option<PendingRecord>,
    /// The call is a client's, and only a current member can answer it.
    needs_current: bool,
    /// See [`Handle::call_while`].
    interest: Option<Weak<()>>,
}

impl PendingCall {
    /// Creates a call that is not recorded, and waits for the core's reply in any case.
    fn of(sender: oneshot::Sender<(RequestResult, Charge)>, account: ClientAccount) -> Self {
        Self { sender, account, record: None, needs_current: false, interest: None }
    }

    fn is_cancelled(&self) -> bool {
        self.sender.is_closed() || self.interest.as_ref().is_some_and(|interest| interest.strong_count() == 0)
    }

    fn finish(self, result: RequestResult) {
        if let Some(record) = self.record {
            record.finish(&result);
        }
        let charge = self.account.charge(MemoryUse::Responses, reply_bytes(&result));
        // The receiver is gone if the caller has given up.
        let _ = self.sender.send((result, charge));
    }
}

#[derive(Default)]
struct CallSlots {
    slots: Vec<Option<(u64, PendingCall)>>,
    free: Vec<usize>,
    count: u16,
}

impl CallSlots {
    fn get(&self, tag: u64) -> Option<&PendingCall> {
        let (current, call) = self.slots.get(slot_of(tag))?.as_ref()?;
        (*current == tag).then_some(call)
    }
}

fn slot_of(tag: u64) -> usize {
    (tag % (1 << SLOT_BITS)) as usize
}

impl PendingCalls {
    fn insert(&self, call: PendingCall) -> u64 {
        let mut slots = self.lock();
        let slot = slots.free.pop().unwrap_or_else(|| {
            slots.slots.push(None);
            slots.slots.len() - 1
        });
        slots.count = slots.count.wrapping_add(1);
        let socket = call.account.id() << SOCKET_SHIFT | if call.account.is_http1() { HTTP1_TAG } else { 0 };
        let tag = socket | u64::from(slots.count) << SLOT_BITS | slot as u64;
        slots.slots[slot] = Some((tag, call));
        tag
    }

    fn remove(&self, tag: u64) -> Option<PendingCall> {
        let mut slots = self.lock();
        let (_, call) = slots.slots.get_mut(slot_of(tag))?.take_if(|(current, _)| *current == tag)?;
        slots.free.push(slot_of(tag));
        Some(call)
    }

    /// Answers all calls with an unknown outcome. A write among them may be in the log already.
    pub(super) fn give_up_all(&self) {
        let tags: Vec<u64> = self.lock().slots.iter().flatten().map(|(tag, _)| *tag).collect();
        for tag in tags {
            self.reply(tag, Err(Refusal::Unknown { after_ms: 0 }));
        }
    }

    /// Refuses the calls that only a current member can answer, wherever in the core they wait.
    pub(super) fn refuse_those_that_need_current(&self, refusal: &Refusal) {
        // Each slot stays taken until the core has replied, so that its late reply cannot reach another call.
        let mut refused = Vec::new();
        for (_, call) in self.lock().slots.iter_mut().flatten() {
            if std::mem::take(&mut call.needs_current) {
                let (closed, _) = oneshot::channel();
                let cancelled = PendingCall::of(closed, call.account.clone());
                refused.push(std::mem::replace(call, cancelled));
            }
        }

        for call in refused {
            call.finish(Err(refusal.clone()));
        }
    }

    fn lock(&self) -> MutexGuard<'_, CallSlots> {
        self.slots.lock().expect("no code panics while it holds the calls")
    }
}

impl ReplySink for PendingCalls {
    fn reply(&self, tag: u64, result: RequestResult) {
        if let Some(call) = self.remove(tag) {
            call.finish(result);
        }
    }

    fn is_cancelled(&self, tag: u64) -> bool {
        self.lock().get(tag).is_none_or(PendingCall::is_cancelled)
    }

    fn account(&self, tag: u64) -> Option<ClientAccount> {
        self.lock().get(tag).map(|call| call.account.clone())
    }

    fn watch(&self, _tag: u64, _frame: WatchFrame) {
        // Single calls cannot begin a watch: `begin_call` refuses them.
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::MemberReply;

    #[test]
    fn a_call_without_interest_is_cancelled_and_still_answered() {
        let calls = PendingCalls::default();
        let (sender, mut got) = oneshot::channel();
        let owner = std::sync::Arc::new(());
        let interest = Some(std::sync::Arc::downgrade(&owner));
        let tag = calls.insert(PendingCall { interest, ..PendingCall::of(sender, ClientAccount::default()) });
        assert!(!calls.is_cancelled(tag));

        drop(owner);
        assert!(calls.is_cancelled(tag));
        calls.reply(tag, Ok(MemberReply::Done));
        assert_eq!(got.try_recv().expect("replied").0, Ok(MemberReply::Done));
    }

    #[test]
    fn a_slot_is_used_again_under_another_tag() {
        let calls = PendingCalls::default();
        let (sender, mut got) = oneshot::channel();
        let tag = calls.insert(PendingCall::of(sender, ClientAccount::default()));
        calls.reply(tag, Ok(MemberReply::Done));
        assert_eq!(got.try_recv().expect("replied").0, Ok(MemberReply::Done));
        let (sender, mut other) = oneshot::channel();
        let again = calls.insert(PendingCall::of(sender, ClientAccount::default()));
        assert_eq!(slot_of(again), slot_of(tag));
        calls.reply(tag, Ok(MemberReply::Done)); // a late repetition has no effect
        assert!(other.try_recv().is_err());
        calls.reply(again, Err(Refusal::NoLeader));
        assert_eq!(other.try_recv().expect("replied").0, Err(Refusal::NoLeader));
    }
}
