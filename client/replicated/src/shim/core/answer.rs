//! Executes a call at most once, and returns its stored response to every copy.

use super::rules::ShimRule;
use super::service::{BackendCall, ForwardError};
use super::{CallAnswer, CallRefusal, ShimCall, ShimProtocol};
use crate::shim::content::CallComparison;
use crate::shim::content::ContentMismatch;
use crate::shim::records::{CallAttempt, CallState, OpenRecord, StoredCall, StoredReply, write};
use crate::shim::route::Repetition;
use crate::try_later::TryLater;
use oarlock_client::wire::ErrorCode;
use oarlock_client::{Error, KeyValue};
use oarlock_steps::{KeyChange, KeyCondition, KeySpan, KeyWrite, KeyWriteReply, micros};
use std::time::Duration;

/// Pause before a record is read again that another shim works on, and before another attempt after an error.
pub(super) const PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of times that one shim sends a call that may be repeated, if the connection breaks each time.
const SENT_MAX: u32 = 3;
/// First and longest pause before a call is sent again to a backend that was busy with it.
const BUSY_PAUSE: Duration = Duration::from_millis(250);
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Pause before a backend is queried again that has not confirmed a call. It may be starting, or still executing the
/// call.
const ASK_PAUSE: Duration = Duration::from_secs(1);
/// Status of a backend that did not accept the caller's credentials, and so has not executed the call.
const UNAUTHORIZED: u16 = 401;

/// Reason that is stored for a call with an unknown outcome, if the shim that forwarded it has died.
pub(super) const LEFT: &str = "the shim that forwarded the call ended before it had the reply";

/// Progress of this shim with a call.
#[derive(Clone)]
pub(super) struct AttemptProgress {
    attempt: CallAttempt,
    /// True if the backend may have executed the call at an earlier attempt.
    pub(super) may_have_acted: bool,
    /// Reason why the attempt that this one continues has no response. Empty for the first attempt.
    interruption: String,
    /// True if the response to a transaction was lost.
    is_unsure: bool,
    /// Time at which a shim first took the call, in microseconds since 1970.
    pub(super) since: u64,
}

impl ShimProtocol {
    /// Returns the response to a call. Executes the call if no copy of it was executed before.
    pub(crate) async fn answer(&self, call: &ShimCall, backend: &dyn BackendCall) -> CallAnswer {
        let mut call = call.clone();
        let under_way = self.begin_attempt();
        let mut progress = AttemptProgress {
            attempt: under_way.attempt.clone(),
            may_have_acted: false,
            interruption: String::new(),
            is_unsure: false,
            since: micros(self.environment.now()),
        };
        loop {
            let condition = KeyCondition::Absent(self.place.record(&call.name));
            match self.environment.write(self.take_write(&call, condition, &progress)).await {
                Ok(KeyWriteReply::Done { revision, .. }) => {
                    return self.forward(&call, revision, &progress, backend).await;
                }
                Ok(KeyWriteReply::ConditionFailed { read }) => match read.into_first() {
                    Some(found) => {
                        if let Some(answer) = self.find(&mut call, found, &mut progress, backend).await {
                            return answer;
                        }
                    }
                    None => match call.name.other_spelling() {
                        // The only condition for a call with a key is that the other spelling of the key has no record.
                        Some(name) => call.name = name,
                        None => return CallAnswer::Refused(CallRefusal::Closed),
                    },
                },
                Err(error) => {
                    if let Some(answer) = self.failed(&call, error, &mut progress).await {
                        return answer;
                    }
                }
            }
            if self.environment.now() >= call.until {
                if progress.is_unsure {
                    self.withdraw(&call, &progress).await;
                }
                return CallAnswer::Again(
                    "this call, or another copy of it, is still under way".to_owned(),
                    None,
                );
            }
            self.environment.sleep(PAUSE).await;
        }
    }

    /// Returns the transaction that records an attempt. It succeeds only if the call's record is as expected, and the
    /// call is still needed.
    fn take_write(&self, call: &ShimCall, record: KeyCondition, progress: &AttemptProgress) -> KeyWrite {
        let key = self.place.record(&call.name);
        let AttemptProgress { attempt, since, .. } = progress;
        let state = CallState::Forwarding(attempt.clone());
        let taken = StoredCall { content: call.content.clone(), since: *since, state };
        let open = OpenRecord {
            method: call.content.method.clone(),
            path: call.content.path.clone(),
            at: micros(self.environment.now()),
            shim: attempt.shim.clone(),
            why: String::new(),
            since: *since,
            waiting: progress.interruption.clone(),
        };
        let then = vec![
            KeyChange::Put(key.clone(), taken.write()),
            KeyChange::Put(self.place.open(&call.name), write(&open).into()),
        ];
        let other = call.name.other_spelling().filter(|_| ShimRule::OneSpelling.holds());
        let is_new = matches!(record, KeyCondition::Absent(_));
        let mut when = vec![record];
        when.extend(other.filter(|_| is_new).map(|other| KeyCondition::Absent(self.place.record(&other))));
        when.extend(call.origin.iter().flat_map(super::CallOrigin::conditions));
        let owner = call.origin.as_ref().filter(|_| ShimRule::Guard.holds());
        let guard = owner.and_then(|origin| Some(origin.keys.owner(&origin.call.key, origin.epoch?)));
        let guards = guard.into_iter().collect();
        KeyWrite { guards, when, then, otherwise: vec![KeySpan::one(key)], ..KeyWrite::default() }
    }

    /// Continues with an existing record. Returns `None` if the record must be read again.
    async fn find(
        &self,
        call: &mut ShimCall,
        found: KeyValue,
        progress: &mut AttemptProgress,
        backend: &dyn BackendCall,
    ) -> Option<CallAnswer> {
        let revision = found.mod_revision;
        let Some(StoredCall { content, since, state }) = StoredCall::read(&found.value) else {
            let key = self.place.record(&call.name);
            return Some(CallAnswer::Again(format!("{key} holds something else than a call"), None));
        };
        progress.since = if since == 0 { progress.since } else { since };
        match content.mismatch(&call.content) {
            None => call.content = content,
            // A caller with a new token may try the call again.
            Some(ContentMismatch::Caller) if matches!(&state, CallState::Replied(reply) if reply.status == UNAUTHORIZED) =>
            {
                return self.take_over(call, revision, progress, backend).await;
            }
            Some(ContentMismatch::Caller) => {
                let header = content.caller.split(' ').next().unwrap_or_default().to_owned();
                return Some(CallAnswer::Refused(CallRefusal::Caller(header)));
            }
            Some(ContentMismatch::Request) => return Some(CallAnswer::Refused(CallRefusal::Other(content))),
        }
        match state {
            CallState::Replied(reply) => Some(CallAnswer::Reply(reply)),
            CallState::Unknown(why) => Some(self.ask_again(call, revision, why, backend).await),
            CallState::Acknowledged => Some(CallAnswer::Refused(CallRefusal::Acknowledged)),
            CallState::Forwarding(by) if by == progress.attempt => {
                Some(self.forward(call, revision, progress, backend).await)
            }
            CallState::Forwarding(by) if !self.has_ended(&by) && self.is_shim_alive(&by).await => None,
            CallState::Forwarding(_) => self.recover(call, revision, LEFT, progress, backend).await,
            CallState::Interrupted(why) => self.recover(call, revision, &why, progress, backend).await,
        }
    }

    /// Returns whether the shim that makes an attempt still has its session. If that is unknown, the shim counts as
    /// alive.
    pub(super) async fn is_shim_alive(&self, attempt: &CallAttempt) -> bool {
        match self.environment.read(vec![KeySpan::one(attempt.shim.clone())]).await {
            Ok(seen) => seen.get(&attempt.shim).is_some(),
            Err(_) => true,
        }
    }

    /// Handles a call whose shim has died or given up after it had recorded its attempt. The backend may have executed
    /// the call, or may still do so.
    async fn recover(
        &self,
        call: &ShimCall,
        revision: u64,
        why: &str,
        progress: &mut AttemptProgress,
        backend: &dyn BackendCall,
    ) -> Option<CallAnswer> {
        if !may_be_repeated(call, backend).await {
            return Some(self.find_out(call, revision, progress.since, why, backend).await);
        }
        progress.may_have_acted = true;
        why.clone_into(&mut progress.interruption);
        self.take_over(call, revision, progress, backend).await
    }

    /// Sends a call that has a record already, unless the record has changed since this revision.
    async fn take_over(
        &self,
        call: &ShimCall,
        revision: u64,
        progress: &mut AttemptProgress,
        backend: &dyn BackendCall,
    ) -> Option<CallAnswer> {
        let unchanged = KeyCondition::Unchanged(self.place.record(&call.name), revision);
        match self.environment.write(self.take_write(call, unchanged, progress)).await {
            Ok(KeyWriteReply::Done { revision, .. }) => {
                Some(self.forward(call, revision, progress, backend).await)
            }
            Ok(KeyWriteReply::ConditionFailed { read }) => {
                let is_unchanged = read.into_first().is_some_and(|found| found.mod_revision == revision);
                is_unchanged.then_some(CallAnswer::Refused(CallRefusal::Closed))
            }
            Err(error) => self.failed(call, error, progress).await,
        }
    }

    /// Continues after a transaction that was rejected, or whose response was lost. Returns `None` if the caller must
    /// try again.
    async fn failed(
        &self,
        call: &ShimCall,
        error: Error,
        progress: &mut AttemptProgress,
    ) -> Option<CallAnswer> {
        progress.is_unsure |= !error.had_no_effect();
        let is_fenced = error.code() == Some(ErrorCode::Fenced);
        if progress.is_unsure && !is_fenced {
            return None;
        }
        if progress.is_unsure {
            self.withdraw(call, progress).await;
        }
        Some(if is_fenced {
            CallAnswer::Refused(CallRefusal::Fenced)
        } else {
            CallAnswer::Away(error.to_string())
        })
    }

    /// Removes the record of this attempt.
    async fn withdraw(&self, call: &ShimCall, progress: &AttemptProgress) {
        let key = self.place.record(&call.name);
        loop {
            if let Ok(seen) = self.environment.read(vec![KeySpan::one(key.clone())]).await {
                let found = seen.get(&key);
                let is_own = |found: &&KeyValue| {
                    let state = StoredCall::read(&found.value).map(|record| record.state);
                    state == Some(CallState::Forwarding(progress.attempt.clone()))
                };
                let Some(own) = found.filter(is_own) else { return };
                let why = "Oarlock did not answer in time".to_owned();
                self.give_up(call, own.mod_revision, progress, why, None).await;
                return;
            }
            self.environment.sleep(PAUSE).await;
        }
    }

    /// Sends the call to the backend, and stores the response if the call's record still has this revision.
    async fn forward(
        &self,
        call: &ShimCall,
        revision: u64,
        progress: &AttemptProgress,
        backend: &dyn BackendCall,
    ) -> CallAnswer {
        let mut progress = progress.clone();
        let (mut cut, mut pause) = (0, BUSY_PAUSE);
        loop {
            let why = match backend.forward().await {
                Ok(reply) if progress.may_have_acted && is_no_answer(&reply) => {
                    let why = busy(&reply);
                    if self.environment.now() + pause >= call.until {
                        return self.give_up(call, revision, &progress, why, None).await;
                    }
                    self.environment.sleep(pause).await;
                    pause = (pause * 2).min(BUSY_PAUSE_MAX);
                    continue;
                }
                // On a route that repeats, `handle_reply` passes such a response on, and the caller tries again.
                Ok(reply) if call.repetition != Repetition::Repeat && is_from_proxy(&reply) => {
                    format!("the backend, or a proxy before it, answers with status {}", reply.status)
                }
                Ok(reply) => return self.handle_reply(call, revision, progress, reply).await,
                Err(ForwardError::Lost(why)) => {
                    return self.settle(call, revision, progress.since, CallState::Unknown(why)).await;
                }
                Err(ForwardError::Undone(why, reply)) => {
                    return self.give_up(call, revision, &progress, why, reply).await;
                }
                Err(ForwardError::Cut(why)) => why,
            };
            if call.repetition != Repetition::Repeat {
                return self.find_out(call, revision, progress.since, &why, backend).await;
            }
            progress.may_have_acted = true;
            cut += 1;
            if cut == SENT_MAX {
                return self.give_up(call, revision, &progress, why, None).await;
            }
            self.environment.sleep(PAUSE).await;
        }
    }

    /// Stores a response, unless it says "try again later" to a call that may be repeated. The caller gets such a
    /// response unchanged, with its `Retry-After`, and its next attempt is forwarded.
    async fn handle_reply(
        &self,
        call: &ShimCall,
        revision: u64,
        mut progress: AttemptProgress,
        reply: StoredReply,
    ) -> CallAnswer {
        match reply.try_later().filter(|_| call.repetition == Repetition::Repeat) {
            Some(later @ (TryLater::NotStarted | TryLater::Unavailable)) => {
                progress.may_have_acted |= later == TryLater::Unavailable;
                let why = format!("the backend answers with status {}", reply.status);
                self.give_up(call, revision, &progress, why, Some(reply)).await
            }
            Some(TryLater::Conflict) | None => {
                self.settle(call, revision, progress.since, CallState::Replied(reply)).await
            }
        }
    }

    /// Finds out the outcome of a call that the backend may have executed, and that must not be sent again.
    async fn find_out(
        &self,
        call: &ShimCall,
        revision: u64,
        since: u64,
        why: &str,
        backend: &dyn BackendCall,
    ) -> CallAnswer {
        let told = if call.repetition == Repetition::Ask { self.ask(call, backend).await } else { None };
        let state = told.map_or_else(|| CallState::Unknown(why.to_owned()), CallState::Replied);
        self.settle(call, revision, since, state).await
    }

    /// Queries the backend for the outcome until it confirms the call, or until the time for that is over.
    async fn ask(&self, call: &ShimCall, backend: &dyn BackendCall) -> Option<StoredReply> {
        let end = self.environment.now() + call.ask_for;
        loop {
            if let Some(reply) = backend.ask().await {
                return Some(reply);
            }
            if self.environment.now() >= end {
                return None;
            }
            self.environment.sleep(ASK_PAUSE).await;
        }
    }

    /// Queries the backend again for a call whose outcome was unknown at the last attempt, because the backend may know
    /// the outcome now.
    async fn ask_again(
        &self,
        call: &ShimCall,
        revision: u64,
        why: String,
        backend: &dyn BackendCall,
    ) -> CallAnswer {
        let may_know = call.repetition == Repetition::Ask && ShimRule::AskAgain.holds();
        let told = if may_know { backend.ask().await } else { None };
        match told {
            Some(reply) => self.settle(call, revision, 0, CallState::Replied(reply)).await,
            None => CallAnswer::Unknown(why),
        }
    }
}

/// Returns whether the response to a copy that was sent after an interruption leaves the outcome open.
fn is_no_answer(reply: &StoredReply) -> bool {
    ShimRule::LaterIsNoAnswer.holds() && reply.try_later().is_some()
}

/// Returns whether a response only says that a proxy has none from the backend.
fn is_from_proxy(reply: &StoredReply) -> bool {
    ShimRule::ProxyIsNoAnswer.holds() && reply.is_interruption()
}

fn busy(reply: &StoredReply) -> String {
    format!(
        "the call was interrupted and sent again, and the backend answers {}: it still works on the first copy, or takes \
         none now",
        reply.status
    )
}

/// Returns whether a call may be sent again that the backend may have executed.
async fn may_be_repeated(call: &ShimCall, backend: &dyn BackendCall) -> bool {
    match call.repetition {
        Repetition::Repeat => true,
        Repetition::Ask if !ShimRule::OnlyYesCounts.holds() => backend.ask().await.is_none(),
        Repetition::Ask | Repetition::Once => !ShimRule::RouteDecides.holds(),
    }
}
