//! Acquires a lock or a leadership on behalf of a client, and waits for it.
//!
//! An acquisition runs in a task of its own, so that it can clean up after its client has left. That can be late: the
//! client may have repeated its request at another member by then.
//!
//! | the request has | its session | the clean-up |
//! | --- | --- | --- |
//! | no `Idempotency-Key` | is unknown to all other requests | closes the session |
//! | a key | is opened once, by an idempotent write, and so is shared with all repetitions | only leaves the queue |
//!
//! So no clean-up releases a grant that a repetition has got. A repetition that still waits joins the queue again. A
//! grant that no request with the key picks up ends with its time to live. If the member ends a request with a key, there
//! is no clean-up, so that the repetition finds its place in the queue.

use super::claim_history::{self, ClaimHistory};
use super::lock_session::{HeldLock, LockSession};
use super::lock_token::LockSecret;
use super::{RETAIN_MS, RestApi, RestCaller, checksum, key_reused};
use crate::ask::follow::FeedMessage;
use crate::http_api::{HttpApiError, unexpected};
use axum::http::StatusCode;
use bytes::Bytes;
use futures::FutureExt;
use oarlock_base::ledger::MemoryUse;
use oarlock_base::net::remote;
use oarlock_node::core::request::{Refusal, WriteRequest};
use oarlock_node::shell::handle::StreamPurpose;
use oarlock_types::command::{IdempotencyKey, OpenSession, ReplyBody, shown};
use oarlock_types::lock::{Acquire, LockEvent, LockKind, LockMode, LockOp, LockReply, LockSpec};
use oarlock_types::{Cause, Command, Revision, SessionId};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

/// Memory of an acquisition's task and of its watch, in bytes.
const TASK_BYTES: usize = 8 << 10;
/// Number of attempts to clean up, and the pause between them. After that, the claim stays until its session expires.
const CLEAN_UP_TRIES: u32 = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A client's request for a lock or a leadership.
#[derive(Debug)]
pub(super) struct AcquireOptions {
    pub(super) name: Bytes,
    pub(super) kind: LockKind,
    pub(super) ttl: Duration,
    pub(super) wait: Duration,
    pub(super) lock_delay: Duration,
    pub(super) priority: u32,
    pub(super) value: Option<Bytes>,
    pub(super) idempotency_key: Option<Bytes>,
}

type Responder = oneshot::Sender<Result<HeldLock, HttpApiError>>;

/// Acquires a lock. Dropping the future abandons the request.
pub(super) async fn acquire(
    api: &RestApi,
    caller: RestCaller,
    options: AcquireOptions,
) -> Result<HeldLock, HttpApiError> {
    let unavailable = |text| HttpApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", text);
    let mut out_of_service = pin!(api.handle.wait_until_out_of_service(StreamPurpose::Grant));
    // A request that would be ended at once must not queue for a lock first.
    if let Some(reason) = (&mut out_of_service).now_or_never() {
        return Err(unavailable(reason.to_string()));
    }

    let bytes = TASK_BYTES + 2 * options.name.len() + options.value.as_ref().map_or(0, Bytes::len);
    let account = remote::account();
    // A long wait must not take the reserve that sessions need for their streams.
    let has_room = if options.wait.is_zero() {
        account.has_room_for_stream(bytes)
    } else {
        account.has_room(MemoryUse::Standing, bytes)
    };
    if !has_room {
        return Err(Refusal::Busy { queue: "this connection's part of --memory-limit-bytes" }.into());
    }
    let charge = account.charge(MemoryUse::Standing, bytes);

    let (responder, mut response) = oneshot::channel();
    let is_sent_away = Arc::new(AtomicBool::new(false));
    let seen_by_task = Arc::clone(&is_sent_away);
    // This ends with the request. Otherwise the sessions of clients that have left would delay the writes of others.
    let request = Arc::new(());
    let interest = Arc::downgrade(&request);
    api.tasks.spawn(remote::inherit_remote(async move {
        run(caller, &options, responder, &seen_by_task, interest).await;
        drop(charge);
    }));
    let error = tokio::select! {
        biased;
        response = &mut response => return response.unwrap_or_else(|_| Err(Refusal::ShuttingDown.into())),
        reason = out_of_service => unavailable(reason.to_string()),
        () = api.closing.wait_for_begin() => Refusal::ShuttingDown.into(),
    };

    // The flag is set before `response` is dropped, which the task would take for a client that has left.
    is_sent_away.store(true, Ordering::SeqCst);
    Err(error)
}

async fn run(
    caller: RestCaller,
    options: &AcquireOptions,
    mut responder: Responder,
    is_sent_away: &AtomicBool,
    interest: Weak<()>,
) {
    let deadline = Instant::now() + options.wait;
    let (session, opened, is_repeated) = match open_session(caller, options, interest).await {
        Ok(opened) => opened,
        Err(error) => return drop(responder.send(Err(error))),
    };

    let acquisition = HttpAcquisition { session, opened, options, deadline };
    let result = acquisition.take(is_repeated, &mut responder).await;
    let result = result.map_err(|error| acquisition.session.explain(error));

    // A conflict means that the claim has never entered the queue, or has left it.
    let may_be_queued = result.as_ref().is_err_and(|error| !error.is(StatusCode::CONFLICT));
    let keeps_place = is_sent_away.load(Ordering::SeqCst)
        || result.as_ref().is_err_and(|error| error.is(StatusCode::SERVICE_UNAVAILABLE));
    let is_granted = result.is_ok();
    let is_sent = responder.send(result).is_ok();

    let session = &acquisition.session;
    match options.idempotency_key {
        None if !(is_granted && is_sent) => retry(|| session.close()).await,
        Some(_) if may_be_queued && !keeps_place && !options.wait.is_zero() => {
            retry(|| session.cancel()).await
        }
        None | Some(_) => {}
    }
}

/// Opens the session, or finds that of an earlier request with the same key. Also returns the revision of the
/// opening, and true for an earlier request.
async fn open_session(
    caller: RestCaller,
    options: &AcquireOptions,
    interest: Weak<()>,
) -> Result<(LockSession, Revision, bool), HttpApiError> {
    let AcquireOptions { name, kind, ttl, wait, lock_delay, priority, value, idempotency_key } = options;
    let secret =
        idempotency_key.as_ref().map_or_else(LockSecret::random, |key| LockSecret::of_key(key, name));

    // A repetition may wait for another time, such as the rest of the first one.
    let numbers =
        [millis(*ttl), millis(*lock_delay), (*priority).into(), (*kind == LockKind::Election).into()];
    let numbers = numbers.map(u64::to_be_bytes);
    let idempotency = idempotency_key.is_some().then(|| IdempotencyKey {
        key: secret.opening_key().into(),
        retain_ms: RETAIN_MS + millis(*wait + *ttl),
        not_after_ms: 0,
        checksum: checksum([numbers.as_flattened(), value.as_deref().unwrap_or_default()]),
    });

    let open = Command::OpenSession(OpenSession {
        id: SessionId(0),
        secret: secret.of_session(*kind, name),
        timeout_ms: millis(*ttl),
        principal: String::new(),
        is_lease: false,
    });
    let reply = caller.write_while(WriteRequest { idempotency, ..WriteRequest::of(open) }, interest).await?;
    let ReplyBody::SessionOpened { session: id, .. } = reply.body else { return Err(key_reused()) };
    Ok((LockSession { caller, name: name.clone(), kind: *kind, id, secret }, reply.revision, reply.repeated))
}

/// Repeats a step of the clean-up while its error is temporary.
async fn retry<F: Future<Output = Result<(), HttpApiError>>>(step: impl Fn() -> F) {
    for _ in 0..CLEAN_UP_TRIES {
        match step().await {
            Err(error) if error.is_temporary() => sleep(RETRY_PAUSE).await,
            Ok(()) | Err(_) => return,
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Position of a claim after a request for its lock.
enum EnteredClaim {
    /// The claim holds the lock, with this fencing token.
    Holding(Revision),
    /// The claim waited at this revision.
    Waiting(Revision),
}

/// An acquisition whose session is open.
struct HttpAcquisition<'o> {
    session: LockSession,
    /// Revision at which the session was opened.
    opened: Revision,
    options: &'o AcquireOptions,
    /// End of the wait.
    deadline: Instant,
}

impl HttpAcquisition<'_> {
    async fn take(&self, is_repeated: bool, responder: &mut Responder) -> Result<HeldLock, HttpApiError> {
        let abandoned = || HttpApiError::new(StatusCode::REQUEST_TIMEOUT, "abandoned", "the client has left");
        if is_repeated {
            // The session may have ended, or may be about to expire.
            self.check_not_released().await?;
            self.check_not_ended().await?;
            self.session.keep_alive().await?;
        }
        if responder.is_closed() {
            return Err(abandoned());
        }

        // The first write is never interrupted, so that the clean-up comes after it.
        let fencing_token = match self.enter().await? {
            EnteredClaim::Holding(token) => token,
            EnteredClaim::Waiting(_) if self.options.wait.is_zero() => return Err(self.taken()),
            EnteredClaim::Waiting(revision) => {
                let granted = tokio::select! {
                    granted = self.wait_for_grant(revision) => Some(granted?),
                    () = sleep_until(self.deadline) => None,
                    error = self.keep_alive_while_waiting() => return Err(error),
                    () = responder.closed() => return Err(abandoned()),
                };
                match granted {
                    Some(token) => token,
                    None => self.give_up().await?,
                }
            }
        };

        // The grant may be old, so it is checked, and gets its whole time to live. That check is linearizable, so the
        // next one sees any release that began before the grant.
        let held = self.session.renew(fencing_token).await?;
        self.check_not_released().await?;
        Ok(held)
    }

    /// Fails if the holder has begun a release, which closes the session.
    async fn check_not_released(&self) -> Result<(), HttpApiError> {
        if self.session.prove().await?.last_sequence == 0 { Ok(()) } else { Err(self.session.lost()) }
    }

    /// Fails if the claim has lost a hold or was revoked, so that it does not ask for the lock again.
    async fn check_not_ended(&self) -> Result<(), HttpApiError> {
        let (state, revision) = self.session.claim_state_at().await?;
        match claim_history::search(&self.session, self.opened, revision).await? {
            ClaimHistory::Intact => Ok(()),
            // A claim that holds or waits has passed this check when it entered.
            ClaimHistory::Unknown if state.is_some() => Ok(()),
            // It may have been revoked.
            ClaimHistory::Unknown => Err(self.session.lost()),
            ClaimHistory::Ended => Err(self.end().await),
        }
    }

    /// Closes the session of a claim that has ended, which also takes back a later grant or place in the queue.
    async fn end(&self) -> HttpApiError {
        let _ = self.session.close().await;
        self.session.lost()
    }

    /// Asks for the lock. A claim that holds it or waits for it already stays as it is.
    async fn enter(&self) -> Result<EnteredClaim, HttpApiError> {
        self.request_lock(!self.options.wait.is_zero()).await
    }

    async fn request_lock(&self, wait: bool) -> Result<EnteredClaim, HttpApiError> {
        let AcquireOptions { name, kind, priority, lock_delay, value, .. } = self.options;
        // `oarlock lock why` shows the metadata. In an election, it is the leader's value.
        let metadata = match (value, remote::address()) {
            (Some(value), _) => value.clone(),
            (None, Some(address)) if *kind == LockKind::Mutex => format!("HTTP client {address}").into(),
            (None, _) => Bytes::new(),
        };
        let acquire = Command::Lock(LockOp::Acquire(Acquire {
            locks: vec![LockSpec { name: name.clone(), kind: *kind, mode: LockMode::Exclusive }],
            claim: self.session.claim(),
            wait,
            metadata,
            priority: *priority,
            preempt: false,
            lock_delay_ms: millis(*lock_delay),
        }));

        let reply = self.session.caller.write(WriteRequest::of(acquire)).await;
        let reply = reply.map_err(|error| if error.is_lock_taken() { self.taken() } else { error })?;

        // Another request with this key may have made the claim, and it may have been revoked just before this write.
        if self.options.idempotency_key.is_some()
            && claim_history::search(&self.session, self.opened, reply.revision).await? == ClaimHistory::Ended
        {
            return Err(self.end().await);
        }
        match reply.body {
            ReplyBody::Lock(LockReply::Granted { token }) => Ok(EnteredClaim::Holding(token)),
            ReplyBody::Lock(LockReply::Queued { .. }) => Ok(EnteredClaim::Waiting(reply.revision)),
            _ => Err(unexpected()),
        }
    }

    /// Waits until a claim that waited at `revision` is granted, and returns its fencing token.
    async fn wait_for_grant(&self, mut revision: Revision) -> Result<Revision, HttpApiError> {
        loop {
            if let Some(token) = self.watch_claim(revision).await? {
                return Ok(token);
            }
            match self.enter().await? {
                EnteredClaim::Holding(token) => return Ok(token),
                EnteredClaim::Waiting(again) => revision = again,
            }
        }
    }

    /// Waits for the first change of the claim after `revision`. Returns `None` if the claim must ask for the lock again.
    async fn watch_claim(&self, revision: Revision) -> Result<Option<Revision>, HttpApiError> {
        let mut feed = claim_history::watch(&self.session, revision)?;
        loop {
            let events = match feed.next().await? {
                FeedMessage::Events { events, .. } => events,
                FeedMessage::EventsLost => return Ok(None),
                FeedMessage::Created | FeedMessage::Progress { .. } => continue,
            };
            for event in events {
                match event.lock() {
                    Some(LockEvent::Granted { claim, .. }) if *claim == self.session.claim() => {
                        return Ok(Some(event.revision));
                    }
                    Some(LockEvent::Left { claim, .. }) if *claim == self.session.claim() => {
                        // The cause is the clean-up of another request with this key. Otherwise the session has ended,
                        // or an operator has revoked the claim.
                        return if event.cause == Cause::Request {
                            Ok(None)
                        } else {
                            Err(self.removed_from_queue())
                        };
                    }
                    Some(_) | None => {}
                }
            }
        }
    }

    /// Keeps the session alive, until that fails for good. An election of the cluster's leader does not end the wait.
    async fn keep_alive_while_waiting(&self) -> HttpApiError {
        let mut pause = self.options.ttl / 3;
        loop {
            sleep(pause).await;
            pause = match self.session.keep_alive().await {
                Ok(_) => self.options.ttl / 3,
                Err(error) if error.is_temporary() => RETRY_PAUSE,
                Err(error) => return error,
            };
        }
    }

    /// Leaves the queue at the end of the wait. Returns the fencing token if the grant came first.
    async fn give_up(&self) -> Result<Revision, HttpApiError> {
        match self.session.cancel().await {
            Ok(()) => Err(self.taken()),
            Err(error) if error.is(StatusCode::CONFLICT) => match self.request_lock(false).await? {
                EnteredClaim::Holding(token) => Ok(token),
                // This is the place of another request with this key.
                EnteredClaim::Waiting(_) => Err(self.taken()),
            },
            Err(error) => Err(error),
        }
    }

    fn removed_from_queue(&self) -> HttpApiError {
        let text = format!(
            "you no longer wait for {}: your request was revoked, or has expired. To wait again, send POST with a \
             new Idempotency-Key",
            shown(&self.options.name)
        );
        HttpApiError::new(StatusCode::GONE, "lost", text)
    }

    fn taken(&self) -> HttpApiError {
        let remedy = if self.options.wait.is_zero() { "to wait for it, add ?wait=1m" } else { "wait longer" };
        let text = format!("{} is taken; {remedy}, or see `oarlock lock why`", shown(&self.options.name));
        HttpApiError::new(StatusCode::CONFLICT, "taken", text)
    }
}
