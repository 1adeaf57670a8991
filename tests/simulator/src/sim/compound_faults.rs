//! Faults of several steps: repeated restarts, members that are cut off one after the other, crashes during a snapshot,
//! and disks that lose acknowledged writes or are replaced.

use super::disk::DiskFault;
use super::faults::Fault;
use super::network::PacketEndpoint;
use super::queue::{MS, SECOND, Time};
use super::world::{FaultEnd, SimEvent, World};
use crate::checks::Checked;
use oarlock_node::core::request::AdminRequest;
use oarlock_types::MemberId;

impl World {
    /// Kills members repeatedly, each soon after its start.
    pub(super) fn restart_storm(&mut self, running: &[u64]) {
        let mut wait = 0;
        for _ in 0..self.chance.between(3, 10) {
            let node = *self.chance.pick(running);
            let kill = self.chance.one_in(2);
            let down = self.chance.between(20, 300) * MS;
            self.queue.after(wait, SimEvent::Crash { node, kill, down });
            wait += self.chance.exponential(400 * MS);
        }
        self.lasts = self.lasts.max(wait);
    }

    /// Kills a member and starts it again, unless the phase with faults is over.
    pub(super) fn crash_for(&mut self, id: u64, kill: bool, down: Time) -> Checked {
        if self.healing || self.alive(id).is_none() {
            return Ok(());
        }
        self.stop_process(id, kill)?;
        self.queue.after(down, SimEvent::Start(id));
        Ok(())
    }

    /// Cuts some members off one after the other, and reconnects them in another order (FoundationDB calls that a
    /// swizzled clog).
    pub(super) fn swizzle(&mut self, mut members: Vec<u64>) {
        self.chance.shuffle(&mut members);
        let count = self.chance.between(1, members.len() as u64);
        members.truncate(count as usize);
        let step = self.stability() / count;
        for (place, node) in (0..).zip(&members) {
            self.queue.after(place * step, SimEvent::Detach(*node));
        }
        let turn = count * step + self.chance.exponential(SECOND);
        self.chance.shuffle(&mut members);
        for (place, node) in (0..).zip(&members) {
            self.queue.after(turn + place * step, SimEvent::FaultEnd(FaultEnd::Attach(*node)));
        }
        self.lasts = self.lasts.max(turn + count * step);
    }

    /// Cuts a member off from all others.
    pub(super) fn detach(&mut self, id: u64) {
        if self.healing {
            return;
        }
        for other in self.nodes.keys().copied().filter(|other| *other != id) {
            self.network.cut(PacketEndpoint::Node(id), PacketEndpoint::Node(other));
        }
    }

    /// Restores all links of a member.
    pub(super) fn attach(&mut self, id: u64) {
        for other in self.nodes.keys().copied().filter(|other| *other != id) {
            self.network.open(PacketEndpoint::Node(id), PacketEndpoint::Node(other));
            self.network.open(PacketEndpoint::Node(other), PacketEndpoint::Node(id));
        }
    }

    /// Kills the sender or the receiver of a snapshot if the snapshot was selected for this fault: while it is sent,
    /// before it is installed, or during the installation.
    pub(super) fn doom_snapshot(&mut self, from: u64, to: u64, arrives: Time) {
        if self.doomed_snapshots == 0 || self.healing {
            return;
        }
        self.doomed_snapshots -= 1;
        self.stats.count("snapshot: its sender or receiver was to die");
        let node = if self.chance.one_in(2) { from } else { to };
        let at = self.queue.now() + self.chance.below(arrives.saturating_sub(self.queue.now()) + 150 * MS);
        let (kill, down) = (self.chance.one_in(2), self.chance.exponential(500 * MS));
        self.queue.at(at, SimEvent::Crash { node, kill, down });
        self.coverage.strike(Fault::SnapshotCrash, at + down + SECOND);
    }

    /// Prepares a disk to acknowledge a write that it loses or misplaces. The log cannot detect that an acknowledged
    /// entry is missing, so the member counts as lost when it stops.
    pub(super) fn disk_lies(&mut self, fault: Fault, victim: u64) {
        let Some(node) = self.nodes.get(&victim).filter(|_| self.may_lose_one()) else { return };
        let trouble =
            if fault == Fault::LostWrite { DiskFault::LosesWrite } else { DiskFault::MisplacesWrite };
        node.disk.arm(trouble);
        self.rotten.insert(victim, "a write that was acknowledged".to_owned());
        self.stats.count("rot: a disk lies");
    }

    /// Removes a machine's disks and stops its member. The member never starts again under its id.
    pub(super) fn lose_disk(&mut self, victim: u64) -> Checked {
        if !self.may_lose_one() {
            return Ok(());
        }
        self.stop_process(victim, false)?;
        if let Some(node) = self.nodes.get_mut(&victim) {
            node.retired = true;
            node.disk.wipe();
        }
        self.rotten.insert(victim, "all of it".to_owned());
        self.stats.count("rot: a disk is gone");
        let later = self.stability();
        self.queue.after(later, SimEvent::Replace(victim));
        Ok(())
    }

    /// Replaces a lost member, as an operator would.
    pub(super) fn replace(&mut self, lost: u64) {
        if !self.healing {
            self.admin(AdminRequest::RemoveMember(MemberId(lost)));
            self.add_member(false);
        }
    }
}
