//! Tests of the rule by which a member that is behind sends its clients away. The simulator has the long faults.

use super::admin::members;
use super::cluster::{SimulatedCluster, put, put_all, range};
use crate::core::availability::MemberFreshness::{self, Behind, Current, CutOff, Leaderless};
use crate::core::io::CoreInput;
use crate::core::request::{AdminRequest, Consistency, MemberReply, MemberRequest, Refusal, WriteRequest};
use oarlock_types::command::{KeyRange, KvOp, KvTxn};
use oarlock_types::{Caller, Command, ReleaseLevel, SessionId, SiteId};

/// Three members at the highest release level, and a session.
fn cluster() -> (SimulatedCluster, SessionId) {
    let mut cluster = SimulatedCluster::with(3, |options| options.round_records = 100);
    cluster.run_ms(1_000);
    let session = cluster.open_session(1, 600_000);
    (cluster, session)
}

fn freshness(cluster: &SimulatedCluster) -> Vec<MemberFreshness> {
    cluster.nodes.values().map(|node| node.core.freshness()).collect()
}

fn withhold_entries(cluster: &mut SimulatedCluster, id: u64, is_withheld: bool) {
    cluster.nodes.get_mut(&id).expect("it runs").core.withhold_entries(is_withheld);
}

/// Lets time pass, and checks at each tick that all members keep their clients.
fn run_with_all_serving(cluster: &mut SimulatedCluster, seconds: u64) {
    for tick in 0..10 * seconds {
        cluster.tick();
        let found = freshness(cluster);
        assert!(found.iter().all(|one| one.keeps_sessions()), "{found:?} at tick {tick}");
    }
}

#[test]
fn a_member_that_applies_nothing_confirms_no_keep_alive_until_it_has_kept_up() {
    for (victim, other) in [(1, 2), (3, 1)] {
        let (mut cluster, session) = cluster();
        let keep_alive = MemberRequest::KeepAlive { session };
        withhold_entries(&mut cluster, victim, true);
        cluster.write(other, put("a", "1"));
        run_with_all_serving(&mut cluster, 2);
        cluster.run_ms(1_600);
        assert!(matches!(cluster.call(victim, keep_alive.clone()), Some(Err(Refusal::NotProposed { .. }))));
        assert!(matches!(cluster.call(other, keep_alive.clone()), Some(Ok(MemberReply::Alive { .. }))));

        withhold_entries(&mut cluster, victim, false);
        cluster.run_ms(2_000);
        assert_eq!(cluster.nodes[&victim].core.freshness(), Behind);
        cluster.run_ms(1_500);
        assert!(matches!(cluster.call(victim, keep_alive), Some(Ok(MemberReply::Alive { .. }))));
    }
}

#[test]
fn a_member_that_is_behind_refuses_only_what_needs_a_current_state() {
    let (mut cluster, session) = cluster();
    withhold_entries(&mut cluster, 3, true);
    cluster.write(1, put("a", "1"));
    cluster.run_ms(4_000);
    assert_eq!(freshness(&cluster), [Current, Current, Behind]);

    let read =
        MemberRequest::Read { query: range("a"), consistency: Consistency::Linearizable, timeout_ms: 0 };
    assert!(matches!(cluster.call(3, read), Some(Err(Refusal::NotProposed { .. }))));
    cluster.write(3, put("b", "2"));
    assert_eq!(cluster.get(1, "b").as_deref(), Some("2"));

    assert!(cluster.has_session(3, session));
    assert!(matches!(cluster.call(3, MemberRequest::SessionTimeLeft { session }), Some(Ok(_))));
    cluster.caller = Caller::Server;
    assert!(matches!(cluster.call(3, MemberRequest::RenewLease { session }), Some(Ok(_))));
}

#[test]
fn a_member_with_a_broken_link_knows_whether_the_cluster_goes_on() {
    let cannot_send = [(3, 1), (3, 2)];
    let cannot_receive = [(1, 3), (2, 3)];
    let cases: [(&[(u64, u64)], _); 4] =
        [(&cannot_send, Behind), (&cannot_receive, CutOff), (&[(1, 3)], Behind), (&[(3, 1)], Behind)];
    for (links, expected) in cases {
        let (mut cluster, session) = cluster();
        cluster.cut.extend(links);
        cluster.run_ms(2_000);
        let waiting = cluster.ask(3, 1, MemberRequest::KeepAlive { session });
        cluster.run_ms(1_100);
        assert_eq!(freshness(&cluster), [Current, Current, expected], "{links:?}");
        assert!(matches!(cluster.reply(3, waiting), Some(Err(_))), "{links:?}");

        cluster.cut.clear();
        cluster.run_ms(700);
        assert_eq!(freshness(&cluster), [Current; 3], "{links:?}");
    }
}

#[test]
fn a_learner_is_not_behind_when_the_majority_is_gone() {
    for dead in [[3, 4, 5], [1, 2, 3]] {
        let mut cluster = SimulatedCluster::new(5);
        cluster.run_ms(1_000);
        let (peer_urls, name) = (vec!["http://10.0.0.9:2380".to_owned()], String::new());
        let add = AdminRequest::AddMember { peer_urls, name, stay_learner: true, site: SiteId(0) };
        let (learner, _) = members(cluster.call(1, MemberRequest::Admin(add)));
        cluster.start_joiner(learner);
        cluster.run_ms(2_000);
        assert_eq!(freshness(&cluster), [Current; 6]);

        cluster.nodes.retain(|id, _| !dead.contains(id));
        for tick in 0..100 {
            // The former leader refuses to confirm these reads, so the learner keeps hearing from it.
            let consistency = Consistency::Linearizable;
            cluster.ask(learner, 1, MemberRequest::Read { query: range("a"), consistency, timeout_ms: 0 });
            cluster.tick();
            let found = freshness(&cluster);
            assert!(!found.contains(&Behind), "{found:?} at tick {tick} without {dead:?}");
        }
        assert_eq!(freshness(&cluster), [CutOff; 3]);
    }
}

#[test]
fn a_write_waits_for_one_election_timeout_at_a_member_that_is_cut_off() {
    let (mut cluster, _) = cluster();
    cluster.cut.extend([(1, 3), (2, 3)]);
    cluster.run_ms(4_000);
    let write = cluster.ask(3, 1, MemberRequest::Write(WriteRequest::of(put("a", "1"))));
    cluster.run_ms(1_100);
    assert_eq!(cluster.reply(3, write), Some(Err(Refusal::NoLeader)));
}

#[test]
fn a_member_is_not_behind_when_an_outage_ends() {
    let (mut cluster, _) = cluster();
    cluster.cut.extend([(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)]);
    cluster.run_ms(10_000);
    assert_eq!(freshness(&cluster), [CutOff; 3]);

    cluster.cut.clear();
    for _ in 0..50 {
        cluster.sleep_us(100_000);
        (1..=3).for_each(|id| cluster.input(id, CoreInput::Tick));
        while cluster.step() {
            assert!(!freshness(&cluster).contains(&Behind));
        }
    }
    assert_eq!(freshness(&cluster), [Current; 3]);
}

#[test]
fn a_majority_that_lags_keeps_all_clients() {
    for lagging in [&[1, 2, 3][..], &[1, 2], &[2, 3]] {
        let (mut cluster, _) = cluster();
        lagging.iter().for_each(|id| withhold_entries(&mut cluster, *id, true));
        cluster.write(1, put("a", "1"));
        run_with_all_serving(&mut cluster, 10);
    }
}

#[test]
fn a_member_that_needs_longer_for_a_heavy_entry_keeps_its_clients_for_thirty_timeouts() {
    let (mut cluster, _) = cluster();
    cluster.write(1, put_all((0..300).map(|key| format!("k{key}"))));
    cluster.nodes.get_mut(&3).expect("it runs").applies_slowly = true;
    let delete = KvOp::Delete { range: KeyRange::prefix(b"k"), want_previous: false, limit: 0 };
    cluster.write(1, Command::Txn(KvTxn { then: vec![delete], ..KvTxn::default() }));
    run_with_all_serving(&mut cluster, 30);
    cluster.run_ms(5_000);
    assert_eq!(freshness(&cluster), [Current, Current, Behind]);
}

#[test]
fn a_stall_of_all_members_and_the_loss_of_a_leader_send_nobody_away() {
    let (mut cluster, _) = cluster();
    cluster.sleep_us(60_000_000);
    run_with_all_serving(&mut cluster, 5);
    cluster.nodes.remove(&1);
    run_with_all_serving(&mut cluster, 5);
}

#[test]
fn members_keep_their_clients_while_a_majority_says_that_it_has_no_leader() {
    // Votes wait for the disk, so nobody is elected.
    let (mut cluster, _) = cluster();
    cluster.nodes.values_mut().for_each(|node| node.syncs_slowly = true);
    cluster.nodes.remove(&1);
    run_with_all_serving(&mut cluster, 10);
    assert_eq!(freshness(&cluster), [Leaderless; 2]);
}

#[test]
fn the_only_voter_keeps_its_clients() {
    let mut cluster = SimulatedCluster::new(1);
    cluster.run_ms(1_000);
    withhold_entries(&mut cluster, 1, true);
    cluster.write(1, put("a", "1"));
    run_with_all_serving(&mut cluster, 10);
}

#[test]
fn below_level_6_a_member_keeps_its_clients() {
    let mut cluster = SimulatedCluster::with(3, |options| options.level = ReleaseLevel(5));
    cluster.run_ms(1_000);
    cluster.cut.extend([(1, 3), (2, 3)]);
    run_with_all_serving(&mut cluster, 10);
    assert_eq!(freshness(&cluster), [Current, Current, Leaderless]);
}
