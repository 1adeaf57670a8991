//! Accusations that prove nothing, and what this member does about them.
//!
//! Another process may say that this member lacks entries, or that its cluster has a successor. That can be true, or
//! the result of an operator's mistake: a copy of the cluster, or a needless `--force-new-cluster`. So it must neither
//! be ignored, nor stop a healthy majority.
//!
//! * A process is *established* for a minute after it has last seen a leader that a majority confirms. It goes on
//!   without the accuser, and overrules it as soon as it sees a leader again.
//! * Any other process waits, also after a restart. A voter that has overruled the same accuser releases it, so that
//!   a rolling restart ends well. An operator can release it, too.

use crate::core::peer_memory::{Accusation, OverruleOrder, Ruling};
use oarlock_findings::AccusationGround;
use oarlock_state::planted;
use oarlock_types::MemberId;
use std::collections::BTreeMap;

/// Microseconds without a leader after which a process is no longer established.
const ESTABLISHED_US: u64 = 60_000_000;

/// The open accusations against this member. Times are microseconds on its monotonic clock.
#[derive(Debug)]
pub(super) struct Accusations {
    by_accuser: BTreeMap<u64, Accusation>,
    /// Time at which this process last saw a confirmed leader.
    led_us: Option<u64>,
    /// An operator's order to a member that had stopped. A stop stores no accuser, so the order covers all that are
    /// heard before the next leader.
    order: Option<OverruleOrder>,
    /// True if an operator has accepted a loss. Data is lost only before a start, so every proof that this process
    /// hears later is about that same loss.
    is_loss_accepted: bool,
}

impl Accusations {
    /// Continues with the accusations that an earlier process has stored.
    pub(super) fn new(stored: BTreeMap<u64, Accusation>) -> Self {
        Self { by_accuser: stored, led_us: None, order: None, is_loss_accepted: false }
    }

    /// Returns the accusations that must survive a restart.
    pub(super) fn to_store(&self) -> BTreeMap<u64, Accusation> {
        let mut lasting = self.by_accuser.clone();
        lasting.retain(|_, one| one.ground != AccusationGround::Unverified && one.ruling != Ruling::Doubted);
        if planted("overruling_forgotten") {
            lasting.retain(|_, one| one.ruling != Ruling::Overruled);
        }
        lasting
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (MemberId, Accusation)> {
        self.by_accuser.iter().map(|(accuser, accusation)| (MemberId(*accuser), *accusation))
    }

    /// Returns true while this member must neither vote nor serve.
    pub(super) fn must_wait(&self) -> bool {
        self.by_accuser.values().any(|accusation| accusation.ruling == Ruling::Obeyed)
    }

    /// Returns true if this member exchanges nothing but introductions with another one.
    pub(super) fn cuts_off(&self, node: MemberId) -> bool {
        self.must_wait() || self.ruling(node).is_some_and(|ruling| ruling != Ruling::LossAccepted)
    }

    /// Returns true if an operator has accepted the loss that this accuser can prove.
    pub(super) fn accepts_loss(&self, accuser: MemberId) -> bool {
        self.is_loss_accepted || self.ruling(accuser) == Some(Ruling::LossAccepted)
    }

    /// Returns the accusers from which this member releases others. That includes removed members: one that was down
    /// meanwhile still listens to them.
    pub(super) fn overruled(&self) -> Vec<u64> {
        if self.must_wait() {
            return Vec::new();
        }
        // A doubt releases nobody. After a rightful recovery, a survivor would bring the old majority back with it.
        let overruled = self.iter().filter(|(_, accusation)| accusation.ruling == Ruling::Overruled);
        overruled.map(|(accuser, _)| accuser.get()).collect()
    }

    /// Takes an accusation, which may be a repetition.
    pub(super) fn hear(&mut self, accuser: MemberId, ground: AccusationGround, now_us: u64) {
        let is_catching_up = self.is_loss_accepted && self.led_us.is_none();
        let ruling = match self.order {
            Some(order) => order.ruling(ground),
            None if is_catching_up && ground != AccusationGround::Forced => Ruling::LossAccepted,
            None if self.is_established(now_us) && !planted("obey_claim") => Ruling::Doubted,
            None if planted("claim_ignored") && ground != AccusationGround::Unverified => return,
            None if planted("unverified_ignored") && ground == AccusationGround::Unverified => return,
            None => Ruling::Obeyed,
        };
        let known = self.by_accuser.entry(accuser.get()).or_insert(Accusation { ground, ruling });

        // A stored accusation must not become one that ends with a connection.
        if ground != AccusationGround::Unverified {
            known.ground = ground;
        }
    }

    /// Goes on with a witness that has proven an accepted loss.
    pub(super) fn accept_proof(&mut self, witness: MemberId) {
        let accusation = Accusation { ground: AccusationGround::OldData, ruling: Ruling::LossAccepted };
        self.by_accuser.insert(witness.get(), accusation);
    }

    /// Ends the accusation of a verified member that no longer makes it.
    pub(super) fn withdraw(&mut self, accuser: MemberId) {
        self.by_accuser.remove(&accuser.get());
    }

    /// Ends the accusation of an unverified process that has gone.
    pub(super) fn withdraw_unverified(&mut self, accuser: MemberId) {
        self.by_accuser.retain(|id, one| *id != accuser.get() || one.ground != AccusationGround::Unverified);
    }

    /// Ends the wait for those accusers that a verified voter has overruled.
    pub(super) fn release(&mut self, overruled: &[u64]) {
        for (accuser, accusation) in &mut self.by_accuser {
            if accusation.ruling == Ruling::Obeyed
                && (overruled.contains(accuser) || planted("anybody_releases"))
            {
                accusation.ruling = Ruling::Overruled;
            }
        }
    }

    /// Carries out `oarlock member overrule`.
    pub(super) fn overrule(&mut self, order: OverruleOrder) {
        if planted("overrule_only_deletes") {
            return self.by_accuser.clear();
        }

        // A waiting member has named its accusers to the operator. A later one may be a rightful recovery.
        if !self.must_wait() || planted("order_covers_all") {
            self.order = Some(order);
        }
        self.is_loss_accepted |= order == OverruleOrder::AcceptDataLoss;
        for accusation in self.by_accuser.values_mut().filter(|one| one.ruling != Ruling::LossAccepted) {
            accusation.ruling = order.ruling(accusation.ground);
        }
    }

    /// Records that a majority confirms a leader without the accusers.
    pub(super) fn note_leader(&mut self, now_us: u64) {
        self.led_us = Some(now_us);
        self.order = None;
        self.settle_doubts(Ruling::Overruled);
    }

    /// Records that no leader was seen. If that lasts, the accuser was right, and this member is a forgotten survivor.
    pub(super) fn note_no_leader(&mut self, now_us: u64) {
        if !self.is_established(now_us) {
            self.settle_doubts(Ruling::Obeyed);
        }
    }

    fn settle_doubts(&mut self, ruling: Ruling) {
        for accusation in self.by_accuser.values_mut().filter(|one| one.ruling == Ruling::Doubted) {
            accusation.ruling = ruling;
        }
    }

    fn ruling(&self, accuser: MemberId) -> Option<Ruling> {
        self.by_accuser.get(&accuser.get()).map(|accusation| accusation.ruling)
    }

    fn is_established(&self, now_us: u64) -> bool {
        self.led_us.is_some_and(|led_us| now_us < led_us + ESTABLISHED_US || planted("established_for_ever"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AccusationGround::{Forced, OldData, Unverified};

    const ACCUSER: MemberId = MemberId(3);
    const OTHER: MemberId = MemberId(2);

    fn started() -> Accusations {
        Accusations::new(BTreeMap::new())
    }

    fn restarted(before: &Accusations) -> Accusations {
        Accusations::new(before.to_store())
    }

    #[test]
    fn a_serving_member_overrules_and_remembers_that() {
        let mut member = started();
        member.note_leader(0);
        member.hear(ACCUSER, Forced, 1);
        assert!(member.cuts_off(ACCUSER) && !member.cuts_off(OTHER));

        member.note_leader(2);
        let mut member = restarted(&member);
        member.hear(ACCUSER, Forced, 0);
        member.note_no_leader(2 * ESTABLISHED_US);
        assert_eq!(member.overruled(), [ACCUSER.get()]);
    }

    #[test]
    fn a_starting_member_waits_until_its_own_accuser_is_overruled() {
        let mut member = started();
        member.hear(ACCUSER, OldData, 0);
        let mut member = restarted(&member);
        member.release(&[OTHER.get()]);
        assert!(member.cuts_off(OTHER));

        member.release(&[ACCUSER.get()]);
        assert!(member.cuts_off(ACCUSER) && !member.cuts_off(OTHER));
    }

    #[test]
    fn a_survivor_without_a_leader_gives_way_to_a_recovery_whenever_it_hears_of_it() {
        for heard_us in [1, ESTABLISHED_US] {
            let mut member = started();
            member.note_leader(0);
            member.hear(ACCUSER, Forced, heard_us);
            assert!(member.overruled().is_empty());
            member.note_no_leader(ESTABLISHED_US);
            assert!(restarted(&member).must_wait() && member.overruled().is_empty());
        }
    }

    #[test]
    fn only_an_unverified_accusation_ends_with_its_connection() {
        for (ground, lasts) in [(Unverified, false), (OldData, true)] {
            let mut member = started();
            member.hear(ACCUSER, ground, 0);
            member.hear(ACCUSER, Unverified, 1);
            assert!(member.must_wait());
            assert_eq!(restarted(&member).must_wait(), lasts);
            member.withdraw_unverified(ACCUSER);
            assert_eq!(member.must_wait(), lasts);
        }
    }

    #[test]
    fn an_order_to_a_waiting_member_does_not_cover_a_later_recovery() {
        for order in [OverruleOrder::AccusersAreWrong, OverruleOrder::AcceptDataLoss] {
            let mut member = started();
            member.hear(ACCUSER, OldData, 0);
            member.overrule(order);
            assert!(!member.must_wait());

            member.hear(OTHER, Forced, 1);
            assert!(member.must_wait());
        }
    }

    #[test]
    fn an_order_covers_new_accusers_only_until_there_is_a_leader() {
        let mut member = started();
        member.overrule(OverruleOrder::AcceptDataLoss);
        member.hear(ACCUSER, OldData, 0);
        member.note_leader(1);
        assert!(member.accepts_loss(ACCUSER) && !member.cuts_off(ACCUSER));

        member.hear(OTHER, OldData, 2);
        assert!(member.cuts_off(OTHER) && member.overruled().is_empty());
    }

    #[test]
    fn an_accepted_loss_covers_the_proofs_of_late_witnesses_until_a_restart() {
        let mut member = started();
        member.overrule(OverruleOrder::AcceptDataLoss);
        member.note_leader(0);
        assert!(member.accepts_loss(ACCUSER));

        member.accept_proof(ACCUSER);
        let member = restarted(&member);
        assert!(member.accepts_loss(ACCUSER) && !member.cuts_off(ACCUSER));
        assert!(!member.accepts_loss(OTHER));
    }
}
