//! Way of a call to the bank: through a proxy that may fail, and through shims that run the protocol that ships.

use super::bank::{self, BANK_EFFECT};
use super::runtime::{World, WorldHandle, keys};
use super::shop::STOCK;
use crate::call::{CallId, SHIM_VERSION};
use crate::caller::from_shim;
use crate::core::runtime::{OutgoingCall, SendOutcome};
use crate::message::Response;
use crate::shim::content::CallComparison;
use crate::shim::core::service::{BackendCall, ForwardError};
use crate::shim::core::{CallOrigin, ShimCall, ShimProtocol};
use crate::shim::records::{CallContent, CallName, ShimKeys, StoredReply};
use crate::shim::votes::{QuorumVerdict, ReplicaCalls, count};
use crate::shim::{Quorum, Repetition, response};
use async_trait::async_trait;
use futures::FutureExt;
use futures::channel::oneshot;
use http::HeaderValue;
use oarlock_steps::KeySpan;
use oarlock_steps::testing::{ActorId, EffectKind, LATE, SimulatedEnvironment};
use rand::Rng;
use rand::seq::IndexedRandom;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

pub(super) const SHIMS: [ActorId; 2] = [3, 4];
/// Time for which a shim waits for another copy's response.
const SHIM_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of pauses for which a shim waits for a quorum.
const QUORUM_PAUSES: u32 = 8;

/// Way in which the bank is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallRoute {
    /// Through a shim that may repeat the call, to a bank that recognises copies.
    Repeat,
    /// Through a shim that may not repeat the call, and cannot query its outcome.
    Once,
    /// Directly, to a bank that executes each copy.
    Plain,
    /// Directly, to a bank that executes each copy, although the settings say that there is a shim.
    ShimMissing,
    /// Directly, to a bank that recognises copies of a call, and refuses them while it executes the first one.
    Recognised,
}

impl CallRoute {
    /// Returns the route to a backend.
    pub(super) fn of(world: &World, backend: &str) -> Self {
        if backend == STOCK { Self::Recognised } else { world.model.route }
    }
}

/// Running shims.
#[derive(Default)]
pub(super) struct ShimsModel {
    pub(super) protocols: BTreeMap<ActorId, Arc<ShimProtocol>>,
    /// Ballots on each call. They last as long as a shim serves one of them.
    polls: BTreeMap<CallName, Weak<Mutex<ReplicaCalls>>>,
    sessions: u64,
}

/// Error with which a proxy answers a call.
#[derive(Clone, Copy)]
struct ProxyError {
    status: u16,
    is_passed_on: bool,
}

/// The bank, as a shim calls it.
struct BankBehindShim {
    world: WorldHandle,
    call: OutgoingCall,
}

pub(super) fn shim_keys() -> ShimKeys {
    ShimKeys::new("/shim")
}

/// Starts a shim with a new session, and ends the session of its predecessor.
pub(super) fn start_shim(handle: &WorldHandle, shim: ActorId) {
    let mut world = handle.lock();
    world.model.shims.sessions += 1;
    let key = shim_keys().shim(world.model.shims.sessions);
    world.oarlock.put(&key, "{}");

    let environment = Arc::new(SimulatedEnvironment::new(handle));
    let protocol = ShimProtocol::new(environment, Box::new(move || key.clone()), shim_keys());
    if let Some(before) = world.model.shims.protocols.insert(shim, Arc::new(protocol)) {
        world.oarlock.delete(&(before.shim_key)());
    }
}

/// Draws whether a proxy fails. A caller that cannot repeat its call takes 503 as final, so the proxy has not passed such
/// a call on.
fn proxy_error(world: &mut World, is_repeatable: bool) -> Option<ProxyError> {
    let model = &mut world.model;
    if !model.has_proxy_errors || !model.random.random_bool(0.1) {
        return None;
    }
    let status = *[502, 503, 504].choose(&mut model.random).expect("three");
    let is_passed_on = model.random.random() && (is_repeatable || status != 503);
    Some(ProxyError { status, is_passed_on })
}

/// Sends a call once.
pub(super) async fn send(handle: &WorldHandle, replica: ActorId, call: OutgoingCall) -> SendOutcome {
    let broken = || SendOutcome::Broken("lost".to_owned());
    let is_refused = {
        let model = &mut handle.lock().model;
        model.random.random_bool(model.refusals)
    };
    if is_refused {
        handle.effect(EffectKind::Read, "cannot connect", |_| ()).await;
        return SendOutcome::Unreached("refused".to_owned());
    }

    let (answer, answered) = oneshot::channel();
    let route = CallRoute::of(&handle.lock(), &call.backend);
    let is_direct = matches!(route, CallRoute::Plain | CallRoute::ShimMissing);
    let name = if is_direct { BANK_EFFECT } else { "calls" };
    let world_handle = handle.clone();
    let arrive = move |world: &mut World| {
        let Some(error) = proxy_error(world, !is_direct) else {
            return receive(&world_handle, world, replica, call, answer);
        };
        let sent = if call.has_shim {
            from_shim(http::Response::builder().status(error.status).body("proxy".into()).expect("valid"))
        } else {
            SendOutcome::Answered(Response::new(error.status, [], "proxy".into()))
        };
        // The sender may be dead.
        drop(answer.send(sent));
        if error.is_passed_on {
            receive(&world_handle, world, replica, call, oneshot::channel().0);
        }
    };
    if handle.effect(EffectKind::Write, name, arrive).await.is_none() {
        return broken();
    }

    let Ok(sent) = answered.await else { return broken() };
    handle.effect(EffectKind::Read, "hears", move |_| sent).await.unwrap_or_else(broken)
}

/// Handles a call that has passed the proxy.
fn receive(
    handle: &WorldHandle,
    world: &mut World,
    replica: ActorId,
    call: OutgoingCall,
    answer: oneshot::Sender<SendOutcome>,
) {
    let response = match CallRoute::of(world, &call.backend) {
        CallRoute::Plain | CallRoute::ShimMissing => bank::execute_call(world, &call),
        CallRoute::Recognised => match world.model.bank.recognised.get(&bank::idempotency_key(&call)) {
            Some(Some(before)) => before.clone(),
            Some(None) => Response::new(409, [], "the first one is under way".into()),
            None => {
                world.model.bank.recognised.insert(bank::idempotency_key(&call), None);
                return world.spawn(LATE, carry_out(handle.clone(), call, answer));
            }
        },
        CallRoute::Once | CallRoute::Repeat => {
            // All votes on a call meet at one shim.
            let is_vote = call.digest.is_some();
            let shim = if is_vote { SHIMS[0] } else { *SHIMS.choose(&mut world.model.random).expect("two") };
            let serve = serve(handle.clone(), world.model.shims.protocols[&shim].clone(), replica, call);
            return world.spawn(shim, serve.map(|sent| drop(answer.send(sent))));
        }
    };
    // The sender may be dead.
    drop(answer.send(SendOutcome::Answered(response)));
}

/// Executes a call in a bank that recognises copies, even if the sender is dead.
async fn carry_out(world: WorldHandle, call: OutgoingCall, answer: oneshot::Sender<SendOutcome>) {
    loop {
        let call = call.clone();
        let execute = move |world: &mut World| bank::execute_once(world, &call);
        if let Some(response) = world.effect(EffectKind::Write, BANK_EFFECT, execute).await {
            return drop(answer.send(SendOutcome::Answered(response)));
        }
    }
}

/// Serves one copy of a call, in the order of the shim's frontend.
async fn serve(
    world: WorldHandle,
    protocol: Arc<ShimProtocol>,
    replica: ActorId,
    call: OutgoingCall,
) -> SendOutcome {
    let name = CallName::of_call(&call.id);
    let digest = call.digest.as_deref().unwrap_or_default();
    let content = CallContent::new("POST", &call.request.path, &call.request.body, digest);

    // If there is a record, a quorum has agreed.
    let mut poll = None;
    if call.digest.is_some() {
        let Ok(seen) = protocol.environment.read(vec![KeySpan::one(shim_keys().record(&name))]).await else {
            return SendOutcome::Broken("Oarlock does not answer".to_owned());
        };
        if seen.records.is_empty() {
            let ballots = poll.insert(join_poll(&world, &name));
            if let Some(refusal) = wait_for_quorum(&world, ballots, replica, &content).await {
                return refusal;
            }
        }
    }

    let is_repeated = world.lock().model.route == CallRoute::Repeat;
    let shim_call = ShimCall {
        name,
        content,
        origin: Some(CallOrigin { keys: keys(), call: call.id.clone(), epoch: call.epoch }),
        repetition: if is_repeated { Repetition::Repeat } else { Repetition::Once },
        until: protocol.environment.now() + SHIM_TIMEOUT,
        ask_for: Duration::ZERO,
    };
    let answer = protocol.answer(&shim_call, &BankBehindShim { world, call }).await;
    drop(poll);

    let (mut head, body) = response::response(answer, false).into_parts();
    head.headers.insert(SHIM_VERSION, HeaderValue::from_static("1"));
    let body = axum::body::to_bytes(body, usize::MAX).await.expect("the body is in memory");
    from_shim(http::Response::from_parts(head, body))
}

fn join_poll(world: &WorldHandle, name: &CallName) -> Arc<Mutex<ReplicaCalls>> {
    let polls = &mut world.lock().model.shims.polls;
    let poll = polls.get(name).and_then(Weak::upgrade).unwrap_or_default();
    polls.insert(name.clone(), Arc::downgrade(&poll));
    poll
}

/// Votes for a call. Returns a refusal unless two of three replicas make the same call in time.
async fn wait_for_quorum(
    world: &WorldHandle,
    ballots: &Mutex<ReplicaCalls>,
    replica: ActorId,
    content: &CallContent,
) -> Option<SendOutcome> {
    ballots.lock().expect("one thread").insert(replica.to_string(), content.clone());
    for _ in 0..QUORUM_PAUSES {
        let verdict = count(&ballots.lock().expect("one thread"), Quorum { needed: 2, of: 3 }, content);
        match verdict {
            QuorumVerdict::Agreed => return None,
            QuorumVerdict::Outvoted(_) => {
                return Some(SendOutcome::Differs("the replicas differ".to_owned()));
            }
            QuorumVerdict::Open(_) => {
                world.effect(EffectKind::Timer, "waits for votes", |_| ()).await;
            }
        }
    }
    Some(SendOutcome::Broken("no quorum in time".to_owned()))
}

/// Tells a shim that it may delete the responses for the request of a call.
pub(super) fn acknowledge(world: &mut World, call: CallId) {
    let protocol = world.model.shims.protocols[&SHIMS[1]].clone();
    world.spawn(SHIMS[1], async move { drop(protocol.acknowledge_calls(&call, true).await) });
}

#[async_trait]
impl BackendCall for BankBehindShim {
    async fn forward(&self) -> Result<StoredReply, ForwardError> {
        let call = self.call.clone();
        let forward = move |world: &mut World| {
            let is_repeatable = world.model.route == CallRoute::Repeat;
            let execute = if is_repeatable { bank::execute_once } else { bank::execute_call };
            let Some(error) = proxy_error(world, is_repeatable) else { return execute(world, &call) };
            if error.is_passed_on {
                execute(world, &call);
            }
            Response::new(error.status, [], "proxy".into())
        };
        let response = self.world.effect(EffectKind::Write, BANK_EFFECT, forward).await;
        let Response { status, headers, body } =
            response.ok_or_else(|| ForwardError::Cut("lost".to_owned()))?;
        Ok(StoredReply { status, headers, body })
    }

    async fn ask(&self) -> Option<StoredReply> {
        unreachable!("no route of this simulation asks")
    }
}
