//! Reconciliation: queues repairs in the outboxes, waits for the relays, and compares again.

use super::database::{JournalDatabase, JournalRow};
use super::listener::JournalListener;
use super::report::{
    FindingKind, FindingState, JournalDatabaseState, JournalFinding, JournalRepair, JournalReport,
};
use super::{JournalScope, MessageJournal, POLL};
use crate::message::Message;
use crate::resource::Failure;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

/// Number of rounds of repairs. The first may reveal versions that disagree, which the second repairs.
const ROUNDS: usize = 2;

/// Identity of a finding: kind, listener, its database, message and entity.
type FindingKey = (FindingKind, String, String, String, Option<String>);

/// Changes of one database in a round of repairs.
#[derive(Default)]
struct RepairBatch {
    receipts_to_delete: Vec<String>,
    rows_to_send: BTreeSet<i64>,
    undo_messages: Vec<Message>,
}

impl MessageJournal {
    /// Finds differences like [`check`](Self::check), and repairs those that can be repaired. The outboxes' relays
    /// must run. The wait for them ends when they have sent nothing for `patience`; the rest stays queued.
    ///
    /// A reconciliation may be interrupted and repeated.
    pub async fn reconcile(&self, scope: JournalScope, patience: Duration) -> JournalReport {
        let mut report = self.check(scope).await;
        let mut attempted = HashSet::new();
        for round in 0..ROUNDS {
            let due = report.findings.iter().filter(|one| one.repair.is_some() && attempted.insert(key(one)));
            let batches = self.plan(due);
            let is_queued = report.findings.iter().any(|one| one.state == FindingState::Queued);
            if batches.is_empty() && !(round == 0 && is_queued) {
                break;
            }
            self.queue_repairs(&batches, &mut report).await;
            let sources: BTreeSet<&String> =
                report.findings.iter().filter_map(|one| one.source.as_ref()).collect();
            let usable = sources.into_iter().filter(|name| report.usable(name).is_some());
            futures::future::join_all(
                usable.map(|name| self.wait_for_relay(&self.databases[name], patience)),
            )
            .await;
            let earlier = std::mem::take(&mut report.findings);
            self.compare(&mut report, scope).await;
            report.findings = merge(earlier, &report);
            report.count_findings();
        }
        report
    }

    fn listener_of(&self, finding: &JournalFinding) -> &JournalListener {
        let is_meant =
            |one: &&JournalListener| one.name == finding.listener && one.resource == finding.resource;
        self.listeners.iter().find(is_meant).expect("findings come from listeners")
    }

    /// Groups repairs by the databases that they change.
    fn plan<'a>(&self, findings: impl Iterator<Item = &'a JournalFinding>) -> BTreeMap<String, RepairBatch> {
        let mut batches: BTreeMap<String, RepairBatch> = BTreeMap::new();
        for finding in findings {
            let (Some(repair), Some(source)) = (finding.repair, &finding.source) else { continue };
            let listener = self.listener_of(finding);
            if let JournalRepair::Reapply(_) = repair {
                // The message keeps its id, so that all other listeners recognise it.
                let receipt = listener.receipt_id(&finding.id);
                batches.entry(finding.resource.clone()).or_default().receipts_to_delete.push(receipt);
            }
            let batch = batches.entry(source.clone()).or_default();
            match repair {
                JournalRepair::SendAgain(number) | JournalRepair::Reapply(number) => {
                    batch.rows_to_send.insert(number);
                }
                JournalRepair::Undo => batch.undo_messages.extend(listener.undo_message(&finding.id)),
            }
        }
        batches
    }

    /// Changes the databases. Receipts are deleted first: an interruption after that leaves broken references, which
    /// the next reconciliation repairs.
    async fn queue_repairs(&self, batches: &BTreeMap<String, RepairBatch>, report: &mut JournalReport) {
        let mut note = |name: &str, outcome: Result<(), Failure>| {
            if let Err(failure) = outcome {
                report.exclude(
                    name,
                    JournalDatabaseState::Unreachable,
                    format!("it cannot be repaired: {failure}"),
                );
            }
        };
        for (name, batch) in batches {
            let receipts: Vec<&str> = batch.receipts_to_delete.iter().map(String::as_str).collect();
            note(name, self.databases[name].delete_receipts(&receipts).await);
        }
        for (name, batch) in batches {
            let numbers: Vec<i64> = batch.rows_to_send.iter().copied().collect();
            note(name, self.databases[name].send_again(&numbers).await);
            note(name, self.databases[name].insert(&batch.undo_messages).await);
        }
    }

    /// Waits until the relay has sent the repairs, or makes no progress. The next comparison reports any failure.
    async fn wait_for_relay(&self, source: &JournalDatabase, patience: Duration) {
        let (mut fewest, mut last_progress) = (usize::MAX, Instant::now());
        while let Ok(mut rows) = source.queued_repairs().await {
            rows.retain(|row| !row.is_aside);
            if rows.len() < fewest {
                (fewest, last_progress) = (rows.len(), Instant::now());
            }
            let limit = if are_all_refused(&rows) { self.settings.settle.min(patience) } else { patience };
            if rows.is_empty() || last_progress.elapsed() >= limit {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Returns whether each row was refused, or waits behind a refused row with the same key.
fn are_all_refused(rows: &[JournalRow]) -> bool {
    let refused = rows.iter().filter(|row| row.attempts > 0 && !row.key.is_empty());
    let blocked: HashSet<&str> = refused.map(|row| row.key.as_str()).collect();
    rows.iter().all(|row| row.attempts > 0 || blocked.contains(row.key.as_str()))
}

fn key(finding: &JournalFinding) -> FindingKey {
    let JournalFinding { kind, listener, resource, id, entity, .. } = finding.clone();
    (kind, listener, resource, id, entity)
}

/// Combines earlier findings with those of the latest comparison. One that is gone counts as repaired only if that
/// comparison has looked for it.
fn merge(earlier: Vec<JournalFinding>, latest: &JournalReport) -> Vec<JournalFinding> {
    let current: HashMap<FindingKey, &JournalFinding> =
        latest.findings.iter().map(|one| (key(one), one)).collect();
    let (mut merged, mut covered) = (Vec::new(), HashSet::new());
    for mut finding in earlier {
        let own = key(&finding);
        // Until a message is handled again, its deleted receipt makes it look like a broken reference.
        let as_broken = (FindingKind::Broken, own.1.clone(), own.2.clone(), own.3.clone(), None);
        finding.repair = None;
        if let Some(same) = current.get(&own) {
            finding = (*same).clone();
        } else if let Some(broken) = current.get(&as_broken) {
            (finding.state, finding.detail) = (broken.state, broken.detail.clone());
            covered.insert(as_broken);
        } else if was_compared(&finding, latest) {
            finding.state = FindingState::Repaired;
        }
        covered.insert(own);
        merged.push(finding);
    }
    merged.extend(latest.findings.iter().filter(|one| !covered.contains(&key(one))).cloned());
    merged
}

fn was_compared(finding: &JournalFinding, report: &JournalReport) -> bool {
    let listener =
        report.listeners.iter().find(|one| one.name == finding.listener && one.resource == finding.resource);
    listener.is_some_and(|listener| listener.compared.contains(&finding.kind))
        && finding.source.as_ref().is_none_or(|source| report.usable(source).is_some())
}
