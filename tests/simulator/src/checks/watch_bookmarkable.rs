//! Checks that revisions that a watch has confirmed are final: they never fall, and no event at or below a confirmed
//! revision follows.
//!
//! Source: etcd's API guarantees for watches ("bookmarkable").

use super::{Checked, Violation};
use crate::watch_record::WatchRecord;
use oarlock_node::core::request::WatchFrame;

/// Checks one watch.
pub fn check(watch: &WatchRecord) -> Checked {
    let wrong = |what: String| Err(Violation::new("watch_bookmarkable", format!("{}: {what}", watch.name())));
    let mut mark = 0;
    for frame in &watch.frames {
        let through = match frame {
            WatchFrame::Events { events, through, .. } => {
                if let Some(event) = events.iter().find(|event| event.revision.get() <= mark) {
                    return wrong(format!("{event:?} came after everything through {mark} was vouched for"));
                }
                through.get()
            }
            WatchFrame::Progress { through } => through.get(),
            WatchFrame::Resync { revision, .. } => revision.get(),
            WatchFrame::Created { .. } | WatchFrame::Znode(_) | WatchFrame::Cancelled(_) => continue,
        };
        if through < mark {
            return wrong(format!("mark {through} came after mark {mark}"));
        }
        mark = through;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch_record::samples::{events, progress, watch};

    #[test]
    fn a_broken_bookmark_is_found() {
        assert!(check(&watch(2, vec![events(&[(2, 0)], 3), progress(3), events(&[(4, 0)], 4)])).is_ok());
        assert!(check(&watch(2, vec![progress(5), events(&[(4, 0)], 6)])).is_err());
        assert!(check(&watch(2, vec![progress(5), progress(4)])).is_err());
    }
}
