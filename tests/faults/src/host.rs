//! Host of a node: a thread that starts the node's processes.
//!
//! Linux gives each thread its own network namespace, and a process inherits the namespace of the thread that started
//! it. So the host's thread starts all processes of its node, which puts them into the node's network.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;

/// Number of actions that may wait for the thread. It is low because each caller waits for its action.
const QUEUE_LENGTH: usize = 16;
/// Number of processes of one node that are remembered.
const PROCESSES_MAX: usize = 8;

type Deed = Box<dyn FnOnce() + Send>;

/// A thread that starts processes. Dropping it ends the thread, and all processes that were started from a [`command`].
#[derive(Debug)]
pub struct Host {
    name: String,
    deeds: Option<SyncSender<Deed>>,
    thread: Option<JoinHandle<()>>,
    /// Ids of the latest processes. Earlier ones have ended, because a node has few processes at a time.
    processes: Mutex<VecDeque<u32>>,
}

impl Host {
    /// Starts a host in the namespaces of the calling thread.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn new(name: &str) -> io::Result<Self> {
        let (deeds, queue) = sync_channel::<Deed>(QUEUE_LENGTH);
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            while let Ok(deed) = queue.recv() {
                deed();
            }
        })?;
        Ok(Self {
            name: name.to_owned(),
            deeds: Some(deeds),
            thread: Some(thread),
            processes: Mutex::default(),
        })
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs `action` on the host's thread, and waits for it.
    ///
    /// # Errors
    /// If the thread has died of a panic, in this action or an earlier one.
    pub fn run<R: Send + 'static>(&self, deed: impl FnOnce() -> R + Send + 'static) -> io::Result<R> {
        let died = || io::Error::other(format!("the thread of host {} has died of a panic", self.name));
        let (answer, answered) = sync_channel(1);
        let deed = Box::new(move || {
            // The receiver below waits for this.
            let _ = answer.send(deed());
        });
        let deeds = self.deeds.as_ref().ok_or_else(died)?;
        deeds.send(deed).map_err(|_| died())?;
        answered.recv().map_err(|_| died())
    }

    /// Starts a process on this host.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn spawn(&self, mut command: Command) -> io::Result<Child> {
        // Hold the lock until the new process is recorded, because it may already have opened a connection for which
        // the process is looked up.
        let mut processes = self.processes.lock().unwrap_or_else(PoisonError::into_inner);
        let child = self.run(move || command.spawn())??;
        processes.push_front(child.id());
        processes.truncate(PROCESSES_MAX);
        Ok(child)
    }

    /// Returns the ids of the latest processes. Some of them may have ended.
    pub(crate) fn processes(&self) -> Vec<u32> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner).iter().copied().collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.deeds = None;
        if let Some(thread) = self.thread.take() {
            // The panic was reported to the caller of the action.
            let _ = thread.join();
        }
    }
}

/// Returns a command for [`Host::spawn`] whose process is killed when the host is dropped or the test program ends in
/// any way. The process has a group of its own, so that Ctrl+C at the terminal only reaches the test program.
///
/// `setpriv` requests this from the kernel and then executes the program, so the process id stays the same.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program).process_group(0);
    command
}

/// Checks whether processes can be killed together with the test program.
///
/// # Errors
/// A sentence that says what is missing, and what to do.
pub fn probe() -> Result<(), String> {
    let tried = Command::new("setpriv").args(["--pdeathsig", "KILL", "true"]).output();
    match tried {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!(
            "setpriv cannot tie servers to this program ({}), so they would outlive it: install \
             util-linux 2.33 or later",
            String::from_utf8_lossy(&output.stderr).trim()
        )),
        Err(error) => Err(format!(
            "setpriv is missing ({error}), so servers would outlive this program: install util-linux"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_wait::eventually_blocking;
    use std::process::Stdio;

    fn sleeper() -> Command {
        let mut command = command("sleep");
        command.arg("600").stdin(Stdio::null());
        command
    }

    #[test]
    fn a_process_ends_with_its_host() {
        probe().expect("this machine has util-linux");
        let host = Host::new("h").unwrap();
        let mut child = host.spawn(sleeper()).unwrap();
        // The process is tied to the host once setpriv has become the program.
        let comm = format!("/proc/{}/comm", child.id());
        eventually_blocking("setpriv becomes the program", || {
            std::fs::read_to_string(&comm).unwrap().trim() == "sleep"
        });
        assert!(child.try_wait().unwrap().is_none());
        drop(host);
        let status = child.wait().unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(9));
    }

    #[test]
    fn a_panic_is_told() {
        let host = Host::new("h").unwrap();
        assert_eq!(host.run(|| 7).unwrap(), 7);
        assert!(host.run(|| panic!("on purpose")).is_err());
        assert!(host.run(|| 7).is_err());
    }

    #[test]
    fn a_program_that_is_not_there_is_an_error_of_its_own() {
        let host = Host::new("h").unwrap();
        assert!(host.spawn(Command::new("/nonexistent/program")).is_err());
    }
}
