//! The move from etcd and back, with every revision. [`oarlock_types::etcd_move`] explains its phases.
//!
//! Modules in reading order: `changes` and `leases` store etcd's data as it is; `import` builds a state from them;
//! `follow` executes the steps of a running move; `export` reads what etcd can hold.

mod changes;
mod export;
mod follow;
mod import;
mod leases;
#[cfg(test)]
mod tests;

pub use changes::check_sizes;
pub use export::{ForeignData, end_sessions, visit_changes};
pub(crate) use follow::execute;
pub use import::EtcdImport;
pub use leases::{heaviest_lease, leases_checksum, listed_leases};

use crate::codec::{Codec, impl_codec};
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::etcd_move::{EtcdMove, EtcdMovePhase};

const FORMAT: u8 = 1;

impl_codec! { struct EtcdMove { etcd_cluster_id, users_checksum, attempt, phase } }

impl_codec! { enum EtcdMovePhase: "phase of the move" { 0 => Following, 1 => Sealed, 2 => Opened { log_ms } } }

/// Returns the progress of the move; `None` if this state has never followed etcd.
pub fn progress(view: &dyn View) -> Option<EtcdMove> {
    view.get(keys::ETCD_MOVE).map(|record| EtcdMove::of_record("move from etcd", FORMAT, &record))
}

fn store(overlay: &mut EntryOverlay<'_>, progress: EtcdMove) {
    overlay.put(Bytes::from_static(keys::ETCD_MOVE), progress.to_record(FORMAT, 40));
}

/// Returns true for the state in the file of an import. No cluster has that mark, so no backup has it.
pub fn is_unused_import(view: &dyn View) -> bool {
    view.get(keys::UNUSED_IMPORT).is_some()
}

/// Lets a state that follows etcd serve clients.
pub(crate) fn open(overlay: &mut EntryOverlay<'_>) {
    if let Some(progress) = progress(overlay).filter(|progress| progress.opened_ms().is_none()) {
        let phase = EtcdMovePhase::Opened { log_ms: overlay.log_ms() };
        store(overlay, EtcdMove { phase, ..progress });
    }
}
