//! Breaks a valid history of a pool in one way at a time, and expects the check of owners to find it.

use super::Disturbance::{Drained, Killed, Started};
use super::OwnerChangeKind::{Expired, GivenUp, Granted, MoveCancelled, Moved};
use super::*;
use crate::check::owners::Owners;
use oarlock_faults::check::{CheckVerdict, HistoryCheck, Judgement};
use oarlock_faults::testing::HistoryBuilder;

/// History of the pool `p`. A revision takes ten microseconds.
struct PoolHistory {
    tokens: HistoryBuilder,
    rounds: Vec<(Vec<RecordedOwnerChange>, Round)>,
    /// Notes after the last round.
    later: Vec<PoolNote>,
}

fn change(
    revision: u64,
    shard: &str,
    member: &str,
    epoch: u64,
    kind: OwnerChangeKind,
) -> RecordedOwnerChange {
    RecordedOwnerChange { revision, shard: format!("p/{shard}"), member: member.into(), epoch, kind }
}

fn round(disturbance: Disturbance, member: &str, members: usize) -> Round {
    Round { disturbances: vec![(disturbance, member.into())], shards: 2, members, is_stable: true }
}

impl PoolHistory {
    /// Returns a history in which m1 owns both shards, m2 joins and gets one, and m1 dies.
    fn valid() -> Self {
        let rounds = vec![
            (
                vec![change(1, "a", "m1", 1, Granted), change(1, "b", "m1", 1, Granted)],
                round(Started, "m1", 1),
            ),
            (vec![change(5, "a", "m1", 1, Moved), change(5, "a", "m2", 5, Granted)], round(Started, "m2", 2)),
            (
                vec![change(9, "b", "m1", 1, Expired), change(11, "b", "m2", 11, Granted)],
                round(Killed, "m1", 1),
            ),
        ];
        Self { tokens: HistoryBuilder::of("pool"), rounds, later: Vec::new() }
            .token("m1", "a", 1, 12..48)
            .token("m2", "a", 5, 51..52)
            .token("m1", "b", 1, 70..71)
            .token("m2", "b", 11, 112..113)
    }

    fn token(mut self, member: &str, shard: &str, epoch: u64, time: Range<u64>) -> Self {
        let output = json!({ "epoch": epoch, "valid_until": time.end });
        self.tokens.ok("grant", &format!("p/{shard}"), json!({ "member": member }), output);
        self.tokens.during(time.start, time.end);
        self
    }

    fn then(mut self, change: RecordedOwnerChange) -> Self {
        self.later.push(PoolNote::Changes(vec![change]));
        self
    }

    fn verdict(&self) -> CheckVerdict {
        let mut history = self.tokens.clone();
        let rounds = self.rounds.iter().cloned();
        let notes = rounds.flat_map(|(changes, round)| [PoolNote::Changes(changes), PoolNote::Round(round)]);
        let mut at = 0;
        for note in notes.chain(self.later.clone()) {
            if let PoolNote::Changes(changes) = &note {
                at = changes.last().map_or(at, |change| change.revision * 10);
            }
            history.ok(OBSERVE, "p", json!({}), json!(note));
            history.during(at, at);
        }
        Owners.judge(&history.history())
    }

    /// Checks that there is one anomaly for each of these texts, and no other.
    #[track_caller]
    fn assert_finds(&self, expected: &[&str]) {
        let verdict = self.verdict();
        let judgement = if expected.is_empty() { Judgement::Valid } else { Judgement::Invalid };
        assert_eq!((verdict.judgement, verdict.anomalies.len()), (judgement, expected.len()), "{verdict:?}");
        for text in expected {
            assert!(
                verdict.anomalies.iter().any(|anomaly| anomaly.what.contains(text)),
                "{text}: {verdict:?}"
            );
        }
    }
}

#[test]
fn a_valid_history_passes() {
    let history = PoolHistory::valid();
    history.assert_finds(&[]);
    let counts = history.verdict().counts;
    assert_eq!([counts["grants"], counts["planned moves"], counts["rounds"]], [4, 1, 3]);
}

#[test]
fn two_owners_at_once_are_found() {
    PoolHistory::valid().token("m1", "b", 1, 70..114).assert_finds(&[r#""m2" owned it"#]);
    PoolHistory::valid().token("m1", "b", 1, 114..114).assert_finds(&["epoch 1 came after 11"]);
    PoolHistory::valid().token("m1", "b", 1, 70..110).assert_finds(&[]);
}

#[test]
fn an_old_owner_is_found_behind_a_later_one() {
    let history = PoolHistory::valid()
        .then(change(13, "b", "m2", 11, Expired))
        .then(change(14, "b", "m3", 14, Granted))
        .token("m3", "b", 14, 141..142);
    history.assert_finds(&[]);
    history.token("m1", "b", 1, 70..143).assert_finds(&[r#""m2" owned it"#, r#""m3" owned it"#]);
}

#[test]
fn one_epoch_for_two_members_is_found() {
    PoolHistory::valid()
        .token("m3", "a", 5, 53..54)
        .assert_finds(&["epoch 5 came after 5", "without a grant"]);
}

#[test]
fn a_token_without_a_grant_is_found() {
    for epoch in [7, 700] {
        PoolHistory::valid().token("m2", "a", epoch, 90..91).assert_finds(&["without a grant"]);
    }
    // The watch has ended before this grant.
    PoolHistory::valid().token("m2", "a", 20, 201..202).assert_finds(&[]);
}

#[test]
fn an_epoch_that_does_not_rise_is_found() {
    let history = PoolHistory::valid().then(change(12, "b", "m2", 11, Expired));
    history.then(change(13, "b", "m2", 11, Granted)).assert_finds(&["epoch 11 after 11"]);
}

#[test]
fn a_grant_of_an_owned_shard_is_found() {
    PoolHistory::valid().then(change(12, "b", "m3", 12, Granted)).assert_finds(&["while m2 had epoch 11"]);
}

#[test]
fn the_loss_of_a_shard_that_was_not_owned_is_found() {
    for shard in ["b", "never granted"] {
        PoolHistory::valid()
            .then(change(12, shard, "m1", 1, Expired))
            .assert_finds(&["which it did not have"]);
    }
}

#[test]
fn a_planned_move_with_a_gap_is_found() {
    let mut history = PoolHistory::valid();
    history.rounds[1].0[1].revision = 6;
    history.assert_finds(&["no owner after a planned move"]);
}

#[test]
fn a_shard_may_be_given_up_only_if_its_target_has_gone() {
    let mut history = PoolHistory::valid();
    history.rounds[1].0[0].kind = GivenUp;
    history.assert_finds(&["without a successor"]);
    history.rounds[1].0.insert(0, change(4, "a", "m3", 0, MoveCancelled));
    history.assert_finds(&["without a successor"]);
    history.rounds[1].1.disturbances.push((Killed, "m3".into()));
    history.assert_finds(&[]);
}

#[test]
fn more_moves_than_new_members_need_are_found() {
    let mut history = PoolHistory::valid();
    history.rounds[1].1.disturbances.clear();
    history.assert_finds(&["1 moves for 0 new members"]);
    history.rounds[1].1.disturbances.push((Drained, "m1".into()));
    history.assert_finds(&[]);

    let mut history = PoolHistory::valid();
    history.rounds[1].0.extend([change(6, "a", "m2", 5, Moved), change(6, "a", "m1", 6, Granted)]);
    history.assert_finds(&["2 moves for 1 new members"]);
}

#[test]
fn a_pool_that_does_not_become_stable_is_found() {
    let mut history = PoolHistory::valid();
    history.rounds[2].1.is_stable = false;
    history.assert_finds(&["round 2: the pool did not become stable"]);
}

#[test]
fn owners_may_change_in_compacted_revisions() {
    let mut history = PoolHistory::valid().token("m3", "a", 15, 151..152);
    history.later.push(PoolNote::Missed(12..20));
    let history = history.then(change(20, "a", "m3", 15, Expired)).then(change(21, "b", "m4", 21, Granted));
    history.assert_finds(&[]);
    history.then(change(22, "b", "m5", 22, Granted)).assert_finds(&["while m4 had epoch 21"]);
}

#[test]
fn rounds_prove_nothing_if_members_did_not_use_the_shards() {
    let history = PoolHistory { tokens: HistoryBuilder::of("pool"), ..PoolHistory::valid() };
    assert_eq!(history.token("m1", "a", 1, 12..48).verdict().judgement, Judgement::Unknown);
}

#[test]
fn tokens_prove_too_little_if_the_pool_was_not_observed() {
    let history = PoolHistory { rounds: Vec::new(), ..PoolHistory::valid() };
    assert_eq!(history.verdict().judgement, Judgement::Unknown);
}
