//! The two records of a znode.
//!
//! [`ZnodeRecord`] is the znode itself. [`ChildrenRecord`] has the counts of its children. These are in a separate
//! record, so that adding a child to a znode with much data does not write that data again. A znode that never had a
//! child has no `ChildrenRecord`.

use crate::codec::outcome::NotStored;
use crate::codec::{Codec, RecordReader, RecordWriter, RestOfRecord, impl_codec};
use crate::record_head::RecordHead;
use bytes::Bytes;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::tree::subtree::ZnodeContent;
use oarlock_types::tree::{ZnodeKind, ZnodeStat};

/// A znode without its children.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZnodeRecord {
    /// Revision that created the znode.
    pub(crate) czxid: Revision,
    /// Revision and position of the event that last changed the data.
    pub(crate) changed: (Revision, u32),
    /// Wall time of the creation, in milliseconds.
    pub(crate) ctime_ms: u64,
    /// Wall time of the last change of the data, in milliseconds.
    pub(crate) mtime_ms: u64,
    /// Log time of that change, from which a time to live counts. Other kinds of znodes do not store it.
    pub(crate) mtime_log_ms: u64,
    /// Changes of the data since creation.
    pub(crate) data_changes: u64,
    /// Changes of the access list since creation.
    pub(crate) acl_changes: u64,
    /// The kind, which also says when the znode is removed by itself.
    pub(crate) kind: ZnodeKind,
    /// Access list.
    pub(crate) acl: Bytes,
    /// Data; empty if it was omitted.
    pub(crate) data: Bytes,
    /// Length of the data if the store has omitted it, else 0. Such a znode cannot be encoded.
    pub(crate) omitted_bytes: usize,
    /// The data is null, and not merely empty.
    pub(crate) is_null: bool,
}

/// Counts of a znode's children.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChildrenRecord {
    /// Number of children ever added by a create.
    pub(crate) creates: u64,
    /// Number of present children.
    pub(crate) children: u64,
    /// Revision that last added or removed a child; zero if none ever did.
    pub(crate) pzxid: Revision,
}

impl ZnodeRecord {
    /// The owner of an ephemeral znode, else zero.
    pub(crate) fn owner(&self) -> SessionId {
        match self.kind {
            ZnodeKind::Ephemeral(session) => session,
            ZnodeKind::Persistent | ZnodeKind::Container | ZnodeKind::Ttl(_) => SessionId(0),
        }
    }

    /// Returns true if the leader has to remove the znode at some time: a container or a znode with a TTL.
    pub(crate) fn may_idle(&self) -> bool {
        match self.kind {
            ZnodeKind::Container | ZnodeKind::Ttl(_) => true,
            ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) => false,
        }
    }

    /// Returns true if the znode is to be removed now, because it is empty or its time has passed.
    pub(crate) fn is_idle(&self, counts: &ChildrenRecord, now_ms: u64) -> bool {
        counts.children == 0
            && match self.kind {
                ZnodeKind::Container => counts.creates > 0,
                ZnodeKind::Ttl(ttl_ms) => now_ms >= self.mtime_log_ms.saturating_add(ttl_ms),
                ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) => false,
            }
    }

    /// Length of the data, also if it was omitted.
    pub(crate) fn data_bytes(&self) -> usize {
        self.data.len() + self.omitted_bytes
    }

    /// Bytes of the access list and the data, as far as they were read.
    pub(crate) fn content_bytes(&self) -> usize {
        self.acl.len() + self.data.len()
    }

    /// The part that a restore brings back, with this number of created children.
    pub(crate) fn content(&self, creates: u64) -> ZnodeContent {
        assert_eq!(self.omitted_bytes, 0, "the znode was read without its data");
        ZnodeContent { data: (!self.is_null).then(|| self.data.clone()), ..self.null_content(creates) }
    }

    /// Like [`content`](Self::content), without the data.
    pub(crate) fn null_content(&self, creates: u64) -> ZnodeContent {
        ZnodeContent {
            data: None,
            acl: self.acl.clone(),
            kind: self.kind,
            creates,
            data_changes: self.data_changes,
            acl_changes: self.acl_changes,
        }
    }

    /// The numbers that clients see.
    pub(crate) fn stat(&self, counts: &ChildrenRecord) -> ZnodeStat {
        ZnodeStat {
            czxid: self.czxid,
            mzxid: self.changed.0,
            pzxid: counts.pzxid.max(self.czxid),
            ctime_ms: self.ctime_ms,
            mtime_ms: self.mtime_ms,
            version: shown_version(self.data_changes),
            cversion: counts.cversion(),
            aversion: shown_version(self.acl_changes),
            ephemeral_owner: self.owner(),
            data_length: saturated(self.data_bytes() as u64),
            num_children: saturated(counts.children),
        }
    }
}

impl ChildrenRecord {
    /// Children added plus children removed, the number that ZooKeeper's clients expect. Permanent children were never
    /// added, which makes it negative for their parents.
    pub(crate) fn cversion(&self) -> i32 {
        let removed_and_added = self.creates.wrapping_mul(2).wrapping_sub(self.children);
        removed_and_added as i32 // truncation is the wrap that the protocol demands
    }
}

const ZNODE_FORMAT: u8 = 1;
/// Format of a znode with a time to live whose two times differ. The log time precedes the other fields.
const ZNODE_FORMAT_WITH_LOG_TIME: u8 = 2;
/// Format of a znode whose data is null. The log time precedes the other fields.
const ZNODE_FORMAT_OF_NULL: u8 = 3;
const CHILDREN_FORMAT: u8 = 1;

impl ZnodeRecord {
    /// Encodes the record.
    pub(crate) fn encode(&self) -> Bytes {
        assert_eq!(self.omitted_bytes, 0, "the znode was read without its data");
        let capacity = self.acl.len() + self.data.len() + 48;
        let format = if self.is_null {
            ZNODE_FORMAT_OF_NULL
        } else if matches!(self.kind, ZnodeKind::Ttl(_)) && self.mtime_log_ms != self.mtime_ms {
            ZNODE_FORMAT_WITH_LOG_TIME
        } else {
            return self.to_record(ZNODE_FORMAT, capacity);
        };
        let mut writer = RecordWriter::new(format, capacity);
        writer.number(self.mtime_log_ms);
        self.write(&mut writer);
        writer.finish()
    }

    /// Decodes a record; access list and data share its memory.
    pub(crate) fn decode(record: &Bytes) -> Self {
        let Some(&format @ (ZNODE_FORMAT_WITH_LOG_TIME | ZNODE_FORMAT_OF_NULL)) = record.first() else {
            let znode = Self::of_record("znode", ZNODE_FORMAT, record);
            return Self { mtime_log_ms: znode.mtime_ms, ..znode };
        };
        let mut reader = RecordReader::new("znode", format, record);
        let mtime_log_ms = reader.number();
        Self { mtime_log_ms, is_null: format == ZNODE_FORMAT_OF_NULL, ..Self::read(&mut reader) }
    }

    /// Decodes a record whose data may be omitted.
    pub(crate) fn of_head(head: &RecordHead) -> Self {
        Self { omitted_bytes: head.omitted_bytes(), ..Self::decode(&head.bytes) }
    }
}

impl_codec! { struct ZnodeRecord {
    czxid, changed, ctime_ms, mtime_ms, mtime_log_ms as NotStored, data_changes, acl_changes, kind, acl,
    is_null as NotStored, omitted_bytes as NotStored, data as RestOfRecord,
} }

/// Encodes a kind as one byte and a number, which is 0 for kinds without one.
impl Codec for ZnodeKind {
    fn write(&self, writer: &mut RecordWriter) {
        let (kind, detail) = match *self {
            Self::Persistent => (b'p', 0),
            Self::Ephemeral(session) => (b'e', session.get()),
            Self::Container => (b'c', 0),
            Self::Ttl(ttl_ms) => (b't', ttl_ms),
        };
        writer.byte(kind);
        writer.number(detail);
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        match (reader.byte(), reader.number()) {
            (b'p', 0) => Self::Persistent,
            (b'e', session) => Self::Ephemeral(SessionId(session)),
            (b'c', 0) => Self::Container,
            (b't', ttl_ms) => Self::Ttl(ttl_ms),
            _ => reader.fail("unknown kind of znode"),
        }
    }
}

impl ChildrenRecord {
    /// Encodes the record.
    pub(crate) fn encode(&self) -> Bytes {
        self.to_record(CHILDREN_FORMAT, 16)
    }

    /// Decodes a record.
    pub(crate) fn decode(record: &Bytes) -> Self {
        Self::of_record("znode's children", CHILDREN_FORMAT, record)
    }
}

impl_codec! { struct ChildrenRecord { creates, children, pzxid } }

fn saturated(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// A 64-bit count of changes as a 32-bit version that is never -1, since that means "any".
pub(crate) fn shown_version(changes: u64) -> i32 {
    const VERSIONS: u64 = u32::MAX as u64; // all 32-bit numbers but -1
    (changes % VERSIONS) as u32 as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_skip_minus_one() {
        assert_eq!(shown_version(0), 0);
        assert_eq!(shown_version(i32::MAX as u64), i32::MAX);
        assert_eq!(shown_version(i32::MAX as u64 + 1), i32::MIN);
        assert_eq!(shown_version(u32::MAX as u64 - 1), -2);
        assert_eq!(shown_version(u32::MAX as u64), 0);
    }

    #[test]
    fn records_are_pinned() {
        let znode = ZnodeRecord {
            czxid: Revision(2),
            changed: (Revision(300), 1),
            ctime_ms: 4,
            mtime_ms: 5,
            mtime_log_ms: 5,
            data_changes: 6,
            acl_changes: 7,
            kind: ZnodeKind::Ephemeral(SessionId(8)),
            acl: Bytes::from_static(b"all"),
            data: Bytes::from_static(b"x"),
            omitted_bytes: 0,
            is_null: false,
        };
        let record = znode.encode();
        assert_eq!(record, b"\x01\x02\xac\x02\x01\x04\x05\x06\x07e\x08\x03allx".as_slice());
        assert_eq!(ZnodeRecord::decode(&record), znode);
        for kind in [ZnodeKind::Persistent, ZnodeKind::Container, ZnodeKind::Ttl(9)] {
            let other = ZnodeRecord { kind, ..znode.clone() };
            assert_eq!(ZnodeRecord::decode(&other.encode()), other);
        }
        let null = ZnodeRecord { data: Bytes::new(), is_null: true, ..znode };
        assert_eq!(null.encode(), b"\x03\x05\x02\xac\x02\x01\x04\x05\x06\x07e\x08\x03all".as_slice());
        assert_eq!(ZnodeRecord::decode(&null.encode()), null);
        let counts = ChildrenRecord { creates: 3, children: 2, pzxid: Revision(1) };
        assert_eq!(counts.encode(), b"\x01\x03\x02\x01".as_slice());
        assert_eq!(ChildrenRecord::decode(&counts.encode()), counts);
    }

    #[test]
    fn cversion_counts_both_ways_and_wraps() {
        let counts = |creates, children| ChildrenRecord { creates, children, pzxid: Revision(0) };
        assert_eq!(counts(0, 1).cversion(), -1);
        assert_eq!(counts(3, 1).cversion(), 5);
        assert_eq!(counts(1 << 30, 0).cversion(), i32::MIN);
    }

    #[test]
    fn a_time_to_live_counts_from_the_log_time_of_the_last_change() {
        let plain = ZnodeRecord::decode(&Bytes::from_static(b"\x01\x01\x02\x03\x04\x05\0\0t\x0a\0"));
        let znode = ZnodeRecord { mtime_log_ms: 100, ..plain };
        assert_eq!(znode.encode(), b"\x02\x64\x01\x02\x03\x04\x05\0\0t\x0a\0"[..]);
        assert_eq!(ZnodeRecord::decode(&znode.encode()), znode);
        assert_eq!([109, 110].map(|now_ms| znode.is_idle(&ChildrenRecord::default(), now_ms)), [false, true]);
    }
}
