//! Flags of the verbs on quotas.

use clap::{Args, Subcommand, ValueEnum};

/// Stands for "no limit" in the flags.
const UNLIMITED: &str = "unlimited";

/// Verbs of `quota`.
#[derive(Debug, Subcommand)]
pub enum QuotaVerb {
    /// Limit the keys below a prefix, a subtree of znodes, or the sessions of a user.
    ///
    /// The cluster first counts the current usage, and refuses nothing until then. Limits that you do not give
    /// stay unchanged.
    Set(SetQuotaArgs),
    /// List the quotas and their usage.
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a quota.
    #[command(visible_alias = "rm")]
    Remove(QuotaOfArgs),
}

/// The prefix, znode or user that a quota is for.
#[derive(Debug, Args)]
pub struct QuotaOfArgs {
    /// The kind of quota.
    #[arg(value_enum)]
    pub kind: QuotaKind,
    /// The prefix, such as /app/, the znode's path, or the user's name.
    pub name: String,
}

/// Kinds of quotas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum QuotaKind {
    /// Limits the keys that begin with the prefix.
    Prefix,
    /// Limits the sessions that the user has opened.
    User,
    /// Limits the znode with the path, together with its descendants.
    Znodes,
}

/// Arguments of `quota set`.
#[derive(Debug, Args)]
pub struct SetQuotaArgs {
    /// The prefix, znode or user.
    #[command(flatten)]
    pub of: QuotaOfArgs,
    /// Maximum number of keys below the prefix, or of znodes; `unlimited` removes the limit.
    #[arg(long, value_name = "NUMBER", value_parser = number)]
    pub keys: Option<u64>,
    /// Maximum size of these keys and their values, or of the znodes, such as 500000 or 64MiB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub bytes: Option<u64>,
    /// Maximum number of the user's sessions.
    #[arg(long, value_name = "NUMBER", value_parser = number)]
    pub sessions: Option<u64>,
}

/// Parses a number, or [`UNLIMITED`].
fn number(word: &str) -> Result<u64, String> {
    let word = word.trim();
    if word.eq_ignore_ascii_case(UNLIMITED) {
        return Ok(u64::MAX);
    }
    word.parse().map_err(|_| format!("write a whole number, such as 1000, or {UNLIMITED}"))
}

/// Parses a number of bytes, with or without a unit, or [`UNLIMITED`].
pub(super) fn size(word: &str) -> Result<u64, String> {
    let word = word.trim();
    if word.eq_ignore_ascii_case(UNLIMITED) {
        return Ok(u64::MAX);
    }
    let wrong = || format!("write a whole number of bytes, such as 500000, 500kB or 64MiB, or {UNLIMITED}");
    let digits = word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len());
    let (count, unit) = word.split_at(digits);
    let factor: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        _ => return Err(wrong()),
    };
    count.parse::<u64>().ok().and_then(|count| count.checked_mul(factor)).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (word, bytes) in [
            ("0", 0),
            (" 12 ", 12),
            ("64MiB", 64 << 20),
            ("64 mib", 64 << 20),
            ("2k", 2048),
            ("5MB", 5_000_000),
        ] {
            assert_eq!(size(word), Ok(bytes), "{word}");
        }
        assert_eq!((size("Unlimited"), number("unlimited")), (Ok(u64::MAX), Ok(u64::MAX)));
        for word in ["", "MiB", "-1", "1.5G", "10 potatoes", "99999999999G"] {
            assert!(size(word).is_err_and(|why| why.contains("64MiB")), "{word}");
        }
        assert!(number("1,000").is_err() && number("").is_err() && number("-1").is_err());
    }
}
