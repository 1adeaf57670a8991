//! Deliberate bugs, which prove that the tests find such bugs.
//!
//! Code that can have such a bug asks [`planted`] for its name. Only with the feature `plant` can the answer be true.
//! In all other builds it is a constant, and the compiler leaves the bug out.

use crate::entry::counters::Counters;
use crate::entry::overlay::EntryOverlay;
use crate::history::compaction::ReclaimProgress;
use crate::history::events;
use crate::keys::Space;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::ClusterMember;
use oarlock_types::ids::Revision;
use std::ops::ControlFlow;

#[cfg(feature = "plant")]
thread_local! {
    static PLANTED: std::cell::Cell<&'static str> = const { std::cell::Cell::new("") };
}

/// Turns on the bug of this name in this thread, and turns off any other. An empty name only turns off.
#[cfg(feature = "plant")]
pub fn plant(name: &'static str) {
    PLANTED.set(name);
}

/// Returns true if the bug of this name is on in this thread.
#[cfg(feature = "plant")]
pub fn planted(name: &str) -> bool {
    PLANTED.get() == name
}

/// Returns false, because bugs can be planted only with the feature `plant`.
#[cfg(not(feature = "plant"))]
#[inline(always)]
pub const fn planted(_name: &str) -> bool {
    false
}

/// Returns true if some bug is on in this thread.
#[inline]
pub(crate) fn is_any_planted() -> bool {
    cfg!(feature = "plant") && !planted("")
}

/// Applies the bug `revision_of_newest_event`: a machine that starts takes the revision from the newest event.
pub(crate) fn counters(view: &dyn View, mut counters: Counters) -> Counters {
    if planted("revision_of_newest_event") {
        let space = Space::History as u8;
        view.scan(&[space], &[space + 1], true, &mut |key, _| {
            counters.revision = events::position(key).0;
            ControlFlow::Break(())
        });
    }
    counters
}

/// Applies the bug `compacted_by_local_progress`: a compacted revision can be read until this replica has reclaimed it.
pub(crate) fn compacted(view: &dyn View, mark: Revision) -> Revision {
    if planted("compacted_by_local_progress") { ReclaimProgress::load(view).done() } else { mark }
}

/// Applies the bug `learner_stays_listed`: a promotion does not reach the list of members.
pub(crate) fn promoted(member: &mut ClusterMember, before: &ClusterMember) {
    if planted("learner_stays_listed") && before.learner {
        (member.learner, member.stay_learner) = (true, before.stay_learner);
    }
}

/// Applies the bug `ephemeral_left_behind`: the last of several keys of a session stays when the session ends.
pub(crate) fn attached(mut keys: Vec<Bytes>) -> Vec<Bytes> {
    if planted("ephemeral_left_behind") && keys.len() > 1 {
        keys.pop();
    }
    keys
}

/// Applies the bug `ephemeral_znode_left_behind`: the last of several znodes of a session stays when the session ends.
pub(crate) fn ephemeral_znodes(mut paths: Vec<Bytes>) -> Vec<Bytes> {
    if planted("ephemeral_znode_left_behind") && paths.len() > 1 {
        paths.pop();
    }
    paths
}

/// Returns false for the bug `repeat_executes`: a write that was executed under its number is executed again.
pub(crate) fn is_remembered() -> bool {
    !planted("repeat_executes")
}

/// Returns the revision below which deletions are reclaimed. With the bug `reclaim_at_mark`, deletions at the compacted
/// revision are reclaimed as well. `revision_of_newest_event` does the same, because it shows no error while the newest
/// event stays.
pub(crate) fn reclaimed_below(mark: Revision) -> Revision {
    if planted("reclaim_at_mark") || planted("revision_of_newest_event") { mark.next() } else { mark }
}

/// Returns false for the bug `ephemeral_without_session`: a key may belong to a session that does not exist.
pub(crate) fn checks_owner() -> bool {
    !planted("ephemeral_without_session")
}

/// Returns the state in which a caller's permissions are looked up. With the bug `permission_before_entry`, it lacks
/// the changes of earlier proposals in the same entry.
pub(crate) fn view_of_permissions<'o>(overlay: &'o EntryOverlay<'_>) -> &'o dyn View {
    if planted("permission_before_entry") { overlay.before_entry() } else { overlay }
}
