//! Reports to other members that a process has ended. After a kill, they notice that its connections end and its
//! machine refuses new ones. A fault can also send false reports.

use super::network::PacketEndpoint;
use super::queue::{MS, SECOND, Time};
use super::world::{ProcessId, SimEvent, World};
use oarlock_node::core::io::CoreInput;
use oarlock_types::MemberId;

/// Minimum and maximum pause between two checks whether a process is still down.
const PAUSES: (Time, Time) = (100 * MS, SECOND);

impl World {
    /// Ends all connections of a process that has ended while its machine continues.
    pub(super) fn connections_end(&mut self, dead: ProcessId) {
        let others: Vec<u64> = self.nodes.keys().copied().filter(|other| *other != dead.node).collect();
        let now = self.queue.now();
        for to in others {
            // The end of the connection arrives after all messages that were sent before.
            let end = self.network.stream(
                now,
                PacketEndpoint::Node(dead.node),
                PacketEndpoint::Node(to),
                &mut self.chance,
            );
            if let Some(at) = end {
                self.queue.at(at, SimEvent::Look { dead, to, pause: PAUSES.0 });
            }
        }
    }

    /// Checks whether a new process listens in place of one that has ended, and repeats the check until one does.
    pub(super) fn look(&mut self, dead: ProcessId, to: u64, pause: Time) {
        let is_down = |node: &super::node::Node| node.process.is_none() && node.life == dead.life;
        if !self.nodes.get(&dead.node).is_some_and(is_down) {
            return;
        }
        let (here, there) = (PacketEndpoint::Node(to), PacketEndpoint::Node(dead.node));
        if self.network.is_open(here, there) && self.network.is_open(there, here) {
            self.stats.count("word: a process is gone");
            self.input(to, CoreInput::ProcessGone(MemberId(dead.node)));
        }
        let wait = self.chance.between(pause / 2, pause);
        self.queue.after(wait, SimEvent::Look { dead, to, pause: (2 * pause).min(PAUSES.1) });
    }

    /// Sends some members one or more false reports that a running process has ended.
    pub(super) fn false_process_end(&mut self, victim: u64) {
        let others: Vec<u64> = self.nodes.keys().copied().filter(|other| *other != victim).collect();
        for to in others {
            let times = self.chance.below(5);
            for _ in 0..times {
                let delay = self.chance.exponential(100 * MS);
                self.queue.after(delay, SimEvent::Word { gone: victim, to });
            }
        }
    }
}
