//! The keys attached to a session, stored by session, so that the end of a session does not scan the whole state.

use crate::codec::damaged;
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::successor;
use oarlock_types::event::Keyspace;
use oarlock_types::ids::SessionId;
use oarlock_types::limits::RANGE_BYTES_MAX;
use oarlock_types::size::RECORD_BYTES;
use std::ops::ControlFlow;

/// Returns the keys attached to a session: for each of [`Keyspace::ALL`] a list, in order.
pub(crate) fn all_attached(view: &dyn View, session: SessionId) -> [Vec<Bytes>; Keyspace::ALL.len()] {
    let mut found = Keyspace::ALL.map(|_| Vec::new());
    let (from, to) = keys::attached_to(session);
    view.scan(&from, &to, false, &mut |full, _| {
        let (_, keyspace, key) =
            keys::parse_attached(full).unwrap_or_else(|| damaged("attached key", "cannot be read"));
        found[keyspace as usize].push(key);
        ControlFlow::Continue(())
    });
    found
}

/// Returns the keys, paths or names of one keyspace that are attached to a session, in order.
pub(crate) fn attached_keys(view: &dyn View, session: SessionId, keyspace: Keyspace) -> Vec<Bytes> {
    let (from, to) = keys::attached_span(session, keyspace);
    let mut found = Vec::new();
    view.scan(&from, &to, false, &mut |full, _| {
        found.push(Bytes::copy_from_slice(&full[from.len()..]));
        ControlFlow::Continue(())
    });
    found
}

/// Returns a page of the keys attached to a session, in the order of [`Keyspace::ALL`], and true if more follow.
pub(crate) fn attached_page(
    view: &dyn View,
    session: SessionId,
    after: Option<&(Keyspace, Bytes)>,
) -> (Vec<(Keyspace, Bytes)>, bool) {
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut more = false;
    let is_done = |keyspace: &Keyspace| after.is_some_and(|(last, _)| last != keyspace);
    for keyspace in Keyspace::ALL.into_iter().skip_while(is_done) {
        let (start, to) = keys::attached_span(session, keyspace);
        let from = match after {
            Some((last, key)) if *last == keyspace => keys::attached(session, keyspace, &successor(key)),
            Some(_) | None => start.clone(),
        };
        view.scan(&from, &to, false, &mut |full, _| {
            more = bytes as u64 >= RANGE_BYTES_MAX;
            if more {
                return ControlFlow::Break(());
            }
            let key = Bytes::copy_from_slice(&full[start.len()..]);
            bytes += RECORD_BYTES + key.len();
            found.push((keyspace, key));
            ControlFlow::Continue(())
        });
    }
    (found, more)
}

/// Visits each key attached to a session, in order, until the visitor returns an error.
pub(crate) fn each_attached<E>(
    view: &dyn View,
    session: SessionId,
    visitor: &mut dyn FnMut(Keyspace, Bytes) -> Result<(), E>,
) -> Result<(), E> {
    let mut verdict = Ok(());
    let (from, to) = keys::attached_to(session);
    view.scan(&from, &to, false, &mut |full, _| {
        let (_, keyspace, key) =
            keys::parse_attached(full).unwrap_or_else(|| damaged("attached key", "cannot be read"));
        verdict = visitor(keyspace, key);
        if verdict.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    verdict
}
