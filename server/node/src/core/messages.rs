//! Messages between driver and applier, the halves of a core. Both also use the list of [pending
//! writes](crate::core::writes).

use crate::core::agreement::{StateReport, StateTrust};
use crate::core::cluster_view::ClusterView;
use crate::core::io::CoreInput;
use crate::core::request::{AdminRequest, Origin, RaftRole, RequestResult, WriteRequest};
use crate::core::session::unapplied::LogNotice;
use crate::core::time_limit::TimeLimit;
use oarlock_types::auth::AuthRejection;
use oarlock_types::command::KeyRange;
use oarlock_types::{Caller, Command, LogEntry, MemberId, Query, Rejection, Revision, SessionId};
use std::net::IpAddr;
use std::sync::Arc;

/// Value of [`boot`](oarlock_types::ProposalId::boot) in proposals that the leader makes itself. They are in no
/// member's list of pending writes. Their [`count`](oarlock_types::ProposalId::count) is the time of the proposal, in
/// microseconds on the leader's monotonic clock. Only changes of the membership have a running number instead.
pub const LEADER_PROPOSAL: u64 = 0;

/// Message from the driver to the applier, in order. All replies leave through the applier, so that no reply overtakes
/// the watch events that precede it.
#[derive(Debug)]
pub enum ToApplier {
    /// Input that the driver passes on unchanged: a tick, a watch request, more credit for the watches of a connection,
    /// the end of a connection, or the result of a job on the state.
    Input(CoreInput),
    /// Check this request against the state, then return it as [`ToDriver::Checked`].
    Check(RequestToCheck),
    /// Send this reply to a client. The driver knows only a part of the member's status, so the applier adds the rest
    /// to a reply with a status.
    Reply {
        /// Connection and tag for the reply.
        origin: Origin,
        /// The reply or refusal.
        result: RequestResult,
    },
    /// Answer this question from the state, once the index is applied.
    Read {
        /// Index to wait for; zero for the current state.
        index: u64,
        /// Connection and tag for the reply.
        origin: Origin,
        /// The client's address, if known.
        from: Option<IpAddr>,
        /// The question.
        question: LocalRead,
        /// Time after which the read is refused.
        limit: TimeLimit,
    },
    /// Apply these committed entries, in order.
    Committed(Vec<LogEntry>),
    /// Inform the session tracker of a proposal or a commit of this leader.
    Log(LogNotice),
    /// Handle a change of this member's role, of the term or of the leader.
    Leader(LeaderTerm),
    /// Answer these keep-alives, once a quorum has confirmed that this member leads.
    KeepAlives(KeepAliveBatch),
    /// Inform the session tracker that a quorum has confirmed this leader: this member was still the leader when the
    /// confirmation round `round` began.
    Confirmed {
        /// Number of the confirmation round.
        round: u64,
        /// Index that was committed when the round began.
        index: u64,
        /// Microseconds on this member's monotonic clock at which the round began.
        began_us: u64,
    },
    /// Take this message of another member about the digests of states.
    Digest {
        /// The sender.
        from: MemberId,
        /// The message.
        message: DigestMessage,
    },
    /// Scan this range, because another member is about to propose its removal.
    ExpectRemoval(KeyRange),
    /// Note that a connection with another member was established.
    Connected,
    /// Install the staged snapshot with this index. Apply nothing until it has replaced the state.
    Install(u64),
    /// Write the state's overlay to disk, even if it is small. It contains the recent changes, which are only in
    /// memory.
    WriteBehind,
}

/// Message with which two members compare their states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestMessage {
    /// Report the state after this entry.
    Wanted {
        /// Index of the entry.
        index: u64,
    },
    /// The sender's state after this entry.
    Report {
        /// Index of the entry.
        index: u64,
        /// The state.
        report: StateReport,
    },
}

/// Administrative request whose caller may lack the permission. The driver sends it to the applier, which returns it.
#[derive(Debug)]
pub struct RequestToCheck {
    /// Connection and tag for the reply.
    pub origin: Origin,
    /// The user or server on whose behalf the request is made.
    pub caller: Caller,
    /// The request.
    pub admin: AdminRequest,
}

/// Question that is answered from this member's state.
#[derive(Clone, Debug)]
pub enum LocalRead {
    /// A query on behalf of a caller.
    State(Caller, Query),
    /// The list of members, after an administrative request has changed it.
    Members {
        /// Id of the added member; zero if none was added.
        added: MemberId,
    },
}

impl LocalRead {
    /// Size of the question's data on the heap, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::State(_, query) => query.content_bytes(),
            Self::Members { added: _ } => 0,
        }
    }
}

/// A write that is not in the queue for the log yet.
#[derive(Debug)]
pub struct IncomingWrite {
    /// Connection and tag for the reply.
    pub origin: Origin,
    /// The user or server on whose behalf the write is made.
    pub caller: Caller,
    /// The client's address, if known.
    pub from: Option<IpAddr>,
    /// The write itself.
    pub write: WriteRequest,
    /// Size that counts towards the limits of queues, in bytes.
    pub bytes: usize,
}

/// The current leader and term, and this member's role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderTerm {
    /// This member's role.
    pub role: RaftRole,
    /// The current term.
    pub term: u64,
    /// Id of the leader; zero if unknown.
    pub leader: MemberId,
}

/// Keep-alives that one member has received, for the session tracker of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeepAliveBatch {
    /// Member that received the keep-alives.
    pub from: MemberId,
    /// Number of the batch, given by the member that received the keep-alives.
    pub batch: u64,
    /// Sessions to keep alive.
    pub sessions: Vec<SessionId>,
    /// The clients only ask for the remaining time of their sessions, and do not keep them alive.
    pub is_query: bool,
    /// The caller of all requests in the batch.
    pub caller: Caller,
    /// The first round of leadership confirmation that begins after the batch arrived.
    pub round: u64,
}

/// The leader's reply to a batch of keep-alives, or to a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeepAliveReply {
    /// Sessions, each with its timeout or remaining time in milliseconds. Zero: the session does not exist.
    Left(Vec<(SessionId, u64)>),
    /// The caller may not keep these sessions alive.
    Denied(Vec<SessionId>, AuthRejection),
    /// The receiver does not lead, so the sender must ask the leader.
    NotLeader,
}

/// Message from the applier to the driver, in order.
#[derive(Debug)]
pub enum ToDriver {
    /// The member has applied entries, or has written their effects to disk.
    Progress {
        /// Index of the last applied entry.
        applied: u64,
        /// Revision of the state after that entry.
        revision: Revision,
        /// Term of that entry.
        term: u64,
        /// Last index whose effects are on disk as a part of the state. A restart does not need the log up to this
        /// index.
        durable: u64,
    },
    /// Propose this command on behalf of the leader. A member that does not lead ignores the message.
    Propose(Command),
    /// Send this reply to the member that sent a batch of keep-alives.
    KeepAlives {
        /// Member that sent the batch, which may be this one.
        to: MemberId,
        /// Number of the batch.
        batch: u64,
        /// The reply.
        reply: KeepAliveReply,
    },
    /// Send this message about the digests of states, if the receiver is connected and knows such messages.
    Digest {
        /// The receiver.
        to: MemberId,
        /// The message.
        message: DigestMessage,
    },
    /// Tell the other members that this one is about to propose the removal of a large range.
    AnnounceRemoval(KeyRange),
    /// Hold, refuse or serve the requests of clients from now on.
    Trust(StateTrust),
    /// Remember that the state is no longer a mere copy of another member's.
    StateProven,
    /// Use the new view of the cluster, which an entry has changed.
    Cluster(Arc<ClusterView>),
    /// Continue with a request that was checked against the state.
    Checked(RequestToCheck, Result<(), Rejection>),
}
