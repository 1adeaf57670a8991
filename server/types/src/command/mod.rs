//! Log entries, commands, queries, replies and rejections.
//!
//! These types do not depend on any protocol. Each API server converts its protocol into them and back. The module
//! `log_format` of `oarlock-node` encodes them for the log, and `oarlock-state` executes them.

mod audit;
mod gate;
mod guard;
mod invitation;
mod kv;
mod member;
mod order;
mod query;
mod rejection;
mod reply;
mod size;

pub use guard::{Guard, TokenScope, shown};
pub use invitation::{Invitation, InvitationEffect, InvitationOp, NewInvitation, SecretHash};
pub use kv::{
    Compare, CompareOp, CompareTarget, KeyRange, KeyValue, KvOp, KvPut, KvTxn, RangeQuery, Update, successor,
};
pub use member::{
    Alarm, AlarmKind, ClusterConditions, ClusterMember, FreezeCause, MembershipChange, MembershipObstacle,
};
pub use order::{OrderField, RecordOrder, TopRecords};
pub use query::{KeyHistoryPosition, KeyHistoryQuery, OutcomeKey, Query, QueryReply, SessionInfo};
pub use rejection::Rejection;
pub use reply::{CommandReply, CommandResult, KvOpReply, RangeReply, ReplyBody, TxnReply};

use crate::auth::{AuthOp, Caller};
use crate::etcd_move::EtcdMoveOp;
use crate::ids::{Index, MemberId, ProposalId, RequestId, Revision, SessionId, Term};
use crate::level::{Gate, ReleaseLevel};
use crate::lock::LockOp;
use crate::pool::PoolOp;
use crate::quota::QuotaOp;
use crate::site::SiteOp;
use crate::time::EntryStamp;
use crate::tree::{TreeOp, ZooKeeperOp};
use bytes::Bytes;

/// A committed log entry. The state machine changes only by applying these.
#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    /// Position in the log.
    pub index: Index,
    /// Term in which the entry was proposed.
    pub term: Term,
    /// Content of the entry.
    pub body: EntryBody,
}

/// Content of a log entry.
#[derive(Clone, Debug, PartialEq)]
pub enum EntryBody {
    /// First entry of a new leader. It changes only the applied index.
    Empty,
    /// Proposals that the leader collected in one round, in order.
    Proposals {
        /// The times at which the leader proposed the entry.
        stamp: EntryStamp,
        /// Proposals, which are executed one after the other. Each of them is atomic.
        proposals: Vec<Proposal>,
    },
    /// A membership change that consensus has decided.
    Membership(MembershipChange),
}

/// A command on its way through the log, with its caller, its ids, and the guards that must hold when it is executed.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// Id under which a member waits for the outcome.
    pub id: ProposalId,
    /// Id of the request within its session. A repetition gets the outcome of the first execution.
    pub request: Option<RequestId>,
    /// Idempotency key, for callers without a session. A repetition gets the outcome of the first execution.
    pub idempotency: Option<IdempotencyKey>,
    /// Guards. The command is executed only if all their tokens are current.
    pub guards: Vec<Guard>,
    /// Caller of the request.
    pub caller: Caller,
    /// Command to execute.
    pub command: Command,
}

/// Idempotency key: an id that the caller has chosen for a request. The outcome is remembered for `retain_ms` after the
/// execution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// The key: up to [`limits::IDEMPOTENCY_KEY_BYTES_MAX`](crate::limits::IDEMPOTENCY_KEY_BYTES_MAX) bytes.
    pub key: Bytes,
    /// Retention in milliseconds; at most a day.
    pub retain_ms: u64,
    /// Log time from which the request is rejected, and until which its outcome is remembered at least; zero for none.
    /// The state ignores this while [`Gate::LogTime`] is closed.
    pub not_after_ms: u64,
    /// Checksum of the request, by which the use of the key for a different request is noticed; zero for none. The state
    /// ignores this while [`Gate::RequestChecksums`] is closed.
    pub checksum: u32,
}

/// A change of the state that the log orders.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Read and write keys atomically. A single put is a transaction without comparisons.
    Txn(KvTxn),
    /// Execute an operation on znodes.
    Tree(TreeOp),
    /// Execute a command of a ZooKeeper client.
    ZooKeeper(ZooKeeperOp),
    /// Execute an operation on locks or elections.
    Lock(LockOp),
    /// Execute an operation on shard pools.
    Pool(PoolOp),
    /// Compact the history up to and including a revision.
    Compact {
        /// The revision. It must be above the last compacted one, and not above the current one.
        revision: Revision,
    },
    /// Open a session.
    OpenSession(OpenSession),
    /// Close a session at its owner's request. Everything attached to it is deleted.
    CloseSession {
        /// The session.
        session: SessionId,
    },
    /// Record that the leader received keep-alives of these sessions. Creates no revision and no event.
    TouchSessions {
        /// The sessions. Unknown ones are skipped.
        sessions: Vec<SessionId>,
    },
    /// End sessions that sent no keep-alive for their whole timeout.
    ExpireSessions {
        /// The sessions, each with its last touch that the leader knew. A session that was touched or opened again
        /// since then does not end.
        sessions: Vec<(SessionId, Index)>,
    },
    /// Publish a member's name, client URLs and version after its start (etcd: publish).
    PublishMember {
        /// The member.
        node: MemberId,
        /// Name of the member.
        name: String,
        /// URLs at which clients reach the member.
        client_urls: Vec<String>,
        /// Version of the member's program. The leader derives the release level from the versions of all members.
        version: String,
    },
    /// Change the peer URLs of a member.
    UpdateMember {
        /// The member.
        node: MemberId,
        /// URLs at which other members reach this member.
        peer_urls: Vec<String>,
    },
    /// Raise or clear an alarm. Members react to it before they propose, and CORRUPT also [freezes](FreezeCause) the state.
    SetAlarm {
        /// The alarm.
        alarm: Alarm,
        /// True to raise the alarm, false to clear it.
        raised: bool,
    },
    /// Announce that operators may downgrade to an earlier release. Until this is withdrawn, the leader proposes no
    /// [`RaiseReleaseLevel`](Self::RaiseReleaseLevel).
    SetDowngrade {
        /// The earlier release; empty to withdraw the announcement.
        target: String,
    },
    /// Raise the release level, because the programs of all members know the new one. See [`level`](crate::level).
    RaiseReleaseLevel {
        /// The new level. A level that is not above the current one changes nothing.
        level: ReleaseLevel,
    },
    /// Compare the state's digest at an index with the leader's. A member whose digest differs is damaged; see
    /// `AppliedEntry::digest_check`.
    CheckDigest {
        /// Index of the last entry that the digest includes.
        index: Index,
        /// The leader's digest.
        digest: u128,
    },
    /// Change users, roles and permissions.
    Auth(AuthOp),
    /// Change quotas, or count more records for new quotas.
    Quota(QuotaOp),
    /// Change invitations.
    Invitation(InvitationOp),
    /// Change sites and timelines.
    Site(SiteOp),
    /// Execute a step of the move from etcd.
    EtcdMove(EtcdMoveOp),
}

/// Matches a [`Command`](crate::Command). An operation of a subject is bound to a name and handled by one expression.
/// Each other command has its own arm.
///
/// This macro lists all subjects with operations. Every type of operations has the methods `gate`, `content_bytes`,
/// `is_allowed_when_full`, `only_releases`, `required_rights`, `audited_operation` and `add_audited_names`. The machine
/// of `oarlock-state` adds `execute`.
///
/// ```text
/// match_command!(command, op => op.only_releases(), {
///     Command::CloseSession { .. } => true,
///     Command::Txn(_) | … => false,
/// })
/// ```
#[macro_export]
macro_rules! match_command {
    ($command:expr, $op:pat => $answer:expr, { $($others:tt)* }) => {
        match $command {
            $crate::Command::Tree($op) => $answer,
            $crate::Command::ZooKeeper($op) => $answer,
            $crate::Command::Lock($op) => $answer,
            $crate::Command::Pool($op) => $answer,
            $crate::Command::Auth($op) => $answer,
            $crate::Command::Quota($op) => $answer,
            $crate::Command::Invitation($op) => $answer,
            $crate::Command::Site($op) => $answer,
            $crate::Command::EtcdMove($op) => $answer,
            $($others)*
        }
    };
}

impl Command {
    /// Gate that must be open before this command may be proposed, because programs of lower release levels do not know
    /// a part of it.
    pub fn gate(&self) -> Option<Gate> {
        match_command!(self, op => op.gate(), {
            Self::Txn(txn) => txn.gate(),
            Self::Compact { .. }
            | Self::OpenSession(_)
            | Self::CloseSession { .. }
            | Self::TouchSessions { .. }
            | Self::ExpireSessions { .. }
            | Self::PublishMember { .. }
            | Self::UpdateMember { .. }
            | Self::SetAlarm { .. }
            | Self::SetDowngrade { .. }
            | Self::CheckDigest { .. } => None,
            // This command opens gates. Older programs stop when they find it in the log, as they should.
            Self::RaiseReleaseLevel { .. } => None,
        })
    }

    /// Estimated heap memory in bytes; see [`size`](crate::size).
    pub fn content_bytes(&self) -> usize {
        match_command!(self, op => op.content_bytes(), {
            Self::Txn(txn) => txn.content_bytes(),
            Self::OpenSession(OpenSession { id: _, secret: _, timeout_ms: _, principal, is_lease: _ }) => principal.len(),
            Self::TouchSessions { sessions } => size_of_val(sessions.as_slice()),
            Self::ExpireSessions { sessions } => size_of_val(sessions.as_slice()),
            Self::PublishMember { node: _, name, client_urls, version } => {
                name.len() + version.len() + crate::size::list_bytes(client_urls, String::len)
            }
            Self::UpdateMember { node: _, peer_urls } => crate::size::list_bytes(peer_urls, String::len),
            Self::SetDowngrade { target } => target.len(),
            Self::Compact { revision: _ }
            | Self::CloseSession { session: _ }
            | Self::SetAlarm { alarm: _, raised: _ }
            | Self::RaiseReleaseLevel { level: _ }
            | Self::CheckDigest { index: _, digest: _ } => 0,
        })
    }

    /// Returns whether the command is accepted although the disk is nearly full: it frees space, or keeps the cluster
    /// running.
    pub fn is_allowed_when_full(&self) -> bool {
        match_command!(self, op => op.is_allowed_when_full(), {
            Self::Txn(txn) => txn.is_allowed_when_full(),
            Self::Compact { .. }
            | Self::OpenSession(_)
            | Self::CloseSession { .. }
            | Self::TouchSessions { .. }
            | Self::ExpireSessions { .. }
            | Self::PublishMember { .. }
            | Self::UpdateMember { .. }
            | Self::SetAlarm { .. }
            | Self::SetDowngrade { .. }
            | Self::RaiseReleaseLevel { .. }
            | Self::CheckDigest { .. } => true,
        })
    }

    /// Returns whether the command does nothing but release what its caller holds.
    pub fn only_releases(&self) -> bool {
        match_command!(self, op => op.only_releases(), {
            Self::CloseSession { .. } => true,
            Self::Txn(_)
            | Self::Compact { .. }
            | Self::OpenSession(_)
            | Self::TouchSessions { .. }
            | Self::ExpireSessions { .. }
            | Self::PublishMember { .. }
            | Self::UpdateMember { .. }
            | Self::SetAlarm { .. }
            | Self::SetDowngrade { .. }
            | Self::RaiseReleaseLevel { .. }
            | Self::CheckDigest { .. } => false,
        })
    }
}

/// A request to open a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenSession {
    /// Requested id, as etcd's clients choose lease ids; zero lets the state choose one.
    pub id: SessionId,
    /// Secret that permits a client to attach to the session again. Drawn at random by the client or the API server.
    pub secret: [u8; 16],
    /// Timeout: milliseconds without a keep-alive after which the session ends.
    pub timeout_ms: u64,
    /// Name of the owner. While authentication is on, the caller's name replaces it.
    pub principal: String,
    /// The session is the time to live of its keys, and not the life of a client. A restore keeps it. Members clear
    /// this while [`Gate::Leases`] is closed.
    pub is_lease: bool,
}
