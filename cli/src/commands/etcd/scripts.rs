//! Runs the operator's shell commands during a switch.

use crate::error::CommandError;
use std::process::ExitStatus;

/// The place to which the load balancer sends the clients.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClientRoute {
    Etcd,
    /// Requests wait at the balancer, where a frozen etcd would refuse them.
    Neither,
    Oarlock,
}

/// Runs a command in a shell. Its output goes to standard error.
pub(super) async fn run_in_shell(command: &str) -> Result<ExitStatus, CommandError> {
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", command]).stdout(std::io::stderr()).kill_on_drop(true);
    shell.status().await.map_err(|error| CommandError::Local(format!("cannot run sh: {error}")))
}

/// Runs the command of `--route`, if there is one.
pub(super) async fn route_clients(command: Option<&str>, route: ClientRoute) -> Result<(), CommandError> {
    let Some(command) = command else { return Ok(()) };
    let argument = match route {
        ClientRoute::Etcd => "etcd",
        ClientRoute::Neither => "none",
        ClientRoute::Oarlock => "oarlock",
    };

    let command = format!("{command} {argument}");
    let status = run_in_shell(&command).await?;
    if status.success() {
        Ok(())
    } else {
        Err(CommandError::Local(format!("`{command}` has ended with {status}")))
    }
}
