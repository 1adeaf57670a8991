//! Checks that a named write happens once, however often it is sent, and that every answer to it has the same outcome.
//! An unnamed write happens at most once.
//!
//! Source: Ongaro, "Consensus: bridging theory and practice" (2014), section 6.3 (sessions and
//! duplicate detection).

use super::{Checked, Violation};
use crate::history::{ClientOperation, SimulatedOutcome, numbers_written};
use oarlock_node::core::request::{MemberReply, MemberRequest};
use oarlock_types::command::{OutcomeKey, QueryReply, ReplyBody};
use oarlock_types::lock::LockReply;
use oarlock_types::{CommandReply, CommandResult, Proposal, Query, Rejection};
use std::collections::BTreeMap;

/// A proposal with the outcome that the committed log gave it.
#[derive(Clone, Debug)]
pub struct Execution {
    /// Index of the entry.
    pub index: u64,
    /// The proposal.
    pub proposal: Proposal,
    /// Outcome of the proposal.
    pub outcome: CommandResult,
}

/// Checks the executions, and then the answers that clients got.
pub fn check(executions: &[Execution], history: &[ClientOperation]) -> Checked {
    let mut named: BTreeMap<(u64, u64), &Execution> = BTreeMap::new();
    let mut numbers: BTreeMap<u64, &Execution> = BTreeMap::new();
    for execution in executions.iter().filter(|execution| is_first(&execution.outcome)) {
        if let Some(name) = execution.proposal.request
            && let Some(earlier) = named.insert((name.session.get(), name.sequence), execution)
        {
            return Err(twice(&format!("{name:?}"), earlier, execution));
        }
        if execution.outcome.is_err() {
            continue;
        }
        for number in numbers_written(&execution.proposal.command) {
            if let Some(earlier) = numbers.insert(number, execution) {
                return Err(twice(&format!("the write of v{number}"), earlier, execution));
            }
        }
    }
    history.iter().try_for_each(|operation| {
        answer_is_outcome(operation, &named)?;
        outcome_is_known(operation, &named)
    })
}

/// Checks a query for the outcome of a write: the answer must be the outcome that the log had at that time, even after
/// the end of the session.
fn outcome_is_known(operation: &ClientOperation, named: &BTreeMap<(u64, u64), &Execution>) -> Checked {
    let MemberRequest::Read {
        query: Query::Outcome { request: OutcomeKey::Session { session, sequence } },
        ..
    } = &operation.request
    else {
        return Ok(());
    };
    let SimulatedOutcome::Done(MemberReply::Answer { answer: QueryReply::Outcome(told), index, .. }) =
        &operation.fate
    else {
        return Ok(());
    };
    let executed = named.get(&(session.get(), *sequence)).filter(|execution| execution.index <= *index);
    let fits = match (told, executed.map(|execution| &execution.outcome)) {
        (Some(Ok(told)), Some(Ok(first))) => is_same(&CommandReply { repeated: true, ..told.clone() }, first),
        (Some(Err(_)) | None, None) => true, // a rejection has no effect, and may be forgotten
        (_, _) => false,
    };
    if fits {
        return Ok(());
    }
    let what =
        format!("operation {} was told {told:?}, and the log's outcome is {executed:?}", operation.number);
    Err(Violation::new("exactly_once", what))
}

/// Returns whether the log executed the proposal here. Otherwise, the outcome was remembered from an earlier execution,
/// or the request's name was rejected.
fn is_first(outcome: &CommandResult) -> bool {
    match outcome {
        Ok(reply) => !reply.repeated,
        Err(
            Rejection::StaleSequence { .. }
            | Rejection::WindowFull { .. }
            | Rejection::SessionNotFound { .. },
        ) => false,
        // A repeated rejection looks like the first one, and has no effect either.
        Err(_) => false,
    }
}

fn twice(what: &str, earlier: &Execution, later: &Execution) -> Violation {
    let what = format!(
        "{what} took effect at index {} ({:?}: {:?}) and again at index {} ({:?}: {:?})",
        earlier.index, earlier.proposal, earlier.outcome, later.index, later.proposal, later.outcome
    );
    Violation::new("exactly_once", what)
}

fn answer_is_outcome(operation: &ClientOperation, named: &BTreeMap<(u64, u64), &Execution>) -> Checked {
    let Some(name) = operation.write().and_then(|write| write.request) else { return Ok(()) };
    let executed = named.get(&(name.session.get(), name.sequence)).map(|execution| &execution.outcome);
    let fits = match (&operation.fate, executed) {
        (SimulatedOutcome::Done(MemberReply::Written(reply)), Some(Ok(first))) => is_same(reply, first),
        (SimulatedOutcome::Done(_), _) => false,
        (SimulatedOutcome::Rejected(Rejection::SessionNotFound { .. }), _) => true,
        (SimulatedOutcome::Rejected(_) | SimulatedOutcome::NotDone(_), Some(Ok(_))) => false,
        (SimulatedOutcome::Rejected(_) | SimulatedOutcome::NotDone(_), Some(Err(_)) | None) => true,
        (SimulatedOutcome::Pending | SimulatedOutcome::Unknown, _) => true,
    };
    if fits {
        return Ok(());
    }
    let what = format!(
        "operation {} ({name:?}) was answered with {:?}, and the log's outcome is {executed:?}",
        operation.number, operation.fate
    );
    Err(Violation::new("exactly_once", what))
}

/// Returns whether an answer has this outcome. Large results may be missing, because the state does not remember them.
fn is_same(answer: &CommandReply, first: &CommandReply) -> bool {
    let head = (answer.revision, answer.index) == (first.revision, first.index);
    let body = match (&answer.body, &first.body) {
        (ReplyBody::Txn(one), ReplyBody::Txn(other)) if answer.repeated && one.results.is_empty() => {
            one.succeeded == other.succeeded
        }
        // The number of waiters ahead in the queue may have changed since.
        (
            ReplyBody::Lock(LockReply::Queued { ticket: one, .. }),
            ReplyBody::Lock(LockReply::Queued { ticket: other, .. }),
        ) if answer.repeated => one == other,
        (one, other) => one == other,
    };
    head && body
}

/// Checks a list to which each write appended a number: every acknowledged number must be in it, and none twice.
pub fn check_appended(acknowledged: &[u64], list: &[u64]) -> Checked {
    let mut counts: BTreeMap<u64, u64> = BTreeMap::new();
    for number in list {
        *counts.entry(*number).or_default() += 1;
    }
    if let Some((number, count)) = counts.iter().find(|(_, count)| **count > 1) {
        return Err(Violation::new("exactly_once", format!("v{number} was appended {count} times")));
    }
    match acknowledged.iter().find(|number| !counts.contains_key(number)) {
        Some(lost) => Err(Violation::new("exactly_once", format!("v{lost} was acknowledged and is lost"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{put, value_of};
    use bytes::Bytes;
    use oarlock_node::core::request::{Consistency, WriteRequest};
    use oarlock_types::command::TxnReply;
    use oarlock_types::{Command, Index, ProposalId, RequestId, Revision, SessionId};

    fn name(sequence: u64) -> RequestId {
        RequestId { session: SessionId(7), sequence, acked_up_to: 0 }
    }

    fn reply(index: u64, repeated: bool) -> CommandReply {
        let body = ReplyBody::Txn(TxnReply { succeeded: true, results: Vec::new() });
        CommandReply { revision: Revision(index), index: Index(index), repeated, key_reused: false, body }
    }

    fn execution(index: u64, request: Option<RequestId>, number: u64, repeated: bool) -> Execution {
        let command = Command::Txn(put(&Bytes::from_static(b"k"), value_of(number)));
        let id = ProposalId::default();
        let proposal = Proposal {
            id,
            request,
            idempotency: None,
            guards: Vec::new(),
            caller: oarlock_types::Caller::Anonymous,
            command,
        };
        Execution { index, proposal, outcome: Ok(reply(if repeated { 2 } else { index }, repeated)) }
    }

    fn operation(sequence: u64, fate: SimulatedOutcome) -> ClientOperation {
        let write = WriteRequest {
            request: Some(name(sequence)),
            ..WriteRequest::of(Command::Txn(put(&Bytes::from_static(b"k"), value_of(1))))
        };
        ClientOperation {
            number: 1,
            client: 1,
            node: 1,
            invoked: 0,
            returned: Some(9),
            request: MemberRequest::Write(write),
            attempts: 2,
            fate,
        }
    }

    #[test]
    fn a_second_effect_is_found() {
        let first = execution(2, Some(name(1)), 1, false);
        assert!(check(&[first.clone(), execution(3, Some(name(1)), 1, true)], &[]).is_ok());
        assert!(check(&[first.clone(), execution(3, Some(name(1)), 1, false)], &[]).is_err());
        assert!(check(&[first, execution(3, Some(name(2)), 2, false)], &[]).is_ok());
        assert!(check(&[execution(2, None, 5, false), execution(3, None, 5, false)], &[]).is_err());
    }

    #[test]
    fn an_answer_that_is_not_the_outcome_is_found() {
        let log = [execution(2, Some(name(1)), 1, false)];
        let answered = |reply| [operation(1, SimulatedOutcome::Done(MemberReply::Written(reply)))];
        assert!(check(&log, &answered(reply(2, true))).is_ok());
        assert!(check(&log, &answered(reply(3, false))).is_err());
        assert!(check(&[], &answered(reply(2, false))).is_err(), "answered but never executed");
        let refused = [operation(1, SimulatedOutcome::Rejected(Rejection::KeyEmpty))];
        assert!(check(&log, &refused).is_err());
    }

    #[test]
    fn a_wrong_outcome_is_found() {
        let told = |outcome| {
            let request = OutcomeKey::Session { session: SessionId(7), sequence: 1 };
            let query = Query::Outcome { request };
            let answer = QueryReply::Outcome(outcome);
            let fate =
                SimulatedOutcome::Done(MemberReply::Answer { answer, revision: Revision(9), index: 9 });
            let request =
                MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
            [ClientOperation { request, ..operation(1, fate) }]
        };
        let log = [execution(2, Some(name(1)), 1, false)];
        assert!(check(&log, &told(Some(Ok(reply(2, false))))).is_ok());
        assert!(check(&log, &told(Some(Ok(reply(3, false))))).is_err());
        assert!(check(&log, &told(None)).is_err(), "executed and forgotten");
        assert!(check(&[], &told(None)).is_ok());
        assert!(check(&[], &told(Some(Ok(reply(2, false))))).is_err(), "never executed");
    }

    #[test]
    fn lost_and_repeated_elements_are_found() {
        assert!(check_appended(&[1, 2], &[2, 3, 1]).is_ok());
        assert!(check_appended(&[1, 2], &[1, 3]).is_err());
        assert!(check_appended(&[1], &[1, 3, 3]).is_err());
    }
}
