//! Flags of `site`.

use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Verbs of `site`.
#[derive(Debug, Subcommand)]
pub enum SiteVerb {
    /// Show which site leads, how far the others are behind, and which writes are covered. Needs no leader.
    Status,
    /// Let another site lead. Nothing is lost, and sessions, locks and watches go on.
    Switchover {
        /// The site that will lead.
        site: String,
    },
    /// Let a site take over because the leading one is gone. The writes that it does not have are lost.
    Failover(FailoverArgs),
    /// End the pause after a failover now. Use it only if the clients of the lost site are certainly dead.
    Resume,
    /// Let a site follow again after a failover. Its members start empty, and keep their old data aside.
    Return {
        /// The site that the failover has left behind.
        site: String,
    },
    /// List the writes that a failover has lost, from the old data of the members that it left behind.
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
    /// Default: the longest timeout of a session that holds one, and at least 10s. Use 0 only if the clients of the
    /// lost site are certainly dead.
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
