//! Task of the planner. Plans pools while this member is the leader, and otherwise checks regularly whether it
//! has become the leader.

use super::pools_watch::PoolsWatch;
use super::schedule::{PlanProgress, PlannerSchedule, PlannerTask, again_ms};
use bytes::Bytes;
use oarlock_base::tasks::Tasks;
use oarlock_node::core::request::{Consistency, MemberReply, MemberRequest, RaftRole, Refusal, WriteRequest};
use oarlock_node::shell::handle::Handle;
use oarlock_state::pool::placement::{PlacementPlan, plan};
use oarlock_types::command::QueryReply;
use oarlock_types::limits::POOL_STEPS_MAX;
use oarlock_types::pool::{PoolOp, PoolQuery, PoolRejection, PoolReply, PoolState, PoolSummary};
use oarlock_types::{Caller, Command, Query, Rejection};
use slog::{Logger, debug, o, warn};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Interval at which a member checks whether it is the leader. No pools are planned for up to this long after
/// an election.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Number of pools in one page of the list.
const LIST_PAGE: u64 = 1_000;

/// Plans all pools while this member is the leader, until the node stops.
pub async fn run(handle: Handle, tasks: Tasks, logger: Logger) {
    let logger = logger.new(o!("part" => "pools"));
    let planner = Planner { handle, tasks, logger, begun: Instant::now() };
    loop {
        sleep(LOOK_EVERY).await;
        if planner.leads() {
            planner.lead().await;
        }
    }
}

struct Planner {
    handle: Handle,
    tasks: Tasks,
    logger: Logger,
    begun: Instant,
}

impl Planner {
    fn leads(&self) -> bool {
        self.handle.status_now().role == RaftRole::Leader && !self.handle.is_stopping()
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    /// Plans pools until this member is no longer the leader, or the watch ends.
    async fn lead(&self) {
        let Ok(mut news) = PoolsWatch::open(&self.handle) else { return };
        let mut agenda = PlannerSchedule::default();
        while self.leads() {
            let heard = news.take();
            let now_ms = self.now_ms();
            if heard.ended {
                return;
            }
            if heard.started {
                agenda.schedule_list(now_ms);
            }
            for (pool, tuned) in heard.changed {
                agenda.changed(pool, tuned, now_ms);
            }
            match agenda.take(now_ms) {
                Some(PlannerTask::List) => self.list(&mut agenda).await,
                Some(PlannerTask::Plan(pool)) => {
                    let progress = self.plan(&pool).await;
                    agenda.planned(&pool, progress, self.now_ms());
                }
                None => {
                    let idle = agenda.next_ms().map_or(LOOK_EVERY, |next_ms| {
                        Duration::from_millis(next_ms.saturating_sub(now_ms)).min(LOOK_EVERY)
                    });
                    // It does not matter whether an event or the timeout ended the wait: the loop checks
                    // everything.
                    let _ = timeout(idle, news.wait()).await;
                }
            }
        }
    }

    async fn read(&self, query: PoolQuery) -> Result<PoolReply, Refusal> {
        // The leader's own state is fresh enough: the state rejects a plan for an older revision.
        let consistency = Consistency::Serializable;
        let read = MemberRequest::Read { query: Query::Pool(query), consistency, timeout_ms: 0 };
        match self.handle.call_as(&Caller::Server, read).await? {
            MemberReply::Answer { answer: QueryReply::Pool(reply), .. } => Ok(reply),
            other => Err(Refusal::Invalid { what: format!("a pool answers something else: {other:?}") }),
        }
    }

    async fn list(&self, agenda: &mut PlannerSchedule) {
        match self.names().await {
            Ok(names) => agenda.listed(names, self.now_ms()),
            Err(refusal) => {
                debug!(self.logger, "cannot list the pools"; "why" => %refusal);
                agenda.list_failed(self.now_ms());
            }
        }
    }

    async fn names(&self) -> Result<Vec<Bytes>, Refusal> {
        let mut names: Vec<Bytes> = Vec::new();
        loop {
            let after = names.last().cloned().unwrap_or_default();
            let list = PoolQuery::List { prefix: Bytes::new(), after, limit: LIST_PAGE };
            let PoolReply::Listed { pools, more } = self.read(list).await? else {
                return Err(Refusal::Invalid { what: "a list of pools was asked for".into() });
            };
            let more = more && !pools.is_empty();
            names.extend(pools.into_iter().map(|PoolSummary { pool, .. }| pool));
            if !more {
                return Ok(names);
            }
        }
    }

    /// Plans a pool once.
    async fn plan(&self, pool: &Bytes) -> PlanProgress {
        let began_ms = self.now_ms();
        let state = match self.read(PoolQuery::State { pool: pool.clone() }).await {
            Ok(PoolReply::State(state)) => state,
            Ok(_) => return PlanProgress::Failed,
            Err(refusal) => return self.refused(pool, &refusal),
        };
        let (state, plan) = self.compute(state).await;
        if plan.steps.is_empty() {
            return PlanProgress::Nothing { again_ms: again_ms(&state, &plan) };
        }
        let (steps, basis) = (plan.steps.len(), state.changed);
        debug!(self.logger, "planned"; "pool" => ?pool, "steps" => steps, "waiting" => plan.waiting);
        let assign = PoolOp::Assign { pool: pool.clone(), basis, steps: plan.steps };
        let write = MemberRequest::Write(WriteRequest::of(Command::Pool(assign)));
        match self.handle.call_as(&Caller::Server, write).await {
            Ok(_) if steps == POOL_STEPS_MAX => PlanProgress::Full { took_ms: self.now_ms() - began_ms },
            Ok(_) => PlanProgress::Done,
            Err(refusal) => self.refused(pool, &refusal),
        }
    }

    async fn compute(&self, state: Box<PoolState>) -> (Box<PoolState>, PlacementPlan) {
        let job = move || {
            let plan = plan(&state);
            (state, plan)
        };
        self.tasks.blocking(job).await
    }

    fn refused(&self, pool: &Bytes, refusal: &Refusal) -> PlanProgress {
        match refusal {
            Refusal::Rejected(Rejection::Pool(PoolRejection::Stale { .. })) => PlanProgress::Stale,
            Refusal::Rejected(Rejection::Pool(PoolRejection::PoolNotFound { .. })) => PlanProgress::Gone,
            Refusal::Rejected(rejection) => {
                // The budget or a pin may have changed meanwhile. If this warning repeats, placement and the
                // state machine disagree.
                warn!(self.logger, "plan was refused, and is made again"; "pool" => ?pool, "why" => %rejection);
                PlanProgress::Failed
            }
            passing => {
                debug!(self.logger, "cannot plan now"; "pool" => ?pool, "why" => %passing);
                PlanProgress::Failed
            }
        }
    }
}
