//! etcd: moves the data of etcd to Oarlock, and back.
//!
//! | modules | job |
//! | --- | --- |
//! | `import`, `written_keys`, `summary`, `export`, `users` | convert files |
//! | `connection`, `queries`, `watch` | speak etcd's API, with etcd and with Oarlock |
//! | `verify`, `revocations` | compare |
//! | `follower`, `spool`, `follow` | keep Oarlock up to date with a running etcd |
//! | `freeze`, `members`, `switch`, `switch_run`, `wal_check`, `scripts`, `advice` | hand over |

#![allow(clippy::result_large_err, reason = "tonic returns `Status`, which is large, by value")]

mod advice;
mod connection;
mod export;
mod follow;
mod follower;
mod freeze;
mod import;
mod members;
mod queries;
mod revocations;
mod scripts;
mod spool;
mod summary;
mod switch;
mod switch_run;
mod users;
mod verify;
mod wal_check;
mod watch;
mod written_keys;

use crate::args::{CommonArgs, EtcdVerb};
use crate::commands::snapshot::progress_bar;
use crate::commands::way_back::{OarlockPosition, VerifiedMark};
use crate::error::{CommandError, ExitResult};
use connection::ApiCluster;
use oarlock_etcd_files::{EtcdDatabase, EtcdFileError, EtcdRow, OpenEvent, RowChange};
use oarlock_types::etcd_move::EtcdChange;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use verify::{ComparedHistory, VerifiedSource};

pub(super) use advice::with_advice;

/// Runs a verb.
pub async fn run(common: &CommonArgs, verb: EtcdVerb) -> ExitResult {
    match verb {
        EtcdVerb::Import { sources, to, dry_run } => import::run(common, &sources, to.as_deref(), dry_run)?,
        EtcdVerb::Export { snapshot, to, drop_unsupported } => {
            export::run(common, &snapshot, &to, drop_unsupported)?
        }
        EtcdVerb::Verify { sources, etcd, way_back: true, revoked, .. } => {
            let etcd = etcd.etcd_endpoints.is_some().then(|| ApiCluster::etcd(common, &etcd)).transpose()?;
            Box::pin(verify::export::run(common, &sources, etcd, revoked.as_deref())).await?;
        }
        EtcdVerb::Verify { sources, etcd, skip_history, whole_history, way_back: false, .. } => {
            let source = if sources.is_empty() {
                VerifiedSource::Server(Box::new(ApiCluster::etcd(common, &etcd)?))
            } else if etcd.etcd_endpoints.is_none() {
                VerifiedSource::File(Box::new(open(&sources, &std::env::temp_dir())?))
            } else {
                return Err(CommandError::Usage("name either etcd's files or --etcd-endpoints".into()));
            };
            let history = if skip_history {
                ComparedHistory::Nothing
            } else if whole_history || !sources.is_empty() {
                ComparedHistory::Whole
            } else {
                ComparedHistory::Recent
            };
            Box::pin(verify::run(common, &source, history)).await?;
        }
        EtcdVerb::Follow { etcd, to, wait_for_file: true } => {
            follow::wait_for_file(&ApiCluster::etcd(common, &etcd)?, &to).await?
        }
        EtcdVerb::Follow { etcd, to, wait_for_file: false } => {
            Box::pin(follow::run(common, ApiCluster::etcd(common, &etcd)?, &to)).await?
        }
        EtcdVerb::Switch(args) => Box::pin(switch::run(common, &args)).await?,
        EtcdVerb::Cancel { etcd, route } => {
            switch::cancel(common, ApiCluster::etcd(common, &etcd)?, route.as_deref()).await?
        }
        EtcdVerb::Freeze { oarlock: true, undo, force, .. } => freeze_oarlock(common, undo, force).await?,
        EtcdVerb::Freeze { etcd, oarlock: false, undo, force } => {
            let cluster = ApiCluster::etcd(common, &etcd)?;
            if undo {
                freeze::undo(common, &cluster, force).await?
            } else {
                freeze::run(common, &cluster).await?
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Freezes the cluster of Oarlock for an export, or ends that freeze.
pub(super) async fn freeze_oarlock(common: &CommonArgs, undo: bool, force: bool) -> Result<(), CommandError> {
    let cluster = freeze::own_cluster(common).await?;
    if !undo {
        return freeze::run(common, &cluster).await;
    }
    freeze::undo(common, &cluster, force).await
}

/// Notes in the cluster of Oarlock and in `mark` that an export has its state at `frozen`.
pub(super) async fn certify_export(
    common: &CommonArgs,
    mark: &VerifiedMark,
    frozen: OarlockPosition,
) -> Result<(), CommandError> {
    freeze::own_cluster(common).await?.certify_export(mark, frozen).await
}

/// Returns the state at which the cluster of Oarlock is frozen. Fails if it takes writes.
pub(super) async fn frozen_position(common: &CommonArgs) -> Result<OarlockPosition, CommandError> {
    freeze::own_cluster(common).await?.frozen_position().await
}

/// Opens and checks etcd's files, and shows the progress.
fn open(sources: &[PathBuf], scratch: &Path) -> Result<EtcdDatabase, CommandError> {
    let bar = progress_bar(0);
    let opened = oarlock_etcd_files::open(sources, scratch, &mut |event| match event {
        OpenEvent::Reading(file) => bar.suspend(|| eprintln!("reading {}", file.display())),
        OpenEvent::Warning(warning) => bar.suspend(|| eprintln!("warning: {warning}")),
        OpenEvent::Progress { done, total } => {
            bar.set_length(total);
            bar.set_position(done);
        }
    });
    bar.finish_and_clear();
    Ok(opened?)
}

fn change_of_row(row: EtcdRow) -> EtcdChange {
    match row.change {
        RowChange::Put(record) => EtcdChange::Put(record),
        RowChange::Delete(key) => EtcdChange::Delete { key, revision: row.revision },
    }
}

impl From<EtcdFileError> for CommandError {
    fn from(error: EtcdFileError) -> Self {
        Self::Local(error.to_string())
    }
}
