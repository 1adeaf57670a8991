//! Faults of the links between sites and between their machines.

use super::SiteRun;
use crate::sim::network::PacketEndpoint;
use crate::sim::queue::Time;
use crate::sim::scenario_client::SCENARIO_CLIENTS;

/// A fault of links. Sites and machines are named by their indexes.
#[derive(Clone, Copy, Debug)]
pub(super) enum LinkFault {
    /// No message passes between a site and the others.
    Cut { site: usize },
    /// No message passes from one site to another. The other direction works.
    OneWay { from: usize, to: usize },
    /// Messages between a site and the others take so much longer.
    Slow { site: usize, delay: Time },
    /// A machine reaches other sites, but not the other machines of its own.
    CutAtHome { machine: usize },
    /// A machine reaches its own site, but no other.
    CutAbroad { machine: usize },
    /// A machine reaches nothing.
    Isolated { machine: usize },
}

/// End of a link: a member on its machine, or a client.
#[derive(Clone, Copy)]
struct LinkEnd {
    endpoint: PacketEndpoint,
    site: usize,
    machine: Option<usize>,
}

impl LinkFault {
    fn blocks(self, from: LinkEnd, to: LinkEnd) -> bool {
        let touches = |machine| [from.machine, to.machine].contains(&Some(machine));
        match self {
            Self::Cut { site } => (from.site == site) != (to.site == site),
            Self::OneWay { from: one, to: other } => (from.site, to.site) == (one, other),
            Self::Slow { .. } => false,
            Self::CutAtHome { machine } => {
                touches(machine) && from.site == to.site && from.machine.and(to.machine).is_some()
            }
            Self::CutAbroad { machine } => touches(machine) && from.site != to.site,
            Self::Isolated { machine } => touches(machine),
        }
    }

    fn delay(self, from: LinkEnd, to: LinkEnd) -> Time {
        match self {
            Self::Slow { site, delay } if (from.site == site) != (to.site == site) => delay,
            _ => 0,
        }
    }
}

impl SiteRun<'_> {
    /// Sets all links of the network according to the faults that have not ended.
    pub(super) fn update_links(&mut self) {
        let now = self.now();
        self.link_faults.retain(|(_, until)| *until > now);
        let members = self.machines.iter().enumerate().filter_map(|(index, machine)| {
            let endpoint = PacketEndpoint::Node(machine.member?);
            Some(LinkEnd { endpoint, site: machine.site, machine: Some(index) })
        });
        let clients = self.clients.iter().map(|client| {
            let endpoint = PacketEndpoint::Client(SCENARIO_CLIENTS + client.number);
            LinkEnd { endpoint, site: client.site, machine: None }
        });
        let ends: Vec<LinkEnd> = members.chain(clients).collect();
        let faults = || self.link_faults.iter().map(|(fault, _)| *fault);
        let network = &mut self.world.network;
        for (from, to) in ends.iter().flat_map(|from| ends.iter().map(move |to| (*from, *to))) {
            if faults().any(|fault| fault.blocks(from, to)) {
                network.block(from.endpoint, to.endpoint);
            } else {
                network.open(from.endpoint, to.endpoint);
            }
            let distance = if from.site == to.site { 0 } else { self.distance };
            let delay = distance + faults().map(|fault| fault.delay(from, to)).max().unwrap_or(0);
            network.delay(from.endpoint, to.endpoint, delay);
        }
    }

    /// Returns whether one machine can call another one, which needs both directions.
    pub(super) fn can_call(&self, from: usize, to: usize) -> bool {
        let end = |machine: usize| {
            let (endpoint, site) = (PacketEndpoint::Node(0), self.machines[machine].site);
            LinkEnd { endpoint, site, machine: Some(machine) }
        };
        let is_blocked = |(fault, _): &(LinkFault, Time)| {
            fault.blocks(end(from), end(to)) || fault.blocks(end(to), end(from))
        };
        from == to || !self.link_faults.iter().any(is_blocked)
    }
}
