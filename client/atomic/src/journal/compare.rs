//! Compares one listener's receipts with the outboxes of its sources: finds broken and dangling references.
//!
//! Programs may write meanwhile. Receipts are read before outboxes, so every receipt's message is already in its
//! outbox. A message without a receipt may still be on its way, so it gets some time to arrive.

use super::database::{JournalDatabase, JournalRow};
use super::listener::{JournalListener, UNDO_PREFIX};
use super::report::{
    DatabaseReport, FindingKind, FindingState, JournalFinding, JournalRepair, JournalReport, ListenerReport,
};
use super::{MessageJournal, POLL, millis, now_ms};
use crate::resource::Failure;
use std::collections::{HashMap, HashSet};
use std::time::Instant;

/// Milliseconds by which a receipt may seem older than the gap in which its message was lost, because clocks differ.
const CLOCK_TOLERANCE_MS: i64 = 2000;

/// Row of an outbox, with its database and the id of the listener's receipt for it.
pub(super) struct SourceRow<'a> {
    pub(super) source: &'a DatabaseReport,
    pub(super) row: JournalRow,
    pub(super) receipt: String,
}

/// Comparison of one listener with its sources.
pub(super) struct ListenerComparison<'a> {
    journal: &'a MessageJournal,
    report: &'a JournalReport,
    pub(super) listener: &'a JournalListener,
    allows_empty: bool,
    /// Sources that can be compared.
    sources: Vec<&'a DatabaseReport>,
    pub(super) result: ListenerResult,
}

/// Result of a [`ListenerComparison`].
pub(super) struct ListenerResult {
    pub(super) report: ListenerReport,
    pub(super) findings: Vec<JournalFinding>,
    /// Sources whose outbox has no rows, although receipts suggest that it should.
    pub(super) empty_sources: Vec<String>,
}

impl<'a> ListenerComparison<'a> {
    /// Compares from the report's `from_ms` on, with the databases that the report calls usable.
    pub(super) async fn run(
        journal: &'a MessageJournal,
        report: &'a JournalReport,
        listener: &'a JournalListener,
        allows_empty: bool,
    ) -> ListenerResult {
        let (name, resource) = (listener.name.clone(), listener.resource.clone());
        let extent =
            ListenerReport { name, resource, messages: 0, receipts: 0, compared: Vec::new(), skipped: None };
        let result = ListenerResult { report: extent, findings: Vec::new(), empty_sources: Vec::new() };
        let sources = listener.sources.iter().filter_map(|name| report.usable(name)).collect();
        let mut comparison = Self { journal, report, listener, allows_empty, sources, result };
        comparison.result.report.skipped = comparison.compare().await.err();
        comparison.result
    }

    async fn compare(&mut self) -> Result<(), String> {
        let (report, listener) = (self.report, self.listener);
        let unusable = |name: &str| format!("the database {name} cannot be compared");
        let own = report.usable(&listener.resource).ok_or_else(|| unusable(&listener.resource))?;
        let receipts =
            self.own_database().receipts_since(&listener.name, report.from_ms + own.clock_ahead_ms).await;
        let receipts = receipts.map_err(in_database(&own.name))?;
        let receipts: HashMap<String, i64> =
            receipts.into_iter().map(|(id, at_ms)| (id, at_ms - own.clock_ahead_ms)).collect();
        let rows = self.rows_since(report.from_ms - millis(self.journal.settings.margin)).await?;
        let missing = self.find_broken(&rows, &receipts).await?;
        // A receipt may belong to the source that cannot be read.
        if let Some(name) = listener.sources.iter().find(|name| report.usable(name).is_none()) {
            return Err(unusable(name));
        }
        self.find_dangling(&rows, &receipts).await?;
        self.find_disagreeing(&rows, &missing).await
    }

    fn own_database(&self) -> &'a JournalDatabase {
        &self.journal.databases[&self.listener.resource]
    }

    pub(super) fn finding(&self, kind: FindingKind, id: &str, detail: String) -> JournalFinding {
        let (listener, resource) = (self.listener.name.clone(), self.listener.resource.clone());
        let (id, state) = (id.to_owned(), FindingState::Reported);
        JournalFinding {
            kind,
            listener,
            resource,
            source: None,
            id,
            entity: None,
            state,
            detail,
            repair: None,
        }
    }

    fn source_row(&self, source: &'a DatabaseReport, row: JournalRow) -> SourceRow<'a> {
        SourceRow { source, receipt: self.listener.receipt_id(&row.id), row }
    }

    /// Returns the unsent rows of all sources, and those sent since a time. Of rows with the same id, returns one: a
    /// kept one if there is any.
    pub(super) async fn rows_since(&self, since_ms: i64) -> Result<Vec<SourceRow<'a>>, String> {
        let mut rows = Vec::new();
        for source in self.sources.clone() {
            let read =
                self.journal.databases[&source.name].rows_since(since_ms + source.clock_ahead_ms).await;
            rows.extend(
                read.map_err(in_database(&source.name))?.into_iter().map(|row| self.source_row(source, row)),
            );
        }
        rows.sort_by_key(|one| one.row.number);
        let mut seen = HashSet::new();
        rows.retain(|one| seen.insert(one.receipt.clone()));
        Ok(rows)
    }

    async fn existing_receipts(&self, ids: &[&str]) -> Result<HashSet<String>, String> {
        self.own_database().existing_receipts(ids).await.map_err(in_database(&self.listener.resource))
    }

    /// Finds sent messages without a receipt, and returns the ids of the missing receipts.
    async fn find_broken(
        &mut self,
        rows: &[SourceRow<'a>],
        receipts: &HashMap<String, i64>,
    ) -> Result<HashSet<String>, String> {
        let mut missing: Vec<&SourceRow<'a>> =
            rows.iter().filter(|one| one.row.was_sent() && self.listener.expects(&one.row)).collect();
        (self.result.report.messages, self.result.report.receipts) = (missing.len(), receipts.len());
        missing.retain(|one| !receipts.contains_key(&one.receipt));
        let (settings, mut last_arrival) = (&self.journal.settings, Instant::now());
        let recent = now_ms() - millis(settings.margin);
        loop {
            let ids: Vec<&str> = missing.iter().map(|one| one.receipt.as_str()).collect();
            let has_waited = last_arrival.elapsed() > settings.settle;
            let arrived = self.existing_receipts(&ids).await?;
            missing.retain(|one| !arrived.contains(&one.receipt));
            let may_arrive = missing.iter().any(|one| one.row.sent_ms - one.source.clock_ahead_ms > recent);
            if !may_arrive || (arrived.is_empty() && has_waited) {
                break;
            }
            if !arrived.is_empty() {
                last_arrival = Instant::now();
            }
            tokio::time::sleep(POLL).await;
        }
        // An undo that has not arrived shows in the state of its dangling reference.
        for SourceRow { source, row, .. } in missing.iter().filter(|one| !one.row.id.starts_with(UNDO_PREFIX))
        {
            let finding =
                self.finding(FindingKind::Broken, &row.id, format!("sent to {:?}, no receipt", row.topic));
            self.result.findings.push(finding.repaired_by(&source.name, row));
        }
        self.result.report.compared.push(FindingKind::Broken);
        Ok(missing.into_iter().map(|one| one.receipt.clone()).collect())
    }

    /// Finds receipts whose message no source has, and that the listener has not undone.
    async fn find_dangling(
        &mut self,
        rows: &[SourceRow<'a>],
        receipts: &HashMap<String, i64>,
    ) -> Result<(), String> {
        let listener = self.listener;
        let known: HashSet<&str> = rows.iter().map(|one| one.receipt.as_str()).collect();
        // Before a source's first mark, its relay did not keep messages.
        let begin_ms = self.sources.iter().filter_map(|source| source.mark).map(|mark| mark.first_ms).max();
        let unknown =
            receipts.iter().filter(|(id, at_ms)| Some(**at_ms) >= begin_ms && !known.contains(id.as_str()));
        let mut unknown: Vec<(i64, &str)> =
            unknown.map(|(id, at_ms)| (*at_ms, listener.message_id(id))).collect();
        unknown.retain(|(_, id)| !id.starts_with(UNDO_PREFIX));
        unknown.sort_unstable();

        let undo_receipt = |id: &str| listener.receipt_id(&listener.undo_id(id));
        let undo_receipts: Vec<String> = unknown.iter().map(|(_, id)| undo_receipt(id)).collect();
        let undone =
            self.existing_receipts(&undo_receipts.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        unknown.retain(|(_, id)| !undone.contains(&undo_receipt(id)));

        // A message that waited in a broker for long was sent before the rows that were read.
        let undo_ids: Vec<String> = unknown.iter().map(|(_, id)| listener.undo_id(id)).collect();
        let ids: Vec<&str> =
            unknown.iter().map(|(_, id)| *id).chain(undo_ids.iter().map(String::as_str)).collect();
        let older = self.rows_with_ids(&ids).await?;
        unknown.retain(|(_, id)| !older.contains_key(&listener.receipt_id(id)));
        if !unknown.is_empty() && !self.allows_empty {
            self.refuse_empty_sources(unknown.len()).await?;
        }
        for (at_ms, id) in unknown {
            let finding = self.dangling(id, at_ms);
            self.result.findings.push(match older.get(&undo_receipt(id)) {
                Some(undo) => {
                    JournalFinding { repair: None, ..finding }.repaired_by(&undo.source.name, &undo.row)
                }
                None => finding,
            });
        }
        self.result.report.compared.push(FindingKind::Dangling);
        Ok(())
    }

    /// Returns the rows with these ids in all sources, by the ids of their receipts.
    async fn rows_with_ids(&self, ids: &[&str]) -> Result<HashMap<String, SourceRow<'a>>, String> {
        let mut found = HashMap::new();
        for source in self.sources.clone() {
            let rows = self.journal.databases[&source.name].rows_with_ids(ids).await;
            let rows =
                rows.map_err(in_database(&source.name))?.into_iter().map(|row| self.source_row(source, row));
            found.extend(rows.map(|one| (one.receipt.clone(), one)));
        }
        Ok(found)
    }

    /// Fails if a source has no rows at all. A wrong address or a relay that keeps nothing is more likely than a loss.
    async fn refuse_empty_sources(&mut self, receipts: usize) -> Result<(), String> {
        for source in self.sources.clone() {
            if self.journal.databases[&source.name]
                .is_outbox_empty()
                .await
                .map_err(in_database(&source.name))?
            {
                self.result.empty_sources.push(source.name.clone());
            }
        }
        match self.result.empty_sources.first() {
            Some(name) => {
                Err(format!("{receipts} receipts have no message, but the outbox of {name} is empty"))
            }
            None => Ok(()),
        }
    }

    /// Describes a dangling reference. It is undone only if a gap in a source explains it: otherwise the row was
    /// probably deleted, and the message is valid.
    fn dangling(&self, id: &str, received_ms: i64) -> JournalFinding {
        let margin = millis(self.journal.settings.margin);
        let has_lost_it = |source: &&&DatabaseReport| {
            source.gaps.iter().any(|gap| {
                received_ms >= gap.from_ms - CLOCK_TOLERANCE_MS
                    && gap.until_ms.is_none_or(|until| received_ms <= until + margin)
            })
        };
        let Some(source) = self.sources.iter().find(has_lost_it) else {
            let detail =
                "no source has the message, or a gap at that time. Does a relay delete sent messages?";
            return self.finding(FindingKind::Dangling, id, detail.to_owned());
        };
        let finding =
            self.finding(FindingKind::Dangling, id, format!("received, but {} has lost it", source.name));
        let repair = self.listener.undo.is_some().then_some(JournalRepair::Undo);
        JournalFinding { source: Some(source.name.clone()), repair, ..finding }
    }
}

/// Returns a function that adds a database's name to its failure.
fn in_database(name: &str) -> impl Fn(Failure) -> String + '_ {
    move |failure| format!("{name}: {failure}")
}
