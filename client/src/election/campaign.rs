//! Candidacy in an election.

use super::leadership::Leadership;
use super::observe::{Observation, Observer};
use crate::error::{Error, Result};
use crate::lock::{Busy, Claim, ClaimRequest, Hold, Waiting};
use crate::milliseconds::whole_ms;
use crate::session::Session;
use crate::shutdown::ServedWork;
use crate::types::Token;
use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use oarlock_proto::v1::{self, object_kind::Kind, object_refusal::Reason};
use std::future::IntoFuture;
use std::time::Duration;

/// Election in which a session can be a candidate.
#[derive(Clone)]
pub struct Election {
    session: Session,
    name: Bytes,
}

impl Session {
    /// Returns an election: `session.election("scheduler").campaign("me").await?`.
    pub fn election(&self, name: impl Into<Bytes>) -> Election {
        Election { session: self.clone(), name: name.into() }
    }
}

impl Election {
    /// Creates a candidacy. Other clients can see its value, for example an address or a name, of at most 4096 bytes.
    pub fn campaign(&self, value: impl Into<Bytes>) -> Campaign {
        let kind = v1::ObjectKind { kind: Kind::Election.into(), capacity: 0 };
        let part = v1::ObjectPart { name: self.name.clone(), kind: Some(kind), mode: None };
        let acquire = v1::AcquireRequest {
            parts: vec![part],
            metadata: value.into(),
            wait: true,
            ..Default::default()
        };
        Campaign { session: self.session.clone(), request: ClaimRequest { acquire, guards: Vec::new() } }
    }

    /// Returns a stream of the leaders from now on; see [`Observer::observe`].
    pub fn observe(&self) -> Observation {
        self.observer().observe()
    }

    /// Returns the election for observers, without a candidacy.
    pub fn observer(&self) -> Observer {
        self.session.client().election(self.name.clone())
    }
}

/// Candidacy that has not begun. Awaiting it waits until it leads; dropping it withdraws.
#[must_use = "nothing happens until it is awaited"]
#[derive(Clone)]
pub struct Campaign {
    session: Session,
    request: ClaimRequest,
}

impl Campaign {
    /// Sets the priority; 0 by default. The candidate with the highest priority leads, and among equals the
    /// first to arrive.
    pub fn priority(mut self, priority: u32) -> Self {
        self.request.acquire.priority = priority;
        self
    }

    /// Takes the leadership from a leader with a lower priority, instead of waiting until there is no leader. The old
    /// leader goes back into the queue.
    pub fn preempt(mut self) -> Self {
        self.request.acquire.preempt = true;
        self
    }

    /// Sets the lock delay: the time for which there is no other leader after this session has expired while leading.
    /// At most an hour.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.request.acquire.lock_delay_ms = whole_ms(delay);
        self
    }

    /// Rejects the candidacy unless this token is current when it begins. Can be given several times; then
    /// all must be current.
    pub fn guard(mut self, token: Token) -> Self {
        self.request.guards.push(token.into());
        self
    }

    /// Enters the election, and returns as soon as the server has confirmed that.
    ///
    /// # Errors
    /// [`Error::Rejected`] with its [`refusal`](Error::refusal) for an invalid request.
    pub async fn stand(self) -> Result<Candidate> {
        let waiting = Waiting::begin(&self.session, self.request, ServedWork::New).await?;
        Ok(Candidate { waiting })
    }

    /// Becomes the leader if there is none; otherwise returns the current leader.
    ///
    /// # Errors
    /// Same as for [`Lock::try_acquire`](crate::Lock::try_acquire).
    pub async fn try_lead(mut self) -> Result<std::result::Result<Leadership, Busy>> {
        self.request.acquire.wait = false;
        let (session, name) = (self.session.clone(), self.request.acquire.parts[0].name.clone());
        let deadline = session.deadline();
        let late = || Error::Unknown {
            message: format!("no answer within {deadline:?}; a lead that is granted later is given up"),
        };
        match session.within_deadline(self.into_future()).await.ok_or_else(late)? {
            Ok(leadership) => Ok(Ok(leadership)),
            Err(error) if error.is_refused(Reason::Taken) => {
                let described = session.client().locks().describe(name.clone()).await;
                let holders = described.ok().flatten().map_or_else(Vec::new, |object| object.holders);
                Ok(Err(Busy { name, holders }))
            }
            Err(error) => Err(error),
        }
    }
}

impl IntoFuture for Campaign {
    type Output = Result<Leadership>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.stand().await?.elected().await })
    }
}

/// Candidate that waits for leadership, or already has it. Dropping it withdraws.
#[must_use = "dropping it withdraws the candidate"]
#[derive(Debug)]
pub struct Candidate {
    waiting: Waiting,
}

impl Candidate {
    /// Creates the candidate for a former leader that is in the queue again.
    pub(super) fn again(hold: Hold) -> Self {
        Self { waiting: Waiting::again(hold) }
    }

    /// Returns the claim of this candidate. The leader can hand over to it.
    pub fn claim(&self) -> Claim {
        self.waiting.claim()
    }

    /// Returns the number of candidates before this one; see [`Waiting::position`].
    pub fn position(&self) -> Option<u64> {
        self.waiting.position()
    }

    /// Returns a stream of the positions; see [`Waiting::positions`].
    pub fn positions(&self) -> impl Stream<Item = u64> + Send + Unpin + 'static {
        self.waiting.positions()
    }

    /// Waits until this candidate leads.
    ///
    /// # Errors
    /// Same as for [`Waiting::granted`].
    pub async fn elected(self) -> Result<Leadership> {
        Ok(Leadership::new(self.waiting.granted().await?))
    }

    /// Withdraws the candidacy. If it has won the election before that, returns the leadership.
    ///
    /// # Errors
    /// Same as for [`Waiting::cancel`].
    pub async fn withdraw(self) -> Result<Option<Leadership>> {
        Ok(self.waiting.cancel().await?.map(Leadership::new))
    }
}
