//! Latest uses of simple tokens in the whole cluster, as members report and save them.
//!
//! A report has 16 bytes for each token: its id, and the time of its latest use in milliseconds since 1970, both
//! big-endian. The id is the token's random part, which is useless without the signature.

use bytes::{Buf, BufMut, Bytes};
use std::collections::HashMap;

const USE_BYTES: usize = 16;
/// Maximum number of tokens. Further ones stay valid only at the member at which they are used.
const USES_MAX: usize = 200_000;

/// Time of the latest known use of each token, by the token's id.
pub(super) struct ReportedUses {
    latest_ms: HashMap<u64, u64>,
    /// Time for which a use counts.
    valid_ms: u64,
}

impl ReportedUses {
    pub(super) fn new(valid_ms: u64) -> Self {
        Self { latest_ms: HashMap::new(), valid_ms }
    }

    /// Returns whether the token has a use that still counts.
    pub(super) fn is_recent(&self, id: u64, now_ms: u64) -> bool {
        self.latest_ms.get(&id).is_some_and(|used_ms| used_ms.abs_diff(now_ms) <= self.valid_ms)
    }

    /// Adds a use, unless a later one is known.
    pub(super) fn note(&mut self, id: u64, used_ms: u64, now_ms: u64) {
        let has_room = self.latest_ms.len() < USES_MAX || self.latest_ms.contains_key(&id);
        if has_room && used_ms.abs_diff(now_ms) <= self.valid_ms {
            let latest_ms = self.latest_ms.entry(id).or_default();
            *latest_ms = used_ms.max(*latest_ms);
        }
    }

    /// Adds the uses in a report. An incomplete use at its end is ignored.
    pub(super) fn merge(&mut self, mut report: &[u8], now_ms: u64) {
        while report.len() >= USE_BYTES {
            let id = report.get_u64();
            let used_ms = report.get_u64();
            self.note(id, used_ms, now_ms);
        }
    }

    /// Forgets the uses that no longer count, and encodes the others.
    pub(super) fn report(&mut self, now_ms: u64) -> Bytes {
        self.latest_ms.retain(|_, used_ms| used_ms.abs_diff(now_ms) <= self.valid_ms);

        let mut report = Vec::with_capacity(self.latest_ms.len() * USE_BYTES);
        for (id, used_ms) in &self.latest_ms {
            report.put_u64(*id);
            report.put_u64(*used_ms);
        }
        report.into()
    }
}
