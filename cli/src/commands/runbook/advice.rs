//! Messages that tell the operator what to type next.

use super::file::Runbook;
use super::record::RunbookRecord;
use super::{figures, status};
use crate::error::CommandError;
use crate::output::escaped_line;
use crate::text::shell_word;
use oarlock_client::Error;
use oarlock_proto::records::runs::RunbookOrigin;

/// Flags whose values may be secrets.
const SECRET_FLAGS: [&str; 3] = ["--user", "--password", "--auth-jwt-token"];

/// Returns the command line of this process as one that resumes the run.
fn resume_command() -> String {
    command_without(None)
}

/// Returns the command line for a new run. It must not leave out the steps that were done by hand in this one.
fn new_run_command() -> String {
    command_without(Some("--skip")) + " --again"
}

/// Returns the command line of this process without `--again`, without secrets, and without one flag and its value.
fn command_without(unwanted: Option<&str>) -> String {
    let mut command = vec!["oarlock".to_owned()];
    let mut words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    while let Some(word) = words.next() {
        let (flag, value) =
            word.split_once('=').map_or((word.as_str(), None), |(flag, value)| (flag, Some(value)));
        let is_secret = SECRET_FLAGS.contains(&flag);
        if is_secret || unwanted == Some(flag) {
            if value.is_none() {
                words.next();
            }
            if is_secret {
                command.push(format!("{flag} …"));
            }
        } else if flag.starts_with('-') && word != "--again" {
            command
                .push(value.map_or_else(|| flag.to_owned(), |value| format!("{flag}={}", shell_word(value))));
        } else if word != "--again" {
            command.push(shell_word(&word));
        }
    }
    command.join(" ")
}

pub(super) fn failed_step(runbook: &Runbook, record: &RunbookRecord, index: usize) -> String {
    let earlier: String =
        figures::loose_ends(record).iter().map(|line| format!("Before that, {line}\n")).collect();
    let (command, number) = (resume_command(), index + 1);
    let mut message = format!(
        "{}: line {}: {} failed: {}\n\
         {earlier}To try it again and go on, type: {command}",
        runbook.path.display(),
        runbook.steps[index].line,
        runbook.title(index),
        escaped_line(record.steps[index].detail.as_bytes())
    );
    // The runner recognizes a failover that was done by hand.
    if runbook.failover().is_none_or(|(failover, _)| failover != index) {
        message += &format!("\nIf you have done it by hand, type: {command} --skip {number}");
    }
    if index > 0 {
        message += &format!(
            "\nIf earlier steps were undone since, as by another runbook, type: {}",
            new_run_command()
        );
    }
    message
}

pub(super) fn stopped_early(runbook: &Runbook, index: usize, problems: &[String]) -> String {
    format!(
        "{}\nThe run has stopped before {}. To resume it, type: {}",
        problems.join("\n"),
        runbook.title(index),
        resume_command()
    )
}

pub(super) fn outdated_run(runbook: &Runbook, index: usize) -> String {
    format!(
        "the run cannot be resumed, because a failover may have undone {}. To start a new run, type: {}",
        runbook.title(index),
        new_run_command()
    )
}

pub(super) fn lost_effect(record: &RunbookRecord, index: usize, missing: &str) -> String {
    format!(
        "{} cannot be resumed, because {missing}. No step has run now.\n\
         If the run can go on without that effect, type: {} --skip {}\n{}",
        status::summary(record),
        resume_command(),
        index + 1,
        start_again()
    )
}

pub(super) fn already_done(record: &RunbookRecord) -> String {
    format!("nothing to do: {} is done. {}", status::summary(record), start_again())
}

pub(super) fn start_again() -> String {
    format!("To start a new run, type: {}", new_run_command())
}

/// Says whose record this is, and how to keep two runbooks apart.
pub(super) fn other_file(record: &RunbookRecord, origin: &RunbookOrigin) -> String {
    let origin = crate::output::escaped_line(format!("{}:{}", origin.host, origin.path).as_bytes());
    format!(
        "run {} of {} was made with another file, {origin}. If that is another runbook, give this one its own name: \
         write name = \"…\" in its first line",
        record.number,
        escaped_line(record.name.as_bytes())
    )
}

pub(super) fn changed_runbook(change: &str) -> String {
    format!("{change}. Undo that change of the file, or start a new run with: {}", new_run_command())
}

pub(super) fn interrupted() -> String {
    format!("the run was interrupted. To resume it, type: {}", resume_command())
}

/// Adds the next command to an error of the cluster that has ended a run.
pub(super) fn add_to(mut error: CommandError, runbook: &Runbook) -> CommandError {
    if let CommandError::Client(
        Error::NotProposed { message, .. }
        | Error::Unknown { message }
        | Error::SessionLost { cause: message, .. },
    ) = &mut error
    {
        if runbook.failover().is_none() {
            *message +=
                "\nIf the leading site is gone, first type at the other site: oarlock site failover SITE";
        }
        *message += &format!("\nTo resume the run, type: {}", resume_command());
    }
    error
}
