//! Keep-alives of a connection's session.
//!
//! A client takes every reply and event as proof that its session lives, and then waits two thirds of the timeout `T`
//! for the next one. A keep-alive that was sent at `k` and confirmed keeps the session until `k + T`. So output is sent
//! only until `k + T/3`, and the client gives up before the session ends.
//!
//! Busy clients send no pings, so every frame counts as a sign of life. A keep-alive follows each frame within `T/6`.
//!
//! Silence is not enough for all clients: kazoo notices it only through pings. So the connection ends if keep-alives
//! have had no confirmation for `T/2`. That is `k + 2T/3` for a busy client, and `k + 5T/6` for one that pings.

use oarlock_state::planted;

/// Times of a session, in microseconds on the monotonic clock.
#[derive(Debug)]
pub(crate) struct SessionLiveness {
    timeout_us: u64,
    /// Arrival of the client's last frame.
    heard_us: u64,
    /// Time at which the last confirmed keep-alive was sent.
    confirmed_us: u64,
    /// Time at which the keep-alive was sent that is not answered yet.
    sent_us: Option<u64>,
    /// Time at which the first keep-alive since the last confirmation was sent.
    unconfirmed_since_us: Option<u64>,
    /// Earliest time of the next keep-alive.
    next_us: u64,
}

impl SessionLiveness {
    /// Begins with a connect command that is sent at `now_us` or later. It counts as a keep-alive.
    pub(crate) const fn new(timeout_ms: u64, now_us: u64) -> Self {
        let timeout_us = timeout_ms * 1_000;
        Self {
            timeout_us,
            heard_us: now_us,
            confirmed_us: now_us,
            sent_us: None,
            unconfirmed_since_us: None,
            next_us: now_us + timeout_us / 6,
        }
    }

    /// Notes that a frame has arrived.
    pub(crate) const fn hear(&mut self, now_us: u64) {
        self.heard_us = now_us;
    }

    /// Returns true while the client must get no output.
    pub(crate) fn holds_output(&self, now_us: u64) -> bool {
        now_us > self.confirmed_us + self.timeout_us / 3 && !planted("ping_without_quorum")
    }

    /// Time at which the connection ends unless a frame arrives.
    pub(crate) const fn silent_us(&self) -> u64 {
        self.heard_us + self.timeout_us
    }

    /// Time at which the connection ends unless a keep-alive is confirmed.
    pub(crate) fn unconfirmed_us(&self) -> Option<u64> {
        self.unconfirmed_since_us.map(|since_us| since_us + self.timeout_us / 2)
    }

    /// Time of the next keep-alive; `None` if one is on its way, or the last one covers all frames. A client that waits
    /// for a reply is alive, too.
    pub(crate) fn keep_alive_due_us(&self, is_client_waiting: bool) -> Option<u64> {
        let is_needed = is_client_waiting || self.heard_us > self.confirmed_us;
        (is_needed && self.sent_us.is_none()).then_some(self.next_us)
    }

    /// Notes that a keep-alive is sent.
    pub(crate) fn send(&mut self, now_us: u64) {
        self.sent_us = Some(now_us);
        self.unconfirmed_since_us.get_or_insert(now_us);
        self.next_us = now_us + self.timeout_us / 6;
    }

    /// Notes that a quorum has confirmed the keep-alive.
    pub(crate) fn confirm(&mut self) {
        self.confirmed_us = self.sent_us.take().unwrap_or(self.confirmed_us);
        self.unconfirmed_since_us = None;
    }

    /// Notes that the keep-alive was not accepted, and may be sent again at `retry_us`.
    pub(crate) const fn retry(&mut self, retry_us: u64) {
        self.sent_us = None;
        self.next_us = retry_us;
    }
}
