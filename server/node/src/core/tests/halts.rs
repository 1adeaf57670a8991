//! Tests of members that halt before a fatal entry.

use super::cluster::{SimulatedCluster, put, refusal};
use crate::core::request::{AdminRequest, MemberReply, MemberRequest, MemberStatus};
use oarlock_types::{Caller, MemberId};

const FATAL: u64 = 20;

fn status(cluster: &mut SimulatedCluster, id: u64) -> MemberStatus {
    match cluster.call(id, MemberRequest::Status) {
        Some(Ok(MemberReply::Status(status))) => *status,
        other => panic!("{other:?}"),
    }
}

/// Returns a cluster of three in which these members have restarted, and halt at a put.
fn with_halted(ids: &[u64]) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(3);
    cluster.caller = Caller::user("anna", 0);
    for _ in 0..FATAL {
        cluster.write(1, put("a", "1"));
    }

    cluster.adjust = |options| options.halt_before = Some(FATAL);
    ids.iter().for_each(|id| cluster.restart(*id));
    cluster.run_ms(5_000);
    cluster
}

#[test]
fn halted_members_name_the_entry_refuse_clients_and_still_vote() {
    let mut cluster = with_halted(&[2, 3]);
    cluster.write(1, put("b", "2"));
    assert_eq!(cluster.get(1, "b").as_deref(), Some("2"));
    assert!(refusal(cluster.write(2, put("c", "3"))).to_string().contains("has halted"));

    let status = status(&mut cluster, 2);
    let halt = status.halt.expect("it has halted");
    assert_eq!((status.applied, halt.index, halt.commands.as_str()), (FATAL - 1, FATAL, "put by user anna"));
}

#[test]
fn a_halted_leader_hands_over_only_to_a_member_that_applies() {
    let mut cluster = with_halted(&[2, 3]);
    let term = status(&mut cluster, 1).term;
    cluster.call(1, MemberRequest::Admin(AdminRequest::MoveLeader(MemberId(2))));
    cluster.run_ms(500);
    assert_eq!((cluster.leader(), status(&mut cluster, 1).term), (Some(1), term + 2));
}

#[test]
fn an_idle_cluster_of_halted_members_keeps_its_leader_until_one_recovers() {
    let mut cluster = with_halted(&[1, 2, 3]);
    let term = status(&mut cluster, 1).term;
    cluster.run_ms(5_000);
    assert_eq!(status(&mut cluster, 1).term, term);

    let follower = cluster.leader().expect("they vote") % 3 + 1;
    cluster.adjust = |_| {};
    cluster.restart(follower);
    cluster.run_ms(1_000);
    assert_eq!(cluster.leader(), Some(follower));
}
