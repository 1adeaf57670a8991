//! Requests for locks, semaphores and the lead of elections.

use crate::connection::DriverConnection;
use crate::holds::DriverGrant;
use crate::protocol::{CallFailure, CallOutcome, DriverCall, encode};
use oarlock_client::{Client, Session};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// Waits for a lock or a lead. If the session is lost in the meantime, queues again with a new one.
pub async fn acquire(connection: &DriverConnection, call: &DriverCall) -> CallOutcome<DriverGrant> {
    let end = call.seconds("wait")?.map(|wait| Instant::now() + wait);
    loop {
        let session = match end {
            Some(_) => connection.session().await?,
            None => connection.session_after_outage().await?,
        };
        let wait = end.map(|end| end.saturating_duration_since(Instant::now()));
        let outcome = match call.name() {
            "campaign" => campaign(&session, call).await,
            _ => lock(&session, call, wait).await,
        };
        if !connection.discard_lost_session(&outcome).await {
            return outcome;
        }
    }
}

async fn lock(session: &Session, call: &DriverCall, wait: Option<Duration>) -> CallOutcome<DriverGrant> {
    let name = call.bytes("name")?;
    let lock = match call.name() {
        "read_lock" => session.read_write(name).read(),
        "write_lock" => session.read_write(name).write(),
        "semaphore" => session.semaphore(name, call.number("capacity")?).weight(call.number("weight")?),
        _ => session.mutex(name),
    };
    let lock = lock.lock_delay(call.seconds("lock_delay")?.unwrap_or_default());
    let hold = match wait {
        None => Some(lock.acquire().await?),
        Some(Duration::ZERO) => lock.try_acquire().await?.ok(),
        Some(wait) => lock.acquire_timeout(wait).await?,
    };
    hold.map(DriverGrant::Lock).ok_or(CallFailure::Taken)
}

async fn campaign(session: &Session, call: &DriverCall) -> CallOutcome<DriverGrant> {
    let priority = call.field::<Option<u32>>("priority")?.unwrap_or_default();
    let mut campaign =
        session.election(call.bytes("name")?).campaign(call.bytes("value")?).priority(priority);
    if call.flag("preempt") {
        campaign = campaign.preempt();
    }
    Ok(DriverGrant::Lead(campaign.await?))
}

pub async fn leader(client: &Client, call: &DriverCall) -> CallOutcome {
    let leader = client.election(call.bytes("name")?).leader().await?;
    Ok(json!({ "value": leader.map(|leader| encode(&leader.value)) }))
}
