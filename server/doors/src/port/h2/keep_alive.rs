//! Pings silent clients. A client that does not answer in time has vanished, and its watches can end.

use h2::{Ping, PingPong};
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Sends pings, and waits for the answers.
pub(super) struct PingTask {
    pings: PingPong,
    interval: Duration,
    timeout: Duration,
    alarm: Pin<Box<Sleep>>,
    /// Set if data has arrived since the alarm was started.
    heard: bool,
    /// Set while a ping is unanswered.
    asked: bool,
    /// Progress of [`confirm`](Self::confirm).
    confirmation: PingConfirmation,
}

/// State of the ping whose answer proves that the client has received everything that was sent before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PingConfirmation {
    None,
    /// Waits for the answer to an earlier ping.
    Due,
    Sent,
    Confirmed,
}

impl PingTask {
    /// Creates the task, which pings after an `interval` of silence. The answer must come within `timeout`.
    pub(super) fn new(pings: PingPong, interval: Duration, timeout: Duration) -> Self {
        let alarm = Box::pin(tokio::time::sleep(interval));
        Self {
            pings,
            interval,
            timeout,
            alarm,
            heard: false,
            asked: false,
            confirmation: PingConfirmation::None,
        }
    }

    /// Notes that the client has sent something.
    pub(super) fn heard(&mut self) {
        self.heard = true;
    }

    /// Sends a ping as soon as possible, even if the client is not silent.
    pub(super) fn confirm(&mut self) {
        self.confirmation = PingConfirmation::Due;
    }

    /// Returns true if the client has answered the ping of [`confirm`](Self::confirm), and so has received everything
    /// that was sent before.
    pub(super) fn is_confirmed(&self) -> bool {
        self.confirmation == PingConfirmation::Confirmed
    }

    /// Completes when the client has not answered in time.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.asked && matches!(self.pings.poll_pong(context), Poll::Ready(Ok(_))) {
            self.asked = false;
            if self.confirmation == PingConfirmation::Sent {
                self.confirmation = PingConfirmation::Confirmed;
            }
            self.wait(self.interval);
        }
        if self.confirmation == PingConfirmation::Due
            && !self.asked
            && self.pings.send_ping(Ping::opaque()).is_ok()
        {
            self.confirmation = PingConfirmation::Sent;
            self.expect_answer(context);
        }
        while self.alarm.as_mut().poll(context).is_ready() {
            if self.asked {
                return Poll::Ready(());
            }
            if std::mem::take(&mut self.heard) || self.pings.send_ping(Ping::opaque()).is_err() {
                self.wait(self.interval);
            } else {
                self.expect_answer(context);
            }
        }
        Poll::Pending
    }

    fn expect_answer(&mut self, context: &mut Context<'_>) {
        self.asked = true;
        self.wait(self.timeout);
        // Registers this task to be woken by the answer.
        let _ = self.pings.poll_pong(context);
    }

    fn wait(&mut self, time: Duration) {
        self.alarm.as_mut().reset(Instant::now() + time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use oarlock_wait::stays_pending;
    use std::future::poll_fn;
    use tokio::io::DuplexStream;

    const SOON: Duration = Duration::from_millis(20);

    /// Serves a client until it counts as vanished. The client runs only if `answers` is set.
    async fn serve(answers: bool) {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (server, client) = tokio::join!(h2::server::handshake(near), h2::client::handshake(far));
        let mut server: h2::server::Connection<DuplexStream, Bytes> = server.expect("HTTP/2");
        let (_requests, client) = client.expect("HTTP/2");
        let mut client = Box::pin(client);
        let mut keep_alive = PingTask::new(server.ping_pong().expect("not taken yet"), SOON, SOON);
        poll_fn(|context| {
            if answers {
                assert!(client.as_mut().poll(context).is_pending());
            }
            assert!(server.poll_closed(context).is_pending());
            let gone = keep_alive.poll(context);
            // Sends the ping at once.
            assert!(server.poll_closed(context).is_pending());
            gone
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_client_that_does_not_answer_is_gone() {
        assert!(!stays_pending(3 * SOON, serve(false)).await, "it is noticed");
        assert!(stays_pending(100 * SOON, serve(true)).await, "it answers, again and again");
    }
}
