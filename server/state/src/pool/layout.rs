//! The keys of the records of pools. Names contain no zero byte, so a zero byte ends them.
//!
//! | key after the space's byte | value |
//! | --- | --- |
//! | `n`, pool | [`PoolRecord`](super::records::PoolRecord): policy and counts |
//! | `m`, pool, 0x00, instance | [`PoolMemberRecord`](super::records::PoolMemberRecord) |
//! | `s`, pool, 0x00, shard | [`ShardRecord`](super::records::ShardRecord) |
//! | `i`, pool, 0x00, instance, 0x00, [`ShardRole`], shard | empty: the instance has this role for the shard |
//! | `c`, pool, 0x00, session u64, instance | empty: the member joined under this session |
//! | `d`, time in ms u64, pool, 0x00, [`DueKind`], name | empty: a deadline at that time |
//!
//! So a change of one shard rewrites only its record and the pool's counts, and the shards of an instance are found
//! without reading all others.

use crate::codec::damaged;
use crate::keys::{Space, StoredSpan};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::KeyRange;
use oarlock_types::ids::SessionId;
use std::ops::ControlFlow;

const END: &[u8] = &[0];
/// First byte after all keys that belong to a name.
const BEYOND: &[u8] = &[1];
/// Span of all pools.
pub(crate) const POOL_SPAN: (&[u8], &[u8]) = (b"pn", b"po");

/// The role of an instance for a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum ShardRole {
    /// Owner of the primary.
    Primary = b'p',
    /// Keeper of a copy.
    Secondary = b's',
    /// Target of the primary's move.
    Target = b't',
    /// Former owner of the primary, which is withheld.
    Former = b'w',
}

/// The kinds of deadlines, in the order in which those of the same time are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum DueKind {
    /// The end of the time for which a primary is withheld.
    Withheld = 0,
    /// The latest time at which a target should be ready.
    Target = 1,
    /// The time at which an absent member is removed.
    Away = 2,
    /// The end of a pause.
    Pause = 3,
}

/// A deadline of a pool, a shard or a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DueNote {
    pub(super) at_ms: u64,
    pub(super) pool: Bytes,
    pub(super) kind: DueKind,
    /// The shard or the instance; empty for a pause.
    pub(super) name: Bytes,
}

/// Key of a pool.
pub(super) fn pool(name: &[u8]) -> Bytes {
    Space::Pools.key(&[b"n", name])
}

/// Span of the pools with a prefix whose names follow `after`.
pub(super) fn pools(prefix: &[u8], after: &[u8]) -> StoredSpan {
    let beyond = match KeyRange::prefix(prefix) {
        KeyRange::Span { end: Some(end), .. } => pool(&end),
        KeyRange::Span { end: None, .. } | KeyRange::Key(_) => Space::Pools.key(&[b"o"]),
    };
    let from = if after >= prefix { Space::Pools.key(&[b"n", after, END]) } else { pool(prefix) };
    (from, beyond)
}

/// Reads the name from a full key of [`pool`].
pub(super) fn parse_pool(key: &[u8]) -> Option<Bytes> {
    key.strip_prefix(b"pn").map(Bytes::copy_from_slice)
}

/// Key of a member.
pub(super) fn member(pool: &[u8], instance: &[u8]) -> Bytes {
    Space::Pools.key(&[b"m", pool, END, instance])
}

/// Span of the members of a pool.
pub(super) fn members(pool: &[u8]) -> StoredSpan {
    (member(pool, b""), Space::Pools.key(&[b"m", pool, BEYOND]))
}

/// Key of a shard.
pub(super) fn shard(pool: &[u8], shard: &[u8]) -> Bytes {
    Space::Pools.key(&[b"s", pool, END, shard])
}

/// Span of the shards of all pools.
pub(crate) const SHARD_SPAN: (&[u8], &[u8]) = (b"ps", b"pt");

/// Span of the shards of a pool.
pub(crate) fn shards(pool: &[u8]) -> StoredSpan {
    (shard(pool, b""), Space::Pools.key(&[b"s", pool, BEYOND]))
}

/// Reads the pool, and the instance or shard, from a full key of [`member`] or [`shard`].
pub(super) fn parse_member_or_shard(key: &[u8]) -> Option<(Bytes, Bytes)> {
    split(key.get(2..)?)
}

/// Key of the role of an instance for a shard.
pub(super) fn role_key(pool: &[u8], instance: &[u8], role: ShardRole, shard: &[u8]) -> Bytes {
    Space::Pools.key(&[b"i", pool, END, instance, END, &[role as u8], shard])
}

/// Span of the shards for which an instance has a role.
pub(super) fn role_keys(pool: &[u8], instance: &[u8], role: ShardRole) -> StoredSpan {
    let beyond = Space::Pools.key(&[b"i", pool, END, instance, END, &[role as u8 + 1]]);
    (role_key(pool, instance, role, b""), beyond)
}

/// Span of all roles of an instance.
pub(crate) fn all_role_keys(pool: &[u8], instance: &[u8]) -> StoredSpan {
    let key = |end: &[u8]| Space::Pools.key(&[b"i", pool, END, instance, end]);
    (key(END), key(BEYOND))
}

/// Span of the roles of all instances of a pool.
pub(super) fn role_keys_of_pool(pool: &[u8]) -> StoredSpan {
    (Space::Pools.key(&[b"i", pool, END]), Space::Pools.key(&[b"i", pool, BEYOND]))
}

/// Reads pool, instance, role and shard from a full key of [`role_key`].
pub(super) fn parse_role_key(key: &[u8]) -> Option<(Bytes, Bytes, ShardRole, Bytes)> {
    let (pool, rest) = split(key.strip_prefix(b"pi")?)?;
    let (instance, rest) = split(&rest)?;
    let (role, shard) = rest.split_first()?;
    let role = [ShardRole::Primary, ShardRole::Secondary, ShardRole::Target, ShardRole::Former]
        .into_iter()
        .find(|one| *one as u8 == *role)?;
    Some((pool, instance, role, Bytes::copy_from_slice(shard)))
}

/// Key of a member that joined under a session.
pub(super) fn member_of_session(pool: &[u8], session: SessionId, instance: &[u8]) -> Bytes {
    Space::Pools.key(&[b"c", pool, END, &session.get().to_be_bytes(), instance])
}

/// Span of all keys of [`member_of_session`].
pub(super) const MEMBER_OF_SESSION_SPAN: (&[u8], &[u8]) = (b"pc", b"pd");

/// Span of the members of a pool that joined under a session.
pub(super) fn members_of_session(pool: &[u8], session: SessionId) -> StoredSpan {
    let beyond = match session.get().checked_add(1) {
        Some(next) => member_of_session(pool, SessionId(next), b""),
        None => Space::Pools.key(&[b"c", pool, BEYOND]),
    };
    (member_of_session(pool, session, b""), beyond)
}

/// Reads pool, session and instance from a full key of [`member_of_session`].
pub(super) fn parse_member_of_session(key: &[u8]) -> Option<(Bytes, SessionId, Bytes)> {
    let rest = key.strip_prefix(b"pc")?;
    let (pool, rest) = split(rest)?;
    let (session, instance) = rest.split_first_chunk::<8>()?;
    Some((pool, SessionId(u64::from_be_bytes(*session)), Bytes::copy_from_slice(instance)))
}

/// Key of a deadline.
pub(super) fn due_note(note: &DueNote) -> Bytes {
    let DueNote { at_ms, pool, kind, name } = note;
    Space::Pools.key(&[b"d", &at_ms.to_be_bytes(), pool, END, &[*kind as u8], name])
}

/// Span of all deadlines, the earliest first.
pub(super) const DUE_SPAN: (&[u8], &[u8]) = (b"pd", b"pe");

/// Span of the deadlines of one pool at one time.
pub(super) fn due_notes_at(at_ms: u64, pool: &[u8]) -> StoredSpan {
    let time = at_ms.to_be_bytes();
    (Space::Pools.key(&[b"d", &time, pool, END]), Space::Pools.key(&[b"d", &time, pool, BEYOND]))
}

/// Reads the deadline from a full key of [`due_note`].
pub(super) fn parse_due_note(key: &[u8]) -> Option<DueNote> {
    let (time, rest) = key.strip_prefix(DUE_SPAN.0)?.split_first_chunk::<8>()?;
    let (pool, rest) = split(rest)?;
    let (kind, name) = rest.split_first()?;
    let kind = [DueKind::Withheld, DueKind::Target, DueKind::Away, DueKind::Pause]
        .into_iter()
        .find(|one| *one as u8 == *kind)?;
    Some(DueNote { at_ms: u64::from_be_bytes(*time), pool, kind, name: Bytes::copy_from_slice(name) })
}

/// Splits at the first zero byte, which is left out.
fn split(bytes: &[u8]) -> Option<(Bytes, Bytes)> {
    let end = bytes.iter().position(|byte| *byte == 0)?;
    Some((Bytes::copy_from_slice(&bytes[..end]), Bytes::copy_from_slice(&bytes[end + 1..])))
}

/// Parses each key of a span, in order, until `limit` keys were parsed successfully.
pub(super) fn all<T>(
    view: &dyn View,
    span: (&[u8], &[u8]),
    limit: usize,
    parse: impl Fn(&[u8]) -> Option<T>,
) -> Vec<T> {
    let mut found = Vec::new();
    if limit == 0 {
        return found;
    }
    view.scan(span.0, span.1, false, &mut |key, _| {
        found.push(parse(key).unwrap_or_else(|| damaged("record of a pool", "its key cannot be read")));
        if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(kind: DueKind) -> DueNote {
        DueNote { at_ms: 6, pool: Bytes::from_static(b"a"), kind, name: Bytes::from_static(b"1") }
    }

    #[test]
    fn bytes_are_pinned() {
        assert_eq!(pool(b"a"), b"pna".as_slice());
        assert_eq!(member(b"a", b"x"), b"pma\0x".as_slice());
        assert_eq!(shard(b"a", b"1"), b"psa\x001".as_slice());
        assert_eq!(role_key(b"a", b"x", ShardRole::Primary, b"1"), b"pia\0x\0p1".as_slice());
        assert_eq!(role_key(b"a", b"x", ShardRole::Secondary, b"1"), b"pia\0x\0s1".as_slice());
        assert_eq!(role_key(b"a", b"x", ShardRole::Target, b"1"), b"pia\0x\0t1".as_slice());
        assert_eq!(role_key(b"a", b"x", ShardRole::Former, b"1"), b"pia\0x\0w1".as_slice());
        assert_eq!(member_of_session(b"a", SessionId(4), b"x"), b"pca\0\0\0\0\0\0\0\0\x04x".as_slice());
        assert_eq!(due_note(&note(DueKind::Withheld)), b"pd\0\0\0\0\0\0\0\x06a\0\x001".as_slice());
        assert_eq!(due_note(&note(DueKind::Pause)), b"pd\0\0\0\0\0\0\0\x06a\0\x031".as_slice());
    }

    #[test]
    fn what_is_built_is_parsed() {
        let (name, x, one) = (Bytes::from_static(b"a/b"), Bytes::from_static(b"x"), Bytes::from_static(b"1"));
        assert_eq!(parse_pool(&pool(&name)), Some(name.clone()));
        assert_eq!(parse_member_or_shard(&member(&name, &x)), Some((name.clone(), x.clone())));
        assert_eq!(parse_member_or_shard(&shard(&name, &one)), Some((name.clone(), one.clone())));
        for role in [ShardRole::Primary, ShardRole::Secondary, ShardRole::Target, ShardRole::Former] {
            let key = role_key(&name, &x, role, &one);
            assert_eq!(parse_role_key(&key), Some((name.clone(), x.clone(), role, one.clone())));
            let (from, to) = role_keys(&name, &x, role);
            assert!(key >= from && key < to);
        }
        for session in [SessionId(0), SessionId(u64::MAX)] {
            let key = member_of_session(&name, session, &x);
            assert_eq!(parse_member_of_session(&key), Some((name.clone(), session, x.clone())));
            let (from, to) = members_of_session(&name, session);
            assert!(key >= from && key < to);
        }
        for kind in [DueKind::Withheld, DueKind::Target, DueKind::Away, DueKind::Pause] {
            assert_eq!(parse_due_note(&due_note(&note(kind))), Some(note(kind)));
            let (from, to) = due_notes_at(6, b"a");
            assert!(due_note(&note(kind)) >= from && due_note(&note(kind)) < to);
        }
    }

    #[test]
    fn spans_find_their_own_only() {
        let (from, to) = shards(b"a");
        assert!([&b"0"[..], b"\xff"].iter().all(|one| shard(b"a", one) >= from && shard(b"a", one) < to));
        assert!(shard(b"ab", b"0") >= to && shard(b"a\x01", b"0") >= to && shard(b"", b"0") < from);
        let (from, to) = pools(b"a", b"ab");
        assert!(pool(b"ab") < from && pool(b"ab\x01") >= from && pool(b"b") >= to);
    }
}
