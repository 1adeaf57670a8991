//! The transport between members, as the node uses it: it gets the list of members, and sends messages to them.

use super::admission::KnownHosts;
use super::facts::{FactsConnection, FactsSource, TokenUseSource};
use super::handshake::{HandshakeError, HandshakeIdentity, ReleaseTooOld};
use super::inbox::PeerInbox;
use super::listener;
use super::outgoing::{PeerConnection, PeerQueue};
use super::round_trips::measure;
use super::snapshot_send::SnapshotDelivery;
use super::traffic::Traffic;
use crate::core::log_format::member_from_proto;
use crate::planted_bugs::planted;
use crate::storage::snapshot::SnapshotStore;
use bytes::Bytes;
use oarlock_base::config::{Url, texts};
use oarlock_base::net::listen::TransportSecurity;
use oarlock_base::tasks::Tasks;
use oarlock_proto::unstable::peer::{Envelope, ProbeReply};
use oarlock_types::command::ClusterMember;
use oarlock_types::{MemberId, ReleaseLevel};
use slog::{Logger, o, warn};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// Time for which the connection of a removed member stays open, so that it receives the news of its removal.
const REMOVAL_NOTICE_TIME: Duration = Duration::from_secs(2);

/// Number of additional addresses that are stored for one member.
const ADDRESSES_MAX: usize = 4;

/// Limit on the connections to members that the state does not have.
const UNKNOWN_PEERS_MAX: usize = 16;

/// Limits of the transport.
#[derive(Clone, Debug)]
pub struct TransportOptions {
    /// Size limit of the messages that wait for one peer, in bytes; further ones are dropped. Too low: a peer that
    /// needs many entries gets them in small parts. Too high: a slow peer uses much memory.
    pub queue_bytes: usize,
    /// Speed limit for a snapshot, in bytes per second; zero for no limit.
    pub snapshot_bytes_per_second: u64,
    /// Hosts whose certificates are admitted for unknown members.
    pub admitted_hosts: Vec<String>,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self { queue_bytes: 64 << 20, snapshot_bytes_per_second: 100 << 20, admitted_hosts: Vec::new() }
    }
}

/// The latest connection that a peer has opened.
struct IncomingConnection {
    /// Number of connections that the peer has opened so far.
    connections_opened: u64,
    /// Cancelled when the connection has ended or must end.
    closed: CancellationToken,
}

/// Data that all connections of the transport share.
pub(super) struct TransportContext {
    pub(super) local: HandshakeIdentity,
    pub(super) options: TransportOptions,
    /// Hosts of the members, from the replicated state.
    pub(super) hosts: KnownHosts,
    /// Hosts of the members that a failover has removed. They may ask about sites.
    pub(super) former_hosts: KnownHosts,
    /// Hosts of the members in the lists of known members, which may be newer than the state.
    pub(super) reported_hosts: KnownHosts,
    /// Addresses of the other members, from the replicated state.
    pub(super) recorded: watch::Sender<BTreeMap<MemberId, Vec<Url>>>,
    pub(super) tasks: Tasks,
    pub(super) inbox: Arc<dyn PeerInbox>,
    pub(super) snapshots: Arc<SnapshotStore>,
    pub(super) traffic: Arc<Traffic>,
    /// Source of this member's facts. The reference is weak because the source owns the transport.
    pub(super) facts: OnceLock<Weak<dyn FactsSource>>,
    pub(super) token_uses: OnceLock<Arc<dyn TokenUseSource>>,
    /// Locked while a snapshot is being received.
    pub(super) receiving: tokio::sync::Mutex<()>,
    incoming: watch::Sender<BTreeMap<MemberId, IncomingConnection>>,
    /// Locked while a connection begins or ends, so that an old one's end is not reported after a new one's beginning.
    pub(super) changing_callers: Mutex<()>,
    removed: Mutex<BTreeSet<MemberId>>,
    /// Addresses that members have announced, or at which others have reached them. The latest comes first.
    known_addresses: Mutex<BTreeMap<MemberId, Vec<Vec<Url>>>>,
    /// Notified when a member has a new address.
    pub(super) address_changes: Notify,
    /// Release level that members' programs must support.
    level: watch::Sender<ReleaseLevel>,
}

impl TransportContext {
    pub(super) fn is_removed(&self, node: MemberId) -> bool {
        self.removed.lock().expect("no code panics while it holds the set").contains(&node)
            || (planted("missing_means_removed") && self.recorded_urls(node).is_none())
    }

    /// Returns the addresses that the state has for a member; `None` if it does not have the member.
    pub(super) fn recorded_urls(&self, node: MemberId) -> Option<Vec<Url>> {
        self.recorded.borrow().get(&node).cloned()
    }

    /// Takes the list of members in a peer's reply, if the peer is a known member.
    pub(super) fn note_reported_members(&self, peer: MemberId, reply: ProbeReply) {
        if self.recorded_urls(peer).is_some() {
            let members: Vec<ClusterMember> = reply.members.into_iter().map(member_from_proto).collect();
            self.reported_hosts.extend(&members);
        }
    }

    /// Returns whether a connection from this peer is open.
    pub(super) fn has_incoming(&self, from: MemberId) -> bool {
        self.incoming.borrow().get(&from).is_some_and(|incoming| !incoming.closed.is_cancelled())
    }

    /// Stores an address of a member. Invalid ones are ignored.
    pub(super) fn add_address(&self, node: MemberId, urls: &[String]) {
        let urls: Vec<Url> = urls.iter().filter_map(|url| Url::parse("peer-urls", url).ok()).collect();
        if urls.is_empty() {
            return;
        }
        let mut known_addresses = self.known_addresses.lock().expect("no code panics while it holds the map");
        let addresses = known_addresses.entry(node).or_default();
        if addresses.first() != Some(&urls) {
            addresses.retain(|address| *address != urls);
            addresses.insert(0, urls);
            addresses.truncate(ADDRESSES_MAX);
            self.address_changes.notify_waiters();
        }
    }

    /// Addresses of a member besides `known`. If the known addresses use TLS, those without it are left out: a member
    /// that started before the change to TLS may still announce its old address.
    pub(super) fn other_addresses(&self, node: MemberId, known: &[Url]) -> Vec<Vec<Url>> {
        let addresses = self.known_addresses.lock().expect("no code panics while it holds the map");
        let is_weaker =
            |address: &[Url]| known.iter().any(Url::is_secure) && !address.iter().all(Url::is_secure);
        let others = addresses.get(&node).into_iter().flatten();
        let others = others.filter(|address| !self.inbox.is_twin(node, &texts(address)));
        others.filter(|address| *address != known && !is_weaker(address)).cloned().collect()
    }

    /// Reports the release level from a peer's handshake, and checks it.
    ///
    /// # Errors
    /// The level is too low for this cluster.
    pub(super) fn check_level(&self, peer: MemberId, known: ReleaseLevel) -> Result<(), ReleaseTooOld> {
        self.inbox.release_level(peer, Some(known));
        let needed = *self.level.borrow();
        if known < needed { Err(ReleaseTooOld { known, needed }) } else { Ok(()) }
    }

    /// Waits until the cluster's release level exceeds `known`.
    pub(super) async fn until_too_old(&self, known: ReleaseLevel) -> ReleaseTooOld {
        // The cluster never uses a level that this program does not support, so a peer at this level need not be
        // watched.
        if known >= ReleaseLevel::KNOWN {
            return std::future::pending().await;
        }
        let mut level = self.level.subscribe();
        let needed = level.wait_for(|needed| known < *needed).await.map(|needed| *needed);
        ReleaseTooOld { known, needed: needed.expect("the sender lives as long as this") }
    }

    /// Registers a connection that a peer has opened, and closes its previous one: with two connections, an older
    /// message could arrive after a newer one. The connection must end when the returned token is cancelled.
    pub(super) fn begin_incoming(&self, from: MemberId) -> CancellationToken {
        let closed = CancellationToken::new();
        self.incoming.send_modify(|incoming| {
            let connections_opened = arrivals(incoming, from) + 1;
            let older =
                incoming.insert(from, IncomingConnection { connections_opened, closed: closed.clone() });
            if let Some(older) = older {
                older.closed.cancel();
            }
        });
        closed
    }

    /// Number of connections that this peer has opened.
    pub(super) fn arrivals(&self, from: MemberId) -> u64 {
        arrivals(&self.incoming.borrow(), from)
    }

    /// Waits until this peer has opened more than `before` connections.
    pub(super) async fn until_reconnected(&self, from: MemberId, before: u64) {
        let mut incoming = self.incoming.subscribe();
        let arrived = incoming.wait_for(|incoming| arrivals(incoming, from) > before).await;
        drop(arrived.expect("the sender lives as long as this"));
    }

    /// Waits until no connection from this peer is open.
    pub(super) async fn until_disconnected(&self, from: MemberId) {
        loop {
            let last = self.incoming.borrow().get(&from).map(|incoming| incoming.closed.clone());
            match last.filter(|over| !over.is_cancelled()) {
                Some(over) => over.cancelled().await,
                None => return,
            }
        }
    }

    /// Closes the connection from a member, which then reconnects, and is identified or refused anew.
    fn disconnect(&self, node: MemberId) {
        self.incoming.send_modify(|incoming| {
            if let Some(last) = incoming.remove(&node) {
                last.closed.cancel();
            }
        });
    }

    /// Ids of the members that have sent messages to this process.
    pub(super) fn known_senders(&self) -> Vec<u64> {
        self.incoming.borrow().keys().map(|node| node.get()).collect()
    }
}

fn arrivals(incoming: &BTreeMap<MemberId, IncomingConnection>, from: MemberId) -> u64 {
    incoming.get(&from).map_or(0, |last| last.connections_opened)
}

/// Sends messages to the members. Cheap to clone.
#[derive(Clone)]
pub struct PeerTransport {
    pub(super) shared: Arc<TransportContext>,
    peers: Arc<Mutex<BTreeMap<MemberId, Peer>>>,
    logger: Logger,
}

struct Peer {
    urls: Vec<Url>,
    queue: Arc<PeerQueue>,
    tasks: Tasks,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl PeerTransport {
    /// Creates a transport without members.
    pub fn new(
        local: HandshakeIdentity,
        options: TransportOptions,
        tasks: Tasks,
        inbox: Arc<dyn PeerInbox>,
        snapshots: Arc<SnapshotStore>,
        logger: Logger,
    ) -> Self {
        let shared = TransportContext {
            local,
            options,
            hosts: KnownHosts::default(),
            former_hosts: KnownHosts::default(),
            reported_hosts: KnownHosts::default(),
            recorded: watch::Sender::default(),
            tasks,
            inbox,
            snapshots,
            traffic: Arc::default(),
            facts: OnceLock::new(),
            token_uses: OnceLock::new(),
            receiving: tokio::sync::Mutex::default(),
            incoming: watch::Sender::default(),
            changing_callers: Mutex::default(),
            removed: Mutex::default(),
            known_addresses: Mutex::default(),
            address_changes: Notify::new(),
            level: watch::Sender::new(ReleaseLevel::PREVIOUS),
        };
        Self { shared: Arc::new(shared), peers: Arc::default(), logger }
    }

    /// Accepts connections from members on this socket.
    ///
    /// # Errors
    /// The system cannot watch the socket.
    pub fn listen(&self, listener: TcpListener, opening: TransportSecurity) -> std::io::Result<()> {
        let listener = self.shared.tasks.adopt(listener)?;
        self.shared.tasks.spawn(listener::run(self.clone(), listener, opening, self.logger.clone()));
        Ok(())
    }

    /// Counters of all messages and bytes so far.
    pub fn traffic(&self) -> Arc<Traffic> {
        self.shared.traffic.clone()
    }

    /// Stores an address at which a member was reached. It is tried if the member is not at its address in the state.
    pub fn add_address(&self, node: MemberId, urls: &[String]) {
        self.shared.add_address(node, urls);
    }

    /// Sets the cluster's release level. Members whose programs do not support it are disconnected.
    pub fn set_level(&self, level: ReleaseLevel) {
        self.shared.level.send_replace(level.max(ReleaseLevel::PREVIOUS));
    }

    /// Connects to new members and new addresses, and disconnects removed members. A list without this member is
    /// ignored: either the member is joining and the state does not include it yet, or it was removed. Neither is a
    /// reason to disconnect from others.
    ///
    /// A member that is in neither list is unknown. An older snapshot can make a known member unknown again.
    pub fn set_members(&self, members: &[ClusterMember], removed: &[MemberId]) {
        let own = self.shared.local.node;
        if !members.iter().any(|member| member.node == own) {
            return;
        }
        self.shared.hosts.set(members);
        *self.shared.removed.lock().expect("no code panics while it holds the set") =
            removed.iter().copied().collect();

        let others = members.iter().filter(|member| member.node != own);
        let recorded: BTreeMap<MemberId, Vec<Url>> = others
            .filter_map(|member| Some((member.node, self.parse(member.node, &member.peer_urls)?)))
            .collect();
        let mut peers = self.lock();
        let before = self.shared.recorded.send_replace(recorded.clone());

        // The last messages to a removed member tell it that its removal is committed.
        for (node, peer) in peers.extract_if(.., |node, _| removed.contains(node)) {
            let shared = self.shared.clone();
            self.shared.tasks.spawn(async move {
                tokio::time::sleep(REMOVAL_NOTICE_TIME).await;
                shared.disconnect(node);
                drop(peer);
            });
        }
        for (node, _) in
            peers.extract_if(.., |node, _| before.contains_key(node) && !recorded.contains_key(node))
        {
            self.shared.disconnect(node);
        }
        for (node, urls) in recorded {
            self.connect(&mut peers, node, urls);
        }
    }

    /// Connects to a caller that the state does not have, at the addresses that it names.
    pub(super) fn connect_unknown(&self, node: MemberId, urls: &[String]) {
        let mut peers = self.lock();
        let has_room = peers.len() < self.shared.recorded.borrow().len() + UNKNOWN_PEERS_MAX;
        if has_room
            && !planted("unknown_dropped")
            && self.shared.recorded_urls(node).is_none()
            && let Some(urls) = self.parse(node, urls)
        {
            self.connect(&mut peers, node, urls);
        }
    }

    /// Ends the connection to a caller that has gone, unless the state has its member.
    pub(super) fn disconnect_unknown(&self, node: MemberId) {
        let mut peers = self.lock();
        if self.shared.recorded_urls(node).is_none() && peers.remove(&node).is_some() {
            self.shared.inbox.release_level(node, None);
        }
    }

    /// Sets the members that a failover has removed.
    pub fn set_former_members(&self, members: &[ClusterMember]) {
        self.shared.former_hosts.set(members);
    }

    /// Returns whether this member has a connection for its messages to another one.
    pub fn is_connected(&self, to: MemberId) -> bool {
        self.lock().get(&to).is_some_and(|peer| peer.queue.is_connected())
    }

    /// Answers other members' requests for facts from now on.
    pub fn serve_facts(&self, source: Weak<dyn FactsSource>) {
        // A member has one source, so a second call changes nothing.
        let _ = self.shared.facts.set(source);
    }

    /// Sets the source for other members' requests for the uses of login tokens. A second call changes nothing.
    pub fn serve_token_uses(&self, source: Arc<dyn TokenUseSource>) {
        let _ = self.shared.token_uses.set(source);
    }

    /// Returns the other members that the state has, at all sites.
    pub fn other_members(&self) -> Vec<MemberId> {
        self.shared.recorded.borrow().keys().copied().collect()
    }

    /// Opens a connection for the facts of a member. Returns `None` if the member runs, but cannot report facts. The
    /// caller sets a timeout.
    ///
    /// # Errors
    /// The member cannot be reached, or refuses the connection.
    pub async fn connect_for_facts(&self, to: MemberId) -> Result<Option<FactsConnection>, HandshakeError> {
        let known = self.lock().get(&to).map(|peer| peer.urls.clone()).unwrap_or_default();
        let others = self.shared.other_addresses(to, &known).concat();
        FactsConnection::open(&self.shared.local, to, &[known, others].concat()).await
    }

    /// Sends or drops a message. Never blocks, so a slow or failed peer does not affect others.
    pub fn send(&self, to: MemberId, envelope: Envelope) {
        let peers = self.lock();
        let lost = match peers.get(&to) {
            Some(peer) => peer.queue.push(envelope),
            None => {
                self.shared.traffic.with(to).dropped.fetch_add(1, Relaxed);
                false
            }
        };
        drop(peers);
        if lost {
            self.shared.inbox.unreachable(to);
        }
    }

    /// Streams the snapshot with this index, and then delivers `message` to the receiver's consensus. The result is
    /// always reported through [`PeerInbox::snapshot_sent`].
    pub fn send_snapshot(&self, to: MemberId, index: u64, message: Bytes) {
        let peers = self.lock();
        let Some(peer) = peers.get(&to) else {
            drop(peers);
            self.shared.inbox.snapshot_sent(to, false);
            return;
        };
        let delivery = SnapshotDelivery {
            shared: self.shared.clone(),
            to,
            urls: [peer.urls.clone(), self.shared.other_addresses(to, &peer.urls).concat()].concat(),
            index,
            message,
            logger: self.logger.new(o!("peer" => to.to_string())),
        };
        // Uses the transport's tasks instead of the peer's, so that the result is reported even if the peer moves or
        // is removed.
        self.shared.tasks.spawn(delivery.run());
    }

    fn parse(&self, node: MemberId, urls: &[String]) -> Option<Vec<Url>> {
        let parsed: Result<Vec<Url>, _> = urls.iter().map(|url| Url::parse("peer-urls", url)).collect();
        if let Err(error) = &parsed {
            warn!(self.logger, "member's address cannot be used"; "peer" => %node, "error" => %error);
        }
        parsed.ok()
    }

    fn connect(&self, peers: &mut BTreeMap<MemberId, Peer>, node: MemberId, urls: Vec<Url>) {
        if peers.get(&node).is_some_and(|peer| peer.urls == urls) {
            return;
        }
        let exchange = self.shared.traffic.with(node);
        let queue = Arc::new(PeerQueue::new(self.shared.options.queue_bytes, exchange.clone()));
        let tasks = self.shared.tasks.subgroup();
        let outgoing = PeerConnection {
            shared: self.shared.clone(),
            peer: node,
            urls: urls.clone(),
            queue: queue.clone(),
            logger: self.logger.new(o!("peer" => node.to_string())),
        };
        tasks.spawn(outgoing.run());
        tasks.spawn(measure(self.shared.clone(), node, urls.clone(), exchange));
        peers.insert(node, Peer { urls, queue, tasks });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Peer>> {
        self.peers.lock().expect("no code panics while it holds the peers")
    }
}
