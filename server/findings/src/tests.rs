//! Tests of the rules: each changes the facts of a healthy cluster, and compares all findings.

use crate::*;

const DAY_MS: u64 = 86_400_000;
const NOW_MS: u64 = 20_000 * DAY_MS;

/// Returns a cluster without any finding. Its members are `n1`, `n2` and so on, and `n1` leads and observes.
fn healthy(count: u64) -> ClusterFacts {
    let member = |id: u64| {
        let certificate = CertificateFacts {
            shown_to: "clients".into(),
            begins_ms: NOW_MS - 351 * DAY_MS,
            ends_ms: NOW_MS + 14 * DAY_MS,
            missing_hosts: vec![],
        };
        let facts = MemberFacts {
            now_ms: NOW_MS,
            machine: format!("machine {id}"),
            term: 2,
            leader: 1,
            committed: 100,
            applied: 100,
            reaches: (1..=count).filter(|other| *other != id).collect(),
            sync_us: Some(99_999),
            disk_left_bytes: 1 << 30,
            disk_low_bytes: 1 << 30,
            connections: 60,
            standing_bytes: 60,
            standing_bytes_max: 100,
            connections_max: 100,
            late_heartbeats: 1,
            state_bytes: 79 << 20,
            quota_bytes: Some(100 << 20),
            crashes: 2,
            certificates: vec![certificate],
            ..MemberFacts::default()
        };
        let answer = MemberAnswer::Facts { facts: Box::new(facts), clock_ahead_ms: 0 };
        let (name, version) = (format!("n{id}"), "0.3.0".to_owned());
        ObservedMember { id, name, is_voter: true, version, answer, ..ObservedMember::default() }
    };
    ClusterFacts {
        observer: "n1".into(),
        now_ms: NOW_MS,
        members: (1..=count).map(member).collect(),
        committed_earlier: 100,
        is_auth_enabled: true,
        ..ClusterFacts::default()
    }
}

fn member(cluster: &mut ClusterFacts, id: usize) -> &mut MemberFacts {
    match &mut cluster.members[id - 1].answer {
        MemberAnswer::Facts { facts, .. } => facts,
        other => panic!("n{id} has no facts: {other:?}"),
    }
}

fn kill(cluster: &mut ClusterFacts, id: usize) {
    cluster.members[id - 1].answer = MemberAnswer::Silent("connection refused".into());
    for other in &mut cluster.members {
        if let MemberAnswer::Facts { facts, .. } = &mut other.answer {
            facts.reaches.retain(|reached| *reached != id as u64);
        }
    }
}

fn set_clock(cluster: &mut ClusterFacts, id: usize, ahead_ms: i64) {
    if let MemberAnswer::Facts { clock_ahead_ms, .. } = &mut cluster.members[id - 1].answer {
        *clock_ahead_ms = ahead_ms;
    }
}

fn set_validity(cluster: &mut ClusterFacts, age_ms: u64, left_ms: u64) {
    let certificate = &mut member(cluster, 2).certificates[0];
    certificate.begins_ms = NOW_MS - age_ms;
    certificate.ends_ms = NOW_MS + left_ms;
}

/// Lets all members trust these CAs, and returns what n2 trusts.
fn trust<'a>(cluster: &'a mut ClusterFacts, authorities: &[&str]) -> &'a mut TrustFacts {
    let own_authorities: Vec<String> = authorities.iter().map(ToString::to_string).collect();
    let trust = TrustFacts { own_authorities, ends_ms: NOW_MS + 90 * DAY_MS, ..TrustFacts::default() };
    (1..=3).for_each(|id| member(cluster, id).trust = Some(trust.clone()));
    member(cluster, 2).trust.as_mut().expect("just set")
}

fn client<'a>(cluster: &'a mut ClusterFacts, name: &str) -> &'a mut ClientCertificateFacts {
    let clients = &mut member(cluster, 2).client_certificates;
    clients.push(ClientCertificateFacts { name: name.into(), ..ClientCertificateFacts::default() });
    &mut clients[0]
}

/// Gives the first members a setting in their files.
fn set(cluster: &mut ClusterFacts, name: &str, values: &[&str]) {
    for (id, value) in (1..).zip(values) {
        member(cluster, id).file_settings.insert(name.into(), format!("{value:?}"));
    }
}

fn stuck(kind: StuckKind, since_ms: Option<u64>) -> StuckWork {
    StuckWork { kind, root: "/root".into(), count: 2, since_ms }
}

fn site(name: &str, lag_ms: Option<u64>) -> SiteFacts {
    SiteFacts { name: name.into(), leads: name == "a", is_reachable: true, lag_ms }
}

fn names(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|finding| format!("{} {}", finding.code.name(), finding.subject)).collect()
}

/// Changes a healthy cluster, and returns its diagnosis after the change has lasted.
fn after(count: u64, change: impl FnOnce(&mut ClusterFacts)) -> Diagnosis {
    let (mut cluster, mut timer) = (healthy(count), FindingTimer::default());
    change(&mut cluster);
    timer.observe(&cluster, 0);
    timer.diagnose(cluster, COUNTS_AFTER_MS)
}

/// Defines tests: the number of members, a change of the cluster, and the findings that follow.
#[test]
fn a_following_site_without_a_leader_is_told_of_the_failover() {
    let diagnosis = after(3, |c| {
        c.sites = vec![site("a", None), site("b", Some(0))];
        c.members[0].site = "b".into();
        c.members[0].is_voter = false;
        kill(c, 2);
        kill(c, 3);
    });
    let remedy = &diagnosis.findings[0].remedy;
    assert!(
        remedy.contains("If site a is gone") && remedy.ends_with("`oarlock site failover b`."),
        "{remedy}"
    );
}

macro_rules! rules {
    ($($name:ident: $count:literal, $change:expr => [$($expected:literal),*];)*) => {
        $(#[test]
        fn $name() {
            let expected: &[&str] = &[$($expected),*];
            assert_eq!(names(&after($count, $change).findings), expected);
        })*

        #[test]
        fn every_code_has_a_test() {
            let tested: Vec<&str> = vec![$($($expected,)*)*];
            for code in FindingCode::ALL {
                assert!(tested.iter().any(|one| one.split(' ').next() == Some(code.name())), "{code:?}");
            }
        }
    };
}

rules! {
    values_just_within_their_limits_are_healthy: 3, |_| {} => [];
    two_of_three_are_dead: 3, |c| { kill(c, 2); kill(c, 3) }
        => ["no-majority cluster", "member-silent n2", "member-silent n3"];
    learners_make_no_majority: 5, |c| {
        (c.members[3].is_voter, c.members[4].is_voter) = (false, false);
        kill(c, 2);
        kill(c, 3);
    } => ["no-majority cluster", "member-silent n2", "member-silent n3"];
    nobody_knows_a_leader: 3, |c| (1..=3).for_each(|id| member(c, id).leader = 0) => ["no-leader cluster"];
    a_dead_member_does_not_lead: 3, |c| kill(c, 1) => ["no-leader cluster", "member-silent n1"];
    a_leader_that_has_stepped_down_does_not_lead: 3, |c| member(c, 1).leader = 0 => ["no-leader cluster"];
    another_site_has_taken_over: 3, |c| c.is_superseded = true => ["no-leader cluster"];
    one_of_three_is_dead: 3, |c| kill(c, 3) => ["majority-at-risk n3", "member-silent n3"];
    one_of_five_is_dead: 5, |c| kill(c, 3) => ["member-silent n3"];
    a_member_sends_its_clients_away: 5, |c| member(c, 2).is_behind = true => ["member-behind n2"];
    a_member_lacks_old_entries: 5, |c| member(c, 2).applied = 99 => ["member-behind n2"];
    the_leader_has_halted: 3, |c| member(c, 1).halt = Some(crate::HaltFacts::default())
        => ["no-leader cluster", "member-behind n1"];
    a_member_that_is_behind_is_no_spare: 3, |c| member(c, 2).applied = 99
        => ["majority-at-risk n2", "member-behind n2"];
    new_entries_may_be_on_their_way: 3, |c| member(c, 1).committed = 90_000 => [];
    two_others_do_not_reach_each_other: 3, |c| {
        member(c, 2).reaches = vec![1];
        member(c, 3).reaches = vec![1];
    } => ["peers-apart n2", "peers-apart n3"];
    a_member_that_others_reach_is_not_silent: 3, |c| {
        c.members[2].answer = MemberAnswer::Silent("timeout".into());
        member(c, 1).reaches = vec![2];
    } => ["peers-apart n1"];
    a_clock_is_behind: 3, |c| set_clock(c, 2, -1_001) => ["clock-off n2"];
    a_second_is_tolerated: 3, |c| set_clock(c, 2, 1_000) => [];
    the_observers_own_clock_is_off: 3, |c| (2..=3).for_each(|id| set_clock(c, id, 60_000)) => ["clock-off n1"];
    a_disk_is_slow: 3, |c| member(c, 2).sync_us = Some(100_000) => ["slow-disk n2"];
    a_disk_is_low: 3, |c| member(c, 2).disk_left_bytes -= 1 => ["disk-low n2"];
    a_full_disk_is_one_finding: 3, |c| {
        (member(c, 2).disk_left_bytes, member(c, 2).is_full) = (0, true);
        c.space_alarms = vec![2];
    } => ["disk-full n2"];
    history_was_compacted_early: 3, |c| member(c, 2).has_compacted_for_disk = true => ["disk-low n2"];
    an_early_compaction_replaces_the_warning: 3, |c| {
        member(c, 2).state_bytes = 80 << 20;
        member(c, 2).has_compacted_for_quota = true;
    } => ["backend-quota-low n2"];
    a_state_is_near_its_quota: 3, |c| member(c, 2).state_bytes = 80 << 20 => ["backend-quota-low n2"];
    a_state_is_over_its_quota: 3, |c| {
        member(c, 2).state_bytes = 101 << 20;
        member(c, 2).is_full = true;
    } => ["disk-full n2"];
    a_member_keeps_crashing: 1, |c| member(c, 1).crashes = 3 => ["member-unstable n1", "one-machine cluster"];
    a_member_keeps_falling_silent: 3, |c| member(c, 2).outages_seen = vec![3; 4] => ["member-unstable n3"];
    outages_that_two_have_seen_count_once: 3, |c| (1..=2).for_each(|id| member(c, id).outages_seen = vec![3; 3]) => [];
    leaders_change_often: 5, |c| (1..=5).for_each(|id| member(c, id).lost_leaderships = 1) => ["leader-changes cluster"];
    four_changes_of_the_leader_are_tolerated: 3, |c| member(c, 2).lost_leaderships = 4 => [];
    a_member_that_stops_is_no_spare: 3, |c| member(c, 2).is_stopping = true => ["majority-at-risk n2"];
    a_short_certificate_has_a_quarter_left: 3, |c| set_validity(c, 6 * DAY_MS, 2 * DAY_MS) => [];
    a_short_certificate_was_not_renewed: 3, |c| set_validity(c, 6 * DAY_MS + 1, 2 * DAY_MS - 1) => ["certificate-ends n2"];
    a_certificate_of_unknown_age_ends_soon: 3, |c| set_validity(c, NOW_MS, 13 * DAY_MS) => ["certificate-ends n2"];
    an_alarm_names_no_member: 3, |c| c.space_alarms = vec![0] => ["disk-full cluster"];
    data_is_damaged: 5, |c| c.damage_alarms = vec![3] => ["damaged-data n3"];
    data_is_disputed: 3, |c| member(c, 2).is_disputed = true => ["damaged-data n2"];
    a_force_flag_is_left: 3, |c| member(c, 2).has_force_flag = true => ["force-flag-set n2"];
    two_members_refuse_one_twin: 3, |c| for id in [1, 2] {
        let twin = crate::IdentityConflict::Twin { member: "n3".into(), address: "http://staging:2380".into() };
        member(c, id).conflicts.push(twin);
    } => ["split-brain n3"];
    a_table_is_damaged: 3, |c| member(c, 2).has_damaged_table = true => ["damaged-data n2"];
    a_log_is_damaged: 3, |c| member(c, 2).has_damaged_log = true => ["damaged-data n2"];
    a_scrub_has_found_damage: 3, |c| member(c, 2).has_wrong_records = true => ["damaged-data n2"];
    no_write_is_committed: 3, |c| member(c, 1).are_commits_stalled = true => ["no-majority cluster"];
    a_certificate_ends_soon: 3, |c| member(c, 2).certificates[0].ends_ms -= 1 => ["certificate-ends n2"];
    a_client_has_renewed: 3, |c| client(c, "app").ends_soon = false => [];
    a_clients_certificate_ends: 3, |c| client(c, "app").ends_soon = true => ["client-certificate-ends clients"];
    all_trust_the_same: 3, |c| trust(c, &["a"]).revoked = 0 => [];
    the_ca_ends_soon: 3, |c| trust(c, &["a"]).ends_ms -= 1 => ["certificate-ends cluster"];
    one_member_knows_a_revocation: 3, |c| trust(c, &["a"]).revoked = 1 => ["trust-differs cluster"];
    one_member_lacks_the_new_ca: 3, |c| trust(c, &["b", "a"]).own_authorities.truncate(1)
        => ["trust-differs cluster", "change-unfinished CA"];
    a_client_lacks_the_new_ca: 3, |c| { trust(c, &["b", "a"]); client(c, "app").is_of_old_authority = true }
        => ["change-unfinished clients of the old CA"];
    members_get_the_new_ca_later: 3, |c| { trust(c, &["b", "a"]); client(c, "n1").is_of_old_authority = true }
        => ["change-unfinished CA"];
    the_cluster_follows_etcd: 3, |c| c.follows_etcd = true => ["move-unfinished cluster"];
    the_cluster_is_frozen: 3, |c| c.is_frozen = true => ["move-unfinished cluster"];
    a_replacement_has_not_joined: 2, |c| c.invited = vec!["n3".into()] => ["member-missing cluster", "even-members cluster"];
    its_invitation_has_expired: 2, |c| set(c, "initial-cluster", &["a=x,b=y,c=z"])
        => ["member-missing cluster", "even-members cluster"];
    two_members_are_planned: 2, |c| set(c, "initial-cluster", &["a=x,a=y,b=z"]) => ["even-members cluster"];
    a_whole_cluster_has_invited: 3, |c| c.invited = vec!["n4".into()] => ["change-unfinished invitations"];
    a_setting_differs: 3, |c| set(c, "log-level", &["info", "info", "debug"]) => ["change-unfinished settings"];
    addresses_may_differ: 3, |c| { set(c, "name", &["a", "b", "c"]); set(c, "dns-listen", &["a", "b", "c"]) } => [];
    a_member_lacks_a_port: 3, |c| { set(c, "name", &["a", "b", "c"]); set(c, "dns-listen", &["a", "b"]) }
        => ["change-unfinished settings"];
    a_certificate_has_ended: 3, |c| member(c, 2).certificates[0].ends_ms = 5 => ["certificate-expired n2", "certificate-ends n2"];
    a_certificate_lacks_a_host: 3, |c| member(c, 2).certificates[0].missing_hosts = vec!["h".into()]
        => ["certificate-name n2"];
    few_connections_are_left: 3, |c| member(c, 3).connections = 80 => ["files-low n3"];
    enough_connections_are_left: 3, |c| member(c, 3).connections = 79 => [];
    little_memory_for_watches_is_left: 3, |c| member(c, 3).standing_bytes = 80 => ["files-low n3"];
    connections_would_not_fit_elsewhere: 3, |c| member(c, 3).connections_max = 79 => ["files-low n1", "files-low n2"];
    watches_would_not_fit_elsewhere: 3, |c| member(c, 3).standing_bytes_max = 79 => ["files-low n1", "files-low n2"];
    an_unknown_limit_is_no_finding: 3, |c| member(c, 3).connections_max = 0 => [];
    clients_find_no_memory: 3, |c| member(c, 2).largest_client = Some(("jobs".into(), 1)) => ["memory-low n2"];
    a_lease_is_too_large: 3, |c| member(c, 2).oversized_session = Some(7) => ["memory-low n2"];
    a_memory_limit_has_changed: 3, |c| member(c, 2).changed_memory_limit_bytes = Some(1 << 40)
        => ["change-unfinished n2"];
    a_member_has_half_the_memory: 3, |c| (1..=3).for_each(|id| member(c, id).memory_limit_bytes = 256 << id)
        => ["memory-unequal n1"];
    heartbeats_are_late: 3, |c| member(c, 1).late_heartbeats = 2 => ["late-heartbeats n1"];
    log_lines_are_lost: 3, |c| member(c, 1).lost_log_lines = 1 => ["log-lost n1"];
    audit_lines_are_lost: 3, |c| member(c, 1).lost_audit_lines = 1 => ["log-lost n1"];
    a_quota_is_full: 3, |c| c.records.full_quotas = vec!["user a".into()] => ["quota-full quotas"];
    a_branch_is_damaged: 3, |c| c.records.stuck_work = vec![stuck(StuckKind::DamagedBranches, None)]
        => ["transaction-damaged /root"];
    a_branch_is_in_doubt: 3, |c| c.records.stuck_work = vec![stuck(StuckKind::BranchesInDoubt, None)]
        => ["transaction-in-doubt /root"];
    a_shim_has_unknown_calls: 3, |c| c.records.stuck_work = vec![stuck(StuckKind::UnknownShimCalls, None)]
        => ["unknown-calls /root"];
    a_service_has_unknown_calls: 3, |c| c.records.stuck_work = vec![stuck(StuckKind::UnknownServiceCalls, None)]
        => ["unknown-calls /root"];
    a_request_is_set_aside: 3, |c| c.records.stuck_work = vec![stuck(StuckKind::RequestsSetAside, None)]
        => ["set-aside /root"];
    a_job_is_overdue: 3, |c| c.records.jobs = vec![JobFacts { due_ms: Some(c.now_ms - 1), ..JobFacts::default() }]
        => ["job-overdue jobs"];
    a_job_is_due_now: 3, |c| c.records.jobs = vec![JobFacts { due_ms: Some(c.now_ms), ..JobFacts::default() }] => [];
    a_job_became_due_after_the_records_were_read: 3, |c| {
        c.records.jobs = vec![JobFacts { due_ms: Some(c.now_ms - 20_000), ..JobFacts::default() }];
        c.records.age_ms = 20_000;
    } => [];
    a_pool_has_no_instance_for_its_shards: 3, |c| c.records.blocked_pools = vec![BlockedPool { shards: 8, ..BlockedPool::default() }]
        => ["shards-unowned pools"];
    a_job_has_failed: 3, |c| c.records.jobs = vec![JobFacts { problem: Some("no".into()), ..JobFacts::default() }]
        => ["job-failing jobs"];
    a_job_failed_long_ago: 3, |c| {
        c.records.jobs = vec![JobFacts { problem: Some("no".into()), expires_ms: Some(c.now_ms), ..JobFacts::default() }];
    } => [];
    sites_lag: 3, |c| c.sites = vec![site("a", None), site("b", Some(1_000)), site("c", Some(1_001)), site("d", None)]
        => ["site-behind c", "site-behind d"];
    a_site_is_gone_while_nobody_writes: 3, |c| c.sites = vec![SiteFacts { is_reachable: false, ..site("b", Some(0)) }]
        => ["site-behind b"];
    a_failover_has_removed_two_sites: 3, |c| {
        let former = |site: &str, takes_writes| {
            FormerMemberFacts { name: format!("{site}1"), site: site.into(), answers: true, takes_writes }
        };
        c.former_members = vec![former("b", false), former("c", false), former("c", true)];
    } => ["split-brain c", "site-removed b"];
    a_following_site_votes: 3, |c| {
        c.sites = vec![site("a", None), site("b", Some(0))];
        c.members[2].site = "b".into();
    } => ["site-votes b"];
    an_archive_is_older_than_its_interval: 3, |c| {
        let aged = |name: &str, age_ms| {
            ArchiveFacts { name: name.into(), age_ms, file_every_ms: 60_000, ..ArchiveFacts::default() }
        };
        c.archives = vec![aged("fresh", 62_000), aged("old", 62_001)];
    } => ["archive-old old"];
    an_upgrade_is_held: 3, |c| c.upgrade_blockers = vec!["held".into()] => ["upgrade-waits cluster"];
    versions_differ: 3, |c| c.members[1].version = "0.3.1".into() => ["versions-differ cluster"];
    a_member_that_never_started_has_no_version: 3, |c| c.members[1].version.clear() => [];
    two_of_three_share_a_machine: 3, |c| member(c, 2).machine = "machine 3".into() => ["one-machine cluster"];
    two_of_five_may_share_a_machine: 5, |c| member(c, 2).machine = "machine 3".into() => [];
    unknown_machines_are_not_the_same: 3, |c| (1..=3).for_each(|id| member(c, id).machine.clear()) => [];
    a_single_member_gets_only_advice: 1, |_| {} => ["one-machine cluster"];
    two_members_get_only_advice: 2, |_| {} => ["even-members cluster"];
    a_learner_does_not_make_the_number_even: 4, |c| c.members[3].is_voter = false => [];
    authentication_is_off: 3, |c| c.is_auth_enabled = false => ["open-access cluster"];
    a_port_has_no_tls: 3, |c| member(c, 2).clear_text_urls = vec!["http://h:1".into()] => ["clear-text cluster"];
    zookeepers_port_has_no_tls: 3, |c| member(c, 2).clear_text_zookeeper = vec!["h:1".into()] => ["clear-text cluster"];
    zookeeper_clients_need_no_certificate: 3, |c| member(c, 2).anonymous_zookeeper_user = Some("app".into())
        => ["open-access cluster"];
    the_user_of_zookeeper_clients_is_missing: 3, |c| c.missing_zookeeper_user = Some("app".into())
        => ["change-unfinished zookeeper-user"];
    a_znode_reply_is_large: 3, |c| member(c, 2).large_znode_replies = vec![("/a".into(), 2 << 20)]
        => ["znode-reply-large znodes"];
    clients_of_other_apis_can_compact: 3, |c| member(c, 2).lacks_retention = true => [];
    znodes_have_a_retention: 3, |c| member(c, 2).has_zookeeper_port = true => [];
    a_member_without_the_port_needs_the_retention_too: 3, |c| {
        member(c, 2).has_zookeeper_port = true;
        member(c, 3).lacks_retention = true;
    } => ["history-unlimited cluster"];
}

#[test]
fn large_znode_replies_are_named_once_and_the_largest_first() {
    let diagnosis = after(3, |c| {
        member(c, 1).large_znode_replies = vec![("/a".into(), 3 << 20), ("/b".into(), 5 << 20)];
        member(c, 2).large_znode_replies = vec![("/b".into(), 2 << 20)];
    });
    let says = &diagnosis.findings[0].says;
    assert!(says.ends_with("for /b (5 MiB) and /a (3 MiB)."), "{says}");
}

#[test]
fn headlines_count_the_voters() {
    let headline = |count, change: fn(&mut ClusterFacts)| after(count, change).headline;
    assert_eq!(headline(3, |_| {}), "3 of 3 members agree; one may fail.");
    assert_eq!(headline(5, |_| {}), "5 of 5 members agree; two may fail.");
    assert_eq!(headline(1, |_| {}), "1 of 1 member agrees; none may fail.");
    assert_eq!(headline(3, |c| kill(c, 2)), "2 of 3 members agree; none may fail.");
    assert_eq!(headline(3, |c| kill(c, 1)), "2 of 3 members answer; there is no leader.");
    assert_eq!(headline(2, |c| kill(c, 2)), "1 of 2 members answers; there is no majority.");
    assert_eq!(headline(4, |c| c.members[3].is_voter = false), "3 of 3 voting members agree; one may fail.");
}

#[test]
fn a_member_counts_with_a_slow_disk_but_not_with_one_that_hangs() {
    let slow = after(3, |c| member(c, 2).sync_us = Some(2_000_000));
    assert_eq!(slow.headline, "3 of 3 members agree; one may fail.");
    let hanging = after(3, |c| member(c, 2).sync_us = Some(20_000_000));
    assert_eq!(hanging.headline, "2 of 3 members agree; none may fail.");
    assert_eq!(names(&hanging.findings), ["majority-at-risk n2", "slow-disk n2"]);
}

#[test]
fn an_older_release_is_unchecked_and_not_silent() {
    let diagnosis = after(3, |c| c.members[0].answer = MemberAnswer::OlderRelease);
    assert_eq!((diagnosis.worst(), &*diagnosis.headline), (None, "3 of 3 members agree; one may fail."));
    assert_eq!(diagnosis.unchecked.iter().map(|part| &*part.subject).collect::<Vec<_>>(), ["n1"]);
    assert_eq!(diagnosis.facts.role(&diagnosis.facts.members[0]), "leader");
}

#[test]
fn only_advice_counts_at_once() {
    let (mut cluster, mut timer) = (healthy(5), FindingTimer::default());
    cluster.is_auth_enabled = false;
    kill(&mut cluster, 2);
    timer.observe(&cluster, 500);
    timer.observe(&cluster, 10_000);
    let early = timer.diagnose(cluster.clone(), 10_499);
    assert_eq!(
        (early.worst(), names(&early.pending)),
        (Some(Severity::Advice), vec!["member-silent n2".into()])
    );
    assert_eq!(timer.diagnose(cluster.clone(), 10_500).worst(), Some(Severity::AtRisk));
    timer.observe(&healthy(5), 11_000);
    assert_eq!(timer.diagnose(healthy(5), 11_000).worst(), None, "a finding ends at once");
    timer.observe(&cluster, 12_000);
    assert_eq!(timer.diagnose(cluster.clone(), 12_000).worst(), Some(Severity::AtRisk), "after a short gap");
    timer.observe(&healthy(5), 15_000);
    timer.observe(&cluster, 16_000);
    assert_eq!(timer.diagnose(cluster, 25_999).worst(), Some(Severity::Advice), "the time begins anew");
}

#[test]
fn the_restarts_of_a_rolling_upgrade_do_not_add_up() {
    let mut timer = FindingTimer::default();
    for second in 0..18 {
        let mut cluster = healthy(3);
        kill(&mut cluster, if second < 9 { 2 } else { 3 });
        timer.observe(&cluster, second * 1_000);
        assert_eq!(timer.diagnose(cluster, second * 1_000).findings, []);
    }
}

#[test]
fn a_record_proves_how_long_work_has_waited() {
    let worst = |since_ms| {
        let mut cluster = healthy(3);
        cluster.records.stuck_work = vec![stuck(StuckKind::DamagedBranches, Some(since_ms))];
        FindingTimer::default().diagnose(cluster, 0).worst()
    };
    assert_eq!(
        [NOW_MS - 10_000, NOW_MS - 9_999, NOW_MS + 5].map(worst),
        [Some(Severity::Broken), None, None]
    );
}

#[test]
fn sentences_have_readable_numbers() {
    let diagnosis = after(3, |c| {
        member(c, 2).certificates[0].ends_ms = NOW_MS + 6 * DAY_MS + 5;
        member(c, 3).disk_left_bytes = 300 << 20;
        c.records.full_quotas = (1..=7).map(|number| format!("q{number}")).collect();
    });
    let says: Vec<&str> = diagnosis.findings.iter().map(|finding| &*finding.says).collect();
    let expected = [
        "n3's disk has only 300 MiB left.",
        "n2's certificate for clients ends in 6 days.",
        "The quota is used up for q1, q2, q3, q4, q5 and 2 more.",
    ];
    assert_eq!(says, expected);
}

#[test]
fn a_member_that_refuses_writes_names_the_cause() {
    let verdict = |state_bytes, quota_bytes, disk_left_bytes| {
        let diagnosis = after(3, |c| {
            let own = member(c, 2);
            *own = MemberFacts { is_full: true, state_bytes, quota_bytes, disk_left_bytes, ..own.clone() };
        });
        diagnosis.verdict().sentence
    };
    let over_quota =
        "Broken: n2 refuses writes: its state takes 25 MiB, and --quota-backend-bytes allows 16 MiB.";
    assert_eq!(verdict(25 << 20, Some(16 << 20), 70 << 30), over_quota);
    let full_disk = "Broken: n2 is full: its disk has only 9 MiB left.";
    assert_eq!(verdict(5 << 20, Some(16 << 20), 9 << 20), full_disk);
    assert_eq!(verdict(0, None, 9 << 20), full_disk);
    let old_release = "Broken: n2 refuses writes: its state is over --quota-backend-bytes.";
    assert_eq!(verdict(0, None, 70 << 30), old_release);
}

#[test]
fn only_a_cluster_that_was_checked_is_healthy() {
    let verdict = |diagnosis: Diagnosis| {
        format!("{} {}", diagnosis.verdict().health.name(), diagnosis.verdict().sentence)
    };
    assert_eq!(verdict(after(3, |c| c.is_auth_enabled = false)), "healthy Healthy.");
    let unchecked = after(3, |c| c.members[1].answer = MemberAnswer::OlderRelease);
    assert_eq!(verdict(unchecked), "unchecked No problem found, but 1 part was not checked.");

    let mut cluster = healthy(5);
    cluster.members[2].peer_urls = vec!["http://h:2380".into()];
    kill(&mut cluster, 3);
    let at_once = |cluster: &ClusterFacts| verdict(FindingTimer::default().diagnose(cluster.clone(), 0));
    assert_eq!(
        at_once(&cluster),
        "pending Just now: n3 does not answer at http://h:2380: connection refused."
    );
    member(&mut cluster, 2).crashes = 3;
    assert_eq!(
        at_once(&cluster),
        "at-risk At risk: n2 crashed or was killed 3 times in the last 15 minutes."
    );
    kill(&mut cluster, 4);
    kill(&mut cluster, 5);
    assert_eq!(at_once(&cluster), "at-risk Just now: n1 reaches 2 of 5 voting members; a majority is 3.");
}

#[test]
fn the_public_verdict_names_members_but_no_keys() {
    let stuck = after(3, |c| c.records.stuck_work = vec![stuck(StuckKind::RequestsSetAside, None)]);
    assert_eq!(stuck.public_verdict().sentence, "At risk: Requests of a replicated service are set aside.");
    let slow = after(3, |c| member(c, 2).sync_us = Some(123_000));
    assert_eq!(slow.public_verdict().sentence, "At risk: The disk of n2 is slow.");
}
