//! The watches of one stream, by the ids that the client has chosen.

use super::convert::{Form, invalid};
use oarlock_node::core::request::Refusal;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The watch was requested, and runs until it is cancelled or fails.
    Begun,
    /// The client has cancelled the watch.
    Cancelling,
}

/// Ids of a stream's watches. Shared by the task that reads the stream and starts watches, and the one that
/// sends their frames and sees them end.
pub struct WatchIds {
    most: usize,
    ids: Mutex<BTreeMap<u64, Phase>>,
}

impl WatchIds {
    /// Creates an empty set for at most `most` watches.
    pub fn new(most: usize) -> Self {
        Self { most, ids: Mutex::default() }
    }

    /// Adds a watch.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if the id is in use, or if there are too many watches.
    pub fn begin(&self, id: u64) -> Form<()> {
        let mut ids = self.lock();
        if ids.len() >= self.most {
            let what =
                format!("this stream has {} watches, the most it may have; use another stream", self.most);
            return Err(Refusal::Invalid { what });
        }
        if ids.contains_key(&id) {
            return Err(invalid(format!(
                "watch {id} exists already on this stream; choose another watch_id"
            )));
        }
        ids.insert(id, Phase::Begun);
        Ok(())
    }

    /// Records that the client has cancelled a watch.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if the watch does not exist.
    pub fn cancel(&self, id: u64) -> Form<()> {
        match self.lock().get_mut(&id) {
            Some(phase) => *phase = Phase::Cancelling,
            None => return Err(invalid(format!("there is no watch {id} on this stream"))),
        }
        Ok(())
    }

    /// Records the node's reply to starting or cancelling a watch. Returns whether the watch ends with this
    /// reply: it does if it was cancelled, or if starting it was `refused`. Returns false if the watch had
    /// ended before.
    pub fn answered(&self, id: u64, refused: bool) -> bool {
        let mut ids = self.lock();
        let over = ids.get(&id).is_some_and(|phase| refused || *phase == Phase::Cancelling);
        over && ids.remove(&id).is_some()
    }

    /// Removes a watch that has ended. Returns false if it was removed before.
    pub fn end(&self, id: u64) -> bool {
        self.lock().remove(&id).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Phase>> {
        self.ids.lock().expect("no code panics while it holds the numbers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_bounded_and_may_be_used_again() {
        let ids = WatchIds::new(2);
        ids.begin(1).expect("free");
        assert!(ids.begin(1).is_err());
        ids.begin(2).expect("free");
        assert!(ids.begin(3).is_err());
        assert!(ids.end(1) && !ids.end(1));
        ids.begin(1).expect("free again");
        assert!(ids.cancel(3).is_err());
    }

    #[test]
    fn a_watch_is_over_when_its_cancellation_is_answered_or_it_was_refused() {
        let ids = WatchIds::new(2);
        ids.begin(1).expect("free");
        assert!(!ids.answered(1, false), "it begins");
        ids.cancel(1).expect("there");
        assert!(ids.answered(1, false) && !ids.answered(1, false));
        ids.begin(2).expect("free");
        assert!(ids.answered(2, true));
    }
}
