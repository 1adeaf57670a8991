//! Sent messages that stay in the table for the [journal](crate::journal).
//!
//! The column `number` shows the state of a row:
//!
//! | number | row |
//! | --- | --- |
//! | below [`KEPT_END`] | sent and kept, in the order of sending; `at` is the time of sending |
//! | from there to -1 | to be sent again, before all others |
//! | positive | inserted by a program, and not sent yet |
//!
//! So existing tables need no new column and no new index: the primary key separates kept rows from those that a relay
//! reads. Kept rows also have the flag `aside`, so that relays of older releases do not send them.

use super::portable_sql::{PortableSql, SqlParameter, id_condition, number_list};
use super::table::without_ids;
use crate::resource::Failure;
use std::time::Duration;

/// Number above those of all kept rows, and below those of all other rows.
pub(crate) const KEPT_END: i64 = -(1 << 61);
/// Number of the first kept row.
const KEPT_FIRST: i64 = -(1 << 62);
/// Maximum number of rows that one statement deletes.
const DROP_MAX: usize = 5000;

/// Marks rows as sent, in this order.
pub(super) async fn keep(table: &dyn PortableSql, numbers: &[i64]) -> Result<(), Failure> {
    keep_where(table, numbers, &format!("number IN ({})", number_list(numbers)), &[]).await
}

/// Marks rows as sent, in this order, if they still have these message ids.
pub(super) async fn keep_by_id(table: &dyn PortableSql, rows: &[(i64, String)]) -> Result<(), Failure> {
    let (condition, ids) = id_condition(table.dialect(), rows);
    keep_where(table, &without_ids(rows), &condition, &ids).await
}

/// Marks the rows that meet a condition as sent. `numbers` gives their order, and must contain them all.
async fn keep_where(
    table: &dyn PortableSql,
    numbers: &[i64],
    condition: &str,
    parameters: &[SqlParameter],
) -> Result<(), Failure> {
    if numbers.is_empty() {
        return Ok(());
    }
    // The new numbers do not depend on the old ones, which a restored database may give out a second time.
    let next = format!(
        "SELECT coalesce(max(number) + 1, {KEPT_FIRST}) FROM oarlock_outbox WHERE number < {KEPT_END}"
    );
    let next = table.select(&next, &[]).await?.first().map_or(KEPT_FIRST, |row| row.number(0));
    let cases: Vec<String> =
        numbers.iter().zip(next..).map(|(old, new)| format!("WHEN {old} THEN {new}")).collect();
    let update = format!(
        "UPDATE oarlock_outbox SET number = CASE number {} END, at = {}, attempts = 0, aside = true, \
         reason = 'sent, and kept for the journal' WHERE {condition}",
        cases.join(" "),
        table.dialect().now
    );
    table.change(&update, parameters).await.map(drop)
}

/// Deletes some of the rows that were sent longer ago than `age`. Returns whether there may be more of them.
pub(super) async fn drop_old(table: &dyn PortableSql, age: Duration) -> Result<bool, Failure> {
    let dialect = table.dialect();
    let oldest = format!(
        "SELECT number, {} - {} FROM oarlock_outbox WHERE number < {KEPT_END} ORDER BY number LIMIT {DROP_MAX}",
        dialect.now_ms, dialect.at_ms
    );
    let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    let rows = table.select(&oldest, &[]).await?;
    let old: Vec<i64> = rows.iter().take_while(|row| row.number(1) > age).map(|row| row.number(0)).collect();
    if let Some(last) = old.last() {
        table.change(&format!("DELETE FROM oarlock_outbox WHERE number <= {last}"), &[]).await?;
    }
    Ok(old.len() == DROP_MAX)
}

/// Makes the relay send kept rows again: with their ids, in their order, and before all rows that wait.
pub(crate) async fn send_again(table: &dyn PortableSql, numbers: &[i64]) -> Result<(), Failure> {
    let Some(last) = numbers.iter().max() else { return Ok(()) };
    let first_unsent = format!("SELECT min(number) FROM oarlock_outbox WHERE number > {KEPT_END}");
    let end = table.select(&first_unsent, &[]).await?.first().map_or(0, |row| row.number(0).min(0));
    // One statement, so that the relay sees all of these rows or none.
    let update = format!(
        "UPDATE oarlock_outbox SET number = number + {}, aside = false, reason = NULL WHERE number IN ({})",
        end - 1 - last,
        number_list(numbers)
    );
    table.change(&update, &[]).await.map(drop)
}
