//! etcd import: writes etcd's history into a temporary store, checks that, and saves it as a snapshot.

use super::summary::EtcdSummary;
use super::written_keys::{FilteredView, WrittenKeys};
use super::{change_of_row, open, users};
use crate::args::CommonArgs;
use crate::commands::scratch_state::{ScratchResult, ScratchState};
use crate::commands::snapshot::{UnfinishedSnapshot, check_new_file, directory, progress_bar};
use crate::error::CommandError;
use crate::stop::StopSignal;
use oarlock_etcd_files::{EtcdDatabase, SourceKind};
use oarlock_state::etcd_move::{EtcdImport, heaviest_lease};
use oarlock_types::SessionId;
use oarlock_types::etcd_move::{EtcdChange, EtcdMove};
use std::path::{Path, PathBuf};

/// Number of changes or leases that are written to the store at once.
const BATCH_RECORDS: usize = 50_000;
/// Bytes of keys and values after which a batch is written. The import needs several times that memory.
const BATCH_BYTES: usize = 24 << 20;

/// The place of an import's result.
#[derive(Clone, Copy)]
pub(super) enum ImportTarget<'a> {
    /// A new snapshot file.
    File(&'a Path),
    /// No file, for a dry run with temporary files in this directory.
    Nowhere(&'a Path),
}

impl ImportTarget<'_> {
    fn directory(&self) -> &Path {
        match self {
            Self::File(file) => directory(file),
            Self::Nowhere(directory) => directory,
        }
    }
}

/// Converts etcd's files into the new snapshot file `to`.
pub(super) fn run(
    common: &CommonArgs,
    sources: &[PathBuf],
    to: Option<&Path>,
    is_dry_run: bool,
) -> Result<(), CommandError> {
    let temporary = std::env::temp_dir();
    let target = match to {
        Some(file) if is_dry_run => ImportTarget::Nowhere(directory(file)),
        Some(file) => check_new_file(file).map(|()| ImportTarget::File(file))?,
        None => ImportTarget::Nowhere(&temporary),
    };
    let database = open(sources, target.directory())?;

    // From here on there are temporary files, which an interrupt must not leave behind.
    convert(common, &database, target, None, &StopSignal::listen()?)?;
    if !is_dry_run && !database.is_frozen() && database.kind() != SourceKind::DataDirectory {
        eprintln!(
            "warning: etcd was not frozen, so this file may lack its last writes. That is fine for a rehearsal. For the \
             move, run `oarlock etcd freeze`, and save a new snapshot. Restore an old backup without --continue"
        );
    }
    Ok(())
}

/// Converts an opened database, and prints a summary.
pub(super) fn convert(
    common: &CommonArgs,
    database: &EtcdDatabase,
    target: ImportTarget<'_>,
    following: Option<EtcdMove>,
    stop: &StopSignal,
) -> Result<(), CommandError> {
    let mut summary = EtcdSummary::of(database)?;
    if summary.obstacles.is_empty() {
        write_snapshot(database, target, following, stop, &mut summary)
            .map_err(|error| CommandError::Local(format!("cannot import: {error}")))?;
    }
    summary.print(common, target)
}

fn write_snapshot(
    database: &EtcdDatabase,
    target: ImportTarget<'_>,
    following: Option<EtcdMove>,
    stop: &StopSignal,
    summary: &mut EtcdSummary,
) -> ScratchResult<()> {
    let mut state = ScratchState::create(target.directory(), stop)?;
    let import = write_history(database, &mut state, summary.history_bytes)?;

    let listed = database.contents().leases.iter().map(|lease| lease_of_etcd(lease.id, lease.ttl_seconds));
    let import = write_leases(import, &mut state, &Vec::from_iter(listed))?;
    let unlisted = EtcdImport::unlisted_leases(&state.store);
    let import = write_leases(import, &mut state, &unlisted)?;
    summary.note_leases(unlisted.len(), heaviest_lease(&state.store));

    let (mutations, imported) =
        import.finish(&state.store, &users::from_etcd(database.contents()), following);
    state.write(mutations)?;
    let meta = state.found("etcd", imported)?;
    summary.count_keys(&state.store);

    if let ImportTarget::File(path) = target {
        let mut file = UnfinishedSnapshot::beside(path)?;
        state.save(&meta, &mut file)?;
        file.finish(path)?;
    }
    Ok(())
}

/// Converts id and time to live of a lease.
pub(super) fn lease_of_etcd(id: i64, ttl_seconds: i64) -> (SessionId, u64) {
    (SessionId(id.cast_unsigned()), ttl_seconds.max(1).cast_unsigned().saturating_mul(1_000))
}

fn write_history(
    database: &EtcdDatabase,
    state: &mut ScratchState,
    total_bytes: u64,
) -> ScratchResult<EtcdImport> {
    eprintln!("writing the keys and their history");
    let bar = progress_bar(total_bytes);
    let mut import = EtcdImport::new(database.contents().revision, database.contents().compacted);
    let mut written = WrittenKeys::new();

    let mut rows = database.rows().peekable();
    while rows.peek().is_some() {
        let mut batch: Vec<EtcdChange> = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_RECORDS
            && bytes < BATCH_BYTES
            && let Some(row) = rows.next()
        {
            let change = change_of_row(row?);
            bytes += change.content_bytes();
            batch.push(change);
        }

        let view = FilteredView { store: &state.store, written: &written };
        let mutations = import.add_changes(&view, &batch).map_err(|reason| {
            format!("{reason}. Try the file of another member, or compact etcd beyond that revision")
        })?;
        drop(batch);
        written.add(&mutations);
        state.write(mutations)?;
        bar.inc(bytes as u64);
    }
    bar.finish_and_clear();
    Ok(import)
}

fn write_leases(
    mut import: EtcdImport,
    state: &mut ScratchState,
    leases: &[(SessionId, u64)],
) -> ScratchResult<EtcdImport> {
    for batch in leases.chunks(BATCH_RECORDS) {
        let mutations = import.add_leases(&state.store, batch);
        state.write(mutations)?;
    }
    Ok(import)
}
