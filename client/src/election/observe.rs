//! Observation of elections: the current leader and later ones, without a candidacy.

use crate::client::Client;
use crate::error::Result;
use crate::lock::{Claim, ObjectInfo, Place, PlaceState};
use crate::types::Token;
use crate::watch::WatchHandle;
use bytes::Bytes;
use futures::Stream;
use oarlock_proto::v1::{self, object_event::Event, watch_frame::Kind};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::mpsc;

/// Capacity of the queue to a slow consumer. When the queue is full, the server waits, too.
const WAITING_MAX: usize = 16;

/// Election, for clients that are not candidates.
#[derive(Clone)]
pub struct Observer {
    client: Client,
    name: Bytes,
}

impl Client {
    /// Returns an election to observe: `client.election("scheduler").observe()`.
    pub fn election(&self, name: impl Into<Bytes>) -> Observer {
        Observer { client: self.clone(), name: name.into() }
    }
}

/// Leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Claim of the leader.
    pub claim: Claim,
    /// Value that the leader has proclaimed.
    pub value: Bytes,
    /// Token of the leader's term, which guards the leader's writes.
    pub token: Token,
}

/// Observed change of the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observed {
    /// There is a new leader, or the leader has a new value.
    Leader(Leader),
    /// There is no leader.
    Vacant,
}

impl Observer {
    /// Returns the current leader, read linearizably; `None` if there is none.
    ///
    /// # Errors
    /// The errors of a read.
    pub async fn leader(&self) -> Result<Option<Leader>> {
        let object = self.client.locks().find(self.name.clone(), 0).await?;
        Ok(object.and_then(|object| leader_of(&object, &self.name)))
    }

    /// Returns the waiting candidates, in the order in which they would become the leader; at most 1000.
    ///
    /// # Errors
    /// The errors of a read.
    pub async fn candidates(&self) -> Result<Vec<Place>> {
        let object = self.client.locks().describe(self.name.clone()).await?;
        Ok(object.map_or_else(Vec::new, |object| object.queue))
    }

    /// Returns a stream of the current leader and every later change, including times without a leader. The stream
    /// survives reconnections. It skips changes only if their history was compacted before they could be delivered;
    /// then it continues with the latest state.
    pub fn observe(&self) -> Observation {
        let (seen, receiver) = mpsc::channel(WAITING_MAX);
        let watching = ObservationTask { observer: self.clone(), seen, last: None };
        let task = tokio::spawn(watching.run());
        Observation { seen: receiver, task }
    }
}

/// A stream of the leaders of an election. It ends only after a permanent error, for example a missing permission.
/// Dropping it ends the observation.
#[must_use = "nothing is seen unless it is polled"]
#[derive(Debug)]
pub struct Observation {
    seen: mpsc::Receiver<Result<Observed>>,
    task: tokio::task::JoinHandle<()>,
}

impl Stream for Observation {
    type Item = Result<Observed>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.seen.poll_recv(context)
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct ObservationTask {
    observer: Observer,
    seen: mpsc::Sender<Result<Observed>>,
    last: Option<Observed>,
}

/// Error: the consumer has dropped the observation.
struct ObservationDropped;

impl ObservationTask {
    async fn run(mut self) {
        loop {
            match self.watch().await {
                Ok(Ok(())) => {} // start again
                Ok(Err(error)) if error.is_passing() => {
                    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                }
                Ok(Err(error)) => {
                    let _ = self.seen.send(Err(error)).await;
                    return;
                }
                Err(ObservationDropped) => return,
            }
        }
    }

    /// Reads the leader and watches from there, until the watch's history is compacted (`Ok(Ok)`).
    async fn watch(&mut self) -> std::result::Result<Result<()>, ObservationDropped> {
        let Observer { client, name } = self.observer.clone();
        let epoch = client.inner.endpoints.epoch();
        let (object, revision) = match client.locks().describe_page(name.clone(), 0, 0).await {
            Ok(read) => read,
            Err(error) => return Ok(Err(error)),
        };
        let leader = object.and_then(|object| leader_of(&object, &name));
        self.see(leader.map_or(Observed::Vacant, Observed::Leader)).await?;
        let create = v1::WatchCreate {
            watch_id: 1,
            start_revision: revision + 1,
            object: name,
            holders: true,
            ..Default::default()
        };
        let mut following = WatchHandle::begin(client, create, epoch, None, objects);
        while let Some(events) = following.next().await {
            match events {
                Ok(events) => {
                    for event in events {
                        if let Some(observed) = self.after(event) {
                            self.see(observed).await?;
                        }
                    }
                }
                Err(error) if error.code() == Some(v1::ErrorCode::Compacted) => return Ok(Ok(())),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(()))
    }

    /// Returns the observed change that an event means, if any.
    fn after(&self, event: v1::ObjectEvent) -> Option<Observed> {
        let leader = |claim: Option<v1::Claim>, value, token| {
            let token = Token::of_election(event.name.clone(), token);
            Observed::Leader(Leader { claim: claim.unwrap_or_default().into(), value, token })
        };
        match event.event? {
            Event::Granted(granted) => Some(leader(granted.claim, granted.metadata, event.revision)),
            Event::Proclaimed(new) => Some(leader(new.claim, new.metadata, new.token)),
            Event::Vacant(_) => Some(Observed::Vacant),
            Event::Queued(_)
            | Event::Left(_)
            | Event::Lost(_)
            | Event::Changed(_)
            | Event::RevocationRequested(_)
            | Event::Elapsed(_) => None,
        }
    }

    async fn see(&mut self, observed: Observed) -> std::result::Result<(), ObservationDropped> {
        if self.last.as_ref() == Some(&observed) {
            return Ok(());
        }
        self.last = Some(observed.clone());
        self.seen.send(Ok(observed)).await.map_err(|_| ObservationDropped)
    }
}

/// Extracts the events from a frame of a lock's watch.
fn objects(kind: Kind) -> Option<Vec<v1::ObjectEvent>> {
    match kind {
        Kind::Events(events) => Some(events.objects),
        Kind::Created(_) | Kind::Progress(_) | Kind::Resync(_) | Kind::Cancelled(_) => None,
    }
}

fn leader_of(object: &ObjectInfo, name: &Bytes) -> Option<Leader> {
    let holder = object.holders.first()?;
    let PlaceState::Holding { token, .. } = holder.state else { return None };
    let token = Token::of_election(name.clone(), token);
    Some(Leader { claim: holder.claim, value: holder.metadata.clone(), token })
}
