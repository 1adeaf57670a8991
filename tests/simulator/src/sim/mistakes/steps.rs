//! Causes of accusations, and the random steps that follow them.

use super::ledger::{ESTABLISHED, LEADER_MARGIN};
use super::transport::INDEX_OF_COPY;
use super::{MistakeRun, SERVICE_BOUND};
use crate::checks::{Checked, Violation};
use crate::sim::network::PartitionShape;
use crate::sim::node::{Node, peer_url};
use crate::sim::queue::{MS, SECOND, Time};
use crate::sim::world::SimEvent;
use oarlock_node::core::peer_memory::{OverruleOrder, Ruling, address_hash};

/// Peer URL that the state has for no member.
const OTHER_ADDRESS: &str = "sim://elsewhere";
/// Time for which a member probes the others before it is forced.
const FORCING: Time = 5 * SECOND;
/// Time after which no member is established by a leader that it saw before.
const LONG_PAUSE: Time = ESTABLISHED + LEADER_MARGIN + SECOND;

/// Event that makes members accuse each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccusationCause {
    /// A member is forced beside a healthy majority.
    NeedlessForcing,
    /// A member remembers entries that copies of the others have reported from another address.
    MisledWitness,
    /// A member's copy calls from another address, with reports that would be proofs.
    UnverifiedCopy,
    /// A member is forced after the loss of the majority, which returns later.
    RightfulRecovery,
    /// A voter starts with an old or empty directory.
    LostData,
}

impl AccusationCause {
    pub(super) const ALL: [Self; 5] = [
        Self::NeedlessForcing,
        Self::MisledWitness,
        Self::UnverifiedCopy,
        Self::RightfulRecovery,
        Self::LostData,
    ];
}

#[derive(Clone, Copy, Debug)]
enum MistakeStep {
    Stop,
    Restart,
    RollingRestart,
    RestartVoters,
    StartAll,
    Partition,
    Heal,
    /// The cause's member stops or starts, or changes places with its copy.
    ToggleSubject,
    Overrule,
}

impl MistakeStep {
    const ALL: [Self; 9] = [
        Self::Stop,
        Self::Restart,
        Self::RollingRestart,
        Self::RestartVoters,
        Self::StartAll,
        Self::Partition,
        Self::Heal,
        Self::ToggleSubject,
        Self::Overrule,
    ];
}

impl MistakeRun<'_> {
    /// Brings a cause about. Returns the member to which it happens.
    pub(super) fn begin(&mut self, cause: AccusationCause) -> Result<u64, Violation> {
        let candidates =
            if cause == AccusationCause::LostData { self.healthy_voters() } else { self.members() };
        let subject = *self.chance.pick(&candidates);
        self.world.stats.count(&format!("mistake: {cause:?}"));
        self.world.trace.note(format_args!("mistake: {cause:?} of {subject}"));
        match cause {
            AccusationCause::NeedlessForcing => self.force(subject)?,
            AccusationCause::MisledWitness => self.mislead(subject)?,
            AccusationCause::UnverifiedCopy => self.swap_copy(subject)?,
            AccusationCause::RightfulRecovery => self.recover_from(subject)?,
            AccusationCause::LostData => self.lose_data(subject)?,
        }

        // The first accusation may find the cluster divided, or just restarted.
        match self.chance.below(4) {
            0 => self.partition(),
            1 => self.restart(&self.healthy_voters())?,
            _ => {}
        }
        self.start(&[subject])?;
        let outlasts_survivors = cause == AccusationCause::RightfulRecovery && self.chance.one_in(2);
        self.pass(if outlasts_survivors { LONG_PAUSE } else { SECOND })?;
        Ok(subject)
    }

    /// Takes one random step, and lets some time pass.
    pub(super) fn step(&mut self, cause: AccusationCause, subject: u64) -> Checked {
        let step = *self.chance.pick(&MistakeStep::ALL);
        let mut members = self.members();
        self.chance.shuffle(&mut members);
        self.world.trace.note(format_args!("step: {step:?}"));

        let subject_runs =
            self.world.alive(subject).is_some() || self.world.transport.forced.contains(&subject);
        match step {
            MistakeStep::Stop => self.stop(&members[..1])?,
            MistakeStep::Restart => self.restart(&members[..1])?,
            MistakeStep::RollingRestart => {
                for id in members {
                    self.restart(&[id])?;
                    self.pause()?;
                }
            }
            MistakeStep::RestartVoters => self.restart(&self.healthy_voters())?,
            MistakeStep::StartAll => self.start(&members)?,
            MistakeStep::Partition => self.partition(),
            MistakeStep::Heal => self.world.network.heal_members(),
            MistakeStep::ToggleSubject if cause == AccusationCause::UnverifiedCopy => {
                self.swap_copy(subject)?;
                self.start(&[subject])?;
            }
            MistakeStep::ToggleSubject if subject_runs => self.stop(&[subject])?,
            MistakeStep::ToggleSubject => self.start(&[subject])?,
            MistakeStep::Overrule => self.overrule_somewhere()?,
        }
        self.pause()
    }

    /// Lets at least two ticks pass, after which the ends of all connections are known.
    fn pause(&mut self) -> Checked {
        let time = if self.chance.one_in(100) { LONG_PAUSE } else { self.chance.exponential(400 * MS) };
        self.pass(250 * MS + time)
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.world.nodes.get_mut(&id).expect("members are never forgotten")
    }

    pub(super) fn stop(&mut self, members: &[u64]) -> Checked {
        for id in members {
            self.world.transport.forced.remove(id);
            if self.world.alive(*id).is_some() {
                self.world.stop_process(*id, self.chance.one_in(2))?;
                self.world.transport.ledger.end_process(*id, self.world.queue.now());
            }
            self.world.update_calls(*id);
        }
        // The last messages of a process must not arrive over the connections of the next one.
        self.pass(10 * MS)
    }

    pub(super) fn start(&mut self, members: &[u64]) -> Checked {
        for id in members {
            if self.forced.contains(id) {
                self.world.transport.forced.insert(*id);
            } else {
                self.world.queue.after(0, SimEvent::Start(*id));
            }
        }
        self.pass(MS)
    }

    fn restart(&mut self, members: &[u64]) -> Checked {
        self.stop(members)?;
        self.start(members)
    }

    fn partition(&mut self) {
        let shape = *self.chance.pick(&PartitionShape::ALL);
        let members = self.members();
        self.world.network.heal_members();
        self.world.network.partition(shape, &members, &mut self.chance);
        members.into_iter().for_each(|id| self.world.update_calls(id));
    }

    /// Returns the healthy members in whose directory `oarlock member overrule` would leave an order.
    pub(super) fn waiting(&self) -> Vec<u64> {
        let mut members = self.healthy();
        members.retain(|id| {
            self.world.nodes[id].memory.accusations.values().any(|one| one.ruling == Ruling::Obeyed)
        });
        members
    }

    pub(super) fn overrule(&mut self, id: u64) {
        self.world.trace.note(format_args!("the operator overrules at {id}"));
        self.world.transport.ledger.overrule(id);
        self.world.transport.orders.insert(id, OverruleOrder::AccusersAreWrong);
        self.world.update_calls(id);
    }

    /// Overrules at any waiting member. Another member may then be forced, which the order must not cover.
    fn overrule_somewhere(&mut self) -> Checked {
        let waiting = self.waiting();
        if waiting.is_empty() {
            return Ok(());
        }
        let id = *self.chance.pick(&waiting);
        self.overrule(id);

        let has_spare_voter = self.healthy_voters().len() as u64 > self.world.settings.members / 2 + 1;
        let is_spare = |other: &u64| *other != id && (has_spare_voter || !self.world.is_founder(*other));
        if let Some(other) = self.healthy().into_iter().find(is_spare)
            && self.chance.one_in(2)
        {
            self.world.stats.count("mistake: members forced after an order");
            self.force(other)?;
            self.start(&[other])?;
        }
        Ok(())
    }

    fn force(&mut self, id: u64) -> Checked {
        self.accusers.insert(id);
        self.forced.insert(id);
        self.stop(&[id])
    }

    /// Stops a majority, and forces a member. The remaining members are forgotten, and run on.
    fn recover_from(&mut self, id: u64) -> Checked {
        self.force(id)?;
        let mut voters = self.healthy_voters();
        self.chance.shuffle(&mut voters);
        let survivors = self.chance.between(0, self.world.settings.members / 2) as usize;
        self.stop(&voters[survivors..])?;
        self.pass(FORCING)
    }

    fn mislead(&mut self, id: u64) -> Checked {
        self.accusers.insert(id);
        self.stop(&[id])?;
        for report in self.node(id).memory.peers.values_mut() {
            report.index = INDEX_OF_COPY;
            report.address = address_hash(&[OTHER_ADDRESS.to_owned()]);
        }
        if self.chance.one_in(3) {
            self.world.transport.of_old_release.insert(id);
        }
        Ok(())
    }

    /// Stops a member, and puts its copy in its place, or the other way round.
    pub(super) fn swap_copy(&mut self, id: u64) -> Checked {
        self.stop(&[id])?;
        if let Some(memory) = self.original.take() {
            let recorded = self.world.members.iter().find(|member| member.node.get() == id);
            self.node(id).peer_urls = recorded.expect("nobody is removed").peer_urls.clone();
            self.node(id).memory = memory;
            self.world.transport.moved.remove(&id);
        } else {
            self.original = Some(self.node(id).memory.clone());
            self.node(id).memory.peers.values_mut().for_each(|report| report.index = INDEX_OF_COPY);
            self.move_away(id);
        }
        Ok(())
    }

    fn move_away(&mut self, id: u64) {
        self.node(id).peer_urls = vec![OTHER_ADDRESS.to_owned()];
        self.world.transport.moved.insert(id);
    }

    /// Gives a voter an old or empty directory, of whose loss all others are witnesses.
    fn lose_data(&mut self, id: u64) -> Checked {
        let copy = self.world.copy_directory(id).expect("the log is sound");
        let deadline = self.now() + SERVICE_BOUND;
        while !self.world.all_can_prove(id, |known| known.index > copy.last_index) {
            if self.now() > deadline {
                return Err(Violation::new("liveness", format!("member {id} does not report its entries")));
            }
            self.await_service(0)?;
        }

        self.stop(&[id])?;
        if self.chance.one_in(4) {
            self.world.transport.losses.insert(id, 0);
            self.world.empty_directory(id);
            self.node(id).peer_urls = vec![peer_url(id)];
        } else {
            self.world.transport.losses.insert(id, copy.last_index);
            self.world.put_back(copy);
        }

        // Both a move and a witness of 0.4 turn the proof of a missing entry into a claim.
        match self.chance.below(3) {
            0 => self.move_away(id),
            1 => {
                let witnesses = self.healthy().into_iter().filter(|_| self.chance.permille(700));
                self.world.transport.of_old_release.extend(witnesses);
            }
            _ => {}
        }
        Ok(())
    }
}
