//! Tests of members with slow disks, and of the pings that find a slow leader. The simulator has the takeovers.

use super::cluster::{SimulatedCluster, put};
use crate::core::io::CoreInput;
use crate::core::request::{AdminRequest, MemberReply, MemberRequest, RequestResult};
use oarlock_types::MemberId;
use oarlock_types::site::SiteId;

fn is_written(result: Option<RequestResult>) -> bool {
    matches!(result, Some(Ok(MemberReply::Written(_))))
}

/// A cluster of three in which no sync of this member ends.
fn with_slow_disk(id: u64) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(3);
    cluster.nodes.get_mut(&id).expect("it runs").syncs_slowly = true;
    cluster
}

#[test]
fn a_leader_with_a_slow_disk_waits_2_ms_for_it_once() {
    let mut cluster = with_slow_disk(1);
    assert!(is_written(cluster.write(1, put("a", "1"))), "the followers are a majority");
    assert_eq!(cluster.write(1, put("b", "2")), None, "the sync may end at any moment");
    assert_eq!(cluster.nodes[&1].core.wants_round_us(), Some(cluster.now.mono_us + 2_000));
    cluster.sleep_us(2_000);
    cluster.settle();
    assert_eq!(cluster.get(1, "b").as_deref(), Some("2"));
    assert!(is_written(cluster.write(1, put("c", "3"))));
}

#[test]
fn a_follower_with_a_slow_disk_answers_a_thousand_writes_during_one_sync() {
    let mut cluster = with_slow_disk(2);
    cluster.write(2, put("a", "first"));
    cluster.tick();
    for number in 0..1_000 {
        assert!(is_written(cluster.write(2, put("a", "next"))), "write {number}");
    }
}

#[test]
fn the_state_reaches_the_disk_after_the_log() {
    let mut cluster = with_slow_disk(2);
    assert!(is_written(cluster.write(2, put("a", "1"))));
    cluster.input(2, CoreInput::Checkpoint);
    cluster.settle();
    assert!(cluster.nodes[&2].checkpoint.is_none());
    cluster.sync(2);
    assert!(cluster.nodes[&2].checkpoint.is_some());
}

#[test]
fn a_member_stops_only_when_its_log_has_what_it_has_answered() {
    let mut cluster = with_slow_disk(2);
    assert!(is_written(cluster.write(2, put("a", "1"))));
    cluster.input(2, CoreInput::Shutdown);
    cluster.run_ms(500);
    assert!(!cluster.nodes[&2].stopped);
    cluster.sync(2);
    assert!(cluster.nodes[&2].stopped);
}

#[test]
fn a_change_of_the_members_and_later_writes_wait_for_the_own_disk() {
    let mut cluster = with_slow_disk(2);
    let (peer_urls, name) = (vec!["http://10.0.0.9:2380".to_owned()], String::new());
    let add = AdminRequest::AddMember { peer_urls, name, stay_learner: true, site: SiteId(0) };
    assert!(matches!(cluster.call(1, MemberRequest::Admin(add)), Some(Ok(_))));
    assert!(is_written(cluster.write(1, put("a", "1"))));
    assert!(cluster.revision(2) < cluster.revision(1));
    // The change, the later write and the commit of the change each need a sync.
    (0..3).for_each(|_| cluster.sync(2));
    assert_eq!(cluster.revision(2), cluster.revision(1));
}

#[test]
fn a_leader_whose_state_falls_behind_hands_over_to_a_member_that_keeps_up() {
    for (slow, leader) in [(&[1, 2][..], 3), (&[1, 2, 3], 1)] {
        let mut cluster = SimulatedCluster::with(3, |options| options.state.freeze_bytes = 1_000);
        slow.iter().for_each(|id| cluster.nodes.get_mut(id).expect("it runs").flushes_slowly = true);
        for number in 0..10 {
            cluster.write(1, put(&format!("k{number}"), &"x".repeat(1_000)));
        }
        cluster.run_ms(100);
        assert_eq!(cluster.leader(), Some(1));
        cluster.run_ms(200);
        assert_eq!(cluster.leader(), Some(leader), "the disks of {slow:?} are slow");
    }
}

#[test]
fn an_idle_cluster_sends_no_pings() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.write(1, put("a", "1"));
    cluster.run_ms(1_200);
    assert!(cluster.pings > 0);
    cluster.pings = 0;
    cluster.run_ms(5_000);
    assert_eq!(cluster.pings, 0);
}

#[test]
fn a_silent_leader_of_an_idle_cluster_is_replaced_unless_it_cannot_answer_pings() {
    for answers in [true, false] {
        let mut cluster = SimulatedCluster::new(3);
        for id in [2, 3] {
            cluster.input(id, CoreInput::AnswersPings { node: MemberId(1), answers });
        }
        cluster.run_ms(2_000);
        cluster.nodes.get_mut(&1).expect("it runs").paused = true;
        cluster.run_ms(300);
        assert_eq!(cluster.leader(), answers.then_some(2));
    }
}

#[test]
fn followers_wait_longer_for_the_leader_only_while_their_own_ticks_are_often_late() {
    for (late_ticks, later_ms, is_replaced) in [(3, 0, true), (10, 0, false), (10, 10_000, true)] {
        let mut cluster = SimulatedCluster::new(3);
        for _ in 0..late_ticks {
            cluster.sleep_us(30_000);
            cluster.tick();
        }
        cluster.run_ms(later_ms);
        cluster.write(1, put("a", "1"));
        cluster.nodes.get_mut(&1).expect("it runs").paused = true;
        cluster.run_ms(300);
        assert_eq!(cluster.leader(), is_replaced.then_some(2), "{late_ticks} late ticks {later_ms} ms ago");
        cluster.run_ms(200);
        assert_eq!(cluster.leader(), Some(2), "the wait has a limit");
    }
}

#[test]
fn members_report_that_no_write_is_committed_while_both_followers_disks_hang() {
    let mut cluster = with_slow_disk(2);
    cluster.nodes.get_mut(&3).expect("it runs").syncs_slowly = true;
    let stalled = |cluster: &mut SimulatedCluster| {
        let is_stalled =
            |status| matches!(status, Some(Ok(MemberReply::Status(status))) if status.are_commits_stalled);
        [1, 2, 3].map(|id| is_stalled(cluster.call(id, MemberRequest::Status)))
    };
    assert_eq!(cluster.write(1, put("a", "1")), None);
    cluster.run_ms(4_000);
    assert_eq!(stalled(&mut cluster), [false; 3]);
    cluster.run_ms(2_000);
    assert_eq!(stalled(&mut cluster), [true; 3]);
    cluster.nodes.get_mut(&2).expect("it runs").syncs_slowly = false;
    cluster.sync(2);
    cluster.run_ms(500);
    assert_eq!(stalled(&mut cluster), [false; 3]);
}
