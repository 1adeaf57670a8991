//! A running member: its threads and tasks.
//!
//! One thread runs the [core](crate::core::member_core), as a task beside the connections to other members. In the *compact*
//! arrangement it serves the clients, too. In the *spread* one, up to four other threads do that. Passing a request to
//! another thread costs more than executing it, so *compact* makes better use of two processor cores.
//!
//! Three more threads do work that would delay the core: one syncs the log, one applies heavy entries, and one writes the
//! state to disk, handles snapshots and prepares files for the log.

mod apply_thread;
mod background;
mod busy_time;
mod clock;
mod conflicts;
mod core_loop;
mod core_task;
mod core_thread;
mod halt_recovery;
mod ledger_room;
mod moved_members;
mod opened_core;
mod peer_events;
mod peer_port;
mod scrub;
mod sites;
mod space;
mod sync_thread;
mod table_check;
mod upkeep;

pub use self::background::Backup;
pub use self::core_loop::ExitReason;
pub use self::peer_port::{listen, open_peer_certificates};
pub use self::sites::{FormerMemberCondition, SiteOperations};
pub use self::space::Defragmenter;

use self::background::{BackgroundJob, BackgroundQueue, BackgroundWorker};
use self::conflicts::CallerConflicts;
use self::core_loop::{CoreLoop, OutputTargets};
use self::moved_members::MemberSearch;
use self::opened_core::OpenedCore;
use self::peer_events::MemberInbox;
use self::peer_port::PeerPort;
use self::table_check::TableCheck;
use crate::core::io::CoreInput;
use crate::core::request::{MemberReply, MemberRequest, MemberStatus};
use crate::shell::handle::{Handle, LocalMember};
use crate::shell::lifecycle::{
    BackgroundStores, EntryNote, IdentitySource, MemberIdentity, MemberStartError, disk_bytes,
    note_damaged_tables, repair_dir,
};
use crate::shell::mailbox::MailboxLimits;
use crate::shell::peer::{HandshakeIdentity, PeerTransport, TransportOptions};
use crate::storage::snapshot::SnapshotStore;
use crate::storage::table_damage::DamageAlarm;
use oarlock_base::config::{Config, ThreadLayout, texts};
use oarlock_base::net::dial::Dialer;
use oarlock_base::observe::Metrics;
use oarlock_base::tasks::Tasks;
use oarlock_types::{Caller, MemberId};
use slog::{Logger, o, warn};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

/// Number of election timeouts without a leader after which a member searches for the others.
const SEARCH_ELECTIONS: u64 = 5;
/// Limit on the threads for clients. The core cannot keep more of them busy, and each request would wake an idle one.
const CLIENT_THREADS_MAX: usize = 4;
/// Version of the program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Creates the asynchronous runtime for an arrangement of threads.
///
/// # Errors
/// The system cannot start threads.
pub fn tokio_runtime(arrangement: ThreadLayout) -> io::Result<Runtime> {
    match arrangement {
        ThreadLayout::Compact => Builder::new_current_thread().enable_all().build(),
        ThreadLayout::Spread => {
            let cores = thread::available_parallelism().map_or(1, usize::from);
            Builder::new_multi_thread().worker_threads(cores.min(CLIENT_THREADS_MAX)).enable_all().build()
        }
    }
}

/// A running member, without doors for clients.
pub struct MemberRuntime {
    handle: Handle,
    tasks: Tasks,
    metrics: Metrics,
    transport: PeerTransport,
    backup: Arc<Backup>,
    background: BackgroundQueue,
    ended: Option<oneshot::Receiver<ExitReason>>,
    threads: Vec<thread::JoinHandle<()>>,
    inbox: Arc<MemberInbox>,
    alarm: Arc<DamageAlarm>,
    entry_note: Arc<EntryNote>,
    /// True if the member stops in order to end its halt.
    ends_halt: Arc<AtomicBool>,
    data_dir: PathBuf,
}

/// Creates the transport, which connects to the other members.
fn connect_members(
    config: &Config,
    local: HandshakeIdentity,
    tasks: &Tasks,
    events: Arc<MemberInbox>,
    snapshots: Arc<SnapshotStore>,
    logger: &Logger,
) -> PeerTransport {
    let snapshot_bytes_per_second = config.bounds.snapshot_bytes_per_second;
    let admitted_hosts = config.admitted_hosts.clone();
    let queue_bytes = config.memory.queue_bytes;
    let options = TransportOptions { queue_bytes, snapshot_bytes_per_second, admitted_hosts };
    PeerTransport::new(local, options, tasks.clone(), events, snapshots, logger.new(o!("part" => "peer")))
}

impl MemberRuntime {
    /// Determines the identity of this member, opens its stores, and takes part in the cluster. Must be called on the
    /// runtime that [`tokio_runtime`] has created.
    ///
    /// # Errors
    /// See [`MemberStartError`]. After an error, nothing keeps running.
    pub async fn start(config: &Config, logger: &Logger) -> Result<Self, MemberStartError> {
        let port = PeerPort::open(config, logger).await?;
        let identity = port.find_identity(config, VERSION, logger).await?;
        let logger = logger.new(o!("member" => config.name.clone()));
        let mut local = handshake_identity(config, &identity);
        let opened = opened_core::open(config, &identity, &local, &logger).await?;
        local.former_clusters = opened.stores.dir.marker().former_clusters();
        local.dialer = local.dialer.from(port.source);

        let stores = opened.stores.clone();
        let node = Self::run_core(config, &identity, &local, opened, &logger)?;

        // The first round publishes the members and the sites. Callers are identified by them, and doors need them.
        if let Ok(MemberReply::Status(status)) =
            node.handle.call_as(&Caller::Server, MemberRequest::Status).await
        {
            // The conflicts are logged when they are first published.
            node.handle.publish_status(MemberStatus { conflicts: Vec::new(), ..*status });
        }
        if let Err(error) = port.serve(config, &node.transport, &node.tasks, &node.metrics, &logger) {
            node.close().await;
            return Err(error);
        }
        node.spawn_space_tasks(config, stores.clone(), &logger);
        node.spawn_scrubs(config, stores, local.clone(), &logger);
        node.spawn_upkeep(config, local, &logger);
        Ok(node)
    }

    /// Starts the core, its threads, and its connections to the other members.
    fn run_core(
        config: &Config,
        identity: &MemberIdentity,
        local: &HandshakeIdentity,
        opened: OpenedCore,
        logger: &Logger,
    ) -> Result<Self, MemberStartError> {
        let OpenedCore { core, stores, order, memory, entry_note, room, metrics, background, jobs } = opened;
        let alarm = stores.base.alarm().clone();
        let member = local_member(config, local.node, local.cluster_id);
        let handle = Handle::with_ledger(member, mailbox_limits(config), room.ledger.clone());
        let tasks = Tasks::new(tokio::runtime::Handle::current());
        let (flush, log) = (metrics.flush_seconds.clone(), logger.clone());
        let worker = BackgroundWorker::new(&background, jobs, handle.clone(), stores.clone(), flush, log);
        let backup = Arc::new(Backup::new(handle.clone(), stores.clone(), background.clone()));
        let sites = Arc::new(SiteOperations::new(&handle, local, &config.data_dir, order, logger));

        let is_founder = matches!(identity.source, IdentitySource::Founder(_));
        let conflicts = CallerConflicts::open(config, handle.clone(), is_founder)?;
        // Before the first connection, which may bring the accusation.
        upkeep::pass_overrule_order(&handle, &config.data_dir, logger);
        let inbox = Arc::new(MemberInbox::new(
            handle.clone(),
            backup.clone(),
            sites,
            memory,
            conflicts,
            logger.clone(),
        ));

        // All that can fail comes before the first task.
        let (sync_thread, syncer) = sync_thread::start(handle.clone())?;
        let (to_apply_thread, heavy) = apply_thread::start(handle.clone(), alarm.clone())?;
        let mut threads = vec![syncer, heavy, spawn_thread("oarlock-store", move || worker.run())?];
        let core_tasks = match config.arrangement {
            ThreadLayout::Compact => tasks.clone(),
            ThreadLayout::Spread => core_thread::start(&tasks, &mut threads)?,
        };

        let snapshots = stores.snapshots.clone();
        let transport = connect_members(config, local.clone(), &core_tasks, inbox.clone(), snapshots, logger);
        transport.set_members(&identity.members, &[]);

        let targets = OutputTargets {
            transport: transport.clone(),
            background: background.clone(),
            room,
            sync_thread,
            to_apply_thread,
            peer_events: inbox.clone(),
            metrics: metrics.clone(),
            data_dir: config.data_dir.clone(),
            alarm: alarm.clone(),
        };
        let tick = Duration::from_millis(config.timing.heartbeat_ms);
        let core_loop = CoreLoop::new(core, handle.clone(), targets, tick, logger.clone());
        let (end, ended) = oneshot::channel();
        core_task::spawn(core_loop, handle.clone(), &core_tasks, end);

        let ended = Some(ended);
        let data_dir = config.data_dir.clone();
        Ok(Self {
            backup,
            background,
            handle,
            tasks,
            metrics,
            transport,
            ended,
            threads,
            inbox,
            alarm,
            entry_note,
            ends_halt: Arc::default(),
            data_dir,
        })
    }

    /// Access to the member, for doors.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Tasks of the member, which include the doors.
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// The member's counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Connections to the other members.
    pub fn transport(&self) -> &PeerTransport {
        &self.transport
    }

    /// Creates snapshots for operators.
    pub fn backup(&self) -> Arc<Backup> {
        self.backup.clone()
    }

    /// Carries out operators' orders on sites.
    pub fn site_operations(&self) -> Arc<SiteOperations> {
        self.inbox.sites.clone()
    }

    /// Refuses new requests, transfers leadership, and finishes pending requests. Then [`ended`](Self::ended)
    /// completes.
    pub fn shut_down(&self) {
        self.handle.stop_accepting();
        self.handle.mailbox().put_own(CoreInput::Shutdown);
    }

    /// Completes when the member has ended, for whatever reason. The future may be dropped and requested again.
    pub async fn ended(&mut self) -> ExitReason {
        let Some(ended) = &mut self.ended else { return ExitReason::Stopped };
        // The sender is dropped without a message only in a panic, which ends the process.
        let exit_reason = ended.await.unwrap_or(ExitReason::Stopped);
        self.ended = None;
        match exit_reason {
            ExitReason::Stopped if self.ends_halt.load(SeqCst) => ExitReason::Halted,
            other => other,
        }
    }

    /// The alarm that says when this member must stop, and start again with other tables.
    pub fn damage_alarm(&self) -> Arc<DamageAlarm> {
        self.alarm.clone()
    }

    /// Makes the next start replace the tables, if the alarm demands that.
    pub fn note_repair(&self, logger: &Logger) {
        if self.alarm.needs_restart()
            && let Err(error) = note_damaged_tables(&self.data_dir, &self.handle.status_now().members)
        {
            warn!(logger, "cannot leave a note of the damaged tables"; "error" => %error);
        }
    }

    /// Ends all remaining tasks and threads, and unlocks the data directory.
    pub async fn close(self) {
        self.entry_note.close();
        let Self { tasks, threads, background, .. } = self;
        tasks.stop();
        tasks.stopped().await;
        background.submit(BackgroundJob::End);
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                // A panic in a thread has ended the process before.
                let _ = thread.join();
            }
        });
        let _ = joined.await;
    }

    fn spawn_scrubs(
        &self,
        config: &Config,
        stores: Arc<BackgroundStores>,
        local: HandshakeIdentity,
        logger: &Logger,
    ) {
        let handle = self.handle.clone();
        let interval = config.scrub_interval;
        let scrubs = self.metrics.scrubs.clone();
        self.tasks.spawn(scrub::run(stores.base.clone(), handle.clone(), interval, scrubs, logger.clone()));
        self.tasks.spawn(scrub::run_on_log(
            stores.dir.log(),
            interval,
            self.metrics.has_damaged_log.clone(),
            logger.clone(),
        ));
        let reserve_bytes = config.bounds.reserve_on(disk_bytes(&self.data_dir));
        let repair_dir = repair_dir(&self.data_dir);
        let logger = logger.clone();
        let tables = TableCheck { stores, handle, local, repair_dir, reserve_bytes, interval, logger };
        if let Some(halt) = self.entry_note.halt {
            self.tasks.spawn(halt_recovery::run(halt, tables.clone(), self.ends_halt.clone()));
        }
        self.tasks.spawn(tables.run());
    }

    fn spawn_upkeep(&self, config: &Config, local: HandshakeIdentity, logger: &Logger) {
        let data_dir = config.data_dir.clone();
        self.tasks.spawn(upkeep::watch_status(
            self.handle.clone(),
            self.inbox.clone(),
            config.shown_data_dir(),
            logger.clone(),
        ));
        self.tasks.spawn(upkeep::watch_overrule_orders(
            self.handle.clone(),
            data_dir.clone(),
            logger.clone(),
        ));
        self.tasks.spawn(upkeep::save_members(self.handle.clone(), data_dir.clone()));
        self.tasks.spawn(upkeep::save_peer_memory(self.inbox.memory.clone()));
        let background = self.background.clone();
        self.tasks.spawn(upkeep::watch_disk(self.handle.clone(), self.metrics.clone(), background, data_dir));
        self.tasks.spawn(ledger_room::close_stalled(self.handle.ledger().clone()));
        self.tasks.spawn(self.handle.clone().watch_core(Duration::from_millis(config.timing.election_ms)));
        self.tasks.spawn(upkeep::publish(self.handle.clone(), logger.clone()));
        let (moved_members, handle, to_log) =
            (self.inbox.moved_members.clone(), self.handle.clone(), logger.clone());
        self.tasks.spawn(async move { moved_members.publish_addresses(&handle, &to_log).await });
        let search = MemberSearch {
            handle: self.handle.clone(),
            transport: self.transport.clone(),
            local,
            moved_members: self.inbox.moved_members.clone(),
            has_explicit_address: config.addresses.has_explicit_peer_urls,
            others: config.addresses.other_founders.clone(),
            search_after: Duration::from_millis(SEARCH_ELECTIONS * config.timing.election_ms),
            logger: logger.clone(),
        };
        self.tasks.spawn(search.run());
        self.tasks.spawn(self.inbox.sites.clone().search_timelines(self.transport.clone()));
    }
}

/// Id, name, version and addresses of this member.
fn local_member(config: &Config, node: MemberId, cluster_id: u64) -> LocalMember {
    LocalMember {
        node,
        cluster_id,
        name: config.name.clone(),
        version: VERSION,
        client_urls: texts(&config.addresses.advertise_client),
    }
}

fn mailbox_limits(config: &Config) -> MailboxLimits {
    MailboxLimits {
        requests: config.memory.queue_requests / 3 * 4,
        request_bytes: config.memory.queue_bytes,
        // Another member may allow larger requests, and its entries must fit.
        peer_bytes: 2 * config.memory.queue_bytes.max(crate::core::consensus::options::ENTRY_BYTES_MAX),
        rate: config.bounds.request_rate,
        ..MailboxLimits::default()
    }
}

fn handshake_identity(config: &Config, identity: &MemberIdentity) -> HandshakeIdentity {
    HandshakeIdentity {
        cluster_id: identity.owner.cluster_id,
        node: MemberId(identity.owner.member_id),
        process: rand::random::<u64>().max(1),
        version: VERSION,
        urls: texts(&config.addresses.advertise_peer),
        former_clusters: Vec::new(),
        dialer: Dialer::new(config.tls.outgoing_to_members()),
    }
}

fn spawn_thread(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> Result<thread::JoinHandle<()>, MemberStartError> {
    let spawned = thread::Builder::new().name(name.into()).spawn(work);
    spawned.map_err(|source| MemberStartError::System { what: "cannot start a thread", source })
}
