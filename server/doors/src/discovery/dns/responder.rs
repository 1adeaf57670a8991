//! Answers DNS queries from the cache: applies the rate limit, checks whether anonymous access is allowed, and
//! counts the results.

use super::rates::Rates;
use super::reply::{self, DnsTransport, ZoneSource};
use super::tcp_shares::DnsTcpShares;
use super::zone::{RegisteredServices, Zone};
use crate::discovery::cache::Cache;
use crate::discovery::leader::{consistency_at, read_leader};
use futures::future::BoxFuture;
use hickory_proto::op::ResponseCode;
use oarlock_base::observe::discovery::DiscoveryCounts;
use oarlock_base::open_files::OpenFileLimits;
use oarlock_node::shell::handle::Handle;
use oarlock_types::Caller;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

/// Largest number of queries that wait for the member to read a leader. Further ones get SERVFAIL.
const LEADER_READS_MAX: usize = 256;

/// The reply to a packet, which is `None` if the packet gets none.
pub enum DnsOutcome {
    /// The reply is known.
    Ready(Option<Vec<u8>>),
    /// The member has to read a leader first.
    AfterRead(BoxFuture<'static, Option<Vec<u8>>>),
}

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
    pub(super) shares: DnsTcpShares,
    leader_reads: Arc<Semaphore>,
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
            shares: DnsTcpShares::default(),
            leader_reads: Arc::new(Semaphore::new(LEADER_READS_MAX)),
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

    /// Answers a packet.
    pub fn answer(self: &Arc<Self>, packet: &[u8], from: IpAddr, transport: DnsTransport) -> DnsOutcome {
        if !self.rates.admit(from, Instant::now()) {
            self.counts.query("none", "limited");
            return DnsOutcome::Ready(None);
        }
        let source = self.source();
        let Some(election) = source.ok().flatten().and_then(|zone| zone.election_in(packet)) else {
            return DnsOutcome::Ready(self.reply(packet, transport, source, None));
        };
        let Ok(permit) = self.leader_reads.clone().try_acquire_owned() else {
            return DnsOutcome::Ready(self.reply(packet, transport, Err(ResponseCode::ServFail), None));
        };
        let responder = self.clone();
        let packet = packet.to_vec();
        DnsOutcome::AfterRead(Box::pin(async move {
            let consistency = consistency_at(responder.cache.age());
            let read = read_leader(&responder.handle, &Caller::Server, &election, consistency);
            let (source, value) = match read.await {
                Ok(leader) => (responder.source(), leader.map(|leader| leader.value)),
                Err(_) => (Err(ResponseCode::ServFail), None),
            };
            drop(permit);
            responder.reply(&packet, transport, source, value.as_deref())
        }))
    }

    /// Returns the zone, if queries may be answered from it now.
    fn source(&self) -> ZoneSource<'_> {
        if self.handle.auth_enabled() && !self.anonymous {
            Ok(None)
        } else if self.cache.is_loaded() && !self.handle.is_outdated() {
            Ok(Some(&self.zone))
        } else {
            Err(ResponseCode::ServFail)
        }
    }

    fn reply(
        &self,
        packet: &[u8],
        transport: DnsTransport,
        source: ZoneSource<'_>,
        leader: Option<&[u8]>,
    ) -> Option<Vec<u8>> {
        let is_incomplete = std::cell::Cell::new(false);
        let of = |service: &str| {
            let found = self.cache.service(service).inspect_err(|_| is_incomplete.set(true));
            found.map(|found| found.instances).unwrap_or_default()
        };
        let revision = self.cache.revision().get();
        let registered = RegisteredServices { of: &of, revision, age: self.cache.age(), leader };
        let reply_from = |source| reply::reply(packet, transport, source, &registered, &mut rand::rng());

        let mut reply = reply_from(source);
        if is_incomplete.get() {
            reply = reply_from(Err(ResponseCode::ServFail));
        }
        self.counts.query(reply.kind, reply.result);
        Some(reply.packet).filter(|packet| !packet.is_empty())
    }
}
