//! Tests of the decisions on failover, switchover and return, with hand-made reports.

use super::*;
use crate::core::request::AdminRequest;
use oarlock_types::Revision;
use oarlock_types::site::{Timeline, TimelineBreak};

const A: SiteId = SiteId(0);
const B: SiteId = SiteId(1);

/// Members 1 to 3 are a1 to a3 and vote; members 4 to 6 are b1 to b3.
fn members() -> Vec<ClusterMember> {
    let member = |id: u64| ClusterMember {
        node: MemberId(id),
        name: format!("{}{}", if id <= 3 { "a" } else { "b" }, (id - 1) % 3 + 1),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        learner: id > 3,
        stay_learner: false,
        version: String::new(),
        site: if id <= 3 { A } else { B },
    };
    (1..=6).map(member).collect()
}

fn record() -> SiteRecord {
    let counted = (1..=6).map(MemberId).collect();
    SiteRecord { names: vec!["a".into(), "b".into()], counted, ..SiteRecord::default() }
}

/// Report of a member that has applied `index` entries and hears no leader.
fn report(id: u64, index: u64) -> SiteReport {
    SiteReport {
        node: MemberId(id),
        origin: 7,
        cluster_id: 7,
        record: record(),
        members: members(),
        known: SitePosition { index, revision: Revision(index) },
        applied: index,
        ..SiteReport::default()
    }
}

fn to(site: &str) -> FailoverRequest {
    FailoverRequest { site: site.to_owned(), ..FailoverRequest::default() }
}

fn order(request: &FailoverRequest, reports: &[SiteReport]) -> FailoverOrder {
    match plan_failover(request, &reports[0], &reports[1..], 0) {
        Ok(FailoverPlan::Order(order)) => order,
        other => panic!("no order: {other:?}"),
    }
}

fn refusal(request: &FailoverRequest, reports: &[SiteReport]) -> String {
    plan_failover(request, &reports[0], &reports[1..], 0).expect_err("refused")
}

/// Report of b1 after its site has begun timeline 1 with the first 100 entries.
fn after_failover() -> SiteReport {
    let order = order(&to("b"), &[report(4, 100), report(5, 100)]);
    let (index, revision) = (oarlock_types::Index(100), Revision(100));
    let end = TimelineBreak {
        offset: 0,
        timeline: Timeline(0),
        next: order.timeline,
        index,
        revision,
        stamp_ms: 0,
        cluster_id: 7,
    };
    SiteReport {
        cluster_id: order.cluster_id,
        record: SiteRecord { timeline: order.timeline, leading: B, breaks: vec![end], ..record() },
        members: members().split_off(3),
        begun_order: Some(order),
        ..report(4, 110)
    }
}

#[test]
fn a_failover_waits_for_entries_that_may_have_removed_its_voters() {
    let replaying = SiteReport { applied: 90, ..report(6, 200) };
    let reports = [report(4, 100), report(5, 100), replaying];
    assert_eq!(refusal(&to("b"), &reports), "b3 is still applying its log; repeat the command");
    let named = FailoverRequest { members: vec!["b1".into()], ..to("b") };
    assert_eq!(order(&named, &reports).voters, [MemberId(4)]);
}

#[test]
fn two_operators_give_the_same_order_and_the_best_member_campaigns_first() {
    let one = order(&to("b"), &[report(4, 90), report(5, 100)]);
    assert_eq!((one.timeline, one.first_candidate, one.voters.len()), (Timeline(1), MemberId(5), 3));
    assert_eq!(order(&to("b"), &[report(6, 95), report(4, 90)]).cluster_id, one.cluster_id);
    let half_way = SiteReport { order: Some(one.clone()), ..report(5, 100) };
    assert_eq!(order(&to("b"), &[report(4, 90), half_way]), one, "an order under way is completed");
}

#[test]
fn refusals_name_the_right_command() {
    let hears_leader = SiteReport { leader_silent_ms: Some(40), ..report(4, 100) };
    let told = SiteReport { told_timeline: Some(Timeline(16)), ..report(4, 100) };
    let succeeded = SiteReport { successor: Some(Timeline(17)), ..report(1, 100) };
    let above_one = FailoverRequest { above: Some(Timeline(1)), ..to("a") };
    for (request, reports, words) in [
        (to("c"), vec![report(4, 100)], "the cluster has a, b"),
        (to("b"), vec![report(1, 100)], "send it to b1, b2, b3"),
        (to("b"), vec![hears_leader, report(5, 100)], "`oarlock site switchover b`"),
        (
            to("b"),
            vec![report(4, 100), report(5, 100), report(1, 100), report(2, 100)],
            "site a leads and works",
        ),
        (to("a"), vec![report(1, 100), report(2, 100)], "leads already, and timeline 0 goes on"),
        (to("b"), vec![report(4, 100)], "b2, b3. Start them, or, if they are lost for good, run"),
        (
            to("b"),
            vec![report(4, 100), SiteReport { first: 500, ..report(5, 900) }],
            "failover b --members b2`",
        ),
        (to("b"), vec![told, report(5, 100)], "failover b --above 16`"),
        (above_one, vec![succeeded, report(2, 100)], "failover a --above 17`"),
        (
            FailoverRequest { members: vec!["b2".into()], ..to("b") },
            vec![report(4, 100)],
            "b2 does not answer",
        ),
    ] {
        let message = refusal(&request, &reports);
        assert!(message.contains(words), "{message}");
    }
    let long = plan_failover(&to("b"), &report(4, 100), &[report(5, 100)], 90_000).expect_err("asks");
    assert!(long.contains("failover b --pause 90s`"), "{long}");
}

#[test]
fn the_newest_list_of_members_decides_who_votes() {
    let mut old = report(4, 50);
    old.record.counted.truncate(4);
    assert_eq!(order(&to("b"), &[old.clone()]).voters, [MemberId(4)]);
    assert_eq!(order(&to("b"), &[old, report(5, 100)]).voters.len(), 3);
}

#[test]
fn a_leading_site_stops_its_writes_before_it_goes_above_another_timeline() {
    let request = FailoverRequest { above: Some(Timeline(17)), ..to("a") };
    let plan = plan_failover(&request, &report(1, 100), &[report(2, 100)], 0);
    assert_eq!(plan, Ok(FailoverPlan::StopWritesFirst(Timeline(17))));
    let stopped = |id| SiteReport {
        record: SiteRecord { succeeded_by: Some(Timeline(17)), ..record() },
        successor: Some(Timeline(17)),
        ..report(id, 101)
    };
    assert_eq!(plan_failover(&request, &stopped(1), &[report(2, 100)], 0), plan);
    assert_eq!(order(&request, &[stopped(1), stopped(2)]).timeline, Timeline(32));
}

#[test]
fn a_site_can_take_over_in_the_middle_of_a_switchover() {
    let switching = |id| {
        let mut report = SiteReport { is_changing_voters: true, ..report(id, 100) };
        report.record.leading = B;
        report.members.iter_mut().for_each(|member| member.learner = member.site == A);
        report
    };
    assert_eq!(order(&to("b"), &[switching(4), switching(5), switching(1)]).timeline, Timeline(1));
    assert!(refusal(&to("b"), &[4, 5, 1, 2].map(switching)).contains("leads already"));
}

#[test]
fn parts_of_a_site_that_take_over_apart_begin_different_timelines() {
    let alone = |name: &str, id| {
        order(&FailoverRequest { members: vec![name.to_owned()], ..to("b") }, &[report(id, 100)]).timeline.0
    };
    let majority = order(&to("b"), &[report(5, 100), report(6, 100)]).timeline.0;
    assert_eq!([majority, alone("b1", 4), alone("b2", 5)], [1, 17, 33]);
}

#[test]
fn members_that_were_left_behind_and_their_successors_begin_different_timelines() {
    let above = |names: &[&str]| FailoverRequest {
        above: Some(Timeline(32)),
        members: names.iter().map(|&name| name.to_owned()).collect(),
        ..to("b")
    };
    let mut timelines = vec![order(&above(&[]), &[report(5, 100), report(6, 100)]).timeline];
    timelines
        .extend([("b2", 5), ("b3", 6)].map(|(name, id)| order(&above(&[name]), &[report(id, 100)]).timeline));
    // In the other history, only b1 has returned.
    let mut returned = report(4, 200);
    returned.record.timeline = Timeline(32);
    returned.record.former_members = returned.members.split_off(4);
    timelines.extend([&[][..], &["b1"]].map(|names| order(&above(names), &[returned.clone()]).timeline));
    assert!(timelines.is_sorted_by(|lower, higher| lower < higher), "{timelines:?}");
}

#[test]
fn a_site_that_has_not_caught_up_takes_over_only_with_named_members() {
    let mut new = report(4, 100);
    new.record.counted.truncate(3);
    assert!(refusal(&to("b"), &[new.clone()]).contains("`oarlock site failover b --members b1`"));
    assert_eq!(
        order(&FailoverRequest { members: vec!["b1".into()], ..to("b") }, &[new]).voters,
        [MemberId(4)]
    );
}

#[test]
fn a_refused_order_stops_no_writes() {
    let request = FailoverRequest { above: Some(Timeline(17)), ..to("a") };
    let long = plan_failover(&request, &report(1, 100), &[report(2, 100)], 90_000).expect_err("asks first");
    assert!(long.contains("failover a --above 17 --pause 90s`"), "{long}");
    let one_site = SiteReport { record: SiteRecord::default(), ..report(1, 100) };
    let request = FailoverRequest { site: "main".to_owned(), members: vec!["a1".to_owned()], ..request };
    assert!(refusal(&request, &[one_site]).contains("only one site"));
}

#[test]
fn a_late_member_takes_the_order_unless_it_knows_too_much() {
    let begun = after_failover();
    let succeeded = Some(Reaction::Succeeded(Timeline(1)));
    assert_eq!(reaction(&report(6, 100), &begun), begun.begun_order.clone().map(Reaction::TakeOrder));
    assert_eq!(reaction(&report(6, 101), &begun), succeeded);
    assert_eq!(reaction(&report(1, 100), &begun), succeeded);
    let ordered = SiteReport { order: begun.begun_order.clone(), ..report(4, 100) };
    assert_eq!(reaction(&report(1, 100), &ordered), None, "an order alone stops nobody");
    assert_eq!(reaction(&SiteReport { origin: 8, ..report(1, 100) }, &begun), None, "another cluster");

    assert_eq!(reaction(&report(5, 100), &ordered), None, "only an operator passes it on");

    let others = [report(1, 120), report(5, 100), report(6, 101)];
    let nodes =
        |site| returning_members(site, &begun, &others).iter().map(|one| one.node.get()).collect::<Vec<_>>();
    assert_eq!((nodes(A), nodes(B)), (vec![1], vec![6]));
    assert_eq!(parting_break(&begun.record, &record()).map(|last| last.revision), Some(Revision(100)));
    assert_eq!(parting_break(&begun.record, &begun.record), None);
}

#[test]
fn a_switchover_needs_a_site_that_answers_and_has_caught_up() {
    let progress =
        SiteProgress { site: B, members: 3, lag_ms: Some(60), is_reachable: true, ..SiteProgress::default() };
    let request = |progress: SiteProgress| {
        let sites = vec![progress];
        let status =
            SiteStatus { record: record().into(), sites, revision: Revision(28), ..SiteStatus::default() };
        switchover_request(&status, &members(), "b")
    };
    let ids = |ids: [u64; 3]| ids.map(MemberId).to_vec();
    let expected = AdminRequest::Switchover { promote: ids([4, 5, 6]), demote: ids([1, 2, 3]) };
    assert_eq!(request(progress.clone()), Ok(expected));
    let behind = request(SiteProgress { lag_ms: Some(2_500), ..progress.clone() });
    assert_eq!(behind, Err("site b is 28 revisions and 2.5 s behind".to_owned()));
    let silent = request(SiteProgress { silent: vec![MemberId(6)], ..progress });
    assert_eq!(silent, Err("site b is out of reach; silent: b3".to_owned()));
}

#[test]
fn reports_survive_their_encoding() {
    let begun = after_failover();
    let report = SiteReport { order: begun.begun_order.clone(), successor: Some(Timeline(16)), ..begun };
    assert_eq!(wire::report_from_proto(wire::report_to_proto(&report)), report);
}

#[test]
fn lags_grow_with_the_age_of_a_status_unless_there_is_one_site() {
    let site = |lag_ms| SiteProgress { lag_ms, ..SiteProgress::default() };
    let sites = vec![site(Some(60)), site(None)];
    let mut status = SiteStatus { sites, covered_lag_ms: Some(70), ..SiteStatus::default() };
    let aged = status.aged_by(40);
    assert_eq!((aged.sites, aged.covered_lag_ms), (vec![site(Some(100)), site(None)], Some(110)));
    status.sites.pop();
    assert_eq!(status.aged_by(40), status);
}

#[test]
fn of_two_groups_in_one_timeline_exactly_one_stops() {
    let winner = SiteReport { cluster_id: 9, ..after_failover() };
    let loser = SiteReport { node: MemberId(5), cluster_id: 8, ..after_failover() };
    assert_eq!(reaction(&loser, &winner), Some(Reaction::Succeeded(Timeline(2))));
    assert_eq!(reaction(&winner, &loser), None);
    assert_eq!(reaction(&winner, &SiteReport { cluster_id: 9, ..loser }), None, "members of one group");
}

#[test]
fn a_member_that_is_entering_its_timeline_stops_it_only_for_a_higher_group() {
    let begun = SiteReport { cluster_id: 9, ..after_failover() };
    let entering = SiteReport { cluster_id: 9, order: begun.begun_order.clone(), ..report(6, 100) };
    assert_eq!(reaction(&entering, &begun), None, "its own group");
    assert_eq!(reaction(&entering, &SiteReport { cluster_id: 8, ..begun.clone() }), None, "that one stops");
    let higher = SiteReport { cluster_id: 10, ..begun };
    assert_eq!(reaction(&entering, &higher), Some(Reaction::Succeeded(Timeline(2))));
}

#[test]
fn a_voter_that_does_not_know_that_its_site_counts_may_lack_covered_writes() {
    let mut voter = report(4, 95);
    let mut learner = report(5, 100);
    voter.record.counted.truncate(3);
    learner.record.counted.truncate(4);
    let message = refusal(&to("b"), &[voter, learner]);
    assert!(message.contains("covered writes may then be missing"), "{message}");
}
