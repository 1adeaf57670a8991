//! The canary, a `cat` in the command's process group, confirms the signals that the witness has got.
//!
//! `killall /usr/bin/oarlock` and `pkill -P` reach the witness, but not the command. The canary differs from the witness
//! in program, command line and parent, so it gets only the signals for the whole group, or for all processes.

use super::tree;
use nix::sys::signal::{SigSet, kill};
use nix::unistd::Pid;
use std::process::{Child, Command, Stdio};

const PROGRAM: &str = "/bin/cat";

/// A process that waits with the blocked signals of its parent. It ends when it is dropped, or when its parent dies.
pub(super) struct SignalCanary(Child);

impl SignalCanary {
    /// Returns `None` on a system without `cat`, such as a minimal container.
    pub(super) fn start() -> Option<Self> {
        let mut command = Command::new(PROGRAM);
        command.env_clear().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().ok().map(Self)
    }

    fn id(&self) -> Pid {
        Pid::from_raw(self.0.id().cast_signed())
    }

    pub(super) fn pending_signals(&self) -> SigSet {
        tree::pending_signals(self.id())
    }

    /// Sends the canary signals that the group has got before its start.
    pub(super) fn catch_up(&self, signals: SigSet) {
        for signal in &signals {
            let _ = kill(self.id(), signal);
        }
    }
}

impl Drop for SignalCanary {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
