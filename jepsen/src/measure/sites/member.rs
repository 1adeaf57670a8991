//! A member of a site: its process, its addresses and its data directory.

use crate::cluster::counter_at;
use crate::measure::cannot;
use crate::run::RunError;
use oarlock_faults::host::{self, Host};
use oarlock_proto::v1::{self, maintenance_client::MaintenanceClient, sites_client::SitesClient};
use oarlock_test_cluster::ServerProcess;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// Time for a member to answer.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// Distance between the ports of two members of a site, which share an address.
const PORT_STEP: u16 = 10;

/// A member, running or not. Dropping it kills the process.
pub(super) struct SiteMember {
    pub(super) name: String,
    pub(super) data: PathBuf,
    pub(super) process: ServerProcess,
    /// Flags with which the member founds or joins the cluster, and those of the measurement.
    pub(super) flags: Vec<String>,
    address: SocketAddr,
    /// Connection from the measurement. It is neither delayed nor cut.
    channel: Channel,
}

impl SiteMember {
    /// Creates the member with this number, counted from 0, of a site whose first member serves clients at `first`.
    pub(super) fn new(site: &str, first: SocketAddr, number: u16, data: &Path, logs: &Path) -> Self {
        let name = format!("{site}{}", number + 1);
        let address = SocketAddr::new(first.ip(), first.port() + PORT_STEP * number);
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).expect("an address makes a valid URL");
        Self {
            data: data.join(&name),
            process: ServerProcess::new(logs.join(format!("{name}.log"))),
            flags: Vec::new(),
            address,
            channel: endpoint.connect_timeout(ANSWER_TIME).timeout(ANSWER_TIME).connect_lazy(),
            name,
        }
    }

    pub(super) fn client_url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn peer_url(&self) -> String {
        format!("http://{}:{}", self.address.ip(), self.address.port() + 1)
    }

    pub(super) fn start(&mut self, program: &Path, host: &Host) -> Result<(), RunError> {
        let mut command = host::command(program);
        command.args(["--name", &self.name, "--data-dir"]).arg(&self.data).args(&self.flags);
        for flag in ["--listen-client-urls", "--advertise-client-urls"] {
            command.arg(flag).arg(self.client_url());
        }
        for flag in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
            command.arg(flag).arg(self.peer_url());
        }
        self.process.start(command, |command| host.spawn(command)).map_err(cannot("start a member"))
    }

    pub(super) fn sites_client(&self) -> SitesClient<Channel> {
        SitesClient::new(self.channel.clone())
    }

    /// Returns the sites as this member sees them.
    pub(super) async fn site_status(&self) -> Result<v1::SiteStatusResponse, String> {
        self.answer(self.sites_client().status(v1::SiteStatusRequest {}).await)
    }

    pub(super) async fn status(&self) -> Result<v1::StatusResponse, String> {
        self.answer(MaintenanceClient::new(self.channel.clone()).status(v1::StatusRequest {}).await)
    }

    fn answer<T>(&self, response: Result<tonic::Response<T>, tonic::Status>) -> Result<T, String> {
        response
            .map(tonic::Response::into_inner)
            .map_err(|status| format!("{}: {}", self.name, status.message()))
    }

    pub(super) async fn snapshots_received(&self) -> Result<u64, RunError> {
        let count = counter_at(self.address, "oarlock_snapshots_received_total").await;
        count.ok_or_else(|| RunError(format!("{} returns no metrics", self.name)))
    }

    /// Returns the directories in which the member keeps its data of earlier timelines.
    pub(super) fn former_data(&self) -> Result<Vec<PathBuf>, RunError> {
        let entries = std::fs::read_dir(&self.data).map_err(cannot("read a data directory"))?.flatten();
        let former = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("member-of-"));
        Ok(former.map(|entry| entry.path()).collect())
    }
}
