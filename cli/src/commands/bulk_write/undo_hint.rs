//! The command that undoes a change of many keys.

use super::{OwnRecords, WriteProgress};
use crate::connection_flags::program_with_connection;
use crate::text::shell_word;

/// Returns the sentence with the command; `None` if nothing was written.
pub fn undo_hint(prefix: &str, own_records: OwnRecords, progress: &WriteProgress) -> Option<String> {
    let all_keys = if own_records == OwnRecords::All { " --all-keys" } else { "" };
    if progress.is_last_step_unknown {
        // That step has no known revision, so only a return to the start undoes it.
        return Some(format!(
            "to undo this, and what others write below the prefix until then: {} --revision {}{all_keys}",
            restore_command(prefix),
            progress.start_revision
        ));
    }
    let (first, last) = progress.revisions?;
    let revisions = if first == last { first.to_string() } else { format!("{first}-{last}") };
    let has_other_writes = last - first + 1 > progress.transactions;
    let others = if has_other_writes { ", and what others wrote below the prefix meanwhile" } else { "" };
    Some(format!("to undo this{others}: {} --undo {revisions}{all_keys}", restore_command(prefix)))
}

/// Returns `oarlock restore PREFIX` with the flags that lead to the cluster of this process.
pub fn restore_command(prefix: &str) -> String {
    format!("{} restore {}", program_with_connection(), shell_word(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_undo_covers_a_step_without_an_answer() {
        let mut progress =
            WriteProgress { start_revision: 7, is_last_step_unknown: true, ..WriteProgress::default() };
        for revisions in [None, Some((8, 9))] {
            progress.revisions = revisions;
            let hint = undo_hint("/a/", OwnRecords::All, &progress).expect("something may have been written");
            assert!(hint.ends_with(" restore /a/ --revision 7 --all-keys"), "{hint}");
        }
    }
}
