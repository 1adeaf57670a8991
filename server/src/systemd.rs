//! Notifies systemd of start and stop, for units of `Type=notify`. Does nothing without systemd.

use oarlock_node::shell::handle::Handle;
use slog::{Logger, warn};
use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// The environment variable with systemd's socket.
const SOCKET: &str = "NOTIFY_SOCKET";
/// Pause between two checks whether clients are served.
const PAUSE: Duration = Duration::from_millis(20);

/// States that systemd is told of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceState {
    /// Clients are served.
    Ready,
    /// The server has begun to stop.
    Stopping,
}

/// Sends a state to systemd, if it started this process.
pub fn notify(state: ServiceState, logger: &Logger) {
    let Some(socket) = env::var_os(SOCKET).filter(|socket| !socket.is_empty()) else { return };
    let text = match state {
        ServiceState::Ready => "READY=1",
        ServiceState::Stopping => "STOPPING=1",
    };
    if let Err(error) = send(&socket, text) {
        warn!(logger, "cannot tell systemd"; "what" => text, "error" => %error);
    }
}

fn send(socket: &OsStr, text: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        // An abstract socket of Linux, which has no file.
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(text.as_bytes(), &address).map(drop)
}

/// Tells systemd that clients are served, once there is a leader.
pub async fn notify_when_ready(handle: Handle, logger: Logger) {
    while !handle.is_ready() {
        tokio::time::sleep(PAUSE).await;
    }
    notify(ServiceState::Ready, &logger);
}
