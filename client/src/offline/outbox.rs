//! Changes of the outbox, in its file and in memory. They block, and happen one at a time.

use super::OfflineError;
use super::file::{LockedFolder, OutboxFile};
use super::format::{OutboxHeader, OutboxRecord, RecordKind, encode_file};
use super::state::{OutboxRepair, OutboxState, SentPosition};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;

/// Size of covered records from which the file is compacted, if they are also more than half of it.
const OBSOLETE_BYTES_MAX: u64 = 1024 * 1024;

/// Outbox with its file.
pub(super) struct DiskOutbox {
    /// Locked before `state`, and for the whole of a change. `state` is never borrowed while the disk works.
    file: Mutex<OutboxFile>,
    pub(super) state: watch::Sender<OutboxState>,
    max_bytes: u64,
}

impl DiskOutbox {
    /// Opens the outbox for the root with this hash.
    pub(super) fn open(folder: Arc<LockedFolder>, root: u64, max_bytes: u64) -> Result<Self, OfflineError> {
        let (mut file, parsed) = OutboxFile::open(folder)?;
        let mut header = OutboxHeader { root, ..parsed.header };
        if ![0, root].contains(&parsed.header.root) {
            if header.covered < header.accepted {
                return Err(OfflineError::Invalid(format!(
                    "the root has changed, but {} has writes that are not covered, which would be sent twice. Use the \
                     previous root until they are covered",
                    file.path.display()
                )));
            }
            header.covered_before_move = header.covered;
        }
        if header != parsed.header && parsed.damage.is_none() {
            file.note_covered(&header).map_err(|error| OfflineError::of_file(&file.path, error))?;
        }
        let mut state = OutboxState::new(header, parsed.records);
        state.is_header_lost = parsed.is_header_lost;
        state.damage = parsed.damage.map(|damage| {
            let path = file.path.display();
            format!("{path} is damaged: {damage}. New writes are refused until you repair the outbox")
        });
        Ok(Self { file: Mutex::new(file), state: watch::Sender::new(state), max_bytes })
    }

    /// Waits until the state meets a condition.
    pub(super) async fn wait_for(&self, condition: impl FnMut(&OutboxState) -> bool) {
        // Cannot fail, because `self` has the sender.
        let _ = self.state.subscribe().wait_for(condition).await;
    }

    /// Stores a write, and returns its number. The sender sees it only when it is on disk.
    pub(super) fn append(&self, write: OutboxRecord) -> Result<u64, OfflineError> {
        let mut file = self.file();
        let (header, record) = {
            let state = self.state.borrow();
            if let Some(damage) = &state.damage {
                return Err(OfflineError::Damaged(damage.clone()));
            }
            let header = OutboxHeader { accepted: state.header.accepted + 1, ..state.header };
            let record = OutboxRecord { outbox: header.id, number: header.accepted, ..write };
            if state.bytes + record.size() > self.max_bytes {
                return Err(OfflineError::OutboxFull(self.max_bytes));
            }
            (header, record)
        };
        let ready = if file.needs_rewrite() { self.rewrite(&mut file) } else { Ok(()) };
        ready
            .and_then(|()| file.append(&record))
            .map_err(|error| OfflineError::of_file(&file.path, error))?;
        file.note_accepted(&header);
        self.state.send_modify(|state| state.push(record));
        Ok(header.accepted)
    }

    /// Drops the writes up to a position that is covered.
    pub(super) fn forget(&self, covered: &SentPosition) {
        let mut file = self.file();
        if self.state.borrow().header.id != covered.outbox {
            return;
        }
        self.state.send_modify(|state| state.forget(covered));
        let (header, bytes, is_damaged) = {
            let state = self.state.borrow();
            (state.header, state.bytes, state.damage.is_some())
        };
        if is_damaged {
            return;
        }
        // After an error the file has more writes than it needs. The cluster's position keeps them from being repeated.
        let is_noted = !file.needs_rewrite() && file.note_covered(&header).is_ok();
        if !is_noted || file.end.saturating_sub(bytes) > OBSOLETE_BYTES_MAX.max(bytes) {
            let _ = self.rewrite(&mut file);
        }
    }

    /// Ends damage and a mismatch; see [`Offline::repair`](super::Offline::repair).
    pub(super) fn repair(&self, is_new_cluster: bool) -> Result<OutboxRepair, OfflineError> {
        let mut file = self.file();
        let state = self.state.borrow();
        let is_damaged = state.damage.is_some();
        // With a new id, the outbox would send its writes into the abandoned site.
        let is_foreign = state.mismatch.is_some() && (is_new_cluster || !state.is_left_behind);
        if !is_damaged && !is_foreign {
            let refusal = state.mismatch.clone().map(OfflineError::Invalid);
            return refusal.map_or(Ok(OutboxRepair::default()), Err);
        }
        let report = state.unreadable();
        let mut header = state.header;
        if is_foreign {
            header = OutboxHeader {
                id: rand::random(),
                covered_before_move: header.covered,
                covered_revision: 0,
                ..header
            };
        }
        let adopt = |record: &OutboxRecord| OutboxRecord { outbox: header.id, ..record.clone() };
        let records: Vec<_> = state.records_after(header.covered).map(adopt).collect();
        drop(state);
        let copied = if is_damaged { file.keep_copy() } else { Ok(()) };
        let written = copied.and_then(|()| file.rewrite(&encode_file(&header, records.iter())));
        written.map_err(|error| OfflineError::of_file(&file.path, error))?;
        self.state.send_modify(|state| match is_foreign {
            true => *state = OutboxState::new(header, records),
            false => (state.damage, state.is_header_lost) = (None, false),
        });
        Ok(report)
    }

    /// Replaces the rejected write with a placeholder; see [`Offline::discard`](super::Offline::discard).
    pub(super) fn discard(&self, number: u64) -> Result<(), OfflineError> {
        let mut file = self.file();
        let state = self.state.borrow();
        if let Some(damage) = &state.damage {
            return Err(OfflineError::Damaged(damage.clone()));
        }
        let rejected = state.records_after(state.sent).next().filter(|_| state.rejected() == Some(number));
        let Some(&OutboxRecord { outbox, tag, .. }) = rejected else {
            let message =
                format!("write {number} cannot be discarded, because the cluster is not rejecting it");
            return Err(OfflineError::Invalid(message));
        };
        // The tag stays, because an attempt that is under way may still succeed.
        let kind = RecordKind::Discarded.into();
        let placeholder = OutboxRecord { outbox, number, tag, kind, ..OutboxRecord::default() };
        let records = state.records_after(state.header.covered);
        let records = records.map(|record| if record.number == number { &placeholder } else { record });
        let content = encode_file(&state.header, records);
        drop(state);
        file.rewrite(&content).map_err(|error| OfflineError::of_file(&file.path, error))?;
        self.state.send_modify(|state| {
            state.replace(placeholder);
            state.last_rejected = None;
        });
        Ok(())
    }

    /// Writes the file anew from memory.
    fn rewrite(&self, file: &mut OutboxFile) -> io::Result<()> {
        let content = {
            let state = self.state.borrow();
            encode_file(&state.header, state.records_after(state.header.covered))
        };
        file.rewrite(&content)
    }

    fn file(&self) -> MutexGuard<'_, OutboxFile> {
        self.file.lock().expect("nobody panics while holding it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn open(folder: &Path) -> DiskOutbox {
        DiskOutbox::open(Arc::new(LockedFolder::open(folder.to_owned()).unwrap()), 1, u64::MAX).unwrap()
    }

    fn append(outbox: &DiskOutbox, bytes: usize) -> u64 {
        outbox.append(OutboxRecord::new(RecordKind::Put, "k".into(), vec![7; bytes].into())).unwrap()
    }

    fn cover(outbox: &DiskOutbox, number: u64) {
        let id = outbox.state.borrow().header.id;
        outbox.forget(&SentPosition { outbox: id, number, tag: 0, revision: number });
    }

    fn kept(outbox: &DiskOutbox) -> Vec<u64> {
        let state = outbox.state.borrow();
        assert_eq!(state.damage, None);
        state.records_after(state.header.covered).map(|record| record.number).collect()
    }

    #[test]
    fn covered_writes_give_their_space_back_and_numbers_go_on() {
        let folder = tempfile::tempdir().unwrap();
        let size = || std::fs::metadata(folder.path().join("outbox")).unwrap().len();
        let outbox = open(folder.path());
        (1..=8).for_each(|number| assert_eq!(append(&outbox, 200_000), number));
        cover(&outbox, 7);
        assert!(size() < 201_000, "{}", size());
        append(&outbox, 1);
        drop(outbox);
        let outbox = open(folder.path());
        assert_eq!(kept(&outbox), [8, 9]);
        cover(&outbox, 9);
        assert!(size() < 100, "{}", size());
        drop(outbox);
        assert_eq!(append(&open(folder.path()), 1), 10);
    }

    #[test]
    fn a_file_that_is_removed_while_it_is_open_is_written_again() {
        let folder = tempfile::tempdir().unwrap();
        let outbox = open(folder.path());
        append(&outbox, 1);
        std::fs::remove_file(folder.path().join("outbox")).unwrap();
        append(&outbox, 1);
        drop(outbox);
        assert_eq!(kept(&open(folder.path())), [1, 2]);
    }
}
