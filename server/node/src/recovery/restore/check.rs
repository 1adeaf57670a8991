//! Verification of a saved snapshot.

use super::temporary_dir::TemporaryDir;
use super::{RestoreError, SnapshotSummary};
use crate::storage::BaseStore;
use crate::storage::records::StateMeta;
use crate::storage::rocks::{RocksBase, RocksOptions};
use crate::storage::snapshot;
use crate::storage::state::{StateOptions, StateStore};
use oarlock_state::digest::DigestSum;
use oarlock_state::{Machine, keys};
use std::io::Read;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Reads a saved snapshot completely, opens the state in it, reads every record, and compares the state's digest.
/// Needs as much space in the directory for temporary files as the snapshot has, and leaves nothing there.
///
/// # Errors
/// The problem of the snapshot; see [`RestoreError`].
pub fn check(input: &mut dyn Read) -> Result<SnapshotSummary, RestoreError> {
    let work_dir = TemporaryDir::temporary()?;
    let imported = work_dir.path().join("import");
    let manifest = snapshot::import(input, &imported)?;
    let base = Arc::new(RocksBase::open(&imported.join("state"), &RocksOptions::default())?);
    let machine = load_verified(base, &manifest.meta)?;
    Ok(SnapshotSummary {
        revision: machine.revision().get(),
        index: manifest.meta.index,
        bytes: manifest.size_bytes(),
    })
}

/// Loads the state machine from a state, after reading every record and checking the digest.
///
/// # Errors
/// The state is damaged, or of a later release.
pub fn load_verified(base: Arc<dyn BaseStore>, meta: &StateMeta) -> Result<Machine, RestoreError> {
    let mut sum = DigestSum::default();
    base.scan(&keys::Space::ALL[0].start(), &[0xff], false, &mut |key, value| {
        if keys::in_digest(key) {
            sum.add(key, value);
        }
        ControlFlow::Continue(())
    })?;
    let store = StateStore::open(base, StateOptions::default())?;
    let machine = Machine::load(&store)?;
    machine.check_sum(sum).map_err(RestoreError::Contradiction)?;
    let at = (machine.applied().get(), machine.applied_term().get(), store.applied());
    if at != (meta.index, meta.term, meta.index) {
        let what = format!("it is the state after {at:?}, and says it is after {}.{}", meta.index, meta.term);
        return Err(RestoreError::Contradiction(what));
    }
    Ok(machine)
}
