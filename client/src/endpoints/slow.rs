//! Slow members: the connection to a second member for hedged requests, and the move away from one that loses.

use super::{EndpointList, Endpoints, MemberChannel, OpenLimits};
use crate::error::Result;
use crate::liveness_probe::LivenessProbe;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Member to which a call was sent first.
pub(crate) struct MemberInUse {
    pub(crate) url: String,
    pub(crate) generation: u64,
}

/// Member that gets the copies of calls.
#[derive(Clone)]
pub(crate) struct SecondMember {
    url: String,
    channel: Shared<BoxFuture<'static, Result<MemberChannel>>>,
}

/// Members that were left because they were slow.
#[derive(Default)]
pub(super) struct LeftMembers {
    /// Generation below which calls and watches should use another connection.
    below: u64,
    /// Time at which each endpoint was left last. Sessions have connections of their own, without a generation.
    times: HashMap<String, Instant>,
}

impl EndpointList {
    /// Gives up the endpoint in use for `winner`, and keeps the connection that it has.
    fn move_on_to(&mut self, winner: &SecondMember) {
        self.move_on();
        if let Some(at) = self.urls.iter().position(|url| *url == winner.url) {
            self.at = at;
            self.channel = winner.channel.peek().and_then(|channel| channel.clone().ok());
        }
        self.second = None;
    }
}

impl Endpoints {
    /// Records that a call begins which may be hedged, and returns its member.
    pub(crate) fn begin_call(&self) -> MemberInUse {
        let mut list = self.lock();
        list.hedging.note_calls(1);
        MemberInUse { url: list.urls[list.at].clone(), generation: list.generation }
    }

    /// Records how long a member took for a call, if it is still in use.
    pub(crate) fn note_response_time(&self, member: &MemberInUse, took: Duration) {
        let mut list = self.lock();
        if list.generation == member.generation {
            list.hedging.note_response(took);
        }
    }

    /// Returns the time after which a late call is hedged, counted from its start.
    pub(crate) fn next_hedge_delay(&self) -> Duration {
        self.lock().hedging.next_delay()
    }

    /// Takes one hedged request from the budget. Returns false if none may be sent.
    pub(crate) fn try_hedge(&self) -> bool {
        self.lock().hedging.try_hedge()
    }

    /// Returns the best member besides the one at `first`, and begins to connect to it if necessary. Returns `None` if
    /// no other endpoint is known.
    pub(crate) fn second_member(self: &Arc<Self>, first: &str) -> Option<SecondMember> {
        let mut list = self.lock();
        if let Some(channel) = list.channel.clone().filter(|_| list.urls[list.at] != first) {
            let channel = std::future::ready(Ok(channel)).boxed().shared();
            return Some(SecondMember { url: list.urls[list.at].clone(), channel });
        }
        let url = list.order(list.at).into_iter().map(|at| &list.urls[at]).find(|url| *url != first)?.clone();
        if list.second.as_ref().is_none_or(|second| second.url != url) {
            let (endpoints, to) = (self.clone(), url.clone());
            let limits = OpenLimits { connect: self.options.timeout, answer: self.options.timeout };
            let channel = async move { endpoints.open(&to, limits).await }.boxed().shared();
            // The task finishes connecting even if the call ends first.
            tokio::spawn(channel.clone());
            list.second = Some(SecondMember { url, channel });
        }
        list.second.clone()
    }

    /// Returns the connection to a second member. If there is none, another member is preferred for some time.
    pub(crate) async fn connect_second(&self, second: &SecondMember) -> Result<MemberChannel> {
        let connected = second.channel.clone().await;
        if connected.is_err() {
            self.note_failure_of_second(second);
        }
        connected
    }

    /// Records that a second member has failed. For some time, others are preferred.
    pub(crate) fn note_failure_of_second(&self, second: &SecondMember) {
        let mut list = self.lock();
        list.failed.insert(second.url.clone(), std::time::Instant::now());
        list.second.take_if(|current| current.url == second.url);
    }

    /// Records that a member responded before the second one.
    pub(crate) fn note_win(&self, member: &MemberInUse) {
        let mut list = self.lock();
        if list.generation == member.generation {
            list.hedging.note_win();
        }
    }

    /// Records that `winner` responded before `member`, and leaves `member` if that has happened too often.
    pub(crate) fn note_loss(self: &Arc<Self>, member: &MemberInUse, winner: &SecondMember) {
        let mut list = self.lock();
        if list.generation != member.generation {
            // The member was given up after an error, but other calls may still wait for it.
            let is_news = self.left.borrow().below <= member.generation && list.urls[list.at] != member.url;
            if is_news && list.hedging.try_move(Instant::now()) {
                self.announce_left(&member.url, member.generation + 1);
            }
        } else if list.hedging.note_loss(Instant::now()) {
            list.move_on_to(winner);
            self.announce_left(&member.url, list.generation);
        } else if let Some(channel) = list.channel.clone() {
            tokio::spawn(self.clone().give_up_if_silent(channel, member.generation));
        }
    }

    /// Probes a member that has lost. The call that would have noticed its silence has ended, and the next one may not
    /// come soon, while watches wait for that member.
    async fn give_up_if_silent(self: Arc<Self>, channel: MemberChannel, generation: u64) {
        let limit = 2 * self.silent.limit(Duration::MAX);
        if LivenessProbe::new(channel, limit).is_silent().await && self.lock().generation == generation {
            self.give_up_silent(generation);
        }
    }

    /// Leaves the member at `url`, which a session has found to be slower than `winner`.
    pub(crate) fn leave_slow(&self, url: &str, winner: &SecondMember) {
        let mut list = self.lock();
        if list.urls[list.at] == url {
            list.move_on_to(winner);
            self.announce_left(url, list.generation);
        } else {
            list.failed.insert(url.to_owned(), std::time::Instant::now());
            self.announce_left(url, 0);
        }
    }

    fn announce_left(&self, url: &str, below: u64) {
        self.left.send_modify(|left| {
            left.below = left.below.max(below);
            left.times.insert(url.to_owned(), Instant::now());
        });
    }

    /// Completes when the member behind the connection of this generation was left because it was slow.
    pub(crate) async fn wait_until_left(&self, generation: u64) {
        // Cannot fail, because `self` has the sender.
        let _ = self.left.subscribe().wait_for(|left| left.below > generation).await;
    }

    /// Completes when the member at `url` was left because it was slow, at `since` or later.
    pub(crate) async fn wait_until_url_is_left(&self, url: &str, since: Instant) {
        let _ =
            self.left.subscribe().wait_for(|left| left.times.get(url).is_some_and(|at| *at >= since)).await;
    }
}
