//! Network between nodes and clients, with faults of its links.
//!
//! | backend | each node has | faults |
//! | --- | --- | --- |
//! | [`NetworkKind::Namespaces`] | a network namespace, a device, an address | all faults of a [`Link`], on packets |
//! | [`NetworkKind::Proxies`] | a loopback address behind a proxy | those that a stream of bytes can have |

mod links;
mod namespaces;
mod proxy;
mod shapes;

pub use links::{Counts, HELD_BACK, Link, LinkEndpoint, Links};
pub use namespaces::{MissingRequirement, PrivateNamespaces, enter_private, probe, probe_for_thread};
pub use shapes::{Shape, ShapeTarget};

use crate::host::Host;
use namespaces::Namespaces;
use proxy::Proxies;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Size of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Number of servers; at most 90.
    pub nodes: usize,
    /// Number of clients with an address of their own; at most 150.
    pub clients: usize,
    /// Seed of all random faults.
    pub seed: u64,
}

/// Implementation of a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkKind {
    /// Network namespaces and packets.
    Namespaces,
    /// Loopback addresses and proxies.
    Proxies,
}

/// A network with the hosts of its nodes. Dropping it ends their processes and removes the network.
#[derive(Debug)]
pub struct FaultyNetwork {
    links: Arc<Links>,
    implementation: Implementation,
}

#[derive(Debug)]
enum Implementation {
    Namespaces(Namespaces),
    Proxies(Proxies),
}

impl FaultyNetwork {
    /// Creates a network of namespaces with good links, which [`links`](Self::links) changes.
    ///
    /// # Errors
    /// If there are more nodes or clients than addresses, if this thread is not in private namespaces, or if a device
    /// cannot be made, as [`probe`] explains.
    pub fn namespaces(private: PrivateNamespaces, layout: &Layout) -> io::Result<Self> {
        layout.check()?;
        let links = Arc::new(Links::new(layout.nodes, layout.clients));
        let implementation = Implementation::Namespaces(Namespaces::start(private, layout, &links)?);
        Ok(Self { links, implementation })
    }

    /// Creates a network of proxies in front of these ports of each node, for machines where [`probe`] fails.
    ///
    /// # Errors
    /// If there are more nodes or clients than addresses, or no free addresses.
    pub fn proxies(layout: &Layout, ports: &[u16]) -> io::Result<Self> {
        layout.check()?;
        let links = Arc::new(Links::new(layout.nodes, layout.clients));
        let implementation = Implementation::Proxies(Proxies::start(layout, ports, &links)?);
        Ok(Self { links, implementation })
    }

    /// Returns the implementation.
    pub fn backend(&self) -> NetworkKind {
        match self.implementation {
            Implementation::Namespaces(_) => NetworkKind::Namespaces,
            Implementation::Proxies(_) => NetworkKind::Proxies,
        }
    }

    /// Describes the faults that this implementation cannot make, or makes in another way.
    pub fn limits(&self) -> &'static [&'static str] {
        match self.implementation {
            Implementation::Namespaces(_) => &[],
            Implementation::Proxies(_) => &proxy::LIMITS,
        }
    }

    /// Returns the links. Their state can be changed at any time.
    pub fn links(&self) -> &Arc<Links> {
        &self.links
    }

    /// Returns the host that starts a node's processes.
    pub fn host(&self, node: usize) -> &Host {
        match &self.implementation {
            Implementation::Namespaces(namespaces) => namespaces.host(node),
            Implementation::Proxies(proxies) => proxies.host(node),
        }
    }

    /// Returns the address at which a node listens, or from which a client connects.
    pub fn address(&self, endpoint: LinkEndpoint) -> Ipv4Addr {
        match &self.implementation {
            Implementation::Namespaces(_) => namespaces::address(endpoint),
            Implementation::Proxies(proxies) => proxies.address(endpoint),
        }
    }

    /// Returns the address at which clients and other nodes reach a node.
    pub fn reached_at(&self, node: usize) -> Ipv4Addr {
        match &self.implementation {
            Implementation::Namespaces(_) => namespaces::address(LinkEndpoint::Node(node)),
            Implementation::Proxies(proxies) => proxies.reached_at(node),
        }
    }
}

impl Layout {
    fn check(&self) -> io::Result<()> {
        let (nodes, clients) = (namespaces::NODES_MAX, namespaces::CLIENTS_MAX);
        if self.nodes <= nodes && self.clients <= clients {
            return Ok(());
        }
        let why = format!("a network has addresses for {nodes} nodes and {clients} clients: ask for fewer");
        Err(io::Error::new(io::ErrorKind::InvalidInput, why))
    }
}
