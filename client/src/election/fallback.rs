//! Observation of an election below release level 6: a read of the leader, and a watch of the lock's events.

use super::observe::{Leader, ObservationDropped, ObservationTask, Observed, Observer, leader_of};
use crate::error::Result;
use crate::lock::{Locks, ObjectInfo};
use crate::types::Token;
use crate::watch::WatchHandle;
use bytes::Bytes;
use oarlock_proto::v1::{self, object_event::Event, object_refusal::Reason, watch_frame::Kind};

impl ObservationTask {
    /// Reads the leader and watches from there, until the watch's history is compacted (`Ok(Ok)`).
    pub(super) async fn watch(&mut self) -> std::result::Result<Result<()>, ObservationDropped> {
        let Observer { client, name } = self.observer.clone();
        let epoch = client.inner.endpoints.epoch();
        let (object, revision) = match client.locks().describe_page(name.clone(), 0, 0).await {
            Ok(read) => read,
            Err(error) => return Ok(Err(error)),
        };
        let leader = object.and_then(|object| leader_of(&object, &name));
        self.see(leader.map_or(Observed::Vacant, Observed::Leader)).await?;

        // The watch begins right after the revision of the read, so it misses no change of leader.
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
}

impl Locks {
    /// Returns one lock, with a page of its queue, and the revision that was read. A watch from the next revision on
    /// misses nothing.
    async fn describe_page(&self, name: Bytes, skip: u64, limit: u64) -> Result<(Option<ObjectInfo>, u64)> {
        loop {
            match self.existing(name.clone(), skip, limit).await {
                Ok((found, revision)) => return Ok((Some(found.into()), revision)),
                Err(error) if error.is_refused(Reason::NobodyHolds) => {}
                Err(error) => return Err(error),
            }
            // A refusal does not contain a revision, but a list does.
            let (page, revision) = self.page(name.clone(), Bytes::new(), 1).await?;
            if page.objects.iter().all(|object| object.name != name) {
                return Ok((None, revision));
            }
        }
    }
}

/// Extracts the events from a frame of a lock's watch.
fn objects(kind: Kind) -> Option<Vec<v1::ObjectEvent>> {
    match kind {
        Kind::Events(events) => Some(events.objects),
        Kind::Created(_) | Kind::Progress(_) | Kind::Resync(_) | Kind::Cancelled(_) => None,
    }
}
