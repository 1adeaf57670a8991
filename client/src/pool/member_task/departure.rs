//! Departure of a member: it hands its shards over to successors, and then leaves the pool.

use super::{CompletedRequest, MemberTask, fallback};
use crate::client::Client;
use crate::error::Result;
use crate::milliseconds::TIME_LIMIT_MAX;
use crate::pool::member::RemainingShards;
use crate::recipes::common::{retry_temporary_errors, while_alive};
use crate::release_level::RecipeProtocol;
use crate::rpc;
use crate::session::Session;
use bytes::Bytes;
use futures::FutureExt;
use oarlock_proto::v1;
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(super) struct MemberDeparture {
    /// Time until which the member waits for successors; `None` once that has passed.
    pub(super) deadline: Option<Instant>,
    rest: RemainingShards,
    /// True if the cluster knows of the drain, so that it assigns nothing new.
    pub(super) is_known: bool,
    /// Shards for which no successor was found.
    pub(super) left_over: BTreeSet<Bytes>,
    pub(super) drained: Vec<oneshot::Sender<Result<Vec<Bytes>>>>,
    pub(super) left: Vec<oneshot::Sender<Result<()>>>,
}

impl MemberDeparture {
    pub(super) fn at(deadline: Instant) -> Self {
        Self {
            deadline: Some(deadline),
            rest: RemainingShards::Lost,
            is_known: false,
            left_over: BTreeSet::new(),
            drained: Vec::new(),
            left: Vec::new(),
        }
    }

    fn wait_at_most_until(&mut self, end: Instant) {
        self.deadline = self.deadline.map(|deadline| deadline.min(end));
    }
}

impl MemberTask {
    /// Begins to hand the shards over. If that has begun before, the earlier time limit and the later `rest` count.
    pub(super) fn begin_departure(
        &mut self,
        timeout: Duration,
        rest: RemainingShards,
    ) -> &mut MemberDeparture {
        if self.leaving.is_none() {
            let (pool, instance, session) = self.identity();
            let ask = async move { while_alive(&session, begin_drain(&session, pool, instance)).await };
            self.work.push(ask.map(CompletedRequest::Draining).boxed());

            // The moves arrive on the session's stream, which leaves a silent member soon only if a response is due.
            let (pool, _, session) = self.identity();
            let probe = async move { session.query_pool(pool).await };
            self.work.push(probe.map(|_| CompletedRequest::Nothing).boxed());
        }

        // A member whose session is lost has nothing to hand over, and must not join again.
        let (timeout, rest) =
            if self.is_opening { (Duration::ZERO, RemainingShards::Lost) } else { (timeout, rest) };
        let deadline = Instant::now() + timeout.min(TIME_LIMIT_MAX);
        let leaving = self.leaving.get_or_insert_with(|| MemberDeparture::at(deadline));
        leaving.deadline = Some(leaving.deadline.map_or_else(Instant::now, |earlier| earlier.min(deadline)));
        leaving.rest = rest;
        leaving
    }

    /// Handles the cluster's confirmation of the drain.
    pub(super) fn drain_confirmed(&mut self, has_successor: bool) {
        let (pool, instance, session) = self.identity();
        let Some(leaving) = &mut self.leaving else { return };
        leaving.is_known = true;
        if !has_successor {
            return leaving.wait_at_most_until(Instant::now());
        }

        // The successors may depart, too.
        let ask = async move {
            match session.client().recipe_protocol().await {
                Ok(RecipeProtocol::Calls) => {
                    let client = session.client().for_long_polls();
                    let response = depart(&client, &session, pool, instance, rpc::CallConnection::wait_ms);
                    CompletedRequest::Draining(while_alive(&session, response).await)
                }
                Ok(RecipeProtocol::Fallback) | Err(_) => CompletedRequest::Nothing,
            }
        };
        self.work.push(ask.boxed());
    }

    pub(super) fn stop_waiting_for_successors(&mut self) {
        let Some(leaving) = &mut self.leaving else { return };
        leaving.deadline = None;
        if leaving.rest == RemainingShards::Lost {
            self.ask_leave();
        }
    }

    /// Drains the shards without a successor. More can follow, for example if a move is cancelled.
    pub(super) fn drain_remaining_shards(&mut self) {
        let Some(leaving) = self.leaving.as_mut().filter(|leaving| leaving.deadline.is_none()) else {
            return;
        };
        let drains = self.shards.drain_all(SystemTime::now());
        leaving.left_over.extend(drains.iter().map(|drain| drain.shard().clone()));
        self.deliver_later(drains);
    }
}

/// Tells the cluster of the departure. Returns whether it is worth waiting for successors.
async fn begin_drain(session: &Session, pool: Bytes, instance: Bytes) -> Result<bool> {
    match retry_temporary_errors(|| session.client().recipe_protocol()).await? {
        RecipeProtocol::Calls => depart(session.client(), session, pool, instance, |_| 0).await,
        RecipeProtocol::Fallback => fallback::begin_drain(session, pool, instance).await,
    }
}

/// Calls `Depart` until it answers. Returns whether it is worth waiting for successors.
async fn depart(
    client: &Client,
    session: &Session,
    pool: Bytes,
    instance: Bytes,
    wait_ms: fn(&rpc::CallConnection) -> u32,
) -> Result<bool> {
    let request = v1::DepartPoolRequest { pool, instance, session: session.id(), ..Default::default() };
    let send = |connection: rpc::CallConnection| {
        let request = v1::DepartPoolRequest { wait_ms: wait_ms(&connection), ..request.clone() };
        rpc::depart_pool(connection, request)
    };
    Ok(!retry_temporary_errors(|| client.call(true, &send)).await?.finished)
}
