//! Keys of all stored records: their layout, and functions that build and parse them.
//!
//! | space | key after the space's byte | value | digest |
//! | --- | --- | --- | --- |
//! | `k` Kv | the key | record: revisions, version, owner, value | yes |
//! | `h` History | revision u64, sub u32 | event | no |
//! | `v` Versions | the key [escaped](versions_of), revision u64 | sub, see `codec::event::version_record` | no |
//! | `t` Tree | see `tree/layout.rs`: a znode by path | znode | yes |
//! | `c` Children | see `tree/layout.rs`: parent, 0 | number of children and of their changes | yes |
//! | | see `tree/layout.rs`: parent, 0, name | empty | yes |
//! | `i` Idle | see `tree/layout.rs`: container and TTL znodes | empty | yes |
//! | `s` Sessions | session u64 | session | yes |
//! | `a` Attached | session u64, keyspace byte, the key or path | empty | yes |
//! | `o` Locks | see `lock/layout.rs`: locks and elections, by name | lock | yes |
//! | | see `lock/layout.rs`: holders, queues, withheld permits, claims by session | claim, position | yes |
//! | | see `lock/layout.rs`: time in ms u64, ticket u64, name | empty | yes |
//! | `p` Pools | see `pool/layout.rs`: pools, members and shards, by name | record | yes |
//! | | see `pool/layout.rs`: shards by member, deadlines by time | empty | yes |
//! | `d` Dedup | `w`, session u64 | window: acknowledged, highest, end | yes |
//! | | `o`, session u64, page u64 | outcomes of consecutive writes | yes |
//! | | `i`, idempotency key | expiry time, outcome | yes |
//! | | `x`, time in ms u64, `s`, session u64 | empty: this ended session's outcomes expire | yes |
//! | | `x`, time in ms u64, `i`, idempotency key | empty: this key's outcome expires | yes |
//! | `u` Auth | `s` | settings: on or off, auth revision, secret of tokens | yes |
//! | | `u`, name | user: hash of the password, roles | yes |
//! | | `r`, name | role: permissions | yes |
//! | `m` Meta | `c` | the counters | counted apart |
//! | | `d` | recent digests | no |
//! | | `r` | progress of reclaiming | no |
//! | | `f` | configuration of the consensus | yes |
//! | | `i` | cluster id | yes |
//! | | `s` | site record, unless it is the default | yes |
//! | | `a`, member u64, kind byte | empty: this alarm is raised | yes |
//! | | `t` | the last jumps of the wall time | yes |
//! | | `g` | the release that operators are about to return to | yes |
//! | | `e` | progress of the move from etcd | yes |
//! | | `u` | empty: this is an import from etcd, which no cluster has used | yes |
//! | | `n`, member u64 | member | yes |
//! | | `j`, name | invitation of a member of this name | yes |
//! | | `x`, member u64 | empty: this member was removed | yes |
//! | | `l`, `p`, prefix | quota of the keys with this prefix | yes |
//! | | `l`, `u`, name | quota of this user | yes |
//! | | `q`, prefix | last number of `PutSequential` under this prefix | yes |
//!
//! Numbers are big endian, so that byte order is numeric order. Records outside of the digest are either derived (each
//! replica reclaims history and versions at its own pace) or the digests themselves.

use bytes::Bytes;
use oarlock_types::command::KeyRange;
#[cfg(doc)]
use oarlock_types::event::Event;
use oarlock_types::event::Keyspace;
use oarlock_types::ids::{MemberId, Revision, SessionId};
use oarlock_types::quota::QuotaScope;

/// The first key of a span, and the first one beyond it.
pub(crate) type StoredSpan = (Bytes, Bytes);

/// Parts of the stored map. The first byte of a key says to which one it belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Space {
    /// Keys attached to sessions.
    Attached = b'a',
    /// Names of znodes below their parents.
    Children = b'c',
    /// Outcomes of requests, by which repeated requests are recognised.
    Dedup = b'd',
    /// Events by revision.
    History = b'h',
    /// Container and TTL znodes, which the leader removes when they are empty.
    Idle = b'i',
    /// Current records of the key-value store.
    Kv = b'k',
    /// Counters, members and other records of the cluster as a whole.
    Meta = b'm',
    /// Locks, elections, semaphores.
    Locks = b'o',
    /// Shard pools.
    Pools = b'p',
    /// Sessions.
    Sessions = b's',
    /// Znodes.
    Tree = b't',
    /// Users and roles.
    Auth = b'u',
    /// The revisions of each key.
    Versions = b'v',
}

impl Space {
    /// Spaces in the order of their bytes.
    pub const ALL: [Self; 13] = [
        Self::Attached,
        Self::Children,
        Self::Dedup,
        Self::History,
        Self::Idle,
        Self::Kv,
        Self::Meta,
        Self::Locks,
        Self::Pools,
        Self::Sessions,
        Self::Tree,
        Self::Auth,
        Self::Versions,
    ];

    /// The leading byte.
    pub const fn byte(self) -> u8 {
        self as u8
    }

    /// First possible key of the space.
    pub const fn start(self) -> [u8; 1] {
        [self.byte()]
    }

    /// First key beyond the space.
    pub const fn end(self) -> [u8; 1] {
        [self.byte() + 1]
    }

    /// The full key: the space's byte, followed by these parts.
    pub fn key(self, parts: &[&[u8]]) -> Bytes {
        let length = 1 + parts.iter().map(|part| part.len()).sum::<usize>();
        let mut bytes = Vec::with_capacity(length);
        bytes.push(self.byte());
        for part in parts {
            bytes.extend_from_slice(part);
        }
        Bytes::from(bytes)
    }
}

/// Returns true if the record under this full key counts in the digest.
pub fn in_digest(key: &[u8]) -> bool {
    !is_history(key) && key != COUNTERS && key != DIGESTS && key != RECLAIMED
}

/// Returns true if this full key is in `History` or `Versions`. Such records follow from events, each under a new key,
/// and only reclaiming removes them.
pub fn is_history(key: &[u8]) -> bool {
    const HISTORY: u8 = Space::History.byte();
    const VERSIONS: u8 = Space::Versions.byte();
    matches!(key.first(), Some(&HISTORY | &VERSIONS))
}

/// Returns true if a span of full keys reaches into a space.
pub fn overlaps_space(from: &[u8], to: &[u8], space: Space) -> bool {
    from < &space.end()[..] && to > &space.start()[..]
}

/// Key of the counters.
pub const COUNTERS: &[u8] = b"mc";
/// Key of the last jumps of the wall time.
pub(crate) const CLOCK_STEPS: &[u8] = b"mt";
/// Key of the digests at recent indexes.
pub const DIGESTS: &[u8] = b"md";
/// Key of the progress of reclaiming.
pub const RECLAIMED: &[u8] = b"mr";
/// Key of the configuration of the consensus.
pub const CONF_STATE: &[u8] = b"mf";
/// Key of the cluster's id.
pub const CLUSTER_ID: &[u8] = b"mi";
/// Key of the site record.
pub const SITES: &[u8] = b"ms";
/// Key of the progress of the move from etcd.
pub(crate) const ETCD_MOVE: &[u8] = b"me";
/// Key of the mark in the file of an import from etcd.
pub(crate) const UNUSED_IMPORT: &[u8] = b"mu";

/// Full key of a client's key.
pub fn kv(key: &[u8]) -> Bytes {
    Space::Kv.key(&[key])
}

/// First full key of a range of clients' keys, and the first one beyond it.
pub fn kv_span(range: &KeyRange) -> (Bytes, Bytes) {
    match range {
        KeyRange::Key(key) => (kv(key), Space::Kv.key(&[key, &[0]])),
        KeyRange::Span { start, end: Some(end) } => (kv(start), kv(end)),
        KeyRange::Span { start, end: None } => (kv(start), Bytes::copy_from_slice(&Space::Kv.end())),
    }
}

/// Full key of an event.
pub fn history(revision: Revision, sub: u32) -> Bytes {
    Space::History.key(&[&revision.get().to_be_bytes(), &sub.to_be_bytes()])
}

/// Reads revision and position of an event from its full key.
pub fn parse_history(key: &[u8]) -> Option<(Revision, u32)> {
    let (revision, sub) = key.strip_prefix(&Space::History.start())?.split_first_chunk::<8>()?;
    let sub = <[u8; 4]>::try_from(sub).ok()?;
    Some((Revision(u64::from_be_bytes(*revision)), u32::from_be_bytes(sub)))
}

/// Common beginning of the full keys of all versions of a key. Each 0x00 of the key becomes 0x00 0xFF, and 0x00 0x00
/// ends it, so that the versions of two keys never mix and keys keep their order.
pub fn versions_of(key: &[u8]) -> Vec<u8> {
    let zeros = key.iter().filter(|byte| **byte == 0).count();
    // Allocates space for exactly the revision that usually follows: `Bytes` then takes over the allocation without a
    // copy.
    let mut bytes = Vec::with_capacity(key.len() + zeros + 11);
    bytes.push(Space::Versions.byte());
    escape(key, &mut bytes);
    bytes.extend_from_slice(&[0, 0]);
    bytes
}

/// Full key of one version of a key.
pub fn version(key: &[u8], revision: Revision) -> Bytes {
    let mut bytes = versions_of(key);
    bytes.extend_from_slice(&revision.get().to_be_bytes());
    Bytes::from(bytes)
}

/// First full key of the versions of a range, and the first one beyond it.
pub fn versions_span(range: &KeyRange) -> (Vec<u8>, Vec<u8>) {
    match range {
        KeyRange::Key(key) => {
            let mut end = versions_of(key);
            end.extend_from_slice(&[0xff; 9]);
            (versions_of(key), end)
        }
        KeyRange::Span { start, end: Some(end) } => (versions_of(start), versions_of(end)),
        KeyRange::Span { start, end: None } => (versions_of(start), Space::Versions.end().to_vec()),
    }
}

/// Reads the key (unescaped) and the revision of a version from its full key.
pub fn parse_version(key: &[u8]) -> Option<(Vec<u8>, Revision)> {
    let (escaped, revision) = key.strip_prefix(&Space::Versions.start())?.split_last_chunk::<8>()?;
    let escaped = escaped.strip_suffix(&[0, 0])?;
    Some((unescape(escaped)?, Revision(u64::from_be_bytes(*revision))))
}

fn escape(key: &[u8], into: &mut Vec<u8>) {
    // Keys hardly ever contain a zero byte, so whole runs between them are copied at once.
    for (position, run) in key.split(|byte| *byte == 0).enumerate() {
        if position > 0 {
            into.extend_from_slice(&[0, 0xff]);
        }
        into.extend_from_slice(run);
    }
}

fn unescape(escaped: &[u8]) -> Option<Vec<u8>> {
    let mut key = Vec::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(byte) = bytes.next() {
        key.push(*byte);
        if *byte == 0 && bytes.next() != Some(&0xff) {
            return None;
        }
    }
    Some(key)
}

/// Full key of a session.
pub fn session(session: SessionId) -> Bytes {
    Space::Sessions.key(&[&session.get().to_be_bytes()])
}

/// Reads the session from a full key of `Sessions`.
pub fn parse_session(key: &[u8]) -> Option<SessionId> {
    let number = <[u8; 8]>::try_from(key.strip_prefix(&Space::Sessions.start())?).ok()?;
    Some(SessionId(u64::from_be_bytes(number)))
}

const fn keyspace_byte(keyspace: Keyspace) -> u8 {
    match keyspace {
        Keyspace::Kv => b'k',
        Keyspace::Tree => b't',
        Keyspace::Lock => b'o',
        Keyspace::Pool => b'p',
    }
}

/// Full key of a key, znode, lock or pool attached to a session.
pub fn attached(session: SessionId, keyspace: Keyspace, key: &[u8]) -> Bytes {
    Space::Attached.key(&[&session.get().to_be_bytes(), &[keyspace_byte(keyspace)], key])
}

/// First full key of the keys attached to a session in one keyspace, and the first one beyond it.
pub fn attached_span(session: SessionId, keyspace: Keyspace) -> (Bytes, Bytes) {
    let number = session.get().to_be_bytes();
    let byte = keyspace_byte(keyspace);
    (Space::Attached.key(&[&number, &[byte]]), Space::Attached.key(&[&number, &[byte + 1]]))
}

/// First full key of all keys attached to a session, and the first one beyond it.
pub fn attached_to(session: SessionId) -> (Bytes, Bytes) {
    let number = session.get().to_be_bytes();
    (Space::Attached.key(&[&number]), Space::Attached.key(&[&number, &[0xff]]))
}

/// Reads session, keyspace and key from a full key of `Attached`.
pub fn parse_attached(key: &[u8]) -> Option<(SessionId, Keyspace, Bytes)> {
    let (number, rest) = key.strip_prefix(&Space::Attached.start())?.split_first_chunk::<8>()?;
    let (byte, key) = rest.split_first()?;
    let keyspace = Keyspace::ALL.into_iter().find(|keyspace| keyspace_byte(*keyspace) == *byte)?;
    Some((SessionId(u64::from_be_bytes(*number)), keyspace, Bytes::copy_from_slice(key)))
}

/// Reads the name of a pool from a full key of `Attached`; `None` if another keyspace is attached there.
pub fn attached_pool(key: &[u8]) -> Option<&[u8]> {
    let (_, rest) = key.strip_prefix(&Space::Attached.start())?.split_first_chunk::<8>()?;
    rest.strip_prefix(&[keyspace_byte(Keyspace::Pool)])
}

/// Full key of the window of a session's outcomes.
pub fn session_window(session: SessionId) -> Bytes {
    Space::Dedup.key(&[b"w", &session.get().to_be_bytes()])
}

/// Full key of a page of outcomes of a session's writes.
pub fn outcome_page(session: SessionId, page: u64) -> Bytes {
    Space::Dedup.key(&[b"o", &session.get().to_be_bytes(), &page.to_be_bytes()])
}

/// First full key of all outcomes of a session, and the first one beyond it.
pub fn outcome_pages_of(session: SessionId) -> (Bytes, Bytes) {
    let beyond = Space::Dedup.key(&[b"o", &session.get().to_be_bytes(), &[0xff; 9]]);
    (outcome_page(session, 0), beyond)
}

/// Makes an idempotency key distinct for each user, so that a request never counts as a repetition of another user's.
/// While authentication is off, there are no users, and the key stays as it is.
pub fn idempotency_key_of(user: Option<&str>, key: &Bytes) -> Bytes {
    let Some(user) = user else { return key.clone() };
    let length = (user.len() as u64).to_be_bytes();
    [&[0], length.as_slice(), user.as_bytes(), key].concat().into()
}

/// Returns true if some user's [own](idempotency_key_of) idempotency key could be stored under these bytes. Keys that
/// were generated at random never match.
pub fn may_be_key_of_user(key: &[u8]) -> bool {
    let Some((length, rest)) = key.strip_prefix(&[0]).and_then(|rest| rest.split_first_chunk()) else {
        return false;
    };
    u64::from_be_bytes(*length) <= rest.len() as u64
}

/// Full key of the outcome of a request with an idempotency key.
pub fn idempotency_outcome(key: &[u8]) -> Bytes {
    Space::Dedup.key(&[b"i", key])
}

/// The owner of outcomes that expire together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutcomeOwner {
    /// An ended session.
    Session(SessionId),
    /// An idempotency key.
    IdempotencyKey(Bytes),
}

/// Full key of an expiry note, which says that outcomes expire at a time.
pub fn expiry_note(at_ms: u64, what: &OutcomeOwner) -> Bytes {
    let time = at_ms.to_be_bytes();
    match what {
        OutcomeOwner::Session(session) => {
            Space::Dedup.key(&[b"x", &time, b"s", &session.get().to_be_bytes()])
        }
        OutcomeOwner::IdempotencyKey(key) => Space::Dedup.key(&[b"x", &time, b"i", key]),
    }
}

/// Start of a scan over all expiry notes of this time and later.
pub fn expiry_notes_from(at_ms: u64) -> Bytes {
    Space::Dedup.key(&[b"x", &at_ms.to_be_bytes()])
}

/// First full key of the expiry notes, and the first one beyond them.
pub const EXPIRY_SPAN: (&[u8], &[u8]) = (b"dx", b"dy");

/// Reads time and owner from the full key of an expiry note.
pub fn parse_expiry_note(key: &[u8]) -> Option<(u64, OutcomeOwner)> {
    let (time, rest) = key.strip_prefix(EXPIRY_SPAN.0)?.split_first_chunk::<8>()?;
    let what = match rest.split_first()? {
        (b's', number) => {
            OutcomeOwner::Session(SessionId(u64::from_be_bytes(<[u8; 8]>::try_from(number).ok()?)))
        }
        (b'i', key) => OutcomeOwner::IdempotencyKey(Bytes::copy_from_slice(key)),
        _ => return None,
    };
    Some((u64::from_be_bytes(*time), what))
}

/// Full key of a member.
pub fn member(node: MemberId) -> Bytes {
    Space::Meta.key(&[b"n", &node.get().to_be_bytes()])
}

/// First full key of the members, and the first one beyond them.
pub const MEMBER_SPAN: (&[u8], &[u8]) = (b"mn", b"mo");

/// Full key of the invitation of a member.
pub fn invitation(name: &str) -> Bytes {
    Space::Meta.key(&[b"j", name.as_bytes()])
}

/// First full key of the invitations, and the first one beyond them.
pub const INVITATION_SPAN: (&[u8], &[u8]) = (b"mj", b"mk");

/// Full key of the mark that a member was removed, so that its id is never used again.
pub fn removed_member(node: MemberId) -> Bytes {
    Space::Meta.key(&[b"x", &node.get().to_be_bytes()])
}

/// First full key of these marks, and the first one beyond them.
pub const REMOVED_MEMBER_SPAN: (&[u8], &[u8]) = (b"mx", b"my");

/// Key of the settings of authentication.
pub const AUTH_SETTINGS: &[u8] = b"us";

/// Full key of a user.
pub fn user(name: &str) -> Bytes {
    Space::Auth.key(&[b"u", name.as_bytes()])
}

/// First full key of the users, and the first one beyond them. The first one is the common beginning of all of them.
pub const USER_SPAN: (&[u8], &[u8]) = (b"uu", b"uv");

/// Full key of a role.
pub fn role(name: &str) -> Bytes {
    Space::Auth.key(&[b"r", name.as_bytes()])
}

/// First full key of the roles, and the first one beyond them. The first one is the common beginning of all of them.
pub const ROLE_SPAN: (&[u8], &[u8]) = (b"ur", b"us");

/// Full key of a raised alarm.
pub fn alarm(node: MemberId, kind: u8) -> Bytes {
    Space::Meta.key(&[b"a", &node.get().to_be_bytes(), &[kind]])
}

/// First full key of the alarms, and the first one beyond them.
pub const ALARM_SPAN: (&[u8], &[u8]) = (b"ma", b"mb");

/// Reads member and kind from the full key of an alarm.
pub fn parse_alarm(key: &[u8]) -> Option<(MemberId, u8)> {
    let (node, kind) = key.strip_prefix(b"ma")?.split_first_chunk()?;
    let [kind] = kind else { return None };
    Some((MemberId(u64::from_be_bytes(*node)), *kind))
}

/// Key of the release that operators are about to return to.
pub const DOWNGRADE: &[u8] = b"mg";

/// Full key of a quota.
pub fn quota(of: &QuotaScope) -> Bytes {
    match of {
        QuotaScope::Prefix(prefix) => Space::Meta.key(&[b"lp", prefix]),
        QuotaScope::User(user) => Space::Meta.key(&[b"lu", user.as_bytes()]),
        QuotaScope::Znodes(path) => Space::Meta.key(&[b"lz", path]),
    }
}

/// First full key of the quotas, and the first one beyond them.
pub const QUOTA_SPAN: (&[u8], &[u8]) = (b"ml", b"mm");

/// Reads the scope of a quota from its full key.
pub fn parse_quota(key: &[u8]) -> Option<QuotaScope> {
    match key.strip_prefix(QUOTA_SPAN.0)?.split_first()? {
        (b'p', prefix) => Some(QuotaScope::Prefix(Bytes::copy_from_slice(prefix))),
        (b'u', user) => Some(QuotaScope::User(String::from_utf8(user.to_vec()).ok()?)),
        (b'z', path) => Some(QuotaScope::Znodes(Bytes::copy_from_slice(path))),
        _ => None,
    }
}

/// Full key of the counter of sequential keys under a prefix.
pub fn sequence(prefix: &[u8]) -> Bytes {
    Space::Meta.key(&[b"q", prefix])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the keys with fixed bytes. These are on disk and in snapshots, so a change here is a change of the
    /// format.
    #[test]
    fn layouts_are_pinned() {
        let session = SessionId(0x0102);
        assert_eq!(kv(b"key"), b"kkey".as_slice());
        let event = history(Revision(0x0102), 3);
        assert_eq!(event, b"h\0\0\0\0\0\0\x01\x02\0\0\0\x03".as_slice());
        let one = version(b"a\0b", Revision(0x0102));
        assert_eq!(one, b"va\0\xffb\0\0\0\0\0\0\0\0\x01\x02".as_slice());
        assert_eq!(super::session(session), b"s\0\0\0\0\0\0\x01\x02".as_slice());
        let key = attached(session, Keyspace::Kv, b"key");
        assert_eq!(key, b"a\0\0\0\0\0\0\x01\x02kkey".as_slice());
        let node = attached(session, Keyspace::Tree, b"/n");
        assert_eq!(node, b"a\0\0\0\0\0\0\x01\x02t/n".as_slice());
        let lock = attached(session, Keyspace::Lock, b"l");
        assert_eq!(lock, b"a\0\0\0\0\0\0\x01\x02ol".as_slice());
        let pool = attached(session, Keyspace::Pool, b"p");
        assert_eq!(pool, b"a\0\0\0\0\0\0\x01\x02pp".as_slice());
        assert_eq!(session_window(session), b"dw\0\0\0\0\0\0\x01\x02".as_slice());
        let write = outcome_page(session, 3);
        assert_eq!(write, b"do\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03".as_slice());
        assert_eq!(idempotency_outcome(b"name"), b"diname".as_slice());
        let note = expiry_note(1, &OutcomeOwner::Session(session));
        assert_eq!(note, b"dx\0\0\0\0\0\0\0\x01s\0\0\0\0\0\0\x01\x02".as_slice());
        let note = expiry_note(1, &OutcomeOwner::IdempotencyKey(Bytes::from_static(b"name")));
        assert_eq!(note, b"dx\0\0\0\0\0\0\0\x01iname".as_slice());
        assert_eq!(member(MemberId(1)), b"mn\0\0\0\0\0\0\0\x01".as_slice());
        assert_eq!(removed_member(MemberId(1)), b"mx\0\0\0\0\0\0\0\x01".as_slice());
        assert_eq!(sequence(b"p"), b"mqp".as_slice());
        let (prefix, of_user) =
            (QuotaScope::Prefix(Bytes::from_static(b"a/")), QuotaScope::User("n".to_owned()));
        assert_eq!(quota(&prefix), b"mlpa/".as_slice());
        assert_eq!(quota(&of_user), b"mlun".as_slice());
        let znodes = QuotaScope::Znodes(Bytes::from_static(b"/a"));
        assert_eq!(quota(&znodes), b"mlz/a".as_slice());
        assert!([prefix, of_user, znodes].into_iter().all(|of| parse_quota(&quota(&of)) == Some(of)));
        assert_eq!(invitation("n"), b"mjn".as_slice());
        assert_eq!(user("n"), b"uun".as_slice());
        assert_eq!(role("n"), b"urn".as_slice());
        assert!(user("n").starts_with(USER_SPAN.0) && role("n").starts_with(ROLE_SPAN.0));
    }

    #[test]
    fn spaces_are_in_order_and_apart() {
        assert!(Space::ALL.windows(2).all(|pair| pair[0].byte() < pair[1].byte()));
    }

    #[test]
    fn what_is_derived_stays_out_of_the_digest() {
        let outside = [history(Revision(1), 0), version(b"k", Revision(1))];
        assert!(outside.iter().all(|key| !in_digest(key)));
        assert!([COUNTERS, DIGESTS, RECLAIMED].iter().all(|key| !in_digest(key)));
        assert!([CONF_STATE, CLUSTER_ID, SITES, b"kkey".as_slice()].iter().all(|key| in_digest(key)));
        assert!(in_digest(&sequence(b"")));
    }

    #[test]
    fn versions_keep_the_order_of_keys_and_then_of_revisions() {
        let keys: [&[u8]; 8] = [b"", b"\0", b"\0\0", b"\0\xff", b"\x01", b"a", b"a\0", b"ab"];
        let revisions = [Revision(1), Revision(0x00ff), Revision(u64::MAX)];
        let mut all = Vec::new();
        for key in keys {
            for revision in revisions {
                let full = version(key, revision);
                assert_eq!(parse_version(&full), Some((key.to_vec(), revision)));
                all.push(full);
            }
        }
        assert!(all.is_sorted());
        let (from, to) = versions_span(&KeyRange::Key(Bytes::from_static(b"a")));
        let within = all.iter().filter(|key| **key >= from && **key < to).count();
        assert_eq!(within, revisions.len());
    }

    #[test]
    fn what_is_built_is_parsed() {
        let session = SessionId(7);
        assert_eq!(parse_history(&history(Revision(5), 6)), Some((Revision(5), 6)));
        assert_eq!(parse_session(&super::session(session)), Some(session));
        let key = Bytes::from_static(b"key");
        for keyspace in [Keyspace::Kv, Keyspace::Tree, Keyspace::Lock, Keyspace::Pool] {
            let full = attached(session, keyspace, &key);
            assert_eq!(parse_attached(&full), Some((session, keyspace, key.clone())));
        }
        assert!(
            may_be_key_of_user(&idempotency_key_of(Some("u"), &key))
                && !may_be_key_of_user(&idempotency_key_of(None, &key))
        );
        for what in [OutcomeOwner::Session(session), OutcomeOwner::IdempotencyKey(key)] {
            assert_eq!(parse_expiry_note(&expiry_note(9, &what)), Some((9, what)));
        }
        for garbage in [b"".as_slice(), b"h", b"s\0", b"a\0\0\0\0\0\0\0\0x", b"dx", b"v\0\0"] {
            assert_eq!(parse_history(garbage), None);
            assert_eq!(parse_session(garbage), None);
            assert_eq!(parse_attached(garbage), None);
            assert_eq!(parse_expiry_note(garbage), None);
            assert_eq!(parse_version(garbage), None);
        }
    }
}
