//! The keys that a restore leaves out: those of `--exclude`, and those in which Oarlock's own tools record work.

use crate::args::PrefixRestoreArgs;
use crate::output::escaped_line;
use crate::text::shell_word;
use std::collections::BTreeSet;

/// Prefixes of `once`, services, runbooks, transactions and shims.
const OWN_PREFIXES: [&str; 3] = ["/oarlock/", "/atomic/", "/shims/"];
/// Parts of a queue whose keys end with the id of an item.
const QUEUE_PARTS: [&[u8]; 6] = [b"items", b"claims", b"attempts", b"holds", b"dead", b"reasons"];
/// Number of prefixes that a warning names.
const NAMED_MAX: usize = 5;

/// Filter of the keys of a restore, which remembers what it has seen of Oarlock's own keys.
#[derive(Debug, Default)]
pub struct RestoreScope {
    /// Number of differing keys that were left out without an `--exclude`.
    pub left_out: u64,
    left_out_prefixes: BTreeSet<String>,
    included_prefixes: BTreeSet<String>,
}

impl RestoreScope {
    /// Returns true if this differing key is to be restored.
    pub fn admits(&mut self, key: &[u8], args: &PrefixRestoreArgs) -> bool {
        if args.exclude.iter().any(|excluded| key.starts_with(excluded.as_bytes())) {
            return false;
        }
        let Some(own) = own_prefix(key) else { return true };
        // Both prefixes begin the key, so the longer one lies within the other. The last slash may be left out.
        let is_named = args.prefix.len() + 1 >= own.len();
        let is_admitted = is_named || args.all_keys;
        let prefixes = if is_admitted { &mut self.included_prefixes } else { &mut self.left_out_prefixes };
        if prefixes.len() <= NAMED_MAX {
            prefixes.insert(shell_word(&escaped_line(own)));
        }
        self.left_out += u64::from(!is_admitted);
        is_admitted
    }

    /// Prints which of Oarlock's own keys are left out, and which are not.
    pub fn warn(&self) {
        if self.left_out > 0 {
            eprintln!(
                "left out: {} below {}, where Oarlock records its own work. Finished jobs would run again. To restore \
                 them, name their prefix, or add --all-keys",
                super::keys_text(self.left_out),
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

/// Returns the prefix of the tool or queue to which the key belongs, with its last slash.
fn own_prefix(key: &[u8]) -> Option<&[u8]> {
    if let Some(prefix) = OWN_PREFIXES.iter().find(|prefix| key.starts_with(prefix.as_bytes())) {
        return Some(&key[..prefix.len()]);
    }
    // A queue may have any path, so only the form of its keys shows it.
    let mut segments = key.rsplitn(3, |byte| *byte == b'/');
    let id = segments.next()?;
    let part = segments.next()?;
    let path = segments.next()?;
    let has_form = |lengths: &[usize]| {
        id.iter().all(|byte| byte.is_ascii_hexdigit() || *byte == b'-')
            && id.split(|byte| *byte == b'-').map(<[u8]>::len).eq(lengths.iter().copied())
    };
    let is_item = QUEUE_PARTS.contains(&part) && has_form(&[3, 20]);
    let is_delayed_item = part == b"delayed" && has_form(&[20, 3, 16]);
    (is_item || is_delayed_item).then(|| &key[..=path.len()])
}
