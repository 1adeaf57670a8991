//! Checks that an export has Oarlock's last write.

use crate::args::CommonArgs;
use crate::commands::etcd::{certify_export, frozen_position};
use crate::commands::way_back::{OarlockPosition, VerifiedMark};
use crate::error::CommandError;
use crate::output::{self, say};
use serde_json::json;
use std::path::Path;

/// File beside an export's `version-2` that names its cluster and revision, for which ZooKeeper's files have no place.
const ORIGIN_FILE: &str = "origin.json";

/// Notes in the directory of an export which state it has.
pub(super) fn write_origin(export: &Path, origin: OarlockPosition) -> Result<(), CommandError> {
    let file = export.join(ORIGIN_FILE);
    std::fs::write(&file, json!(origin).to_string())
        .map_err(|error| CommandError::local("write", &file, error))
}

/// Checks that Oarlock is frozen at the state of the export, and marks the export.
pub(super) async fn check_export_is_final(common: &CommonArgs, export: &Path) -> Result<(), CommandError> {
    let mark = VerifiedMark::of(export);
    mark.withdraw()?;

    let file = export.join(ORIGIN_FILE);
    let origin = std::fs::read(&file).and_then(|text| Ok(serde_json::from_slice::<OarlockPosition>(&text)?));
    let origin = origin.map_err(|error| CommandError::local("read", &file, error))?;

    let frozen = frozen_position(common).await?;
    if origin.cluster_id != frozen.cluster_id {
        return Err(CommandError::ConditionFailed("the export is of another cluster".into()));
    }
    if origin.revision != frozen.revision {
        return Err(CommandError::ConditionFailed(format!(
            "the export ends at revision {}, but Oarlock is frozen at revision {}",
            origin.revision, frozen.revision
        )));
    }
    certify_export(common, &mark, frozen).await?;

    if common.is_json() {
        output::print_json(&json!({ "frozen": true, "revision": frozen.revision }));
    } else {
        say!("Oarlock is frozen at the export's revision {}", frozen.revision);
    }
    Ok(())
}
