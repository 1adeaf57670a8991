//! Writes the broker's answers to the table, and then frees their keys.

use super::relay::WhenRefused;
use super::relay_state::UnrecordedAnswers;
use super::relay_term::RelayTerm;
use super::rules::RelayRule;
use super::table::{HOLD_PREFIX, Refusal, Row, Setback, without_ids};
use crate::message::Message;
use crate::resource::Failure;
use bytes::Bytes;
use std::time::Duration;

/// Maximum length of a stored reason, in characters.
const REASON_CHARS_MAX: usize = 4096;

/// Row that the broker has not accepted.
pub(super) struct UnsentRow {
    row: Row,
    reason: String,
    /// True if the message was refused. If not, it was only postponed.
    is_counted: bool,
    /// Minimum pause that the broker asks for.
    pause: Duration,
}

/// Next step for a row that the broker has not accepted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SetbackFate {
    Retry,
    SetAside,
    SetAsideAndHold,
}

impl UnsentRow {
    pub(super) fn new(mut row: Row, reason: &str, is_counted: bool, pause: Duration) -> Self {
        // A retry reads the body again.
        row.message.body = Bytes::new();
        // A database or a terminal would not accept control characters.
        let readable = reason.chars().map(|sign| if sign.is_control() { ' ' } else { sign });
        Self { row, reason: readable.take(REASON_CHARS_MAX).collect(), is_counted, pause }
    }

    fn setback(&self, fate: SetbackFate) -> Setback {
        // A broker's own words must not make a row hold its key.
        let reason = self.reason.trim_start_matches(HOLD_PREFIX);
        let is_hold = fate == SetbackFate::SetAsideAndHold && RelayRule::StoreHold.holds();
        Setback {
            number: self.row.number,
            reason: if is_hold { format!("{HOLD_PREFIX}{reason}") } else { reason.to_owned() },
            is_counted: self.is_counted,
            is_aside: fate != SetbackFate::Retry,
        }
    }
}

impl RelayTerm {
    /// Records all answers that have arrived.
    pub(super) async fn record(&self) -> Result<(), Failure> {
        let Some(UnrecordedAnswers { confirmed, unsent, .. }) = self.state().answers.take() else {
            return Ok(());
        };

        // Confirmed rows come first, because they precede the unsent row of their key.
        if !confirmed.is_empty() {
            self.record_confirmed(&confirmed).await?;
        }
        if !unsent.is_empty() {
            self.record_unsent(unsent).await?;
        }

        self.state().table_outage = None;
        self.rows_ready.notify_one();
        Ok(())
    }

    async fn record_confirmed(&self, rows: &[(i64, String)]) -> Result<(), Failure> {
        let table = &self.relay.table;
        let numbers = without_ids(rows);
        let write = match self.relay.keep {
            Some(_) => table.keep_by_id(rows),
            None if RelayRule::RecordById.holds() => table.remove_by_id(rows),
            None => table.remove(&numbers),
        };
        self.relay.answer(write).await?;

        let mut state = self.state();
        for number in &numbers {
            state.is_read_wanted |= state.sending.release(*number);
            state.is_read_wanted |= state.retries.forget(*number);
        }
        state.unrecorded -= numbers.len();
        state.sent += numbers.len() as u64;
        Ok(())
    }

    async fn record_unsent(&self, rows: Vec<UnsentRow>) -> Result<(), Failure> {
        let fates: Vec<SetbackFate> = rows.iter().map(|unsent| self.fate(unsent)).collect();
        let setbacks: Vec<Setback> =
            rows.iter().zip(&fates).map(|(unsent, fate)| unsent.setback(*fate)).collect();

        // The table comes first. If a key went on before its row was set aside there, a successor would send that row late.
        // Only a refusal sets a row aside there. A postponed row that holds its key may have been revived meanwhile.
        let ids = rows.iter().map(|unsent| unsent.row.message.id.clone());
        let written: Vec<(Setback, String)> = setbacks
            .iter()
            .cloned()
            .zip(ids)
            .filter(|(setback, _)| setback.is_counted || !setback.is_aside)
            .collect();
        if !written.is_empty() {
            self.relay.answer(self.relay.table.note_by_id(&written)).await?;
        }

        let now = self.now();
        for ((unsent, fate), setback) in rows.into_iter().zip(fates).zip(setbacks) {
            let Setback { number, reason, is_counted, is_aside } = setback;
            let mut state = self.state();
            state.unrecorded -= 1;
            state.sending.release(number);
            let is_news = state.retries.add_failed(&unsent.row, &reason, now, unsent.pause);
            match fate {
                SetbackFate::Retry => {}
                SetbackFate::SetAside => state.is_read_wanted |= state.retries.forget(number),
                SetbackFate::SetAsideAndHold => state.retries.hold(number),
            }
            drop(state);

            if is_counted || is_news {
                let attempts = unsent.row.attempts + u32::from(is_counted);
                let Message { id, topic, .. } = unsent.row.message;
                (self.relay.report)(&Refusal { number, id, topic, attempts, reason, is_aside });
            }
        }
        Ok(())
    }

    fn fate(&self, unsent: &UnsentRow) -> SetbackFate {
        let when_refused = self.relay.when_refused;
        if self.state().retries.is_held(unsent.row.number) && RelayRule::KeepHold.holds() {
            // The row has had its one attempt. A relay that was only started without the setting must not end the hold.
            let is_skipped = unsent.is_counted && when_refused == Some(WhenRefused::Skip);
            return if is_skipped { SetbackFate::SetAside } else { SetbackFate::SetAsideAndHold };
        }

        if !unsent.is_counted || unsent.row.attempts + 1 < self.relay.attempts {
            SetbackFate::Retry
        } else if when_refused == Some(WhenRefused::Hold) && unsent.row.message.key.is_some() {
            SetbackFate::SetAsideAndHold
        } else {
            SetbackFate::SetAside
        }
    }
}
