//! Membership in a pool: joining, reading, watching, and joining again after the session was lost.

use super::{CompletedRequest, EventResult, MemberEnd, MemberTask};
use crate::error::{Error, Result};
use crate::pool::assignment::ShardLoss;
use crate::session::{Session, SessionState, WatchMessage};
use futures::future::FutureExt;
use oarlock_proto::v1::{self, pool_event::Event, pool_op::Op, pool_refusal::Reason};
use std::time::Duration;

/// Pause before a request is repeated that was refused temporarily.
const PAUSE: Duration = Duration::from_millis(50);
/// Pause before an instance tries again to join under a name that is still in use.
const NAME_PAUSE: Duration = Duration::from_millis(250);

impl MemberTask {
    pub(super) fn validity_changed(&mut self, is_open: bool) -> EventResult {
        let validity = self.validity.borrow_and_update().clone();
        let is_closed = validity.is_closed || !is_open || self.session.is_over();
        match validity.state {
            SessionState::Lost { .. } => self.reopen(),
            SessionState::Healthy | SessionState::Jeopardy if is_closed => {
                // Closing the session is a valid way to end the member.
                return Err(MemberEnd(None));
            }
            SessionState::Healthy if self.is_suspended => {
                self.is_suspended = false;
                self.ask_read(Duration::ZERO);
            }
            SessionState::Healthy | SessionState::Jeopardy => {}
        }
        Ok(())
    }

    /// Marks all shards as lost, because the session's validity has ended. The session may still be alive,
    /// but nothing may rely on it.
    pub(super) fn suspend(&mut self) {
        self.is_suspended = true;
        self.lose_all(ShardLoss::Unconfirmed);
    }

    /// Marks all shards as lost, because the session is lost, and opens another session.
    pub(super) fn reopen(&mut self) {
        self.lose_all(ShardLoss::Expired);
        self.watch = None;
        self.generation += 1;
        self.is_suspended = true;
        self.is_opening = true;
        if self.leaving.is_some() {
            // There is nothing left to hand over or to leave.
            self.work
                .push(std::future::ready(CompletedRequest::Left(Ok(v1::PoolResponse::default()))).boxed());
            return;
        }
        let (client, timeout) = (self.session.client().clone(), self.session.timeout());
        let open = async move {
            CompletedRequest::Opened(client.session().timeout(timeout).open_when_available().await)
        };
        self.work.push(open.boxed());
    }

    pub(super) fn opened(&mut self, opened: Result<Session>) -> EventResult {
        self.session = opened.map_err(|error| MemberEnd(Some(error).filter(|error| !error.is_shutdown())))?;
        self.is_own = true;
        (self.is_suspended, self.is_opening) = (false, false);
        self.validity = self.session.validity();
        self.owned.use_session(self.session.validity());
        self.shards.use_session(self.session.id());
        self.ask_join(Duration::ZERO);
        Ok(())
    }

    pub(super) fn ask_join(&mut self, pause: Duration) {
        if self.shards.has_left() {
            return;
        }
        let generation = self.next_generation();
        self.join.session = self.session.id();
        let (session, join) = (self.session.clone(), self.join.clone());
        let ask = async move {
            tokio::time::sleep(pause).await;
            CompletedRequest::Joined(generation, session.send_pool_op(Op::Join(join)).await)
        };
        let (ask, joining) = futures::future::abortable(ask);
        self.joining = Some(joining);
        self.work.push(ask.map(|done| done.unwrap_or(CompletedRequest::Nothing)).boxed());
    }

    pub(super) fn ask_read(&mut self, pause: Duration) {
        let generation = self.next_generation();
        let (session, pool) = (self.session.clone(), self.join.pool.clone());
        let ask = async move {
            tokio::time::sleep(pause).await;
            CompletedRequest::Read(generation, session.query_pool(pool).await)
        };
        self.work.push(ask.boxed());
    }

    pub(super) fn ask_watch(&mut self, from: u64) {
        let (pool, instance, session) = self.identity();
        let generation = self.generation;
        let ask = async move {
            CompletedRequest::Watching(generation, session.watch_member(pool, instance, from).await)
        };
        self.work.push(ask.boxed());
    }

    /// Drops the current watch, and makes responses to earlier requests count as outdated.
    pub(super) fn next_generation(&mut self) -> u64 {
        self.watch = None;
        self.generation += 1;
        self.generation
    }

    pub(super) fn handle_completed(&mut self, done: CompletedRequest) -> EventResult {
        let current = self.generation;
        match done {
            CompletedRequest::Joined(generation, answer) if generation == current => self.joined(answer)?,
            CompletedRequest::Read(generation, answer) if generation == current => self.read(answer)?,
            CompletedRequest::Watching(generation, Ok(watch)) if generation == current => {
                self.watch = Some(watch)
            }
            CompletedRequest::Joined(..)
            | CompletedRequest::Read(..)
            | CompletedRequest::Watching(..)
            | CompletedRequest::Nothing => {}
            CompletedRequest::Opened(opened) => self.opened(opened)?,
            CompletedRequest::Released(session, shard, done, answer) => {
                if session == self.session.id() {
                    self.shards.released(&shard);
                }
                let _ = done.send(answer.map(drop));
            }
            // A response to a long poll may arrive after the member has asked to leave.
            CompletedRequest::Draining(_) if self.shards.has_left() => {}
            CompletedRequest::Draining(Ok(has_successor)) => self.drain_confirmed(has_successor),
            // A lost session also means that all shards are lost, which ends the member as well.
            CompletedRequest::Draining(Err(Error::SessionLost { .. })) => {}
            // The instance is no member any more, or not yet again, so it has nothing to hand over.
            CompletedRequest::Draining(Err(error)) if is_no_member(&error) => self.ask_leave(),
            CompletedRequest::Draining(Err(error)) => return Err(MemberEnd(Some(error))),
            CompletedRequest::Left(Ok(_) | Err(Error::SessionLost { .. })) => return Err(MemberEnd(None)),
            CompletedRequest::Left(Err(error)) if error.is_pool_refused(Reason::NotMember) => {
                return Err(MemberEnd(None));
            }
            CompletedRequest::Left(Err(error)) => return Err(MemberEnd(Some(error))),
        }
        Ok(())
    }

    pub(super) fn joined(&mut self, answer: Result<v1::PoolResponse>) -> EventResult {
        match answer {
            Ok(_) => {
                self.report_start();
                self.ask_read(Duration::ZERO);
                Ok(())
            }
            // The session of the program's previous run has not ended yet.
            Err(error) if error.is_pool_refused(Reason::InstanceInUse) => {
                self.ask_join(NAME_PAUSE);
                Ok(())
            }
            // The session's validity reports this, too.
            Err(Error::SessionLost { .. }) if self.started.is_none() => Ok(()),
            Err(error) if error.is_passing() => {
                self.ask_join(PAUSE);
                Ok(())
            }
            Err(error) => Err(MemberEnd(Some(error))),
        }
    }

    /// Tells the caller of `start` that the member has joined, unless it knows already.
    fn report_start(&mut self) {
        if let Some(started) = self.started.take() {
            let _ = started.send(Ok(()));
        }
    }

    pub(super) fn read(&mut self, answer: Result<(v1::PoolInfo, u64)>) -> EventResult {
        match answer {
            Ok(_) if self.is_suspended => {}
            Ok((pool, revision)) => {
                let is_me = |member: &v1::PoolMember| {
                    member.instance == self.join.instance && member.session == self.session.id()
                };
                if !pool.members.iter().any(is_me) && self.leaving.is_none() {
                    self.lose_all(ShardLoss::Unobserved);
                    self.ask_join(PAUSE);
                    return Ok(());
                }
                // The response to the join is dropped as outdated if the validity ended and returned before it.
                self.report_start();
                let assignments = self.shards.update(&pool);
                self.deliver_later(assignments);
                self.ask_watch(revision + 1);
            }
            Err(Error::SessionLost { .. }) => {}
            Err(error) if error.is_passing() => self.ask_read(PAUSE),
            Err(error) => return Err(MemberEnd(Some(error))),
        }
        Ok(())
    }

    pub(super) fn handle_message(&mut self, message: Option<WatchMessage>) -> EventResult {
        match message {
            Some(WatchMessage::Pools(events)) => {
                for event in events.into_iter().filter_map(|event| event.event) {
                    self.handle_event(&event)?;
                }
            }
            Some(WatchMessage::Locks(_) | WatchMessage::Interrupted(_)) => {}
            Some(WatchMessage::Ended(error)) if !error.allows_new_watch() => {
                return Err(MemberEnd(Some(error)));
            }
            Some(WatchMessage::Ended(_)) => self.ask_read(PAUSE),
            None => self.ask_read(Duration::ZERO),
        }
        Ok(())
    }

    pub(super) fn handle_event(&mut self, event: &Event) -> EventResult {
        if !self.is_suspended {
            let assignments = self.shards.apply(event);
            self.deliver_later(assignments);
        }
        match event {
            Event::Deleted(_) => {
                self.lose_all(ShardLoss::Deleted);
                Err(MemberEnd(Some(self.gone("the pool was deleted"))))
            }
            Event::Left(instance) if *instance == self.join.instance && self.leaving.is_none() => {
                self.lose_all(ShardLoss::Closed);
                self.ask_join(PAUSE);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn gone(&self, cause: &str) -> Error {
        Error::NotHeld { what: self.description(), cause: cause.into() }
    }
}

fn is_no_member(error: &Error) -> bool {
    error.is_pool_refused(Reason::NotMember) || error.code() == Some(v1::ErrorCode::SessionNotFound)
}
