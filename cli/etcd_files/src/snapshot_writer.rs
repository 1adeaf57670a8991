//! Writes a snapshot that `etcdutl snapshot restore` accepts.

use crate::bolt::{BoltWriter, BucketBuilder};
use crate::schema::{self, RowKey, bucket};
use crate::{EtcdContents, EtcdRow, file};
use oarlock_types::Revision;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Page size of the snapshot. bbolt also reads it on machines with larger pages.
const PAGE_BYTES: usize = 4096;

/// Writer of a snapshot for etcd 3.4 and later. Its memory does not grow with the number of rows.
#[derive(Debug)]
pub struct EtcdSnapshotWriter {
    bolt: BoltWriter,
    rows: BucketBuilder,
    /// Revision and sub of the last row.
    previous: (Revision, u32),
}

impl EtcdSnapshotWriter {
    /// Begins with an empty file, which must be open for reading and writing.
    pub fn new(file: File) -> io::Result<Self> {
        Self::with_page_size(file, PAGE_BYTES)
    }

    pub(crate) fn with_page_size(file: File, page_bytes: usize) -> io::Result<Self> {
        let bolt = BoltWriter::new(file, page_bytes)?;
        Ok(Self { bolt, rows: BucketBuilder::default(), previous: (Revision(0), 0) })
    }

    /// Appends a row. Fails with `InvalidInput` if the row is invalid, or not above the last by revision and sub.
    pub fn add(&mut self, row: &EtcdRow) -> io::Result<()> {
        schema::check_row(row, self.previous)
            .map_err(|reason| io::Error::new(io::ErrorKind::InvalidInput, reason))?;
        self.previous = (row.revision, row.sub);

        let (key, value) = schema::encode_row(row);
        self.rows.add(&mut self.bolt, key, value)
    }

    /// Writes the contents, whose lists may have any order, and the checksum. Returns the size of the file.
    ///
    /// The caller syncs the file.
    pub fn finish(self, contents: &EtcdContents) -> io::Result<u64> {
        let Self { mut bolt, mut rows, previous: (last_revision, _) } = self;
        let lowest = last_revision.max(contents.compacted);
        if !(lowest.get()..=schema::NUMBER_MAX).contains(&contents.revision.get()) {
            let reason =
                format!("the revision {} is below {lowest}, or too high for etcd", contents.revision);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }

        // etcd takes its revision from the last row. Reads and watches do not show an empty one.
        if contents.revision > last_revision.max(Revision(1)) {
            rows.add(&mut bolt, RowKey::first_of(contents.revision).encode(), Vec::new())?;
        }
        bolt.finish_bucket(bucket::ROWS, rows)?;
        write_contents(&mut bolt, contents)?;

        // The first pages are written last, so the checksum needs a second pass.
        let file = bolt.finish()?;
        let length = file.metadata()?.len();
        let checksum = file::sha256(&file, length, &mut |_| {})?;
        file.write_all_at(&checksum, length)?;
        Ok(length + checksum.len() as u64)
    }
}

fn write_contents(bolt: &mut BoltWriter, contents: &EtcdContents) -> io::Result<()> {
    let mut marks = Vec::new();
    if contents.compacted > Revision(0) {
        for key in [schema::FINISHED_COMPACTION, schema::SCHEDULED_COMPACTION] {
            marks.push((key.into(), RowKey::first_of(contents.compacted).encode()));
        }
    }
    bolt.write_bucket(bucket::META, marks)?;
    bolt.write_bucket(bucket::LEASES, contents.leases.iter().map(schema::encode_lease))?;

    let enabled = (schema::AUTH_ENABLED.into(), vec![u8::from(contents.auth_enabled)]);
    let revision = (schema::AUTH_REVISION.into(), contents.auth_revision.to_be_bytes().into());
    bolt.write_bucket(bucket::AUTH, [enabled, revision])?;
    bolt.write_bucket(bucket::USERS, contents.users.iter().map(schema::encode_user))?;
    bolt.write_bucket(bucket::ROLES, contents.roles.iter().map(schema::encode_role))?;

    // The restore expects these buckets, and adds the new members.
    for name in [bucket::ALARMS, bucket::CLUSTER, bucket::MEMBERS, bucket::REMOVED_MEMBERS] {
        bolt.write_bucket(name, [])?;
    }
    Ok(())
}
