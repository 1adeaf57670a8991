//! Runs a server from its start to its end, and reacts to signals.

use crate::start::RunningServer;
use crate::systemd;
use futures::FutureExt;
use oarlock_base::config::Config;
use oarlock_doors::diagnosis::note_graceful_shutdown;
use oarlock_node::shell::lifecycle::MemberStartError;
use oarlock_node::shell::runtime::{ExitReason, tokio_runtime};
use oarlock_node::storage::data_dir::{DataDir, MEMBER};
use slog::{Logger, info, warn};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Pause between two attempts to start on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

/// Runs a server until it ends: by SIGTERM or SIGINT, or because its member was removed or is damaged. A second signal
/// ends it at once.
///
/// # Errors
/// The server cannot start.
pub fn run(config: &Config, logger: &Logger) -> Result<ExitReason, MemberStartError> {
    let system = |what| move |source| MemberStartError::System { what, source };
    let runtime = tokio_runtime(config.arrangement).map_err(system("cannot start the runtime"))?;
    let ending = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(system("cannot wait for SIGTERM"))?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(system("cannot wait for SIGINT"))?;
        // `systemctl reload` sends SIGHUP. Without a handler it ends the process, also one that has nothing to reload.
        let _reload = signal(SignalKind::hangup()).map_err(system("cannot wait for SIGHUP"))?;
        // Scripts that rotate logs send these to other servers. They would end a member without a line in its log.
        let _first_user = signal(SignalKind::user_defined1()).map_err(system("cannot wait for SIGUSR1"))?;
        let _second_user = signal(SignalKind::user_defined2()).map_err(system("cannot wait for SIGUSR2"))?;

        let mut member = tokio::select! {
            started = start(config, logger) => started?,
            // A member that joins may wait long for its cluster.
            () = either(&mut terminate, &mut interrupt) => return Ok(ExitReason::Stopped),
        };
        member.node.tasks().spawn(systemd::notify_when_ready(member.node.handle().clone(), logger.clone()));
        tokio::select! {
            ending = serve(&mut member, logger) => {
                member.node.note_repair(logger);
                let ending = member.close(ending).await;
                let is_asked_to_stop = either(&mut terminate, &mut interrupt).now_or_never().is_some();
                return Ok(if is_asked_to_stop { without_restart(ending) } else { ending });
            }
            () = either(&mut terminate, &mut interrupt) => {}
        }

        info!(logger, "asked to stop; clients are told to go elsewhere, then leadership is handed over");
        systemd::notify(systemd::ServiceState::Stopping, logger);
        tokio::select! {
            ending = member.stop() => Ok(without_restart(member.close(ending).await)),
            () = either(&mut terminate, &mut interrupt) => {
                warn!(logger, "asked again; stopping at once");
                Ok(ExitReason::Stopped)
            }
        }
    });

    if ending.is_ok() {
        note_graceful_shutdown(&config.data_dir.join(MEMBER));
    }
    ending
}

/// Starts the server. An existing member waits for space if its disk is full.
async fn start(config: &Config, logger: &Logger) -> Result<RunningServer, MemberStartError> {
    let mut is_logged = false;
    loop {
        match RunningServer::start(config, logger).await {
            Err(MemberStartError::Storage(error))
                if error.is_full() && DataDir::has_member(&config.data_dir) =>
            {
                if !std::mem::replace(&mut is_logged, true) {
                    warn!(logger, "the disk is full, and the start waits for space"; "error" => %error);
                }
            }
            started => return started,
        }
        tokio::time::sleep(FULL_DISK_PAUSE).await;
    }
}

/// Waits until the member has ended by itself. For a repair of its tables, it stops as gracefully as at SIGTERM.
async fn serve(member: &mut RunningServer, logger: &Logger) -> ExitReason {
    let alarm = member.node.damage_alarm();
    tokio::select! {
        ending = member.node.ended() => return ending,
        () = alarm.restart_demanded() => {}
    }
    warn!(logger, "stopping to replace damaged tables");
    match member.stop().await {
        ExitReason::Stopped => ExitReason::Diverged,
        other => other,
    }
}

/// Turns a restart into a stop, for a member that was asked to stop. Its next start does what the restart was for.
fn without_restart(ending: ExitReason) -> ExitReason {
    match ending {
        ExitReason::Diverged | ExitReason::SiteOrder | ExitReason::Halted => ExitReason::Stopped,
        ExitReason::Stopped | ExitReason::Removed | ExitReason::Untrusted => ending,
    }
}

async fn either(one: &mut Signal, other: &mut Signal) {
    tokio::select! {
        _ = one.recv() => {}
        _ = other.recv() => {}
    }
}
