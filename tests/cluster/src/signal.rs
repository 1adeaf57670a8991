//! Signals to the processes of a test.

use crate::PATIENCE;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

/// Sends a signal to a child, unless it has exited. After SIGSTOP, waits until the child has stopped.
///
/// The kernel gives SIGSTOP to one thread, which stops the others when it next runs. On a busy machine, they answer
/// requests until then.
pub fn send_signal(process_id: u32, signal: Signal) {
    let pid = Pid::from_raw(process_id.try_into().expect("process ids fit"));
    let _ = kill(pid, signal);

    // Once the main thread has stopped, the others only finish their system calls.
    let sent = Instant::now();
    while signal == Signal::SIGSTOP && matches!(process_state(process_id), Some('R' | 'S' | 'D')) {
        assert!(sent.elapsed() < PATIENCE, "process {pid} does not stop");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Returns the letter with which `ps` shows the state of the main thread, or `None` if there is no such process.
pub(crate) fn process_state(process_id: u32) -> Option<char> {
    let status = std::fs::read_to_string(format!("/proc/{process_id}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("State:\t"))?.chars().next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
    use std::process::Command;

    #[test]
    fn a_child_has_stopped_when_the_call_returns() {
        for _ in 0..20 {
            let mut child = Command::new("sleep").arg("60").spawn().expect("sleep is installed");
            let pid = Pid::from_raw(child.id() as i32);
            send_signal(child.id(), Signal::SIGSTOP);
            let status = waitpid(pid, Some(WaitPidFlag::WUNTRACED | WaitPidFlag::WNOHANG));

            send_signal(child.id(), Signal::SIGKILL);
            child.wait().expect("it is our child");
            assert_eq!(status, Ok(WaitStatus::Stopped(pid, Signal::SIGSTOP)));
        }
    }
}
