//! Runs the replicas that the agent's file describes. The agent keeps journal, state and replies, and asks a
//! program on this machine for the next step.

use crate::commands::agent_file::ReplicaOf;
use crate::error::CommandError;
use crate::output::{self, say};
use oarlock_client::{Client, Error};
use serde_json::json;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Pause before a replica starts again after an error or the loss of its session.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// Time for closing a session. If the cluster takes longer, the session expires by itself.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a replica until it is told to stop, its session is lost, or it cannot go on.
async fn run_once(
    replica: &ReplicaOf,
    client: &Client,
    timeout: Duration,
    reporter: &ReplicaReporter,
    stopped: &mut watch::Receiver<bool>,
) -> Result<(), Error> {
    let begins = async {
        let session = client.session().timeout(timeout).open().await?;
        let service = replica.service(&session).map_err(|message| Error::Invalid { message })?;
        let reporter = reporter.clone();
        let running = service.on_report(move |what| reporter.print(what)).start().await?;
        Ok::<_, Error>((session, running))
    };
    let (session, mut running) = tokio::select! {
        begun = begins => begun?,
        // Without the cluster this could take long, and there is nothing to hand over.
        () = stop_requested(stopped) => return Ok(()),
    };
    let (name, scheme, program) = (&replica.name, replica.scheme(), &replica.program);
    eprintln!("{name} listens on {scheme}://{}, and asks {program}", running.address());
    tokio::select! {
        ended = running.ended() => ended,
        () = stop_requested(stopped) => {
            let stopped = running.stop().await;
            // The next owner continues what is left, as after a crash.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, session.close()).await;
            stopped
        }
    }
}

/// Runs a replica, with restarts, until it is told to stop. Fails if the replica has stopped with a final error.
async fn run(
    replica: ReplicaOf,
    client: Client,
    timeout: Duration,
    is_json: bool,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), CommandError> {
    let reporter = ReplicaReporter { name: replica.name.clone(), is_json };
    while !*stopped.borrow() {
        match run_once(&replica, &client, timeout, &reporter, &mut stopped).await {
            Ok(()) => {}
            Err(Error::Invalid { message }) => {
                reporter.print(&format!("it has stopped: {message}"));
                return Err(CommandError::Local(format!(
                    "the replica {} has stopped: {message}",
                    replica.name
                )));
            }
            Err(error) if *stopped.borrow() => reporter.print(&format!("it has stopped: {error}")),
            Err(error) => reporter.print(&format!("it starts again: {error}")),
        }
        // The pause must not hold up the agent when it stops.
        let _ = tokio::time::timeout(RESTART_PAUSE, stop_requested(&mut stopped)).await;
    }
    Ok(())
}

/// Completes when the agent is told to stop, or is gone.
async fn stop_requested(stopped: &mut watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Prints reports about a replica.
#[derive(Clone)]
struct ReplicaReporter {
    name: String,
    is_json: bool,
}

impl ReplicaReporter {
    fn print(&self, what: &str) {
        if self.is_json {
            output::print_json(&json!({ "replica": self.name, "report": what }));
        } else {
            say!("{}: {what}", self.name);
        }
    }
}

/// Replicas that run, or wait for the cluster.
pub(super) struct Replicas {
    stop: watch::Sender<bool>,
    running: JoinSet<Result<(), CommandError>>,
}

impl Replicas {
    /// Starts the replicas of the file. They begin once the cluster can be reached. If this process dies,
    /// others take over after `timeout`.
    pub(super) fn start(client: &Client, replicas: &[ReplicaOf], timeout: Duration, is_json: bool) -> Self {
        let (stop, stopped) = watch::channel(false);
        let start = |of: &ReplicaOf| run(of.clone(), client.clone(), timeout, is_json, stopped.clone());
        Self { stop, running: replicas.iter().map(start).collect() }
    }

    /// Completes when a replica has stopped for good, with the reason. The agent must then end, because its supervisor
    /// would not notice otherwise that the service has lost a replica.
    pub(super) async fn failure(&mut self) -> CommandError {
        loop {
            match self.running.join_next().await {
                Some(Ok(Ok(()))) => {}
                Some(Ok(Err(error))) => return error,
                Some(Err(panic)) => return CommandError::Local(format!("a replica has stopped: {panic}")),
                None => return std::future::pending().await,
            }
        }
    }

    /// Stops all replicas, after they have handed over their work.
    pub(super) async fn stop(mut self) {
        self.stop.send_replace(true);
        while self.running.join_next().await.is_some() {}
    }
}
