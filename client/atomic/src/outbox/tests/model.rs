//! World of the simulated relay: the table, the receiver and the time, with the checks of the order.

use crate::message::Message;
use crate::outbox::table::HOLD_PREFIX;
use crate::outbox::{OutboxEntry, Publication, Row, Setback, WhenRefused};
use crate::resource::Failure;
use futures::channel::oneshot;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Time after which a request that hangs counts as postponed.
const HANG: Duration = Duration::from_secs(30);

/// Reaction of the receiver to a message, until the receiver is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageTrouble {
    None,
    PostponedOnce,
    Postponed,
    Refused,
    Hangs,
    /// The first attempt is postponed at once, and all others hang.
    RetriesHang,
}

/// Everything that has happened to a committed message.
pub(super) struct MessageHistory {
    pub(super) key: Option<String>,
    pub(super) trouble: MessageTrouble,
    pub(super) committed: Duration,
    pub(super) offers: Vec<Duration>,
    pub(super) is_accepted: bool,
    pub(super) is_discarded: bool,
    /// True if the row was set aside without holding its key, at any time.
    was_skipped: bool,
    /// True if that was so at some time since the start of the current relay.
    is_skipped_in_term: bool,
}

/// State outside of the relay.
pub(super) struct OutboxModel {
    pub(super) when_refused: WhenRefused,
    /// Committed rows, with all columns that matter.
    pub(super) table: BTreeMap<i64, OutboxEntry>,
    pub(super) messages: BTreeMap<i64, MessageHistory>,
    pub(super) is_repaired: bool,
    /// Time that the receiver needs for an answer.
    pub(super) latency: Duration,
    pub(super) start: Instant,
    pub(super) elapsed: Duration,
    pub(super) timers: Vec<(Duration, oneshot::Sender<()>)>,
    pub(super) violation: Option<String>,
}

impl OutboxModel {
    pub(super) fn new(when_refused: WhenRefused, latency: Duration) -> Self {
        Self {
            when_refused,
            table: BTreeMap::new(),
            messages: BTreeMap::new(),
            is_repaired: false,
            latency,
            start: Instant::now(),
            elapsed: Duration::ZERO,
            timers: Vec::new(),
            violation: None,
        }
    }

    pub(super) fn commit(&mut self, number: i64, key: Option<String>, trouble: MessageTrouble) {
        let entry = OutboxEntry {
            number,
            id: number.to_string(),
            topic: "t".to_owned(),
            key: key.clone(),
            since: None,
            attempts: 0,
            reason: None,
            is_aside: false,
        };
        self.table.insert(number, entry);
        let history = MessageHistory {
            key,
            trouble,
            committed: self.elapsed,
            offers: Vec::new(),
            is_accepted: false,
            is_discarded: false,
            was_skipped: false,
            is_skipped_in_term: false,
        };
        self.messages.insert(number, history);
    }

    /// Returns the first rows after a number that meet a condition, without these keys.
    pub(super) fn page(
        &self,
        after: i64,
        without: &[String],
        most: usize,
        condition: fn(&OutboxEntry) -> bool,
    ) -> Vec<Row> {
        let is_left_out = |entry: &OutboxEntry| entry.key.as_ref().is_some_and(|key| without.contains(key));
        let entries = self
            .table
            .values()
            .filter(|entry| entry.number > after && condition(entry) && !is_left_out(entry));
        let row = |entry: &OutboxEntry| {
            let message = Message { key: entry.key.clone(), ..Message::new("t", "").id(&entry.id) };
            Row { number: entry.number, attempts: entry.attempts, message, flaw: None }
        };
        entries.take(most).map(row).collect()
    }

    /// Writes a relay's setback. Whether the key may go on follows from the setting, not from what the relay writes.
    pub(super) fn note(&mut self, setback: &Setback) {
        let Some(entry) = self.table.get_mut(&setback.number) else { return };
        entry.attempts += u32::from(setback.is_counted);
        entry.reason = Some(setback.reason.clone());
        entry.is_aside = setback.is_aside;
        if setback.is_aside && self.when_refused == WhenRefused::Skip {
            self.skip(setback.number);
        }
    }

    /// Sets a row aside as release 0.5.0 does, which knows no holds.
    pub(super) fn set_aside_without_hold(&mut self, number: i64) {
        let entry = self.table.get_mut(&number).expect("it is committed");
        entry.attempts = 20;
        entry.reason = Some("refused".to_owned());
        entry.is_aside = true;
        self.skip(number);
    }

    fn skip(&mut self, number: i64) {
        let history = self.messages.get_mut(&number).expect("it is committed");
        history.was_skipped = true;
        history.is_skipped_in_term = true;
    }

    pub(super) fn revive(&mut self, number: i64) {
        let entry = self.table.get_mut(&number).expect("it is set aside");
        entry.attempts = 0;
        entry.reason = None;
        entry.is_aside = false;
    }

    pub(super) fn discard(&mut self, number: i64) {
        self.table.remove(&number);
        self.messages.get_mut(&number).expect("it is committed").is_discarded = true;
    }

    /// Notes the start of a relay. It must put rows first that were revived before.
    pub(super) fn begin_term(&mut self) {
        for (number, history) in &mut self.messages {
            history.is_skipped_in_term &=
                self.table.get(number).is_none_or(|entry| entry.is_aside && !entry.holds_key());
        }
    }

    /// Checks a message that the relay hands to the broker. Returns the time until the receiver reacts.
    pub(super) fn offer(&mut self, number: i64) -> Duration {
        self.check_order(number, "is sent", |earlier| earlier.is_skipped_in_term);
        let history = self.messages.get_mut(&number).expect("only committed rows are read");
        history.offers.push(self.elapsed);
        match history.trouble {
            MessageTrouble::Hangs if !self.is_repaired => HANG,
            MessageTrouble::RetriesHang if !self.is_repaired && history.offers.len() > 1 => HANG,
            _ => self.latency,
        }
    }

    /// Lets the receiver react to a message.
    pub(super) fn receive(&mut self, number: i64) -> Publication {
        let history = &self.messages[&number];
        match history.trouble {
            _ if self.is_repaired => {}
            MessageTrouble::None => {}
            MessageTrouble::PostponedOnce if history.offers.len() > 1 => {}
            MessageTrouble::Refused => {
                // The receiver's words look like a hold, and must not become one.
                let reason = format!("{HOLD_PREFIX}no");
                return Publication::Failed(Failure::Refused { resource: "the receiver".to_owned(), reason });
            }
            _ => return Publication::Postponed { reason: "not now".to_owned() },
        }

        self.check_order(number, "is accepted", |earlier| earlier.was_skipped);
        self.messages.get_mut(&number).expect("it was offered").is_accepted = true;
        Publication::Confirmed
    }

    /// Checks that each earlier message with the key of this one is accepted, discarded or skipped.
    fn check_order(&mut self, number: i64, event: &str, is_skipped: fn(&MessageHistory) -> bool) {
        let history = &self.messages[&number];
        if history.key.is_none() || history.is_accepted {
            return;
        }
        let is_open =
            |earlier: &MessageHistory| !(earlier.is_accepted || earlier.is_discarded || is_skipped(earlier));
        let mut earlier = self.messages.range(..number);
        if let Some((open, _)) = earlier.find(|(_, earlier)| earlier.key == history.key && is_open(earlier)) {
            self.violation.get_or_insert(format!("order: {number} {event} before {open}"));
        }
    }

    /// Lets time pass until the next timer, but not beyond `end`.
    pub(super) fn advance(&mut self, end: Duration) {
        self.timers.retain(|(_, sleeper)| !sleeper.is_canceled());
        let next = self.timers.iter().map(|(time, _)| *time).min().unwrap_or(end);
        self.elapsed = self.elapsed.max(next.min(end));
        let now = self.elapsed;
        for (_, sleeper) in self.timers.extract_if(.., |(time, _)| *time <= now) {
            // The sleeper may have ended.
            let _ = sleeper.send(());
        }
    }
}
