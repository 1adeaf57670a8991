//! Remembered outcomes, by which a repeated write is recognised and has no second effect.
//!
//! # Why
//!
//! A client that loses its connection cannot know if its last writes were executed. If it sends them again, it could
//! release a lock that another client has got since, or increase a counter twice. If it does not, a write may be lost.
//! So the state keeps the outcome of each write until the client has acknowledged it, and answers a repeated write with
//! that outcome. This is only safe with the following rules, each of which excludes a bug:
//!
//! * *Outcomes are part of the replicated state*, stored together with the effects. With a table in the leader's
//!   memory, a new leader would execute the write again.
//! * *Rejections are stored, too.* Otherwise a repetition could succeed although the client has already acted on the
//!   rejection of the first request.
//! * *Only the client removes outcomes* of a living session, by acknowledging them. If the server evicted old ones, a
//!   write that was delayed in the network would be new again.
//! * *A write behind the window is rejected*, never executed: its outcome may have been removed.
//! * *A write ahead of the window is rejected* until the client acknowledges earlier ones, so that no session can fill
//!   the state with outcomes.
//!
//! # How
//!
//! A session numbers its writes. Its *window* begins after the last acknowledged write and has [`SESSION_WINDOW`]
//! numbers, which may arrive in any order. Callers without a session may send an idempotency key instead, whose outcome
//! is kept for a time. While authentication is on, each user has separate idempotency keys.
//!
//! No retention outlasts every delay, so such a write may also have a deadline. Its outcome is kept until the deadline,
//! and from the deadline on it is rejected. Both use log time, so no clock's error can cause a second execution.
//!
//! The outcomes of consecutive writes share a record, a [page](OutcomePage): many writes of a session are mostly
//! executed together, and a record for each would cost as much as the write. A page is removed when all its writes are
//! acknowledged. Until then, its acknowledged outcomes are ignored.
//!
//! Outcomes outlive their session by [`OUTCOME_RETENTION_MS`], so that a client that lost its session can still query
//! the outcomes of its last writes. Each outcome that expires has a note under its time, and each entry removes a
//! bounded number of expired ones.

use crate::codec::{RecordReader, RecordWriter, damaged, number_bytes};
use crate::entry::overlay::EntryOverlay;
use crate::keys::{self, OutcomeOwner};
use crate::session::idempotent_outcome::IdempotentOutcome;
use crate::session::outcome;
use crate::session::outcome_page::{OutcomePage, PAGE_WRITES};
use crate::view::View;
use bytes::Bytes;
use oarlock_types::auth::Caller;
use oarlock_types::command::{
    CommandReply, CommandResult, IdempotencyKey, OutcomeKey, Proposal, QueryReply, Rejection,
};
use oarlock_types::ids::{RequestId, SessionId};
use oarlock_types::level::{Gate, ReleaseLevel};
use oarlock_types::limits::{
    self, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_RETENTION_MS_MAX, OUTCOME_RETENTION_MS,
    PURGES_PER_ENTRY_MAX, SESSION_WINDOW,
};
use std::ops::ControlFlow;

pub(crate) const FORMAT: u8 = 1;

/// The window of a session's writes. A session that never numbered a write has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionWindow {
    /// Number up to which the client has acknowledged its writes, so that their outcomes are removed.
    pub(crate) acked_up_to: u64,
    /// Highest number of an executed write.
    pub(crate) last: u64,
    /// Log time at which the outcomes of an ended session expire; `None` while the session
    /// lives.
    pub(crate) forget_at_ms: Option<u64>,
    /// Owner of the ended session; empty while the session lives, because its own record has the owner.
    pub(crate) principal: String,
}

impl SessionWindow {
    /// Returns true if the numbers are possible. Checked when a window is written, and again when it is read.
    const fn is_valid(&self) -> bool {
        self.acked_up_to < self.last && self.last - self.acked_up_to <= SESSION_WINDOW
    }

    pub(crate) fn encode(&self) -> Bytes {
        assert!(self.is_valid(), "the last write is within the window");
        let numbers = [self.acked_up_to, self.last, self.forget_at_ms.unwrap_or(0)];
        let length = 1 + self.principal.len() + numbers.iter().copied().map(number_bytes).sum::<usize>();
        let mut writer = RecordWriter::new(FORMAT, length);
        writer.flag(self.forget_at_ms.is_some());
        numbers.into_iter().for_each(|number| writer.number(number));
        writer.raw(self.principal.as_bytes());
        writer.finish()
    }

    pub(crate) fn decode(record: &Bytes) -> Self {
        let mut reader = RecordReader::new("window", FORMAT, record);
        let ended = reader.flag();
        let (acked_up_to, last, at_ms) = (reader.number(), reader.number(), reader.number());
        let principal = reader.rest_of_text();
        let window = Self { acked_up_to, last, forget_at_ms: ended.then_some(at_ms), principal };
        if !window.is_valid() {
            reader.fail("the last write is outside of the window");
        }
        window
    }
}

/// The user of an idempotency key.
#[derive(Clone, Copy)]
pub(crate) struct IdempotencyScope<'c> {
    pub(crate) level: ReleaseLevel,
    /// The user who owns the key; `None` while authentication is off.
    pub(crate) owner: Option<&'c str>,
    pub(crate) caller: &'c Caller,
}

impl IdempotencyScope<'_> {
    /// Finds the outcome of the first request with the key, even if authentication was switched on or off since. An
    /// outcome from a time without authentication belongs to all users, like a session of that time. Also returns
    /// the key under which the outcome is stored.
    fn find(self, view: &dyn View, log_ms: u64, key: &Bytes) -> Option<(Bytes, IdempotentOutcome)> {
        let find = |owner| {
            let stored_key = keys::idempotency_key_of(owner, key);
            let found = idempotent(view, &stored_key)?;
            (found.forget_at_ms > log_ms).then_some((stored_key, found))
        };
        if !self.level.allows(Gate::SwitchedNames) {
            return find(self.owner);
        }
        let own = self.caller.name().and_then(|user| find(Some(user)));
        // A key that looks like another user's could lead to the outcome of that user.
        let is_everybodys = self.owner.is_none() || !keys::may_be_key_of_user(key);
        own.or_else(|| find(None).filter(|_| is_everybodys))
    }
}

/// The decision whether a proposal is executed.
pub(crate) enum ProposalAdmission {
    /// The proposal is new and must be executed.
    New,
    /// The proposal was executed before, with this outcome.
    Repeated(CommandResult),
    /// The proposal must not be executed: it is outside of the session's window, or the session does not exist.
    Rejected(Rejection),
}

/// Looks a proposal up by its number and its idempotency key. `owner` is the user who owns the key, while
/// authentication is on.
pub(crate) fn admit(
    overlay: &mut EntryOverlay<'_>,
    proposal: &Proposal,
    owner: Option<&str>,
) -> ProposalAdmission {
    if let Some(request) = &proposal.request {
        match admit_request(overlay, request) {
            ProposalAdmission::New => {}
            other => return other,
        }
    }
    match &proposal.idempotency {
        Some(name) => {
            let scope = IdempotencyScope { level: overlay.counters.level, owner, caller: &proposal.caller };
            admit_idempotent(overlay, name, scope)
        }
        None => ProposalAdmission::New,
    }
}

/// Returns true if the outcome of a proposal is stored, so that it would not be executed again.
pub(crate) fn is_repetition(
    view: &dyn View,
    log_ms: u64,
    scope: IdempotencyScope<'_>,
    proposal: &Proposal,
) -> bool {
    let is_numbered = |RequestId { session, sequence, .. }| {
        let (acked_up_to, last) = progress(view, session);
        sequence <= acked_up_to
            || sequence <= last && OutcomePage::of(view, session, sequence).outcome(sequence).is_some()
    };
    proposal.request.is_some_and(is_numbered)
        || proposal.idempotency.as_ref().is_some_and(|name| scope.find(view, log_ms, &name.key).is_some())
}

fn admit_request(overlay: &EntryOverlay<'_>, request: &RequestId) -> ProposalAdmission {
    let RequestId { session, sequence, acked_up_to } = *request;
    let stored = window(overlay, session);
    let (known_acked, last) = stored.as_ref().map_or((0, 0), |window| (window.acked_up_to, window.last));
    let is_known = sequence > known_acked;
    let is_known = is_known && crate::planted_bugs::is_remembered();
    // No outcome exists above the last write.
    if is_known
        && sequence <= last
        && let Some(outcome) = OutcomePage::of(overlay, session, sequence).outcome(sequence)
    {
        return ProposalAdmission::Repeated(repeated(outcome));
    }
    let lives = match &stored {
        Some(window) => window.forget_at_ms.is_none(),
        None => overlay.session_exists(session),
    };
    let acked_up_to = known_acked.max(acked_up_to);
    let window_end = acked_up_to.saturating_add(SESSION_WINDOW);
    if sequence <= acked_up_to && stored.is_some() | lives {
        ProposalAdmission::Rejected(Rejection::StaleSequence { sequence, acked_up_to })
    } else if !lives {
        ProposalAdmission::Rejected(Rejection::SessionNotFound { session })
    } else if sequence > window_end {
        ProposalAdmission::Rejected(Rejection::WindowFull { sequence, window_end })
    } else {
        ProposalAdmission::New
    }
}

fn admit_idempotent(
    overlay: &mut EntryOverlay<'_>,
    name: &IdempotencyKey,
    scope: IdempotencyScope<'_>,
) -> ProposalAdmission {
    let too_long =
        limits::check_limit("bytes of the idempotency key", name.key.len(), IDEMPOTENCY_KEY_BYTES_MAX);
    if let Err(rejection) = too_long {
        return ProposalAdmission::Rejected(rejection);
    }
    let log_ms = overlay.log_ms();
    let not_after_ms = deadline_ms(overlay, name);
    let deadline_passed = ProposalAdmission::Rejected(Rejection::DeadlinePassed { log_ms });
    if not_after_ms > log_ms.saturating_add(IDEMPOTENCY_RETENTION_MS_MAX) {
        // The outcome cannot be kept for that long.
        return deadline_passed;
    }
    if let Some((key, found)) = scope.find(overlay, log_ms, &name.key) {
        // A new call with the caller's own key has a later deadline, until which its copies may arrive.
        if not_after_ms > found.forget_at_ms && !crate::planted("repeat_does_not_extend") {
            store_idempotent(overlay, key, not_after_ms, found.checksum, &outcome::encode(&found.outcome));
        }
        let key_reused = found.checksum != 0 && name.checksum != 0 && found.checksum != name.checksum.into();
        let outcome = found.outcome.map(|reply| CommandReply { key_reused, ..reply });
        return ProposalAdmission::Repeated(repeated(outcome));
    }
    if (1..=log_ms).contains(&not_after_ms) && !crate::planted("deadline_ignored") {
        // The write may have been executed, and its outcome forgotten.
        return deadline_passed;
    }
    ProposalAdmission::New
}

/// Returns the deadline of a write; zero for none. Deadlines count from release level 4 on.
fn deadline_ms(overlay: &EntryOverlay<'_>, name: &IdempotencyKey) -> u64 {
    if overlay.counters.level.allows(Gate::LogTime) { name.not_after_ms } else { 0 }
}

fn repeated(outcome: CommandResult) -> CommandResult {
    outcome.map(|mut reply| {
        reply.repeated = true;
        reply
    })
}

fn window(view: &dyn View, session: SessionId) -> Option<SessionWindow> {
    view.get(&keys::session_window(session)).map(|record| SessionWindow::decode(&record))
}

fn idempotent(view: &dyn View, key: &[u8]) -> Option<IdempotentOutcome> {
    view.get(&keys::idempotency_outcome(key)).map(|record| IdempotentOutcome::decode(&record))
}

/// Stores the outcome of a proposal that was [admitted](ProposalAdmission::New).
pub(crate) fn remember(
    overlay: &mut EntryOverlay<'_>,
    proposal: &Proposal,
    owner: Option<&str>,
    outcome: &CommandResult,
) {
    if proposal.request.is_none() && proposal.idempotency.is_none() {
        return;
    }
    let record = outcome::encode(outcome);
    if let Some(request) = &proposal.request {
        remember_request(overlay, request, owner, &record);
    }
    if let Some(name) = &proposal.idempotency {
        remember_idempotent(overlay, name, owner, &record);
    }
}

fn remember_request(
    overlay: &mut EntryOverlay<'_>,
    request: &RequestId,
    owner: Option<&str>,
    outcome: &Bytes,
) {
    let RequestId { session, sequence, acked_up_to } = *request;
    let key = keys::session_window(session);
    let stored = overlay.get(&key);
    let before = stored.as_ref().map(SessionWindow::decode).unwrap_or_default();
    let mut window = SessionWindow {
        acked_up_to: before.acked_up_to.max(acked_up_to),
        last: before.last.max(sequence),
        ..before.clone()
    };
    assert!(sequence > window.acked_up_to, "an acknowledged write is never executed again");
    assert!(sequence - window.acked_up_to <= SESSION_WINDOW, "no write is executed ahead of the window");
    // The write may have ended its own session.
    if window.forget_at_ms.is_none() && !(stored.is_some() || overlay.session_exists(session)) {
        window.forget_at_ms = Some(note_session_expiry(overlay, session));
        owner.unwrap_or_default().clone_into(&mut window.principal);
    }
    // No page exists after the last write.
    let page = match sequence / PAGE_WRITES {
        number if number > before.last / PAGE_WRITES => OutcomePage::new(number),
        _ => OutcomePage::of(overlay, session, sequence),
    };
    page.store_with(overlay, session, sequence, outcome);
    OutcomePage::remove_acknowledged(overlay, session, (before.acked_up_to, before.last), window.acked_up_to);
    assert!(
        !OutcomePage::is_acknowledged(sequence / PAGE_WRITES, window.acked_up_to),
        "the new outcome stays until the client acknowledges it"
    );
    overlay.replace(key, stored, Some(window.encode()));
}

fn remember_idempotent(
    overlay: &mut EntryOverlay<'_>,
    name: &IdempotencyKey,
    owner: Option<&str>,
    outcome: &Bytes,
) {
    let key = keys::idempotency_key_of(owner, &name.key);
    let retain_ms = name.retain_ms.min(IDEMPOTENCY_RETENTION_MS_MAX);
    let deadline_ms = if crate::planted("forget_before_deadline") { 0 } else { deadline_ms(overlay, name) };
    let forget_at_ms = overlay.log_ms().saturating_add(retain_ms).max(deadline_ms);
    let checksum = if overlay.counters.level.allows(Gate::RequestChecksums) { name.checksum } else { 0 };
    store_idempotent(overlay, key, forget_at_ms, checksum.into(), outcome);
}

fn store_idempotent(
    overlay: &mut EntryOverlay<'_>,
    key: Bytes,
    forget_at_ms: u64,
    checksum: u64,
    outcome: &Bytes,
) {
    let full = keys::idempotency_outcome(&key);
    let stored = overlay.get(&full);
    if let Some(old) = stored.as_ref().map(IdempotentOutcome::decode) {
        assert!(old.forget_at_ms <= forget_at_ms, "no outcome is forgotten earlier than promised");
        overlay.delete(keys::expiry_note(old.forget_at_ms, &OutcomeOwner::IdempotencyKey(key.clone())));
    }
    overlay.replace(full, stored, Some(IdempotentOutcome::encode(forget_at_ms, checksum, outcome)));
    note_expiry(overlay, forget_at_ms, &OutcomeOwner::IdempotencyKey(key));
}

/// Keeps the outcomes of an ended session for a while, if it ever numbered a write.
pub(crate) fn session_ended(overlay: &mut EntryOverlay<'_>, session: SessionId, principal: String) {
    let Some(window) = window(overlay, session) else {
        return;
    };
    debug_assert!(window.forget_at_ms.is_none(), "a session ends once");
    let forget_at_ms = Some(note_session_expiry(overlay, session));
    overlay.put(keys::session_window(session), SessionWindow { forget_at_ms, principal, ..window }.encode());
}

fn note_session_expiry(overlay: &mut EntryOverlay<'_>, session: SessionId) -> u64 {
    let at_ms = overlay.log_ms().saturating_add(OUTCOME_RETENTION_MS);
    note_expiry(overlay, at_ms, &OutcomeOwner::Session(session));
    at_ms
}

fn note_expiry(overlay: &mut EntryOverlay<'_>, at_ms: u64, what: &OutcomeOwner) {
    assert!(at_ms >= overlay.log_ms(), "outcomes expire in the future");
    overlay.put(keys::expiry_note(at_ms, what), Bytes::new());
    overlay.counters.next_forget_ms = overlay.counters.next_forget_ms.min(at_ms);
}

/// The owner of an ended session, as long as its outcomes are stored.
pub(crate) fn principal(view: &dyn View, session: SessionId) -> Option<String> {
    window(view, session).map(|window| window.principal)
}

/// Returns true if outcomes of this ended session are stored.
pub(crate) fn is_remembered(view: &dyn View, session: SessionId) -> bool {
    window(view, session).is_some()
}

/// Removes all outcomes of an ended session at once; there are little more than [`SESSION_WINDOW`].
pub(crate) fn forget_session(overlay: &mut EntryOverlay<'_>, session: SessionId) {
    if let Some(SessionWindow { forget_at_ms: Some(at_ms), .. }) = window(overlay, session) {
        forget_outcomes(overlay, session, usize::MAX);
        overlay.delete(keys::session_window(session));
        overlay.delete(keys::expiry_note(at_ms, &OutcomeOwner::Session(session)));
    }
}

/// Removes about `budget` outcomes of a session, in whole pages. Returns their number.
fn forget_outcomes(overlay: &mut EntryOverlay<'_>, session: SessionId, budget: usize) -> usize {
    let (from, to) = keys::outcome_pages_of(session);
    let mut found = Vec::new();
    overlay.scan(&from, &to, false, &mut |key, _| {
        if found.len() * PAGE_WRITES as usize >= budget {
            return ControlFlow::Break(());
        }
        found.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    });
    let count = found.len() * PAGE_WRITES as usize;
    found.into_iter().for_each(|key| overlay.delete(key));
    count
}

/// Removes expired outcomes, a bounded number of records.
pub(crate) fn forget_due(overlay: &mut EntryOverlay<'_>) {
    let now_ms = overlay.log_ms();
    if overlay.counters.next_forget_ms > now_ms {
        return;
    }
    let mut budget = PURGES_PER_ENTRY_MAX;
    let notes = earliest_expiry_notes(overlay, overlay.counters.next_forget_ms, PURGES_PER_ENTRY_MAX + 1);
    for (at_ms, what) in notes {
        if at_ms > now_ms || budget == 0 {
            overlay.counters.next_forget_ms = at_ms;
            return;
        }
        let done = match &what {
            OutcomeOwner::IdempotencyKey(key) => {
                overlay.delete(keys::idempotency_outcome(key));
                true
            }
            OutcomeOwner::Session(session) => {
                let forgotten = forget_outcomes(overlay, *session, budget);
                budget = budget.saturating_sub(forgotten);
                if budget > 0 {
                    overlay.delete(keys::session_window(*session));
                }
                budget > 0
            }
        };
        if !done {
            overlay.counters.next_forget_ms = at_ms;
            return;
        }
        overlay.delete(keys::expiry_note(at_ms, &what));
        budget -= 1;
    }
    overlay.counters.next_forget_ms = u64::MAX;
}

/// Returns the earliest expiry notes, from `next_ms` on. No earlier ones exist, but a scan from the start would have to
/// pass the tombstones of all notes that were removed.
fn earliest_expiry_notes(view: &dyn View, next_ms: u64, limit: usize) -> Vec<(u64, OutcomeOwner)> {
    let (from, to) = (keys::expiry_notes_from(next_ms), keys::EXPIRY_SPAN.1);
    let mut notes = Vec::new();
    view.scan(&from, to, false, &mut |key, _| {
        let note = keys::parse_expiry_note(key);
        notes.push(note.unwrap_or_else(|| damaged("note of forgetting", "cannot be read")));
        if notes.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    notes
}

/// The last acknowledged write and the highest one of a session.
pub(crate) fn progress(view: &dyn View, session: SessionId) -> (u64, u64) {
    let window = window(view, session).unwrap_or_default();
    (window.acked_up_to, window.last)
}

/// Queries the outcome of a request; `None` if it was never executed, or the outcome has expired.
pub(crate) fn query(
    view: &dyn View,
    log_ms: u64,
    scope: IdempotencyScope<'_>,
    request: &OutcomeKey,
) -> QueryReply {
    let outcome = match request {
        OutcomeKey::Session { session, sequence } => {
            let (acked_up_to, _) = progress(view, *session);
            let page = OutcomePage::of(view, *session, *sequence);
            page.outcome(*sequence).filter(|_| *sequence > acked_up_to)
        }
        OutcomeKey::Idempotency { key } => scope.find(view, log_ms, key).map(|(_, found)| found.outcome),
    };
    QueryReply::Outcome(outcome.map(repeated))
}
