//! Inputs and outputs of a [`MemberCore`](crate::core::member_core::MemberCore), as plain data.

use crate::core::apply_job::{ApplyDone, ApplyJob};
use crate::core::cluster_view::ClusterView;
use crate::core::consensus::{SyncDone, SyncJob};
use crate::core::peer_memory::{OverruleOrder, PeerMemory};
use crate::core::request::{
    MemberRequest, Origin, RaftRole, RequestResult, SpaceUse, WatchFrame, request_bytes,
};
use crate::core::sites::SiteStatus;
use crate::storage::state::{DeferredDrop, FlushDone, FlushJob};
use oarlock_proto::unstable::peer::Envelope;
use oarlock_types::site::Timeline;
use oarlock_types::{Caller, MemberId, ReleaseLevel};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Time for which a member refuses clients after [`CoreInput::AddressInUse`]. The caller repeats its call every second.
pub const ADDRESS_IN_USE: Duration = Duration::from_secs(5);

/// Current time, as provided by the runtime or the simulator. The core has no clock of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Microseconds on this member's monotonic clock. Never goes back.
    pub mono_us: u64,
    /// Milliseconds since 1970 on the wall clock. May jump.
    pub wall_ms: u64,
}

/// Event to which a core reacts.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are requests, which a box would only slow down")]
pub enum CoreInput {
    /// Time has passed. The runtime sends a tick about every `tick_ms`, and only one after a stall; the core sees from
    /// `now` how long the stall was.
    Tick,
    /// Another member has sent a message.
    Peer {
        /// The sender, as authenticated by the transport.
        from: MemberId,
        /// The message.
        envelope: Envelope,
    },
    /// A door has submitted a request.
    Request {
        /// Connection and tag for the reply.
        origin: Origin,
        /// The user or server on whose behalf the request is made.
        caller: Caller,
        /// Address of the client, if known. It distinguishes tenants that are not logged in.
        from: Option<IpAddr>,
        /// The request itself.
        request: MemberRequest,
        /// Size of the request, computed by [`request_bytes`].
        bytes: usize,
    },
    /// A connection has ended. Its watches end, too, and its replies are dropped.
    Disconnected {
        /// The connection.
        conn: u64,
    },
    /// The client of a connection has read watch frames, so this many further bytes may be sent. Without credit, the
    /// watches of that connection wait; other connections are not affected.
    WatchCredit {
        /// The connection.
        conn: u64,
        /// Bytes of credit to add.
        bytes: usize,
    },
    /// A message to this member was dropped, because the member cannot be reached.
    Unreachable(MemberId),
    /// The process of this member seems to have ended: its connections are closed, and its machine refuses new ones.
    /// The report is repeated at growing intervals while that is so, and may be wrong.
    ProcessGone(MemberId),
    /// A member's program announced its release level in a handshake, or its connection has ended.
    Handshake {
        /// The member.
        node: MemberId,
        /// Highest release level that the program supports. `None` after the connection has ended, because the member
        /// may return with another program.
        level: Option<ReleaseLevel>,
    },
    /// A member's handshake has shown whether its program answers pings.
    AnswersPings {
        /// The member.
        node: MemberId,
        /// False for programs of release 0.2.
        answers: bool,
    },
    /// The operating system has measured the duration of a network round trip, for a new connection to a member.
    RoundTrip {
        /// The member.
        node: MemberId,
        /// Duration in microseconds.
        us: u64,
    },
    /// Another site has begun this later timeline, so this one must take no more writes.
    Successor(Timeline),
    /// The process at this member's address has gone on as a new cluster, with `--force-new-cluster`.
    LeftBehind(MemberId),
    /// Another cluster has a member at this one's address, and this cluster is new.
    AddressInUse,
    /// The transport lets a caller wait for up to a second, because it calls from another address than its member has.
    CallerDelayed,
    /// An operator has run `oarlock member overrule`.
    Overrule(OverruleOrder),
    /// The transfer of a snapshot to another member has ended.
    SnapshotSent {
        /// The receiver.
        to: MemberId,
        /// The receiver has the whole snapshot, and has passed it to its consensus.
        delivered: bool,
    },
    /// A snapshot was received completely, verified and staged on this member. Consensus must now process `message`.
    SnapshotStaged {
        /// Index of the snapshot.
        index: u64,
        /// The encoded `eraftpb.Message`.
        message: bytes::Bytes,
    },
    /// The log was synced.
    Synced(SyncDone),
    /// An overlay of the state was written to disk.
    Flushed(FlushDone),
    /// A heavy entry was applied.
    Applied(Box<ApplyDone>),
    /// A snapshot has replaced the state. The core continues with the new store.
    Installed {
        /// Index of the snapshot.
        index: u64,
        /// Store on disk that contains the new state.
        base: Arc<dyn crate::storage::BaseStore>,
    },
    /// An operator or another member needs a checkpoint of the current state. [`CoreOutput::Checkpoint`] follows once
    /// that state is on disk.
    Checkpoint,
    /// A checkpoint was created, or its creation has failed.
    Checkpointed {
        /// Index of the checkpoint; zero after a failure.
        index: u64,
        /// Term of that index.
        term: u64,
        /// Raft configuration at that index, encoded by consensus.
        conf_state: bytes::Bytes,
    },
    /// The whole state was read, and compared with its digest.
    Scrubbed {
        /// Difference between the two; zero if the state is intact.
        sum_error: u128,
    },
    /// The size of the state was measured, in bytes, as the quota counts it.
    StateBytes(u64),
    /// The upkeep of disk space has a report or a request.
    Space(SpaceInput),
    /// The free disk space was measured.
    DiskSpace {
        /// Free disk space, in bytes.
        left: u64,
    },
    /// The member must stop: transfer leadership, refuse new requests, and finish old ones. [`CoreOutput::Stopped`]
    /// follows.
    Shutdown,
}

/// Report or request of the tasks that keep a member within its disk and its quota.
#[derive(Clone, Copy, Debug)]
pub enum SpaceInput {
    /// The use of the disk was measured; `None` if the disk has room, or the measurement has failed.
    DiskUse(Option<SpaceUse>),
    /// The use of the quota was measured.
    QuotaUse(SpaceUse),
    /// History was compacted early because of this shortage.
    CompactedEarly(SpaceUse),
    /// Write the recent changes to disk, unless a flush is running.
    Flush,
    /// The newest checkpoint is being removed.
    SnapshotExpired,
    /// Remove the entries that the log keeps only for absent members.
    ReleaseLog,
}

impl CoreInput {
    /// Creates the input for a request from a client at the address `from`.
    #[inline]
    pub fn request(origin: Origin, caller: Caller, from: Option<IpAddr>, request: MemberRequest) -> Self {
        let bytes = request_bytes(&request);
        Self::Request { origin, caller, from, request, bytes }
    }
}

/// Action that a core requests. Actions are carried out in order. Those that run on another thread may take any time.
#[derive(Debug)]
pub enum CoreOutput {
    /// Send a message to a member. Messages may be dropped, but not reordered.
    Send {
        /// The receiver.
        to: MemberId,
        /// The message.
        envelope: Envelope,
    },
    /// Reply to a request.
    Reply {
        /// Connection and tag for the reply.
        origin: Origin,
        /// The reply or refusal.
        result: RequestResult,
    },
    /// Send a frame to a watch. The frame precedes every reply on the same connection that could reveal the event.
    Watch {
        /// Connection and tag of the watch.
        origin: Origin,
        /// The frame.
        frame: WatchFrame,
    },
    /// Run this job at once on another thread, then return the result as [`CoreInput::Synced`].
    Sync(SyncJob),
    /// Run this job on another thread, then return the result as [`CoreInput::Flushed`].
    Flush(FlushJob),
    /// Run this job at once on another thread, then return the result as [`CoreInput::Applied`]. All later entries wait
    /// for it.
    Apply(Box<ApplyJob>),
    /// Drop this data on another thread, because that takes long.
    Drop(DeferredDrop),
    /// Free disk space by merging the state's tables and deleting snapshots that no member reads. Repeated while space
    /// is low, and sent once more when enough space is free.
    RecoverDiskSpace {
        /// Disk space is still low.
        is_short: bool,
    },
    /// Create a checkpoint of the state on disk, then return the result as [`CoreInput::Checkpointed`].
    Checkpoint,
    /// Stream the newest checkpoint to a member, and pass `message` to its consensus. Then return the result as
    /// [`CoreInput::SnapshotSent`].
    SendSnapshot {
        /// The receiver.
        to: MemberId,
        /// Index of the checkpoint.
        index: u64,
        /// The encoded `eraftpb.Message`, to be delivered after the files.
        message: bytes::Bytes,
    },
    /// Use the new view of the cluster: connect to new members, disconnect removed ones and those whose programs do not
    /// support the release level, and inform the doors. Also sent at the start.
    Cluster(Arc<ClusterView>),
    /// Publish the status of the sites. Sent at the start, after changes, and every 50 ms while there are several.
    Sites(Arc<SiteStatus>),
    /// Replace the state by the staged snapshot, then return the result as [`CoreInput::Installed`]. Until then, no
    /// entry is applied. A running flush must end and be reported first, because it belongs to the old state.
    Install {
        /// Index of the staged snapshot.
        index: u64,
    },
    /// Publish a change of this member's role, of the term or of the leader.
    Role {
        /// This member's role.
        role: RaftRole,
        /// The current term.
        term: u64,
        /// Id of the leader; zero if unknown.
        leader: MemberId,
    },
    /// Save what this member remembers of the others.
    Remember {
        /// The whole memory, for [`CoreOptions::memory`](crate::core::options::CoreOptions::memory) at the next start.
        memory: Box<PeerMemory>,
        /// The memory must be on disk before the next output is carried out.
        is_urgent: bool,
    },
    /// Stop for good, because this member was removed from the cluster.
    Removed,
    /// Stop, because the shutdown is complete.
    Stopped,
    /// Stop serving, move the state aside, and take a snapshot of another member. This member's state is damaged.
    Diverged {
        /// Index at which the difference was found.
        index: u64,
        /// Members whose state is right; empty if that is not known.
        sources: Vec<MemberId>,
    },
}
