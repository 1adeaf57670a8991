//! Starts a member whose data was damaged or deleted, and records its reaction for the check `damaged_members`.

use super::{FaultEnvironment, links};
use crate::check::damaged_members::{DamagedStart, NOTE, ReactionToDamage};
use crate::cluster::{Kind, LOGGED_AT_REBUILD, Status};
use futures::future::join_all;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Minimum time for which clients can use a damaged member that does not stop.
const SERVING_MIN: Duration = Duration::from_secs(4);
/// Time within which a damaged member must stop, or have the state of the others.
const REACTION_MAX: Duration = Duration::from_secs(40);

/// Starts a stopped member after its data was damaged, and kills it when it has reacted. Returns the reaction.
pub(super) async fn observe(environment: &mut FaultEnvironment, number: usize, damage: &str) -> Value {
    environment.note_damaged_disk(number, damage);
    // If the member has led, only one other member may have its last writes. A vote from a shortened log could lose
    // them, which no protocol prevents. So the others first finish their election.
    let silent = environment.cluster.wait_ready(REACTION_MAX).await;
    let seen = if !silent.is_empty() {
        json!({ "not_started_without": silent })
    } else if environment.kind() == Kind::Oarlock {
        environment.start(number);
        let reaction = await_reaction(environment, number).await;
        let node = environment.cluster.nodes[number].name.clone();
        let seen = json!(DamagedStart { node, damage: damage.to_owned(), reaction });
        environment.journal.note(NOTE, seen.clone());
        seen
    } else {
        observe_isolated(environment, number).await
    };
    environment.cluster.nodes[number].kill();
    seen
}

async fn await_reaction(environment: &mut FaultEnvironment, number: usize) -> ReactionToDamage {
    let begun = Instant::now();
    let mut has_agreed = false;
    while begun.elapsed() < if has_agreed { SERVING_MIN } else { REACTION_MAX } {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if let Some(exit) = environment.cluster.nodes[number].take_exit() {
            return ReactionToDamage::Stopped { code: exit.code, last_words: exit.last_words };
        }
        has_agreed = has_agreed || agrees(environment, number).await;
    }
    if !has_agreed {
        ReactionToDamage::Undecided { last_words: environment.cluster.nodes[number].last_lines(5) }
    } else if environment.cluster.nodes[number].has_logged(LOGGED_AT_REBUILD) {
        ReactionToDamage::Rebuilt
    } else {
        ReactionToDamage::Agreed
    }
}

/// Returns whether a member serves, and has the same digest as another member at the same index.
async fn agrees(environment: &FaultEnvironment, number: usize) -> bool {
    let cluster = &environment.cluster;
    if !cluster.is_ready(number).await {
        return false;
    }
    // All members are asked at once, because clients continue to write.
    let others = cluster.running().into_iter().filter(|other| *other != number);
    let (own, others) =
        tokio::join!(cluster.status(number), join_all(others.map(|other| cluster.status(other))));
    let Some(own) = own else { return false };
    let is_same = |other: &Status| other.applied == own.applied && other.digest == own.digest;
    !own.digest.is_empty() && others.iter().flatten().any(is_same)
}

/// Starts a damaged member of etcd without a connection to the others, because etcd does not promise to notice damage.
async fn observe_isolated(environment: &mut FaultEnvironment, number: usize) -> Value {
    links::isolate(environment, number);
    environment.start(number);
    tokio::time::sleep(SERVING_MIN).await;
    let exit = environment.cluster.nodes[number].take_exit();
    environment.cluster.nodes[number].kill();
    environment.network.links().mend();
    match exit {
        Some(exit) => json!({ "refused": true, "code": exit.code, "last_words": exit.last_words }),
        None => json!({ "refused": false }),
    }
}
