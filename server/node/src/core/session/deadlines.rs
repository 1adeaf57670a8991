//! Finds expired sessions without examining the others.

use oarlock_types::SessionId;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A heap that contains each session once, with a time that is not later than its deadline. Extending a deadline,
/// which happens all the time, does not change the heap. When the stored time comes, the caller compares it with the
/// actual deadline and adds the session again. So a session costs one heap operation per timeout, however often it is
/// kept alive.
#[derive(Debug, Default)]
pub struct Deadlines {
    guesses: BinaryHeap<Reverse<(u64, SessionId)>>,
}

impl Deadlines {
    /// Adds a session that is not in the heap. The time is in microseconds.
    pub fn add(&mut self, at_us: u64, session: SessionId) {
        self.guesses.push(Reverse((at_us, session)));
    }

    /// Replaces the content of the heap.
    pub fn rebuild(&mut self, guesses: impl Iterator<Item = (u64, SessionId)>) {
        self.guesses.clear();
        self.guesses.extend(guesses.map(Reverse));
    }

    /// The earliest time in the heap.
    pub fn first_us(&self) -> Option<u64> {
        self.guesses.peek().map(|Reverse((at_us, _))| *at_us)
    }

    /// Returns whether a stored time is at or before `now_us`.
    pub fn is_due(&self, now_us: u64) -> bool {
        self.guesses.peek().is_some_and(|Reverse((at_us, _))| *at_us <= now_us)
    }

    /// Removes and returns a session whose stored time is at or before `now_us`, with that time. The caller adds it
    /// again, unless the session has ended.
    pub fn pop(&mut self, now_us: u64) -> Option<(u64, SessionId)> {
        let Reverse((at_us, _)) = self.guesses.peek()?;
        if *at_us > now_us {
            return None;
        }
        self.guesses.pop().map(|Reverse(guess)| guess)
    }
}
