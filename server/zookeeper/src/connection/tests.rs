//! Tests of a connection, for results that real members give only under faults.

use super::*;
use crate::fuzzing::{attached, connecting, frame};
use oarlock_node::core::request::{MemberReply, WatchFrame, ZnodeChange, ZnodeEvent};
use oarlock_types::command::{QueryReply, ReplyBody};
use oarlock_types::tree::TreeReply;
use oarlock_types::tree::jute::JuteReader;
use oarlock_types::{CommandReply, Index, Rejection};

const SECOND: u64 = 1_000_000;
const PATH: &[u8] = b"\0\0\0\x02/a";

fn send(connection: &mut ZooKeeperClientConnection, opcodes: &[i32], now_us: u64) {
    for (xid, opcode) in (1..).zip(opcodes) {
        connection.receive(&mut frame(xid, *opcode, &[PATH, &[0; 4]]), now_us);
    }
}

/// Returns the tags of the next requests, each with its number if it is a write.
fn next(connection: &mut ZooKeeperClientConnection, now_us: u64) -> Vec<(u64, Option<u64>)> {
    let number = |request: &MemberRequest| match request {
        MemberRequest::Write(write) => write.request.map(|id| id.sequence),
        _ => None,
    };
    connection.next_requests(now_us).iter().map(|one| (one.tag, number(&one.request))).collect()
}

/// Returns the xid and the error code of each frame of the output.
fn output(connection: &mut ZooKeeperClientConnection, now_us: u64) -> Vec<(i32, i32)> {
    let mut frames = JuteReader::new(connection.take_output(now_us));
    let header = |frame| {
        let mut reader = JuteReader::new(frame);
        let xid = reader.int().unwrap();
        reader.long().unwrap();
        (xid, reader.int().unwrap())
    };
    std::iter::from_fn(|| frames.bytes().ok()).map(header).collect()
}

fn deleted() -> RequestResult {
    let body = ReplyBody::Tree(TreeReply::Deleted);
    Ok(MemberReply::Written(CommandReply {
        revision: Revision(6),
        index: Index(2),
        repeated: false,
        key_reused: false,
        body,
    }))
}

fn out_of_turn() -> RequestResult {
    Err(Rejection::StaleSequence { sequence: 0, acked_up_to: 0 }.into())
}

#[test]
fn a_read_waits_for_earlier_writes_and_a_write_for_earlier_reads() {
    let mut connection = attached();
    send(&mut connection, &[opcode::DELETE, opcode::DELETE, opcode::GET_DATA, opcode::DELETE], 0);
    assert_eq!(next(&mut connection, 0), [(3, Some(101)), (4, Some(102))]);
    connection.reply(3, deleted(), 0);
    assert_eq!(next(&mut connection, 0), []);
    connection.reply(4, deleted(), 0);
    assert_eq!(next(&mut connection, 0), [(5, None)]);
    connection.reply(5, Ok(MemberReply::Done), 0);
    assert_eq!(next(&mut connection, 0), [(6, Some(103))]);
    assert_eq!(output(&mut connection, 0), [(1, 0), (2, 0), (3, 0)]);
}

#[test]
fn writes_behind_a_refused_one_are_submitted_again() {
    let no_space = Refusal::NoSpace { member: "n1".into(), left_mib: 0, reserve_mib: 1 };
    for (refusal, again, replies) in [
        (Refusal::Busy { queue: "writes" }, vec![(6, Some(102)), (7, Some(103))], vec![(1, 0)]),
        (Rejection::of_memory(2, 1).into(), vec![(6, Some(102))], vec![(1, 0), (2, -1)]),
        (no_space, vec![(6, Some(102))], vec![(1, 0), (2, -1)]),
    ] {
        let mut connection = attached();
        send(&mut connection, &[opcode::DELETE; 3], 0);
        next(&mut connection, 0);
        connection.reply(4, Err(refusal), 0);
        connection.reply(3, deleted(), 0);
        assert_eq!(next(&mut connection, SECOND / 4), [], "the third write may still be in the log");
        connection.reply(5, out_of_turn(), SECOND / 4);
        assert_eq!(next(&mut connection, SECOND / 2), again);
        assert_eq!(output(&mut connection, SECOND / 2), replies);
    }
}

#[test]
fn an_unknown_outcome_ends_the_connection_without_a_reply() {
    let unknown = Err(Refusal::Unknown { after_ms: 1 });
    for results in
        [[unknown.clone(), deleted()], [Err(Refusal::NoLeader), unknown], [out_of_turn(), out_of_turn()]]
    {
        let mut connection = attached();
        send(&mut connection, &[opcode::DELETE; 2], 0);
        next(&mut connection, 0);
        (3..).zip(results).for_each(|(tag, result)| connection.reply(tag, result, 0));
        assert!(matches!(connection.end(), Some(ConnectionEnd::Refused(_))));
        assert_eq!((next(&mut connection, SECOND), output(&mut connection, SECOND)), (vec![], vec![]));
    }
}

#[test]
fn output_waits_for_a_recent_keep_alive() {
    let alive = || Ok(MemberReply::Alive { valid_for_ms: 6_000 });
    let mut connection = attached();
    send(&mut connection, &[opcode::PING], 3 * SECOND);
    assert_eq!(next(&mut connection, 3 * SECOND), [(KEEP_ALIVE_TAG, None)]);
    next(&mut connection, 3 * SECOND);
    let event = ZnodeEvent { change: ZnodeChange::Deleted, path: "/a".into(), revision: None };
    connection.frame(WatchFrame::Znode(event));
    assert_eq!(output(&mut connection, 3 * SECOND), []);
    connection.reply(KEEP_ALIVE_TAG, alive(), 6 * SECOND);
    assert_eq!(output(&mut connection, 6 * SECOND), [], "the confirmation took too long");
    assert_eq!(next(&mut connection, 6 * SECOND), [(KEEP_ALIVE_TAG, None)]);
    connection.reply(KEEP_ALIVE_TAG, alive(), 6 * SECOND);
    assert_eq!(output(&mut connection, 6 * SECOND), [(-2, 0), (-1, 0)]);
    assert_eq!(connection.wake_us(), 9 * SECOND, "a silent client's session is not kept alive");
    next(&mut connection, 9 * SECOND);
    assert_eq!(connection.end(), Some(&ConnectionEnd::Silent));
}

#[test]
fn a_late_ping_overtakes_writes_while_the_session_is_confirmed() {
    let mut connection = attached();
    send(&mut connection, &[opcode::DELETE, opcode::GET_DATA, opcode::PING], SECOND / 2);
    assert_eq!(next(&mut connection, SECOND / 2), [(3, Some(101))]);
    assert_eq!(next(&mut connection, SECOND), [(KEEP_ALIVE_TAG, None)]);
    next(&mut connection, SECOND);
    assert_eq!(output(&mut connection, SECOND), []);

    let due_us = connection.wake_us();
    assert_eq!(due_us, 3 * SECOND / 2);
    next(&mut connection, due_us);
    assert_eq!(connection.take_output(due_us), frame(-2, 0, &[&[0; 8]]), "the client has seen no zxid");

    send(&mut connection, &[opcode::PING], due_us);
    next(&mut connection, 3 * SECOND);
    assert_eq!(output(&mut connection, 3 * SECOND), [], "no keep-alive is confirmed");
    connection.reply(KEEP_ALIVE_TAG, Ok(MemberReply::Alive { valid_for_ms: 6_000 }), 3 * SECOND);
    connection.reply(3, deleted(), 3 * SECOND);
    assert_eq!(output(&mut connection, 3 * SECOND), [(-2, 0), (1, 0)]);
}

#[test]
fn a_busy_client_is_disconnected_before_its_session_can_expire() {
    // The timeout is 6 s. The member answers the keep-alive never, or always with "busy".
    for is_busy in [false, true] {
        let mut connection = attached();
        let mut now_us = 0;
        while connection.end().is_none() && now_us < 6 * SECOND {
            now_us = connection.wake_us().min(now_us + SECOND / 10);
            send(&mut connection, &[opcode::PING], now_us);
            if next(&mut connection, now_us) == [(KEEP_ALIVE_TAG, None)] && is_busy {
                connection.reply(KEEP_ALIVE_TAG, Err(Refusal::Busy { queue: "reads" }), now_us);
            }
        }
        assert_eq!(connection.end(), Some(&ConnectionEnd::Unconfirmed));
        assert!((4 * SECOND..5 * SECOND).contains(&now_us), "{now_us}");
    }
}

#[test]
fn a_client_that_has_seen_more_than_the_cluster_gets_no_session() {
    for (revision, is_refused) in [(8, true), (9, false)] {
        let mut connection = connecting(9, 0);
        assert!(matches!(connection.next_requests(0)[0].request, MemberRequest::Read { .. }));
        let answer = QueryReply::Conditions(Default::default());
        connection.reply(1, Ok(MemberReply::Answer { answer, revision: Revision(revision), index: 1 }), 0);
        assert_eq!(connection.next_requests(0).is_empty(), is_refused);
        assert_eq!(connection.end().is_some(), is_refused);
    }
}

#[test]
fn a_client_that_floods_is_not_read_any_further() {
    let mut connection = attached();
    let mut input: BytesMut =
        (0..2_000).flat_map(|xid| frame(xid, opcode::DELETE, &[PATH, &[0; 4]])).collect();
    let bytes = input.len();
    connection.receive(&mut input, 0);
    assert_eq!(
        (input.len(), next(&mut connection, 0).len(), connection.wants_input()),
        (bytes / 2, 1_000, false)
    );
}
