//! State that the two loops of a relay share. Decides what is due when, and calls neither table nor broker.

use super::broker::Publication;
use super::reading::ReadCursor;
use super::recording::UnsentRow;
use super::relay::{Relay, RelayLimits};
use super::retry_queue::RetryQueue;
use super::rules::RelayRule;
use super::send_queue::{Attempt, SendQueue};
use super::table::Row;
use crate::resource::Failure;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// First and longest pause while the database or the broker is unreachable.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Time after which a relay that cannot reach the database or the broker resigns, because another process may be able
/// to reach them.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time for which an answer waits for others, so that one commit records them all.
const RECORD_DELAY: Duration = Duration::from_millis(50);
/// Interval between reads while messages are in flight.
const LOOK: Duration = Duration::from_millis(100);
/// Longest rest after a slow read.
const REST_MAX: Duration = Duration::from_millis(300);

/// Extent of a relay's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelayMode {
    /// The relay looks for new rows until it is stopped.
    Leading,
    /// The relay tries each row at most once, and ends.
    OnePass,
}

/// Series of failures of the database or the broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    since: Instant,
    pause: Duration,
    pub(super) pause_end: Instant,
}

impl Outage {
    pub(super) fn after_failure(before: Option<Self>, now: Instant) -> Self {
        match before {
            None => Self { since: now, pause: PAUSE, pause_end: now + PAUSE },
            // Requests that were in flight together count as one failure.
            Some(before) if now < before.pause_end => before,
            Some(before) => {
                let pause = (before.pause * 2).min(PAUSE_MAX);
                Self { since: before.since, pause, pause_end: now + pause }
            }
        }
    }

    pub(super) fn is_too_long(self, now: Instant) -> bool {
        now > self.since + PATIENCE
    }
}

/// Answers of the broker that the table does not know yet.
pub(super) struct UnrecordedAnswers {
    /// Numbers and ids of the confirmed rows, in the order of their confirmations.
    pub(super) confirmed: Vec<(i64, String)>,
    pub(super) unsent: Vec<UnsentRow>,
    since: Instant,
}

/// Next times of the work that a relay does at intervals.
pub(super) struct ChoreTimes {
    pub(super) check_role: Instant,
    pub(super) learn: Instant,
    pub(super) drop_kept: Instant,
    pub(super) check_holds: Instant,
    pub(super) has_tried_held_rows: bool,
}

/// State of a relay during its term.
pub(super) struct RelayState {
    mode: RelayMode,
    limits: RelayLimits,
    /// Start of the term. Work with this time is due at once.
    pub(super) begun: Instant,
    pub(super) sending: SendQueue,
    pub(super) retries: RetryQueue,
    pub(super) answers: Option<UnrecordedAnswers>,
    /// Number of answers that the table does not know yet, with those that are being written.
    pub(super) unrecorded: usize,
    pub(super) cursor: Option<ReadCursor>,
    /// True if the table probably has rows that may be sent.
    pub(super) is_read_wanted: bool,
    /// End of the rest after the last read, and time of the next look for new rows.
    rest_end: Instant,
    next_look: Instant,
    pub(super) chores: ChoreTimes,
    pub(super) table_outage: Option<Outage>,
    pub(super) broker_outage: Option<Outage>,
    /// Failure of the broker with which the term ends.
    pub(super) given_up: Option<Failure>,
    pub(super) is_stopping: bool,
    /// Number of messages that were confirmed and recorded.
    pub(super) sent: u64,
}

impl RelayState {
    pub(super) fn new(relay: &Relay, mode: RelayMode) -> Self {
        let begun = relay.clock.now();
        Self {
            mode,
            limits: relay.limits,
            begun,
            sending: SendQueue::new(relay.broker.requests_max(), relay.limits.batch),
            retries: RetryQueue::default(),
            answers: None,
            unrecorded: 0,
            cursor: None,
            is_read_wanted: true,
            rest_end: begun,
            next_look: begun,
            chores: ChoreTimes {
                check_role: begun,
                learn: begun,
                drop_kept: begun,
                check_holds: begun,
                has_tried_held_rows: false,
            },
            table_outage: None,
            broker_outage: None,
            given_up: None,
            is_stopping: false,
            sent: 0,
        }
    }

    /// Forgets all rows that were read, and their answers, after a failure of the table. The next connection may lead to
    /// a promoted replica, where the same numbers belong to other messages.
    pub(super) fn forget_rows(&mut self) {
        self.sending.clear();
        self.retries.put_back_all(self.begun);
        self.answers = None;
        self.unrecorded = 0;
        self.cursor = None;
        self.is_read_wanted = true;
        self.broker_outage = None;
        self.chores.check_role = self.begun;
    }

    /// Returns whether the relay begins nothing new.
    pub(super) fn is_ending(&self) -> bool {
        self.is_stopping || self.given_up.is_some()
    }

    pub(super) fn is_done(&self) -> bool {
        if self.is_ending() {
            return self.sending.in_flight() == 0 && self.unrecorded == 0;
        }
        self.mode == RelayMode::OnePass && self.sending.is_empty() && self.next_work().is_none()
    }

    /// Returns the time up to which retries and chores are due. For a pass, it stands still, so that the pass ends.
    pub(super) fn due_time(&self, now: Instant) -> Instant {
        match self.mode {
            RelayMode::Leading => now,
            RelayMode::OnePass => self.begun,
        }
    }

    /// Returns the time at which the table's loop has work, unless an answer comes before.
    pub(super) fn next_work(&self) -> Option<Instant> {
        if self.is_ending() {
            return self.record_time();
        }
        let is_in_reach = |time: &Instant| *time <= self.due_time(*time);
        let later = [self.retry_time(), self.hold_check_time()].into_iter().flatten().filter(is_in_reach);
        later.chain(self.record_time()).chain(self.read_time()).min()
    }

    pub(super) fn record_time(&self) -> Option<Instant> {
        let answers = self.answers.as_ref()?;
        let are_more_coming = self.sending.in_flight() > 0 && self.unrecorded < self.limits.batch;
        Some(if are_more_coming { answers.since + RECORD_DELAY } else { self.begun })
    }

    pub(super) fn read_time(&self) -> Option<Instant> {
        let is_sending = self.sending.in_flight() > 0;
        if self.is_ending()
            || !self.sending.has_room()
            || (is_sending && !RelayRule::ReadWhileSending.holds())
        {
            return None;
        }
        if self.is_read_wanted || self.cursor.is_some() {
            return Some(if is_sending { self.rest_end } else { self.begun });
        }
        // An idle relay asks the table when to look.
        (self.mode == RelayMode::Leading && !self.sending.is_empty()).then_some(self.next_look)
    }

    pub(super) fn retry_time(&self) -> Option<Instant> {
        let is_backlog = self.is_read_wanted || !self.sending.is_empty();
        if self.sending.has_ready_retries() || (is_backlog && !RelayRule::RetryDuringBacklog.holds()) {
            return None;
        }
        self.retries.next_due()
    }

    pub(super) fn hold_check_time(&self) -> Option<Instant> {
        (self.retries.has_holds() && RelayRule::WatchHolds.holds()).then_some(self.chores.check_holds)
    }

    /// Returns the keys that the next read leaves out, and whether these are all keys that cannot take a row.
    pub(super) fn begin_read(&mut self) -> (Vec<String>, bool) {
        // A key that was freed may have rows before the cursor, which only a later read finds.
        if self.cursor.is_none() {
            self.is_read_wanted = false;
        }
        self.sending.trim(self.limits.follower_bytes_max);
        // A pass does not follow the writers, or it might never end.
        if self.mode == RelayMode::Leading {
            self.sending.expect_more_of_all_keys();
        }

        let mut keys = self.sending.keys().chain(self.retries.keys());
        let without = keys.by_ref().take(self.limits.keys_max).cloned().collect();
        (without, keys.next().is_none())
    }

    /// Plans the next read, after one that has begun at `start`.
    pub(super) fn end_read(&mut self, start: Instant, now: Instant, is_full: bool) {
        // A read that reaches the end has passed over all waiting rows. The rest leaves the database time for other work.
        let rest = if is_full { Duration::ZERO } else { (3 * (now - start)).min(REST_MAX) };
        self.rest_end = now + rest;
        self.next_look = now + rest.max(LOOK);
        self.is_read_wanted |= is_full && self.cursor.is_none();

        // With anything to send, only the record of an answer shows that the table works again.
        if self.sending.is_empty() && self.retries.next_due().is_none_or(|due| due > now) {
            self.table_outage = None;
        }
    }

    /// Forgets waiting rows whose numbers have other keys in the table, because the table was restored or truncated.
    /// Fails if such a row is being sent: its answer must not be recorded, so the relay has to forget all rows.
    pub(super) fn forget_replaced_rows(
        &mut self,
        in_table: &BTreeMap<i64, Option<&str>>,
    ) -> Result<(), Failure> {
        if in_table.is_empty() || !RelayRule::NoticeReusedNumbers.holds() {
            return Ok(());
        }

        let is_replaced = |(number, key)| in_table.get(&number).is_some_and(|stored| *stored != key);
        if self.sending.numbers().any(is_replaced) {
            let reason = "another message has the number of one that is being sent".to_owned();
            return Err(Failure::Unreachable { resource: "the outbox".to_owned(), reason });
        }

        for (number, key) in in_table {
            if self.retries.key_of(*number) != *key {
                self.is_read_wanted |= self.retries.forget(*number);
            }
        }
        Ok(())
    }

    /// Returns whether the relay has this row already, or an earlier row of its key. After
    /// [`forget_replaced_rows`](Self::forget_replaced_rows), a row that is blocked for its number blocks its key, too.
    pub(super) fn is_blocked(&self, row: &Row) -> bool {
        let key = row.message.key.as_deref();
        self.sending.has(row.number, key) || self.retries.has(row.number, key)
    }

    /// Returns the rows for the next request to the broker, if one may begin.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Vec<Attempt>> {
        let is_pausing = self.broker_outage.is_some_and(|outage| now < outage.pause_end);
        // If the relay dies, its successor repeats all messages with unrecorded answers.
        let is_table_behind = self.unrecorded >= 2 * self.limits.batch;
        if self.is_ending() || is_pausing || is_table_behind {
            return None;
        }
        self.sending.next_request()
    }

    /// Takes the broker's answer to an attempt, with the pause that the broker asks for.
    pub(super) fn take_answer(
        &mut self,
        attempt: Attempt,
        answer: Publication,
        pause: Duration,
        now: Instant,
    ) {
        let (reason, is_counted) = match answer {
            // The broker has the message, so the next one of its key may go at once.
            Publication::Confirmed => {
                self.is_read_wanted |= self.sending.confirm(&attempt);
                self.add_answer(now).confirmed.push((attempt.row.number, attempt.row.message.id));
                return;
            }
            Publication::Postponed { reason } => (reason, false),
            Publication::Failed(Failure::Refused { reason, .. }) => (reason, true),
            // The failure says nothing about the message. It keeps its place, and all messages pause.
            Publication::Failed(failure) => {
                self.sending.put_back(attempt);
                let outage = Outage::after_failure(self.broker_outage, now);
                self.broker_outage = Some(outage);
                if self.mode == RelayMode::OnePass || outage.is_too_long(now) {
                    self.given_up = Some(failure);
                }
                return;
            }
        };

        // The broker does not have the message. Its key stays blocked, until the table knows what comes next.
        if RelayRule::ConfirmFirst.holds() {
            self.sending.fail(&attempt);
        } else {
            self.sending.confirm(&attempt);
        }
        self.add_answer(now).unsent.push(UnsentRow::new(attempt.row, &reason, is_counted, pause));
    }

    fn add_answer(&mut self, now: Instant) -> &mut UnrecordedAnswers {
        // A pause that has begun still runs out, so that a broker that fails now and then gets no flood of requests.
        self.broker_outage = self
            .broker_outage
            .filter(|outage| now < outage.pause_end)
            .map(|outage| Outage { since: now, ..outage });
        self.unrecorded += 1;
        self.answers.get_or_insert_with(|| UnrecordedAnswers {
            confirmed: Vec::new(),
            unsent: Vec::new(),
            since: now,
        })
    }
}
