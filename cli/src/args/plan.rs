//! Flags of `plan`.

use super::{CertsMakeArgs, MemberHosts};
use clap::Args;

/// Arguments of `plan`: those of `certs make`, which it runs, and the changes of a running cluster.
#[derive(Debug, Args)]
#[command(
    mut_arg("directory", |arg| arg.help("The folder to write. Its name becomes the name of the context")
        .long_help(None::<&str>)),
    mut_arg("members", |arg| arg.requires("user").long_help(None::<&str>).help(
        "A member of a new cluster, and its IP address or host name, as other machines reach it: no loopback \
         address, unless it is the only member. Further hosts go only into its certificate. May be repeated"
    )),
    mut_arg("user", |arg| arg.long_help(None::<&str>).help(
        "A user who gets a client certificate. With --member, the first one is you. May be repeated"
    ))
)]
pub struct ClusterPlanArgs {
    /// The folder, the members and the users.
    #[command(flatten)]
    pub certificates: CertsMakeArgs,
    /// Renew all certificates, not only those that expire within 30 days.
    #[arg(long)]
    pub renew: bool,
    /// Revoke all certificates of a user or member. You and the members get new ones. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub revoke: Vec<String>,
    /// Give all members a setting of oarlockd. May be repeated.
    #[arg(long, value_name = "SETTING=VALUE")]
    pub set: Vec<String>,
    /// Undo --set. May be repeated.
    #[arg(long, value_name = "SETTING")]
    pub unset: Vec<String>,
    /// Changes that need the running cluster.
    #[command(flatten)]
    pub members_change: MembersChangeArgs,
    /// Take the next of the three steps that replace the CA.
    #[arg(long, conflicts_with = "members")]
    pub replace_ca: bool,
    /// Take that step although members or clients are not ready for it.
    #[arg(long, requires = "replace_ca")]
    pub force: bool,
}

/// Members that `plan` adds, replaces or removes.
#[derive(Debug, Args)]
pub struct MembersChangeArgs {
    /// Invite a new member. May be repeated.
    #[arg(long, value_name = "NAME=HOST,...", value_parser = MemberHosts::parse, conflicts_with = "members")]
    pub add: Vec<MemberHosts>,
    /// Remove a member whose data is lost, and invite it again, at the same or another host.
    #[arg(long, value_name = "NAME[=HOST]", value_parser = parse_replaced, conflicts_with = "members")]
    pub replace: Option<MemberHosts>,
    /// Remove a member, or withdraw its invitation.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["members", "replace"])]
    pub remove: Option<String>,
}

impl MembersChangeArgs {
    /// True if no flag changes the members.
    pub fn is_empty(&self) -> bool {
        self.add.is_empty() && self.replace.is_none() && self.remove.is_none()
    }
}

/// Parses `NAME` or `NAME=HOST,...`.
fn parse_replaced(word: &str) -> Result<MemberHosts, String> {
    if word.contains('=') {
        return MemberHosts::parse(word);
    }
    Ok(MemberHosts { name: word.to_owned(), hosts: Vec::new() })
}
