//! Data directories that go back, are emptied, or have a wrong state, and what their members must then do.
//!
//! | check | promise |
//! | --- | --- |
//! | `lost_data_stops` | a member with an old or empty directory stops, once it meets a member that knows better |
//! | `contradiction_stops` | a member stops if its committed entries differ from those of the leader |
//! | `repair_keeps_data` | only a member with a wrong state replaces its state |
//!
//! A wrong state must be gone when the cluster has recovered. Where no majority can decide, the operator removes it.

use super::base::SimBase;
use super::disk::SimDisk;
use super::node::{Checkpoint, Node};
use super::queue::{MS, SECOND};
use super::world::{SimEvent, World};
use crate::checks::{Checked, Violation};
use bytes::{Bytes, BytesMut};
use oarlock_node::core::consensus::SnapshotMeta;
use oarlock_node::core::io::CoreInput;
use oarlock_node::core::peer_memory::{DirectoryReport, PeerMemory};
use oarlock_node::core::request::AdminRequest;
use oarlock_state::digest::SumCheck;
use oarlock_state::keys;
use oarlock_types::{Gate, MemberId};
use std::collections::{BTreeMap, BTreeSet};

/// A value that [`World::falsify_state`] replaces. Random clients never write it.
pub(super) const RIGHT_VALUE: &[u8] = b"right value";
/// The value that takes the place of [`RIGHT_VALUE`].
pub(super) const WRONG_VALUE: &[u8] = b"wrong value";

/// Copy of a member's data directory, as a snapshot of its disks makes it.
pub struct DirectoryCopy {
    node: u64,
    disk: SimDisk,
    base: SimBase,
    came_from: Option<SnapshotMeta>,
    memory: PeerMemory,
    /// Index of the last entry in the copy.
    pub(super) last_index: u64,
}

/// The accidents of a run.
#[derive(Debug, Default)]
pub struct AccidentRecord {
    /// Members with an old or empty directory.
    must_stop: BTreeSet<u64>,
    /// Members whose state was falsified, or copied from such a member.
    wrong: BTreeSet<u64>,
    /// Members with a history that the cluster abandons. The ledgers know only one history, and ignore these members.
    forked: BTreeSet<u64>,
    /// Members that replace their state at their next start, with the members whose state they may copy.
    rebuilds: BTreeMap<u64, Vec<MemberId>>,
}

impl AccidentRecord {
    /// Returns whether a member's digests differ from the right ones.
    pub(super) fn is_wrong(&self, node: u64) -> bool {
        self.wrong.contains(&node)
    }

    /// Records that the cluster will abandon the entries that a member writes from now on.
    pub(super) fn fork(&mut self, node: u64) {
        self.forked.insert(node);
    }

    /// Returns whether a member has a history that the cluster abandons.
    pub(super) fn is_forked(&self, node: u64) -> bool {
        self.forked.contains(&node)
    }
}

impl World {
    /// Returns whether an accident is within the promises: all members check each other, and the others are sound.
    fn may_have_accident(&self) -> bool {
        self.level.allows(Gate::MemberChecks) && !self.healing && self.may_lose_one()
    }

    /// Returns whether all other members remember something of this one that proves a loss.
    pub(super) fn all_can_prove(&self, victim: u64, is_proof: impl Fn(DirectoryReport) -> bool) -> bool {
        let mut others = self.nodes.values().filter(|node| node.id != victim && !node.retired);
        others.all(|node| node.memory.of(MemberId(victim)).is_some_and(&is_proof))
    }

    /// Copies a member's directory now, and puts the copy back some seconds later.
    pub(super) fn plan_disk_going_back(&mut self, victim: u64) {
        let later = self.stability() + 3 * SECOND;
        if let Some(copy) = self.copy_directory(victim) {
            self.queue.after(later, SimEvent::DiskGoesBack(Box::new(copy)));
        }
    }

    /// Copies a member's directory as a power cut would leave it; `None` if its log is damaged.
    pub(super) fn copy_directory(&mut self, id: u64) -> Option<DirectoryCopy> {
        let node = self.nodes.get(&id)?;
        let mut copy = Node::new(id, node.clock.clone());
        copy.disk = node.disk.copy();
        copy.disk.power_cut(&mut self.chance, false);
        let log = copy.log_on_disk(&self.settings.thresholds)?;
        let installed = node.came_from.as_ref().map_or(0, |meta| meta.index);
        Some(DirectoryCopy {
            node: id,
            disk: copy.disk,
            base: SimBase::holding(&node.base.records()),
            came_from: node.came_from.clone(),
            memory: node.memory.clone(),
            last_index: log.entries.last().map_or(log.base.0, |(index, _, _)| *index).max(installed),
        })
    }

    /// Puts a copy back, unless some member has not yet heard of an entry that the copy lacks.
    pub(super) fn disk_goes_back(&mut self, copy: DirectoryCopy) -> Checked {
        let victim = copy.node;
        if !self.may_have_accident() || !self.all_can_prove(victim, |known| known.index > copy.last_index) {
            return Ok(());
        }
        self.crash(victim, false)?;
        self.put_back(copy);
        self.stats.count("accident: a directory went back");
        Ok(())
    }

    /// Replaces the directory of a stopped member by an earlier copy.
    pub(super) fn put_back(&mut self, copy: DirectoryCopy) {
        let DirectoryCopy { node: id, disk, base, came_from, memory, .. } = copy;
        let node = self.nodes.get_mut(&id).expect("members are never forgotten");
        node.disk = disk;
        node.base = base;
        node.came_from = came_from;
        node.memory = memory;
        self.note_lost_data(id);
    }

    /// Puts a copy back of whose loss no member has proof. Its member goes on, and the forked members must stop instead.
    pub(super) fn put_back_unnoticed(&mut self, copy: DirectoryCopy) {
        let id = copy.node;
        self.put_back(copy);
        self.rotten.remove(&id);
        self.accidents.must_stop.remove(&id);
        self.accidents.forked.remove(&id);
        for forked in &self.accidents.forked {
            self.rotten.insert(*forked, "an abandoned history".to_owned());
        }
    }

    /// Restarts a member with an empty directory, unless some member has not met it yet.
    pub(super) fn lose_directory(&mut self, victim: u64) -> Checked {
        if !self.may_have_accident() || !self.all_can_prove(victim, |_| true) {
            return Ok(());
        }
        self.crash(victim, false)?;
        self.empty_directory(victim);
        self.stats.count("accident: a directory was emptied");
        Ok(())
    }

    /// Empties the directory of a stopped member. A founding member then writes the first records again.
    pub(super) fn empty_directory(&mut self, id: u64) {
        let founders: Vec<u64> = (1..=self.settings.members).collect();
        let node = self.nodes.get_mut(&id).expect("members are never forgotten");
        let life = node.life;
        *node = Node::new(id, node.clock.clone());
        node.life = life;
        if founders.contains(&id) {
            node.found(&founders, &self.settings.thresholds);
        }
        self.note_lost_data(id);
    }

    fn note_lost_data(&mut self, id: u64) {
        self.trace.note(format_args!("member {id} has lost data"));
        self.ledger.forget(id);
        self.rotten.insert(id, "an old or empty directory".to_owned());
        self.accidents.must_stop.insert(id);
    }

    /// Restarts a member with a wrong state.
    pub(super) fn spoil_state(&mut self, victim: u64) -> Checked {
        let has_state = self.nodes[&victim].base.records().iter().any(|(key, _)| key == keys::COUNTERS);
        if !self.may_have_accident() || !has_state {
            return Ok(());
        }
        self.crash(victim, true)?;
        self.falsify_state(victim);
        self.stats.count("accident: a state became wrong");
        Ok(())
    }

    /// Gives a stopped member another digest, and replaces [`RIGHT_VALUE`] in its records.
    pub(super) fn falsify_state(&mut self, id: u64) {
        self.falsify_value(id);
        self.edit_records(id, |key, record| {
            if key == keys::COUNTERS {
                // The record ends with the sum of all others.
                *record.last_mut().expect("the record is not empty") ^= 1;
            }
        });
    }

    /// Replaces [`RIGHT_VALUE`] in the records of a stopped member. Its digest stays, so only a scrub can notice that.
    pub(super) fn falsify_value(&mut self, id: u64) {
        self.edit_records(id, |_, record| {
            if let Some(at) = record.windows(RIGHT_VALUE.len()).position(|part| part == RIGHT_VALUE) {
                record[at..][..WRONG_VALUE.len()].copy_from_slice(WRONG_VALUE);
            }
        });
        self.trace.note(format_args!("member {id} has a wrong state"));
        self.rotten.insert(id, "a wrong state".to_owned());
        self.accidents.wrong.insert(id);
    }

    fn edit_records(&mut self, id: u64, edit: impl Fn(&[u8], &mut [u8])) {
        let node = self.nodes.get_mut(&id).expect("members are never forgotten");
        let edited = |(key, record): (Bytes, Bytes)| {
            let mut record = BytesMut::from(record);
            edit(&key, &mut record);
            (key, record.freeze())
        };
        node.base = SimBase::holding(&node.base.records().into_iter().map(edited).collect::<Vec<_>>());
    }

    /// Passes the state on a member's disk through the server's [`SumCheck`], and gives the member the result.
    pub(super) fn scrub(&mut self, id: u64) {
        let mut check = SumCheck::default();
        for (key, record) in self.nodes[&id].base.records() {
            check.take(&key, &record);
        }
        self.input(id, CoreInput::Scrubbed { sum_error: check.error() });
    }

    /// Notes whether the state that a member has just copied is right.
    pub(super) fn judge_copied_state(&mut self, id: u64) {
        if self.accidents.wrong.is_empty() {
            return;
        }
        if self.nodes[&id].check_state().is_ok() {
            self.accidents.wrong.remove(&id);
        } else if self.accidents.wrong.insert(id) {
            self.stats.count("accident: a wrong state was copied");
        }
    }

    /// Restarts a member that has found its state to be wrong.
    pub(super) fn begin_rebuild(&mut self, id: u64, index: u64, sources: Vec<MemberId>) -> Checked {
        if !self.accidents.is_wrong(id) {
            let what = format!("member {id} gives up its state at entry {index}, although it is right");
            let check = if self.accidents.wrong.is_empty() { "state_agreement" } else { "repair_keeps_data" };
            return Err(Violation::new(check, what));
        }
        self.accidents.rebuilds.insert(id, sources);
        self.crash(id, true)
    }

    /// Replaces the state of a starting member if it has decided so. Returns false if it must wait for a snapshot.
    pub(super) fn finish_rebuild(&mut self, id: u64) -> bool {
        let Some(sources) = self.accidents.rebuilds.get(&id).cloned() else { return true };
        let least = self.nodes[&id].log_on_disk(&self.settings.thresholds).map_or(0, |log| log.base.0);
        let is_source =
            |other: &u64| *other != id && (sources.is_empty() || sources.contains(&MemberId(*other)));
        let running: Vec<u64> = self.applied.keys().copied().filter(is_source).collect();
        let is_recent = |checkpoint: &Checkpoint| checkpoint.meta.index >= least;
        let Some(checkpoint) =
            running.iter().filter_map(|other| self.nodes[other].copy_state()).find(is_recent)
        else {
            running.into_iter().for_each(|other| self.input(other, CoreInput::Checkpoint));
            self.queue.after(500 * MS, SimEvent::Start(id));
            return false;
        };
        let node = self.nodes.get_mut(&id).expect("members are never forgotten");
        let index = checkpoint.meta.index;
        node.memory.is_copy = true;
        node.staged.insert(index, checkpoint);
        node.install(index);
        self.accidents.rebuilds.remove(&id);
        self.judge_copied_state(id);
        self.stats.count("accident: a state was rebuilt");
        true
    }

    /// Returns a member whose wrong state must still go. If no voter has the right state, nobody can know.
    pub(super) fn member_with_wrong_state(&self) -> Option<MemberId> {
        let is_wrong = |node: &MemberId| self.accidents.is_wrong(node.get());
        let mut voters = self.members.iter().filter(|member| !member.learner).map(|member| member.node);
        if voters.all(|node| is_wrong(&node)) {
            return None;
        }
        self.members.iter().map(|member| member.node).find(is_wrong)
    }

    /// Removes a member with a wrong state if too few members can bear witness against it.
    pub(super) fn settle_dispute(&mut self) {
        let Some(wrong) = self.member_with_wrong_state() else { return };
        let voters: Vec<u64> =
            self.members.iter().filter(|one| !one.learner).map(|one| one.node.get()).collect();
        let is_witness = |id: &&u64| !self.accidents.is_wrong(**id) && !self.nodes[id].memory.is_copy;
        if 2 * voters.iter().filter(is_witness).count() <= voters.len() {
            self.stats.count("accident: the operator has settled a dispute");
            self.admin(AdminRequest::RemoveMember(wrong));
        }
    }

    /// Checks that no member with an old or empty directory takes part any more.
    pub(super) fn judge_accidents(&self) -> Checked {
        match self.accidents.must_stop.iter().find(|id| !self.nodes[id].retired) {
            Some(id) => {
                Err(Violation::new("lost_data_stops", format!("member {id} runs on without its data")))
            }
            None => Ok(()),
        }
    }
}
