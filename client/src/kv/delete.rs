//! Deletes of one key or many.

use crate::error::{Error, Result};
use crate::site::Covered;
use crate::target::OperationTarget;
use crate::types::{KeyValue, Token};
use futures::future::BoxFuture;
use oarlock_proto::v1;
use std::future::IntoFuture;

/// Maximum number of keys that one request removes. Larger deletes are split into pages, so that no member is busy with
/// one of them for long.
const PAGE_KEYS: u64 = 10_000;

/// Delete that was not sent yet.
///
/// If there are more than 10,000 keys, or too many for the members' memory, they are removed in pages. Each page is
/// atomic, but other clients may see a state in which only a part of them is removed.
/// [`op::delete`](crate::txn::op::delete) in a transaction removes all keys at once, or none.
#[must_use = "nothing happens until it is awaited"]
pub struct Delete {
    pub(super) target: OperationTarget,
    pub(super) request: v1::DeleteRequest,
}

/// Result of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deleted {
    /// Revision of the delete, or the current one if there was nothing to delete.
    pub revision: u64,
    /// Number of removed keys.
    pub deleted: u64,
    /// The removed records, if they were requested.
    pub previous: Vec<KeyValue>,
}

impl Delete {
    /// Removes only the first keys of the range, at most this many; zero for all. Rejected until every member of the
    /// cluster has release 0.2 or a later one.
    pub fn limit(mut self, keys: u64) -> Self {
        let first = self.request.first_keys.take();
        let range = self.request.range.take().or_else(|| first.and_then(|first| first.range));
        if keys == 0 {
            self.request.range = range;
        } else {
            self.request.first_keys = Some(v1::FirstKeys { range, limit: keys });
        }
        self
    }

    /// Rejects the delete unless this token is current.
    pub fn guard(mut self, token: Token) -> Self {
        self.request.options.get_or_insert_default().guards.push(token.into());
        self
    }

    /// Returns the removed records.
    pub fn previous(mut self) -> Self {
        self.request.want_previous = true;
        self
    }

    /// Completes only when the delete survives the loss of a [site](crate::site). Call it last.
    pub fn covered(self) -> Covered<Deleted> {
        let client = self.target.client().clone();
        Covered { client, write: self.into_future(), revision_of: |result| result.revision }
    }
}

impl IntoFuture for Delete {
    type Output = Result<Deleted>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { target, request } = self;
            match DeletePages::of(&request) {
                Some(mut pages) => loop {
                    let answer = target.delete(pages.next(&request)).await;
                    match pages.after(answer, &request)? {
                        AfterPage::Next => {}
                        AfterPage::AllAtOnce => return Ok(target.delete(request).await?.into()),
                        AfterPage::Done(deleted) => return Ok(deleted),
                    }
                },
                None => Ok(target.delete(request).await?.into()),
            }
        })
    }
}

impl From<v1::DeleteResponse> for Deleted {
    fn from(response: v1::DeleteResponse) -> Self {
        Self {
            revision: response.header.unwrap_or_default().revision,
            deleted: response.deleted,
            previous: response.previous.into_iter().map(Into::into).collect(),
        }
    }
}

/// Delete that may be too large for one request.
#[derive(Debug)]
struct DeletePages {
    range: v1::KeyRange,
    /// Number of keys that may still be removed.
    left: u64,
    /// Maximum number of keys that the next request removes.
    page: u64,
    so_far: Deleted,
}

/// Next step after a page.
#[derive(Debug, PartialEq)]
enum AfterPage {
    /// Send the next page.
    Next,
    /// Send the original request, because members of release 0.1 do not support pages.
    AllAtOnce,
    /// Return the result.
    Done(Deleted),
}

impl DeletePages {
    /// Splits a request into pages; returns `None` if it can be sent as it is.
    fn of(request: &v1::DeleteRequest) -> Option<Self> {
        let (range, left) = match &request.first_keys {
            Some(first) => (first.range.clone()?, first.limit),
            None => (request.range.clone()?, u64::MAX),
        };
        let is_large = !range.range_end.is_empty() && left > PAGE_KEYS;
        is_large.then(|| Self { range, left, page: PAGE_KEYS, so_far: Deleted::default() })
    }

    /// Returns the request for the next page.
    fn next(&mut self, request: &v1::DeleteRequest) -> v1::DeleteRequest {
        self.page = self.page.min(self.left);
        let first_keys = Some(v1::FirstKeys { range: Some(self.range.clone()), limit: self.page });
        v1::DeleteRequest { range: None, first_keys, ..request.clone() }
    }

    /// Handles the response to the last request.
    fn after(
        &mut self,
        answer: Result<v1::DeleteResponse>,
        request: &v1::DeleteRequest,
    ) -> Result<AfterPage> {
        let is_first = self.so_far.deleted == 0;
        let Deleted { revision, deleted, previous } = match answer {
            Ok(response) => response.into(),
            // The removed records do not fit into one response, or their removal into the members' memory.
            Err(error) if self.page > 1 && is_too_large(&error) => {
                self.page = (self.page / 8).max(1);
                return Ok(AfterPage::Next);
            }
            Err(Error::Invalid { .. }) if is_first && request.first_keys.is_none() => {
                return Ok(AfterPage::AllAtOnce);
            }
            Err(error) if !is_first && error.had_no_effect() => {
                let message = format!("{} keys were removed, but not all: {error}", self.so_far.deleted);
                return Err(Error::Unknown { message });
            }
            Err(error) => return Err(error),
        };
        self.left = self.left.saturating_sub(deleted);
        self.so_far.revision = revision;
        self.so_far.deleted += deleted;
        self.so_far.previous.extend(previous);
        let is_last = deleted < self.page || self.left == 0;
        Ok(if is_last { AfterPage::Done(std::mem::take(&mut self.so_far)) } else { AfterPage::Next })
    }
}

/// Returns true if a smaller page may succeed.
fn is_too_large(error: &Error) -> bool {
    match error {
        // A refusal before the log has no code.
        Error::Invalid { message } => message.contains("--memory-limit-bytes"),
        _ => error.code() == Some(v1::ErrorCode::TooLarge),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::prefix;

    fn request(limit: u64) -> v1::DeleteRequest {
        let range = Some(prefix("k").0);
        match limit {
            0 => v1::DeleteRequest { range, ..Default::default() },
            limit => {
                v1::DeleteRequest { first_keys: Some(v1::FirstKeys { range, limit }), ..Default::default() }
            }
        }
    }

    fn rejected(code: v1::ErrorCode) -> Error {
        Error::Rejected { code, message: "no".into(), oldest_revision: 0, object: None, pool: None }
    }

    /// Deletes from a range with this many keys. Returns the number of keys that each request has removed, and the
    /// result.
    fn delete(request: &v1::DeleteRequest, mut keys: u64) -> (Vec<u64>, Deleted) {
        let mut pages = DeletePages::of(request).expect("it may be too much for one");
        let mut sent = Vec::new();
        loop {
            let limit = pages.next(request).first_keys.expect("a page has a limit").limit;
            let deleted = limit.min(keys);
            keys -= deleted;
            sent.push(deleted);
            let header = Some(v1::Header { revision: sent.len() as u64, ..Default::default() });
            let answer = v1::DeleteResponse { header, deleted, ..Default::default() };
            if let AfterPage::Done(all) = pages.after(Ok(answer), request).expect("it was accepted") {
                return (sent, all);
            }
        }
    }

    #[test]
    fn many_keys_go_in_pages() {
        let all = |revision, deleted| Deleted { revision, deleted, previous: Vec::new() };
        assert_eq!(delete(&request(0), 7), (vec![7], all(1, 7)));
        assert_eq!(delete(&request(0), 25_000), (vec![10_000, 10_000, 5_000], all(3, 25_000)));
        assert_eq!(delete(&request(0), 20_000), (vec![10_000, 10_000, 0], all(3, 20_000)));
        assert_eq!(delete(&request(15_000), 25_000), (vec![10_000, 5_000], all(2, 15_000)));
        assert!(DeletePages::of(&request(10_000)).is_none(), "it is one page anyway");
        let one = v1::DeleteRequest { range: Some(crate::types::key("k").0), ..Default::default() };
        assert!(DeletePages::of(&one).is_none());
    }

    #[test]
    fn a_refusal_tells_whether_something_went() {
        let some = v1::DeleteResponse { deleted: PAGE_KEYS, ..Default::default() };
        let (all, few) = (request(0), request(50_000));
        let mut pages = DeletePages::of(&all).expect("it may be too much for one");
        pages.next(&all);
        let invalid = || Err(Error::Invalid { message: "what is that?".into() });
        assert_eq!(pages.after(invalid(), &all).expect("older members"), AfterPage::AllAtOnce);
        assert!(matches!(pages.after(invalid(), &few), Err(Error::Invalid { .. })), "a limit is a limit");
        let fenced = pages.after(Err(rejected(v1::ErrorCode::Fenced)), &all);
        assert!(fenced.expect_err("it was refused").is_fenced());
        assert_eq!(pages.after(Ok(some), &all).expect("it was accepted"), AfterPage::Next);
        let fenced = pages.after(Err(rejected(v1::ErrorCode::Fenced)), &all);
        assert!(!fenced.expect_err("it was refused").had_no_effect(), "a page has gone");
    }

    #[test]
    fn pages_become_smaller_until_they_fit() {
        let all = request(0);
        let mut pages = DeletePages::of(&all).expect("it may be too much for one");
        let mut limits = Vec::new();
        let last = loop {
            limits.push(pages.next(&all).first_keys.expect("a page has a limit").limit);
            match pages.after(Err(rejected(v1::ErrorCode::TooLarge)), &all) {
                Ok(step) => assert_eq!(step, AfterPage::Next),
                Err(error) => break error,
            }
        };
        assert_eq!(limits, [10_000, 1_250, 156, 19, 2, 1]);
        assert_eq!(last.code(), Some(v1::ErrorCode::TooLarge));
    }
}
