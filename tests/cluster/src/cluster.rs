//! A cluster of members that is started, watched and changed as a whole.

use crate::{MemberOptions, MemberProcess, Polling, call, free_ports, member::scheme};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use oarlock_proto::v1::{self, cluster_client::ClusterClient, maintenance_client::MaintenanceClient};
use std::path::Path;

/// Raises the limit of open files as far as allowed. `cargo test` runs one test per core in a single process, and the
/// usual limit of 1,024 applies to all their connections together.
fn raise_file_limit() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("a process may read its limits");
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).expect("a process may use what it is allowed");
}

/// A cluster of processes.
pub struct Cluster {
    /// The members, running or not.
    pub members: Vec<MemberProcess>,
    directory: Option<tempfile::TempDir>,
}

impl Cluster {
    /// Starts `count` new members with these additional flags. Waits until all serve requests at the release level of their
    /// program. The first leader stays, unless the flags have [`DEFAULT_ELECTIONS`](crate::DEFAULT_ELECTIONS).
    pub async fn start(count: usize, flags: &[&str]) -> Self {
        let cluster = Self::spawn(count, flags);
        cluster.wait_ready().await;
        cluster.wait_risen().await;
        cluster
    }

    /// Like [`start`](Self::start), but with the given program instead of this workspace's.
    pub async fn start_with(program: &Path, count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::prepare(count, flags);
        for member in &mut cluster.members {
            member.options.program = Some(program.to_owned());
            member.start();
        }
        cluster.wait_ready().await;
        cluster.wait_risen().await;
        cluster
    }

    /// Starts `count` new members without waiting for them.
    pub fn spawn(count: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::prepare(count, flags);
        cluster.members.iter_mut().for_each(MemberProcess::start);
        cluster
    }

    /// Creates `count` new members that do not run yet.
    pub fn prepare(count: usize, flags: &[&str]) -> Self {
        raise_file_limit();
        let directory = tempfile::Builder::new()
            .prefix("oarlock-e2e-")
            .tempdir()
            .expect("the temporary directory is writable");
        let ports = free_ports(count * 2);
        let name = |number: usize| format!("n{}", number + 1);
        let scheme = scheme(flags, "--peer-cert-file");
        let peer_url = |number: usize| format!("{scheme}://127.0.0.1:{}", ports[count + number]);
        let initial: Vec<String> = (0..count).map(|n| format!("{}={}", name(n), peer_url(n))).collect();
        let members = (0..count)
            .map(|number| {
                MemberProcess::new(MemberOptions {
                    name: name(number),
                    data_dir: directory.path().join(name(number)),
                    client_port: ports[number],
                    peer_port: ports[count + number],
                    initial_cluster: initial.join(","),
                    initial_state: "new".into(),
                    initial_token: "e2e".into(),
                    flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
                    program: None,
                })
            })
            .collect();
        Self { members, directory: Some(directory) }
    }

    /// Returns the directory of the members' data and logs.
    pub fn directory(&self) -> &Path {
        self.directory.as_ref().expect("held until the cluster is dropped").path()
    }

    /// Returns the client URLs of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(MemberProcess::client_url).collect()
    }

    /// Waits until every running member serves requests.
    ///
    /// # Panics
    /// If a member exits, or does not serve requests in time. The message has the end of its log.
    pub async fn wait_ready(&self) {
        let mut polling = Polling::start();
        for member in self.members.iter().filter(|member| member.is_running()) {
            while !member.is_ready().await {
                assert!(!member.has_exited(), "{} has exited: {}", member.name(), member.last_words());
                let message = || format!("{} is not ready: {}", member.name(), member.last_words());
                tokio::time::sleep(polling.next_pause(message)).await;
            }
        }
    }

    /// Waits until the cluster has adopted the release level of its programs.
    pub async fn wait_risen(&self) {
        let mut polling = Polling::start();
        for member in &self.members {
            let has_risen = |upgrade: v1::Upgrade| upgrade.level == upgrade.program_level;
            while !member.status().await.and_then(|status| status.upgrade).is_some_and(has_risen) {
                let message = || format!("the release level does not rise: {}", member.last_words());
                tokio::time::sleep(polling.next_pause(message)).await;
            }
        }
    }

    /// Returns the position of the leader as soon as there is one.
    pub async fn leader(&self) -> usize {
        let mut polling = Polling::start();
        loop {
            for (position, member) in self.members.iter().enumerate() {
                if let Some(status) = member.status().await
                    && status.role() == v1::status_response::Role::Leader
                {
                    return position;
                }
            }
            let message = || format!("no member leads; see {}", self.directory().display());
            tokio::time::sleep(polling.next_pause(message)).await;
        }
    }

    /// Returns the position of a running member that does not lead.
    pub async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.members.len())
            .find(|&position| position != leader && self.members[position].is_running())
            .expect("a cluster of more than one member has a follower")
    }

    /// Waits until all running members have applied the same index with the same digest of their states, and returns
    /// the digest.
    pub async fn wait_equal_digests(&self) -> String {
        let mut polling = Polling::start();
        loop {
            let mut seen = Vec::new();
            for member in self.members.iter().filter(|member| member.is_running()) {
                seen.push(member.status().await.map(|status| (status.applied_index, status.digest)));
            }
            if let Some(Some(first)) = seen.first()
                && seen.iter().all(|other| other.as_ref() == Some(first))
            {
                return first.1.clone();
            }
            let message = || format!("digests differ: {seen:?}; see {}", self.directory().display());
            tokio::time::sleep(polling.next_pause(message)).await;
        }
    }

    /// Transfers the leadership to the member at `position`, and waits until that member leads.
    pub async fn lead(&self, position: usize) {
        let name = self.members[position].name();
        let mut polling = Polling::start();
        loop {
            let leader = self.leader().await;
            if leader == position {
                return;
            }
            let members = self.list_members(leader).await;
            let target = members.iter().find(|member| member.name == name).expect("it is a member").id;
            if let Ok(channel) = self.members[leader].channel().await {
                // A member that lags behind is refused, so the transfer is tried again.
                let _ = ClusterClient::new(channel).move_leader(v1::MoveLeaderRequest { target }).await;
            }
            let message = || format!("{name} does not lead; see {}", self.directory().display());
            tokio::time::sleep(polling.next_pause(message)).await;
        }
    }

    /// Adds a member, starts it with an empty directory, and returns its position.
    pub async fn join(&mut self, name: &str) -> usize {
        let position = self.admit(name).await;
        self.members[position].start();
        position
    }

    /// Adds a member that is not started yet, and returns its position.
    pub async fn admit(&mut self, name: &str) -> usize {
        self.add_member(v1::AddMemberRequest { name: name.to_owned(), ..Default::default() }).await
    }

    /// Adds a member that never gets a vote, starts it, and returns its position when it serves requests.
    pub async fn join_learner(&mut self, name: &str) -> usize {
        let request =
            v1::AddMemberRequest { name: name.to_owned(), stay_learner: true, ..Default::default() };
        let position = self.add_member(request).await;
        self.members[position].start();
        self.wait_ready().await;
        position
    }

    /// Sends the request with a free peer address, and returns the position of the new member.
    async fn add_member(&mut self, mut request: v1::AddMemberRequest) -> usize {
        let ports = free_ports(2);
        let peer_url = format!("http://127.0.0.1:{}", ports[1]);
        request.peer_urls = vec![peer_url.clone()];
        let name = request.name.as_str();

        // A change of the leader leaves the outcome unknown, and a repetition may be refused. So the list decides.
        let mut polling = Polling::start();
        let members = loop {
            let leader = self.leader().await;
            let added = call(|| async {
                let channel = self.members[leader].channel().await?;
                ClusterClient::new(channel).add_member(request.clone()).await
            });
            let error = match added.await {
                Ok(response) => break response.into_inner().members,
                Err(error) => error,
            };
            let members = self.list_members(leader).await;
            if members.iter().any(|member| member.peer_urls == request.peer_urls) {
                break members;
            }
            tokio::time::sleep(polling.next_pause(|| format!("{name} cannot be added: {error}"))).await;
        };

        let initial: Vec<String> = (members.iter())
            .filter(|member| !member.name.is_empty() && member.name != name)
            .map(|member| format!("{}={}", member.name, member.peer_urls[0]))
            .chain([format!("{name}={peer_url}")])
            .collect();
        self.members.push(MemberProcess::new(MemberOptions {
            name: name.to_owned(),
            data_dir: self.directory().join(name),
            client_port: ports[0],
            peer_port: ports[1],
            initial_cluster: initial.join(","),
            initial_state: "existing".into(),
            initial_token: "e2e".into(),
            flags: self.members[0].options.election_flags(),
            program: None,
        }));
        self.members.len() - 1
    }

    /// Returns the members according to the one at `position`.
    pub async fn list_members(&self, position: usize) -> Vec<v1::Member> {
        call(|| async {
            let channel = self.members[position].channel().await?;
            ClusterClient::new(channel).list_members(v1::ListMembersRequest::default()).await
        })
        .await
        .expect("members can be listed")
        .into_inner()
        .members
    }

    /// Compacts the history up to the current revision.
    pub async fn compact(&self, position: usize) {
        call(|| async {
            let channel = self.members[position].channel().await?;
            MaintenanceClient::new(channel).compact(v1::CompactRequest::default()).await
        })
        .await
        .expect("history can be compacted");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.members.clear();
        if std::thread::panicking()
            && let Some(directory) = self.directory.take()
        {
            eprintln!("data and logs of the failed cluster are kept in {}", directory.keep().display());
        }
    }
}
