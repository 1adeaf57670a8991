//! Sending of messages to one peer: a queue with a size limit, and the connection that it feeds.

use super::frame::{
    FrameError, FrameReader, HANDSHAKE_BYTES_MAX, put_envelopes_before_tail, uncopied_message,
};
use super::handshake::{HandshakeError, LEFT_BEHIND, bounded, greet, send};
use super::traffic::PeerTraffic;
use super::transport::TransportContext;
use bytes::Buf;
use oarlock_base::config::{Url, texts};
use oarlock_proto::unstable::peer::{Envelope, Handshake, handshake::Purpose};
use oarlock_types::{MemberId, ReleaseLevel};
use prost::Message;
use slog::{Logger, debug, error, info, warn};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

/// Pause after the first failed attempt to connect. It doubles up to the maximum, and is randomized so that members
/// do not try at the same times.
const PAUSE_MS: u64 = 50;
/// Longest pause, also after a refusal, so that an emptied member hears of its cluster in its first seconds.
const PAUSE_MS_MAX: u64 = 1000;
/// Duration after which a connection counts as stable. When a stable connection ends, the next attempt follows
/// without a pause.
const STABLE_CONNECTION: Duration = Duration::from_secs(1);
/// A buffer that a large message has grown beyond this size is freed.
const BUFFER_BYTES_KEPT: usize = 1 << 20;
/// Size at which a batch of messages is complete. A batch may be in memory twice until the socket has taken it.
const WRITE_BYTES: usize = 512 << 10;
/// Size up to which a message may use the reserve of a full queue, so that entries displace no heartbeat or keep-alive.
const SMALL_MESSAGE_BYTES: usize = 16 << 10;
/// Size of that reserve.
const RESERVE_BYTES: usize = 1 << 20;
/// Reason that a removed member gets; see `listener`.
pub(super) const REMOVED: &str = "it was removed from the cluster";

/// Messages that wait for one peer. When the size limit is reached or there is no connection, new messages are
/// dropped. The node is told about the first loss after each successful transmission.
pub(super) struct PeerQueue {
    bytes_max: usize,
    exchange: Arc<PeerTraffic>,
    waiting: Mutex<QueuedMessages>,
    arrived: Notify,
}

#[derive(Default)]
struct QueuedMessages {
    /// Messages with their encoded sizes.
    envelopes: VecDeque<(Envelope, usize)>,
    bytes: usize,
    /// Size up to which small messages are accepted while the queue is full.
    reserve_end: usize,
    connected: bool,
    loss_reported: bool,
}

impl QueuedMessages {
    /// Moves the oldest messages into `batch`. Returns false if there are none.
    fn take(&mut self, batch: &mut Vec<Envelope>) -> bool {
        let before = self.bytes;
        while before - self.bytes < WRITE_BYTES
            && let Some((envelope, bytes)) = self.envelopes.pop_front()
        {
            // Only the last message of a batch can be sent without a copy.
            let is_last = uncopied_message(&envelope).is_some();
            batch.push(envelope);
            self.bytes -= bytes;
            self.loss_reported = false;
            if is_last {
                break;
            }
        }
        !batch.is_empty()
    }
}

impl PeerQueue {
    /// Creates a queue that counts its messages in `exchange`.
    pub(super) fn new(bytes_max: usize, exchange: Arc<PeerTraffic>) -> Self {
        Self { bytes_max, exchange, waiting: Mutex::default(), arrived: Notify::new() }
    }

    /// Adds a message, or drops it. Returns true if this is the first loss since the last success.
    pub(super) fn push(&self, envelope: Envelope) -> bool {
        let bytes = envelope.encoded_len();
        let mut waiting = self.lock();
        // The last message may exceed the limit. Otherwise an entry that is larger than the limit could never be sent.
        let has_room = waiting.bytes < self.bytes_max;
        let fits_reserve = bytes <= SMALL_MESSAGE_BYTES && waiting.bytes + bytes <= waiting.reserve_end;
        if !(waiting.connected && (has_room || fits_reserve)) {
            self.drop_messages(1);
            return !std::mem::replace(&mut waiting.loss_reported, true);
        }

        let first = waiting.envelopes.is_empty();
        waiting.bytes += bytes;
        if has_room {
            waiting.reserve_end = waiting.bytes + RESERVE_BYTES;
        }
        waiting.envelopes.push_back((envelope, bytes));
        drop(waiting);
        if first {
            self.arrived.notify_one();
        }
        false
    }

    /// Waits for messages, and moves the oldest ones into `batch`. The others still count towards the limit.
    async fn take(&self, batch: &mut Vec<Envelope>) {
        while !self.lock().take(batch) {
            self.arrived.notified().await;
        }
    }

    /// Records whether there is a connection. Messages that waited for the previous connection are outdated, so they
    /// are dropped.
    fn set_connected(&self, connected: bool) {
        let fresh = QueuedMessages { connected, ..QueuedMessages::default() };
        let stale = std::mem::replace(&mut *self.lock(), fresh);
        self.drop_messages(stale.envelopes.len());
    }

    pub(super) fn is_connected(&self) -> bool {
        self.lock().connected
    }

    fn drop_messages(&self, count: usize) {
        self.exchange.dropped.fetch_add(count as u64, Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, QueuedMessages> {
        self.waiting.lock().expect("no code panics while it holds the queue")
    }
}

/// Maintains the connection to one peer.
pub(super) struct PeerConnection {
    pub(super) shared: Arc<TransportContext>,
    pub(super) peer: MemberId,
    pub(super) urls: Vec<Url>,
    pub(super) queue: Arc<PeerQueue>,
    pub(super) logger: Logger,
}

impl PeerConnection {
    /// Connects again and again until its task ends.
    pub(super) async fn run(self) {
        let mut failures = 0_u32;
        loop {
            let arrivals = self.shared.arrivals(self.peer);
            let mut connected = None;
            let mut result = self.connect_and_send(&self.urls, &mut connected).await;
            // At once, because a starting member waits for that only until the attempt has failed, or for a second.
            if let Err(HandshakeError::Refused(reason)) = &result {
                self.heed_refusal(reason);
            }
            for address in self.shared.other_addresses(self.peer, &self.urls) {
                if connected.is_none() {
                    let there = self.connect_and_send(&address, &mut connected).await;
                    result = if connected.is_some() { there } else { result };
                }
            }
            self.queue.set_connected(false);
            self.shared.inbox.unreachable(self.peer);
            self.shared.inbox.release_level(self.peer, None);
            failures = if connected.is_some() { 0 } else { failures.saturating_add(1) };
            if let Err(error) = &result {
                self.report(error, failures);
            } else {
                info!(self.logger, "peer closed the connection");
            }
            if connected.is_some_and(|since: Instant| since.elapsed() >= STABLE_CONNECTION) {
                continue;
            }
            let pause = pause(failures);
            let rest = async {
                if result.is_err_and(|error| is_connection_refused(&error)) {
                    self.report_if_process_ended(pause).await;
                }
                tokio::time::sleep(pause).await;
            };
            tokio::select! {
                () = rest => {}
                // The peer runs if it connects to this member. An election needs connections in both directions.
                () = self.shared.until_reconnected(self.peer, arrivals) => {}
                () = self.shared.address_changes.notified() => {}
            }
        }
    }

    /// Reports the end of the peer's process, if that is certain. No process listens at its addresses. If the
    /// connection that the peer had opened ends within `patience` as well, its process has ended: the system closes
    /// all connections of a process at once, but the other side may notice it in any order.
    async fn report_if_process_ended(&self, patience: Duration) {
        if tokio::time::timeout(patience, self.shared.until_disconnected(self.peer)).await.is_ok() {
            self.shared.inbox.process_ended(self.peer);
        }
    }

    /// Passes on a refusal that says that this member is out. Only the process at the recorded address may say so.
    fn heed_refusal(&self, reason: &str) {
        if !self.is_recorded(&self.urls) {
            return;
        }
        if reason.contains(REMOVED) {
            self.shared.inbox.removed_from_cluster(self.peer, reason);
        }
        if reason.contains(LEFT_BEHIND) {
            self.shared.inbox.left_behind(self.peer);
        }
    }

    fn is_recorded(&self, urls: &[Url]) -> bool {
        self.shared.recorded_urls(self.peer).is_some_and(|recorded| recorded == urls)
    }

    /// Logs a failed connection: the first failure, and then only some of them.
    fn report(&self, error: &HandshakeError, failures: u32) {
        if let HandshakeError::ReleaseTooOld(reason) = error {
            if failures <= 1 || failures.is_multiple_of(60) {
                warn!(self.logger, "peer is refused"; "reason" => %reason);
            }
        } else if let HandshakeError::Refused(reason) = error {
            if failures == 1 || failures.is_multiple_of(60) {
                warn!(self.logger, "peer refuses this member"; "reason" => reason);
            }
        } else if failures == 1 || failures.is_multiple_of(60) {
            info!(self.logger, "peer cannot be reached"; "error" => %error, "attempts" => failures);
        } else {
            debug!(self.logger, "peer cannot be reached"; "error" => %error, "attempts" => failures);
        }
    }

    async fn connect_and_send(
        &self,
        urls: &[Url],
        connected: &mut Option<Instant>,
    ) -> Result<(), HandshakeError> {
        let mut stream = self.shared.local.dialer.dial(urls).await?;
        let round_trip = stream.round_trip();
        let (read, mut write) = stream.split();
        let mut reader = FrameReader::new(read, HANDSHAKE_BYTES_MAX);
        let handshake = Handshake {
            dialled_urls: if self.is_recorded(urls) { bounded(&texts(urls)) } else { Vec::new() },
            has_leader: self.shared.inbox.has_leader(),
            ..self.shared.local.handshake(self.peer, Purpose::Messages)
        };
        let reply = greet(&handshake, &mut reader, &mut write).await?;
        let level = ReleaseLevel(reply.level);
        self.shared.check_level(self.peer, level)?;
        self.shared.inbox.answers_pings(self.peer, reply.answers_pings);
        *connected = Some(Instant::now());
        if urls != self.urls {
            self.shared.inbox.address_changed(self.peer, texts(urls));
        }
        if let Some(took) = round_trip {
            self.shared.inbox.round_trip(self.peer, took);
        }
        self.queue.set_connected(true);
        info!(self.logger, "connected to peer"; "version" => reply.version);
        tokio::select! {
            result = self.write(&mut write) => result,
            too_old = self.shared.until_too_old(level) => Err(too_old.into()),
            // The peer sends nothing on this connection, so reading only returns when it ends.
            ended = reader.next() => ended.map(drop).map_err(Into::into),
        }
    }

    async fn write(&self, write: &mut (impl AsyncWrite + Unpin)) -> Result<(), HandshakeError> {
        let mut envelopes = Vec::new();
        let mut out = Vec::new();
        loop {
            self.queue.take(&mut envelopes).await;
            let (lost, tail) = put_envelopes_before_tail(&mut out, &envelopes);
            if lost > 0 {
                self.queue.drop_messages(lost);
                error!(self.logger, "messages to a peer dropped, as they are larger than a frame"; "count" => lost);
            }
            if let Err(error) = send_with_tail(write, &out, tail).await {
                self.queue.drop_messages(envelopes.len());
                return Err(error.into());
            }
            self.queue.exchange.sent_bytes.fetch_add((out.len() + tail.len()) as u64, Relaxed);
            self.queue.exchange.sent.fetch_add(envelopes.len() as u64, Relaxed);
            if out.capacity() > BUFFER_BYTES_KEPT {
                out = Vec::new();
            }
            out.clear();
            envelopes.clear();
        }
    }
}

/// Sends `head` and then `tail`, in one write if the socket takes them.
async fn send_with_tail(
    write: &mut (impl AsyncWrite + Unpin),
    head: &[u8],
    tail: &[u8],
) -> std::io::Result<()> {
    if tail.is_empty() {
        return send(write, head).await;
    }
    let mut both = Buf::chain(head, tail);
    write.write_all_buf(&mut both).await?;
    write.flush().await
}

/// Returns whether all addresses of the peer have refused the connection, which means that no process listens there.
/// Timeouts, an unreachable network or a refused handshake prove nothing.
fn is_connection_refused(error: &HandshakeError) -> bool {
    matches!(error, HandshakeError::Frame(FrameError::Io(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

fn pause(failures: u32) -> Duration {
    let longest = PAUSE_MS_MAX.min(PAUSE_MS << failures.min(10));
    Duration::from_millis(rand::random_range(longest / 2..=longest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_proto::unstable::peer::envelope::Body;

    fn envelope(bytes: usize) -> Envelope {
        Envelope { body: Some(Body::Raft(vec![0; bytes].into())) }
    }

    #[tokio::test]
    async fn a_full_queue_drops_and_tells_once() {
        let exchange = Arc::new(PeerTraffic::default());
        let queue = PeerQueue::new(100, exchange.clone());
        assert!(queue.push(envelope(1)), "not connected, told");
        assert!(!queue.push(envelope(1)), "told already");
        queue.set_connected(true);
        assert!(!queue.push(envelope(100)));
        assert!(queue.push(envelope(SMALL_MESSAGE_BYTES)), "does not fit");
        assert_eq!(exchange.dropped.load(Relaxed), 3);
        let mut taken = Vec::new();
        queue.take(&mut taken).await;
        assert_eq!(taken, [envelope(100)]);
        assert!(!queue.push(envelope(SMALL_MESSAGE_BYTES)), "room again");
        queue.set_connected(false);
        assert_eq!(exchange.dropped.load(Relaxed), 4, "it was waiting when the connection ended");
    }

    #[tokio::test]
    async fn a_message_above_the_limit_is_sent_and_leaves_a_reserve_for_small_ones() {
        let queue = PeerQueue::new(1 << 20, Arc::default());
        queue.set_connected(true);
        assert!(!queue.push(envelope(4 << 20)));
        let accepted = (0..10_000).take_while(|_| !queue.push(envelope(1000))).count();
        assert_eq!(accepted, RESERVE_BYTES / envelope(1000).encoded_len());

        let mut batch = Vec::new();
        queue.take(&mut batch).await;
        assert_eq!(batch.len(), 1, "the others stay in the queue");
    }

    #[test]
    fn pauses_grow_and_stay_bounded() {
        assert!(pause(1) <= Duration::from_millis(2 * PAUSE_MS));
        assert!(pause(1000) <= Duration::from_millis(PAUSE_MS_MAX));
        assert!(pause(1000) >= Duration::from_millis(PAUSE_MS_MAX / 2));
    }
}
