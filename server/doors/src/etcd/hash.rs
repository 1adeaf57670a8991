//! Hash of the keys and their history (`HashKV`), which is equal on all members that hold the same.
//!
//! The hash covers the records at the compacted revision and every change after that, up to the requested revision:
//! data that every member must still have. It is read in pages between other requests, so that those need not wait.

use super::door::{EtcdCaller, EtcdDoor, to_i64};
use super::errors;
use crate::ask::pages::PagedRead;
use bytes::Bytes;
use crc32fast::Hasher;
use oarlock_node::core::request::{Consistency, MemberReply};
use oarlock_types::command::{KeyRange, KeyValue, QueryReply, RangeQuery};
use oarlock_types::event::{Event, Keyspace, next_history_position};
use oarlock_types::{Query, Revision};
use tokio::sync::Semaphore;
use tonic::Status;

/// Maximum bytes of one page.
const PAGE_BYTES: u64 = 1 << 20;
/// Number of attempts, if history is compacted during each of them.
const ATTEMPTS: usize = 5;

/// A hash, with the revisions that it covers.
pub(super) struct KvHash {
    hash: u32,
    pub(super) revisions: HashedRevisions,
}

/// The revisions that a hash covers.
#[derive(Clone, Copy)]
pub(super) struct HashedRevisions {
    /// First revision: the compacted one.
    compacted: Revision,
    /// Last revision.
    last: Revision,
    /// Revision of the member when the hash was requested.
    pub(super) current: Revision,
}

/// Computes hashes, at most two at a time.
pub(super) struct KvHasher {
    places: Semaphore,
}

impl KvHasher {
    pub(super) fn new() -> Self {
        Self { places: Semaphore::new(2) }
    }

    /// Computes the hash up to a revision; zero stands for the current one.
    ///
    /// # Errors
    /// The revision is compacted or not reached yet, or the member refuses to read.
    pub(super) async fn hash(
        &self,
        door: &EtcdDoor,
        client: &EtcdCaller,
        asked: u64,
    ) -> Result<KvHash, Status> {
        let _place = self.places.acquire().await.map_err(|_| Status::from(errors::STOPPED))?;
        let mut last = Status::from(errors::COMPACTED);
        for _ in 0..ATTEMPTS {
            let revisions = revisions(door, client, asked).await?;
            match compute(door, client, revisions).await {
                Ok(hash) => return Ok(KvHash { hash, revisions }),
                Err(status) if status.code() == tonic::Code::OutOfRange => last = status,
                Err(status) => return Err(status),
            }
        }
        Err(last)
    }
}

/// Returns the revisions that the hash will cover.
async fn revisions(door: &EtcdDoor, client: &EtcdCaller, asked: u64) -> Result<HashedRevisions, Status> {
    let status = door.member_status(client).await?;
    if asked > status.revision.get() {
        return Err(errors::FUTURE_REVISION.into());
    }
    if asked > 0 && asked < status.compacted.get() {
        return Err(errors::COMPACTED.into());
    }
    let last = if asked == 0 { status.revision } else { Revision(asked) };
    Ok(HashedRevisions { compacted: status.compacted, last, current: status.revision })
}

async fn compute(door: &EtcdDoor, client: &EtcdCaller, revisions: HashedRevisions) -> Result<u32, Status> {
    let mut hasher = Hasher::new();
    // The hash of an empty state must not be zero, because some tools take zero for "none".
    hasher.update(b"kv");
    if revisions.compacted > Revision(0) {
        hash_records(door, client, revisions.compacted, &mut hasher).await?;
    }
    hash_changes(door, client, revisions, &mut hasher).await?;
    Ok(hasher.finalize())
}

/// Adds the records at a revision to the hash.
async fn hash_records(
    door: &EtcdDoor,
    client: &EtcdCaller,
    at: Revision,
    hasher: &mut Hasher,
) -> Result<(), Status> {
    let range = KeyRange::Span { start: Bytes::from_static(b"\0"), end: None };
    let query = RangeQuery { revision: at, byte_budget: PAGE_BYTES, ..RangeQuery::of(range) };
    let mut pages = PagedRead::of(query, Consistency::Serializable);
    let refused = |refusal| client.refusal_to_status(&refusal);
    while let Some(page) = pages.next(door.handle(), client.caller()).await.map_err(refused)? {
        page.reply.records.iter().for_each(|record| add_record(hasher, record));
    }
    Ok(())
}

/// Adds the changes after the compacted revision to the hash.
async fn hash_changes(
    door: &EtcdDoor,
    client: &EtcdCaller,
    HashedRevisions { compacted, last, .. }: HashedRevisions,
    hasher: &mut Hasher,
) -> Result<(), Status> {
    let (mut from, mut sub) = (compacted.next(), 0);
    while from <= last {
        let query = Query::History { from, sub, to: last, byte_budget: PAGE_BYTES };
        let (events, through) = match door.read(client, query, Consistency::Serializable).await? {
            MemberReply::Answer { answer: QueryReply::History { events, through }, .. } => (events, through),
            other => return Err(errors::unexpected(&other)),
        };
        (from, sub) = next_history_position(&events, through);
        events
            .into_iter()
            .filter(|event| event.keyspace == Keyspace::Kv)
            .for_each(|event| add(hasher, event));
    }
    Ok(())
}

fn add_record(hasher: &mut Hasher, record: &KeyValue) {
    let KeyValue { key, value, create_revision, mod_revision, version, owner } = record;
    add_bytes(hasher, key);
    add_numbers(hasher, &[mod_revision.get(), create_revision.get(), *version, owner.get()]);
    add_bytes(hasher, value);
}

fn add(hasher: &mut Hasher, event: Event) {
    add_numbers(hasher, &[event.revision.get(), event.sub.into()]);
    add_bytes(hasher, &event.key);
    match event.into_key_value() {
        Some(KeyValue { value, create_revision, version, owner, .. }) => {
            add_numbers(hasher, &[create_revision.get(), version, owner.get()]);
            add_bytes(hasher, &value);
        }
        None => add_numbers(hasher, &[0]),
    }
}

fn add_bytes(hasher: &mut Hasher, bytes: &[u8]) {
    add_numbers(hasher, &[bytes.len() as u64]);
    hasher.update(bytes);
}

fn add_numbers(hasher: &mut Hasher, numbers: &[u64]) {
    numbers.iter().for_each(|number| hasher.update(&number.to_be_bytes()));
}

impl KvHash {
    /// Converts the hash to etcd's response, without the header.
    pub(super) fn response(self) -> oarlock_proto::etcd::etcdserverpb::HashKvResponse {
        let HashedRevisions { compacted, last, .. } = self.revisions;
        oarlock_proto::etcd::etcdserverpb::HashKvResponse {
            header: None,
            hash: self.hash,
            // etcd returns -1 if nothing was compacted.
            compact_revision: if compacted == Revision(0) { -1 } else { to_i64(compacted.get()) },
            hash_revision: to_i64(last.get()),
        }
    }
}

/// Reduces the digest of a state to 32 bits.
pub(super) fn digest_to_hash(digest: u128) -> u32 {
    crc32fast::hash(&digest.to_be_bytes())
}
