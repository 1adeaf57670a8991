//! The keys that a restore leaves out: those of `--exclude`, and those in which Oarlock's own tools record work.

use crate::args::PrefixRestoreArgs;
use crate::commands::bulk_write::{keys_text, own_prefix};
use crate::output::escaped_line;
use crate::text::shell_word;
use std::collections::BTreeSet;

/// Number of prefixes that a warning names.
const NAMED_MAX: usize = 5;

/// Filter of the keys of a restore, which remembers what it has seen of Oarlock's own keys.
#[derive(Debug, Default)]
pub struct RestoreScope {
    /// Number of differing keys that were left out without an `--exclude`.
    pub left_out: u64,
    left_out_prefixes: BTreeSet<String>,
    included_prefixes: BTreeSet<String>,
    /// First key that only begins like the prefix, as `/prod-eu/a` does for `/prod`.
    first_neighbor: Option<String>,
}

impl RestoreScope {
    /// Returns true if this differing key is to be restored.
    pub fn admits(&mut self, key: &[u8], args: &PrefixRestoreArgs) -> bool {
        if args.exclude.iter().any(|excluded| key.starts_with(excluded.as_bytes())) {
            return false;
        }
        if self.first_neighbor.is_none() && is_neighbor(key, &args.prefix) {
            self.first_neighbor = Some(escaped_line(key));
        }
        let Some(own) = own_prefix(key) else { return true };
        let is_admitted = !args.own_records().leaves_out(key, &args.prefix);
        let prefixes = if is_admitted { &mut self.included_prefixes } else { &mut self.left_out_prefixes };
        if prefixes.len() <= NAMED_MAX {
            prefixes.insert(shell_word(&escaped_line(own)));
        }
        self.left_out += u64::from(!is_admitted);
        is_admitted
    }

    /// Prints which of Oarlock's own keys are left out, which are not, and whether `prefix` covers other folders.
    pub fn warn(&self, prefix: &str) {
        if let Some(key) = &self.first_neighbor {
            let folder = shell_word(&format!("{prefix}/"));
            eprintln!(
                "warning: this also restores {key}, which is outside {folder}. To leave it alone, write {folder}"
            );
        }
        if self.left_out > 0 {
            eprintln!(
                "left out: {} below {}, where Oarlock records its own work. Finished jobs would run again. To restore \
                 them, name their prefix, or add --all-keys",
                keys_text(self.left_out),
                listed(&self.left_out_prefixes)
            );
        }
        if !self.included_prefixes.is_empty() {
            eprintln!(
                "warning: Oarlock records its own work below {}. After this restore, finished jobs may run again, and \
                 the outcomes of transactions may be lost",
                listed(&self.included_prefixes)
            );
        }
    }
}

/// Returns true if the prefix looks like a folder without its last slash, and the key is not in that folder.
fn is_neighbor(key: &[u8], prefix: &str) -> bool {
    prefix.contains('/')
        && prefix.ends_with(char::is_alphanumeric)
        && key.get(prefix.len()).is_some_and(|next| *next != b'/')
}

/// Warns of each `--exclude` that can match no key below the prefix, or matches all of them.
pub fn warn_of_exclusions(args: &PrefixRestoreArgs) {
    let prefix = shell_word(&args.prefix);
    for excluded in &args.exclude {
        let shown = shell_word(excluded);
        if args.prefix.starts_with(excluded.as_str()) {
            eprintln!("warning: --exclude {shown} covers all of {prefix}, so no key is restored");
        } else if !excluded.starts_with(args.prefix.as_str()) {
            eprintln!(
                "warning: --exclude {shown} is outside {prefix}, so it leaves nothing out. Write the whole prefix, \
                 beginning with {prefix}"
            );
        }
    }
}

fn listed(prefixes: &BTreeSet<String>) -> String {
    let named: Vec<&str> = prefixes.iter().take(NAMED_MAX).map(String::as_str).collect();
    named.join(", ") + if prefixes.len() > NAMED_MAX { " and others" } else { "" }
}
