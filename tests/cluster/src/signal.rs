//! Signals to the processes of a test.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::time::{Duration, Instant};

const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a signal to a child, unless it has exited. After SIGSTOP, waits until the child has stopped.
///
/// The kernel gives SIGSTOP to one thread, which stops the others when it next runs. On a busy machine, they answer
/// requests until then.
pub fn send_signal(process_id: u32, signal: Signal) {
    let pid = Pid::from_raw(process_id.try_into().expect("process ids fit"));
    let _ = kill(pid, signal);

    let sent = Instant::now();
    while signal == Signal::SIGSTOP && is_running(pid) {
        assert!(sent.elapsed() < STOP_TIMEOUT, "process {pid} does not stop");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Returns whether the main thread has neither stopped nor ended. Once it has stopped, the others only finish their
/// system calls.
fn is_running(pid: Pid) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let state = status.lines().find_map(|line| line.strip_prefix("State:\t"));
    state.is_some_and(|state| state.starts_with(['R', 'S', 'D']))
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
