//! Writes the status that doctor and the console show. A failure to write it never changes a run's result.

use super::OnceJob;
use crate::text::shell_word;
use oarlock_client::once::records;
pub(super) use oarlock_proto::records::jobs::JobEvent;

/// Notes an event in the job's status. `now_ms` is the cluster's time.
pub(super) async fn note(job: &OnceJob<'_>, event: &JobEvent, now_ms: u64) {
    let noted = records::note_status(job.session, job.name, event, job.args.expect_every, now_ms).await;
    if let Err(error) = noted {
        let key = records::status_key(job.name);
        eprintln!("warning: cannot write {}, so doctor does not know of this run: {error}", shell_word(&key));
    }
}
