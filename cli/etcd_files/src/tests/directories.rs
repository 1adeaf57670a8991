//! Tests of data directories, whose logs decide whether a database is complete.

use super::{assert_refused, open};
use crate::bolt::BoltWriter;
use crate::fuzzing::{entry, request, segment};
use crate::schema::{self, bucket};
use crate::wal::{SNAPSHOT_RECORD, WalOwner};
use crate::{EtcdLease, SourceKind};
use std::fs::{self, File};
use std::path::PathBuf;
use tempfile::TempDir;

const OWNER: WalOwner = WalOwner { member_id: 1, cluster_id: 1 };
const STORED_LEASE: u8 = 7;

#[derive(Clone, Copy, PartialEq)]
enum Alarm {
    NoSpace,
    Corrupt,
    Both,
}

/// The data directory of one of two members.
struct DataDirectory(TempDir);

impl DataDirectory {
    fn new(consistent_index: u64, alarm: Alarm) -> Self {
        let directory = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(directory.path("member/snap")).unwrap();
        fs::create_dir_all(directory.path("member/wal")).unwrap();

        let mut bolt =
            BoltWriter::new(File::create(directory.path("member/snap/db")).unwrap(), 4096).unwrap();
        let index = (schema::CONSISTENT_INDEX.into(), consistent_index.to_be_bytes().into());
        let lease = schema::encode_lease(&EtcdLease { id: STORED_LEASE.into(), ttl_seconds: 5 });
        bolt.write_bucket(bucket::META, [index]).unwrap();
        bolt.write_bucket(bucket::LEASES, [lease]).unwrap();
        let types: &[u8] = match alarm {
            Alarm::NoSpace => &[1],
            Alarm::Corrupt => &[2],
            Alarm::Both => &[1, 2],
        };
        bolt.write_bucket(bucket::ALARMS, types.iter().map(|number| (vec![0x10, *number], Vec::new())))
            .unwrap();
        bolt.write_bucket(bucket::MEMBERS, ["1", "2"].map(|id| (id.into(), Vec::new()))).unwrap();
        for name in [bucket::ROWS, bucket::AUTH, bucket::USERS, bucket::ROLES] {
            bolt.write_bucket(name, []).unwrap();
        }
        bolt.finish().unwrap();
        directory
    }

    /// Creates a member whose log has puts up to `last_index`.
    fn with_puts(owner: WalOwner, consistent_index: u64, last_index: u64) -> Self {
        let directory = Self::new(consistent_index, Alarm::NoSpace);
        let entries: Vec<_> = (1..=last_index).map(|index| entry(index, &put())).collect();
        directory.write_segment(0, 0, &segment(owner, &entries, &mut 0));
        directory
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.0.path().join(relative)
    }

    fn write_segment(&self, sequence: u64, index: u64, bytes: &[u8]) {
        fs::write(self.path(&format!("member/wal/{sequence:016x}-{index:016x}.wal")), bytes).unwrap();
    }

    /// Returns the warnings, or the reason for the refusal.
    fn open(&self) -> Result<String, String> {
        open(&[self.path("")]).map(|(_, warnings)| warnings)
    }
}

fn put() -> Vec<u8> {
    request(4, b"\x0a\x01k")
}

fn grant(id: u8) -> Vec<u8> {
    request(8, &[0x10, id])
}

fn revoke(id: u8) -> Vec<u8> {
    request(9, &[0x08, id])
}

/// Opens a database at index 1, whose log continues with these records.
fn open_with_records(alarm: Alarm, later: &[(u64, Vec<u8>)]) -> Result<String, String> {
    let directory = DataDirectory::new(1, alarm);
    let log = segment(OWNER, &[&[entry(1, &put())], later].concat(), &mut 0);
    directory.write_segment(0, 0, &[log, vec![0; 100]].concat());
    directory.open()
}

fn open_with_requests(alarm: Alarm, later: &[Vec<u8>]) -> Result<String, String> {
    open_with_records(
        alarm,
        &(2..).zip(later).map(|(index, request)| entry(index, request)).collect::<Vec<_>>(),
    )
}

#[test]
fn a_later_entry_that_changes_data_is_refused() {
    let cases = [
        (put(), "keys"),
        (request(6, b""), "keys"),
        (grant(8), "leases"),
        (revoke(STORED_LEASE), "leases"),
        (request(1000, b""), "users"),
        (request(1103, b""), "users"),
        (request(77, b""), "any data"),
    ];
    for (request, subject) in cases {
        assert_refused(
            open_with_requests(Alarm::NoSpace, &[request]),
            &format!("entry 2 may change {subject}"),
        );
    }
}

#[test]
fn later_entries_that_leave_the_data_as_it_is_are_accepted() {
    let login = request(1012, b"");
    let auth_off = request(1011, b"");
    let later = [Vec::new(), login, auth_off, grant(STORED_LEASE), grant(8), revoke(8), revoke(9)];
    open_with_requests(Alarm::NoSpace, &later).unwrap();
}

#[test]
fn a_frozen_database_lacks_no_write_until_the_alarm_is_disarmed() {
    open_with_requests(Alarm::Both, &[put(), grant(8), revoke(STORED_LEASE)]).unwrap();

    let disarm = request(10, b"\x08\x02\x18\x02");
    assert_refused(open_with_requests(Alarm::Both, &[put(), disarm, put()]), "entry 4 may change keys");
    assert_refused(open_with_requests(Alarm::Both, &[request(1103, b"")]), "users");
    assert_refused(open_with_requests(Alarm::Corrupt, &[put()]), "may change keys");
}

#[test]
fn replaced_entries_do_not_count_and_skipped_ones_do() {
    open_with_records(Alarm::NoSpace, &[entry(2, &put()), entry(3, &put()), entry(2, b"")]).unwrap();
    assert_refused(open_with_records(Alarm::NoSpace, &[entry(3, b"")]), "any data");
    assert_refused(open_with_records(Alarm::NoSpace, &[(SNAPSHOT_RECORD, vec![0x08, 9])]), "any data");
}

#[test]
fn no_flipped_bit_hides_a_later_write() {
    let directory = DataDirectory::new(1, Alarm::NoSpace);
    let log = segment(OWNER, &[entry(1, &put()), entry(2, &put())], &mut 0);
    for bit in 0..log.len() * 8 {
        let mut damaged = [&log[..], &[0; 512]].concat();
        damaged[bit / 8] ^= 1 << (bit % 8);
        directory.write_segment(0, 0, &damaged);
        assert!(directory.open().is_err(), "bit {bit}");
    }
}

#[test]
fn a_log_needs_all_its_segments_whole() {
    let directory = DataDirectory::new(3, Alarm::NoSpace);
    let mut checksum = 0;
    let [first, second, third] =
        [1, 2, 3].map(|index| segment(OWNER, &[entry(index, &put())], &mut checksum));

    directory.write_segment(0, 0, &first);
    assert_refused(directory.open(), "ends before entry 3");
    directory.write_segment(2, 3, &third);
    assert_refused(directory.open(), "is missing");
    for length in 0..second.len() {
        directory.write_segment(1, 2, &second[..length]);
        assert!(directory.open().is_err(), "{length} bytes");
    }
    directory.write_segment(1, 2, &second);
    directory.open().unwrap();
}

#[test]
fn the_newest_member_must_have_the_writes_of_all_logs() {
    let newest = DataDirectory::with_puts(OWNER, 5, 5);
    assert!(open(&[newest.path(""), newest.path("member")]).unwrap().1.contains("1 of 2 members"));

    let crashed = DataDirectory::with_puts(WalOwner { member_id: 2, ..OWNER }, 2, 4);
    let (database, warnings) = open(&[crashed.path(""), newest.path("")]).unwrap();
    assert_eq!((database.consistent_index, database.kind(), &*warnings), (5, SourceKind::DataDirectory, ""));

    let ahead = DataDirectory::with_puts(WalOwner { member_id: 2, ..OWNER }, 2, 6);
    assert_refused(open(&[newest.path(""), ahead.path("")]), "entry 6");
    let foreign = DataDirectory::with_puts(WalOwner { member_id: 2, cluster_id: 2 }, 5, 5);
    assert_refused(open(&[newest.path(""), foreign.path("")]), "different clusters");
    assert_refused(open(&[newest.path(""), crashed.path("member/snap/db")]), "only source");
}

#[test]
fn the_log_is_found_from_every_part_of_the_directory() {
    let directory = DataDirectory::with_puts(OWNER, 1, 2);
    std::os::unix::fs::symlink("member/snap/db", directory.path("link")).unwrap();
    for source in ["", "member", "member/snap", "member/snap/db", "link"] {
        assert_refused(open(&[directory.path(source)]), "the log is ahead");
    }
}

#[test]
fn a_separate_log_directory_is_a_source() {
    let directory = DataDirectory::with_puts(OWNER, 2, 2);
    fs::rename(directory.path("member/wal"), directory.path("elsewhere")).unwrap();
    assert_refused(directory.open(), "--wal-dir");
    assert_refused(open(&[directory.path("elsewhere")]), "only etcd's log");
    open(&[directory.path(""), directory.path("elsewhere")]).unwrap();
}

#[test]
fn the_reader_and_etcd_exclude_each_other() {
    let directory = DataDirectory::with_puts(OWNER, 1, 1);
    let etcd = File::open(directory.path("member/snap/db")).unwrap();
    let reader = open(&[directory.path("")]).unwrap();
    assert!(etcd.try_lock().is_err());

    drop(reader);
    etcd.try_lock().unwrap();
    assert_refused(directory.open(), "in use");
}

#[test]
fn keys_of_the_v2_api_cause_a_warning() {
    let warns =
        |request: &[u8]| open_with_requests(Alarm::NoSpace, &[request.into()]).unwrap().contains("v2 API");
    assert!(warns(b"\x08\x01\x12\x03PUT\x1a\x04/1/k"));
    assert!(!warns(b"\x08\x01\x12\x03PUT\x1a\x0a/0/version"));

    let directory = DataDirectory::with_puts(OWNER, 1, 1);
    fs::write(directory.path("member/snap/01-01.snap"), r#"{"Path":"/1/k"}"#).unwrap();
    assert!(directory.open().unwrap().contains("v2 API"));
}
