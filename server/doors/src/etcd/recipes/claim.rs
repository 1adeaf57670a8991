//! Waits for a lock or for leadership on behalf of a client.
//!
//! A claim runs in a task of its own. If its client disconnects in the middle, the claim goes on to a point from which
//! it can be undone, and is undone.

use super::super::door::{EtcdCaller, EtcdDoor};
use super::super::{errors, lease};
use super::candidates::{self, Ahead, QueuedCandidate};
use super::election_queue::ElectionQueues;
use super::recipe;
use bytes::Bytes;
use oarlock_base::ledger::MemoryUse;
use oarlock_base::net::remote;
use oarlock_node::request::Refusal;
use oarlock_types::Revision;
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
}

/// Creates a candidate and waits for its turn.
///
/// # Errors
/// The lease does not exist, or the member refuses a request. The candidate is removed then, with one exception: if the
/// outcome of its creation is unknown and the lease is the client's own, its key may stay until that lease ends. A
/// repetition under the same lease takes the key over.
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
    tokio::spawn(RunningClaim { door, lines, client, claim }.run(tell));
    let won = told.await.unwrap_or_else(|_| Err(errors::STOPPED.into()));
    won.map_err(|status| recipe(&status))
}

impl RunningClaim {
    async fn run(self, mut tell: oneshot::Sender<Result<Won, Status>>) {
        let lease = match self.lease().await {
            Ok(lease) => lease,
            Err(status) => return drop(tell.send(Err(status))),
        };
        let value = self.claim.value.clone().unwrap_or_default();
        let entered = candidates::enter(&self.door, &self.client, &self.claim.name, lease, value).await;
        let place = match entered {
            Ok(place) => place,
            Err(status) => {
                self.undo(lease, None).await;
                return drop(tell.send(Err(status)));
            }
        };
        let turn = tokio::select! {
            turn = self.turn(&place, lease) => turn,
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

    async fn turn(&self, place: &QueuedCandidate, lease: i64) -> Result<Revision, Status> {
        let (door, client, name) = (&self.door, &self.client, &self.claim.name);
        let lost = || Status::unknown(self.claim.lost);
        if let Some(value) = self.claim.value.clone().filter(|value| *value != place.value) {
            let at = (place.key.clone(), place.created);
            candidates::change(door, client, at, lease, value).await?.ok_or_else(lost)?;
        }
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

    /// Removes what this claim created, but no candidate that existed before, and not the client's own lease.
    async fn undo(&self, lease: i64, place: Option<QueuedCandidate>) {
        for _ in 0..UNDO_TRIES {
            let undone = if self.claim.lease == 0 {
                lease::revoke(&self.door, &self.client, lease).await.map(drop)
            } else if self.door.handle().is_outdated() {
                // The client was sent to another member, where its repetition takes the key over. A removal after
                // this member serves again would take the lock from it.
                Ok(())
            } else if let Some(place) = place.as_ref().filter(|place| place.is_new) {
                candidates::leave(&self.door, &self.client, (place.key.clone(), place.created))
                    .await
                    .map(drop)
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
