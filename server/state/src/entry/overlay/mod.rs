//! The changes of one entry, laid over the stored state until they are written.
//!
//! Everything that executes inside one `apply` reads through [`EntryOverlay`] (it is a [`View`]) and so sees the
//! earlier changes of the same entry. [`EntryOverlay::undo`] takes back a rejected proposal; the changes of accepted
//! ones stay for the following proposals.
//!
//! To change data:
//! 1. [`EntryOverlay::change`] returns the transaction's revision and the position of this change in it;
//! 2. [`EntryOverlay::put`], [`EntryOverlay::delete`] change records;
//! 3. [`EntryOverlay::record`] makes the event of that position, from which the history records follow.

mod read;

use crate::digest::DigestSum;
use crate::entry::below::StateBelow;
use crate::entry::changed_records::{ChangedRecord, ChangedRecords};
use crate::entry::counters::Counters;
use crate::entry::record_value::{RecordSummary, RecordValue};
use crate::keys::{self, StoredSpan};
use crate::read_ahead::{READ_AHEAD_NAMES_MIN, ReadAheadView};
use crate::view::{ClearedSpan, Mutation, View, history_records};
use bytes::Bytes;
use oarlock_types::event::SessionChange;
use oarlock_types::event::{Cause, Event, EventKind, EventUsers, Keyspace, UserName};
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::level::Gate;
use oarlock_types::quota::QuotaAmounts;
use oarlock_types::tree::acl;
use oarlock_types::tree::subtree::RecordedZnode;
use std::cell::RefCell;
use std::ops::ControlFlow;

/// The state with the changes that one entry has made so far.
pub(crate) struct EntryOverlay<'v> {
    below: StateBelow<'v>,
    records: RefCell<OverlayRecords>,
    /// The counters, with the changes so far.
    pub(crate) counters: Counters,
    before: UndoPoint,
    /// Position of the next change in the open transaction; `None` while the transaction has changed nothing.
    sub: Option<u32>,
    cause: Cause,
    actor: SessionId,
    /// True if events name the users who caused them.
    notes_users: bool,
    users: EventUsers,
    events: Vec<Event>,
    acls: Vec<(usize, Bytes)>,
    sessions: Vec<SessionChange>,
}

/// Records that the entry has changed.
struct OverlayRecords {
    changed: ChangedRecords,
    /// Number of the first record that the present proposal added. Before the proposal, this record and the following
    /// ones had the values of the view.
    first_new: u32,
    /// The earlier records that the present proposal changed, each with its value before the proposal.
    undo: Vec<(u32, RecordValue)>,
    /// Number of events whose history records were added to `changed`. They are added only when something reads them,
    /// because few events are read in the entry that makes them.
    history_events: usize,
}

/// The state to which [`EntryOverlay::undo`] returns.
#[derive(Clone, Copy)]
struct UndoPoint {
    counters: Counters,
    events: usize,
    sessions: usize,
}

/// The changes of a finished entry.
pub(crate) struct EntryChanges {
    pub(crate) counters: Counters,
    pub(crate) events: Vec<Event>,
    pub(crate) acls: Vec<(usize, Bytes)>,
    pub(crate) sessions: Vec<SessionChange>,
    pub(crate) mutations: Vec<Mutation>,
}

impl<'v> EntryOverlay<'v> {
    /// Returns the state without the changes of the entry.
    pub(crate) fn before_entry(&self) -> &'v dyn View {
        self.below.view
    }

    /// An overlay without changes.
    pub(crate) fn new(view: &'v dyn View, counters: Counters) -> Self {
        Self {
            below: StateBelow::new(view),
            records: RefCell::new(OverlayRecords {
                changed: ChangedRecords::new(counters.sum.0 as u64),
                first_new: 0,
                undo: Vec::new(),
                history_events: 0,
            }),
            counters,
            before: UndoPoint { counters, events: 0, sessions: 0 },
            sub: None,
            cause: Cause::Request,
            actor: SessionId(0),
            notes_users: false,
            users: EventUsers::default(),
            events: Vec::new(),
            acls: Vec::new(),
            sessions: Vec::new(),
        }
    }

    /// Begins a proposal: [`undo`](Self::undo) takes back all changes from here on.
    pub(crate) fn begin(&mut self, actor: SessionId) {
        let records = self.records.get_mut();
        while let Some((number, _)) = records.undo.pop() {
            records.changed.set_saved(number, false);
        }
        records.first_new = records.changed.end();
        self.before =
            UndoPoint { counters: self.counters, events: self.events.len(), sessions: self.sessions.len() };
        (self.notes_users, self.users.user) = (false, None);
        self.open_transaction(Cause::Request, actor);
    }

    /// Makes the events of this proposal name the users who caused them. `user` sent the request; `None` if the server
    /// acts by itself.
    pub(crate) fn note_users(&mut self, user: Option<UserName>) {
        (self.notes_users, self.users.user) = (true, user);
    }

    /// Sets the owner of a session that is about to end. The following events of this transaction name this user.
    pub(crate) fn note_session_owner(&mut self, owner: &str) {
        let is_known = self.notes_users && !owner.is_empty();
        self.users.session_owner = is_known.then(|| UserName::from(owner.to_owned()));
    }

    /// Begins a transaction: its first change takes the next revision. Its events carry this cause and session.
    pub(crate) fn open_transaction(&mut self, cause: Cause, actor: SessionId) {
        self.sub = None;
        self.cause = cause;
        self.actor = actor;
        self.users.session_owner = None;
    }

    /// Returns the session in which the open transaction was written; zero for none.
    pub(crate) fn actor(&self) -> SessionId {
        self.actor
    }

    /// Gives the following events of this transaction another cause.
    pub(crate) fn set_cause(&mut self, cause: Cause) {
        self.cause = cause;
    }

    /// Undoes all changes since [`begin`](Self::begin).
    pub(crate) fn undo(&mut self) {
        let records = self.records.get_mut();
        records.changed.restore(records.first_new);
        while let Some((number, held)) = records.undo.pop() {
            records.changed.replace(number, held);
            records.changed.set_saved(number, false);
        }
        records.history_events = records.history_events.min(self.before.events);
        self.counters = self.before.counters;
        self.below.cleared.take_if(|cleared| cleared.revision > self.counters.revision);
        self.events.truncate(self.before.events);
        while self.acls.pop_if(|(event, _)| *event >= self.before.events).is_some() {}
        self.sessions.truncate(self.before.sessions);
        self.sub = None;
    }

    /// Log time of the entry, for durations.
    pub(crate) fn log_ms(&self) -> u64 {
        self.counters.log_ms
    }

    /// Wall time of the entry, for dates that are only shown.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.counters.wall_ms()
    }

    /// Returns the current revision. Once the open transaction has changed something, this is its own revision.
    pub(crate) fn revision(&self) -> Revision {
        self.counters.revision
    }

    /// Returns the revision of the last transaction before the open one.
    pub(crate) fn settled_revision(&self) -> Revision {
        match self.sub {
            None => self.counters.revision,
            Some(_) => Revision(self.counters.revision.get() - 1),
        }
    }

    /// Reserves the next position in the open transaction. The first change gives the transaction its revision.
    pub(crate) fn change(&mut self) -> (Revision, u32) {
        let revision = self.change_silently();
        let sub = self.sub.unwrap_or(0);
        self.sub = Some(sub + 1);
        (revision, sub)
    }

    /// Returns the transaction's revision for a change without an event. Reserves no position, because positions have
    /// no gaps.
    pub(crate) fn change_silently(&mut self) -> Revision {
        if self.sub.is_none() {
            self.counters.revision = self.counters.revision.next();
            if crate::planted("reuse_revision") && self.counters.revision.get().is_multiple_of(50) {
                self.counters.revision.0 -= 1;
            }
            self.sub = Some(0);
        }
        self.counters.revision
    }

    /// Makes the event of a position returned by [`change`](Self::change). History records
    /// [follow](crate::codec::event::history_record) from it. Events stay in memory for long, so `key` and the value in
    /// `kind` should not be slices of the log entry, which would then stay in memory as a whole.
    pub(crate) fn record(
        &mut self,
        at: (Revision, u32),
        keyspace: Keyspace,
        key: Bytes,
        kind: EventKind,
        previous: Option<(Revision, u32)>,
    ) {
        let ((revision, sub), cause, session) = (at, self.cause, self.actor);
        let users = self.users.clone();
        let stamp_ms = if self.counters.level.allows(Gate::EventTimes) { self.wall_ms() } else { 0 };
        self.events.push(Event {
            keyspace,
            revision,
            sub,
            key,
            kind,
            cause,
            session,
            previous,
            users,
            stamp_ms,
            znode: None,
        });
    }

    /// Notes the access list of the znode in the last event, unless the list is open to all. Returns a copy of what it
    /// has noted.
    pub(crate) fn note_acl(&mut self, acl: &Bytes) -> Bytes {
        if acl::is_open(acl) {
            return Bytes::new();
        }
        // The list is a slice of the znode's record, and would keep its data in memory. Events of children and of their
        // parent alternate, so one of the last two copies usually fits.
        let copy = self.acls.iter().rev().take(2).map(|(_, copy)| copy).find(|copy| *copy == acl);
        let copy = copy.cloned().unwrap_or_else(|| Bytes::copy_from_slice(acl));
        self.acls.push((self.events.len() - 1, copy.clone()));
        copy
    }

    /// Adds its znode to the last event. Nothing may have read the history since that event was made.
    pub(crate) fn note_znode(&mut self, znode: RecordedZnode) {
        self.events.last_mut().expect("the znode has an event").znode = Some(Box::new(znode));
    }

    /// Adds a session change, for the deadlines that the leader keeps.
    pub(crate) fn session_changed(&mut self, change: SessionChange) {
        self.sessions.push(change);
    }

    /// Sets the record under a full key.
    pub(crate) fn put(&mut self, key: Bytes, value: Bytes) {
        self.set(key, RecordValue::Whole(value), None);
    }

    /// Removes the record under a full key.
    pub(crate) fn delete(&mut self, key: Bytes) {
        self.set(key, RecordValue::Absent, None);
    }

    /// Removes a record that counts for no quota, and whose value must not stay in memory.
    pub(crate) fn delete_large(&mut self, key: Bytes) {
        let old = self.head(&key).map(|stored| RecordSummary::new(&key, &stored, QuotaAmounts::default()));
        self.replace_data(key, old, None);
    }

    /// Puts or deletes a record whose old value the caller has just read, which saves a second read.
    pub(crate) fn replace(&mut self, key: Bytes, old: Option<Bytes>, new: Option<Bytes>) {
        self.set(key, new.into(), Some(old.into()));
    }

    /// Like [`replace`](Self::replace), for a key or znode, whose old value must not stay in memory.
    pub(crate) fn replace_data(&mut self, key: Bytes, old: Option<RecordSummary>, new: Option<Bytes>) {
        if crate::planted("session_end_retains_values") && self.cause != Cause::Request {
            return self.set(key, new.into(), None);
        }
        self.set(key, new.into(), Some(old.map_or(RecordValue::Absent, RecordValue::Stored)));
    }

    fn set(&mut self, key: Bytes, new: RecordValue, old: Option<RecordValue>) {
        debug_assert!(!keys::is_history(&key), "the past follows from events alone");
        let OverlayRecords { changed, first_new, undo, .. } = self.records.get_mut();
        if let Some(number) = changed.find(&key) {
            let held = changed.replace(number, new);
            if number < *first_new && !changed.set_saved(number, true) {
                undo.push((number, held));
            }
            return;
        }
        let old = old.unwrap_or_else(|| self.below.get(&key).into());
        changed.add(ChangedRecord::new(key, old, new));
    }

    /// Allocates space for these numbers of changed records and events, and for a few more, so that the next ones do not
    /// make a list grow, which would copy it.
    pub(crate) fn reserve(&mut self, records: usize, events: usize) {
        self.records.get_mut().changed.reserve(records);
        self.events.reserve(events + events / 8);
    }

    /// Reads the records of a span that the proposal is about to change. One scan is much faster than a search on disk for
    /// each. The records stay in memory until the end of the entry, so they must be small.
    pub(crate) fn preload(&mut self, (from, to): &StoredSpan) {
        let changed = &mut self.records.get_mut().changed;
        self.below.scan(from, to, false, &mut |key, value| {
            if changed.find(key).is_none() {
                let stored = RecordValue::Whole(value.clone());
                changed.add(ChangedRecord::new(Bytes::copy_from_slice(key), stored.clone(), stored));
            }
            ControlFlow::Continue(())
        });
    }

    /// Runs `work`, which looks up the records of this number of names in ascending order.
    pub(crate) fn with_read_ahead(&mut self, names: usize, work: impl FnOnce(&mut Self)) {
        if names >= READ_AHEAD_NAMES_MIN {
            self.begin_read_ahead();
        }
        work(self);
        self.below.read_ahead = None;
    }

    /// Runs `work`, which looks up records of this span in ascending order.
    pub(crate) fn with_read_ahead_in<T>(&mut self, span: StoredSpan, work: impl FnOnce(&mut Self) -> T) -> T {
        self.below.read_ahead = Some(Box::new(ReadAheadView::within(self.below.view, span)));
        let result = work(self);
        self.below.read_ahead = None;
        result
    }

    /// Reads ahead for the rest of [`with_read_ahead`](Self::with_read_ahead), however few its names are.
    pub(crate) fn begin_read_ahead(&mut self) {
        let view = self.below.view;
        self.below.read_ahead.get_or_insert_with(|| Box::new(ReadAheadView::new(view)));
    }

    /// Moves the events into an empty list, if that has more capacity.
    pub(crate) fn offer_event_list(&mut self, mut list: Vec<Event>) {
        if list.capacity() > self.events.capacity() {
            list.append(&mut self.events);
            self.events = list;
        }
    }

    /// Number of events that the entry has made so far.
    pub(crate) fn event_count(&self) -> usize {
        self.events.len()
    }

    /// Returns the full keys in a span whose records the entry has changed, even if that was undone.
    pub(crate) fn changed_keys(&mut self, (from, to): &StoredSpan) -> Vec<Bytes> {
        let changed = &mut self.records.get_mut().changed;
        changed.sort();
        changed.range(from, to.max(from)).map(|(key, _)| key.clone()).collect()
    }

    /// Removes all records of a span that the entry has not changed. `sum` is their part of the digest. An entry can do
    /// this once. The proposal must not write in the span afterwards, because undoing that would lose the record.
    pub(crate) fn clear(&mut self, span: ClearedSpan, sum: DigestSum) {
        assert!(self.below.cleared.replace(span).is_none(), "an entry clears one span");
        self.counters.sum.remove_all(sum);
    }

    /// The span that the entry has cleared. Its records have no mutations.
    pub(crate) fn cleared(&self) -> Option<&ClearedSpan> {
        self.below.cleared.as_ref()
    }

    /// Visits the records that the present proposal changed: full key, value before the proposal, and present value.
    pub(crate) fn changed(&self, mut see: impl FnMut(&[u8], &RecordValue, &RecordValue)) {
        let records = self.records.borrow();
        for (number, before) in &records.undo {
            let record = records.changed.get(*number);
            see(&record.key, before, &record.new);
        }
        for record in records.changed.from(records.first_new) {
            see(&record.key, &record.old, &record.new);
        }
    }

    /// Adds the history records of this entry's events, before the history is read.
    fn add_history_records(&self) {
        if self.records.borrow().history_events == self.events.len() {
            return;
        }
        let records = &mut *self.records.borrow_mut();
        for (at, event) in self.events.iter().enumerate().skip(records.history_events) {
            for (key, value) in std::iter::once(crate::codec::event::history_record(event))
                .chain(crate::codec::event::version_record(event))
            {
                // The record exists already if an undone proposal had the same revision.
                let number = records
                    .changed
                    .find(&key)
                    .unwrap_or_else(|| records.changed.add(ChangedRecord::derived(key)));
                records.changed.replace(number, RecordValue::Whole(value));
                if at >= self.before.events {
                    records.undo.push((number, RecordValue::Absent));
                }
            }
        }
        records.history_events = self.events.len();
    }

    /// Returns true if the session exists.
    pub(crate) fn session_exists(&self, session: SessionId) -> bool {
        session != SessionId(0) && self.get(&keys::session(session)).is_some()
    }

    /// Attaches a key or znode to a session, so that the end of the session removes it. Does nothing for session zero,
    /// which stands for no session.
    pub(crate) fn attach(&mut self, session: SessionId, keyspace: Keyspace, key: &[u8]) {
        if session != SessionId(0) {
            self.put(keys::attached(session, keyspace, key), Bytes::new());
        }
    }

    /// Undoes [`attach`](Self::attach).
    pub(crate) fn detach(&mut self, session: SessionId, keyspace: Keyspace, key: &[u8]) {
        if session != SessionId(0) {
            // A key with an owner is always attached, so its attachment need not be read.
            let old = (keyspace == Keyspace::Kv).then(|| RecordValue::Whole(Bytes::new()));
            self.set(keys::attached(session, keyspace, key), RecordValue::Absent, old);
        }
    }

    /// Returns the mutations of changes outside of the log, including the history records and the updated counters.
    pub(crate) fn into_mutations(self) -> Vec<Mutation> {
        let EntryChanges { counters, events, mut mutations, .. } = self.finish();
        mutations.push(Mutation::new(Bytes::from_static(keys::COUNTERS), Some(counters.encode())));
        mutations.extend(history_records(&events));
        mutations
    }

    /// Returns the changes of the entry, each key once, and updates the digest.
    pub(crate) fn finish(self) -> EntryChanges {
        let mut counters = self.counters;
        let changed = self.records.into_inner().changed.into_records();
        let mut mutations = Vec::with_capacity(changed.len() + 2);
        for ChangedRecord { key, old, new, is_derived, .. } in changed {
            if is_derived || old == new {
                continue;
            }
            if keys::in_digest(&key) {
                counters.sum.replace(old.hash(&key), new.hash(&key));
            }
            let value = match new {
                RecordValue::Absent => None,
                RecordValue::Whole(value) => Some(value),
                RecordValue::Stored(_) => {
                    unreachable!("only undoing sets a summary, and that is the old one")
                }
            };
            mutations.push(Mutation { key, value, creates: matches!(old, RecordValue::Absent) });
        }
        EntryChanges { counters, events: self.events, acls: self.acls, sessions: self.sessions, mutations }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryView;

    #[test]
    fn a_refused_proposal_leaves_what_was_there_before_it() {
        let [a, b, c] = ["a", "b", "c"].map(|key| keys::kv(key.as_bytes()));
        let mut view = MemoryView::default();
        view.records.extend([(a.clone(), "1".into()), (b.clone(), "2".into())]);
        let mut overlay = EntryOverlay::new(&view, Counters::FRESH);
        overlay.begin(SessionId(0));
        overlay.put(a.clone(), "3".into());
        overlay.begin(SessionId(0));
        overlay.put(a.clone(), "4".into());
        overlay.delete(a.clone());
        overlay.delete(b.clone());
        overlay.put(c.clone(), "5".into());
        overlay.put(c.clone(), "6".into());
        let mut changed = Vec::new();
        overlay.changed(|key, before, after| {
            changed.push((key.to_vec(), before.whole().cloned(), after.whole().cloned()))
        });
        let expected = [(&a, Some("3"), None), (&b, Some("2"), None), (&c, None, Some("6"))];
        let expected = expected
            .map(|(key, before, after)| (key.to_vec(), before.map(Bytes::from), after.map(Bytes::from)));
        assert_eq!(changed, expected);
        overlay.undo();
        assert_eq!([&a, &b, &c].map(|key| overlay.get(key)), [Some("3".into()), Some("2".into()), None]);
        let mutations = overlay.finish().mutations;
        assert_eq!(mutations, [Mutation::new(a, Some("3".into()))]);
    }
}
