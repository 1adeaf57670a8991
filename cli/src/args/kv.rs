//! Flags of the verbs on keys: put, get, delete, ls, cas, add, txn, watch, history.

use super::KeyArg;
use crate::moment::Moment;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `put`.
#[derive(Debug, Args)]
pub struct PutArgs {
    /// The key.
    pub key: KeyArg,
    /// The value; `-` reads it from standard input.
    #[arg(allow_negative_numbers = true)]
    pub value: String,
    /// Delete the key after this time, such as 10s, unless it is written again.
    #[arg(long, value_name = "TIME", value_parser = crate::text::time, conflicts_with = "owner")]
    pub ttl: Option<Duration>,
    /// Delete the key when this session ends.
    #[arg(long, value_name = "SESSION", value_parser = crate::text::id)]
    pub owner: Option<u64>,
    /// Write only if the key does not exist.
    #[arg(long)]
    pub if_absent: bool,
    /// Write only if this fencing token is still valid, such as lock:report=17. May be repeated.
    ///
    /// Write NAME=TOKEN. NAME may include the kind: lock:NAME, election:NAME, shard:POOL/SHARD or key:KEY.
    /// A command that runs under a lock finds the whole value in OARLOCK_GUARD.
    #[arg(long)]
    pub guard: Vec<String>,
    /// Print the previous value.
    #[arg(long)]
    pub previous: bool,
    /// With several sites: wait until the write survives the loss of a site.
    #[arg(long)]
    pub covered: bool,
}

/// Arguments of `get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// The key, or the prefix with --prefix.
    pub key: KeyArg,
    /// List all keys that begin with KEY, with their values, as `oarlock ls` does.
    #[arg(long)]
    pub prefix: bool,
    /// Read the state as it was at this revision.
    #[arg(long)]
    pub revision: Option<u64>,
    /// Read from one member without asking the leader. This is faster, but may be stale.
    #[arg(long)]
    pub serializable: bool,
    /// Print revisions, version and owner too.
    #[arg(long, short)]
    pub long: bool,
    /// Print exactly the bytes of the value, without a line break after them.
    #[arg(long, conflicts_with_all = ["prefix", "long"])]
    pub raw: bool,
    /// Print the time until the key expires, instead of its value.
    #[arg(long, conflicts_with_all = ["prefix", "long", "raw", "revision", "serializable"])]
    pub ttl: bool,
}

/// Arguments of `delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// The key, or the prefix with --prefix.
    #[arg(required_unless_present = "all")]
    pub key: Option<KeyArg>,
    /// Delete all keys that begin with KEY. More than 10,000 keys are deleted in several steps.
    ///
    /// An empty prefix means every key. Without --all, the command then asks at a terminal, and warns in a script.
    #[arg(long)]
    pub prefix: bool,
    /// Delete every key of the cluster, including Oarlock's own records.
    #[arg(long)]
    pub all: bool,
    /// List the keys that would be deleted, and delete nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Delete at most this many keys, in key order.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub limit: u64,
    /// Write only if this fencing token is still valid, such as lock:report=17. May be repeated.
    ///
    /// Write NAME=TOKEN. NAME may include the kind: lock:NAME, election:NAME, shard:POOL/SHARD or key:KEY.
    /// A command that runs under a lock finds the whole value in OARLOCK_GUARD.
    #[arg(long)]
    pub guard: Vec<String>,
    /// Print the deleted keys and their values.
    #[arg(long)]
    pub previous: bool,
}

/// Arguments of `ls`.
#[derive(Debug, Default, Args)]
pub struct LsArgs {
    /// The prefix. Default: all keys.
    #[arg(default_value = "")]
    pub prefix: KeyArg,
    /// List at most this many keys.
    #[arg(long)]
    pub limit: Option<u64>,
    /// Read the state as it was at this revision.
    #[arg(long)]
    pub revision: Option<u64>,
    /// Read from one member without asking the leader. This is faster, but may be stale.
    #[arg(long)]
    pub serializable: bool,
    /// Print only the keys.
    #[arg(long)]
    pub keys_only: bool,
    /// Print only the number of keys.
    #[arg(long)]
    pub count: bool,
    /// Print each key on one line: write line breaks, tabs and backslashes as \n, \t and \\.
    #[arg(long)]
    pub escape: bool,
    /// List in descending order.
    #[arg(long)]
    pub reverse: bool,
    /// Print revisions, version and owner too.
    #[arg(long, short)]
    pub long: bool,
}

/// Arguments of `cas`.
#[derive(Debug, Args)]
pub struct CasArgs {
    /// The key.
    pub key: KeyArg,
    /// The revision of the key's last change, or 0 if the key must not exist.
    pub mod_revision: u64,
    /// The new value.
    #[arg(allow_negative_numbers = true)]
    pub value: String,
}

/// Arguments of `add`.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// The key.
    pub key: KeyArg,
    /// The number to add.
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    pub delta: i64,
}

/// Arguments of `txn`.
#[derive(Debug, Args)]
pub struct TxnArgs {
    /// The file; `-` or nothing reads standard input.
    ///
    /// It has up to three parts, separated by empty lines: conditions, operations if all are true, and
    /// operations otherwise. To leave a part empty, begin the parts with the lines `if`, `then` and
    /// `else`.
    ///
    ///   mod("/k") = 7            also: create version owner count value, with = != < >
    ///   value("/k") != "x"
    ///   count("/p/") < 3         keys that begin with /p/
    ///
    ///   put KEY VALUE            words with spaces in quotes: "a b" or 'a b'
    ///   get KEY                  ls PREFIX
    ///   delete KEY               delete-prefix PREFIX
    ///   add KEY N                append KEY TEXT
    #[arg(verbatim_doc_comment)]
    pub file: Option<PathBuf>,
    /// Write only if this fencing token is still valid, such as lock:report=17. May be repeated.
    ///
    /// Write NAME=TOKEN. NAME may include the kind: lock:NAME, election:NAME, shard:POOL/SHARD or key:KEY.
    /// A command that runs under a lock finds the whole value in OARLOCK_GUARD.
    #[arg(long)]
    pub guard: Vec<String>,
    /// Allow `delete-prefix ""`, which deletes every key, without a question or a warning.
    #[arg(long)]
    pub all: bool,
}

/// Arguments of `watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// The key, or the prefix with --prefix.
    pub key: KeyArg,
    /// All keys that begin with KEY.
    #[arg(long)]
    pub prefix: bool,
    /// Start at this revision. Default: the next change.
    #[arg(long)]
    pub revision: Option<u64>,
    /// Print the current values first, and then every change after them.
    #[arg(long, conflicts_with = "revision")]
    pub initial: bool,
    /// Print each key on one line: write line breaks, tabs and backslashes as \n, \t and \\.
    #[arg(long)]
    pub escape: bool,
    /// Print the previous values, too.
    #[arg(long)]
    pub previous: bool,
    /// If the history was compacted, print the current values and continue.
    #[arg(long)]
    pub resync: bool,
    /// Stop after this many changes. Current values do not count.
    #[arg(long)]
    pub count: Option<u64>,
}

/// Arguments of `history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The key, or the prefix with --prefix.
    pub key: KeyArg,
    /// All keys that begin with KEY, including deleted ones.
    #[arg(long)]
    pub prefix: bool,
    /// Show only this many of the newest changes.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub limit: usize,
    /// Show only deletions.
    #[arg(long)]
    pub deleted: bool,
    /// Show only changes from this time on, such as 10:41, 'yesterday 18:00' or '2h ago'.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    pub since: Option<Moment>,
    /// Print one line for each revision, with the numbers of its keys.
    #[arg(long)]
    pub summary: bool,
    /// Read the changes from this archive instead of the cluster.
    #[arg(long, value_name = "DIR")]
    pub archive: Option<PathBuf>,
}
