//! Access of clients and other tasks to the lane of a key.

use super::engine::{ActiveKey, ReplicaEngine};
use super::job::JobResult;
use super::lane::LaneMessage;
use tokio::sync::oneshot;

/// Access to the lane of a key. The lane does not end before this value is dropped.
pub(super) struct LaneLease<'a> {
    engine: &'a ReplicaEngine,
    key: &'a str,
    pub(super) epoch: u64,
    /// Request that the holder stores and waits for.
    wanted: Option<String>,
}

impl<'a> LaneLease<'a> {
    /// Takes over a use of the lane that the engine has counted.
    pub(super) fn new(engine: &'a ReplicaEngine, key: &'a str, epoch: u64) -> Self {
        Self { engine, key, epoch, wanted: None }
    }

    fn with<T>(&self, work: impl FnOnce(&mut ActiveKey) -> T) -> Option<T> {
        let mut active = self.engine.lock();
        active.lanes.get_mut(self.key).filter(|lane_entry| lane_entry.epoch == self.epoch).map(work)
    }

    /// Announces a request that is about to be stored, and returns a receiver for its result. If another replica gets the
    /// key, the receiver is closed without a result.
    pub(super) fn listen(&mut self, id: &str) -> oneshot::Receiver<JobResult> {
        self.wanted = Some(id.to_owned());
        self.send(LaneMessage::Storing(id.to_owned()));

        let (sender, receiver) = oneshot::channel();
        self.with(|lane_entry| {
            let waiting = lane_entry.waiting.entry(id.to_owned()).or_default();
            waiting.retain(|other| !other.is_closed());
            waiting.push(sender);
        });
        receiver
    }

    pub(super) fn send(&self, item: LaneMessage) {
        // A lane that has ended does not need the message, and waiting clients notice its end.
        self.with(|lane_entry| drop(lane_entry.inbox.send(item)));
    }
}

impl Drop for LaneLease<'_> {
    fn drop(&mut self) {
        let wanted = self.wanted.take();
        self.with(|lane_entry| {
            lane_entry.users -= 1;
            drop(lane_entry.inbox.send(LaneMessage::Left(wanted)));
        });
    }
}
