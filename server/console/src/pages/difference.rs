//! The difference between two values of a key, line by line.

use super::folders::heading_in_folders;
use super::key::{formatted, key_address};
use super::line_difference::marked;
use crate::address::page;
use crate::error::PageResult;
use crate::text::{command, name, printable, visible};
use crate::visit::Visit;
use crate::widgets::{PageContent, Tone, fitting, notice};
use maud::{Markup, html};
use oarlock_types::Revision;
use oarlock_types::command::KeyValue;

/// Largest product of the numbers of lines for which common lines between changes are found.
const COMPARISONS_MAX: usize = 250_000;
/// Number of unchanged lines around a change.
const CONTEXT: usize = 3;
/// Number of lines that are shown.
const LINES_MAX: usize = 1000;
/// Bytes of markup for one line, and for all.
pub(super) const LINE_BUDGET: usize = 4 << 10;
const BUDGET: usize = 48 << 10;

/// Kind of change of a line, or of a word in a line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LineChange {
    Kept,
    Removed,
    Added,
}

/// Renders the difference between the revisions `from` and `revision`. By default, `from` is the one before.
pub async fn compare(visit: &Visit) -> PageResult<PageContent> {
    let (key, to) = (visit.query.required("key")?, visit.query.required_number("revision")?.max(1));
    let from = visit.query.number("from")?.unwrap_or(to - 1).max(1);
    let new = visit.key_at(&key, Revision(to)).await?;
    let old = visit.key_at(&key, Revision(from)).await;
    let body = html! {
        // A hidden field can carry only text.
        @if let Some(text) = printable(&key) {
            form.row action=(page("keys/compare")) {
                input type="hidden" name="key" value=(text);
                label { "From revision" input name="from" value=(from) inputmode="numeric" size="14" required; }
                label { "To revision" input name="revision" value=(to) inputmode="numeric" size="14" required; }
                button { "Compare" }
            }
        }
        @match &old {
            Ok(old) => { (between(old.as_ref(), new.as_ref())) }
            Err(error) => { (error.markup()) }
        }
        p { a href=(key_address(&key)) { "Back to the key and its history" } }
    };
    Ok(PageContent {
        heading: heading_in_folders(&key, name(&key)),
        body,
        command: command("history", &[&key]),
    })
}

/// Shows the difference between two records. `None` stands for a key that does not exist.
pub fn between(old: Option<&KeyValue>, new: Option<&KeyValue>) -> Markup {
    let (old, new) = (old.map(|record| &record.value[..]), new.map(|record| &record.value[..]));
    if old == new {
        return notice(Tone::Plain, "Equal", html! { "The values do not differ." });
    }
    // JSON is often stored in one line. Its indented form hides differences in white space.
    let text_of = |value: Option<&[u8]>| Some(formatted(value?)?.text);
    let indented = text_of(old).zip(text_of(new)).filter(|(old, new)| old != new);
    let (old, new) = indented.as_ref().map_or((old, new), |(old, new)| (Some(&old[..]), Some(&new[..])));
    let changes = line_changes(&lines(old), &lines(new));
    let is_near_change = |at: usize| {
        let near = &changes[at.saturating_sub(CONTEXT)..changes.len().min(at + CONTEXT + 1)];
        near.iter().any(|(change, _)| *change != LineChange::Kept)
    };
    let shown = (0..changes.len()).filter(|at| is_near_change(*at) || *at == 0 || is_near_change(at - 1));
    let partners = partners(&changes);
    let line = |at: usize| {
        let (change, own) = changes[at];
        let text = match partners[at] {
            Some(other) if change == LineChange::Removed => marked(own, changes[other].1, change),
            Some(other) => marked(changes[other].1, own, change),
            None => visible(own, true, LINE_BUDGET),
        };
        html! {
            @match change {
                LineChange::Kept if !is_near_change(at) => { span.cut { "  …" } }
                LineChange::Kept => { span { "  " (text) } }
                LineChange::Removed => { del { "− " (text) } }
                LineChange::Added => { ins { "+ " (text) } }
            }
        }
    };
    let mut rows: Vec<Markup> = Vec::new();
    let mut used = 0;
    for row in shown.take(LINES_MAX + 1).map(line) {
        used += row.0.len();
        rows.push(row);
        if used > BUDGET {
            break;
        }
    }
    let count = fitting(&rows, BUDGET).min(LINES_MAX);
    html! {
        pre.diff {
            @for row in &rows[..count] { (row) }
            @if count < rows.len() { span.cut { "… further differences are not shown" } }
        }
    }
}

/// Returns for each changed line the position of the line that it replaces, or that replaces it.
fn partners(changes: &[(LineChange, &[u8])]) -> Vec<Option<usize>> {
    let mut partners = vec![None; changes.len()];
    let positions: Vec<usize> = (0..changes.len()).collect();
    for hunk in positions.split(|at| changes[*at].0 == LineChange::Kept) {
        let removed = hunk.iter().filter(|at| changes[**at].0 == LineChange::Removed);
        let added = hunk.iter().filter(|at| changes[**at].0 == LineChange::Added);
        for (old, new) in removed.zip(added) {
            partners[*old] = Some(*new);
            partners[*new] = Some(*old);
        }
    }
    partners
}

fn lines(value: Option<&[u8]>) -> Vec<&[u8]> {
    value.map_or_else(Vec::new, |value| value.split(|byte| *byte == b'\n').collect())
}

/// Returns the lines of both values, with a longest common subsequence as the kept ones.
pub(super) fn line_changes<'v>(old: &[&'v [u8]], new: &[&'v [u8]]) -> Vec<(LineChange, &'v [u8])> {
    let head = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(|(a, b)| a == b).count();
    let (removed, added) = (&old[head..old.len() - tail], &new[head..new.len() - tail]);
    let mut changes: Vec<_> = old[..head].iter().map(|line| (LineChange::Kept, *line)).collect();
    let (mut i, mut j) = (0, 0);
    if removed.len().saturating_mul(added.len()) <= COMPARISONS_MAX
        && !removed.is_empty()
        && !added.is_empty()
    {
        // `common[i * width + j]` is the number of common lines of `removed[i..]` and `added[j..]`.
        let width = added.len() + 1;
        let mut common = vec![0_u32; (removed.len() + 1) * width];
        for (i, j) in (0..removed.len()).rev().flat_map(|i| (0..added.len()).rev().map(move |j| (i, j))) {
            let at = i * width + j;
            common[at] = if removed[i] == added[j] {
                common[at + width + 1] + 1
            } else {
                common[at + width].max(common[at + 1])
            };
        }
        while i < removed.len() && j < added.len() {
            let (change, line) = match removed[i] == added[j] {
                true => (LineChange::Kept, removed[i]),
                false if common[(i + 1) * width + j] >= common[i * width + j + 1] => {
                    (LineChange::Removed, removed[i])
                }
                false => (LineChange::Added, added[j]),
            };
            changes.push((change, line));
            i += usize::from(change != LineChange::Added);
            j += usize::from(change != LineChange::Removed);
        }
    }
    changes.extend(removed[i..].iter().map(|line| (LineChange::Removed, *line)));
    changes.extend(added[j..].iter().map(|line| (LineChange::Added, *line)));
    changes.extend(old[old.len() - tail..].iter().map(|line| (LineChange::Kept, *line)));
    changes
}
