//! Checks that a certificate belongs to a member.
//!
//! A member uses the same certificate as a server, so the certificate names the hosts of that member. If it names
//! none of the members' hosts, it is not a member's certificate, although it may have been signed by the same
//! authority, such as a client's certificate.

use oarlock_base::config::Url;
use oarlock_base::tls::Certificate;
use oarlock_types::MemberId;
use oarlock_types::command::ClusterMember;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Hosts of the members, from the replicated state. Before there is a state, they come from the configuration.
#[derive(Default)]
pub(super) struct KnownHosts(Mutex<BTreeMap<MemberId, Vec<String>>>);

impl KnownHosts {
    pub(super) fn set(&self, members: &[ClusterMember]) {
        *self.0.lock().expect("no code panics while it holds the map") = members.iter().map(hosts).collect();
    }

    /// Adds the hosts of these members, and keeps those of others.
    pub(super) fn extend(&self, members: &[ClusterMember]) {
        self.0.lock().expect("no code panics while it holds the map").extend(members.iter().map(hosts));
    }

    /// Checks that the certificate belongs to `member`, or to any member if that is `None`.
    ///
    /// # Errors
    /// The reason, for the logs of both sides.
    pub(super) fn admit(&self, certificate: &Certificate, member: Option<MemberId>) -> Result<(), String> {
        if certificate.counts_without_host() {
            return Ok(());
        }
        let known = self.0.lock().expect("no code panics while it holds the map");
        let of_whom = known.iter().filter(|(node, _)| member.is_none_or(|member| member == **node));
        let hosts: Vec<&String> = of_whom.flat_map(|(_, hosts)| hosts).collect();
        if hosts.iter().any(|host| certificate.is_for(host)) {
            return Ok(());
        }
        let names =
            if certificate.names().is_empty() { "no host".into() } else { certificate.names().join(", ") };
        // The message does not reveal the members' hosts, because the other side may be an outsider.
        Err(match member {
            Some(node) => format!("its certificate is for {names}, and member {node} is elsewhere"),
            None => format!(
                "its certificate is for {names}, where no member is; a new one is added first (`oarlock member add`)"
            ),
        })
    }
}

fn hosts(member: &ClusterMember) -> (MemberId, Vec<String>) {
    (member.node, member.peer_urls.iter().filter_map(|url| host_of(url)).collect())
}

pub(super) fn host_of(url: &str) -> Option<String> {
    Url::parse("peer-urls", url).ok().map(|url| url.host().to_owned())
}
