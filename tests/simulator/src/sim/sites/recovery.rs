//! End of a run with sites. All faults end, except that the leading site may stay away until another one serves all
//! clients. Then the sites meet, and an operator brings them to one timeline.

use super::SiteRun;
use super::client::WRITTEN_KEYS;
use super::failover::FailoverCommand;
use crate::checks::sites::loss_is_stated;
use crate::checks::{Checked, Violation};
use crate::history::{SimulatedOutcome, number_in};
use crate::sim::queue::{MS, SECOND, Time};
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, MemberStatus, RaftRole};
use oarlock_node::core::sites::SiteReport;
use oarlock_types::Query;
use oarlock_types::command::{KeyRange, QueryReply, RangeQuery};

/// Virtual time within which the cluster must recover.
const CONVERGENCE: Time = 60 * SECOND;
/// Time within which an old timeline stops once it can reach a newer one.
const STOP_BOUND: Time = 3 * SECOND;
/// Time for which the operator waits for a leader before ordering a failover.
const OPERATOR_PATIENCE: Time = 4 * SECOND;
/// Time between two looks of the operator.
const LOOK_STEP: Time = 200 * MS;

impl SiteRun<'_> {
    pub(super) fn recover(&mut self) -> Checked {
        let newest = self.newest_timeline();
        let is_unaware = |status: &MemberStatus| {
            status.sites.record.timeline.0 < newest && status.sites.successor.is_none()
        };
        let is_split = (0..self.machines.len()).filter_map(|machine| self.status(machine)).any(is_unaware);
        let leading = self.leader().map(|machine| self.machines[machine].site);
        let lost = leading.filter(|_| is_split || self.chance.one_in(4));
        self.machines.iter_mut().for_each(|machine| machine.admission = None);
        (0..self.site_count).for_each(|site| self.power_on(site));
        self.world.heal();
        self.link_faults.clear();
        self.update_links();
        if let Some(site) = lost {
            self.survive_without(site)?;
        }
        self.meet_again()?;
        let since = self.now();
        self.operate_until(true, |run| run.unsettled().or_else(|| run.unserved(since)))?;
        self.read_everything()?;
        self.world.judge_states()
    }

    /// Takes a site away. If another one is fit to take over, all clients must be served there, also those that have
    /// seen a timeline that it never heard of.
    fn survive_without(&mut self, lost: usize) -> Checked {
        self.power_off(lost, false)?;
        self.run_for(2 * SECOND)?;
        if (0..self.site_count).any(|site| self.is_fit(site)) {
            self.world.stats.count("site: runs that went on without the leading site");
            let since = self.now();
            self.operate_until(false, |run| run.unserved(since))?;
        }
        self.power_on(lost);
        Ok(())
    }

    /// Returns whether all members of a site run, count, agree on the members, and can continue each other's logs.
    fn is_fit(&self, site: usize) -> bool {
        let statuses: Option<Vec<_>> = self.machines_at(site).into_iter().map(|at| self.status(at)).collect();
        let Some(statuses) = statuses else { return false };
        statuses.iter().all(|one| {
            let counts = one.sites.record.counted.contains(&one.node) && !one.sites.is_stranded;
            counts
                && statuses.iter().all(|other| one.members == other.members && one.applied + 1 >= other.first)
        })
    }

    /// Lets the sites meet without an operator. A timeline must stop if its leader knows the address of a newer one.
    fn meet_again(&mut self) -> Checked {
        self.run_for(SECOND)?;
        let outdated = |machine: usize| {
            let status = self.status(machine).filter(|status| status.role == RaftRole::Leader)?;
            let own = SiteReport::of(status).timeline();
            self.reports_for(machine).iter().any(|(_, other)| other.record.timeline > own).then_some(own)
        };
        let Some(timeline) = (0..self.machines.len()).find_map(outdated) else { return Ok(()) };
        let met = self.now();
        self.run_for(STOP_BOUND + SECOND)?;
        if self.results.last_writes.get(&timeline).is_some_and(|sent| *sent > met + STOP_BOUND) {
            let what = format!("{timeline:?} still takes writes, and has reached a newer one since {met}");
            return Err(Violation::new("forward_only", what));
        }
        Ok(())
    }

    /// Returns the newest timeline that has begun on a running member.
    fn newest_timeline(&self) -> u64 {
        let statuses = (0..self.machines.len()).filter_map(|machine| self.status(machine));
        statuses.map(|status| status.sites.record.timeline.0).max().unwrap_or(0)
    }

    /// Orders failovers while no timeline serves, and with `returns` also returns, until no problem is left.
    fn operate_until(&mut self, returns: bool, problem: impl Fn(&Self) -> Option<String>) -> Checked {
        let (deadline, mut next_order) = (self.now() + CONVERGENCE, self.now() + OPERATOR_PATIENCE);
        while let Some(problem) = problem(self) {
            if self.now() > deadline {
                return Err(Violation::new("liveness", problem));
            }
            let newest = self.newest_timeline().max(self.results.told.map_or(0, |told| told.0));
            let leading = self.leader().and_then(|machine| self.status(machine));
            if leading.is_some_and(|status| status.sites.record.timeline.0 >= newest) {
                next_order = self.now() + OPERATOR_PATIENCE;
                if returns {
                    (0..self.site_count).for_each(|site| self.return_site(site));
                    self.add_new_machines();
                }
            } else if self.now() > next_order {
                let coordinator = self.chance.below(self.machines.len() as u64) as usize;
                if self.fail_over(FailoverCommand { coordinator, goes_above: true, dies: false, retries: 0 })
                {
                    next_order = self.now() + OPERATOR_PATIENCE;
                }
            }
            self.run_for(LOOK_STEP)?;
        }
        Ok(())
    }

    /// Names a client that has had neither a write nor a lock since some time.
    fn unserved(&self, since: Time) -> Option<String> {
        let client = self.clients.iter().find(|client| client.served_at < since)?;
        let statuses: Vec<_> = (0..self.machines.len()).map(|machine| self.status(machine)).collect();
        Some(format!("not served: {client:?}; the members have {statuses:?}"))
    }

    /// Describes why the machines do not form one cluster yet, in which all count and every write gets covered.
    pub(super) fn unsettled(&self) -> Option<String> {
        let Some(leader) = self.leader().and_then(|machine| self.status(machine)) else {
            return Some("no member leads".to_owned());
        };
        let (record, members) = (&leader.sites.record, &leader.members);
        let is_apart = |machine: &usize| {
            self.status(*machine).is_none_or(|status| {
                let is_current = status.sites.covered_lag_ms.is_some_and(|lag_ms| lag_ms < 1_000);
                status.sites.record != *record || !record.counted.contains(&status.node) || !is_current
            })
        };
        if let Some(machine) = (0..self.machines.len()).find(is_apart) {
            let (own, status) = (&self.machines[machine], self.status(machine));
            return Some(format!("machine {machine}, {own:?}, has {status:?}, and the leader {leader:?}"));
        }
        let is_misplaced = members.iter().any(|member| member.learner == (member.site == record.leading));
        let is_unsettled = is_misplaced || members.len() != self.machines.len() || leader.sites.is_paused;
        is_unsettled.then(|| format!("the leader has {leader:?}"))
    }

    /// Reads all written keys through each member, and compares them with the acknowledgements.
    fn read_everything(&mut self) -> Checked {
        let acknowledged = self.results.writes.clone();
        let query = Query::Range(RangeQuery::of(KeyRange::prefix(WRITTEN_KEYS.as_bytes())));
        let read = MemberRequest::Read { query, consistency: Consistency::Linearizable, timeout_ms: 0 };
        let asked: Vec<usize> =
            (0..self.machines.len()).map(|machine| self.ask(machine, read.clone())).collect();
        let record = self.status(0).expect("the cluster has settled").sites.record.clone();
        let lost = acknowledged.values().filter(|revision| record.is_lost(**revision)).count();
        self.world.stats.add("site client: writes lost in a break", lost as u64);
        self.run_for(SECOND)?;
        asked.into_iter().try_for_each(|operation| match &self.world.history[operation].fate {
            SimulatedOutcome::Done(MemberReply::Answer { answer: QueryReply::Range(reply), .. }) => {
                let found =
                    reply.records.iter().filter_map(|one| Some((number_in(&one.value)?, one.mod_revision)));
                loss_is_stated::check_writes(&record, &acknowledged, &found.collect())
            }
            other => Err(Violation::new("liveness", format!("the last read ends with {other:?}"))),
        })
    }
}
