//! Reads, writes and watches the keys of candidates for a lock or an election.

use super::super::door::{EtcdCaller, EtcdDoor};
use super::super::errors;
use crate::ask::follow::Feed;
use crate::ask::pages::PagedRead;
use crate::etcd::convert::session;
use bytes::{BufMut, Bytes, BytesMut};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, WatchSpec, WriteRequest};
use oarlock_types::command::{
    CommandReply, Compare, CompareOp, CompareTarget, KeyRange, KeyValue, KvOp, KvOpReply, KvPut, KvTxn,
    QueryReply, RangeQuery, RangeReply, ReplyBody, TxnReply,
};
use oarlock_types::event::Keyspace;
use oarlock_types::{Command, Query, Revision, SessionId};
use tonic::Status;

/// Separator between a name and the candidate's lease.
const SEPARATOR: u8 = b'/';

/// Returns the key of a candidate.
pub fn key(name: &[u8], lease: i64) -> Bytes {
    joined(name, format!("{}{lease:x}", char::from(SEPARATOR)).as_bytes())
}

/// Returns the range with the keys of all candidates for a name.
pub fn candidates(name: &[u8]) -> KeyRange {
    KeyRange::Span { start: joined(name, &[SEPARATOR]), end: Some(joined(name, &[SEPARATOR + 1])) }
}

fn joined(name: &[u8], end: &[u8]) -> Bytes {
    let mut key = BytesMut::with_capacity(name.len() + end.len());
    key.put_slice(name);
    key.put_slice(end);
    key.freeze()
}

/// A candidate whose key exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedCandidate {
    /// Key of the candidate.
    pub key: Bytes,
    /// Revision at which the key was created.
    pub created: Revision,
    /// True if the key did not exist before.
    pub is_new: bool,
    /// Revision of the key's last write, as far as this call knows.
    pub revision: Revision,
}

/// Creates the key of a candidate. If the key exists, it stays as it is.
///
/// # Errors
/// The lease does not exist, or the member refuses the request.
pub async fn enter(
    door: &EtcdDoor,
    client: &EtcdCaller,
    name: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<QueuedCandidate, Status> {
    let key = key(name, lease);
    let put = KvPut { key: key.clone(), value, owner: session(lease), ..KvPut::default() };
    let read = KvOp::Range(RangeQuery::of(KeyRange::Key(key.clone())));
    let wanted = KvTxn {
        compare: vec![is_created(key.clone(), Revision(0))],
        then: vec![KvOp::Put(put)],
        otherwise: vec![read],
    };
    let (reply, revision) = txn(door, client, wanted).await?;
    match reply.results.into_iter().next() {
        Some(KvOpReply::Range(mut range)) if !range.records.is_empty() => {
            let found = range.records.swap_remove(0);
            Ok(QueuedCandidate {
                key,
                created: found.create_revision,
                is_new: false,
                revision: found.mod_revision,
            })
        }
        _ => Ok(QueuedCandidate { key, created: revision, is_new: true, revision }),
    }
}

/// Writes the key of a candidate that [`enter`] has found, so that no earlier call can [`withdraw`] it any more. Without
/// a `value`, the key keeps its own. Returns `None` if the key was written or deleted in the meantime.
///
/// # Errors
/// The member refuses the request.
pub async fn take_over(
    door: &EtcdDoor,
    client: &EtcdCaller,
    found: QueuedCandidate,
    lease: i64,
    value: Option<Bytes>,
) -> Result<Option<QueuedCandidate>, Status> {
    let put = KvPut {
        key: found.key.clone(),
        keep_value: value.is_none(),
        value: value.unwrap_or_default(),
        owner: session(lease),
        ..KvPut::default()
    };
    let wanted =
        KvTxn { compare: vec![is_unchanged(&found)], then: vec![KvOp::Put(put)], ..KvTxn::default() };
    let (reply, revision) = txn(door, client, wanted).await?;
    Ok(reply.succeeded.then_some(QueuedCandidate { revision, ..found }))
}

/// Positions in the queue from which a candidate may be withdrawn.
#[derive(Clone, Copy, Debug)]
pub enum Withdrawal {
    /// Any position, so the withdrawal may release the lock.
    AlsoIfFirst,
    /// Only behind another candidate, where no call can have returned the lock.
    OnlyIfWaiting,
}

/// Removes a candidate, unless its key was written again.
///
/// # Errors
/// The member refuses the request.
pub async fn withdraw(
    door: &EtcdDoor,
    client: &EtcdCaller,
    name: &[u8],
    place: &QueuedCandidate,
    withdrawal: Withdrawal,
) -> Result<(), Status> {
    let delete = delete(place.key.clone());
    let removal = match withdrawal {
        Withdrawal::AlsoIfFirst => delete,
        Withdrawal::OnlyIfWaiting => {
            let before = CompareTarget::CreateRevision(Revision(place.created.get() - 1));
            let is_first = Compare { range: candidates(name), target: before, op: CompareOp::Greater };
            KvOp::Txn(KvTxn { compare: vec![is_first], then: Vec::new(), otherwise: vec![delete] })
        }
    };
    let wanted = KvTxn { compare: vec![is_unchanged(place)], then: vec![removal], ..KvTxn::default() };
    txn(door, client, wanted).await.map(drop)
}

/// Changes the value of a candidate, if its key is still the one created at `created`. Returns the revision of the
/// change. A `lease` of zero keeps the lease.
///
/// # Errors
/// The member refuses the request.
pub async fn change(
    door: &EtcdDoor,
    client: &EtcdCaller,
    (key, created): (Bytes, Revision),
    lease: i64,
    value: Bytes,
) -> Result<Option<Revision>, Status> {
    let owner = session(lease);
    let put = KvPut { key: key.clone(), value, owner, keep_owner: owner == SessionId(0), ..KvPut::default() };
    let wanted =
        KvTxn { compare: vec![is_created(key, created)], then: vec![KvOp::Put(put)], ..KvTxn::default() };
    let (reply, revision) = txn(door, client, wanted).await?;
    Ok(reply.succeeded.then_some(revision))
}

/// Removes a candidate, if its key is still the one created at `created`. Returns the revision after that.
///
/// # Errors
/// The member refuses the request.
pub async fn leave(
    door: &EtcdDoor,
    client: &EtcdCaller,
    (key, created): (Bytes, Revision),
) -> Result<Revision, Status> {
    let compare = vec![is_created(key.clone(), created)];
    let wanted = KvTxn { compare, then: vec![delete(key)], ..KvTxn::default() };
    txn(door, client, wanted).await.map(|(_, revision)| revision)
}

/// Removes any key. Returns the revision after that.
///
/// # Errors
/// The member refuses the request.
pub async fn remove(door: &EtcdDoor, client: &EtcdCaller, key: Bytes) -> Result<Revision, Status> {
    if key.is_empty() {
        return Err(errors::EMPTY_KEY.into());
    }
    txn(door, client, KvTxn { then: vec![delete(key)], ..KvTxn::default() })
        .await
        .map(|(_, revision)| revision)
}

fn delete(key: Bytes) -> KvOp {
    KvOp::Delete { range: KeyRange::Key(key), want_previous: false, limit: 0 }
}

fn is_created(key: Bytes, at: Revision) -> Compare {
    Compare { range: KeyRange::Key(key), target: CompareTarget::CreateRevision(at), op: CompareOp::Equal }
}

fn is_unchanged(place: &QueuedCandidate) -> Compare {
    let target = CompareTarget::ModRevision(place.revision);
    Compare { range: KeyRange::Key(place.key.clone()), target, op: CompareOp::Equal }
}

async fn txn(door: &EtcdDoor, client: &EtcdCaller, txn: KvTxn) -> Result<(TxnReply, Revision), Status> {
    match door.ask(client, MemberRequest::Write(WriteRequest::of(Command::Txn(txn)))).await? {
        MemberReply::Written(CommandReply { body: ReplyBody::Txn(reply), revision, .. }) => {
            Ok((reply, revision))
        }
        other => Err(errors::unexpected(&other)),
    }
}

/// Result of looking for other candidates.
#[derive(Debug, PartialEq, Eq)]
pub enum Ahead {
    /// The candidate is the only one, so its turn has come.
    Nobody,
    /// The name has other candidates. The [queue](super::line) knows their order.
    Perhaps,
    /// The candidate itself is gone.
    Lost,
}

/// Checks whether there are other candidates. Reads no more than two of them.
///
/// # Errors
/// The member refuses the request.
pub async fn ahead(
    door: &EtcdDoor,
    client: &EtcdCaller,
    name: &[u8],
    place: &QueuedCandidate,
) -> Result<Ahead, Status> {
    let some = RangeQuery { keys_only: true, limit: 2, ..RangeQuery::of(candidates(name)) };
    let (found, _) = page(door, client, some).await?;
    Ok(look_ahead(&found.records, place))
}

fn look_ahead(found: &[KeyValue], place: &QueuedCandidate) -> Ahead {
    match found {
        [only] if only.key == place.key && only.create_revision == place.created => Ahead::Nobody,
        [] | [_] => Ahead::Lost,
        [_, _, ..] => Ahead::Perhaps,
    }
}

/// Refuses a client that may not read the candidates.
///
/// # Errors
/// The member refuses the request.
pub async fn check_read(door: &EtcdDoor, client: &EtcdCaller, name: &[u8]) -> Result<(), Status> {
    let one = RangeQuery { keys_only: true, limit: 1, ..RangeQuery::of(candidates(name)) };
    page(door, client, one).await.map(drop)
}

/// Returns the record of a candidate, if its key is still the one created at `created`, and the revision of the read.
///
/// # Errors
/// The member refuses the request.
pub async fn find(
    door: &EtcdDoor,
    client: &EtcdCaller,
    (created, key): (Revision, Bytes),
) -> Result<(Option<KeyValue>, Revision), Status> {
    let (found, revision) = page(door, client, RangeQuery::of(KeyRange::Key(key))).await?;
    let same = found.records.into_iter().find(|one| one.create_revision == created);
    Ok((same, revision))
}

/// Returns all candidates without their values, and the revision at which they were read.
///
/// # Errors
/// The member refuses the request.
pub async fn all(
    door: &EtcdDoor,
    client: &EtcdCaller,
    name: &[u8],
) -> Result<(Vec<KeyValue>, Revision), Status> {
    let query = RangeQuery { keys_only: true, ..RangeQuery::of(candidates(name)) };
    let pages = PagedRead::of(query, Consistency::Linearizable);
    pages.all(door.handle(), client.caller()).await.map_err(|refusal| client.refusal_to_status(&refusal))
}

/// Returns the candidate that was created first, if there is one, and the revision at which it was read.
///
/// # Errors
/// The member refuses the request.
pub async fn first(
    door: &EtcdDoor,
    client: &EtcdCaller,
    name: &[u8],
) -> Result<(Option<KeyValue>, Revision), Status> {
    loop {
        let (first, revision) = first_key(door, client, name).await?;
        let Some(first) = first else { return Ok((None, revision)) };

        // A candidate stays the first for as long as it exists.
        if let found @ (Some(_), _) = find(door, client, (first.create_revision, first.key)).await? {
            return Ok(found);
        }
    }
}

/// Finds the first candidate without its value, which would stay in memory while the other pages are read.
async fn first_key(
    door: &EtcdDoor,
    client: &EtcdCaller,
    name: &[u8],
) -> Result<(Option<KeyValue>, Revision), Status> {
    let refused = |refusal| client.refusal_to_status(&refusal);
    let query = RangeQuery { keys_only: true, ..RangeQuery::of(candidates(name)) };
    let mut pages = PagedRead::of(query, Consistency::Linearizable).restartable();
    let mut first = None;
    let mut revision = Revision(0);
    while let Some(page) = pages.next(door.handle(), client.caller()).await.map_err(refused)? {
        if page.is_first {
            first = None;
            revision = page.revision;
        }
        first = first.into_iter().chain(page.reply.records).min_by_key(|one| one.create_revision);
    }
    Ok((first, revision))
}

/// Watches a range of keys, from the revision after `seen` on.
///
/// # Errors
/// The member refuses the request.
pub fn follow(door: &EtcdDoor, client: &EtcdCaller, range: KeyRange, seen: Revision) -> Result<Feed, Status> {
    let spec = WatchSpec::of(Keyspace::Kv, range, seen.next());
    Feed::open(door.handle(), client.caller().clone(), spec)
        .map_err(|refusal| errors::refusal_to_status(&refusal))
}

async fn page(
    door: &EtcdDoor,
    client: &EtcdCaller,
    query: RangeQuery,
) -> Result<(RangeReply, Revision), Status> {
    match door.read(client, Query::Range(query), Consistency::Linearizable).await? {
        MemberReply::Answer { answer: QueryReply::Range(reply), revision, .. } => Ok((reply, revision)),
        other => Err(errors::unexpected(&other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &Bytes, created: u64) -> KeyValue {
        KeyValue {
            key: key.clone(),
            value: Bytes::new(),
            create_revision: Revision(created),
            mod_revision: Revision(created + 100),
            version: 1,
            owner: SessionId(1),
        }
    }

    #[test]
    fn keys_are_etcds() {
        assert_eq!(key(b"lock", 0x694d_71d7_9c3a), "lock/694d71d79c3a");
        let end = Some(Bytes::from_static(b"lock0"));
        assert_eq!(candidates(b"lock"), KeyRange::Span { start: Bytes::from_static(b"lock/"), end });
    }

    #[test]
    fn a_candidate_that_is_alone_need_not_wait() {
        let [a, b] = [1, 2].map(|lease| key(b"n", lease));
        let created = Revision(9);
        let place = QueuedCandidate { key: b.clone(), created, is_new: true, revision: created };
        assert_eq!(look_ahead(&[record(&b, 9)], &place), Ahead::Nobody);
        assert_eq!(look_ahead(&[record(&a, 12), record(&b, 9)], &place), Ahead::Perhaps);
        assert_eq!(look_ahead(&[record(&a, 7)], &place), Ahead::Lost);
        assert_eq!(look_ahead(&[record(&b, 12)], &place), Ahead::Lost, "another of the same name");
        assert_eq!(look_ahead(&[], &place), Ahead::Lost);
    }
}
