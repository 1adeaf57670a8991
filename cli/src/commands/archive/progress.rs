//! Reports the age of the archive to the cluster, so that `oarlock doctor` notices when the archiver dies or stalls.

use super::archiver::Archiver;
use oarlock_client::milliseconds::now_ms;
use oarlock_client::wire::ReportArchiveRequest;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two reports, and the time that one may take.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Size limit of the archive's name in a report, in bytes.
const NAME_BYTES_MAX: usize = 512;

/// Reports until its task ends.
pub(super) async fn report_regularly(archiver: Arc<Archiver>) {
    loop {
        // The archive does not depend on reports, and the finding shows if they fail.
        let _ = send(&archiver, current_report(&archiver)).await;
        tokio::time::sleep(REPORT_EVERY).await;
    }
}

/// Reports that the archiver was stopped on purpose. Warns if the cluster does not get the report.
pub(super) async fn sign_off(archiver: &Archiver) {
    let report = ReportArchiveRequest { stopped: true, ..current_report(archiver) };
    if let Err(cause) = send(archiver, report).await {
        eprintln!(
            "warning: cannot sign off: {cause}. `oarlock doctor` may report archive-old, which also fails \
             --before-restart. To clear it, start this archiver again when the cluster works. To retire the archiver, \
             stop it after it has printed \"following\""
        );
    }
}

/// Sends a report to the member that feeds the archive. The error is the cause of the failure.
async fn send(archiver: &Archiver, report: ReportArchiveRequest) -> Result<(), String> {
    let source = archiver.source.borrow().clone();
    let client = source.ok_or("no member feeds the archive")?;
    client.with_deadline(REPORT_EVERY).report_archive(report).await.map_err(|error| error.to_string())
}

fn current_report(archiver: &Archiver) -> ReportArchiveRequest {
    let dir = std::path::absolute(&archiver.args.to).unwrap_or_else(|_| archiver.args.to.clone());
    let mut name = format!("{}:{}", crate::text::host_name(), dir.components().as_path().display());
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    ReportArchiveRequest {
        name,
        time_ms: now_ms(),
        age_ms: archiver.age_ms(),
        file_every_ms: super::whole_ms(archiver.args.file_every),
        stopped: false,
    }
}
