//! Network of Linux network namespaces. Each node has a namespace with one device, and a switch in this process carries
//! the packets between the devices.
//!
//! ```text
//!   node 0: tun 10.77.0.1 ──┐                    ┌── tun 10.77.0.99   the test program
//!   node 1: tun 10.77.0.2 ──┼──  switch, links ──┤       10.77.0.100  client 0
//!   node 2: tun 10.77.0.3 ──┘                    └──     10.77.0.101  client 1 …
//! ```
//!
//! Servers see real packets, retransmissions and silence, as on a machine with tc and iptables, but need neither.

mod link_queue;
mod netlink;
mod private;
mod switch;

pub use private::{MissingRequirement, PrivateNamespaces, enter_private, probe, probe_for_thread};

use super::Layout;
use super::links::{LinkEndpoint, Links};
use crate::host::Host;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use switch::Switch;
use tun_rs::{DeviceBuilder, SyncDevice};

/// Maximum number of nodes, limited by their addresses.
pub(super) const NODES_MAX: usize = 90;
/// Maximum number of clients, limited by their addresses.
pub(super) const CLIENTS_MAX: usize = 150;

const NETWORK: [u8; 3] = [10, 77, 0];
const PREFIX: u8 = 24;
const HARNESS: u8 = 99;
const CLIENTS: u8 = 100;
/// Packet size of the devices. It is large, so that the switch carries few packets. IP allows 65,535.
const PACKET_BYTES_MAX: u16 = 60_000;
const DEVICE: &str = "wire";
const HEADER_LENGTH_MIN: usize = 20;

/// Hosts of the nodes, and the switch between them.
#[derive(Debug)]
pub(super) struct Namespaces {
    // Fields are dropped in this order: the switch closes the devices before their namespaces end.
    _switch: Switch,
    hosts: Vec<Host>,
}

impl Namespaces {
    /// Creates the network. The test program's device is in the namespace of the calling thread.
    pub(super) fn start(private: PrivateNamespaces, layout: &Layout, links: &Arc<Links>) -> io::Result<Self> {
        if !private.is_here()? {
            return Err(io::Error::other(
                "this thread is not in the private network: build the network on the thread that entered \
                 it, or on one that was started by it afterwards",
            ));
        }
        let mut hosts = Vec::new();
        let mut devices = Vec::new();
        for node in 0..layout.nodes {
            let host = Host::new(&format!("n{node}"))?;
            let address = address(LinkEndpoint::Node(node));
            devices.push(host.run(move || {
                private::leave_network()?;
                device(&[address])
            })??);
            hosts.push(host);
        }
        // The address of the test program comes first, so that it is the default source of connections.
        let clients = (0..layout.clients).map(|client| address(LinkEndpoint::Client(client)));
        let addresses: Vec<Ipv4Addr> = [address(LinkEndpoint::Harness)].into_iter().chain(clients).collect();
        devices.push(device(&addresses)?);
        let switch = Switch::start(devices, links.clone(), layout.seed)?;
        Ok(Self { _switch: switch, hosts })
    }

    pub(super) fn host(&self, node: usize) -> &Host {
        &self.hosts[node]
    }
}

/// Returns the address of an endpoint.
pub(super) fn address(endpoint: LinkEndpoint) -> Ipv4Addr {
    let [a, b, c] = NETWORK;
    let last = match endpoint {
        LinkEndpoint::Node(node) => node + 1,
        LinkEndpoint::Harness => HARNESS.into(),
        LinkEndpoint::Client(client) => usize::from(CLIENTS) + client,
    };
    Ipv4Addr::new(a, b, c, u8::try_from(last).expect("the layout was checked"))
}

/// Returns the row in the table of links that belongs to an address.
fn row_of(address: Ipv4Addr, links: &Links) -> Option<usize> {
    let [network @ .., last] = address.octets();
    let endpoint = match last {
        _ if network != NETWORK => return None,
        1..HARNESS => LinkEndpoint::Node(usize::from(last) - 1),
        HARNESS => LinkEndpoint::Harness,
        CLIENTS.. => LinkEndpoint::Client(usize::from(last - CLIENTS)),
        0 => return None,
    };
    let is_there = match endpoint {
        LinkEndpoint::Node(node) => node < links.nodes(),
        LinkEndpoint::Harness => true,
        LinkEndpoint::Client(client) => client < links.clients(),
    };
    is_there.then(|| links.row(endpoint))
}

/// Creates a device with these addresses in the network namespace of this thread.
fn device(addresses: &[Ipv4Addr]) -> io::Result<SyncDevice> {
    let device = DeviceBuilder::new().name(DEVICE).mtu(PACKET_BYTES_MAX).build_sync()?;
    for address in addresses {
        netlink::add_address(DEVICE, *address, PREFIX)?;
    }
    Ok(device)
}

#[cfg(test)]
mod tests;
