//! Further candidates of a takeover, if the first one has too short a log or the votes are split.
//!
//! Until a leader is known, each voter campaigns once in each term, when it is its turn. These campaigns begin with a
//! pre-vote, so a member that cannot win disturbs nobody. After an election timeout, Raft's own timer is left to decide.

use crate::core::driver::RaftDriver;
use crate::core::io::Now;
use oarlock_types::MemberId;

/// The election timeout divided by the time that a candidate gets to collect its votes: 250 ms by default.
const CANDIDACY_DIVISOR: u64 = 4;

/// The election of a takeover, while it has no winner. Times are microseconds on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct TakeoverElection {
    old_leader: MemberId,
    began_us: u64,
    /// The last term for which this member's turn was computed.
    term: u64,
    /// Time at which this member campaigns; `None` if it has done so in this term, or is no candidate.
    turn_us: Option<u64>,
}

impl TakeoverElection {
    pub(super) fn new(old_leader: MemberId, now: Now) -> Self {
        Self { old_leader, began_us: now.mono_us, term: 0, turn_us: None }
    }
}

impl RaftDriver {
    /// Campaigns if it is this member's turn.
    pub(super) fn continue_election(&mut self, now: Now, mut election: TakeoverElection) {
        if self.leader_term.leader.get() != 0 || now.mono_us > election.began_us + self.options.election_us()
        {
            (self.takeover.election, self.takeover.next_check_us) = (None, None);
            return;
        }
        if election.term != self.leader_term.term {
            election.term = self.leader_term.term;
            election.turn_us =
                self.campaign_delay_us(election.old_leader).map(|delay_us| now.mono_us + delay_us);
        }
        if election.turn_us.take_if(|turn_us| *turn_us <= now.mono_us).is_some() {
            slog::info!(self.logger, "the takeover has no winner yet, this member campaigns");
            self.replica.campaign();
        }
        (self.takeover.election, self.takeover.next_check_us) = (Some(election), election.turn_us);
    }

    /// Returns the time from the beginning of a term to this member's campaign; `None` if it does not campaign.
    fn campaign_delay_us(&self, old_leader: MemberId) -> Option<u64> {
        let successors = self.replica.successors_of(old_leader);
        let position = successors.iter().position(|voter| *voter == self.options.node)? as u64;
        let in_order_us = (position + 1) * self.ping_interval_us();
        Some(match (self.replica.has_refused_candidate(), successors.len()) {
            // In a cluster of three, the refused candidate cannot win.
            (true, ..=2) => 0,
            (true, _) => in_order_us,
            (false, _) => self.options.election_us() / CANDIDACY_DIVISOR + in_order_us,
        })
    }
}
