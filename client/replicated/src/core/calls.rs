//! Calls of a handler to other services. Each is sent until there is a response, or until it is certain that there will
//! be none.
//!
//! A response that means "try again later" does not end a call, and neither does a mistake that an operator can still
//! correct.

use super::engine::{CalledService, CopyHandling};
use super::rules::ReplicaRule;
use super::run::{BegunStep, HandlerRun, RunStop};
use super::runtime::{OutgoingCall, SendOutcome};
use crate::message::{Request, Response};
use crate::records::{
    self, AttemptRecord, BODY_BYTES_MAX, HandlerMismatch, StepAction, StepAnswer, UnknownStep,
};
use crate::try_later::{ConflictTimer, TryLater};

/// Call that has no response yet.
struct UnansweredCall<'a> {
    backend: &'a str,
    service: CalledService,
    /// True if the call may be sent again.
    is_repeatable: bool,
    step: u32,
    made: &'a StepAction,
    request: Request,
}

impl HandlerRun {
    /// Calls a service, or returns the response from the journal.
    pub(crate) async fn call(&self, backend: &str, request: Request) -> StepAnswer {
        let exact = request.exact().map(|hash| records::asked(backend, &hash));
        let made = StepAction {
            what: format!("{backend}: {request}"),
            hash: records::asked(backend, &request.hash()),
            exact,
        };
        let BegunStep { step, known, attempt } = self.begin(&made).await;
        let service = self.place.engine.backends.get(backend).copied();
        if service.is_some_and(|service| service.copies != CopyHandling::Anew) {
            self.lock().calls.insert(backend.to_owned(), self.id(step));
        }
        if let Some(answer) = known {
            return answer;
        }
        let Some(service) = service else {
            let why = format!("it calls {backend:?}, and the settings have no backend of that name");
            return self.stop(RunStop::Again(why)).await;
        };
        // Checked before the log records that the call may have been sent.
        if let Err(why) = request.check() {
            return self.stop(RunStop::Again(format!("{}: {why}", made.what))).await;
        }
        let was_sent_once = attempt.as_ref().is_some_and(|attempt| attempt.once && !attempt.undone);
        // A shim that was added since then does not know the call.
        let is_repeatable = self.is_repeatable(step, backend, service).await && !was_sent_once;
        let is_logged =
            self.place.engine.is_interleaved || (!is_repeatable && ReplicaRule::AttemptFirst.holds());
        self.barrier(step, &made, is_logged && attempt.is_none(), !is_repeatable).await;
        let may_have_left = match attempt {
            Some(attempt) if attempt.undone => {
                self.attempt_again(step, AttemptRecord { undone: false, once: !is_repeatable, ..attempt })
                    .await;
                false
            }
            Some(_) => !is_repeatable,
            // The process that began the call may have expected a shim.
            None => service.copies == CopyHandling::Shim && !is_repeatable && self.job.is_resumed(step),
        };
        let call = UnansweredCall { backend, service, is_repeatable, step, made: &made, request };
        let reason = "its caller ended before it had logged an answer, and the service cannot be asked again";
        let first =
            if may_have_left { Err(format!("{}: {reason}", made.what)) } else { self.send(&call).await };
        let answer = match first {
            Err(reason) if service.waits => self.wait_for_answer(&call, reason).await,
            other => other,
        };
        let answer = answer.unwrap_or_else(|reason| {
            let (key, id) = (&self.place.key, &self.job.id);
            let what =
                format!("nobody knows whether a call of request {id:?} of {key:?} has happened: {reason}");
            self.place.engine.runtime.report(what);
            StepAnswer::Unknown(reason)
        });
        // If an operator has entered the response, it is in the log already.
        if !self.job.is_answered(step) {
            self.note(step, made.clone(), answer.clone()).await;
        }
        answer
    }

    /// Returns whether the service recognises repeated calls. Waits until that is known.
    async fn is_repeatable(&self, step: u32, backend: &str, service: CalledService) -> bool {
        match service.copies {
            CopyHandling::Anew => return false,
            CopyHandling::Recognised => return true,
            CopyHandling::Shim if !ReplicaRule::LookForShim.holds() => return true,
            CopyHandling::Shim => {}
        }
        for attempt in 1.. {
            match self.place.engine.runtime.has_shim(backend).await {
                Ok(false) if self.place.engine.voter.is_some() => {
                    let why =
                        format!("replicas that vote call {backend:?} through a shim, and there is none");
                    return self.stop(RunStop::Again(why)).await;
                }
                Ok(has_shim) => return has_shim,
                Err(reason) => {
                    let reason = format!("{backend:?} does not answer: {reason}");
                    self.wait_to_retry_call(step, attempt, &reason).await;
                }
            }
        }
        unreachable!("attempts never run out")
    }

    /// Sends a call until there is a final response. An error says why the outcome is unknown.
    async fn send(&self, call: &UnansweredCall<'_>) -> Result<StepAnswer, String> {
        let (engine, backend, made) = (&self.place.engine, call.backend, call.made);
        let is_voter = engine.voter.is_some();
        let mut outgoing = OutgoingCall {
            backend: backend.to_owned(),
            id: self.id(call.step),
            has_shim: call.service.copies == CopyHandling::Shim && call.is_repeatable,
            epoch: (!is_voter).then_some(self.place.epoch),
            digest: is_voter.then(|| self.digest("")),
            request: call.request.clone(),
        };
        let (mut is_copy, mut conflicts) = (self.job.is_resumed(call.step), ConflictTimer::default());
        for attempt in 1.. {
            let reason = match engine.runtime.call(outgoing.clone()).await {
                SendOutcome::Answered(response) => {
                    let Some(later) = self.try_later(call, &response, is_copy, &mut conflicts) else {
                        return Ok(self.journal_answer(response, made));
                    };
                    is_copy |= later == TryLater::Unavailable;
                    format!("{backend:?} answers with status {}", response.status)
                }
                SendOutcome::Unknown(reason) => return Err(reason),
                SendOutcome::TooLarge(reason) => return Ok(self.lost_answer(made, &reason)),
                SendOutcome::Refused(reason) => {
                    self.report(&format!("a call was not sent, and will not be: {}: {reason}", made.what));
                    return Ok(StepAnswer::Refused(reason));
                }
                SendOutcome::Misconfigured(reason) => {
                    return self.stop(RunStop::Again(format!("{}: {reason}", made.what))).await;
                }
                SendOutcome::Broken(reason) if !call.is_repeatable => {
                    return Err(format!("{}: {reason}", made.what));
                }
                SendOutcome::Differs(journal) => match outgoing.request.rounded.take() {
                    // An earlier release may have sent the call, with rounded numbers.
                    Some(rounded) => {
                        outgoing.request.body = rounded;
                        continue;
                    }
                    None => {
                        let (step, handler, version) = (call.step, made.what.clone(), self.version);
                        return self
                            .stop(RunStop::Misfit(HandlerMismatch { step, journal, handler, version }))
                            .await;
                    }
                },
                SendOutcome::Late(reason) => {
                    self.wait_to_retry(attempt, &format!("{backend:?} refuses a call: {reason}")).await;
                    return self.stop(RunStop::Reload).await;
                }
                SendOutcome::Unreached(reason) => format!("{backend:?} does not answer: {reason}"),
                SendOutcome::Broken(reason) => {
                    is_copy = true;
                    format!("{backend:?} does not answer: {reason}")
                }
            };
            self.wait_to_retry_call(call.step, attempt, &reason).await;
        }
        unreachable!("attempts never run out")
    }

    /// Returns why the call must be sent again, or `None` if the response is final. `is_copy` is true if the service
    /// may be executing an earlier attempt.
    fn try_later(
        &self,
        call: &UnansweredCall<'_>,
        response: &Response,
        is_copy: bool,
        conflicts: &mut ConflictTimer,
    ) -> Option<TryLater> {
        if call.service.copies != CopyHandling::Recognised || !ReplicaRule::NotNow.holds() {
            return None;
        }
        match TryLater::of(response.status, &response.headers)? {
            TryLater::Conflict if !is_copy => None,
            TryLater::Conflict if conflicts.is_final(self.place.engine.now()) => {
                self.report(&format!(
                    "{:?} has answered a repeated call with status 409 for ten minutes, so that is its answer",
                    call.backend
                ));
                None
            }
            later => Some(later),
        }
    }

    /// Converts a service's response for the journal.
    fn journal_answer(&self, response: Response, made: &StepAction) -> StepAnswer {
        // A body that is not text needs more space there.
        let length = records::write(&response).len();
        if length <= BODY_BYTES_MAX {
            return StepAnswer::Response(response);
        }
        let status = response.status;
        let limit = format!("the journal takes {BODY_BYTES_MAX}");
        self.lost_answer(made, &format!("answered with status {status} and {length} bytes, and {limit}"))
    }

    /// Returns the result of a call that was executed, but whose response is lost for good.
    fn lost_answer(&self, made: &StepAction, reason: &str) -> StepAnswer {
        let reason = format!("{}: {reason}", made.what);
        self.report(&format!("an answer is lost: {reason}"));
        StepAnswer::Unknown(reason)
    }

    /// Waits until an operator enters the outcome of a call. An error means that the handler continues without it.
    async fn wait_for_answer(&self, call: &UnansweredCall<'_>, reason: String) -> Result<StepAnswer, String> {
        let mut reason = reason;
        for attempt in 1.. {
            let unknown = UnknownStep {
                step: call.step,
                backend: call.backend.to_owned(),
                what: call.made.what.clone(),
                has_shim: call.is_repeatable,
            };
            self.wait_for_operator(attempt, &reason, unknown).await;
            if call.is_repeatable {
                // The operator has entered the outcome at the shim.
                match self.send(call).await {
                    Err(still) => reason = still,
                    known => return known,
                }
            } else if let Some(answer) = self.operator_answer(call.step).await {
                return Ok(answer);
            }
        }
        unreachable!("attempts never run out")
    }
}
