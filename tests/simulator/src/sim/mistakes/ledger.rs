//! Record of the accusations that each member has heard, and of the duties that follow from them.
//!
//! The record knows only messages and replies, and no member's rulings. So it works with bounds: a member must wait if
//! it cannot have seen a leader, and must not wait if it has certainly seen one. In between, both are right.

use crate::checks::{Checked, Violation};
use crate::sim::queue::{MS, SECOND, Time};
use std::collections::{BTreeMap, BTreeSet};

/// Time without a leader after which a member obeys an accuser.
pub(super) const ESTABLISHED: Time = 60 * SECOND;
/// Time for which a member may still count a leader as seen, after its last message.
pub(super) const LEADER_MARGIN: Time = 3 * SECOND;
/// Time within which a member acts on an input, and stores the result.
const REACTION: Time = 20 * MS;

/// Weight that an accusation has if its sender is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccusationWeight {
    Claim,
    Proof,
}

#[derive(Debug, Default)]
struct HeardAccusation {
    /// True until the connection or the process ends that has received the accusation.
    is_current: bool,
    /// True if the accuser was ever verified, so that the member may have stored the accusation.
    may_be_stored: bool,
    /// Time since which the member certainly knows it from a verified accuser.
    verified_at: Option<Time>,
    /// Time from which the member must wait, unless it may overrule.
    wait_from: Option<Time>,
    /// True if a leader, a voter or the operator may have let the member go on.
    may_overrule: bool,
    /// True if the member has served writes in spite of a verified accuser.
    has_overruled: bool,
}

#[derive(Debug, Default)]
struct AccusedMember {
    by_accuser: BTreeMap<u64, HeardAccusation>,
    /// Latest time at which the running process may have seen a leader.
    maybe_led_at: Option<Time>,
    /// Latest time at which the running process has certainly seen one.
    served_at: Option<Time>,
    /// Time at which the running process has received a proof.
    proof_at: Option<Time>,
}

/// Accusations and duties of all members.
#[derive(Debug, Default)]
pub(super) struct AccusationLedger {
    members: BTreeMap<u64, AccusedMember>,
}

impl AccusationLedger {
    fn member(&mut self, id: u64) -> &mut AccusedMember {
        self.members.entry(id).or_default()
    }

    /// Records an accusation, which may be a repetition.
    pub(super) fn hear(&mut self, id: u64, accuser: u64, now: Time) {
        let member = self.member(id);
        let heard = member.by_accuser.entry(accuser).or_default();
        heard.is_current = true;
        if heard.wait_from.is_none() {
            let led_until = member.maybe_led_at.map(|at| at + LEADER_MARGIN);
            heard.may_overrule |= led_until.is_some_and(|until| now < until);
            heard.wait_from = Some(led_until.map_or(now, |until| now.max(until + ESTABLISHED)));
        }
    }

    /// Records that the sender of an accusation is verified.
    pub(super) fn verify(&mut self, id: u64, accuser: u64, weight: AccusationWeight, now: Time) {
        let member = self.member(id);
        let heard = member.by_accuser.entry(accuser).or_default();
        heard.may_be_stored = true;
        heard.verified_at.get_or_insert(now);
        if weight == AccusationWeight::Proof {
            member.proof_at.get_or_insert(now);
        }
    }

    /// Records the end of a caller's connection.
    pub(super) fn disconnect(&mut self, id: u64, caller: u64) {
        let Some(heard) = self.member(id).by_accuser.get_mut(&caller) else { return };
        heard.is_current = false;
        if heard.verified_at.is_none() {
            heard.wait_from = None;
        }
    }

    /// Keeps only the duties that a process has certainly stored before its end.
    pub(super) fn end_process(&mut self, id: u64, now: Time) {
        let mut by_accuser = std::mem::take(self.member(id)).by_accuser;
        for heard in by_accuser.values_mut() {
            heard.is_current = false;
            if !is_past(heard.verified_at, now) || !is_past(heard.wait_from, now) {
                heard.verified_at = None;
                heard.wait_from = None;
            }
        }
        self.member(id).by_accuser = by_accuser;
    }

    /// Records that a member has received a Raft message from a leader, or as a leader.
    pub(super) fn note_leader(&mut self, id: u64, sender: u64, now: Time) {
        let member = self.member(id);
        if member.by_accuser.get(&sender).is_some_and(|heard| heard.is_current) {
            return;
        }
        member.maybe_led_at = Some(now);
        for heard in member.by_accuser.values_mut() {
            heard.may_overrule |= heard.wait_from.is_some_and(|from| now < from);
        }
    }

    /// Records the introduction of a voter, which may release a member from the accusers that it has overruled.
    pub(super) fn meet_voter(&mut self, id: u64, voter: u64) {
        let overruled = self.member(voter).by_accuser.iter().filter(|(_, heard)| heard.may_overrule);
        let overruled: Vec<u64> = overruled.map(|(accuser, _)| *accuser).collect();
        for (accuser, heard) in &mut self.member(id).by_accuser {
            heard.may_overrule |= overruled.contains(accuser);
        }
    }

    /// Records an operator's order to a waiting member. Later accusers are not covered.
    pub(super) fn overrule(&mut self, id: u64) {
        self.member(id).by_accuser.values_mut().for_each(|heard| heard.may_overrule = true);
    }

    /// Drops all accusations against a member whose loss the operator accepts.
    pub(super) fn accept_loss(&mut self, id: u64) {
        self.members.remove(&id);
    }

    /// Records that a member has served writes for some ticks, beginning at `since`.
    pub(super) fn note_service(&mut self, id: u64, since: Time) {
        let member = self.member(id);
        member.served_at = Some(since);
        for heard in member.by_accuser.values_mut() {
            heard.has_overruled |= is_past(heard.verified_at, since);
        }
    }

    /// Returns whether a member has certainly overruled all these accusers.
    pub(super) fn has_overruled(&mut self, id: u64, accusers: &BTreeSet<u64>) -> bool {
        let by_accuser = &self.member(id).by_accuser;
        accusers.iter().all(|accuser| by_accuser.get(accuser).is_some_and(|heard| heard.has_overruled))
    }

    /// Checks a member that has accepted a request, or taken part in Raft.
    pub(super) fn check_active(&mut self, id: u64, at: Time) -> Checked {
        for (accuser, heard) in &self.member(id).by_accuser {
            if is_past(heard.wait_from, at) && !heard.may_overrule {
                let what = format!("member {id} goes on, although nothing overrules its accuser {accuser}");
                return Err(Violation::new("accused_waits", what));
            }
        }
        Ok(())
    }

    /// Checks a member that has refused a request because it waits.
    pub(super) fn check_waiting(&mut self, id: u64, at: Time) -> Checked {
        let member = self.member(id);
        if is_past(member.proof_at, at) {
            return Err(Violation::new("lost_data_stops", format!("member {id} runs on after a proof")));
        }

        let is_open =
            |heard: &HeardAccusation| (heard.is_current || heard.may_be_stored) && !heard.has_overruled;
        let objection = if member.served_at.is_some_and(|served| at + LEADER_MARGIN < served + ESTABLISHED) {
            "it had a leader within a minute"
        } else if !member.by_accuser.values().any(is_open) {
            "every accusation has ended or was overruled"
        } else {
            return Ok(());
        };
        Err(Violation::new("waits_with_cause", format!("member {id} waits, although {objection}")))
    }

    /// Checks a member that has stopped for good.
    pub(super) fn check_stopped(&mut self, id: u64) -> Checked {
        match self.member(id).proof_at {
            Some(_) => Ok(()),
            None => Err(Violation::new("stops_with_cause", format!("member {id} stops without a proof"))),
        }
    }
}

/// Returns whether a member has had the time to act on an event.
fn is_past(event: Option<Time>, now: Time) -> bool {
    event.is_some_and(|at| at + REACTION < now)
}
