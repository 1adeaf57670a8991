//! Name resolution that gives each address of a name its turn.
//!
//! A connector takes the first address that accepts the connection, and the kernel of a frozen member accepts it, too.

use futures::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use tonic::codegen::Service;

/// Resolver that puts the address first which has not been first for the longest time. Clones share their turns.
#[derive(Clone, Debug, Default)]
pub(crate) struct RotatingResolver {
    /// Addresses that have been first, by name, the latest last.
    used: Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>,
}

impl RotatingResolver {
    fn rotate(&self, name: &str, mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let used = used.entry(name.to_owned()).or_default();
        addresses.sort_by_key(|address| used.iter().position(|earlier| earlier == address));
        used.retain(|earlier| addresses.iter().skip(1).any(|address| address == earlier));
        used.extend(addresses.first());
        addresses
    }
}

impl Service<Name> for RotatingResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = std::io::Error;
    type Future = BoxFuture<'static, std::io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.clone();
        Box::pin(async move {
            let addresses = GaiResolver::new().call(name.clone()).await?.collect();
            Ok(resolver.rotate(name.as_str(), addresses).into_iter())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_is_first_in_turn_whatever_order_dns_has() {
        let resolver = RotatingResolver::default();
        let first_of = |hosts: [u8; 3]| {
            let addresses = hosts.map(|host| SocketAddr::from(([127, 0, 0, host], 0))).to_vec();
            resolver.rotate("name", addresses)[0].ip().to_string()
        };
        let firsts = [[1, 2, 3], [1, 2, 3], [2, 1, 3], [3, 2, 1], [1, 2, 4]].map(first_of);
        assert_eq!(firsts, ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.1", "127.0.0.4"]);
    }
}
