//! The state's log time and wall time, and the record of the wall time's jumps. [`oarlock_types::time`] explains them.

use super::counters::Counters;
use super::overlay::EntryOverlay;
use crate::codec::{Codec, impl_codec};
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::level::Gate;
use oarlock_types::time::{CLOCK_STEP_MS, ClockStep, EntryStamp};

const FORMAT: u8 = 1;
/// Number of clock steps that the state keeps.
pub(crate) const STEPS_KEPT: usize = 64;

impl_codec! { struct ClockStep { position, before_ms, after_ms } }

/// Returns the last jumps of the wall time, oldest first.
pub(crate) fn steps(view: &dyn View) -> Vec<ClockStep> {
    view.get(keys::CLOCK_STEPS).map_or_else(Vec::new, |record| Vec::of_record("clock steps", FORMAT, &record))
}

/// Moves both times to those of an entry.
pub(crate) fn advance(overlay: &mut EntryOverlay<'_>, stamp: EntryStamp) {
    let before = overlay.counters;
    let elapsed_ms = stamp.log_ms.saturating_sub(before.log_ms);
    overlay.counters.log_ms += elapsed_ms;
    // A leader learns of the new level some entries after the one that raises it.
    let has_two_times = before.separate_wall_ms.is_some() || stamp.wall_ms.is_some();
    if !before.level.allows(Gate::LogTime) || !has_two_times {
        return;
    }
    let expected_ms = before.wall_ms().saturating_add(elapsed_ms);
    let after_ms = stamp.date_ms();
    if after_ms.abs_diff(expected_ms) <= CLOCK_STEP_MS {
        // The clocks of two leaders differ a little. Wall time must not fall within a span.
        overlay.counters.separate_wall_ms = Some(after_ms.max(before.wall_ms()));
        return;
    }
    // The single time of earlier levels may have stood far in the future. Its span ends now, or it would contain all
    // times until then.
    let before_ms = if before.separate_wall_ms.is_some() { expected_ms } else { expected_ms.min(after_ms) };
    overlay.counters.separate_wall_ms = Some(after_ms);
    add_step(overlay, ClockStep { position: before.revision.get(), before_ms, after_ms });
}

fn add_step(overlay: &mut EntryOverlay<'_>, step: ClockStep) {
    let mut steps = steps(overlay);
    steps.push(step);
    steps.drain(..steps.len().saturating_sub(STEPS_KEPT));
    overlay.put(Bytes::from_static(keys::CLOCK_STEPS), steps.to_record(FORMAT, steps.len() * 20));
}

impl Counters {
    /// Wall time of the last entry, in milliseconds since 1970.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.separate_wall_ms.unwrap_or(self.log_ms)
    }

    /// Converts a deadline from log time into wall time, for a reply or an event. Zero and `u64::MAX` are no times, and
    /// stay as they are.
    pub(crate) fn show_deadline(&self, deadline_ms: &mut u64) {
        if (1..u64::MAX).contains(deadline_ms) {
            *deadline_ms = deadline_ms.saturating_add(self.wall_ms()).saturating_sub(self.log_ms).max(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::MemoryView;

    const YEAR_MS: u64 = 365 * 86_400_000;

    /// Returns log time, wall time and steps after entries with these times, in a state with this single time.
    fn after(single_ms: u64, stamps: &[(u64, u64)]) -> (u64, u64, Vec<(u64, u64)>) {
        let view = MemoryView::default();
        let counters = Counters { log_ms: single_ms, level: Gate::LogTime.level(), ..Counters::FRESH };
        let mut overlay = EntryOverlay::new(&view, counters);
        for &(log_ms, wall_ms) in stamps {
            advance(&mut overlay, EntryStamp { log_ms, wall_ms: Some(wall_ms) });
        }
        let steps = steps(&overlay).iter().map(|step| (step.before_ms, step.after_ms)).collect();
        (overlay.log_ms(), overlay.wall_ms(), steps)
    }

    #[test]
    fn wall_time_falls_only_in_a_recorded_step() {
        assert_eq!(after(10_000, &[(10_100, 10_100), (10_200, 9_000)]), (10_200, 10_100, vec![]));
        let stamps = [(10_100, 10_100), (10_200, YEAR_MS), (10_300, 10_300)];
        assert_eq!(
            after(10_000, &stamps),
            (10_300, 10_300, vec![(10_200, YEAR_MS), (YEAR_MS + 100, 10_300)])
        );
    }

    #[test]
    fn a_time_that_was_ahead_at_the_upgrade_runs_on_and_hides_no_later_time() {
        assert_eq!(
            after(YEAR_MS, &[(YEAR_MS + 100, 10_000)]),
            (YEAR_MS + 100, 10_000, vec![(10_000, 10_000)])
        );
    }

    #[test]
    fn only_the_last_steps_are_kept() {
        let stamps: Vec<_> = (1..=100).map(|number| (1, number * 10_000)).collect();
        let (_, _, steps) = after(1, &stamps);
        assert_eq!((steps.len(), steps.last()), (STEPS_KEPT, Some(&(990_000, 1_000_000))));
    }

    #[test]
    fn deadlines_are_shown_in_wall_time() {
        let counters = Counters { log_ms: YEAR_MS, separate_wall_ms: Some(10_000), ..Counters::FRESH };
        let mut deadlines = [0, YEAR_MS + 2_000, 5, u64::MAX];
        deadlines.iter_mut().for_each(|deadline_ms| counters.show_deadline(deadline_ms));
        assert_eq!(deadlines, [0, 12_000, 1, u64::MAX]);
    }
}
