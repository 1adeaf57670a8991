//! A cluster with two sites, `a` and `b`. Its members are named `n1`, `n2`, … at `a`, and `b1`, `b2`, … at `b`.

use crate::{Cluster, MemberOptions, MemberProcess, Oarlock, Polling, free_ports};
use serde_json::Value;

/// Real members at two sites. At the start, site `a` leads.
pub struct TwoSites {
    /// The members of both sites, those of `a` first.
    pub cluster: Cluster,
    members_at_a: usize,
    flags: Vec<String>,
}

impl TwoSites {
    /// Starts both sites with these additional flags, and waits until all members have caught up.
    pub async fn start(at_a: usize, at_b: usize, flags: &[&str]) -> Self {
        let mut sites = Self::with_first_site(Cluster::start(at_a, flags).await, flags).await;
        for _ in 0..at_b {
            sites.add_to_b();
        }
        sites.wait_until_whole().await;
        sites.cluster.wait_ready().await;
        sites
    }

    /// Makes a running cluster the site `a`. Members that are added to `b` get these flags.
    pub async fn with_first_site(cluster: Cluster, flags: &[&str]) -> Self {
        cluster.wait_risen().await;
        Oarlock::new(&cluster.endpoints()).text(&["site", "rename", "main", "a"]);
        let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        Self { members_at_a: cluster.members.len(), cluster, flags }
    }

    /// Adds a member to site `b`, and starts it.
    pub fn add_to_b(&mut self) {
        let (ports, first) = (free_ports(2), self.cluster.members[0].options.clone());
        let name = format!("b{}", self.cluster.members.len() - self.members_at_a + 1);
        let scheme = crate::member::scheme(&self.flags, "--peer-cert-file");
        let peer_url = format!("{scheme}://127.0.0.1:{}", ports[1]);
        let oarlock = self.oarlock("a");
        let mut polling = Polling::start();
        // After a change of the leader the outcome is unknown, and a second attempt finds the address taken.
        loop {
            let output = oarlock.run(&["member", "add", &name, "--peer-urls", &peer_url, "--site", "b"]);
            if output.code == 0 || output.err.contains("belongs to a member already") {
                break;
            }
            std::thread::sleep(polling.next_pause(|| format!("{name} is not added: {output:?}")));
        }
        let mut member = MemberProcess::new(MemberOptions {
            data_dir: self.cluster.directory().join(&name),
            client_port: ports[0],
            peer_port: ports[1],
            initial_cluster: format!("{},{name}={peer_url}", first.initial_cluster),
            initial_state: "existing".into(),
            flags: self.flags.clone(),
            program: None,
            name,
            ..first
        });
        member.start();
        self.cluster.members.push(member);
    }

    /// Returns the members of site `a` or `b`.
    pub fn members(&mut self, site: &str) -> &mut [MemberProcess] {
        let (at_a, at_b) = self.cluster.members.split_at_mut(self.members_at_a);
        if site == "a" { at_a } else { at_b }
    }

    /// Returns the client URLs of the members of a site.
    pub fn endpoints(&self, site: &str) -> Vec<String> {
        let mut at_a = self.cluster.endpoints();
        let at_b = at_a.split_off(self.members_at_a);
        if site == "a" { at_a } else { at_b }
    }

    /// Returns the command line with the endpoints of a site.
    pub fn oarlock(&self, site: &str) -> Oarlock {
        Oarlock::new(&self.endpoints(site))
    }

    /// Kills all members of a site.
    pub fn kill(&mut self, site: &str) {
        self.members(site).iter_mut().for_each(MemberProcess::kill);
    }

    /// Starts all members of a site again.
    pub fn restart(&mut self, site: &str) {
        self.members(site).iter_mut().for_each(MemberProcess::start);
    }

    /// Waits until `oarlock site status`, asked at a site, meets a condition. Returns that status.
    ///
    /// # Panics
    /// If that takes too long.
    pub async fn wait_for_status(&self, site: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
        let oarlock = self.oarlock(site);
        let mut polling = Polling::start();
        loop {
            let output = oarlock.run(&["--output", "json", "site", "status"]);
            if let Ok(status) = serde_json::from_str(&output.out)
                && is_expected(&status)
            {
                return status;
            }
            let message = || format!("unexpected status of the sites: {output:?}");
            tokio::time::sleep(polling.next_pause(message)).await;
        }
    }

    /// Waits until every member answers the leader and counts for its site, and all writes so far are covered.
    pub async fn wait_until_whole(&self) -> Value {
        let is_empty = |list: &Value| list.as_array().is_some_and(Vec::is_empty);
        let has_caught_up = |site: &&Value| is_empty(&site["silent"]) && is_empty(&site["uncounted"]);
        let revision =
            self.wait_for_status("b", |status| status["has_leader"] == true).await["revision"].as_u64();
        self.wait_for_status("b", |status| {
            let sites = status["sites"].as_array().into_iter().flatten().filter(has_caught_up);
            let members: u64 = sites.filter_map(|site| site["members"].as_u64()).sum();
            members == self.cluster.members.len() as u64 && status["covered"].as_u64() >= revision
        })
        .await
    }
}
