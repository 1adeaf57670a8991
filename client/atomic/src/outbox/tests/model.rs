//! World of the simulated relay: the table, the receiver and the time, with the checks of the order.

use crate::message::Message;
use crate::outbox::rules::RelayRule;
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
    /// The message is refused until it is set aside, and then postponed.
    RefusedThenPostponed,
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
    /// True if the row has held its key, at any time.
    has_held: bool,
    /// True if the row has held its key since the start of the current relay, and nobody else has changed it since.
    is_hold_inherited: bool,
}

/// Relay that writes to the table.
#[derive(Clone, Copy)]
pub(super) struct RelayIdentity {
    pub(super) term: u32,
    pub(super) when_refused: Option<WhenRefused>,
}

/// State outside of the relay.
pub(super) struct OutboxModel {
    /// Number of relays that have started.
    pub(super) term: u32,
    /// Committed rows by their numbers, with all columns that matter.
    pub(super) table: BTreeMap<i64, OutboxEntry>,
    /// Id of the last message before the table was truncated. The number of a later row is its id minus this.
    truncated_at: i64,
    /// Committed messages by their ids, which count up.
    pub(super) messages: BTreeMap<i64, MessageHistory>,
    pub(super) is_repaired: bool,
    /// True if the relay's table has only the methods without a default.
    pub(super) is_table_minimal: bool,
    /// Time that the receiver needs for an answer.
    pub(super) latency: Duration,
    pub(super) start: Instant,
    pub(super) elapsed: Duration,
    pub(super) timers: Vec<(Duration, oneshot::Sender<()>)>,
    pub(super) violation: Option<String>,
}

impl OutboxModel {
    pub(super) fn new(latency: Duration) -> Self {
        Self {
            term: 0,
            table: BTreeMap::new(),
            truncated_at: 0,
            messages: BTreeMap::new(),
            is_repaired: false,
            is_table_minimal: false,
            latency,
            start: Instant::now(),
            elapsed: Duration::ZERO,
            timers: Vec::new(),
            violation: None,
        }
    }

    pub(super) fn commit(&mut self, id: i64, key: Option<String>, trouble: MessageTrouble) {
        let number = id - self.truncated_at;
        let entry = OutboxEntry {
            number,
            id: id.to_string(),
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
            has_held: false,
            is_hold_inherited: false,
        };
        self.messages.insert(id, history);
    }

    /// Removes all rows. The message after `last_id` gets the number 1 again.
    pub(super) fn truncate(&mut self, last_id: i64) {
        self.table.clear();
        self.messages.values_mut().for_each(|history| history.is_discarded = true);
        self.truncated_at = last_id;
    }

    /// Returns whether the row with this number has this message id.
    pub(super) fn has_row(&self, number: i64, id: &str) -> bool {
        self.table.get(&number).is_some_and(|entry| entry.id == id)
    }

    fn history_of_row(&mut self, number: i64) -> &mut MessageHistory {
        self.messages.get_mut(&(number + self.truncated_at)).expect("it is committed")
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

    /// Writes a relay's setback. With the setting `hold`, the key may never go on, whatever the relay writes.
    pub(super) fn note(&mut self, setback: &Setback, relay: RelayIdentity) {
        let Some(entry) = self.table.get_mut(&setback.number) else { return };
        entry.attempts += u32::from(setback.is_counted);
        entry.reason = Some(setback.reason.clone());
        entry.is_aside = setback.is_aside;
        let holds = entry.holds_key();
        let may_begin_hold = relay.when_refused == Some(WhenRefused::Hold);
        if setback.is_aside && !holds && !may_begin_hold {
            self.skip(setback.number);
        }

        let is_current = relay.term == self.term;
        let may_end_hold = setback.is_aside && relay.when_refused == Some(WhenRefused::Skip);
        let history = self.history_of_row(setback.number);
        let is_lost = history.is_hold_inherited && is_current && !holds && !may_end_hold;
        let is_invented = holds && !history.has_held && !may_begin_hold;
        history.has_held |= holds;
        history.is_hold_inherited &= holds && is_current;
        if is_lost || is_invented {
            self.violation.get_or_insert(format!("hold: a relay has written {setback:?}"));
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
        let history = self.history_of_row(number);
        history.was_skipped = true;
        history.is_skipped_in_term = true;
    }

    pub(super) fn revive(&mut self, number: i64) {
        let entry = self.table.get_mut(&number).expect("it is set aside");
        entry.attempts = 0;
        entry.reason = None;
        entry.is_aside = false;
        self.history_of_row(number).is_hold_inherited = false;
    }

    pub(super) fn discard(&mut self, number: i64) {
        self.table.remove(&number);
        self.history_of_row(number).is_discarded = true;
    }

    /// Notes the start of a relay. It must put rows first that were revived before.
    pub(super) fn begin_term(&mut self) {
        self.term += 1;
        for (id, history) in &mut self.messages {
            let entry = self.table.get(&(id - self.truncated_at));
            history.is_skipped_in_term &= entry.is_none_or(|entry| entry.is_aside && !entry.holds_key());
            history.is_hold_inherited = entry.is_some_and(OutboxEntry::holds_key);
        }
    }

    /// Checks a message that the relay hands to the broker. Returns the time until the receiver reacts.
    pub(super) fn offer(&mut self, id: i64) -> Duration {
        self.check_order(id, "is sent", |earlier| earlier.is_skipped_in_term);
        let history = self.messages.get_mut(&id).expect("only committed rows are read");
        history.offers.push(self.elapsed);
        // A relay that forgets its rows repeats a first attempt without a pause. That is no retry.
        let is_after_pause = self.elapsed >= history.offers[0] + Duration::from_secs(1);
        match history.trouble {
            MessageTrouble::Hangs if !self.is_repaired => HANG,
            MessageTrouble::RetriesHang if !self.is_repaired && is_after_pause => HANG,
            _ => self.latency,
        }
    }

    /// Lets the receiver react to a message.
    pub(super) fn receive(&mut self, id: i64) -> Publication {
        let history = &self.messages[&id];
        // A confirmation of a truncated row makes a minimal table remove the row that has the number now. Without
        // `NoticeReusedNumbers`, it ends the run with a failed assertion of the relay, before the order is violated.
        let spares_new_rows = !self.is_table_minimal && RelayRule::NoticeReusedNumbers.holds();
        match history.trouble {
            _ if !spares_new_rows && id <= self.truncated_at => {
                return Publication::Postponed { reason: "gone".to_owned() };
            }
            _ if self.is_repaired => {}
            MessageTrouble::None => {}
            MessageTrouble::PostponedOnce if history.offers.len() > 1 => {}
            MessageTrouble::RefusedThenPostponed if history.offers.len() > 2 => {
                return Publication::Postponed { reason: "not now".to_owned() };
            }
            MessageTrouble::Refused | MessageTrouble::RefusedThenPostponed => {
                // The receiver's words look like a hold, and must not become one.
                let reason = format!("{HOLD_PREFIX}no");
                return Publication::Failed(Failure::Refused { resource: "the receiver".to_owned(), reason });
            }
            _ => return Publication::Postponed { reason: "not now".to_owned() },
        }

        self.check_order(id, "is accepted", |earlier| earlier.was_skipped);
        self.messages.get_mut(&id).expect("it was offered").is_accepted = true;
        Publication::Confirmed
    }

    /// Checks that each earlier message with the key of this one is accepted, discarded or skipped.
    fn check_order(&mut self, id: i64, event: &str, is_skipped: fn(&MessageHistory) -> bool) {
        let history = &self.messages[&id];
        if history.key.is_none() || history.is_accepted {
            return;
        }
        let is_open =
            |earlier: &MessageHistory| !(earlier.is_accepted || earlier.is_discarded || is_skipped(earlier));
        let mut earlier = self.messages.range(..id);
        if let Some((open, _)) = earlier.find(|(_, earlier)| earlier.key == history.key && is_open(earlier)) {
            self.violation.get_or_insert(format!("order: {id} {event} before {open}"));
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
