//! Simulated clients, and the loops that give a replica its requests.

use super::run::{KEY, REPLICAS};
use super::runtime::{World, WorldHandle, keys, wait_until};
use crate::core::ReplicaEngine;
use crate::core::engine::ServiceRequest;
use crate::no_reply::NoReply;
use crate::records::{HandlerReply, SLOTS};
use futures::channel::oneshot;
use oarlock_client::pool::slot_of;
use oarlock_steps::KeySpan;
use oarlock_steps::testing::{ActorId, EffectKind};
use std::sync::{Arc, Mutex};

/// Replies that clients have got, by request.
pub(super) type ClientReplies = Arc<Mutex<Vec<(&'static str, HandlerReply)>>>;

/// Gives the key to a replica, with a new epoch.
pub(super) fn move_key(world: &mut World, owner: ActorId) {
    world.oarlock.shard_epoch += 1;
    (world.model.owner, world.model.is_moving) = (owner, false);
}

/// Runs the requests of a key while this replica owns it, and hands the key over when that is planned.
pub(super) async fn follow(world: WorldHandle, engine: Arc<ReplicaEngine>, replica: ActorId) {
    let slot = slot_of(KEY, SLOTS);
    let mut known = 0;
    loop {
        let has_news = |world: &World| {
            world.oarlock.shard_epoch != known || (world.model.owner == replica && world.model.is_moving)
        };
        wait_until(&world, has_news).await;

        // A former owner usually goes on for a while, because its timers come last.
        if world.lock().model.owner != replica {
            world.effect(EffectKind::Timer, "has not heard of the move", |_| ()).await;
        }
        let look = |world: &mut World| (world.model.owner, world.oarlock.shard_epoch, world.model.is_moving);
        let Some((owner, epoch, is_moving)) = world.effect(EffectKind::Read, "looks at the pool", look).await
        else {
            continue;
        };

        if epoch != known {
            known = epoch;
            engine.lost(slot);
            if owner == replica {
                engine.assigned(slot, epoch);
                engine.adopt(&[slot]).await;
            }
        } else if owner == replica && is_moving {
            engine.close(slot);
            engine.wait_for_calls(slot).await;
            let is_released = engine.lost_if_closed(slot);

            let mut world = world.lock();
            if is_released && world.oarlock.shard_epoch == epoch {
                move_key(&mut world, REPLICAS[0] + REPLICAS[1] - replica);
            }
        }
    }
}

/// Announces the voter's versions, and then runs each request that is stored.
pub(super) async fn run_all(world: WorldHandle, engine: Arc<ReplicaEngine>) {
    // Until then, the other voters see the announcement of this replica's previous start.
    world.effect(EffectKind::Timer, "opens a session", |_| ()).await;
    let (key, versions) = engine.announcement().expect("it votes");
    world.lock().oarlock.put(&key, versions);

    let slot = slot_of(KEY, SLOTS);
    engine.assigned(slot, 0);
    let requests = [KeySpan::below(&keys().requests()).keys_only()];
    let newest = |world: &World| {
        world.oarlock.read(&requests).records.values().map(|request| request.create_revision).max()
    };
    let mut known = None;
    loop {
        wait_until(&world, |world| newest(world) > known).await;
        known = newest(&world.lock());
        engine.adopt(&[slot]).await;
    }
}

/// Simulates a client: sends a request until there is a reply, sends it again, and acknowledges the reply although late
/// copies of the request are still on their way.
pub(super) async fn client(
    world: WorldHandle,
    replies: ClientReplies,
    replicas: &'static [ActorId],
    id: &'static str,
) {
    let mut count = 0;
    for replica in replicas.iter().copied().cycle() {
        let mut timeouts = world.lock().model.client_timeouts.subscribe();
        let asked =
            ServiceRequest { handler: "buy".into(), key: KEY.into(), id: id.into(), body: format!("{id:?}") };
        let (answer, answered) = oneshot::channel();
        let arrive = move |world: &mut World| {
            let engine = world.model.engines[&replica].clone();
            // The client may not wait any more.
            world.spawn(replica, async move { drop(answer.send(engine.ask(&asked).await)) });
        };
        world.effect(EffectKind::Write, "a request arrives", arrive).await;

        let answer = tokio::select! {
            biased;
            answer = answered => answer.ok(),
            _ = timeouts.changed() => None,
        };
        match answer {
            Some(Ok(reply)) => {
                replies.lock().expect("one thread").push((id, reply));
                count += 1;
            }
            // The client's own acknowledgement was executed, but the response was lost.
            Some(Err(NoReply::Acknowledged)) if count >= 2 => return,
            Some(Err(NoReply::Aside(_))) => drop(timeouts.changed().await),
            Some(Err(_)) | None => drop(world.effect(EffectKind::Timer, "waits to ask again", |_| ()).await),
        }

        if count >= 2 {
            let engine = world.lock().model.engines[&replica].clone();
            if engine.acknowledge(KEY, id).await.is_ok() {
                return;
            }
        }
    }
}
