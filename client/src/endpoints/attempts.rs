//! Attempts to connect: the connection that calls share, those of sessions, and the next endpoint after a failure.

use super::backoff::ConnectBackoff;
use super::silence::SILENCE_MAX;
use super::{EndpointConnection, Endpoints, MemberChannel, OpenLimits};
use crate::error::{Error, Result};
use futures::future::BoxFuture;
use std::time::{Duration, Instant};

/// Number of overlapping connections with which a stream looks for a member that answers, behind one endpoint.
const STAGGERED_TRIES: u32 = 4;

impl Endpoints {
    /// Returns the time limit for connecting to one endpoint. If there is only one, it gets all the time that is left.
    pub(crate) fn connect_timeout(&self, time_left: Duration) -> Duration {
        let longest = time_left.min(self.options.timeout);
        if self.lock().urls.len() > 1 { longest.min(self.silent.limit(time_left)) } else { longest }
    }

    /// Returns the connection in use, or opens a new one within `timeout`. An error means that nothing was sent.
    pub(crate) async fn connection(&self, timeout: Duration) -> Result<EndpointConnection> {
        match self.current_connection() {
            Some(connection) => Ok(connection),
            None => self.boxed_connect(timeout).await,
        }
    }

    /// Returns a boxed future for the reason that the module `rpc` explains, and because hardly any call needs it.
    fn boxed_connect(&self, timeout: Duration) -> BoxFuture<'_, Result<EndpointConnection>> {
        Box::pin(self.connect(timeout))
    }

    async fn connect(&self, timeout: Duration) -> Result<EndpointConnection> {
        let asked = Instant::now();
        let _one_at_a_time = self.connecting.lock().await;
        if let Some(connection) = self.current_connection() {
            return Ok(connection);
        }
        // All who have waited for an attempt share its failure, so their number does not change the rate of attempts.
        if let Some(error) = self.failure_since(asked) {
            return Err(error);
        }

        self.wait_for_backoff().await;
        let (url, generation) = {
            let list = self.lock();
            (list.urls[list.at].clone(), list.generation)
        };
        let limits = OpenLimits { connect: timeout, answer: timeout + timeout.min(SILENCE_MAX) };
        let channel = self.note_attempt(&url, self.open(&url, limits).await)?;

        // A move to another cluster has begun a new generation, which this connection may serve.
        let mut list = self.lock();
        let is_in_use = list.urls[list.at] == url && channel.epoch == self.epoch() && list.channel.is_none();
        if is_in_use {
            list.channel = Some(channel.clone());
        }
        let generation = if is_in_use { list.generation } else { generation };
        Ok(EndpointConnection { channel, generation, is_first_use: true })
    }

    async fn wait_for_backoff(&self) {
        let pause = self.lock().backoff.time_to_wait();
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// Records the result of an attempt to connect, and chooses the next endpoint after a failure.
    pub(super) fn note_attempt(&self, url: &str, opened: Result<MemberChannel>) -> Result<MemberChannel> {
        match &opened {
            Ok(_) => {
                let mut list = self.lock();
                list.backoff = ConnectBackoff::default();
                list.failed.remove(url);
            }
            Err(error) => self.note_unreachable(url, error),
        }
        opened
    }

    /// Records that a new connection to an endpoint has failed, or has taken too long.
    pub(crate) fn note_unreachable(&self, url: &str, error: &Error) {
        self.note_failure(url);

        let mut list = self.lock();
        let count = list.urls.len();
        list.backoff.note_failure(error, count);
        if !self.is_given(url) && list.channel.is_none() {
            list.return_to_given(&self.given);
        }
    }

    /// Returns the error of the latest attempt to connect, if it has failed at this time or later.
    pub(crate) fn failure_since(&self, time: Instant) -> Option<Error> {
        self.lock().backoff.failure_since(time)
    }

    fn current_connection(&self) -> Option<EndpointConnection> {
        let list = self.lock();
        let channel = list.channel.clone()?;
        Some(EndpointConnection { channel, generation: list.generation, is_first_use: false })
    }

    /// Opens a separate connection to an endpoint, for one stream. The member must answer within `answer_timeout`.
    pub(crate) async fn connect_stream(&self, url: &str, answer_timeout: Duration) -> Result<MemberChannel> {
        let has_others = self.lock().urls.len() > 1;
        let connect =
            if has_others { answer_timeout.min(self.options.timeout) } else { self.options.timeout };

        // A single endpoint may be a balancer, which still sends some connections to a frozen member. Tries in sequence
        // would be too few before the session expires. A healthy endpoint gets only one, however slow it is.
        let may_be_balancer = self.given.len() == 1 && self.lock().backoff.has_failed();
        let tries = if may_be_balancer { STAGGERED_TRIES } else { 1 };
        let open = |position: u32| {
            Box::pin(async move {
                if position > 0 {
                    tokio::time::sleep(answer_timeout / STAGGERED_TRIES * position).await;
                }
                self.open(url, OpenLimits { connect, answer: answer_timeout }).await
            })
        };
        let (opened, ..) = futures::future::select_all((0..tries).map(open)).await;
        self.note_attempt(url, opened)
    }

    /// Returns the best endpoint for a separate connection, after the pause that failed attempts have caused.
    pub(crate) async fn next_url_for_stream(&self) -> String {
        self.wait_for_backoff().await;
        self.url_for_stream()
    }

    pub(super) fn url_for_stream(&self) -> String {
        let list = self.lock();
        // During an outage, the endpoint in use may be a given one that is tried ahead of its turn.
        let at = if list.channel.is_none() && list.backoff.has_failed() {
            list.at
        } else {
            list.order(list.at)[0]
        };
        list.urls[at].clone()
    }
}
