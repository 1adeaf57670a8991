//! A node: one server process with an address, a directory and perhaps a clock of its own.

use super::cpu_limit::CpuLimit;
use super::tls::TlsStage;
use super::{CLIENT_PORT, PEER_PORT, Plan, Site};
use nix::sys::signal::Signal;
use oarlock_faults::clock::Clock;
use oarlock_test_cluster::ServerProcess;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Number of log lines that the report of an exit quotes.
const LINES_QUOTED: usize = 5;

/// State of a node: the last one that the test has caused or noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// The process runs.
    Running,
    /// The process is paused by SIGSTOP.
    Paused,
    /// The node has no process.
    Stopped,
    /// The node is not a member any more.
    Removed,
}

/// Exit of a process that the test did not stop.
#[derive(Clone, Debug)]
pub struct Exit {
    /// Name of the node.
    pub node: String,
    /// Exit code; `None` if a signal ended the process.
    pub code: Option<i32>,
    /// The last lines of the log.
    pub last_words: String,
}

/// A server of the cluster, running or not. Dropping it kills the process.
pub struct Node {
    /// Position in the cluster.
    pub number: usize,
    /// Name of the member.
    pub name: String,
    /// Address at which the server listens.
    pub address: IpAddr,
    /// Address at which clients and other members reach the server.
    pub reached_at: IpAddr,
    /// Data directory.
    pub data: PathBuf,
    /// Position of the node's disk among those that can fail, if it has one.
    pub disk: Option<usize>,
    /// Clock that the server sees instead of the machine's, if the node has one.
    pub clock: Option<Clock>,
    /// Program of a node that is not upgraded yet. `None` means the plan's program.
    pub program: Option<PathBuf>,
    /// Further flags of this node.
    pub flags: Vec<String>,
    /// Progress of the move to TLS between members.
    pub stage: TlsStage,
    /// Names and peer URLs of the cluster, which the server needs when its data directory is empty.
    pub peers: Vec<(String, String)>,
    /// True if the node joins an existing cluster.
    pub joins: bool,
    /// State of the node.
    pub life: Life,
    process: ServerProcess,
    /// Ends before the process does, because another process may get its id.
    cpu_limit: Option<CpuLimit>,
}

impl Node {
    pub(super) fn new(
        number: usize,
        address: IpAddr,
        reached_at: IpAddr,
        data: PathBuf,
        log: PathBuf,
    ) -> Self {
        Self {
            number,
            name: format!("n{}", number + 1),
            address,
            reached_at,
            data,
            disk: None,
            clock: None,
            program: None,
            flags: Vec::new(),
            stage: TlsStage::default(),
            peers: Vec::new(),
            joins: false,
            life: Life::Stopped,
            process: ServerProcess::new(log),
            cpu_limit: None,
        }
    }

    /// Returns the URL for clients. Faults of the network affect its connections.
    pub fn endpoint(&self) -> String {
        format!("http://{}:{CLIENT_PORT}", self.reached_at)
    }

    /// Returns the URL for the operator. Faults of the network do not affect its connections.
    pub fn listens_at(&self) -> String {
        format!("http://{}:{CLIENT_PORT}", self.address)
    }

    /// Returns the address for other members.
    pub fn advertised_peer(&self) -> SocketAddr {
        SocketAddr::new(self.reached_at, PEER_PORT)
    }

    /// Returns the process id while there is a process.
    pub fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    pub(super) fn start(&mut self, plan: &Plan, site: &dyn Site) -> io::Result<()> {
        std::fs::create_dir_all(&self.data)?;
        let mut command = plan.kind.command(self, plan)?;
        if let Some(clock) = &self.clock {
            clock.give(&mut command);
        }
        self.process.start(command, |command| site.spawn(self.number, command))?;
        self.life = Life::Running;
        Ok(())
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&mut self) {
        self.cpu_limit = None;
        if let Some(process) = self.process.kill() {
            Clock::forget(process);
        }
        if self.life != Life::Removed {
            self.life = Life::Stopped;
        }
    }

    /// Sends SIGTERM, and SIGKILL after `timeout`. Returns whether SIGTERM was enough.
    pub async fn stop(&mut self, timeout: Duration) -> bool {
        self.cpu_limit = None;
        self.process.signal(Signal::SIGTERM);
        let has_ended = self.pid().is_none() || self.process.wait(timeout).await.is_some();
        self.kill();
        has_ended
    }

    /// Pauses the process by SIGSTOP until [`resume`](Self::resume).
    pub fn pause(&mut self) {
        self.cpu_limit = None;
        self.process.signal(Signal::SIGSTOP);
        self.life = Life::Paused;
    }

    /// Returns whether the operating system reports the process as stopped by a signal.
    pub fn is_paused(&self) -> bool {
        self.process.is_paused()
    }

    /// Returns whether the process gets its time from the node's own clock.
    pub fn reads_its_clock(&self) -> bool {
        self.clock.as_ref().zip(self.pid()).is_some_and(|(clock, process)| clock.is_read_by(process))
    }

    /// Resumes the process by SIGCONT.
    pub fn resume(&mut self) {
        self.process.signal(Signal::SIGCONT);
        if self.life == Life::Paused {
            self.life = Life::Running;
        }
    }

    /// Stops the process for 90 of each 100 ms, until [`end_cpu_limit`](Self::end_cpu_limit) or until it is paused or
    /// ended.
    ///
    /// # Errors
    /// If the node does not run, or no thread can be started.
    pub fn limit_cpu(&mut self) -> io::Result<()> {
        let running = self.pid().filter(|_| self.life == Life::Running);
        let pid = running.ok_or_else(|| io::Error::other(format!("{} does not run", self.name)))?;
        self.cpu_limit = Some(CpuLimit::start(pid)?);
        Ok(())
    }

    /// Lets the process run all the time again.
    pub fn end_cpu_limit(&mut self) {
        self.cpu_limit = None;
    }

    /// Returns how the process has ended, if the test did not end it. Returns each exit only once.
    pub fn take_exit(&mut self) -> Option<Exit> {
        let code = self.process.exit_status()?.code();
        self.kill();
        Some(Exit { node: self.name.clone(), code, last_words: self.process.last_lines(LINES_QUOTED) })
    }

    /// Returns the path of the log. All starts of the node write to the same file.
    pub fn log_path(&self) -> &Path {
        self.process.log_path()
    }

    /// Returns the last `count` lines of the log.
    pub fn last_lines(&self, count: usize) -> String {
        self.process.last_lines(count)
    }

    /// Returns whether the log contains this text.
    pub fn has_logged(&self, words: &str) -> bool {
        self.process.log().contains(words)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
