//! Events of the simulation's schedule.

use super::accidents::DirectoryCopy;
use super::node::Checkpoint;
use super::queue::Time;
use super::zookeeper::ZooKeeperEvent;
use bytes::Bytes;
use oarlock_node::core::apply_job::ApplyJob;
use oarlock_node::core::consensus::SyncJob;
use oarlock_node::core::request::{MemberRequest, RequestResult as Answered, WatchFrame};
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_node::storage::state::FlushJob;
use oarlock_proto::unstable::peer::Envelope;

/// An event that is scheduled for some time.
pub enum SimEvent {
    /// The clock of a member ticks.
    Tick(ProcessId),
    /// The time has come for which a member has requested a round.
    Timer(ProcessId),
    /// A member runs a round if it has inputs.
    Work(ProcessId),
    /// A member's round ends, and its outputs take effect.
    Release(ProcessId),
    /// Background work of a member is done.
    Job(ProcessId, Job),
    /// A message arrives at a member.
    Peer {
        /// The sender.
        from: u64,
        /// The receiver.
        to: u64,
        /// Cluster id of the sender.
        cluster_id: u64,
        /// The message.
        envelope: Envelope,
    },
    /// A whole snapshot arrives at a member.
    Snapshot {
        /// Process that sent the snapshot.
        from: ProcessId,
        /// The receiver.
        to: u64,
        /// Contents of the snapshot.
        checkpoint: Checkpoint,
        /// Raft message that announces the snapshot.
        message: Bytes,
    },
    /// A request arrives at a member.
    Ask {
        /// The connection.
        conn: u64,
        /// The client's number for the request.
        tag: u64,
        /// The request.
        request: MemberRequest,
    },
    /// A request whose client has given up long ago arrives at some member.
    HeldRequest(MemberRequest),
    /// An answer arrives at a client.
    Answer {
        /// The connection.
        conn: u64,
        /// The client's number for the request.
        tag: u64,
        /// The answer.
        result: Answered,
    },
    /// A watch frame arrives at a client.
    Frame {
        /// The connection.
        conn: u64,
        /// The watch.
        tag: u64,
        /// The frame.
        frame: WatchFrame,
    },
    /// A client acknowledges frames of its watches.
    Credit {
        /// The connection.
        conn: u64,
        /// Number of bytes.
        bytes: usize,
    },
    /// A client's connection breaks.
    Lost(u64),
    /// A client runs.
    Wake(usize),
    /// A ZooKeeper client or its socket acts.
    ZooKeeper(ZooKeeperEvent),
    /// A member starts.
    Start(u64),
    /// The next fault begins.
    Strike,
    /// A fault ends.
    FaultEnd(FaultEnd),
    /// A member dies and starts again.
    Crash {
        /// The member.
        node: u64,
        /// True if only the process dies, false if the machine loses power.
        kill: bool,
        /// Time until the restart.
        down: Time,
    },
    /// A member checks whether the process of another one is still down.
    Look {
        /// The process that has ended.
        dead: ProcessId,
        /// The member that checks.
        to: u64,
        /// Maximum time until the next check.
        pause: Time,
    },
    /// A member gets a report that the process of another one has ended. The report may be false.
    Word {
        /// The member whose process has ended.
        gone: u64,
        /// The member that gets the report.
        to: u64,
    },
    /// A member is cut off from the others.
    Detach(u64),
    /// An operator replaces a lost member.
    Replace(u64),
    /// A member's data directory is replaced by an earlier copy.
    DiskGoesBack(Box<DirectoryCopy>),
}

/// A process of a member. Each start of a member creates another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessId {
    /// The member.
    pub node: u64,
    /// Number of the process, counted from the member's first start.
    pub life: u64,
}

/// Background work of a member.
pub enum Job {
    /// Syncing the log.
    Sync(SyncJob),
    /// Flushing recent changes of the state to the base store.
    Flush(FlushJob),
    /// Applying an entry that needs more than one round.
    Apply(Box<ApplyJob>),
    /// Copying the state for a snapshot.
    Checkpoint,
    /// Replacing the state by a received snapshot.
    Install(u64),
}

/// The end of a fault.
#[derive(Clone, Debug)]
pub enum FaultEnd {
    /// Links between members are restored.
    Members,
    /// The links of one member are restored.
    Attach(u64),
    /// A client's link is restored.
    Client(u64, u64),
    /// A member's full disk gets space.
    Space(u64),
}

/// Connection of a client to a member.
#[derive(Clone, Copy, Debug)]
pub struct ClientConnection {
    /// Index of the client.
    pub client: usize,
    /// The member.
    pub node: u64,
    /// Number of the member's process, once it has accepted the connection.
    pub life: Option<u64>,
    /// True if the connection is broken.
    pub broken: bool,
    /// Purpose of the stream; `None` for single calls, which the doors never end.
    pub purpose: Option<StreamPurpose>,
}
