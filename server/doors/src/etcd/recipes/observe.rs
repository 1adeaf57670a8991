//! The stream of an election's leaders, for `Election.Observe`.

use super::super::convert::record;
use super::super::door::{EtcdCaller, EtcdDoor};
use super::super::errors;
use super::election_queue::{CandidateId, ElectionQueues, FirstCandidate};
use super::{candidates, recipe};
use crate::ask::follow::FeedMessage;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use oarlock_base::ledger::{Charge, MemoryUse};
use oarlock_base::net::remote::{self, inherit_remote};
use oarlock_proto::etcd::v3electionpb::LeaderResponse;
use oarlock_types::Revision;
use oarlock_types::command::{KeyRange, KeyValue};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Maximum number of leaders that wait to be sent. Above it, the observer waits.
const WAITING: usize = 16;

/// A leader that waits to be sent, with its charge.
type ObservedLeader = Result<(LeaderResponse, Charge), Status>;

/// Returns every leader of this name, and every value that a leader proclaims. A leader that was gone before its key
/// could be read is left out.
pub fn leaders(
    door: Arc<EtcdDoor>,
    lines: Arc<ElectionQueues>,
    client: EtcdCaller,
    name: Bytes,
) -> impl Stream<Item = Result<LeaderResponse, Status>> {
    let (tell, told) = mpsc::channel(WAITING);
    tokio::spawn(inherit_remote(async move {
        let gone = tell.clone();
        let observer = LeaderObserver { door, lines, client, name, tell };
        tokio::select! {
            result = observer.run() => if let Err(status) = result {
                // The client may be gone.
                let _ = gone.send(Err(recipe(&status))).await;
            },
            () = gone.closed() => {}
        }
    }));
    ReceiverStream::new(told).map_ok(|(leader, _charge)| leader)
}

struct LeaderObserver {
    door: Arc<EtcdDoor>,
    lines: Arc<ElectionQueues>,
    client: EtcdCaller,
    name: Bytes,
    tell: mpsc::Sender<ObservedLeader>,
}

impl LeaderObserver {
    async fn run(&self) -> Result<(), Status> {
        candidates::check_read(&self.door, &self.client, &self.name).await?;
        let line = self.lines.join(&self.door, &self.name);
        let mut heads = line.heads();
        loop {
            let head = heads.borrow().clone()?;
            if let Some(seat) = &head
                && !self.send_leader(seat.clone()).await?
            {
                continue;
            }
            let is_other = |now: &FirstCandidate| !matches!(now, Ok(now) if *now == head);
            heads.wait_for(is_other).await.map_err(|_| Status::from(errors::STOPPED))?;
        }
    }

    /// Sends a leader, and the values that it proclaims. Returns true when the leader is gone, and false if its key
    /// must be read again.
    async fn send_leader(&self, (created, key): CandidateId) -> Result<bool, Status> {
        let (leader, seen) = candidates::find(&self.door, &self.client, (created, key.clone())).await?;
        let Some(leader) = leader else { return Ok(true) };
        self.say(leader, seen).await;
        let mut feed = candidates::follow(&self.door, &self.client, KeyRange::Key(key), seen)?;
        loop {
            let (events, through) =
                match feed.next().await.map_err(|refusal| errors::refusal_to_status(&refusal))? {
                    FeedMessage::Events { events, through } => (events, through),
                    FeedMessage::Created | FeedMessage::Progress { .. } => continue,
                    FeedMessage::EventsLost => return Ok(false),
                };
            for event in events {
                match event.into_key_value() {
                    Some(leader) => self.say(leader, through).await,
                    None => return Ok(true),
                }
            }
        }
    }

    async fn say(&self, leader: KeyValue, revision: Revision) {
        let header = Some(self.door.header(revision));
        let charge = remote::account().charge(MemoryUse::Responses, leader.content_bytes());
        // This fails only if the client is gone, and then the task is ended from outside.
        let _ = self.tell.send(Ok((LeaderResponse { header, kv: Some(record(leader)) }, charge))).await;
    }
}
