//! Arguments of `doctor`.

use super::atomic::ResourceArg;
use clap::Args;
use oarlock_findings::FindingCode;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Leave out the findings with this code, such as open-access. May be repeated, or be a list with commas.
    #[arg(long, value_name = "CODE", value_delimiter = ',', value_parser = code)]
    pub ignore: Vec<String>,
    /// Exit with 0 only if one member may be restarted now: use fresh facts, count findings that are younger than
    /// 10 s, and require a majority without that member.
    #[arg(long, conflicts_with = "watch")]
    pub before_restart: bool,
    /// Ask again at this interval, and print the result whenever it has changed, until interrupted.
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "2s", value_parser = crate::text::time)]
    pub watch: Option<Duration>,
    /// Also look for messages that hold their key in this database's outbox. May be repeated. The variable
    /// OARLOCK_RESOURCES has a list of NAME=URL.
    #[arg(long = "resource", value_name = "NAME=URL", conflicts_with = "before_restart")]
    pub resources: Vec<ResourceArg>,
    /// Read these databases from the agent's configuration file.
    #[arg(long, value_name = "FILE", conflicts_with = "before_restart")]
    pub config: Option<PathBuf>,
}

fn code(word: &str) -> Result<String, String> {
    let (word, known) = (crate::text::unquoted(word), FindingCode::ALL.iter().map(|code| code.name()));
    if known.clone().any(|name| name == word) {
        return Ok(word.to_owned());
    }
    Err(format!("there is no such finding; the codes are {}", known.collect::<Vec<_>>().join(", ")))
}
