//! Claim that waits in the queue of a lock.

use super::claim::{Claim, LossCause, Lost};
use super::claim_status::{ClaimPhase, ClaimStatus};
use super::claim_task::{ClaimHandle, ClaimRequest};
use super::hold::Hold;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::shutdown::ServedWork;
use futures::{Stream, StreamExt};
use oarlock_proto::v1::{self, object_op::Op, object_refusal::Reason};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum age at which the position in the server's first response still counts as current.
const POSITION_IS_FRESH: Duration = Duration::from_secs(1);

/// Claim that waits for a lock, or was just granted it. Dropping it leaves the queue.
#[must_use = "dropping it leaves the queue"]
#[derive(Debug)]
pub struct Waiting {
    handle: ClaimHandle,
    /// Number of grants from before the claim began to wait, which must be ignored.
    earlier_grants: u64,
    /// Time at which the claim began to wait.
    since: Instant,
    serves: ServedWork,
}

impl Waiting {
    /// Sends a new claim, and waits for the server's response.
    pub(crate) async fn begin(session: &Session, request: ClaimRequest, serves: ServedWork) -> Result<Self> {
        // The block keeps a client that shuts down from sending the claim.
        let answered = async { Self::answered(ClaimHandle::begin(session, request), serves).await };
        session.client().inner.lifecycle.wait_for(serves, answered).await
    }

    async fn answered(handle: ClaimHandle, serves: ServedWork) -> Result<Self> {
        let mut status = handle.status.subscribe();
        let answered = |status: &ClaimStatus| !matches!(status.phase, ClaimPhase::Requested);
        let refused = match status.wait_for(answered).await {
            Ok(status) => match &status.phase {
                ClaimPhase::Rejected(error) => Some(error.clone()),
                ClaimPhase::Requested
                | ClaimPhase::Waiting(_)
                | ClaimPhase::Holding
                | ClaimPhase::Ended(_) => None,
            },
            Err(_) => Some(handle.session.ended_error()),
        };
        match refused {
            None => Ok(Self { handle, earlier_grants: 0, since: Instant::now(), serves }),
            Some(error) => {
                handle.forget();
                Err(error)
            }
        }
    }

    /// Creates the waiting claim for a former holder that is in the queue again.
    pub(crate) fn again(hold: Hold) -> Self {
        let Hold { handle, grant, .. } = hold;
        Self { handle, earlier_grants: grant, since: Instant::now(), serves: ServedWork::New }
    }

    /// Returns the id of the claim.
    pub fn claim(&self) -> Claim {
        self.handle.claim
    }

    /// Returns the number of waiters before this one, in the longest queue if there are several; 0 at the head. Returns
    /// `None` if the claim does not wait any more, or if the number is unknown, for example at the first call after a
    /// long wait. From the first call on, the number is kept up to date, which costs the cluster a message for each
    /// change of the queue.
    pub fn position(&self) -> Option<u64> {
        self.follow_position();
        position(&self.handle.status.borrow())
    }

    /// Returns a stream of positions, beginning with the current one. Positions that follow each other too quickly are
    /// skipped. The stream ends when the claim does not wait any more. It costs as much as
    /// [`position`](Self::position).
    pub fn positions(&self) -> impl Stream<Item = u64> + Send + Unpin + 'static {
        self.follow_position();
        let status = tokio_stream::wrappers::WatchStream::new(self.handle.status.subscribe());
        let waits = |status: &ClaimStatus| {
            futures::future::ready(matches!(status.phase, ClaimPhase::Requested | ClaimPhase::Waiting(_)))
        };
        let mut last = None;
        status.take_while(waits).filter_map(move |status| {
            let now = position(&status).filter(|now| last != Some(*now));
            last = now.or(last);
            futures::future::ready(now)
        })
    }

    fn follow_position(&self) {
        self.handle.follow_position(self.since.elapsed() > POSITION_IS_FRESH);
    }

    /// Waits until the lock is granted. While the session is in jeopardy, the grant is held back, because the holder
    /// would have to stop at once.
    ///
    /// # Errors
    /// [`Error::NotHeld`] if the claim was removed from the queue, [`Error::SessionLost`] if its session
    /// ended, [`Error::is_shutdown`] if the client shuts down.
    pub async fn granted(self) -> Result<Hold> {
        self.settled().await?;
        if self.is_granted() {
            let session = &self.handle.session;
            session.client().inner.lifecycle.wait_for(self.serves, session.confirmed()).await?;
        }
        self.into_hold()
    }

    /// Leaves the queue. If the lock was granted before that, returns it.
    ///
    /// # Errors
    /// Same as for [`granted`](Self::granted).
    pub async fn cancel(self) -> Result<Option<Hold>> {
        if self.is_granted() {
            return self.granted().await.map(Some);
        }
        let name = self.handle.name();
        let request = v1::CancelRequest { name, claim: Some(self.claim().into()), options: None };
        match self.handle.session.send_lock_op(Op::Cancel(request), Vec::new(), true).await {
            Ok(_) => {
                self.handle.forget();
                Ok(None)
            }
            // The event that reports the new state is on its way.
            Err(error) if error.is_refused(Reason::AlreadyGranted) => self.granted().await.map(Some),
            Err(error) if error.is_refused(Reason::NotWaiting) => self.granted().await.map(Some),
            Err(error) => Err(error),
        }
    }

    /// Waits until the claim is granted or has failed. Dropping the future does not release the claim.
    pub(super) async fn settled(&self) -> Result<()> {
        let mut status = self.handle.status.subscribe();
        let earlier_grants = self.earlier_grants;
        let settled = |status: &ClaimStatus| {
            status.grants > earlier_grants
                || matches!(status.phase, ClaimPhase::Ended(_) | ClaimPhase::Rejected(_))
        };
        let session = &self.handle.session;
        let wait = async { status.wait_for(settled).await.map(drop).map_err(|_| session.ended_error()) };
        session.client().inner.lifecycle.wait_for(self.serves, wait).await
    }

    fn is_granted(&self) -> bool {
        self.handle.status.borrow().grants > self.earlier_grants
    }

    fn into_hold(self) -> Result<Hold> {
        let status = self.handle.status.borrow().clone();
        if status.grants > self.earlier_grants {
            let lapses = self.handle.session.validity().borrow().lapses;
            let permit = Some(self.handle.session.client().inner.lifecycle.permit_for(self.serves)?);
            return Ok(Hold {
                handle: self.handle,
                grant: status.grants,
                granted: status.tokens,
                lapses,
                permit,
            });
        }
        let error = match status.phase {
            ClaimPhase::Ended(Lost { cause: LossCause::Expired | LossCause::Closed, .. }) => {
                self.handle.session.ended_error()
            }
            ClaimPhase::Ended(lost) => {
                Error::NotHeld { what: format!("claim {}", self.claim()), cause: lost.to_string() }
            }
            ClaimPhase::Rejected(error) => error,
            ClaimPhase::Requested | ClaimPhase::Waiting(_) | ClaimPhase::Holding => {
                Error::Unknown { message: format!("claim {} is not settled yet", self.claim()) }
            }
        };
        self.handle.forget();
        Err(error)
    }
}

fn position(status: &ClaimStatus) -> Option<u64> {
    match status.phase {
        ClaimPhase::Waiting(ahead) => ahead,
        ClaimPhase::Requested | ClaimPhase::Holding | ClaimPhase::Ended(_) | ClaimPhase::Rejected(_) => None,
    }
}
