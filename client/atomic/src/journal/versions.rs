//! Compares the versions in the header `refs` with those that a listener has: finds disagreeing references.

use super::compare::{ListenerComparison, SourceRow};
use super::refs::EntityRef;
use super::report::{FindingKind, JournalFinding, JournalRepair};
use crate::outbox::Webhook;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Maximum number of entities in one request.
const BATCH: usize = 500;
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Newest reference to an entity among the messages for a listener.
struct NewestRef<'r, 'a> {
    reference: EntityRef,
    message: &'r SourceRow<'a>,
    /// True if the listener has handled all messages that refer to the entity.
    is_settled: bool,
}

impl<'a> ListenerComparison<'a> {
    /// Finds entities that the listener lacks, or has in another version. `missing` has the missing receipts.
    pub(super) async fn find_disagreeing(
        &mut self,
        rows: &[SourceRow<'a>],
        missing: &HashSet<String>,
    ) -> Result<(), String> {
        let listener = self.listener;
        let Some(url) = &listener.entities else { return Ok(()) };
        let mut newest = self.newest_refs(rows, missing);
        newest.retain(|_, newest| newest.is_settled);
        let held = ask_versions(url, &newest.keys().map(String::as_str).collect::<Vec<_>>()).await?;
        newest.retain(|entity, newest| match held.get(entity) {
            Some(held) if newest.reference.agrees_with(*held) => {
                self.result.report.agreeing.insert(entity.clone());
                false
            }
            answer => answer.is_some(),
        });
        if !newest.is_empty() {
            // The listener's answer may be the effect of a message that was not among the rows.
            let all = self.rows_since(0).await?;
            let again = self.newest_refs(&all, missing);
            newest.retain(|entity, newest| {
                again.get(entity).is_some_and(|again| again.is_settled && again.reference == newest.reference)
            });
            let is_superseded = |EntityRef { entity, version, .. }: &EntityRef| {
                let sent = again.get(entity).and_then(|newest| newest.reference.version);
                version.is_some() && *version < sent.max(held.get(entity).copied().flatten())
            };
            for (entity, newest) in newest {
                let references = EntityRef::parse_list(&newest.message.row.refs).unwrap_or_default();
                let superseded = references.iter().find(|one| one.entity != entity && is_superseded(one));
                let finding = self.disagreeing(&newest, held[&entity], superseded);
                self.result.findings.push(finding);
            }
        }
        for SourceRow { source, row, .. } in rows.iter().filter(|one| listener.expects(&one.row)) {
            if let Err(reason) = EntityRef::parse_list(&row.refs) {
                let finding =
                    self.finding(FindingKind::Disagreeing, &row.id, format!("wrong header refs: {reason}"));
                self.result.findings.push(JournalFinding { source: Some(source.name.clone()), ..finding });
            }
        }
        self.result.report.compared.push(FindingKind::Disagreeing);
        Ok(())
    }

    /// Returns the reference with the highest version for each entity. The order of rows does not show which is the
    /// newest, because a message that was sent again comes after its successors.
    fn newest_refs<'r>(
        &self,
        rows: &'r [SourceRow<'a>],
        missing: &HashSet<String>,
    ) -> BTreeMap<String, NewestRef<'r, 'a>> {
        let mut all: BTreeMap<String, NewestRef<'r, 'a>> = BTreeMap::new();
        for message in rows.iter().filter(|one| self.listener.expects(&one.row)) {
            let is_settled = message.row.is_kept() && !missing.contains(&message.receipt);
            for reference in EntityRef::parse_list(&message.row.refs).unwrap_or_default() {
                let first = NewestRef { reference: reference.clone(), message, is_settled };
                let newest = all.entry(reference.entity.clone()).or_insert(first);
                newest.is_settled &= is_settled;
                if reference.version > newest.reference.version {
                    (newest.reference, newest.message) = (reference, message);
                }
            }
        }
        all
    }

    /// Describes a disagreeing reference. `superseded` is another reference of the same message that has a later version.
    fn disagreeing(
        &self,
        newest: &NewestRef<'_, 'a>,
        held: Option<u64>,
        superseded: Option<&EntityRef>,
    ) -> JournalFinding {
        let NewestRef { reference, message: SourceRow { source, row, .. }, .. } = newest;
        let has =
            held.map_or_else(|| "does not have it".to_owned(), |version| format!("has version {version}"));
        let mut finding = self.finding(
            FindingKind::Disagreeing,
            &row.id,
            format!("{reference} was sent, the listener {has}"),
        );
        // A message can neither take back a later version, nor create an entity that it only mentions.
        let is_behind = reference.version > held;
        let mut repair = (self.listener.reapplies && is_behind).then_some(JournalRepair::Reapply(row.number));
        if let (Some(_), Some(other)) = (repair, superseded) {
            finding.detail = format!("{}. Repeating the message would go back to {other}", finding.detail);
            repair = None;
        }
        JournalFinding {
            source: Some(source.name.clone()),
            entity: Some(reference.entity.clone()),
            repair,
            ..finding
        }
    }
}

/// Asks a listener for its versions of entities.
async fn ask_versions(url: &Webhook, entities: &[&str]) -> Result<HashMap<String, Option<u64>>, String> {
    let mut held = HashMap::new();
    for batch in entities.chunks(BATCH) {
        let request = serde_json::json!({ "entities": batch }).to_string();
        let response = url.ask(request, RESPONSE_BYTES_MAX).await.map_err(|failure| failure.to_string())?;
        let versions: HashMap<String, Option<u64>> = serde_json::from_slice(&response).map_err(|error| {
            format!("{} must answer with a JSON object of whole numbers and nulls: {error}", url.describe())
        })?;
        held.extend(versions);
    }
    Ok(held)
}
