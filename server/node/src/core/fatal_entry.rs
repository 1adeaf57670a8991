//! Fatal entries: committed entries at which a member dies again after every start, usually for lack of memory.
//!
//! | step | where |
//! | --- | --- |
//! | after a crash, the member notes each entry that it applies, and counts its deaths | `lifecycle/entry_note.rs` |
//! | after three deaths at one entry, it *halts*: it votes, but neither applies nor serves | `driver/takeover/halt.rs` |
//! | it takes the state of a member that has passed the entry, or tries again after a pause | `runtime/halt_recovery.rs` |
//! | if no member passes it, an operator restores the state before the entry | `restore/salvage` |
//!
//! No member ever skips the entry, because another one may have applied and acknowledged it.

use oarlock_findings::HaltFacts;
use oarlock_types::{Command, EntryBody, LogEntry};
use std::collections::BTreeMap;
use std::fmt::Debug;

/// Number of different commands that the description of an entry names.
const COMMANDS_SHOWN: usize = 8;

/// Record of the entry that is being applied, which outlasts the process. The core never depends on its contents.
pub trait EntryTrace: Debug + Send + Sync {
    /// Records that all earlier entries are applied, and that this one begins.
    fn begin(&self, index: u64);

    /// Records that no entry is being applied. Returns false once no further calls are needed.
    fn end(&self, applied: u64) -> bool;
}

/// Returns the name of a command, as in the audit log; `None` for the upkeep of the servers.
pub(crate) fn command_name(command: &Command) -> Option<&'static str> {
    match command {
        Command::ExpireSessions { .. } => Some("expire_sessions"),
        other => other.audited_operation().map(|operation| operation.name),
    }
}

/// Describes an entry for log and doctor. Keys are left out, because operators may not be allowed to read them.
pub(crate) fn describe(entry: &LogEntry) -> HaltFacts {
    let index = entry.index.get();
    let EntryBody::Proposals { proposals, .. } = &entry.body else {
        return HaltFacts { index, commands: "a change of the leader or the members".to_owned() };
    };

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for proposal in proposals {
        let command = command_name(&proposal.command).unwrap_or("upkeep");
        let user = proposal.caller.name().map(|user| format!(" by user {user}")).unwrap_or_default();
        *counts.entry(format!("{command}{user}")).or_default() += 1;
    }

    // The rarest come first: the cause usually shares its entry with many ordinary writes.
    let mut commands: Vec<&str> = counts.keys().map(String::as_str).collect();
    commands.sort_by_key(|command| counts[*command]);
    if commands.len() > COMMANDS_SHOWN {
        commands.truncate(COMMANDS_SHOWN);
        commands.push("and others");
    }
    HaltFacts { index, commands: commands.join(", ") }
}
