//! Checks that every key behaves as a register: each operation takes effect at one moment between its invocation and
//! its return.
//!
//! Source: Herlihy and Wing, "Linearizability: a correctness condition for concurrent objects" (1990), section 3
//! (definition) and theorem 1 (locality: keys can be judged one by one). The search comes from the fault tests
//! ([`search`]).

use super::Violation;
use crate::history::{ClientOperation, number_in};
use oarlock_faults::check::linearizable::search::{self, Model, OrderSearchResult};
use oarlock_node::core::request::Consistency;
use oarlock_types::command::{CompareTarget, KeyRange, KvOp, KvOpReply, KvTxn};
use std::collections::BTreeMap;

/// Content of a register: the last number that was written, or nothing.
pub type RegisterValue = Option<u64>;

/// Operation on a register, with the known part of its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterAction {
    /// A read that returned this content.
    Read(RegisterValue),
    /// A write.
    Write {
        /// The new content; `None` for a deletion.
        new: RegisterValue,
        /// The previous content, if the response has it.
        before: Option<RegisterValue>,
    },
    /// A compare-and-swap, which writes `new` if the content is `expected`.
    Swap {
        /// Expected content.
        expected: RegisterValue,
        /// The new content.
        new: u64,
        /// True if the content was written; `None` if that is unknown.
        swapped: Option<bool>,
    },
}

/// Operation on a register, with the times of its invocation and return.
pub type Event = search::Event<RegisterAction>;

/// Result of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinearizabilityResult {
    /// An order explains all results.
    Linearizable,
    /// The results contradict every order. Has the positions of the operations in the longest order that explains a
    /// part.
    Violated(Vec<usize>),
    /// Undecided within the budget.
    Unknown,
}

/// Maximum number of search steps for one key.
const BUDGET: u64 = 400_000;

/// Checks every key that is a register, by the operations on single keys.
pub fn check(history: &[ClientOperation], is_register: impl Fn(&[u8]) -> bool) -> Result<u64, Violation> {
    let mut keys: BTreeMap<&[u8], Vec<(u64, Event)>> = BTreeMap::new();
    for operation in history {
        if let Some((key, event)) = event_of(operation, &is_register) {
            keys.entry(key).or_default().push((operation.number, event));
        }
    }
    let mut undecided = 0;
    for (key, events) in keys {
        let plain: Vec<Event> = events.iter().map(|(_, event)| *event).collect();
        match judge(&plain, BUDGET) {
            LinearizabilityResult::Linearizable => {}
            LinearizabilityResult::Unknown => undecided += 1,
            LinearizabilityResult::Violated(prefix) => return Err(describe(key, &events, &prefix)),
        }
    }
    Ok(undecided)
}

fn describe(key: &[u8], events: &[(u64, Event)], prefix: &[usize]) -> Violation {
    let stuck: Vec<String> = events
        .iter()
        .enumerate()
        .filter(|(position, (_, event))| event.returned.is_some() && !prefix.contains(position))
        .take(4)
        .map(|(_, (number, event))| format!("operation {number}: {event:?}"))
        .collect();
    let last = prefix.last().map(|position| events[*position]);
    Violation::new(
        "linearizable",
        format!(
            "key {}: {} of {} operations can be explained, the last one being {last:?}; then none of: {}",
            String::from_utf8_lossy(key),
            prefix.len(),
            events.len(),
            stuck.join("; ")
        ),
    )
}

/// Returns an operation on a register with the register's key, or `None` if the operation concerns no register or
/// certainly had no effect.
///
/// A transaction with several keys counts as an operation on the one register among them: if the whole store is
/// linearizable, so is each key.
fn event_of<'o>(
    operation: &'o ClientOperation,
    is_register: &impl Fn(&[u8]) -> bool,
) -> Option<(&'o [u8], Event)> {
    let timed = |action, returned| Event { invoked: operation.invoked, returned, action };
    if let Some((range, consistency)) = operation.range() {
        let (reply, _) = operation.ranged()?;
        let KeyRange::Key(key) = &range.range else { return None };
        if consistency != Consistency::Linearizable || range.revision.get() != 0 || !is_register(key) {
            return None;
        }
        let content = reply.records.first().and_then(|record| number_in(&record.value));
        return Some((key, timed(RegisterAction::Read(content), operation.returned)));
    }
    let txn = operation.txn()?;
    if !operation.is_uncertain() && operation.reply().is_none() {
        return None;
    }
    let results = operation.results();
    let position = txn.then.iter().position(|op| key_of(op).is_some_and(is_register))?;
    let result = results.and_then(|results| results.results.get(position));
    let (key, action) = action_of(txn, &txn.then[position], results.map(|r| r.succeeded), result)?;
    // Without results, it is unknown when the operation took effect.
    let returned = results.and(operation.returned);
    Some((key, timed(action, returned)))
}

/// Returns the single key that an operation writes.
fn key_of(op: &KvOp) -> Option<&[u8]> {
    match op {
        KvOp::Put(put) => Some(&put.key),
        KvOp::Delete { range: KeyRange::Key(key), .. } | KvOp::Update { key, .. } => Some(key),
        KvOp::Delete { .. } | KvOp::Range(_) | KvOp::Txn(_) | KvOp::PutSequential { .. } => None,
    }
}

fn action_of<'t>(
    txn: &KvTxn,
    op: &'t KvOp,
    succeeded: Option<bool>,
    result: Option<&KvOpReply>,
) -> Option<(&'t [u8], RegisterAction)> {
    match (txn.compare.as_slice(), op) {
        ([], KvOp::Put(put)) => {
            let before = match result {
                Some(KvOpReply::Put { previous }) if put.want_previous => {
                    Some(previous.as_ref().and_then(|record| number_in(&record.value)))
                }
                _ => None,
            };
            Some((&put.key, RegisterAction::Write { new: number_in(&put.value), before }))
        }
        ([], KvOp::Delete { range: KeyRange::Key(key), want_previous, limit: _ }) => {
            let before = match result {
                Some(KvOpReply::Delete { previous, .. }) if *want_previous => {
                    Some(previous.first().and_then(|record| number_in(&record.value)))
                }
                _ => None,
            };
            Some((key, RegisterAction::Write { new: None, before }))
        }
        ([compare], KvOp::Put(put)) => {
            let expected = match &compare.target {
                CompareTarget::Value(value) => number_in(value),
                CompareTarget::Version(0) => None,
                _ => return None,
            };
            let new = number_in(&put.value)?;
            Some((&put.key, RegisterAction::Swap { expected, new, swapped: succeeded }))
        }
        _ => None,
    }
}

/// Model of a key as a register.
struct Register;

impl Model for Register {
    type State = RegisterValue;
    type Action = RegisterAction;

    fn initial(&self) -> RegisterValue {
        None
    }

    fn step(&self, state: &RegisterValue, action: &RegisterAction, after: &mut Vec<RegisterValue>) {
        after.extend(step(*state, *action));
    }
}

/// Returns the content after an action, or `None` if the action's result contradicts the content.
fn step(content: RegisterValue, action: RegisterAction) -> Option<RegisterValue> {
    match action {
        RegisterAction::Read(seen) => (seen == content).then_some(content),
        RegisterAction::Write { new, before } => before.is_none_or(|seen| seen == content).then_some(new),
        RegisterAction::Swap { expected, new, swapped } => {
            let fits = content == expected;
            if swapped.is_some_and(|swapped| swapped != fits) {
                return None;
            }
            Some(if fits { Some(new) } else { content })
        }
    }
}

/// Searches for an order that explains the events, with at most `budget` steps. The order may leave out events without
/// a return.
pub fn judge(events: &[Event], budget: u64) -> LinearizabilityResult {
    match search::search(&Register, events, search::Budget { steps: budget, ..search::BUDGET }) {
        OrderSearchResult::Linearizable => LinearizabilityResult::Linearizable,
        OrderSearchResult::Violated(witness) => LinearizabilityResult::Violated(witness.explained),
        OrderSearchResult::Unknown => LinearizabilityResult::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Time;
    use crate::sim::chance::Chance;

    fn event(invoked: Time, returned: Time, action: RegisterAction) -> Event {
        Event { invoked, returned: (returned > 0).then_some(returned), action }
    }

    fn write(new: u64) -> RegisterAction {
        RegisterAction::Write { new: Some(new), before: None }
    }

    fn is_fine(events: &[Event]) -> bool {
        match judge(events, BUDGET) {
            LinearizabilityResult::Linearizable => true,
            LinearizabilityResult::Violated(_) => false,
            LinearizabilityResult::Unknown => panic!("these are small"),
        }
    }

    #[test]
    fn a_stale_read_is_found() {
        let good = [event(1, 2, write(1)), event(3, 4, write(2)), event(5, 6, RegisterAction::Read(Some(2)))];
        assert!(is_fine(&good));
        let stale =
            [event(1, 2, write(1)), event(3, 4, write(2)), event(5, 6, RegisterAction::Read(Some(1)))];
        assert_eq!(judge(&stale, BUDGET), LinearizabilityResult::Violated(vec![0, 1]));
        let concurrent =
            [event(1, 2, write(1)), event(3, 6, write(2)), event(4, 5, RegisterAction::Read(Some(1)))];
        assert!(is_fine(&concurrent));
    }

    #[test]
    fn an_unknown_write_may_happen_late_or_never_but_not_be_undone() {
        let unknown = event(1, 0, write(1));
        assert!(is_fine(&[unknown, event(5, 6, RegisterAction::Read(None))]));
        assert!(is_fine(&[
            unknown,
            event(5, 6, RegisterAction::Read(None)),
            event(7, 8, RegisterAction::Read(Some(1)))
        ]));
        let flip =
            [unknown, event(5, 6, RegisterAction::Read(Some(1))), event(7, 8, RegisterAction::Read(None))];
        assert!(!is_fine(&flip));
    }

    #[test]
    fn a_swap_that_two_win_is_found() {
        let swap = |new| RegisterAction::Swap { expected: None, new, swapped: Some(true) };
        assert!(is_fine(&[event(1, 5, swap(1))]));
        assert!(!is_fine(&[event(1, 5, swap(1)), event(2, 6, swap(2))]));
        let lost = RegisterAction::Swap { expected: None, new: 2, swapped: Some(false) };
        assert!(is_fine(&[event(1, 5, swap(1)), event(2, 6, lost)]));
    }

    #[test]
    fn a_previous_value_that_was_never_there_is_found() {
        let saw = |before| RegisterAction::Write { new: Some(9), before: Some(before) };
        assert!(is_fine(&[event(1, 2, write(1)), event(3, 4, saw(Some(1)))]));
        assert!(!is_fine(&[event(1, 2, write(1)), event(3, 4, saw(None))]));
    }

    /// Tries every order of every subset of the events that contains the certain ones.
    fn brute(events: &[Event], done: &mut Vec<bool>, content: RegisterValue) -> bool {
        if events.iter().zip(done.iter()).all(|(event, done)| *done || event.returned.is_none()) {
            return true;
        }
        let open = |done: &[bool]| (0..events.len()).filter(|at| !done[*at]).collect::<Vec<_>>();
        let horizon = open(done).iter().filter_map(|at| events[*at].returned).min().unwrap_or(Time::MAX);
        open(done).into_iter().any(|at| {
            if events[at].invoked > horizon {
                return false;
            }
            let Some(after) = step(content, events[at].action) else { return false };
            done[at] = true;
            let found = brute(events, done, after);
            done[at] = false;
            found
        })
    }

    fn random_event(chance: &mut Chance) -> Event {
        let content = |chance: &mut Chance| match chance.below(3) {
            0 => None,
            n => Some(n),
        };
        let action = match chance.below(4) {
            0 => RegisterAction::Write { new: content(chance), before: None },
            1 => RegisterAction::Swap {
                expected: content(chance),
                new: chance.between(1, 2),
                swapped: [None, Some(true), Some(false)][chance.below(3) as usize],
            },
            2 => RegisterAction::Write { new: content(chance), before: Some(content(chance)) },
            _ => RegisterAction::Read(content(chance)),
        };
        let invoked = chance.between(1, 20);
        let unknown = chance.one_in(4);
        Event { invoked, returned: (!unknown).then(|| invoked + chance.between(1, 8)), action }
    }

    #[test]
    fn agrees_with_trying_everything() {
        let mut chance = Chance::new(11);
        let mut verdicts = [0, 0];
        for _ in 0..4000 {
            let events: Vec<Event> = (0..chance.between(1, 7)).map(|_| random_event(&mut chance)).collect();
            let expected = brute(&events, &mut vec![false; events.len()], None);
            assert_eq!(is_fine(&events), expected, "{events:?}");
            verdicts[usize::from(expected)] += 1;
        }
        assert!(verdicts.iter().all(|count| *count > 500), "{verdicts:?}");
    }

    #[test]
    fn gives_up_within_its_budget() {
        let events: Vec<Event> = (0..40)
            .map(|n| event(1, 100, write(n)))
            .chain([event(101, 102, RegisterAction::Read(Some(99)))])
            .collect();
        assert_eq!(judge(&events, 10_000), LinearizabilityResult::Unknown);
    }
}
