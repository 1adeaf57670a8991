//! Search for the free items of a queue, in pages. Its cost grows with the claimed and paused items before them.

use super::keys::{QueueKeys, QueuePart, number_in, parse_delayed};
use crate::native::convert::outcome::Out;
use crate::native::door::NativeDoor;
use bytes::Bytes;
use oarlock_base::wall_clock::now_ms;
use oarlock_node::core::request::Consistency;
use oarlock_types::Revision;
use oarlock_types::command::{KeyValue, RangeQuery, RangeReply};

/// An item that had no claim, and no pause that still lasted.
#[derive(Debug, PartialEq, Eq)]
pub struct FreeItem {
    pub id: String,
    pub put_revision: Revision,
    /// Revision of a pause that is over; zero for none.
    pub pause_revision: Revision,
}

/// Result of a search.
#[derive(Debug, Default)]
pub struct QueueSearch {
    /// In the order of the queue.
    pub free: Vec<FreeItem>,
    /// Keys and priorities of the first delayed items that are due.
    pub due: Vec<(Bytes, u8)>,
    /// Earliest time at which one of the visited items becomes free by itself.
    pub next_due_ms: Option<u64>,
    /// True if the search has reached the end of the items, and of the delayed items that are due.
    pub is_complete: bool,
}

impl QueueSearch {
    /// Reads the queue from its head, until it has `enough` free items. `consistency` applies to the first page; the
    /// later ones are at least as new.
    pub async fn run(
        door: &NativeDoor,
        queue: &QueueKeys,
        enough: usize,
        consistency: Consistency,
    ) -> Out<Self> {
        let mut search = Self::default();
        let now_ms = now_ms();
        let [items, claims, pauses] = section(queue, b"");
        let first = [items, claims, pauses, queue.page(QueuePart::Delayed, b"")];
        let [items, claims, pauses, delayed] = door.read_pages(first, consistency).await?;
        let has_all_due = search.add_delayed(queue, &delayed, now_ms);

        let mut end = search.add_section(queue, &[items, claims, pauses], now_ms);
        while search.free.len() < enough
            && let Some(after) = &end
        {
            let pages = door.read_pages(section(queue, after), Consistency::Serializable).await?;
            end = search.add_section(queue, &pages, now_ms);
        }
        search.is_complete = has_all_due && end.is_none();
        Ok(search)
    }

    /// Returns true if a time has come, and otherwise remembers it.
    fn is_due(&mut self, due_ms: u64, now_ms: u64) -> bool {
        if due_ms > now_ms {
            self.next_due_ms = Some(self.next_due_ms.map_or(due_ms, |next| next.min(due_ms)));
        }
        due_ms <= now_ms
    }

    /// Adds the due items of a page. Returns false if more may follow.
    fn add_delayed(&mut self, queue: &QueueKeys, page: &RangeReply, now_ms: u64) -> bool {
        for record in &page.records {
            let Some((due_ms, priority)) = queue.id(QueuePart::Delayed, &record.key).and_then(parse_delayed)
            else {
                continue;
            };
            if !self.is_due(due_ms, now_ms) {
                return true;
            }
            self.due.push((record.key.clone(), priority));
        }
        !page.more
    }

    /// Adds the free items of a section. Returns its last id, or `None` at the end of the queue.
    fn add_section(&mut self, queue: &QueueKeys, pages: &[RangeReply; 3], now_ms: u64) -> Option<Vec<u8>> {
        let [items, claims, pauses] = pages;

        // The section ends with the shortest page, because nothing is known about the claims and pauses of later items.
        let ends = SECTION.into_iter().zip(pages).filter(|(_, page)| page.more);
        let end = ends.filter_map(|(part, page)| queue.raw_id(part, &page.records.last()?.key)).min();

        for item in &items.records {
            let Some(id) = queue.id(QueuePart::Items, &item.key) else { continue };
            if end.is_some_and(|end| id.as_bytes() > end) {
                return end.map(<[u8]>::to_vec);
            }
            if find(queue, QueuePart::Claims, claims, id).is_some() {
                continue;
            }
            let pause = find(queue, QueuePart::Pauses, pauses, id);
            if self.is_due(number_in(pause), now_ms) {
                let pause_revision = pause.map_or(Revision(0), |pause| pause.mod_revision);
                self.free.push(FreeItem {
                    id: id.to_owned(),
                    put_revision: item.create_revision,
                    pause_revision,
                });
            }
        }
        if items.more { end.map(<[u8]>::to_vec) } else { None }
    }
}

/// The parts that decide whether an item is free.
const SECTION: [QueuePart; 3] = [QueuePart::Items, QueuePart::Claims, QueuePart::Pauses];

fn section(queue: &QueueKeys, after: &[u8]) -> [RangeQuery; 3] {
    SECTION.map(|part| queue.page(part, after))
}

fn find<'p>(queue: &QueueKeys, part: QueuePart, page: &'p RangeReply, id: &str) -> Option<&'p KeyValue> {
    let found =
        page.records.binary_search_by_key(&Some(id.as_bytes()), |record| queue.raw_id(part, &record.key));
    found.ok().map(|position| &page.records[position])
}
