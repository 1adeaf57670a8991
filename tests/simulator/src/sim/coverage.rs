//! Counts which features were used under which faults. A pair that never occurred was not tested.

use super::faults::Fault;
use super::node::ApplyNote;
use super::queue::{SECOND, Time};
use crate::checks::exactly_once::Execution;
use crate::history::{ClientOperation, SimulatedOutcome};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest};
use oarlock_types::command::{KvOp, KvPut, KvTxn, Update};
use oarlock_types::event::{Cause, EventKind};
use oarlock_types::lock::LockEvent;
use oarlock_types::pool::PoolEvent;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind};
use oarlock_types::{Command, EntryBody, Event, Query, SessionChange};
use std::collections::BTreeMap;
use std::fmt;

/// Time for which a fault without duration counts as active.
pub const MOMENT: Time = SECOND;

/// A feature of the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Feature {
    /// Setting or removing a key.
    KvWrite,
    /// Setting a key if it has the expected value.
    CompareAndSet,
    /// Setting several keys in one transaction.
    TxnOfSeveral,
    /// Adding to a number, or appending to a list.
    Update,
    /// Creating a key with the next number.
    SequentialKey,
    /// Changing the tree.
    TreeWrite,
    /// Accepting a write with a valid fencing token.
    FencedWrite,
    /// Rejecting a write with an old token.
    StaleToken,
    /// Answering a repeated write of a session with its first outcome.
    ExactlyOnceRepeat,
    /// Opening a session.
    SessionOpen,
    /// Keeping a session alive.
    KeepAlive,
    /// Closing a session.
    SessionClose,
    /// Expiry of a session.
    SessionExpiry,
    /// Creating a key or a node of the tree that a session owns.
    Ephemeral,
    /// Removing a key or a node of the tree with its session.
    EphemeralGone,
    /// Acquiring a lock, free or after waiting.
    Lock,
    /// Becoming the leader of an election.
    Election,
    /// Losing a hold, or revoking it.
    HoldLost,
    /// Withholding the lock of an expired session for a while, and then granting it.
    LockDelay,
    /// Granting a shard of a pool.
    ShardGrant,
    /// Delivering events to a watch.
    WatchEvents,
    /// Resuming a watch.
    WatchResume,
    /// Sending the whole state to a watch again.
    WatchResync,
    /// A linearizable read at the leader.
    LinearizableRead,
    /// A linearizable read at another member.
    FollowerRead,
    /// A read that may be slightly old.
    BoundedRead,
    /// A read of the member's own state.
    SerializableRead,
    /// A read at an earlier revision.
    HistoricalRead,
    /// A query for the outcome of a write.
    OutcomeQuery,
    /// Forwarding a write to the leader.
    ForwardedWrite,
    /// A change of the leader.
    LeaderChange,
    /// A change of the members.
    MembershipChange,
    /// Compacting the history.
    Compaction,
    /// Writing the state to disk in the background.
    Flush,
    /// Replacing a member's state by a snapshot.
    SnapshotInstall,
    /// Starting a process from its disk.
    Recovery,
}

impl Feature {
    /// Returns all features.
    pub fn all() -> &'static [Self] {
        clap::ValueEnum::value_variants()
    }

    fn name(self) -> String {
        let value = clap::ValueEnum::to_possible_value(&self).expect("no feature is hidden");
        value.get_name().replace('-', " ")
    }

    /// Returns the features that a committed proposal used.
    fn of_execution(execution: &Execution) -> Vec<Self> {
        let proposal = &execution.proposal;
        let Ok(reply) = &execution.outcome else {
            let is_fenced = matches!(execution.outcome, Err(oarlock_types::Rejection::Fenced { .. }));
            return if is_fenced { vec![Self::StaleToken] } else { Vec::new() };
        };
        if reply.repeated {
            return vec![Self::ExactlyOnceRepeat];
        }
        let mut features = match &proposal.command {
            Command::Txn(txn) => of_txn(txn),
            Command::Tree(TreeOp::Create(CreateZnode { kind: ZnodeKind::Ephemeral(_), .. })) => {
                vec![Self::TreeWrite, Self::Ephemeral]
            }
            Command::Tree(_) => vec![Self::TreeWrite],
            Command::OpenSession(_) => vec![Self::SessionOpen],
            Command::CloseSession { .. } => vec![Self::SessionClose],
            Command::Compact { .. } => vec![Self::Compaction],
            _ => Vec::new(),
        };
        if !proposal.guards.is_empty() {
            features.push(Self::FencedWrite);
        }
        features
    }

    /// Returns the feature that an event shows.
    fn of_event(event: &Event) -> Option<Self> {
        match event.lock() {
            Some(LockEvent::Granted { .. }) => {
                Some(if event.key.starts_with(b"o/e") { Self::Election } else { Self::Lock })
            }
            Some(LockEvent::Lost { .. }) => Some(Self::HoldLost),
            Some(LockEvent::Elapsed { .. }) => Some(Self::LockDelay),
            Some(_) => None,
            None if matches!(event.pool(), Some(PoolEvent::Granted { .. })) => Some(Self::ShardGrant),
            None => {
                let is_gone = event.kind == EventKind::Delete && event.cause != Cause::Request;
                is_gone.then_some(Self::EphemeralGone)
            }
        }
    }

    /// Returns the feature that an operation used. `through_leader` is true if the leader answered.
    fn of_operation(operation: &ClientOperation, through_leader: bool) -> Option<Self> {
        match (&operation.fate, &operation.request) {
            (SimulatedOutcome::Done(MemberReply::Alive { .. }), _) => Some(Self::KeepAlive),
            (
                SimulatedOutcome::Done(MemberReply::Answer { .. }),
                MemberRequest::Read { query, consistency, .. },
            ) => Some(match (query, consistency) {
                (Query::Outcome { .. }, _) => Self::OutcomeQuery,
                (Query::Range(range), _) if range.revision.get() > 0 => Self::HistoricalRead,
                (_, Consistency::Serializable) => Self::SerializableRead,
                (_, Consistency::Bounded { .. }) => Self::BoundedRead,
                (_, Consistency::Linearizable) if through_leader => Self::LinearizableRead,
                (_, Consistency::Linearizable) => Self::FollowerRead,
            }),
            _ => None,
        }
    }
}

fn of_txn(txn: &KvTxn) -> Vec<Feature> {
    let mut features = vec![match (&txn.compare[..], &txn.then[..]) {
        ([_, ..], _) => Feature::CompareAndSet,
        (_, [_, _, ..]) => Feature::TxnOfSeveral,
        (_, [KvOp::Update { update: Update::Add(_) | Update::Append(_) | Update::Max(_), .. }]) => {
            Feature::Update
        }
        (_, [KvOp::PutSequential { .. }]) => Feature::SequentialKey,
        _ => Feature::KvWrite,
    }];
    let owned = |op: &KvOp| match op {
        KvOp::Put(KvPut { owner, .. }) | KvOp::PutSequential { owner, .. } => owner.get() > 0,
        _ => false,
    };
    if txn.then.iter().any(owned) {
        features.push(Feature::Ephemeral);
    }
    features
}

/// Number of uses of each feature under each fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureCoverage {
    pairs: BTreeMap<(Fault, Feature), u64>,
    /// Time at which each active fault ends.
    in_force: BTreeMap<Fault, Time>,
}

impl FeatureCoverage {
    /// Records a fault that is active until `until`.
    pub fn strike(&mut self, fault: Fault, until: Time) {
        let known = self.in_force.entry(fault).or_default();
        *known = until.max(*known);
    }

    /// Records the end of all faults.
    pub fn calm(&mut self) {
        self.in_force.clear();
    }

    /// Records the use of a feature.
    pub fn met(&mut self, feature: Feature, now: Time) {
        self.in_force.retain(|_, until| *until >= now);
        for fault in self.in_force.keys() {
            *self.pairs.entry((*fault, feature)).or_default() += 1;
        }
    }

    /// Records an entry that was applied for the first time, with its proposals.
    pub fn applied(&mut self, note: &ApplyNote, executions: &[Execution], now: Time) {
        if self.in_force.is_empty() {
            return;
        }
        let applied = &note.applied;
        let mut features: Vec<Feature> = executions.iter().flat_map(Feature::of_execution).collect();
        features.extend(applied.events.iter().filter_map(Feature::of_event));
        for change in &applied.sessions {
            if let SessionChange::Ended { cause: Cause::Expired, .. } = change {
                features.push(Feature::SessionExpiry);
            }
        }
        if let EntryBody::Membership(_) = note.entry.body {
            features.push(Feature::MembershipChange);
        }
        for feature in features {
            self.met(feature, now);
        }
    }

    /// Records an operation whose outcome a client got.
    pub fn answered(&mut self, operation: &ClientOperation, through_leader: bool, now: Time) {
        if let Some(feature) = Feature::of_operation(operation, through_leader) {
            self.met(feature, now);
        }
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        for (pair, count) in &other.pairs {
            *self.pairs.entry(*pair).or_default() += count;
        }
    }

    /// Returns the number of pairs of a feature and a fault.
    pub fn possible() -> usize {
        Fault::ALL.len() * Feature::all().len()
    }

    /// Returns the number of pairs that occurred.
    pub fn reached(&self) -> usize {
        self.pairs.len()
    }

    /// Returns the pairs that never occurred.
    pub fn missing(&self) -> Vec<(Fault, Feature)> {
        let all = Fault::ALL.into_iter().flat_map(|fault| Feature::all().iter().map(move |f| (fault, *f)));
        all.filter(|pair| !self.pairs.contains_key(pair)).collect()
    }

    /// Returns the number of pairs that occurred, and the names of the pairs that did not.
    pub fn summary(&self) -> String {
        let mut missing: BTreeMap<Feature, Vec<String>> = BTreeMap::new();
        for (fault, feature) in self.missing() {
            missing.entry(feature).or_default().push(fault.name());
        }
        let with = |(feature, faults): (&Feature, &Vec<String>)| {
            format!("{} with {}", feature.name(), faults.join(", "))
        };
        let never: Vec<String> = missing.iter().map(with).collect();
        let never = if never.is_empty() { "none".to_owned() } else { never.join("; ") };
        format!("{} of {} pairs of fault and feature met; never: {never}", self.reached(), Self::possible())
    }
}

/// Formats the counts as a table, with a row for each feature and a column for each fault.
impl fmt::Display for FeatureCoverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (column, fault) in Fault::ALL.into_iter().enumerate() {
            writeln!(f, "{:>4} {}", column + 1, fault.name())?;
        }
        write!(f, "{:20}", "")?;
        (1..=Fault::ALL.len()).try_for_each(|column| write!(f, "{column:>6}"))?;
        writeln!(f)?;
        for feature in Feature::all() {
            write!(f, "{:20}", feature.name())?;
            for fault in Fault::ALL {
                write!(f, "{:>6}", self.pairs.get(&(fault, *feature)).copied().map_or(".".into(), short))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

fn short(count: u64) -> String {
    match count {
        0..10_000 => count.to_string(),
        10_000..10_000_000 => format!("{}k", count / 1_000),
        _ => format!("{}m", count / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_meets_while_the_fault_is_in_force() {
        let mut coverage = FeatureCoverage::default();
        coverage.met(Feature::Lock, 5);
        assert_eq!(coverage.reached(), 0, "no fault was in force");
        coverage.strike(Fault::Kill, 10);
        coverage.strike(Fault::Drop, Time::MAX);
        coverage.met(Feature::Lock, 10);
        coverage.met(Feature::Flush, 11);
        assert_eq!(coverage.reached(), 3, "{coverage}");
        assert!(coverage.missing().contains(&(Fault::Kill, Feature::Flush)));
        coverage.calm();
        coverage.met(Feature::Election, 12);
        let mut total = FeatureCoverage::default();
        total.merge(&coverage);
        total.merge(&coverage);
        assert_eq!(total.reached() + total.missing().len(), FeatureCoverage::possible());
        let lock = total.to_string().lines().find(|line| line.starts_with("lock ")).map(str::to_owned);
        assert!(lock.is_some_and(|line| line.split_whitespace().any(|cell| cell == "2")), "{total}");
        assert!(total.summary().contains("flush with kill, "), "{}", total.summary());
    }

    #[test]
    fn a_transaction_is_what_it_does() {
        use crate::history::{put, swap, value_of};
        let key = bytes::Bytes::from_static(b"k");
        let session = oarlock_types::SessionId(7);
        assert_eq!(of_txn(&put(&key, value_of(1))), [Feature::KvWrite]);
        assert_eq!(of_txn(&swap(&key, None, value_of(1))), [Feature::CompareAndSet]);
        let owned = super::super::workload::acquire(&key, 1, session);
        assert_eq!(of_txn(&owned), [Feature::CompareAndSet, Feature::Ephemeral]);
    }
}
