//! Beginnings and ends of faults.

use super::client::silence;
use super::coverage::MOMENT;
use super::disk::DiskFault;
use super::faults::Fault;
use super::ledger::Ledger;
use super::network::{LinkQuality, PacketEndpoint, PartitionShape};
use super::node::{Node, peer_url};
use super::queue::{MS, SECOND, Time};
use super::thresholds::Thresholds;
use super::world::{ClientConnection, FaultEnd, ProcessId, SimEvent, World};
use crate::checks::{Checked, Violation};
use oarlock_node::core::request::{AdminRequest, MemberRequest, WriteRequest};
use oarlock_types::site::SiteId;
use oarlock_types::{Command, MemberId, Revision};
use std::collections::BTreeMap;

/// Maximum number of members, including learners.
const MEMBERS_MAX: usize = 6;

/// Name of the counter for requested removals of members.
const REMOVAL_ASKED: &str = "membership: removal asked";

impl World {
    /// Draws the quality of the links for the whole phase with faults.
    pub(super) fn degrade_links(&mut self) {
        let mut link_quality = LinkQuality::default();
        for fault in Fault::ALL {
            // Each fault has its own random generator, so that it can be left out without a change of the others.
            let mut chance = self.chance.fork();
            if !self.settings.knows(fault) {
                continue;
            }
            match fault {
                Fault::SlowLinks => {
                    link_quality.delay_us = chance.between(1, 30) * MS;
                    link_quality.jitter_us = chance.between(1, 60) * MS;
                }
                Fault::Drop => link_quality.drop_permille = chance.between(5, 150),
                Fault::Duplicate => link_quality.duplicate_permille = chance.between(5, 300),
                Fault::Reorder => link_quality.reorder_permille = chance.between(5, 300),
                Fault::ClockSkew => {}
                _ => continue,
            }
            self.stats.count(&format!("fault: {fault:?}"));
            self.coverage.strike(fault, Time::MAX);
        }
        self.network.link_quality = link_quality;
    }

    /// Begins the next fault, and schedules the one after it.
    pub(super) fn strike_next(&mut self) -> Checked {
        if self.healing {
            return Ok(());
        }
        self.last_strike += 1;
        let number = self.last_strike;
        let own = self.settings.chance_of(number);
        let others = std::mem::replace(&mut self.chance, own);
        let pause = self.chance.exponential(self.settings.pause) + 10 * MS;
        self.queue.after(pause, SimEvent::Strike);
        let fault = self.settings.next_strike(&mut self.chance);
        let struck = match fault.filter(|fault| self.settings.knows(*fault)) {
            Some(fault) if self.settings.limits.allow_strike(number) => {
                self.struck.push((number, fault));
                self.lasts = MOMENT;
                let struck = self.strike(fault);
                self.coverage.strike(fault, self.queue.now() + self.lasts);
                struck
            }
            _ => Ok(()),
        };
        self.chance = others;
        struck
    }

    fn strike(&mut self, fault: Fault) -> Checked {
        let running: Vec<u64> = self.nodes.values().filter(|n| n.process.is_some()).map(|n| n.id).collect();
        if running.is_empty() {
            return Ok(());
        }
        // Prefer the leader, because faults have the greatest effect there.
        let leader = self.leaders.iter().max_by_key(|(_, term)| **term).map(|(id, _)| *id);
        let victim = match leader.filter(|id| running.contains(id)) {
            Some(id) if self.chance.one_in(2) => id,
            _ => *self.chance.pick(&running),
        };
        self.stats.count(&format!("fault: {fault:?}"));
        self.trace.note(format_args!("strike {} {fault:?} {victim}", self.last_strike));
        match fault {
            Fault::Kill => self.crash(victim, true)?,
            Fault::PowerCut => self.crash(victim, false)?,
            Fault::Blackout => {
                for id in running {
                    self.crash(id, false)?;
                }
            }
            Fault::PowerCutInWrite | Fault::SyncFails | Fault::DiskFull => self.disk_trouble(fault, victim),
            Fault::LostWrite | Fault::MisplacedWrite => self.disk_lies(fault, victim),
            Fault::LostDisk => self.lose_disk(victim)?,
            Fault::DiskGoesBack => self.plan_disk_going_back(victim),
            Fault::EmptyDirectory => self.lose_directory(victim)?,
            Fault::WrongState => self.spoil_state(victim)?,
            Fault::RestartStorm => self.restart_storm(&running),
            Fault::SnapshotCrash => self.doomed_snapshots += 1,
            Fault::IsolateLeader => self.isolate(leader.unwrap_or(victim)),
            Fault::Swizzle => self.swizzle(running),
            Fault::FalseWord => self.false_process_end(victim),
            Fault::Freeze => self.freeze(victim),
            Fault::TickStall => {
                let until = self.queue.now() + self.stability() + 2 * SECOND;
                if let Some(process) = self.nodes.get_mut(&victim).and_then(|node| node.process.as_mut()) {
                    process.no_ticks_until = until;
                }
                if self.chance.one_in(2) {
                    // A leader whose clock also stands still cannot notice that it was replaced.
                    self.isolate(victim);
                }
            }
            Fault::SlowSync => {
                let until = self.queue.now() + self.stability();
                self.slow.insert(victim, until);
            }
            Fault::ApplyLag => self.lag_applying(victim, &running),
            Fault::NoResponseRoom => self.refuse_responses(victim),
            Fault::Rot => self.rot(),
            Fault::ClockJump => self.jump_clock(victim),
            Fault::Partition | Fault::Clog | Fault::ClientCut => self.cut_links(fault, victim),
            Fault::MoveLeader => self.admin(AdminRequest::MoveLeader(MemberId(0))),
            Fault::Membership => self.change_membership(),
            Fault::HoldRequest => self.requests_to_hold += 2,
            Fault::Compaction => self.compact(),
            Fault::Silence | Fault::ClientFreeze | Fault::ClientDeath => self.strike_client(fault),
            Fault::SlowLinks | Fault::Drop | Fault::Duplicate | Fault::Reorder | Fault::ClockSkew => {}
        }
        Ok(())
    }

    /// Sets a wall clock wrong by up to five minutes, or by up to a year once durations do not depend on it.
    fn jump_clock(&mut self, victim: u64) {
        // A leader stamps entries with its wall clock until it has applied the upgrade itself.
        let is_far = self.chance.one_in(2) && self.nodes[&victim].log_time_ms().is_some();
        let most_ms = if is_far { 365 * 86_400_000 } else { 300_000 };
        let to_ms = self.chance.between(0, 2 * most_ms) as i64 - most_ms as i64;
        if let Some(node) = self.nodes.get_mut(&victim) {
            node.clock.jump(to_ms);
        }
    }

    fn strike_client(&mut self, fault: Fault) {
        let position = self.chance.below(self.clients.len() as u64) as usize;
        let until = self.queue.now() + silence(&mut self.chance);
        self.zookeeper.strike(position, fault, until);
        match fault {
            Fault::ClientFreeze => self.clients[position].frozen_until = until,
            Fault::ClientDeath => self.with_client(position, super::client::SimulatedClient::die),
            _ => self.clients[position].silent_until = until,
        }
    }

    /// Draws the duration of the current fault.
    pub(super) fn stability(&mut self) -> Time {
        let lasts = self.chance.exponential(self.settings.stability) + 50 * MS;
        self.lasts = self.lasts.max(lasts);
        lasts
    }

    fn disk_trouble(&mut self, fault: Fault, victim: u64) {
        let operations = self.chance.below(12);
        let bytes = self.chance.below(8 << 10);
        let Some(node) = self.nodes.get(&victim) else { return };
        match fault {
            Fault::SyncFails => node.disk.arm(DiskFault::SyncFails),
            Fault::DiskFull => {
                node.disk.arm(DiskFault::Full { bytes });
                let lasts = self.stability();
                self.queue.after(lasts, SimEvent::FaultEnd(FaultEnd::Space(victim)));
            }
            _ if self.chance.one_in(4) => node.base.arm(operations % 2),
            _ => node.disk.arm(DiskFault::PowerCut { operations }),
        }
    }

    fn isolate(&mut self, victim: u64) {
        for other in self.nodes.keys().copied().filter(|other| *other != victim) {
            self.network.cut(PacketEndpoint::Node(victim), PacketEndpoint::Node(other));
        }
        let undo_after = self.stability() + 2 * SECOND;
        self.queue.after(undo_after, SimEvent::FaultEnd(FaultEnd::Members));
    }

    fn freeze(&mut self, victim: u64) {
        let until = self.queue.now() + self.stability() + self.chance.below(2 * SECOND);
        if let Some(process) = self.nodes.get_mut(&victim).and_then(|node| node.process.as_mut()) {
            // The next round was planned for the end of an earlier pause. This pause must not end before it.
            process.frozen_until = process.frozen_until.max(until);
        }
    }

    fn cut_links(&mut self, fault: Fault, victim: u64) {
        let undo_after = self.stability();
        let running: Vec<u64> = self.nodes.values().filter(|n| !n.retired).map(|n| n.id).collect();
        match fault {
            Fault::Partition => {
                if self.chance.one_in(2) {
                    self.network.heal_members();
                }
                let shape = *self.chance.pick(&PartitionShape::ALL);
                self.stats.count(&format!("partition: {shape:?}"));
                self.network.partition(shape, &running, &mut self.chance);
                self.queue.after(undo_after, SimEvent::FaultEnd(FaultEnd::Members));
            }
            Fault::Clog => {
                let other = *self.chance.pick(&running);
                let until = self.queue.now() + undo_after;
                self.network.clog(PacketEndpoint::Node(victim), PacketEndpoint::Node(other), until);
            }
            _ => {
                let client = self.chance.below(self.clients.len() as u64);
                self.network.cut(PacketEndpoint::Client(client), PacketEndpoint::Node(victim));
                self.queue.after(undo_after, SimEvent::FaultEnd(FaultEnd::Client(client, victim)));
            }
        }
    }

    pub(super) fn undo(&mut self, undo: FaultEnd) {
        match undo {
            FaultEnd::Members => self.network.heal_members(),
            FaultEnd::Attach(node) => self.attach(node),
            FaultEnd::Space(node) => {
                if self.nodes.get(&node).is_some_and(|node| node.disk.free_space()) {
                    self.stats.count("storage: outlasted a full disk");
                }
            }
            FaultEnd::Client(client, node) => {
                self.network.open(PacketEndpoint::Client(client), PacketEndpoint::Node(node));
                self.network.open(PacketEndpoint::Node(node), PacketEndpoint::Client(client));
            }
        }
    }

    /// Ends a process, and its machine unless `kill` is set. Some outputs of its last round still take effect. The
    /// member starts again after a while.
    pub(super) fn crash(&mut self, id: u64, kill: bool) -> Checked {
        if self.alive(id).is_none() {
            return Ok(());
        }
        self.stop_process(id, kill)?;
        let delay = if self.healing { 100 * MS } else { self.stability() };
        self.queue.after(delay, SimEvent::Start(id));
        Ok(())
    }

    /// Ends a process as [`crash`](Self::crash) does, but does not start it again.
    pub(super) fn stop_process(&mut self, id: u64, kill: bool) -> Checked {
        let Some(alive) = self.alive(id) else { return Ok(()) };
        self.take_notes(id)?;
        let mut held = match self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
            Some(process) => std::mem::take(&mut process.held),
            None => Vec::new(),
        };
        held.truncate(self.chance.below(held.len() as u64 + 1) as usize);
        self.effects(alive, held)?;
        self.stop(id, kill);
        self.trace.note(format_args!("crash {id} {}", if kill { "killed" } else { "without power" }));
        Ok(())
    }

    fn stop(&mut self, id: u64, kill: bool) {
        if let Some(node) = self.nodes.get_mut(&id) {
            node.crash(&mut self.chance, kill);
            let dead = ProcessId { node: id, life: node.life };
            if kill {
                self.connections_end(dead);
            }
        }
        self.leaders.remove(&id);
        self.applied.remove(&id);
        let broken: Vec<u64> =
            self.conns.iter().filter(|(_, c)| c.node == id && !c.broken).map(|(n, _)| *n).collect();
        for conn in broken {
            self.break_conn(conn);
        }
    }

    /// Stops a removed member for good.
    pub(super) fn stop_for_good(&mut self, id: u64) {
        self.stop(id, true);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.retired = true;
        }
    }

    /// Records an error of a member's storage, and stops the member.
    pub(super) fn round_failed(&mut self, id: u64, reason: &str) -> Checked {
        let struck = self.nodes.get(&id).and_then(|node| node.disk.take_struck());
        let name =
            struck.unwrap_or(if reason.contains("power") { "power cut of the state" } else { "damage" });
        self.stats.count(&format!("storage: stopped by {name}"));
        self.trace.note(format_args!("storage of {id} failed: {reason}"));
        let is_accused =
            reason.starts_with("data was lost") || reason.starts_with("the cluster has two histories");
        if is_accused && !self.rotten.contains_key(&id) {
            let what = format!("member {id} stops for good although its disks are sound: {reason}");
            return Err(Violation::new("stops_with_cause", what));
        }
        if name == "damage" && self.sites.is_some() {
            let what = format!("member {id} stops although its disks are sound: {reason}");
            return Err(Violation::new("log_survives", what));
        }
        if name == "damage" {
            // Here, only a flipped bit explains the error. A running process may find it, too.
            if let Some(node) = self.nodes.get_mut(&id)
                && self.rotten.contains_key(&id)
            {
                node.retired = true;
            }
        }
        self.crash(id, !name.starts_with("power"))
    }

    /// Flips a bit in the log of a stopped member.
    fn rot(&mut self) {
        let stopped = self.nodes.values().find(|node| node.process.is_none() && !node.retired);
        let Some(node) = stopped.filter(|_| self.may_lose_one()) else { return };
        if let Some(path) = node.disk.rot(&mut self.chance) {
            self.trace.note(format_args!("rot {} {}", node.id, path.display()));
            self.rotten.insert(node.id, path.display().to_string());
        }
    }

    /// Returns whether a member may lose its disk for good. One member in a run may, so that a quorum without damage
    /// remains.
    pub(super) fn may_lose_one(&self) -> bool {
        // After a removal that is under way, two members may remain, and one of them would be lost.
        let removals = self.stats.get(REMOVAL_ASKED);
        let voters = self.members.iter().filter(|member| !member.learner).count();
        removals == 0 && self.rotten.is_empty() && voters >= 3
    }

    /// Sends a change of the cluster to a random member. The answer is ignored.
    pub(super) fn admin(&mut self, change: AdminRequest) {
        self.anonymous(MemberRequest::Admin(change));
    }

    /// Sends a request to a random running member. The answer is ignored.
    pub(super) fn anonymous(&mut self, request: MemberRequest) {
        let running: Vec<ProcessId> = self.nodes.keys().filter_map(|id| self.alive(*id)).collect();
        if running.is_empty() {
            return;
        }
        let alive = *self.chance.pick(&running);
        self.next_conn += 1;
        let conn = ClientConnection {
            client: usize::MAX,
            node: alive.node,
            life: Some(alive.life),
            broken: false,
            purpose: None,
        };
        self.conns.insert(self.next_conn, conn);
        self.queue.after(MS, SimEvent::Ask { conn: self.next_conn, tag: 1, request });
    }

    fn change_membership(&mut self) {
        let ids: Vec<u64> = self.members.iter().map(|member| member.node.get()).collect();
        let learner = self.members.iter().find(|member| member.learner).map(|member| member.node);
        let choice = self.chance.below(4);
        if let Some(learner) = learner.filter(|_| choice == 0) {
            return self.admin(AdminRequest::PromoteMember(learner));
        }
        if ids.len() < MEMBERS_MAX && (choice < 3 || ids.len() <= 2) {
            let stay_learner = self.chance.one_in(6);
            return self.add_member(stay_learner);
        }
        // If a member is lost, a removal may destroy the quorum, which would be an operator's mistake.
        if ids.len() > 1 && self.rotten.is_empty() {
            let gone = *self.chance.pick(&ids);
            self.stats.count(REMOVAL_ASKED);
            self.admin(AdminRequest::RemoveMember(MemberId(gone)));
        }
    }

    /// Sends a request to add a member on a new machine.
    pub(super) fn add_member(&mut self, stay_learner: bool) {
        self.machines += 1;
        let peer_urls = vec![peer_url(self.machines)];
        self.admin(AdminRequest::AddMember { peer_urls, name: String::new(), stay_learner, site: SiteId(0) });
    }

    fn compact(&mut self) {
        let back = if self.chance.one_in(2) { 0 } else { self.chance.below(30) };
        let revision = Revision(self.ledger.revision.saturating_sub(back));
        self.anonymous(MemberRequest::Write(WriteRequest::of(Command::Compact { revision })));
    }
}

/// Decides whether a member is lost because of a damaged log: the member refuses to start, or the damage is in the last
/// write, which then looks torn. Returns the name of the counter for such a member.
pub(super) fn lost_by_rot(
    node: &Node,
    thresholds: &Thresholds,
    ledger: &Ledger,
    rotten: &BTreeMap<u64, String>,
) -> Option<&'static str> {
    rotten.get(&node.id)?;
    match node.log_on_disk(thresholds) {
        None => Some("rot: found at start"),
        // The disk has lost acknowledged writes, so the member's promises are lost, whatever its log still contains.
        Some(_) if node.disk.has_lied() => Some("rot: a write that was acknowledged is gone"),
        Some(log) => ledger.lost(node.id, &log).map(|_| "rot: in the last write, looks torn"),
    }
}
