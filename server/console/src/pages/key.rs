//! Page of a single key: its value as text, JSON or bytes, and its history.

use super::etcd_locks;
use super::folders::heading_in_folders;
use crate::address::{PageAddress, page};
use crate::error::{PageError, PageResult};
use crate::kubernetes;
use crate::text::{command, counted, date, name, relative, size, visible};
use crate::visit::{Visit, ask};
use crate::widgets::TableColumn::{Actions, Number, Text};
use crate::widgets::{
    PageContent, Tone, facts, link, none, notice, paged_table, section, session_link, tabs,
};
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_types::auth::ResourceKind;
use oarlock_types::command::{KeyHistoryPosition, KeyHistoryQuery, KeyRange, KeyValue, QueryReply};
use oarlock_types::{Cause, Event, EventKind, Query, Revision};

/// Bytes of markup for a value, and for the history.
const PART_BUDGET: usize = 28 << 10;
/// Number of bytes that are shown in hexadecimal.
const HEX_BYTES: usize = 2048;
/// Size of the largest value that is indented or decoded.
const FORMATTED_BYTES_MAX: usize = 256 << 10;
/// Number of changes on a page.
const HISTORY_ROWS: u64 = 25;

/// Returns the address of a key's page.
pub fn key_address(key: &[u8]) -> PageAddress {
    page("keys").with("key", key)
}

/// Reads the value that the fields `key` and `revision` name.
pub async fn requested_value(visit: &Visit) -> PageResult<KeyValue> {
    let revision = Revision(visit.query.number("revision")?.unwrap_or(0));
    let record = visit.key_at(&visit.query.required("key")?, revision).await?;
    record.ok_or_else(|| PageError::Missing("The key has no value at this revision.".to_owned()))
}

/// A page of a key's history.
pub struct KeyChanges {
    /// The changes, newest first.
    pub events: Vec<Event>,
    /// True if older changes may follow.
    more: bool,
    /// Revision before which the history is compacted; zero if it is complete.
    compacted: Revision,
}

/// Reads changes of a key.
pub async fn changes(
    visit: &Visit,
    key: &Bytes,
    before: Option<(Revision, u32)>,
    limit: u64,
) -> PageResult<KeyChanges> {
    let after = before.map(|change| KeyHistoryPosition { key: key.clone(), change: Some(change) });
    let query = Query::KeyHistory(KeyHistoryQuery { range: KeyRange::Key(key.clone()), after, limit });
    ask!(visit, query, QueryReply::KeyHistory { events, next, compacted } => {
        KeyChanges { events, more: next.is_some_and(|at| at.change.is_some()), compacted }
    })
}

/// Says where the history begins, unless it is complete. `flags` and `key` go into the command for older changes.
pub fn history_start(compacted: Revision, flags: &str, key: &[u8]) -> Markup {
    let command = command(&format!("history --archive DIR{flags}"), &[key]);
    html! {
        @if compacted.0 > 0 {
            p.muted {
                "The history before revision " (compacted.0) " is compacted. "
                "If you run an archiver, its archive has older changes"
                @if command.is_empty() { "." } @else { ": " code { (command) } }
            }
        }
    }
}

/// Shows who or what caused a change.
pub fn author(event: &Event) -> Markup {
    let cause = match event.cause {
        Cause::Request => None,
        Cause::Expired => Some("session expired"),
        Cause::Closed => Some("session closed"),
        Cause::TimedOut => Some("time to live ended"),
        Cause::Admin => Some("forced"),
    };
    html! {
        @match (event.users.user.as_ref().or(event.users.session_owner.as_ref()), cause) {
            (Some(user), Some(cause)) => { (name(user.as_str())) " " span.muted { "(" (cause) ")" } }
            (Some(user), None) => { (name(user.as_str())) }
            (None, Some(cause)) => { (cause) }
            (None, None) => { span.muted { "an unrecorded user" } }
        }
    }
}

/// Renders a key, which may be deleted.
pub async fn detail(visit: &Visit) -> PageResult<PageContent> {
    let (key, revision) = (visit.query.required("key")?, visit.query.number::<u64>("revision")?);
    let record = visit.key_at(&key, Revision(revision.unwrap_or(0))).await?;
    let KeyChanges { mut events, compacted, .. } = changes(visit, &key, None, 1).await?;
    let newest = events.pop();
    if record.is_none() && newest.is_none() {
        return Err(PageError::Missing(match compacted.0 {
            0 => "There is no such key, and the history has none either.".to_owned(),
            oldest => format!(
                "There is no such key now. It may have existed: the history before revision {oldest} is compacted. \
                 If you run an archiver, look with: oarlock history --archive DIR KEY"
            ),
        }));
    }
    let etcd_lock = record.as_ref().and_then(|record| etcd_locks::lock_of(&record.key, record.owner));
    let body = html! {
        @if let Some(event) = &newest {
            p.lead {
                @if event.kind == EventKind::Delete { "Deleted " } @else { "Last changed " }
                @if event.stamp_ms > 0 { (relative(event.stamp_ms)) " " }
                "by " b { (author(event)) } ", in revision " (event.revision.0) "."
            }
        }
        @if let Some(revision) = revision {
            (notice(Tone::Plain, "History", html! {
                "You see the key as of revision " (revision) ". " a href=(key_address(&key)) { "Show the present" }
            }))
        }
        @if let Some(lock) = etcd_lock {
            p { "With this key, a client of etcd holds or waits for the lock or election " (link("locks", "name", lock)) "." }
        }
        @if let Some(record) = &record { (value(visit, record, revision)) }
        (section("History", history(visit, &key, newest.as_ref()).await))
    };
    let words = match (&record, revision) {
        (None, _) => "history".to_owned(),
        (Some(_), Some(revision)) => format!("get --long --revision {revision}"),
        (Some(_), None) => "get --long".to_owned(),
    };
    Ok(PageContent { heading: heading_in_folders(&key, name(&key)), body, command: command(&words, &[&key]) })
}

fn value(visit: &Visit, record: &KeyValue, revision: Option<u64>) -> Markup {
    let address =
        revision.iter().fold(key_address(&record.key), |address, at| address.with_number("revision", *at));
    let download =
        page("keys/download").with("key", &record.key).with_number("revision", record.mod_revision.0);
    html! {
        (facts(&[
            ("Size", html! { (size(record.value.len() as u64)) }),
            ("Version", html! { (record.version) }),
            ("Created in revision", html! { (record.create_revision.0) }),
            ("Ends with session", session_link(record.owner)),
        ]))
        h2 { "Value" }
        (value_views(visit, &record.value, &address, Some(download)))
    }
}

/// Shows a value in the form that the field `as` names, with tabs for the other forms of the page at `address`.
pub fn value_views(
    visit: &Visit,
    value: &[u8],
    address: &PageAddress,
    download: Option<PageAddress>,
) -> Markup {
    let formatted = formatted(value);
    let view = match (visit.query.text("as").as_str(), &formatted) {
        ("bytes", _) => "bytes",
        ("" | "json" | "decoded", Some(formatted)) => formatted.view,
        _ => "text",
    };
    let views = [
        Some(("Text", "text")),
        formatted.as_ref().map(|formatted| (formatted.label, formatted.view)),
        Some(("Bytes", "bytes")),
    ];
    let mut views: Vec<_> = views
        .into_iter()
        .flatten()
        .map(|(text, own)| (text, address.clone().with("as", own), own == view))
        .collect();
    views.extend(download.map(|download| ("Download", download, false)));
    html! {
        (tabs("Value", &views))
        pre.value tabindex="0" role="group" aria-label="Content" {
            // A browser drops a line break at the start of `pre`, but not one inside of another element.
            span {
                @match (view, &formatted) {
                    _ if value.is_empty() => { span.cut { "empty" } }
                    ("bytes", _) => { (hexadecimal(value)) }
                    ("json" | "decoded", Some(formatted)) => { (visible(&formatted.text, true, PART_BUDGET)) }
                    _ => { (visible(value, true, PART_BUDGET)) }
                }
            }
        }
    }
}

/// A value in a form that is easier to read than its bytes.
pub struct FormattedValue {
    /// Name of the form on its tab.
    label: &'static str,
    /// Name of the form in an address.
    view: &'static str,
    /// The value in this form.
    pub text: Vec<u8>,
}

/// Indents JSON, or decodes an object of Kubernetes; `None` for other values.
pub fn formatted(value: &[u8]) -> Option<FormattedValue> {
    if value.len() > FORMATTED_BYTES_MAX {
        return None;
    }
    let json = indented_json(value).map(|text| FormattedValue { label: "JSON", view: "json", text });
    json.or_else(|| {
        Some(FormattedValue { label: "Kubernetes", view: "decoded", text: kubernetes::decoded(value)? })
    })
}

/// Indents a JSON object or array; `None` for other values. Only white space changes, so that large numbers, the
/// order of fields and repeated fields stay as they are stored.
fn indented_json(value: &[u8]) -> Option<Vec<u8>> {
    let is_nested = matches!(value.trim_ascii_start().first(), Some(b'{' | b'['));
    if !is_nested || serde_json::from_slice::<serde_json::Value>(value).is_err() {
        return None;
    }
    let new_line = |text: &mut Vec<u8>, depth: usize| {
        text.push(b'\n');
        text.resize(text.len() + 2 * depth.min(16), b' ');
    };
    let (mut text, mut depth, mut is_string, mut is_escaped) = (Vec::new(), 0, false, false);
    for &byte in value {
        if is_string {
            text.push(byte);
            is_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            continue;
        }
        if byte.is_ascii_whitespace() {
            continue;
        }
        let (closes, has_opened) = (matches!(byte, b'}' | b']'), matches!(text.last(), Some(b'{' | b'[')));
        depth -= usize::from(closes);
        if closes != has_opened || text.last() == Some(&b',') {
            new_line(&mut text, depth);
        }
        text.push(byte);
        match byte {
            b'{' | b'[' => depth += 1,
            b':' => text.push(b' '),
            _ => is_string = byte == b'"',
        }
    }
    Some(text)
}

fn hexadecimal(value: &[u8]) -> Markup {
    let line = |(position, bytes): (usize, &[u8])| {
        let digits: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let text: String =
            bytes.iter().map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' }).collect();
        format!("{:04x} {digits:48}  {text}\n", position * 16)
    };
    let (shown, rest) = value.split_at(value.len().min(HEX_BYTES));
    html! {
        @for line in shown.chunks(16).enumerate().map(line) { (line) }
        @if !rest.is_empty() { span.cut { "… " (counted(rest.len() as u64, "more byte")) } }
    }
}

async fn history(visit: &Visit, key: &Bytes, newest: Option<&Event>) -> PageResult<Markup> {
    let before = visit.query.number("before")?.map(Revision).zip(visit.query.number("position")?);
    let KeyChanges { events, more, compacted } = changes(visit, key, before, HISTORY_ROWS).await?;
    let may_restore = visit.offers_actions() && visit.may_write(ResourceKind::Key, key).await;
    let row = |event: &Event| {
        let at = |path| page(path).with("key", key).with_number("revision", event.revision.0);
        let is_old_value =
            event.value().is_some() && newest.is_some_and(|newest| newest.revision != event.revision);
        html! {
            td { a href=(at("keys/compare")) {
                @match &event.kind {
                    EventKind::Put { version: 1, .. } => { "created" }
                    EventKind::Put { .. } => { "changed" }
                    _ => { "deleted" }
                }
            } }
            td { @if event.stamp_ms > 0 { span.time { (date(event.stamp_ms)) } } @else { (none()) } }
            td { (author(event)) }
            td { (session_link(event.session)) }
            td.n { (event.revision.0) }
            td.n { @if let Some(value) = event.value() { a href=(at("keys")) { (size(value.len() as u64)) } } }
            td.n { @if may_restore && is_old_value { a.button href=(at("keys/restore")) { "Put back" } } }
        }
    };
    let rows: Vec<Markup> = events.iter().map(row).collect();
    let columns = [
        Text("Change"),
        Text("Time"),
        Text("By"),
        Text("Session"),
        Number("Revision"),
        Number("Value"),
        Actions,
    ];
    let table = paged_table(("History", &columns), &rows, (more, PART_BUDGET), |last| {
        key_address(key)
            .with_number("before", events[last].revision.0)
            .with_number("position", events[last].sub.into())
    });
    Ok(html! { (table) @if !more { (history_start(compacted, "", key)) } })
}
