//! Runs servers like the packaged systemd unit, and records their exits.

use nix::sys::signal::Signal;
use oarlock_faults::host;
use oarlock_faults::net::FaultyNetwork;
use oarlock_test_cluster::ServerProcess;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// `RestartSec` of the unit.
const RESTART_AFTER: Duration = Duration::from_secs(2);
/// Success, and `RestartPreventExitStatus` of the unit.
const FINAL_EXIT_CODES: [i32; 4] = [0, 2, 3, 4];
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of warnings and errors that the record of an exit quotes.
const LINES_QUOTED: usize = 4;

/// Command line of a server, and its host in the network.
pub(super) struct UnitCommand {
    pub(super) host: usize,
    pub(super) program: PathBuf,
    pub(super) flags: Vec<String>,
}

struct SupervisedUnit {
    command: UnitCommand,
    process: ServerProcess,
    restart_at: Option<Instant>,
    last_exit: Option<String>,
}

impl SupervisedUnit {
    fn start(&mut self, network: &FaultyNetwork) -> io::Result<()> {
        let mut command = host::command(&self.command.program);
        command.args(&self.command.flags);
        self.process.start(command, |command| network.host(self.command.host).spawn(command))
    }

    fn poll(&mut self, network: &FaultyNetwork) {
        if let Some(status) = self.process.exit_status() {
            self.process.kill();
            let log = self.process.log_since_start();
            let problems = Vec::from_iter(log.lines().filter(|line| !line.contains(" INFO ")));
            let quoted = &problems[problems.len().saturating_sub(LINES_QUOTED)..];
            self.last_exit = Some(format!("{status}\n{}", quoted.join("\n")));

            if !status.code().is_some_and(|code| FINAL_EXIT_CODES.contains(&code)) {
                self.restart_at = Some(Instant::now() + RESTART_AFTER);
            }
        }

        if self.restart_at.take_if(|due| *due <= Instant::now()).is_some()
            && let Err(error) = self.start(network)
        {
            self.last_exit = Some(format!("cannot be restarted: {error}"));
        }
    }
}

/// The started servers, by their numbers. Dropping it kills them.
pub(super) struct UnitSupervisor {
    units: Mutex<BTreeMap<usize, SupervisedUnit>>,
    network: Arc<FaultyNetwork>,
}

impl UnitSupervisor {
    pub(super) fn spawn(network: Arc<FaultyNetwork>) -> Arc<Self> {
        let supervisor = Arc::new(Self { units: Mutex::default(), network });
        let weak = Arc::downgrade(&supervisor);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let Some(supervisor) = weak.upgrade() else { return };
                supervisor.units().values_mut().for_each(|unit| unit.poll(&supervisor.network));
            }
        });
        supervisor
    }

    fn units(&self) -> MutexGuard<'_, BTreeMap<usize, SupervisedUnit>> {
        self.units.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a server. Kills its earlier process first.
    pub(super) fn start(&self, server: usize, command: UnitCommand, log: PathBuf) -> io::Result<()> {
        self.kill(server);
        let mut unit =
            SupervisedUnit { command, process: ServerProcess::new(log), restart_at: None, last_exit: None };
        unit.start(&self.network)?;
        self.units().insert(server, unit);
        Ok(())
    }

    pub(super) fn kill(&self, server: usize) {
        self.units().remove(&server);
    }

    pub(super) async fn stop(&self, server: usize) {
        let Some(mut unit) = self.units().remove(&server) else { return };
        unit.process.stop(STOP_TIMEOUT).await;
    }

    pub(super) fn pause(&self, server: usize) {
        if let Some(unit) = self.units().get(&server) {
            unit.process.pause();
        }
    }

    pub(super) fn resume(&self, server: usize) {
        if let Some(unit) = self.units().get(&server) {
            unit.process.signal(Signal::SIGCONT);
        }
    }

    /// Returns the status and the last lines of the latest exit since the operator has started the server.
    pub(super) fn last_exit(&self, server: usize) -> Option<String> {
        self.units().get(&server)?.last_exit.clone()
    }

    pub(super) fn log_since_start(&self, server: usize) -> String {
        self.units().get(&server).map(|unit| unit.process.log_since_start()).unwrap_or_default()
    }
}
