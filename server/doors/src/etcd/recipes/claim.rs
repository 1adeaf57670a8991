//! Waits for a lock or for leadership on behalf of a client.
//!
//! A claim runs in a task of its own. If its client disconnects in the middle, the claim goes on to a point from which
//! it can be undone, and is undone.
//!
//! The client may repeat its call at another member with the same lease, and so with the same key. The steps of the
//! cancelled call can come at any time, even after the repetition has got the lock. Three rules protect the repetition:
//!
//! * Every call writes the key before it waits, and removes it only if that write is still the last one.
//! * A call that finds the key writes it in a second step, and only if its client still waits. So a cancelled call that
//!   arrives after its repetition changes nothing.
//! * A call that has found the key never releases the lock, because an earlier call may have returned it.

use super::super::door::{EtcdCaller, EtcdDoor};
use super::super::{errors, lease};
use super::candidates::{self, Ahead, QueuedCandidate, Withdrawal};
use super::election_queue::ElectionQueues;
use super::recipe;
use bytes::Bytes;
use oarlock_base::ledger::MemoryUse;
use oarlock_base::net::remote;
use oarlock_node::core::request::Refusal;
use oarlock_types::{Gate, Revision};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;

/// Time to live in seconds of a lease that is granted because the client brought none.
const LEASE_TTL: i64 = 60;
/// Number of attempts to undo a claim, and the pause between them. After that, the claim stays until its lease ends.
const UNDO_TRIES: u32 = 20;
const UNDO_PAUSE: Duration = Duration::from_millis(500);

/// The lock or leadership that a client wants, with the candidate for it.
pub struct CandidateKey {
    /// Name of the lock or election.
    pub name: Bytes,
    /// Lease of the candidate; zero for a new one.
    pub lease: i64,
    /// Value of the candidate's key. A candidate that exists already gets it, too; `None` leaves that as it is.
    pub value: Option<Bytes>,
    /// Error if the lease ends while the candidate waits.
    pub lost: &'static str,
}

/// A claim whose turn has come.
#[derive(Debug)]
pub struct Won {
    /// The candidate.
    pub place: QueuedCandidate,
    /// Lease of the candidate.
    pub lease: i64,
    /// Revision at which no other candidate was ahead.
    pub revision: Revision,
}

struct RunningClaim {
    door: Arc<EtcdDoor>,
    lines: Arc<ElectionQueues>,
    client: EtcdCaller,
    claim: CandidateKey,
    /// True if a member of release 0.5 may serve a repetition, which takes the key over without writing it. The level
    /// at the start of the call counts, because such a repetition may hold the lock when the level rises.
    may_have_old_members: bool,
}

/// Creates a candidate and waits for its turn.
///
/// # Errors
/// The lease does not exist, or the member refuses a request. The candidate is removed then. If the lease is the
/// client's own, the key may stay until that lease ends: if the outcome of its write is unknown, or if another call may
/// have returned the lock. A repetition under the same lease takes the key over.
pub async fn claim(
    door: Arc<EtcdDoor>,
    lines: Arc<ElectionQueues>,
    client: EtcdCaller,
    claim: CandidateKey,
) -> Result<Won, Status> {
    // The request stays in memory for as long as the candidate waits, and its name is also in the candidate's key.
    let bytes = 2 * claim.name.len() + claim.value.as_ref().map_or(0, Bytes::len);
    let account = remote::account();
    if !account.has_room_for_stream(bytes) {
        let queue = "this connection's part of --memory-limit-bytes for candidates";
        return Err(errors::refusal_to_status(&Refusal::Busy { queue }));
    }
    let _request = account.charge(MemoryUse::Standing, bytes);

    let (tell, told) = oneshot::channel();
    let may_have_old_members = !door.handle().status_now().upgrade.level.allows(Gate::CurrentMembers);
    tokio::spawn(RunningClaim { door, lines, client, claim, may_have_old_members }.run(tell));
    let won = told.await.unwrap_or_else(|_| Err(errors::STOPPED.into()));
    won.map_err(|status| recipe(&status))
}

impl RunningClaim {
    async fn run(self, mut tell: oneshot::Sender<Result<Won, Status>>) {
        let lease = match self.lease().await {
            Ok(lease) => lease,
            Err(status) => return drop(tell.send(Err(status))),
        };
        let place = match self.enter(lease, &tell).await {
            Ok(place) => place,
            Err(status) => {
                self.undo(lease, None).await;
                return drop(tell.send(Err(status)));
            }
        };
        let turn = tokio::select! {
            turn = self.turn(&place) => turn,
            () = tell.closed() => Err(errors::CANCELED.into()),
        };
        match turn {
            Ok(revision) => {
                let won = Won { place: place.clone(), lease, revision };
                if tell.send(Ok(won)).is_err() {
                    self.undo(lease, Some(place)).await;
                }
            }
            Err(status) => {
                self.undo(lease, Some(place)).await;
                drop(tell.send(Err(status)));
            }
        }
    }

    async fn lease(&self) -> Result<i64, Status> {
        match self.claim.lease {
            0 => Ok(lease::grant(&self.door, &self.client, 0, LEASE_TTL).await?.id),
            lease => Ok(lease),
        }
    }

    /// Creates the candidate's key, or takes over the one that an earlier call has created.
    async fn enter(
        &self,
        lease: i64,
        tell: &oneshot::Sender<Result<Won, Status>>,
    ) -> Result<QueuedCandidate, Status> {
        let Self { door, client, claim, .. } = self;
        loop {
            let value = claim.value.clone();
            let place =
                candidates::enter(door, client, &claim.name, lease, value.clone().unwrap_or_default())
                    .await?;
            if place.is_new {
                return Ok(place);
            }
            if tell.is_closed() {
                // The key may be that of this call's repetition.
                return Err(errors::CANCELED.into());
            }
            if let Some(place) = candidates::take_over(door, client, place, lease, value).await? {
                return Ok(place);
            }
            // Another call has removed the key, or has taken it over first.
        }
    }

    async fn turn(&self, place: &QueuedCandidate) -> Result<Revision, Status> {
        let (door, client, name) = (&self.door, &self.client, &self.claim.name);
        let lost = || Status::unknown(self.claim.lost);
        match candidates::ahead(door, client, name, place).await? {
            Ahead::Nobody => return Ok(place.revision),
            Ahead::Lost => return Err(lost()),
            Ahead::Perhaps => {}
        }
        let waited = self.lines.join(door, name).turn(place).await?;
        let (found, seen) = candidates::find(door, client, (place.created, place.key.clone())).await?;
        found.ok_or_else(lost)?;
        Ok(if waited { seen } else { place.revision })
    }

    /// Removes the lease that this claim has granted, or the candidate that it has written.
    async fn undo(&self, lease: i64, place: Option<QueuedCandidate>) {
        for _ in 0..UNDO_TRIES {
            let undone = if self.claim.lease == 0 {
                lease::revoke(&self.door, &self.client, lease).await.map(drop)
            } else if self.may_have_old_members && self.door.handle().is_outdated() {
                // The client was sent to another member, where its repetition may take the key over unnoticed.
                Ok(())
            } else if let Some(place) = &place {
                let withdrawal = if place.is_new && !self.may_have_old_members {
                    // Any other call that relies on the key has written it.
                    Withdrawal::AlsoIfFirst
                } else {
                    Withdrawal::OnlyIfWaiting
                };
                candidates::withdraw(&self.door, &self.client, &self.claim.name, place, withdrawal).await
            } else {
                Ok(())
            };
            match undone {
                Err(status) if is_passing(&status) => tokio::time::sleep(UNDO_PAUSE).await,
                Ok(()) | Err(_) => return,
            }
        }
    }
}

fn is_passing(status: &Status) -> bool {
    matches!(status.code(), tonic::Code::Unavailable | tonic::Code::ResourceExhausted)
}
