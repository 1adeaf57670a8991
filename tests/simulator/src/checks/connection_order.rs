//! Checks that writes of one connection enter the log in the order in which they were sent, even if they were forwarded
//! or the leader changed meanwhile.
//!
//! ZooKeeper once reordered the requests of a session while it committed them.

use super::exactly_once::Execution;
use super::{Checked, Violation};
use std::collections::BTreeMap;

/// Judges the writes of a session that were sent once over one connection, in the order of their sequence numbers. Some
/// writes may be missing in the log.
///
/// # Errors
/// If a write was executed before an earlier one.
pub fn check(session: u64, executions: &[Execution]) -> Checked {
    let mut seen: BTreeMap<u64, u64> = BTreeMap::new();
    for execution in executions {
        let Some(name) = execution.proposal.request.filter(|name| name.session.get() == session) else {
            continue;
        };
        if let Some((later, at)) = seen.range(name.sequence + 1..).next() {
            let what = format!(
                "write {} of session {session} was executed at index {}, after write {later} at index {at}",
                name.sequence, execution.index
            );
            return Err(Violation::new("connection_order", what));
        }
        seen.insert(name.sequence, execution.index);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::command::ReplyBody;
    use oarlock_types::{
        Caller, Command, CommandReply, Index, Proposal, ProposalId, RequestId, Revision, SessionId,
    };

    fn execution(index: u64, sequence: u64) -> Execution {
        let request = Some(RequestId { session: SessionId(7), sequence, acked_up_to: 0 });
        let proposal = Proposal {
            id: ProposalId::default(),
            request,
            idempotency: None,
            guards: Vec::new(),
            caller: Caller::Anonymous,
            command: Command::Txn(Default::default()),
        };
        let (revision, body) = (Revision(index), ReplyBody::Done);
        let outcome =
            Ok(CommandReply { revision, index: Index(index), repeated: false, key_reused: false, body });
        Execution { index, proposal, outcome }
    }

    #[test]
    fn a_write_that_was_overtaken_is_found() {
        let in_order = [execution(2, 1), execution(3, 2), execution(4, 4)];
        assert!(check(7, &in_order).is_ok(), "one is missing, none was overtaken");
        let overtaken = [execution(2, 1), execution(3, 3), execution(4, 2)];
        assert!(check(7, &overtaken).is_err());
        assert!(check(8, &overtaken).is_ok(), "of another session");
    }
}
