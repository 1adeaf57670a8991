//! Properties of requests that decide whether and when they may be sent to a second member.

use oarlock_proto::v1::{self, op::Op, update::How};
use prost::Message;

/// Largest number of keys that a short request concerns.
const SHORT_KEYS_MAX: u64 = 100;
/// Largest size of a short request, in bytes.
const SHORT_BYTES_MAX: usize = 64 << 10;
/// Largest number of small results that the servers certainly remember.
const SMALL_RESULTS_MAX: usize = 32;

/// Request for keys.
pub(crate) trait KvRequest {
    /// The response to the request.
    type Response: Send;

    /// Returns whether the response time tells how fast the member is, and not how much work the request is.
    fn is_short(&self) -> bool;

    /// Returns whether a repetition may get a response without results. The servers remember those of a write only up
    /// to 1 KiB.
    fn may_lose_results(&self) -> bool;

    /// Returns whether a response is that to a repetition, and has no results.
    fn is_bare(response: &Self::Response) -> bool;
}

impl KvRequest for v1::RangeRequest {
    type Response = v1::RangeResponse;

    fn is_short(&self) -> bool {
        // A read that may be stale needs no other member, so it is fast even if its member's link to them is slow.
        let is_limited = (1..=SHORT_KEYS_MAX).contains(&self.limit) && !self.want_count && !self.count_only;
        !may_be_stale(self.options.as_ref()) && (is_one_key(self.range.as_ref()) || is_limited)
    }

    fn may_lose_results(&self) -> bool {
        false
    }

    fn is_bare(_: &Self::Response) -> bool {
        false
    }
}

impl KvRequest for v1::PutRequest {
    type Response = v1::PutResponse;

    fn is_short(&self) -> bool {
        self.value.len() <= SHORT_BYTES_MAX
    }

    fn may_lose_results(&self) -> bool {
        self.want_previous
    }

    fn is_bare(response: &Self::Response) -> bool {
        is_repeated(response.header.as_ref()) && response.previous.is_none()
    }
}

impl KvRequest for v1::DeleteRequest {
    type Response = v1::DeleteResponse;

    fn is_short(&self) -> bool {
        match &self.first_keys {
            Some(first) => first.limit <= SHORT_KEYS_MAX,
            None => is_one_key(self.range.as_ref()),
        }
    }

    fn may_lose_results(&self) -> bool {
        self.want_previous
    }

    fn is_bare(response: &Self::Response) -> bool {
        is_repeated(response.header.as_ref()) && response.previous.is_empty()
    }
}

impl KvRequest for v1::TxnRequest {
    type Response = v1::TxnResponse;

    fn is_short(&self) -> bool {
        self.txn.as_ref().is_none_or(|txn| is_short_txn(txn) && txn.encoded_len() <= SHORT_BYTES_MAX)
    }

    fn may_lose_results(&self) -> bool {
        let may_be_large =
            |ops: &[v1::Op]| ops.len() > SMALL_RESULTS_MAX || !ops.iter().all(has_small_result);
        self.txn.as_ref().is_some_and(|txn| may_be_large(&txn.then) || may_be_large(&txn.otherwise))
    }

    fn is_bare(response: &Self::Response) -> bool {
        let has_results = response.result.as_ref().is_some_and(|result| !result.results.is_empty());
        is_repeated(response.header.as_ref()) && !has_results
    }
}

/// Returns whether a read with these options is answered from the member's own state, which may be old.
pub(crate) fn may_be_stale(options: Option<&v1::ReadOptions>) -> bool {
    options.is_some_and(|options| options.consistency() != v1::Consistency::Linearizable)
}

fn is_one_key(range: Option<&v1::KeyRange>) -> bool {
    range.is_none_or(|range| range.range_end.is_empty())
}

fn is_repeated(header: Option<&v1::Header>) -> bool {
    header.is_some_and(|header| header.repeated)
}

fn is_short_txn(txn: &v1::Txn) -> bool {
    let is_short = |op: &v1::Op| match &op.op {
        Some(Op::Range(range)) => range.is_short(),
        Some(Op::Delete(delete)) => delete.is_short(),
        Some(Op::Txn(nested)) => is_short_txn(nested),
        Some(Op::Put(_) | Op::Update(_) | Op::PutSequential(_)) | None => true,
    };
    txn.compare.iter().all(|compare| is_one_key(compare.range.as_ref()))
        && txn.then.iter().chain(&txn.otherwise).all(is_short)
}

fn has_small_result(op: &v1::Op) -> bool {
    match &op.op {
        Some(Op::Put(put)) => !put.may_lose_results(),
        Some(Op::Delete(delete)) => !delete.may_lose_results(),
        Some(Op::Update(update)) => !matches!(update.how, Some(How::Append(_))),
        Some(Op::Range(_) | Op::Txn(_) | Op::PutSequential(_)) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn::op;
    use crate::types::{key, prefix};

    fn txn(then: Vec<v1::Op>) -> v1::TxnRequest {
        v1::TxnRequest { txn: Some(v1::Txn { then, ..Default::default() }), ..Default::default() }
    }

    #[test]
    fn requests_for_many_keys_or_bytes_and_stale_reads_are_not_short() {
        let get = v1::RangeRequest { range: Some(key("a").0), ..Default::default() };
        let all = v1::RangeRequest { range: Some(prefix("a").0), ..Default::default() };
        let page = v1::RangeRequest { limit: 10, ..all.clone() };
        assert!(get.is_short() && page.is_short() && !all.is_short());
        assert!(!v1::RangeRequest { want_count: true, ..page }.is_short());
        let stale =
            v1::ReadOptions { consistency: v1::Consistency::Serializable.into(), ..Default::default() };
        assert!(!v1::RangeRequest { options: Some(stale), ..get }.is_short());
        assert!(txn(vec![op::put("a", "1"), op::get("b"), op::delete(key("c"))]).is_short());
        for long in [op::delete(prefix("a")), op::range(prefix("a")), op::put("a", vec![0; 1 << 20])] {
            assert!(!txn(vec![op::txn(v1::Txn { otherwise: vec![long], ..Default::default() })]).is_short());
        }
    }

    #[test]
    fn only_results_with_values_or_many_results_can_be_lost() {
        assert!(!txn(vec![op::put("a", "1"), op::add("b", 1), op::delete(prefix("c"))]).may_lose_results());
        for ops in [vec![op::get("a")], vec![op::append("a", "1")], vec![op::add("a", 1); 100]] {
            assert!(txn(ops).may_lose_results());
        }
    }
}
