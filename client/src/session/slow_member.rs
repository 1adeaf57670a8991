//! Finds out whether the member of a session is slower than another one.
//!
//! Operations of a session are not hedged: their order, and that of events and responses, holds only on one stream.
//! When an operation takes unusually long, a small linearizable read is hedged in its place. If the member loses three
//! of these in a row, the whole stream moves.

use crate::client::Client;
use crate::endpoints::{MemberChannel, SecondMember};
use crate::error::Error;
use crate::hedging::RepeatSafety;
use crate::hedging::policy::{DELAY_MIN, HedgePolicy, LOSSES_MAX};
use crate::hedging::requests::KvRequest;
use crate::rpc::{self, CallConnection};
use futures::future::BoxFuture;
use oarlock_proto::v1::{self, client_op::Op};
use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Times the operations of a session, one at a time, and compares its member with another one.
pub(super) struct SlowMemberCheck {
    client: Client,
    policy: HedgePolicy,
    /// Present while the session is attached, unless hedged requests are turned off.
    stream: Option<CheckedStream>,
}

struct CheckedStream {
    url: String,
    channel: MemberChannel,
    /// Completes when the client has left the member.
    left: BoxFuture<'static, ()>,
    timed: Option<TimedOp>,
    /// Running comparison. It returns the other member if that is faster.
    comparison: Option<BoxFuture<'static, Option<SecondMember>>>,
}

/// Operation without a response whose time is measured.
struct TimedOp {
    id: u64,
    sent: Instant,
    step: TimedStep,
}

#[derive(Clone, Copy)]
enum TimedStep {
    /// Most operations end before [`DELAY_MIN`], and need no percentile.
    Early,
    /// The members are compared after this delay.
    Late(Duration),
    Compared,
}

impl SlowMemberCheck {
    pub(super) fn new(client: Client) -> Self {
        Self { client, policy: HedgePolicy::new(), stream: None }
    }

    /// Begins to check the member at `url`, which the session has chosen at the time `chosen`.
    pub(super) fn begin_stream(&mut self, url: &str, channel: MemberChannel, chosen: Instant) {
        let (endpoints, own) = (self.client.inner.endpoints.clone(), url.to_owned());
        let left = Box::pin(async move { endpoints.wait_until_url_is_left(&own, chosen).await });
        let stream = CheckedStream { url: url.to_owned(), channel, left, timed: None, comparison: None };
        self.stream = self.client.may_hedge(RepeatSafety::Read).then_some(stream);
    }

    /// Lets go of the connection, so that it is closed.
    pub(super) fn end_stream(&mut self) {
        self.stream = None;
    }

    pub(super) fn note_sent(&mut self, ops: &[v1::ClientOp]) {
        self.policy.note_calls(ops.len());
        if let Some(stream) = self.stream.as_mut().filter(|stream| stream.timed.is_none()) {
            let op = ops.iter().find(|op| is_short(op));
            stream.timed = op.map(|op| TimedOp { id: op.id, sent: Instant::now(), step: TimedStep::Early });
        }
    }

    pub(super) fn note_response(&mut self, id: u64) {
        if let Some(timed) = self.stream.as_mut().and_then(|stream| stream.timed.take_if(|op| op.id == id)) {
            self.policy.note_response(timed.sent.elapsed());
        }
    }

    /// Completes when the member was left, by this check or by the client's calls. Cancel safe, but must not be called
    /// again for the same stream after it has completed.
    pub(super) async fn left(&mut self) {
        let Self { client, policy, stream } = self;
        let Some(CheckedStream { url, channel, left, timed, comparison }) = stream else {
            return pending().await;
        };
        let check = async {
            loop {
                if let Some(running) = comparison {
                    let winner = running.await;
                    *comparison = None;
                    if let Some(winner) = winner.filter(|_| policy.try_move(Instant::now())) {
                        client.inner.endpoints.leave_slow(url, &winner);
                        return;
                    }
                }
                let Some(timed) = timed else { return pending().await };
                match timed.step {
                    TimedStep::Early => {
                        sleep_until(timed.sent + DELAY_MIN).await;
                        timed.step = TimedStep::Late(policy.next_delay());
                    }
                    TimedStep::Late(delay) => {
                        sleep_until(timed.sent + delay).await;
                        timed.step = TimedStep::Compared;
                        if policy.try_hedge() {
                            let head_start = policy.trial_delay();
                            let compared = compare(client.clone(), url.clone(), channel.clone(), head_start);
                            *comparison = Some(Box::pin(compared));
                        }
                    }
                    TimedStep::Compared => return pending().await,
                }
            }
        };
        tokio::select! {
            biased;
            () = left => {}
            () = check => {}
        }
    }
}

/// Returns the second member if it wins [`LOSSES_MAX`] hedged reads in a row against the member at `url`.
async fn compare(
    client: Client,
    url: String,
    channel: MemberChannel,
    head_start: Duration,
) -> Option<SecondMember> {
    let endpoints = &client.inner.endpoints;
    let second = endpoints.second_member(&url)?;
    let hedge = async || {
        sleep(head_start).await;
        let has_won = read(&client, endpoints.connect_second(&second).await.ok()?).await;
        has_won.then_some(())
    };
    for _ in 0..LOSSES_MAX {
        tokio::select! {
            biased;
            _ = read(&client, channel.clone()) => return None,
            won = hedge() => won?,
        }
    }
    Some(second)
}

/// Makes a linearizable read. Returns false after a temporary error; a refusal is as good as a response.
async fn read(client: &Client, channel: MemberChannel) -> bool {
    let (login, time_left) = (client.inner.login.clone(), client.inner.options.deadline);
    let connection = CallConnection { channel, login, time_left };
    let members = rpc::cluster::list_members(connection, v1::ListMembersRequest::default()).await;
    !members.is_err_and(|status| Error::from_status(&status).is_passing())
}

fn is_short(op: &v1::ClientOp) -> bool {
    match &op.op {
        Some(Op::Range(request)) => request.is_short(),
        Some(Op::Put(request)) => request.is_short(),
        Some(Op::Delete(request)) => request.is_short(),
        Some(Op::Txn(request)) => request.is_short(),
        // A request for a lock does not wait for it: the response tells its place in the queue.
        Some(Op::Object(_)) => true,
        _ => false,
    }
}
