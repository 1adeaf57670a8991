//! Takes nine tenths of a process's time away by signals, as an exhausted CPU quota of a container does.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// Signals of one period, each with the time until the next one.
const PERIOD: [(Signal, Duration); 2] =
    [(Signal::SIGSTOP, Duration::from_millis(90)), (Signal::SIGCONT, Duration::from_millis(10))];

/// Thread that stops and continues a process. Dropping it lets the process run.
pub(super) struct CpuLimit {
    stop: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl CpuLimit {
    pub(super) fn start(pid: u32) -> io::Result<Self> {
        let pid = Pid::from_raw(i32::try_from(pid).map_err(io::Error::other)?);
        let (stop, stopped) = sync_channel(0);
        let thread = std::thread::Builder::new().name("cpu-limit".into()).spawn(move || {
            for (signal, time) in PERIOD.into_iter().cycle() {
                if kill(pid, signal).is_err() || stopped.recv_timeout(time) != Err(RecvTimeoutError::Timeout)
                {
                    break;
                }
            }
            // An error means that the process has ended.
            let _ = kill(pid, Signal::SIGCONT);
        })?;
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        drop(self.stop.take());
        // A panic was reported by the thread itself.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};

    #[test]
    fn a_limited_process_is_stopped_repeatedly_and_runs_afterwards() {
        let mut child = std::process::Command::new("sleep").arg("600").spawn().expect("sleep is installed");
        let pid = Pid::from_raw(child.id().try_into().expect("a process id"));
        let limit = CpuLimit::start(child.id()).expect("a thread can be started");
        for _ in 0..3 {
            let status = waitpid(pid, Some(WaitPidFlag::WUNTRACED));
            assert_eq!(status, Ok(WaitStatus::Stopped(pid, Signal::SIGSTOP)));
        }
        drop(limit);
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process exists");
        child.kill().and_then(|()| child.wait()).expect("it is our child");
        assert!(!status.contains("(stopped)"), "{status}");
    }
}
