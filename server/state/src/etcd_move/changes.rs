//! Stores a change of etcd with its own revisions and version.

use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::kv::{KeyEntry, KeyHead, KeyRecord};
use crate::view::View;
use oarlock_types::command::shown;
use oarlock_types::etcd_move::EtcdChange;
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::limits::{KEY_BYTES_MAX, LARGE_VALUE_BYTES_MAX};

/// Checks that the state can hold a change.
///
/// # Errors
/// A sentence that names the key, and the limit that it exceeds.
pub fn check_sizes(change: &EtcdChange) -> Result<(), String> {
    let key = change.key();
    let value_bytes = change.content_bytes() - key.len();
    let excess = if key.is_empty() || key.len() > KEY_BYTES_MAX {
        format!("has {} bytes, and Oarlock takes 1 to {KEY_BYTES_MAX}", key.len())
    } else if value_bytes > LARGE_VALUE_BYTES_MAX {
        format!("has a value of {value_bytes} bytes, and Oarlock takes {LARGE_VALUE_BYTES_MAX}")
    } else {
        return Ok(());
    };
    Err(format!("the key {} {excess}", shown(key)))
}

/// Stores a change at the position `sub` of its revision. The caller sets the state's revision, and creates the lease.
pub(super) fn store(overlay: &mut EntryOverlay<'_>, change: &EtcdChange, sub: u32) -> Result<(), String> {
    check_sizes(change)?;
    let revision = change.revision();
    let entry = KeyEntry::look_up(overlay, change.key());
    let wrong = |what: &str| format!("at revision {revision}, the key {} {what}", shown(change.key()));

    // Up to the compacted revision, etcd has dropped the earlier changes of a key. Above it, a mismatch shows a lost
    // event, or damage: etcd's pages have no checksums.
    if revision > overlay.counters.compacted && !continues(entry.record.as_ref(), change) {
        return Err(wrong("does not continue its earlier version"));
    }

    match (change, &entry.record) {
        (EtcdChange::Put(put), _) => {
            let record = KeyRecord {
                create_revision: put.create_revision,
                changed: (revision, sub),
                version: put.version,
                owner: put.owner,
                value: put.value.clone(),
            };
            entry.store(overlay, record);
        }
        // A key has at most one version record in a revision, and this deletion needs it.
        (EtcdChange::Delete { key, .. }, Some(before))
            if before.changed.0 == revision && overlay.get(&keys::version(key, revision)).is_some() =>
        {
            return Err(wrong("is written and then deleted, which Oarlock's history cannot hold"));
        }
        (EtcdChange::Delete { .. }, Some(_)) => entry.remove(overlay, (revision, sub)),
        // The put was compacted. A watch from the compacted revision still gets the deletion.
        (EtcdChange::Delete { key, .. }, None) => {
            overlay.record((revision, sub), Keyspace::Kv, key.clone(), EventKind::Delete, None);
        }
    }
    Ok(())
}

/// Returns true if etcd can have made this change of a key with this record.
fn continues(before: Option<&KeyHead>, change: &EtcdChange) -> bool {
    match (change, before) {
        (EtcdChange::Put(put), None) => put.version == 1 && put.create_revision == put.mod_revision,
        (EtcdChange::Put(put), Some(before)) => {
            put.version == before.version + 1 && put.create_revision == before.create_revision
        }
        (EtcdChange::Delete { .. }, before) => before.is_some(),
    }
}
