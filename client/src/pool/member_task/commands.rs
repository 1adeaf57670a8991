//! Execution of the program's commands to its member.

use super::departure::MemberDeparture;
use super::{CompletedRequest, MemberTask};
use crate::error::{Error, Result};
use crate::pool::member::MemberCommand;
use crate::session::Session;
use bytes::Bytes;
use futures::future::FutureExt;
use oarlock_proto::v1::{self, pool_op::Op};
use std::sync::PoisonError;
use tokio::sync::oneshot;
use tokio::time::Instant;

impl MemberTask {
    pub(super) fn execute(&mut self, command: MemberCommand) {
        match command {
            MemberCommand::Ready { shard, done } => self.ask_ready(shard, done),
            MemberCommand::Release { shard, done } => self.ask_release(shard, done),
            MemberCommand::Drain { timeout, rest, done } => {
                self.begin_departure(timeout, rest).drained.push(done)
            }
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

    pub(super) fn ask_leave(&mut self) {
        let Some(leaving) = self.leaving.as_mut().filter(|_| !self.shards.has_left()) else { return };
        leaving.left_over.extend(self.shards.owned().into_keys());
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
