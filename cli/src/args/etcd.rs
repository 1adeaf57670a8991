//! Arguments of `oarlock etcd`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Verbs for the move from etcd, and back.
#[derive(Debug, Subcommand)]
pub enum EtcdVerb {
    /// Convert etcd's snapshot or data directories into a snapshot of Oarlock.
    ///
    /// Keeps keys, revisions, history, leases, users and passwords. Only reads etcd's files, and needs no cluster. Give
    /// the result to `oarlock snapshot restore --continue`.
    Import {
        /// A snapshot, also compressed by gzip; a file `db`; or the data directory of each stopped member.
        #[arg(required = true, value_name = "SOURCE")]
        sources: Vec<PathBuf>,
        /// The snapshot file to create. Temporary files are made beside it.
        #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
        to: Option<PathBuf>,
        /// Create nothing, and only name what cannot move or will behave differently. Exit code 4 if something cannot move.
        #[arg(long)]
        dry_run: bool,
    },
    /// Compare keys, history, leases, users and roles of etcd with the cluster.
    ///
    /// Takes etcd's files, or a running etcd. --endpoints may name Oarlock or etcd. Leases that have had the time to
    /// expire may be missing there, and users may have built-in roles, too. Ends with exit code 4 if anything else differs.
    /// Of a running etcd, it compares the keys of every member, and the last 1,000 revisions.
    Verify {
        /// etcd's files, as for `import`.
        #[arg(value_name = "SOURCE", required_unless_present = "etcd_endpoints")]
        sources: Vec<PathBuf>,
        /// The running etcd.
        #[command(flatten)]
        etcd: EtcdServerArgs,
        /// Leave out the history.
        #[arg(long)]
        skip_history: bool,
        /// Compare all revisions of a running etcd. A long history can block etcd's writes for seconds at a time.
        #[arg(long, conflicts_with = "skip_history")]
        whole_history: bool,
        /// Check an export, before you stop Oarlock: Oarlock is frozen, and the export has all its writes. With
        /// --etcd-endpoints, before clients use etcd: Oarlock has stopped, and every member of etcd has the export's keys.
        #[arg(long, requires = "sources", conflicts_with_all = ["skip_history", "whole_history"])]
        way_back: bool,
        /// Oarlock's --client-crl-file, with ca.crt and ca.key beside it. Every member of etcd must refuse its certificates.
        #[arg(long, value_name = "FILE", requires_all = ["way_back", "etcd_endpoints"])]
        revoked: Option<PathBuf>,
    },
    /// Convert a snapshot of Oarlock into one that etcd restores.
    Export {
        /// The file of `oarlock snapshot save`; `-` reads standard input.
        snapshot: PathBuf,
        /// The snapshot file to create. Temporary files are made beside it.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
        /// Leave out what etcd cannot hold, such as locks and znodes. Without this flag, the export lists it and fails.
        #[arg(long)]
        drop_unsupported: bool,
    },
    /// Import a running etcd, and pass on its changes until `switch`.
    ///
    /// Writes a snapshot, waits until you have restored it with --continue and started the cluster, and then keeps that
    /// cluster up to date. Changes nothing in etcd. It resumes if the file is one that it has written for this etcd, and
    /// refuses any other.
    Follow {
        /// The running etcd.
        #[command(flatten)]
        etcd: EtcdServerArgs,
        /// The snapshot file to create. Temporary files are made beside it.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
        /// Only wait until another `follow` has written the file. Fails if the file is anything else.
        #[arg(long)]
        wait_for_file: bool,
    },
    /// Let the cluster that follows etcd take its place.
    ///
    /// Compares the keys, freezes etcd, takes its last changes, waits until its members have stopped, and opens Oarlock to
    /// clients. After an interruption, run it again, or go back with `cancel`.
    Switch(EtcdSwitchArgs),
    /// Undo an unfinished `switch`, so that etcd takes writes again. Fails if Oarlock has opened.
    Cancel {
        /// The running etcd.
        #[command(flatten)]
        etcd: EtcdServerArgs,
        /// The command of `switch --route`, which sends the clients back to etcd.
        #[arg(long, value_name = "COMMAND")]
        route: Option<String>,
    },
    /// Stop all writes and expiries with the alarm CORRUPT, so that a snapshot has every write.
    Freeze {
        /// The running etcd.
        #[command(flatten)]
        etcd: EtcdServerArgs,
        /// Freeze the cluster of Oarlock instead, for the way back.
        #[arg(long, required_unless_present = "etcd_endpoints", conflicts_with = "etcd_endpoints")]
        oarlock: bool,
        /// End the freeze. Never do that once a copy of the data has taken writes.
        #[arg(long)]
        undo: bool,
        /// End it also without the file *.verified of a checked export, which --undo looks for in the current directory.
        #[arg(long, requires = "undo")]
        force: bool,
    },
}

/// Arguments of `etcd switch`.
#[derive(Clone, Debug, Args)]
pub struct EtcdSwitchArgs {
    /// The running etcd.
    #[command(flatten)]
    pub etcd: EtcdServerArgs,
    /// Shell command that stops all members of etcd. Without it, stop them yourself when you are told to.
    #[arg(long, value_name = "COMMAND")]
    pub stop_etcd: Option<String>,
    /// Shell command that prints the two newest files in member/wal of the member whose host and port it gets as
    /// arguments. Oarlock then opens only if these logs prove that etcd was frozen until it stopped.
    #[arg(long, value_name = "COMMAND")]
    pub etcd_wal: Option<String>,
    /// etcd's --client-crl-file, with ca.crt and ca.key beside it. Every member of Oarlock must refuse its certificates.
    #[arg(long, value_name = "FILE")]
    pub revoked: Option<PathBuf>,
    /// Shell command that sets your load balancer. It gets one argument: `none` just before the freeze, to make requests
    /// wait; then `oarlock`, or `etcd` if the switch fails. Without it, a frozen etcd answers writes with "corrupt cluster".
    #[arg(long, value_name = "COMMAND")]
    pub route: Option<String>,
    /// Finish an interrupted switch without etcd, and without --stop-etcd. You promise that all its members have stopped
    /// while they were frozen; --etcd-wal checks the freeze.
    #[arg(long)]
    pub etcd_is_stopped: bool,
}

/// The connection to a running etcd.
#[derive(Clone, Debug, Args)]
pub struct EtcdServerArgs {
    /// Client addresses of etcd's members, separated by commas. Do not name a balancer, or a Unix socket.
    #[arg(long, value_name = "URLS")]
    pub etcd_endpoints: Option<String>,
    /// The CA certificates of etcd (PEM).
    #[arg(long, value_name = "FILE")]
    pub etcd_cacert: Option<PathBuf>,
    /// Your client certificate for etcd (PEM).
    #[arg(long, value_name = "FILE", requires = "etcd_key")]
    pub etcd_cert: Option<PathBuf>,
    /// The private key of --etcd-cert (PEM).
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    pub etcd_key: Option<PathBuf>,
    /// A user of etcd with the role root.
    #[arg(long, value_name = "NAME", requires = "etcd_password_file")]
    pub etcd_user: Option<String>,
    /// File with the password of --etcd-user.
    #[arg(long, value_name = "FILE", requires = "etcd_user")]
    pub etcd_password_file: Option<PathBuf>,
}
