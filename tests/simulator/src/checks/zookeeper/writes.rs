//! Checks that the writes of a ZooKeeper session take effect in the order in which they were sent, that none does so
//! without the earlier ones of its connection, and that none does so after the client has reconnected.
//!
//! Every write has its number in its data. A write that the tree rejects counts as executed.

use crate::checks::exactly_once::Execution;
use crate::checks::{Checked, Violation};
use oarlock_types::tree::{CreateZnode, TreeOp, ZooKeeperOp};
use oarlock_types::{Command, Rejection};
use std::collections::{BTreeMap, BTreeSet};

/// A write that a client has sent. Its number is its position among all of them.
#[derive(Clone, Copy, Debug, Default)]
pub struct SentWrite {
    /// The session.
    pub session: u64,
    /// The connection. Later ones have higher numbers.
    pub conn: u64,
    /// The member has refused the write for lack of space, so later writes may take effect without it.
    pub may_fail: bool,
    /// The client was told that the write has failed without reaching the tree.
    pub has_failed: bool,
}

/// A handshake that a client has completed.
#[derive(Clone, Copy, Debug)]
pub struct Handshake {
    /// The session.
    pub session: u64,
    /// The new connection.
    pub conn: u64,
    /// Revision at which the session was attached to the connection.
    pub revision: u64,
}

/// Returns the number of a client's write.
pub fn number_of(command: &Command) -> Option<usize> {
    let Command::ZooKeeper(ZooKeeperOp::Write { op, .. }) = command else { return None };
    let first = if let TreeOp::Multi(ops) = op { ops.first()? } else { op };
    let (TreeOp::Create(CreateZnode { data, .. }) | TreeOp::SetData { data, .. }) = first else {
        return None;
    };
    std::str::from_utf8(data).ok()?.parse().ok()
}

/// Returns the number and the error code of a write that has reached the tree.
fn executed(execution: &Execution) -> Option<(usize, i32)> {
    let code = match &execution.outcome {
        Ok(_) => 0,
        Err(Rejection::Tree(rejection)) => rejection.code(),
        Err(_) => return None,
    };
    Some((number_of(&execution.proposal.command)?, code))
}

/// Checks that the log gave a write this error code. Returns the revision after the write.
pub fn check_answer(executions: &[Execution], number: usize, code: i32) -> Result<u64, Violation> {
    let Some(position) = executions.iter().rposition(|one| executed(one) == Some((number, code))) else {
        return Err(wrong(format!("write {number} was answered with {code}, which the log did not give it")));
    };
    // A rejection has no revision, and a remembered outcome has an old one.
    let mut replies = executions[..=position].iter().filter_map(|one| one.outcome.as_ref().ok());
    Ok(replies.rfind(|reply| !reply.repeated).map_or(0, |reply| reply.revision.get()))
}

/// Judges all writes by the committed log.
pub fn check(writes: &[SentWrite], handshakes: &[Handshake], executions: &[Execution]) -> Checked {
    let revision = |execution: &Execution| execution.outcome.as_ref().ok().map(|reply| reply.revision.get());
    let order = executions.iter().filter_map(|execution| Some((executed(execution)?.0, revision(execution))));
    check_order(writes, handshakes, order)
}

/// Judges the executed writes: their numbers in the order of the log, each with its revision if it changed the tree.
fn check_order(
    writes: &[SentWrite],
    handshakes: &[Handshake],
    order: impl Iterator<Item = (usize, Option<u64>)>,
) -> Checked {
    let mut last_of_session = BTreeMap::new();
    let mut done = BTreeSet::new();
    for (number, revision) in order {
        let write = writes[number];
        if write.has_failed {
            return Err(wrong(format!(
                "write {number} was executed, and its client was told that it failed"
            )));
        }
        if let Some(last) = last_of_session.insert(write.session, number).filter(|last| *last >= number) {
            return Err(wrong(format!("write {number} {write:?} was executed after write {last}")));
        }
        let is_needed = |earlier: &SentWrite| earlier.conn == write.conn && !earlier.may_fail;
        if let Some(earlier) = writes[..number].iter().rposition(is_needed)
            && !done.contains(&earlier)
        {
            return Err(wrong(format!("write {number} {write:?} was executed without write {earlier}")));
        }
        let is_fence = |later: &&Handshake| {
            later.session == write.session && later.conn > write.conn && revision > Some(later.revision)
        };
        if let Some(later) = handshakes.iter().find(is_fence) {
            return Err(wrong(format!(
                "write {number} {write:?} made revision {revision:?}, after {later:?}"
            )));
        }
        done.insert(number);
    }
    Ok(())
}

fn wrong(what: String) -> Violation {
    Violation::new("zookeeper_writes", what)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges writes that make the revisions from 2 on. Writes 0 and 1 use the first connection, and write 2 the second,
    /// which begins at revision 3.
    fn judge(first: SentWrite, order: &[usize]) -> Checked {
        let of = |conn| SentWrite { conn, ..SentWrite::default() };
        let handshake = Handshake { session: 0, conn: 1, revision: 3 };
        check_order(&[first, of(0), of(1)], &[handshake], order.iter().copied().zip((2..).map(Some)))
    }

    #[test]
    fn only_a_prefix_of_each_connection_may_take_effect() {
        let plain = SentWrite::default();
        for order in [&[0, 1, 2][..], &[0, 2], &[2]] {
            assert_eq!(judge(plain, order), Ok(()));
        }
        for order in [&[1][..], &[0, 0], &[2, 0]] {
            assert!(judge(plain, order).is_err(), "{order:?}");
        }
        let failed = SentWrite { may_fail: true, has_failed: true, ..plain };
        assert!(judge(failed, &[1]).is_ok() && judge(failed, &[0]).is_err());
    }

    #[test]
    fn a_write_after_a_reconnect_is_found() {
        let handshake = [Handshake { session: 0, conn: 1, revision: 3 }];
        let at =
            |revision| check_order(&[SentWrite::default()], &handshake, [(0, Some(revision))].into_iter());
        assert!(at(3).is_ok() && at(4).is_err());
    }
}
