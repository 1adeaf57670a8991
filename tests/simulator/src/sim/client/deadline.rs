//! Writes with an idempotency key and a deadline. They follow the rules of the client library, [`CallAttempts`].

use super::{ClientContext, PendingRequest, RETAIN_MS, RequestPurpose, SimulatedClient};
use crate::sim::workload;
use oarlock_node::core::request::{Certainty, MemberRequest, Refusal, RequestResult, WriteRequest};
use oarlock_proto::call_attempts::CallAttempts;
use oarlock_types::command::IdempotencyKey;
use oarlock_types::{Rejection, SessionId};

/// Retention of writes with a deadline, in milliseconds. Most faults last longer.
const SHORT_RETAIN_MS: u64 = 500;

impl SimulatedClient {
    /// Begins a write of a client without a session. Half of them have an idempotency key.
    pub(super) fn begin_without_session(&mut self, context: &mut ClientContext<'_>, number: u64) {
        let command = workload::command(context.write_mix, &mut self.chance, number, SessionId(0));
        let retain_ms = if context.log_time_ms.is_some() { SHORT_RETAIN_MS } else { RETAIN_MS };
        let key = IdempotencyKey { key: number.to_string().into(), retain_ms, not_after_ms: 0, checksum: 0 };
        let write =
            WriteRequest { idempotency: self.chance.one_in(2).then_some(key), ..WriteRequest::of(command) };
        self.ask(context, MemberRequest::Write(write), RequestPurpose::Plain);
    }
}

/// Records that a copy of a request is sent, and gives it its deadline if its retention is short.
pub(super) fn begin_copy(
    context: &ClientContext<'_>,
    call: &mut PendingRequest,
    request: &mut MemberRequest,
) {
    if oarlock_state::planted("renew_with_open_copy") && call.attempts.may_have_effect() {
        call.attempts = CallAttempts::default();
        call.attempts.begin_copy(context.log_time_ms, 0);
    }
    let not_after_ms = call.attempts.begin_copy(context.log_time_ms, 0);
    if let MemberRequest::Write(WriteRequest { idempotency: Some(name), .. }) = request
        && name.retain_ms == SHORT_RETAIN_MS
    {
        name.not_after_ms = not_after_ms;
        // The estimate of the log time can be gone since an earlier copy was refused. Then only the retention protects.
        if not_after_ms == 0 {
            name.retain_ms = RETAIN_MS;
        }
    }
}

/// Records the answer to a copy. Returns false if no further copy can find out the outcome.
pub(super) fn end_copy(call: &mut PendingRequest, result: &RequestResult) -> bool {
    let Err(refusal) = result else { return true };
    if refusal.certainty() != Certainty::Unknown {
        call.attempts.copy_refused();
    }
    !(matches!(refusal, Refusal::Rejected(Rejection::DeadlinePassed { .. }))
        && call.attempts.may_have_effect())
}
