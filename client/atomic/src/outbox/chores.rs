//! Work that a relay does at its start, or at intervals: it checks the database, and follows what others do to the table.

use super::reading::LoadedRows;
use super::relay::WhenRefused;
use super::relay_term::RelayTerm;
use super::rules::RelayRule;
use super::table::{EntryFilter, OutboxEntry};
use crate::resource::Failure;
use std::collections::BTreeMap;
use std::time::Duration;

/// Interval between checks that the database is not a replica.
const ROLE_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Interval between queries for tried rows that are missing in the retry queue.
const LEARN_EVERY: Duration = Duration::from_secs(30);
/// Interval between deletions of old kept rows, and the pause between two deletions while old rows are left.
const DROP_EVERY: Duration = Duration::from_secs(10);
const DROP_PAUSE: Duration = Duration::from_millis(20);
/// Interval between checks whether an operator has revived or discarded a row that holds its key.
const HOLD_CHECK_EVERY: Duration = Duration::from_secs(2);

impl RelayTerm {
    /// Does the chores that are due.
    pub(super) async fn do_chores(&self) -> Result<(), Failure> {
        let now = self.now();
        let now = self.state().due_time(now);
        let table = &self.relay.table;

        // The role comes first: on a replica, a relay must neither write nor send.
        if self.state().chores.check_role <= now {
            self.relay.answer(table.check_primary()).await?;
            self.state().chores.check_role = self.now() + ROLE_CHECK_EVERY;
        }
        // This comes before the first read, which would take a held row for one that waits for an operator.
        if !self.state().chores.has_tried_held_rows {
            self.try_held_rows().await?;
            self.state().chores.has_tried_held_rows = true;
        }
        if self.state().chores.learn <= now {
            self.learn().await?;
            self.state().chores.learn = self.now() + LEARN_EVERY;
        }
        if self.state().hold_check_time().is_some_and(|time| time <= now) {
            self.check_holds().await?;
            self.state().chores.check_holds = self.now() + HOLD_CHECK_EVERY;
        }

        // One call deletes only some rows, so that new messages do not wait.
        let is_drop_due = self.state().chores.drop_kept <= now;
        if let Some(age) = self.relay.keep.filter(|_| is_drop_due) {
            let are_more_left = self.relay.answer(table.drop_kept(age)).await?;
            let pause = if are_more_left { DROP_PAUSE } else { DROP_EVERY.min(age) };
            self.state().chores.drop_kept = self.now() + pause;
        }
        Ok(())
    }

    /// Gives each row that holds its key another attempt. The table does not change, so the row stays set aside.
    async fn try_held_rows(&self) -> Result<(), Failure> {
        if self.relay.when_refused == Some(WhenRefused::Hold) && !self.relay.table.can_hold_keys() {
            let reason = "this implementation of `Table` cannot hold keys".to_owned();
            return Err(Failure::Refused { resource: "the outbox".to_owned(), reason });
        }
        if !RelayRule::TryHeldAtStart.holds() {
            return Ok(());
        }

        let holding = self.holding_rows(i64::MIN, i64::MAX).await?;
        let mut state = self.state();
        let begun = state.begun;
        for entry in holding {
            state.retries.learn(entry.number, entry.key, entry.attempts, begun);
            state.retries.set_held(entry.number, true);
        }
        Ok(())
    }

    /// Adds the rows that another relay has tried to the retry queue.
    async fn learn(&self) -> Result<(), Failure> {
        let mut after = i64::MIN;
        loop {
            let tried = self.relay.answer(self.relay.table.tried(after, self.relay.limits.page)).await?;
            let Some(last) = tried.last() else { return Ok(()) };
            after = last.number;

            let mut state = self.state();
            let begun = state.begun;
            for entry in tried {
                // A key that is being sent gets no second row in flight. A later read or chore finds this one.
                if !state.sending.has(entry.number, entry.key.as_deref()) {
                    state.retries.learn(entry.number, entry.key, entry.attempts, begun);
                }
            }
        }
    }

    /// Ends the holds that the table does not show any more.
    async fn check_holds(&self) -> Result<(), Failure> {
        let mut ended = self.state().retries.holds();
        let (Some(first), Some(last)) = (ended.first(), ended.last()) else { return Ok(()) };
        let holding = self.holding_rows(first.saturating_sub(1), *last).await?;
        let holding: BTreeMap<_, _> =
            holding.iter().map(|entry| (entry.number, entry.key.as_deref())).collect();
        self.state().forget_replaced_rows(&holding)?;
        ended.retain(|number| !holding.contains_key(number));

        for numbers in ended.chunks(self.relay.limits.batch) {
            let LoadedRows { missing, .. } = self.load(numbers).await?;
            let mut state = self.state();
            let begun = state.begun;
            for number in numbers {
                if missing.contains(number) {
                    // The row was discarded, or set aside without a hold. Its key goes on.
                    state.is_read_wanted |= state.retries.forget(*number);
                } else {
                    // The row was revived. It blocks its key until it is sent.
                    state.retries.revive(*number, begun);
                }
            }
        }
        Ok(())
    }

    /// Returns the rows after `after` that hold their key, at least up to `last`.
    async fn holding_rows(&self, mut after: i64, last: i64) -> Result<Vec<OutboxEntry>, Failure> {
        let page = self.relay.limits.page;
        let mut holding = Vec::new();
        while self.relay.table.can_hold_keys() && after < last {
            let entries = self.relay.answer(self.relay.table.list(EntryFilter::Aside, after, page)).await?;
            after = entries.last().filter(|_| entries.len() == page).map_or(last, |entry| entry.number);
            holding.extend(entries.into_iter().filter(OutboxEntry::holds_key));
        }
        Ok(holding)
    }
}
