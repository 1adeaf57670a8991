//! Simulated operator, who enters the outcomes of unknown calls, and retries or ends requests.

use super::bank::BANK_EFFECT;
use super::called_service::{CallRoute, SHIMS, shim_keys};
use super::run::{KEY, REQUESTS};
use super::runtime::{World, WorldHandle, keys, wait_until};
use crate::call::CallId;
use crate::core::job::call_id;
use crate::core::operator::{self, CallSettlement};
use crate::records::{HandlerReply, UnknownStep, WaitRecord, read};
use crate::shim::core::CallFinding;
use crate::shim::records::{CallName, OpenRecord, StoredReply};
use oarlock_steps::testing::{EffectKind, SimulatedEnvironment};

/// Status of requests that the operator has ended.
pub(super) const ENDED: u16 = 599;

/// Enters the true outcome of each unknown call, at the shim or in the journal.
pub(super) async fn settle(world: WorldHandle) {
    loop {
        let has_unknown_call = |world: &World| {
            unknown_at_shim(world).is_some()
                || REQUESTS.iter().any(|id| unknown_in_journal(world, id).is_some())
        };
        wait_until(&world, has_unknown_call).await;
        world.effect(EffectKind::Timer, "an operator looks", |_| ()).await;
        if world.lock().model.route == CallRoute::Once {
            settle_at_shim(&world).await;
        } else {
            for id in REQUESTS {
                settle_in_journal(&world, id).await;
            }
        }
    }
}

/// Returns the bank's answer to a call that it has executed.
fn true_answer(world: &World, call: &CallId) -> Option<String> {
    let execution = world.model.bank.executions.iter().find(|execution| execution.id == *call)?;
    Some(execution.answer.to_string())
}

/// Returns the call for whose outcome a request waits.
fn unknown_in_journal(world: &World, id: &str) -> Option<UnknownStep> {
    read::<WaitRecord>(&world.oarlock.get(&keys().wait(KEY, id))?.value)?.unknown
}

async fn settle_in_journal(handle: &WorldHandle, id: &str) {
    let settlement = {
        let world = handle.lock();
        let Some(unknown) = unknown_in_journal(&world, id) else { return };
        // A call that is still on its way may yet be executed, and so may the operator's own previous command.
        if world.is_pending(BANK_EFFECT) || world.has_late_effects() {
            return;
        }
        let answer = true_answer(&world, &call_id("shop", KEY, id, unknown.step));
        answer.map_or(CallSettlement::NotDone, |answer| CallSettlement::answered(200, answer))
    };

    // If the response is lost, the operator tries again.
    let _ =
        operator::settle(&SimulatedEnvironment::new(handle), &keys(), "shop", (KEY, id), &settlement).await;
}

async fn settle_at_shim(handle: &WorldHandle) {
    let (protocol, name, revision, finding) = {
        let world = handle.lock();
        let Some((name, revision)) = unknown_at_shim(&world).filter(|_| !world.is_pending(BANK_EFFECT))
        else {
            return;
        };
        let reply = |answer: String| StoredReply { status: 200, headers: Vec::new(), body: answer.into() };
        let answer = true_answer(&world, &name.call().expect("only the shop calls"));
        let finding = answer.map_or(CallFinding::NotExecuted, |answer| CallFinding::Executed(reply(answer)));
        (world.model.shims.protocols[&SHIMS[0]].clone(), name, revision, finding)
    };

    // If the response is lost, the operator tries again.
    let _ = protocol.decide(&name, Some(revision), &finding).await;
}

/// Returns a call that the shim lists as unknown and still has, with the revision of that entry.
fn unknown_at_shim(world: &World) -> Option<(CallName, u64)> {
    let shim = shim_keys();
    let open = shim.all_open();
    let entries = world.oarlock.records().iter().filter(|(key, _)| key.starts_with(&open));
    entries
        .filter(|(_, entry)| read::<OpenRecord>(&entry.value).is_some_and(|entry| !entry.why.is_empty()))
        .filter_map(|(key, entry)| Some((shim.name_of(key)?, entry.mod_revision)))
        .find(|(name, _)| world.oarlock.get(&shim.record(name)).is_some())
}

/// Ends a request with an error.
pub(super) async fn end(world: WorldHandle, id: &'static str) {
    let reply = HandlerReply { status: ENDED, body: "\"ended\"".to_owned() };
    // If the request is not open, it has a reply already.
    let _ = operator::end(&SimulatedEnvironment::new(&world), &keys(), (KEY, id), &reply).await;
}

/// Retries all requests that are set aside.
pub(super) async fn retry(world: WorldHandle) {
    for id in REQUESTS {
        // If the response is lost, the next start of a replica retries the request.
        let _ = operator::retry(&SimulatedEnvironment::new(&world), &keys(), (KEY, id)).await;
    }
}
