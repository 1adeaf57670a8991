//! Checks that every answer to a write has one of four outcomes, and that this is true: not proposed (the write never
//! happens), rejected by the log, committed, or unknown.
//!
//! Source: Jepsen's distinction of `fail` (certainly not) and `info` (perhaps).

use super::exactly_once::Execution;
use super::{Checked, Violation};
use crate::history::{ClientOperation, SimulatedOutcome, numbers_written};
use std::collections::BTreeMap;

/// Judges the answers to writes by the committed log.
///
/// # Errors
/// If a write happened although the answer says that it did not, or the other way round.
pub fn check(executions: &[Execution], history: &[ClientOperation]) -> Checked {
    let mut effects: BTreeMap<u64, Vec<&Execution>> = BTreeMap::new();
    for execution in executions {
        for number in numbers_written(&execution.proposal.command) {
            effects.entry(number).or_default().push(execution);
        }
    }
    for operation in history {
        let Some(write) = operation.write() else { continue };
        for number in numbers_written(&write.command) {
            let found = effects.get(&number).map_or(&[][..], Vec::as_slice);
            judge(operation, number, found)?;
        }
    }
    Ok(())
}

fn judge(operation: &ClientOperation, number: u64, found: &[&Execution]) -> Checked {
    let succeeded = found.iter().any(|execution| execution.outcome.is_ok());
    let wrong = match &operation.fate {
        SimulatedOutcome::Done(_) if !succeeded => "committed, and the log did not do it",
        SimulatedOutcome::Rejected(_) if succeeded => "rejected, and the log did it",
        SimulatedOutcome::Rejected(_) if found.is_empty() => "rejected by the log, which never saw it",
        // An earlier attempt at a named write may be in the log.
        SimulatedOutcome::NotDone(_) if succeeded => "not proposed, and the log did it",
        SimulatedOutcome::NotDone(_) if !found.is_empty() && operation.attempts == 1 => {
            "not proposed, and it is in the log"
        }
        SimulatedOutcome::Done(_)
        | SimulatedOutcome::Rejected(_)
        | SimulatedOutcome::NotDone(_)
        | SimulatedOutcome::Unknown
        | SimulatedOutcome::Pending => return Ok(()),
    };
    let places: Vec<u64> = found.iter().map(|execution| execution.index).collect();
    let what = format!(
        "operation {} of client {} (v{number}) was answered {:?}: {wrong} (indexes {places:?})",
        operation.number, operation.client, operation.fate
    );
    Err(Violation::new("errors_of_four_kinds", what))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{put, value_of};
    use bytes::Bytes;
    use oarlock_node::core::request::{MemberReply, MemberRequest, Refusal, WriteRequest};
    use oarlock_types::command::ReplyBody;
    use oarlock_types::{Command, CommandReply, Index, Proposal, ProposalId, Rejection, Revision};

    fn command(number: u64) -> Command {
        Command::Txn(put(&Bytes::from_static(b"k"), value_of(number)))
    }

    fn reply() -> CommandReply {
        CommandReply {
            revision: Revision(2),
            index: Index(2),
            repeated: false,
            key_reused: false,
            body: ReplyBody::Done,
        }
    }

    fn log(number: u64, succeeded: bool) -> Vec<Execution> {
        let id = ProposalId::default();
        let command = command(number);
        let proposal = Proposal {
            id,
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: oarlock_types::Caller::Anonymous,
            command,
        };
        let outcome = if succeeded { Ok(reply()) } else { Err(Rejection::KeyEmpty) };
        vec![Execution { index: 2, proposal, outcome }]
    }

    fn answered(fate: SimulatedOutcome) -> Vec<ClientOperation> {
        let request = MemberRequest::Write(WriteRequest::of(command(1)));
        vec![ClientOperation {
            number: 1,
            client: 1,
            node: 1,
            invoked: 0,
            returned: Some(1),
            request,
            attempts: 1,
            fate,
        }]
    }

    #[test]
    fn each_wrong_kind_is_found() {
        let done = || answered(SimulatedOutcome::Done(MemberReply::Written(reply())));
        assert!(check(&log(1, true), &done()).is_ok());
        assert!(check(&log(1, false), &done()).is_err());
        assert!(check(&[], &done()).is_err());
        let not_done = || answered(SimulatedOutcome::NotDone(Refusal::NoLeader));
        assert!(check(&[], &not_done()).is_ok());
        assert!(check(&log(1, true), &not_done()).is_err());
        let rejected = || answered(SimulatedOutcome::Rejected(Rejection::KeyEmpty));
        assert!(check(&log(1, false), &rejected()).is_ok());
        assert!(check(&log(1, true), &rejected()).is_err());
        assert!(check(&[], &rejected()).is_err());
        assert!(check(&log(1, true), &answered(SimulatedOutcome::Unknown)).is_ok());
        assert!(check(&[], &answered(SimulatedOutcome::Unknown)).is_ok());
    }
}
