//! Flags of `auth`: users, roles and permissions.

use clap::{Arg, ArgAction, Args, Subcommand, ValueEnum};
use oarlock_client::wire::permission::{Kind, Right};
use std::path::PathBuf;

/// Verbs of `auth`.
#[derive(Debug, Subcommand)]
pub enum AuthVerb {
    /// Show whether authentication is on.
    Status,
    /// Turn authentication on: from now on everybody must log in.
    ///
    /// There must be a user root with the role root. If you connect with a client certificate, it warns when the
    /// certificate names no user, and when members could no longer restart in turn for an upgrade.
    Enable,
    /// Turn authentication off: from now on everybody may do everything.
    Disable,
    /// End all tokens that were given out, by signing new ones with another key. Clients with a password
    /// log in again by themselves.
    Rotate,
    /// Print a token of your user, for the header oarlock-token of a shim, or for HTTP clients.
    ///
    /// You need a password: a client certificate gives no token. While authentication is off, nothing is printed.
    Token,
    /// List the users with their roles.
    #[command(visible_alias = "ls")]
    Users,
    /// Add a user.
    Add {
        /// Its name.
        name: String,
        /// A role that it gets; may be repeated.
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Its password. A terminal is asked for it.
        #[command(flatten)]
        password: NewPassword,
        /// It has none, and logs in with a certificate or a web token.
        #[arg(long, conflicts_with = "new_password_file")]
        no_password: bool,
    },
    /// Remove a user. Its sessions end with their own timeouts, and what they hold goes to others.
    #[command(visible_alias = "rm")]
    Remove {
        /// Its name.
        name: String,
        /// Only show its sessions, and what ends with them.
        #[arg(long)]
        dry_run: bool,
    },
    /// Give a user another password.
    #[command(visible_alias = "passwd")]
    Password {
        /// Its name.
        name: String,
        /// The password. A terminal is asked for it.
        #[command(flatten)]
        password: NewPassword,
    },
    /// Give a role to a user.
    GrantRole {
        /// The user.
        name: String,
        /// The role.
        role: String,
    },
    /// Take a role from a user.
    RevokeRole {
        /// The user.
        name: String,
        /// The role.
        role: String,
    },
    /// List the roles with what they permit.
    ///
    /// Four of them exist without being added. `root` may do everything, `operator` looks after the cluster,
    /// `backup` saves its state, and `auditor` reads users and roles.
    Roles,
    /// Add a role. It permits nothing yet.
    AddRole {
        /// Its name.
        role: String,
    },
    /// Remove a role, and take it from all users.
    RemoveRole {
        /// Its name.
        role: String,
    },
    /// Have a role permit something.
    Grant {
        /// The role.
        role: String,
        /// What it permits.
        #[arg(value_enum, ignore_case = true)]
        right: RightArg,
        /// The keys or names.
        #[command(flatten)]
        target: PermissionTarget,
    },
    /// Take back what a role permits.
    Revoke {
        /// The role.
        role: String,
        /// The keys or names, exactly as they were granted.
        #[command(flatten)]
        target: PermissionTarget,
    },
    /// Say which role permits a user to read and write something, or what is missing.
    Explain {
        /// The user.
        name: String,
        /// The keys or names.
        #[command(flatten)]
        target: PermissionTarget,
    },
}

/// Source of a new password. No argument has the password itself, because others see it in the list of
/// processes.
#[derive(Debug, Args)]
pub struct NewPassword {
    /// A file with the new password, or - for standard input. Without it a terminal is asked.
    #[arg(long, value_name = "FILE")]
    pub new_password_file: Option<PathBuf>,
}

/// The keys or names that a permission covers. The flag `--all` stands for the empty prefix.
#[derive(Clone, Debug, Args)]
#[command(arg(Arg::new("all").long("all").action(ArgAction::SetTrue).conflicts_with("key").help("All names, in place of KEY")))]
pub struct PermissionTarget {
    /// A key, or the name of a lock, an election, a pool or a service.
    #[arg(required_unless_present = "all", default_value = "", hide_default_value = true)]
    pub key: String,
    /// All that begin with KEY.
    #[arg(long, default_value_if("all", "true", "true"))]
    pub prefix: bool,
    /// What has this name. Without it, keys, locks, elections and pools.
    #[arg(long, value_enum, ignore_case = true)]
    pub kind: Option<KindArg>,
}

/// Rights that a permission can grant.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum RightArg {
    /// Look at it and watch it.
    Read,
    /// Change it, hold it, take part in it.
    Write,
    /// Both.
    #[value(alias = "read-write", alias = "rw")]
    Readwrite,
}

impl From<RightArg> for Right {
    fn from(right: RightArg) -> Self {
        match right {
            RightArg::Read => Self::Read,
            RightArg::Write => Self::Write,
            RightArg::Readwrite => Self::ReadWrite,
        }
    }
}

/// Kinds of things that a permission can cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum KindArg {
    /// Keys.
    Key,
    /// Locks and semaphores.
    Lock,
    /// Elections.
    Election,
    /// Shard pools.
    Pool,
    /// Services, by their names.
    Service,
    /// Znodes, by their paths, for ZooKeeper's clients.
    Znode,
}

impl From<KindArg> for Kind {
    fn from(kind: KindArg) -> Self {
        match kind {
            KindArg::Key => Self::Key,
            KindArg::Lock => Self::Lock,
            KindArg::Election => Self::Election,
            KindArg::Pool => Self::Pool,
            KindArg::Service => Self::Service,
            KindArg::Znode => Self::Znode,
        }
    }
}
