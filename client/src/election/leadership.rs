//! Leadership of an election.

use super::campaign::Candidate;
use crate::error::Result;
use crate::lock::{Claim, Hold, Lost, RevocationRequest};
use crate::types::Token;
use bytes::Bytes;
use futures::Stream;
use oarlock_proto::v1::{self, object_op::Op};
use std::future::Future;
use std::time::Duration;

/// Leadership of an election. Dropping it resigns in the background; [`resign`](Self::resign) waits for that.
#[must_use = "dropping it resigns"]
#[derive(Debug)]
pub struct Leadership {
    hold: Hold,
}

impl Leadership {
    pub(super) fn new(hold: Hold) -> Self {
        Self { hold }
    }

    /// Returns the claim of the leader.
    pub fn claim(&self) -> Claim {
        self.hold.claim()
    }

    /// Returns the fencing token, for a resource outside of the cluster. Its revision is the number of the term.
    ///
    /// # Errors
    /// [`Error::NotHeld`](crate::Error::NotHeld) if the leadership was lost, or its validity has ended.
    pub fn token(&self) -> Result<Token> {
        self.hold.token()
    }

    /// Returns the fencing token as a guard for a write; see [`Hold::guard`].
    pub fn guard(&self) -> Token {
        self.hold.guard()
    }

    /// Returns how long the leader may still act; see [`Hold::valid_for`].
    pub fn valid_for(&self) -> Duration {
        self.hold.valid_for()
    }

    /// Completes with the cause when the leadership is lost; see [`Hold::lost`].
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + 'static {
        self.hold.lost()
    }

    /// Completes when the leader should finish and resign; see [`Hold::stopping`].
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.hold.stopping()
    }

    /// Returns the refusal because of which the leadership was lost; see [`Hold::refusal`].
    pub fn refusal(&self) -> Option<crate::Error> {
        self.hold.refusal()
    }

    /// Returns a stream of requests to resign; see [`Hold::revocation_requested`].
    pub fn revocation_requested(&self) -> impl Stream<Item = RevocationRequest> + Send + Unpin + 'static {
        self.hold.revocation_requested()
    }

    /// Changes the value that observers see.
    ///
    /// # Errors
    /// [`Error::Rejected`](crate::Error::Rejected) if the leadership was lost.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<()> {
        self.hold.set_metadata(value).await
    }

    /// Changes the lock delay: the time for which there is no other leader after this session has expired.
    ///
    /// # Errors
    /// Same as for [`Hold::set_lock_delay`].
    pub async fn set_lock_delay(&self, delay: Duration) -> Result<()> {
        self.hold.set_lock_delay(delay).await
    }

    /// Resigns. The next candidate becomes the leader.
    ///
    /// # Errors
    /// Same as for [`Hold::release`].
    pub async fn resign(self) -> Result<()> {
        self.hold.release().await
    }

    /// Hands over to a candidate, in one step. The former leader becomes a candidate again, behind the others with the
    /// same priority. [`stand_again`](Self::stand_again) continues as that candidate; dropping `self` withdraws it.
    ///
    /// # Errors
    /// [`Error::Rejected`](crate::Error::Rejected) with [`NOT_CANDIDATE`](v1::object_refusal::Reason::NotCandidate) if
    /// the chosen claim is not a candidate. The leader does not change then.
    pub async fn handoff(&self, to: Claim) -> Result<()> {
        let request =
            v1::HandoffRequest { held: Some(self.hold.single()?), to: Some(to.into()), options: None };
        self.hold.write(Op::Handoff(request)).await.map(drop)
    }

    /// Continues as a candidate after another candidate has become the leader by preemption or handoff, which leaves
    /// the former leader in the queue. After any other loss, waiting for the election returns an error.
    pub fn stand_again(self) -> Candidate {
        Candidate::again(self.hold)
    }
}
