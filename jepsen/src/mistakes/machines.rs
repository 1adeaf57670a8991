//! The servers' addresses, settings and directories, and the operator's command line.
//!
//! A *server* is a member or the staging copy of one. Each member has three hosts in the network: its first one, that of
//! its copy, and one to move to.

use super::script::{MEMBERS_MAX, member_name};
use super::supervisor::{UnitCommand, UnitSupervisor};
use super::violation::{StepResult, ViolationKind};
use crate::cluster::{CLIENT_PORT, PEER_PORT, Programs};
use oarlock_client::{Client, Tls};
use oarlock_faults::disk::damage::take_copy;
use oarlock_faults::host;
use oarlock_faults::net::{FaultyNetwork, LinkEndpoint};
use serde_json::{Value, json};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub(super) const HOSTS: usize = 3 * MEMBERS_MAX;
/// Numbers of the staging servers, and of their hosts.
pub(super) const STAGING: Range<usize> = MEMBERS_MAX..2 * MEMBERS_MAX;
/// Deadline of one call of a client.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for the threads of a paused process to finish their system calls.
const FREEZE_TIME: Duration = Duration::from_millis(50);

/// Settings for the next start of a server.
#[derive(Default)]
pub(super) struct ServerSettings {
    host: usize,
    /// Flags with which the server founds or joins a cluster.
    pub(super) first_start: Vec<String>,
    pub(super) has_force_flag: bool,
    /// Flags that accompany the force flag in an intended recovery.
    pub(super) recovery: Vec<String>,
    pub(super) is_old: bool,
    /// Servers whose hosts are named in `--admit-peer`.
    pub(super) admitted: Vec<usize>,
}

/// Servers of a sequence. Dropping this value ends them, and removes their data.
pub(super) struct Machines {
    // Fields are dropped in this order: the servers end before their network and their directory.
    pub(super) supervisor: Arc<UnitSupervisor>,
    pub(super) settings: Vec<ServerSettings>,
    /// False if the tested programs are of release 0.4, which has no flags for pauses and lineages.
    pub(super) has_recovery_flags: bool,
    network: Arc<FaultyNetwork>,
    programs: Programs,
    has_tls: bool,
    logs: PathBuf,
    directory: TempDir,
}

impl Machines {
    pub(super) fn new(
        network: Arc<FaultyNetwork>,
        programs: Programs,
        has_tls: bool,
        logs: &Path,
    ) -> io::Result<Self> {
        let help = host::command(&programs.oarlockd).arg("--help").output()?;
        let machines = Self {
            has_recovery_flags: String::from_utf8_lossy(&help.stdout).contains("--recover-pause"),
            supervisor: UnitSupervisor::spawn(network.clone()),
            settings: (0..STAGING.end)
                .map(|host| ServerSettings { host, ..ServerSettings::default() })
                .collect(),
            network,
            programs,
            has_tls,
            logs: logs.to_owned(),
            directory: tempfile::Builder::new().prefix("oarlock-mistakes-").tempdir()?,
        };
        if has_tls {
            machines.make_certificates().map_err(io::Error::other)?;
        }
        Ok(machines)
    }

    /// Makes a certificate for each member. It names all three hosts, so that TLS alone keeps no copy out.
    fn make_certificates(&self) -> Result<String, String> {
        let mut command = "certs make certs --user root".to_owned();
        for member in 0..MEMBERS_MAX {
            let hosts =
                (member..HOSTS).step_by(MEMBERS_MAX).map(|host| self.network.reached_at(host).to_string());
            command += &format!(" --member {}={}", member_name(member), Vec::from_iter(hosts).join(","));
        }
        self.oarlock(&[], &command)
    }

    /// Returns the path of a file in the directory in which the operator's commands run.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn data(&self, server: usize) -> PathBuf {
        self.file(&server_name(server))
    }

    fn scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    fn url(&self, server: usize, port: u16) -> String {
        format!("{}://{}:{port}", self.scheme(), self.network.reached_at(self.settings[server].host))
    }

    pub(super) fn peer_url(&self, server: usize) -> String {
        self.url(server, PEER_PORT)
    }

    pub(super) fn endpoints(&self, servers: &[usize]) -> Vec<String> {
        servers.iter().map(|&server| self.url(server, CLIENT_PORT)).collect()
    }

    pub(super) fn initial_cluster_flag(&self, servers: &[usize]) -> String {
        let entries = servers
            .iter()
            .map(|&server| format!("{}={}", member_name(server % MEMBERS_MAX), self.peer_url(server)));
        format!("--initial-cluster={}", Vec::from_iter(entries).join(","))
    }

    /// Gives a member its other address, also in the settings of the other members.
    pub(super) fn change_address(&mut self, member: usize) {
        let before = self.peer_url(member);
        let host = &mut self.settings[member].host;
        *host = if *host == member { STAGING.end + member } else { member };

        let after = self.peer_url(member);
        for flag in self.settings.iter_mut().flat_map(|settings| &mut settings.first_start) {
            *flag = flag.replace(&before, &after);
        }
    }

    pub(super) fn start(&self, server: usize) -> io::Result<()> {
        let settings = &self.settings[server];
        let name = member_name(server % MEMBERS_MAX);
        let listen =
            format!("{}://{}", self.scheme(), self.network.address(LinkEndpoint::Node(settings.host)));
        let mut flags = vec![
            format!("--name={name}"),
            format!("--data-dir={}", self.data(server).display()),
            format!("--listen-client-urls={listen}:{CLIENT_PORT}"),
            format!("--listen-peer-urls={listen}:{PEER_PORT}"),
            format!("--advertise-client-urls={}", self.url(server, CLIENT_PORT)),
            format!("--initial-advertise-peer-urls={}", self.peer_url(server)),
            format!("--force-new-cluster={}", settings.has_force_flag),
            "--wait-for-all-members=true".to_owned(),
            "--log-segment-bytes=1MiB".to_owned(),
            "--runtime=compact".to_owned(),
        ];
        flags.extend_from_slice(&settings.first_start);
        flags.extend_from_slice(&settings.recovery);
        if !settings.admitted.is_empty() {
            let host = |&other: &usize| self.network.reached_at(self.settings[other].host).to_string();
            flags.push(format!(
                "--admit-peer={}",
                Vec::from_iter(settings.admitted.iter().map(host)).join(",")
            ));
        }

        if self.has_tls {
            let certs = self.file("certs").display().to_string();
            for prefix in ["--", "--peer-"] {
                flags.push(format!("{prefix}cert-file={certs}/member-{name}.crt"));
                flags.push(format!("{prefix}key-file={certs}/member-{name}.key"));
                flags.push(format!("{prefix}trusted-ca-file={certs}/ca.crt"));
                flags.push(format!("{prefix}client-cert-auth=true"));
            }
        }

        let program = match &self.programs.old_oarlockd {
            Some(old) if settings.is_old => old.clone(),
            _ => self.programs.oarlockd.clone(),
        };
        let log = self.logs.join(server_name(server) + ".log");
        self.supervisor.start(server, UnitCommand { host: settings.host, program, flags }, log)
    }

    pub(super) fn start_all(&self, servers: &[usize]) -> io::Result<()> {
        servers.iter().try_for_each(|&server| self.start(server))
    }

    pub(super) fn kill_all(&self, servers: impl IntoIterator<Item = usize>) {
        servers.into_iter().for_each(|server| self.supervisor.kill(server));
    }

    pub(super) async fn restart(&self, server: usize) -> io::Result<()> {
        self.supervisor.stop(server).await;
        self.start(server)
    }

    /// Copies the directories of running members at one moment, like snapshots of their volumes.
    pub(super) fn copy_directories(
        &self,
        members: &[usize],
        target: impl Fn(usize) -> PathBuf,
    ) -> io::Result<()> {
        members.iter().for_each(|&member| self.supervisor.pause(member));
        std::thread::sleep(FREEZE_TIME);
        let copied = members.iter().try_for_each(|&member| {
            remove_directory(&target(member))?;
            take_copy(&self.data(member), &target(member)).map(drop)
        });
        members.iter().for_each(|&member| self.supervisor.resume(member));
        copied
    }

    /// Cuts each group of servers off from all other servers, and mends all other links.
    pub(super) fn partition(&self, groups: &[&[usize]]) {
        let group_of = |host| {
            groups.iter().position(|group| group.iter().any(|&server| self.settings[server].host == host))
        };
        for from in 0..HOSTS {
            for to in 0..HOSTS {
                let is_cut = group_of(from) != group_of(to);
                self.network
                    .links()
                    .update(LinkEndpoint::Node(from), LinkEndpoint::Node(to), |link| link.cut = is_cut);
            }
        }
    }

    /// Returns a new client that uses only these servers.
    pub(super) fn client(&self, servers: &[usize]) -> StepResult<Client> {
        let mut builder = Client::builder().discover(false).deadline(CALL_TIMEOUT);
        if self.has_tls {
            let tls = Tls::new().authorities(self.file("certs/ca.crt"));
            builder = builder
                .tls(tls.certificate(self.file("certs/user-root.crt"), self.file("certs/user-root.key")));
        }
        builder
            .connect_lazy(self.endpoints(servers))
            .map_err(|error| ViolationKind::TestBroken.because(error.to_string()))
    }

    /// Returns the fields with which a driver logs in.
    pub(super) fn driver_login(&self) -> Value {
        if !self.has_tls {
            return json!({});
        }
        let file = |name: &str| self.file("certs").join(name);
        json!({ "cacert": file("ca.crt"), "cert": file("user-root.crt"), "cert_key": file("user-root.key") })
    }

    /// Opens a log beside those of the servers, for appending.
    pub(super) fn open_log(&self, name: &str) -> io::Result<File> {
        File::options().create(true).append(true).open(self.logs.join(format!("{name}.log")))
    }

    /// Runs `oarlock` with these servers as endpoints. Spaces separate the arguments.
    pub(super) fn oarlock_output(&self, servers: &[usize], arguments: &str) -> Result<Output, String> {
        let mut command = host::command(&self.programs.oarlock);
        if !servers.is_empty() {
            command.args(["--endpoints", &self.endpoints(servers).join(","), "--timeout=15s"]);
            if self.has_tls {
                command.args([
                    "--cacert=certs/ca.crt",
                    "--cert=certs/user-root.crt",
                    "--key=certs/user-root.key",
                ]);
            }
        }
        command.args(arguments.split_whitespace()).current_dir(self.directory.path()).stdin(Stdio::null());
        command.output().map_err(|error| format!("cannot run oarlock: {error}"))
    }

    /// Runs `oarlock`, and returns its output if it succeeds.
    pub(super) fn oarlock(&self, servers: &[usize], arguments: &str) -> Result<String, String> {
        let output = self.oarlock_output(servers, arguments)?;
        if output.status.success() {
            println!("    oarlock {arguments}");
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let error = format!("oarlock {arguments}: {}", String::from_utf8_lossy(&output.stderr).trim());
        println!("    {error}");
        Err(error)
    }
}

/// Returns the name of a server's directory and log.
pub(super) fn server_name(server: usize) -> String {
    let prefix = if STAGING.contains(&server) { "staging-" } else { "" };
    format!("{prefix}{}", member_name(server % MEMBERS_MAX))
}

pub(super) fn remove_directory(path: &Path) -> io::Result<()> {
    if path.exists() { std::fs::remove_dir_all(path) } else { Ok(()) }
}

/// Moves a directory, and removes what was at the target.
pub(super) fn move_directory(from: &Path, to: &Path) -> io::Result<()> {
    remove_directory(to)?;
    std::fs::rename(from, to)
}
