//! Interface through which the transport reports events to the node.

use crate::storage::snapshot::SnapshotReader;
use bytes::Bytes;
use futures::future::BoxFuture;
use oarlock_findings::IdentityConflict;
use oarlock_proto::unstable::peer::{CallerStanding, Envelope, ProbeReply, SiteReply, SiteRequest};
use oarlock_types::{MemberId, ReleaseLevel};
use std::io;
use std::time::Duration;

/// Receives messages and events from the transport. Its methods are called on the transport's tasks, so they must not
/// block.
pub trait PeerInbox: Send + Sync + 'static {
    /// Messages of one member in order, and their total size. The node may drop them.
    fn messages(&self, from: MemberId, envelopes: Vec<Envelope>, bytes: usize);
    /// Messages to this member are being lost.
    fn unreachable(&self, peer: MemberId);
    /// The process of this member has ended: it has no connection to this member, and no process listens at its
    /// addresses. All its messages were delivered before. The call is repeated until the member is back.
    fn process_ended(&self, peer: MemberId);
    /// A connection found this member at other addresses than those in the replicated state. Called for each such
    /// connection.
    fn address_changed(&self, peer: MemberId, urls: Vec<String>);
    /// Highest release level that this member's program supports, according to its handshake. `None` after the
    /// connection has ended, because the member may restart with another program.
    fn release_level(&self, peer: MemberId, level: Option<ReleaseLevel>);
    /// Reports whether this member's program answers pings, according to its handshake.
    fn answers_pings(&self, peer: MemberId, answers: bool);
    /// Measured duration of a network round trip to this member.
    fn round_trip(&self, peer: MemberId, took: Duration);
    /// Reports whether a snapshot was delivered to the receiver's consensus.
    fn snapshot_sent(&self, to: MemberId, delivered: bool);
    /// Returns whether a snapshot may be received now. This is not the case while another one waits for its
    /// installation, because the new one would replace it.
    fn accepts_snapshots(&self) -> bool;
    /// A snapshot with this index and term was received completely and verified. The node must now process `message`.
    fn snapshot_staged(&self, index: u64, term: u64, message: Bytes);
    /// Notes that this member was removed from the cluster. Member `by` has applied the removal, and reports it.
    fn removed_from_cluster(&self, by: MemberId, reason: &str);
    /// Notes that another member has left this cluster with `--force-new-cluster`, and serves as its successor.
    fn left_behind(&self, by: MemberId);
    /// Reports who the process is whose [messages](Self::messages) follow.
    fn caller(&self, from: MemberId, standing: CallerStanding);
    /// Reports that a caller from a new address waits for its admission.
    fn caller_delayed(&self);
    /// Reports a refused call that an operator may need to know of.
    fn conflict(&self, conflict: IdentityConflict);
    /// Reports a call from a copy of a member.
    fn twin_called(&self, node: MemberId, urls: &[String]);
    /// Stores the address of a copy of a member. It blocks for one small write, if the address is new.
    fn store_twin(&self, node: MemberId, urls: &[String]);
    /// Returns whether a copy of this member has run at this address.
    fn is_twin(&self, node: MemberId, urls: &[String]) -> bool;
    /// Returns whether this member votes, and knows a leader.
    fn has_leader(&self) -> bool;
    /// Information for a process that is not known to be a member.
    fn probe_reply(&self) -> ProbeReply;
    /// Answers a request about sites. The sender may be of another timeline.
    fn site_request(&self, request: SiteRequest) -> BoxFuture<'_, SiteReply>;
    /// Creates a snapshot that includes every entry applied before the call. Unlike the other methods, this one
    /// blocks.
    ///
    /// # Errors
    /// The disk failed, or the node is shutting down.
    fn create_snapshot(&self) -> io::Result<SnapshotReader>;
    /// The local disk failed. Stops the node, and does not return.
    fn storage_failed(&self, error: &crate::storage::StorageError) -> !;
}
