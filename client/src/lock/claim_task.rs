//! Task behind a claim: requests the lock, tracks the claim's state, and releases the lock when the handle is dropped.
//!
//! A single task does all of this in sequence, so that no lock is leaked: if the handle is dropped before the response
//! arrives, the task releases the lock afterwards. A claim costs one write, one watch from the revision after the
//! response, and one write to release the lock. When the watch is cut off, by compaction or because the task was too
//! slow, the task reads the claim's state and watches from there.
//!
//! The watch delivers only the events of this claim, so that the cost for a waiter does not grow with the number of
//! waiters. Only while a caller wants to know the position in the queue does the task receive all events of the lock.

use super::claim::{Claim, LossCause};
use super::claim_status::{ClaimPhase, ClaimStatus, ClaimTracker};
use crate::error::{Error, Result};
use crate::session::{Session, SessionWatch, WatchMessage};
use bytes::Bytes;
use oarlock_proto::v1::{self, object_answer::Answer, object_op::Op, object_query::Query};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// Pause before a query is repeated that was refused temporarily.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of attempts to release a claim. After that, the session's end releases it. Several attempts may be
/// necessary, because the claim may be granted, or return to the queue, in the meantime.
const STEPS_MAX: usize = 8;

/// The request behind a claim.
#[derive(Clone, Debug)]
pub(crate) struct ClaimRequest {
    pub(crate) acquire: v1::AcquireRequest,
    pub(crate) guards: Vec<v1::Guard>,
}

/// The part of a claim that its public handles share. Dropping it releases the lock or leaves the queue.
#[derive(Debug)]
pub(crate) struct ClaimHandle {
    pub(crate) session: Session,
    pub(crate) claim: Claim,
    pub(crate) status: Arc<watch::Sender<ClaimStatus>>,
    /// True if a caller has asked for the claim's position in the queue.
    position_wanted: watch::Sender<bool>,
    name: Bytes,
    /// A message means that there is nothing to release. If the sender is dropped without a message, the task releases
    /// the claim.
    forget: oneshot::Sender<()>,
}

impl ClaimHandle {
    /// Starts a claim.
    pub(crate) fn begin(session: &Session, mut request: ClaimRequest) -> Self {
        let claim = Claim { session: session.id(), request: session.next_claim() };
        request.acquire.claim = Some(claim.into());
        let name = request.acquire.parts.first().map_or_else(Bytes::new, |part| part.name.clone());
        let status = Arc::new(watch::Sender::new(ClaimStatus::requested()));
        let (forget, forgotten) = oneshot::channel();
        let (position_wanted, is_position_wanted) = watch::channel(false);
        let claimant = ClaimTask {
            session: session.clone(),
            claim,
            request,
            status: status.clone(),
            position_wanted: is_position_wanted,
            forgotten,
        };
        tokio::spawn(claimant.run());
        Self { session: session.clone(), claim, status, position_wanted, name, forget }
    }

    /// Keeps the position in the queue up to date from now on. If the known position is `old`, it is cleared, unless it
    /// was kept up to date already.
    pub(crate) fn follow_position(&self, old: bool) {
        self.position_wanted.send_if_modified(|wanted| {
            let is_first = !std::mem::replace(wanted, true);
            if is_first && old {
                self.status.send_modify(ClaimStatus::forget_position);
            }
            is_first
        });
    }

    /// Returns the name of the lock, or of the first of several locks.
    pub(crate) fn name(&self) -> Bytes {
        self.name.clone()
    }

    /// Drops the handle without releasing anything, because the claim does not hold or wait for anything any more.
    pub(crate) fn forget(self) {
        let _ = self.forget.send(());
    }
}

struct ClaimTask {
    session: Session,
    claim: Claim,
    request: ClaimRequest,
    status: Arc<watch::Sender<ClaimStatus>>,
    position_wanted: watch::Receiver<bool>,
    forgotten: oneshot::Receiver<()>,
}

/// The start of the next watch.
enum NextWatch {
    /// Watch from this revision, without reading the current state.
    From(u64),
    /// Read the claim's current state, and watch from its revision.
    AfterRead,
    /// Read the claim's state. If the claim still waits, watch from the revision of that read. Otherwise watch from
    /// this revision, because the events since then say what happened.
    IfStillWaiting(u64),
}

/// Reason why the task stops tracking the claim.
enum ClaimEnd {
    /// There is nothing to release.
    Nothing,
    /// The handle was dropped.
    Abandoned,
    /// The server does not allow the claim to be watched.
    Refused(Error),
}

impl ClaimTask {
    async fn run(mut self) {
        let ClaimRequest { acquire, guards } = self.request.clone();
        let parts = acquire.parts.clone();
        let priority = acquire.priority;
        let answer = self.session.send_lock_op(Op::Acquire(acquire), guards, true).await;
        let response = match answer {
            Ok(response) => response,
            Err(error) => return self.refuse(error),
        };
        let from = response.header.unwrap_or_default().revision + 1;
        let mut tracker =
            ClaimTracker::new(self.claim, &parts, priority, &response.result.unwrap_or_default());
        self.status.send_modify(|status| tracker.update_status(status));
        match self.follow(&mut tracker, from).await {
            ClaimEnd::Nothing => {}
            ClaimEnd::Abandoned => self.give_up(&tracker).await,
            // A holder must hear of its loss before another client can get the lock.
            ClaimEnd::Refused(error) if tracker.waits_for().is_none() => {
                self.refuse(error);
                self.give_up(&tracker).await;
            }
            ClaimEnd::Refused(error) => {
                self.give_up(&tracker).await;
                self.refuse(error);
            }
        }
    }

    fn refuse(&self, error: Error) {
        self.status.send_modify(|status| status.set_phase(ClaimPhase::Rejected(error)));
    }

    /// Tracks the claim's state, over as many watches as needed.
    async fn follow(&mut self, tracker: &mut ClaimTracker, mut from: u64) -> ClaimEnd {
        loop {
            let follows_position = self.follows_position(tracker);
            if follows_position && tracker.needs_position() {
                match self.reread(tracker).await {
                    Ok(revision) => from = revision + 1,
                    Err(end) => return end,
                }
            }
            let claim = (!follows_position).then(|| self.claim.into());
            let Ok(mut watch) = self.session.watch_locks(tracker.names(), claim, from).await else {
                return self.session_over(tracker);
            };
            let next = match self.follow_watch(tracker, &mut watch, follows_position).await {
                Ok(next) => next,
                Err(end) => return end,
            };
            drop(watch);
            from = match next {
                NextWatch::From(revision) => revision,
                NextWatch::AfterRead => match self.reread(tracker).await {
                    Ok(revision) => revision + 1,
                    Err(end) => return end,
                },
                NextWatch::IfStillWaiting(start) => match self.read_claim(tracker).await {
                    Ok((places, revision)) if tracker.is_still_waiting(&places) => revision + 1,
                    Ok(_) => start,
                    Err(end) => return end,
                },
            };
        }
    }

    /// Returns whether a caller wants to know the position in the queue, for which all events of the locks are needed.
    fn follows_position(&self, tracker: &ClaimTracker) -> bool {
        *self.position_wanted.borrow() && tracker.waits_for().is_some()
    }

    /// Processes one watch until another has to replace it (`Ok`), or until the claim is not tracked any more.
    async fn follow_watch(
        &mut self,
        tracker: &mut ClaimTracker,
        watch: &mut SessionWatch,
        follows_position: bool,
    ) -> std::result::Result<NextWatch, ClaimEnd> {
        let lost = self.session.lost();
        tokio::pin!(lost);
        loop {
            let message = tokio::select! {
                biased;
                message = watch.next() => message,
                _ = &mut lost => return Err(self.session_over(tracker)),
                forgotten = &mut self.forgotten => {
                    return Err(if forgotten.is_ok() { ClaimEnd::Nothing } else { ClaimEnd::Abandoned });
                }
                () = wanted(&mut self.position_wanted), if !follows_position && tracker.waits_for().is_some() => {
                    return Ok(NextWatch::AfterRead);
                }
            };
            let mut latest = 0;
            match message {
                Some(WatchMessage::Locks(events)) => {
                    for event in &events {
                        latest = event.revision;
                        self.status.send_modify(|status| tracker.event(event, status));
                    }
                }
                Some(WatchMessage::Pools(_)) => {} // not sent for locks
                Some(WatchMessage::Interrupted(_)) if tracker.names().len() > 1 => {
                    return Ok(NextWatch::AfterRead);
                }
                Some(WatchMessage::Interrupted(start)) if tracker.waits_for().is_some() => {
                    return Ok(NextWatch::IfStillWaiting(start));
                }
                // Start where the watch ended, because the holder may have missed a request to release the lock.
                Some(WatchMessage::Interrupted(start)) => return Ok(NextWatch::From(start)),
                Some(WatchMessage::Ended(error)) if error.allows_new_watch() => {
                    tokio::time::sleep(PAUSE).await;
                    return Ok(NextWatch::AfterRead);
                }
                Some(WatchMessage::Ended(error)) => return Err(ClaimEnd::Refused(error)),
                None if self.session.is_over() => return Err(self.session_over(tracker)),
                None => return Ok(NextWatch::AfterRead),
            }
            if tracker.is_over() {
                return Err(ClaimEnd::Nothing);
            }
            if self.follows_position(tracker) != follows_position {
                // With several locks, the watches of the others may have reached other revisions.
                let is_single = tracker.names().len() == 1 && latest > 0;
                return Ok(if is_single { NextWatch::From(latest + 1) } else { NextWatch::AfterRead });
            }
            if follows_position && tracker.needs_position() {
                return Ok(NextWatch::AfterRead);
            }
        }
    }

    /// Reads the claim's current state and updates the tracker. Returns the revision that was read.
    async fn reread(&self, tracker: &mut ClaimTracker) -> std::result::Result<u64, ClaimEnd> {
        let (places, revision) = self.read_claim(tracker).await?;
        self.status.send_modify(|status| tracker.reread(&places, status));
        if tracker.is_over() { Err(ClaimEnd::Nothing) } else { Ok(revision) }
    }

    /// Reads the claim's current state. Also returns the revision that was read.
    async fn read_claim(
        &self,
        tracker: &mut ClaimTracker,
    ) -> std::result::Result<(Vec<v1::NamedPlace>, u64), ClaimEnd> {
        let Claim { session, request } = self.claim;
        let query = v1::ObjectsOfSessionRequest { session, request: Some(request), options: None };
        loop {
            match self.session.query_locks(Query::OfSession(query)).await {
                Ok((Answer::OfSession(places), revision)) => return Ok((places.places, revision)),
                Ok(_) => {
                    let message = "the server answered with something else than was asked".to_owned();
                    return Err(ClaimEnd::Refused(Error::Unknown { message }));
                }
                Err(_) if self.session.is_over() => return Err(self.session_over(tracker)),
                Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
                Err(error) => return Err(ClaimEnd::Refused(error)),
            }
        }
    }

    fn session_over(&self, tracker: &mut ClaimTracker) -> ClaimEnd {
        let cause = match self.session.state() {
            crate::SessionState::Lost { .. } => LossCause::Expired,
            crate::SessionState::Healthy | crate::SessionState::Jeopardy => LossCause::Closed,
        };
        self.status.send_modify(|status| tracker.session_over(cause, status));
        ClaimEnd::Nothing
    }

    /// Releases or cancels the claim at all its locks. The claim may have been granted or requeued since the last
    /// event, so each response decides the next step. If this fails, the session's end releases the rest.
    async fn give_up(&self, tracker: &ClaimTracker) {
        let holds = tracker.holds();
        let mut step = match tracker.waits_for() {
            Some(name) => Some(Op::Cancel(self.cancel(name))),
            None if holds.is_empty() => None,
            None => Some(Op::Release(v1::ReleaseRequest { holds, options: None })),
        };
        for _ in 0..STEPS_MAX {
            let Some(op) = step.take() else { return };
            let answer = self.session.send_lock_op(op.clone(), Vec::new(), true).await;
            step = self.next_step(op, answer, tracker).await;
        }
    }

    async fn next_step(
        &self,
        op: Op,
        answer: Result<v1::ObjectResponse>,
        tracker: &ClaimTracker,
    ) -> Option<Op> {
        use v1::object_refusal::Reason;
        let error = answer.err()?;
        match op {
            Op::Cancel(_) if error.is_refused(Reason::AlreadyGranted) => {
                let token = error.refusal().map_or(0, |refusal| refusal.token);
                let held = |name| v1::Held { name, claim: Some(self.claim.into()), token };
                let holds = tracker.names().into_iter().map(held).collect();
                Some(Op::Release(v1::ReleaseRequest { holds, options: None }))
            }
            Op::Release(release) if error.is_refused(Reason::NotHeld) => match &release.holds[..] {
                // A leader that was preempted is in the queue again.
                [only] => Some(Op::Cancel(self.cancel(only.name.clone()))),
                several => {
                    // Some locks are already lost. Release the others one by one.
                    for held in several {
                        let alone = v1::ReleaseRequest { holds: vec![held.clone()], options: None };
                        let _ = self.session.send_lock_op(Op::Release(alone), Vec::new(), true).await;
                    }
                    None
                }
            },
            _ => None,
        }
    }

    fn cancel(&self, name: Bytes) -> v1::CancelRequest {
        v1::CancelRequest { name, claim: Some(self.claim.into()), options: None }
    }
}

/// Completes when a caller asks for the position in the queue.
async fn wanted(place: &mut watch::Receiver<bool>) {
    if place.wait_for(|wanted| *wanted).await.is_err() {
        std::future::pending::<()>().await; // the handle was dropped, which `forgotten` reports
    }
}
