//! Model of the server's peer transport: connections between members, and the standing of each caller.
//!
//! Each direction has a connection of its own. A link that is cut in one direction keeps that side from dialling, so it
//! can neither send nor verify the other side.

use super::ledger::{AccusationLedger, AccusationWeight};
use crate::checks::Checked;
use crate::sim::network::PacketEndpoint;
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::{ProcessId, World};
use oarlock_node::core::io::CoreInput;
use oarlock_node::core::peer_memory::{OverruleOrder, address_hash};
use oarlock_proto::unstable::peer::{CallerStanding, Envelope, Introduction, envelope::Body};
use oarlock_types::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// Index of an entry that only a copy of the cluster has.
pub(super) const INDEX_OF_COPY: u64 = 1 << 40;
/// Longest pause before a member dials again.
const REDIAL: Time = 200 * MS;

/// Answer that a member gets when it dials another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DialAnswer {
    Silence,
    /// No process listens at the address.
    Refused,
    /// A forced member listens there.
    LeftBehind,
    Accepted(ProcessId),
}

/// Connection from one member to another, or the attempt to open it.
#[derive(Clone, Copy, Debug)]
struct SimulatedCall {
    caller: Option<ProcessId>,
    answer: DialAnswer,
    /// Time at which the caller next gets the answer.
    due: Time,
    /// Standing of the caller, once it is admitted.
    standing: Option<CallerStanding>,
    /// Accusation in the caller's last introduction.
    accusation: Option<AccusationWeight>,
}

/// Connections and addresses in a run with an operator's mistake.
#[derive(Debug, Default)]
pub struct SimulatedTransport {
    calls: BTreeMap<(u64, u64), SimulatedCall>,
    /// Members at whose address a forced process answers. That process is not simulated otherwise.
    pub(super) forced: BTreeSet<u64>,
    /// Members whose process is not at their recorded address.
    pub(super) moved: BTreeSet<u64>,
    /// Members that send the introductions of release 0.4.
    pub(super) of_old_release: BTreeSet<u64>,
    /// Last index in the directory of each member that has lost data; zero if it was emptied.
    pub(super) losses: BTreeMap<u64, u64>,
    /// Orders of `oarlock member overrule` that no process has taken yet.
    pub(super) orders: BTreeMap<u64, OverruleOrder>,
    /// Members whose loss the operator has accepted.
    pub(super) accepted_losses: BTreeSet<u64>,
    pub(super) ledger: AccusationLedger,
}

impl World {
    /// Opens, verifies and closes the connections from and to a member.
    pub(in crate::sim) fn update_calls(&mut self, id: u64) {
        // An order precedes the first connection, which may bring the accusation.
        if self.alive(id).is_some()
            && let Some(order) = self.transport.orders.remove(&id)
        {
            self.input(id, CoreInput::Overrule(order));
        }

        let others: Vec<u64> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            self.update_call(id, other);
            self.update_call(other, id);
        }
    }

    fn update_call(&mut self, from: u64, to: u64) {
        let now = self.queue.now();
        let answer = self.dial_answer(from, to);
        let mut call = match self.transport.calls.get(&(from, to)) {
            Some(call) if call.caller == self.alive(from) && call.answer == answer => *call,
            _ => self.redial(from, to, answer),
        };

        match answer {
            _ if now < call.due => {}
            DialAnswer::Silence => {}
            DialAnswer::Accepted(_) => self.admit_caller(from, to, &mut call),
            DialAnswer::Refused | DialAnswer::LeftBehind => {
                if answer == DialAnswer::LeftBehind {
                    self.trace.note(format_args!("{from} hears that {to} was forced"));
                    self.transport.ledger.hear(from, to, now);
                    self.transport.ledger.verify(from, to, AccusationWeight::Claim, now);
                    self.input(from, CoreInput::LeftBehind(MemberId(to)));
                }
                self.input(from, CoreInput::Handshake { node: MemberId(to), level: None });
                call.due = now + REDIAL;
            }
        }
        self.transport.calls.insert((from, to), call);
    }

    fn can_dial(&self, from: u64, to: u64) -> bool {
        self.network.is_open(PacketEndpoint::Node(from), PacketEndpoint::Node(to))
    }

    fn standing_of(&self, from: u64, to: u64) -> Option<CallerStanding> {
        self.transport.calls.get(&(from, to))?.standing
    }

    fn dial_answer(&self, from: u64, to: u64) -> DialAnswer {
        if self.alive(from).is_none() || !self.can_dial(from, to) {
            return DialAnswer::Silence;
        }
        if self.transport.forced.contains(&to) {
            return DialAnswer::LeftBehind;
        }
        // Only the call of a moved member tells its new address.
        if self.transport.moved.contains(&to) && self.standing_of(to, from).is_none() {
            return DialAnswer::Silence;
        }
        self.alive(to).map_or(DialAnswer::Refused, DialAnswer::Accepted)
    }

    /// Ends the connection, if there is one, and returns the next attempt.
    fn redial(&mut self, from: u64, to: u64, answer: DialAnswer) -> SimulatedCall {
        if self.standing_of(from, to).is_some() {
            self.report_standing(from, to, CallerStanding::Gone);
            self.transport.ledger.disconnect(to, from);
            self.input(from, CoreInput::Handshake { node: MemberId(to), level: None });
        }

        let mut due = self.queue.now() + self.chance.below(REDIAL);
        if matches!(answer, DialAnswer::Accepted(_)) && self.transport.moved.contains(&from) {
            self.input(to, CoreInput::CallerDelayed);
            due += SECOND;
        }
        SimulatedCall { caller: self.alive(from), answer, due, standing: None, accusation: None }
    }

    /// Admits a caller, or tries again to verify it.
    fn admit_caller(&mut self, from: u64, to: u64, call: &mut SimulatedCall) {
        let knows_only_founders = self.transport.losses.get(&to) == Some(&0);
        let standing = if knows_only_founders && !self.is_founder(from) {
            CallerStanding::Unknown
        } else if self.can_dial(to, from) && !self.transport.moved.contains(&from) {
            CallerStanding::Verified
        } else {
            CallerStanding::Unverified
        };
        if call.standing == Some(standing) || call.standing == Some(CallerStanding::Verified) {
            return;
        }

        if call.standing.is_none() {
            for (here, there) in [(from, to), (to, from)] {
                let level = Some(self.nodes[&there].program);
                self.input(here, CoreInput::Handshake { node: MemberId(there), level });
            }
            self.input(from, CoreInput::AnswersPings { node: MemberId(to), answers: true });
            self.report_standing(from, to, CallerStanding::Gone);
        }
        call.standing = Some(standing);
        self.report_standing(from, to, standing);
        if let Some(weight) = call.accusation {
            self.record_accusation(from, to, standing, weight);
        }
    }

    fn report_standing(&mut self, from: u64, to: u64, standing: CallerStanding) {
        self.trace.note(format_args!("caller {from} at {to}: {standing:?}"));
        let envelope = Envelope { body: Some(Body::Caller(standing.into())) };
        self.input(to, CoreInput::Peer { from: MemberId(from), envelope });
    }

    /// Returns whether a member has founded the cluster. Only these members are voters.
    pub(super) fn is_founder(&self, id: u64) -> bool {
        id <= self.settings.members
    }

    /// Delivers a message if its sender is admitted, and records what the receiver learns from it.
    pub(in crate::sim) fn deliver_over_call(
        &mut self,
        from: u64,
        to: u64,
        mut envelope: Envelope,
    ) -> Checked {
        let now = self.queue.now();
        let Some(standing) = self.standing_of(from, to) else { return Ok(()) };
        match &mut envelope.body {
            Some(Body::Introduction(introduction)) => {
                if self.transport.of_old_release.contains(&from) {
                    strip_new_fields(introduction);
                }
                self.trace.note(format_args!("{from} -> {to} introduction"));
                let accusation = self.accusation_in(introduction, to);
                self.transport.calls.entry((from, to)).and_modify(|call| call.accusation = accusation);
                match accusation {
                    Some(weight) => self.record_accusation(from, to, standing, weight),
                    None if self.is_founder(from) => self.transport.ledger.meet_voter(to, from),
                    None => {}
                }
            }
            Some(Body::Raft(_)) => {
                self.transport.ledger.check_active(from, now)?;
                if self.leaders.contains_key(&from) || self.leaders.contains_key(&to) {
                    self.transport.ledger.note_leader(to, from, now);
                }
            }
            _ => {}
        }
        self.input(to, CoreInput::Peer { from: MemberId(from), envelope });
        Ok(())
    }

    fn accusation_in(&self, introduction: &Introduction, to: u64) -> Option<AccusationWeight> {
        let remembered = introduction.remembered?;
        let node = &self.nodes[&to];
        let first_missing = self.transport.losses.get(&to).map_or(INDEX_OF_COPY, |last| last + 1);
        if self.transport.accepted_losses.contains(&to) {
            None
        } else if remembered.id != node.memory.directory_id {
            Some(AccusationWeight::Proof)
        } else if remembered.index < first_missing {
            None
        } else if remembered.address == address_hash(&node.peer_urls) {
            Some(AccusationWeight::Proof)
        } else {
            Some(AccusationWeight::Claim)
        }
    }

    fn record_accusation(&mut self, from: u64, to: u64, standing: CallerStanding, weight: AccusationWeight) {
        let now = self.queue.now();
        self.stats.count(&format!("accusation: {weight:?}, {standing:?}"));
        self.transport.ledger.hear(to, from, now);
        if standing != CallerStanding::Unverified {
            self.transport.ledger.verify(to, from, weight, now);
        }
    }
}

/// Removes the fields that release 0.4 does not know.
fn strip_new_fields(introduction: &mut Introduction) {
    introduction.overruled.clear();
    for directory in introduction.own.iter_mut().chain(&mut introduction.remembered) {
        directory.address = 0;
    }
}
