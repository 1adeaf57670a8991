//! Flags of `export` and `import`.

use crate::commands::bulk_write::OwnRecords;
use clap::Args;
use std::path::PathBuf;

/// Arguments of `export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Export the keys that begin with this prefix.
    pub prefix: String,
    /// Export the keys as they were at this revision.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub revision: Option<u64>,
    /// The flag `--all-keys`.
    #[command(flatten)]
    pub own_records: OwnRecordsArgs,
}

/// Arguments of `import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// A file of `oarlock export`, `etcdctl get -w json` or `consul kv export`; `-` reads standard input.
    pub file: PathBuf,
    /// Put the keys below this prefix, in place of the one that was exported.
    ///
    /// Files of etcd and Consul name no prefix. Their keys get this one in front, unless you add --from-prefix.
    #[arg(long)]
    pub prefix: Option<String>,
    /// The prefix that all keys have in the file. Default: the one that the file names.
    #[arg(long, value_name = "PREFIX")]
    pub from_prefix: Option<String>,
    /// Delete the keys below the prefix that the file lacks.
    ///
    /// Keys with a session or a time to live stay. A file without keys or without a prefix is refused, and so
    /// is an import that would delete other applications' keys, as `--prefix /` or `--prefix /prod` can.
    #[arg(long)]
    pub prune: bool,
    /// Show what would change, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// The flag `--all-keys`.
    #[command(flatten)]
    pub own_records: OwnRecordsArgs,
}

/// The flag that includes Oarlock's own records.
#[derive(Debug, Args)]
pub struct OwnRecordsArgs {
    /// Include queues and the keys below /oarlock/, /atomic/ and /shims/.
    ///
    /// Without this flag they are included only if the prefix names them. If you import them, finished work may run
    /// again.
    #[arg(long)]
    all_keys: bool,
}

impl OwnRecordsArgs {
    /// Returns the records that are included.
    pub fn choice(&self) -> OwnRecords {
        if self.all_keys { OwnRecords::All } else { OwnRecords::Named }
    }
}
