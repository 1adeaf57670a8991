//! Checks that a watch begins at the requested revision. So a client that continues after the last confirmed revision
//! gets all further events, or an error if they were compacted.
//!
//! Source: etcd's API guarantees for watches ("resumable").

use super::{Checked, Violation};
use crate::watch_record::WatchRecord;
use oarlock_node::core::request::WatchFrame;

/// Checks the first frame of a watch, and that nothing follows its last frame.
pub fn check(watch: &WatchRecord) -> Checked {
    let wrong = |what: String| Err(Violation::new("watch_resumable", format!("{}: {what}", watch.name())));
    let asked = watch.spec.start.get();
    match watch.frames.first() {
        None | Some(WatchFrame::Cancelled(_)) => return Ok(()),
        Some(WatchFrame::Created { next, current }) => {
            // The events after `current` follow, and may be under way at the end of the run.
            let is_on_its_way = watch.frames.len() == 1 && *next == current.next();
            let is_resync = watch.spec.resync && (watch.resynced().is_some() || is_on_its_way);
            if asked > 0 && next.get() != asked && !is_resync {
                return wrong(format!("it began at revision {next}"));
            }
        }
        Some(other) => return wrong(format!("its first frame was {other:?}")),
    }
    let end = watch.frames.iter().position(|frame| matches!(frame, WatchFrame::Cancelled(_)));
    if end.is_some_and(|end| end + 1 < watch.frames.len()) {
        return wrong("frames came after its end".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch_record::samples::{events, watch};
    use oarlock_node::core::request::Refusal;
    use oarlock_types::Revision;

    #[test]
    fn a_watch_that_begins_elsewhere_is_found() {
        assert!(check(&watch(5, vec![events(&[(5, 0)], 5)])).is_ok());
        let mut late = watch(5, Vec::new());
        late.frames = vec![WatchFrame::Created { next: Revision(6), current: Revision(0) }];
        assert!(check(&late).is_err());
        late.spec.resync = true;
        assert!(check(&late).is_err(), "no state ends before its events begin");
        late.frames = vec![WatchFrame::Created { next: Revision(6), current: Revision(5) }];
        assert!(check(&late).is_ok(), "the state that it begins with may be on its way");
        late.frames.push(events(&[(6, 0)], 6));
        assert!(check(&late).is_err(), "it did not come first");
        let mut unborn = watch(5, Vec::new());
        unborn.frames = vec![events(&[(5, 0)], 5)];
        assert!(check(&unborn).is_err());
        let ended = WatchFrame::Cancelled(Refusal::NoLeader);
        assert!(check(&watch(5, vec![ended.clone()])).is_ok());
        assert!(check(&watch(5, vec![ended, events(&[(5, 0)], 5)])).is_err());
    }
}
