//! Tests of members whose disks have no space for the log, or only their reserve.

use super::cluster::{SimulatedCluster, put, put_all, refusal};
use crate::core::io::CoreInput;
use crate::core::request::{MemberReply, MemberRequest, MemberStatus, Refusal, RequestResult, WriteRequest};
use oarlock_types::lock::{Acquire, LockClaim, LockKind, LockMode, LockOp, LockSpec};
use oarlock_types::{Command, SessionId};

fn is_written(result: &Option<RequestResult>) -> bool {
    matches!(result, Some(Ok(MemberReply::Written(_))))
}

fn status(cluster: &mut SimulatedCluster) -> MemberStatus {
    match cluster.call(1, MemberRequest::Status) {
        Some(Ok(MemberReply::Status(status))) => *status,
        other => panic!("unexpected {other:?}"),
    }
}

fn acquire(session: SessionId, request: u64) -> Command {
    let name = format!("lock/{request}").into();
    Command::Lock(LockOp::Acquire(Acquire {
        locks: vec![LockSpec { name, kind: LockKind::Mutex, mode: LockMode::Exclusive }],
        claim: LockClaim { session, request },
        wait: true,
        metadata: vec![0; 1_000].into(),
        priority: 0,
        preempt: false,
        lock_delay_ms: 0,
    }))
}

/// Checks that a member refuses a write in the way after which clients try another member.
fn assert_sent_elsewhere(cluster: &mut SimulatedCluster, full: u64) {
    let refused = refusal(cluster.write(full, put("a", "refused")));
    let text = format!("member n{full}'s disk has");
    assert!(matches!(&refused, Refusal::NotProposed { reason } if reason.starts_with(&text)), "{refused:?}");
}

#[test]
fn a_full_member_accepts_writes_while_the_majority_has_room() {
    for full in [1, 2] {
        let mut cluster = SimulatedCluster::new(3);
        cluster.input(full, CoreInput::DiskSpace { left: 0 });
        cluster.run_ms(1_000);
        // The others may be full, too, and not have measured that yet.
        assert_sent_elsewhere(&mut cluster, full);

        cluster.run_ms(3_000);
        assert!(is_written(&cluster.write(full, put("a", "1"))));
        assert_eq!(status(&mut cluster).space.writes_despite_full_disk, full == 1);

        cluster.input(3, CoreInput::DiskSpace { left: 0 });
        cluster.run_ms(500);
        assert!(matches!(refusal(cluster.write(full, put("a", "2"))), Refusal::NoSpace { .. }));
    }
}

#[test]
fn the_write_that_finds_the_log_full_is_refused_for_lack_of_space() {
    let mut cluster = SimulatedCluster::new(1);
    cluster.nodes[&1].log.set_disk_full(true);
    let origin = cluster.ask(1, 1, MemberRequest::Write(WriteRequest::of(put("a", "1"))));
    cluster.run_ms(300);
    assert!(matches!(refusal(cluster.reply(1, origin)), Refusal::NoSpace { .. }));

    cluster.nodes[&1].log.set_disk_full(false);
    cluster.run_ms(2_000);
    assert_eq!(cluster.get(1, "a"), None);
}

#[test]
fn a_member_whose_log_has_no_room_stops_nobody_and_catches_up() {
    for full in [1, 2] {
        let mut cluster = SimulatedCluster::new(3);
        cluster.nodes[&full].log.set_disk_full(true);
        cluster.write(3, put("a", "1"));
        cluster.run_ms(2_000);

        assert_ne!(cluster.leader(), Some(full));
        assert!(is_written(&cluster.write(3, put("a", "2"))));
        cluster.run_ms(4_000);
        assert_sent_elsewhere(&mut cluster, full);

        cluster.nodes[&full].log.set_disk_full(false);
        cluster.run_ms(10_000);
        assert_eq!(cluster.get(full, "a").as_deref(), Some("2"));
        assert!(is_written(&cluster.write(full, put("a", "4"))));
    }
}

#[test]
fn members_whose_logs_all_have_no_room_keep_a_leader_and_answer_reads() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.write(1, put("a", "1"));
    cluster.open_session(1, 2_000);
    cluster.nodes.values().for_each(|node| node.log.set_disk_full(true));
    cluster.run_ms(20_000);

    let leader = cluster.leader().expect("somebody leads");
    for _ in 0..100 {
        cluster.tick();
        assert_eq!(cluster.leader(), Some(leader));
    }
    (1..=3).for_each(|id| assert_eq!(cluster.get(id, "a").as_deref(), Some("1")));
    assert!(matches!(refusal(cluster.write(leader, put("a", "2"))), Refusal::NoSpace { .. }));

    cluster.nodes.values().for_each(|node| node.log.set_disk_full(false));
    cluster.run_ms(2_000);
    assert!(is_written(&cluster.write(leader, put("a", "2"))));
}

#[test]
fn a_compaction_does_not_fill_the_memory_while_a_flush_waits() {
    const FREEZE_BYTES: usize = 32 << 10;
    let mut cluster = SimulatedCluster::with(1, |options| options.state.freeze_bytes = FREEZE_BYTES);
    for _ in 0..50 {
        cluster.write(1, put_all((0..100).map(|number| format!("key/{number}"))));
    }

    cluster.nodes.get_mut(&1).expect("it runs").flushes_slowly = true;
    cluster.input(1, CoreInput::DiskSpace { left: 0 });
    assert!(is_written(&cluster.write(1, Command::Compact { revision: cluster.revision(1) })));
    cluster.run_ms(10_000);
    assert!(status(&mut cluster).overlay_bytes < 4 * FREEZE_BYTES as u64);
    cluster.open_session(1, 10_000);

    cluster.nodes.get_mut(&1).expect("it runs").flushes_slowly = false;
    cluster.flush(1);
    cluster.run_ms(10_000);
    assert!(status(&mut cluster).reclaimed);
}

#[test]
fn requests_for_locks_may_use_a_part_of_the_reserve() {
    let mut cluster = SimulatedCluster::with(1, |options| options.space_hard_bytes = 1 << 20);
    let session = cluster.open_session(1, 60_000);
    let mut requests = 1..1_000;
    for _ in 0..2 {
        cluster.input(1, CoreInput::DiskSpace { left: 0 });
        let mut results = requests.by_ref().map(|request| cluster.write(1, acquire(session, request)));
        assert!(results.by_ref().take(5).all(|result| is_written(&result)));
        let refused = results.find(|result| !is_written(result)).expect("there is a limit");
        assert!(matches!(refusal(refused), Refusal::NoSpace { .. }));

        cluster.input(1, CoreInput::DiskSpace { left: 1 << 30 });
        cluster.tick();
    }
}
