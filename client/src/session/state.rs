//! State of a session.

use super::BootInstant;
use crate::site::timeline_of;
use std::time::Duration;
use tokio::time::Instant;

/// State of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// The session was confirmed within the last two thirds of its timeout.
    Healthy,
    /// The session has not been confirmed for more than two thirds of its timeout. It may have ended or not. The
    /// program may continue until the validity ends.
    Jeopardy,
    /// The session has ended, and everything that it owned was deleted or released.
    Lost {
        /// The reason.
        cause: String,
    },
}

/// State of a session, and the end of its validity.
#[derive(Clone, Debug)]
pub struct Validity {
    /// The state.
    pub state: SessionState,
    /// Time until which the program may rely on what the session owns.
    pub until: Instant,
}

impl Validity {
    /// Creates the state of a confirmed session that is valid until this time.
    pub fn healthy(until: Instant) -> Self {
        Self { state: SessionState::Healthy, until }
    }
}

/// Validity of a session, as its task publishes it to the handles.
#[derive(Clone, Debug)]
pub(crate) struct SessionValidity {
    pub(crate) state: SessionState,
    /// End of the time that the servers have confirmed.
    pub(crate) end: BootInstant,
    /// True once the program has begun to close the session. From then on, others may get its locks at any time.
    pub(crate) is_closed: bool,
    /// Timeline in which the session was last confirmed.
    timeline: u64,
    /// Number of lapses: times that the validity had ended before the session was confirmed again.
    pub(crate) lapses: u64,
    /// Timeline in which the session was last confirmed before its latest lapse.
    lapsed_timeline: u64,
}

impl SessionValidity {
    /// Creates the validity of a session that was confirmed in this timeline.
    pub(crate) fn new(end: BootInstant, timeline: u64) -> Self {
        Self { state: SessionState::Healthy, end, is_closed: false, timeline, lapses: 0, lapsed_timeline: 0 }
    }

    /// Extends the validity after a confirmation in this timeline. Returns whether anything has changed.
    pub(crate) fn confirm(&mut self, end: BootInstant, timeline: u64) -> bool {
        if self.is_closed || end.time_left().is_zero() {
            return false;
        }
        if self.end.time_left().is_zero() {
            self.lapses += 1;
            self.lapsed_timeline = self.timeline;
        }
        let is_later = end.instant() > self.end.instant();
        let is_news = is_later || self.state != SessionState::Healthy;
        if is_later {
            self.end = end;
        }
        self.state = SessionState::Healthy;
        self.timeline = timeline;
        is_news
    }

    /// Returns whether the session is lost or closed.
    pub(crate) fn is_over(&self) -> bool {
        self.is_closed || matches!(self.state, SessionState::Lost { .. })
    }

    /// Returns the time until which the program may rely on what the session owns.
    pub(crate) fn until(&self) -> Instant {
        let end = self.end.instant();
        if self.is_over() { end.min(Instant::now()) } else { end }
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.until().saturating_duration_since(Instant::now())
    }

    /// Returns whether a token was without validity at some time since the session had this number of lapses. A token
    /// that a failover has issued after the last confirmation before the lapse makes a fresh start.
    pub(crate) fn has_lapsed_since(&self, lapses: u64, token: u64) -> bool {
        self.end.time_left().is_zero() || self.lapses > lapses && timeline_of(token) <= self.lapsed_timeline
    }
}
