//! Planted bugs of the applier: see `oarlock_state::planted_bugs`.

use oarlock_state::{Mutation, planted};
use oarlock_types::{Index, MemberId};
use std::sync::Mutex;

/// Member that last installed a snapshot, and the snapshot's index.
static INSTALLED: Mutex<Option<(MemberId, u64)>> = Mutex::new(None);

/// Records that a snapshot was installed.
pub(super) fn installed(node: MemberId, index: u64) {
    if planted("hole_behind_snapshot") {
        *INSTALLED.lock().expect("nobody panics while it holds the index") = Some((node, index));
    }
}

/// Returns the mutations of an entry, or none if a planted bug loses them. `skip_entry`: one member loses the effects
/// of every hundredth entry. `hole_behind_snapshot`: the first entry after a snapshot is treated as a part of the
/// snapshot.
pub(super) fn mutations(node: MemberId, index: Index, mutations: Vec<Mutation>) -> Vec<Mutation> {
    let lost = planted("skip_entry") && node == MemberId(2) && index.get().is_multiple_of(100);
    let is_behind = || {
        let installed = *INSTALLED.lock().expect("nobody panics while it holds the index");
        installed == Some((node, index.get() - 1))
    };
    let lost = lost || (planted("hole_behind_snapshot") && is_behind());
    if lost { Vec::new() } else { mutations }
}
