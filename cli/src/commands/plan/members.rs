//! The members of a planned cluster, and the settings files for their machines.

use crate::error::CommandError;
use std::net::IpAddr;
use toml::Value;

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
const METRICS_PORT: u16 = 2381;

/// A member, and the host at which clients and other members reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundingMember {
    pub name: String,
    /// A host name, or an IP address without brackets.
    pub host: String,
}

impl FoundingMember {
    /// Checks name and host, which become parts of file names, URLs and shell commands.
    pub fn new(name: &str, host: &str) -> Result<Self, CommandError> {
        let usage = |cause: &str| Err(CommandError::Usage(format!("the member {name}={host}: {cause}")));
        let is_word = |word: &str| {
            word.starts_with(|c: char| c.is_ascii_alphanumeric())
                && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
        if !is_word(name) {
            return usage("a name begins with a letter or digit, and may also contain - _ and .");
        }
        let host = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) if address.is_unspecified() => {
                return usage("write the address at which other machines reach this member");
            }
            Ok(address) => address.to_string(),
            Err(_) if is_word(host) && host.contains(|c: char| c.is_ascii_alphabetic()) => {
                host.to_lowercase()
            }
            Err(_) => return usage("write an IP address or a host name, without a port"),
        };
        Ok(Self { name: name.to_owned(), host })
    }

    /// The member with these peer URLs; `None` if a plan cannot describe it.
    pub fn at(name: &str, peer_urls: &[String]) -> Option<Self> {
        let [url] = peer_urls else { return None };
        let host = url.strip_prefix("https://")?.strip_suffix(&format!(":{PEER_PORT}"))?;
        Self::new(name, host).ok()
    }

    /// The URL at which the other members reach this one.
    pub fn peer_url(&self) -> String {
        self.url(PEER_PORT)
    }

    /// The host as it is written before a colon: an IPv6 address in brackets.
    pub fn bracketed_host(&self) -> String {
        if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() }
    }

    fn url(&self, port: u16) -> String {
        format!("https://{}:{port}", self.bracketed_host())
    }
}

/// The client URLs of the members in a result of [`PlannedCluster::initial_cluster`].
pub fn endpoints_of(initial_cluster: &str) -> Vec<String> {
    let peer_urls = initial_cluster.trim().split(',').filter_map(|member| member.split_once('='));
    let hosts = peer_urls.filter_map(|(_, url)| url.rsplit_once(':'));
    hosts.map(|(host, _)| format!("{host}:{CLIENT_PORT}")).collect()
}

/// A cluster that `oarlock plan` prepares. Its members are ordered by name.
#[derive(Clone, Debug)]
pub struct PlannedCluster {
    pub members: Vec<FoundingMember>,
}

impl PlannedCluster {
    /// Checks that the members can form a cluster.
    pub fn new(mut members: Vec<FoundingMember>) -> Result<Self, CommandError> {
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let is_local = |member: &FoundingMember| {
            member.host == "localhost"
                || member.host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        };
        for (at, one) in members.iter().enumerate() {
            let cause = if members[..at].iter().any(|other| other.name == one.name) {
                "is given twice; write further hosts as NAME=HOST,HOST"
            } else if members[..at].iter().any(|other| other.host == one.host) {
                "has the host of another member; for a cluster on one machine, use oarlock dev"
            } else if members.len() > 1 && is_local(one) {
                "has a loopback address, which the other members cannot reach"
            } else {
                continue;
            };
            return Err(CommandError::Usage(format!("the member {} {cause}", one.name)));
        }
        Ok(Self { members })
    }

    /// Reads a result of [`initial_cluster`](Self::initial_cluster).
    pub fn parse(initial_cluster: &str) -> Option<Self> {
        let members = initial_cluster.trim().split(',').map(|member| {
            let (name, url) = member.split_once('=')?;
            FoundingMember::at(name, &[url.to_owned()])
        });
        Self::new(members.collect::<Option<_>>()?).ok()
    }

    /// The member with this name.
    pub fn member(&self, name: &str) -> Option<&FoundingMember> {
        self.members.iter().find(|member| member.name == name)
    }

    /// The value of `--initial-cluster`.
    pub fn initial_cluster(&self) -> String {
        let all = self.members.iter().map(|member| format!("{}={}", member.name, member.url(PEER_PORT)));
        all.collect::<Vec<_>>().join(",")
    }

    /// The client URLs of all members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| member.url(CLIENT_PORT)).collect()
    }

    /// The addresses at which Prometheus scrapes the members.
    pub fn metrics_targets(&self) -> Vec<String> {
        self.members.iter().map(|member| format!("{}:{METRICS_PORT}", member.bracketed_host())).collect()
    }

    /// The text of `oarlockd.toml`. `token` tells this cluster from others with the same addresses, and `title` names
    /// it in the console.
    pub fn server_settings(&self, member: &FoundingMember, token: &str, title: &str) -> String {
        let title = Value::from(title);
        // The host may be a name, or an address that a router translates, so the member listens on all addresses.
        let any = if member.host.contains(':') { "[::]" } else { "0.0.0.0" };
        let (name, initial_cluster) = (&member.name, self.initial_cluster());
        let (client_url, peer_url) = (member.url(CLIENT_PORT), member.url(PEER_PORT));
        format!(
            r#"# Settings of the Oarlock member {name}, written by `oarlock plan`. `oarlockd --help` explains them.
name = "{name}"
data-dir = "/var/lib/oarlock"

listen-client-urls = "https://{any}:{CLIENT_PORT}"
advertise-client-urls = "{client_url}"
listen-peer-urls = "https://{any}:{PEER_PORT}"
initial-advertise-peer-urls = "{peer_url}"

# Metrics and probes, without TLS and without a login. Let only your monitoring reach this port.
listen-metrics-urls = "http://{any}:{METRICS_PORT}"

# The name of the cluster in the web console.
console-title = {title}

# Keeps one day of history.
auto-compaction-retention = "24h"

# Used only at the first start.
initial-cluster = "{initial_cluster}"
initial-cluster-token = "{token}"
wait-for-all-members = true

# Clients need a certificate of the cluster's CA.
cert-file = "/etc/oarlock/member.crt"
key-file = "/etc/oarlock/member.key"
trusted-ca-file = "/etc/oarlock/ca.crt"
client-cert-auth = true

# So do the other members.
peer-cert-file = "/etc/oarlock/member.crt"
peer-key-file = "/etc/oarlock/member.key"
peer-trusted-ca-file = "/etc/oarlock/ca.crt"
peer-client-cert-auth = true
"#
        )
    }

    /// The text of `client.toml`.
    pub fn client_settings(&self) -> String {
        let endpoints = Value::from(self.endpoints());
        format!(
            r#"# Settings of the command `oarlock` on this machine, written by `oarlock plan`.
endpoints = {endpoints}
cacert = "/etc/oarlock/ca.crt"
cert = "/etc/oarlock/member.crt"
cert-key = "/etc/oarlock/member.key"
"#
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(members: &str) -> Result<PlannedCluster, CommandError> {
        let pairs = members.split(' ').map(|member| member.split_once('=').expect("a pair"));
        PlannedCluster::new(
            pairs.map(|(name, host)| FoundingMember::new(name, host)).collect::<Result<_, _>>()?,
        )
    }

    #[test]
    fn members_that_cannot_form_a_cluster_are_refused() {
        for (members, cause) in [
            ("../a=10.0.0.1", "a name begins"),
            ("a\"b=10.0.0.1", "a name begins"),
            ("a=10.0.0.1:2379", "without a port"),
            ("a=10.0.0", "an IP address or a host name"),
            ("a=*.example", "an IP address or a host name"),
            ("a=0.0.0.0", "other machines reach"),
            ("a=10.0.0.1 a=10.0.0.2", "given twice"),
            ("a=one.example b=ONE.example", "host of another member"),
            ("a=10.0.0.1 b=localhost", "loopback"),
        ] {
            let message = planned(members).expect_err(members).to_string();
            assert!(message.contains(cause), "{message}");
        }
    }

    #[test]
    fn the_order_of_flags_changes_nothing_and_ipv6_gets_brackets() {
        let cluster = planned("b=fd00::2 a=[fd00::1]").expect("good");
        assert_eq!(cluster.initial_cluster(), "a=https://[fd00::1]:2380,b=https://[fd00::2]:2380");
        let settings: toml::Table =
            cluster.server_settings(&cluster.members[1], "t", "prod").parse().expect("TOML");
        assert_eq!(settings["listen-peer-urls"].as_str(), Some("https://[::]:2380"));
        assert_eq!(settings["advertise-client-urls"].as_str(), Some("https://[fd00::2]:2379"));
        assert_eq!(settings["listen-metrics-urls"].as_str(), Some("http://[::]:2381"));
        assert_eq!(endpoints_of(&cluster.initial_cluster()), cluster.endpoints());
    }
}
