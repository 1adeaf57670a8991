//! Simulated bank and database, which list each business effect.

use super::runtime::{World, WorldHandle, keys};
use crate::call::CallId;
use crate::context::Ctx;
use crate::core::runtime::OutgoingCall;
use crate::core::transaction::TransactionStep;
use crate::failed::Failed;
use crate::message::Response;
use crate::records::{AttemptRecord, read};
use oarlock_steps::testing::EffectKind;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Name of the effect in which the bank may execute a call.
pub(super) const BANK_EFFECT: &str = "reaches the bank";

/// Business effect that has happened.
#[derive(Clone, Debug)]
pub(super) struct Execution {
    pub(super) id: CallId,
    pub(super) effect: String,
    pub(super) body: String,
    /// Answer to the step, which is unique.
    pub(super) answer: u64,
    /// True if the journal had the step at that time, or the request had ended.
    pub(super) was_recorded: bool,
}

#[derive(Default)]
pub(super) struct BankModel {
    pub(super) executions: Vec<Execution>,
    /// Responses by idempotency key, if the bank recognises copies. `None` while the call is being executed.
    pub(super) recognised: BTreeMap<(String, CallId), Option<Response>>,
    receipts: BTreeMap<String, Receipt>,
}

/// Row with the receipt of a step.
enum Receipt {
    /// A transaction has inserted the row, and locks it as long as this reference is alive.
    Locked(Weak<()>),
    Committed(u64),
}

/// Result of inserting a receipt.
enum ReceiptInsert {
    Inserted(Arc<()>),
    Blocked,
    Exists(u64),
}

fn execute(world: &mut World, id: CallId, effect: &str, body: String) -> u64 {
    let keys = keys();
    let attempt = world.oarlock.get(&keys.attempt(&id)).and_then(|found| read::<AttemptRecord>(&found.value));
    let was_recorded = attempt.is_some_and(|attempt| !attempt.undone && attempt.made.what.contains(effect))
        || world.oarlock.get(&keys.request(&id.key, &id.request)).is_none();

    let executions = &mut world.model.bank.executions;
    let answer = executions.len() as u64 + 1;
    executions.push(Execution { id, effect: effect.to_owned(), body, answer, was_recorded });
    answer
}

/// Executes a call, whether or not it is a copy.
pub(super) fn execute_call(world: &mut World, call: &OutgoingCall) -> Response {
    let body = String::from_utf8_lossy(&call.request.body).into_owned();
    let answer = execute(world, call.id.clone(), &call.request.path[1..], body);
    Response::new(200, [], answer.to_string().into())
}

/// Returns the key by which copies of a call are recognised. No backend knows the keys that another has seen.
pub(super) fn idempotency_key(call: &OutgoingCall) -> (String, CallId) {
    (call.backend.clone(), call.id.clone())
}

/// Executes a call, unless the bank has executed one with the same idempotency key.
pub(super) fn execute_once(world: &mut World, call: &OutgoingCall) -> Response {
    if let Some(Some(response)) = world.model.bank.recognised.get(&idempotency_key(call)) {
        return response.clone();
    }
    let response = execute_call(world, call);
    world.model.bank.recognised.insert(idempotency_key(call), Some(response.clone()));
    response
}

/// Makes a step in the database, in the order of `Ctx::transact` and `Work::commit`.
pub(super) async fn transact(world: &WorldHandle, ctx: &Ctx, effect: &'static str) -> Result<u64, Failed> {
    let Some((mut step, known)) = TransactionStep::begin(&ctx.run, effect).await else {
        return Err(ctx.run.failure_after_end().await);
    };
    let lost = || Failed::again("the database does not answer");

    let mut answer = known.map(|result| result.parse().expect("a result is a number"));
    while answer.is_none() {
        let receipt = step.receipt();
        let insert = move |world: &mut World| insert_receipt(world, receipt);
        let inserted = world.effect(EffectKind::Read, "inserts a receipt", insert).await;
        match inserted.ok_or_else(|| step.fail(lost()))? {
            ReceiptInsert::Exists(before) => answer = Some(before),
            ReceiptInsert::Blocked => {
                world.effect(EffectKind::Timer, "waits for a lock", |_| ()).await;
            }
            ReceiptInsert::Inserted(lock) => {
                step.check_owner().await?;
                step.settle();
                step.check_not_dropped()?;

                step.doubt();
                let receipt = step.receipt();
                let commit = move |world: &mut World| commit(world, receipt, effect, lock);
                let committed = world.effect(EffectKind::Write, "commits", commit).await;
                answer = Some(committed.ok_or_else(|| step.fail(lost()))?);
            }
        }
    }

    let answer = answer.expect("the loop has ended");
    step.note_result(answer.to_string()).await?;
    Ok(answer)
}

fn insert_receipt(world: &mut World, receipt: String) -> ReceiptInsert {
    let receipts = &mut world.model.bank.receipts;
    match receipts.get(&receipt) {
        Some(Receipt::Committed(answer)) => ReceiptInsert::Exists(*answer),
        Some(Receipt::Locked(lock)) if lock.strong_count() > 0 => ReceiptInsert::Blocked,
        Some(Receipt::Locked(_)) | None => {
            let lock = Arc::new(());
            receipts.insert(receipt, Receipt::Locked(Arc::downgrade(&lock)));
            ReceiptInsert::Inserted(lock)
        }
    }
}

fn commit(world: &mut World, receipt: String, effect: &str, _lock: Arc<()>) -> u64 {
    let (_, id) = receipt.split_once(':').expect("a receipt names its service and its step");
    let answer = execute(world, id.parse().expect("the name of a step"), effect, String::new());
    world.model.bank.receipts.insert(receipt, Receipt::Committed(answer));
    answer
}
