//! member overrule: lets a member that waits or has stopped go on. It works on the data directory, without a cluster.

use crate::args::CommonArgs;
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use oarlock_node::lifecycle::{OverruleError, overrule};
use oarlock_node::peer_memory::OverruleOrder;
use serde_json::json;
use std::path::Path;
use std::process::ExitCode;

/// Leaves the order in the data directory, and says what happens next.
pub fn run(common: &CommonArgs, data_dir: &Path, accept_data_loss: bool) -> ExitResult {
    let order =
        if accept_data_loss { OverruleOrder::AcceptDataLoss } else { OverruleOrder::AccusersAreWrong };
    let had_stopped = overrule(data_dir, order).map_err(|error| match error {
        OverruleError::NoMember(_) => CommandError::NotFound(error.to_string()),
        OverruleError::Proven(_) => CommandError::Usage(error.to_string()),
        OverruleError::Storage(_) => CommandError::Local(error.to_string()),
    })?;

    if common.is_json() {
        output::print_json(&json!({ "had_stopped": had_stopped }));
    } else if had_stopped {
        say!("the stop is undone; start the member, and then run `oarlock doctor`");
    } else {
        say!(
            "the member overrules its accusers within a second, or at its next start; then run `oarlock doctor`"
        );
    }
    Ok(ExitCode::SUCCESS)
}
