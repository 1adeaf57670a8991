//! Requests of the APIs to a member, and its replies. These types are the same for all protocols.

use crate::core::agreement::StateTrust;
use crate::core::sites::SiteStatus;
use bytes::Bytes;
use oarlock_types::command::{
    ClusterConditions, ClusterMember, Guard, IdempotencyKey, KeyRange, KeyValue, NewInvitation, QueryReply,
};
use oarlock_types::event::{Event, Keyspace};
use oarlock_types::lock::LockClaim;
use oarlock_types::quota::QuotaUsage;
use oarlock_types::site::SiteId;
use oarlock_types::{Command, CommandReply, Gate, MemberId, Query, RequestId, Revision, SessionId};

pub use crate::core::consensus::{PeerProgress, RaftRole};
pub(crate) use class::reads_many_keys;
pub use class::{RequestClass, class_of};
pub use joining::{InvitationMatch, InvitedMember};
pub use refusal::{Certainty, Refusal};
pub use size::{TaggedRequest, reply_bytes, request_bytes};
pub use space::{SpaceStatus, SpaceUse};
pub use upgrade::{UpgradeBlocker, UpgradeStatus};
pub use znodes::{ZnodeChange, ZnodeEvent, ZnodePart, ZnodeRead, ZnodeRequest, ZnodeStatus, ZnodeWatch};

mod class;
mod joining;
mod refusal;
mod size;
mod space;
mod upgrade;
mod znodes;

/// Id in [`Origin::conn`] that all unary calls share.
pub const SINGLE_CALLS: u64 = 1;
/// Position of the socket's number in the tag of a single call.
pub(crate) const SOCKET_SHIFT: u32 = 41;
/// Bit in the tag of a single call whose socket speaks HTTP/1.
pub(crate) const HTTP1_TAG: u64 = 1 << 40;

/// Address of a reply: the connection that made the request, and the request's number on that connection. The runtime
/// maps connections to sinks, and drops replies to connections that have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// Id of the connection, or [`SINGLE_CALLS`]. Never reused while the member runs.
    pub conn: u64,
    /// Number that the API gave to the request on that connection.
    pub tag: u64,
}

impl Origin {
    /// Returns the number under which the request takes turns: its connection, or the socket of a single call.
    pub fn client(self) -> u64 {
        if self.conn == SINGLE_CALLS { !(self.tag >> SOCKET_SHIFT) } else { self.conn }
    }

    /// Returns true for a call over HTTP/1, whose client has a socket for each of its open requests.
    pub fn is_over_http1(self) -> bool {
        self.conn == SINGLE_CALLS && self.tag & HTTP1_TAG != 0
    }
}

/// A request to a member.
#[derive(Clone, Debug, PartialEq)]
pub enum MemberRequest {
    /// Propose a command to the log. Writes of one connection enter the log in the order in which they arrived.
    Write(WriteRequest),
    /// Read the state of the cluster.
    Read {
        /// The query.
        query: Query,
        /// The allowed age of the state.
        consistency: Consistency,
        /// Milliseconds after which the read is refused with [`Refusal::TimedOut`]; zero for the default.
        timeout_ms: u32,
    },
    /// Keep a session alive. The reply [`MemberReply::Alive`] is sent once a quorum has confirmed the leader. Only
    /// confirmations after the arrival of the request count.
    KeepAlive {
        /// The session.
        session: SessionId,
    },
    /// Keep a lease alive, as [`KeepAlive`](Self::KeepAlive) does, but also during the pause after a failover. For
    /// clients that give up a lease without an answer, and do not rely on the reply to hold a lock of the state.
    RenewLease {
        /// The session.
        session: SessionId,
    },
    /// Read the remaining time of a session without keeping it alive. The reply [`MemberReply::TimeLeft`] is confirmed
    /// like that of a keep-alive.
    SessionTimeLeft {
        /// The session.
        session: SessionId,
    },
    /// Begin a watch. The tag of the request's origin identifies the watch until it is cancelled. Its frames are sent
    /// as [`CoreOutput::Watch`](crate::core::io::CoreOutput::Watch).
    Watch(WatchSpec),
    /// End the watch that the tag of this request's origin identifies.
    CancelWatch,
    /// Send a progress frame on every watch of this connection, in order with the watch's events.
    WatchProgress,
    /// Send a single progress frame for all watches of this connection, with the tag of this request's origin. The
    /// frame is sent as soon as all these watches have delivered everything up to the same revision, in order with
    /// their events. A later request of the same connection replaces one that still waits.
    ConnProgress,
    /// Read or watch znodes for a ZooKeeper client.
    Znodes(ZnodeRequest),
    /// Change the members of the cluster, or its leader.
    Admin(AdminRequest),
    /// Read the member's status. The reply is sent at once, even if there is no leader.
    Status,
}

/// A command to propose, with its guards, and with an id for exactly-once execution.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteRequest {
    /// Id within the caller's session, for exactly-once execution.
    pub request: Option<RequestId>,
    /// Id for exactly-once execution if the caller has no session.
    pub idempotency: Option<IdempotencyKey>,
    /// Fencing tokens that must be current. Otherwise the command is rejected.
    pub guards: Vec<Guard>,
    /// The command.
    pub command: Command,
    /// Timeout in milliseconds, after which the outcome is reported as unknown; zero for the default.
    pub timeout_ms: u32,
}

impl WriteRequest {
    /// A write without ids and guards.
    pub fn of(command: Command) -> Self {
        Self { request: None, idempotency: None, guards: Vec::new(), command, timeout_ms: 0 }
    }
}

/// The allowed age of the state that a read sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it was requested.
    Linearizable,
    /// The read sees this member's state as it is.
    Serializable,
    /// The read sees this member's state if a leader has confirmed it within the last `max_ms` milliseconds. Otherwise
    /// the read is linearizable.
    Bounded {
        /// Largest age in milliseconds.
        max_ms: u32,
    },
}

/// Keys and events that a watch covers.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchSpec {
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The keys.
    pub range: KeyRange,
    /// First revision to deliver; zero for the revision after the member's current one.
    pub start: Revision,
    /// Send the superseded records, too.
    pub want_previous: bool,
    /// Leave out puts.
    pub no_put: bool,
    /// Leave out deletes.
    pub no_delete: bool,
    /// Send [`WatchFrame::Progress`] when there are no events.
    pub want_progress: bool,
    /// Send the current records and go on if history from `start` on is compacted, instead of ending the watch.
    pub resync: bool,
    /// Selects events of a lock or a pool.
    pub concern: EventFilter,
}

/// Events of a lock, an election or a pool that a watch covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum EventFilter {
    /// Events of all kinds.
    #[default]
    Everything,
    /// Changes of holders or leaders, without changes of the queue.
    Holders,
    /// Events about one claim at a lock or an election.
    Claim(LockClaim),
    /// Events about the claims of one session, at all locks and elections.
    Session(SessionId),
    /// Events about one instance that takes part in a pool.
    Member(Bytes),
    /// Changes of the addresses at which the shards of a pool are reached.
    Routes,
}

impl WatchSpec {
    /// A watch for all changes of a range, beginning with revision `start`.
    pub fn of(keyspace: Keyspace, range: KeyRange, start: Revision) -> Self {
        Self {
            keyspace,
            range,
            start,
            want_previous: false,
            no_put: false,
            no_delete: false,
            want_progress: false,
            resync: false,
            concern: EventFilter::Everything,
        }
    }
}

/// A message to a watcher. `Created` comes first and `Cancelled` last.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchFrame {
    /// The watch was created. Its events begin with revision `next`.
    Created {
        /// First revision that will be delivered.
        next: Revision,
        /// Revision of the state in which the watch was created.
        current: Revision,
    },
    /// Events of whole revisions, in order.
    Events {
        /// The events that the watch covers.
        events: Vec<Event>,
        /// Superseded records, parallel to `events`; empty unless the watch asked for them.
        previous: Vec<Option<KeyValue>>,
        /// Revision up to which all events were delivered.
        through: Revision,
    },
    /// Progress without events: everything up to a revision was delivered.
    Progress {
        /// The revision.
        through: Revision,
    },
    /// A page of the current records, because history from the watch's start on is compacted.
    Resync {
        /// Revision of the records. Events follow from the next revision on.
        revision: Revision,
        /// The records of this page.
        records: Vec<KeyValue>,
        /// True for the last page.
        last: bool,
    },
    /// An event for a ZooKeeper client. It has no tag, and no `Created` precedes it.
    Znode(ZnodeEvent),
    /// The watch has ended.
    Cancelled(Refusal),
}

/// A request to change the cluster itself.
#[derive(Clone, Debug, PartialEq)]
pub enum AdminRequest {
    /// Add a learner. The reply lists it among the members, with its peer URLs.
    AddMember {
        /// Addresses for other members; not empty, and not in use by a member.
        peer_urls: Vec<String>,
        /// Name of the new member; empty if it is not known yet.
        name: String,
        /// Keep the member a learner after it has caught up, instead of making it a voter.
        stay_learner: bool,
        /// Site of the new member.
        site: SiteId,
    },
    /// Add a learner that presents an invitation, unless it was added before. The reply lists it among the members,
    /// with its peer URLs.
    Join(InvitedMember),
    /// Remove a member for good.
    RemoveMember(MemberId),
    /// Remove a member for good, and invite its successor.
    ReplaceMember {
        /// The member to remove.
        node: MemberId,
        /// The invitation for its successor.
        successor: NewInvitation,
    },
    /// Make a voter of a learner that has caught up.
    PromoteMember(MemberId),
    /// Move the votes to another site, in one change.
    Switchover {
        /// Learners that become voters.
        promote: Vec<MemberId>,
        /// Voters that become learners.
        demote: Vec<MemberId>,
    },
    /// Hand leadership over to this member. Zero stands for the voter whose log is most complete.
    MoveLeader(MemberId),
}

impl AdminRequest {
    /// Gate that must be open before the request is allowed.
    pub fn gate(&self) -> Option<Gate> {
        match self {
            Self::AddMember { site, .. } if *site != SiteId(0) => Some(Gate::Sites),
            Self::Join(_) | Self::ReplaceMember { .. } => Some(Gate::Invitations),
            Self::Switchover { .. } => Some(Gate::Sites),
            Self::AddMember { .. } | Self::RemoveMember(_) | Self::PromoteMember(_) | Self::MoveLeader(_) => {
                None
            }
        }
    }
}

/// The reply to a request that was not refused.
#[derive(Clone, Debug, PartialEq)]
pub enum MemberReply {
    /// The command was executed.
    Written(CommandReply),
    /// The data that was read, with revision and index of the state.
    Answer {
        /// The data.
        answer: QueryReply,
        /// Revision of the state that was read.
        revision: Revision,
        /// Applied index of the state that was read.
        index: u64,
    },
    /// The session was kept alive. It lives for at least this time, counted from the moment at which the client *sent*
    /// its keep-alive.
    Alive {
        /// Time in milliseconds.
        valid_for_ms: u64,
    },
    /// Remaining time of a session that is not kept alive.
    TimeLeft {
        /// Time in milliseconds, at least one.
        left_ms: u64,
    },
    /// The members after a change.
    Members {
        /// Id of the added member; zero if none was added.
        added: MemberId,
        /// Members of the cluster.
        members: Vec<ClusterMember>,
    },
    /// The request was carried out.
    Done,
    /// The member's status.
    Status(Box<MemberStatus>),
}

/// Result of a request: a reply or a refusal.
pub type RequestResult = std::result::Result<MemberReply, Refusal>;

/// Status of a member: its log, its state, and its view of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemberStatus {
    /// Id of the member.
    pub node: MemberId,
    /// Id of the cluster.
    pub cluster_id: u64,
    /// The member's role.
    pub role: RaftRole,
    /// The current term.
    pub term: u64,
    /// Id of the leader; zero if none is known.
    pub leader: MemberId,
    /// Highest index known to be committed.
    pub committed: u64,
    /// Highest index applied.
    pub applied: u64,
    /// Highest index whose effects are in the state on disk. A restart does not need the log up to there.
    pub durable: u64,
    /// First index in the log.
    pub first: u64,
    /// Last index in the log.
    pub last: u64,
    /// Current revision.
    pub revision: Revision,
    /// Revision up to which history is compacted.
    pub compacted: Revision,
    /// True if the disk space of history up to `compacted` was reclaimed.
    pub reclaimed: bool,
    /// Digest of the state at `applied`.
    pub digest: u128,
    /// Trust in the member's state.
    pub trust: StateTrust,
    /// Conflicts with other processes about who belongs to the cluster.
    pub conflicts: Vec<oarlock_findings::IdentityConflict>,
    /// The member refuses clients because of a conflict.
    pub is_waiting: bool,
    /// The fatal entry before which the member has halted.
    pub halt: Option<oarlock_findings::HaltFacts>,
    /// The last scrub has found a record that no entry has written.
    pub has_wrong_records: bool,
    /// Entries have waited for their commit for longer than the timeout of requests.
    pub are_commits_stalled: bool,
    /// Number of live sessions.
    pub sessions: u64,
    /// A session whose end needs more memory than this member has for an entry.
    pub oversized_session: Option<SessionId>,
    /// Number of watches on this member.
    pub watches: u64,
    /// Znodes, and the watches on them.
    pub znodes: ZnodeStatus,
    /// Bytes of the state on disk.
    pub state_bytes: u64,
    /// Bytes of the log on disk.
    pub log_bytes: u64,
    /// Bytes of recent changes of the state, which are in memory.
    pub overlay_bytes: u64,
    /// Members of the cluster, in the state at `applied`.
    pub members: Vec<ClusterMember>,
    /// Alarms and an announced downgrade, in the state at `applied`.
    pub conditions: ClusterConditions,
    /// True if this member is out of space, and accepts only sessions and commands that free space.
    pub is_full: bool,
    /// Size of the data, and shortages of space.
    pub space: SpaceStatus,
    /// Usage of the quotas, in the state at `applied`.
    pub quotas: QuotaUsage,
    /// Release level, and the reasons why it cannot rise.
    pub upgrade: UpgradeStatus,
    /// Progress of the other members' logs. Only on the leader.
    pub peers: Vec<PeerProgress>,
    /// Status of the sites.
    pub sites: SiteStatus,
}
