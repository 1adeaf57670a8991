//! Starts a member's core from the data on disk, after any repair that the state needs.

use super::VERSION;
use super::background::{BackgroundJob, BackgroundQueue};
use super::ledger_room::LedgerRoom;
use crate::core::member_core::{CoreOptions, MemberCore};
use crate::core::sites::FailoverOrder;
use crate::shell::lifecycle::{
    BackgroundStores, EntryNote, MemberIdentity, MemberStartError, MemoryFile, Stores, disk_bytes,
    read_failover_order, rebuild, repair_dir, repair_tables,
};
use crate::shell::peer::HandshakeIdentity;
use crate::storage::StorageError;
use crate::storage::state::StateOptions;
use crate::storage::table_damage::catch_damage;
use crossbeam::channel::Receiver;
use oarlock_base::config::{Config, texts};
use oarlock_base::observe::Metrics;
use oarlock_types::{ClusterId, MemberId};
use slog::{Logger, crit, info};
use std::sync::Arc;

/// A core that has not run a round yet, and the files that belong to it.
pub(super) struct OpenedCore {
    pub(super) core: MemberCore,
    pub(super) stores: Arc<BackgroundStores>,
    pub(super) order: Option<FailoverOrder>,
    pub(super) memory: Arc<MemoryFile>,
    pub(super) room: Arc<LedgerRoom>,
    pub(super) entry_note: Arc<EntryNote>,
    pub(super) metrics: Metrics,
    pub(super) background: BackgroundQueue,
    /// Jobs in that queue, which no thread takes yet.
    pub(super) jobs: Receiver<BackgroundJob>,
}

/// Repairs the state if necessary, and opens it.
pub(super) async fn open(
    config: &Config,
    identity: &MemberIdentity,
    local: &HandshakeIdentity,
    logger: &Logger,
) -> Result<OpenedCore, MemberStartError> {
    // The rebuild comes second, because only it knows which members have the right state.
    if repair_dir(&config.data_dir).exists() {
        repair_tables(config, identity, local, logger).await?;
    }
    rebuild(config, identity, local, logger).await?;

    let attempt = || catch_damage(|| open_as_it_is(config, identity, logger))?;
    match attempt() {
        Err(MemberStartError::Storage(damage @ StorageError::DamagedTable(_))) => {
            crit!(logger, "this member cannot start with its tables"; "error" => %damage);
        }
        opened => return opened,
    }

    repair_tables(config, identity, local, logger).await?;
    attempt().map_err(|error| match error {
        MemberStartError::Storage(damage @ StorageError::DamagedTable(_)) => {
            MemberStartError::Unrepaired(damage)
        }
        other => other,
    })
}

fn open_as_it_is(
    config: &Config,
    identity: &MemberIdentity,
    logger: &Logger,
) -> Result<OpenedCore, MemberStartError> {
    let metrics = Metrics::default();
    let (background, jobs) = BackgroundQueue::new();
    let stores = Stores::open(config, identity, &metrics, background.helper(), logger)?;
    let node = MemberId(identity.owner.member_id);
    info!(logger, "starting"; "version" => VERSION, "cluster" => %ClusterId(identity.owner.cluster_id),
        "id" => %node, "runtime" => format!("{:?}", config.arrangement),
        "memory_limit_mib" => config.memory_limit.bytes >> 20, "memory_limit_from" => &config.memory_limit.source);
    let order = read_failover_order(&config.data_dir)?;
    let memory = Arc::new(MemoryFile::open(&config.data_dir, identity.owner.cluster_id)?);

    let boot = rand::random::<u64>().max(1);
    let (replica, state, stores) = stores.into_replica(config, boot, order.as_ref(), logger)?;
    let options = core_options(config, node, boot, stores.state_options());
    let room = LedgerRoom::new(config.memory.ledger_bytes);
    let options =
        CoreOptions { failover: order.clone(), room: room.clone(), memory: memory.get(), ..options };
    let entry_note = Arc::new(EntryNote::open(&config.data_dir, state.applied(), replica.log_status().last));
    let halt_before = entry_note.halt.map(|halt| halt.index);
    let options = CoreOptions { entry_trace: Some(entry_note.clone()), halt_before, ..options };
    let core = MemberCore::new(options, replica, state, logger.clone())?;
    Ok(OpenedCore {
        core,
        stores: Arc::new(stores),
        order,
        memory,
        entry_note,
        room,
        metrics,
        background,
        jobs,
    })
}

fn core_options(config: &Config, node: MemberId, boot: u64, state: StateOptions) -> CoreOptions {
    let disk = disk_bytes(&config.data_dir);
    CoreOptions {
        tick_ms: config.timing.heartbeat_ms,
        election_ticks: config.timing.election_ticks(),
        applying_bytes: config.memory.applying_bytes,
        children_cache_bytes: config.memory.children_cache_bytes(),
        pending_requests_max: config.memory.queue_requests,
        pending_bytes_max: config.memory.queue_bytes,
        watch_progress_ms: config.emulation.watch_progress_ms,
        space_hard_bytes: config.bounds.reserve_on(disk),
        quota_bytes: config.emulation.quota_bytes.unwrap_or(u64::MAX),
        watch_buffer_bytes: config.bounds.watch_buffer_bytes,
        space_soft_bytes: config.bounds.warn_below_on(disk),
        state,
        peer_urls: texts(&config.addresses.advertise_peer),
        ..CoreOptions::new(node, boot, rand::random())
    }
}
