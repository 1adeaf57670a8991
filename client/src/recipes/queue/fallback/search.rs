//! Search for free items in a queue.
//!
//! The items at the head of the queue are claimed, and there may be thousands of them. So a worker remembers the
//! position up to which all items were claimed. They are still claimed if there are as many claims as items up to that
//! position. The server counts both without sending them. In that case, the search starts after that position.

use crate::client::Client;
use crate::error::Result;
use crate::kv::{Page, Range};
use crate::milliseconds::now_ms;
use crate::recipes::common::RecipeKeys;
use crate::recipes::queue::{CLAIMS, HOLDS, ITEMS};
use crate::types::{KeyRange, KeyValue, between};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};

/// Number of keys of each kind that one request reads.
const PAGE_KEYS: u64 = 128;

/// Result of a search.
#[derive(Debug, Default)]
pub(super) struct SearchResult {
    /// The revision of the state that was searched. Later pages may be newer.
    pub(super) revision: u64,
    /// Unclaimed items, in the order of the queue.
    pub(super) free: Vec<KeyValue>,
    /// The earliest time at which a paused item can be tried again, in milliseconds since 1970.
    pub(super) next_due: Option<u64>,
    /// True if the end of the queue was reached.
    pub(super) is_whole: bool,
}

/// Searches until it has found `enough` free items. `claimed` is the last item of the head in which all items were
/// claimed at the last search; empty if unknown.
pub(super) async fn search(
    client: &Client,
    keys: &RecipeKeys,
    claimed: &mut String,
    enough: usize,
) -> Result<SearchResult> {
    if !claimed.is_empty() {
        let found = scan(client, keys, claimed, enough).await?;
        if let Some(result) = found.filter(|result| !result.free.is_empty()) {
            return Ok(result);
        }
    }
    claimed.clear();
    Ok(scan(client, keys, claimed, enough).await?.unwrap_or_default())
}

/// Searches the items after `claimed`. Returns `None` if not all items before that are still claimed.
async fn scan(
    client: &Client,
    keys: &RecipeKeys,
    claimed: &mut String,
    enough: usize,
) -> Result<Option<SearchResult>> {
    let now = now_ms();
    let mut result = SearchResult::default();
    let mut after = claimed.clone();
    loop {
        let counts_head = result.revision == 0 && !after.is_empty();
        let pages = client.ranges(reads(client, keys, &after, counts_head)).await?;
        let revision = pages.first().map_or(0, |page| page.revision);
        let section = QueueSection::of(keys, pages);
        if !section.is_head_claimed {
            return Ok(None);
        }
        if result.revision == 0 {
            result.revision = revision;
        }
        section.sort(keys, now, &mut result, claimed);
        match section.end {
            Some(end) if result.free.len() < enough => after = end,
            end => {
                result.is_whole = end.is_none();
                return Ok(Some(result));
            }
        }
    }
}

/// Returns the reads for the items after `after`. With `counts_head`, also counts the items and claims up to that item,
/// which shows whether all of them are claimed.
fn reads(client: &Client, keys: &RecipeKeys, after: &str, counts_head: bool) -> Vec<Range> {
    let page = |kind| client.range(behind(keys, kind, after)).limit(PAGE_KEYS);
    let count = |kind| client.range(up_to(keys, kind, after)).keys_only().limit(1).with_count();
    let mut reads = vec![page(ITEMS).keys_only(), page(CLAIMS).keys_only(), page(HOLDS)];
    if counts_head {
        reads.extend([count(ITEMS), count(CLAIMS)]);
    }
    reads
}

/// Section of the queue, read at one revision.
struct QueueSection {
    /// True if all items before the section are claimed, or if this was not checked.
    is_head_claimed: bool,
    items: Vec<KeyValue>,
    claims: BTreeSet<String>,
    /// Time at which each failed item may be tried again.
    holds: BTreeMap<String, u64>,
    /// The last item for which claims and pauses were read; `None` at the end of the queue.
    end: Option<String>,
}

impl QueueSection {
    /// Interprets the pages of a request.
    fn of(keys: &RecipeKeys, pages: Vec<Page>) -> Self {
        let mut pages = pages.into_iter();
        let mut ends = Vec::new();
        let mut next = |kind: &str| {
            let Page { records, more, .. } = pages.next().unwrap_or_default();
            let last = records.last().filter(|_| more);
            ends.extend(last.and_then(|last| keys.rest(kind, &last.key)).map(str::to_owned));
            records
        };
        let (items, claims, holds) = (next(ITEMS), next(CLAIMS), next(HOLDS));
        let counts: Vec<u64> = pages.map(|page| page.count).collect();
        let id = |kind: &str, record: &KeyValue| keys.rest(kind, &record.key).map(str::to_owned);
        let due = |hold: &KeyValue| hold.text().parse().unwrap_or(0);
        Self {
            is_head_claimed: counts.windows(2).all(|pair| pair[0] == pair[1]),
            items,
            claims: claims.iter().filter_map(|claim| id(CLAIMS, claim)).collect(),
            holds: holds.iter().filter_map(|hold| Some((id(HOLDS, hold)?, due(hold)))).collect(),
            end: ends.into_iter().min(),
        }
    }

    /// Adds the free items to the result. Moves `claimed` forward over items that are all claimed.
    fn sort(&self, keys: &RecipeKeys, now: u64, result: &mut SearchResult, claimed: &mut String) {
        for item in &self.items {
            let Some(id) = keys.rest(ITEMS, &item.key) else { continue };
            if self.end.as_deref().is_some_and(|end| id > end) {
                break;
            }
            let due = self.holds.get(id).copied().filter(|due| *due > now);
            result.next_due = result.next_due.into_iter().chain(due).min();
            if !self.claims.contains(id) && due.is_none() {
                result.free.push(item.clone());
            } else if result.free.is_empty() && result.next_due.is_none() {
                id.clone_into(claimed);
            }
        }
    }
}

/// Returns the range of keys of a kind that come after those of an item.
fn behind(keys: &RecipeKeys, kind: &str, after: &str) -> KeyRange {
    // The end of the range is the first key after all keys of this kind: in ASCII, the character after the slash is the
    // zero.
    let end = keys.key(kind.replace('/', "0"));
    between((Excluded(keys.key(format_args!("{kind}{after}")).as_bytes()), Excluded(end.as_bytes())))
}

/// Returns the range of keys of a kind up to those of an item.
fn up_to(keys: &RecipeKeys, kind: &str, last: &str) -> KeyRange {
    let (first, last) = (keys.key(kind), keys.key(format_args!("{kind}{last}")));
    between((Excluded(first.as_bytes()), Included(last.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a page of one kind: ids with values, and whether there are more.
    fn page(kind: &str, ids: &[(&str, &str)], more: bool) -> Page {
        let record = |(id, value): &(&str, &str)| KeyValue {
            key: format!("/q/{kind}{id}").into(),
            value: (*value).to_owned().into(),
            ..KeyValue::default()
        };
        Page { records: ids.iter().map(record).collect(), more, ..Page::default() }
    }

    fn ids<'i>(ids: &[&'i str]) -> Vec<(&'i str, &'i str)> {
        ids.iter().map(|id| (*id, "")).collect()
    }

    fn sorted(pages: Vec<Page>) -> (QueueSection, SearchResult, String) {
        let keys = RecipeKeys::new("/q");
        let section = QueueSection::of(&keys, pages);
        let (mut result, mut claimed) = (SearchResult::default(), String::new());
        section.sort(&keys, 100, &mut result, &mut claimed);
        (section, result, claimed)
    }

    fn free(result: &SearchResult) -> String {
        result.free.iter().map(|item| String::from_utf8_lossy(&item.key[9..]).into_owned()).collect()
    }

    #[test]
    fn claimed_and_held_items_are_not_free() {
        let (section, result, claimed) = sorted(vec![
            page(ITEMS, &ids(&["a", "b", "c", "d", "e", "f"]), false),
            page(CLAIMS, &ids(&["a", "b", "e"]), false),
            page(HOLDS, &[("c", "101"), ("d", "99")], false),
        ]);
        assert_eq!((free(&result).as_str(), result.next_due, claimed.as_str()), ("df", Some(101), "b"));
        assert!(section.end.is_none() && section.is_head_claimed);
    }

    /// The claims were read only up to "b", so it is unknown whether later items are claimed.
    #[test]
    fn a_section_ends_with_the_shortest_of_its_pages() {
        let (section, result, claimed) = sorted(vec![
            page(ITEMS, &ids(&["a", "b", "c", "d"]), true),
            page(CLAIMS, &ids(&["a", "b"]), true),
            page(HOLDS, &[], false),
        ]);
        assert_eq!((free(&result).as_str(), claimed.as_str(), section.end.as_deref()), ("", "b", Some("b")));
    }

    #[test]
    fn the_head_is_claimed_while_there_are_as_many_claims_as_items() {
        let counted = |items, claims| {
            let pages = [ITEMS, CLAIMS, HOLDS].map(|part| page(part, &[], false));
            let counts = [items, claims].map(|count| Page { count, ..Page::default() });
            sorted(pages.into_iter().chain(counts).collect()).0.is_head_claimed
        };
        assert!(counted(1_000, 1_000) && !counted(1_001, 1_000));
    }

    #[test]
    fn a_queue_is_split_behind_an_item() {
        let keys = RecipeKeys::new("/q");
        let head = up_to(&keys, ITEMS, "100-7").0;
        assert_eq!((&head.key[..], &head.range_end[..]), (&b"/q/items/\0"[..], &b"/q/items/100-7\0"[..]));
        let rest = behind(&keys, CLAIMS, "100-7").0;
        assert_eq!((&rest.key[..], &rest.range_end[..]), (&b"/q/claims/100-7\0"[..], &b"/q/claims0"[..]));
    }
}
