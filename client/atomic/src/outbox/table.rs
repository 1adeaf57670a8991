//! Interface to the outbox's table, for the relay and for operators.

use crate::message::Message;
use crate::resource::{Failure, Problem};
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::{Duration, SystemTime};

/// Size in bytes of message bodies after which a page ends, to limit the relay's memory. A single message may be
/// larger.
pub(super) const PAGE_BYTES: usize = 16 * 1024 * 1024;
/// Beginning of the `reason` of a set-aside row that holds its key. Tables contain it, so it may not change.
pub(super) const HOLD_PREFIX: &str = "holds its key: ";

/// Message in the table that is still to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Number that determines the order.
    pub number: i64,
    /// Number of refusals.
    pub attempts: u32,
    /// Message to be sent.
    pub message: Message,
    /// Reason why the message can never be sent, if there is one.
    pub flaw: Option<String>,
}

/// Message that was refused or postponed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Number of the row in the table.
    pub number: i64,
    /// Id of the message.
    pub id: String,
    /// Topic of the message.
    pub topic: String,
    /// Number of refusals.
    pub attempts: u32,
    /// Last reason that the broker gave.
    pub reason: String,
    /// True if the message was set aside. If not, it is tried again.
    pub is_aside: bool,
}

/// Record of a message that the broker has not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setback {
    /// Number of the row in the table.
    pub number: i64,
    /// Reason that the broker gave.
    pub reason: String,
    /// True if the message was refused. If not, it was only postponed.
    pub is_counted: bool,
    /// True if the relay sets the message aside.
    pub is_aside: bool,
}

/// Filter for [lists](Table::list) of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryFilter {
    /// Messages that have not been sent.
    All,
    /// Messages that were set aside, refused or postponed.
    Failing,
    /// Messages that were set aside.
    Aside,
}

/// Message in the outbox, without headers and body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxEntry {
    /// Number of the row in the table.
    pub number: i64,
    /// Id of the message.
    pub id: String,
    /// Topic of the message.
    pub topic: String,
    /// Ordering key: messages with the same key are sent in order.
    pub key: Option<String>,
    /// Time at which the message was put into the outbox, by the database's clock.
    pub since: Option<SystemTime>,
    /// Number of refusals.
    pub attempts: u32,
    /// Last reason that the broker gave, if it has not accepted the message.
    pub reason: Option<String>,
    /// True if the message was set aside.
    pub is_aside: bool,
}

/// Unsent rows of one ordering key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRows {
    /// Lowest number.
    pub first: i64,
    /// Number of rows.
    pub count: u64,
}

impl KeyRows {
    /// Counts a row under its key, if it has one. Rows must come in order.
    pub(super) fn count_row(by_key: &mut BTreeMap<String, Self>, row: &Row) {
        if let Some(key) = &row.message.key {
            by_key.entry(key.clone()).or_insert(Self { first: row.number, count: 0 }).count += 1;
        }
    }
}

impl OutboxEntry {
    /// Returns whether the message is set aside, and later messages with its key [wait for it](super::WhenRefused::Hold).
    pub fn holds_key(&self) -> bool {
        self.is_aside && self.reason.as_ref().is_some_and(|reason| reason.starts_with(HOLD_PREFIX))
    }
}

impl Row {
    /// Creates a row from the columns of the table. Rows that were inserted by hand can have invalid headers;
    /// [`flaw`](Self::flaw) then says so.
    pub fn new(number: i64, attempts: u32, message: Message, headers: &str) -> Self {
        match serde_json::from_str(headers) {
            Ok(headers) => Self { number, attempts, message: Message { headers, ..message }, flaw: None },
            Err(error) => {
                let flaw = Some(format!("its headers are not a JSON object of strings: {error}"));
                Self { number, attempts, message, flaw }
            }
        }
    }
}

impl Display for Refusal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { number, id, topic, attempts, reason, is_aside } = self;
        let (reason, fate) = match reason.strip_prefix(HOLD_PREFIX) {
            Some(reason) if *is_aside => (reason, "It is set aside, and later messages with its key wait"),
            _ if *is_aside => (reason.as_str(), "It is set aside"),
            _ => (reason.as_str(), "It is tried again"),
        };
        if *attempts == 0 {
            return write!(f, "message {number} ({id}) to {topic:?} has to wait: {reason}. {fate}");
        }
        write!(f, "message {number} ({id}) to {topic:?} was refused {attempts} times: {reason}. {fate}")
    }
}

/// Table `oarlock_outbox` in one kind of database. Only one relay may work with it at a time; lists can be read at any
/// time.
///
/// Methods with a default implementation were added later. By default they use the other methods as far as possible.
#[async_trait]
pub trait Table: Send + Sync {
    /// Creates the table if it is missing.
    async fn init(&self) -> Result<(), Failure>;

    /// Returns whether the table exists.
    async fn exists(&self) -> Result<bool, Failure> {
        Ok(true)
    }

    /// Returns the first rows after a number, in order, at most `most`, and fewer if their bodies are large. Leaves out
    /// rows that were set aside, and rows with one of the keys in `without`.
    async fn page(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure>;

    /// Returns rows like [`page`](Self::page), but leaves out those that were refused or postponed before, if the table
    /// can tell.
    async fn new_rows(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.page(after, without, most).await
    }

    /// Returns rows like [`page`](Self::page), from one snapshot, and also those that
    /// [hold their key](OutboxEntry::holds_key). May leave out rows without a key that [`tried`](Self::tried) returns.
    async fn unsent(&self, after: i64, without: &[String], most: usize) -> Result<Vec<Row>, Failure> {
        self.page(after, without, most).await
    }

    /// Counts for each of these keys the rows up to the number `last` that [`unsent`](Self::unsent) would return. Leaves
    /// out keys without such a row.
    async fn key_rows(&self, keys: &[String], last: i64) -> Result<BTreeMap<String, KeyRows>, Failure> {
        let mut by_key = BTreeMap::new();
        let mut after = i64::MIN;
        while after < last {
            let rows = self.unsent(after, &[], 1000).await?;
            after = rows.last().map_or(last, |row| row.number);
            rows.iter().filter(|row| row.number <= last).for_each(|row| KeyRows::count_row(&mut by_key, row));
        }
        Ok(keys.iter().filter_map(|key| by_key.remove_entry(key)).collect())
    }

    /// Returns whether a relay may use [`WhenRefused::Hold`](super::WhenRefused::Hold). For that, the table must implement
    /// [`unsent`](Self::unsent), [`list`](Self::list) and [`note`](Self::note). By default, `false`.
    fn can_hold_keys(&self) -> bool {
        false
    }

    /// Returns the rows after a number that [`new_rows`](Self::new_rows) leaves out because they were refused or
    /// postponed, in order, at most `most`.
    async fn tried(&self, _after: i64, _most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        Ok(Vec::new())
    }

    /// Returns the rows with these numbers, in order. Leaves out rows that were removed or set aside. Returns only the
    /// first ones if their bodies are large.
    async fn rows(&self, numbers: &[i64]) -> Result<Vec<Row>, Failure> {
        let mut rows = Vec::new();
        for number in numbers {
            let next = self.page(number.saturating_sub(1), &[], 1).await?;
            rows.extend(next.into_iter().filter(|row| row.number == *number));
        }
        Ok(rows)
    }

    /// Removes sent rows.
    async fn remove(&self, numbers: &[i64]) -> Result<(), Failure>;

    /// Marks rows as sent, in this order, instead of removing them. Pages and lists leave such rows out. By default,
    /// refuses.
    async fn keep(&self, _numbers: &[i64]) -> Result<(), Failure> {
        Err(cannot_keep())
    }

    /// Deletes some of the kept rows that were sent longer ago than `age`. Returns whether there may be more of them.
    /// By default, refuses.
    async fn drop_kept(&self, _age: Duration) -> Result<bool, Failure> {
        Err(cannot_keep())
    }

    /// Counts a refusal of a row, and stores whether the row is set aside.
    async fn refuse(&self, number: i64, reason: &str, is_aside: bool) -> Result<(), Failure>;

    /// Records several refused or postponed rows at once.
    async fn note(&self, setbacks: &[Setback]) -> Result<(), Failure> {
        for Setback { number, reason, is_aside, .. } in setbacks.iter().filter(|setback| setback.is_counted) {
            self.refuse(*number, reason, *is_aside).await?;
        }
        Ok(())
    }

    /// Removes sent rows like [`remove`](Self::remove), given as number and message id. Atomically leaves out rows that
    /// have another id: a restored or truncated table uses its numbers again. By default, ignores the ids.
    async fn remove_by_id(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        self.remove(&without_ids(rows)).await
    }

    /// Marks rows as sent like [`keep`](Self::keep), but only those that still have the given message id. By default,
    /// ignores the ids.
    async fn keep_by_id(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        self.keep(&without_ids(rows)).await
    }

    /// Records setbacks like [`note`](Self::note), but only in rows that still have the given message id. By default,
    /// ignores the ids.
    async fn note_by_id(&self, setbacks: &[(Setback, String)]) -> Result<(), Failure> {
        self.note(&without_ids(setbacks)).await
    }

    /// Waits until there may be new rows, at most for `most`.
    async fn wait(&self, most: Duration);

    /// Returns refused messages in order, at most `most`.
    async fn refused(&self, most: usize) -> Result<Vec<Refusal>, Failure>;

    /// Returns messages after a number in order, at most `most`.
    async fn list(&self, filter: EntryFilter, after: i64, most: usize) -> Result<Vec<OutboxEntry>, Failure> {
        let refused = self.refused(usize::MAX).await?;
        let is_meant =
            |refusal: &Refusal| refusal.number > after && (refusal.is_aside || filter != EntryFilter::Aside);
        let entry = |Refusal { number, id, topic, attempts, reason, is_aside }| OutboxEntry {
            number,
            id,
            topic,
            key: None,
            since: None,
            attempts,
            reason: Some(reason),
            is_aside,
        };
        Ok(refused.into_iter().filter(is_meant).take(most).map(entry).collect())
    }

    /// Makes the relay try a message again that was set aside. Returns whether there was one with this number.
    async fn revive(&self, number: i64) -> Result<bool, Failure>;

    /// Deletes a message that was set aside. Returns whether there was one with this number.
    async fn discard(&self, number: i64) -> Result<bool, Failure>;

    /// Fails if the database is a replica. A relay must not send from there, because the primary's relay sends the same
    /// rows. By default, succeeds.
    async fn check_primary(&self) -> Result<(), Failure> {
        Ok(())
    }

    /// Drops the connection, so that the next call opens another. The relay calls this when the database hangs.
    async fn disconnect(&self) {}

    /// Checks for problems that would do harm later, for example missing privileges.
    async fn check(&self) -> Result<Vec<Problem>, Failure> {
        Ok(Vec::new())
    }
}

/// Returns numbers or setbacks without their message ids.
pub(super) fn without_ids<T: Clone>(pairs: &[(T, String)]) -> Vec<T> {
    pairs.iter().map(|(value, _)| value.clone()).collect()
}

fn cannot_keep() -> Failure {
    let reason = "this implementation of `Table` cannot keep sent messages".to_owned();
    Failure::Refused { resource: "the outbox".to_owned(), reason }
}

/// Builds a message from the columns that the rows of all tables begin with.
pub(super) fn message(id: String, topic: String, key: Option<String>, body: Vec<u8>) -> Message {
    Message { id, topic, key, body: Bytes::from(body), ..Message::default() }
}

/// Converts a number for SQL's `LIMIT`.
pub(super) fn limit(most: usize) -> i64 {
    i64::try_from(most).unwrap_or(i64::MAX)
}

/// Returns the SQL condition that excludes `count` keys, for databases that accept no arrays as parameters. `key` is
/// the dialect's expression for the column.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(super) fn without_keys(key: &str, count: usize) -> String {
    if count == 0 {
        return String::new();
    }
    format!(" AND (ordering_key IS NULL OR {key} NOT IN ({}))", vec!["?"; count].join(", "))
}

/// SQL condition for rows that were never tried, or that an operator has revived.
pub(super) const IS_NEW: &str = "NOT aside AND attempts = 0 AND reason IS NULL";
/// SQL condition for [`Table::unsent`]. It contains [`HOLD_PREFIX`] and its length.
pub(super) const IS_UNSENT: &str = "(NOT aside AND attempts = 0 AND reason IS NULL OR ordering_key IS NOT NULL \
    AND (NOT aside OR substr(reason, 1, 15) = 'holds its key: '))";
/// SQL condition for all other rows that are still to be sent.
pub(super) const IS_TRIED: &str = "NOT aside AND (attempts > 0 OR reason IS NOT NULL)";

/// Returns the problem of a database without the table.
pub(super) fn no_table() -> Problem {
    Problem {
        what: "There is no table oarlock_outbox".to_owned(),
        remedy: "Create it: oarlock outbox init".to_owned(),
    }
}

/// Returns the problem of a missing privilege that the relay needs.
pub(super) fn no_right(right: &str, reason: &str) -> Problem {
    let what = format!("This user may not {right} on the table oarlock_outbox ({reason})");
    Problem { what, remedy: "GRANT SELECT, UPDATE, DELETE ON oarlock_outbox to the relay's user".to_owned() }
}

/// Statements that change nothing, but show which of the relay's privileges are missing.
pub(super) const RIGHTS: [(&str, &str); 3] = [
    ("SELECT", "SELECT number FROM oarlock_outbox WHERE number IS NULL"),
    ("UPDATE", "UPDATE oarlock_outbox SET attempts = 0 WHERE number IS NULL"),
    ("DELETE", "DELETE FROM oarlock_outbox WHERE number IS NULL"),
];

impl EntryFilter {
    /// Returns the filter as an SQL condition.
    pub(super) fn condition(self) -> &'static str {
        match self {
            Self::All => "true",
            Self::Failing => "(aside OR attempts > 0 OR reason IS NOT NULL)",
            Self::Aside => "aside",
        }
    }
}

/// Returns the query for a page of rows, for databases that would copy the bodies to sum up their lengths. The query
/// reads the lengths first, and then the rows that fit. `condition` selects the rows; the last parameter is the
/// `LIMIT`.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(super) fn page_query(condition: &str, body: &str) -> String {
    format!(
        "SELECT o.number, o.id, o.topic, o.ordering_key, o.headers, {body}, o.attempts FROM \
         (SELECT number, sum(bytes) OVER (ORDER BY number) - bytes AS ahead FROM \
         (SELECT number, length(body) AS bytes FROM oarlock_outbox WHERE {condition} ORDER BY number LIMIT ?) AS first) \
         AS fitting JOIN oarlock_outbox AS o ON o.number = fitting.number WHERE ahead < {PAGE_BYTES} ORDER BY o.number"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_know_the_prefix_of_held_rows() {
        assert!(IS_UNSENT.contains(&format!("1, {}) = '{HOLD_PREFIX}'", HOLD_PREFIX.len())));
    }

    #[test]
    fn headers_that_are_none_are_told_with_the_row() {
        let row = |headers| Row::new(7, 0, Message::new("t", ""), headers);
        assert_eq!(row("{\"a\":\"b\"}").message, Message::new("t", "").header("a", "b"));
        for wrong in ["", "[]", "{\"a\":1}", "null"] {
            assert!(row(wrong).flaw.unwrap().contains("JSON object of strings"), "{wrong:?}");
        }
    }
}
