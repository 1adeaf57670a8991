//! Commands on sites and timelines that the leader proposes by itself.

use crate::core::consensus::options::CAUGHT_UP_ENTRIES;
use crate::core::driver::RaftDriver;
use crate::core::io::Now;
use oarlock_types::command::ClusterMember;
use oarlock_types::site::{SiteOp, Timeline};
use oarlock_types::{Command, MemberId};

/// Commands that the leader has proposed in its term.
#[derive(Debug, Default)]
pub(super) struct SiteDuties {
    has_begun_timeline: bool,
    has_resumed: bool,
    succeeded_by: Option<Timeline>,
    /// The member whose `Count` is on its way through the log.
    counting: Option<MemberId>,
    /// The counted members, as last seen.
    counted: Vec<MemberId>,
    /// An index by which the counted members last changed; `None` until the next tick.
    counted_since: Option<u64>,
}

impl SiteDuties {
    pub(super) fn view_changed(&mut self, counted: &[MemberId]) {
        if self.counted != counted {
            (self.counted, self.counted_since) = (counted.to_vec(), None);
        }
    }
}

impl RaftDriver {
    /// Returns true if the leader has applied all entries of earlier terms.
    fn knows_sites(&self) -> bool {
        self.applied_term == self.leader_term.term
    }

    /// Returns the first command of the new timeline, once, when the leader may propose it.
    pub(in crate::core::driver) fn take_failover_command(&mut self) -> Option<Command> {
        let command = self.pending_order().filter(|_| self.knows_sites())?.command();
        (!std::mem::replace(&mut self.sites.duties.has_begun_timeline, true)).then_some(command)
    }

    /// Proposes the commands that are due. Must be called at each tick of a leader.
    pub(in crate::core::driver) fn do_site_duties(&mut self, now: Now) {
        if self.pending_order().is_some() || !self.knows_sites() {
            return;
        }
        let is_single_site = !self.cluster.sites.has_several_sites();
        let op = match self.successor() {
            _ if is_single_site && crate::planted_bugs::planted("single_site_never_resumes") => None,
            // A single site has a pause after a recovery.
            _ if is_single_site => self.end_pause(now),
            Some(by) => self.stop_for(by),
            None => self.end_pause(now).or_else(|| self.count_member()),
        };
        self.own_commands.extend(op.map(Command::Site));
    }

    fn stop_for(&mut self, by: Timeline) -> Option<SiteOp> {
        let is_new = self.cluster.sites.succeeded_by.max(self.sites.duties.succeeded_by) < Some(by);
        self.sites.duties.succeeded_by = Some(by);
        is_new.then_some(SiteOp::Succeeded { by })
    }

    /// Returns the rest of the pause, if there is one. The pause lasts an eighth longer than its record says, because
    /// clocks run at different speeds.
    pub(super) fn pause_left_ms(&self, now: Now) -> Option<u64> {
        let timeline = self.cluster.sites.timeline;
        let (_, since_us) = self.sites.paused_since.filter(|(paused, _)| *paused == timeline)?;
        let pause_ms = self.cluster.sites.pause_ms;
        let waited_ms = now.mono_us.saturating_sub(since_us) / 1_000;
        Some(pause_ms.saturating_add(pause_ms / 8).saturating_sub(waited_ms))
    }

    /// Ends the pause when its time is over.
    fn end_pause(&mut self, now: Now) -> Option<SiteOp> {
        let left_ms = self.pause_left_ms(now)?;
        let duties = &mut self.sites.duties;
        if duties.has_resumed {
            return None;
        }
        duties.has_resumed = left_ms == 0;
        duties.has_resumed.then_some(SiteOp::Resume)
    }

    /// Lets a member count that has caught up. Members are counted one at a time, and only when a majority of their
    /// site knows the last change. So any majority of an older list includes a member that knows a newer one.
    fn count_member(&mut self) -> Option<SiteOp> {
        let record = &self.cluster.sites;
        let mut uncounted =
            self.cluster.members.iter().filter(|member| !record.counted.contains(&member.node));
        let since = *self.sites.duties.counted_since.get_or_insert(self.applied);
        let counting = self.sites.duties.counting;
        if uncounted.clone().any(|member| Some(member.node) == counting) {
            return None;
        }
        let is_ready = |member: &&ClusterMember| {
            let known = self.reported_by(member.node).index;
            let is_settled = self.known_by_majority(member.site).is_none_or(|known| known.index >= since);
            known > 0 && known + CAUGHT_UP_ENTRIES >= self.applied && is_settled
        };
        let node = uncounted.find(is_ready)?.node;
        self.sites.duties.counting = Some(node);
        Some(SiteOp::Count { node })
    }
}
