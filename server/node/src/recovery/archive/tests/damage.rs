//! Tests of archives with damaged and missing files.

use super::*;

#[test]
fn every_planted_damage_is_found_and_named() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    cluster.write_files(&mut writer, 2);
    cluster.snapshot(&mut writer);
    cluster.write_files(&mut writer, 2);
    let mut other = ModelCluster::new(7, 2);
    let (other_dir, mut other_writer) = other.archive();
    other.write_files(&mut other_writer, 1);
    let assert_found = |name: &str, what: &str, plant: &dyn Fn(&Path)| {
        let copy = copy_of(&dir);
        plant(&copy.path().join(name));
        let mut archive = open(&copy);
        archive.check(NEVER).expect("checked");
        let names_it = |file: &str| file.split('*').all(|part| name.contains(part));
        let problems = archive.problems();
        assert!(
            problems.iter().any(|one| names_it(&one.file) && one.what.contains(what)),
            "{name}: {problems:?}"
        );
    };
    let change = |edit: fn(&mut Vec<u8>)| {
        move |path: &Path| {
            let mut bytes = fs::read(path).expect("read");
            edit(&mut bytes);
            fs::write(path, bytes).expect("written");
        }
    };
    let newest = names(&dir, ".entries").pop();
    for name in names(&dir, "").iter().filter(|name| !name.starts_with('.')) {
        assert_found(name, "is damaged", &change(|bytes| bytes[20] ^= 1));
        assert_found(name, "is damaged", &change(|bytes| *bytes.iter_mut().nth_back(30).expect("long") ^= 1));
        assert_found(name, "is damaged", &change(|bytes| bytes.truncate(bytes.len() - 1)));
        assert_found(name, "is damaged", &change(Vec::clear));
        // Without its newest file, an archive is one that is a few seconds older.
        if Some(name) != newest.as_ref() {
            assert_found(name, "is missing", &|path| fs::remove_file(path).expect("removed"));
        }
    }
    for name in names(&other_dir, "").iter().filter(|name| !name.starts_with('.')) {
        let plant = |path: &Path| assert!(fs::copy(other_dir.path().join(name), path).is_ok());
        assert_found(name, "belongs to another archive", &plant);
    }
}

#[test]
fn impossible_numbers_behind_a_valid_checksum_are_damage() {
    let (dir, _writer) = ModelCluster::new(7, 1).archive();
    let path = dir.path().join(&names(&dir, ".start")[0]);
    let valid = file::read_description(&path).expect("intact");
    for description in [
        FileDescription { written_ms: u64::MAX, ..valid.clone() },
        FileDescription { first_index: u64::MAX, ..valid.clone() },
        FileDescription { last_index: u64::MAX, ..valid.clone() },
    ] {
        fs::write(&path, description.trailer()).expect("written");
        let problems = open(&dir).problems();
        assert!(problems.iter().any(|problem| problem.what.contains("impossible")), "{problems:?}");
    }
}

#[test]
fn a_replay_finds_wrong_entries_in_intact_files() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    cluster.write(3);
    let mut batch = cluster.batch(writer.next_index());
    batch.entries[0].data = Bytes::new();
    writer.accept(batch, cluster.now_ms).and_then(|_| writer.flush(cluster.now_ms)).expect("written");
    let mut archive = open(&dir);
    archive.check(NEVER).expect("checked");
    assert_eq!(archive.problems(), []);
    let problems = checked(&dir).problems();
    assert!(
        problems[0].file == names(&dir, ".entries")[0] && problems[0].what.contains("differs"),
        "{problems:?}"
    );
}

#[test]
fn a_restore_goes_around_damage_or_names_the_nearest_moments() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    cluster.write_files(&mut writer, 1);
    let before = cluster.point();
    cluster.write_files(&mut writer, 2);
    cluster.snapshot(&mut writer);
    let after = cluster.point();
    cluster.write_files(&mut writer, 1);
    let flipped = |name: &str| {
        let copy = copy_of(&dir);
        let mut bytes = fs::read(copy.path().join(name)).expect("read");
        bytes[100] ^= 4;
        fs::write(copy.path().join(name), bytes).expect("written");
        copy
    };
    let (newest, in_gap) = (RestoreTarget::Time(cluster.now_ms), RestoreTarget::Revision(after.revision - 1));
    cluster.assert_restores(&open(&flipped(&names(&dir, ".snapshot")[1])), newest, cluster.revision());
    let name = &names(&dir, ".entries")[1];
    let damaged = flipped(name);
    cluster.assert_restores(&open(&damaged), newest, cluster.revision());
    let (reason, earlier, later) = refusal(&open(&damaged), in_gap);
    assert!(matches!(&reason, OutOfReach::File(problem) if problem.file == *name), "{reason}");
    assert_eq!((earlier, later), (Some(before), Some(after)));

    let archive = open(&dir);
    let first = archive.ranges()[0].from;
    assert_eq!(
        refusal(&archive, RestoreTarget::Time(START_MS - 1)),
        (OutOfReach::BeforeStart, None, Some(first))
    );
    for target in [RestoreTarget::Time(cluster.now_ms + 1), RestoreTarget::Revision(cluster.revision() + 1)] {
        assert_eq!(refusal(&archive, target), (OutOfReach::AfterEnd, Some(cluster.point()), None));
    }
}

#[test]
fn a_recorded_gap_is_named_and_is_no_damage() {
    let mut cluster = ModelCluster::new(7, 1);
    let (dir, mut writer) = cluster.archive();
    cluster.write_files(&mut writer, 1);
    let before = cluster.point();
    cluster.write(10);
    writer.record_gap(&cluster.state(), cluster.now_ms).expect("recorded");
    cluster.write_files(&mut writer, 1);
    assert_eq!(open(&dir).gaps(), [ArchiveGap { after: before, before: None, problem: None }]);
    assert_eq!(writer.restorable(), Some(before), "entries without a snapshot restore nothing");
    drop(writer);
    let mut writer = ArchiveWriter::open(dir.path()).expect("opened again").0;
    let seldom = SnapshotPolicy { every_ms: u64::MAX, after_bytes: u64::MAX };
    assert!(writer.wants_snapshot(seldom, cluster.now_ms));
    cluster.snapshot(&mut writer);
    assert!(!writer.wants_snapshot(seldom, cluster.now_ms));
    let after = cluster.point();
    cluster.write_files(&mut writer, 1);
    let archive = checked(&dir);
    assert_eq!(archive.problems(), []);
    let in_gap = RestoreTarget::Time(before.time_ms + 1);
    assert_eq!(refusal(&archive, in_gap), (OutOfReach::InGap, Some(before), Some(after)));
    cluster.assert_restores(&archive, RestoreTarget::Time(cluster.now_ms), cluster.revision());
}
