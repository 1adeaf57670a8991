//! The invariants of the whole state, checked by a scan. Keys and history need not fit into memory.

use crate::auth;
use crate::cluster::conditions;
use crate::digest::DigestSum;
use crate::entry::counters::Counters;
use crate::history::events;
use crate::keys::{self, OutcomeOwner, Space};
use crate::kv::KeyRecord;
use crate::machine::{Machine, subjects};
use crate::session;
use crate::session::exactly_once::SessionWindow;
use crate::session::idempotent_outcome::IdempotentOutcome;
use crate::session::outcome;
use crate::session::outcome_page::OutcomePage;
use crate::view::{View, try_scan};
use bytes::Bytes;
use oarlock_types::event::{Event, EventKind, Keyspace};
use oarlock_types::ids::{Revision, SessionId};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Checks all invariants of the state.
pub(super) fn all(machine: &Machine, view: &dyn View) -> Result<(), String> {
    let state = StateCheck { machine, view };
    state.counters()?;
    state.digest()?;
    state.keys()?;
    state.events()?;
    state.versions()?;
    state.chains()?;
    state.attached()?;
    state.sessions()?;
    state.outcomes()?;
    state.notes()?;
    subjects::check(machine, view)?;
    let freeze = conditions::all(view).freeze(machine.level());
    ensure(machine.freeze == freeze, || {
        format!("the machine knows {:?} instead of {freeze:?}", machine.freeze)
    })?;
    ensure(*machine.auth() == auth::AuthSettings::load(view), || {
        format!("the machine knows {:?} of authentication", machine.auth())
    })
}

/// Compares the stored digest with one that was computed anew.
pub(super) fn sum(machine: &Machine, found: DigestSum) -> Result<(), String> {
    let own = machine.counters.sum;
    ensure(found == own, || format!("digest {own:x?} is kept, {found:x?} is true"))
}

struct StateCheck<'a> {
    machine: &'a Machine,
    view: &'a dyn View,
}

fn ensure(holds: bool, complaint: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(complaint()) }
}

impl StateCheck<'_> {
    fn records(&self, from: &[u8], to: &[u8]) -> Vec<(Bytes, Bytes)> {
        let mut records = Vec::new();
        self.view.scan(from, to, false, &mut |key, value| {
            records.push((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        });
        records
    }

    fn each(
        &self,
        space: Space,
        mut check: impl FnMut(Bytes, Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        try_scan(self.view, space, |full, record| check(Bytes::copy_from_slice(full), record.clone()))
    }

    fn session_exists(&self, session: SessionId) -> bool {
        self.view.get(&keys::session(session)).is_some()
    }

    /// Checks that the machine and the view belong together, and that revisions and stamps are in order.
    fn counters(&self) -> Result<(), String> {
        let own = self.machine.counters;
        match self.view.get(keys::COUNTERS) {
            Some(record) => ensure(Counters::decode(&record) == Ok(own), || {
                format!("the view holds {:?}, the machine {own:?}", Counters::decode(&record))
            })?,
            None => ensure(own == Counters::FRESH, || format!("counters {own:?} are not stored"))?,
        }
        ensure(own.compacted <= own.revision, || {
            format!("compacted {} is above revision {}", own.compacted, own.revision)
        })
    }

    fn digest(&self) -> Result<(), String> {
        let mut sum = DigestSum::default();
        self.view.scan(&[], &[0xff], false, &mut |key, value| {
            if keys::in_digest(key) {
                sum.add(key, value);
            }
            ControlFlow::Continue(())
        });
        self::sum(self.machine, sum)
    }

    /// Checks that every current record has its event and, if it has an owner, that session.
    fn keys(&self) -> Result<(), String> {
        self.each(Space::Kv, |full, stored| {
            let key = full.slice(1..);
            let record = KeyRecord::decode(&stored);
            let owner = record.owner;
            let event = events::event(self.view, record.changed);
            let left = event.and_then(Event::into_key_value);
            ensure(left.as_ref() == Some(&record.clone().into_key_value(key.clone())), || {
                format!("key {key:?} is {record:?}, its event left {left:?}")
            })?;
            let attached = self.view.get(&keys::attached(owner, Keyspace::Kv, &key)).is_some();
            ensure(attached == (owner != SessionId(0)), || {
                format!("key {key:?} of owner {owner} is attached: {attached}")
            })
        })
    }

    /// Checks that events are numbered without gaps above the compacted revision, and have the right version records.
    fn events(&self) -> Result<(), String> {
        let compacted = self.machine.counters.compacted;
        let mut last = (compacted, None);
        self.each(Space::History, |full, record| {
            let (revision, sub) = events::position(&full);
            let event = crate::codec::event::decode(revision, sub, &record);
            ensure(revision <= self.machine.counters.revision, || {
                format!("event {revision}.{sub} is in the future")
            })?;
            if revision > compacted {
                let follows = match last {
                    (of, Some(before)) if of == revision => sub == before + 1,
                    _ => sub == 0,
                };
                ensure(follows, || format!("event {revision}.{sub} does not follow {last:?}"))?;
                last = (revision, Some(sub));
            }
            if let Some((key, version)) = crate::codec::event::version_record(&event) {
                let found = self.view.get(&key);
                ensure(found == Some(version), || format!("event {event:?} has the version {found:?}"))?;
            }
            Ok(())
        })
    }

    /// Checks that each version record has its event.
    fn versions(&self) -> Result<(), String> {
        self.each(Space::Versions, |full, record| {
            let (_, revision) =
                keys::parse_version(&full).ok_or_else(|| format!("version {full:?} is unreadable"))?;
            let event = events::event(self.view, (revision, crate::codec::event::decode_version(&record)));
            ensure(
                event.as_ref().and_then(crate::codec::event::version_record) == Some((full.clone(), record)),
                || format!("version {full:?} has the event {event:?}"),
            )
        })
    }

    /// Checks that the events of each key form chains: every put is either the key's record, or superseded by exactly one
    /// later event of the key. Once reclaiming is done, no superseded event is left below the compacted revision.
    fn chains(&self) -> Result<(), String> {
        let mark = self.machine.counters.compacted;
        let is_reclaimed = self.machine.is_reclaimed();
        let position = |at: (Revision, u32)| keys::history(at.0, at.1);

        // Each put enters this sum, and leaves it with the event or record that names it.
        let mut unnamed = DigestSum::default();
        self.each(Space::History, |full, record| {
            let (revision, sub) = events::position(&full);
            let event = crate::codec::event::decode(revision, sub, &record);
            if event.keyspace != Keyspace::Kv {
                return Ok(());
            }
            if is_put(&event) {
                unnamed.add(&event.key, &full);
            }
            ensure(is_put(&event) || revision >= mark || !is_reclaimed, || {
                format!("old deletion: {event:?}")
            })?;

            // The superseded event may be reclaimed if this event is not above the compacted revision.
            let is_kept = |at: &(Revision, u32)| revision > mark || self.view.get(&position(*at)).is_some();
            let Some(previous) = event.previous.filter(is_kept) else { return Ok(()) };
            unnamed.remove(&event.key, &position(previous));
            ensure(previous < (revision, sub), || format!("{event:?} supersedes a later event"))?;
            ensure(revision > mark || !is_reclaimed, || {
                format!("not the first up to the mark {mark}: {event:?}")
            })
        })?;

        self.each(Space::Kv, |full, stored| {
            unnamed.remove(&full[1..], &position(KeyRecord::decode(&stored).changed));
            Ok(())
        })?;
        ensure(unnamed == DigestSum::default(), || "the events of a key do not form a chain".to_owned())
    }

    fn attached(&self) -> Result<(), String> {
        self.each(Space::Attached, |full, _| {
            let (session, keyspace, key) =
                keys::parse_attached(&full).ok_or_else(|| format!("attached key {full:?} is unreadable"))?;
            ensure(self.session_exists(session), || {
                format!("{key:?} is attached to session {session}, which does not exist")
            })?;
            if keyspace != Keyspace::Kv {
                return Ok(()); // checked with its subject
            }
            let owned = crate::kv::get(self.view, &key).is_some_and(|record| record.owner == session);
            ensure(owned, || format!("{key:?} is attached to session {session} without being its"))
        })
    }

    fn sessions(&self) -> Result<(), String> {
        self.each(Space::Sessions, |full, record| {
            let id = keys::parse_session(&full).ok_or_else(|| format!("session {full:?}"))?;
            session::SessionRecord::decode(&record);
            let window =
                self.view.get(&keys::session_window(id)).map(|window| SessionWindow::decode(&window));
            ensure(window.is_none_or(|window| window.forget_at_ms.is_none()), || {
                format!("session {id} lives, and its window is to be forgotten")
            })
        })
    }

    /// Checks that every outcome is inside of its session's window, and that the window of an ended session has an
    /// expiry note.
    fn outcomes(&self) -> Result<(), String> {
        for (full, record) in self.records(b"dw", b"dx") {
            let session = SessionId(last_number(&full));
            let window = SessionWindow::decode(&record);
            let ends_well = match window.forget_at_ms {
                None => self.session_exists(session),
                Some(at) => self.view.get(&keys::expiry_note(at, &OutcomeOwner::Session(session))).is_some(),
            };
            ensure(ends_well, || format!("session {session}: {window:?} is never forgotten"))?;
        }
        for (full, record) in self.records(b"do", b"dp") {
            self.page(&full, record)?;
        }
        for (full, record) in self.records(b"di", b"dj") {
            let at = IdempotentOutcome::decode(&record).forget_at_ms;
            let note = keys::expiry_note(at, &OutcomeOwner::IdempotencyKey(full.slice(2..)));
            let noted = self.view.get(&note).is_some();
            ensure(noted, || format!("idempotency key {full:?} is never forgotten"))?;
        }
        Ok(())
    }

    /// Checks that a page belongs to a window, has at least one outcome that is not acknowledged, and each write only
    /// once.
    fn page(&self, full: &[u8], record: Bytes) -> Result<(), String> {
        let number = last_number(full);
        let session = SessionId(last_number(&full[..full.len() - 8]));
        let window =
            self.view.get(&keys::session_window(session)).map(|window| SessionWindow::decode(&window));
        ensure(
            window.as_ref().is_some_and(|w| !OutcomePage::is_acknowledged(number, w.acked_up_to)),
            || format!("page {number} of session {session} is outside of {window:?}"),
        )?;
        let mut seen = BTreeSet::new();
        for (sequence, outcome) in OutcomePage::stored(number, record).outcomes() {
            ensure(window.as_ref().is_some_and(|window| sequence <= window.last), || {
                format!("outcome {sequence} of session {session} is outside of {window:?}")
            })?;
            ensure(seen.insert(sequence), || format!("two outcomes {sequence} of session {session}"))?;
            let _ = outcome::decode(&outcome);
        }
        Ok(())
    }

    /// Checks that every expiry note has its outcomes, and that none is earlier than the counters say.
    fn notes(&self) -> Result<(), String> {
        let (from, to) = keys::EXPIRY_SPAN;
        for (full, _) in self.records(from, to) {
            let (at_ms, what) =
                keys::parse_expiry_note(&full).ok_or_else(|| format!("note {full:?} is unreadable"))?;
            let next = self.machine.counters.next_forget_ms;
            ensure(next <= at_ms, || format!("a note at {at_ms} ms, the next is at {next} ms"))?;
            let subject = match &what {
                OutcomeOwner::Session(session) => keys::session_window(*session),
                OutcomeOwner::IdempotencyKey(key) => keys::idempotency_outcome(key),
            };
            ensure(self.view.get(&subject).is_some(), || format!("note {what:?} has no subject"))?;
        }
        Ok(())
    }
}

fn is_put(event: &Event) -> bool {
    matches!(event.kind, EventKind::Put { .. })
}

fn last_number(key: &[u8]) -> u64 {
    key.last_chunk::<8>().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
