//! Tests of what sites need from a replica: batches for distant learners, a durable commit index, and a failover.

use super::testing::{MemoryLog, put};
use super::tests::{entry, log_of, logger, message, options, settle, start};
use super::*;
use crate::storage::LogStore;
use bytes::Bytes;
use oarlock_types::site::{SiteId, Timeline};
use oarlock_types::{EntryBody, EntryStamp, MemberId};
use prost_raft::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};

/// Term of the first leader of timeline 1.
const NEW_TERM: u64 = (1 << 32) + 1;

pub(super) fn empty(index: u64) -> Entry {
    entry(index, EntryType::EntryNormal, Vec::new())
}

pub(super) fn change(index: u64, kind: ConfChangeType, node_id: u64) -> Entry {
    let mut change = ConfChange { node_id, ..ConfChange::default() };
    change.set_change_type(kind);
    entry(index, EntryType::EntryConfChange, change.encode_to_vec())
}

/// An append message of member 2, whose entries follow the entry `after` of term 2.
pub(super) fn append(term: u64, after: u64, entries: Vec<Entry>, commit: u64) -> Bytes {
    let log_term = if after == 1 { 1 } else { 2 };
    let mut message =
        Message { from: 2, to: 1, term, index: after, log_term, entries, commit, ..Message::default() };
    message.set_msg_type(MessageType::MsgAppend);
    message.encode_to_vec().into()
}

/// Starts member 1 as a learner of the voters 7 and 8, with the order to continue together with member 2.
fn start_with_order(log: &MemoryLog) -> Replica {
    let order = FailoverOrder {
        timeline: Timeline(1),
        site: SiteId(1),
        origin: 5,
        cluster_id: 6,
        voters: vec![MemberId(1), MemberId(2)],
        learners: Vec::new(),
        pause_ms: 0,
        first_candidate: MemberId(2),
    };
    let conf_state = conf::initial(&[MemberId(7), MemberId(8)], &[MemberId(1), MemberId(2)]);
    let options = ReplicaOptions { conf_state, failover: Some(order), ..options(&[]) };
    Replica::new(options, Box::new(log.clone()), logger()).expect("the log is in order")
}

/// Runs one round and its sync, and returns the messages.
fn sent(replica: &mut Replica) -> Vec<Message> {
    let mut sent = replica.ready().expect("readable").map(|ready| ready.send).unwrap_or_default();
    sent.extend(super::tests::sync(replica).unwrap_or_default());
    sent.into_iter().map(|(_, bytes)| Message::decode(bytes).expect("its own message")).collect()
}

#[test]
fn an_order_cuts_the_log_once_and_old_changes_reach_only_the_state() {
    let mut log = log_of(&[empty(2), change(3, ConfChangeType::RemoveNode, 8)]);
    log.append(&[empty(4)], None).and_then(|()| log.sync()).expect("memory takes everything");
    let mut replica = start_with_order(&log);
    assert_eq!(replica.log_status().last, 3, "entry 4 is not known to be committed");
    let EntryBody::Membership(change) = settle(&mut replica).remove(1).body else { panic!("no change") };
    assert_eq!(conf::voters(&change.conf_state), Ok(vec![MemberId(7)]));
    assert_eq!(conf::voters(&replica.conf_state()), Ok(vec![MemberId(1), MemberId(2)]));

    replica.step(append(NEW_TERM, 3, vec![Entry { term: NEW_TERM, ..empty(4) }], 3)).expect("well-formed");
    settle(&mut replica);
    assert_eq!(
        start_with_order(&log).log_status().last,
        4,
        "an acknowledged entry of the new timeline stays"
    );
}

#[test]
fn a_member_that_knows_more_than_the_new_leader_acknowledges_only_what_they_share() {
    let mut replica = start_with_order(&log_of(&[empty(2), empty(3), empty(4)]));
    replica.step(message(MessageType::MsgHeartbeat, NEW_TERM)).expect("well-formed");
    settle(&mut replica);
    replica.step(append(NEW_TERM, 1, vec![empty(2)], 2)).expect("well-formed");
    assert_eq!(sent(&mut replica).iter().map(|reply| reply.index).collect::<Vec<_>>(), [2]);
    assert!(!replica.is_stranded());
    replica.step(append(NEW_TERM, 2, vec![Entry { term: NEW_TERM, ..empty(3) }], 2)).expect("well-formed");
    assert_eq!((sent(&mut replica), replica.is_stranded()), (Vec::new(), true));
}

#[test]
fn a_commit_index_counts_once_it_survives_a_power_cut() {
    let log = MemoryLog::new((1, 1));
    let mut replica = start(&[1, 2], &log);
    replica.step(append(2, 1, vec![empty(2)], 1)).expect("well-formed");
    settle(&mut replica);
    replica.step(append(2, 2, Vec::new(), 2)).expect("well-formed");
    settle(&mut replica);
    assert_eq!((replica.log_status().committed, replica.durable_commit()), (2, 1));
    replica.persist_commit().expect("memory takes everything");
    settle(&mut replica);
    log.cut_power();
    assert_eq!((replica.durable_commit(), log.hard_state().commit), (2, 2));
}

#[test]
fn a_successor_campaigns_although_it_is_asked_before_it_has_applied_the_change() {
    let mut replica = start(&[1, 2, 3], &MemoryLog::new((1, 1)));
    replica.step(append(2, 1, vec![change(2, ConfChangeType::AddLearnerNode, 2)], 2)).expect("well-formed");
    replica.step(message(MessageType::MsgTimeoutNow, 2)).expect("well-formed");
    assert_eq!(replica.leadership().role, RaftRole::Follower);
    settle(&mut replica);
    assert_eq!((replica.leadership().role, replica.leadership().term), (RaftRole::Candidate, 3));
}

#[test]
fn a_lone_successor_writes_the_last_entries_before_it_campaigns() {
    let mut replica = start(&[1, 2], &MemoryLog::new((1, 1)));
    replica.step(append(2, 1, vec![change(2, ConfChangeType::AddLearnerNode, 2)], 2)).expect("well-formed");
    settle(&mut replica);
    replica.step(append(2, 2, vec![empty(3)], 2)).expect("well-formed");
    replica.step(message(MessageType::MsgTimeoutNow, 2)).expect("well-formed");
    assert_eq!(replica.leadership().role, RaftRole::Follower);
    settle(&mut replica);
    replica.tick();
    settle(&mut replica);
    assert_eq!(replica.leadership().role, RaftRole::Leader);
}

#[test]
fn a_distant_learner_gets_many_entries_in_one_message() {
    let options =
        ReplicaOptions { conf_state: conf::initial(&[MemberId(1)], &[MemberId(2)]), ..options(&[]) };
    let mut replica = Replica::new(options, Box::new(MemoryLog::new((1, 1))), logger()).expect("starts");
    replica.campaign();
    settle(&mut replica);
    super::tests::acknowledge(&mut replica, 2);
    replica.set_distant_learners(&[MemberId(2)]);
    settle(&mut replica);
    for key in ["a", "b", "c"] {
        replica.propose(EntryStamp::single(0), vec![put(key)]).expect("it leads");
        replica.announce_commit();
        assert_eq!(sent(&mut replica), Vec::new());
    }
    assert!(replica.has_batch_for_distant());
    replica.send_batch_to_distant();
    assert_eq!(sent(&mut replica).iter().map(|message| message.entries.len()).collect::<Vec<_>>(), [3]);
}

#[test]
fn a_voter_gets_its_entries_before_learners_that_catch_up() {
    let [leader, voter, learner] = [1, 2, 3].map(MemberId);
    let conf_state = conf::initial(&[leader, voter], &[learner]);
    // The limit lets each round read one entry.
    let options = ReplicaOptions { conf_state, max_message_bytes: 1, ..options(&[]) };
    let log = MemoryLog::new((1, 1));
    let mut replica = Replica::new(options, Box::new(log.clone()), logger()).expect("starts");
    replica.campaign();
    settle(&mut replica);
    for vote in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        replica.step(message(vote, 2)).expect("well-formed");
        settle(&mut replica);
    }
    let first = log.last_index();
    for _ in 0..100 {
        replica.propose(EntryStamp::single(0), vec![put("a")]).expect("it leads");
    }
    settle(&mut replica);

    let mut reply = Message { from: learner.get(), to: 1, term: 2, index: first, ..Message::default() };
    reply.set_msg_type(MessageType::MsgAppendResponse);
    replica.step(reply.encode_to_vec().into()).expect("well-formed");
    sent(&mut replica);
    super::tests::acknowledge(&mut replica, first);
    let receivers: Vec<u64> = (0..10).flat_map(|_| sent(&mut replica)).map(|message| message.to).collect();
    assert_eq!(receivers, [voter.get(); 10]);
}
