//! Answers DNS queries from the cache: applies the rate limit, checks whether anonymous access is allowed, and
//! counts the results.

use super::rates::Rates;
use super::reply::{self, DnsTransport};
use super::zone::{RegisteredServices, Zone};
use crate::discovery::cache::Cache;
use hickory_proto::op::ResponseCode;
use oarlock_base::observe::discovery::DiscoveryCounts;
use oarlock_base::open_files::OpenFileLimits;
use oarlock_node::handle::Handle;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

/// Answers DNS queries from the cache.
pub struct DnsResponder {
    zone: Zone,
    cache: Arc<Cache>,
    handle: Handle,
    /// True to answer while authentication is enabled, although DNS clients cannot authenticate.
    anonymous: bool,
    rates: Rates,
    counts: DiscoveryCounts,
    connections: Arc<Semaphore>,
}

impl DnsResponder {
    /// Creates a responder for this zone.
    pub fn new(
        zone: Zone,
        cache: Arc<Cache>,
        handle: Handle,
        anonymous: bool,
        counts: DiscoveryCounts,
    ) -> Arc<Self> {
        let connections = Arc::new(Semaphore::new(OpenFileLimits::now().dns));
        Arc::new(Self {
            zone,
            cache,
            handle,
            anonymous,
            rates: Rates::new(Instant::now()),
            counts,
            connections,
        })
    }

    /// Starts the cache, so that the registry is read before the first query arrives.
    pub fn begin(&self) {
        self.cache.begin();
    }

    /// Permits for TCP connections. All addresses share them, because the process has one limit of open files.
    pub fn connections(&self) -> &Arc<Semaphore> {
        &self.connections
    }

    /// Returns the reply to a packet, or `None` if the packet gets none.
    pub fn answer(&self, packet: &[u8], from: IpAddr, transport: DnsTransport) -> Option<Vec<u8>> {
        if !self.rates.admit(from, Instant::now()) {
            self.counts.query("none", "limited");
            return None;
        }
        let source = if self.handle.auth_enabled() && !self.anonymous {
            Ok(None)
        } else if self.cache.is_loaded() && !self.handle.is_outdated() {
            Ok(Some(&self.zone))
        } else {
            Err(ResponseCode::ServFail)
        };
        let of = |service: &str| self.cache.service(service).instances;
        let registered = RegisteredServices { of: &of, revision: self.cache.revision().get() };
        let reply = reply::reply(packet, transport, source, &registered, &mut rand::rng());
        self.counts.query(reply.kind, reply.result);
        Some(reply.packet).filter(|packet| !packet.is_empty())
    }
}
