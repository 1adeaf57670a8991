//! The commands that an operator types after an interrupted switch.

use crate::args::{EtcdServerArgs, EtcdSwitchArgs};
use crate::connection_flags::program_with_connection;
use crate::error::CommandError;
use crate::text::shell_word;
use std::path::PathBuf;

/// Appends advice to the message of an error.
pub(in crate::commands) fn with_advice(error: CommandError, advice: &str) -> CommandError {
    match error {
        CommandError::ConditionFailed(message) => {
            CommandError::ConditionFailed(format!("{message}\n{advice}"))
        }
        other => CommandError::Local(format!("{other}\n{advice}")),
    }
}

/// Adds the command that goes on to a failure of a connection or a member. Other errors name their own remedy.
pub(super) fn advise_repeating(error: CommandError, args: &EtcdSwitchArgs) -> CommandError {
    match error {
        CommandError::Local(_) => with_advice(
            error,
            &format!("This run has not changed etcd. When the cause is gone, run: {}", same_switch(args)),
        ),
        other => other,
    }
}

/// Returns the commands that finish and that undo a switch.
pub(super) fn ways_on(args: &EtcdSwitchArgs) -> String {
    let switch = checked_switch(args);
    let ways = [
        format!("  to finish while etcd runs: {}", same_switch(args)),
        format!("  to finish once all its members have stopped: {switch} --etcd-is-stopped"),
        format!("  to go back while etcd runs: {}", command(args, "cancel")),
    ];
    ways.join("\n")
}

/// Returns the command that begins this switch again.
pub(super) fn same_switch(args: &EtcdSwitchArgs) -> String {
    let revoked = file_flag("--revoked", &args.revoked);
    format!("{}{revoked}{}", checked_switch(args), flag("--stop-etcd", &args.stop_etcd))
}

fn checked_switch(args: &EtcdSwitchArgs) -> String {
    format!("{}{}", command(args, "switch"), flag("--etcd-wal", &args.etcd_wal))
}

/// Returns a verb of `oarlock etcd` with the flags that lead to both clusters, and to the load balancer.
pub(super) fn command(args: &EtcdSwitchArgs, verb: &str) -> String {
    let EtcdServerArgs { etcd_endpoints, etcd_cacert, etcd_cert, etcd_key, etcd_user, etcd_password_file } =
        &args.etcd;
    let flags = [
        flag("--etcd-endpoints", etcd_endpoints),
        file_flag("--etcd-cacert", etcd_cacert),
        file_flag("--etcd-cert", etcd_cert),
        file_flag("--etcd-key", etcd_key),
        flag("--etcd-user", etcd_user),
        file_flag("--etcd-password-file", etcd_password_file),
        flag("--route", &args.route),
    ];
    format!("{} etcd {verb}{}", program_with_connection(), flags.concat())
}

fn file_flag(name: &str, path: &Option<PathBuf>) -> String {
    flag(name, &path.as_ref().map(|path| path.display().to_string()))
}

fn flag(name: &str, value: &Option<String>) -> String {
    value.as_ref().map(|value| format!(" {name} {}", shell_word(value))).unwrap_or_default()
}
