//! The age of an archive, for metrics and for `oarlock doctor`.

use super::whole_ms;
use oarlock_client::milliseconds::now_ms;
use oarlock_node::recovery::archive::ArchivePoint;
use std::time::Instant;

/// An age that rises with the monotonic clock, so that no jump of the wall clock makes a stalled archive look fresh.
#[derive(Clone, Copy, Debug)]
struct RisingAge {
    age_ms: u64,
    measured_at: Instant,
}

impl RisingAge {
    /// The age of a moment. One in the future, from a leader whose clock is ahead, counts as the present.
    fn of(time_ms: u64) -> Self {
        Self { age_ms: now_ms().saturating_sub(time_ms), measured_at: Instant::now() }
    }
}

/// The age of the newest moment that can be restored.
#[derive(Debug)]
pub(super) struct ArchiveFreshness {
    /// The age at the archiver's start. It applies while no moment is known to be restorable.
    initial: RisingAge,
    newest: Option<(ArchivePoint, RisingAge)>,
}

impl ArchiveFreshness {
    /// Begins with the archive's end. The age of an empty archive counts from now.
    pub(super) fn new(end: Option<ArchivePoint>) -> Self {
        Self { initial: RisingAge::of(end.map_or(u64::MAX, |end| end.time_ms)), newest: None }
    }

    /// Takes the newest moment that can be restored.
    pub(super) fn update(&mut self, restorable: Option<ArchivePoint>) {
        if self.newest.map(|(point, _)| point) != restorable {
            self.newest = restorable.map(|point| (point, RisingAge::of(point.time_ms)));
        }
    }

    pub(super) fn age_ms(&self) -> u64 {
        let age = self.newest.map_or(self.initial, |(_, age)| age);
        age.age_ms.saturating_add(whole_ms(age.measured_at.elapsed()))
    }
}
