//! Observation of elections: the current leader and later ones, without a candidacy.

use crate::client::Client;
use crate::credentials::LoginToken;
use crate::endpoints::{ClusterEpoch, EndpointConnection, MESSAGE_BYTES_MAX, StreamBackoff};
use crate::error::{Error, Result};
use crate::lock::{Claim, ObjectInfo, Place, PlaceState};
use crate::release_level::{RecipeProtocol, unavailable_if_behind};
use crate::types::Token;
use bytes::Bytes;
use futures::{Stream, TryFutureExt};
use oarlock_proto::v1::{self, leaders_client::LeadersClient};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;

/// Capacity of the queue to a slow consumer. When the queue is full, the server waits, too.
const WAITING_MAX: usize = 16;
/// Time without a message after which a stream is replaced. A member that reaches a majority sends one every 2 s.
const SILENCE_MAX: Duration = Duration::from_secs(6);

/// Election, for clients that are not candidates.
#[derive(Clone)]
pub struct Observer {
    pub(super) client: Client,
    pub(super) name: Bytes,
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
        let watching = ObservationTask {
            observer: self.clone(),
            seen,
            last: None,
            position: None,
            token: LoginToken::default(),
            backoff: StreamBackoff::default(),
        };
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

pub(super) struct ObservationTask {
    pub(super) observer: Observer,
    seen: mpsc::Sender<Result<Observed>>,
    last: Option<Observed>,
    /// Revision up to which all changes were delivered, and the epoch in which it counts.
    position: Option<(u64, ClusterEpoch)>,
    /// Token with which the latest stream was opened.
    token: LoginToken,
    backoff: StreamBackoff,
}

/// Error: the consumer has dropped the observation.
pub(super) struct ObservationDropped;

impl ObservationTask {
    async fn run(mut self) {
        let client = self.observer.client.clone();
        loop {
            let outcome = match client.recipe_protocol().await {
                Ok(RecipeProtocol::Calls) => self.follow().await,
                Ok(RecipeProtocol::Fallback) => {
                    let Ok(outcome) = self.watch().await else { return };
                    outcome
                }
                Err(error) => Err(error),
            };
            match outcome {
                Err(error) if !error.is_passing() => {
                    let _ = self.seen.send(Err(error)).await;
                    return;
                }
                Ok(()) | Err(_) => self.backoff.wait().await,
            }
        }
    }

    /// Delivers the leaders of one stream, until it ends.
    async fn follow(&mut self) -> Result<()> {
        let client = self.observer.client.clone();
        let connection = client.connection_for_stream().await?;
        let Err(error) = client.run_stream(&connection, self.follow_on(connection.clone())).await else {
            return Ok(());
        };
        Err(client.renew_after(error, &self.token).await)
    }

    async fn follow_on(&mut self, connection: EndpointConnection) -> Result<()> {
        let Observer { client, name } = self.observer.clone();
        let epoch = connection.channel.epoch;
        let after =
            self.position.filter(|(_, earlier)| *earlier == epoch).map_or(0, |(revision, _)| revision);
        self.token = client.login_token();
        let request = self.token.authorize(v1::FollowLeaderRequest { name: name.clone(), after });
        let mut service =
            LeadersClient::new(connection.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let opening = service.follow_leader(request).map_err(unavailable_if_behind);
        let mut incoming = client.open_stream(connection, opening).await?;

        let ended = || Error::Unknown { message: "the stream of leaders has ended, or is silent".into() };
        loop {
            let message = tokio::time::timeout(SILENCE_MAX, incoming.message()).await.map_err(|_| ended())?;
            let states = message.map_err(|status| Error::from_status(&status))?.ok_or_else(ended)?;
            self.backoff.reset();
            for state in states.leaders {
                if self.see(observed(state, &name)).await.is_err() {
                    return Ok(());
                }
            }
            self.position = Some((states.header.unwrap_or_default().revision, epoch));
        }
    }

    pub(super) async fn see(&mut self, observed: Observed) -> std::result::Result<(), ObservationDropped> {
        if self.last.as_ref() == Some(&observed) {
            return Ok(());
        }
        self.last = Some(observed.clone());
        self.seen.send(Ok(observed)).await.map_err(|_| ObservationDropped)
    }
}

fn observed(state: v1::LeaderState, name: &Bytes) -> Observed {
    if state.token == 0 {
        return Observed::Vacant;
    }
    let token = Token::of_election(name.clone(), state.token);
    Observed::Leader(Leader { claim: state.claim.unwrap_or_default().into(), value: state.value, token })
}

pub(super) fn leader_of(object: &ObjectInfo, name: &Bytes) -> Option<Leader> {
    let holder = object.holders.first()?;
    let PlaceState::Holding { token, .. } = holder.state else { return None };
    let token = Token::of_election(name.clone(), token);
    Some(Leader { claim: holder.claim, value: holder.metadata.clone(), token })
}
