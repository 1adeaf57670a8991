//! Hedged requests: a call that takes unusually long is also sent to a second member, and the first response counts.
//!
//! [`policy`] decides when, and [`requests`] which calls. A member that loses too often is left. Calls that still wait
//! for it are then sent to the next member, whatever the budget is. Only reads and writes with a name are sent twice.

pub(crate) mod policy;
pub(crate) mod requests;
mod revision_floor;

pub(crate) use revision_floor::RevisionFloor;

use crate::client::Client;
use crate::endpoints::{MemberInUse, SecondMember};
use crate::error::{Error, Result};
use crate::rpc::{CallConnection, ResponseFuture};
use futures::future::{BoxFuture, Either, select};
use oarlock_proto::v1::ErrorCode;
use policy::DELAY_MIN;
use requests::KvRequest;
use std::future::Future;
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Shortest retention of a write's name with which the write is hedged. Members of release 0.3 know no deadlines, and
/// would execute a copy again that arrives after that time.
const RETENTION_MIN: Duration = Duration::from_secs(10);

/// Function that sends one copy of a request.
type SendCopy<'a, T> = dyn Fn(CallConnection) -> ResponseFuture<T> + Sync + 'a;

/// Reason why a request may be sent twice, or why not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RepeatSafety {
    /// The request changes nothing.
    Read,
    /// The client has named the write, so it is executed once.
    NamedByClient,
    /// The caller has named the write, and wants to know whether it was executed before. A copy would hide that.
    NamedByCaller,
    /// Each copy of the write would be executed.
    Unnamed,
}

/// Properties of a call that may be hedged.
pub(crate) struct HedgeOptions<T> {
    pub(crate) repetition: RepeatSafety,
    /// See [`KvRequest::is_short`]. Other calls are not timed, and are sent again only if their member is left.
    pub(crate) is_short: bool,
    /// Returns whether a response lacks results that the response to the other copy may have.
    pub(crate) lacks_results: fn(&T) -> bool,
}

impl<T> HedgeOptions<T> {
    pub(crate) fn of<R: KvRequest<Response = T>>(request: &R, repetition: RepeatSafety) -> Self {
        let lacks_results = if request.may_lose_results() { R::is_bare } else { |_: &T| false };
        Self { repetition, is_short: request.is_short(), lacks_results }
    }

    /// Returns whether the outcome of one copy is that of the call, whatever becomes of the other copy.
    fn is_final(&self, outcome: &Result<T>) -> bool {
        match outcome {
            Ok(response) => !(self.lacks_results)(response),
            // Other errors may be those of one member.
            Err(error) if self.repetition != RepeatSafety::Read => error.is_stored_rejection(),
            Err(error) => matches!(
                error.code(),
                Some(
                    ErrorCode::KeyNotFound
                        | ErrorCode::BadValue
                        | ErrorCode::SessionNotFound
                        | ErrorCode::Compacted
                )
            ),
        }
    }

    /// Returns the outcome of a call whose two copies have both ended.
    fn combine(&self, first: Result<T>, copy: Result<T>) -> Result<T> {
        if self.is_final(&first) {
            return first;
        }
        if self.is_final(&copy) {
            return copy;
        }
        first.or_else(|error| copy.map_err(|_| error))
    }
}

/// Call whose member has not responded within [`DELAY_MIN`].
struct LateCall<'a, T> {
    client: &'a Client,
    options: HedgeOptions<T>,
    send: &'a SendCopy<'a, T>,
    member: MemberInUse,
    begun: Instant,
}

impl<T: Send> LateCall<'_, T> {
    /// Waits for `first`, which is the call with all its retries, and sends copies when they are due.
    async fn run(self, mut first: Pin<&mut (dyn Future<Output = Result<T>> + Send + '_)>) -> Result<T> {
        let endpoints = &self.client.inner.endpoints;
        // Outcome of the copies that have ended, but have not decided the call.
        let mut copied: Option<Result<T>> = None;
        let (mut may_hedge, mut is_left) = (self.options.is_short, false);
        while !is_left {
            let second = tokio::select! {
                biased;
                outcome = &mut first => return self.finish(outcome, copied),
                () = endpoints.wait_until_left(self.member.generation) => {
                    is_left = true;
                    endpoints.second_member(&self.member.url)
                }
                second = self.hedge_when_due(), if may_hedge => second,
            };
            may_hedge = false;
            let Some(second) = second else { continue };
            let copy = match select(&mut first, pin!(self.copy(&second))).await {
                Either::Left((outcome, _)) if self.is_enough(&outcome) => {
                    endpoints.note_win(&self.member);
                    return self.finish(outcome, copied);
                }
                Either::Left((outcome, copy)) => {
                    let copy = copy.await;
                    return self.options.combine(outcome, self.merge(copied, copy));
                }
                Either::Right((copy, _)) => copy,
            };
            if self.options.is_final(&copy) {
                if !is_left {
                    endpoints.note_loss(&self.member, &second);
                }
                return copy;
            }
            copied = Some(self.merge(copied, copy));
        }
        self.finish(first.await, copied)
    }

    /// Returns whether the call can end with the outcome of its first copy, while another one is on its way.
    fn is_enough(&self, outcome: &Result<T>) -> bool {
        self.options.repetition == RepeatSafety::Read || self.options.is_final(outcome)
    }

    fn merge(&self, earlier: Option<Result<T>>, later: Result<T>) -> Result<T> {
        match earlier {
            Some(earlier) => self.options.combine(earlier, later),
            None => later,
        }
    }

    fn finish(&self, outcome: Result<T>, copied: Option<Result<T>>) -> Result<T> {
        if self.options.is_short && outcome.is_ok() {
            self.client.inner.endpoints.note_response_time(&self.member, self.begun.elapsed());
        }
        match copied {
            Some(copied) => self.options.combine(outcome, copied),
            None => outcome,
        }
    }

    /// Waits until the call has taken unusually long, and returns the member to ask if the budget permits it.
    async fn hedge_when_due(&self) -> Option<SecondMember> {
        let endpoints = &self.client.inner.endpoints;
        let delay = endpoints.next_hedge_delay();
        if delay > self.begun.elapsed() {
            sleep_until(self.begun + delay).await;
        }
        endpoints.try_hedge().then(|| endpoints.second_member(&self.member.url))?
    }

    /// Sends one copy of the request, without retries.
    async fn copy(&self, second: &SecondMember) -> Result<T> {
        let inner = &self.client.inner;
        let end = self.begun + inner.options.deadline;
        let sent = async {
            let channel = inner.endpoints.connect_second(second).await?;
            let time_left = end.saturating_duration_since(Instant::now());
            let response =
                (self.send)(CallConnection { channel, login: inner.login.clone(), time_left }).await;
            response.map(tonic::Response::into_inner).map_err(|status| Error::from_status(&status))
        };
        let outcome = timeout_at(end, sent).await.unwrap_or_else(|_| Err(crate::calls::too_late()));
        if outcome.as_ref().is_err_and(Error::is_passing) {
            inner.endpoints.note_failure_of_second(second);
        }
        outcome
    }
}

impl Client {
    /// Makes a call like [`Client::call`], and hedges it if that is safe.
    pub(crate) async fn hedged_call<T: Send>(
        &self,
        options: HedgeOptions<T>,
        send: &SendCopy<'_, T>,
    ) -> Result<T> {
        let mut first = pin!(self.call(options.repetition != RepeatSafety::Unnamed, send));
        if !self.may_hedge(options.repetition) {
            return first.await;
        }
        let endpoints = &self.inner.endpoints;
        let (member, begun) = (endpoints.begin_call(), Instant::now());
        if let Ok(outcome) = timeout_at(begun + DELAY_MIN, &mut first).await {
            if options.is_short && outcome.is_ok() {
                endpoints.note_response_time(&member, begun.elapsed());
            }
            return outcome;
        }
        // Boxed, so that the futures of all calls do not grow by what few of them need.
        let late: BoxFuture<'_, _> =
            Box::pin(LateCall { client: self, options, send, member, begun }.run(first));
        late.await
    }

    /// Returns whether such a request may be sent to a second member while the first one is alive.
    pub(crate) fn may_hedge(&self, repetition: RepeatSafety) -> bool {
        let options = &self.inner.options;
        let is_safe = match repetition {
            RepeatSafety::Read => true,
            RepeatSafety::NamedByClient => options.remember_writes.is_some_and(|time| time >= RETENTION_MIN),
            RepeatSafety::NamedByCaller | RepeatSafety::Unnamed => false,
        };
        options.hedge_requests && options.retries && is_safe
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ClientBuilder;

    /// Options for responses that are numbers of results.
    const fn options(repetition: RepeatSafety) -> HedgeOptions<u32> {
        HedgeOptions { repetition, is_short: true, lacks_results: |results| *results == 0 }
    }

    #[test]
    fn only_reads_and_writes_whose_name_lasts_are_hedged() {
        let hedged = |builder: ClientBuilder| {
            let client = builder.connect_lazy(["a:1"]).expect("a URL");
            [
                RepeatSafety::Read,
                RepeatSafety::NamedByClient,
                RepeatSafety::NamedByCaller,
                RepeatSafety::Unnamed,
            ]
            .map(|repetition| client.may_hedge(repetition))
        };
        assert_eq!(hedged(Client::builder()), [true, true, false, false]);
        let briefly = Client::builder().remember_writes(Some(Duration::from_secs(1)));
        assert_eq!(hedged(briefly), [true, false, false, false]);
        assert_eq!(hedged(Client::builder().hedge_requests(false)), [false; 4]);
        assert_eq!(hedged(Client::builder().without_retries()), [false; 4]);
    }

    #[test]
    fn the_response_with_results_counts() {
        let write = options(RepeatSafety::NamedByClient);
        assert_eq!(write.combine(Err(Error::denied("no")), Ok(1)).ok(), Some(1));
        assert_eq!(write.combine(Ok(0), Ok(2)).ok(), Some(2));
        assert_eq!(write.combine(Ok(2), Ok(0)).ok(), Some(2));
        assert_eq!(write.combine(Err(crate::calls::too_late()), Ok(0)).ok(), Some(0));
    }
}
