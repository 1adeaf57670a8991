//! Tests of writes: they are executed once and in order, or refused with a correct statement about their outcome.

use super::cluster::{DoorOutput, SimulatedCluster, put, refusal};
use crate::core::consensus::options::ENTRY_BYTES_MAX;
use crate::core::io::CoreInput;
use crate::core::log_format::proposal_to_proto;
use crate::core::options::CoreOptions;
use crate::core::request::{Certainty, MemberReply, MemberRequest, Origin, Refusal, WriteRequest};
use crate::storage::LogStore;
use bytes::Bytes;
use oarlock_proto::unstable::peer::envelope::Body;
use oarlock_proto::unstable::peer::{Envelope, Forward};
use oarlock_types::command::{Alarm, AlarmKind, KeyRange, KvOp, KvTxn, Update};
use oarlock_types::{
    Caller, Command, CommandReply, MemberId, Proposal, ProposalId, Rejection, RequestId, SessionId,
};

fn written(result: Option<crate::core::request::RequestResult>) -> CommandReply {
    match result {
        Some(Ok(MemberReply::Written(reply))) => reply,
        other => panic!("unexpected {other:?}"),
    }
}

#[test]
fn one_node_writes_and_reads() {
    let mut cluster = SimulatedCluster::new(1);
    let reply = written(cluster.write(1, put("a", "1")));
    assert_eq!(reply.revision.get(), 2);
    assert_eq!(cluster.get(1, "a").as_deref(), Some("1"));
}

#[test]
fn what_comes_in_together_shares_one_entry_and_one_sync() {
    let mut cluster = SimulatedCluster::new(1);
    let before = cluster.nodes[&1].log.syncs();
    let origins: Vec<Origin> = (0..50)
        .map(|n| cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put("a", &n.to_string())))))
        .collect();
    cluster.settle();
    assert_eq!(cluster.nodes[&1].log.syncs(), before + 1);
    let indexes: Vec<u64> =
        origins.iter().map(|origin| written(cluster.reply(1, *origin)).index.get()).collect();
    assert!(indexes.iter().all(|index| *index == indexes[0]));
    assert_eq!(cluster.get(1, "a").as_deref(), Some("49"), "in order");
}

#[test]
fn a_follower_forwards_and_answers() {
    let mut cluster = SimulatedCluster::new(3);
    let reply = written(cluster.write(2, put("a", "1")));
    assert_eq!(reply.revision.get(), 2);
    for id in 1..=3 {
        assert_eq!(cluster.get(id, "a").as_deref(), Some("1"), "at {id}");
    }
}

#[test]
fn a_repetition_has_no_second_effect() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, 10_000);
    let write = WriteRequest {
        request: Some(RequestId { session, sequence: 1, acked_up_to: 0 }),
        ..WriteRequest::of(put("a", "1"))
    };
    let first = written(cluster.call(1, MemberRequest::Write(write.clone())));
    let second = written(cluster.call(2, MemberRequest::Write(write)));
    assert_eq!((first.repeated, second.repeated), (false, true));
    assert_eq!(first.revision, second.revision);
}

#[test]
fn a_forward_that_the_network_lost_is_sent_again() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.cut.insert((2, 1));
    let origin = cluster.ask(2, 1, MemberRequest::Write(WriteRequest::of(put("a", "1"))));
    cluster.settle();
    assert_eq!(cluster.reply(2, origin), None);
    cluster.cut.clear();
    let second = cluster.ask(2, 1, MemberRequest::Write(WriteRequest::of(put("a", "2"))));
    cluster.run_ms(1_000);
    written(cluster.reply(2, origin));
    written(cluster.reply(2, second));
    assert_eq!(cluster.get(3, "a").as_deref(), Some("2"), "the order is kept");
}

#[test]
fn a_write_of_a_deposed_leader_is_proposed_again() {
    let mut cluster = SimulatedCluster::new(3);
    // The leader cannot reach the others, so its proposal stays with it.
    for other in [2, 3] {
        cluster.cut.insert((1, other));
        cluster.cut.insert((other, 1));
    }
    let origin = cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put("a", "1"))));
    cluster.run_ms(3_000);
    assert_eq!(cluster.reply(1, origin), None);
    cluster.cut.clear();
    cluster.run_ms(1_500);
    written(cluster.reply(1, origin));
    assert_eq!(cluster.get(2, "a").as_deref(), Some("1"));
    let applied = written(cluster.write(2, put("b", "1"))).revision.get();
    assert_eq!(applied, 3, "it was applied once");
}

#[test]
fn without_a_quorum_a_handed_write_is_unknown_and_a_later_one_is_not_proposed() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.nodes.get_mut(&2).expect("there").paused = true;
    cluster.nodes.get_mut(&3).expect("there").paused = true;
    let handed = cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put("a", "1"))));
    cluster.run_ms(4_000);
    let queued = cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put("a", "2"))));
    cluster.run_ms(6_000);
    assert_eq!(refusal(cluster.reply(1, handed)), Refusal::Unknown { after_ms: 5_000 });
    assert_eq!(refusal(cluster.reply(1, queued)).certainty(), Certainty::NotProposed);
}

#[test]
fn a_full_queue_refuses() {
    let mut cluster = SimulatedCluster::with(1, |options| options.pending_requests_max = 2);
    let origins: Vec<Origin> =
        (0..3).map(|_| cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put("a", "1"))))).collect();
    cluster.settle();
    written(cluster.reply(1, origins[1]));
    assert_eq!(refusal(cluster.reply(1, origins[2])), Refusal::Busy { queue: "writes" });
}

#[test]
fn a_tenant_with_more_than_its_share_is_refused_and_the_others_are_served() {
    let mut cluster = SimulatedCluster::with(1, |options| options.pending_requests_max = 16);
    let mut ask = |name: &str, command: &Command, count: usize| -> Vec<Origin> {
        cluster.caller = Caller::user(name, 1);
        (0..count)
            .map(|_| cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(command.clone()))))
            .collect()
    };
    // The tenant is alone, and may have nearly the whole queue.
    let flood = ask("flood", &put("a", "1"), 15);
    let app = ask("app", &put("b", "1"), 1);
    let more = ask("flood", &put("a", "2"), 1);
    // Commands that only release something have a budget of their own.
    let close = ask("app", &Command::CloseSession { session: SessionId(9) }, 1);
    cluster.settle();
    flood[..14].iter().chain(&app).for_each(|origin| drop(written(cluster.reply(1, *origin))));
    for refused in [flood[14], more[0]] {
        let refused = refusal(cluster.reply(1, refused));
        assert!(matches!(&refused, Refusal::OverShare { who, .. } if who == "flood"), "{refused}");
        assert_eq!(refused.certainty(), Certainty::NotProposed);
    }
    let gone = Refusal::Rejected(Rejection::SessionNotFound { session: SessionId(9) });
    assert_eq!(refusal(cluster.reply(1, close[0])), gone);
}

#[test]
fn what_a_neighbour_has_too_much_waits_aside_unless_members_are_far() {
    for far_us in [0, 5_000] {
        let mut cluster = SimulatedCluster::with(3, |options| options.writes_each_ms = 2);
        for node in [2, 3].map(MemberId) {
            cluster.input(1, CoreInput::RoundTrip { node, us: far_us });
        }
        let mut ask = |name: &str, count: usize| -> Vec<Origin> {
            cluster.caller = Caller::user(name, 1);
            (0..count)
                .map(|_| cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put(name, "1")))))
                .collect()
        };
        let (first, flood, later) = (ask("app", 1), ask("flood", 8), ask("app", 1));
        cluster.settle();
        let revisions = |origins: &[Origin]| -> Vec<u64> {
            origins.iter().map(|origin| written(cluster.reply(1, *origin)).revision.get()).collect()
        };
        let (first, flood, later) = (revisions(&first), revisions(&flood), revisions(&later));
        assert!(first < flood && flood.is_sorted(), "{first:?} {flood:?}");
        // If members are close to each other, two writes of this tenant are in progress at a time; if not, all are.
        let before = flood.iter().filter(|revision| **revision < later[0]).count();
        assert_eq!(before, if far_us == 0 { 2 } else { 8 }, "{flood:?} {later:?}");
    }
}

#[test]
fn a_small_write_overtakes_the_large_ones_of_its_own_tenant() {
    let mut cluster = SimulatedCluster::with(3, |options| options.writes_each_ms = 2);
    let mut ask = |name: &str, conn: u64, value: &str| {
        cluster.caller = Caller::user(name, 1);
        cluster.ask(1, conn, MemberRequest::Write(WriteRequest::of(put(name, value))))
    };
    ask("neighbour", 1, "1");
    let flood: Vec<Origin> = (10..30).map(|conn| ask("app", conn, &"x".repeat(12_000))).collect();
    let small = ask("app", 2, "1");
    cluster.settle();

    let revision = |origin: &Origin| written(cluster.reply(1, *origin)).revision;
    assert_eq!(flood.iter().filter(|origin| revision(origin) < revision(&small)).count(), 2);
}

#[test]
fn a_full_queue_refuses_by_bytes_too() {
    let mut cluster = SimulatedCluster::with(1, |options| options.pending_bytes_max = 100_000);
    let append = |number: u8| {
        let op =
            KvOp::Update { key: Bytes::from(vec![number]), update: Update::Append(vec![7; 40_000].into()) };
        MemberRequest::Write(WriteRequest::of(Command::Txn(KvTxn { then: vec![op], ..KvTxn::default() })))
    };
    let origins = [1, 2, 3].map(|number| cluster.ask(1, 1, append(number)));
    cluster.settle();
    written(cluster.reply(1, origins[1]));
    assert_eq!(refusal(cluster.reply(1, origins[2])), Refusal::Busy { queue: "bytes of writes" });
}

#[test]
fn what_a_follower_forwards_comes_in_small_messages() {
    let mut cluster = SimulatedCluster::new(3);
    let append = |number: u8| {
        let op =
            KvOp::Update { key: Bytes::from(vec![number]), update: Update::Append(vec![7; 300_000].into()) };
        MemberRequest::Write(WriteRequest::of(Command::Txn(KvTxn { then: vec![op], ..KvTxn::default() })))
    };
    let origins: Vec<Origin> = (1..=20).map(|number| cluster.ask(2, 1, append(number))).collect();
    cluster.settle();
    for origin in origins {
        written(cluster.reply(2, origin));
    }
    assert!((300_000..2 << 20).contains(&cluster.largest), "{} bytes in one", cluster.largest);
}

#[test]
fn what_no_entry_holds_is_refused_at_once_wherever_the_leader_is() {
    let mut cluster = SimulatedCluster::new(3);
    let value = "x".repeat(ENTRY_BYTES_MAX / 24);
    let puts = (0..24).map(|_| put("a", &value)).filter_map(|command| match command {
        Command::Txn(txn) => Some(KvOp::Txn(txn)),
        _ => None,
    });
    let large = Command::Txn(KvTxn { then: puts.collect(), ..KvTxn::default() });
    for id in [1, 2] {
        let Refusal::Invalid { what } = refusal(cluster.write(id, large.clone())) else { panic!("at {id}") };
        assert!(
            what.ends_with(&format!("at most {ENTRY_BYTES_MAX} are allowed; split the request")),
            "{what}"
        );
    }
    assert!(cluster.largest < 1 << 20, "nobody was sent it");
}

#[test]
fn more_than_an_entry_holds_from_a_member_of_the_release_before_is_taken_in_parts() {
    let mut cluster = SimulatedCluster::new(3);
    let Some(Ok(MemberReply::Status(status))) = cluster.call(1, MemberRequest::Status) else {
        panic!("no status")
    };
    let (boot, value) = (99, "x".repeat(ENTRY_BYTES_MAX / 24));
    let proposals = (1..=30).map(|count| {
        let id = ProposalId { node: MemberId(2), boot, count };
        let (command, caller) = (put(&format!("k{count}"), &value), Caller::Anonymous);
        proposal_to_proto(&Proposal {
            id,
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller,
            command,
        })
    });
    let forward =
        Forward { term: status.term, proposals: proposals.collect(), boot, sequence: 1, memory_bytes: 0 };
    let envelope = Envelope { body: Some(Body::Forward(forward)) };
    cluster.input(1, CoreInput::Peer { from: MemberId(2), envelope });
    cluster.settle();
    for count in 1..=30 {
        assert_eq!(
            cluster.get(3, &format!("k{count}")).map(|value| value.len()),
            Some(value.len()),
            "{count}"
        );
    }
}

#[test]
fn below_the_hard_watermark_only_what_frees_space_is_taken() {
    let mut cluster = SimulatedCluster::new(1);
    cluster.input(1, CoreInput::DiskSpace { left: 10 << 20 });
    let refused = refusal(cluster.write(1, put("a", "1")));
    assert!(matches!(refused, Refusal::NoSpace { .. }));
    let text = "member n1's disk has 10 MiB left, and --reserve-disk-bytes keeps 256 MiB free; ";
    assert!(refused.to_string().starts_with(text), "{refused}");
    cluster.open_session(1, 10_000);
    cluster.input(1, CoreInput::DiskSpace { left: 10 << 30 });
    written(cluster.write(1, put("a", "1")));
    let compact = Command::Compact { revision: oarlock_types::Revision(2) };
    cluster.input(1, CoreInput::DiskSpace { left: 1 });
    written(cluster.write(1, compact));
}

#[test]
fn while_space_is_short_everything_is_written_behind_and_merged() {
    let mut cluster = SimulatedCluster::new(1);
    written(cluster.write(1, put("a", "1")));
    let durable = |cluster: &mut SimulatedCluster| {
        let status = cluster.call(1, MemberRequest::Status);
        let Some(Ok(MemberReply::Status(status))) = status else { panic!("unexpected {status:?}") };
        status.durable == status.applied
    };
    assert!(!durable(&mut cluster) && cluster.nodes[&1].space_requests.is_empty());
    cluster.input(1, CoreInput::DiskSpace { left: 10 << 20 });
    cluster.run_ms(5_000);
    assert!(durable(&mut cluster) && cluster.nodes[&1].space_requests.len() >= 2);
    cluster.input(1, CoreInput::DiskSpace { left: 10 << 30 });
    cluster.run_ms(40_000);
    let tidied = &cluster.nodes[&1].space_requests;
    assert!(tidied.iter().filter(|is_short| !**is_short).count() == 1 && tidied.ends_with(&[false]));
}

#[test]
fn what_is_written_between_two_looks_at_the_disk_counts() {
    let mut cluster = SimulatedCluster::new(1);
    let room = CoreOptions::new(MemberId(1), 1, 1).space_hard_bytes + (4 << 20);
    cluster.input(1, CoreInput::DiskSpace { left: room });
    written(cluster.write(1, put("a", &"1".repeat(1 << 20))));
    written(cluster.write(1, put("a", "1")));
    let large = cluster.write(1, put("a", &"1".repeat(1 << 20)));
    written(large);
    assert!(matches!(refusal(cluster.write(1, put("a", "1"))), Refusal::NoSpace { .. }));
    cluster.input(1, CoreInput::DiskSpace { left: room });
    written(cluster.write(1, put("a", "1")));
}

#[test]
fn above_the_quota_only_what_frees_space_is_taken_until_there_is_room_again() {
    const QUOTA: u64 = 5 << 20;
    let mut cluster = SimulatedCluster::with(1, |options| options.quota_bytes = QUOTA);
    cluster.input(1, CoreInput::StateBytes(QUOTA + (1 << 20)));
    let refused = Refusal::OverQuota { used_mib: 6, quota_mib: 5 };
    assert_eq!(refusal(cluster.write(1, put("a", "1"))), refused);
    let delete = KvOp::Delete { range: KeyRange::prefix(b""), want_previous: false, limit: 0 };
    written(cluster.write(1, Command::Txn(KvTxn { then: vec![delete], ..KvTxn::default() })));
    cluster.input(1, CoreInput::StateBytes(QUOTA));
    written(cluster.write(1, put("a", "1")));
}

#[test]
fn an_alarm_forbids_writes_until_it_is_lowered() {
    let mut cluster = SimulatedCluster::new(1);
    let alarm = Alarm { node: MemberId(1), kind: AlarmKind::Corrupt };
    written(cluster.write(1, Command::SetAlarm { alarm, raised: true }));
    let refused = Refusal::Alarmed { node: MemberId(1), kind: AlarmKind::Corrupt };
    assert_eq!(refusal(cluster.write(1, put("a", "1"))), refused);
    written(cluster.write(1, Command::SetAlarm { alarm, raised: false }));
    written(cluster.write(1, put("a", "1")));
}

#[test]
fn a_restarted_node_answers_nobody_of_its_former_life() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, 10_000);
    let requests =
        |key| [MemberRequest::Write(WriteRequest::of(put(key, "1"))), MemberRequest::KeepAlive { session }];
    // The leader gets both requests, but can neither commit the write nor confirm that it still leads.
    cluster.cut.extend([(1, 2), (1, 3)]);
    let former = requests("a").map(|request| cluster.ask(2, 1, request));
    cluster.settle();
    assert_eq!(former.map(|origin| cluster.reply(2, origin)), [None, None], "both are pending");
    cluster.restart(2);
    let [write, keep_alive] = requests("b").map(|request| cluster.ask(2, 1, request));
    // Now the leader answers the former process, and gets nothing from the new one.
    cluster.cut.clear();
    cluster.cut.insert((2, 1));
    cluster.run_ms(300);
    let replies = |seen: &DoorOutput| matches!(seen, DoorOutput::Reply(..));
    assert_eq!(cluster.nodes[&2].seen.iter().filter(|seen| replies(seen)).count(), 0);
    cluster.cut.clear();
    cluster.run_ms(1_500);
    assert_eq!(cluster.get(2, "a").as_deref(), Some("1"), "the former write was done, too");
    assert_eq!(written(cluster.reply(2, write)).revision, cluster.revision(2), "the new write came last");
    let alive = MemberReply::Alive { valid_for_ms: 10_000 };
    assert_eq!(cluster.reply(2, keep_alive), Some(Ok(alive)));
}

#[test]
fn a_stopping_leader_hands_over_and_refuses() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.input(1, CoreInput::Shutdown);
    assert_eq!(refusal(cluster.write(1, put("a", "1"))), Refusal::ShuttingDown);
    cluster.run_ms(300);
    assert!(cluster.nodes[&1].stopped);
    assert!(cluster.leader().is_some_and(|leader| leader != 1));
}

#[test]
fn a_checkpoint_does_not_wait_for_a_moment_without_writes() {
    let mut cluster = SimulatedCluster::new(1);
    cluster.nodes.get_mut(&1).expect("it runs").flushes_slowly = true;
    cluster.write(1, put("a", "before"));
    cluster.input(1, CoreInput::Checkpoint);
    cluster.settle();
    for written in 0..3 {
        assert!(cluster.nodes[&1].checkpoint.is_none(), "not everything is on disk");
        cluster.write(1, put("b", &written.to_string()));
        cluster.flush(1);
        if cluster.nodes[&1].checkpoint.is_some() {
            return;
        }
    }
    panic!("it waits for as long as somebody writes");
}

#[test]
fn writes_are_collected_during_a_sync_or_a_commit_but_not_during_a_slow_one() {
    let mut cluster = SimulatedCluster::new(3);
    let ask = |cluster: &mut SimulatedCluster, id, key| {
        let origin = cluster.ask(id, 1, MemberRequest::Write(WriteRequest::of(put(key, ""))));
        cluster.settle();
        origin
    };
    let wait_until_due = |cluster: &mut SimulatedCluster, id| {
        assert_eq!(cluster.nodes[&id].core.wants_round_us(), Some(cluster.now.mono_us + 2_000));
        cluster.sleep_us(2_000);
        cluster.settle();
    };
    cluster.nodes.get_mut(&2).expect("it runs").syncs_slowly = true;
    ask(&mut cluster, 1, "makes member 2 sync");
    let at_follower = ask(&mut cluster, 2, "waits for that sync");
    assert_eq!(cluster.reply(2, at_follower), None);
    wait_until_due(&mut cluster, 2);
    assert!(matches!(cluster.reply(2, at_follower), Some(Ok(MemberReply::Written(_)))));

    cluster.nodes.get_mut(&3).expect("it runs").syncs_slowly = true;
    ask(&mut cluster, 1, "is not committed");
    let last_index = cluster.nodes[&1].log.last_index();
    ask(&mut cluster, 1, "waits for that commit");
    ask(&mut cluster, 1, "shares its entry");
    assert_eq!(cluster.nodes[&1].log.last_index(), last_index);
    wait_until_due(&mut cluster, 1);
    assert_eq!(cluster.nodes[&1].log.last_index(), last_index + 1);
}
