//! Elections that begin before the election timeout: after a start, and after the leader's process has ended.
//!
//! **An early election is harmless** when a leader exists after all, for example because a report of its end was false.
//! The outcome depends on votes, not on what a single follower believes. The candidate begins with a pre-vote, which
//! does not raise the term, and members that hear from the leader refuse it. A follower that has forgotten a live
//! leader follows it again from the next heartbeat. If no candidate wins, the election timeout applies as usual.

mod after_crash;
mod after_start;

pub(super) use after_crash::DeadLeader;
pub(super) use after_start::FirstElection;
