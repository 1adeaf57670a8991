//! Reads a range of any size in pages, all at one revision.
//!
//! The first page is read with the requested consistency and fixes the revision. The others are read at that revision
//! from this member's own state, which has it by then, so no quorum is asked again. A compaction may remove the
//! revision before the last page. Then the read starts again, unless its caller asked for that revision or has already
//! passed on the first pages.

use oarlock_node::core::request::{self, Consistency, MemberReply, MemberRequest, Refusal};
use oarlock_node::shell::handle::Handle;
use oarlock_types::command::{KeyValue, QueryReply, RangeQuery, RangeReply};
use oarlock_types::{Caller, Query, Rejection, Revision};
use std::time::Duration;

/// Number of times that a read starts again, if its revision is compacted each time.
const REPEATS: u32 = 4;

/// A read in pages. Each page is requested when the one before was taken.
#[derive(Clone, Debug)]
pub struct PagedRead {
    whole: RangeQuery,
    consistency: Consistency,
    timeout_ms: u32,
    /// Number of times that the read may still start again.
    repeats: u32,
    next: NextPage,
}

#[derive(Clone, Debug)]
enum NextPage {
    /// The first page.
    First,
    /// The page that this query reads.
    Rest(RangeQuery),
    /// End of the read.
    Nothing,
}

/// A page of a read.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadPage {
    /// The records.
    pub reply: RangeReply,
    /// Revision of the state when the page was read.
    pub revision: Revision,
    /// Applied index of the state when the page was read.
    pub index: u64,
    /// True for the first page. It may come again, if the read starts again: then discard all earlier pages.
    pub is_first: bool,
}

impl PagedRead {
    /// Creates a read for callers that pass on each page at once: it does not start again.
    pub fn of(query: RangeQuery, consistency: Consistency) -> Self {
        Self { whole: query, consistency, timeout_ms: 0, repeats: 0, next: NextPage::First }
    }

    /// Sets the timeout of each page in milliseconds; zero stands for the default.
    pub fn within(self, timeout_ms: u32) -> Self {
        Self { timeout_ms, ..self }
    }

    /// Lets the read start again when its revision is compacted, for callers that keep all pages until the last one.
    pub fn restartable(self) -> Self {
        Self { repeats: REPEATS, ..self }
    }

    /// Continues after a first page that the caller has already read.
    pub fn after_first_page(self, first: &RangeReply, revision: Revision) -> Self {
        let next = next_page_query(&self.whole, first, revision).map_or(NextPage::Nothing, NextPage::Rest);
        Self { next, ..self }
    }

    /// Returns true when everything was read.
    pub fn is_over(&self) -> bool {
        matches!(self.next, NextPage::Nothing)
    }

    /// Reads the next page; `None` after the last one. Dropping the future loses nothing.
    ///
    /// # Errors
    /// The member refuses the request.
    pub async fn next(&mut self, handle: &Handle, caller: &Caller) -> Result<Option<ReadPage>, Refusal> {
        while let Some(ask) = self.ask() {
            let told = handle.call_as(caller, ask).await;
            // A read that has started waits for its caller's request rate instead of failing. Otherwise a range could
            // not be read if it has more pages than the rate allows requests.
            if let Err(Refusal::OverRate { retry_ms, .. }) = told
                && !matches!(self.next, NextPage::First)
            {
                tokio::time::sleep(Duration::from_millis(retry_ms)).await;
                continue;
            }
            if let Some(page) = self.take(told)? {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    /// Reads all pages. Returns the records, and the state's revision when the first page was read.
    ///
    /// # Errors
    /// The member refuses the request.
    pub async fn all(self, handle: &Handle, caller: &Caller) -> Result<(Vec<KeyValue>, Revision), Refusal> {
        let mut pages = self.restartable();
        let (mut records, mut revision) = (Vec::new(), Revision(0));
        while let Some(page) = pages.next(handle, caller).await? {
            if page.is_first {
                revision = page.revision;
                records.clear();
            }
            records.extend(page.reply.records);
        }
        Ok((records, revision))
    }

    /// Returns the request for the next page.
    fn ask(&self) -> Option<MemberRequest> {
        let (query, consistency) = match &self.next {
            NextPage::First => (&self.whole, self.consistency),
            NextPage::Rest(rest) => (rest, Consistency::Serializable),
            NextPage::Nothing => return None,
        };
        Some(MemberRequest::Read {
            query: Query::Range(query.clone()),
            consistency,
            timeout_ms: self.timeout_ms,
        })
    }

    /// Returns the page in the member's reply; `None` if the read starts again.
    fn take(&mut self, told: request::RequestResult) -> Result<Option<ReadPage>, Refusal> {
        let is_first = matches!(self.next, NextPage::First);
        match told {
            Ok(MemberReply::Answer { answer: QueryReply::Range(reply), revision, index }) => {
                let query = if let NextPage::Rest(rest) = &self.next { rest } else { &self.whole };
                self.next =
                    next_page_query(query, &reply, revision).map_or(NextPage::Nothing, NextPage::Rest);
                Ok(Some(ReadPage { reply, revision, index, is_first }))
            }
            Ok(_) => Err(Refusal::Invalid { what: "the node gave another request's answer".into() }),
            // The caller asked for no revision, so it must not get an error about one.
            Err(Refusal::Rejected(Rejection::Compacted { .. }))
                if !is_first && self.repeats > 0 && self.whole.revision == Revision(0) =>
            {
                self.repeats -= 1;
                self.next = NextPage::First;
                Ok(None)
            }
            Err(refusal) => Err(refusal),
        }
    }
}

/// Returns the query for the page after this one, if the page was cut for its size; `None` if nothing follows.
pub fn next_page_query(query: &RangeQuery, page: &RangeReply, revision: Revision) -> Option<RangeQuery> {
    if !page.more {
        return None;
    }
    let last = page.records.last()?.key.clone();
    let limit = match query.limit {
        0 => 0,
        limit => limit.checked_sub(page.records.len() as u64).filter(|left| *left > 0)?,
    };
    let revision = if query.revision == Revision(0) { revision } else { query.revision };
    let range = query.range.after(last, query.reverse)?;
    Some(RangeQuery { range, revision, limit, want_count: false, ..query.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use oarlock_types::SessionId;
    use oarlock_types::command::KeyRange;

    fn record(key: &[u8], at: Revision) -> KeyValue {
        KeyValue {
            key: Bytes::copy_from_slice(key),
            value: Bytes::new(),
            create_revision: Revision(1),
            mod_revision: at,
            version: 1,
            owner: SessionId(0),
        }
    }

    fn span(start: &'static str, end: Option<&'static str>) -> KeyRange {
        KeyRange::Span { start: start.into(), end: end.map(Bytes::from) }
    }

    /// A fake member with the keys `a` to `e`, which returns two records at a time. Each record has the revision at
    /// which it was read.
    struct PagedNode {
        revision: Revision,
        compacted: Revision,
        asked: Vec<(Revision, Consistency)>,
    }

    impl PagedNode {
        fn at(revision: u64) -> Self {
            Self { revision: Revision(revision), compacted: Revision(0), asked: Vec::new() }
        }

        /// Writes something and compacts everything before it.
        fn compact(&mut self) {
            self.revision = self.revision.next();
            self.compacted = self.revision;
        }

        fn tell(&mut self, ask: MemberRequest) -> request::RequestResult {
            let MemberRequest::Read { query: Query::Range(query), consistency, .. } = ask else {
                panic!("{ask:?}")
            };
            self.asked.push((query.revision, consistency));
            let at = if query.revision == Revision(0) { self.revision } else { query.revision };
            if at < self.compacted {
                return Err(Rejection::Compacted { asked: at, oldest: self.compacted }.into());
            }
            let KeyRange::Span { start, .. } = &query.range else { panic!("{query:?}") };
            let left: Vec<&[u8]> = [b"a", b"b", b"c", b"d", b"e"].map(|key| &key[..]).into();
            let left: Vec<&[u8]> = left.into_iter().filter(|key| *key >= &start[..]).collect();
            let records: Vec<KeyValue> = left.iter().take(2).map(|key| record(key, at)).collect();
            let reply = RangeReply { more: left.len() > 2, count: records.len() as u64, records };
            Ok(MemberReply::Answer { answer: QueryReply::Range(reply), revision: self.revision, index: 1 })
        }
    }

    /// Reads until there is a page; `None` after the last one.
    fn next(pages: &mut PagedRead, node: &mut PagedNode) -> Result<Option<ReadPage>, Refusal> {
        while let Some(ask) = pages.ask() {
            if let Some(page) = pages.take(node.tell(ask))? {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    fn all() -> PagedRead {
        PagedRead::of(RangeQuery::of(span("a", None)), Consistency::Linearizable)
    }

    #[test]
    fn only_the_first_page_asks_a_quorum_and_settles_the_revision() {
        let (mut pages, mut node) = (all(), PagedNode::at(7));
        let mut read = Vec::new();
        while let Some(page) = next(&mut pages, &mut node).expect("nothing is compacted") {
            assert_eq!(page.is_first, read.is_empty());
            read.extend(page.reply.records);
            node.revision = node.revision.next();
        }
        assert!(pages.is_over() && read.len() == 5);
        assert!(read.iter().all(|record| record.mod_revision == Revision(7)), "{read:?}");
        let later = (Revision(7), Consistency::Serializable);
        assert_eq!(node.asked, [(Revision(0), Consistency::Linearizable), later, later]);
    }

    #[test]
    fn a_read_that_a_compaction_overtakes_begins_again() {
        let (mut pages, mut node) = (all().restartable(), PagedNode::at(7));
        let first = next(&mut pages, &mut node).expect("a page").expect("there are some");
        assert!(first.is_first && first.revision == Revision(7));
        node.compact();
        let again = next(&mut pages, &mut node).expect("a page").expect("there are some");
        assert!(again.is_first, "what was read before is to be forgotten");
        assert_eq!((again.revision, again.reply.records.len()), (Revision(8), 2));
        let fresh = (Revision(0), Consistency::Linearizable);
        assert_eq!(node.asked, [fresh, (Revision(7), Consistency::Serializable), fresh]);
        let second = next(&mut pages, &mut node).expect("a page").expect("there are some");
        assert!(!second.is_first && second.reply.records[0].mod_revision == Revision(8));
    }

    #[test]
    fn a_read_does_not_begin_again_for_ever() {
        let (mut pages, mut node) = (all().restartable(), PagedNode::at(7));
        for _ in 0..=REPEATS {
            let page = next(&mut pages, &mut node).expect("it begins again").expect("there are some");
            assert!(page.is_first);
            node.compact();
        }
        assert!(matches!(next(&mut pages, &mut node), Err(Refusal::Rejected(Rejection::Compacted { .. }))));
    }

    #[test]
    fn whoever_asked_for_a_revision_or_gave_pages_away_hears_that_it_was_compacted() {
        let at = RangeQuery { revision: Revision(7), ..RangeQuery::of(span("a", None)) };
        for mut pages in [PagedRead::of(at, Consistency::Linearizable).restartable(), all()] {
            let mut node = PagedNode::at(7);
            assert!(next(&mut pages, &mut node).is_ok());
            node.compact();
            let refused = next(&mut pages, &mut node);
            assert!(matches!(refused, Err(Refusal::Rejected(Rejection::Compacted { .. }))), "{refused:?}");
        }
    }

    #[test]
    fn the_next_page_is_of_the_same_revision_and_begins_right_after_the_last_key() {
        let records = vec![record(b"b", Revision(1)), record(b"c", Revision(1))];
        let page = RangeReply { records, more: true, count: 2 };
        let query = RangeQuery { limit: 5, want_count: true, ..RangeQuery::of(span("a", Some("z"))) };
        let next = next_page_query(&query, &page, Revision(7)).expect("there is more");
        let expected =
            RangeQuery { limit: 3, revision: Revision(7), ..RangeQuery::of(span("c\0", Some("z"))) };
        assert_eq!(next, expected);
        let reverse = RangeQuery { reverse: true, revision: Revision(4), ..RangeQuery::of(span("a", None)) };
        let next = next_page_query(&reverse, &page, Revision(7)).expect("there is more");
        assert_eq!((next.range, next.revision), (span("a", Some("c")), Revision(4)));
        assert_eq!(next_page_query(&RangeQuery { limit: 2, ..query.clone() }, &page, Revision(7)), None);
        assert_eq!(next_page_query(&query, &RangeReply { more: false, ..page }, Revision(7)), None);
    }
}
