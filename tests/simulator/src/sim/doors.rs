//! The part of the doors that follows a member's freshness: they end streams, and turn new ones away.
//!
//! The doors are a part of the member's process. They pause with it, but run on while only its core is blocked.

use super::node::TICK_MS;
use super::queue::{MS, SECOND, Time};
use super::world::{SimEvent, World};
use oarlock_node::core::request::Origin;
use oarlock_node::shell::handle::{MemberFreshness, StreamPurpose, mark_lifetime_us};
use oarlock_types::Gate;
use std::collections::BTreeMap;

/// Election timeout of the simulated members.
const ELECTION: Time = SECOND;

/// State of the doors of one process.
#[derive(Debug, Default)]
pub struct ProcessDoors {
    /// Freshness that the doors act on.
    pub freshness: MemberFreshness,
    /// Each change of `freshness`, with its time.
    pub changes: Vec<(Time, MemberFreshness)>,
    /// Ticks that have found the core busy since its last round.
    blocked_ticks: u64,
    /// Purpose of each open stream, by its connection.
    pub(super) streams: BTreeMap<u64, StreamPurpose>,
}

impl ProcessDoors {
    /// Returns true if the doors end such streams now.
    pub(super) fn end(&self, purpose: StreamPurpose) -> bool {
        let is_spared =
            purpose == StreamPurpose::Session && oarlock_state::planted("keep_alive_while_behind");
        purpose.ends_at(self.freshness) && !is_spared
    }
}

impl World {
    /// Returns the freshness of a member, if it runs.
    pub fn freshness(&self, node: u64) -> Option<MemberFreshness> {
        Some(self.process(node)?.doors.freshness)
    }

    /// Passes the core's judgement to the doors. Must be called after each round.
    pub(super) fn publish_freshness(&mut self, node: u64) {
        let Some(process) = self.process_mut(node) else { return };
        process.doors.blocked_ticks = 0;
        let freshness = process.core.freshness();
        self.set_freshness(node, freshness);
    }

    /// Makes a member count as behind if its core has been blocked for longer than a mark lasts, as
    /// `Handle::watch_core` does. Must be called at each tick of a process that is not paused.
    pub(super) fn watch_core(&mut self, node: u64) {
        let now = self.queue.now();
        let Some(process) = self.process_mut(node) else { return };
        process.doors.blocked_ticks += u64::from(process.busy_until > now);
        let is_blocked = process.doors.blocked_ticks * TICK_MS * MS > mark_lifetime_us(ELECTION);

        let voters = self.members.iter().filter(|member| !member.learner);
        let is_only_voter = voters.map(|member| member.node.get()).eq([node]);
        if is_blocked && self.level.allows(Gate::CurrentMembers) && !is_only_voter {
            self.set_freshness(node, MemberFreshness::Behind);
        }

        // Streams may have arrived during a pause.
        self.end_streams(node);
    }

    /// Adds a stream at which a request has arrived. Returns false if the doors turn it away.
    pub(super) fn admit_stream(&mut self, node: u64, conn: u64, purpose: StreamPurpose) -> bool {
        let now = self.queue.now();
        let Some(process) = self.process_mut(node) else { return false };
        if process.frozen_until <= now && process.doors.end(purpose) {
            self.stats.count("doors: streams turned away");
            self.end_stream(conn);
            return false;
        }
        process.doors.streams.insert(conn, purpose);
        true
    }

    fn set_freshness(&mut self, node: u64, freshness: MemberFreshness) {
        let now = self.queue.now();
        let Some(process) = self.process_mut(node) else { return };
        if std::mem::replace(&mut process.doors.freshness, freshness) == freshness {
            return;
        }
        process.doors.changes.push((now, freshness));

        self.trace.note(format_args!("freshness {node} {freshness:?}"));
        self.stats.count(&format!("doors: member became {freshness:?}"));
        self.end_streams(node);
        self.wake_sockets(node);
    }

    /// Ends the streams that the member's freshness does not allow.
    fn end_streams(&mut self, node: u64) {
        let Some(process) = self.process(node) else { return };
        let streams = process.doors.streams.iter();
        let ended = streams.filter(|(_, purpose)| process.doors.end(**purpose)).map(|(conn, _)| *conn);
        for conn in ended.collect::<Vec<u64>>() {
            self.stats.count("doors: streams ended");
            self.end_stream(conn);
        }
    }

    /// Ends a stream. Unlike a broken connection, this reaches its client as fast as a reply.
    fn end_stream(&mut self, conn: u64) {
        if let Some(at) = self.client_arrival(Origin { conn, tag: 0 }) {
            self.queue.at(at, SimEvent::Lost(conn));
            self.close(conn);
        }
    }
}
