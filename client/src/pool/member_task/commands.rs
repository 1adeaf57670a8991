//! Execution of the program's commands to its member.

use super::{CompletedRequest, MemberDeparture, MemberTask};
use crate::error::{Error, Result};
use crate::milliseconds::TIME_LIMIT_MAX;
use crate::pool::member::MemberCommand;
use crate::session::Session;
use bytes::Bytes;
use futures::future::FutureExt;
use oarlock_proto::v1::{self, pool_op::Op};
use std::sync::PoisonError;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

impl MemberTask {
    pub(super) fn execute(&mut self, command: MemberCommand) {
        match command {
            MemberCommand::Ready { shard, done } => self.ask_ready(shard, done),
            MemberCommand::Release { shard, done } => self.ask_release(shard, done),
            MemberCommand::Drain { timeout, done } => self.ask_drain(timeout, done),
            MemberCommand::Leave { done } => {
                self.leaving.get_or_insert_with(|| MemberDeparture::at(Instant::now())).left.push(done);
                self.ask_leave();
            }
        }
    }

    pub(super) fn ask_ready(&mut self, shard: Bytes, done: oneshot::Sender<Result<()>>) {
        let (pool, instance, session) = self.identity();
        let op = Op::Ready(v1::ShardsReadyRequest {
            pool,
            instance,
            session: session.id(),
            shards: vec![shard],
            options: None,
        });
        let ask = async move {
            let _ = done.send(session.send_pool_op(op).await.map(drop));
            CompletedRequest::Nothing
        };
        self.work.push(ask.boxed());
    }

    pub(super) fn ask_release(&mut self, shard: Bytes, done: oneshot::Sender<Result<()>>) {
        let Some(epoch) = self.shards.release(&shard) else {
            let what = format!("shard {:?}", String::from_utf8_lossy(&shard));
            let _ = done.send(Err(Error::NotHeld { what, cause: "this member does not own it".into() }));
            return;
        };
        let (pool, instance, session) = self.identity();
        let shards = vec![v1::OwnedShard { shard: shard.clone(), epoch }];
        let op = Op::Release(v1::ReleaseShardsRequest {
            pool,
            instance,
            session: session.id(),
            shards,
            options: None,
        });
        let ask = async move {
            CompletedRequest::Released(session.id(), shard, done, session.send_pool_op(op).await)
        };
        self.work.push(ask.boxed());
    }

    pub(super) fn ask_drain(&mut self, timeout: Duration, done: oneshot::Sender<Result<Vec<Bytes>>>) {
        let (pool, instance, session) = self.identity();
        let mut leaving = MemberDeparture::at(Instant::now() + timeout.min(TIME_LIMIT_MAX));
        leaving.drained = Some(done);
        self.leaving = Some(leaving);
        let state = v1::PoolMemberState::Draining.into();
        let (name, me) = (pool.clone(), instance.clone());
        let op = Op::SetMemberState(v1::SetPoolMemberStateRequest { pool, instance, state, options: None });
        let ask = async move {
            if let Err(error) = session.send_pool_op(op).await {
                return CompletedRequest::Draining(Err(error));
            }
            // If the pool cannot be read, the member waits for successors until its time limit.
            let pool = session.query_pool(name).await;
            CompletedRequest::Draining(Ok(
                pool.is_err() || pool.is_ok_and(|(pool, _)| has_successor(&pool, &me))
            ))
        };
        self.work.push(ask.boxed());
    }

    pub(super) fn ask_leave(&mut self) {
        let Some(leaving) = self.leaving.as_mut().filter(|_| !self.shards.has_left()) else { return };
        leaving.left_over = self.shards.owned().into_keys().collect();
        let lost = self.shards.leave();
        self.deliver_later(lost);

        // A join behind the leave would make a member for which nobody works.
        if let Some(joining) = self.joining.take() {
            joining.abort();
        }

        let (pool, instance, session) = self.identity();
        let op = Op::Leave(v1::LeavePoolRequest { pool, instance, session: session.id(), options: None });
        let deadline = session.deadline();
        let ask = async move {
            // The leave goes on after the deadline, because the session may outlast an outage.
            let leave = tokio::spawn(async move { session.send_pool_op(op).await });
            let left = tokio::time::timeout(deadline, leave).await.ok().and_then(std::result::Result::ok);
            let late =
                || Err(Error::Unknown { message: format!("no answer to the leave within {deadline:?}") });
            CompletedRequest::Left(left.unwrap_or_else(late))
        };
        self.work.push(ask.boxed());
    }

    /// Leaves the pool, because the program has dropped the member.
    pub(super) fn leave_without_consumer(&mut self) {
        self.pending.clear();
        self.leaving.get_or_insert_with(|| MemberDeparture::at(Instant::now()));
        self.ask_leave();
    }

    pub(super) fn ask_report(&mut self) {
        let owned = self.shards.owned();
        let loads = {
            // No code panics while holding the lock, so a poisoned lock still protects complete data.
            let mut loads = self.channels.loads.lock().unwrap_or_else(PoisonError::into_inner);
            loads.report(|shard| owned.contains_key(shard))
        };
        if loads.is_empty() || self.is_suspended {
            return;
        }
        let (pool, instance, session) = self.identity();
        let loads = loads.into_iter().map(|(shard, number)| v1::ShardNumber { shard, number }).collect();
        let op =
            Op::Report(v1::ReportLoadRequest { pool, instance, session: session.id(), loads, options: None });
        let ask = async move {
            // The report fails if a shard was lost in the meantime. The next report leaves that shard out.
            let _ = session.send_pool_op(op).await;
            CompletedRequest::Nothing
        };
        self.work.push(ask.boxed());
    }

    pub(super) fn identity(&self) -> (Bytes, Bytes, Session) {
        (self.join.pool.clone(), self.join.instance.clone(), self.session.clone())
    }
}

/// Returns whether another member could take over the shards of this instance.
fn has_successor(pool: &v1::PoolInfo, me: &Bytes) -> bool {
    let can = |member: &v1::PoolMember| {
        member.instance != me && member.session != 0 && member.state() == v1::PoolMemberState::Active
    };
    pool.members.iter().any(can)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_active_member_with_a_session_succeeds() {
        let member = |instance: &'static str, session, state: v1::PoolMemberState| v1::PoolMember {
            instance: instance.into(),
            session,
            state: state.into(),
            ..Default::default()
        };
        use v1::PoolMemberState::{Active, Cordoned, Draining};
        let away = vec![
            member("me", 1, Active),
            member("away", 0, Active),
            member("b", 2, Cordoned),
            member("c", 3, Draining),
        ];
        let mut pool = v1::PoolInfo { members: away, ..Default::default() };
        assert!(!has_successor(&pool, &"me".into()));
        pool.members.push(member("d", 4, Active));
        assert!(has_successor(&pool, &"me".into()));
    }
}
