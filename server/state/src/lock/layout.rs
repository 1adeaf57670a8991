//! The keys of the records of locks. Names contain no zero byte, so a zero byte ends them.
//!
//! | key after the space's byte | value |
//! | --- | --- |
//! | `n`, name | [`LockRecord`](super::records::LockRecord): kind and counts |
//! | `h`, name, 0x00, token u64, ticket u64 | [`ClaimRecord`](super::records::ClaimRecord) of a holder |
//! | `q`, name, 0x00, inverted priority u32, ticket u64 | `ClaimRecord` of a waiter |
//! | `g`, name, 0x00, ticket u64 | `ClaimRecord` of a withheld hold |
//! | `c`, name, 0x00, session u64, request u64 | [`ClaimPosition`](super::records::ClaimPosition) of a claim |
//! | `d`, time in ms u64, ticket u64, name | empty: a withheld hold ends at that time |
//!
//! So the holders are in order of their tokens, and the queue is in the order in which it is served.

use crate::keys::{Space, StoredSpan};
use bytes::Bytes;
use oarlock_types::command::KeyRange;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::lock::LockClaim;

const END: &[u8] = &[0];
/// First byte after all keys that belong to a name.
const BEYOND: &[u8] = &[1];

/// Span of all locks.
pub(crate) const LOCK_SPAN: (&[u8], &[u8]) = (b"on", b"oo");

/// Key of a lock.
pub(super) fn lock(name: &[u8]) -> Bytes {
    Space::Locks.key(&[b"n", name])
}

/// Span of the locks with a prefix whose names follow `after`.
pub(super) fn locks(prefix: &[u8], after: &[u8]) -> StoredSpan {
    let beyond = match KeyRange::prefix(prefix) {
        KeyRange::Span { end: Some(end), .. } => lock(&end),
        KeyRange::Span { end: None, .. } | KeyRange::Key(_) => Space::Locks.key(&[b"o"]),
    };
    let from = if after >= prefix { Space::Locks.key(&[b"n", after, END]) } else { lock(prefix) };
    (from, beyond)
}

/// Reads the name from a full key of [`lock`].
pub(super) fn parse_lock(key: &[u8]) -> Option<Bytes> {
    key.strip_prefix(b"on").map(Bytes::copy_from_slice)
}

/// Key of a holder.
pub(super) fn holder(name: &[u8], token: Revision, ticket: Revision) -> Bytes {
    Space::Locks.key(&[b"h", name, END, &token.get().to_be_bytes(), &ticket.get().to_be_bytes()])
}

/// Span of the holders of all locks.
pub(crate) const HOLDER_SPAN: (&[u8], &[u8]) = (b"oh", b"oi");
/// Span of the waiters of all locks.
pub(super) const WAITER_SPAN: (&[u8], &[u8]) = (b"oq", b"or");

/// Span of the holders of a lock.
pub(super) fn holders(name: &[u8]) -> StoredSpan {
    (Space::Locks.key(&[b"h", name, END]), Space::Locks.key(&[b"h", name, BEYOND]))
}

/// Span of the holders of a lock under one token.
pub(super) fn holders_under(name: &[u8], token: Revision) -> StoredSpan {
    let token = token.get().to_be_bytes();
    let from = Space::Locks.key(&[b"h", name, END, &token]);
    (from, Space::Locks.key(&[b"h", name, END, &token, &[0xff; 9]]))
}

/// Key of a waiter.
pub(super) fn queued(name: &[u8], priority: u32, ticket: Revision) -> Bytes {
    let order = (!priority).to_be_bytes();
    Space::Locks.key(&[b"q", name, END, &order, &ticket.get().to_be_bytes()])
}

/// Span of the waiters of a lock, in the order of service.
pub(super) fn queue(name: &[u8]) -> StoredSpan {
    (Space::Locks.key(&[b"q", name, END]), Space::Locks.key(&[b"q", name, BEYOND]))
}

/// Key of a withheld hold.
pub(super) fn withheld(name: &[u8], ticket: Revision) -> Bytes {
    Space::Locks.key(&[b"g", name, END, &ticket.get().to_be_bytes()])
}

/// Span of the withheld holds of a lock.
pub(super) fn all_withheld(name: &[u8]) -> StoredSpan {
    (Space::Locks.key(&[b"g", name, END]), Space::Locks.key(&[b"g", name, BEYOND]))
}

/// Key of a claim's position.
pub(crate) fn position(name: &[u8], claim: LockClaim) -> Bytes {
    let (session, request) = (claim.session.get().to_be_bytes(), claim.request.to_be_bytes());
    Space::Locks.key(&[b"c", name, END, &session, &request])
}

/// Span of the positions of all claims.
pub(crate) const POSITION_SPAN: (&[u8], &[u8]) = (b"oc", b"od");

/// Span of the positions of a session's claims for a lock.
pub(crate) fn positions(name: &[u8], session: SessionId) -> StoredSpan {
    let session = session.get().to_be_bytes();
    let from = Space::Locks.key(&[b"c", name, END, &session]);
    (from, Space::Locks.key(&[b"c", name, END, &session, &[0xff; 9]]))
}

/// Reads name and claim from a full key of [`position`].
pub(crate) fn parse_position(key: &[u8]) -> Option<(Bytes, LockClaim)> {
    let (rest, request) = key.strip_prefix(b"oc")?.split_last_chunk::<8>()?;
    let (name, session) = rest.split_last_chunk::<8>()?;
    let name = name.strip_suffix(END)?;
    let claim =
        LockClaim { session: SessionId(u64::from_be_bytes(*session)), request: u64::from_be_bytes(*request) };
    Some((Bytes::copy_from_slice(name), claim))
}

/// Reads the name from a full key of [`holder`], [`queued`] or [`withheld`].
pub(super) fn parse_name(key: &[u8]) -> Option<Bytes> {
    let rest = key.get(2..)?;
    let end = rest.iter().position(|byte| *byte == 0)?;
    Some(Bytes::copy_from_slice(&rest[..end]))
}

/// Key of the note that a withheld hold ends at a time.
pub(super) fn due_note(until_ms: u64, ticket: Revision, name: &[u8]) -> Bytes {
    Space::Locks.key(&[b"d", &until_ms.to_be_bytes(), &ticket.get().to_be_bytes(), name])
}

/// Span of all notes that withheld holds end, the earliest first.
pub(super) const DUE_SPAN: (&[u8], &[u8]) = (b"od", b"oe");

/// Reads time, ticket and name from a full key of [`due_note`].
pub(super) fn parse_due_note(key: &[u8]) -> Option<(u64, Revision, Bytes)> {
    let (time, rest) = key.strip_prefix(DUE_SPAN.0)?.split_first_chunk::<8>()?;
    let (ticket, name) = rest.split_first_chunk::<8>()?;
    let ticket = Revision(u64::from_be_bytes(*ticket));
    Some((u64::from_be_bytes(*time), ticket, Bytes::copy_from_slice(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_pinned() {
        let (token, ticket) = (Revision(0x0102), Revision(3));
        let claim = LockClaim { session: SessionId(4), request: 5 };
        assert_eq!(lock(b"a"), b"ona".as_slice());
        assert_eq!(holder(b"a", token, ticket), b"oha\0\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03".as_slice());
        assert_eq!(queued(b"a", 1, ticket), b"oqa\0\xff\xff\xff\xfe\0\0\0\0\0\0\0\x03".as_slice());
        assert_eq!(withheld(b"a", ticket), b"oga\0\0\0\0\0\0\0\0\x03".as_slice());
        assert_eq!(position(b"a", claim), b"oca\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05".as_slice());
        assert_eq!(due_note(6, ticket, b"a"), b"od\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x03a".as_slice());
    }

    #[test]
    fn what_is_built_is_parsed() {
        let claim = LockClaim { session: SessionId(u64::MAX), request: 0 };
        let name = Bytes::from_static(b"a/b");
        assert_eq!(parse_lock(&lock(&name)), Some(name.clone()));
        assert_eq!(parse_position(&position(&name, claim)), Some((name.clone(), claim)));
        assert_eq!(parse_due_note(&due_note(7, Revision(8), &name)), Some((7, Revision(8), name.clone())));
        for key in [
            holder(&name, Revision(0), Revision(0)),
            queued(&name, u32::MAX, Revision(0)),
            withheld(&name, Revision(0)),
        ] {
            assert_eq!(parse_name(&key), Some(name.clone()));
        }
    }

    #[test]
    fn the_queue_is_in_the_order_of_service() {
        let order = [(2, 9), (1, 3), (1, 4), (0, 1)].map(|(p, t)| queued(b"a", p, Revision(t)));
        assert!(order.is_sorted());
        let (from, to) = queue(b"a");
        assert!(order.iter().all(|key| *key >= from && *key < to));
        let others =
            [queued(b"a ", 0, Revision(1)), queued(b"", 0, Revision(1)), queued(b"b", 0, Revision(1))];
        assert!(others.iter().all(|key| *key < from || *key >= to));
    }

    #[test]
    fn prefixes_find_their_names_only() {
        let (from, to) = locks(b"a", b"");
        assert!([&b"a"[..], b"ab", b"a\xff"].iter().all(|name| lock(name) >= from && lock(name) < to));
        assert!([&b""[..], b"b", b"A"].iter().all(|name| lock(name) < from || lock(name) >= to));
        let (from, _) = locks(b"a", b"ab");
        assert!(lock(b"ab") < from && lock(b"ab\x01") >= from);
        let (from, to) = locks(b"", b"");
        assert!(lock(b"\x01") >= from && lock(b"\xff\xff") < to);
        let (_, to) = locks(b"\xff", b"");
        assert!(lock(b"\xff\xff") < to);
    }
}
