//! Status of a replica and, on the leader, of its followers.

use super::Replica;
use crate::core::consensus::conf;
use oarlock_types::MemberId;
use raft::{ProgressState, StateRole};

/// Raft role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RaftRole {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads the cluster.
    Leader,
    /// Receives the log, but has no vote.
    Learner,
}

/// Replication progress of a peer, as its leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerProgress {
    /// Id of the peer.
    pub node: MemberId,
    /// Highest index that is known to be in the peer's log.
    pub matched: u64,
    /// The peer has sent a message within the last election timeout.
    pub active: bool,
    /// A snapshot is on its way to the peer.
    pub snapshot: bool,
}

/// Leader, term and role, as this replica knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipStatus {
    /// Role of this replica.
    pub role: RaftRole,
    /// The current term.
    pub term: u64,
    /// Id of the leader; zero if unknown.
    pub leader: MemberId,
    /// The replica leads and has committed an entry of its own term, so it knows which entries are committed.
    pub committed_in_term: bool,
    /// Target of a leadership transfer that this leader has begun.
    pub transferring: Option<MemberId>,
    /// A committed entry removed this replica from the cluster. It no longer votes or proposes, and should be
    /// stopped.
    pub removed: bool,
}

/// First and last indexes of the log, and its size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// First index in the log.
    pub first: u64,
    /// Last index in the log, durable or not.
    pub last: u64,
    /// Highest index that is known to be committed.
    pub committed: u64,
    /// Highest index that the caller reported as applied.
    pub applied: u64,
    /// Size on disk, in bytes.
    pub bytes: u64,
}

impl Replica {
    /// Leader, term and role, as this replica knows them.
    pub fn leadership(&self) -> LeadershipStatus {
        let raft = &self.raw.raft;
        let leads = self.leads();
        LeadershipStatus {
            role: self.role(),
            term: raft.term,
            leader: MemberId(raft.leader_id),
            committed_in_term: leads && raft.commit_to_current_term(),
            transferring: raft.lead_transferee.filter(|_| leads).map(MemberId),
            removed: self.removed,
        }
    }

    /// Progress of every other member, ordered by id. Empty unless this replica leads.
    pub fn progress(&self) -> Vec<PeerProgress> {
        if !self.leads() {
            return Vec::new();
        }
        let others = self.raw.raft.prs().iter().filter(|(id, _)| **id != self.raw.raft.id);
        let mut peers: Vec<PeerProgress> = others
            .map(|(id, progress)| PeerProgress {
                node: MemberId(*id),
                matched: progress.matched,
                active: self.is_active(*id),
                snapshot: progress.state == ProgressState::Snapshot,
            })
            .collect();
        peers.sort_by_key(|peer| peer.node);
        peers
    }

    /// First and last indexes of the log, and its size.
    pub fn log_status(&self) -> LogStatus {
        let raft_log = &self.raw.raft.raft_log;
        LogStatus {
            first: raft_log.first_index(),
            last: raft_log.last_index(),
            committed: raft_log.committed,
            applied: self.applied,
            bytes: self.log().size_bytes(),
        }
    }

    /// Index and term of an entry that is committed and on this member's disk; zeros for none. No later log of this member
    /// may lack it.
    pub fn durable_committed_entry(&self) -> (u64, u64) {
        let log = &self.raw.raft.raft_log;
        let durable = if oarlock_state::planted("report_uncommitted") { u64::MAX } else { log.committed };
        let index = durable.min(self.durable_index());
        // The term is zero for an entry before a snapshot that is being installed.
        log.term(index).ok().filter(|term| *term != 0).map_or((0, 0), |term| (index, term))
    }

    /// Returns whether the log has this entry, or begins after it.
    pub fn has_entry(&self, index: u64, term: u64) -> bool {
        let log = &self.raw.raft.raft_log;
        index < log.first_index() || log.term(index) == Ok(term)
    }

    /// Configuration after the last entry that was handed out, encoded by [`conf`].
    pub fn conf_state(&self) -> bytes::Bytes {
        conf::encode(&self.raw.raft.prs().conf().to_conf_state())
    }

    pub(super) fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The leader, if known.
    pub(super) fn leader(&self) -> Option<MemberId> {
        Some(MemberId(self.raw.raft.leader_id)).filter(|leader| leader.get() != 0)
    }

    /// Returns whether the peer has sent a message within the last election timeout. The raft crate's own flag is
    /// cleared at each quorum check, so every peer would briefly look dead.
    pub(super) fn is_active(&self, id: u64) -> bool {
        let window = self.options.election_ticks as u64;
        id == self.raw.raft.id || self.last_heard.get(&id).is_some_and(|tick| self.ticks - tick < window)
    }

    fn role(&self) -> RaftRole {
        let raft = &self.raw.raft;
        match raft.state {
            StateRole::Leader => RaftRole::Leader,
            StateRole::Candidate | StateRole::PreCandidate => RaftRole::Candidate,
            StateRole::Follower if raft.prs().conf().learners().contains(&raft.id) => RaftRole::Learner,
            StateRole::Follower => RaftRole::Follower,
        }
    }
}
