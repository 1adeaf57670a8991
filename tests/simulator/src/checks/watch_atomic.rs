//! Checks that all events of a revision for a watch arrive in one frame.
//!
//! Source: etcd's API guarantees for watches ("atomic").

use super::{Checked, Violation};
use crate::watch_record::WatchRecord;
use oarlock_node::core::request::WatchFrame;

/// Checks one watch.
pub fn check(watch: &WatchRecord) -> Checked {
    let mut last = 0;
    for frame in &watch.frames {
        let WatchFrame::Events { events, through, .. } = frame else { continue };
        let (Some(first), Some(end)) = (events.first(), events.last()) else { continue };
        if first.revision.get() == last {
            return Err(wrong(watch, format!("revision {last} came in two frames")));
        }
        if end.revision > *through {
            return Err(wrong(watch, format!("a frame through {through} holds revision {}", end.revision)));
        }
        last = end.revision.get();
    }
    Ok(())
}

fn wrong(watch: &WatchRecord, what: String) -> Violation {
    Violation::new("watch_atomic", format!("{}: {what}", watch.name()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch_record::samples::{events, watch};

    #[test]
    fn a_torn_revision_is_found() {
        assert!(check(&watch(2, vec![events(&[(2, 0), (2, 1)], 2), events(&[(3, 0)], 3)])).is_ok());
        assert!(check(&watch(2, vec![events(&[(2, 0)], 2), events(&[(2, 1)], 2)])).is_err());
        assert!(check(&watch(2, vec![events(&[(2, 0), (3, 0)], 2)])).is_err());
    }
}
