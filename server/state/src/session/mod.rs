//! Sessions as replicated state: their records, and the end of everything attached to them.
//!
//! The leader keeps the deadlines, outside of the state. It learns of sessions from [`SessionChange`] and proposes
//! their expiry, which is rejected if a session was touched since.

use crate::codec::outcome::NotStored;
use crate::codec::{Codec, RecordReader, RecordWriter, damaged, impl_codec};
use crate::entry::attachments::{all_attached, attached_page};
use crate::entry::overlay::EntryOverlay;
use crate::keys::{self, Space};
use crate::kv;
use crate::lock;
use crate::pool;
use crate::tree;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{OpenSession, QueryReply, Rejection, ReplyBody, SessionInfo};
use oarlock_types::event::{Cause, Keyspace, SessionChange};
use oarlock_types::ids::{Index, SessionId};
use oarlock_types::level::Gate;
use oarlock_types::limits::{
    self, PRINCIPAL_BYTES_MAX, SESSION_TIMEOUT_MS_MAX, SESSION_TIMEOUT_MS_MIN, SESSIONS_PER_ENTRY_MAX,
    SITES_MAX,
};
use oarlock_types::site::SiteRecord;
use oarlock_types::tree::SessionOrigin;
use std::ops::ControlFlow;

pub(crate) mod exactly_once;
pub(crate) mod idempotent_outcome;
pub(crate) mod outcome;
pub(crate) mod outcome_page;
#[cfg(test)]
mod pinned;
pub(crate) mod window_cache;
pub(crate) mod zookeeper;

const FORMAT: u8 = 1;
/// Format of a session that was opened or touched at a log time. That time and `is_lease` follow the other fields.
const FORMAT_WITH_LOG_TIME: u8 = 2;
/// Format of a ZooKeeper session. The number of its last write follows the fields of the format before.
const FORMAT_OF_ZOOKEEPER: u8 = 3;
/// Format of a ZooKeeper session with its origin, which comes last.
const FORMAT_WITH_ORIGIN: u8 = 4;
/// Ids fit into a signed 64-bit number, the type that clients of etcd and ZooKeeper use.
const ID_MAX: u64 = i64::MAX as u64;
/// An assigned id is the stamp, followed by this many bits of a counter.
const COUNTER_BITS: u32 = 20;
/// Highest stamp in an id (in the year 2109). Later stamps count as this one, so that ids never run out.
const STAMP_MAX_MS: u64 = (1 << 42) - 1;
const _: () = assert!(STAMP_MAX_MS << COUNTER_BITS < ID_MAX / 2 + 1);

/// The stored record of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SessionRecord {
    pub(crate) secret: [u8; 16],
    pub(crate) timeout_ms: u64,
    pub(crate) last_touch: Index,
    pub(crate) opened_ms: u64,
    pub(crate) principal: String,
    /// Log time of the last touch, or of the opening.
    pub(crate) touched_ms: Option<u64>,
    pub(crate) is_lease: bool,
    /// Number of the last write of a ZooKeeper session; `None` for other sessions.
    pub(crate) zookeeper_sequence: Option<u64>,
    /// Last connection of a ZooKeeper session.
    pub(crate) origin: Option<SessionOrigin>,
}

impl SessionRecord {
    pub(crate) fn encode(&self) -> Bytes {
        let capacity =
            self.principal.len() + self.origin.as_ref().map_or(0, SessionOrigin::content_bytes) + 48;
        let Some(touched_ms) = self.touched_ms else { return self.to_record(FORMAT, capacity) };
        let format = match (self.zookeeper_sequence, &self.origin) {
            (None, _) => FORMAT_WITH_LOG_TIME,
            (Some(_), None) => FORMAT_OF_ZOOKEEPER,
            (Some(_), Some(_)) => FORMAT_WITH_ORIGIN,
        };
        let mut writer = RecordWriter::new(format, capacity);
        self.write(&mut writer);
        writer.number(touched_ms);
        writer.flag(self.is_lease);
        if let Some(sequence) = self.zookeeper_sequence {
            writer.number(sequence);
            if let Some(origin) = &self.origin {
                origin.write(&mut writer);
            }
        }
        writer.finish()
    }

    pub(crate) fn decode(record: &Bytes) -> Self {
        let Some(&format @ FORMAT_WITH_LOG_TIME..=FORMAT_WITH_ORIGIN) = record.first() else {
            return Self::of_record("session", FORMAT, record);
        };
        let mut reader = RecordReader::new("session", format, record);
        let older_fields = Self::read(&mut reader);
        let session = Self {
            touched_ms: Some(reader.number()),
            is_lease: reader.flag(),
            zookeeper_sequence: (format >= FORMAT_OF_ZOOKEEPER).then(|| reader.number()),
            origin: (format == FORMAT_WITH_ORIGIN).then(|| SessionOrigin::read(&mut reader)),
            ..older_fields
        };
        reader.end();
        session
    }
}

impl_codec! { struct SessionRecord {
    secret, timeout_ms, last_touch, opened_ms, principal, touched_ms as NotStored, is_lease as NotStored,
    zookeeper_sequence as NotStored, origin as NotStored,
} }
impl_codec! { struct SessionOrigin { address, member } }

fn get(view: &dyn View, session: SessionId) -> Option<SessionRecord> {
    view.get(&keys::session(session)).map(|record| SessionRecord::decode(&record))
}

/// The user who owns the session; `None` if there is no such session.
pub(crate) fn principal(view: &dyn View, session: SessionId) -> Option<String> {
    get(view, session).map(|record| record.principal)
}

/// Opens a session. While authentication is on, `owner` owns it.
pub(crate) fn open(
    overlay: &mut EntryOverlay<'_>,
    sites: &SiteRecord,
    open: &OpenSession,
    owner: Option<&str>,
) -> Result<ReplyBody, Rejection> {
    let principal = owner.unwrap_or(&open.principal);
    limits::check_limit("bytes of the principal's name", principal.len(), PRINCIPAL_BYTES_MAX)?;
    let session =
        if open.id == SessionId(0) { next_id(overlay, sites) } else { requested_id(overlay, open.id)? };
    let timeout_ms = open.timeout_ms.clamp(SESSION_TIMEOUT_MS_MIN, SESSION_TIMEOUT_MS_MAX);
    let record = SessionRecord {
        secret: open.secret,
        timeout_ms,
        last_touch: overlay.counters.applied,
        opened_ms: overlay.wall_ms(),
        principal: principal.to_owned(),
        touched_ms: touch_time(overlay),
        is_lease: open.is_lease && overlay.counters.level.allows(Gate::Leases),
        zookeeper_sequence: None,
        origin: None,
    };
    overlay.put(keys::session(session), record.encode());
    let SessionRecord { last_touch, principal, .. } = record;
    overlay.session_changed(SessionChange::Opened { session, timeout_ms, last_touch, principal });
    Ok(ReplyBody::SessionOpened { session, timeout_ms })
}

fn touch_time(overlay: &EntryOverlay<'_>) -> Option<u64> {
    overlay.counters.level.allows(Gate::LogTime).then(|| overlay.log_ms())
}

fn requested_id(overlay: &mut EntryOverlay<'_>, id: SessionId) -> Result<SessionId, Rejection> {
    if id.get() > ID_MAX {
        return Err(Rejection::TooLarge { what: "session id", size: id.get(), limit: ID_MAX });
    }
    if overlay.session_exists(id) {
        return Err(Rejection::SessionExists { session: id });
    }
    // Outcomes of an earlier session with this id may still be stored; they do not belong to this one.
    exactly_once::forget_session(overlay, id);
    Ok(id)
}

/// Returns an id that was never assigned before. Ids grow with the wall time, so that a cluster restored from an old copy
/// does not assign ids again that the original assigned after the copy.
///
/// With several sites, the lowest four bits name the leading one: two timelines may run in the same millisecond, and a
/// lease has no secret that would keep its owner from using another's.
fn next_id(overlay: &mut EntryOverlay<'_>, sites: &SiteRecord) -> SessionId {
    let stamp = overlay.wall_ms().min(STAMP_MAX_MS);
    let mut id = overlay.counters.next_session.max(stamp << COUNTER_BITS).max(1);
    let is_of_other_site =
        |id: u64| sites.has_several_sites() && id % SITES_MAX as u64 != u64::from(sites.leading.0);
    // Also skips ids that clients have chosen themselves.
    while is_of_other_site(id)
        || overlay.session_exists(SessionId(id))
        || exactly_once::is_remembered(overlay, SessionId(id))
    {
        id += 1;
    }
    overlay.counters.next_session = id + 1;
    SessionId(id)
}

/// Closes a session at its owner's request.
pub(crate) fn close(overlay: &mut EntryOverlay<'_>, session: SessionId) -> Result<ReplyBody, Rejection> {
    if !overlay.session_exists(session) {
        return Err(Rejection::SessionNotFound { session });
    }
    end(overlay, session, Cause::Closed);
    Ok(ReplyBody::Done)
}

/// Records that the clients of these sessions are alive. Unknown sessions are skipped.
pub(crate) fn touch(overlay: &mut EntryOverlay<'_>, sessions: &[SessionId]) -> Result<ReplyBody, Rejection> {
    limits::check_limit("number of sessions", sessions.len(), SESSIONS_PER_ENTRY_MAX)?;
    for session in sessions {
        let key = keys::session(*session);
        let Some(stored) = overlay.get(&key) else {
            continue;
        };
        let mut record = SessionRecord::decode(&stored);
        record.last_touch = overlay.counters.applied;
        record.touched_ms = touch_time(overlay);
        overlay.replace(key, Some(stored), Some(record.encode()));
        let change = SessionChange::Touched { session: *session, last_touch: record.last_touch };
        overlay.session_changed(change);
    }
    Ok(ReplyBody::Done)
}

/// Ends the sessions that were not touched since the leader saw their deadlines pass. Each ends in a revision of its
/// own, like a lease that etcd revokes.
pub(crate) fn expire(
    overlay: &mut EntryOverlay<'_>,
    sessions: &[(SessionId, Index)],
) -> Result<ReplyBody, Rejection> {
    limits::check_limit("number of sessions", sessions.len(), SESSIONS_PER_ENTRY_MAX)?;
    let mut ended = Vec::new();
    for (session, last_touch) in sessions {
        if get(overlay, *session).is_some_and(|record| record.last_touch == *last_touch) {
            end(overlay, *session, Cause::Expired);
            ended.push(*session);
        }
    }
    Ok(ReplyBody::Expired { ended })
}

/// Returns the longest timeout of a session that holds a lock, waits for one, or is in a pool; zero if there is none.
/// Waiters count because they may have been granted their lock in entries that a failover loses. All of ZooKeeper's
/// sessions count, because any znode may be a lock.
pub(crate) fn longest_hold_ms(view: &dyn View) -> u64 {
    let mut sessions = lock::sessions_with_claims(view);
    sessions.extend(pool::sessions_of_members(view));
    sessions.extend(zookeeper::ids(view));
    sessions.into_iter().map(|session| timeout_ms(view, session)).max().unwrap_or(0)
}

/// Returns the timeout of a session; zero if it has ended.
pub(crate) fn timeout_ms(view: &dyn View, session: SessionId) -> u64 {
    get(view, session).map_or(0, |record| record.timeout_ms)
}

/// Returns the ids of all sessions, in order.
pub(crate) fn ids(view: &dyn View) -> Vec<SessionId> {
    let mut ids = Vec::new();
    visit_all(view, |id, _| ids.push(id));
    ids
}

/// Visits all sessions, in order.
pub(crate) fn visit_all(view: &dyn View, mut visit: impl FnMut(SessionId, SessionRecord)) {
    view.scan(&Space::Sessions.start(), &Space::Sessions.end(), false, &mut |key, record| {
        let id = keys::parse_session(key).unwrap_or_else(|| damaged("session", "its key is too short"));
        visit(id, SessionRecord::decode(record));
        ControlFlow::Continue(())
    });
}

/// Returns true for a lease that has nothing but keys. Such a key has no owner that would write it again.
pub(crate) fn survives_restore(view: &dyn View, session: SessionId) -> bool {
    let [_keys, paths, objects, pools] = all_attached(view, session);
    get(view, session).is_some_and(|record| record.is_lease)
        && [paths, objects, pools].iter().all(Vec::is_empty)
}

/// Counts the keys that a restore removes with their sessions.
pub(crate) fn count_keys_lost_in_restore(view: &dyn View) -> u64 {
    let ending = ids(view).into_iter().filter(|session| !survives_restore(view, *session));
    ending.map(|session| all_attached(view, session)[0].len() as u64).sum()
}

/// Removes a session and everything attached to it, in one revision, in key order.
pub(crate) fn end(overlay: &mut EntryOverlay<'_>, session: SessionId, cause: Cause) {
    overlay.open_transaction(cause, session);
    // Most sessions have few attachments or none, and reading costs more than removing, so all keyspaces are read in
    // one scan.
    let [keys, paths, objects, pools] = all_attached(overlay, session);
    let principal = principal(overlay, session).unwrap_or_default();
    overlay.note_session_owner(&principal);
    overlay.reserve(2 * keys.len() + 4 * paths.len(), keys.len() + 2 * paths.len());
    let keys = crate::planted_bugs::attached(keys);
    overlay.with_read_ahead(keys.len() + paths.len() + objects.len(), |overlay| {
        for key in keys {
            kv::remove_attached(overlay, session, &key);
        }
        for path in crate::planted_bugs::ephemeral_znodes(paths) {
            tree::remove_ephemeral(overlay, &path);
        }
        lock::end_session(overlay, session, &objects, cause);
    });
    pool::end_session(overlay, session, &pools, cause);
    overlay.delete(keys::session(session));
    exactly_once::session_ended(overlay, session, principal);
    overlay.session_changed(SessionChange::Ended { session, cause });
}

fn info(view: &dyn View, session: SessionId, record: SessionRecord) -> SessionInfo {
    let (acked_up_to, last_sequence) = exactly_once::progress(view, session);
    SessionInfo {
        session,
        timeout_ms: record.timeout_ms,
        last_touch: record.last_touch,
        touched_ms: record.touched_ms,
        is_lease: record.is_lease,
        is_zookeeper: record.zookeeper_sequence.is_some(),
        origin: record.origin,
        principal: record.principal,
        secret: record.secret,
        opened_ms: record.opened_ms,
        acked_up_to,
        last_sequence: record.zookeeper_sequence.unwrap_or(last_sequence),
        attached: Vec::new(),
        has_more_attached: false,
    }
}

/// Describes one session, on request with the page of attached keys that follows `after`.
pub(crate) fn query(
    view: &dyn View,
    session: SessionId,
    want_attached: bool,
    after: Option<&(Keyspace, Bytes)>,
) -> Result<QueryReply, Rejection> {
    let record = get(view, session).ok_or(Rejection::SessionNotFound { session })?;
    let mut info = info(view, session, record);
    if want_attached {
        (info.attached, info.has_more_attached) = attached_page(view, session, after);
    }
    Ok(QueryReply::Session(info))
}

/// Returns the next session ids after `after`, at most `limit` of them.
pub(crate) fn ids_after(view: &dyn View, after: SessionId, limit: u64) -> Vec<SessionId> {
    page(view, after, limit).0.into_iter().map(|(session, _)| session).collect()
}

/// Lists the sessions after an id.
pub(crate) fn list(view: &dyn View, after: SessionId, limit: u64) -> QueryReply {
    let (found, more) = page(view, after, limit);
    let sessions = found.into_iter().map(|(session, record)| info(view, session, record)).collect();
    QueryReply::Sessions { sessions, more }
}

/// Returns the records of at most `limit` sessions after an id, and true if there are more.
fn page(view: &dyn View, after: SessionId, limit: u64) -> (Vec<(SessionId, SessionRecord)>, bool) {
    let Some(first) = after.get().checked_add(1) else {
        return (Vec::new(), false);
    };
    let mut found = Vec::new();
    let mut more = false;
    let from = keys::session(SessionId(first));
    view.scan(&from, &Space::Sessions.end(), false, &mut |key, record| {
        if found.len() as u64 >= limit {
            more = true;
            return ControlFlow::Break(());
        }
        let session = keys::parse_session(key).unwrap_or_else(|| damaged("session", "its key is too short"));
        found.push((session, SessionRecord::decode(record)));
        ControlFlow::Continue(())
    });
    (found, more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_pinned() {
        let record = SessionRecord {
            secret: *b"0123456789abcdef",
            timeout_ms: 1,
            last_touch: Index(2),
            opened_ms: 3,
            principal: "p".to_owned(),
            touched_ms: None,
            is_lease: false,
            zookeeper_sequence: None,
            origin: None,
        };
        assert_eq!(record.encode(), b"\x010123456789abcdef\x01\x02\x03\x01p".as_slice());
        assert_eq!(SessionRecord::decode(&record.encode()), record);
        let lease = SessionRecord { touched_ms: Some(4), is_lease: true, ..record };
        assert_eq!(lease.encode(), b"\x020123456789abcdef\x01\x02\x03\x01p\x04\x01".as_slice());
        assert_eq!(SessionRecord::decode(&lease.encode()), lease);
        let zookeeper = SessionRecord { is_lease: false, zookeeper_sequence: Some(5), ..lease };
        assert_eq!(zookeeper.encode(), b"\x030123456789abcdef\x01\x02\x03\x01p\x04\0\x05".as_slice());
        assert_eq!(SessionRecord::decode(&zookeeper.encode()), zookeeper);
        let origin = Some(SessionOrigin { address: "a".to_owned(), member: "m".to_owned() });
        let located = SessionRecord { origin, ..zookeeper };
        assert_eq!(located.encode(), b"\x040123456789abcdef\x01\x02\x03\x01p\x04\0\x05\x01a\x01m".as_slice());
        assert_eq!(SessionRecord::decode(&located.encode()), located);
    }
}
