//! Checks the changes of a pool's owners, as a watch has reported them in the order of the log.
//!
//! In every pool, a shard is granted only while it has no owner, its epochs rise, each token belongs to a grant, and a
//! planned move takes one revision. Within a [`Round`], servers have no faults and members cooperate. So more must hold
//! there: no shard is given up without a successor, and no more shards move than new members need.

use crate::door::ANY_MEMBER;
use oarlock_faults::history::Process;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Name of the operations whose key is a pool, and whose result is a [`PoolNote`].
pub(super) const OBSERVE: &str = "observe";

/// An observation about a pool.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PoolNote {
    /// The changes of some whole revisions.
    Changes(Vec<RecordedOwnerChange>),
    /// Revisions that were compacted before the watch could read them.
    Missed(Range<u64>),
    /// End of a round, which has all changes since the previous round.
    Round(Round),
}

impl PoolNote {
    pub(crate) fn record(&self, process: &mut Process, pool: &str) {
        process.invoke(OBSERVE, Some(pool), json!({}), ANY_MEMBER).ok(json!(self));
    }
}

/// A member gains or loses a shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecordedOwnerChange {
    pub revision: u64,
    /// Key of the shard in the history, `POOL/SHARD`.
    pub shard: String,
    pub member: String,
    pub epoch: u64,
    pub kind: OwnerChangeKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OwnerChangeKind {
    Granted,
    /// The owner released the shard to the target of a planned move.
    Moved,
    /// The owner's session expired.
    Expired,
    /// The owner released the shard without a successor, left the pool, or was forced to release it.
    GivenUp,
    /// A planned move to the member was cancelled. The owner stays.
    MoveCancelled,
}

/// Action of the workload on a member of the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Disturbance {
    Started,
    Killed,
    /// Paused for longer than its session timeout.
    Frozen,
    /// Asked to hand over all shards and to leave.
    Drained,
}

/// Time from some disturbances until the pool is stable.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Round {
    pub disturbances: Vec<(Disturbance, String)>,
    pub shards: usize,
    /// Number of members at the end.
    pub members: usize,
    /// False if the workload gave up waiting.
    pub is_stable: bool,
}

impl Round {
    fn members_that_were(&self, wanted: Disturbance) -> BTreeSet<&str> {
        let matching = self.disturbances.iter().filter(|(disturbance, _)| *disturbance == wanted);
        matching.map(|(_, member)| member.as_str()).collect()
    }
}

/// Replays the notes about one pool, and collects violations.
#[derive(Default)]
pub(super) struct PoolReplay {
    /// Latest grant or loss of each shard since revisions were last missed.
    latest: BTreeMap<String, RecordedOwnerChange>,
    /// The member of each grant, by shard and epoch.
    grants: BTreeMap<String, BTreeMap<u64, String>>,
    missed: Vec<Range<u64>>,
    last_revision: u64,
    /// Time at which the last changes arrived.
    last_arrival: u64,
    in_round: Vec<RecordedOwnerChange>,
    pub rounds: u64,
    pub moves: u64,
    pub violations: Vec<String>,
}

impl PoolReplay {
    /// Replays a note that was made at the time `at`.
    pub(super) fn add(&mut self, note: PoolNote, at: u64) {
        match note {
            PoolNote::Changes(changes) => {
                changes.iter().for_each(|change| self.apply(change));
                self.check_moves_are_atomic(&changes);
                self.in_round.extend(changes);
                self.last_arrival = at;
            }
            PoolNote::Missed(revisions) => {
                self.latest.clear();
                self.missed.push(revisions);
            }
            PoolNote::Round(round) => {
                let changes = std::mem::take(&mut self.in_round);
                for violation in violations_of_round(&round, &changes) {
                    self.violations.push(format!("round {}: {violation}", self.rounds));
                }
                self.rounds += 1;
            }
        }
    }

    /// Returns the shards that were ever granted.
    pub(super) fn shards(&self) -> impl Iterator<Item = &str> {
        self.grants.keys().map(String::as_str)
    }

    /// Returns whether a token, which `member` had at the time `at`, certainly belongs to no grant.
    pub(super) fn lacks_grant(&self, shard: &str, member: &str, epoch: u64, at: u64) -> bool {
        if let Some(owner) = self.grants.get(shard).and_then(|grants| grants.get(&epoch)) {
            return owner != member;
        }

        // An epoch is the revision of its grant. The watch may have ended before that revision, unless it has followed
        // the pool from the time of the token until the pool was stable.
        let has_caught_up = self.rounds > 0 && self.in_round.is_empty() && at < self.last_arrival;
        let is_missed = self.missed.iter().any(|revisions| revisions.contains(&epoch));
        !is_missed && (epoch <= self.last_revision || has_caught_up)
    }

    fn apply(&mut self, change: &RecordedOwnerChange) {
        let RecordedOwnerChange { revision, shard, member, epoch, kind } = change;
        self.last_revision = *revision;
        if *kind == OwnerChangeKind::MoveCancelled {
            return;
        }

        let previous = self.latest.insert(shard.clone(), change.clone());
        let is_owner_known = previous.is_some() || self.missed.is_empty();
        let owner = previous.filter(|previous| previous.kind == OwnerChangeKind::Granted);
        let mut report =
            |what: String| self.violations.push(format!("shard {shard}, revision {revision}: {what}"));

        if *kind == OwnerChangeKind::Granted {
            if let Some(owner) = owner {
                report(format!("granted to {member} while {} had epoch {}", owner.member, owner.epoch));
            }
            let grants = self.grants.entry(shard.clone()).or_default();
            let highest = grants.keys().next_back().copied().unwrap_or(0);
            if *epoch <= highest {
                report(format!("granted with epoch {epoch} after {highest}"));
            }
            grants.insert(*epoch, member.clone());
        } else if is_owner_known
            && !owner.is_some_and(|owner| owner.member == *member && owner.epoch == *epoch)
        {
            report(format!("{member} lost epoch {epoch}, which it did not have"));
        }
    }

    fn check_moves_are_atomic(&mut self, changes: &[RecordedOwnerChange]) {
        let granted: BTreeSet<_> =
            of_kind(changes, OwnerChangeKind::Granted).map(|grant| (&grant.revision, &grant.shard)).collect();
        for RecordedOwnerChange { revision, shard, .. } in of_kind(changes, OwnerChangeKind::Moved) {
            self.moves += 1;
            if !granted.contains(&(revision, shard)) {
                self.violations
                    .push(format!("shard {shard}, revision {revision}: no owner after a planned move"));
            }
        }
    }
}

fn of_kind(
    changes: &[RecordedOwnerChange],
    kind: OwnerChangeKind,
) -> impl Iterator<Item = &RecordedOwnerChange> {
    changes.iter().filter(move |change| change.kind == kind)
}

fn violations_of_round(round: &Round, changes: &[RecordedOwnerChange]) -> Vec<String> {
    let mut violations = Vec::new();
    if !round.is_stable {
        violations.push(
            "the pool did not become stable, with all shards spread evenly over the living members".into(),
        );
    }

    let drained = round.members_that_were(Disturbance::Drained);
    let killed = round.members_that_were(Disturbance::Killed);
    let expired: BTreeSet<&str> =
        of_kind(changes, OwnerChangeKind::Expired).map(|change| change.member.as_str()).collect();

    // If the target of a move goes away, the owner's release may already be on its way, and then finds no successor.
    let has_gone =
        |member: &str| drained.contains(member) || killed.contains(member) || expired.contains(member);
    let without_target: BTreeSet<&String> = of_kind(changes, OwnerChangeKind::MoveCancelled)
        .filter(|change| has_gone(&change.member))
        .map(|change| &change.shard)
        .collect();
    for RecordedOwnerChange { revision, shard, member, .. } in of_kind(changes, OwnerChangeKind::GivenUp) {
        if !without_target.contains(shard) {
            violations
                .push(format!("{member} gave up shard {shard} in revision {revision} without a successor"));
        }
    }

    // A member that lost its session without being killed joins again. Each new member may get its share of the pool
    // before the next one joins.
    let returns: BTreeSet<_> = of_kind(changes, OwnerChangeKind::Expired)
        .filter(|change| !killed.contains(change.member.as_str()))
        .map(|change| (&change.member, change.revision))
        .collect();
    let joined = round.members_that_were(Disturbance::Started).len() + returns.len();
    let share = |later: usize| round.shards.div_ceil(round.members.saturating_sub(later).max(1));
    let needed: usize = (0..joined).map(share).sum();
    let moved = of_kind(changes, OwnerChangeKind::Moved)
        .filter(|change| !drained.contains(change.member.as_str()))
        .count();
    if moved > needed {
        violations.push(format!("{moved} moves for {joined} new members, who need at most {needed} shards"));
    }
    violations
}

#[cfg(test)]
mod tests;
