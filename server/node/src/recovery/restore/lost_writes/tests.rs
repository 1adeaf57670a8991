//! Tests of the list of lost writes, on directories whose logs and states end at chosen entries.

use super::{LostChange, LostWrites, lost_writes};
use crate::core::log_format::encode_batch;
use crate::core::log_format::samples::proposal;
use crate::shell::lifecycle::KEPT_UNTIL;
use crate::storage::LogStore;
use crate::storage::data_dir::{DataDir, DirectoryOwner};
use crate::storage::disk::RealDisk;
use crate::storage::log::{LogOptions, SegmentedLog};
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::state::{StateOptions, StateStore};
use oarlock_state::Machine;
use oarlock_types::auth::{AuthOp, Password};
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn};
use oarlock_types::{Command, EntryStamp, ReleaseLevel, Revision};
use raft::eraftpb::{Entry, HardState};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn put(key: &'static str) -> Command {
    let put = KvOp::Put(KvPut { key: key.into(), value: "v".into(), ..KvPut::default() });
    Command::Txn(KvTxn { then: vec![put], ..KvTxn::default() })
}

/// A log whose entry `n` makes revision `n`, with the stamp `1000 * n`: puts of `a` to `d`, and a deletion of `a`.
fn entries() -> Vec<Entry> {
    let delete = KvOp::Delete { range: KeyRange::Key("a".into()), want_previous: false, limit: 0 };
    let delete = Command::Txn(KvTxn { then: vec![delete], ..KvTxn::default() });
    let raise = Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN };
    let commands = [raise, put("a"), put("b"), put("c"), put("d"), delete];
    (1..).zip(commands).map(|(index, command)| entry(index, 1, command)).collect()
}

fn entry(index: u64, term: u64, command: Command) -> Entry {
    Entry {
        index,
        term,
        data: encode_batch(EntryStamp::single(1000 * index), &[proposal(command)]).into(),
        ..Entry::default()
    }
}

/// Creates a data directory whose state has the first `applied` entries.
fn member(path: &Path, cluster_id: u64, entries: &[Entry], applied: usize, commit: u64) -> DataDir {
    let owner = DirectoryOwner { cluster_id, member_id: 1, name: "n".to_owned() };
    let mut dir = DataDir::open(path, &owner).expect("a new directory");
    let options = LogOptions { segment_bytes: 1 << 16, ..LogOptions::default() };
    let (mut log, _) = SegmentedLog::open(Box::new(RealDisk::default()), &dir.log(), options).expect("a log");
    log.append(entries, Some(&HardState { term: 2, vote: 0, commit })).expect("appended");
    log.sync().expect("synced");
    let base = Arc::new(RocksBase::create(&dir.state(), &RocksOptions::default()).expect("a state"));
    let mut state = StateStore::open(base, StateOptions::default()).expect("a state");
    let mut machine = Machine::load(&state).expect("an empty state");
    for entry in &entries[..applied] {
        let entry =
            crate::core::consensus::decode_entry(entry.clone(), machine.conf_state()).expect("readable");
        let applied = machine.apply(&state, &entry);
        state.write_with_events(applied.events, applied.mutations, entry.index.get());
    }
    let job = state.freeze_now().expect("there are changes");
    drop(state.flushed(job.run().expect("flushed")));
    dir.finish_setup().expect("complete");
    dir
}

/// Sets the member's data aside, as a return does.
fn returned(dir: DataDir, kept_revision: u64) -> PathBuf {
    let old = dir.replace().expect("moved");
    std::fs::write(old.join(KEPT_UNTIL), format!("{{\"revision\": {kept_revision}}}\n")).expect("written");
    old
}

fn list(directories: &[PathBuf], after_revision: Option<u64>) -> LostWrites {
    lost_writes(directories, after_revision, &|| false).expect("listed")
}

fn lines(lost: &LostWrites) -> Vec<String> {
    let lines = lost.writes.iter().map(|write| {
        let change = if write.change == LostChange::Delete { "delete" } else { "put" };
        let (key, doubt) = (String::from_utf8_lossy(&write.name), if write.is_committed { "" } else { "?" });
        format!("{} at {}: {change} {key}{doubt}", write.revision, write.stamp_ms)
    });
    lines.collect()
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let Ok(entries) = std::fs::read_dir(path) else {
        return BTreeMap::from([(path.to_path_buf(), std::fs::read(path).expect("a file"))]);
    };
    entries.flat_map(|entry| files(&entry.expect("listed").path())).collect()
}

#[test]
fn the_state_and_the_whole_log_are_listed_and_stay_as_they_are() {
    let root = tempfile::tempdir().expect("a directory");
    let old = [returned(member(root.path(), 9, &entries(), 4, 5), 2)];
    let before = files(root.path());
    let lost = list(&old, None);
    assert_eq!(
        lines(&lost),
        ["3 at 3000: put b", "4 at 4000: put c", "5 at 5000: put d", "6 at 6000: delete a?"]
    );
    assert_eq!((lost.kept_revision, lost.last_revision, lost.incomplete_before), (2, 6, None));
    assert_eq!(lost.writes[0].change, LostChange::Put("v".into()));
    assert_eq!(lines(&list(&old, Some(5))), ["6 at 6000: delete a?"]);
    assert_eq!(list(&old, Some(u64::MAX)).writes, []);
    assert!(files(root.path()) == before, "a file has changed");
}

#[test]
fn the_log_of_the_latest_term_is_read_with_the_commits_that_others_knew() {
    let root = tempfile::tempdir().expect("a directory");
    let later = [&entries()[..3], &[entry(4, 2, put("x")), entry(5, 2, put("y"))]].concat();
    let old = [("longest", &entries()[..], 3), ("best", &later[..], 2), ("informed", &later[..4], 4)]
        .map(|(name, log, commit)| returned(member(&root.path().join(name), 9, log, 2, commit), 3));
    let lost = list(&old, None);
    assert_eq!(lines(&lost), ["4 at 4000: put x", "5 at 5000: put y?"]);
    assert_eq!(lost.directory, old[1]);
}

#[test]
fn changes_of_users_after_the_kept_entry_are_listed_unless_they_were_refused() {
    let root = tempfile::tempdir().expect("a directory");
    let add = |name: &str| AuthOp::AddUser { name: name.to_owned(), password: Password::None };
    let grant = |role: &str| AuthOp::GrantRole { user: "kept".to_owned(), role: role.to_owned() };
    let remove = AuthOp::DeleteUser { name: "gone".to_owned() };
    let ops = [add("kept"), add("gone"), remove, grant("unknown"), grant("root")];
    let later = (7..).zip(ops).map(|(index, op)| entry(index, 1, Command::Auth(op)));
    let log: Vec<Entry> = entries().into_iter().chain(later).collect();
    let old = [returned(member(root.path(), 9, &log, 9, 10), 6)];
    assert_eq!(list(&old, None).access_changes, None, "the note has no index");

    // The new timeline has kept entry 8, and has its election at index 9.
    std::fs::write(old[0].join(KEPT_UNTIL), r#"{"revision": 6, "index": 9, "stamp_ms": 8000}"#)
        .expect("written");
    let changes = list(&old, None).access_changes.expect("listed");
    let found: Vec<_> =
        changes.iter().map(|one| (one.operation, &one.name[..], &one.detail[..], one.is_committed)).collect();
    assert_eq!(found, [("remove_user", "gone", "", true), ("grant_role", "kept", "root", false)]);
}

#[test]
fn a_compacted_history_is_reported() {
    let root = tempfile::tempdir().expect("a directory");
    let log = [entries(), vec![entry(7, 1, Command::Compact { revision: Revision(5) })]].concat();
    let old = [returned(member(root.path(), 9, &log, 7, 7), 2)];
    assert_eq!((list(&old, None).incomplete_before, list(&old, Some(4)).incomplete_before), (Some(5), None));
}

#[test]
fn unusable_directories_are_refused_with_the_reason() {
    let root = tempfile::tempdir().expect("a directory");
    let [one, other] = ["one", "other"].map(|name| root.path().join(name));
    let refusal = |paths: &[&Path], after_revision| {
        let paths: Vec<PathBuf> = paths.iter().map(|path| path.to_path_buf()).collect();
        lost_writes(&paths, after_revision, &|| false).expect_err("refused").to_string()
    };
    assert!(refusal(&[&one], None).contains("is neither"));
    let running = member(&one, 9, &entries(), 2, 6);
    assert!(refusal(&[&one], Some(2)).contains("running member"));
    drop(running);
    assert!(refusal(&[&one], None).contains("--after-revision"));
    assert_eq!(list(std::slice::from_ref(&one), Some(2)).writes.len(), 4);
    let other = returned(member(&other, 10, &entries(), 2, 6), 2);
    assert!(refusal(&[&one, &other], None).contains("another cluster or timeline"));
    std::fs::write(other.join(KEPT_UNTIL), "{").expect("written");
    assert!(refusal(&[&other], None).contains("names no revision"));
    assert_eq!(lost_writes(&[one], Some(2), &|| true).expect_err("stopped").to_string(), "interrupted");
}
