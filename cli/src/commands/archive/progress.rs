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
        report(&archiver, false).await;
        tokio::time::sleep(REPORT_EVERY).await;
    }
}

/// Sends one report to the member that feeds the archive, if there is one.
pub(super) async fn report(archiver: &Archiver, stopped: bool) {
    let Some(client) = archiver.source.borrow().clone() else { return };
    let dir = std::path::absolute(&archiver.args.to).unwrap_or_else(|_| archiver.args.to.clone());
    let mut name = format!("{}:{}", crate::text::host_name(), dir.components().as_path().display());
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    let time_ms = now_ms();
    let request = ReportArchiveRequest {
        name,
        time_ms,
        age_ms: archiver.age_ms(),
        file_every_ms: super::whole_ms(archiver.args.file_every),
        stopped,
    };
    // The archive does not depend on reports, and the finding shows if they fail.
    let _ = client.with_deadline(REPORT_EVERY).report_archive(request).await;
}
