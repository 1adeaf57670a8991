//! Refuses an import whose `--prune` would delete keys that the file says nothing about.
//!
//! The flags alone cannot show that: `--prefix /` is right for a copy of a whole Consul, and wrong for one application's
//! keys. So an import is refused only for a key that it would really delete.

use super::parse::KeyFile;
use super::rename::PrefixReplacement;
use crate::output::{escaped_line, lossless_text};
use crate::text::shell_word;

/// The way in which the prefix in the cluster may cover more than the export has covered.
pub enum PruneScope {
    /// Both cover the same keys.
    Exact,
    /// The file names no prefix, and all its keys are in one folder, as after `consul kv export app/`.
    OneFolder {
        /// The folder's name in the file.
        exported: String,
        /// The prefix in the cluster.
        to: String,
    },
    /// The prefix is `/`, and that of the export was not. Each top folder may belong to another application.
    Root,
    /// The prefix is a folder's name without its separator, so `/prod` also matches `/products`.
    OpenEnded {
        /// The prefix in the file.
        from: String,
        /// The prefix in the cluster.
        to: String,
        /// The character that follows the prefix in the file.
        separator: char,
    },
}

impl PruneScope {
    /// Finds the scope of an import. `replacement` has checked that all keys of the file have its prefix.
    pub fn of(file: &KeyFile, replacement: &PrefixReplacement) -> Self {
        let Some((lowest, highest)) = &file.keys.bounds else { return Self::Exact };
        let from = replacement.from.clone();
        let to = replacement.to.clone();

        let shared = lowest.iter().zip(highest.iter()).take_while(|(low, high)| low == high).count();
        let last_slash = lowest[..shared].iter().rposition(|byte| *byte == b'/');
        if let Some(slash) = last_slash
            && from.is_empty()
        {
            return Self::OneFolder { exported: lossless_text(&lowest[..=slash]), to };
        }
        if to == "/" && from != "/" {
            return Self::Root;
        }

        let mut next_bytes = [lowest, highest].into_iter().filter_map(|key| key.get(from.len()));
        match next_bytes.find(|byte| byte.is_ascii_punctuation()) {
            Some(&separator) if to.ends_with(char::is_alphanumeric) => {
                Self::OpenEnded { from, to, separator: separator.into() }
            }
            _ => Self::Exact,
        }
    }

    /// Fails if `key`, which the file lacks, probably belongs to somebody else. `neighbors` are the imported keys
    /// directly before and after it. Keys are sorted, so the file has a folder of `key` only if one of these is in it.
    pub fn check(&self, key: &[u8], neighbors: [Option<&[u8]>; 2]) -> Result<(), String> {
        let is_imported = |start: &[u8]| neighbors.iter().flatten().any(|other| other.starts_with(start));
        let advice = match self {
            Self::Exact => return Ok(()),

            // The export has covered only its own folder.
            Self::OneFolder { exported, to } => {
                let folder = format!("{to}{exported}");
                if lossless_text(key).starts_with(&folder) {
                    return Ok(());
                }
                let meant = if to.ends_with(exported.as_str()) { to } else { &folder };
                let exported = shell_word(exported);
                format!(
                    "but the file has only keys below {exported}. To replace those alone, write --from-prefix \
                     {exported} --prefix {}",
                    shell_word(meant)
                )
            }

            // A top folder counts as covered if the file has a key in it.
            Self::Root => {
                let slash = key.iter().skip(1).position(|byte| *byte == b'/');
                if slash.is_none_or(|slash| is_imported(&key[..slash + 2])) {
                    return Ok(());
                }
                "but the file has no key in that folder. Import each folder with its own --from-prefix and --prefix"
                    .to_owned()
            }

            // The byte after the prefix tells `/prod/a` from `/products`.
            Self::OpenEnded { from, to, separator } => {
                if key.get(..=to.len()).is_none_or(is_imported) {
                    return Ok(());
                }
                let from = shell_word(&format!("{from}{separator}"));
                let to = shell_word(&format!("{to}{separator}"));
                format!("which is outside {to}. To keep it, write --from-prefix {from} --prefix {to}")
            }
        };
        Err(format!(
            "--prune would delete {}, {advice}. If such keys must go, first remove them with `oarlock delete`",
            escaped_line(key)
        ))
    }
}
