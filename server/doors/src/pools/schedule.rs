//! Schedule of the planner: which pool it plans next, and when. Has no side effects: times are milliseconds of
//! any monotonic clock, so that tests can control them.

use bytes::Bytes;
use oarlock_state::pool::placement::PlacementPlan;
use oarlock_types::pool::{PoolState, ShardPrimary};
use std::collections::{BTreeMap, BTreeSet};

/// Time for which changes of a pool are collected before it is planned.
const GATHER_MS: u64 = 5;
/// The same for changes of loads, weights and pins, which are frequent and not urgent.
const TUNED_MS: u64 = 500;
/// Pause after the first failure; doubled after each further one.
const PAUSE_MS: u64 = 50;
/// Longest pause after failures.
const PAUSE_MS_MAX: u64 = 30_000;
/// Longest pause after a full plan.
const FULL_PAUSE_MS_MAX: u64 = 250;
/// Delay before planning a pool again that has used up its moves for this minute.
const REFILL_MS: u64 = 1_000;
/// Delay after a deadline of a pool before it is planned again, in case no event has announced the change.
const GRACE_MS: u64 = 500;

/// A task for the planner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlannerTask {
    /// List all pools, then call [`PlannerSchedule::listed`].
    List,
    /// Read and plan this pool, propose the steps, then call [`PlannerSchedule::planned`].
    Plan(Bytes),
}

/// Result of planning a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanProgress {
    /// Steps were executed.
    Done,
    /// The plan had the maximum number of steps, and was executed. More steps may follow.
    Full {
        /// Duration of reading the pool, planning and executing, in milliseconds.
        took_ms: u64,
    },
    /// The plan was empty.
    Nothing {
        /// Milliseconds after which the pool is planned again even without an event; `None` if that is not
        /// necessary.
        again_ms: Option<u64>,
    },
    /// The pool had changed before the plan was executed.
    Stale,
    /// A step was rejected, or the node refused the request.
    Failed,
    /// The pool no longer exists.
    Gone,
}

#[derive(Clone, Copy, Debug, Default)]
struct PlanPace {
    /// Time for the next attempt; `None` until something changes.
    due_ms: Option<u64>,
    /// Earliest time for the next attempt after a failure or a full plan.
    pause_until_ms: u64,
    failures: u32,
}

impl PlanPace {
    fn want(&mut self, at_ms: u64) {
        let at_ms = at_ms.max(self.pause_until_ms);
        self.due_ms = Some(self.due_ms.map_or(at_ms, |due| due.min(at_ms)));
    }

    fn fail(&mut self, now_ms: u64) {
        let pause = PAUSE_MS.saturating_mul(1 << self.failures.min(16)).min(PAUSE_MS_MAX);
        self.failures += 1;
        self.pause_until_ms = now_ms + pause;
        self.due_ms = Some(self.pause_until_ms);
    }

    fn succeed(&mut self) {
        (self.failures, self.pause_until_ms) = (0, 0);
    }
}

/// Schedule of the leader's planner.
#[derive(Debug, Default)]
pub struct PlannerSchedule {
    pools: BTreeMap<Bytes, PlanPace>,
    list: PlanPace,
}

impl PlannerSchedule {
    /// Schedules a new list of all pools, because changes may have been missed.
    pub fn schedule_list(&mut self, now_ms: u64) {
        self.list.want(now_ms);
    }

    /// Replaces the pools by the listed ones, and schedules each of them.
    pub fn listed(&mut self, pools: impl IntoIterator<Item = Bytes>, now_ms: u64) {
        self.list = PlanPace::default();
        let listed: BTreeSet<Bytes> = pools.into_iter().collect();
        self.pools.retain(|pool, _| listed.contains(pool));
        for pool in listed {
            self.pools.entry(pool).or_default().want(now_ms);
        }
    }

    /// Records that the pools could not be listed.
    pub fn list_failed(&mut self, now_ms: u64) {
        self.list.fail(now_ms);
    }

    /// Schedules a pool that has changed. `tuned`: only loads, weights or pins changed.
    pub fn changed(&mut self, pool: Bytes, tuned: bool, now_ms: u64) {
        let after_ms = if tuned { TUNED_MS } else { GATHER_MS };
        self.pools.entry(pool).or_default().want(now_ms + after_ms);
    }

    /// Returns the next task that is due, and removes it from the schedule.
    pub fn take(&mut self, now_ms: u64) -> Option<PlannerTask> {
        let is_due = |pace: &PlanPace| pace.due_ms.is_some_and(|due| due <= now_ms);
        if is_due(&self.list) {
            self.list.due_ms = None;
            return Some(PlannerTask::List);
        }
        let due = self.pools.iter_mut().filter(|(_, pace)| is_due(pace));
        // The longest overdue pool comes first, so that a pool with constant changes does not delay the others.
        let (pool, pace) = due.min_by_key(|(_, pace)| pace.due_ms)?;
        pace.due_ms = None;
        Some(PlannerTask::Plan(pool.clone()))
    }

    /// Time of the next task, if nothing changes until then.
    pub fn next_ms(&self) -> Option<u64> {
        self.pools.values().chain([&self.list]).filter_map(|pace| pace.due_ms).min()
    }

    /// Records the result of planning a pool that [`take`](Self::take) returned.
    pub fn planned(&mut self, pool: &Bytes, progress: PlanProgress, now_ms: u64) {
        let Some(pace) = self.pools.get_mut(pool) else { return };
        match progress {
            PlanProgress::Done => {
                pace.succeed();
                pace.want(now_ms + GATHER_MS);
            }
            // Without a pause, such plans would keep all members busy, and each step of a keep-alive would wait for one.
            PlanProgress::Full { took_ms } => {
                pace.succeed();
                pace.pause_until_ms = now_ms + took_ms.min(FULL_PAUSE_MS_MAX);
                pace.want(now_ms + GATHER_MS);
            }
            PlanProgress::Nothing { again_ms } => {
                pace.succeed();
                if let Some(again_ms) = again_ms {
                    pace.want(now_ms + again_ms);
                }
            }
            // An event for the change that made the plan stale has arrived, or will arrive soon.
            PlanProgress::Stale => pace.want(now_ms + GATHER_MS),
            PlanProgress::Failed => pace.fail(now_ms),
            PlanProgress::Gone => {
                // If the pool was created again meanwhile, it is already scheduled.
                if pace.due_ms.is_none() {
                    self.pools.remove(pool);
                }
            }
        }
    }
}

/// Returns after how many milliseconds to plan a pool again even without an event: when it may make moves
/// again, and after its next deadline.
pub fn again_ms(state: &PoolState, plan: &PlacementPlan) -> Option<u64> {
    let refill = plan.waiting && state.moves_left == 0 && state.policy.moves_per_minute > 0;
    let members = state.members.iter().map(|member| member.away_until_ms);
    let shards = state.shards.iter().map(|shard| match &shard.primary {
        ShardPrimary::Moving { deadline_ms, .. } => *deadline_ms,
        ShardPrimary::Withheld { until_ms, .. } => *until_ms,
        ShardPrimary::Unassigned { .. } | ShardPrimary::Owned(_) => 0,
    });
    let deadlines = members.chain(shards).chain([state.paused_until_ms]);
    let left = deadlines.filter_map(|at| at.checked_sub(state.stamp_ms)).filter(|left| *left > 0);
    left.map(|left| left.saturating_add(GRACE_MS)).chain(refill.then_some(REFILL_MS)).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::pool::{PoolMemberInfo, PoolMemberState, PoolPolicy, ShardSet};
    use oarlock_types::{Revision, SessionId};

    fn plan(pool: &str) -> Option<PlannerTask> {
        Some(PlannerTask::Plan(name(pool)))
    }

    fn name(pool: &str) -> Bytes {
        Bytes::copy_from_slice(pool.as_bytes())
    }

    #[test]
    fn pools_are_listed_and_planned_once() {
        let mut agenda = PlannerSchedule::default();
        assert_eq!((agenda.take(0), agenda.next_ms()), (None, None), "without pools there is nothing to do");
        agenda.schedule_list(1);
        assert_eq!((agenda.take(1), agenda.take(1)), (Some(PlannerTask::List), None));
        agenda.listed([name("b"), name("a")], 2);
        assert_eq!((agenda.take(2), agenda.take(2), agenda.take(2)), (plan("a"), plan("b"), None));
        agenda.planned(&name("a"), PlanProgress::Nothing { again_ms: None }, 3);
        assert_eq!(agenda.next_ms(), None, "it waits for news");
    }

    #[test]
    fn changes_are_gathered_and_what_is_only_tuned_may_wait() {
        let mut agenda = PlannerSchedule::default();
        agenda.changed(name("a"), true, 100);
        assert_eq!(agenda.next_ms(), Some(100 + TUNED_MS));
        agenda.changed(name("a"), false, 200);
        agenda.changed(name("a"), false, 203);
        agenda.changed(name("a"), true, 204);
        assert_eq!(agenda.next_ms(), Some(200 + GATHER_MS), "the first decides");
        assert_eq!(agenda.take(200), None);
        assert_eq!((agenda.take(205), agenda.take(10_000)), (plan("a"), None));
    }

    #[test]
    fn planning_goes_on_until_there_is_nothing_to_do() {
        let mut agenda = PlannerSchedule::default();
        agenda.changed(name("a"), false, 0);
        for (progress, again_ms) in [
            (PlanProgress::Done, Some(1_000 + GATHER_MS)),
            (PlanProgress::Stale, Some(1_000 + GATHER_MS)),
            (PlanProgress::Nothing { again_ms: Some(70) }, Some(1_070)),
            (PlanProgress::Nothing { again_ms: None }, None),
        ] {
            agenda.changed(name("a"), false, 0);
            assert_eq!(agenda.take(1_000), plan("a"));
            agenda.planned(&name("a"), progress, 1_000);
            assert_eq!(agenda.next_ms(), again_ms, "{progress:?}");
        }
    }

    #[test]
    fn a_full_plan_is_followed_by_a_pause_for_its_pool_alone() {
        for (took_ms, pause_ms) in [(40, 40), (9_000, FULL_PAUSE_MS_MAX)] {
            let mut agenda = PlannerSchedule::default();
            agenda.listed([name("large")], 0);
            assert_eq!(agenda.take(0), plan("large"));
            agenda.planned(&name("large"), PlanProgress::Full { took_ms }, 10_000);

            agenda.changed(name("large"), false, 10_000);
            agenda.changed(name("other"), false, 10_000);
            assert_eq!(agenda.take(10_000 + GATHER_MS), plan("other"));
            assert_eq!(agenda.next_ms(), Some(10_000 + pause_ms), "its own events do not end the pause");
        }
    }

    #[test]
    fn failures_make_it_slower_until_it_works() {
        let mut agenda = PlannerSchedule::default();
        agenda.changed(name("a"), false, 0);
        let mut now_ms = 1_000;
        for pause_ms in [50, 100, 200, 400] {
            assert_eq!(agenda.take(now_ms), plan("a"));
            agenda.planned(&name("a"), PlanProgress::Failed, now_ms);
            agenda.changed(name("a"), false, now_ms);
            assert_eq!(agenda.next_ms(), Some(now_ms + pause_ms), "changes do not make it faster");
            now_ms += pause_ms;
        }
        for _ in 0..100 {
            assert_eq!(agenda.take(now_ms), plan("a"));
            agenda.planned(&name("a"), PlanProgress::Failed, now_ms);
            now_ms += PAUSE_MS_MAX;
        }
        assert_eq!(agenda.take(now_ms), plan("a"));
        agenda.planned(&name("a"), PlanProgress::Done, now_ms);
        assert_eq!(agenda.next_ms(), Some(now_ms + GATHER_MS));
    }

    #[test]
    fn a_pool_that_is_gone_is_forgotten_unless_it_was_made_again() {
        let mut agenda = PlannerSchedule::default();
        agenda.changed(name("a"), false, 0);
        assert_eq!(agenda.take(5), plan("a"));
        agenda.changed(name("a"), false, 6);
        agenda.planned(&name("a"), PlanProgress::Gone, 7);
        assert_eq!(agenda.take(11), plan("a"));
        agenda.planned(&name("a"), PlanProgress::Gone, 12);
        assert!(agenda.pools.is_empty());
        agenda.changed(name("b"), false, 20);
        agenda.listed([name("c")], 21);
        assert_eq!((agenda.take(30), agenda.take(30)), (plan("c"), None));
    }

    #[test]
    fn a_busy_pool_delays_no_other() {
        let mut agenda = PlannerSchedule::default();
        agenda.changed(name("b"), false, 0);
        agenda.changed(name("a"), false, 1);
        assert_eq!(agenda.take(100), plan("b"));
        agenda.planned(&name("b"), PlanProgress::Done, 50);
        assert_eq!(agenda.take(100), plan("a"));
    }

    #[test]
    fn deadlines_and_the_budget_wake_it() {
        let mut state = PoolState {
            pool: name("a"),
            shards_of: ShardSet::Named,
            policy: PoolPolicy::default(),
            created: Revision(1),
            changed: Revision(1),
            stamp_ms: 1_000,
            paused_until_ms: 0,
            pause_reason: String::new(),
            moves_left: 0,
            members: Vec::new(),
            shards: Vec::new(),
        };
        let mut plan = PlacementPlan::default();
        assert_eq!(again_ms(&state, &plan), None);
        plan.waiting = true;
        assert_eq!(again_ms(&state, &plan), Some(REFILL_MS));
        state.moves_left = 1; // moves are in progress, and events announce their ends
        assert_eq!(again_ms(&state, &plan), None);
        state.paused_until_ms = 9_000;
        assert_eq!(again_ms(&state, &plan), Some(8_000 + GRACE_MS));
        state.members.push(PoolMemberInfo {
            instance: name("m"),
            session: SessionId(0),
            zone: String::new(),
            capacity: 1,
            address: String::new(),
            metadata: Bytes::new(),
            state: PoolMemberState::Active,
            joined: Revision(1),
            away_until_ms: 3_000,
        });
        assert_eq!(again_ms(&state, &plan), Some(2_000 + GRACE_MS));
        state.stamp_ms = 10_000;
        assert_eq!(again_ms(&state, &plan), None, "what is past was heard of");
    }
}
