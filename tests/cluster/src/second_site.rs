//! Adds a second site of one member to a cluster, for tests of what clients see of sites.

use crate::{Cluster, MemberOptions, MemberProcess, PATIENCE, Polling, free_ports, member::scheme};
use oarlock_client::Client;
use oarlock_proto::v1;

impl Cluster {
    /// Adds the site `b` with the member `b1`, which gets the flags of the first member. Returns its position when it
    /// has caught up. `client` needs the role `operator`.
    pub async fn add_second_site(&mut self, client: &Client) -> usize {
        let (ports, first) = (free_ports(2), self.members[0].options.clone());
        let peer_url = format!("{}://127.0.0.1:{}", scheme(&first.flags, "--peer-cert-file"), ports[1]);
        let mut polling = Polling::start();
        // Sites are refused until the release level has risen.
        while let Err(error) = client.add_site("b").await {
            tokio::time::sleep(polling.next_pause(|| error.to_string())).await;
        }
        let added = client.add_member_at("b".into(), "b1".into(), vec![peer_url.clone()], false).await;
        assert_eq!(added.expect("a healthy cluster accepts a member").0.site, "b");
        let mut member = MemberProcess::new(MemberOptions {
            name: "b1".into(),
            data_dir: self.directory().join("b1"),
            client_port: ports[0],
            peer_port: ports[1],
            initial_cluster: format!("{},b1={peer_url}", first.initial_cluster),
            initial_state: "existing".into(),
            ..first
        });
        member.start();
        let url = member.client_url();
        self.members.push(member);
        wait_for_sites(client, &url, "b1 has caught up", |status| {
            let follows = |site: &v1::SiteProgress| site.reachable && site.uncounted.is_empty();
            let is_published = status.members.iter().all(|member| !member.client_urls.is_empty());
            status.sites.len() == 2 && status.sites.iter().all(follows) && is_published
        })
        .await;
        self.members.len() - 1
    }
}

/// Asks one endpoint for the status of the sites until it is as expected, and returns it.
pub async fn wait_for_sites(
    client: &Client,
    endpoint: &str,
    what: &str,
    is_expected: impl Fn(&v1::SiteStatusResponse) -> bool,
) -> v1::SiteStatusResponse {
    let mut polling = Polling::start();
    loop {
        match client.site_status_of(endpoint, PATIENCE).await {
            Ok(status) if is_expected(&status) => return status,
            other => tokio::time::sleep(polling.next_pause(|| format!("{what}: {other:?}"))).await,
        }
    }
}
