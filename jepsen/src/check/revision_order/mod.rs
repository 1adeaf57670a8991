//! Checks that the revisions of writes are one order for the whole store, and that all results follow from this order:
//! which swaps succeed, what reads return, and the state at each revision.
//!
//! Sources: etcd's "KV API guarantees" (revisions are one sequence for the whole store) and its robustness tests, which
//! replay histories in the order of revisions (tests/robustness/validate); ZooKeeper's zxids ("ZooKeeper Internals",
//! atomic broadcast). The check looks for violations of these rules:
//!
//! 1. No two writes have the same revision.
//! 2. A write that began after another was over has a higher revision.
//! 3. A replay in this order gives the results that clients got, and linearizable reads return the last write of
//!    their key before the revision of the response.
//! 4. A value that no acknowledged write explains comes from a write without a response.
//! 5. The revision of a linearizable read is at least that of every operation that was over before it, and belongs
//!    to a write that was requested before the read was over.
//! 6. A serializable read returns the state at its revision, and the revisions that a process sees at one member
//!    never fall.
//!
//! Unlike a search for an order, this takes O(n log n) and covers the whole store, but it needs revisions.

mod ledger;

use crate::door::ANY_MEMBER;
use ledger::{Ledger, Write};
use oarlock_faults::check::order::{Numbered, against_earlier, falling};
use oarlock_faults::check::{Anomaly, CheckVerdict, HistoryCheck};
use oarlock_faults::history::{Failure, FailureKind, History, Operation};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Judges registers and accounts by revisions.
#[derive(Clone, Copy, Debug, Default)]
pub struct RevisionOrder;

const NAME: &str = "revision_order";

/// Maximum number of anomalies of one kind that are shown.
const SHOWN: usize = 5;

/// A read with the revision of its response.
struct RevisionRead<'h> {
    operation: &'h Operation,
    at: u64,
    is_linearizable: bool,
    /// Keys with their values, and the revisions at which the values were written if they are known.
    found: Vec<(String, Option<i64>, Option<u64>)>,
}

#[derive(Default)]
struct Findings {
    anomalies: Vec<Anomaly>,
    broken: BTreeMap<u8, usize>,
}

impl Findings {
    /// Adds a violation of one of the numbered rules.
    fn add(&mut self, promise: u8, what: String, operations: impl IntoIterator<Item = usize>) {
        let count = self.broken.entry(promise).or_default();
        *count += 1;
        if *count <= SHOWN {
            self.anomalies.push(Anomaly::new(what, operations));
        }
    }
}

impl HistoryCheck for RevisionOrder {
    fn name(&self) -> &'static str {
        NAME
    }

    fn judge(&self, history: &History) -> CheckVerdict {
        let mut findings = Findings::default();
        let ledger = Ledger::of(history);
        let looks: Vec<RevisionRead<'_>> = history.operations.iter().filter_map(look).collect();
        let failed_swaps = history.operations.iter().filter(|one| one.output["swapped"] == false).count();
        unique(&ledger.writes, &mut findings);
        let numbered: Vec<_> =
            ledger.writes.iter().map(|write| Numbered::of(write.operation, write.revision)).collect();
        for (earlier, later) in falling(&numbered).into_iter().filter(|(a, b)| a.number != b.number) {
            let what =
                format!("the write of revision {} began after that of {}", later.number, earlier.number);
            findings.add(2, what, [earlier.operation, later.operation]);
        }
        let recovered = ledger.replay(&looks, &mut findings);
        real_time(&numbered, &looks, &ledger, &mut findings);
        processes_go_forward(history, &looks, &mut findings);
        let summary = format!(
            "{} writes with revisions and {} reads; {} revisions are of writes whose answer was lost; {} \
             contradictions",
            ledger.writes.len(),
            looks.len(),
            recovered,
            findings.broken.values().sum::<usize>()
        );
        CheckVerdict::of(NAME, summary, findings.anomalies)
            .unless_unread(ledger.without_revision + u64::from(ledger.writes.is_empty()))
            .count("writes", ledger.writes.len() as u64)
            .count("writes without a revision", ledger.without_revision)
            .count("reads", looks.len() as u64)
            .count("swaps that lost", failed_swaps as u64)
            .count("recovered writes", recovered)
    }
}

/// Returns the read of an operation if its response has a revision.
fn look(operation: &Operation) -> Option<RevisionRead<'_>> {
    if operation.f != "read" || !operation.is_ok() {
        return None;
    }
    let output = &operation.output;
    let found = if let Some(balances) = output.get("balances").and_then(Value::as_object) {
        balances.iter().map(|(key, balance)| Some((key.clone(), Some(balance.as_i64()?), None))).collect()
    } else if let Some(records) = output.get("records").and_then(Value::as_object) {
        let record = |(key, record): (&String, &Value)| (key.clone(), record[0].as_i64(), record[1].as_u64());
        Some(records.iter().map(record).collect())
    } else {
        let value = output.get("value")?;
        let modified = output["mod"].as_u64().filter(|_| !value.is_null());
        Some(vec![(operation.key.clone().unwrap_or_default(), value.as_i64(), modified)])
    };
    let is_linearizable = operation.input["consistency"] != "serializable";
    Some(RevisionRead { operation, at: output["at"].as_u64()?, is_linearizable, found: found? })
}

fn unique(writes: &[Write<'_>], findings: &mut Findings) {
    for pair in writes.windows(2).filter(|pair| pair[0].revision == pair[1].revision) {
        let what = format!("two writes have revision {}", pair[0].revision);
        findings.add(1, what, [pair[0].operation.index, pair[1].operation.index]);
    }
}

/// Checks rule 5.
fn real_time(
    writes: &[Numbered<u64>],
    looks: &[RevisionRead<'_>],
    ledger: &Ledger<'_>,
    findings: &mut Findings,
) {
    let numbered = |is_wanted: fn(&RevisionRead<'_>) -> bool| -> Vec<Numbered<u64>> {
        looks
            .iter()
            .filter(|look| is_wanted(look))
            .map(|look| Numbered::of(look.operation, look.at))
            .collect()
    };
    let seen: Vec<_> = writes.iter().copied().chain(numbered(|_| true)).collect();
    for (earlier, later) in
        against_earlier(&seen, &numbered(|look| look.is_linearizable), |earlier, later| earlier > later)
    {
        let (at, before) = (later.number, earlier.number);
        let what = format!("a linearizable read was answered at revision {at} after {before} was known");
        findings.add(5, what, [earlier.operation, later.operation]);
    }
    // The revision of a response belongs to a write that had been requested.
    let mut by_revision: Vec<(u64, u64, usize)> = ledger
        .writes
        .iter()
        .map(|write| (write.revision, write.operation.invoked, write.operation.index))
        .collect();
    by_revision.sort_unstable();
    for look in looks {
        let at = by_revision.partition_point(|(revision, ..)| *revision < look.at);
        let Some((revision, invoked, write)) = by_revision.get(at).filter(|(it, ..)| *it == look.at) else {
            continue;
        };
        if look.operation.ended.is_some_and(|ended| ended < *invoked) {
            let what = format!("a read was answered at revision {revision} before anybody asked for it");
            findings.add(5, what, [look.operation.index, *write]);
        }
    }
}

/// Checks the second half of rule 6 for each process, while it uses one member without a break. A restarted member may
/// begin behind the revisions that it returned before, and the library changes its member unnoticed.
fn processes_go_forward(history: &History, looks: &[RevisionRead<'_>], findings: &mut Findings) {
    let mut breaks: BTreeMap<Option<&str>, BTreeSet<u64>> = BTreeMap::new();
    for operation in &history.operations {
        let is_break = |failure: &Failure| failure.kind != FailureKind::Rejected;
        if !operation.is_ok() && operation.failure.as_ref().is_none_or(is_break) {
            let times = [operation.invoked, operation.ended.unwrap_or(history.end)];
            breaks.entry(operation.node.as_deref()).or_default().extend(times);
        }
    }
    let mut last: BTreeMap<(u64, Option<&str>), &RevisionRead<'_>> = BTreeMap::new();
    for look in looks.iter().filter(|look| !look.is_linearizable) {
        let operation = look.operation;
        let node = operation.node.as_deref();
        if node == Some(ANY_MEMBER) {
            continue;
        }
        let Some(before) = last.insert((operation.process, node), look) else { continue };
        let meanwhile = before.operation.invoked..=operation.ended.unwrap_or(history.end);
        let is_broken = breaks.get(&node).is_some_and(|times| times.range(meanwhile).next().is_some());
        if before.at > look.at && !is_broken {
            let what = format!("one process read at revision {} and then at {}", before.at, look.at);
            findings.add(6, what, [before.operation.index, operation.index]);
        }
    }
}

#[cfg(test)]
mod tests;
