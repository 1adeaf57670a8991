//! Connections of ZooKeeper's clients: their reads, their watches, and their end.
//!
//! A read and its watch are one step, and an entry's events are sent before its replies. So an event arrives after the
//! reply that set its watch, and before any reply that shows its change.
//!
//! A client cannot be told that it has missed events. So its connection is cancelled instead, and it sets its watches
//! anew.

mod children_cache;
mod reads;
mod turns;
mod watch_memory;

use crate::core::client_room::ClientRoom;
use crate::core::options::CoreOptions;
use crate::core::request::{
    MemberReply, Origin, Refusal, RequestResult, WatchFrame, ZnodeChange, ZnodeEvent, ZnodeRequest,
    ZnodeStatus,
};
use crate::core::watch::MachineReader;
use crate::core::watch::hub::AddressedFrame;
use crate::core::watch::znodes::{ZNODE_WATCH_BYTES, ZnodeWatchTable};
use bytes::Bytes;
use children_cache::ChildrenCache;
use oarlock_state::auth::RequiredAccess;
use oarlock_state::{AppliedEntry, Machine};
use oarlock_types::command::{KeyRange, QueryReply};
use oarlock_types::event::{EventKind, Keyspace};
use oarlock_types::tree::TreeReply;
use oarlock_types::tree::acl::{self, Identities};
use oarlock_types::{Caller, Event, Query, Rejection, SessionChange, SessionId};
use reads::ZnodeReading;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use turns::ParkedZnodeReads;

/// Limit on the long reads that hold data at the same time.
const ACTIVE_READS_MAX: usize = 16;
/// Limit on the paths in the reply to [`ZnodeRequest::ListWatches`].
const LISTED_PATHS_MAX: usize = 100_000;

/// A connection that is attached to its session.
#[derive(Debug)]
struct ZnodeClient {
    session: SessionId,
    caller: Caller,
    identities: Identities,
    watch_rights: ZnodeWatchRights,
    /// Reads that wait without data, in the order of their arrival.
    parked: VecDeque<(Origin, ZnodeReading)>,
    /// Memory of this round's events.
    event_bytes: usize,
    /// Standing memory for watches and events.
    reserved_bytes: usize,
}

/// State of the check that a connection's user may read the znodes that it watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ZnodeWatchRights {
    /// Each watch was checked when it was set, so events need no check.
    Checked,
    /// Users or roles have changed since. A forbidden event ends the connection, so that the client notices.
    Outdated,
    /// The client has set a forbidden watch again after a reconnect. Forbidden events are dropped, as for an access list.
    Incomplete,
}

impl ZnodeClient {
    /// Checks that the connection's user may read the znodes in a range. Access lists are checked apart from this.
    fn check_user(&self, state: MachineReader<'_>, range: &KeyRange) -> Result<(), Rejection> {
        state.machine.permits(state.view, &self.caller, RequiredAccess::Watch(Keyspace::Tree, range))
    }
}

/// The ZooKeeper connections of a member. Methods append the frames that must be sent to their argument `out`.
#[derive(Debug)]
pub(super) struct ZnodeClients {
    clients: BTreeMap<u64, ZnodeClient>,
    /// The connection of each session.
    connections: BTreeMap<SessionId, u64>,
    table: ZnodeWatchTable,
    children_cache: ChildrenCache,
    /// Reads that continue in a later round. Only the first [`ACTIVE_READS_MAX`] hold data, and they take turns.
    long_reads: VecDeque<(Origin, ZnodeReading)>,
    parked: ParkedZnodeReads,
    /// Connections whose watches have fired in this round.
    notified: Vec<u64>,
    room: Arc<dyn ClientRoom>,
    round_records: usize,
    /// Records that long reads may still examine in this round.
    records_left: usize,
}

impl ZnodeClients {
    pub(super) fn new(options: &CoreOptions) -> Self {
        Self {
            clients: BTreeMap::new(),
            connections: BTreeMap::new(),
            table: ZnodeWatchTable::default(),
            children_cache: ChildrenCache::new(options.children_cache_bytes),
            long_reads: VecDeque::new(),
            parked: ParkedZnodeReads::default(),
            notified: Vec::new(),
            room: options.room.clone(),
            round_records: options.round_records,
            records_left: options.round_records,
        }
    }

    /// Processes a request. Returns `None` if [`continue_read`](Self::continue_read) answers it later.
    pub(super) fn request(
        &mut self,
        state: MachineReader<'_>,
        (origin, caller): (Origin, Caller),
        request: ZnodeRequest,
        out: &mut Vec<AddressedFrame>,
    ) -> Option<RequestResult> {
        match request {
            ZnodeRequest::Attach { session, last_sequence, identities } => {
                let client = ZnodeClient {
                    session,
                    caller,
                    identities,
                    watch_rights: ZnodeWatchRights::Checked,
                    parked: VecDeque::new(),
                    event_bytes: 0,
                    reserved_bytes: 0,
                };
                Some(self.attach(state, origin.conn, client, last_sequence))
            }
            ZnodeRequest::Identify(identities) => Some(match self.clients.get_mut(&origin.conn) {
                Some(client) => {
                    client.identities = identities;
                    Ok(MemberReply::Done)
                }
                None => Err(not_attached()),
            }),
            ZnodeRequest::ListWatches if caller == Caller::Server => {
                Some(Ok(answer(state.machine, self.list())))
            }
            request => self.begin_read(state, origin, ZnodeReading::new(request), out),
        }
    }

    fn attach(
        &mut self,
        state: MachineReader<'_>,
        conn: u64,
        client: ZnodeClient,
        last_sequence: u64,
    ) -> RequestResult {
        let session = client.session;
        let query = Query::Session { session, want_attached: false };
        let is_latest = matches!(state.machine.read(state.view, &query)?,
            QueryReply::Session(info) if info.is_zookeeper && info.last_sequence == last_sequence);
        if !is_latest {
            return Err(reattached());
        }
        self.connections.insert(session, conn);
        self.clients.insert(conn, client);
        Ok(MemberReply::Done)
    }

    /// Delivers the events of an applied entry, and cancels the connections of sessions that have ended or moved.
    pub(super) fn publish(
        &mut self,
        state: MachineReader<'_>,
        events: &[Event],
        applied: &AppliedEntry,
        out: &mut Vec<AddressedFrame>,
    ) {
        if self.clients.is_empty() {
            return;
        }
        if applied.auth.is_some() {
            for client in self.clients.values_mut() {
                client.watch_rights = client.watch_rights.max(ZnodeWatchRights::Outdated);
            }
        }
        let mut acls = applied.acls.iter().peekable();
        for (position, event) in events.iter().enumerate() {
            let acl = acls.next_if(|(of, _)| *of == position).map(|(_, acl)| acl);
            let Some(change) = change_of(event) else { continue };
            for (_, reading) in self.long_reads.iter_mut().take(ACTIVE_READS_MAX) {
                reading.note_change(&event.key, change);
            }
            if !self.table.is_empty() {
                let event = ZnodeEvent { change, path: event.key.clone(), revision: Some(event.revision) };
                self.deliver(state, &event, acl, out);
            }
        }
        for change in &applied.sessions {
            let (session, refusal) = match *change {
                SessionChange::Ended { session, .. } => {
                    (session, Rejection::SessionNotFound { session }.into())
                }
                SessionChange::Reattached { session, .. } => (session, reattached()),
                SessionChange::Opened { .. } | SessionChange::Touched { .. } => continue,
            };
            if let Some(conn) = self.connections.get(&session) {
                self.cancel(*conn, refusal, out);
            }
        }
    }

    /// Sends an event to the connections that watch it, and may read its znode. `acl` is `None` for an open list.
    fn deliver(
        &mut self,
        state: MachineReader<'_>,
        event: &ZnodeEvent,
        acl: Option<&Bytes>,
        out: &mut Vec<AddressedFrame>,
    ) {
        for conn in self.table.fire(&event.path, event.change) {
            let Some(client) = self.clients.get_mut(&conn) else { continue };
            if client.event_bytes == 0 {
                self.notified.push(conn);
            }
            client.event_bytes += ZNODE_WATCH_BYTES;

            if client.watch_rights != ZnodeWatchRights::Checked
                && let Err(rejection) = client.check_user(state, &KeyRange::Key(event.path.clone()))
            {
                if client.watch_rights == ZnodeWatchRights::Outdated {
                    self.cancel(conn, rejection.into(), out);
                }
            } else if acl.is_none_or(|acl| acl::reveals_at(state.machine.level(), acl, &client.identities)) {
                out.push((Origin { conn, tag: 0 }, WatchFrame::Znode(event.clone())));
                self.charge_or_cancel(conn, out);
            }
        }
    }

    /// Cancels all connections, because a snapshot has replaced the state and hides the changes in between.
    pub(super) fn state_replaced(&mut self, out: &mut Vec<AddressedFrame>) {
        self.long_reads.clear();
        // The snapshot may be of another timeline, in which the same revision has other children.
        self.children_cache.clear();
        while let Some((conn, _)) = self.clients.first_key_value() {
            let reason = "a snapshot has replaced this member's state".to_owned();
            self.cancel(*conn, Refusal::NotProposed { reason }, out);
        }
    }

    fn cancel(&mut self, conn: u64, refusal: Refusal, out: &mut Vec<AddressedFrame>) {
        self.disconnected(conn);
        out.push((Origin { conn, tag: 0 }, WatchFrame::Cancelled(refusal)));
    }

    /// Forgets a connection. Its long read ends at its next turn.
    pub(super) fn disconnected(&mut self, conn: u64) {
        if let Some(client) = self.clients.remove(&conn) {
            self.connections.remove(&client.session);
            self.table.close(conn);
            self.parked.leave_large(conn);
            self.room.release_standing(conn, client.reserved_bytes);
        }
    }

    pub(super) fn status(&self, machine: &Machine) -> ZnodeStatus {
        ZnodeStatus {
            totals: machine.tree_totals(),
            watches: self.table.len() as u64,
            watched_paths: self.table.watched_paths() as u64,
            watching_connections: self.table.connections().len() as u64,
        }
    }

    fn list(&self) -> TreeReply {
        let mut left = LISTED_PATHS_MAX;
        let sessions = self.table.connections().iter().filter_map(|(conn, paths)| {
            let paths: Vec<Bytes> = paths.iter().take(left).cloned().collect();
            left -= paths.len();
            Some((self.clients.get(conn)?.session, paths))
        });
        TreeReply::Watches(sessions.collect())
    }
}

fn change_of(event: &Event) -> Option<ZnodeChange> {
    match (event.keyspace, &event.kind) {
        (Keyspace::Tree, EventKind::Put { version: 1, .. }) => Some(ZnodeChange::Created),
        (Keyspace::Tree, EventKind::Put { .. }) => Some(ZnodeChange::DataChanged),
        (Keyspace::Tree, EventKind::Delete) => Some(ZnodeChange::Deleted),
        (Keyspace::Tree, EventKind::Children) => Some(ZnodeChange::ChildrenChanged),
        _ => None,
    }
}

fn answer(machine: &Machine, reply: TreeReply) -> MemberReply {
    MemberReply::Answer {
        answer: QueryReply::Tree(reply),
        revision: machine.revision(),
        index: machine.applied().get(),
    }
}

fn not_attached() -> Refusal {
    Refusal::NotProposed { reason: "the connection has no session".to_owned() }
}

fn reattached() -> Refusal {
    Refusal::NotProposed { reason: "the session has moved to another connection".to_owned() }
}
