//! Reads that wait for an entry to be applied.

use crate::core::messages::LocalRead;
use crate::core::request::{Origin, Refusal};
use crate::core::time_limit::TimeLimit;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A read, and the data to answer or refuse it.
#[derive(Debug)]
struct PendingRead {
    origin: Origin,
    from: Option<IpAddr>,
    question: LocalRead,
    limit: TimeLimit,
}

/// Reads that wait for an index to be applied, each until its deadline.
#[derive(Debug, Default)]
pub struct PendingReads {
    waiting: BTreeMap<u64, Vec<PendingRead>>,
    bytes: usize,
}

impl PendingReads {
    /// Estimated memory use of the reads, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a read, which is answered once `index` is applied.
    pub fn add(
        &mut self,
        index: u64,
        origin: Origin,
        from: Option<IpAddr>,
        question: LocalRead,
        limit: TimeLimit,
    ) {
        let read = PendingRead { origin, from, question, limit };
        self.bytes += read.bytes();
        self.waiting.entry(index).or_default().push(read);
    }

    /// Removes and returns the reads whose index is at most `applied`, in order of their indexes. With `holds_data`,
    /// linearizable reads of the users' data stay.
    pub fn due(&mut self, applied: u64, holds_data: bool) -> Vec<(Origin, Option<IpAddr>, LocalRead)> {
        let is_held = |read: &mut PendingRead| matches!(&read.question, LocalRead::State(_, query) if query.reads_data());
        let mut held = Vec::new();
        let mut due = Vec::new();
        while let Some(reads) = self.waiting.first_entry().filter(|first| *first.key() <= applied) {
            let (index, mut reads) = reads.remove_entry();
            if holds_data && index > 0 {
                held.push((index, reads.extract_if(.., is_held).collect()));
            }
            due.extend(reads.into_iter().map(|read| {
                self.bytes -= read.bytes();
                (read.origin, read.from, read.question)
            }));
        }
        self.waiting.extend(held.into_iter().filter(|(_, reads): &(u64, Vec<_>)| !reads.is_empty()));
        due
    }

    /// Extends all deadlines by this number of microseconds.
    pub fn postpone(&mut self, us: u64, now_us: u64) {
        self.waiting.values_mut().flatten().for_each(|read| read.limit.postpone(us, now_us));
    }

    /// Removes the reads whose deadline has passed, and returns their refusals.
    pub fn expire(&mut self, now_us: u64) -> Vec<(Origin, Refusal)> {
        let (mut late, bytes) = (Vec::new(), &mut self.bytes);
        self.waiting.retain(|_, reads| {
            reads.retain(|read| {
                let is_late = read.limit.is_over(now_us);
                if is_late {
                    *bytes -= read.bytes();
                    late.push((read.origin, read.refusal()));
                }
                !is_late
            });
            !reads.is_empty()
        });
        late
    }
}

impl PendingRead {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.question.bytes()
    }

    fn refusal(&self) -> Refusal {
        let after_ms = self.limit.timeout_ms;
        match self.question {
            LocalRead::State(..) => Refusal::TimedOut { after_ms },
            // The members were changed. Only the list of members for the reply is missing.
            LocalRead::Members { .. } => Refusal::Unknown { after_ms },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::{Caller, MemberId, Query};

    #[test]
    fn a_read_whose_index_does_not_come_is_refused() {
        let origin = |tag| Origin { conn: 1, tag };
        let limit = |deadline_us| TimeLimit { deadline_us, timeout_ms: 5_000 };
        let members = || LocalRead::Members { added: MemberId(0) };
        let mut reads = PendingReads::default();
        let query = Query::Sessions { after: oarlock_types::SessionId(0), limit: 1 };
        reads.add(7, origin(1), None, LocalRead::State(Caller::Anonymous, query), limit(100));
        reads.add(7, origin(2), None, members(), limit(200));
        reads.add(8, origin(3), None, members(), limit(100));
        assert!(reads.expire(99).is_empty());
        assert_eq!(reads.bytes(), 3 * size_of::<PendingRead>());
        let late = reads.expire(100);
        let told: Vec<u64> = late.iter().map(|(origin, _)| origin.tag).collect();
        assert_eq!(told, [1, 3]);
        assert!(matches!(late[0].1, Refusal::TimedOut { after_ms: 5_000 }), "{late:?}");
        assert!(matches!(late[1].1, Refusal::Unknown { .. }), "{late:?}");
        let due: Vec<u64> = reads.due(9, false).iter().map(|(origin, ..)| origin.tag).collect();
        assert_eq!(due, [2], "an answer comes once");
        assert_eq!(reads.bytes(), 0);
    }
}
