//! Two sites of three members, and the commands of their operators.
//!
//! Each site is one network namespace with its members, clients and operator. So the software switch, which costs
//! processor time, carries only the packets between the sites, and those of the measurement's own questions.

use super::member::SiteMember;
use super::{SiteMeasurements, time_flag};
use crate::cluster::CLIENT_PORT;
use crate::measure::cannot;
use crate::measure::load::{Mix, OpenLoopLoad};
use crate::measure::testbed::{MEMBERS, READY};
use crate::run::RunError;
use nix::sys::signal::Signal;
use oarlock_client::Client;
use oarlock_faults::host;
use oarlock_faults::net::{FaultyNetwork, Layout, LinkEndpoint, PrivateNamespaces};
use oarlock_proto::v1;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle, Runtime};

/// Names of the sites. Everywhere else, a site is its position in this list.
pub(super) const SITE_NAMES: [&str; 2] = ["a", "b"];
/// First port of a second cluster in the same network.
const OTHER_CLUSTER_PORT: u16 = CLIENT_PORT + 1000;
/// Time after which a site counts as unable to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(900);
/// Time after which a site counts as unable to return.
const RETURN_MAX: Duration = Duration::from_secs(180);
/// Time for members to begin their restart after an order.
const RESTART_TIME: Duration = Duration::from_millis(500);
/// Lag in milliseconds, besides the link's round trip, up to which a site counts as caught up.
const CAUGHT_UP_LAG_MS: u128 = 400;
/// Pause between two attempts of [`SiteTestbed::retry`].
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Output of `oarlock site failover`.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct FailoverSummary {
    pub(super) first_revision: u64,
    pub(super) kept_revision: u64,
    pub(super) lag_ms: Option<u64>,
}

/// A line of `oarlock site lost`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Hash)]
pub(super) struct ListedLoss {
    /// Empty for the grant of a lock.
    #[serde(default)]
    pub(super) key: String,
    pub(super) revision: u64,
}

/// A cluster with one or two sites. Dropping it ends members and clients, and removes the data.
pub(super) struct SiteTestbed {
    /// The site that leads.
    pub(super) leading: usize,
    // Fields are dropped in this order: the members end before their network and their directory.
    pub(super) members: [Vec<SiteMember>; 2],
    /// Runtime of the clients of each site. Its thread, and so each of its connections, is in the site's network.
    runtimes: Vec<Runtime>,
    network: Arc<FaultyNetwork>,
    oarlockd: PathBuf,
    delay: Duration,
    directory: TempDir,
}

impl SiteTestbed {
    /// Starts site a. `name` is the directory of the logs, if they are kept.
    pub(super) async fn start_first(
        private: PrivateNamespaces,
        arguments: &SiteMeasurements,
        name: &str,
    ) -> Result<Self, RunError> {
        let network = FaultyNetwork::namespaces(private, &Layout { nodes: 2, clients: 0, seed: 0 });
        let network = network.map_err(cannot("create the network"))?;
        network.links().update_between_nodes(|link| link.delay = arguments.delay);
        Self::found(Arc::new(network), CLIENT_PORT, arguments, name).await
    }

    /// Starts site a of another cluster in the same network, because a process can have only one.
    pub(super) async fn start_another(
        &self,
        arguments: &SiteMeasurements,
        name: &str,
    ) -> Result<Self, RunError> {
        Self::found(self.network.clone(), OTHER_CLUSTER_PORT, arguments, name).await
    }

    async fn found(
        network: Arc<FaultyNetwork>,
        first_port: u16,
        arguments: &SiteMeasurements,
        name: &str,
    ) -> Result<Self, RunError> {
        let mut sites =
            Self::prepare(network, first_port, arguments, name).map_err(cannot("prepare the sites"))?;
        let founders = sites.members[0].iter().map(|member| format!("{}={}", member.name, member.peer_url()));
        let founders = format!("--initial-cluster={}", Vec::from_iter(founders).join(","));
        for number in 0..MEMBERS {
            sites.members[0][number].flags.push(founders.clone());
            sites.members[0][number].start(&sites.oarlockd, sites.network.host(0))?;
            // Founding members that start at the same moment wait seconds for each other's answers.
            sites.retry("start", READY, async |sites| sites.members[0][number].status().await).await?;
        }
        // Sites are refused until the members have raised the release level.
        sites.order(0, &["site", "rename", "main", SITE_NAMES[0]]).await?;
        Ok(sites)
    }

    fn prepare(
        network: Arc<FaultyNetwork>,
        first_port: u16,
        arguments: &SiteMeasurements,
        name: &str,
    ) -> std::io::Result<Self> {
        let directory = tempfile::Builder::new().prefix("oarlock-sites-").tempdir()?;
        let logs = arguments.servers.logs.as_deref().unwrap_or(directory.path()).join(name);
        std::fs::create_dir_all(&logs)?;
        let members = [0, 1].map(|site| {
            let address = SocketAddr::from((network.address(LinkEndpoint::Node(site)), first_port));
            let member = |number| {
                let mut member = SiteMember::new(SITE_NAMES[site], address, number, directory.path(), &logs);
                member.flags.clone_from(&arguments.servers.flags);
                member
            };
            (0..).take(MEMBERS).map(member).collect()
        });
        let (oarlockd, delay) = (arguments.servers.program(), arguments.delay);
        let mut sites =
            Self { leading: 0, members, runtimes: Vec::new(), network, oarlockd, delay, directory };
        for site in 0..SITE_NAMES.len() {
            let build = || Builder::new_multi_thread().worker_threads(1).enable_all().build();
            sites.runtimes.push(sites.network.host(site).run(build)??);
        }
        Ok(sites)
    }

    /// Invites and starts the members of site b, and waits until they have caught up.
    pub(super) async fn add_second(&mut self) -> Result<(), RunError> {
        for number in 0..MEMBERS {
            let member = &self.members[1][number];
            let (name, url) = (member.name.clone(), member.peer_url());
            let invite = ["member", "invite", &name, "--site", SITE_NAMES[1], "--peer-urls", &url];
            let (token, file) = (self.order(0, &invite).await?, self.directory.path().join(name + ".join"));
            std::fs::write(&file, token).map_err(cannot("write a join token"))?;
            self.members[1][number].flags.push(format!("--join-token-file={}", file.display()));
        }
        self.start(1)?;
        self.wait_caught_up().await
    }

    pub(super) fn following(&self) -> usize {
        1 - self.leading
    }

    /// Starts the members of a site.
    pub(super) fn start(&mut self, site: usize) -> Result<(), RunError> {
        let host = self.network.host(site);
        self.members[site].iter_mut().try_for_each(|member| member.start(&self.oarlockd, host))
    }

    /// Kills all members of a site at the same moment.
    pub(super) fn kill(&mut self, site: usize) {
        self.members[site].iter().for_each(|member| member.process.signal(Signal::SIGKILL));
        for member in &mut self.members[site] {
            member.process.kill();
        }
    }

    /// Cuts or mends the link between the sites. A cut link drops all packets, also those that are under way.
    pub(super) fn cut_link(&self, is_cut: bool) {
        self.network.links().update_between_nodes(|link| link.cut = is_cut);
    }

    /// Fails if a member has ended that nobody has killed.
    pub(super) fn check_running(&mut self) -> Result<(), RunError> {
        for member in self.members.iter_mut().flatten() {
            if let Some(status) = member.process.exit_status() {
                return Err(RunError(format!(
                    "{} ended, {status}:\n{}",
                    member.name,
                    member.process.last_lines(8)
                )));
            }
        }
        Ok(())
    }

    /// Repeats an attempt until it succeeds. Gives up after `limit`, or when a member has ended.
    pub(super) async fn retry<T>(
        &mut self,
        what: &str,
        limit: Duration,
        attempt: impl AsyncFn(&Self) -> Result<T, String>,
    ) -> Result<T, RunError> {
        let deadline = Instant::now() + limit;
        loop {
            match attempt(self).await {
                Ok(done) => return Ok(done),
                Err(why) if Instant::now() >= deadline => {
                    return Err(RunError(format!("cannot {what} within {}: {why}", time_flag(limit))));
                }
                Err(_) => self.check_running()?,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn endpoints(&self, site: usize) -> Vec<String> {
        self.members[site].iter().map(SiteMember::client_url).collect()
    }

    /// Returns a client with default options that is given the members of a site, and the runtime on which it must run
    /// to be at that site.
    pub(super) fn client_at(&self, site: usize) -> Result<(Client, &Handle), RunError> {
        let runtime = self.runtimes[site].handle();
        let _entered = runtime.enter();
        let client =
            Client::builder().connect_lazy(self.endpoints(site)).map_err(cannot("create a client"))?;
        Ok((client, runtime))
    }

    /// Returns a client of the measurement that uses only the members of this site.
    pub(super) fn inspector_of(&self, site: usize) -> Result<Client, RunError> {
        let builder = Client::builder().discover(false).deadline(READY);
        builder.connect_lazy(self.endpoints(site)).map_err(cannot("create a client"))
    }

    /// Starts a new client at a site, with calls on keys below `prefix`.
    pub(super) fn load_at(&self, site: usize, mix: Mix, prefix: &str) -> Result<OpenLoopLoad, RunError> {
        let (client, runtime) = self.client_at(site)?;
        let _entered = runtime.enter();
        OpenLoopLoad::start_below(client, mix, prefix.to_owned())
    }

    /// Runs `oarlock` at a site, with that site's members as endpoints. Returns its output.
    pub(super) fn oarlock(&self, site: usize, arguments: &[&str]) -> Result<String, String> {
        let mut command = host::command(self.oarlockd.with_file_name("oarlock"));
        command.args(["--endpoints", &self.endpoints(site).join(","), "--timeout", &time_flag(READY)]);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = self.network.host(site).spawn(command).and_then(std::process::Child::wait_with_output);
        let failed = |why: &str| format!("`oarlock {}`: {}", arguments.join(" "), why.trim());
        let output = output.map_err(|error| failed(&error.to_string()))?;
        if !output.status.success() {
            return Err(failed(&String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `oarlock` at a site until it succeeds, as an operator would. Prints each failure.
    pub(super) async fn order(&mut self, site: usize, arguments: &[&str]) -> Result<String, RunError> {
        let run = async |sites: &Self| sites.oarlock(site, arguments).inspect_err(|why| eprintln!("{why}"));
        self.retry("give an order", READY, run).await
    }

    /// Writes this number of keys at the leading site, as fast as it can. Every call writes the same keys.
    pub(super) fn fill(&self, keys: u64) -> Result<(), RunError> {
        let fill = format!("bench fill --keys {keys} --mode stream --clients 4 --in-flight 256 --threads 1");
        let began = Instant::now();
        self.oarlock(self.leading, &Vec::from_iter(fill.split(' '))).map_err(RunError)?;
        eprintln!("wrote {keys} keys in {:.1?}", began.elapsed());
        Ok(())
    }

    /// Lets the following site take over.
    pub(super) async fn failover(&mut self, pause: Duration) -> Result<FailoverSummary, RunError> {
        let (site, pause) = (self.following(), time_flag(pause));
        let order = ["site", "failover", SITE_NAMES[site], "--pause", &pause, "--output", "json"];
        let summary = parse(&self.order(site, &order).await?)?;
        self.leading = site;
        Ok(summary)
    }

    /// Lets the site that a failover has left behind follow again, and waits until it has caught up.
    pub(super) async fn return_site(&mut self) -> Result<(), RunError> {
        self.retry("return a site", RETURN_MAX, Self::order_return).await?;
        self.wait_caught_up().await
    }

    /// Succeeds if all members of the following site have returned, and otherwise orders the return. One order may not
    /// be enough, because it leaves out the members that answer too late.
    async fn order_return(&self) -> Result<(), String> {
        let cluster_of = |status: v1::SiteStatusResponse| status.header.unwrap_or_default().cluster_id;
        let (cluster, mut have_returned) = (cluster_of(self.leader_status().await?), true);
        for member in &self.members[self.following()] {
            have_returned &= cluster_of(member.site_status().await?) == cluster;
        }
        if have_returned {
            return Ok(());
        }
        let order = ["site", "return", SITE_NAMES[self.following()]];
        self.oarlock(self.leading, &order).inspect_err(|why| eprintln!("{why}"))?;
        tokio::time::sleep(RESTART_TIME).await;
        Err("a member is still in the old timeline".to_owned())
    }

    /// Returns the output of `oarlock site lost` for all members of the site that has returned. Removes their old data.
    pub(super) fn take_listed_losses(&self) -> Result<Vec<ListedLoss>, RunError> {
        let mut directories = Vec::new();
        for member in &self.members[self.following()] {
            directories.extend(member.former_data()?.iter().map(|path| path.display().to_string()));
        }
        let list =
            ["site", "lost", "--output", "jsonl"].into_iter().chain(directories.iter().map(String::as_str));
        let lines = self.oarlock(self.following(), &Vec::from_iter(list)).map_err(RunError)?;
        directories.iter().try_for_each(std::fs::remove_dir_all).map_err(cannot("remove old data"))?;
        lines.lines().map(parse).collect()
    }

    /// Returns the sites as the leader sees them, if it is at the leading site.
    pub(super) async fn leader_status(&self) -> Result<v1::SiteStatusResponse, String> {
        for member in &self.members[self.leading] {
            let status = member.site_status().await?;
            if status.header.is_some_and(|header| header.member_id == status.leader_id) {
                return Ok(status);
            }
        }
        Err(format!("no member of site {} leads", SITE_NAMES[self.leading]))
    }

    /// Waits until all members of the following site count for it, and the site is only a moment behind.
    pub(super) async fn wait_caught_up(&mut self) -> Result<(), RunError> {
        let lag_ms_max = CAUGHT_UP_LAG_MS + 2 * self.delay.as_millis();
        let has_caught_up = |site: &v1::SiteProgress| {
            site.members as usize == MEMBERS
                && site.silent.is_empty()
                && site.uncounted.is_empty()
                && site.lag_ms.is_some_and(|ms| u128::from(ms) <= lag_ms_max)
        };
        let ask = async |sites: &Self| match sites.leader_status().await?.sites {
            all if all.len() == SITE_NAMES.len() && all.iter().all(has_caught_up) => Ok(()),
            all => Err(format!("{all:?}")),
        };
        self.retry("catch up", CATCH_UP_MAX, ask).await
    }

    /// Waits until every member of the following site has applied a revision.
    pub(super) async fn wait_applied(&mut self, revision: u64) -> Result<(), RunError> {
        let ask = async |sites: &Self| {
            for member in &sites.members[sites.following()] {
                let applied = member.site_status().await?.header.unwrap_or_default().revision;
                if applied < revision {
                    return Err(format!("{} has revision {applied} of {revision}", member.name));
                }
            }
            Ok(())
        };
        self.retry("catch up", CATCH_UP_MAX, ask).await
    }

    /// Waits until all members have applied the same entries, and fails if their states differ.
    pub(super) async fn wait_equal_digests(&mut self) -> Result<(), RunError> {
        let ask = async |sites: &Self| {
            let mut states = Vec::new();
            for member in sites.members.iter().flatten() {
                let status = member.status().await?;
                states.push((status.applied_index, status.digest));
            }
            let is_settled = states.iter().all(|(index, _)| *index == states[0].0);
            if is_settled { Ok(states) } else { Err(format!("{states:?}")) }
        };
        let states = self.retry("apply the same entries", CATCH_UP_MAX, ask).await?;
        if states.iter().any(|state| *state != states[0]) {
            return Err(RunError(format!("the members' digests differ: {states:?}")));
        }
        Ok(())
    }
}

impl Drop for SiteTestbed {
    fn drop(&mut self) {
        // An asynchronous caller must not wait for the tasks.
        self.runtimes.drain(..).for_each(Runtime::shutdown_background);
    }
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, RunError> {
    serde_json::from_str(json).map_err(cannot(&format!("understand {json}")))
}
