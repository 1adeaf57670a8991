//! Tests of snapshot transfers with many kinds of failures.

use super::*;
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::state::{StateOptions, StateStore};
use crate::storage::stream::StreamError;
use bytes::Bytes;
use oarlock_state::{Machine, Mutation, View};
use oarlock_types::auth::{AuthOp, AuthSecret, Password};
use oarlock_types::{
    Caller, Command, EntryBody, EntryStamp, Index, LogEntry, Proposal, ProposalId, ReleaseLevel, Term,
};
use tempfile::TempDir;

const CLUSTER: u64 = 5;

/// A directory with a state and its snapshots.
struct MemberDirectory {
    root: TempDir,
    snapshots: SnapshotStore,
}

impl MemberDirectory {
    fn new() -> Self {
        let root = tempfile::tempdir().expect("a temporary directory");
        let snapshots =
            SnapshotStore::open(&root.path().join("snapshot"), &root.path().join("state"), CLUSTER)
                .expect("open");
        Self { root, snapshots }
    }

    fn reopened(self) -> Self {
        let snapshots = SnapshotStore::open(&self.snapshots.dir, &self.state_dir(), CLUSTER).expect("open");
        Self { root: self.root, snapshots }
    }

    fn state_dir(&self) -> PathBuf {
        self.root.path().join("state")
    }

    /// A state with many records, at entry `index`.
    fn with_state(index: u64) -> Self {
        let member = Self::new();
        let base =
            Arc::new(RocksBase::create(&member.state_dir(), &RocksOptions::default()).expect("create"));
        advance(&base, index, 4000);
        member
    }

    fn base(&self) -> Arc<RocksBase> {
        Arc::new(RocksBase::open(&self.state_dir(), &RocksOptions::default()).expect("open"))
    }

    fn take(&self, index: u64) -> Manifest {
        self.snapshots.create(&*self.base(), &meta(index)).expect("create")
    }
}

fn meta(index: u64) -> StateMeta {
    StateMeta { index, term: 2, conf_state: vec![1, 2, 3], cluster_id: CLUSTER }
}

fn advance(base: &Arc<RocksBase>, index: u64, records: u64) {
    let mut store = StateStore::open(base.clone(), StateOptions::default()).expect("open");
    let mut noise = crate::storage::fault_disk::TestRandom(index);
    let mutations = (0..records).map(|number| {
        Mutation::new(
            format!("key {number}").into(),
            Some((0..700).map(|_| noise.below(256) as u8).collect::<Vec<u8>>().into()),
        )
    });
    let mutations = mutations.chain([Mutation::new("at".into(), Some(index.to_string().into()))]);
    store.write(mutations.collect(), index);
    let job = store.freeze_now().expect("a flush");
    drop(store.flushed(job.run().expect("flush")));
}

/// Index and a value of the state in a member's directory.
fn stands_at(member: &MemberDirectory) -> (u64, Option<Bytes>) {
    let store = StateStore::open(member.base(), StateOptions::default()).expect("open");
    (store.applied(), store.get(b"at"))
}

/// Sends at most `chunks` chunks.
fn send(reader: &SnapshotReader, receiver: &mut SnapshotReceiver, chunks: usize) {
    for _ in 0..chunks {
        let Some(position) = receiver.position() else {
            return;
        };
        let chunk = reader.chunk(position, 100_000).expect("read");
        receiver.write_chunk(position, &chunk.data, chunk.crc).expect("write");
    }
}

/// A member whose state is at entry 3, and which has received the snapshot at entry 9.
fn received() -> MemberDirectory {
    let (sender, target) = (MemberDirectory::with_state(9), MemberDirectory::with_state(3));
    let manifest = sender.take(9);
    let mut receiver = target.snapshots.begin(manifest).expect("begin");
    send(&sender.snapshots.reader(9).expect("reader"), &mut receiver, usize::MAX);
    receiver.finish().expect("finish");
    target
}

#[test]
fn a_snapshot_is_taken_sent_and_installed() {
    let target = received();
    assert_eq!(target.snapshots.install(9, 2).expect("install"), meta(9));
    assert_eq!(stands_at(&target), (9, Some("9".into())));
    target.snapshots.install_done().expect("done");
    assert_eq!(target.snapshots.names().expect("names"), Vec::<String>::new(), "nothing is left behind");
    let target = target.reopened();
    assert_eq!(target.snapshots.recover_install().expect("recover"), None);
    assert_eq!(stands_at(&target).0, 9);
}

#[test]
fn an_install_is_completed_after_a_crash_at_any_step() {
    for steps in 0..=3 {
        let target = received();
        let complete = target.snapshots.dir.join(format!("complete-{:016x}-{:016x}", 9, 2));
        if steps >= 1 {
            checked_file::write(&target.snapshots.dir.join("install.json"), &meta(9)).expect("write");
        }
        if steps >= 2 {
            rename(&target.state_dir(), &target.snapshots.dir.join("old-state")).expect("rename");
        }
        if steps >= 3 {
            rename(&complete.join(STATE), &target.state_dir()).expect("rename");
        }
        for _ in 0..2 {
            // Twice, because the member may crash again before it reports that the installation is done.
            let target =
                SnapshotStore::open(&target.snapshots.dir, &target.state_dir(), CLUSTER).expect("open");
            let expected = (steps > 0).then(|| meta(9));
            assert_eq!(target.recover_install().expect("recover"), expected, "after {steps} steps");
        }
        assert_eq!(stands_at(&target).0, if steps > 0 { 9 } else { 3 }, "after {steps} steps");
        target.snapshots.install_done().expect("done");
        assert_eq!(target.snapshots.recover_install().expect("recover"), None);
    }
}

#[test]
fn an_install_whose_files_are_gone_is_damage() {
    let target = received();
    checked_file::write(&target.snapshots.dir.join("install.json"), &meta(9)).expect("write");
    fs::remove_dir_all(target.state_dir()).expect("remove");
    target.snapshots.remove_all(|name| name.starts_with("complete-")).expect("remove");
    let error = target.snapshots.recover_install().expect_err("damage").to_string();
    assert!(error.contains("neither the state nor the snapshot at entry 9"), "{error}");
}

#[test]
fn a_transfer_is_resumed_where_it_stopped() {
    let (sender, mut target) = (MemberDirectory::with_state(9), MemberDirectory::new());
    let manifest = sender.take(9);
    assert!(manifest.size_bytes() > 2_000_000, "the test is about many chunks");
    let reader = sender.snapshots.reader(9).expect("reader");
    let mut before = Position::default();
    loop {
        let mut receiver = target.snapshots.begin(manifest.clone()).expect("begin");
        let Some(position) = receiver.position() else {
            receiver.finish().expect("finish");
            break;
        };
        assert!((position.file, position.offset) >= (before.file, before.offset), "it began anew");
        before = position;
        send(&reader, &mut receiver, 3);
        target = target.reopened();
    }
    let again = target.snapshots.begin(manifest).expect("begin");
    assert_eq!(again.position(), None, "a complete snapshot is not sent again");
    again.finish().expect("finish");
    target.snapshots.install(9, 2).expect("install");
    assert_eq!(stands_at(&target).0, 9);
}

#[test]
fn a_part_that_changed_between_two_runs_is_fetched_again() {
    let (sender, target) = (MemberDirectory::with_state(9), MemberDirectory::new());
    let manifest = sender.take(9);
    let reader = sender.snapshots.reader(9).expect("reader");
    let mut receiver = target.snapshots.begin(manifest.clone()).expect("begin");
    send(&reader, &mut receiver, 12);
    let arrived = target.snapshots.dir.join(format!("in-{:016x}-{:016x}", 9, 2)).join(STATE);
    let first = arrived.join(&manifest.files[0].name);
    drop(receiver);
    let mut bytes = fs::read(&first).expect("read");
    bytes[0] ^= 1;
    fs::write(&first, bytes).expect("write");
    let mut receiver = target.snapshots.begin(manifest.clone()).expect("begin");
    send(&reader, &mut receiver, usize::MAX);
    let error = receiver.finish().expect_err("refused").to_string();
    assert!(error.contains("other content than announced"), "{error}");
    let mut receiver = target.snapshots.begin(manifest).expect("begin");
    assert_eq!(receiver.position(), Some(Position::default()));
    send(&reader, &mut receiver, usize::MAX);
    receiver.finish().expect("finish");
}

/// The sender has not noticed the damage, so the checksums of the transfer are right.
#[test]
fn a_damaged_table_is_refused() {
    let sender = MemberDirectory::with_state(9);
    let mut manifest = sender.take(9);
    let reader = sender.snapshots.reader(9).expect("reader");
    let mut contents: Vec<Vec<u8>> = vec![Vec::new(); manifest.files.len()];
    for ((file, content), number) in manifest.files.iter_mut().zip(&mut contents).zip(0..) {
        while (content.len() as u64) < file.size {
            let position = Position { file: number, offset: content.len() as u64 };
            content.extend_from_slice(&reader.chunk(position, 100_000).expect("read").data);
        }
        if file.name.ends_with(".sst") {
            let middle = content.len() / 2;
            content[middle] ^= 1;
            file.crc = crc32fast::hash(content);
        }
    }

    let target = MemberDirectory::new();
    let mut receiver = target.snapshots.begin(manifest).expect("begin");
    for chunk in contents.iter().flat_map(|content| content.chunks(100_000)) {
        let position = receiver.position().expect("a part is missing");
        receiver.write_chunk(position, chunk, crc32fast::hash(chunk)).expect("write");
    }
    let error = receiver.finish().expect_err("the table is damaged");
    assert!(error.to_string().contains("tables that cannot be read"), "{error}");
}

#[test]
fn a_peer_that_sends_nonsense_is_refused() {
    let (sender, target) = (MemberDirectory::with_state(9), MemberDirectory::new());
    let manifest = sender.take(9);
    let refused = |change: &dyn Fn(&mut Manifest)| {
        let mut changed = manifest.clone();
        change(&mut changed);
        matches!(target.snapshots.begin(changed), Err(TransferError::Refused(_)))
    };
    assert!(refused(&|manifest| manifest.files[0].name = "../state/CURRENT".into()));
    assert!(refused(&|manifest| manifest.files[0].name = String::new()));
    assert!(refused(&|manifest| manifest.files[0].name = "..".into()));
    assert!(refused(&|manifest| manifest.files.swap(0, 1)));
    assert!(refused(&|manifest| manifest.files.clear()));
    assert!(refused(&|manifest| manifest.meta.cluster_id = 6));

    let mut receiver = target.snapshots.begin(manifest.clone()).expect("begin");
    let start = receiver.position().expect("the start");
    let chunk = sender.snapshots.reader(9).expect("reader").chunk(start, 10).expect("read");
    assert!(receiver.write_chunk(start, &chunk.data, chunk.crc ^ 1).is_err(), "a wrong checksum");
    assert!(receiver.write_chunk(Position { offset: 1, ..start }, &chunk.data, chunk.crc).is_err(), "a gap");
    assert!(receiver.write_chunk(start, &[], 0).is_err(), "nothing");
    let long = vec![0; manifest.files[0].size as usize + 1];
    assert!(receiver.write_chunk(start, &long, crc32fast::hash(&long)).is_err(), "more than the file has");
    receiver.write_chunk(start, &chunk.data, chunk.crc).expect("after refusals it goes on");
    assert!(matches!(receiver.finish(), Err(TransferError::Refused(_))), "not all has arrived");
}

#[test]
fn an_unused_snapshot_expires_and_leaves_its_checksums() {
    let sender = MemberDirectory::with_state(1);
    let first = sender.take(1);
    let expire = |seconds| {
        let is_withdrawn = std::cell::Cell::new(false);
        sender
            .snapshots
            .expire(std::time::Duration::from_secs(seconds), || is_withdrawn.set(true))
            .expect("expire");
        (sender.snapshots.names().expect("list").len(), is_withdrawn.get())
    };
    assert_eq!(expire(3600), (1, false));
    let reader = sender.snapshots.reader(1).expect("reader");
    assert_eq!(expire(0), (1, false));
    drop(reader);
    assert_eq!(expire(0), (0, true));

    // Other content is noticed only if the file is read.
    let large = first.files.iter().max_by_key(|file| file.size).expect("a table");
    let file = fs::OpenOptions::new().write(true).open(sender.state_dir().join(&large.name)).expect("open");
    let modified = file.metadata().and_then(|file| file.modified()).expect("a time");
    file.write_all_at(b"damage", large.size / 2).expect("write");
    file.set_modified(modified).expect("set");
    assert!(sender.take(1).files.contains(large), "it was read again");
}

#[test]
fn unchanged_files_are_read_only_for_the_first_snapshot() {
    let sender = MemberDirectory::with_state(1);
    let first = sender.take(1);
    let large = first.files.iter().max_by_key(|file| file.size).expect("a table");
    advance(&sender.base(), 2, 10);
    // The same file with other content, which is only noticed when the file is read.
    let path = sender.state_dir().join(&large.name);
    let file = fs::OpenOptions::new().write(true).open(&path).expect("open");
    file.write_all_at(b"damage", large.size / 2).expect("write");
    let second = sender.take(2);
    assert!(second.files.contains(large), "it was read again");
    assert!(second.files.iter().any(|file| !first.files.contains(file)), "the new table was read");
}

#[test]
fn the_newest_snapshots_and_those_being_read_are_kept() {
    let sender = MemberDirectory::with_state(1);
    sender.take(1);
    let reader = sender.snapshots.reader(1).expect("reader");
    for index in 2..6 {
        advance(&sender.base(), index, 10);
        sender.take(index);
    }
    assert_eq!(sender.snapshots.out_indexes().expect("list"), [1, 4, 5]);
    assert!(!reader.chunk(Position::default(), 10).expect("still there").data.is_empty());
    drop(reader);
    advance(&sender.base(), 6, 10);
    sender.take(6);
    assert_eq!(sender.snapshots.out_indexes().expect("list"), [5, 6]);
    assert!(matches!(sender.snapshots.reader(1), Err(TransferError::Gone(1))));
    assert_eq!(sender.snapshots.latest().expect("latest").map(|manifest| manifest.meta), Some(meta(6)));
    let error = sender.snapshots.create(&*sender.base(), &meta(7)).expect_err("not there yet").to_string();
    assert!(error.contains("stands at entry 6"), "{error}");
}

/// The state of a cluster with authentication, which signed tokens with the first key and then with the second. Each
/// entry has tables of its own.
fn with_keys(keys: [&Bytes; 2], level: ReleaseLevel) -> (MemberDirectory, u64) {
    let member = MemberDirectory::new();
    let base = Arc::new(RocksBase::create(&member.state_dir(), &RocksOptions::default()).expect("create"));
    let mut store = StateStore::open(base, StateOptions::default()).expect("open");
    store.write(Machine::bootstrap(&[], Bytes::new(), CLUSTER), 1);
    let mut machine = Machine::load(&store).expect("founded");
    let root = || "root".to_owned();
    let [first, second] = keys.map(|key| AuthSecret(key.clone()));
    let commands = [
        Command::RaiseReleaseLevel { level },
        Command::Auth(AuthOp::AddUser { name: root(), password: Password::None }),
        Command::Auth(AuthOp::GrantRole { user: root(), role: root() }),
        Command::Auth(AuthOp::Enable { secret: first }),
        Command::Auth(AuthOp::RotateKey { secret: second }),
    ];
    for (command, index) in commands.into_iter().zip(2..) {
        let id = ProposalId { count: index, ..ProposalId::default() };
        let (request, idempotency, guards, caller) = (None, None, Vec::new(), Caller::Server);
        let proposal = Proposal { id, request, idempotency, guards, caller, command };
        let body = EntryBody::Proposals { stamp: EntryStamp::single(1), proposals: vec![proposal] };
        let applied = machine.apply(&store, &LogEntry { index: Index(index), term: Term(2), body });
        assert!(applied.outcomes[0].1.is_ok(), "{applied:?}");
        store.write_with_events(applied.events, applied.mutations, index);
        let job = store.freeze_now().expect("a flush");
        drop(store.flushed(job.run().expect("flush")));
    }
    (member, machine.applied().get())
}

#[test]
fn a_saved_snapshot_holds_no_key_of_tokens() {
    let mut noise = crate::storage::fault_disk::TestRandom(7);
    let mut key = || -> Bytes { (0..32).map(|_| noise.below(256) as u8).collect() };
    let keys = [key(), key()];
    let save = |level| {
        let (member, index) = with_keys([&keys[0], &keys[1]], level);
        let manifest = member.take(index);
        let mut saved = Vec::new();
        member.snapshots.reader(index).expect("reader").export(&mut saved).expect("export");
        let kept = member.snapshots.names().expect("names");
        assert_eq!(kept, [format!("out-{index:016x}")], "nothing else is left behind");
        let state = member.snapshots.out_dir(index).join(STATE);
        assert_eq!(
            Manifest::of_dir(&state, meta(index), None, &Default::default()).expect("read"),
            manifest,
            "it was changed"
        );
        saved
    };
    let holds = |saved: &[u8], key: &Bytes| saved.windows(key.len()).any(|bytes| bytes == key);
    let before = save(ReleaseLevel::FIRST);
    assert!(keys.iter().all(|key| holds(&before, key)), "programs of the first level need it");
    let saved = save(ReleaseLevel::KNOWN);
    assert!(!keys.iter().any(|key| holds(&saved, key)));

    let root = tempfile::tempdir().expect("a temporary directory");
    let into = root.path().join("restored");
    import(&mut &saved[..], &into).expect("import");
    let base = RocksBase::open(&into.join(STATE), &RocksOptions::default()).expect("open");
    let store = StateStore::open(Arc::new(base), StateOptions::default()).expect("open");
    let machine = Machine::load(&store).expect("whole");
    machine.check(&store).expect("the digest is that of what is there");
    assert!(machine.auth().enabled && machine.auth().secret == AuthSecret::default());
}

/// An output whose reader leaves after some flushes.
struct AbandonedOutput {
    flushes_left: usize,
    bytes: usize,
}

impl std::io::Write for AbandonedOutput {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.bytes += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.flushes_left = self.flushes_left.checked_sub(1).ok_or(std::io::ErrorKind::BrokenPipe)?;
        Ok(())
    }
}

#[test]
fn an_export_ends_early_if_its_reader_is_gone() {
    let member = MemberDirectory::with_state(9);
    let size_bytes = member.take(9).size_bytes() as usize;
    let written = |flushes_left| {
        let mut out = AbandonedOutput { flushes_left, bytes: 0 };
        member.snapshots.reader(9).expect("reader").export(&mut out).expect_err("nobody reads");
        out.bytes
    };
    assert_eq!(written(0), 0);
    assert!(written(1) < size_bytes, "the verification did not notice it");
}

#[test]
fn a_saved_snapshot_restores_and_damage_is_refused() {
    let sender = MemberDirectory::with_state(9);
    sender.take(9);
    let mut saved = Vec::new();
    sender.snapshots.reader(9).expect("reader").export(&mut saved).expect("export");
    let root = tempfile::tempdir().expect("a temporary directory");
    let into = root.path().join("restored");
    for length in [0, 4, 11, 12, 300, 70_000, saved.len() - 1] {
        let error = import(&mut &saved[..length], &into).expect_err("a part only");
        let named = matches!(error, StreamError::Truncated { .. } | StreamError::Foreign { .. });
        assert!(named && !into.exists(), "{length}: {error}");
    }
    for position in (0..saved.len()).step_by(saved.len() / 97) {
        let mut changed = saved.clone();
        changed[position] ^= 1;
        import(&mut &changed[..], &into).expect_err("a changed byte");
    }
    assert_eq!(fs::read_dir(root.path()).expect("list").count(), 0, "nothing is left after an error");
    let manifest = import(&mut &saved[..], &into).expect("import");
    assert_eq!(manifest.meta, meta(9));
    let base = RocksBase::open(&into.join(STATE), &RocksOptions::default()).expect("open");
    assert_eq!(base.get(b"at").expect("get"), Some(Bytes::from("9")));
    let error = import(&mut &saved[..], &into).expect_err("there is something").to_string();
    assert!(error.contains("exists already"), "{error}");
}
