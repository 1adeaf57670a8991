//! Finds the address at which other machines reach this one, for `service register` without `--address`.
//!
//! That is the address from which this machine talks to the cluster. If the endpoints are on loopback, a member runs
//! on this machine, and the addresses of the members decide. Only a cluster that is entirely on loopback gives
//! 127.0.0.1.

use crate::error::CommandError;
use oarlock_client::Client;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Returns this machine's address in the network of the cluster.
///
/// # Errors
/// The cluster is not on loopback, and this machine has no route to any of its members.
pub(super) async fn find(client: &Client) -> Result<IpAddr, CommandError> {
    if let Ok(Some(address)) = towards(&[client.endpoint()], source_address).await {
        return Ok(address);
    }
    let members = client.members().await?;
    let urls: Vec<String> =
        members.into_iter().flat_map(|one| [one.client_urls, one.peer_urls].concat()).collect();
    let address = towards(&urls, source_address).await.map_err(|why| {
        CommandError::Usage(format!(
            "cannot find out the address of this machine ({why}); give it with --address"
        ))
    })?;
    Ok(address.unwrap_or(Ipv4Addr::LOCALHOST.into()))
}

/// Returns the source address for the first URL that is not on loopback and has a route; `None` if all are on
/// loopback.
async fn towards(
    urls: &[String],
    source_of: impl Fn(SocketAddr) -> io::Result<IpAddr>,
) -> Result<Option<IpAddr>, String> {
    let mut outcome = Ok(None);
    for url in urls {
        let is_remote = |target: &SocketAddr| {
            let ip = target.ip().to_canonical();
            !ip.is_loopback() && !ip.is_unspecified()
        };
        let sources = match socket_addresses(url).await {
            Ok(targets) => targets.into_iter().filter(is_remote).map(&source_of).collect(),
            Err(error) => vec![Err(error)],
        };
        for source in sources {
            match source {
                Ok(source) => return Ok(Some(source)),
                Err(error) => outcome = Err(format!("{url}: {error}")),
            }
        }
    }
    outcome
}

async fn socket_addresses(url: &str) -> io::Result<Vec<SocketAddr>> {
    let url: http::Uri = url.parse().map_err(io::Error::other)?;
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    Ok(tokio::net::lookup_host((host, url.port_u16().unwrap_or(80))).await?.collect())
}

/// Asks the kernel from which address it would send to `target`. Connecting a UDP socket sends nothing.
fn source_address(target: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(target)?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result on a machine that has routes only to 10.0.0.1 and fd00::1.
    async fn chosen(urls: &str) -> Result<Option<String>, String> {
        let routes = |target: SocketAddr| match target.ip().to_string().as_str() {
            "10.0.0.1" => Ok(IpAddr::from([10, 0, 0, 7])),
            "fd00::1" => Ok("fd00::7".parse().expect("an address")),
            _ => Err(io::Error::other("no route")),
        };
        let urls: Vec<String> = urls.split(' ').map(str::to_owned).collect();
        Ok(towards(&urls, routes).await?.map(|address| address.to_string()))
    }

    #[tokio::test]
    async fn loopback_is_chosen_only_if_the_whole_cluster_is_there() {
        assert_eq!(chosen("http://127.0.0.1:2379 http://[::1]:2379 http://0.0.0.0:2379").await, Ok(None));
        let mixed = "http://127.0.0.1:2379 http://10.9.9.9:2380 https://10.0.0.1:2380";
        assert_eq!(chosen(mixed).await, Ok(Some("10.0.0.7".into())));
        assert_eq!(chosen("http://[fd00::1]:2379").await, Ok(Some("fd00::7".into())));
        let unreachable = chosen("http://10.9.9.9:2380 http://127.0.0.1:2379").await;
        assert_eq!(unreachable, Err("http://10.9.9.9:2380: no route".into()));
    }
}
