//! snapshot restore with an archive: makes a data directory with the state of a moment or a revision.

use super::report::point_json;
use super::{explain, open, shown};
use crate::args::CommonArgs;
use crate::commands::snapshot_files::with_identity;
use crate::error::CommandError;
use crate::moment::Moment;
use crate::output::{self, say};
use crate::stop::StopSignal;
use oarlock_node::recovery::archive::RestoreTarget;
use oarlock_node::recovery::restore::{RestoreOptions, RestoredState};
use serde_json::json;
use std::path::Path;

/// Restores the archive in `dir` at a moment or a revision.
pub fn restore(
    common: &CommonArgs,
    dir: &Path,
    at: Option<&Moment>,
    revision: Option<u64>,
    options: &RestoreOptions,
) -> Result<RestoredState, CommandError> {
    let mut archive = open(dir)?;
    let target = at.map(|at| RestoreTarget::Time(at.unix_ms())).or(revision.map(RestoreTarget::Revision));
    let Some(target) = target else {
        // No default: the members of the new cluster would restore different moments of a growing archive.
        let newest =
            archive.ranges().last().map(|range| format!(". Its newest moment is {}", shown(range.to, None)));
        let (dir, newest) = (dir.display(), newest.unwrap_or_default());
        return Err(CommandError::Usage(format!(
            "{dir} is an archive: add --at TIME or --revision N{newest}"
        )));
    };
    let stop = StopSignal::listen()?;
    let restored = archive.restore(target, options, &|| stop.is_requested());
    let (last_write, restored) = restored.map_err(|error| explain(error, at))?;
    let revision = restored.revision;
    for problem in archive.problems() {
        eprintln!("warning: {problem}. This restore did not need it");
    }
    let path = options.data_dir.display();
    if common.is_json() {
        let path = path.to_string();
        let result = json!({ "path": path, "revision": revision, "restored": point_json(last_write) });
        output::print_json(&with_identity(result, &restored));
    } else {
        let asked = at.map_or_else(|| target.to_string(), |at| format!("the state at {at}"));
        say!("{path}: restored {asked}; its last write was at {}", shown(last_write, at));
        say!("the new cluster begins with revision {revision} or a higher one");
    }
    Ok(restored)
}
