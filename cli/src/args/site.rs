//! Flags of `site`.

use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Verbs of `site`.
#[derive(Debug, Subcommand)]
pub enum SiteVerb {
    /// Show which site leads, how far the others are behind, and which writes are covered. Needs no leader.
    ///
    /// Shows the latest timeline as its leader sees it, or else as the member that knows most does. The column
    /// `behind` is an upper bound: the site has every write that is older.
    ///
    /// These lines can follow the table. The field in JSON is in parentheses.
    ///
    /// `not covered:` (is_covered) New writes would not survive the loss of a site. There is no second site, or it is
    /// silent, or more than 1s behind.
    ///
    /// `no leader:` (has_leader) No leader answers.
    ///
    /// `failover ordered:` (ordered_timeline) Members have taken an order, and wait for a majority of their site.
    ///
    /// `paused:` (paused) The pause after a failover or a recovery is not over.
    ///
    /// `succeeded:` (successor) Another site has taken over, so this one takes no writes.
    ///
    /// `later timeline:` (told_timeline) A client has seen a timeline that no member here knows.
    ///
    /// `stranded:` (stranded) A failover has left these members behind; run `oarlock site return`.
    ///
    /// `split brain:` (split_brain) These stranded members have not heard of the failover, and still take writes.
    ///
    /// `voters:` (voting_followers) These members vote although their site follows.
    ///
    /// `catching up:` (uncounted, of each site) These members are new, and do not count for their site yet.
    Status,
    /// Let another site lead. Nothing is lost, and sessions, locks and watches go on.
    ///
    /// Refused if that site is behind or silent.
    Switchover {
        /// The site that will lead.
        site: String,
    },
    /// Let a site take over because the leading one is gone. The writes that it does not have are lost.
    ///
    /// Needs no leader, and one endpoint that answers is enough. Waits until the new timeline has begun, and prints
    /// what was kept. If two operators order a failover at the same time, one timeline goes on, and both are told
    /// which.
    Failover(FailoverArgs),
    /// End the pause after a failover or a recovery now. Use it only if the old holders of locks are certainly dead.
    Resume,
    /// Let a site follow again after a failover. Its members start empty, and keep their old data aside.
    Return {
        /// The site that the failover has left behind.
        site: String,
    },
    /// Forget the members of a site that a failover has removed, because they are lost for good.
    ///
    /// Refused while one of them answers. If their disks still exist, delete their data: the cluster no longer looks
    /// for them. Members that you have added to the site since stay.
    Forget {
        /// The site that the failover has left behind.
        site: String,
    },
    /// List the writes that a failover has lost, from the old data of the members that it left behind.
    ///
    /// Connects to nothing. Works on copies in TMPDIR, and needs room there for one state and two logs.
    ///
    /// Lists every put and delete, and every grant of a lock, an election or a shard, oldest first. Changes of users,
    /// passwords, roles and quotas follow, without secrets. These leave out what the old site has undone again, and
    /// may include a refused request that would have changed nothing.
    ///
    /// If the old site has compacted its history since the failover, earlier changes are missing, and a line
    /// `incomplete:` on standard error says so. Changes of users, roles and quotas are known only after a return, and
    /// while the log reaches back to the failover. Otherwise a line `not listed:` says so.
    ///
    /// In JSON, each change has `revision`, `unix_ms`, `user` and `change`. A `put` has `key` and `value`, and a
    /// `delete` has `key`. A `grant_lock` has `lock` and `session`; a `grant_shard` has `pool`, `shard`, `instance`
    /// and `session`. The revision of a grant is its fencing token. Other changes are named as in the audit log, and
    /// have `name` and `detail` but no revision. If `known_committed` is false, no directory knew the change as
    /// committed, and its client may or may not have had an answer.
    Lost(LostArgs),
    /// Rename a site. The first site is called main.
    Rename {
        /// The present name.
        from: String,
        /// The new name.
        to: String,
    },
}

/// Arguments of `site failover`.
#[derive(Debug, Args)]
pub struct FailoverArgs {
    /// The site that takes over.
    pub site: String,
    /// Begin a timeline above this one, which only clients may have seen.
    #[arg(long, value_name = "TIMELINE")]
    pub above: Option<u64>,
    /// Go on with only these members, if a majority of the site is lost, too. Covered writes may be missing.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub members: Vec<String>,
    /// The length of the pause, in which no session ends and no lock or shard changes hands.
    ///
    /// Default: the longest timeout of a session that holds one, and at least 10s. If that is above 60s, you must
    /// set this flag. Use 0 only if the clients of the lost site are certainly dead.
    #[arg(long, value_name = "TIME", value_parser = crate::text::time)]
    pub pause: Option<Duration>,
    /// Do not ask before going on with --members.
    #[arg(long)]
    pub yes: bool,
}

/// Arguments of `site lost`.
#[derive(Debug, Args)]
pub struct LostArgs {
    /// Directories member-of-… of returned members, or data directories of stopped ones. They are not changed.
    ///
    /// Name those of all members of the site, because each may lack the last writes. The most complete one is read.
    #[arg(value_name = "DIR", required = true)]
    pub directories: Vec<PathBuf>,
    /// The last revision that the failover has kept. Needed only if the members have not returned.
    #[arg(long, value_name = "REVISION")]
    pub after_revision: Option<u64>,
}
