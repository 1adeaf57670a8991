//! etcd's v3 API: the gRPC services of etcd 3.5 to 3.7 on Oarlock's state.
//!
//! Every service checks the form of a request as etcd does, converts it, asks the member through [`door`], and converts
//! the reply. Errors have etcd's own codes and texts ([`errors`]), because clients compare them. A lease is a session.
//! Keys, revisions and versions are the same as in every other API.

#![allow(clippy::result_large_err, reason = "tonic's services return `Status`, which is large, by value")]

mod alarms;
pub mod auth;
pub mod cluster;
pub mod convert;
pub mod door;
pub mod errors;
pub mod gateway;
mod hash;
mod keep_alive_order;
pub mod kv;
pub mod leader;
pub mod lease;
pub mod maintenance;
mod migration;
pub mod oversize;
pub mod recipes;
pub mod snapshot_file;
pub mod watch;

use crate::port::grpc::add_service;
use crate::port::h2::{CallTable, Limit};
use crate::port::snapshots::SnapshotSource;
use auth::EtcdAuthService;
use cluster::EtcdClusterService;
use door::EtcdDoor;
use kv::{EtcdKvService, calls};
use lease::LeaseService;
use maintenance::EtcdMaintenanceService;
use migration::MigrationService;
use oarlock_base::config::Emulation;
use oarlock_proto::etcd::etcdserverpb::auth_server::AuthServer;
use oarlock_proto::etcd::etcdserverpb::cluster_server::ClusterServer;
use oarlock_proto::etcd::etcdserverpb::kv_server::KvServer;
use oarlock_proto::etcd::etcdserverpb::lease_server::LeaseServer;
use oarlock_proto::etcd::etcdserverpb::maintenance_server::MaintenanceServer;
use oarlock_proto::etcd::etcdserverpb::watch_server::WatchServer;
use oarlock_proto::etcd::v3electionpb::election_server::ElectionServer;
use oarlock_proto::etcd::v3lockpb::lock_server::LockServer;
use oarlock_proto::unstable::migration::migration_server::MigrationServer;
use oarlock_types::limits::PROPOSAL_BYTES_MAX;
use recipes::election::ElectionService;
use recipes::lock::EtcdLockService;
use std::sync::Arc;
use tonic::service::Routes;
use watch::EtcdWatchService;

/// Bytes by which a message may exceed the largest request (etcd's own number).
const OVERHEAD_BYTES: usize = 512 * 1024;

/// Settings of the services, and the source of their snapshots.
#[derive(Clone)]
pub struct EtcdSetup {
    /// Version and quota that clients are told.
    pub emulation: Emulation,
    /// Source of snapshots for backups.
    pub snapshots: Arc<dyn SnapshotSource>,
    /// Frees disk space.
    pub defragmenter: oarlock_node::shell::runtime::Defragmenter,
}

/// Adds etcd's services to those of the port.
pub fn add_to(mut routes: Routes, door: &Arc<EtcdDoor>, kv: &EtcdKvService, setup: &EtcdSetup) -> Routes {
    let limit = Limit::of(message_bytes(door));
    let maintenance = EtcdMaintenanceService::new(door.clone(), setup.clone());
    add_service::<KvServer<_>, _>(&mut routes, kv.clone(), kv_limit(door));
    add_service::<AuthServer<_>, _>(&mut routes, EtcdAuthService::new(door.clone()), limit);
    add_service::<LeaseServer<_>, _>(&mut routes, LeaseService::new(door.clone()), limit);
    add_service::<WatchServer<_>, _>(&mut routes, EtcdWatchService::new(door.clone()), limit);
    add_service::<LockServer<_>, _>(&mut routes, EtcdLockService::new(door.clone()), limit);
    add_service::<ElectionServer<_>, _>(&mut routes, ElectionService::new(door.clone()), limit);
    add_service::<ClusterServer<_>, _>(&mut routes, EtcdClusterService::new(door.clone()), limit);
    add_service::<MaintenanceServer<_>, _>(&mut routes, maintenance, limit);

    // One revision of etcd can be far larger than the request that made it.
    add_service::<MigrationServer<_>, _>(
        &mut routes,
        MigrationService(door.clone()),
        Limit::of(PROPOSAL_BYTES_MAX),
    );
    routes
}

/// Adds the most frequent calls of etcd's clients to the table of calls that are served without a task of their own.
pub fn add_calls(table: CallTable, kv: &EtcdKvService) -> CallTable {
    let limit = kv_limit(kv.door());
    table
        .with::<calls::RangeCall>(kv, limit)
        .with::<calls::PutCall>(kv, limit)
        .with::<calls::DeleteRangeCall>(kv, limit)
        .with::<calls::TxnCall>(kv, limit)
}

fn kv_limit(door: &EtcdDoor) -> Limit {
    Limit { bytes: message_bytes(door), refuse: oversize::refused }
}

/// Returns the maximum size of a message in bytes. As in etcd, a request that is slightly too large gets an error of
/// the service, and a larger one an error of the transport. Responses of watches are split from this size on.
fn message_bytes(door: &EtcdDoor) -> usize {
    door.limits().request_bytes + OVERHEAD_BYTES
}
