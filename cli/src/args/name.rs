//! Flags of `name`.

use clap::Subcommand;

/// Verbs of `name`.
#[derive(Debug, Subcommand)]
pub enum NameVerb {
    /// Point a name at one target, so that DNS and the registry answer with it alone.
    ///
    /// The instances of all other targets go on standby, and stay there when they register again.
    Point {
        /// The name, which is a service.
        name: String,
        /// A target such as `b` or `hold`, or one instance.
        target: String,
        /// Check that the target is registered, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// List the names, where they point, and their targets.
    #[command(visible_alias = "list")]
    Ls,
}
