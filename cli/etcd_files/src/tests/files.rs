//! Tests of single snapshots and databases.

use super::{assert_refused, open};
use crate::fuzzing::{self, SMALL_PAGE_BYTES, put, read_database, sample_contents, sample_rows, snapshot};
use crate::{
    EtcdContents, EtcdDatabase, EtcdLease, EtcdPermission, EtcdRow, EtcdSnapshotWriter, RowChange, SourceKind,
};
use flate2::{Compression, write::GzEncoder};
use oarlock_types::Revision;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::io::Write;

fn open_bytes(bytes: &[u8]) -> Result<(EtcdDatabase, String), String> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    open(&[file.path().into()])
}

fn all_rows(database: &EtcdDatabase) -> Vec<EtcdRow> {
    database.rows().collect::<Result<_, _>>().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn sample() -> Vec<u8> {
    snapshot(&sample_rows(), &sample_contents(), 4096)
}

/// Returns the offset of each node of this kind in a file with small pages.
fn nodes(file: &[u8], kind: u8) -> Vec<usize> {
    let pages = file.chunks_exact(SMALL_PAGE_BYTES).enumerate();
    let found = pages.filter(|(id, page)| page[..8] == (*id as u64).to_le_bytes() && page[8] == kind);
    found.map(|(id, _)| id * SMALL_PAGE_BYTES).collect()
}

fn read_rows(file: Vec<u8>) -> Result<Vec<EtcdRow>, String> {
    let database = read_database(file).map_err(|error| error.to_string())?;
    database.rows().collect::<Result<_, _>>().map_err(|error| error.reason)
}

#[test]
fn the_reader_returns_what_the_writer_was_given() {
    for seed in 0..150 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut rows = Vec::new();
        let mut revision = 1;
        for _ in 0..seed {
            revision += random.random_range(1..4);
            for sub in 0..random.random_range(1..4) {
                let length_max = 1 << random.random_range(0..14);
                let mut row = put(revision, sub, vec![random.random(); random.random_range(0..length_max)]);
                if random.random_bool(0.2) {
                    row.change = RowChange::Delete("gone".into());
                }
                rows.push(row);
            }
        }
        let contents = EtcdContents {
            revision: Revision(revision + random.random_range(0..2)),
            compacted: Revision(random.random_range(0..=revision)),
            ..sample_contents()
        };

        let database = read_database(snapshot(&rows, &contents, 1 << random.random_range(7..=16))).unwrap();
        assert_eq!(database.contents(), &contents, "seed {seed}");
        assert!(all_rows(&database) == rows, "seed {seed}");
    }
}

#[test]
fn every_branch_has_two_children() {
    let contents = EtcdContents { revision: Revision(200), ..EtcdContents::default() };
    let rows: Vec<_> = (2..100).map(|revision| put(revision, 0, vec![b'v'; 600])).collect();
    for count in 4..rows.len() {
        let file = snapshot(&rows[..count], &contents, SMALL_PAGE_BYTES);
        let fewest = nodes(&file, 1).into_iter().map(|branch| file[branch + 10]).min();
        assert!(fewest >= Some(2), "{count} rows");
    }
}

#[test]
fn the_writer_sorts_what_etcd_searches() {
    let mut reversed = sample_contents();
    reversed.leases.reverse();
    reversed.users.reverse();
    reversed.users[0].roles.reverse();
    reversed.roles[0].permissions.reverse();
    assert!(snapshot(&sample_rows(), &reversed, 4096) == sample());
}

#[test]
fn the_writer_refuses_what_etcd_cannot_have_written() {
    let write = |row: &EtcdRow, contents: &EtcdContents| {
        let mut writer = EtcdSnapshotWriter::new(tempfile::tempfile().unwrap()).unwrap();
        writer.add(&put(5, 0, Vec::new())).unwrap();
        writer.add(row).and_then(|()| writer.finish(contents)).map_err(|error| error.to_string())
    };
    let next = put(6, 0, Vec::new());
    let mut contents = sample_contents();

    assert_refused(write(&put(5, 0, Vec::new()), &contents), "out of order");
    assert_refused(write(&put(31, 0, Vec::new()), &contents), "is below 31");
    assert_refused(write(&EtcdRow { revision: Revision(7), ..next.clone() }, &contents), "mod_revision");
    assert_refused(write(&EtcdRow { change: RowChange::Delete("".into()), ..next }, &contents), "no key");
    contents.users[0].name = "root".into();
    assert_refused(write(&next, &contents), "root is repeated");
}

#[test]
fn snapshots_and_databases_are_recognized_with_and_without_gzip() {
    let file = sample();
    for (bytes, kind) in
        [(&file[..], SourceKind::Snapshot), (&file[..file.len() - 32], SourceKind::BareDatabase)]
    {
        for form in [bytes.to_vec(), gzip(bytes), [gzip(&bytes[..99]), gzip(&bytes[99..])].concat()] {
            let (database, warnings) = open_bytes(&form).unwrap();
            assert_eq!(database.kind(), kind);
            assert_eq!(warnings.contains("without its log"), kind == SourceKind::BareDatabase);

            std::thread::scope(|scope| {
                for rows in [database.rows(), database.rows()] {
                    scope.spawn(|| assert!(rows.map(Result::unwrap).eq(sample_rows())));
                }
            });
        }
    }
}

#[test]
fn a_file_that_is_cut_off_is_refused() {
    let file = sample();
    for border in (4096..file.len() - 32).step_by(4096) {
        for length in [border - 1, border, border + 32] {
            assert_refused(open_bytes(&file[..length]), "is cut off");
        }
    }
    assert_refused(open_bytes(&file[..40]), "is cut off");
    assert_refused(open_bytes(&file[..file.len() - 1]), "is cut off");

    let packed = gzip(&file);
    for length in [5, packed.len() / 2, packed.len() - 1] {
        assert_refused(open_bytes(&packed[..length]), "is cut off");
    }
}

#[test]
fn a_flipped_bit_in_a_snapshot_is_refused() {
    let file = sample();
    for offset in (0..80).chain((80..file.len()).rev().step_by(997)) {
        let mut damaged = file.clone();
        damaged[offset] ^= 1;
        assert_refused(open_bytes(&damaged), "checksum is wrong");
    }
}

#[test]
fn a_database_survives_one_damaged_meta_page() {
    let mut file = sample();
    file.truncate(file.len() - 32);
    file[24] ^= 1;
    assert!(open_bytes(&file).unwrap().1.contains("meta pages"));
    file[4096 + 24] ^= 1;
    assert_refused(open_bytes(&file), "both meta pages");
}

#[test]
fn other_files_are_named() {
    let tar = [&[0; 257][..], b"ustar", &[0; 250], &sample()].concat();
    assert_refused(open_bytes(b""), "is empty");
    assert_refused(open_bytes(b"OARLOCKS...."), "snapshot of Oarlock");
    assert_refused(open_bytes(b"PK\x03\x04...."), "zip archive");
    assert_refused(open_bytes(&tar), "tar archive");
    assert_refused(open_bytes(&gzip(&tar)), "tar archive");
    assert_refused(open_bytes(b"name: etcd"), "not a snapshot");
    assert_refused(open_bytes(&[&sample()[..], b"\n"].concat()), "appended");
    assert_refused(open(&["/dev/null".into()]), "not a regular file");
}

#[test]
fn a_cycle_of_pages_is_refused() {
    let file = snapshot(&sample_rows(), &sample_contents(), SMALL_PAGE_BYTES);
    let branch = nodes(&file, 1)[0];
    for child in [branch + 24, branch + 40] {
        let mut damaged = file.clone();
        damaged.copy_within(branch..branch + 8, child);
        assert_refused(read_rows(damaged), "cycle");
    }
}

#[test]
fn a_damaged_count_or_length_is_refused() {
    let file = snapshot(&sample_rows(), &sample_contents(), SMALL_PAGE_BYTES);
    let leaf = nodes(&file, 2)[0];
    for (offset, byte) in
        [(10, 0), (10, 1), (11, 0xff), (12, 0), (15, 0xff), (23, 0xff), (27, 0xff), (31, 0xff)]
    {
        let mut damaged = file.clone();
        damaged[leaf + offset] = byte;
        assert_refused(read_rows(damaged), "damaged: page 2");
    }
}

#[test]
fn damaged_files_cause_no_panic() {
    let random = &mut StdRng::seed_from_u64(1);
    for seed in fuzzing::seeds() {
        for _ in 0..3_000 {
            let mut input = seed.clone();
            for _ in 0..random.random_range(1..4) {
                let offset = random.random_range(0..input.len());
                input[offset] = [0, 0x7f, 0x80, 0xff, random.random()][random.random_range(0..5)];
            }
            fuzzing::check(&input);
        }
    }
}

#[test]
fn snapshots_of_real_servers_have_the_history_that_was_written() {
    let snapshots: [(&[u8], u64); 3] = [
        (include_bytes!("../../testdata/3.4.db.gz"), 0),
        (include_bytes!("../../testdata/3.5.db.gz"), 1_000_000),
        (include_bytes!("../../testdata/3.6.db.gz"), 1_000_000),
    ];
    let describe = |row: &EtcdRow| {
        let change = match &row.change {
            RowChange::Put(put) => format!(
                "{}={} v{} lease {}",
                put.key.escape_ascii(),
                put.value.escape_ascii(),
                put.version,
                put.owner
            ),
            RowChange::Delete(key) => format!("delete {}", key.escape_ascii()),
        };
        format!("{}.{} {change}", row.revision.get() % 1_000_000, row.sub)
    };
    let history = [
        "2.0 /app/old=kept v1 lease 0",
        "4.0 /app/config=2 v2 lease 0",
        "5.0 /app/config=3 v3 lease 0",
        "6.0 /app/leased=alive v1 lease 7",
        "7.0 zz=first v1 lease 0",
        "8.0 delete zz",
        "8.1 zz=second v1 lease 0",
        "9.0 /app/gone=soon v1 lease 0",
        "10.0 delete /app/gone",
    ];

    for (file, bump) in snapshots {
        let (database, warnings) = open_bytes(file).unwrap();
        assert_eq!((database.kind(), database.is_frozen(), &*warnings), (SourceKind::Snapshot, false, ""));
        assert_eq!(all_rows(&database).iter().map(describe).collect::<Vec<_>>(), history);

        let contents = database.contents();
        assert_eq!((contents.compacted, contents.revision), (Revision(bump + 4), Revision(bump + 10)));
        assert_eq!(contents.leases, [EtcdLease { id: 7, ttl_seconds: 3600 }]);
        assert!(contents.auth_enabled);
        assert!(contents.users.iter().map(|user| &user.name).eq(["app", "root"]));
        assert!(contents.users[0].password_hash.starts_with(b"$2a$04$"));
        assert_eq!(contents.users[0].roles, ["app"]);
        let permission = EtcdPermission { access: 2, key: "/app/".into(), range_end: "/app0".into() };
        assert_eq!(contents.roles[0].permissions, [permission]);
    }
}
