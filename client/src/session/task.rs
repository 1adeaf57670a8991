//! Task that keeps a session alive and sends its operations.
//!
//! **Invariants:** the validity that the program sees ends before the servers let the session expire. A write keeps its
//! sequence number on every stream, so it is executed once. Silence never counts as the loss of the session.

use super::attaching::AttachingSession;
use super::boot_instant::BootInstant;
use super::keep_alives::KeepAlives;
use super::pipeline::{PROBE_ID, Pipeline};
use super::seen::SeenHistory;
use super::slow_member::SlowMemberCheck;
use super::state::{SessionState, SessionValidity};
use super::stream::SessionStream;
use super::stream_end::{StreamEnd, stream_end};
use super::watches::{NewWatches, SessionWatches};
use crate::calls::{PAUSED_RETRY, not_sent};
use crate::client::Client;
use crate::credentials::LoginToken;
use crate::endpoints::StreamBackoff;
use crate::error::{Error, Result};
use crate::liveness_probe::LivenessProbe;
use bytes::Bytes;
use oarlock_proto::v1::{self, client_op::Op, server_item::Item, watch_frame::Kind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// Pause before the session repeats operations that were refused, or attaches again after a login.
const PAUSE: Duration = Duration::from_millis(50);
/// Minimum time limit for a member's response when the session attaches to it.
const ATTACH_TIME_MIN: Duration = Duration::from_millis(500);

/// Request of the session's handles to its task.
#[expect(clippy::large_enum_variant, reason = "nearly all are operations, which a box would only slow down")]
pub(super) enum SessionCommand {
    /// An operation.
    Op(QueuedOperation),
    /// Begins watches of locks or of a pool.
    Watch(NewWatches),
    /// Ends the watches that were begun together, identified by the number of the first one.
    Unwatch(u64),
}

/// Operation, and the channel to the caller that waits for its result.
pub(super) struct QueuedOperation {
    pub(super) op: Op,
    pub(super) guards: Vec<v1::Guard>,
    pub(super) exactly_once: bool,
    pub(super) reply: oneshot::Sender<Result<Item>>,
}

/// Keeps one session attached to one stream at a time.
pub(super) struct SessionTask {
    client: Client,
    session: u64,
    /// Number of replacements that the client had followed when it opened the session.
    lineages: u32,
    secret: Bytes,
    timeout: Duration,
    seen: SeenHistory,
    commands: mpsc::Receiver<SessionCommand>,
    validity: Arc<watch::Sender<SessionValidity>>,
    /// Rest of the pause after a failover or a recovery. Each refusal because of it notifies the receivers.
    pub(super) pause_left: watch::Sender<Duration>,
    pipeline: Pipeline,
    watches: SessionWatches,
    slow_member: SlowMemberCheck,
    /// True if all handles of the session were dropped.
    abandoned: bool,
    /// Id of the operation that closes the session, if closing was requested.
    close_id: Option<u64>,
    /// Token with which the latest stream was opened. The whole stream belongs to the token's user.
    token: LoginToken,
}

type StreamResult = std::result::Result<(), StreamEnd>;

impl SessionTask {
    pub(super) fn new(
        client: Client,
        session: u64,
        secret: Bytes,
        timeout: Duration,
        seen: SeenHistory,
        commands: mpsc::Receiver<SessionCommand>,
        validity: Arc<watch::Sender<SessionValidity>>,
    ) -> Self {
        Self {
            slow_member: SlowMemberCheck::new(client.clone()),
            lineages: client.inner.endpoints.epoch().lineages,
            client,
            session,
            secret,
            timeout,
            seen,
            commands,
            validity,
            pause_left: watch::Sender::new(Duration::ZERO),
            pipeline: Pipeline::new(),
            watches: SessionWatches::default(),
            abandoned: false,
            close_id: None,
            token: LoginToken::default(),
        }
    }

    /// Spawns the task.
    pub(super) fn start(self) -> tokio::task::AbortHandle {
        tokio::spawn(self.run()).abort_handle()
    }

    /// Attaches the session to one member after another, and carries its operations, until it ends.
    async fn run(mut self) {
        let mut backoff = StreamBackoff::default();
        loop {
            let url = self.client.inner.endpoints.next_url_for_stream().await;
            let chosen_at = Instant::now();
            let end = match self.attach(&url).await {
                Ok((stream, probe)) => {
                    backoff.reset();
                    self.slow_member.begin_stream(&url, stream.channel.clone(), chosen_at);
                    let client = self.client.clone();
                    let channel = stream.channel.clone();
                    let end = tokio::select! {
                        end = self.run_stream(stream, probe, chosen_at) => end,
                        never = client.keep_members_current(&channel.url) => match never {},
                        () = client.inner.endpoints.wait_for_move(channel.epoch) => StreamEnd::Moved,
                    };
                    self.slow_member.end_stream();
                    end
                }
                Err(end) => end,
            };

            match end {
                StreamEnd::Finished => return,
                StreamEnd::Moved => {}
                StreamEnd::LoginRequired(refused) => {
                    self.log_in(refused).await;
                    tokio::time::sleep(PAUSE.mul_f64(rand::random_range(0.5..1.5))).await;
                }
                // A session that was to be closed has ended as intended.
                StreamEnd::Lost(_) if self.close_id.is_some() => return,
                StreamEnd::Lost(cause) => return self.lose(cause),
                StreamEnd::Disconnected => {
                    self.client.inner.endpoints.note_failure_of_stream(&url, chosen_at.into_std());
                    if self.commands.is_closed() && self.pipeline.is_empty() {
                        return;
                    }
                    backoff.wait().await;
                }
            }
        }
    }

    /// Gets a new token. The next stream repeats the operations that were refused without it. If the cluster does not
    /// accept this client's credentials, the waiting callers get the error.
    async fn log_in(&mut self, refused: Error) {
        let renewed = self.client.renew_after(refused, &self.token);
        // The session must not expire because of a slow login. The login continues, and the next attempt uses its
        // result.
        if let Ok(error) = tokio::time::timeout(self.timeout / 3, renewed).await
            && !error.is_passing()
        {
            self.pipeline.fail_refused(&error);
        }
    }

    fn lose(&mut self, cause: String) {
        let error = Error::SessionLost { session: self.session, cause: cause.clone() };
        // The state changes first, so a caller that gets the error also finds the session lost.
        self.validity.send_modify(|validity| validity.state = SessionState::Lost { cause });
        self.pipeline.fail_all(&error);

        // Closing before draining keeps new operations from arriving behind the last one that is failed.
        self.commands.close();
        while let Ok(command) = self.commands.try_recv() {
            if let SessionCommand::Op(operation) = command {
                let _ = operation.reply.send(Err(error.clone()));
            }
        }
    }

    /// Opens a stream to an endpoint and attaches the session to it.
    async fn attach(&mut self, url: &str) -> std::result::Result<(SessionStream, LivenessProbe), StreamEnd> {
        let timeout = (self.timeout / 3).max(ATTACH_TIME_MIN);
        let sent = BootInstant::now();
        self.token = self.client.login_token();
        let silence_limit = self.client.inner.endpoints.silent.limit(self.timeout);
        let hello = self.seen.hello(self.session, self.secret.clone());
        let Self { client, seen, validity, .. } = &*self;
        let session = AttachingSession {
            client,
            session: self.session,
            lineages: self.lineages,
            seen,
            validity,
            timeout,
        };
        let attached = SessionStream::attach(session, (url, silence_limit), hello, &self.token);
        let attached = tokio::select! {
            attached = tokio::time::timeout(timeout, attached) => attached,
            never = session.keep_alive_elsewhere(url) => match never {},
        };

        match attached {
            Ok(Ok((stream, probe, welcome))) => {
                // This comes first: a session that has lost writes in a failover must not look valid again.
                self.seen.attach(&welcome).map_err(StreamEnd::Lost)?;
                self.confirm(sent, welcome.valid_for_ms);
                Ok((stream, probe))
            }
            Ok(Err(error)) if self.needs_login(&error) => Err(StreamEnd::LoginRequired(error)),
            Ok(Err(error)) => Err(stream_end(error)),
            Err(_late) => {
                let error = not_sent(&format!("{url} has not taken the session in time"));
                self.client.inner.endpoints.note_unreachable(url, &error);
                Err(StreamEnd::Disconnected)
            }
        }
    }

    /// Sends operations over one stream until the stream ends. The session began to attach to it at `begun`.
    async fn run_stream(
        &mut self,
        mut stream: SessionStream,
        mut probe: LivenessProbe,
        begun: Instant,
    ) -> StreamEnd {
        let mut keep_alives = KeepAlives::new(self.timeout, begun);
        let mut ticks = tokio::time::interval(keep_alives.interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();

        // Watches are sent first, because their events must arrive before responses that could reveal the same change.
        let mut repeated = self.watches.resume();
        repeated.extend(self.pipeline.take_unanswered());
        let mut step = self.send(&stream, repeated);

        let mut is_leaving = false;
        let mut resend_at = Instant::now();
        let mut has_refused = false;
        loop {
            if let Err(end) = step {
                return end;
            }
            // Results that only this member can return are worth waiting for. No new operations are sent meanwhile.
            if is_leaving && !self.pipeline.may_lose_results() {
                return StreamEnd::Moved;
            }

            let free_slots = if is_leaving { 0 } else { self.pipeline.free_slots() };
            // The time counts from the first refusal, or a steady flow of frames would put the repetition off for ever.
            if !has_refused && self.pipeline.has_refused() {
                resend_at = Instant::now() + if keep_alives.is_paused() { PAUSED_RETRY } else { PAUSE };
            }
            has_refused = self.pipeline.has_refused();

            step = tokio::select! {
                frame = stream.receive() => match frame {
                    Ok(frame) => {
                        probe.reset();
                        self.handle_frame(&stream, frame, &mut keep_alives, &mut ticks)
                    }
                    Err(broken) => Err(broken.into()),
                },
                count = self.commands.recv_many(&mut batch, free_slots), if free_slots > 0 && !self.abandoned => {
                    // The member owed no response until now, so its silence so far does not count.
                    if self.pipeline.is_empty() {
                        probe.reset();
                    }
                    self.accept(&stream, count, &mut batch)
                }
                () = tokio::time::sleep_until(resend_at), if has_refused => {
                    let refused = self.pipeline.take_refused();
                    self.send(&stream, refused)
                }
                // Callers should not have to wait for a silent member until the session is in jeopardy.
                () = probe.silence(), if !self.pipeline.is_empty() => {
                    self.client.inner.endpoints.silent.note_silence();
                    Err(StreamEnd::Disconnected)
                }
                () = self.slow_member.left(), if !is_leaving => {
                    is_leaving = true;
                    Ok(())
                }
                () = keep_alives.overdue() => Err(StreamEnd::Disconnected),
                _ = ticks.tick() => self.send_keep_alive(&stream, &mut keep_alives),
            };
        }
    }

    fn accept(
        &mut self,
        stream: &SessionStream,
        count: usize,
        batch: &mut Vec<SessionCommand>,
    ) -> StreamResult {
        debug_assert_eq!(count, batch.len(), "no command is left from an earlier batch");
        if count == 0 {
            // All handles were dropped. Finish the running operations, then let the session expire.
            self.abandoned = true;
            return if self.pipeline.is_empty() { Err(StreamEnd::Finished) } else { Ok(()) };
        }

        let mut ops: Vec<v1::ClientOp> = Vec::with_capacity(count);
        for command in batch.drain(..) {
            match command {
                SessionCommand::Op(operation) => ops.push(self.pipeline.add(operation)),
                SessionCommand::Watch(watches) => ops.extend(self.watches.begin(watches)),
                SessionCommand::Unwatch(group) => ops.extend(self.watches.cancel(group)),
            }
        }

        self.slow_member.note_sent(&ops);
        let closing = ops.iter().find(|op| matches!(op.op, Some(Op::CloseSession(_))));
        self.close_id = self.close_id.or(closing.map(|op| op.id));
        // The operations are in the pipeline already. If sending fails, the next stream repeats them.
        self.send(stream, ops)
    }

    fn send(&self, stream: &SessionStream, ops: Vec<v1::ClientOp>) -> StreamResult {
        for frame in self.pipeline.frames(ops) {
            stream.send(frame)?;
        }
        Ok(())
    }

    fn handle_frame(
        &mut self,
        stream: &SessionStream,
        frame: v1::ServerFrame,
        keep_alives: &mut KeepAlives,
        ticks: &mut Interval,
    ) -> StreamResult {
        let mut closed = false;
        let mut refused_login = None;
        if !frame.items.is_empty() {
            self.client.inner.endpoints.silent.note_response();
        }

        // Items come first, so that their callers get the results even if this frame ends the stream.
        for item in frame.items {
            // This precedes `handle_item`, which removes the write from the pipeline and wakes its caller.
            let revision = self.seen.note(&item, self.pipeline.is_write(item.id));
            self.client.inner.endpoints.coverage.note_response(revision, frame.several_sites);
            closed |= self.close_id == Some(item.id) && means_closed(&item);
            if is_session_not_found(&item) {
                // The missing session may be this one, or the owner that a write has named. A keep-alive shows which.
                ticks.reset_immediately();
            }
            if let Some(Item::Error(error)) = &item.item
                && let Some(left_ms) = error.pause_left_ms()
            {
                keep_alives.note_pause(Instant::now());
                self.pause_left.send_replace(Duration::from_millis(left_ms));
            }
            match self.login_refusal(&item) {
                Some(refused) => refused_login = Some(refused),
                None => self.handle_item(stream, item)?,
            }
        }

        // A closed session needs no login and no other member, whatever else the frame says.
        if closed {
            return Err(StreamEnd::Finished);
        }
        if let Some(refused) = refused_login {
            return Err(StreamEnd::LoginRequired(refused));
        }
        if let Some(alive) = frame.alive {
            self.handle_alive(&alive, keep_alives, ticks)?;
            if alive.valid_for_ms == 0 && self.client.has_credentials() {
                // Either there is no quorum, or the servers now require a login. The response to any read shows which
                // one it is.
                self.send(stream, vec![probe_read()])?;
            }
        }
        if let Some(goodbye) = frame.goodbye {
            return Err(stream_end(Error::from_wire(goodbye)));
        }
        if self.abandoned && self.pipeline.is_empty() {
            return Err(StreamEnd::Finished);
        }
        Ok(())
    }

    /// Returns whether a request was refused for lack of a valid token, and this client can log in.
    fn needs_login(&self, error: &Error) -> bool {
        self.client.has_credentials() && error.wants_login()
    }

    /// Returns the refusal of an operation or a watch, if a login can solve it. The operation is kept, to be sent
    /// again.
    fn login_refusal(&mut self, item: &v1::ServerItem) -> Option<Error> {
        let refused = match &item.item {
            Some(Item::Error(error)) => error,
            Some(Item::Watch(v1::WatchFrame { kind: Some(Kind::Cancelled(cancelled)), .. })) => {
                cancelled.error.as_ref()?
            }
            _ => return None,
        };
        let refused = Error::from_wire(refused.clone());
        self.needs_login(&refused).then(|| {
            self.pipeline.keep_for_login(item.id);
            refused
        })
    }

    fn handle_item(&mut self, stream: &SessionStream, item: v1::ServerItem) -> StreamResult {
        let ops = match item {
            v1::ServerItem { item: Some(Item::Watch(frame)), .. } => self.watches.deliver(frame),
            v1::ServerItem { id, item: Some(Item::Error(error)) } if self.watches.has(id) => {
                self.watches.end_by_server(id, error)
            }
            answer => {
                self.slow_member.note_response(answer.id);
                self.pipeline.take_response(answer);
                return Ok(());
            }
        };
        self.send(stream, ops)
    }

    fn handle_alive(
        &self,
        alive: &v1::Alive,
        keep_alives: &mut KeepAlives,
        ticks: &mut Interval,
    ) -> StreamResult {
        if alive.lost {
            return Err(StreamEnd::Lost(
                "it was not kept alive in time, or was closed by somebody else".into(),
            ));
        }

        // A response extends the validity only if the time of its own keep-alive is known.
        let sent = keep_alives.take_response(alive.keep_alive);
        match sent {
            Some(sent) if alive.valid_for_ms > 0 => {
                keep_alives.confirm(sent.instant());
                self.confirm(sent, alive.valid_for_ms);
            }
            // Currently there is no quorum that confirms sessions.
            _ => ticks.reset_after(keep_alives.retry_interval()),
        }
        Ok(())
    }

    fn send_keep_alive(&self, stream: &SessionStream, keep_alives: &mut KeepAlives) -> StreamResult {
        // This stream outlives its token, but the next one needs a valid token at once.
        if let Some(login) = &self.client.inner.login {
            login.renew_if_due(&stream.channel);
        }
        let keep_alive = keep_alives.send(BootInstant::now());
        let acked_up_to = self.pipeline.acked_up_to();
        Ok(stream.send(v1::ClientFrame { keep_alive, acked_up_to, ..Default::default() })?)
    }

    /// Extends the validity. The granted time counts from when the keep-alive was sent, which was before the server
    /// received it.
    fn confirm(&self, sent: BootInstant, valid_for_ms: u64) {
        if valid_for_ms == 0 {
            return;
        }
        let end = sent + Duration::from_millis(valid_for_ms);
        self.validity.send_if_modified(|validity| validity.confirm(end, self.seen.timeline()));
    }
}

/// Creates a read that every authenticated user may send, and that needs no quorum.
fn probe_read() -> v1::ClientOp {
    let range = Some(v1::KeyRange { key: "\0".into(), ..Default::default() });
    let options =
        Some(v1::ReadOptions { consistency: v1::Consistency::Serializable.into(), ..Default::default() });
    let range = v1::RangeRequest { range, options, ..Default::default() };
    v1::ClientOp { id: PROBE_ID, op: Some(Op::Range(range)), ..Default::default() }
}

/// Returns whether the response to a close means that the session has ended.
fn means_closed(item: &v1::ServerItem) -> bool {
    matches!(item.item, Some(Item::Done(_))) || is_session_not_found(item)
}

fn is_session_not_found(item: &v1::ServerItem) -> bool {
    matches!(&item.item, Some(Item::Error(error)) if error.code() == v1::ErrorCode::SessionNotFound)
}
