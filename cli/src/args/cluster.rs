//! Flags of the verbs that manage the cluster: status, member, move-leader, compact, snapshot, dev.

use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Refresh at this interval until interrupted.
    #[arg(long, num_args = 0..=1, default_missing_value = "1s", value_parser = crate::text::time)]
    pub watch: Option<Duration>,
}

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// A verb, if the release level is not just shown.
    #[command(subcommand)]
    pub verb: Option<UpgradeVerb>,
}

/// Verbs of `upgrade`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum UpgradeVerb {
    /// Keep the release level, so that you can roll members back to the previous release.
    Hold,
    /// Let the release level rise as soon as all members run the new release.
    Resume,
}

/// Verbs of `member`.
#[derive(Debug, Subcommand)]
pub enum MemberVerb {
    /// List the members.
    #[command(visible_alias = "list")]
    Ls,
    /// Add a learner, which becomes a voter by itself once it has caught up.
    Add {
        /// The new member's name.
        name: String,
        /// The URLs at which other members will reach it.
        #[arg(long, value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
        /// Do not promote it to a voter.
        #[arg(long)]
        learner: bool,
        /// The site of the new member, which is created if necessary. Default: the leading site.
        #[arg(long)]
        site: Option<String>,
    },
    /// Invite a new member: print a join token, with which it joins without a user's password.
    ///
    /// The token goes to standard output and the instructions to standard error, so you can redirect the token into a
    /// file. It is valid for one member, with this name and these peer URLs.
    Invite(InviteArgs),
    /// Remove a member permanently, and invite another in its place.
    Replace(ReplaceArgs),
    /// List the invitations that can still be used.
    Invitations,
    /// Cancel an invitation.
    Uninvite {
        /// The name of the member that was invited.
        name: String,
    },
    /// Remove a member permanently.
    #[command(visible_alias = "rm")]
    Remove {
        /// The member's name or hexadecimal id.
        member: String,
    },
    /// Promote a learner to a voter. It must have caught up.
    Promote {
        /// The member's name or hexadecimal id.
        member: String,
    },
    /// Change the peer URLs of a member.
    Update {
        /// The member's name or hexadecimal id.
        member: String,
        /// The URLs at which other members will reach it.
        #[arg(long, value_delimiter = ',', required = true)]
        peer_urls: Vec<String>,
    },
    /// Let a member go on that waits or has stopped, because another says that its data is outdated.
    ///
    /// Run it on the member's machine, whether the member runs or not. The member then goes on without its accusers, and
    /// releases the other members that wait for them. First stop a member that was forced by mistake.
    Overrule {
        /// The member's data directory.
        #[arg(long, value_name = "DIR")]
        data_dir: std::path::PathBuf,
        /// Go on although the member has proof that it lost data. Acknowledged writes can be lost, and tokens can repeat.
        #[arg(long)]
        accept_data_loss: bool,
    },
}

/// Arguments of `member invite`.
#[derive(Debug, Args)]
pub struct InviteArgs {
    /// The new member's name.
    pub name: String,
    /// The URLs at which other members will reach it.
    #[arg(long, value_delimiter = ',', required = true)]
    pub peer_urls: Vec<String>,
    /// The site of the new member, which is created if necessary. Default: the leading site.
    #[arg(long)]
    pub site: Option<String>,
    /// How long the invitation is valid; at most a week.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::text::time)]
    pub valid_for: Duration,
}

/// Arguments of `member replace`.
#[derive(Debug, Args)]
pub struct ReplaceArgs {
    /// The name or id of the member to remove.
    pub member: String,
    /// Peer URLs of the new member [default: those of the old one].
    #[arg(long, value_delimiter = ',')]
    pub peer_urls: Vec<String>,
    /// Name of the new member [default: that of the old one].
    #[arg(long)]
    pub name: Option<String>,
    /// How long the invitation is valid; at most a week.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = crate::text::time)]
    pub valid_for: Duration,
}

/// Arguments of `move-leader`.
#[derive(Debug, Args)]
pub struct MoveLeaderArgs {
    /// Name or id of the new leader. Default: the most up-to-date member.
    pub member: Option<String>,
}

/// Arguments of `compact`.
#[derive(Debug, Args)]
pub struct CompactArgs {
    /// Delete the history up to this revision. Default: the current revision.
    pub revision: Option<u64>,
}

/// Verbs of `snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotVerb {
    /// Save a backup of the cluster's data.
    Save {
        /// The file, which must not exist; `-` writes to standard output.
        file: PathBuf,
    },
    /// Restore a backup into the data directory of a new cluster's member.
    ///
    /// Run it on every member of the new cluster with that member's flags, then start them. From an archive,
    /// give all of them the same --at or --revision.
    ///
    /// The exit code is 3 if the archive cannot restore that moment; the message names the nearest ones that it can.
    /// It is 1 if a needed file is damaged or missing. If only a snapshot is damaged, an older one is used. A restore
    /// that fails leaves no directory.
    #[command(
        override_usage = "oarlock snapshot restore <FILE> --data-dir <DIR> --name <NAME> --initial-cluster <NAME=URL>"
    )]
    Restore(Box<RestoreArgs>),
    /// Verify a backup, and print its revision and size.
    Check {
        /// The file; `-` reads standard input.
        file: PathBuf,
    },
    /// Make a backup from a stopped member, without a log entry that kills all members.
    ///
    /// Drops that entry and all later ones, and lists their commands. If the entry ends sessions with over 100 keys,
    /// deletes those keys in steps. Works on a copy in $TMPDIR.
    Salvage(SalvageArgs),
}

/// Arguments of `snapshot salvage`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server can salvage"))]
pub struct SalvageArgs {
    /// The data directory, which stays unchanged.
    pub dir: PathBuf,
    /// The entry that `oarlock doctor` names.
    #[arg(long, value_name = "N")]
    pub before_index: u64,
    /// The backup, which must not exist.
    #[arg(long, value_name = "FILE", default_value = "salvaged.oar")]
    pub to: PathBuf,
    /// Accept earlier entries that this member does not know to be committed.
    #[arg(long)]
    pub include_uncommitted: bool,
}

/// Arguments of `snapshot restore`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server can restore"))]
pub struct RestoreArgs {
    /// The file, or the directory of an archive; `-` reads standard input.
    pub file: PathBuf,
    /// With an archive: restore the state at this time, such as 10:41 or 2026-03-01T10:41Z. Without a zone it is local.
    #[arg(long, value_name = "TIME", value_parser = crate::moment::Moment::parse)]
    pub at: Option<crate::moment::Moment>,
    /// With an archive: restore the state at this revision.
    #[arg(long, value_name = "N", conflicts_with = "at")]
    pub revision: Option<u64>,
    /// The last timeline that any cluster with this data has used, as `site status` showed it. The new cluster's
    /// revisions begin above it.
    #[arg(long, value_name = "TIMELINE")]
    pub above: Option<u64>,
    /// Grant no lock or shard for this long after the start: your clients' longest session timeout plus lock delay.
    ///
    /// Default: as long as the holders in the backup need, at most 5m. The backup does not know later holders.
    #[arg(long, value_name = "TIME", value_parser = crate::text::time)]
    pub pause: Option<std::time::Duration>,
    /// `new` for a rehearsal or a staging copy; or production's lineage, for a backup that is older than that.
    #[arg(long, value_name = "new|ID")]
    pub lineage: Option<String>,
    /// For the file of `oarlock etcd import` or `follow`: go on with etcd's revisions and history. Only one cluster may
    /// ever serve clients with that file.
    #[arg(long = "continue", conflicts_with_all = ["at", "revision", "above", "pause"])]
    pub continues: bool,
    /// The data directory to fill; must be empty, or not exist.
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// This member's name.
    #[arg(long)]
    pub name: String,
    /// All members of the new cluster: name=peer-url,…
    #[arg(long, value_name = "NAME=URL")]
    pub initial_cluster: String,
    /// The new cluster's token.
    #[arg(long, default_value = "oarlock-cluster")]
    pub initial_cluster_token: String,
    /// This member's peer URLs, as etcd's tools take them. They must be those in --initial-cluster.
    #[arg(long, value_name = "URLS", hide_short_help = true)]
    pub initial_advertise_peer_urls: Option<String>,
}

/// Arguments of `dev`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the server can be run"))]
pub struct DevArgs {
    /// Number of members.
    #[arg(long, default_value_t = 3)]
    pub nodes: u16,
    /// Client port of the first member; the others follow in steps of 10.
    #[arg(long, default_value_t = 2379)]
    pub port: u16,
    /// Serve ZooKeeper clients, too, and keep one hour of history. The first member listens on port 2181 unless you
    /// give another; the others follow in steps of 10.
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "2181")]
    pub zookeeper: Option<u16>,
}
