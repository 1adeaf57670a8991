//! The latest report of each archiver. An archiver reports to one member, and the others copy the report from that
//! member's facts. So a dead archiver is remembered as long as any member runs.

use super::{lock, millis};
use oarlock_findings::ArchiveFacts;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

/// Number of archives that a member remembers. Those with the oldest reports are forgotten first.
const ARCHIVES_MAX: usize = 16;

/// Reports by the name of their archive, each with the time of its arrival.
#[derive(Default)]
pub(super) struct ArchiveReports(Mutex<BTreeMap<String, (ArchiveFacts, Instant)>>);

impl ArchiveReports {
    /// Stores a report that comes from the archiver itself. It is the latest, even if the archiver's clock went back.
    pub(super) fn replace(&self, mut report: ArchiveFacts) {
        if let Some((known, _)) = lock(&self.0).get(&report.name) {
            report.reported_ms = report.reported_ms.max(known.reported_ms.saturating_add(1));
        }
        self.merge(report);
    }

    /// Stores a report, unless the same or a later one is known.
    pub(super) fn merge(&self, report: ArchiveFacts) {
        let mut all = lock(&self.0);
        if all.get(&report.name).is_none_or(|(known, _)| known.reported_ms < report.reported_ms) {
            all.insert(report.name.clone(), (report, Instant::now()));
        }
        if all.len() > ARCHIVES_MAX {
            let oldest = all.values().map(|(report, _)| (report.reported_ms, report.name.clone())).min();
            all.retain(|name, _| oldest.as_ref().is_none_or(|(_, oldest)| name != oldest));
        }
    }

    /// Returns all reports, with the time since their arrival added to their ages.
    pub(super) fn aged(&self) -> Vec<ArchiveFacts> {
        let aged = |(report, arrived): &(ArchiveFacts, Instant)| ArchiveFacts {
            age_ms: report.age_ms.saturating_add(millis(arrived.elapsed())),
            ..report.clone()
        };
        lock(&self.0).values().map(aged).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(name: &str, reported_ms: u64, is_stopped: bool) -> ArchiveFacts {
        ArchiveFacts { name: name.to_owned(), reported_ms, is_stopped, ..ArchiveFacts::default() }
    }

    #[test]
    fn an_old_copy_does_not_replace_the_archivers_last_report() {
        let reports = ArchiveReports::default();
        reports.merge(report("a", 50, false));
        reports.replace(report("a", 20, true));
        reports.merge(report("a", 50, false));
        assert!(reports.aged()[0].is_stopped);
    }

    #[test]
    fn the_oldest_reports_are_forgotten() {
        let reports = ArchiveReports::default();
        (0..100).for_each(|number| reports.merge(report(&number.to_string(), number, false)));
        let kept: Vec<u64> = reports.aged().iter().map(|report| report.reported_ms).collect();
        assert_eq!(kept, (84..100).collect::<Vec<_>>());
    }
}
