//! Tests of administrative requests, which any member accepts.

use super::cluster::{SimulatedCluster, put, refusal};
use crate::core::request::{AdminRequest, InvitedMember, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_types::command::{Alarm, AlarmKind, ClusterMember, InvitationOp, NewInvitation, SecretHash};
use oarlock_types::site::SiteId;
use oarlock_types::{Command, MemberId, Rejection};

pub(super) fn members(result: Option<crate::core::request::RequestResult>) -> (u64, Vec<ClusterMember>) {
    match result {
        Some(Ok(MemberReply::Members { added, members })) => (added.get(), members),
        other => panic!("unexpected {other:?}"),
    }
}

fn add(url: &str, stay_learner: bool) -> MemberRequest {
    let (peer_urls, name) = (vec![url.to_owned()], String::new());
    MemberRequest::Admin(AdminRequest::AddMember { peer_urls, name, stay_learner, site: SiteId(0) })
}

#[test]
fn leadership_moves_when_asked_of_a_follower() {
    let mut cluster = SimulatedCluster::new(3);
    let origin = cluster.ask(2, 1, MemberRequest::Admin(AdminRequest::MoveLeader(MemberId(3))));
    cluster.run_ms(500);
    assert_eq!(cluster.reply(2, origin), Some(Ok(MemberReply::Done)));
    assert_eq!(cluster.leader(), Some(3));
}

#[test]
fn a_member_is_added_as_a_learner_and_becomes_a_voter_by_itself() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.write(1, put("a", "1"));
    let (added, all) = members(cluster.call(2, add("http://10.0.0.9:2380", false)));
    assert_eq!(all.len(), 4);
    assert!(all.iter().any(|member| member.node.get() == added && member.learner));
    cluster.start_joiner(added);
    cluster.run_ms(2_000);
    let status = cluster.call(added, MemberRequest::Status);
    let Some(Ok(MemberReply::Status(status))) = status else { panic!("unexpected {status:?}") };
    assert!(status.members.iter().all(|member| !member.learner), "{:?}", status.members);
    assert_eq!(cluster.get(added, "a").as_deref(), Some("1"));
}

#[test]
fn a_new_leader_changes_the_members_as_soon_as_it_knows_them() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.cut.extend([(1, 2), (2, 1), (1, 3), (3, 1)]);
    cluster.elect_and_cut_off(2);
    let origin = cluster.ask(2, 1, MemberRequest::Admin(AdminRequest::RemoveMember(MemberId(1))));
    cluster.settle();
    assert_eq!(cluster.reply(2, origin), None, "it has yet to commit in its own term");
    cluster.cut.clear();
    cluster.run_ms(1_000);
    assert_eq!(members(cluster.reply(2, origin)).1.len(), 2);
}

#[test]
fn a_learner_that_shall_stay_one_stays_one() {
    let mut cluster = SimulatedCluster::new(1);
    let (added, _) = members(cluster.call(1, add("http://10.0.0.9:2380", true)));
    cluster.start_joiner(added);
    cluster.run_ms(2_000);
    let learns = |cluster: &mut SimulatedCluster| {
        let status = cluster.call(1, MemberRequest::Status);
        let Some(Ok(MemberReply::Status(status))) = status else { panic!("unexpected {status:?}") };
        status.members.iter().any(|member| member.learner)
    };
    assert!(learns(&mut cluster));
    let origin = cluster.ask(1, 1, MemberRequest::Admin(AdminRequest::PromoteMember(MemberId(added))));
    cluster.run_ms(500);
    members(cluster.reply(1, origin));
    assert!(!learns(&mut cluster));
}

#[test]
fn a_change_is_not_done_because_an_earlier_process_made_one() {
    let mut cluster = SimulatedCluster::new(3);
    members(cluster.call(1, add("http://10.0.0.7:2380", true)));
    cluster.restart(1);
    cluster.elect(1);
    // The alarm is applied before the new changes, and publishes a view of the cluster that names the earlier change.
    cluster.cut.extend([(1, 2), (1, 3)]);
    let alarm = Alarm { node: MemberId(1), kind: AlarmKind::NoSpace };
    let raise = WriteRequest::of(Command::SetAlarm { alarm, raised: true });
    cluster.ask(1, 1, MemberRequest::Write(raise));
    cluster.settle();
    let urls = ["http://10.0.0.8:2380", "http://10.0.0.9:2380"];
    let changes = urls.map(|url| cluster.ask(1, 1, add(url, true)));
    cluster.settle();
    cluster.cut.clear();
    cluster.run_ms(1_000);
    // If the first one were taken for done too early, the second one would be refused.
    for change in changes {
        members(cluster.reply(1, change));
    }
}

#[test]
fn an_address_in_use_and_an_unknown_member_are_refused() {
    let mut cluster = SimulatedCluster::new(3);
    let taken = refusal(cluster.call(2, add("http://10.0.0.3:2380", false)));
    assert!(matches!(taken, Refusal::Rejected(Rejection::MembershipRefused { .. })), "{taken:?}");
    let unknown = refusal(cluster.call(1, MemberRequest::Admin(AdminRequest::RemoveMember(MemberId(44)))));
    assert!(matches!(unknown, Refusal::Rejected(Rejection::MembershipRefused { .. })), "{unknown:?}");
    let nowhere = refusal(cluster.call(1, add("", false)));
    assert!(matches!(nowhere, Refusal::Invalid { .. }), "{nowhere:?}");
}

#[test]
fn a_leader_that_is_removed_hands_over_first() {
    let mut cluster = SimulatedCluster::new(3);
    let origin = cluster.ask(1, 1, MemberRequest::Admin(AdminRequest::RemoveMember(MemberId(1))));
    cluster.run_ms(1_500);
    assert!(cluster.nodes[&1].removed);
    assert!(cluster.leader().is_some_and(|leader| leader != 1));
    let status = cluster.call(2, MemberRequest::Status);
    let Some(Ok(MemberReply::Status(status))) = status else { panic!("unexpected {status:?}") };
    assert_eq!(status.members.len(), 2);
    // The removed member may be unable to confirm its removal, but it must not report that the request was rejected.
    if let Some(Err(refused)) = cluster.reply(1, origin) {
        assert!(!matches!(refused, Refusal::Rejected(_)), "{refused:?}");
    }
}

fn invite(name: &str, url: &str, secret: u8) -> NewInvitation {
    let (name, peer_urls) = (name.to_owned(), vec![url.to_owned()]);
    NewInvitation { name, peer_urls, secret: SecretHash([secret; 32]), valid_for_ms: 60_000, site: SiteId(0) }
}

fn join(invite: &NewInvitation) -> MemberRequest {
    let NewInvitation { name, peer_urls, secret, .. } = invite.clone();
    MemberRequest::Admin(AdminRequest::Join(InvitedMember { secret, name, peer_urls }))
}

fn invited(cluster: &mut SimulatedCluster, op: InvitationOp) {
    let written = cluster.write(1, Command::Invitation(op));
    assert!(matches!(written, Some(Ok(MemberReply::Written(_)))), "{written:?}");
}

#[test]
fn an_invitation_admits_one_member_that_may_ask_again_until_it_has_begun() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.run_ms(2_000);
    let invite = invite("n9", "http://10.0.0.9:2380", 1);
    let strange = refusal(cluster.call(2, join(&invite)));
    assert!(strange.to_string().contains("is not known here"), "{strange}");
    invited(&mut cluster, InvitationOp::Invite(invite.clone()));
    // Both members ask before either is added.
    let asked = [2, 3].map(|member| (member, cluster.ask(member, 1, join(&invite))));
    cluster.run_ms(500);
    let ids = asked.map(|(member, origin)| {
        let (_, all) = members(cluster.reply(member, origin));
        assert_eq!(all.len(), 4);
        all.into_iter().find(|member| member.name == "n9").expect("it was added").node.get()
    });
    assert_eq!(ids[0], ids[1], "it is the same one");
    cluster.start_joiner(ids[0]);
    cluster.run_ms(2_000);
    let late = refusal(cluster.call(2, join(&invite)));
    assert!(late.to_string().contains("the invitation was used"), "{late}");
}

#[test]
fn what_was_withdrawn_before_admits_nobody() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.run_ms(2_000);
    let invite = invite("n9", "http://10.0.0.9:2380", 1);
    invited(&mut cluster, InvitationOp::Invite(invite.clone()));
    // The leader has the withdrawal in its log, but has not applied it, when the member wants to join.
    cluster.cut.extend([(1, 2), (2, 1), (1, 3), (3, 1)]);
    let withdraw = WriteRequest::of(Command::Invitation(InvitationOp::Withdraw { name: "n9".to_owned() }));
    let withdrawn = cluster.ask(1, 1, MemberRequest::Write(withdraw));
    cluster.settle();
    let joining = cluster.ask(1, 2, join(&invite));
    cluster.settle();
    assert_eq!((cluster.reply(1, withdrawn), cluster.reply(1, joining)), (None, None));
    cluster.cut.clear();
    cluster.run_ms(500);
    assert!(matches!(cluster.reply(1, withdrawn), Some(Ok(_))));
    let refused = refusal(cluster.reply(1, joining));
    assert!(refused.to_string().contains("is not known here"), "{refused}");
}

#[test]
fn a_member_is_replaced_in_one_step() {
    let mut cluster = SimulatedCluster::new(3);
    cluster.run_ms(2_000);
    // The successor has the name and the address of the member that it replaces.
    let successor = invite("n3", "http://10.0.0.3:2380", 1);
    let replace = |node, successor: &NewInvitation| {
        MemberRequest::Admin(AdminRequest::ReplaceMember {
            node: MemberId(node),
            successor: successor.clone(),
        })
    };
    let taken = refusal(cluster.call(1, replace(3, &invite("n4", "http://10.0.0.2:2380", 2))));
    assert!(taken.to_string().contains("belongs to a member already"), "{taken}");
    let (_, left) = members(cluster.call(2, replace(3, &successor)));
    assert_eq!(left.len(), 2);
    let (_, all) = members(cluster.call(2, join(&successor)));
    assert!(all.iter().any(|member| member.name == "n3" && member.learner), "{all:?}");
}
