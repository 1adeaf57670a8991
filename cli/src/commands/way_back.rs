//! Checks that the moves between Oarlock and etcd or ZooKeeper share, mostly on the way back.

use crate::args::CommonArgs;
use crate::commands::certs::write_private;
use crate::error::CommandError;
use futures::future::join_all;
use oarlock_state::Machine;
use oarlock_types::command::FreezeCause;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A cluster of Oarlock at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OarlockPosition {
    pub(super) cluster_id: u64,
    pub(super) revision: u64,
}

const MARK_ENDING: &str = ".verified";

/// The file `EXPORT.verified`, which says whether that export has passed its check, and its freeze has lasted since.
///
/// A stopped Oarlock cannot be compared with the export, so the second `verify --way-back` relies on the first.
pub(super) struct VerifiedMark(PathBuf);

/// The content of a [`VerifiedMark`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MarkContent {
    /// Number of the alarm that makes `freeze --undo` look for this mark.
    pub(super) alarm: u64,
    pub(super) has_passed: bool,
    /// The list of Oarlock's members, which a stopped cluster cannot give.
    pub(super) members: Vec<MemberAddress>,
}

/// A member from a cluster's own list.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MemberAddress {
    pub(super) name: String,
    /// The address at which it has answered, or else one that it advertises. A member that has never started has none.
    pub(super) url: Option<String>,
    pub(super) is_voter: bool,
}

impl VerifiedMark {
    pub(super) fn of(export: &Path) -> Self {
        // The name of a directory may end with a slash.
        let mut path = export.components().as_path().as_os_str().to_owned();
        path.push(MARK_ENDING);
        Self(path.into())
    }

    /// Finds the mark that has this alarm.
    pub(super) fn in_working_directory(alarm: u64) -> Option<Self> {
        let files = std::fs::read_dir(".").ok()?.flatten().map(|entry| entry.path());
        let mut marks = files.filter(|file| file.to_string_lossy().ends_with(MARK_ENDING)).map(Self);
        marks.find(|mark| mark.alarm() == Some(alarm))
    }

    fn read(&self) -> Option<MarkContent> {
        serde_json::from_slice(&std::fs::read(&self.0).ok()?).ok()
    }

    pub(super) fn alarm(&self) -> Option<u64> {
        self.read().map(|content| content.alarm)
    }

    /// Takes back a passed check. The file stays, because its alarm may still be raised.
    pub(super) fn withdraw(&self) -> Result<(), CommandError> {
        self.read().map_or(Ok(()), |content| self.write(&MarkContent { has_passed: false, ..content }))
    }

    pub(super) fn write(&self, content: &MarkContent) -> Result<(), CommandError> {
        write_private(&self.0, serde_json::json!(content).to_string())
    }

    /// Fails unless the check has passed. `freeze_command` begins the way back.
    pub(super) fn require(&self, freeze_command: &str) -> Result<(), CommandError> {
        if self.read().is_some_and(|content| content.has_passed) {
            return Ok(());
        }
        Err(CommandError::ConditionFailed(format!(
            "the export may lack Oarlock's last writes: the first `verify --way-back` has not passed, the freeze has \
             ended since, or {} is lost.\n\
             Send no clients to the new servers, and stop them. Start Oarlock, delete the export, and begin again with \
             `{freeze_command}`",
            self.0.display()
        )))
    }
}

/// Returns a line for each kind of object that a snapshot has at least once.
pub(super) fn describe_counts(counts: &[(&str, u64)]) -> Vec<String> {
    counts.iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!("{what}: {count}")).collect()
}

/// Fails if the export to `server` would lose something that the operator has not given up.
pub(super) fn check_dropped(server: &str, dropped: &[String], may_drop: bool) -> Result<(), CommandError> {
    if dropped.is_empty() || may_drop {
        return Ok(());
    }
    Err(CommandError::ConditionFailed(format!(
        "{server} cannot hold all of this snapshot. To leave out the following, add --drop-unsupported:\n  {}",
        dropped.join("\n  ")
    )))
}

/// Warns if the cluster could take writes after the snapshot was saved.
pub(super) fn warn_unless_frozen(machine: &Machine, freeze_command: &str) {
    if machine.freeze() != Some(FreezeCause::Alarm) {
        eprintln!(
            "warning: Oarlock was not frozen, so this file may lack its last writes. That is fine for a rehearsal. For \
             the move, run `{freeze_command}`, and save a new snapshot"
        );
    }
}

/// Returns the `HOST:PORT` to which a client of this URL connects.
pub(super) fn host_and_port(url: &http::Uri) -> String {
    let default_port = if url.scheme_str() == Some("https") { 443 } else { 80 };
    format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(default_port))
}

/// The result of connecting to a server that should have stopped. A server without a majority may answer no request, and a
/// silent one may still have clients, so neither counts as stopped.
enum PortState {
    Closed,
    Open,
    /// The connection has failed for this other reason.
    Unknown(String),
}

impl PortState {
    async fn of(common: &CommonArgs, address: &str) -> Self {
        match timeout(common.timeout, TcpStream::connect(address)).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Self::Closed,
            Ok(Ok(_)) => Self::Open,
            Ok(Err(error)) => Self::Unknown(error.to_string()),
            Err(_) => Self::Unknown("no answer in time".to_owned()),
        }
    }

    fn require_closed(self, server: &str, address: &str) -> Result<(), CommandError> {
        Err(CommandError::ConditionFailed(match self {
            Self::Closed => return Ok(()),
            Self::Open => {
                format!("{server} still runs at {address}, and may have writes that the files lack")
            }
            Self::Unknown(doubt) => format!(
                "cannot tell whether {server} has stopped at {address}: {doubt}. If that machine is off, leave its address out"
            ),
        }))
    }
}

/// Checks that each address refuses connections.
pub(super) async fn check_stopped(
    common: &CommonArgs,
    server: &str,
    addresses: &[String],
) -> Result<(), CommandError> {
    for address in addresses {
        PortState::of(common, address).await.require_closed(server, address)?;
    }
    Ok(())
}

/// Checks that no address accepts connections. Silence passes, because these addresses may be of a private network.
pub(super) async fn check_none_listens(
    common: &CommonArgs,
    server: &str,
    addresses: &[String],
) -> Result<(), CommandError> {
    let states = join_all(addresses.iter().map(|address| PortState::of(common, address))).await;
    match states.iter().position(|state| matches!(state, PortState::Open)) {
        Some(at) => PortState::Open.require_closed(server, &addresses[at]),
        None => Ok(()),
    }
}

/// Checks that the endpoints of Oarlock have stopped, and the members in `mark`. Its successor may have taken over URLs.
pub(super) async fn check_oarlock_stopped(
    common: &CommonArgs,
    mark: &VerifiedMark,
    is_of_successor: impl AsyncFn(&str) -> bool,
) -> Result<(), CommandError> {
    let members = mark.read().map(|content| content.members).unwrap_or_default();
    check_members_stopped(common, &members, is_of_successor).await.map_err(|error| {
        CommandError::ConditionFailed(format!(
            "{error}\nIf the first `verify --way-back` has passed, stop all members, and repeat this command. Otherwise:"
        ))
    })
}

async fn check_members_stopped(
    common: &CommonArgs,
    members: &[MemberAddress],
    is_of_successor: impl AsyncFn(&str) -> bool,
) -> Result<(), CommandError> {
    let listed = members.iter().filter_map(|member| member.url.as_ref());
    let mut stopped = Vec::new();
    for url in common.endpoints.iter().chain(listed.filter(|url| !common.endpoints.contains(url))) {
        let address =
            host_and_port(&url.parse().map_err(|_| CommandError::Usage(format!("{url:?} is no URL")))?);
        match PortState::of(common, &address).await {
            PortState::Open if is_of_successor(url).await => {}
            // The machine of a member that the operator has left out may be off.
            PortState::Unknown(doubt) if !common.endpoints.contains(url) => {
                eprintln!("warning: cannot tell whether Oarlock has stopped at {address}: {doubt}");
                continue;
            }
            state => state.require_closed("Oarlock", &address)?,
        }
        stopped.push(url);
    }

    // A minority renews no lease.
    let voters = members.iter().filter(|member| member.is_voter);
    let (seen, unseen): (Vec<_>, Vec<_>) =
        voters.partition(|voter| voter.url.as_ref().is_some_and(|url| stopped.contains(&url)));
    if unseen.is_empty() || seen.len() > unseen.len() {
        return Ok(());
    }
    let names = Vec::from_iter(unseen.iter().map(|voter| voter.name.as_str())).join(", ");
    Err(CommandError::ConditionFailed(format!(
        "Oarlock may still have a majority: {names}. The machines of most members must be on, and refuse connections"
    )))
}
