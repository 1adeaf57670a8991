//! Properties that must always hold. They are about business effects, because a step that is repeated under another
//! number has another call id.

use super::bank::Execution;
use super::called_service::CallRoute;
use super::deployment::requests_aside;
use super::operator::ENDED;
use super::run::{Faults, KEY, REQUESTS, ReplicasRun};
use super::runtime::{World, keys};
use super::shop::{BankAnswer, EFFECTS, NextAction, Order, Plan, SOLD_OUT, reservation};
use crate::core::job::call_id;
use crate::records::{AttemptRecord, HandlerReply, ReplyRecord, StateValues, read};
use std::collections::{BTreeMap, BTreeSet};

/// Observations of earlier checks.
#[derive(Default)]
pub(super) struct CheckHistory {
    /// Revision, number of executions and number of replies at the last check.
    checked: (u64, usize, usize),
    /// Revisions that have stored the requests.
    stored: BTreeMap<&'static str, u64>,
    /// First reply to each request, in the log or to a client.
    replies: BTreeMap<&'static str, HandlerReply>,
}

/// Checks all properties. Returns the violated one as an error.
pub(super) fn check(run: &mut ReplicasRun) -> Result<(), String> {
    let handle = run.scheduler.world.clone();
    let world = handle.lock();
    if let Some(key) = &world.model.deposed_write {
        return Err(format!("deposed: a former owner has written {key}"));
    }

    let executions = &world.model.bank.executions;
    let told = run.replies.lock().expect("one thread").len();
    let now = (world.oarlock.revision(), executions.len(), told);
    let before = std::mem::replace(&mut run.history.checked, now);
    if before == now {
        return Ok(());
    }

    let mut effects = BTreeSet::new();
    if let Some(twice) = executions.iter().find(|done| !effects.insert((&done.id.request, &done.effect))) {
        return Err(format!(
            "twice: {} of {} has happened again as {}",
            twice.effect, twice.id.request, twice.id
        ));
    }

    check_aside(&world)?;

    let has_new_reply = collect_replies(run, &world)?;
    let state = world.oarlock.get(&keys().state(KEY)).and_then(|found| read::<StateValues>(&found.value));
    let state = state.unwrap_or_default();
    if has_new_reply || before.1 != executions.len() {
        for (id, reply) in run.history.replies.iter().filter(|(_, reply)| reply.status != ENDED) {
            check_reply(run, id, reply, executions, &state)?;
        }
    }

    let count = state.get("count").and_then(|count| count.read::<usize>().ok()).unwrap_or(0);
    let orders = run.history.replies.values().filter(|reply| reply.status == 200).count();
    if count != orders {
        return Err(format!("state: {count} orders are counted, and {orders} have replies"));
    }
    Ok(())
}

/// Checks that no request is set aside for a step that its handler makes just as the journal has it.
fn check_aside(world: &World) -> Result<(), String> {
    for (id, mismatch) in requests_aside(world) {
        let attempt = world.oarlock.get(&keys().attempt(&call_id("shop", KEY, id, mismatch.step)));
        let attempt = attempt.and_then(|found| read::<AttemptRecord>(&found.value));
        if attempt.is_some_and(|attempt| !attempt.undone && attempt.made.what == mismatch.handler) {
            return Err(format!("needless: {id} is set aside: {mismatch}"));
        }
    }
    Ok(())
}

/// Checks that a request has only one reply, and that it ends after all earlier ones. Returns whether a reply is new.
fn collect_replies(run: &mut ReplicasRun, world: &World) -> Result<bool, String> {
    let history = &mut run.history;
    let mut replies = run.replies.lock().expect("one thread").clone();
    for id in REQUESTS {
        if let Some(request) = world.oarlock.get(&keys().request(KEY, id)) {
            history.stored.entry(id).or_insert(request.create_revision);
        }
        let stored =
            world.oarlock.get(&keys().reply(KEY, id)).and_then(|found| read::<ReplyRecord>(&found.value));
        replies.extend(stored.and_then(|record| record.reply).map(|reply| (id, reply)));
    }

    let known = history.replies.len();
    for (id, reply) in replies {
        let first = history.replies.entry(id).or_insert_with(|| reply.clone());
        if *first != reply {
            return Err(format!("replies: {id} has {first:?}, and then {reply:?}"));
        }
    }

    for (id, reply) in &history.replies {
        let is_earlier =
            |other: &&str| history.stored.get(*other).is_some_and(|at| Some(at) < history.stored.get(id));
        let overtaken =
            REQUESTS.into_iter().filter(is_earlier).find(|other| !history.replies.contains_key(*other));
        if let Some(overtaken) = overtaken.filter(|_| reply.status != ENDED && !run.scenario.is_interleaved) {
            return Err(format!("order: {id} has ended before {overtaken}"));
        }
    }
    Ok(history.replies.len() > known)
}

/// Checks that a reply is true: one of the deployed plans leads to it, and to all effects of its request.
fn check_reply(
    run: &ReplicasRun,
    id: &str,
    reply: &HandlerReply,
    executions: &[Execution],
    state: &StateValues,
) -> Result<(), String> {
    let order = order_in(reply).ok_or_else(|| format!("untrue: {id} has failed with {reply:?}"))?;
    let end = if reply.status == SOLD_OUT { NextAction::Fail } else { NextAction::Reply };
    let executions: Vec<&Execution> = executions.iter().filter(|done| done.id.request == id).collect();
    let fitting: Vec<&Plan> =
        run.deployments.plans().filter(|plan| fits(plan, &order, &end, &executions)).collect();
    if fitting.is_empty() {
        return Err(format!("untrue: {id} was told {order:?}, but the bank has {executions:?}"));
    }
    if !fitting.iter().any(|plan| explains_reservations(plan, &order, id, state)) {
        return Err(format!("state: {id} was told {order:?}, but has left {state:?}"));
    }

    let scenario = &run.scenario;
    let is_knowable = scenario.waits
        || scenario.faults == Faults::PlannedMoves
        || matches!(scenario.route, CallRoute::Recognised | CallRoute::Repeat);
    if is_knowable && order.answers.contains(&BankAnswer::Unknown) {
        return Err(format!("unknown: {id} was told {order:?}, though the outcome can be known"));
    }
    Ok(())
}

fn order_in(reply: &HandlerReply) -> Option<Order> {
    if reply.status != SOLD_OUT {
        return serde_json::from_str(&reply.body).ok();
    }
    let error: serde_json::Value = serde_json::from_str(&reply.body).ok()?;
    serde_json::from_str(error["error"].as_str()?).ok()
}

/// Returns whether a run of the plan uses all answers of the order, ends in this way, and has exactly these effects.
fn fits(plan: &Plan, order: &Order, end: &NextAction, executions: &[&Execution]) -> bool {
    let course = plan.follow(order);
    if course.next != *end || course.made.len() != order.answers.len() {
        return false;
    }

    let mut explained = 0;
    for (step, answer) in course.made.iter().zip(&order.answers) {
        let execution = executions.iter().find(|done| done.effect == step.effect && done.body == step.body);
        explained += usize::from(execution.is_some());
        let is_true = match answer {
            BankAnswer::Done(number) => execution.is_some_and(|done| done.answer == *number),
            BankAnswer::Declined(_) => execution.is_none(),
            BankAnswer::Unknown => true,
        };
        if !is_true {
            return false;
        }
    }
    explained == executions.len()
}

/// Returns whether a run of the plan makes each step that the request has reserved in the state.
fn explains_reservations(plan: &Plan, order: &Order, id: &str, state: &StateValues) -> bool {
    let made = plan.follow(order).made;
    (0..EFFECTS.len()).all(|step| {
        let Some(reserved) = state.get(&reservation(id, step)) else { return true };
        reserved.read::<String>().ok().as_deref() == made.get(step).map(|step| step.effect)
    })
}

/// Checks the properties of a run that has ended.
pub(super) fn check_end(run: &ReplicasRun) -> Result<(), String> {
    let world = run.scheduler.world.lock();
    let unrecorded = world.model.bank.executions.iter().find(|done| !done.was_recorded);
    if let Some(done) = unrecorded.filter(|_| !run.deployments.has_old_journals) {
        return Err(format!("unrecorded: {} has happened before the journal had it", done.id));
    }

    let is_of_open_request = |key: &&String| {
        ["requests", "attempts", "calls", "votes"].iter().any(|kind| key.starts_with(&format!("/s/{kind}/")))
    };
    match world.oarlock.records().keys().find(is_of_open_request) {
        Some(key) => Err(format!("left: {key} has outlasted its request")),
        None => Ok(()),
    }
}
