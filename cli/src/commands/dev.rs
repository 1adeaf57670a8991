//! dev: runs a throw-away cluster in this process.
//!
//! Each member has a thread with a runtime of its own, as if it were a process. The directories of all
//! members are in one temporary directory, which is removed at the end.

use crate::args::{CommonArgs, DevArgs};
use crate::error::CommandError;
use crate::output::say;
use crate::stop::StopSignal;
use oarlock_base::config::{Config, LogFormat, Logging, Settings};
use oarlock_base::fatal;
use oarlock_base::net::ports;
use oarlock_base::observe::log;
use oarlock_client::Client;
use oarlock_node::shell::runtime;
use oarlock_node::storage::data_dir::DataDir;
use oarlock_server::start::RunningServer;
use slog::Logger;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Distance between the client ports of two nodes.
const PORT_DISTANCE: u16 = 10;
/// Maximum number of members. On one machine, more would show nothing new.
const NODES_MAX: u16 = 9;
/// Time for a cluster to elect its first leader.
const START_TIME: Duration = Duration::from_secs(30);
/// Time for a member to hand over and end.
const STOP_TIME: Duration = Duration::from_secs(5);

/// Runs the cluster until interrupted.
pub async fn run(_common: &CommonArgs, args: DevArgs) -> Result<ExitCode, CommandError> {
    if !(1..=NODES_MAX).contains(&args.nodes) {
        return Err(CommandError::Usage(format!("--nodes {} is not between 1 and {NODES_MAX}", args.nodes)));
    }
    let stop_signal = StopSignal::listen_without_exit()?;
    let directory = tempfile::Builder::new()
        .prefix("oarlock-dev-")
        .tempdir()
        .map_err(|error| CommandError::Local(format!("cannot make a temporary directory: {error}")))?;
    let settings = settings(&args, directory.path())?;
    let logging = Logging { level: slog::Level::Warning, format: LogFormat::Text };
    let (logger, lines) = log::start(logging);
    fatal::abort_on_panic(logger.clone(), lines);
    let endpoints: Vec<String> =
        settings.iter().filter_map(|settings| settings.listen_client_urls.clone()).collect();
    let zookeeper: Vec<String> =
        settings.iter().filter_map(|settings| settings.zookeeper_listen.clone()).collect();
    let (stop, stopped) = watch::channel(());
    let mut nodes = Vec::new();
    for settings in settings {
        nodes.push(start(settings, logger.clone(), stopped.clone())?);
    }
    drop(stopped);
    let served = serve(&mut nodes, &endpoints, &zookeeper, &stop_signal).await;
    drop(stop); // tells every member to end
    for node in nodes {
        // A member's thread that panicked has ended the process.
        let _ = tokio::task::spawn_blocking(move || node.thread.join()).await;
    }
    served.map(|()| ExitCode::SUCCESS)
}

/// A member on its thread.
struct DevMember {
    thread: std::thread::JoinHandle<()>,
    /// Completes with the reason when the member cannot start or ends by itself.
    ended: oneshot::Receiver<String>,
}

/// Prints how to reach the cluster once it works, and waits for the end.
async fn serve(
    nodes: &mut [DevMember],
    endpoints: &[String],
    zookeeper: &[String],
    stop_signal: &StopSignal,
) -> Result<(), CommandError> {
    let ended = futures::future::select_all(nodes.iter_mut().map(|node| &mut node.ended));
    let work = async {
        wait_until_ready(endpoints).await?;
        if !zookeeper.is_empty() {
            wait_for_release_level(endpoints).await?;
        }
        say!("export OARLOCK_ENDPOINTS={}", endpoints.join(","));
        eprintln!("web console: {}/console/", endpoints[0]);
        if !zookeeper.is_empty() {
            eprintln!("ZooKeeper connection string: {}", zookeeper.join(","));
        }
        if cfg!(debug_assertions) {
            eprintln!("this build is not optimized, and several times slower than a release");
        }
        eprintln!("the cluster runs until you press ctrl-c; then everything is removed");
        std::future::pending().await
    };
    tokio::select! {
        outcome = work => outcome,
        (reason, ..) = ended => Err(CommandError::Local(reason.unwrap_or_else(|_| "a node ended".into()))),
        () = stop_signal.requested() => Ok(()),
    }
}

/// Waits until every endpoint answers a linearizable read.
async fn wait_until_ready(endpoints: &[String]) -> Result<(), CommandError> {
    for endpoint in endpoints {
        let deadline = tokio::time::Instant::now() + START_TIME;
        loop {
            let builder = Client::builder().discover(false).deadline(Duration::from_secs(1));
            let asked = async { builder.connect([endpoint.clone()]).await?.get("/").await };
            match asked.await {
                Ok(_) => break,
                Err(error) if tokio::time::Instant::now() > deadline => return Err(error.into()),
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }
    Ok(())
}

/// Waits until every member has reached the release level of this program. Until then, ZooKeeper's port closes all
/// connections.
async fn wait_for_release_level(endpoints: &[String]) -> Result<(), CommandError> {
    let client = Client::builder().discover(false).connect(endpoints.to_vec()).await?;
    let deadline = tokio::time::Instant::now() + START_TIME;
    for endpoint in endpoints {
        loop {
            let status = client.status_of(endpoint, START_TIME).await?;
            if status.upgrade.is_some_and(|upgrade| upgrade.level == upgrade.program_level) {
                break;
            }
            if tokio::time::Instant::now() > deadline {
                return Err(CommandError::Local(format!("the release level of {endpoint} does not rise")));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

fn start(
    settings: Settings,
    logger: Logger,
    stopped: watch::Receiver<()>,
) -> Result<DevMember, CommandError> {
    let config = Config::from_settings(settings, DataDir::has_member)
        .map_err(|error| CommandError::Usage(error.to_string()))?;
    let (end, ended) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name(config.name.clone())
        .spawn(move || {
            if let Err(reason) = run_member(&config, &logger, stopped) {
                // The receiver is gone if another member has failed before.
                let _ = end.send(format!("node {}: {reason}", config.name));
            }
        })
        .map_err(|error| CommandError::Local(format!("cannot start a thread: {error}")))?;
    Ok(DevMember { thread, ended })
}

/// Runs a member on this thread.
fn run_member(config: &Config, logger: &Logger, mut stopped: watch::Receiver<()>) -> Result<(), String> {
    let runtime = runtime::tokio_runtime(config.arrangement).map_err(|error| error.to_string())?;
    runtime.block_on(async {
        let mut member = RunningServer::start(config, logger).await.map_err(|error| error.to_string())?;
        tokio::select! {
            ending = member.node.ended() => return Err(format!("it ended by itself: {ending:?}")),
            _ = stopped.changed() => {}
        }
        member.node.shut_down();
        // All members end at once, so there may be no member left that can take over the leadership.
        if let Ok(ending) = tokio::time::timeout(STOP_TIME, member.node.ended()).await {
            member.close(ending).await;
        }
        Ok(())
    })
}

/// Settings of each member.
fn settings(args: &DevArgs, directory: &Path) -> Result<Vec<Settings>, CommandError> {
    let count = usize::from(args.nodes);
    let client_ports = member_ports("--port", args.port, args.nodes)?;
    let zookeeper_ports = match args.zookeeper {
        Some(first) => member_ports("--zookeeper", first, args.nodes)?,
        None => Vec::new(),
    };
    if let Some(port) = zookeeper_ports.iter().find(|port| client_ports.contains(port)) {
        return Err(CommandError::Usage(format!("--port and --zookeeper both need port {port}; change one")));
    }
    let mut peer_ports = ports::free(3 * count);
    peer_ports.retain(|port| !client_ports.contains(port) && !zookeeper_ports.contains(port));
    if peer_ports.len() < count {
        return Err(no_free_ports());
    }
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let name = |node: usize| format!("n{}", node + 1);
    let members: Vec<String> =
        (0..count).map(|node| format!("{}={}", name(node), url(peer_ports[node]))).collect();
    let settings = |node: usize| Settings {
        data_dir: Some(directory.join(name(node)).display().to_string()),
        name: Some(name(node)),
        listen_client_urls: Some(url(client_ports[node])),
        listen_peer_urls: Some(url(peer_ports[node])),
        initial_cluster: Some(members.join(",")),
        initial_cluster_token: Some(format!("dev-{}", std::process::id())),
        zookeeper_listen: zookeeper_ports.get(node).map(|port| format!("127.0.0.1:{port}")),
        // ZooKeeper's clients never compact.
        auto_compaction_retention: args.zookeeper.map(|_| "1h".to_owned()),
        ..Settings::default()
    };
    Ok((0..count).map(settings).collect())
}

/// Returns a port for each member, beginning with the value of a flag; free ones if that is 0.
fn member_ports(flag: &str, first: u16, nodes: u16) -> Result<Vec<u16>, CommandError> {
    if first == 0 {
        let free = ports::free(nodes.into());
        return if free.len() < usize::from(nodes) { Err(no_free_ports()) } else { Ok(free) };
    }
    let ports: Option<Vec<u16>> = (0..nodes).map(|node| first.checked_add(node * PORT_DISTANCE)).collect();
    ports.ok_or_else(|| {
        CommandError::Usage(format!("{flag} {first} leaves no room for {nodes} nodes below 65536"))
    })
}

fn no_free_ports() -> CommandError {
    CommandError::Local("loopback has no free ports".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_follow_the_first_one_and_peers_have_their_own() {
        let args = DevArgs { nodes: 3, port: 4000, zookeeper: None };
        let settings = settings(&args, Path::new("/tmp/x")).expect("there is room");
        let clients: Vec<_> = settings.iter().filter_map(|node| node.listen_client_urls.as_deref()).collect();
        assert_eq!(clients, ["http://127.0.0.1:4000", "http://127.0.0.1:4010", "http://127.0.0.1:4020"]);
        for settings in settings {
            Config::from_settings(settings, DataDir::has_member).expect("a node can be started with it");
        }
        assert!(super::settings(&DevArgs { port: 65_530, ..args }, Path::new("/tmp/x")).is_err());
    }

    #[test]
    fn zookeepers_ports_come_with_a_retention() {
        let with = |zookeeper| settings(&DevArgs { nodes: 2, port: 4000, zookeeper }, Path::new("/tmp/x"));
        let second = |zookeeper| with(zookeeper).expect("there is room").remove(1);
        assert_eq!(second(Some(2181)).zookeeper_listen.as_deref(), Some("127.0.0.1:2191"));
        assert_eq!(second(Some(2181)).auto_compaction_retention.as_deref(), Some("1h"));
        assert_eq!((second(None).zookeeper_listen, second(None).auto_compaction_retention), (None, None));
        assert!(with(Some(3990)).is_err(), "the second member would need port 4000");
    }
}
