//! Parts that all pages are made of: tables, sections, states and notices.

use crate::address::{PageAddress, page};
use crate::error::PageResult;
use crate::text::{name, number};
use maud::{Markup, html};
use oarlock_types::SessionId;

/// Number of rows of a list on one page.
pub const PAGE_ROWS: usize = 100;
/// Bytes of markup for the rows of a page's only list.
pub const LIST_BUDGET: usize = 64 << 10;
/// Bytes of markup for the rows of one among several tables.
pub const TABLE_BUDGET: usize = 20 << 10;

/// Content of a page, without the frame that all pages have.
pub struct PageContent {
    /// Heading, with the way to the page if it has one.
    pub heading: Markup,
    /// Everything below the heading.
    pub body: Markup,
    /// Command that prints the same; empty if there is none.
    pub command: String,
}

/// Meaning of a state, which the style sheet shows by colour and shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// Working as it should.
    Good,
    /// Worth a look.
    Warning,
    /// Broken.
    Bad,
    /// Neither good nor bad.
    Plain,
}

impl Tone {
    /// Class in the style sheet.
    pub const fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
            Self::Plain => "plain",
        }
    }
}

/// Head of a table's column.
#[derive(Clone, Copy)]
pub enum TableColumn {
    /// Text, at the left.
    Text(&'static str),
    /// Numbers, at the right.
    Number(&'static str),
    /// Links to actions. Only screen readers get this head.
    Actions,
}

/// Shows a state as a shape and a word.
pub fn state(tone: Tone, word: &str) -> Markup {
    html! { span class={ "state " (tone.class()) } { (word) } }
}

/// Shows a message that stands out.
pub fn notice(tone: Tone, word: &str, text: Markup) -> Markup {
    html! { p class={ "notice " (tone.class()) } { (state(tone, word)) " " span { (text) } } }
}

/// Shows a heading, with links to the pages above it.
pub fn heading(above: &[(PageAddress, Markup)], title: Markup) -> Markup {
    html! {
        @if !above.is_empty() {
            nav.crumbs aria-label="Path" { @for (address, text) in above { a href=(address) { (text) } } }
        }
        h1 { (title) }
    }
}

/// Shows the heading of a page that lies directly below one of the main pages.
pub fn heading_below(path: &'static str, label: &str, title: Markup) -> Markup {
    heading(&[(page(path), html! { (label) })], title)
}

/// Shows a section with its content, or with the reason why it has none.
pub fn section(title: &str, content: PageResult<Markup>) -> Markup {
    html! { section { h2 { (title) } (content.unwrap_or_else(|error| error.markup())) } }
}

/// Returns how many of the parts fit into a budget of bytes. The first one always does.
pub fn fitting(parts: &[Markup], budget: usize) -> usize {
    let mut used = 0;
    let fits = |part: &&Markup| {
        used += part.0.len();
        used <= budget
    };
    parts.iter().take_while(fits).count().max(1).min(parts.len())
}

/// Shows a table. Each row is a list of cells.
pub fn table(label: &str, columns: &[TableColumn], rows: &[Markup]) -> Markup {
    html! {
        div.table tabindex="0" role="group" aria-label=(label) { table {
            thead { tr { @for column in columns {
                @match column {
                    TableColumn::Text(head) => { th { (head) } }
                    TableColumn::Number(head) => { th.n { (head) } }
                    TableColumn::Actions => { th { span.unseen { "Actions" } } }
                }
            } } }
            tbody { @for row in rows { tr { (row) } } }
        } }
    }
}

/// Shows as many rows as fit beside other tables, and says how many of `total` are left out.
pub fn short_table(label: &str, columns: &[TableColumn], rows: &[Markup], total: usize) -> Markup {
    let shown = fitting(rows, TABLE_BUDGET);
    html! {
        (table(label, columns, &rows[..shown]))
        @if total > shown { p.muted { (number((total - shown) as u64)) " more are not shown." } }
    }
}

/// Shows as many rows as fit the budget, and a link to the next page if rows are left or `more` follow. `next` gets the
/// position of the last row that is shown.
pub fn paged_table(
    (label, columns): (&str, &[TableColumn]),
    rows: &[Markup],
    (more, budget): (bool, usize),
    next: impl FnOnce(usize) -> PageAddress,
) -> Markup {
    let shown = fitting(rows, budget);
    html! {
        (table(label, columns, &rows[..shown]))
        @if shown > 0 && (more || shown < rows.len()) { (next_page(&next(shown - 1), "Next page")) }
    }
}

/// Shows the link to the rest of a list.
pub fn next_page(address: &PageAddress, text: &str) -> Markup {
    html! { p { a.button rel="next" href=(address) { (text) } } }
}

/// Shows what would be in an empty list, and the command that makes the first one.
pub fn empty(text: &str, command: &str) -> Markup {
    html! { div.empty { p { (text) } @if !command.is_empty() { code { (command) } } } }
}

/// Shows labelled values side by side.
pub fn facts(facts: &[(&str, Markup)]) -> Markup {
    html! { dl.facts { @for (label, value) in facts { div { dt { (label) } dd { (value) } } } } }
}

/// Shows links of which one is the current page.
pub fn tabs(label: &str, tabs: &[(&str, PageAddress, bool)]) -> Markup {
    html! {
        nav.tabs aria-label=(label) {
            @for (text, address, is_current) in tabs {
                a href=(address) aria-current=[is_current.then_some("true")] { (text) }
            }
        }
    }
}

/// Shows a name as a link to the page that takes it in `field`.
pub fn link(path: &'static str, field: &str, to: impl AsRef<[u8]>) -> Markup {
    html! { a href=(page(path).with(field, &to)) { (name(&to)) } }
}

/// Shows a session as a link. Zero stands for none.
pub fn session_link(session: SessionId) -> Markup {
    html! {
        @if session.0 == 0 { (none()) }
        @else { a.id href=(page("sessions").with_number("id", session.0)) { (session.0) } }
    }
}

/// Shows a name that may be empty.
pub fn optional(text: impl AsRef<[u8]>) -> Markup {
    if text.as_ref().is_empty() { none() } else { name(text) }
}

/// Shows the absence of a value.
pub fn none() -> Markup {
    html! { span.muted { "–" } }
}

/// Shows items with commas between them.
pub fn commas(items: impl IntoIterator<Item = Markup>) -> Markup {
    html! { @for (position, item) in items.into_iter().enumerate() { @if position > 0 { ", " } (item) } }
}

/// Shows a command, unless it is empty.
pub fn command_hint(text: &str, command: &str) -> Markup {
    html! { @if !command.is_empty() { p.command { span { (text) } " " code { (command) } } } }
}
