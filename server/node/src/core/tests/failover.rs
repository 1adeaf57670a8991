//! Failover after a leader's process has ended, or after a false report of its end.

use super::cluster::{SimulatedCluster, put};
use crate::core::io::CoreInput;
use crate::core::request::{Consistency, MemberReply, MemberRequest, Origin, WriteRequest};
use oarlock_types::MemberId;

fn is_written(cluster: &SimulatedCluster, id: u64, origin: Origin) -> bool {
    matches!(cluster.reply(id, origin), Some(Ok(MemberReply::Written(_))))
}

fn term(cluster: &mut SimulatedCluster, id: u64) -> u64 {
    match cluster.call(id, MemberRequest::Status) {
        Some(Ok(MemberReply::Status(status))) => status.term,
        other => panic!("unexpected {other:?}"),
    }
}

#[test]
fn a_killed_leader_is_replaced_and_its_followers_answered_without_a_tick() {
    for count in [3, 5] {
        let mut cluster = SimulatedCluster::new(count);
        let write = |key| MemberRequest::Write(WriteRequest::of(put(key, "1")));
        // The leader takes the second write and sends it to the others, which learn of the leader's end at the same
        // moment.
        let forwarded = cluster.ask(2, 1, write("a"));
        cluster.ask(1, 1, write("b"));
        cluster.kill(1);
        assert!(cluster.leader().is_some(), "of {count} members");
        assert!(is_written(&cluster, 2, forwarded), "of {count} members");
        let read = MemberRequest::Read {
            query: super::cluster::range("a"),
            consistency: Consistency::Linearizable,
            timeout_ms: 0,
        };
        assert!(matches!(cluster.call(3, read), Some(Ok(MemberReply::Answer { .. }))));
    }
}

#[test]
fn a_follower_that_is_told_a_lie_costs_nobody_a_term() {
    let mut cluster = SimulatedCluster::new(3);
    let before = term(&mut cluster, 1);
    for _ in 0..3 {
        cluster.input(2, CoreInput::ProcessGone(MemberId(1)));
        cluster.settle();
    }
    let origin = cluster.ask(2, 1, MemberRequest::Write(WriteRequest::of(put("a", "1"))));
    cluster.settle();
    assert!(!is_written(&cluster, 2, origin), "it believes that nobody leads");
    cluster.tick();
    assert!(is_written(&cluster, 2, origin), "it has heard the leader");
    assert_eq!((cluster.leader(), term(&mut cluster, 1)), (Some(1), before));
}
