//! etcd export: converts a snapshot of Oarlock into one of etcd.

use super::users;
use crate::args::CommonArgs;
use crate::commands::scratch_state::{ScratchResult, ScratchState};
use crate::commands::snapshot::{UnfinishedSnapshot, check_new_file, directory};
use crate::commands::way_back::{VerifiedMark, check_dropped, describe_counts, warn_unless_frozen};
use crate::error::CommandError;
use crate::output::{self, human_bytes, say};
use crate::stop::StopSignal;
use oarlock_etcd_files::{EtcdContents, EtcdLease, EtcdRow, EtcdSnapshotWriter, RowChange};
use oarlock_state::Machine;
use oarlock_state::auth::PortableUsers;
use oarlock_state::etcd_move::{ForeignData, end_sessions, listed_leases, visit_changes};
use oarlock_types::etcd_move::EtcdChange;
use serde_json::json;
use std::path::Path;

/// etcd's default for `--quota-backend-bytes`.
const ETCD_QUOTA_BYTES: u64 = 2 << 30;
/// Number of compacted records that are removed at once.
const RECLAIMED_RECORDS: usize = 100_000;

/// Writes the new file `to`.
pub(super) fn run(
    common: &CommonArgs,
    snapshot: &Path,
    to: &Path,
    may_drop: bool,
) -> Result<(), CommandError> {
    VerifiedMark::of(to).withdraw()?;
    check_new_file(to)?;
    eprintln!("reading {}", snapshot.display());
    let (mut state, machine) = ScratchState::unpack(snapshot, directory(to), &StopSignal::listen()?)?;

    let mut dropped = describe(ForeignData::of(&machine, &state.store));
    let mut contents = users::to_etcd(&PortableUsers::load(&state.store), &mut dropped);
    check_dropped("etcd", &dropped, may_drop)?;

    eprintln!("writing the keys and their history");
    let file = UnfinishedSnapshot::beside(to)?;
    let bytes = write_database(&mut state, &machine, &mut contents, &file)
        .map_err(|error| CommandError::local("write", to, error))?;
    file.finish(to)?;

    let revision = contents.revision.get();
    if common.is_json() {
        let file = to.display().to_string();
        output::print_json(
            &json!({ "file": file, "revision": revision, "bytes": bytes, "dropped": dropped }),
        );
    } else {
        say!("wrote {}: revision {revision}, {}", to.display(), human_bytes(bytes));
        dropped.iter().for_each(|line| say!("left out: {line}"));
    }
    if bytes > ETCD_QUOTA_BYTES {
        eprintln!(
            "warning: that is above etcd's default quota of 2 GiB. Start etcd with a higher --quota-backend-bytes"
        );
    }
    warn_unless_frozen(&machine, "oarlock etcd freeze --oarlock");
    Ok(())
}

fn describe(data: ForeignData) -> Vec<String> {
    let ForeignData { znodes, locks, pools, sessions, keys_of_sessions, quotas } = data;
    describe_counts(&[
        ("znodes", znodes),
        ("locks and elections", locks),
        ("pools", pools),
        ("sessions that are no leases", sessions),
        ("keys that end with these sessions", keys_of_sessions),
        ("quotas", quotas),
    ])
}

/// Completes `contents`, and writes them with the history. Returns the size of the file.
fn write_database(
    state: &mut ScratchState,
    saved: &Machine,
    contents: &mut EtcdContents,
    file: &UnfinishedSnapshot,
) -> ScratchResult<u64> {
    state.write(end_sessions(saved, &state.store))?;
    let mut machine = Machine::load_for_reading(&state.store)?;

    // The file says that the compaction is finished. A step removes only what later steps do not read.
    while !machine.is_reclaimed() {
        let mut removals = Vec::new();
        while !machine.is_reclaimed() && removals.len() < RECLAIMED_RECORDS {
            removals.extend(
                machine
                    .reclaim(&state.store, RECLAIMED_RECORDS)
                    .into_iter()
                    .filter(|one| one.value.is_none()),
            );
        }
        state.write(removals)?;
    }

    contents.revision = machine.revision();
    contents.compacted = machine.compacted();
    for (id, ttl_ms) in listed_leases(&state.store) {
        contents.leases.push(EtcdLease {
            id: id.get().cast_signed(),
            ttl_seconds: ttl_ms.div_ceil(1_000).cast_signed(),
        });
    }

    let mut writer = EtcdSnapshotWriter::new(file.0.as_file().try_clone()?)?;
    visit_changes(&state.store, |change, sub| {
        let revision = change.revision();
        let change = match change {
            EtcdChange::Put(record) => RowChange::Put(record),
            EtcdChange::Delete { key, .. } => RowChange::Delete(key),
        };
        writer.add(&EtcdRow { revision, sub, change })?;
        state.check_not_stopped()
    })?;
    Ok(writer.finish(contents)?)
}
