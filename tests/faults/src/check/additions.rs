//! Checks that each addition to a counter ran as often as its client was told: once if it succeeded, never if it
//! failed, and at most once if the outcome is unknown.
//!
//! The bounds of [`counter`](super::counter) cannot show that. An addition of unknown outcome that never ran leaves
//! room for another one to run twice. So each addition to a key adds another power of four, and each digit of the
//! counter in base four says how often one addition ran.

use super::{Anomaly, CheckVerdict, HistoryCheck};
use crate::history::{History, Operation, OperationOutcome};
use std::collections::BTreeMap;

/// Judges how often each addition ran.
#[derive(Clone, Copy, Debug, Default)]
pub struct Additions;

const NAME: &str = "additions";

/// Maximum number of additions to one key. Their sum stays below 2^53, up to which all readers of JSON count exactly.
pub const PER_KEY: u64 = 25;

/// Returns the amount of the addition at this position among those to its key.
///
/// # Panics
/// If `position` is not below [`PER_KEY`].
pub fn amount(position: u64) -> u64 {
    assert!(position < PER_KEY, "a key has no addition {position}");
    1 << (2 * position)
}

/// Additions to one key, and the values that clients saw.
#[derive(Default)]
struct CounterOperations<'h> {
    by_amount: BTreeMap<u64, &'h Operation>,
    values: Vec<(&'h Operation, u64)>,
}

impl HistoryCheck for Additions {
    fn name(&self) -> &'static str {
        NAME
    }

    fn judge(&self, history: &History) -> CheckVerdict {
        let mut counters: BTreeMap<Option<&str>, CounterOperations<'_>> = BTreeMap::new();
        let mut unreadable = 0;
        for operation in history.operations.iter().filter(|one| one.f == "add" || one.f == "read") {
            let counter = counters.entry(operation.key.as_deref()).or_default();
            let mut value = &operation.output;
            if operation.f == "add" {
                value = &operation.output["value"];
                let own = (0..PER_KEY).map(amount).find(|amount| operation.input == *amount);
                let is_unique = own.is_some_and(|own| counter.by_amount.insert(own, operation).is_none());
                unreadable += u64::from(!is_unique);
            }
            match value.as_u64() {
                Some(value) => counter.values.push((operation, value)),
                None => unreadable += u64::from(operation.is_ok()),
            }
        }
        if unreadable > 0 {
            let summary = format!("{unreadable} operations have no value, or no power of four of their own");
            return CheckVerdict::unknown(NAME, summary);
        }
        let mut anomalies = Vec::new();
        let mut count = 0;
        let mut unchecked = 0;
        for counter in counters.values() {
            for (&amount, &addition) in &counter.by_amount {
                count += 1;
                anomalies.extend(counter.first_anomaly(addition, amount));
                unchecked += u64::from(!counter.is_seen_after(addition));
            }
        }
        let summary = format!(
            "{count} additions: {} ran too often or too seldom, {unchecked} were not read afterwards",
            anomalies.len()
        );
        CheckVerdict::of(NAME, summary, anomalies)
            .unless_unread(unchecked + u64::from(count == 0))
            .count("additions", count)
    }
}

impl CounterOperations<'_> {
    /// Returns the first value of the counter that contradicts the outcome of an addition.
    fn first_anomaly(&self, addition: &Operation, amount: u64) -> Option<Anomaly> {
        self.values.iter().find_map(|&(reader, value)| {
            let is_due = reader.index == addition.index || has_ended_before(addition, reader);
            let what = match (value / amount % 4, addition.outcome) {
                (0, OperationOutcome::Ok) if is_due => "was acknowledged, and is lost".to_owned(),
                (1, OperationOutcome::Fail) => "ran although it had failed".to_owned(),
                (0 | 1, _) => return None,
                (runs, _) => format!("ran {runs} times"),
            };
            let key = addition.key.as_deref().unwrap_or("the counter");
            let what = format!("the addition of {amount} to {key} {what}");
            Some(Anomaly::new(what, [addition.index, reader.index]))
        })
    }

    /// Returns whether a client saw the counter after the addition had ended.
    fn is_seen_after(&self, addition: &Operation) -> bool {
        self.values.iter().any(|(reader, _)| has_ended_before(addition, reader))
    }
}

fn has_ended_before(earlier: &Operation, later: &Operation) -> bool {
    earlier.ended.is_some_and(|ended| ended < later.invoked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Judgement;
    use crate::check::counter::Counter;
    use crate::testing::HistoryBuilder;
    use serde_json::json;

    /// Returns a history in which adding 1 succeeds, 4 fails, 16 has an unknown outcome, and a read returns `total`.
    fn history(total: u64) -> History {
        let mut story = HistoryBuilder::of("counter");
        story.ok("add", "a", json!(1), json!({"value": 1}));
        story.fail("add", "a", json!(4));
        story.info("add", "a", json!(16));
        story.ok("read", "a", json!({}), json!(total));
        story.history()
    }

    fn anomalies(total: u64) -> Vec<String> {
        Additions.judge(&history(total)).anomalies.into_iter().map(|anomaly| anomaly.what).collect()
    }

    #[test]
    fn an_addition_of_unknown_outcome_may_run_once_or_never() {
        for total in [1, 17] {
            assert_eq!(Additions.judge(&history(total)).judgement, Judgement::Valid);
        }
        assert_eq!(anomalies(33), ["the addition of 16 to a ran 2 times"]);
    }

    #[test]
    fn additions_that_are_doubled_lost_or_run_after_a_failure_are_found_within_the_bounds() {
        for (total, expected) in [
            (2, "the addition of 1 to a ran 2 times"),
            (5, "the addition of 4 to a ran although it had failed"),
            (16, "the addition of 1 to a was acknowledged, and is lost"),
        ] {
            assert_eq!(anomalies(total), [expected]);
            assert_eq!(
                Counter.judge(&history(total)).judgement,
                Judgement::Valid,
                "the bounds allow {total}"
            );
        }
    }

    #[test]
    fn a_counter_that_nobody_read_at_the_end_and_equal_amounts_are_no_pass() {
        let mut unread = history(1);
        unread.operations.pop();
        assert_eq!(Additions.judge(&unread).judgement, Judgement::Unknown);
        let mut equal = history(1);
        equal.operations[2].input = json!(1);
        assert_eq!(Additions.judge(&equal).judgement, Judgement::Unknown);
    }
}
