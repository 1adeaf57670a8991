//! Counters of service discovery.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

/// Kind of a request to the HTTP API of service discovery, or to that of keys and locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceCall {
    /// Lists the services.
    List,
    /// Lists the instances of a service.
    Resolve,
    /// Reads one instance.
    Get,
    /// Streams the changes of a service.
    Stream,
    /// Registers an instance.
    Register,
    /// Keeps an instance alive.
    Alive,
    /// Deregisters an instance.
    Deregister,
    /// Reads the leader of an election.
    Leader,
    /// Reads a key.
    GetKey,
    /// Writes a key.
    PutKey,
    /// Deletes a key.
    DeleteKey,
    /// Acquires a lock or a leadership.
    Acquire,
    /// Renews a lock or a leadership.
    Renew,
    /// Releases a lock or a leadership.
    Release,
    /// Requests of other kinds.
    Other,
}

impl ServiceCall {
    const fn word(self) -> &'static str {
        match self {
            Self::List => "list",
            Self::Resolve => "resolve",
            Self::Get => "get",
            Self::Stream => "stream",
            Self::Register => "register",
            Self::Alive => "alive",
            Self::Deregister => "deregister",
            Self::Leader => "leader",
            Self::GetKey => "get_key",
            Self::PutKey => "put_key",
            Self::DeleteKey => "delete_key",
            Self::Acquire => "acquire",
            Self::Renew => "renew",
            Self::Release => "release",
            Self::Other => "other",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    call: &'static str,
    status: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QueryLabels {
    r#type: &'static str,
    result: &'static str,
}

/// Counters of service discovery.
#[derive(Clone, Debug, Default)]
pub struct DiscoveryCounts {
    calls: Family<CallLabels, Counter>,
    queries: Family<QueryLabels, Counter>,
    /// Services known to this member that have instances.
    pub services: Gauge<u64, AtomicU64>,
    /// Instances known to this member.
    pub instances: Gauge<u64, AtomicU64>,
}

impl DiscoveryCounts {
    /// Counts a request to the HTTP API by its kind and the status of its response.
    pub fn call(&self, call: ServiceCall, status: u16) {
        self.calls.get_or_create(&CallLabels { call: call.word(), status: status.into() }).inc();
    }

    /// Counts a DNS query by its type and result.
    pub fn query(&self, r#type: &'static str, result: &'static str) {
        self.queries.get_or_create(&QueryLabels { r#type, result }).inc();
    }

    /// Registers these counters with Prometheus.
    pub fn register(&self, registry: &mut Registry) {
        let counts = self.clone();
        registry.register("services_requests", "HTTP requests", counts.calls);
        registry.register("dns_queries", "DNS queries", counts.queries);
        registry.register("services", "Services with instances", counts.services);
        registry.register("service_instances", "Registered instances", counts.instances);
    }
}
