//! The check and the seeds of the fuzz target `etcd_files`, and the builders of files that unit tests share with it.

use crate::bolt::{self, BoltReader, ReadAt};
use crate::wal::segment::{SegmentReader, crc32c};
use crate::wal::{self, EntryMessage, WalOwner, WalTail};
use crate::{
    EtcdContents, EtcdDatabase, EtcdLease, EtcdPermission, EtcdRole, EtcdRow, EtcdSnapshotWriter, EtcdUser,
    RowChange, SourceKind, schema,
};
use oarlock_types::command::KeyValue;
use oarlock_types::{Revision, SessionId};
use prost::{Message, encoding};
use std::io;
use std::path::Path;

/// Page size with which a tree of several levels fits into a short input.
pub(crate) const SMALL_PAGE_BYTES: usize = 128;

impl ReadAt for Vec<u8> {
    /// Panics beyond the end, because the reader must check every offset first.
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        buffer.copy_from_slice(&self[offset as usize..][..buffer.len()]);
        Ok(())
    }
}

/// Reads the input as a log segment, as a log entry, and as a database, whose accepted rows must be in order and
/// survive being encoded again.
pub fn check(input: &[u8]) {
    let mut log = WalTail::default();
    _ = log.add_segment(SegmentReader::new(input, input.len() as u64, &mut None));
    _ = log.add_record(wal::ENTRY_RECORD, input);

    // A fuzzer cannot guess the checksums of the meta pages.
    let mut file = input.to_vec();
    for page in file.chunks_mut(SMALL_PAGE_BYTES).take(2) {
        if let Some(meta) = page.first_chunk_mut::<{ bolt::META_BYTES }>() {
            bolt::set_checksum(meta);
        }
    }
    let Ok(database) = read_database(file) else { return };
    assert!(database.contents().compacted <= database.contents().revision);

    let rows: Vec<EtcdRow> = database.rows().flatten().collect();
    assert!(rows.is_sorted_by(|left, right| (left.revision, left.sub) < (right.revision, right.sub)));
    for row in rows {
        assert!(row.revision <= database.contents().revision);
        let (key, value) = schema::encode_row(&row);
        assert_eq!(schema::decode_row(&key, &value).ok().flatten(), Some(row));
    }
}

/// Returns a database, a log segment, and log entries.
pub fn seeds() -> Vec<Vec<u8>> {
    let requests = [request(4, b"\x0a\x01k"), request(8, b"\x10\x07"), request(10, b"\x08\x02\x18\x02")];
    let entries: Vec<_> = (1..).zip(&requests).map(|(index, request)| entry(index, request)).collect();

    let mut seeds = vec![snapshot(&sample_rows(), &sample_contents(), SMALL_PAGE_BYTES)];
    seeds.push(segment(WalOwner { member_id: 1, cluster_id: 1 }, &entries, &mut 0));
    seeds.extend(entries.into_iter().map(|(_, data)| data));
    seeds
}

pub(crate) fn read_database(file: Vec<u8>) -> io::Result<EtcdDatabase> {
    let length = file.len() as u64;
    EtcdDatabase::read(Path::new("db"), SourceKind::BareDatabase, BoltReader::new(Box::new(file), length)?)
}

pub(crate) fn snapshot(rows: &[EtcdRow], contents: &EtcdContents, page_bytes: usize) -> Vec<u8> {
    let write = || -> io::Result<Vec<u8>> {
        let file = tempfile::tempfile()?;
        let mut writer = EtcdSnapshotWriter::with_page_size(file.try_clone()?, page_bytes)?;
        rows.iter().try_for_each(|row| writer.add(row))?;
        let mut bytes = vec![0; writer.finish(contents)? as usize];
        file.fill(&mut bytes, 0)?;
        Ok(bytes)
    };
    write().expect("valid rows, and a writable temporary file")
}

pub(crate) fn put(revision: u64, sub: u32, value: Vec<u8>) -> EtcdRow {
    let put = KeyValue {
        key: format!("key-{sub}").into(),
        value: value.into(),
        create_revision: Revision(2),
        mod_revision: Revision(revision),
        version: revision - 1,
        owner: SessionId(7),
    };
    EtcdRow { revision: Revision(revision), sub, change: RowChange::Put(put) }
}

pub(crate) fn sample_rows() -> Vec<EtcdRow> {
    let deletion = EtcdRow { revision: Revision(25), sub: 0, change: RowChange::Delete("key-0".into()) };
    (2..25).map(|revision| put(revision, 0, b"value".into())).chain([deletion]).collect()
}

pub(crate) fn sample_contents() -> EtcdContents {
    let permission =
        |access, key: &'static str| EtcdPermission { access, key: key.into(), range_end: "z".into() };
    let user = |name: &str, no_password| EtcdUser {
        name: name.into(),
        password_hash: "hash".into(),
        no_password,
        roles: vec!["app".into(), "root".into()],
    };
    EtcdContents {
        revision: Revision(30),
        compacted: Revision(2),
        leases: vec![EtcdLease { id: 7, ttl_seconds: 60 }, EtcdLease { id: -7, ttl_seconds: 5 }],
        auth_enabled: true,
        auth_revision: 9,
        users: vec![user("app", true), user("root", false)],
        roles: vec![EtcdRole {
            name: "app".into(),
            permissions: vec![permission(2, "a"), permission(0, "b")],
        }],
    }
}

/// Encodes an `InternalRaftRequest` with a header and one request.
pub(crate) fn request(field: u32, body: &[u8]) -> Vec<u8> {
    let mut request = Vec::new();
    encoding::bytes::encode(100, &vec![0x08, 1], &mut request);
    encoding::bytes::encode(field, &body.to_vec(), &mut request);
    request
}

/// Returns the type and the data of an entry's record.
pub(crate) fn entry(index: u64, request: &[u8]) -> (u64, Vec<u8>) {
    (wal::ENTRY_RECORD, EntryMessage { kind: 0, index, data: request.into() }.encode_to_vec())
}

/// Encodes a log segment, and advances the log's checksum.
pub(crate) fn segment(owner: WalOwner, records: &[(u64, Vec<u8>)], checksum: &mut u32) -> Vec<u8> {
    let header = [(wal::CHECKSUM_RECORD, Vec::new()), (wal::METADATA_RECORD, owner.encode_to_vec())];
    let mut file = Vec::new();
    for (kind, data) in header.iter().chain(records) {
        *checksum = crc32c(*checksum, data);
        let mut record = Vec::new();
        encoding::uint64::encode(1, kind, &mut record);
        encoding::uint32::encode(2, checksum, &mut record);
        encoding::bytes::encode(3, data, &mut record);

        file.extend((record.len() as u64).to_le_bytes());
        file.extend(record);
        file.resize(file.len().next_multiple_of(8), 0);
    }
    file
}
