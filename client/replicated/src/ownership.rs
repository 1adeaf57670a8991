//! Runs the requests that this replica is responsible for: those of the keys that the service's pool assigns to it, or
//! all if replicas vote.

use crate::core::ReplicaEngine;
use crate::records::SLOTS;
use bytes::Bytes;
use futures::StreamExt;
use oarlock_client::pool::{Assignment, Member, Policy, Shards};
use oarlock_client::{Client, Error, Session, WatchEvent, WatchItem, prefix, wire};
use oarlock_steps::KeySnapshot;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Creates the service's pool, unless it exists. An existing pool is not changed, because an operator may have set
/// another policy.
pub(crate) async fn create_pool(client: &Client, pool: &str) -> Result<(), Error> {
    let Err(error) = client.pools().create(pool.to_owned(), Shards::Slots(SLOTS), Policy::default()).await
    else {
        return Ok(());
    };
    match client.pools().describe(pool.to_owned()).await {
        Ok((found, _)) if slots(&found) == Some(SLOTS) => Ok(()),
        Ok(_) => Err(Error::Invalid {
            message: format!("the pool {pool:?} is not one of a replicated service: it needs {SLOTS} slots"),
        }),
        Err(_) => Err(error),
    }
}

fn slots(pool: &wire::PoolInfo) -> Option<u32> {
    match pool.shards_of.as_ref()?.kind.as_ref()? {
        wire::shard_set::Kind::Slots(slots) => Some(*slots),
        wire::shard_set::Kind::Named(_) => None,
    }
}

/// Handles the pool's assignments until this replica has left the pool.
pub(crate) async fn follow(engine: Arc<ReplicaEngine>, mut member: Member) -> Result<(), Error> {
    while let Some(assignment) = member.next().await {
        let mut gained = BTreeSet::new();
        take(&engine, &member, assignment?, &mut gained);
        // Usually, many slots are assigned at once. A single read of the log serves all of them.
        while let Ok(Some(next)) = tokio::time::timeout(Duration::ZERO, member.next()).await {
            take(&engine, &member, next?, &mut gained);
        }
        if !gained.is_empty() {
            let engine = engine.clone();
            let gained: Vec<u32> = gained.into_iter().collect();
            tokio::spawn(async move { engine.adopt(&gained).await });
        }
    }
    Ok(())
}

fn take(engine: &Arc<ReplicaEngine>, member: &Member, assignment: Assignment, gained: &mut BTreeSet<u32>) {
    let Some(slot) = number(assignment.shard()) else { return };
    let handle = member.handle();
    match assignment {
        Assignment::Assigned { token, .. } => {
            engine.assigned(slot, token.revision);
            gained.insert(slot);
        }
        Assignment::Keep { shard } => {
            if let Ok(token) = handle.token(&shard) {
                engine.assigned(slot, token.revision);
                gained.insert(slot);
            }
        }
        Assignment::Lost { .. } => {
            engine.lost(slot);
            gained.remove(&slot);
        }
        Assignment::Prepare { shard, .. } | Assignment::Copy { shard } => {
            // The state of all keys is in the log, so this replica is ready at once.
            tokio::spawn(async move { handle.ready(shard).await });
        }
        Assignment::Drain { shard, .. } => {
            gained.remove(&slot);
            engine.close(slot);
            let engine = engine.clone();
            tokio::spawn(async move {
                // The pool leaves the slot with this replica until it is released, however long that takes.
                engine.wait_for_calls(slot).await;
                if engine.lost_if_closed(slot) {
                    // The next owner continues the requests. If this fails, the slot is lost anyway.
                    let _ = handle.release(shard).await;
                }
            });
        }
        Assignment::Cancelled { .. } | Assignment::CopyDropped { .. } => {}
    }
}

/// Returns whether another replica can take the slots of this one.
pub(crate) fn has_successor(pool: &wire::PoolInfo, instance: &str) -> bool {
    let is_active =
        |member: &&wire::PoolMember| member.session != 0 && member.state() == wire::PoolMemberState::Active;
    pool.members.iter().filter(is_active).any(|member| member.instance != instance.as_bytes())
}

/// Begins no further step in any slot, and waits for the calls that cannot be repeated.
pub(crate) async fn finish_calls(engine: &ReplicaEngine) {
    (0..SLOTS).for_each(|slot| engine.close(slot));
    for slot in 0..SLOTS {
        engine.wait_for_calls(slot).await;
    }
}

/// Announces this voter's versions, and runs all requests.
pub(crate) async fn run_as_voter(engine: Arc<ReplicaEngine>, client: Client) -> Result<(), Error> {
    // The announcement comes first. This voter retries requests that are set aside, and the others must then know that it
    // has their version.
    let mut session = announce(&engine, &client).await;
    let announce_again = async {
        loop {
            session.lost().await;
            session = announce(&engine, &client).await;
        }
    };
    tokio::select! {
        ended = run_all(&engine, &client) => ended,
        never = announce_again => never,
    }
}

/// Writes this voter's versions to a key of a new session. The application's session would not do, because a voter goes
/// on when that has ended.
async fn announce(engine: &ReplicaEngine, client: &Client) -> Session {
    let (key, versions) = engine.announcement().expect("only voters announce their versions");
    let announced = engine.until_done(|| async {
        let session = client.session().open().await?;
        session.announce(key.clone(), versions.clone()).await?;
        Ok(session)
    });
    announced.await
}

/// Runs all requests, in the order in which they were stored.
async fn run_all(engine: &Arc<ReplicaEngine>, client: &Client) -> Result<(), Error> {
    (0..SLOTS).for_each(|slot| engine.assigned(slot, 0));
    let requests = engine.keys.requests();
    let page = client.range(prefix(requests.clone())).keys_only().all().await?;
    engine.run_stored(engine.open(&KeySnapshot::from_iter(page.records)));
    let mut watch = client.watch(prefix(requests)).from(page.revision + 1).puts_only().resync().start();
    while let Some(item) = watch.next().await {
        let records = match item? {
            WatchItem::Events(events) => {
                events.into_iter().filter(WatchEvent::is_create).map(|event| event.record).collect()
            }
            WatchItem::Resync { records, .. } => records,
            WatchItem::Created { .. } | WatchItem::Progress { .. } => continue,
        };
        engine.run_stored(engine.open(&KeySnapshot::from_iter(records)));
    }
    Ok(())
}

fn number(shard: &Bytes) -> Option<u32> {
    std::str::from_utf8(shard).ok()?.parse().ok()
}
