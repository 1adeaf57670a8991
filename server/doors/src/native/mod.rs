//! The native API: gRPC services on top of [`Handle`](oarlock_node::shell::handle::Handle).
//!
//! Each request is validated and converted ([`convert`]) and sent to the node, and the node's reply is
//! converted back. This module does not depend on Raft.
//!
//! Modules in reading order: [`door`], [`convert`], [`errors`], [`subjects`]; [`calls`], the most frequent calls; the
//! unary services [`kv`], [`session`], [`locks`], [`pools`], [`cluster`], [`sites`], [`maintenance`], [`doctor`] and [`auth`];
//! the services `queues`, `registry` and `jobs`, which are `composed` of reads and transactions;
//! then the streams: [`stream`] and [`frames`], which receive and send on a session stream, [`attach`], [`watch`],
//! [`following`] and [`archive`].

#![allow(clippy::result_large_err, reason = "tonic's services return `Status`, which is large, by value")]

pub mod archive;
pub mod attach;
pub mod auth;
pub mod calls;
pub mod cluster;
mod composed;
pub mod convert;
pub mod doctor;
pub mod door;
pub mod errors;
mod features;
pub mod following;
pub mod frames;
pub mod gateway;
pub mod identity;
pub mod invitations;
mod jobs;
mod key_reuse;
pub mod kv;
pub mod locks;
pub mod maintenance;
pub mod ops;
pub mod pages;
pub mod pools;
mod queues;
mod registry;
pub mod session;
pub mod sites;
pub mod snapshots;
pub mod stream;
pub mod subjects;
pub mod tags;
pub mod watch;
pub mod watch_ids;
pub mod znodes;

#[cfg(test)]
mod tests;

use crate::port::grpc::{DEFAULT_MESSAGE_BYTES, add_service};
use crate::port::h2::{CallTable, Limit};
use archive::ArchiveService;
use auth::AuthService;
use cluster::ClusterService;
use doctor::DoctorService;
use door::{NativeDoor, NativeLimits};
use features::FeatureService;
use identity::IdentityService;
use jobs::JobService;
use kv::KvService;
use locks::LockService;
use locks::leader::LeaderService;
use maintenance::MaintenanceService;
use oarlock_proto::v1::archive_server::ArchiveServer;
use oarlock_proto::v1::departures_server::DeparturesServer;
use oarlock_proto::v1::doctor_server::DoctorServer;
use oarlock_proto::v1::features_server::FeaturesServer;
use oarlock_proto::v1::identity_server::IdentityServer;
use oarlock_proto::v1::jobs_server::JobsServer;
use oarlock_proto::v1::leaders_server::LeadersServer;
use oarlock_proto::v1::queues_server::QueuesServer;
use oarlock_proto::v1::registry_server::RegistryServer;
use oarlock_proto::v1::znodes_server::ZnodesServer;
use oarlock_proto::v1::{
    auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer, locks_server::LocksServer,
    maintenance_server::MaintenanceServer, pools_server::PoolsServer, sessions_server::SessionsServer,
    sites_server::SitesServer, watch_server::WatchServer,
};
use pools::PoolService;
use pools::departure::DepartureService;
use queues::QueueService;
use registry::RegistryService;
use session::SessionService;
use sites::SiteService;
use std::sync::Arc;
use tonic::service::Routes;
use tonic_health::server::HealthReporter;
use watch::WatchService;
use znodes::ZnodeService;

/// Bytes that a message may have in addition to the largest request, for keys, tokens and encoding.
const OVERHEAD_BYTES: usize = 512 * 1024;

/// Returns the services of the native API, together with gRPC's health and reflection services.
///
/// Use the reporter to set the health status when the node becomes ready. Health clients ask for the empty
/// service name.
///
/// # Errors
/// The embedded schemas cannot be read, which is a bug of the build.
pub fn routes(door: Arc<NativeDoor>) -> Result<(Routes, HealthReporter), tonic_reflection::server::Error> {
    let NativeLimits { request_bytes, frame_bytes, .. } = *door.limits();
    let (reporter, health) = tonic_health::server::health_reporter();
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(oarlock_proto::DESCRIPTORS)
    };
    let mut routes =
        Routes::new(health).add_service(reflection().build_v1()?).add_service(reflection().build_v1alpha()?);
    add_service::<SessionsServer<_>, _>(
        &mut routes,
        SessionService::new(door.clone()),
        Limit::of(frame_bytes),
    );

    let limit = Limit::of(request_bytes + OVERHEAD_BYTES);
    add_service::<KvServer<_>, _>(&mut routes, KvService::new(door.clone()), limit);
    add_service::<WatchServer<_>, _>(&mut routes, WatchService::new(door.clone()), limit);
    add_service::<LocksServer<_>, _>(&mut routes, LockService::new(door.clone()), limit);
    add_service::<PoolsServer<_>, _>(&mut routes, PoolService::new(door.clone()), limit);
    add_service::<LeadersServer<_>, _>(&mut routes, LeaderService(door.clone()), limit);
    add_service::<DeparturesServer<_>, _>(&mut routes, DepartureService(door.clone()), limit);
    add_service::<QueuesServer<_>, _>(&mut routes, QueueService::new(door.clone()), limit);
    add_service::<RegistryServer<_>, _>(&mut routes, RegistryService::new(door.clone()), limit);
    add_service::<JobsServer<_>, _>(&mut routes, JobService::new(door.clone()), limit);

    let limit = Limit::of(request_bytes.max(door.zookeeper().max_request_bytes) + OVERHEAD_BYTES);
    add_service::<ZnodesServer<_>, _>(&mut routes, ZnodeService::new(door.clone()), limit);

    let limit = Limit::of(DEFAULT_MESSAGE_BYTES);
    add_service::<ClusterServer<_>, _>(&mut routes, ClusterService::new(door.clone()), limit);
    add_service::<IdentityServer<_>, _>(&mut routes, IdentityService::new(door.clone()), limit);
    add_service::<FeaturesServer<_>, _>(&mut routes, FeatureService(door.clone()), limit);
    add_service::<ArchiveServer<_>, _>(&mut routes, ArchiveService::new(door.clone()), limit);
    add_service::<SitesServer<_>, _>(&mut routes, SiteService::new(door.clone()), limit);
    add_service::<DoctorServer<_>, _>(&mut routes, DoctorService::new(door.clone()), limit);
    add_service::<AuthServer<_>, _>(&mut routes, AuthService::new(door.clone()), limit);
    add_service::<MaintenanceServer<_>, _>(&mut routes, MaintenanceService::new(door), limit);
    Ok((routes, reporter))
}

/// Adds the most frequent calls of the native API to the table of calls that are served without a task.
pub fn add_calls(table: CallTable, door: &Arc<NativeDoor>) -> CallTable {
    let NativeLimits { request_bytes, frame_bytes, .. } = *door.limits();
    let limit = Limit::of(request_bytes + OVERHEAD_BYTES);
    table
        .with::<calls::Range>(door, limit)
        .with::<calls::Put>(door, limit)
        .with::<calls::Delete>(door, limit)
        .with::<calls::Txn>(door, limit)
        .with::<calls::GetOutcome>(door, limit)
        .with::<calls::CheckToken>(door, limit)
        .with::<calls::KeepAliveCall>(door, Limit::of(frame_bytes))
}
