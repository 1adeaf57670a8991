//! Forwarding of writes to the leader, which accepts each forward once and in order, or not at all.
//!
//! A connection between members may break and lose messages, and a network may duplicate them. So the forwards of one
//! member in one term are numbered from 1, and the leader only accepts the number that it expects. It ignores lower
//! numbers, which are repetitions. To a higher number it responds with the expected one, and the sender continues from
//! there. The leader proposes an accepted forward in the same term or never, so [`writes`](crate::core::writes) can tell
//! which writes were lost.
//!
//! A write can be in two forwards of one term: if a snapshot hides whether the first one was accepted, a write with a
//! request id or an idempotency key is forwarded again. Once one of the two is applied, this member forgets both, while
//! the leader may still expect the other one. That forward is then sent without writes: the leader must accept its
//! number, or it would refuse all later ones until the term ends.

use oarlock_proto::unstable::peer as pb;
use oarlock_types::MemberId;
use std::collections::{BTreeMap, VecDeque};

/// Forwards that were sent and are not known to be applied. The limit on writes also limits their number.
#[derive(Debug, Default)]
pub(super) struct ForwardSender {
    term: u64,
    sent: VecDeque<SentForward>,
    last_sequence: u64,
    /// Time at which forgotten forwards were last sent without writes.
    sent_empty_us: u64,
}

/// A forward that was sent, with the counts of its first and its last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SentForward {
    pub(super) sequence: u64,
    pub(super) first: u64,
    pub(super) last: u64,
    sent_us: u64,
}

impl ForwardSender {
    /// Records a forward of the writes with these counts. Returns its number.
    pub(super) fn send(&mut self, term: u64, first: u64, last: u64, now_us: u64) -> u64 {
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        self.last_sequence += 1;
        self.sent.push_back(SentForward { sequence: self.last_sequence, first, last, sent_us: now_us });
        self.last_sequence
    }

    /// Forgets the forwards whose writes are all applied, which are those up to the count `own`.
    pub(super) fn applied(&mut self, own: u64) {
        while self.sent.front().is_some_and(|sent| sent.last <= own) {
            self.sent.pop_front();
        }
    }

    /// Returns the forwards to send again if the leader of `term` expects the number `sequence`. Leaves out those sent
    /// since `since_us`, which may still be on their way.
    pub(super) fn resend_from(
        &mut self,
        term: u64,
        sequence: u64,
        since_us: u64,
        now_us: u64,
    ) -> Vec<SentForward> {
        if term != self.term {
            return Vec::new();
        }
        let mut resent = self.replace_forgotten(sequence, since_us, now_us);
        let again = |sent: &&mut SentForward| sent.sequence >= sequence && sent.sent_us < since_us;
        resent.extend(self.sent.iter_mut().filter(again).map(|sent| {
            sent.sent_us = now_us;
            *sent
        }));
        resent
    }

    /// Returns replacements without writes for forgotten forwards from `sequence` on. Their writes were applied through
    /// other forwards.
    fn replace_forgotten(&mut self, sequence: u64, since_us: u64, now_us: u64) -> Vec<SentForward> {
        let kept_from = self.sent.front().map_or(self.last_sequence + 1, |sent| sent.sequence);
        if sequence >= kept_from || self.sent_empty_us >= since_us {
            return Vec::new();
        }
        self.sent_empty_us = now_us;
        let empty = |sequence| SentForward { sequence, first: 0, last: 0, sent_us: now_us };
        (sequence..kept_from).map(empty).collect()
    }

    /// Returns the oldest forward if it was sent before `since_us`. When it is sent again, the leader responds with the
    /// number that it expects.
    pub(super) fn overdue(&mut self, term: u64, since_us: u64, now_us: u64) -> Option<SentForward> {
        let oldest = self.sent.front_mut().filter(|sent| term == self.term && sent.sent_us < since_us)?;
        oldest.sent_us = now_us;
        Some(*oldest)
    }
}

/// Next number that the leader expects from each member, in one term.
#[derive(Debug, Default)]
pub(super) struct ForwardReceiver {
    term: u64,
    expected: BTreeMap<MemberId, ForwardSequence>,
}

#[derive(Clone, Copy, Debug)]
struct ForwardSequence {
    boot: u64,
    next: u64,
}

/// Decision of the leader about a forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForwardAdmission {
    /// The forward is the expected one. Propose its writes, then call [`ForwardReceiver::accepted`].
    Take,
    /// The forward was accepted before, or an earlier one is missing. Tell the sender the expected number.
    Expect(u64),
    /// The forward is for the leader of another term.
    WrongTerm,
}

impl ForwardReceiver {
    /// Decides about a forward, on the leader of `term`.
    pub(super) fn check(&mut self, term: u64, from: MemberId, forward: &pb::Forward) -> ForwardAdmission {
        if forward.term != term {
            return ForwardAdmission::WrongTerm;
        }
        let next = self.stream(term, from, forward.boot).next;
        if forward.sequence == next { ForwardAdmission::Take } else { ForwardAdmission::Expect(next) }
    }

    /// Records that the expected forward was accepted.
    pub(super) fn accepted(&mut self, term: u64, from: MemberId, boot: u64) {
        self.stream(term, from, boot).next += 1;
    }

    fn stream(&mut self, term: u64, from: MemberId, boot: u64) -> &mut ForwardSequence {
        if self.term != term {
            *self = Self { term, ..Self::default() };
        }
        let stream = self.expected.entry(from).or_insert(ForwardSequence { boot, next: 1 });
        if stream.boot != boot {
            // The member has restarted, and numbers its forwards from 1 again. No request waits for its earlier writes.
            *stream = ForwardSequence { boot, next: 1 };
        }
        stream
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forward(term: u64, boot: u64, sequence: u64) -> pb::Forward {
        pb::Forward { term, boot, sequence, ..pb::Forward::default() }
    }

    #[test]
    fn the_leader_takes_each_once_in_order() {
        let mut receiver = ForwardReceiver::default();
        let from = MemberId(2);
        assert_eq!(receiver.check(5, from, &forward(4, 9, 1)), ForwardAdmission::WrongTerm);
        assert_eq!(receiver.check(5, from, &forward(5, 9, 2)), ForwardAdmission::Expect(1));
        assert_eq!(receiver.check(5, from, &forward(5, 9, 1)), ForwardAdmission::Take);
        receiver.accepted(5, from, 9);
        assert_eq!(receiver.check(5, from, &forward(5, 9, 1)), ForwardAdmission::Expect(2), "a repetition");
        assert_eq!(receiver.check(5, from, &forward(5, 9, 2)), ForwardAdmission::Take);
        assert_eq!(
            receiver.check(5, from, &forward(5, 10, 1)),
            ForwardAdmission::Take,
            "the member restarted"
        );
        assert_eq!(receiver.check(6, from, &forward(6, 9, 1)), ForwardAdmission::Take, "a new term");
    }

    #[test]
    fn the_sender_goes_back_to_what_is_expected() {
        let mut sender = ForwardSender::default();
        for count in 1..=3 {
            assert_eq!(sender.send(5, count * 10, count * 10 + 9, 100), count);
        }
        sender.applied(19);
        let again: Vec<_> = sender.resend_from(5, 2, 150, 200).iter().map(|sent| sent.sequence).collect();
        assert_eq!(again, [2, 3]);
        assert!(sender.resend_from(5, 2, 150, 210).is_empty(), "they are on their way");
        assert_eq!(sender.overdue(5, 500, 600).map(|sent| sent.first), Some(20));
        assert!(sender.overdue(6, 500, 600).is_none(), "another term");
    }

    #[test]
    fn a_forward_that_was_applied_by_another_is_sent_empty() {
        let mut sender = ForwardSender::default();
        sender.send(5, 10, 19, 100);
        // After a snapshot the same writes are forwarded again, and applied through the first forward.
        sender.send(5, 10, 19, 190);
        sender.applied(19);
        sender.send(5, 20, 29, 200);
        let again: Vec<_> =
            sender.resend_from(5, 2, 250, 300).iter().map(|sent| (sent.sequence, sent.last)).collect();
        assert_eq!(again, [(2, 0), (3, 29)]);
        assert!(sender.resend_from(5, 2, 250, 310).is_empty(), "they are on their way");
        sender.applied(29);
        let again: Vec<_> = sender.resend_from(5, 3, 350, 400).iter().map(|sent| sent.sequence).collect();
        assert_eq!(again, [3], "with nothing kept too");
    }
}
