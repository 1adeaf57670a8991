//! switch --etcd-wal: proves from the write-ahead logs of a stopped etcd that its freeze has lasted to the end.
//!
//! No answer of a running member can prove that: it may acknowledge a write, and die before it reports the event. But a
//! write needs a committed request that disarms the alarm, and any majority of the logs has every committed request.

use crate::error::CommandError;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use oarlock_etcd_files::{AlarmChange, EtcdWalStream};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader};
use std::process::Stdio;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Time in which the command must print a log, which may have 128 MB.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

type PipedWal = EtcdWalStream<BufReader<File>>;

/// The course of a freeze, by the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoggedFreeze {
    Unbroken,
    Disarmed,
}

/// The logs of etcd's voters, which the operator's command prints.
pub(super) struct MemberWals<'a> {
    pub(super) command: &'a str,
    pub(super) cluster_id: u64,
    /// A client address of each member to ask.
    pub(super) urls: Vec<String>,
    /// Number of all voters, also of those that are not asked.
    pub(super) voters: usize,
}

impl MemberWals<'_> {
    /// Tries the command while etcd still serves, so that a mistake in it causes no outage.
    pub(super) async fn check_readable(&self) -> Result<(), CommandError> {
        self.ask_majority(|_| Ok(LoggedFreeze::Unbroken)).await.map(drop)
    }

    /// Finds out whether somebody has disarmed an alarm that `is_own` accepts. All members must have stopped.
    pub(super) async fn read_freeze(
        &self,
        is_own: impl Fn(u64) -> bool + Copy + Send + 'static,
    ) -> Result<LoggedFreeze, CommandError> {
        let judge = move |wal: PipedWal| {
            let changes = wal.alarm_changes()?;
            if changes.iter().any(|change| matches!(change, AlarmChange::Disarmed(id) if is_own(*id))) {
                Ok(LoggedFreeze::Disarmed)
            } else if changes.iter().any(|change| matches!(change, AlarmChange::Frozen(id) if is_own(*id))) {
                Ok(LoggedFreeze::Unbroken)
            } else {
                Err(io::Error::other("it lacks the freeze; print the log's earlier files, too"))
            }
        };
        self.ask_majority(judge).await
    }

    /// Reads all logs at once, until one is disarmed or a majority is unbroken.
    async fn ask_majority(
        &self,
        judge: impl Fn(PipedWal) -> io::Result<LoggedFreeze> + Copy + Send + 'static,
    ) -> Result<LoggedFreeze, CommandError> {
        let mut readings: FuturesUnordered<_> =
            self.urls.iter().map(|url| async move { (url, self.read(url, judge).await) }).collect();
        let mut unbroken = BTreeSet::new();
        let mut failures = String::new();

        while let Some((url, reading)) = readings.next().await {
            match reading {
                Ok((_, LoggedFreeze::Disarmed)) => return Ok(LoggedFreeze::Disarmed),
                Ok((member, LoggedFreeze::Unbroken)) => {
                    if !unbroken.insert(member) {
                        failures += &format!("\n  {url}: it is the same member's as another one");
                    }
                }
                Err(error) => failures += &format!("\n  {url}: {error}"),
            }
            if unbroken.len() > self.voters / 2 {
                return Ok(LoggedFreeze::Unbroken);
            }
        }
        Err(CommandError::Local(format!(
            "the command of --etcd-wal has not printed the logs of a majority of etcd's members:{failures}"
        )))
    }

    /// Runs the command for one member, and returns the id in its log with the result of `judge`.
    async fn read(
        &self,
        url: &str,
        judge: impl Fn(PipedWal) -> io::Result<LoggedFreeze> + Send + 'static,
    ) -> io::Result<(u64, LoggedFreeze)> {
        let address: http::Uri = url.parse().map_err(io::Error::other)?;
        let host = address.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = address.port_u16().map(|port| port.to_string()).unwrap_or_default();
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", &format!("{} \"$@\"", self.command), "sh", host, &port]);
        let mut child = shell.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let output = File::from(child.stdout.take().expect("it is piped").into_owned_fd()?);

        // The runtime would wait for a blocking task at the exit, even if its machine never answers.
        let cluster_id = self.cluster_id;
        let (sender, result) = oneshot::channel();
        std::thread::spawn(move || {
            let read = EtcdWalStream::open(BufReader::new(output)).and_then(|wal| {
                if wal.cluster_id != cluster_id {
                    return Err(io::Error::other("it is of another cluster"));
                }
                Ok((wal.member_id, judge(wal)?))
            });
            let _ = sender.send(read);
        });

        let late = |_| io::Error::other(format!("the command has not ended within {READ_TIMEOUT:?}"));
        timeout(READ_TIMEOUT, result).await.map_err(late)?.map_err(io::Error::other)?.map_err(|error| {
            match error.kind() {
                io::ErrorKind::UnexpectedEof => {
                    io::Error::other("the output lacks the end of the newest file")
                }
                _ => error,
            }
        })
    }
}
