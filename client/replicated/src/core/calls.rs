//! Calls of a handler to other services. Each is sent until there is a response, or until it is certain that there will
//! be none.
//!
//! A response that means "try again later" does not end a call, and neither does a mistake that an operator can still
//! correct.

use super::engine::{CalledService, CopyHandling};
use super::handover::StepPermit;
use super::rules::ReplicaRule;
use super::run::{BegunStep, HandlerRun, RunStop};
use super::runtime::{OutgoingCall, SendOutcome};
use crate::message::{Request, Response};
use crate::records::{self, AttemptRecord, BODY_BYTES_MAX, StepAction, StepAnswer, UnknownStep};
use crate::try_later::{ConflictTimer, TryLater, is_interruption};

/// Call that has no outcome yet.
struct UnansweredCall<'a> {
    service: CalledService,
    /// True if the call may be sent again.
    is_repeatable: bool,
    made: &'a StepAction,
    outgoing: OutgoingCall,
    /// True if this run has written the attempt, and has not marked it as undone since.
    is_recorded: bool,
    /// True while it is certain that no byte of the call has left any replica.
    is_unsent: bool,
    /// True if the service may be executing an earlier copy of the call.
    is_copy: bool,
    conflicts: ConflictTimer,
    /// Permit that delays a move of the slot until the outcome is stored, if the call cannot be repeated.
    permit: Option<StepPermit>,
}

/// Outcome of a call. An error says why it is unknown.
type CallResult = Result<StepAnswer, String>;

/// Result of sending a call once.
enum TryResult {
    Final(CallResult),
    /// The call is to be sent again, for this reason.
    Again(String),
}

impl HandlerRun {
    /// Calls a service, or returns the outcome from the journal.
    pub(crate) async fn call(&self, backend: &str, request: Request) -> StepAnswer {
        let made = StepAction {
            what: format!("{backend}: {request}"),
            hash: records::asked(backend, &request.hash()),
            exact: request.exact().map(|hash| records::asked(backend, &hash)),
        };
        let BegunStep { step, known, attempt } = self.begin(&made).await;
        let service = self.place.engine.backends.get(backend).copied();
        if service.is_some_and(|service| service.copies != CopyHandling::Anew) {
            self.lock().calls.insert(backend.to_owned(), self.id(step));
        }
        if let Some(answer) = known {
            return answer;
        }

        // These mistakes are found before the attempt is recorded, so that the corrected handler fits the journal.
        let Some(service) = service else {
            let why = format!("it calls {backend:?}, and the settings have no backend of that name");
            return self.stop(RunStop::Again(why)).await;
        };
        if let Err(why) = request.check() {
            return self.stop(RunStop::Again(format!("{}: {why}", made.what))).await;
        }

        let is_voter = self.place.engine.voter.is_some();
        let outgoing = OutgoingCall {
            backend: backend.to_owned(),
            id: self.id(step),
            has_shim: false,
            epoch: (!is_voter).then_some(self.place.epoch),
            digest: is_voter.then(|| self.digest("")),
            request,
        };
        let mut call = self.prepare(service, &made, outgoing, attempt.as_ref()).await;

        for round in 1.. {
            let answer = self.find_outcome(&mut call).await;
            // If an operator has entered the outcome, it is in the journal already.
            if self.job.is_answered(step) {
                return answer;
            }
            if let Some(stored) = self.note(step, &made, answer).await {
                return stored;
            }
            self.wait_to_retry_call(
                step,
                round,
                &format!("the voters have different outcomes of {}", made.what),
            )
            .await;
        }
        unreachable!("attempts never run out")
    }

    /// Finds out whether a call may have left before, and whether it may be repeated. `attempt` is that of an earlier run.
    async fn prepare<'a>(
        &self,
        service: CalledService,
        made: &'a StepAction,
        mut outgoing: OutgoingCall,
        attempt: Option<&AttemptRecord>,
    ) -> UnansweredCall<'a> {
        let step = outgoing.id.step;

        // A shim that was added since the call has left does not know the call.
        let was_sent_once = attempt.is_some_and(|attempt| attempt.once && !attempt.undone);
        let is_repeatable = self.is_repeatable(step, &outgoing.backend, service).await && !was_sent_once;
        outgoing.has_shim = service.copies == CopyHandling::Shim && is_repeatable;

        // Releases before 0.6 recorded no attempt if they expected the service to recognise copies. While both releases
        // run, that can have happened to any request, so status 409 is never trusted for a resumed step.
        let is_resumed = self.job.is_resumed(step) && service.copies != CopyHandling::Anew;
        let (may_have_left, is_copy) = match attempt {
            Some(attempt) => (!attempt.undone, !attempt.undone),
            None => (is_resumed && !self.job.has_complete_journal(), is_resumed),
        };

        let is_unsent = match self.place.engine.voter {
            // Another voter may send the call at any time.
            Some(_) => !ReplicaRule::VotersNeverUndo.holds(),
            None => !may_have_left || (is_repeatable && !ReplicaRule::UndoneByCreator.holds()),
        };
        let mut call = UnansweredCall {
            service,
            is_repeatable,
            made,
            outgoing,
            is_recorded: false,
            is_unsent,
            is_copy,
            conflicts: ConflictTimer::default(),
            permit: None,
        };

        // An operator can enter an outcome only for an attempt. One that exists is written again before the operator is
        // asked, so that no late write of an earlier run settles the call while the operator looks it up.
        let asks_operator = service.waits && !is_repeatable && ReplicaRule::OnlyOperatorSettles.holds();
        if may_have_left && (attempt.is_none() || asks_operator) {
            self.record_attempt(&mut call).await;
        }
        call
    }

    /// Returns the outcome of a call, as this replica sees it.
    async fn find_outcome(&self, call: &mut UnansweredCall<'_>) -> StepAnswer {
        let mut result = if call.is_repeatable || call.is_unsent {
            self.send(call).await
        } else {
            let reason =
                "its caller ended before it had logged an answer, and the service cannot be asked again";
            Err(format!("{}: {reason}", call.made.what))
        };

        if let (Err(reason), true) = (&result, call.service.waits) {
            // The next owner can wait for the operator just as well.
            call.permit = None;
            result = Ok(self.wait_for_answer(call, reason.clone()).await);
        }

        result.unwrap_or_else(|reason| {
            let (key, id) = (&self.place.key, &self.job.id);
            let what =
                format!("nobody knows whether a call of request {id:?} of {key:?} has happened: {reason}");
            self.place.engine.runtime.report(what);
            StepAnswer::Unknown(reason)
        })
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

    /// Sends a call until there is a final response.
    async fn send(&self, call: &mut UnansweredCall<'_>) -> CallResult {
        for attempt in 1.. {
            if !call.is_recorded {
                self.record_attempt(call).await;
            }
            assert!(call.is_repeatable || call.is_unsent, "a call that cannot be repeated leaves once");

            let sent = self.place.engine.runtime.call(call.outgoing.clone()).await;
            let has_left = !matches!(sent, SendOutcome::Unreached(_));
            if has_left && (ReplicaRule::UndoneIfUnsent.holds() || !call.is_repeatable) {
                call.is_unsent = false;
            }
            let reason = match self.interpret(call, sent, attempt).await {
                TryResult::Final(result) => return result,
                TryResult::Again(reason) => reason,
            };

            // The replica may stop during the pause. Its successor must then know that it may send the call.
            if call.is_unsent && ReplicaRule::MarkUndone.holds() {
                self.mark_undone(call.outgoing.id.step).await;
                call.is_recorded = !ReplicaRule::ClearUndone.holds();
            }
            call.permit = None;
            self.wait_to_retry_call(call.outgoing.id.step, attempt, &reason).await;
        }
        unreachable!("attempts never run out")
    }

    /// Records that the call may leave from now on.
    async fn record_attempt(&self, call: &mut UnansweredCall<'_>) {
        // The permit comes first. If the slot moved after the attempt, the successor could not know that nothing has left.
        let permit = self.wait_for_permit().await;
        call.permit = (!call.is_repeatable).then_some(permit);
        call.is_recorded = true;
        if !ReplicaRule::AttemptFirst.holds() {
            return self.place.ledger.stored().await;
        }

        let digest = call.outgoing.digest.clone();
        let own =
            AttemptRecord { once: !call.is_repeatable, digest, ..AttemptRecord::new(call.made.clone()) };
        let stored = self.barrier(call.outgoing.id.step, own).await;
        if call.outgoing.digest.is_some() && stored.digest.is_some() && ReplicaRule::RecordedDigest.holds() {
            call.outgoing.digest = stored.digest;
        }
    }

    /// Decides what follows from one try of a call.
    async fn interpret(&self, call: &mut UnansweredCall<'_>, sent: SendOutcome, attempt: u32) -> TryResult {
        let what = &call.made.what;
        let backend = call.outgoing.backend.clone();
        match sent {
            SendOutcome::Answered(response) => self.interpret_response(call, response),
            SendOutcome::Unknown(reason) => TryResult::Final(Err(reason)),
            SendOutcome::TooLarge(reason) => TryResult::Final(Ok(self.lost_answer(call.made, &reason))),
            SendOutcome::Refused(reason) => {
                self.report(&format!("a call was not sent, and will not be: {what}: {reason}"));
                TryResult::Final(Ok(StepAnswer::Refused(reason)))
            }
            SendOutcome::Misconfigured(reason) => {
                self.stop(RunStop::Again(format!("{what}: {reason}"))).await
            }
            SendOutcome::Unreached(reason) => {
                TryResult::Again(format!("{backend:?} does not answer: {reason}"))
            }
            SendOutcome::Broken(reason) if call.is_repeatable => {
                call.is_copy = true;
                TryResult::Again(format!("{backend:?} does not answer: {reason}"))
            }
            SendOutcome::Broken(reason) => TryResult::Final(Err(format!("{what}: {reason}"))),
            SendOutcome::Late(reason) => {
                self.wait_to_retry(attempt, &format!("{backend:?} refuses a call: {reason}")).await;
                self.stop(RunStop::Reload).await
            }
            SendOutcome::Differs(other_call) => {
                // A release before 0.3.0 may have sent the call, with rounded numbers.
                if let Some(rounded) = call.outgoing.request.rounded.take() {
                    call.outgoing.request.body = rounded;
                    return TryResult::Again(format!("{backend:?} may know a call with rounded numbers"));
                }

                // A release before 0.6 has sent another call as this step. The shim will never forward this one, and
                // its attempt must not keep the handler that fits from finishing the request.
                let step = call.outgoing.id.step;
                if self.place.engine.voter.is_none() {
                    self.mark_undone(step).await;
                }
                self.stop_at_mismatch(step, other_call, call.made).await
            }
        }
    }

    /// Decides whether a response is the outcome of a call.
    fn interpret_response(&self, call: &mut UnansweredCall<'_>, response: Response) -> TryResult {
        let status = response.status;
        let is_from_proxy =
            is_interruption(status, &response.headers) && ReplicaRule::ProxyErrorIsUnknown.holds();
        if is_from_proxy && !call.is_repeatable {
            let reason = format!("the service, or a proxy before it, answers with status {status}");
            return TryResult::Final(Err(format!("{}: {reason}", call.made.what)));
        }

        let Some(later) = self.try_later(call, &response) else {
            return TryResult::Final(Ok(self.journal_answer(response, call.made)));
        };
        call.is_copy |= later == TryLater::Unavailable;
        TryResult::Again(format!("{:?} answers with status {status}", call.outgoing.backend))
    }

    /// Returns why the call must be sent again, or `None` if the response is final.
    fn try_later(&self, call: &mut UnansweredCall<'_>, response: &Response) -> Option<TryLater> {
        if call.service.copies != CopyHandling::Recognised
            || !call.is_repeatable
            || !ReplicaRule::NotNow.holds()
        {
            return None;
        }
        match TryLater::of(response.status, &response.headers)? {
            TryLater::Conflict if !call.is_copy => None,
            TryLater::Conflict if call.conflicts.is_final(self.place.engine.uptime_micros()) => {
                self.report(&format!(
                    "{:?} has answered a repeated call with status 409 for ten minutes, so that is its answer",
                    call.outgoing.backend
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

    /// Waits until an operator enters the outcome of a call.
    async fn wait_for_answer(&self, call: &mut UnansweredCall<'_>, mut reason: String) -> StepAnswer {
        let step = call.outgoing.id.step;
        for attempt in 1.. {
            let unknown = UnknownStep {
                step,
                backend: call.outgoing.backend.clone(),
                what: call.made.what.clone(),
                has_shim: call.is_repeatable,
            };
            self.wait_for_operator(attempt, &reason, unknown).await;

            if call.is_repeatable {
                // The operator enters the outcome at the shim.
                match self.send(call).await {
                    Ok(answer) => return answer,
                    Err(still) => reason = still,
                }
            } else if let Some(answer) = self.operator_answer(step).await {
                return answer;
            }
        }
        unreachable!("attempts never run out")
    }
}
