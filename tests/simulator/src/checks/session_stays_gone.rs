//! Checks that a session never comes back after its end was acknowledged: no keep-alive succeeds, and no write of the
//! session is executed.

use super::{Checked, Violation};
use crate::history::{ClientOperation, SimulatedOutcome, Time};
use oarlock_node::core::request::{MemberReply, MemberRequest};
use oarlock_types::Command;
use std::collections::BTreeMap;

/// Checks the requests after the acknowledged end of each session.
pub fn check(history: &[ClientOperation]) -> Checked {
    let mut ended: BTreeMap<u64, Time> = BTreeMap::new();
    for operation in history {
        if let (Some(Command::CloseSession { session }), SimulatedOutcome::Done(_), Some(returned)) =
            (operation.write().map(|write| &write.command), &operation.fate, operation.returned)
        {
            let first = ended.entry(session.get()).or_insert(returned);
            *first = returned.min(*first);
        }
    }
    let is_late = |session: u64, operation: &ClientOperation| {
        ended.get(&session).is_some_and(|at| operation.invoked > *at)
    };
    for operation in history {
        let wrong = match (&operation.request, &operation.fate) {
            (MemberRequest::KeepAlive { session }, SimulatedOutcome::Done(MemberReply::Alive { .. })) => {
                is_late(session.get(), operation)
            }
            (MemberRequest::Write(write), SimulatedOutcome::Done(MemberReply::Written(reply)))
                if !reply.repeated =>
            {
                write.request.is_some_and(|name| is_late(name.session.get(), operation))
            }
            _ => false,
        };
        if wrong {
            let what =
                format!("after the end of its session was acknowledged, this succeeded: {operation:?}");
            return Err(Violation::new("session_stays_gone", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_node::core::request::WriteRequest;
    use oarlock_types::command::ReplyBody;
    use oarlock_types::{CommandReply, Index, RequestId, Revision, SessionId};

    fn operation(
        invoked: Time,
        returned: Time,
        request: MemberRequest,
        response: MemberReply,
    ) -> ClientOperation {
        let fate = SimulatedOutcome::Done(response);
        ClientOperation {
            number: 1,
            client: 1,
            node: 1,
            invoked,
            returned: Some(returned),
            request,
            attempts: 1,
            fate,
        }
    }

    fn written(repeated: bool) -> MemberReply {
        let (revision, index) = (Revision(2), Index(2));
        MemberReply::Written(CommandReply {
            revision,
            index,
            repeated,
            key_reused: false,
            body: ReplyBody::Done,
        })
    }

    #[test]
    fn life_after_the_end_is_found() {
        let session = SessionId(5);
        let close = MemberRequest::Write(WriteRequest::of(Command::CloseSession { session }));
        let closed = operation(10, 20, close, written(false));
        let alive = |at| {
            let response = MemberReply::Alive { valid_for_ms: 1 };
            operation(at, at + 50, MemberRequest::KeepAlive { session }, response)
        };
        assert!(check(&[closed.clone(), alive(20)]).is_ok(), "it overlapped the end");
        assert!(check(&[closed.clone(), alive(21)]).is_err());
        let name = RequestId { session, sequence: 1, acked_up_to: 0 };
        let write = |repeated| {
            let write =
                WriteRequest { request: Some(name), ..WriteRequest::of(Command::Txn(Default::default())) };
            operation(30, 40, MemberRequest::Write(write), written(repeated))
        };
        assert!(check(&[closed.clone(), write(true)]).is_ok(), "the outcome of before the end");
        assert!(check(&[closed, write(false)]).is_err());
    }
}
