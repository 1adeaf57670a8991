//! Flags of `atomic`, for transactions over several databases.

use clap::{Args, Subcommand};
use std::fmt::{self, Debug, Formatter};
use std::path::PathBuf;
use std::str::FromStr;

/// Arguments of `atomic`.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct AtomicArgs {
    /// The application and its databases.
    #[command(flatten)]
    pub databases: DatabasesArgs,
    /// The verb with its arguments.
    #[command(subcommand)]
    pub verb: AtomicVerb,
}

/// The application whose transactions are meant, and its databases.
#[derive(Debug, Args)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct DatabasesArgs {
    /// Prefix of the keys that hold the decisions, one for each application: /atomic, unless given.
    #[arg(long, global = true, env = "OARLOCK_ATOMIC_ROOT")]
    pub root: Option<String>,
    /// A database, as NAME=URL. May be repeated. A NAME alone chooses from those that are known.
    ///
    /// URLs are postgres://USER@HOST/DATABASE, mariadb://USER@HOST/DATABASE or sqlite:FILE. For the password, end
    /// them with ?password_file=FILE or ?password_env=VARIABLE. TLS has the options of psql (sslmode, sslrootcert) and
    /// of mysql (ssl-mode, ssl-ca). The variable OARLOCK_RESOURCES has a list of NAME=URL.
    #[arg(long = "resource", global = true, value_name = "NAME=URL")]
    pub resources: Vec<ResourceArg>,
    /// Read the databases from the agent's configuration file.
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// An argument of `--resource`.
#[derive(Clone, PartialEq, Eq)]
pub struct ResourceArg {
    /// Name of the database.
    pub name: String,
    /// URL of the database, unless only its name was given.
    pub url: Option<String>,
}

impl FromStr for ResourceArg {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let (name, url) = match word.split_once('=') {
            Some((name, url)) => (name, Some(url.to_owned())),
            None => (word, None),
        };
        if name.is_empty() || name.contains("://") {
            return Err("a database needs a name: NAME=URL".into());
        }
        Ok(Self { name: name.to_owned(), url })
    }
}

/// Shows the name only, because the URL may contain a password.
impl Debug for ResourceArg {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ResourceArg({:?}, ..)", self.name)
    }
}

/// Verbs of `atomic`.
#[derive(Debug, Subcommand)]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub enum AtomicVerb {
    /// Create the table of receipts where it is missing. Applications then need no privilege to create tables.
    Init,
    /// Check the setup of the databases, such as tables and privileges. Do this before going live.
    Check,
    /// List unfinished transactions with the reason, the oldest first. Exit code 7 if a database is unreachable.
    #[command(visible_alias = "list")]
    Ls,
    /// Show the state of a transaction in every database.
    Show {
        /// The transaction's id.
        id: String,
    },
    /// Abort a transaction that is not decided yet.
    Abort {
        /// The transaction's id.
        id: String,
    },
    /// Commit or roll back one branch by hand, whatever was decided. This can break atomicity.
    ///
    /// Shows all branches and asks for confirmation. `oarlock atomic damage` lists forced branches.
    Force(ForceArgs),
    /// Compare all receipts with the decisions, and report what a restored backup has lost.
    Compare,
    /// List branches that were forced, lost or ended otherwise than decided.
    Damage {
        /// Remove this transaction from the list, after you have repaired the damage.
        #[arg(long, value_name = "ID")]
        acknowledge: Option<String>,
    },
    /// Finish the transactions of coordinators that died, until interrupted. Several resolvers may run at once.
    Resolve {
        /// Run once and exit, with code 4 if a database is unreachable or a branch stays in doubt.
        #[arg(long)]
        once: bool,
    },
    /// Confirm that a cluster that has failed over, or was restored from a backup, replaces the old one.
    ///
    /// Stop the old cluster and all programs that used it first. From then on, what has neither a decision nor a
    /// receipt is rolled back.
    ConfirmCluster {
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// Arguments of `atomic force`.
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("decision").required(true).args(["commit", "abort"])))]
#[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the databases' drivers can use them"))]
pub struct ForceArgs {
    /// The transaction; --resource names the branch.
    pub id: String,
    /// Commit the branch.
    #[arg(long)]
    pub commit: bool,
    /// Roll the branch back.
    #[arg(long)]
    pub abort: bool,
    /// The reason, which `oarlock atomic damage` shows.
    #[arg(long)]
    pub reason: String,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_a_name_with_or_without_an_address() {
        let bank: ResourceArg = "bank=postgres://app@db/bank?a=b".parse().expect("well-formed");
        assert_eq!((&*bank.name, bank.url.as_deref()), ("bank", Some("postgres://app@db/bank?a=b")));
        assert_eq!("bank".parse(), Ok(ResourceArg { name: "bank".into(), url: None }));
        for wrong in ["", "=postgres://db/bank", "postgres://db/bank", "postgres://db/bank?a=b"] {
            assert!(wrong.parse::<ResourceArg>().expect_err(wrong).contains("NAME=URL"));
        }
        let secret: ResourceArg = "bank=postgres://app:secret@db/bank".parse().expect("well-formed");
        assert!(!format!("{secret:?}").contains("secret"));
    }
}
