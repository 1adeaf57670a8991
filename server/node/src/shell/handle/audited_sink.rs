//! Records the requests of a connection in the audit log, after they were answered.

use super::ReplySink;
use crate::core::request::{MemberReply, RequestResult, WatchFrame};
use crate::shell::audit::PendingRecord;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// Wrapper for the sink of a connection, used if there is an audit log.
pub(super) struct AuditedSink {
    sink: Arc<dyn ReplySink>,
    /// Unfinished records for the audit log, by the tags of the requests.
    records: Mutex<HashMap<u64, PendingRecord>>,
}

impl AuditedSink {
    pub(super) fn new(sink: Arc<dyn ReplySink>) -> Self {
        Self { sink, records: Mutex::default() }
    }

    /// Stores the record of a request that is about to be submitted.
    pub(super) fn add(&self, tag: u64, record: PendingRecord) {
        self.lock().insert(tag, record);
    }

    /// Drops the record of a request that was not accepted and will be submitted again.
    pub(super) fn forget(&self, tag: u64) {
        self.lock().remove(&tag);
    }

    /// Writes a request and its outcome to the audit log, if there is a record of the request.
    pub(super) fn finish(&self, tag: u64, result: &RequestResult) {
        let record = self.lock().remove(&tag);
        if let Some(record) = record {
            record.finish(result);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, PendingRecord>> {
        self.records.lock().expect("no code panics while it holds the notes")
    }
}

impl ReplySink for AuditedSink {
    fn reply(&self, tag: u64, result: RequestResult) {
        self.finish(tag, &result);
        self.sink.reply(tag, result);
    }

    fn watch(&self, tag: u64, frame: WatchFrame) {
        match &frame {
            WatchFrame::Created { .. } => self.finish(tag, &Ok(MemberReply::Done)),
            WatchFrame::Cancelled(refusal) => self.finish(tag, &Err(refusal.clone())),
            WatchFrame::Events { .. }
            | WatchFrame::Progress { .. }
            | WatchFrame::Resync { .. }
            | WatchFrame::Znode(_) => {}
        }
        self.sink.watch(tag, frame);
    }

    fn flush(&self) {
        self.sink.flush();
    }

    fn is_full(&self) -> bool {
        self.sink.is_full()
    }

    fn is_cancelled(&self, tag: u64) -> bool {
        self.sink.is_cancelled(tag)
    }
}

/// Completes the records of requests whose client has disconnected. These requests continue, so their outcome is
/// recorded as unknown.
impl Drop for AuditedSink {
    fn drop(&mut self) {
        let records = std::mem::take(&mut *self.lock());
        records.into_values().for_each(PendingRecord::abandon);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::{MemberRequest, WriteRequest};
    use crate::shell::audit::Audit;
    use oarlock_base::config::Auditing;
    use oarlock_types::{Caller, Command, Revision};
    use slog::Logger;

    struct Nowhere;

    impl ReplySink for Nowhere {
        fn reply(&self, _tag: u64, _result: RequestResult) {}
        fn watch(&self, _tag: u64, _frame: WatchFrame) {}
    }

    #[test]
    fn a_request_is_recorded_though_its_client_hung_up() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let file = directory.path().join("audit.log");
        let options = Auditing { file: Some(file.clone()), keys: Vec::new(), znodes: Vec::new() };
        let audit = Audit::open(&options, &Logger::root(slog::Discard, slog::o!())).expect("opened");
        let audited = AuditedSink::new(Arc::new(Nowhere));
        for revision in [1, 2] {
            let compact =
                MemberRequest::Write(WriteRequest::of(Command::Compact { revision: Revision(revision) }));
            audited.add(revision, audit.begin(&Caller::Anonymous, None, false, &compact).expect("an act"));
        }
        audited.reply(1, Ok(MemberReply::Done));
        drop(audited);
        audit.flush();
        let text = std::fs::read_to_string(file).expect("it is there");
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines.len() == 2 && lines[0].contains(r#""outcome":"done""#), "{text}");
        assert!(lines[1].contains(r#"[{"revision":"2"}],"outcome":"unknown""#), "{text}");
    }
}
