//! Checks that a running member answers every request once, and before the request's timeout: with an outcome or a
//! refusal.
//!
//! Clients repeat requests that take too long, which hides lost requests. So this check compares the inputs of a
//! member's core with its outputs, whether or not the client is still connected. Only reads may be dropped with their
//! connection.

use super::{Checked, Violation};
use oarlock_node::core::request::MemberRequest;
use std::collections::BTreeMap;

/// Microseconds for which a member has been awake since its start, on its own clock. A process that is paused, or gets
/// no ticks, does not know that time passes.
pub type AwakeTime = u64;

/// Requests that running members have not answered yet.
#[derive(Debug, Default)]
pub struct AnsweredInTime {
    members: BTreeMap<u64, LiveProcess>,
}

#[derive(Debug, Default)]
struct LiveProcess {
    awake: AwakeTime,
    /// Unanswered requests by connection and tag.
    open: BTreeMap<(u64, u64), OpenRequest>,
}

#[derive(Debug)]
struct OpenRequest {
    what: MemberRequest,
    asked: AwakeTime,
    due: AwakeTime,
}

impl AnsweredInTime {
    /// Records that a member starts. Requests to its earlier process no longer count.
    pub fn started(&mut self, node: u64) {
        self.members.insert(node, LiveProcess::default());
    }

    /// Records that a member runs a round, and for how long it has been awake.
    pub fn acts(&mut self, node: u64, awake: AwakeTime) {
        self.members.entry(node).or_default().awake = awake;
    }

    /// Records a request that the member must answer within this time.
    pub fn asked(&mut self, node: u64, conn: u64, tag: u64, what: MemberRequest, within: AwakeTime) {
        let running = self.members.entry(node).or_default();
        let (asked, due) = (running.awake, running.awake.saturating_add(within));
        running.open.insert((conn, tag), OpenRequest { what, asked, due });
    }

    /// Records that a member has learned of the end of a connection. Reads of this connection need no answer.
    pub fn gone(&mut self, node: u64, conn: u64) {
        let running = self.members.entry(node).or_default();
        let open = running.open.range_mut((conn, 0)..=(conn, u64::MAX));
        open.filter(|(_, open)| matches!(open.what, MemberRequest::Read { .. } | MemberRequest::Znodes(_)))
            .for_each(|(_, read)| read.due = AwakeTime::MAX);
    }

    /// Records an answer.
    pub fn answered(&mut self, node: u64, conn: u64, tag: u64) -> Checked {
        let running = self.members.entry(node).or_default();
        match running.open.remove(&(conn, tag)) {
            Some(_) => Ok(()),
            None => {
                let what = format!("member {node} answers {conn}.{tag}, and nobody waits for that");
                Err(Violation::new("answered_in_time", what))
            }
        }
    }

    /// Checks that no answer is overdue when a member has finished its round.
    pub fn rests(&mut self, node: u64) -> Checked {
        let running = self.members.entry(node).or_default();
        let awake = running.awake;
        let Some(((conn, tag), late)) = running.open.iter().find(|(_, open)| open.due < awake) else {
            return Ok(());
        };
        let waited_ms = (awake - late.asked) / 1000;
        let what = format!("member {node} has not answered {conn}.{tag} for {waited_ms} ms: {:?}", late.what);
        Err(Violation::new("answered_in_time", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_node::core::request::{Consistency, WriteRequest};
    use oarlock_types::{Command, Query, SessionId};

    fn rests_at(check: &mut AnsweredInTime, awake: AwakeTime) -> Checked {
        check.acts(1, awake);
        check.rests(1)
    }

    #[test]
    fn a_request_without_an_answer_is_found() {
        let mut check = AnsweredInTime::default();
        check.started(1);
        assert!(rests_at(&mut check, 50).is_ok());
        check.asked(1, 7, 1, MemberRequest::Status, 100);
        check.asked(1, 7, 2, MemberRequest::Status, 100);
        assert!(rests_at(&mut check, 100).is_ok());
        assert!(check.answered(1, 7, 1).is_ok());
        assert!(rests_at(&mut check, 150).is_ok(), "the last moment");
        let violation = rests_at(&mut check, 151).expect_err("the second is overdue");
        assert!(violation.what.contains("7.2"), "{violation}");
        check.started(1);
        assert!(rests_at(&mut check, 1_000).is_ok(), "nobody waits for a process that is gone");
    }

    #[test]
    fn a_read_may_end_with_its_connection_and_a_write_may_not() {
        let query = Query::Sessions { after: SessionId(0), limit: 1 };
        let read = MemberRequest::Read { query, consistency: Consistency::Serializable, timeout_ms: 0 };
        let mut check = AnsweredInTime::default();
        check.asked(1, 7, 1, read.clone(), 100);
        check.asked(1, 8, 1, read, 200);
        check.gone(1, 7);
        assert!(rests_at(&mut check, 150).is_ok());
        assert!(check.answered(1, 7, 1).is_ok(), "it may come all the same");
        assert!(rests_at(&mut check, 250).is_err(), "the other connection is there");
        check.started(1);
        check.asked(
            1,
            7,
            1,
            MemberRequest::Write(WriteRequest::of(Command::CloseSession { session: SessionId(1) })),
            100,
        );
        check.gone(1, 7);
        assert!(rests_at(&mut check, 400).is_err());
    }

    #[test]
    fn a_second_answer_is_found() {
        let mut check = AnsweredInTime::default();
        check.asked(1, 7, 1, MemberRequest::Status, AwakeTime::MAX);
        assert!(rests_at(&mut check, 1 << 60).is_ok(), "some have no timeout");
        assert!(check.answered(1, 7, 1).is_ok());
        assert!(check.answered(1, 7, 1).is_err());
        assert!(check.answered(2, 7, 1).is_err());
    }
}
