//! etcd verify --way-back: proves that the new etcd has every write that Oarlock has acknowledged.
//!
//! The two clusters must not run together, because a frozen Oarlock renews leases that etcd would let expire. So the proof
//! has two halves, which the export links:
//!
//! | compared with the export | must hold besides |
//! | --- | --- |
//! | Oarlock, just before it stops | it is frozen |
//! | each member of the new etcd, before clients get there | Oarlock has stopped, and the first half has passed |

use super::{DifferenceList, EtcdComparison, VerifiedSource, is_unlisted};
use crate::args::CommonArgs;
use crate::commands::etcd::advice::with_advice;
use crate::commands::etcd::connection::ApiCluster;
use crate::commands::etcd::queries::LeaseTimes;
use crate::commands::etcd::{freeze, members, open, revocations};
use crate::commands::way_back::{VerifiedMark, check_oarlock_stopped};
use crate::error::CommandError;
use oarlock_etcd_files::{EtcdDatabase, RowChange};
use oarlock_types::Revision;
use std::path::{Path, PathBuf};

const EXPORT_AGAIN: &str = "Do not stop Oarlock, and send no clients to etcd. To go on, delete the export, and begin again \
    with `oarlock etcd freeze --oarlock`. To stay with Oarlock, add --undo";
const RESTORE_AGAIN: &str = "Send no clients to etcd yet. Start all its members from the export, with `etcdutl snapshot \
    restore` and new data directories, and run this command again";
const VERIFY_AGAIN: &str =
    "Send no clients to etcd yet. When the cause is gone, repeat `oarlock etcd verify`";

/// Compares an export with Oarlock, or with `etcd` if that is named.
pub(in crate::commands::etcd) async fn run(
    common: &CommonArgs,
    files: &[PathBuf],
    etcd: Option<ApiCluster>,
    revoked: Option<&Path>,
) -> Result<(), CommandError> {
    let [file] = files else {
        return Err(CommandError::Usage("--way-back takes one file, the export".into()));
    };
    let mark = VerifiedMark::of(file);
    if etcd.is_none() {
        mark.withdraw()?;
    }

    let export = open(files, &std::env::temp_dir()).map_err(|error| with_advice(error, EXPORT_AGAIN))?;
    let source = VerifiedSource::File(Box::new(export));
    let Some(etcd) = etcd else {
        let compared = compare_with_oarlock(common, &source, &mark).await;
        return compared.map_err(|error| with_advice(error, EXPORT_AGAIN));
    };

    let stopped = check_oarlock_stopped(common, &etcd.urls).await;
    stopped.map_err(|error| with_advice(error, EXPORT_AGAIN))?;
    mark.require("oarlock etcd freeze --oarlock")?;
    compare_with_etcd(common, &source, &etcd).await.map_err(|error| with_advice(error, RESTORE_AGAIN))?;

    let Some(list) = revoked else {
        revocations::warn_unchecked(&common.endpoints);
        return Ok(());
    };
    let checking = async {
        for (_, member) in members::all_voters(&etcd).await? {
            revocations::check_refused(&member, list).await?;
        }
        Ok(())
    };
    checking.await.map_err(|error| with_advice(error, VERIFY_AGAIN))
}

async fn compare_with_oarlock(
    common: &CommonArgs,
    source: &VerifiedSource,
    mark: &VerifiedMark,
) -> Result<(), CommandError> {
    let VerifiedSource::File(export) = source else { unreachable!("an export is a file") };
    let oarlock = freeze::own_cluster(common).await?;
    let frozen = oarlock.frozen_position().await?;
    let revision = Revision(frozen.revision);
    check_revision(export, revision)?;

    let mut comparison = EtcdComparison { revision, ..EtcdComparison::new(source, oarlock.clone(), false) };
    comparison.compare_users().await?;
    comparison.compare_keys().await?;

    // Passwords and leases change without a revision.
    if oarlock.auth_status().await?.is_some_and(|own| own.auth_revision != export.contents().auth_revision) {
        comparison.differences.extend(["users or passwords have changed since the export".to_owned()]);
    }
    let exported = source.leases(&LeaseTimes::new()).await?;
    let mut own = oarlock.own_leases().await?;
    own.retain(|id, ttl_ms| !exported.contains_key(id) && !is_unlisted(*ttl_ms));
    comparison.differences.extend(own.keys().map(|id| format!("lease {:x} is not in the export", id.get())));

    comparison.print(common)?;
    oarlock.certify_export(mark, frozen).await
}

/// Checks that the export ends at Oarlock's revision. It may go beyond that only to delete the keys of dropped sessions.
fn check_revision(export: &EtcdDatabase, revision: Revision) -> Result<(), CommandError> {
    let last = export.contents().revision;
    let mut fits = last >= revision && export.contents().compacted <= revision;
    if last > revision {
        for row in export.rows() {
            let row = row?;
            fits &= row.revision <= revision || matches!(row.change, RowChange::Delete(_));
        }
    }

    if fits {
        return Ok(());
    }
    Err(CommandError::ConditionFailed(format!(
        "the export ends at revision {last}, but Oarlock is frozen at revision {revision}"
    )))
}

/// Compares at the export's revision, so that later expiries and writes do not count.
async fn compare_with_etcd(
    common: &CommonArgs,
    source: &VerifiedSource,
    etcd: &ApiCluster,
) -> Result<(), CommandError> {
    let revision = source.revision().await?;
    // The etcd from before the move may have the same keys, but takes no writes.
    etcd.own_alarms(|_| false).await?;

    let mut comparison = EtcdComparison { revision, ..EtcdComparison::new(source, etcd.clone(), false) };
    comparison.compare_users().await?;

    // A member that has started from an old data directory may join the others unnoticed.
    for (name, member) in members::all_voters(etcd).await? {
        let found = member.revision().await?;
        let mut differences = DifferenceList::default();
        if found < revision {
            differences.extend([format!("the revision is {found} instead of {revision}")]);
        } else {
            let mut of_member = EtcdComparison { revision, ..EtcdComparison::new(source, member, false) };
            of_member.compare_keys().await?;
            comparison.keys = of_member.keys;
            differences = of_member.differences;
        }
        comparison.differences.append(differences, &format!("at etcd's member {name}, "));
    }
    comparison.print(common)
}
