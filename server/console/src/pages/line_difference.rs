//! The difference within a changed line. A long line loses its equal parts, so that the changes are on the page.

use super::difference::{LINE_BUDGET, LineChange, line_changes};
use crate::text::{character_start, counted, visible};
use maud::{Markup, html};
use std::ops::Range;

/// Length of the longest run of equal or of changed bytes that is shown whole.
const WHOLE_BYTES_MAX: usize = 400;
/// Number of bytes that are shown at each end of a longer run.
const END_BYTES: usize = 80;

/// Shows one of two lines with its changes marked: the old one if `side` is `Removed`, and else the new one.
pub fn marked(old: &[u8], new: &[u8], side: LineChange) -> Markup {
    let line = if side == LineChange::Removed { old } else { new };
    let mut parts = Vec::new();
    let mut used = 0;
    for (change, range) in runs(old, new, side) {
        if used > LINE_BUDGET {
            parts.push(html! { span.cut { "… the rest of this line, which may differ, is not shown" } });
            break;
        }
        let part = match change {
            LineChange::Kept => abridged(&line[range], "equal byte"),
            _ => html! { mark { (abridged(&line[range], "more byte")) } },
        };
        used += part.0.len();
        parts.push(part);
    }
    html! { @for part in parts { (part) } }
}

/// Splits one of two lines into runs that are kept or changed. An empty run stands where only the other line has text.
fn runs(old: &[u8], new: &[u8], side: LineChange) -> Vec<(LineChange, Range<usize>)> {
    let head = character_start(old, old.iter().zip(new).take_while(|(a, b)| a == b).count());
    let mut tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(|(a, b)| a == b).count();
    while tail > 0 && character_start(old, old.len() - tail) != old.len() - tail {
        tail -= 1;
    }
    let middle = line_changes(&words(&old[head..old.len() - tail]), &words(&new[head..new.len() - tail]));
    let mut lengths = vec![(LineChange::Kept, head)];
    lengths.extend(middle.into_iter().map(|(change, word)| match change {
        LineChange::Kept => (change, word.len()),
        _ => (side, if change == side { word.len() } else { 0 }),
    }));
    lengths.push((LineChange::Kept, tail));

    let mut runs: Vec<(LineChange, Range<usize>)> = Vec::new();
    let mut start = 0;
    for (change, length) in lengths {
        match runs.last_mut() {
            Some((last, range)) if *last == change => range.end += length,
            _ => runs.push((change, start..start + length)),
        }
        start += length;
    }
    runs
}

fn words(text: &[u8]) -> Vec<&[u8]> {
    text.split_inclusive(|byte| b" \t,;&|".contains(byte)).collect()
}

/// Shows a run, or both ends of a long one with the number of bytes between them.
fn abridged(run: &[u8], unit: &str) -> Markup {
    if run.len() <= WHOLE_BYTES_MAX {
        return visible(run, true, LINE_BUDGET);
    }
    let gap = character_start(run, END_BYTES)..character_start(run, run.len() - END_BYTES);
    html! {
        (visible(&run[..gap.start], true, LINE_BUDGET))
        span.cut { " … " (counted(gap.len() as u64, unit)) " … " }
        (visible(&run[gap.end..], true, LINE_BUDGET))
    }
}
