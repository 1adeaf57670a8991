//! The beginning of an advised command, which must reach the same cluster as this process.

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

/// Returns `oarlock` with the typed flags that choose the cluster and the user.
pub fn program_with_connection() -> String {
    let typed = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    format!("oarlock{}", connection_flags(typed))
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
