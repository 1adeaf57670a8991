//! Streams that the runner reads item by item, and views that follow the cluster.

use crate::protocol::{CallFailure, CallOutcome, DriverCall, encode};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use oarlock_client::pool::Routes;
use oarlock_client::recipes::Informer;
use oarlock_client::registry::Resolver;
use oarlock_client::{Client, Observed, WatchEvent, WatchItem, prefix};
use serde_json::{Value, json};
use tokio::sync::Mutex;

pub struct DriverStream(Mutex<BoxStream<'static, oarlock_client::Result<Value>>>);

impl DriverStream {
    pub async fn watch(client: &Client, call: &DriverCall) -> CallOutcome<Self> {
        let builder = client.watch(prefix(call.bytes("prefix")?));
        let watch = if call.has("after") {
            builder.from(call.number("after")? + 1).start()
        } else {
            // The first item says that the watch has begun.
            let mut watch = builder.start();
            watch.try_next().await?;
            watch
        };
        let revisions = watch.map_ok(|item| stream::iter(revisions_of(item)).map(Ok)).try_flatten();
        Ok(Self(Mutex::new(revisions.boxed())))
    }

    pub fn observe(client: &Client, call: &DriverCall) -> CallOutcome<Self> {
        let leaders = client.election(call.bytes("name")?).observe().map_ok(|observed| match observed {
            Observed::Leader(leader) => json!({ "value": encode(&leader.value) }),
            Observed::Vacant => json!({ "value": null }),
        });
        Ok(Self(Mutex::new(leaders.boxed())))
    }

    pub async fn next(&self) -> CallOutcome {
        let item = self.0.lock().await.try_next().await?;
        item.ok_or_else(|| CallFailure::driver("the stream has ended"))
    }
}

/// Splits an item of a watch into one answer for each revision.
fn revisions_of(item: WatchItem) -> Vec<Value> {
    let WatchItem::Events(events) = item else { return Vec::new() };
    let pair = |event: &WatchEvent| {
        let value = (!event.deleted).then(|| encode(&event.record.value));
        json!([encode(&event.record.key), value])
    };
    let answer = |events: &[WatchEvent]| {
        let pairs: Vec<Value> = events.iter().map(pair).collect();
        json!({ "revision": events[0].record.mod_revision, "events": pairs })
    };
    events.chunk_by(|a, b| a.record.mod_revision == b.record.mod_revision).map(answer).collect()
}

pub enum DriverView {
    Cache(Informer<Bytes>),
    Service(Resolver),
    Routes(Routes),
}

impl DriverView {
    pub async fn cache(client: &Client, call: &DriverCall) -> CallOutcome<Self> {
        let informer = Informer::raw(client, prefix(call.bytes("prefix")?));
        informer.synced().await?;
        Ok(Self::Cache(informer))
    }

    pub async fn resolve(client: &Client, call: &DriverCall) -> CallOutcome<Self> {
        Ok(Self::Service(client.registry().resolver(call.text("service")?).start().await?))
    }

    pub async fn routes(client: &Client, call: &DriverCall) -> CallOutcome<Self> {
        Ok(Self::Routes(client.pool(call.bytes("pool")?).routes().await?))
    }

    pub fn read(&self, call: &DriverCall) -> CallOutcome {
        Ok(match self {
            Self::Cache(informer) => {
                let records: Vec<_> =
                    informer.iter().map(|item| [encode(&item.key), encode(&item.value)]).collect();
                json!({ "records": records })
            }
            Self::Service(resolver) => {
                let mut instances: Vec<_> =
                    resolver.usable().iter().map(|listed| listed.record.authority()).collect();
                instances.sort();
                json!({ "instances": instances })
            }
            Self::Routes(routes) => {
                let owner = routes.lookup(call.bytes("shard")?).and_then(|route| route.primary);
                json!({ "owner": owner.map(|owner| encode(&owner.at.instance)) })
            }
        })
    }
}
