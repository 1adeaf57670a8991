//! Tests of messages that the raft crate alone would handle wrongly.

use super::conf;
use super::site_tests::{append, change, empty};
use super::testing::{MemoryLog, put};
use super::tests::{acknowledge, leader_of_two, settle, start, sync};
use crate::storage::LogStore;
use bytes::Bytes;
use oarlock_types::{EntryStamp, MemberId};
use prost_raft::Message as _;
use raft::eraftpb::{ConfChangeType, Message, MessageType};

/// A snapshot message of member 2, with the state after an entry of term 2.
fn snapshot(index: u64, conf_state: &Bytes) -> Bytes {
    let mut message = Message { from: 2, to: 1, term: 2, ..Message::default() };
    message.set_msg_type(MessageType::MsgSnapshot);
    let metadata = message.mut_snapshot().mut_metadata();
    metadata.index = index;
    metadata.term = 2;
    metadata.set_conf_state(conf::decode(conf_state).expect("the test has encoded it"));
    message.encode_to_vec().into()
}

#[test]
fn a_change_that_waits_for_the_disk_is_not_applied_on_top_of_a_snapshot() {
    let mut replica = start(&[1, 2, 3], &MemoryLog::new((1, 1)));
    let addition = change(2, ConfChangeType::AddLearnerNode, 4);
    replica.step(append(2, 1, vec![addition], 1)).expect("the append is well-formed");
    settle(&mut replica);
    // The next entry commits the addition, which then waits for that entry's sync.
    replica.step(append(2, 2, vec![empty(3)], 2)).expect("the append is well-formed");
    while replica.ready().expect("entries are readable").is_some() {}
    assert_eq!(replica.held_back.len(), 1);

    // Member 4 was removed again before the snapshot.
    let newer = conf::initial(&[1, 2, 3].map(MemberId), &[]);
    replica.step_staged(snapshot(10, &newer)).expect("the snapshot is well-formed");
    sync(&mut replica).expect("an entry waits for the disk");
    let ready = replica.ready().expect("entries are readable").expect("there is a snapshot");
    assert_eq!(replica.conf_state(), newer);
    assert!(ready.committed.is_empty(), "the snapshot includes the addition");
    assert_eq!(ready.install.map(|meta| meta.index), Some(10));
}

#[test]
fn a_leader_drops_an_acknowledgement_beyond_its_last_index() {
    let log = MemoryLog::new((1, 1));
    let mut replica = leader_of_two(&log);
    let last = log.last_index();
    acknowledge(&mut replica, last);
    settle(&mut replica);

    acknowledge(&mut replica, last + 1);
    replica.propose(EntryStamp::single(0), vec![put("a")]).expect("it leads");
    assert!(settle(&mut replica).is_empty(), "only the leader has the new entry");
    assert_eq!(replica.progress()[0].matched, last);

    acknowledge(&mut replica, last + 1);
    assert_eq!(settle(&mut replica).len(), 1, "the same acknowledgement counts once the entry exists");
}
