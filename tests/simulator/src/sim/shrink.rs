//! Shortens a failing run: fewer kinds of faults, fewer faults, fewer clients, less time, as long as the same property
//! is violated.
//!
//! The search is delta debugging (Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input", 2002): at
//! the end, no single remaining part can be left out. A shorter run differs from the long one in more than the missing
//! parts, so the result is small, but not always minimal.

use super::faults::{Fault, Profile};
use super::limits::Limits;
use super::queue::{SECOND, Time};
use super::run::{SimulationResult, run_within};
use std::collections::BTreeSet;

/// Maximum number of passes over all parts. Later passes benefit from earlier ones.
const ROUNDS_MAX: usize = 3;

/// A shortened run.
pub struct ShortenedRun {
    /// Parts of the run that remain.
    pub limits: Limits,
    /// Result of the run.
    pub outcome: SimulationResult,
    /// Number of runs that the search needed.
    pub runs: u64,
}

/// Shortens a run, beginning with these limits, and reports progress by `tell`. Returns `None` if the run does not
/// fail.
pub fn shrink(
    seed: u64,
    profile: Profile,
    from: &Limits,
    mut tell: impl FnMut(&str),
) -> Option<ShortenedRun> {
    let first = run_within(seed, profile, from, false);
    let (clients, length) = (1..=first.clients, first.length);
    let run = |limits: &Limits| {
        let outcome = run_within(seed, profile, limits, false);
        let sign = sign(&outcome)?;
        let strikes = outcome.struck.iter().map(|(number, _)| *number).collect();
        Some(FailingRun { sign, known: outcome.known, strikes })
    };
    let clients = clients.filter(|number| from.allow_client(*number)).collect();
    let (limits, runs) = search(run, from, clients, length, &mut tell)?;
    let outcome = run_within(seed, profile, &limits, false);
    Some(ShortenedRun { limits, outcome, runs })
}

/// Returns a text that identifies a failure: the violated property, or the message of a panic without its numbers.
/// Returns `None` if the run did not fail.
fn sign(outcome: &SimulationResult) -> Option<String> {
    let violation = outcome.verdict.as_ref().err()?;
    let words = violation.what.split(|c: char| c.is_ascii_digit()).collect();
    Some(if violation.check == "panic" { words } else { violation.check.to_owned() })
}

/// The parts of a failing run that could be left out.
#[derive(Clone, Debug)]
struct FailingRun {
    sign: String,
    /// Faults that could happen.
    known: Vec<Fault>,
    /// Numbers of the faults that happened.
    strikes: Vec<u64>,
}

struct Search<'t, R> {
    run: R,
    tell: &'t mut dyn FnMut(&str),
    runs: u64,
    /// Limits of the shortest failing run so far.
    limits: Limits,
    last: FailingRun,
}

fn search(
    mut run: impl FnMut(&Limits) -> Option<FailingRun>,
    from: &Limits,
    mut clients: Vec<u64>,
    mut length: Time,
    tell: &mut dyn FnMut(&str),
) -> Option<(Limits, u64)> {
    let last = run(from)?;
    let mut search = Search { run, tell, runs: 1, limits: from.clone(), last };
    for _ in 0..ROUNDS_MAX {
        let before = search.limits.clone();
        search.part(search.last.known.clone(), |limits, faults| limits.faults = Some(faults));
        search.part(search.last.strikes.clone(), |limits, strikes| limits.strikes = Some(strikes));
        clients = search.part(clients, |limits, clients| limits.clients = Some(clients));
        length = search.length(length);
        if search.limits == before {
            break;
        }
    }
    Some((search.limits, search.runs))
}

impl<R: FnMut(&Limits) -> Option<FailingRun>> Search<'_, R> {
    /// Returns whether a run with these limits has the same failure as the first one. If so, this run becomes the
    /// shortest one.
    fn fails(&mut self, limits: Limits) -> bool {
        self.runs += 1;
        let Some(failure) = (self.run)(&limits).filter(|failure| failure.sign == self.last.sign) else {
            return false;
        };
        (self.tell)(&limits.to_string());
        (self.limits, self.last) = (limits, failure);
        true
    }

    /// Leaves out all parts of one kind that the failure does not need.
    fn part<T: Clone + Ord>(&mut self, all: Vec<T>, set: impl Fn(&mut Limits, BTreeSet<T>)) -> Vec<T> {
        let before = self.limits.clone();
        smallest(all, |some| {
            let mut limits = before.clone();
            set(&mut limits, some.iter().cloned().collect());
            self.fails(limits)
        })
    }

    /// Shortens the phase with faults by a binary search for the shortest one that still fails, to within a second.
    fn length(&mut self, mut length: Time) -> Time {
        let mut too_short = 0;
        while length > too_short + SECOND {
            let middle = (too_short + length) / 2 / SECOND * SECOND;
            if self.fails(Limits { length: Some(middle), ..self.limits.clone() }) {
                length = middle;
            } else {
                too_short = middle.max(too_short + SECOND);
            }
        }
        length
    }
}

/// Returns elements of `all`, in order, that still make `fails` true, such that no single one can be left out. `all`
/// must fail.
pub fn smallest<T: Clone>(all: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    if all.is_empty() || fails(&[]) {
        return Vec::new();
    }
    let (mut rest, mut parts) = (all, 2);
    while rest.len() > 1 {
        let size = rest.len().div_ceil(parts.min(rest.len()));
        let without = |at: usize| -> Vec<T> {
            let end = (at + size).min(rest.len());
            rest[..at].iter().chain(&rest[end..]).cloned().collect()
        };
        // With two parts, leaving out one of them tests the other alone.
        let smaller = (0..rest.len()).step_by(size).map(without).find(|less| fails(less));
        match smaller {
            Some(less) => (rest, parts) = (less, (parts - 1).max(2)),
            None if size == 1 => break,
            None => parts *= 2,
        }
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(needed: &[u64], some: &[u64]) -> bool {
        needed.iter().all(|one| some.contains(one))
    }

    #[test]
    fn only_what_is_needed_is_left() {
        let all: Vec<u64> = (1..=100).collect();
        for needed in [vec![], vec![1], vec![100], vec![3, 77], vec![1, 2, 50, 99, 100], all.clone()] {
            let mut runs = 0;
            let found = smallest(all.clone(), |some| {
                runs += 1;
                holds(&needed, some)
            });
            assert_eq!(found, needed);
            assert!(needed.len() > 5 || runs < 150, "{runs} runs for {needed:?}");
        }
    }

    #[test]
    fn nothing_that_is_left_can_be_left_out() {
        // The run fails with any two of these three.
        let fails = |some: &[u64]| some.iter().filter(|one| [5, 20, 30].contains(*one)).count() >= 2;
        let found = smallest((1..=40).collect(), fails);
        assert_eq!(found.len(), 2);
        assert!(fails(&found));
        assert_eq!(smallest(vec![1], |some| !some.is_empty()), [1]);
    }

    /// Fails if the faults 3 and 7 and the client 2 exist for five seconds, links are slow, and processes may be
    /// killed. With fewer than three faults, it fails in another way.
    fn run(limits: &Limits) -> Option<FailingRun> {
        let known = [Fault::Kill, Fault::Rot, Fault::SlowLinks];
        let known: Vec<Fault> = known.into_iter().filter(|fault| limits.allow(*fault)).collect();
        let strikes: Vec<u64> = (1..=30).filter(|strike| limits.allow_strike(*strike)).collect();
        let is_long = limits.length.is_none_or(|length| length >= 5 * SECOND);
        let kinds = limits.allow(Fault::Kill) && limits.allow(Fault::SlowLinks);
        let same = holds(&[3, 7], &strikes) && limits.allow_client(2) && is_long && kinds;
        let sign = match same {
            true => "linearizable",
            false if strikes.len() < 3 => "liveness",
            false => return None,
        };
        Some(FailingRun { sign: sign.to_owned(), known, strikes })
    }

    #[test]
    fn a_shorter_schedule_fails_in_the_same_way() {
        let mut told = 0;
        let found = search(run, &Limits::default(), (1..=13).collect(), 30 * SECOND, &mut |_| told += 1);
        let (limits, runs) = found.expect("it fails");
        let expected = Limits {
            faults: Some([Fault::Kill, Fault::SlowLinks].into()),
            strikes: Some([3, 7].into()),
            clients: Some([2].into()),
            length: Some(5 * SECOND),
            level: None,
        };
        assert_eq!(limits, expected);
        assert!(told > 0 && runs < 200, "{told} of {runs}");
        let fine = search(|_| None, &Limits::default(), vec![1], SECOND, &mut |_| {});
        assert!(fine.is_none());
    }
}
