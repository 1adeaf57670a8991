//! Tests of the release level, which rises as soon as all members support the next one.

use super::cluster::{SimulatedCluster, refusal};
use crate::core::request::{
    AdminRequest, MemberReply, MemberRequest, Refusal, UpgradeBlocker, UpgradeStatus, WriteRequest,
};
use oarlock_types::auth::{AuthOp, AuthSecret};
use oarlock_types::command::{IdempotencyKey, KeyRange, KvOp, KvTxn};
use oarlock_types::site::SiteId;
use oarlock_types::{Command, MemberId, Rejection, ReleaseLevel};

const KNOWN: u32 = ReleaseLevel::KNOWN.get();

fn upgrade(cluster: &mut SimulatedCluster, id: u64) -> UpgradeStatus {
    match cluster.call(id, MemberRequest::Status) {
        Some(Ok(MemberReply::Status(status))) => status.upgrade,
        other => panic!("unexpected {other:?}"),
    }
}

fn levels(cluster: &mut SimulatedCluster) -> Vec<u32> {
    let ids: Vec<u64> = cluster.nodes.keys().copied().collect();
    ids.into_iter().map(|id| upgrade(cluster, id).level.get()).collect()
}

fn limited_delete() -> Command {
    let delete = KvOp::Delete { range: KeyRange::prefix(b"a"), want_previous: false, limit: 1 };
    Command::Txn(KvTxn { then: vec![delete], ..KvTxn::default() })
}

fn hold(release: &str) -> Command {
    Command::SetDowngrade { target: release.to_owned() }
}

/// Creates three members, of which the third supports only the first level. Nothing else keeps the level from rising.
fn with_an_old_member() -> SimulatedCluster {
    let mut cluster = SimulatedCluster::with(3, |options| {
        if options.node == MemberId(3) {
            options.level = ReleaseLevel::FIRST;
        }
    });
    cluster.run_ms(2_000);
    assert_eq!(levels(&mut cluster), [0, 0, 0]);
    cluster
}

/// Upgrades the third member while the leader cannot reach any other member. So the next command to the leader is in
/// its log, but not committed, when the leader could raise the level.
fn upgrade_the_last_while_the_leader_is_alone(cluster: &mut SimulatedCluster) {
    cluster.cut.extend([(1, 2), (2, 1), (1, 3), (3, 1)]);
    cluster.adjust = |_| {};
    cluster.restart(3);
}

#[test]
fn the_level_rises_once_the_last_member_is_upgraded() {
    let mut cluster = with_an_old_member();
    let old = UpgradeBlocker::Old { node: MemberId(3), name: "n3".into(), level: ReleaseLevel(0) };
    assert_eq!(upgrade(&mut cluster, 1).blockers, [old]);
    let rotate = Command::Auth(AuthOp::RotateKey { secret: AuthSecret::default() });
    for (member, command) in [(1, limited_delete()), (2, limited_delete()), (1, rotate)] {
        let refused = refusal(cluster.write(member, command));
        assert!(matches!(&refused, Refusal::TooEarly { .. }), "{refused:?}");
        assert!(refused.to_string().contains("\"n3\" runs an earlier release"), "{refused}");
    }
    cluster.adjust = |_| {};
    cluster.restart(3);
    cluster.run_ms(2_000);
    assert_eq!(levels(&mut cluster), [KNOWN; 3]);
    assert_eq!(upgrade(&mut cluster, 1).blockers, []);
    for member in [1, 2, 3] {
        let deleted = cluster.write(member, limited_delete());
        assert!(matches!(deleted, Some(Ok(_))), "{deleted:?}");
    }
}

#[test]
fn a_request_just_before_the_level_rises_may_be_repeated() {
    let mut cluster = with_an_old_member();
    upgrade_the_last_while_the_leader_is_alone(&mut cluster);
    let refused = refusal(cluster.write(1, limited_delete()));
    assert!(
        matches!(&refused, Refusal::NotProposed { .. }),
        "clients repeat this by themselves: {refused:?}"
    );
    cluster.cut.clear();
    cluster.run_ms(2_000);
    assert!(matches!(cluster.write(1, limited_delete()), Some(Ok(_))));
}

#[test]
fn a_hold_keeps_the_level_until_it_is_lifted() {
    let mut cluster = with_an_old_member();
    assert!(matches!(cluster.write(2, hold("0.1")), Some(Ok(_))));
    cluster.adjust = |_| {};
    cluster.restart(3);
    cluster.run_ms(2_000);
    assert_eq!(levels(&mut cluster), [0, 0, 0]);
    assert_eq!(upgrade(&mut cluster, 1).blockers, [UpgradeBlocker::Hold { release: "0.1".into() }]);
    assert!(matches!(cluster.write(2, hold("")), Some(Ok(_))));
    cluster.run_ms(1_000);
    assert_eq!(levels(&mut cluster), [KNOWN; 3]);
}

#[test]
fn a_hold_that_is_not_committed_yet_counts() {
    let mut cluster = with_an_old_member();
    upgrade_the_last_while_the_leader_is_alone(&mut cluster);
    assert_eq!(cluster.write(1, hold("0.1")), None, "it waits for a majority");
    cluster.run_ms(300);
    cluster.cut.clear();
    cluster.run_ms(2_000);
    assert_eq!(cluster.leader(), Some(1), "the same leader, or nothing was tested");
    assert_eq!(levels(&mut cluster), [0, 0, 0], "whoever asked for the hold may step back");
}

#[test]
fn a_hold_that_a_new_leader_has_yet_to_commit_counts() {
    let mut cluster = with_an_old_member();
    // The second member has the hold in its log, and the others do not know that.
    cluster.cut.extend([(2, 1), (1, 3), (3, 1)]);
    cluster.adjust = |_| {};
    cluster.restart(3);
    assert_eq!(cluster.write(1, hold("0.1")), None, "it waits for a majority");
    cluster.cut.insert((1, 2));
    cluster.elect_and_cut_off(2);
    cluster.run_ms(300);
    cluster.cut.clear();
    cluster.run_ms(2_000);
    assert_eq!(cluster.leader(), Some(2), "the same leader, or nothing was tested");
    assert_eq!(upgrade(&mut cluster, 2).held_for, "0.1", "it was in the log, or nothing was tested");
    assert_eq!(levels(&mut cluster), [0, 0, 0], "whoever asked for the hold may step back");
}

#[test]
fn a_member_that_is_being_added_counts() {
    let mut cluster = with_an_old_member();
    upgrade_the_last_while_the_leader_is_alone(&mut cluster);
    let (peer_urls, name) = (vec!["http://10.0.0.9:2380".to_owned()], String::new());
    let add = MemberRequest::Admin(AdminRequest::AddMember {
        peer_urls,
        name,
        stay_learner: false,
        site: SiteId(0),
    });
    assert_eq!(cluster.call(1, add), None, "it waits for a majority");
    cluster.run_ms(300);
    cluster.cut.clear();
    cluster.run_ms(2_000);
    assert_eq!(cluster.leader(), Some(1), "the same leader, or nothing was tested");
    let found = upgrade(&mut cluster, 1);
    let [UpgradeBlocker::Silent { node, .. }] = found.blockers[..] else { panic!("unexpected {found:?}") };
    assert_eq!(found.level, ReleaseLevel(0), "nobody knows the program of the new member");
    cluster.start_joiner(node.get());
    cluster.run_ms(3_000);
    assert_eq!(levels(&mut cluster), [KNOWN; 4]);
}

/// Returns a write whose deadline passed long ago.
fn late_write() -> MemberRequest {
    let name = IdempotencyKey { key: "late".into(), retain_ms: 1, not_after_ms: 1, checksum: 0 };
    MemberRequest::Write(WriteRequest {
        idempotency: Some(name),
        ..WriteRequest::of(Command::Txn(KvTxn::default()))
    })
}

#[test]
fn a_deadline_counts_by_the_level_of_the_cluster_and_not_of_the_member_that_takes_the_write() {
    let mut cluster = with_an_old_member();
    assert!(matches!(cluster.call(2, late_write()), Some(Ok(_))), "old members do not see the deadline");
    cluster.run_ms(100);
    cluster.cut.insert((1, 2));
    cluster.adjust = |_| {};
    cluster.restart(3);
    cluster.run_ms(900);
    assert_eq!(levels(&mut cluster), [KNOWN, 0, KNOWN]);
    cluster.cut.clear();
    let refused = cluster.call(2, late_write());
    assert!(matches!(refused, Some(Err(Refusal::Rejected(Rejection::DeadlinePassed { .. })))), "{refused:?}");
}
