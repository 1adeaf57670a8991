//! Wiring of the doors: connects all APIs with the member, and serves them on its ports.

use crate::listeners::Listeners;
use crate::snapshots::MemberSnapshots;
use crate::start::RunningServer;
use axum::Router;
use axum::middleware::from_fn_with_state;
use oarlock_base::config::{Config, Url};
use oarlock_base::net::connection_limit::ConnectionLimit;
use oarlock_base::net::listen::TransportSecurity;
use oarlock_base::observe::calls::Calls;
use oarlock_base::observe::log_rate_limit::LogRateLimit;
use oarlock_base::open_files::OpenFileLimits;
use oarlock_base::tls::Authorities;
use oarlock_base::turns::Turns;
use oarlock_base::wall_clock::now_ms;
use oarlock_console::Console;
use oarlock_doors::auth::Authenticator;
use oarlock_doors::diagnosis::{ClusterDoctor, CrashHistory};
use oarlock_doors::discovery::api::ServiceApi;
use oarlock_doors::discovery::cache::{Cache, CacheSource};
use oarlock_doors::discovery::dns::{DnsResponder, Sockets, Zone};
use oarlock_doors::metrics::Exposition;
use oarlock_doors::native::door::{NativeDoor, NativeLimits};
use oarlock_doors::pools::planner;
use oarlock_doors::port::call_counter::count_calls;
use oarlock_doors::port::h2::{CallTable, Services};
use oarlock_doors::port::http;
use oarlock_doors::port::listener::{self, ListenerContext};
use oarlock_doors::port::memory_budget::{self, MemoryBudget};
use oarlock_doors::port::origin::{self, Origins};
use oarlock_doors::port::snapshots::SnapshotSource;
use oarlock_doors::port::spare;
use oarlock_doors::port::waiting_calls::end_when_out_of_service;
use oarlock_doors::rest::RestApi;
use oarlock_doors::{etcd, json, native};
use oarlock_node::shell::handle::Handle;
use oarlock_node::shell::lifecycle::MemberStartError;
use oarlock_node::storage::data_dir::MEMBER;
use oarlock_zookeeper::{KerberosAcceptor, ZooKeeperPort, ZooKeeperPortSetup};
use slog::{Logger, info};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// Interval at which gRPC's health service is updated.
const HEALTH_EVERY: Duration = Duration::from_millis(500);
/// Size of a stream's frame in addition to the largest write, in bytes.
const FRAME_ROOM: usize = 64 << 10;
/// Maximum number of connections to the ports for metrics and health checks. Clients' connections do not count towards
/// it.
const MONITORING_CONNECTIONS: usize = 16;
/// Open files for these connections, and for spare ones.
const MONITORING_FILES: usize = 32;

impl RunningServer {
    /// Notes this start, and begins to collect the facts for the findings.
    fn doctor(&self, gate: Arc<Authenticator>, config: &Config) -> Arc<ClusterDoctor> {
        let crashes = CrashHistory::note_start(&config.data_dir.join(MEMBER), now_ms());
        ClusterDoctor::start(&self.node, gate, config, self.closing.clone(), crashes)
    }

    /// Opens all doors and begins to serve clients.
    ///
    /// # Errors
    /// The descriptions of the APIs cannot be read.
    pub(crate) fn open_doors(
        &self,
        (listeners, dns): (Listeners, Vec<Sockets>),
        authorities: Option<Authorities>,
        gate: Arc<Authenticator>,
        config: &Config,
        logger: &Logger,
    ) -> Result<(), MemberStartError> {
        let handle = self.node.handle();
        let request_bytes = config.bounds.request_bytes;
        let frame_bytes = NativeLimits::default().frame_bytes.max(request_bytes + FRAME_ROOM);
        let election = Duration::from_millis(config.timing.election_ms);
        let limits = NativeLimits { request_bytes, frame_bytes, election, ..NativeLimits::default() };
        let snapshots: Arc<dyn SnapshotSource> =
            Arc::new(MemberSnapshots::new(self.node.backup(), config.memory.limit_bytes));
        let doctor = self.doctor(gate.clone(), config);
        let door = NativeDoor::new(handle.clone(), limits, Some(snapshots.clone()), gate.clone())
            .certified(authorities)
            .with_doctor(doctor.clone())
            .with_zookeeper(&config.zookeeper)
            .with_sites(self.node.site_operations());
        let unreadable = |error: &dyn std::fmt::Display| MemberStartError::System {
            what: "the schemas do not read",
            source: io::Error::other(error.to_string()),
        };
        let counts = Calls::of(oarlock_proto::DESCRIPTORS).map_err(|error| unreadable(&error))?;
        let (grpc, reporter) = native::routes(door.clone()).map_err(|error| unreadable(&error))?;
        let etcd_limits = etcd::door::EtcdLimits {
            request_bytes,
            election,
            txn_ops: config.bounds.txn_ops,
            ..etcd::door::EtcdLimits::default()
        };
        let defragmenter = self.node.defragmenter();
        let setup = etcd::EtcdSetup { emulation: config.emulation, snapshots, defragmenter };
        let etcd_door = etcd::door::EtcdDoor::new(handle.clone(), etcd_limits, gate.clone());
        let kv = etcd::kv::EtcdKvService::new(etcd_door.clone());
        let grpc = etcd::add_to(grpc, &etcd_door, &kv, &setup);
        let grpc = native::identity::refuse_other_clusters(grpc.into_axum_router(), handle);
        let grpc = count_calls(end_when_out_of_service(grpc, handle), &counts);
        let json_apis = [&etcd::gateway::API, &native::gateway::APPLICATION_API, &native::gateway::SITES_API];
        let gateway = json::routes(&json_apis, &grpc.clone().into(), request_bytes);
        let console =
            Console::new(handle.clone(), gate.clone(), doctor.clone(), &config.web, self.closing.clone());
        let origins = Origins::new(handle.clone(), config.web.clone());
        let rest = self.rest_api(gate.clone(), origins.clone(), request_bytes);
        let discovery = self.discovery(gate, dns, config, logger);
        let exposition = Exposition::new(
            self.node.metrics(),
            &counts,
            handle.clone(),
            self.node.transport().traffic(),
            config.emulation,
        );
        let plain = http::routes(handle.clone(), exposition.with_findings(doctor.clone()), config.emulation);
        let router = grpc
            .merge(gateway)
            .merge(discovery)
            .merge(rest)
            .merge(plain.clone())
            .fallback(http::unknown)
            .layer(from_fn_with_state(origins, origin::check))
            .merge(console.routes());
        let calls = etcd::add_calls(native::add_calls(CallTable::new(counts), &door), &kv);
        let services = Services { calls, router, node: handle.clone() };
        self.serve(listeners, services, plain.fallback(http::unknown), &doctor, config, logger);
        let tasks = self.node.tasks();
        tasks.spawn(report_health(reporter, handle.clone()));
        tasks.spawn(planner::run(handle.clone(), tasks.clone(), logger.clone()));
        Ok(())
    }

    /// Accepts connections: on the ports for all APIs, on ZooKeeper's, and on those for metrics and health checks only.
    fn serve(
        &self,
        listeners: Listeners,
        all: Services,
        plain: Router,
        doctor: &ClusterDoctor,
        config: &Config,
        logger: &Logger,
    ) {
        let tasks = self.node.tasks();
        let ledger = self.node.handle().ledger();
        let room = MemoryBudget::new(memory_budget::MemoryLimits::of(ledger));
        let port = |services: Services, connections: usize, files: usize| {
            Arc::new(ListenerContext {
                newcomers: Turns::default(),
                services: Arc::new(services),
                connections: ConnectionLimit::new(connections, files, ledger.clone(), logger.clone()),
                spare_refusal: native::errors::unavailable(spare::REFUSAL),
                streams: config.bounds.streams,
                room: room.clone(),
                bytes: self.node.metrics().client_bytes.clone(),
                closing: self.closing.clone(),
                tasks: tasks.clone(),
                proxies: config.web.proxies.clone(),
                logger: logger.clone(),
                refusals: LogRateLimit::default(),
            })
        };
        let plain = Services { calls: CallTable::default(), router: plain, node: all.node.clone() };
        let all = port(all, config.bounds.connections, OpenFileLimits::now().connections);
        let plain = port(plain, MONITORING_CONNECTIONS, MONITORING_FILES);
        doctor.count_connections(all.connections.clone());
        self.serve_zookeeper(
            listeners.zookeeper,
            listeners.kerberos,
            all.connections.clone(),
            config,
            logger,
        );
        for (sockets, port) in [(listeners.client, all), (listeners.metrics, plain)] {
            for (socket, opening) in sockets {
                tasks.spawn(listener::run(socket, opening, port.clone()));
            }
        }
    }

    /// Accepts ZooKeeper's clients. They share the limit on connections with all other clients.
    fn serve_zookeeper(
        &self,
        sockets: Vec<(TcpListener, TransportSecurity)>,
        kerberos: Option<Arc<KerberosAcceptor>>,
        connections: Arc<ConnectionLimit>,
        config: &Config,
        logger: &Logger,
    ) {
        if sockets.is_empty() {
            return;
        }
        if let Some(kerberos) = &kerberos {
            info!(logger, "accepting Kerberos tickets"; "principal" => kerberos.principal());
        }

        let tasks = self.node.tasks();
        let port = ZooKeeperPort::new(ZooKeeperPortSetup {
            handle: self.node.handle().clone(),
            settings: config.zookeeper.clone(),
            kerberos,
            data_dir: config.data_dir.clone(),
            counts: self.node.metrics().zookeeper.clone(),
            connections,
            closing: self.closing.clone(),
            tasks: tasks.clone(),
            proxies: config.web.proxies.clone(),
            logger: logger.clone(),
        });
        for (socket, security) in sockets {
            if let Ok(address) = socket.local_addr() {
                let has_tls = !matches!(security, TransportSecurity::Clear);
                info!(logger, "serving ZooKeeper clients"; "at" => %address, "tls" => has_tls);
            }
            tasks.spawn(port.clone().run(socket, security));
        }
    }

    /// Returns the routes of the REST API of keys, locks and elections.
    fn rest_api(&self, gate: Arc<Authenticator>, origins: Origins, request_bytes: usize) -> Router {
        let api = RestApi {
            handle: self.node.handle().clone(),
            gate,
            origins,
            request_bytes,
            counts: self.node.metrics().discovery.clone(),
            tasks: self.node.tasks().clone(),
            closing: self.closing.clone(),
        };
        api.routes()
    }

    /// Starts service discovery: answers DNS, and returns the routes of the HTTP API.
    fn discovery(
        &self,
        gate: Arc<Authenticator>,
        dns: Vec<Sockets>,
        config: &Config,
        logger: &Logger,
    ) -> Router {
        let (handle, tasks) = (self.node.handle(), self.node.tasks());
        let counts = self.node.metrics().discovery.clone();
        let source = CacheSource {
            handle: handle.clone(),
            tasks: tasks.clone(),
            counts: counts.clone(),
            bytes_max: config.memory.registry_bytes(),
            logger: logger.clone(),
        };
        let cache = Cache::new(source);
        if !dns.is_empty() {
            info!(logger, "answering DNS"; "at" => format!("{:?}", addresses(&dns)), "domain" => %config.dns.domain);
            let listening: Vec<IpAddr> = addresses(&dns).iter().map(SocketAddr::ip).collect();
            let advertised: Vec<IpAddr> =
                config.addresses.advertise_client.iter().filter_map(Url::ip).collect();
            let servers = config.dns.servers(&listening, &advertised);
            let zone = Zone::new(config.dns.clone(), servers);
            let desk =
                DnsResponder::new(zone, cache.clone(), handle.clone(), config.dns.anonymous, counts.clone());
            dns.into_iter().for_each(|sockets| sockets.serve(&desk, tasks, logger));
        }
        ServiceApi::new(handle.clone(), gate, cache, counts).routes()
    }
}

fn addresses(dns: &[Sockets]) -> Vec<SocketAddr> {
    dns.iter().filter_map(Sockets::address).collect()
}

/// Keeps gRPC's health service up to date.
async fn report_health(reporter: HealthReporter, handle: Handle) {
    loop {
        let status = if handle.takes_clients() { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status("", status).await;
        tokio::time::sleep(HEALTH_EVERY).await;
    }
}
