//! Task behind a member of a pool. It joins the pool, converts the pool's events into assignments for the program, and
//! executes the program's commands.
//!
//! The task handles one event at a time. Requests to the cluster run concurrently and come back as
//! [`CompletedRequest`]. When the watch is cut off, by compaction or because the program was slow, the task
//! reads the pool again and delivers the difference. When the session is lost, the member loses all its
//! shards, and the task joins again under a new session.

mod commands;
mod departure;
mod fallback;
mod membership;

use super::assignment::{Assignment, ShardAssignments, ShardLoss};
use super::member::{MemberChannels, MemberCommand, RemainingShards};
use super::owned::Owned;
use crate::error::{Error, Result};
use crate::session::{Session, SessionValidity, SessionWatch, WatchMessage};
use crate::shutdown::WorkPermit;
use bytes::Bytes;
use departure::MemberDeparture;
use futures::future::{AbortHandle, BoxFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use oarlock_proto::v1;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Interval, MissedTickBehavior};

/// State of a member's task.
pub(super) struct MemberTask {
    session: Session,
    /// True if the task has opened the session itself, and has to close it.
    is_own: bool,
    validity: watch::Receiver<SessionValidity>,
    /// True if the session's validity has ended. Then the member owns nothing until the session is confirmed again or
    /// replaced.
    is_suspended: bool,
    /// True if the session is lost, and another one is being opened.
    is_opening: bool,
    /// Number of joins and reads, by which outdated responses are recognised.
    generation: u64,
    join: v1::JoinPoolRequest,
    /// Handle that keeps the latest join from being sent, if it has not been sent yet.
    joining: Option<AbortHandle>,
    shards: ShardAssignments,
    owned: Owned,
    watch: Option<SessionWatch>,
    channels: MemberChannels,
    /// Assignments that the program has not received yet, in order.
    pending: VecDeque<Result<Assignment>>,
    work: FuturesUnordered<BoxFuture<'static, CompletedRequest>>,
    started: Option<oneshot::Sender<Result<()>>>,
    leaving: Option<MemberDeparture>,
    report: Interval,
    /// True once the member has begun to depart because of the client's shutdown.
    is_shutting_down: bool,
}

/// Completed request to the cluster, with its result. The number is the request's generation, or the id of its session,
/// by which outdated results are recognised.
enum CompletedRequest {
    Joined(u64, Result<v1::PoolResponse>),
    Read(u64, Result<(v1::PoolInfo, u64)>),
    Watching(u64, Result<SessionWatch>),
    Opened(Result<Session>),
    Released(u64, Bytes, oneshot::Sender<Result<()>>, Result<v1::PoolResponse>),
    /// The drain has begun. The result says whether it is worth waiting for successors.
    Draining(Result<bool>),
    Left(Result<v1::PoolResponse>),
    /// The result was already delivered, or does not matter.
    Nothing,
}

/// Event that the task handles.
enum TaskEvent {
    Validity(bool),
    Unconfirmed,
    Message(Option<WatchMessage>),
    Completed(CompletedRequest),
    Command(Option<MemberCommand>),
    Delivered,
    Dropped,
    Report,
    Shutdown { successor_wait: Duration },
    NoSuccessor,
}

/// End of the task, with the error that has caused it, if any.
struct MemberEnd(Option<Error>);

type EventResult = std::result::Result<(), MemberEnd>;

impl MemberTask {
    /// Creates the task. Also returns a receiver for the result of the first join.
    pub(super) fn new(
        session: Session,
        join: v1::JoinPoolRequest,
        owned: Owned,
        channels: MemberChannels,
        report_every: Duration,
    ) -> (Self, oneshot::Receiver<Result<()>>) {
        let (started, start) = oneshot::channel();
        let mut report = tokio::time::interval(report_every);
        report.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut shards = ShardAssignments::new(join.pool.clone(), join.instance.clone());
        shards.use_session(session.id());
        let driver = Self {
            validity: session.validity(),
            session,
            is_own: false,
            is_suspended: false,
            is_opening: false,
            generation: 0,
            join,
            joining: None,
            shards,
            owned,
            watch: None,
            channels,
            pending: VecDeque::new(),
            work: FuturesUnordered::new(),
            started: Some(started),
            leaving: None,
            report,
            is_shutting_down: false,
        };
        (driver, start)
    }

    /// Lets the task close its session at its end.
    pub(super) fn own_session(&mut self) {
        self.is_own = true;
    }

    /// Spawns the task.
    pub(super) fn start(self, permit: WorkPermit) {
        tokio::spawn(self.run(permit));
    }

    /// Runs until the member has left.
    async fn run(mut self, permit: WorkPermit) {
        self.session.client().inner.health.note_start(&self.description());
        self.ask_join(Duration::ZERO);
        let MemberEnd(error) = loop {
            let event = self.event().await;
            if let Err(end) = self.handle(event) {
                break end;
            }
        };
        self.finish(error).await;

        // A shutdown need not wait until the program has read the last assignments.
        drop(permit);
        while !self.pending.is_empty() && deliver(&self.channels.assignments, &mut self.pending).await {}
    }

    async fn event(&mut self) -> TaskEvent {
        let has_left = self.shards.has_left();
        let Self { session, validity, channels, pending, work, watch, .. } = self;
        let until = session.valid_until();
        let has_news = !pending.is_empty();
        let takes_commands = self.leaving.is_none() || !channels.commands.is_closed();
        let deadline =
            if has_left { None } else { self.leaving.as_ref().and_then(|leaving| leaving.deadline) };
        let may_depart = !self.is_shutting_down && !self.is_opening && !has_left && self.started.is_none();
        tokio::select! {
            biased;
            changed = validity.changed(), if !self.is_opening => TaskEvent::Validity(changed.is_ok()),
            () = tokio::time::sleep_until(until), if !self.is_suspended => TaskEvent::Unconfirmed,
            is_delivered = deliver(&channels.assignments, pending), if has_news => {
                if is_delivered { TaskEvent::Delivered } else { TaskEvent::Dropped }
            }
            () = channels.assignments.closed(), if self.leaving.is_none() => TaskEvent::Dropped,
            Some(done) = work.next(), if !work.is_empty() => TaskEvent::Completed(done),
            command = channels.commands.recv(), if takes_commands => TaskEvent::Command(command),
            message = next(watch), if watch.is_some() && !has_news => TaskEvent::Message(message),
            () = tokio::time::sleep_until(deadline.unwrap_or(until)), if deadline.is_some() => TaskEvent::NoSuccessor,
            successor_wait = session.client().inner.lifecycle.stopping(), if may_depart => {
                TaskEvent::Shutdown { successor_wait }
            }
            _ = self.report.tick() => TaskEvent::Report,
        }
    }

    fn handle(&mut self, event: TaskEvent) -> EventResult {
        match event {
            TaskEvent::Validity(is_open) => self.validity_changed(is_open)?,
            TaskEvent::Unconfirmed => self.suspend(),
            TaskEvent::Message(message) => self.handle_message(message)?,
            TaskEvent::Completed(done) => self.handle_completed(done)?,
            TaskEvent::Command(Some(command)) => self.execute(command),
            TaskEvent::Command(None) | TaskEvent::Dropped => self.leave_without_consumer(),
            TaskEvent::Delivered => {}
            TaskEvent::Report => self.ask_report(),
            TaskEvent::Shutdown { successor_wait } => {
                self.is_shutting_down = true;
                self.begin_departure(successor_wait, RemainingShards::Drained);
            }
            TaskEvent::NoSuccessor => self.stop_waiting_for_successors(),
        }
        self.drain_remaining_shards();
        self.owned.set(self.shards.owned());
        if self.leaving.as_ref().is_some_and(|leaving| leaving.is_known) && self.shards.is_idle() {
            self.ask_leave();
        }
        Ok(())
    }

    /// Ends the membership, and answers the callers that wait for that.
    async fn finish(&mut self, error: Option<Error>) {
        self.lose_all(ShardLoss::Closed);
        self.owned.set(self.shards.owned());
        if let Some(error) = error.clone() {
            if let Some(started) = self.started.take() {
                let _ = started.send(Err(error));
            } else {
                self.session.client().inner.health.note_end(self.description(), error.clone());
                self.pending.push_back(Err(error));
            }
        }
        if self.is_own {
            // If this fails, the session expires.
            let _ = self.session.clone().close().await;
        }
        if let Some(leaving) = self.leaving.take() {
            let left_over: Vec<Bytes> = leaving.left_over.into_iter().collect();
            for done in leaving.drained {
                let _ = done.send(error.clone().map_or_else(|| Ok(left_over.clone()), Err));
            }
            for done in leaving.left {
                let _ = done.send(error.clone().map_or(Ok(()), Err));
            }
        }
    }

    fn description(&self) -> String {
        let text = String::from_utf8_lossy;
        format!("membership {:?} of pool {:?}", text(&self.join.instance), text(&self.join.pool))
    }

    fn deliver_later(&mut self, assignments: Vec<Assignment>) {
        self.pending.extend(assignments.into_iter().map(Ok));
    }

    fn lose_all(&mut self, cause: ShardLoss) {
        let lost = self.shards.lose_all(cause);
        self.deliver_later(lost);
    }
}

/// Delivers the next assignment. Returns `false` if the program has dropped the member. Cancel safe: a dropped call
/// loses no assignment.
async fn deliver(
    assignments: &tokio::sync::mpsc::Sender<Result<Assignment>>,
    pending: &mut VecDeque<Result<Assignment>>,
) -> bool {
    let Ok(room) = assignments.reserve().await else { return false };
    if let Some(next) = pending.pop_front() {
        room.send(next);
    }
    true
}

async fn next(watch: &mut Option<SessionWatch>) -> Option<WatchMessage> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}
