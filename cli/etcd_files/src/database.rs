//! Reads etcd's data from the buckets of one database.

use crate::bolt::{BoltReader, BucketCursor, BucketRoot};
use crate::schema::{self, RowKey, bucket};
use crate::{EtcdContents, EtcdFileError, EtcdRow, damaged};
use oarlock_types::Revision;
use std::io;
use std::path::{Path, PathBuf};

/// The form in which the data was given, apart from compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceKind {
    /// A file of `etcdctl snapshot save`, whose checksum is correct.
    Snapshot,
    /// A member's file `db`, which has no checksum.
    BareDatabase,
    /// The data directories of one or more members.
    DataDirectory,
}

/// An open database. It holds a shared lock, so etcd cannot start on the file while it is read.
#[derive(Debug)]
pub struct EtcdDatabase {
    pub(crate) path: PathBuf,
    pub(crate) kind: SourceKind,
    /// Index of the last log entry that the database is known to contain.
    pub(crate) consistent_index: u64,
    pub(crate) member_count: usize,
    /// Version of the schema, which etcd stores from 3.6 on.
    pub(crate) storage_version: Option<String>,
    bolt: BoltReader,
    rows: BucketRoot,
    contents: EtcdContents,
    is_frozen: bool,
}

impl EtcdDatabase {
    /// Reads everything except the rows.
    pub(crate) fn read(path: &Path, kind: SourceKind, bolt: BoltReader) -> io::Result<Self> {
        let mut database = Self {
            path: path.to_path_buf(),
            kind,
            rows: required_bucket(&bolt, bucket::ROWS)?,
            consistent_index: 0,
            member_count: decode_bucket(&bolt, bucket::MEMBERS, |_, _| Ok(()))?.len(),
            storage_version: None,
            contents: EtcdContents {
                leases: decode_bucket(&bolt, bucket::LEASES, schema::decode_lease)?,
                users: decode_bucket(&bolt, bucket::USERS, schema::decode_user)?,
                roles: decode_bucket(&bolt, bucket::ROLES, schema::decode_role)?,
                ..EtcdContents::default()
            },
            is_frozen: has_freeze(&decode_bucket(&bolt, bucket::ALARMS, schema::decode_alarm)?),
            bolt,
        };
        database.read_meta()?;
        database.read_auth()?;

        // A compaction can remove the last rows, if they are deletions.
        let last_revision = match database.bolt.last_element(database.rows.clone())? {
            Some(last) => RowKey::decode(&last.key)?.revision,
            None => Revision(0),
        };
        database.contents.revision = last_revision.max(database.contents.compacted).max(Revision(1));
        Ok(database)
    }

    fn read_meta(&mut self) -> io::Result<()> {
        decode_bucket(&self.bolt, bucket::META, |key, value| {
            match key {
                schema::CONSISTENT_INDEX => self.consistent_index = schema::decode_number(key, value)?,
                schema::STORAGE_VERSION => self.storage_version = Some(value.escape_ascii().to_string()),
                schema::FINISHED_COMPACTION | schema::SCHEDULED_COMPACTION => {
                    self.contents.compacted = self.contents.compacted.max(RowKey::decode(value)?.revision);
                }
                _ => {}
            }
            Ok(())
        })?;
        Ok(())
    }

    fn read_auth(&mut self) -> io::Result<()> {
        decode_bucket(&self.bolt, bucket::AUTH, |key, value| {
            match (key, value) {
                (schema::AUTH_ENABLED, [0 | 1]) => self.contents.auth_enabled = value == [1],
                (schema::AUTH_REVISION, _) => {
                    self.contents.auth_revision = schema::decode_number(key, value)?
                }
                // Skipping a damaged record could turn authentication off.
                _ => return Err(damaged("a setting of authentication is invalid")),
            }
            Ok(())
        })?;
        Ok(())
    }

    /// Returns the revisions, leases, users and roles.
    pub fn contents(&self) -> &EtcdContents {
        &self.contents
    }

    /// Returns the form in which the data was given.
    pub fn kind(&self) -> SourceKind {
        self.kind
    }

    /// Returns true if the database has the alarms of `oarlock etcd freeze`, under which etcd changes no key or lease.
    pub fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// Returns the uncompressed size, including free pages, as `etcdctl endpoint status` shows it.
    pub fn size_bytes(&self) -> u64 {
        self.bolt.size_bytes()
    }

    /// Reads all changes of keys that compaction has left, ordered by revision and sub.
    ///
    /// Rows are checked as they are read, so this can find damage that [`crate::open`] did not.
    pub fn rows(&self) -> EtcdRows<'_> {
        EtcdRows {
            database: self,
            cursor: Some(self.bolt.cursor(self.rows.clone())),
            previous: (Revision(0), 0),
        }
    }
}

/// Iterator over the rows of a database. It ends after the first error.
#[derive(Debug)]
pub struct EtcdRows<'a> {
    database: &'a EtcdDatabase,
    cursor: Option<BucketCursor<'a>>,
    /// Revision and sub of the last row.
    previous: (Revision, u32),
}

impl EtcdRows<'_> {
    fn next_row(&mut self) -> io::Result<Option<EtcdRow>> {
        let Some(cursor) = &mut self.cursor else { return Ok(None) };
        while let Some(element) = cursor.next_element()? {
            let Some(row) = schema::decode_row(&element.key, &element.value)? else { continue };
            schema::check_row(&row, self.previous).map_err(damaged)?;
            if row.revision > self.database.contents.revision {
                return Err(damaged(format_args!("revision {} is above the last one", row.revision)));
            }
            self.previous = (row.revision, row.sub);
            return Ok(Some(row));
        }
        Ok(None)
    }
}

impl Iterator for EtcdRows<'_> {
    type Item = Result<EtcdRow, EtcdFileError>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.next_row();
        if row.is_err() {
            self.cursor = None;
        }
        row.map_err(|error| EtcdFileError::new(&self.database.path, error)).transpose()
    }
}

/// Looks up one of the buckets that etcd creates at its first start.
fn required_bucket(bolt: &BoltReader, name: &str) -> io::Result<BucketRoot> {
    bolt.bucket(name)?.ok_or_else(|| {
        io::Error::other(format!(
            "this bbolt database has no bucket `{name}`, so it is damaged or does not come from etcd. Save a snapshot \
             with `etcdctl snapshot save`"
        ))
    })
}

fn decode_bucket<T>(
    bolt: &BoltReader,
    name: &str,
    mut decode: impl FnMut(&[u8], &[u8]) -> io::Result<T>,
) -> io::Result<Vec<T>> {
    let mut cursor = bolt.cursor(required_bucket(bolt, name)?);
    let mut records = Vec::new();
    while let Some(element) = cursor.next_element()? {
        records.push(decode(&element.key, &element.value)?);
    }
    Ok(records)
}

/// Returns true if one member has both alarms. In etcd 3.4 and 3.5, a later NOSPACE ends the effect of a lone CORRUPT.
fn has_freeze(alarms: &[(u64, i32)]) -> bool {
    // The bucket is sorted by member, and then by type.
    alarms
        .windows(2)
        .any(|pair| pair == [(pair[0].0, schema::ALARM_NO_SPACE), (pair[0].0, schema::ALARM_CORRUPT)])
}
