//! Shares of the limit on TCP connections, so that one address cannot take them all.

use oarlock_base::net::remote::network;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Connections that an address may have for each one that stays free. A lone address gets seven eighths.
const HELD_PER_FREE: usize = 7;

/// The networks that have connections. Each connection holds a reference to its network.
#[derive(Default)]
pub(super) struct DnsTcpShares(Mutex<HashMap<IpAddr, Weak<IpAddr>>>);

impl DnsTcpShares {
    /// Counts a connection until the result is dropped. Returns `None` if its address has too many, given that only
    /// `free` more can be accepted.
    pub(super) fn admit(&self, from: IpAddr, free: usize) -> Option<Arc<IpAddr>> {
        let network = network(from);
        let mut networks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        networks.retain(|_, connections| connections.strong_count() > 0);
        let connections = networks.entry(network).or_default();
        if connections.strong_count() > HELD_PER_FREE * free {
            return None;
        }

        let share = connections.upgrade().unwrap_or_else(|| Arc::new(network));
        *connections = Arc::downgrade(&share);
        Some(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_with_most_connections_is_refused_and_a_newcomer_is_not() {
        let shares = DnsTcpShares::default();
        let leaking = IpAddr::from([127, 0, 0, 1]);
        let held: Vec<_> = (0..256).rev().map_while(|free| shares.admit(leaking, free)).collect();
        assert_eq!(held.len(), 224);
        assert!(shares.admit(IpAddr::from([127, 0, 0, 2]), 0).is_some());
        drop(held);
        assert!(shares.admit(leaking, 0).is_some());
    }
}
