//! Tests of the order of writes and messages, and of refused calls. The golden scripts in
//! `server/node/scripts/replica` cover the rest.

use super::testing::{MemoryLog, learner, put};
use super::*;
use crate::core::log_format::{MembershipProposal, encode_batch, encode_membership};
use crate::storage::{LogStore, StorageError};
use bytes::Bytes;
use oarlock_types::{EntryBody, EntryStamp, MemberId};
use prost_raft::Message as _;
use raft::eraftpb::{
    ConfChange, ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, HardState,
    Message, MessageType,
};
use slog::{Discard, Logger, o};

pub(super) fn logger() -> Logger {
    Logger::root(Discard, o!())
}

pub(super) fn options(voters: &[u64]) -> ReplicaOptions {
    let voters: Vec<MemberId> = voters.iter().copied().map(MemberId).collect();
    ReplicaOptions { applied: 1, conf_state: conf::initial(&voters, &[]), ..ReplicaOptions::of(MemberId(1)) }
}

pub(super) fn start(voters: &[u64], log: &MemoryLog) -> Replica {
    Replica::new(options(voters), Box::new(log.clone()), logger()).expect("the log is in order")
}

/// Runs the replica until no work is left. Drops the messages that it sends. Returns the entries that it hands out.
pub(super) fn settle(replica: &mut Replica) -> Vec<oarlock_types::LogEntry> {
    let mut entries = Vec::new();
    loop {
        if let Some(ready) = replica.ready().expect("entries are readable") {
            entries.extend(ready.committed);
            if let Some(last) = entries.last() {
                replica.applied_to(last.index.get());
            }
        } else if sync(replica).is_none() {
            return entries;
        }
    }
}

/// Runs the next sync, if one is needed. Returns the messages that had waited for it.
pub(super) fn sync(replica: &mut Replica) -> Option<Vec<(MemberId, Bytes)>> {
    let done = replica.begin_sync()?.run().expect("the log takes everything");
    Some(replica.synced(done))
}

/// A leader that is the only voter.
fn lone_leader(log: &MemoryLog) -> Replica {
    let mut replica = start(&[1], log);
    replica.campaign();
    settle(&mut replica);
    replica
}

/// A leader in a cluster of two. The test plays the other member.
pub(super) fn leader_of_two(log: &MemoryLog) -> Replica {
    let mut replica = start(&[1, 2], log);
    replica.campaign();
    settle(&mut replica);
    for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        replica.step(message(kind, 2)).expect("the vote is well-formed");
        settle(&mut replica);
    }
    assert_eq!(replica.leadership().role, RaftRole::Leader);
    replica
}

pub(super) fn message(kind: MessageType, term: u64) -> Bytes {
    let mut message = Message { from: 2, to: 1, term, ..Message::default() };
    message.set_msg_type(kind);
    message.encode_to_vec().into()
}

pub(super) fn entry(index: u64, kind: EntryType, data: Vec<u8>) -> Entry {
    let mut entry = Entry { index, term: 2, data, ..Entry::default() };
    entry.set_entry_type(kind);
    entry
}

/// A log in which all `entries` are committed.
pub(super) fn log_of(entries: &[Entry]) -> MemoryLog {
    let mut log = MemoryLog::new((1, 1));
    let hard_state = HardState { term: 2, commit: 1 + entries.len() as u64, ..HardState::default() };
    log.append(entries, Some(&hard_state)).and_then(|()| log.sync()).expect("memory takes everything");
    log
}

/// Acknowledges every entry up to `index` for the other member.
pub(super) fn acknowledge(replica: &mut Replica, index: u64) {
    let mut reply = Message { from: 2, to: 1, term: 2, index, ..Message::default() };
    reply.set_msg_type(MessageType::MsgAppendResponse);
    replica.step(reply.encode_to_vec().into()).expect("the answer is well-formed");
}

#[test]
fn a_leader_sends_while_its_disk_works_and_commits_after() {
    let log = MemoryLog::new((1, 1));
    let mut replica = leader_of_two(&log);
    acknowledge(&mut replica, log.last_index());
    settle(&mut replica);
    replica.propose(EntryStamp::single(0), vec![put("a")]).expect("it leads");
    let ready = replica.ready().expect("entries are readable").expect("there is an entry");
    assert!(ready.send.iter().any(|(to, _)| *to == MemberId(2)), "the entry leaves at once");
    let job = replica.begin_sync().expect("there is an entry to make durable");
    acknowledge(&mut replica, log.last_index());
    let early = replica.ready().expect("entries are readable").map(|ready| ready.committed);
    assert!(early.is_none_or(|committed| committed.is_empty()), "the own disk is not done");
    let promises = replica.synced(job.run().expect("the log takes everything"));
    assert!(promises.is_empty(), "a leader promises nothing to anybody");
    assert_eq!(settle(&mut replica).len(), 1);
}

#[test]
fn commit_notices_get_no_needless_reply() {
    let log = MemoryLog::new((1, 1));
    let mut leader = leader_of_two(&log);
    acknowledge(&mut leader, log.last_index());
    leader.announce_commit();
    let ready = leader.ready().expect("entries are readable").expect("there is something to tell");
    let [(MemberId(2), note)] = &ready.send[..] else { panic!("unexpected {ready:?}") };
    let note = Message::decode(note.clone()).expect("it is well-formed");
    assert_eq!((note.entries.len(), note.commit), (0, log.last_index()));
    // The same notice goes to a follower that has the entry, to one that lacks it, and to one that knows a later
    // leader.
    let held = || vec![entry(2, EntryType::EntryNormal, Vec::new())];
    for (held, term, answers) in [(held(), 2, 0), (Vec::new(), 2, 1), (held(), 3, 1)] {
        let mut log = MemoryLog::new((1, 1));
        let hard_state = HardState { term, commit: 1, ..HardState::default() };
        log.append(&held, Some(&hard_state)).and_then(|()| log.sync()).expect("memory takes everything");
        let mut follower = start(&[1, 2], &log);
        let note = Message { from: 2, to: 1, ..note.clone() };
        follower.step(note.encode_to_vec().into()).expect("it is well-formed");
        let sent = follower.ready().expect("entries are readable").map_or(0, |ready| ready.send.len());
        let promised = sync(&mut follower).map_or(0, |promises| promises.len());
        assert_eq!(sent + promised, answers);
    }
}

#[test]
fn writes_during_a_sync_wait_for_the_next_one() {
    let log = MemoryLog::new((1, 1));
    let mut replica = start(&[1, 2], &log);
    let append = |index: u64| {
        let entries = vec![entry(index, EntryType::EntryNormal, Vec::new())];
        let log_term = if index == 2 { 1 } else { 2 };
        let mut message =
            Message { from: 2, to: 1, term: 2, index: index - 1, log_term, entries, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppend);
        Bytes::from(message.encode_to_vec())
    };
    let write = |replica: &mut Replica, index| {
        replica.step(append(index)).expect("the message is well-formed");
        let ready = replica.ready().expect("entries are readable").expect("there is an entry to write");
        assert!(ready.send.is_empty(), "nothing is acknowledged before it is durable");
    };
    write(&mut replica, 2);
    let first = replica.begin_sync().expect("there is something to sync");
    write(&mut replica, 3);
    assert!(replica.begin_sync().is_none(), "one is under way");
    assert_eq!(replica.synced(first.run().expect("the log takes everything")).len(), 1);
    assert_eq!(sync(&mut replica).map(|promises| promises.len()), Some(1));
    assert_eq!(sync(&mut replica), None);
}

#[test]
fn a_heartbeat_is_answered_while_the_disk_works() {
    let mut replica = start(&[1, 2], &MemoryLog::new((1, 1)));
    replica.step(message(MessageType::MsgHeartbeat, 5)).expect("the message is well-formed");
    let ready = replica.ready().expect("entries are readable").expect("there is a term to write");
    assert!(ready.send.is_empty(), "the term is not durable");
    assert_eq!(sync(&mut replica).map(|promises| promises.len()), Some(1));
    let entries = vec![Entry { index: 2, term: 5, ..Entry::default() }];
    let mut append =
        Message { from: 2, to: 1, term: 5, index: 1, log_term: 1, entries, ..Message::default() };
    append.set_msg_type(MessageType::MsgAppend);
    replica.step(append.encode_to_vec().into()).expect("the message is well-formed");
    replica.step(message(MessageType::MsgHeartbeat, 5)).expect("the message is well-formed");
    let ready = replica.ready().expect("entries are readable").expect("there is an entry to write");
    assert_eq!(ready.send.len(), 1, "the heartbeat's answer, and not the entry's");
}

#[test]
fn a_vote_is_promised_only_after_it_is_written() {
    let log = MemoryLog::new((1, 1));
    let mut replica = start(&[1, 2], &log);
    let mut request = Message { from: 2, to: 1, term: 5, index: 9, log_term: 4, ..Message::default() };
    request.set_msg_type(MessageType::MsgRequestVote);
    replica.step(request.encode_to_vec().into()).expect("the request is well-formed");
    let ready = replica.ready().expect("entries are readable").expect("there is a vote to write");
    assert!(ready.send.is_empty());
    assert_eq!((log.hard_state().term, log.hard_state().vote), (5, 2));
    assert_eq!(sync(&mut replica).map(|promises| promises.len()), Some(1));
}

#[test]
fn a_round_syncs_once_and_a_mere_commit_not_at_all() {
    let log = MemoryLog::new((1, 1));
    let mut replica = leader_of_two(&log);
    replica.propose(EntryStamp::single(0), vec![put("a"), put("b")]).expect("it leads");
    let before = log.syncs();
    settle(&mut replica);
    assert_eq!(log.syncs(), before + 1, "one sync for the whole batch");
    acknowledge(&mut replica, log.last_index());
    let entries = settle(&mut replica);
    assert_eq!(entries.len(), 2, "the leader's first entry and the batch");
    assert_eq!(log.syncs(), before + 1, "the commit index can be found out again");
}

#[test]
fn the_only_voter_waits_for_its_disk_before_it_leads() {
    let conf_state = conf::initial(&[MemberId(1)], &[]);
    let options = ReplicaOptions { applied: 1, conf_state, ..ReplicaOptions::of(MemberId(1)) };
    let mut replica =
        Replica::new(options, Box::new(MemoryLog::new((1, 1))), logger()).expect("the log is in order");
    // A leader that has just left the cluster sends its last entry and calls for an election.
    let entries = vec![Entry { index: 2, term: 5, ..Entry::default() }];
    let mut append =
        Message { from: 2, to: 1, term: 5, index: 1, log_term: 1, entries, ..Message::default() };
    append.set_msg_type(MessageType::MsgAppend);
    replica.step(append.encode_to_vec().into()).expect("the message is well-formed");
    let _written = replica.ready().expect("entries are readable");
    replica.step(message(MessageType::MsgTimeoutNow, 5)).expect("the message is well-formed");
    replica.campaign();
    assert_eq!(replica.leadership().role, RaftRole::Follower);
    settle(&mut replica);
    replica.campaign();
    assert_eq!(replica.leadership().role, RaftRole::Leader);
}

#[test]
fn applied_entries_may_be_reported_at_any_time() {
    let log = MemoryLog::new((1, 1));
    let mut replica = lone_leader(&log);
    replica.propose(EntryStamp::single(0), vec![put("a")]).expect("it leads");
    let _written = replica.ready().expect("entries are readable").expect("there is an entry to write");
    replica.applied_to(2);
    assert_eq!(replica.log_status().applied, 2);
    assert_eq!(settle(&mut replica).len(), 1);
}

fn misdirected(from: u64, to: u64) -> StepError {
    StepError::Misdirected { from: MemberId(from), to: MemberId(to), node: MemberId(1) }
}

#[test]
fn messages_that_are_not_for_us_are_refused() {
    let mut replica = start(&[1, 2], &MemoryLog::new((1, 1)));
    let refusal = |replica: &mut Replica, message: Message| {
        replica.step(message.encode_to_vec().into()).expect_err("the message is not for us")
    };
    assert!(matches!(replica.step(Bytes::from_static(b"\xff\xff")), Err(StepError::Malformed(_))));
    let other = Message { from: 2, to: 3, ..Message::default() };
    assert_eq!(refusal(&mut replica, other), misdirected(2, 3));
    let own = Message { from: 1, to: 1, ..Message::default() };
    assert_eq!(refusal(&mut replica, own), misdirected(1, 1));
    for kind in [
        MessageType::MsgHup,
        MessageType::MsgPropose,
        MessageType::MsgReadIndex,
        MessageType::MsgTransferLeader,
    ] {
        assert_eq!(replica.step(message(kind, 1)), Err(StepError::Forbidden { kind: kind as i32 }));
    }
    assert_eq!(replica.step(message(MessageType::MsgSnapshot, 1)), Err(StepError::NotStaged));
    assert!(replica.step_staged(message(MessageType::MsgHeartbeat, 1)).is_err());
    let entries = vec![entry(5, EntryType::EntryNormal, Vec::new())];
    let mut gap = Message { from: 2, to: 1, term: 2, index: 1, log_term: 1, entries, ..Message::default() };
    gap.set_msg_type(MessageType::MsgAppend);
    assert!(matches!(refusal(&mut replica, gap), StepError::Malformed(_)));
}

#[test]
fn messages_with_impossible_numbers_are_dropped() {
    let entries = |terms: &[u64]| -> Vec<Entry> {
        (2..).zip(terms).map(|(index, &term)| Entry { index, term, ..Entry::default() }).collect()
    };
    let unknown = Entry { index: 2, term: 3, entry_type: 300, ..Entry::default() };
    let of_kind = |kind| Message::decode(message(kind, 3)).expect("the message is well-formed");
    let append = || Message { index: 1, log_term: 1, ..of_kind(MessageType::MsgAppend) };
    for (name, impossible) in [
        ("no term", Message { term: 0, commit: 9, ..of_kind(MessageType::MsgHeartbeat) }),
        ("the last term", Message { term: u64::MAX, ..append() }),
        ("the last index", Message { index: u64::MAX, ..append() }),
        ("the last hint", Message { reject_hint: u64::MAX, ..of_kind(MessageType::MsgAppendResponse) }),
        ("after an entry without a term", Message { index: 9, log_term: 0, commit: 9, ..append() }),
        ("an entry without a term", Message { entries: entries(&[0]), ..append() }),
        ("falling terms", Message { entries: entries(&[3, 2]), ..append() }),
        ("an entry of a later term", Message { entries: entries(&[4]), ..append() }),
        ("an entry of an unknown type", Message { entries: vec![unknown], ..append() }),
    ] {
        let mut replica = start(&[1, 2], &MemoryLog::new((1, 1)));
        let stepped = replica.step(impossible.encode_to_vec().into());
        assert!(matches!(stepped, Err(StepError::Malformed(_))), "{name}: {stepped:?}");
    }
}

#[test]
fn a_change_of_an_unknown_type_is_unreadable() {
    let changes = vec![ConfChangeSingle { change_type: 9, node_id: 2 }];
    for (kind, data) in [
        (EntryType::EntryConfChange, ConfChange { change_type: 9, ..ConfChange::default() }.encode_to_vec()),
        (EntryType::EntryConfChangeV2, ConfChangeV2 { changes, ..ConfChangeV2::default() }.encode_to_vec()),
        (
            EntryType::EntryConfChangeV2,
            ConfChangeV2 { transition: 9, ..ConfChangeV2::default() }.encode_to_vec(),
        ),
    ] {
        let decoded = decode_entry(entry(2, kind, data), &options(&[1]).conf_state);
        assert!(matches!(decoded, Err(StorageError::Unreadable { index: 2, .. })), "{decoded:?}");
    }
}

#[test]
fn refused_proposals_come_back() {
    let mut follower = start(&[1, 2], &MemoryLog::new((1, 1)));
    let (back, reason) = follower.propose(EntryStamp::single(0), vec![put("a")]).expect_err("it follows");
    assert_eq!((back, reason), (vec![put("a")], NotProposed::NotLeader { leader: None }));

    let log = MemoryLog::new((1, 1));
    let mut leader = leader_of_two(&log);
    let large = put(&"x".repeat(options::ENTRY_BYTES_MAX));
    assert!(matches!(
        leader.propose(EntryStamp::single(0), vec![large]),
        Err((_, NotProposed::TooLarge { .. }))
    ));
    let mebibyte = put(&"x".repeat(1 << 20));
    let refused = (0..200).find_map(|_| leader.propose(EntryStamp::single(0), vec![mebibyte.clone()]).err());
    assert_eq!(refused.map(|(_, reason)| reason), Some(NotProposed::Full));
}

#[test]
fn reads_are_bounded() {
    let log = MemoryLog::new((1, 1));
    let mut replica = leader_of_two(&log);
    acknowledge(&mut replica, 2);
    settle(&mut replica);
    for context in 0..options::PENDING_READS_MAX as u64 {
        replica.read_index(context).expect("there is room");
    }
    assert_eq!(replica.read_index(9999), Err(ReadRefused::TooMany));
}

#[test]
fn a_follower_that_is_behind_is_sent_a_part_in_each_round() {
    const PART: usize = 256 << 10;
    let log = MemoryLog::new((1, 1));
    let mut replica = leader_of_two(&log);
    for _ in 0..20 {
        replica.propose(EntryStamp::single(0), vec![put(&"x".repeat(100 << 10))]).expect("it leads");
        settle(&mut replica);
    }
    acknowledge(&mut replica, 2);
    let (mut rounds, mut sent) = (0, 0);
    while let Some(Ready { send, .. }) = replica.ready().expect("entries are readable") {
        let bytes: usize = send.iter().map(|(_, message)| message.len()).sum();
        // The limit applies to the entries read when the response came and to those read in this round. Each part may
        // exceed it by one entry.
        assert!(bytes < 2 * (PART + (100 << 10)), "one round sends {bytes} bytes");
        (rounds, sent) = (rounds + 1, sent + bytes);
    }
    assert!(rounds >= 5 && sent > 20 * (100 << 10), "{sent} bytes in {rounds} rounds");
}

#[test]
fn logs_that_do_not_fit_the_state_are_refused() {
    let refusal = |log: &MemoryLog, applied| {
        let options = ReplicaOptions { applied, ..options(&[1]) };
        Replica::new(options, Box::new(log.clone()), logger()).err().expect("the log does not fit")
    };
    let log = log_of(&[entry(2, EntryType::EntryNormal, Vec::new())]);
    assert!(matches!(refusal(&log, 3), ReplicaStartError::LogLost { applied: 3, last: 2 }));
    assert!(matches!(refusal(&MemoryLog::new((5, 1)), 3), ReplicaStartError::Gap { applied: 3, first: 6 }));
    log.lose_after(1);
    assert!(matches!(refusal(&log, 1), ReplicaStartError::Inconsistent { .. }));
}

#[test]
fn the_kind_of_an_entry_comes_before_its_data() {
    let mut add = ConfChange { node_id: 7, ..ConfChange::default() };
    add.set_change_type(ConfChangeType::AddLearnerNode);
    add.set_context(
        encode_membership(&MembershipProposal { put: vec![learner(7)], ..MembershipProposal::default() })
            .into(),
    );
    let log = log_of(&[
        entry(2, EntryType::EntryNormal, Vec::new()),
        entry(3, EntryType::EntryConfChangeV2, Vec::new()),
        entry(4, EntryType::EntryConfChange, add.encode_to_vec()),
        entry(5, EntryType::EntryNormal, encode_batch(EntryStamp::single(42), &[put("a")]).into()),
    ]);
    let bodies: Vec<EntryBody> = settle(&mut start(&[1], &log)).into_iter().map(|entry| entry.body).collect();
    let [
        EntryBody::Empty,
        EntryBody::Empty,
        EntryBody::Membership(change),
        EntryBody::Proposals { stamp: EntryStamp { log_ms: 42, wall_ms: None }, proposals },
    ] = bodies.as_slice()
    else {
        panic!("unexpected {bodies:?}");
    };
    assert_eq!(change.put, [learner(7)]);
    assert_eq!(change.conf_state, conf::initial(&[MemberId(1)], &[MemberId(7)]));
    assert_eq!(proposals.as_slice(), [put("a")]);
}

#[test]
fn an_entry_of_a_later_version_stops_the_member() {
    let log = log_of(&[entry(2, EntryType::EntryNormal, b"\xff\xff".to_vec())]);
    let error = start(&[1], &log).ready().expect_err("the entry cannot be read");
    assert!(matches!(error, StorageError::Unreadable { index: 2, .. }), "{error}");
}

#[test]
fn a_leader_leaves_a_stuck_joint_configuration() {
    let joint = ConfState { voters: vec![1], voters_outgoing: vec![1], ..ConfState::default() };
    let options = ReplicaOptions { conf_state: conf::encode(&joint), ..options(&[1]) };
    let mut replica =
        Replica::new(options, Box::new(MemoryLog::new((1, 1))), logger()).expect("the log is in order");
    replica.campaign();
    settle(&mut replica);
    assert_eq!(replica.conf_state(), conf::encode(&joint));
    for _ in 0..ReplicaOptions::of(MemberId(1)).election_ticks {
        replica.tick();
        settle(&mut replica);
    }
    assert_eq!(replica.conf_state(), conf::initial(&[MemberId(1)], &[]));
}

#[test]
fn an_installation_is_finished_once() {
    let mut log = log_of(&[entry(2, EntryType::EntryNormal, Vec::new())]);
    let meta = SnapshotMeta { index: 9, term: 4, conf_state: Bytes::new() };
    finish_install(&mut log, &meta).expect("memory takes everything");
    assert_eq!((log.base(), log.last_index()), ((9, 4), 9));
    assert_eq!((log.hard_state().term, log.hard_state().commit), (4, 9));
    let next = Entry { index: 10, term: 4, ..Entry::default() };
    log.append(&[next], None).expect("memory takes everything");
    finish_install(&mut log, &meta).expect("memory takes everything");
    assert_eq!(log.last_index(), 10, "entries after the snapshot stay");
}
