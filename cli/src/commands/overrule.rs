//! member overrule: lets a member that waits or has stopped go on. It works on the data directory, without a cluster.

use crate::args::CommonArgs;
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use oarlock_node::core::peer_memory::OverruleOrder;
use oarlock_node::shell::lifecycle::{OverruleError, OverruledMember, overrule};
use serde_json::json;
use std::path::Path;
use std::process::ExitCode;

/// Leaves the order in the data directory, and says what happens next.
pub fn run(common: &CommonArgs, data_dir: &Path, accept_data_loss: bool) -> ExitResult {
    let order =
        if accept_data_loss { OverruleOrder::AcceptDataLoss } else { OverruleOrder::AccusersAreWrong };
    let member = overrule(data_dir, order).map_err(|error| match error {
        OverruleError::NoMember(_) => CommandError::NotFound(error.to_string()),
        OverruleError::Proven(_) => CommandError::Usage(error.to_string()),
        OverruleError::Storage(_) => CommandError::Local(error.to_string()),
    })?;

    let (was, message) = match member {
        OverruledMember::Stopped if accept_data_loss => (
            "stopped",
            "the stop is undone; start the member now. Keep the members that remember the lost writes off, and replace \
             them, or they can stop this one again",
        ),
        OverruledMember::Stopped => {
            ("stopped", "the stop is undone; start the member now, and then run `oarlock doctor`")
        }
        OverruledMember::Waiting => (
            "waiting",
            "the member overrules its accusers within a second, or at its next start; then run `oarlock doctor`",
        ),
        OverruledMember::Unaffected => {
            ("unaffected", "the member has not stopped, and needs no further order; nothing was changed")
        }
    };
    if common.is_json() {
        output::print_json(&json!({ "was": was }));
    } else {
        say!("{message}");
    }
    Ok(ExitCode::SUCCESS)
}
