//! The command that undoes a change of many keys.

use super::{OwnRecords, WriteProgress};
use crate::text::shell_word;

/// Flags with a value that choose the cluster or the user. Those with a password or a token are not repeated.
const CONNECTION_FLAGS: [&str; 10] = [
    "--endpoints",
    "--context",
    "--config-file",
    "--cacert",
    "--cert",
    "--cert-key",
    "--key",
    "--user",
    "--password-file",
    "--token-file",
];
const SKIP_VERIFICATION: &str = "--insecure-skip-tls-verify";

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
    let typed = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    format!("oarlock{} restore {}", connection_flags(typed), shell_word(prefix))
}

/// Returns those of the typed words that lead a command to the same cluster, each after a space.
fn connection_flags(mut words: impl Iterator<Item = String>) -> String {
    let mut flags = String::new();
    while let Some(word) = words.next() {
        let (name, attached) = match word.strip_prefix("-e") {
            Some("") => ("--endpoints", None),
            Some(value) => ("--endpoints", Some(value.trim_start_matches('='))),
            None => word.split_once('=').map_or((word.as_str(), None), |(name, value)| (name, Some(value))),
        };
        match name {
            "--" => break,
            SKIP_VERIFICATION => flags += &format!(" {name}"),
            _ if CONNECTION_FLAGS.contains(&name) => {
                let value = attached.map(str::to_owned).or_else(|| words.next()).unwrap_or_default();
                // The user may be typed as NAME:PASSWORD.
                let shown =
                    if name == "--user" { value.split(':').next().unwrap_or_default() } else { &value };
                flags += &format!(" {name} {}", shell_word(shown));
            }
            _ => {}
        }
    }
    flags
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

    #[test]
    fn the_flags_for_the_cluster_are_repeated_without_secrets() {
        for (typed, expected) in [
            ("restore /s/ --at 10:41 --yes", ""),
            ("-e a:1 restore /s/ -eb:2 --context=prod", " --endpoints a:1 --endpoints b:2 --context prod"),
            ("--user root:secret --password secret --auth-jwt-token=secret restore /s/", " --user root"),
            ("restore --insecure-skip-tls-verify -- -e", " --insecure-skip-tls-verify"),
        ] {
            assert_eq!(connection_flags(typed.split(' ').map(str::to_owned)), expected);
        }
    }
}
