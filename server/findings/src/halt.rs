//! Facts about a member that has stopped applying the log, because one entry kills it.

use serde::{Deserialize, Serialize};

/// The log entry before which a member has halted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HaltFacts {
    /// Index of the entry.
    pub index: u64,
    /// Its commands and their users, such as `delete by user app`.
    pub commands: String,
}

impl HaltFacts {
    /// Returns the advice for the operator.
    pub fn remedy(&self) -> String {
        format!(
            "Restart one member with more memory; halted members take its state. The last resort is \
             `oarlock snapshot salvage DIR --before-index {}`.",
            self.index
        )
    }
}
