//! Determines which members run, agree and lead, and says it in one sentence.

use crate::facts::{ClusterFacts, MemberFacts, ObservedMember};

/// Time of a sync from which a disk hangs. Its member may still apply writes, but no longer helps to commit them.
const HANGING_SYNC_US: u64 = 5_000_000;

impl ClusterFacts {
    /// The members that have sent their facts.
    pub fn reporting(&self) -> impl Iterator<Item = (&ObservedMember, &MemberFacts)> {
        self.members.iter().filter_map(|member| Some((member, member.facts()?)))
    }

    /// The members with a vote.
    pub fn voters(&self) -> impl Iterator<Item = &ObservedMember> {
        self.members.iter().filter(|member| member.is_voter)
    }

    /// Returns true if the member answers the observer, or a member that does.
    pub fn is_running(&self, member: &ObservedMember) -> bool {
        member.has_answered() || self.reporting().any(|(_, facts)| facts.reaches.contains(&member.id))
    }

    /// The leader of the latest term that has one, if it runs and does not deny that it leads.
    pub fn leader(&self) -> Option<&ObservedMember> {
        let led = self.reporting().map(|(_, facts)| facts).filter(|facts| facts.leader != 0);
        let id = led.max_by_key(|facts| facts.term)?.leader;
        let leader = self.members.iter().find(|member| member.id == id)?;
        (self.is_running(leader) && leader.facts().is_none_or(|facts| facts.leader == id)).then_some(leader)
    }

    /// Role of a member: `leader`, `follower`, `learner` or `silent`.
    pub fn role(&self, member: &ObservedMember) -> &'static str {
        if !self.is_running(member) {
            "silent"
        } else if self.leader().is_some_and(|leader| leader.id == member.id) {
            "leader"
        } else if member.is_voter {
            "follower"
        } else {
            "learner"
        }
    }

    /// Highest index that any member knows to be committed.
    pub fn committed(&self) -> u64 {
        self.reporting().map(|(_, facts)| facts.committed).max().unwrap_or(0)
    }

    /// Number of committed entries that a member has not applied; `None` if it has sent no facts.
    pub fn entries_behind(&self, member: &ObservedMember) -> Option<u64> {
        member.facts().map(|facts| self.committed().saturating_sub(facts.applied))
    }

    /// Returns true if a majority of the voters runs and has a leader.
    pub fn is_available(&self) -> bool {
        self.running_voters() >= self.majority() && self.leader().is_some() && !self.is_superseded
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    pub(crate) fn running_voters(&self) -> usize {
        self.voters().filter(|member| self.is_running(member)).count()
    }

    pub(crate) fn is_behind(&self, member: &ObservedMember) -> bool {
        member.facts().is_some_and(|facts| {
            facts.applied < self.committed_earlier || facts.is_behind || facts.halt.is_some()
        })
    }

    /// Returns true if a member runs, and nothing shows that it stops, that its disk hangs, or that it lacks the leader
    /// or the cluster's data.
    pub(crate) fn agrees(&self, member: &ObservedMember) -> bool {
        let leader = self.leader().map(|leader| leader.id);
        self.is_running(member)
            && member.facts().is_none_or(|facts| Some(facts.leader) == leader && !facts.is_stopping)
            && member.facts().and_then(|facts| facts.sync_us).is_none_or(|sync_us| sync_us < HANGING_SYNC_US)
            && !self.is_behind(member)
            && !self.damage_alarms.contains(&member.id)
    }

    pub(crate) fn headline(&self) -> String {
        let voters = self.voters().count();
        let of = |count: usize, verb: &str| {
            let voting = if voters < self.members.len() { "voting " } else { "" };
            let noun = if voters == 1 { "member" } else { "members" };
            format!("{count} of {voters} {voting}{noun} {verb}{}", if count == 1 { "s" } else { "" })
        };
        let running = self.running_voters();
        if self.is_superseded {
            return "Another site has taken over; these members take no more writes.".to_owned();
        }
        if running < self.majority() {
            return format!("{}; there is no majority.", of(running, "answer"));
        }
        if self.leader().is_none() {
            return format!("{}; there is no leader.", of(running, "answer"));
        }
        let agreeing = self.voters().filter(|member| self.agrees(member)).count();
        let spare = agreeing.saturating_sub(self.majority());
        let word =
            ["none", "one", "two", "three"].get(spare).map_or_else(|| spare.to_string(), ToString::to_string);
        format!("{}; {word} may fail.", of(agreeing, "agree"))
    }
}
