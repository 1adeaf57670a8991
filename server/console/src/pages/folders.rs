//! Keys as a tree of folders, and the deleted keys of a folder.

use super::key::{author, changes, history_start, key_address};
use super::or_suggestions;
use crate::address::{PageAddress, page};
use crate::error::PageResult;
use crate::text::{command, name, relative, size};
use crate::visit::{Visit, ask};
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{
    LIST_BUDGET, PAGE_ROWS, PageContent, command_hint, empty, fitting, heading, next_page, paged_table,
    session_link, table, tabs,
};
use bytes::Bytes;
use futures::future::join_all;
use maud::{Markup, html};
use oarlock_types::auth::ResourceKind;
use oarlock_types::command::{
    KeyHistoryPosition, KeyHistoryQuery, KeyRange, KeyValue, QueryReply, successor,
};
use oarlock_types::{Event, EventKind, Query, Revision};

/// Number of the nearest folders that a heading links to.
const CRUMBS_MAX: usize = 6;
/// Number of pages of history that one page of deleted keys reads.
const HISTORY_READS: usize = 16;
/// Bytes of values after which a folder reads no further sizes and times.
const VALUE_BYTES_MAX: usize = 4 << 20;
/// Number of keys whose sizes and times are read at once.
const KEYS_AT_ONCE: usize = 10;

/// A key or a folder directly in a folder.
pub enum FolderEntry {
    /// A folder, by its whole prefix.
    Folder(Bytes),
    /// A key, without its value.
    Key(KeyValue),
}

impl FolderEntry {
    fn path(&self) -> &Bytes {
        match self {
            Self::Folder(prefix) => prefix,
            Self::Key(record) => &record.key,
        }
    }
}

/// Returns the keys with this prefix that follow an entry, and all of its content; `None` if there can be none.
fn rest_after(prefix: &[u8], entry: &[u8]) -> Option<KeyRange> {
    let KeyRange::Span { start: first, end } = KeyRange::prefix(prefix) else { return None };
    let start = match entry.split_last() {
        None => first.clone(),
        // "0" is the byte after "/".
        Some((b'/', folder)) if entry.len() > prefix.len() => [folder, b"0"].concat().into(),
        Some(_) => successor(entry),
    };
    let start = start.max(first);
    end.as_ref().is_none_or(|end| start < *end).then_some(KeyRange::Span { start, end })
}

/// Lists up to `limit` entries of a folder that follow the entry `after`, and tells whether more follow. Skips the
/// content of each folder, so the cost does not depend on the number of keys below.
pub async fn entries(
    visit: &Visit,
    prefix: &[u8],
    after: &[u8],
    limit: usize,
) -> PageResult<(Vec<FolderEntry>, bool)> {
    let mut found: Vec<FolderEntry> = Vec::new();
    let (mut rest, mut batch) = (rest_after(prefix, after), 4);
    while let Some(range) = rest.take().filter(|_| found.len() <= limit) {
        let (reply, before) = (visit.records(range, batch, true).await?, found.len());
        for record in reply.records {
            let entry = match record.key[prefix.len()..].iter().position(|byte| *byte == b'/') {
                Some(slash) => FolderEntry::Folder(record.key.slice(..=prefix.len() + slash)),
                None => FolderEntry::Key(record),
            };
            if found.last().is_none_or(|last| last.path() != entry.path()) {
                found.push(entry);
            }
        }
        // Large reads pay among keys, and are wasted among large folders.
        batch = (2 * (found.len() - before)).min(limit + 1);
        rest = found.last().filter(|_| reply.more).and_then(|last| rest_after(prefix, last.path()));
    }
    let more = found.len() > limit;
    found.truncate(limit);
    Ok((found, more))
}

fn folder_address(prefix: &[u8]) -> PageAddress {
    page("keys").with("prefix", prefix)
}

/// Shows a heading with links to the folders that contain `path`.
pub fn heading_in_folders(path: &[u8], title: Markup) -> Markup {
    let ends = (1..path.len()).filter(|end| path[end - 1] == b'/');
    let bounds: Vec<usize> = std::iter::once(0).chain(ends).collect();
    let nearest = bounds.windows(2).skip(bounds.len().saturating_sub(CRUMBS_MAX + 1));
    let folders = nearest.map(|part| (folder_address(&path[..part[1]]), name(&path[part[0]..part[1]])));
    let above: Vec<_> = std::iter::once((page("keys"), html! { "Keys" })).chain(folders).collect();
    heading(if path.is_empty() { &[] } else { &above }, title)
}

fn frame(prefix: &Bytes, is_deleted: bool, list: Markup, command: String) -> PageContent {
    let title = if prefix.is_empty() {
        html! { "Keys" }
    } else {
        name(prefix)
    };
    let deleted = page("keys/deleted").with("prefix", prefix);
    let views = [("Present", folder_address(prefix), !is_deleted), ("Deleted", deleted, is_deleted)];
    PageContent {
        heading: heading_in_folders(prefix, title),
        body: html! { (tabs("Keys", &views)) (list) },
        command,
    }
}

/// Renders a folder.
pub async fn folder(visit: &Visit) -> PageResult<PageContent> {
    let prefix = visit.query.bytes("prefix");
    let list = or_suggestions(visit, listing(visit, &prefix).await, ResourceKind::Key, ("keys", "key")).await;
    Ok(frame(&prefix, false, list, command("ls --keys-only", &[&prefix])))
}

/// Reads the size and the time of each entry's value. Only the history has the time, and it comes with the value.
async fn sizes_and_times(visit: &Visit, found: &[FolderEntry]) -> Vec<Option<(usize, u64)>> {
    let mut known: Vec<Option<(usize, u64)>> = Vec::new();
    for some in found.chunks(KEYS_AT_ONCE) {
        if known.iter().flatten().map(|(bytes, _)| bytes).sum::<usize>() > VALUE_BYTES_MAX {
            break;
        }
        let reads: Vec<_> = some.iter().map(|entry| size_and_time(visit, entry)).collect();
        known.extend(join_all(reads).await);
    }
    known.resize(found.len(), None);
    known
}

async fn size_and_time(visit: &Visit, entry: &FolderEntry) -> Option<(usize, u64)> {
    let FolderEntry::Key(record) = entry else { return None };
    let event = changes(visit, &record.key, None, 1).await.ok()?.events.pop()?;
    Some((event.value()?.len(), event.stamp_ms))
}

async fn listing(visit: &Visit, prefix: &Bytes) -> PageResult<Markup> {
    let after = visit.query.bytes("after");
    let (mut found, mut more) = entries(visit, prefix, &after, PAGE_ROWS).await?;
    let mut listed = prefix.clone();
    // Most keys begin with a slash, and a page with nothing but that folder would be one click too many.
    if prefix.is_empty()
        && after.is_empty()
        && matches!(&found[..], [FolderEntry::Folder(only)] if only == "/")
    {
        listed = Bytes::from_static(b"/");
        (found, more) = entries(visit, &listed, b"", PAGE_ROWS).await?;
    }
    if found.is_empty() {
        return Ok(empty(
            "There are no keys here. To write one, run:",
            &command("put", &[&[&prefix[..], b"greeting"].concat(), b"hello"]),
        ));
    }
    let details = sizes_and_times(visit, &found).await;
    let row = |(entry, details): (&FolderEntry, Option<(usize, u64)>)| {
        let own = &entry.path()[prefix.len()..];
        match entry {
            FolderEntry::Folder(path) => {
                html! { td.wide colspan="6" { a.folder href=(folder_address(path)) { (name(own)) } } }
            }
            FolderEntry::Key(record) => html! {
                td.wide { a href=(key_address(&record.key)) { (name(if own.is_empty() { &record.key[..] } else { own })) } }
                @if let Some((bytes, stamp_ms)) = details { td { (relative(stamp_ms)) } td.n { (size(bytes as u64)) } }
                @else { td.muted colspan="2" { "not read" } }
                td.n { (record.mod_revision.0) }
                td.n { (record.version) }
                td.n { (session_link(record.owner)) }
            },
        }
    };
    let rows: Vec<Markup> = found.iter().zip(details).map(row).collect();
    let columns = [
        Text("Name"),
        Text("Changed"),
        Number("Size"),
        Number("Revision"),
        Number("Version"),
        Number("Session"),
    ];
    Ok(paged_table(("Keys", &columns), &rows, (more, LIST_BUDGET), |last| {
        folder_address(&listed).with("after", found[last].path())
    }))
}

/// Keys whose newest change is a deletion.
struct DeletedKeys {
    found: Vec<Event>,
    /// The last key that was examined, if more may follow.
    last: Option<Bytes>,
    /// Revision before which the history is compacted.
    compacted: Revision,
}

async fn deletions(visit: &Visit, prefix: &[u8]) -> PageResult<DeletedKeys> {
    let (mut found, mut last) = (Vec::new(), visit.query.get("after"));
    let mut compacted = Revision(0);
    for _ in 0..HISTORY_READS {
        let after = last.clone().map(|key| KeyHistoryPosition { key, change: None });
        let query = Query::KeyHistory(KeyHistoryQuery { range: KeyRange::prefix(prefix), after, limit: 0 });
        let (mut events, next, oldest) = ask!(visit, query, QueryReply::KeyHistory { events, next, compacted } => (events, next, compacted))?;
        compacted = oldest;
        events.dedup_by(|older, newer| older.key == newer.key);
        found.extend(events.into_iter().filter(|event| event.kind == EventKind::Delete));
        last = next.map(|position| position.key);
        if last.is_none() || found.len() >= PAGE_ROWS {
            break;
        }
    }
    Ok(DeletedKeys { found, last, compacted })
}

/// Renders the deleted keys below a prefix, at any depth.
pub async fn deleted(visit: &Visit) -> PageResult<PageContent> {
    let prefix = visit.query.bytes("prefix");
    let DeletedKeys { found, last, compacted } = deletions(visit, &prefix).await?;
    let row = |event: &Event| {
        let own = &event.key[prefix.len()..];
        html! {
            td.wide { a href=(key_address(&event.key)) { (name(if own.is_empty() { &event.key[..] } else { own })) } }
            td { (relative(event.stamp_ms)) }
            td { (author(event)) }
            td.n { (event.revision.0) }
        }
    };
    let rows: Vec<Markup> = found.iter().take(PAGE_ROWS).map(row).collect();
    let shown = fitting(&rows, LIST_BUDGET);
    let last = if shown < found.len() { Some(found[shown - 1].key.clone()) } else { last };
    let before_newest = found.iter().map(|event| event.revision.0 - 1).max();
    let list = html! {
        @match before_newest {
            None if last.is_some() => { (empty("None of the keys so far was deleted.", "")) }
            None if compacted.0 > 0 => { (empty(&format!("No key here was deleted after revision {}.", compacted.0), "")) }
            None => { (empty("The history has no deleted keys here.", "")) }
            Some(_) => { (table("Deleted keys", &[Text("Name"), Text("Deleted"), Text("By"), Number("Revision")], &rows[..shown])) }
        }
        @if let Some(last) = &last {
            (next_page(&page("keys/deleted").with("prefix", &prefix).with("after", last), "Look further"))
        }
        (history_start(compacted, " --deleted --prefix", &prefix))
        // Deletions on other pages could be later ones, which the command would undo, too.
        @if let Some(revision) = before_newest.filter(|_| last.is_none() && visit.query.get("after").is_none()) {
            @let words = format!("restore --only-deleted --revision {revision}");
            (command_hint("To undo the latest of these deletions", &command(&words, &[&prefix])))
        }
    };
    Ok(frame(&prefix, true, list, command("history --deleted --prefix", &[&prefix])))
}
