//! Tests of archives, with a state machine in place of a cluster and a map as the model.

mod damage;

use super::*;
use crate::core::log_format::encode_batch;
use crate::recovery::restore::RestoreOptions;
use crate::storage::records::StateMeta;
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::snapshot::SnapshotStore;
use crate::storage::state::{StateOptions, StateStore};
use bytes::Bytes;
use oarlock_proto::v1::{AppliedState, EndedTimeline, LogBatch, LogRecord, SnapshotInfo};
use oarlock_state::Machine;
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn, QueryReply, RangeQuery};
use oarlock_types::site::SiteOp;
use oarlock_types::{
    Caller, Command, EntryStamp, Proposal, ProposalId, Query, ReleaseLevel, Revision, SessionId, SiteId,
    Timeline,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::fs;
use tempfile::TempDir;

type Keys = BTreeMap<Bytes, Bytes>;

const NEVER: StopCheck<'static> = &|| false;
const START_MS: u64 = 1_800_000_000_000;
/// Time between two entries.
const STEP_MS: u64 = 10;

/// A cluster of one state machine, with its whole log.
struct ModelCluster {
    dir: TempDir,
    store: StateStore,
    machine: Machine,
    /// The entries from index 2 on.
    log: Vec<LogRecord>,
    random: StdRng,
    now_ms: u64,
    /// Number of times that a value repeats its random number.
    repeats: usize,
    /// Milliseconds by which the leader's wall clock is ahead.
    clock_ahead_ms: u64,
    /// The keys at each revision, and the time of its entry.
    model: BTreeMap<u64, (Keys, u64)>,
}

impl ModelCluster {
    /// Clusters with the same seed have the same history.
    fn new(cluster_id: u64, seed: u64) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let base = RocksBase::create(&dir.path().join("state"), &RocksOptions::default()).expect("created");
        let mut store = StateStore::open(Arc::new(base), StateOptions::default()).expect("opened");
        store.write(Machine::bootstrap(&[], Bytes::new(), cluster_id), 1);
        let machine = Machine::load(&store).expect("founded");
        let (random, model) = (StdRng::seed_from_u64(seed), BTreeMap::from([(1, (Keys::new(), START_MS))]));
        let mut cluster = Self {
            dir,
            store,
            machine,
            log: Vec::new(),
            random,
            now_ms: START_MS,
            repeats: 1,
            clock_ahead_ms: 0,
            model,
        };
        cluster.commit(vec![Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN }]);
        cluster
    }

    fn commit(&mut self, commands: Vec<Command>) {
        let (id, caller) = (ProposalId::default(), Caller::Server);
        let proposal = |command| Proposal {
            id,
            request: None,
            idempotency: None,
            guards: Vec::new(),
            caller: caller.clone(),
            command,
        };
        let proposals: Vec<Proposal> = commands.into_iter().map(proposal).collect();
        let data = if proposals.is_empty() {
            Bytes::new()
        } else {
            let wall_ms = Some(self.now_ms + self.clock_ahead_ms);
            encode_batch(EntryStamp { log_ms: self.now_ms, wall_ms }, &proposals)
        };
        let index = self.machine.applied().get() + 1;
        let entry = crate::core::consensus::RawEntry { term: 1, kind: 0, data: data.clone() };
        let applied = self.machine.apply(&self.store, &entry.decode(index, &Bytes::new()).expect("valid"));
        assert!(applied.outcomes.iter().all(|(_, outcome)| outcome.is_ok()), "{applied:?}");
        self.store.write_with_events(applied.events, applied.mutations, index);
        self.log.push(LogRecord { term: 1, kind: 0, data });
    }

    /// Commits entries with up to five puts and deletions each, and sometimes an empty entry.
    fn write(&mut self, entries: usize) {
        for _ in 0..entries {
            self.now_ms += STEP_MS;
            let commands = (0..self.random.random_range(1..=5)).map(|_| self.next_change()).collect();
            self.commit(commands);
            assert_eq!(self.machine.revision().get(), self.revision());
            if self.random.random_ratio(1, 10) {
                self.commit(Vec::new());
            }
        }
    }

    fn next_change(&mut self) -> Command {
        let revision = self.revision();
        let mut keys = self.model[&revision].0.clone();
        let key = Bytes::from(format!("/k/{}", self.random.random_range(0..20)));
        let op = if self.random.random_ratio(1, 4) && keys.remove(&key).is_some() {
            KvOp::Delete { range: KeyRange::Key(key), want_previous: false, limit: 0 }
        } else {
            let value = Bytes::from(self.random.random::<u64>().to_le_bytes().repeat(self.repeats));
            keys.insert(key.clone(), value.clone());
            let (want_previous, keep_value, keep_owner, if_absent) = (false, false, false, false);
            KvOp::Put(KvPut {
                key,
                value,
                owner: SessionId(0),
                want_previous,
                keep_value,
                keep_owner,
                if_absent,
            })
        };
        self.model.insert(revision + 1, (keys, self.now_ms));
        Command::Txn(KvTxn { then: vec![op], ..KvTxn::default() })
    }

    fn revision(&self) -> u64 {
        *self.model.last_key_value().expect("there is a first revision").0
    }

    /// Begins a timeline, with a new leader's empty entry first.
    fn fail_over(&mut self, timeline: u64, cluster_id: u64) {
        let keys = self.model[&self.revision()].0.clone();
        self.commit(Vec::new());
        let (timeline, site, conf_state) = (Timeline(timeline), SiteId(0), Bytes::new());
        let (voters, learners) = (vec![oarlock_types::MemberId(1)], Vec::new());
        let failover =
            SiteOp::Failover { timeline, site, cluster_id, conf_state, voters, learners, pause_ms: 0 };
        self.commit(vec![Command::Site(failover)]);
        self.model.insert(timeline.first_revision().get(), (keys, self.now_ms));
    }

    fn state(&self) -> AppliedState {
        let ended = self.machine.sites().breaks.iter().map(|ended| EndedTimeline {
            cluster_id: ended.cluster_id,
            index: ended.index.get() - 1,
            revision: ended.revision.get(),
            stamp_ms: ended.stamp_ms,
        });
        AppliedState {
            cluster_id: self.machine.cluster_id(),
            index: self.machine.applied().get(),
            revision: self.revision(),
            stamp_ms: self.machine.wall_ms(),
            digest: self.machine.digest_without_secrets().to_be_bytes().to_vec().into(),
            ended: ended.collect(),
        }
    }

    fn batch(&self, next_index: u64) -> LogBatch {
        let state = self.state();
        let first_index = if next_index == 0 { state.index + 1 } else { next_index };
        let place = first_index as usize - 2;
        LogBatch {
            first_index,
            entries: self.log.get(place..).unwrap_or_default().to_vec(),
            previous: self.log.get(place - 1).cloned(),
            complete_at_ms: self.now_ms,
            state: Some(state),
            oldest_index: 0,
        }
    }

    /// Writes all new entries into one file.
    fn feed(&self, writer: &mut ArchiveWriter) -> BatchOutcome {
        let outcome = writer.accept(self.batch(writer.next_index()), self.now_ms).expect("accepted");
        writer.flush(self.now_ms).expect("written");
        outcome
    }

    fn write_files(&mut self, writer: &mut ArchiveWriter, files: usize) {
        for _ in 0..files {
            self.write(10);
            assert_eq!(self.feed(writer), BatchOutcome::Advanced);
        }
    }

    fn snapshot(&mut self, writer: &mut ArchiveWriter) {
        if let Some(job) = self.store.freeze_now() {
            drop(self.store.flushed(job.run().expect("flushed")));
        }
        let AppliedState { cluster_id, index, revision, stamp_ms, .. } = self.state();
        let (dir, state) = (self.dir.path().join("snapshot"), self.dir.path().join("state"));
        let snapshots = SnapshotStore::open(&dir, &state, cluster_id).expect("opened");
        let meta = StateMeta { index, term: 1, conf_state: Vec::new(), cluster_id };
        snapshots.create(&**self.store.base(), &meta).expect("created");
        let mut saved = Vec::new();
        snapshots.reader(index).expect("there").export(&mut saved).expect("exported");
        let info = SnapshotInfo { revision, index, cluster_id, stamp_ms, ..SnapshotInfo::default() };
        let mut file = writer.begin_snapshot(&info).expect("begun");
        file.write(&saved).expect("written");
        writer.finish_snapshot(file, &info, self.now_ms).expect("finished");
    }

    /// Begins an archive with a snapshot of the present state.
    fn archive(&mut self) -> (TempDir, ArchiveWriter) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = ArchiveWriter::open(dir.path()).expect("opened").0;
        self.feed(&mut writer);
        self.snapshot(&mut writer);
        (dir, writer)
    }

    fn point(&self) -> ArchivePoint {
        ArchivePoint { time_ms: self.now_ms, revision: self.revision() }
    }

    #[track_caller]
    fn assert_restores(&self, archive: &Archive, target: RestoreTarget, revision: u64) {
        let state = archive.state_at(target, NEVER).unwrap_or_else(|error| panic!("{error}"));
        let (mut keys, mut rest) = (Keys::new(), Some(KeyRange::prefix(b"/")));
        while let Some(range) = rest {
            let reply = state.read(&Query::Range(RangeQuery::of(range.clone())));
            let Ok(QueryReply::Range(page)) = reply else { panic!("{reply:?}") };
            let last = page.records.last().filter(|_| page.more);
            rest = last.and_then(|last| range.after(last.key.clone(), false));
            keys.extend(page.records.into_iter().map(|record| (record.key, record.value)));
        }
        assert_eq!((state.revision(), &keys), (revision, &self.model[&revision].0), "{target}");
    }
}

fn open(dir: &TempDir) -> Archive {
    Archive::open(dir.path()).expect("an archive")
}

fn names(dir: &TempDir, extension: &str) -> Vec<String> {
    let names = file_names(dir.path()).expect("listed");
    names.into_iter().filter(|name| name.ends_with(extension)).collect()
}

fn copy_of(dir: &TempDir) -> TempDir {
    let copy = tempfile::tempdir().expect("a temporary directory");
    for name in names(dir, "") {
        fs::copy(dir.path().join(&name), copy.path().join(&name)).expect("copied");
    }
    copy
}

fn checked(dir: &TempDir) -> Archive {
    let mut archive = open(dir);
    archive.check(NEVER).and_then(|()| archive.check_by_replay(NEVER)).expect("checked");
    archive
}

/// The reason why `target` cannot be restored, and the nearest moments.
#[track_caller]
fn refusal(
    archive: &Archive,
    target: RestoreTarget,
) -> (OutOfReach, Option<ArchivePoint>, Option<ArchivePoint>) {
    match archive.state_at(target, NEVER).map(|state| state.revision()) {
        Err(ArchiveError::Unrestorable { reason, earlier, later, .. }) => (reason, earlier, later),
        other => panic!("{target}: {other:?}"),
    }
}

#[test]
fn a_hundred_random_revisions_and_some_moments_equal_the_model() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    cluster.write_files(&mut writer, 6);
    cluster.snapshot(&mut writer);
    drop(writer);
    cluster.write_files(&mut ArchiveWriter::open(dir.path()).expect("opened again").0, 6);
    let mut archive = checked(&dir);
    assert_eq!(
        (archive.problems(), archive.gaps(), archive.ranges()[0].to),
        (vec![], &[][..], cluster.point())
    );
    let mut random = StdRng::seed_from_u64(2);
    for revision in
        (0..98).map(|_| random.random_range(1..=cluster.revision())).chain([1, cluster.revision()])
    {
        cluster.assert_restores(&archive, RestoreTarget::Revision(revision), revision);
    }
    for entry in [1, 10, 59, 60, 61, 120] {
        for time_ms in [START_MS + entry * STEP_MS - 1, START_MS + entry * STEP_MS] {
            let last =
                cluster.model.iter().rfind(|(_, (_, stamp_ms))| *stamp_ms <= time_ms).expect("the first");
            cluster.assert_restores(&archive, RestoreTarget::Time(time_ms), *last.0);
        }
    }
    let (from_ms, to_ms, mut seen) = (START_MS + 55 * STEP_MS, START_MS + 70 * STEP_MS, Vec::new());
    archive
        .changes(from_ms, to_ms, NEVER, &mut |event, at| seen.push((event.revision.get(), at)))
        .expect("read");
    let changes = cluster.model.iter().map(|(revision, (_, at))| (*revision, *at));
    assert_eq!(seen, Vec::from_iter(changes.filter(|(_, at)| (from_ms..=to_ms).contains(at))));
}

#[test]
fn much_log_is_split_into_files_and_replayed_through_the_disk() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    let policy = SnapshotPolicy { every_ms: u64::MAX, after_bytes: 32 << 20 };
    cluster.repeats = (1 << 20) / 8;
    // A replay keeps 64 MiB in memory.
    while cluster.revision() < 130 {
        assert!(cluster.revision() > 32 || !writer.wants_snapshot(policy, cluster.now_ms));
        cluster.write(1);
        writer.accept(cluster.batch(writer.next_index()), cluster.now_ms).expect("accepted");
    }
    assert!(names(&dir, ".entries").len() >= 7 && writer.wants_snapshot(policy, cluster.now_ms));
    writer.flush(cluster.now_ms).expect("written");
    cluster.assert_restores(&open(&dir), RestoreTarget::Time(cluster.now_ms), cluster.revision());
}

#[test]
fn a_clock_that_is_ahead_does_not_date_the_archive_into_the_future() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    cluster.write(3);
    let batch =
        LogBatch { complete_at_ms: cluster.now_ms + 86_400_000, ..cluster.batch(writer.next_index()) };
    writer.accept(batch, cluster.now_ms).and_then(|_| writer.flush(cluster.now_ms)).expect("written");
    assert_eq!(open(&dir).ranges()[0].to, cluster.point());
}

#[test]
fn a_cluster_with_the_same_id_and_a_lower_revision_is_refused() {
    let mut cluster = ModelCluster::new(7, 1);
    let (_dir, mut writer) = cluster.archive();
    cluster.write_files(&mut writer, 2);
    let state = Some(AppliedState { revision: cluster.revision() - 1, ..cluster.state() });
    let batch = LogBatch { state, previous: None, ..cluster.batch(writer.next_index()) };
    assert!(matches!(writer.accept(batch, cluster.now_ms), Ok(BatchOutcome::OtherCluster(_))));
}

#[test]
fn an_idle_cluster_costs_one_file() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    for _ in 0..3 {
        cluster.now_ms += 5_000;
        cluster.feed(&mut writer);
    }
    assert_eq!(names(&dir, ".idle").len(), 1);
    assert!(!writer.wants_snapshot(SnapshotPolicy { every_ms: 1, after_bytes: 0 }, cluster.now_ms));
    cluster.assert_restores(&open(&dir), RestoreTarget::Time(cluster.now_ms), 1);
    cluster.write_files(&mut writer, 1);
    assert_eq!(names(&dir, ".idle").len(), 0);
}

#[test]
fn retention_keeps_a_chain_to_every_moment_that_is_not_expired() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    let mut snapshots = Vec::new();
    for _ in 0..3 {
        cluster.write_files(&mut writer, 2);
        cluster.snapshot(&mut writer);
        snapshots.push(cluster.point());
    }
    let (bucket, damaged) = (copy_of(&dir), copy_of(&dir));
    assert_eq!(expire(dir.path(), snapshots[0].time_ms - 1).expect("nothing is old"), 0);
    let oldest_ms = snapshots[2].time_ms - 1;
    assert!(expire(dir.path(), oldest_ms).expect("expired") > 0);
    let archive = checked(&dir);
    assert_eq!(archive.ranges(), [RestorableRange { from: snapshots[1], to: snapshots[2] }]);
    assert_eq!((archive.problems(), expire(dir.path(), oldest_ms).expect("nothing is left")), (vec![], 0));

    // A copy that never removes files, or a removal that was interrupted.
    let start = &names(&dir, ".start")[0];
    fs::copy(dir.path().join(start), bucket.path().join(start)).expect("copied");
    assert_eq!(open(&bucket).ranges()[0].from.revision, 1);
    assert_eq!(open(&bucket).problems(), []);
    fs::remove_file(bucket.path().join(&names(&bucket, ".entries")[1])).expect("removed");
    assert_eq!(open(&bucket).gaps()[0].problem, Some(open(&bucket).problems()[0].clone()));

    let base = damaged.path().join(&names(&damaged, ".snapshot")[2]);
    let mut bytes = fs::read(&base).expect("read");
    bytes[100] ^= 1;
    fs::write(base, bytes).expect("written");
    expire(damaged.path(), oldest_ms).expect("expired");
    assert_eq!(open(&damaged).ranges()[0].from, snapshots[0], "a damaged snapshot is no beginning");
}

#[test]
fn of_each_timeline_only_what_the_next_one_kept_is_restored() {
    let (mut old, mut new) = (ModelCluster::new(7, 1), ModelCluster::new(7, 1));
    let (dir, mut writer) = old.archive();
    old.write(15);
    new.write(15);
    let kept = new.point();
    old.write_files(&mut writer, 2);
    old.snapshot(&mut writer);
    new.now_ms = old.now_ms + 1_000;
    new.fail_over(16, 8);
    assert_eq!(new.feed(&mut writer), BatchOutcome::NewTimeline(16));
    new.write_files(&mut writer, 4);
    drop(writer);
    let mut writer = ArchiveWriter::open(dir.path()).expect("opened again").0;
    assert_eq!(old.feed(&mut writer), BatchOutcome::Superseded);

    let mut archive = checked(&dir);
    assert_eq!((archive.problems(), archive.gaps(), archive.failovers()), (vec![], &[][..], vec![kept]));
    new.assert_restores(&archive, RestoreTarget::Time(old.now_ms), kept.revision);
    for revision in [kept.revision - 1, kept.revision, 16 << 40, new.revision()] {
        new.assert_restores(&archive, RestoreTarget::Revision(revision), revision);
    }
    let lost = RestoreTarget::Revision(kept.revision + 1);
    assert_eq!(refusal(&archive, lost), (OutOfReach::LostInFailover, Some(kept), None));
    assert_eq!(refusal(&archive, RestoreTarget::Revision(3 << 40)).0, OutOfReach::Skipped);

    for (above, lowest) in [(None, 16 + 256), (Some(1_000), 1_001)] {
        let options = RestoreOptions {
            data_dir: new.dir.path().join(format!("restored-{lowest}")),
            name: "n1".into(),
            initial_cluster: "n1=http://127.0.0.1:1".into(),
            initial_cluster_token: "test".into(),
            above,
            ..RestoreOptions::default()
        };
        let (_, crate::recovery::restore::RestoredState { revision, .. }) =
            archive.restore(RestoreTarget::Revision(3), &options, NEVER).expect("restored");
        assert!((lowest..lowest + 16).contains(&Timeline::of(Revision(revision)).get()), "{revision}");
    }
}

#[test]
fn another_cluster_does_not_continue_an_archive() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    cluster.write_files(&mut writer, 1);
    assert!(matches!(ArchiveWriter::open(dir.path()), Err(ArchiveError::Locked(_))));
    let before = names(&dir, "");
    for (cluster_id, entries) in [(8, 20), (7, 2), (7, 20)] {
        let mut other = ModelCluster::new(cluster_id, 2);
        other.write(entries);
        assert!(matches!(other.feed(&mut writer), BatchOutcome::OtherCluster(_)), "{cluster_id} {entries}");
    }
    assert_eq!(names(&dir, ""), before);
}

#[test]
fn after_a_clock_was_ahead_its_times_are_refused_and_all_others_are_right() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    let mut moments = Vec::new();
    for clock_ahead_ms in [0, 3_600_000, 0] {
        cluster.clock_ahead_ms = clock_ahead_ms;
        cluster.write_files(&mut writer, 2);
        cluster.snapshot(&mut writer);
        moments.push((RestoreTarget::Time(cluster.now_ms), cluster.revision()));
        cluster.write_files(&mut writer, 1);
        drop(writer);
        writer = ArchiveWriter::open(dir.path()).expect("it is not locked").0;
    }
    assert_eq!(writer.restorable(), Some(cluster.point()));
    let archive = checked(&dir);
    cluster.assert_restores(&archive, moments[0].0, moments[0].1);
    assert!(matches!(refusal(&archive, moments[1].0).0, OutOfReach::AmbiguousTime(_)));
    cluster.assert_restores(&archive, moments[2].0, moments[2].1);
}
