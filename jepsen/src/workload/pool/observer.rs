//! Watches a pool, and notes each change of an owner in the history.

use super::PoolSettings;
use crate::check::owners::changes::{OwnerChangeKind, PoolNote, RecordedOwnerChange};
use crate::workload::SharedRunSettings;
use bytes::Bytes;
use futures::{StreamExt, stream};
use oarlock_faults::history::Process;
use oarlock_proto::v1::pool_event::{Event, Loss};
use oarlock_proto::v1::{self, watch_client::WatchClient, watch_frame, watch_request};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Time without a response after which the watch moves to the next server, because this one may be cut off.
const SILENCE: Duration = Duration::from_secs(3);

/// State of a pool according to its events.
#[derive(Default)]
pub(super) struct ShardOwners {
    /// The owner of each shard that has one.
    owners: BTreeMap<Bytes, Bytes>,
    /// Shards with a planned move under way.
    moving: BTreeSet<Bytes>,
}

impl ShardOwners {
    pub(super) fn count_of(&self, member: &str) -> usize {
        self.owners.values().filter(|owner| **owner == member).count()
    }

    pub(super) fn has_moves(&self) -> bool {
        !self.moving.is_empty()
    }

    fn apply(&mut self, event: &Event) {
        match event {
            Event::Granted(grant) => {
                self.owners.insert(grant.shard.clone(), grant.instance.clone());
            }
            Event::Preparing(moving) | Event::Draining(moving) => {
                self.moving.insert(moving.shard.clone());
            }
            Event::MoveCancelled(cancelled) => {
                self.moving.remove(&cancelled.shard);
            }
            Event::Lost(lost) => {
                self.owners.remove(&lost.shard);
                self.moving.remove(&lost.shard);
            }
            _ => {}
        }
    }
}

/// Observes a pool from the revision `from` on, until the returned receiver is dropped.
pub(super) fn start(
    pool: &'static PoolSettings,
    from: u64,
    common: SharedRunSettings,
) -> watch::Receiver<ShardOwners> {
    let (owners, receiver) = watch::channel(ShardOwners::default());
    let mut observer = PoolObserver {
        pool,
        next_revision: from,
        process: common.journal.process(),
        common,
        owners: owners.clone(),
    };
    tokio::spawn(async move {
        tokio::select! {
            () = observer.run() => {}
            () = owners.closed() => {}
        }
    });
    receiver
}

struct PoolObserver {
    pool: &'static PoolSettings,
    next_revision: u64,
    process: Process,
    common: SharedRunSettings,
    owners: watch::Sender<ShardOwners>,
}

impl PoolObserver {
    async fn run(&mut self) {
        loop {
            let servers = self.common.addresses.borrow().clone();
            for server in servers.iter() {
                self.follow(server.endpoint.clone()).await;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Watches through one server until that fails or is silent.
    async fn follow(&mut self, endpoint: String) -> Option<()> {
        let create = v1::WatchCreate {
            watch_id: 1,
            start_revision: self.next_revision,
            pool: self.pool.name.into(),
            ..v1::WatchCreate::default()
        };
        let create = v1::WatchRequest { request: Some(watch_request::Request::Create(create)) };
        let requests = stream::iter([create]).chain(stream::pending());
        let mut client = timeout(SILENCE, WatchClient::connect(endpoint)).await.ok()?.ok()?;
        let mut responses = timeout(SILENCE, client.watch(requests)).await.ok()?.ok()?.into_inner();

        let error = loop {
            let response = timeout(SILENCE, responses.message()).await.ok()?.ok()??;
            match response.frame.and_then(|frame| frame.kind) {
                Some(watch_frame::Kind::Events(events)) => self.record(events),
                Some(watch_frame::Kind::Cancelled(cancelled)) => break cancelled.error?,
                Some(_) => {}
                None => break response.refused?,
            }
        };

        if error.code() == v1::ErrorCode::Compacted {
            PoolNote::Missed(self.next_revision..error.oldest_revision)
                .record(&mut self.process, self.pool.name);
            self.next_revision = error.oldest_revision;
        }
        None
    }

    fn record(&mut self, events: watch_frame::Events) {
        self.next_revision = events.through_revision + 1;
        let changes: Vec<_> =
            events.pools.iter().filter_map(|event| self.owner_change(event.clone())).collect();
        if !changes.is_empty() {
            PoolNote::Changes(changes).record(&mut self.process, self.pool.name);
        }

        // This comes second, because it may end a round, whose changes must be in the history by then.
        self.owners.send_modify(|owners| {
            events
                .pools
                .iter()
                .filter_map(|event| event.event.as_ref())
                .for_each(|event| owners.apply(event));
        });
    }

    fn owner_change(&self, event: v1::PoolEvent) -> Option<RecordedOwnerChange> {
        let (kind, shard, member, epoch) = match event.event? {
            Event::Granted(grant) => (OwnerChangeKind::Granted, grant.shard, grant.instance, grant.epoch),
            Event::MoveCancelled(cancelled) => {
                (OwnerChangeKind::MoveCancelled, cancelled.shard, cancelled.to, 0)
            }
            Event::Lost(lost) => {
                let kind = match lost.loss() {
                    Loss::Moved => OwnerChangeKind::Moved,
                    Loss::Expired => OwnerChangeKind::Expired,
                    Loss::Released | Loss::Closed | Loss::Forced => OwnerChangeKind::GivenUp,
                };
                (kind, lost.shard, lost.instance, lost.epoch)
            }
            _ => return None,
        };
        let member = String::from_utf8_lossy(&member).into_owned();
        Some(RecordedOwnerChange {
            revision: event.revision,
            shard: self.pool.key(&shard),
            member,
            epoch,
            kind,
        })
    }
}
