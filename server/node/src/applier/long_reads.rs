//! Long reads: reads of ranges that have too many keys to count or filter in one round. Other requests, sessions and
//! members need not wait for them.

use crate::request::{MemberReply, Origin, Refusal, RequestResult};
use crate::storage::table_damage::catch_damage;
use oarlock_state::machine::stepped_read::{RangeCounts, ReadResult, SteppedRead};
use oarlock_state::{Machine, View};
use oarlock_types::command::{KeyRange, RangeQuery};
use oarlock_types::{Query, Rejection};
use std::collections::VecDeque;

/// Divisor for the number of records that long reads may examine in a round. All long reads together get at least this
/// part, however many short reads there are. A single long read gets at most this part before the next one continues.
const LONG_READ_DIVISOR: usize = 4;
/// Limit on the reads that are in progress at the same time. Each may hold a whole reply that lacks only a count.
const ACTIVE_READS_MAX: usize = 16;

/// Returns true if a query may examine any number of records.
pub(super) fn may_be_long(query: &Query) -> bool {
    matches!(query, Query::ReadTxn(_) | Query::Range(RangeQuery { range: KeyRange::Span { .. }, .. }))
}

/// Queue of reads that were not answered in their first round.
#[derive(Debug, Default)]
pub(super) struct LongReads {
    /// Reads in progress, which take turns.
    active: VecDeque<(Origin, SteppedRead)>,
    /// Reads that have not begun, and hold no data yet.
    waiting: VecDeque<(Origin, SteppedRead)>,
    counts: RangeCounts,
}

impl LongReads {
    /// Returns true if there are no long reads.
    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.waiting.is_empty()
    }

    /// Begins a read. Returns `None` if the read continues in a later round. If `waiting_max` reads wait, refuses it.
    pub(super) fn begin(
        &mut self,
        (machine, view): (&Machine, &dyn View),
        (origin, mut reading): (Origin, SteppedRead),
        left: &mut usize,
        waiting_max: usize,
    ) -> Option<RequestResult> {
        if *left > 0
            && let Some(result) = answer(|| machine.continue_read(view, &mut reading, &mut self.counts, left))
        {
            return Some(result);
        }
        if self.active.len() < ACTIVE_READS_MAX {
            self.active.push_back((origin, reading));
        } else if self.waiting.len() < waiting_max {
            reading.restart();
            self.waiting.push_back((origin, reading));
        } else {
            return Some(Err(Refusal::Busy { queue: "reads of many keys" }));
        }
        None
    }

    /// Continues the long reads, and returns the replies that are complete. `left` is what other reads have left of the
    /// `round_records` of this round.
    pub(super) fn continue_reads(
        &mut self,
        machine: &Machine,
        view: &dyn View,
        left: usize,
        round_records: usize,
    ) -> Vec<(Origin, RequestResult)> {
        let most = round_records.div_ceil(LONG_READ_DIVISOR);
        let mut left = left.max(most);
        let mut answers = Vec::new();
        while left > 0 {
            if self.active.len() < ACTIVE_READS_MAX {
                self.active.extend(self.waiting.pop_front());
            }
            let Some((origin, mut reading)) = self.active.pop_front() else { break };
            let share = left.min(most);
            let mut rest = share;
            match answer(|| machine.continue_read(view, &mut reading, &mut self.counts, &mut rest)) {
                Some(result) => answers.push((origin, result)),
                None => self.active.push_back((origin, reading)),
            }
            left -= (share - rest).max(1);
        }
        answers
    }

    /// Drops the reads of a connection that has ended.
    pub(super) fn disconnected(&mut self, conn: u64) {
        for reads in [&mut self.active, &mut self.waiting] {
            reads.retain(|(origin, _)| origin.conn != conn);
        }
    }
}

/// Does one step of a read, and returns its result if that was the last one.
fn answer(step: impl FnOnce() -> Result<Option<ReadResult>, Rejection>) -> Option<RequestResult> {
    let Ok(step) = catch_damage(step) else { return Some(Err(Refusal::damaged_table())) };
    match step {
        Ok(None) => None,
        Ok(Some(ReadResult { reply: answer, revision, index })) => {
            Some(Ok(MemberReply::Answer { answer, revision, index: index.get() }))
        }
        Err(rejection) => Some(Err(rejection.into())),
    }
}
