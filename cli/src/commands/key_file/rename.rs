//! The names that the keys of a file get in the cluster.

use super::KEY_BYTES_MAX;
use super::parse::KeyFile;
use crate::args::ImportArgs;
use crate::commands::history::short_value;
use crate::output::escaped_line;
use crate::text::shell_word;
use bytes::Bytes;

/// Replacement of one prefix by another. It keeps the order of keys.
pub struct PrefixReplacement {
    /// Prefix of all keys in the file.
    pub from: String,
    /// Prefix of all keys in the cluster.
    pub to: String,
}

impl PrefixReplacement {
    /// Chooses the prefixes. Refuses flags that would put keys where nobody means them to be.
    pub fn choose(file: &KeyFile, args: &ImportArgs) -> Result<Self, String> {
        let named_prefix = args.from_prefix.as_ref().or(file.facts.prefix.as_ref());
        let from = named_prefix.cloned().unwrap_or_default();
        let to = args.prefix.clone().unwrap_or_else(|| from.clone());
        let shown_to = shell_word(&to);
        if args.prefix.is_some() && to.is_empty() {
            return Err("--prefix is empty; to keep the names of the keys, leave the flag out".to_owned());
        }
        if args.prune && args.from_prefix.as_deref() == Some("") {
            return Err("--from-prefix is empty, as an unset variable is, so --prune is refused".to_owned());
        }
        // All keys lie between these two, so they all have the prefix if these have it.
        let bounds = file.keys.bounds.iter().flat_map(|(lowest, highest)| [lowest, highest]);
        for key in bounds {
            let shown_key = escaped_line(key);
            if !key.starts_with(from.as_bytes()) {
                return Err(format!("its key {shown_key} is outside the prefix {}", shell_word(&from)));
            }
            let rest = &key[from.len()..];
            let has_two_slashes = to.ends_with('/') && !from.ends_with('/') && rest.starts_with(b"/");
            if has_two_slashes && !from.is_empty() {
                return Err(format!(
                    "its key {shown_key} would become {to}{}; add --from-prefix {}/",
                    escaped_line(rest),
                    shell_word(&from)
                ));
            }
            let has_prefix_twice = !to.is_empty() && key.starts_with(to.as_bytes());
            if args.from_prefix.is_none() && from.is_empty() && (has_two_slashes || has_prefix_twice) {
                return Err(format!(
                    "its key {shown_key} would become {to}{shown_key}. Name the part that {shown_to} replaces with \
                     --from-prefix; --from-prefix '' replaces nothing"
                ));
            }
        }
        let needs_separator = from.ends_with('/') || (from.is_empty() && args.from_prefix.is_none());
        if needs_separator && to.ends_with(char::is_alphanumeric) {
            return Err(format!(
                "nothing would separate {shown_to} from the rest of a key; write --prefix {shown_to}/"
            ));
        }
        Ok(Self { from, to })
    }

    /// Warns if the folder of a Consul's keys is also the end of the new prefix, as in `/app/app/port`.
    pub fn warn_of_repeated_folder(&self, file: &KeyFile) {
        let Some((lowest, highest)) = &file.keys.bounds else { return };
        let folder = format!("{}/", self.to.trim_end_matches('/').rsplit('/').next().unwrap_or_default());
        let is_repeated = [lowest, highest].iter().all(|key| key.starts_with(folder.as_bytes()));
        if self.from.is_empty() && self.to.len() > 1 && is_repeated {
            let key = escaped_line(lowest);
            let folder = shell_word(&folder);
            eprintln!("warning: {key} becomes {}{key}. To avoid that, add --from-prefix {folder}", self.to);
        }
    }

    /// Returns the name in the cluster for a key of the file.
    pub fn apply(&self, key: &[u8]) -> Result<Bytes, String> {
        let renamed = [self.to.as_bytes(), &key[self.from.len()..]].concat();
        match renamed.len() {
            0 => Err("it has an empty key".to_owned()),
            1..=KEY_BYTES_MAX => Ok(renamed.into()),
            _ => {
                Err(format!("the key {} is above the limit of {KEY_BYTES_MAX} bytes", short_value(&renamed)))
            }
        }
    }
}
