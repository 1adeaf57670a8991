//! Flags of `plan`.

use super::CertsMakeArgs;
use clap::Args;

/// Arguments of `plan`: those of `certs make`, which it runs.
#[derive(Debug, Args)]
#[command(
    mut_arg("directory", |arg| arg.help("The folder to write. Its name becomes the name of the context")
        .long_help(None::<&str>)),
    mut_arg("members", |arg| arg.required(true).long_help(None::<&str>).help(
        "A member and its IP address or host name, as other machines reach it: no loopback address, unless it is \
         the only member. Further hosts go only into its certificate. May be repeated"
    )),
    mut_arg("user", |arg| arg.required(true).long_help(None::<&str>).help(
        "A user who gets a client certificate. The first one is you. May be repeated"
    ))
)]
pub struct ClusterPlanArgs {
    /// The folder, the members and the users.
    #[command(flatten)]
    pub certificates: CertsMakeArgs,
}
